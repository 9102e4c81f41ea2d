//! Requests of commands to the admin interface of the running server.

use std::net::{Ipv4Addr, SocketAddr};

use serde::Serialize;
use serde::de::DeserializeOwned;
use signpost_admin::client::{self, ClientError};
use signpost_core::settings::{Config, DEFAULT_ADMIN_PORT};

use super::ConfigFile;
use crate::config::{admin_address, config_option};

/// Maximum size in bytes of a response of the admin interface. A zone dump, the largest, needs about 500 per service.
const MAX_RESPONSE: usize = 1 << 30;

// Options that select the running server. clap would show a documentation comment in the help.
#[derive(Debug, clap::Args)]
pub struct ServerArgs {
    #[command(flatten)]
    pub config: ConfigFile,
    /// Admin address of the running server. Default: the one in the configuration file, or without a file 127.0.0.1:8055.
    #[arg(long, value_name = "ADDRESS:PORT")]
    admin: Option<SocketAddr>,
}

impl ServerArgs {
    pub fn server(&self) -> Result<Server, String> {
        let path = self.config.path().ok();
        let address = match (self.admin, &path) {
            (Some(address), _) => Some(address),
            (None, Some(path)) => admin_address(path).map_err(|errors| errors.to_string())?,
            (None, None) => Some((Ipv4Addr::LOCALHOST, DEFAULT_ADMIN_PORT).into()),
        };
        Ok(Server { address, config_option: path.as_deref().map(config_option).unwrap_or_default(), alternative: None })
    }
}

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
        Server { address: config.admin, config_option: config_option(&config.path), alternative: None }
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
        let response = super::runtime()?.block_on(client::get(address, &format!("{path}?{query}"), MAX_RESPONSE));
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
