//! Requests of commands to the admin interface of the running server.

use std::net::SocketAddr;
use std::path::Path;

use serde::Serialize;
use serde::de::DeserializeOwned;
use signpost_admin::client::{self, ClientError};
use signpost_core::settings::Config;

use crate::config::config_option;
use crate::source::access::runtime;

/// Maximum size in bytes of a response of the admin interface. A zone dump, the largest, needs about 500 per service.
const MAX_RESPONSE: usize = 1 << 30;

/// Client for the admin interface of the running server.
pub struct Server {
    /// Admin address; `None` if the configuration switches it off.
    address: Option<SocketAddr>,
    /// Option `--config` for the command that errors suggest, or nothing.
    config_option: String,
    /// Option with which the command works without a server, such as `--offline`. Errors suggest it.
    alternative: Option<&'static str>,
}

impl Server {
    pub fn of(config: &Config) -> Server {
        Server::at(config.admin, Some(&config.path))
    }

    /// Returns a client for `address`. Errors suggest to start the server with the file `config`.
    pub fn at(address: Option<SocketAddr>, config: Option<&Path>) -> Server {
        Server { address, config_option: config.map(config_option).unwrap_or_default(), alternative: None }
    }

    /// Makes errors suggest `option`, with which the command works without a server.
    pub fn or_suggest(self, option: &'static str) -> Server {
        Server { alternative: Some(option), ..self }
    }

    /// Sends a GET request for `path` to the admin interface and returns the body. `parameters` become the URL's query.
    pub fn text(&self, path: &str, parameters: impl Serialize) -> Result<String, String> {
        let hint = self.alternative.map(|option| format!(", or use {option}")).unwrap_or_default();
        let disabled = || format!("the configuration disables the admin address: set admin.address{hint}");
        let address = self.address.ok_or_else(disabled)?;
        let query = serde_urlencoded::to_string(parameters).map_err(|error| error.to_string())?;
        let response = runtime()?.block_on(client::get(address, &format!("{path}?{query}"), MAX_RESPONSE));
        let (status, body) = response.map_err(|error| match error {
            ClientError::Unreachable(error) => {
                let option = &self.config_option;
                format!(
                    "no server answers at the admin address {address} ({error}): start `signpost serve{option}`{hint}"
                )
            }
            ClientError::NotHttp(_) | ClientError::Incomplete(_) => format!("admin address {address}: {error}"),
        })?;
        let body = String::from_utf8(body).map_err(invalid_response)?;
        if status.is_success() { Ok(body) } else { Err(body.trim().to_owned()) }
    }

    /// Sends a GET request for `path` to the admin interface and parses the JSON response.
    pub fn json<T: DeserializeOwned>(&self, path: &str, parameters: impl Serialize) -> Result<T, String> {
        serde_json::from_str(&self.text(path, parameters)?).map_err(invalid_response)
    }
}

fn invalid_response(error: impl std::error::Error) -> String {
    format!("the server sent an invalid response: {error}")
}
