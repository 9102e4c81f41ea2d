//! Requests of commands to the running server, at the admin address in the configuration.

use serde::Serialize;
use serde::de::DeserializeOwned;
use signpost_admin::client::{self, ClientError};
use signpost_core::settings::Config;

/// Maximum size in bytes of a response of the admin interface. A zone dump, the largest, needs about 500 per service.
const MAX_RESPONSE: usize = 1 << 30;

/// Client for the admin interface of the running server, at the address in the configuration.
pub struct Server<'c> {
    pub config: &'c Config,
    /// Option with which the command works without a server, such as `--offline`. Errors suggest it.
    pub alternative: Option<&'static str>,
}

impl Server<'_> {
    /// Sends a GET request for `path` to the admin interface and returns the body. `parameters` become the URL's query.
    pub fn text(&self, path: &str, parameters: impl Serialize) -> Result<String, String> {
        let hint = self.alternative.map(|option| format!(", or use {option}")).unwrap_or_default();
        let disabled = || format!("the configuration disables the admin address: set admin.address{hint}");
        let address = self.config.admin.ok_or_else(disabled)?;
        let query = serde_urlencoded::to_string(parameters).map_err(|error| error.to_string())?;
        let response = super::runtime()?.block_on(client::get(address, &format!("{path}?{query}"), MAX_RESPONSE));
        let (status, body) = response.map_err(|error| match error {
            ClientError::Unreachable(error) => {
                format!("no server answers at the admin address {address} ({error}): start `signpost serve`{hint}")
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
