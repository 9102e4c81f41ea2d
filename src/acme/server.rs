//! Transport of dynamic updates: hickory-server on the address `acme.listen`.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hickory_proto::op::{Header, HeaderCounts};
use hickory_proto::serialize::binary::BinEncoder;
use hickory_server::net::runtime::Time;
use hickory_server::server::{Request, RequestHandler, ResponseHandler, ResponseInfo, Server};
use hickory_server::zone_handler::MessageResponseBuilder;
use signpost_core::answer::Transport;
use signpost_core::settings::Config;
use tokio::net::{TcpListener, UdpSocket};
use tracing::{debug, error, info};

use super::message::ClientMessage;
use super::{Acme, STORE_TIMEOUT};
use crate::net::BindError;

/// Time between two requests after which a connection is closed. It includes the wait for the first one's write.
const TCP_TIMEOUT: Duration = STORE_TIMEOUT.saturating_mul(2);
/// Maximum number of unsent responses of a connection.
const MAX_UNSENT: usize = 4;

/// Sockets on the address `acme.listen`.
pub struct AcmeSockets {
    udp: UdpSocket,
    tcp: TcpListener,
}

impl AcmeSockets {
    /// Opens the sockets, if the configuration has the section `acme`.
    pub async fn bind(config: &Config) -> Result<Option<AcmeSockets>, BindError> {
        let Some(address) = config.acme.as_ref().map(|acme| acme.listen) else { return Ok(None) };
        let udp = UdpSocket::bind(address).await.map_err(|error| bind_error(address, Transport::Udp, error))?;
        let tcp = TcpListener::bind(address).await.map_err(|error| bind_error(address, Transport::Tcp, error))?;
        info!(%address, "accepting dynamic updates");
        Ok(Some(AcmeSockets { udp, tcp }))
    }

    /// Passes requests to `acme` until one of the sockets fails.
    pub(super) async fn serve(self, acme: Arc<Acme>) {
        // One server for both sockets would report a failure only after both have failed.
        let mut udp = Server::new(UpdateHandler(acme.clone()));
        let mut tcp = Server::new(UpdateHandler(acme));
        udp.register_socket(self.udp);
        tcp.register_listener(self.tcp, TCP_TIMEOUT, MAX_UNSENT);
        let result = tokio::select! {
            result = udp.block_until_done() => result,
            result = tcp.block_until_done() => result,
        };
        if let Err(error) = result {
            error!(%error, "a socket of acme.listen failed");
        }
    }
}

fn bind_error(address: SocketAddr, transport: Transport, source: io::Error) -> BindError {
    BindError { address, transport, key: "acme.listen".to_owned(), source }
}

struct UpdateHandler(Arc<Acme>);

#[async_trait::async_trait]
impl RequestHandler for UpdateHandler {
    async fn handle_request<R: ResponseHandler, T: Time>(&self, request: &Request, mut client: R) -> ResponseInfo {
        let (message, signature) = ClientMessage::verify(request.as_slice(), &self.0.config.load().config);
        let (content, error) = self.0.respond(&message, signature, request.as_slice()).await;
        // Encoding consumes a response, so it is built twice: to be signed, and to be sent.
        let build = || {
            let builder = MessageResponseBuilder::new(&request.queries, content.edns.as_ref());
            builder.build(content.metadata, &content.answers, &content.authorities, [], [])
        };
        // The MAC covers the octets as they are sent, and the server compresses names differently from `Message::to_vec`.
        let mut response = build();
        let mut unsigned = Vec::new();
        let encoded = build().destructive_emit(&mut BinEncoder::new(&mut unsigned));
        if encoded.is_ok()
            && let Some(signature) = message.sign(&unsigned, error)
        {
            response.set_signature(Box::new(signature));
        }
        client.send_response(response).await.unwrap_or_else(|error| {
            debug!(client = %request.src(), %error, "response to a dynamic update not sent");
            Header { metadata: content.metadata, counts: HeaderCounts::default() }.into()
        })
    }
}
