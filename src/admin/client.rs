//! Requests of commands to the admin interface of the running server.

use std::cell::RefCell;
use std::fmt;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::Duration;

use axum::http::StatusCode;
use serde::Serialize;
use serde::de::DeserializeOwned;
use signpost_admin::client::{self, ClientError};
use signpost_core::settings::Config;
use tokio::runtime::Runtime;

use super::pods::{InstancePod, PodSearch, PortForward};
use crate::config::config_option;
use crate::source::access::runtime;

/// Maximum size in bytes of a response of the admin interface. A zone dump, the largest, needs about 500 per service.
const MAX_RESPONSE: usize = 1 << 30;
/// Time limit for the check whether a server listens.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Status and body of a response.
type AdminResponse = (StatusCode, Vec<u8>);

/// Client for the admin interface of the running server.
pub struct Server {
    /// Admin address; `None` if the configuration switches it off, or if the server is a pod.
    address: Option<SocketAddr>,
    /// Connection to a pod, and the search that replaces it after a failure.
    pods: Option<(RefCell<PortForward>, PodSearch)>,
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
        Server { address, pods: None, config_option: config.map(config_option).unwrap_or_default(), alternative: None }
    }

    /// Returns a client for the first pod that answers.
    pub fn in_pod(search: PodSearch) -> Result<Server, String> {
        let forward = RefCell::new(search.connect()?);
        Ok(Server { pods: Some((forward, search)), ..Server::at(None, None) })
    }

    pub fn pod(&self) -> Option<InstancePod> {
        self.pods.as_ref().map(|(forward, _)| forward.borrow().pod.clone())
    }

    /// Reports whether the admin address accepts connections.
    pub fn is_listening(&self) -> bool {
        self.address.is_some_and(|address| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).is_ok())
    }

    /// Makes errors suggest `option`, with which the command works without a server.
    pub fn or_suggest(self, option: &'static str) -> Server {
        Server { alternative: Some(option), ..self }
    }

    /// Sends a GET request for `path` to the admin interface and returns the body. `parameters` become the URL's query.
    pub fn text(&self, path: &str, parameters: impl Serialize) -> Result<String, String> {
        let query = serde_urlencoded::to_string(parameters).map_err(|error| error.to_string())?;
        let target = format!("{path}?{query}");
        let runtime = runtime()?;
        let (status, body) = match &self.pods {
            Some((forward, search)) => get_from_pod(&runtime, &mut forward.borrow_mut(), search, &target)?,
            None => self.get_from_address(&runtime, &target)?,
        };
        let body = String::from_utf8(body).map_err(invalid_response)?;
        if status == StatusCode::NOT_FOUND {
            return Err(format!("{self} does not know {path}: it may run another version"));
        }
        if status.is_success() { Ok(body) } else { Err(body.trim().to_owned()) }
    }

    fn get_from_address(&self, runtime: &Runtime, target: &str) -> Result<AdminResponse, String> {
        let hint = self.alternative.map(|option| format!(", or use {option}")).unwrap_or_default();
        let Some(address) = self.address else {
            return Err(format!("the configuration disables the admin address: set admin.address{hint}"));
        };
        runtime.block_on(client::get(address, target, MAX_RESPONSE)).map_err(|error| match error {
            ClientError::Unreachable(error) => format!(
                "no server answers at the admin address {address} ({error}): start `signpost serve{}`{hint}; for pods, \
                 use --context",
                self.config_option
            ),
            ClientError::NotHttp(_) | ClientError::Incomplete(_) => format!("admin address {address}: {error}"),
        })
    }

    /// Sends a GET request for `path` to the admin interface and parses the JSON response.
    pub fn json<T: DeserializeOwned>(&self, path: &str, parameters: impl Serialize) -> Result<T, String> {
        serde_json::from_str(&self.text(path, parameters)?).map_err(invalid_response)
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.pod(), self.address) {
            (Some(pod), _) => write!(f, "{pod}"),
            (None, Some(address)) => write!(f, "the server at {address}"),
            (None, None) => f.write_str("the server"),
        }
    }
}

/// Sends a request through `forward`. After a failure, replaces `forward` by the result of `search`, and tries once more.
fn get_from_pod(
    runtime: &Runtime,
    forward: &mut PortForward,
    search: &PodSearch,
    target: &str,
) -> Result<AdminResponse, String> {
    match runtime.block_on(client::get(forward.address, target, MAX_RESPONSE)) {
        Ok(response) => return Ok(response),
        Err(error) => eprintln!("lost {}: {error}", forward.pod),
    }
    *forward = search.connect()?;
    let response = runtime.block_on(client::get(forward.address, target, MAX_RESPONSE));
    response.map_err(|error| format!("{}: {error}", forward.pod))
}

fn invalid_response(error: impl std::error::Error) -> String {
    format!("the server sent an invalid response: {error}")
}
