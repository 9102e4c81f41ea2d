//! Options that select the running server.

use std::net::{Ipv4Addr, SocketAddr};

use signpost_core::settings::DEFAULT_ADMIN_PORT;

use super::ConfigFile;
use crate::admin::client::Server;
use crate::config::admin_address;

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
        Ok(Server::at(address, path.as_deref()))
    }
}
