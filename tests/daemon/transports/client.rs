//! Client that keeps one encrypted connection open, which dig and kdig cannot do for a chosen time.

use std::error::Error;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use hickory_proto::op::Message;
use quinn::crypto::rustls::QuicClientConfig;
use signpost_testkit::demo::DEADLINE;
use signpost_testkit::fixtures::encrypted::SERVER_NAME;
use signpost_testkit::loopback;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufWriter};
use tokio::net::TcpStream;
use tokio::runtime::Runtime;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().unwrap());

pub enum Client {
    Tls(Box<TlsStream<BufWriter<TcpStream>>>),
    Https(h2::client::SendRequest<Bytes>),
    Quic(quinn::Connection),
}

/// Returns a configuration that trusts `ca.crt` in the directory `trusted`, and presents the certificate `own`.
pub fn config(transport: &str, trusted: &Path, own: Option<PathBuf>) -> Arc<ClientConfig> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(trusted.join("ca.crt")).unwrap()).unwrap();
    let builder = ClientConfig::builder().with_root_certificates(roots);
    let mut config = match own {
        None => builder.with_no_client_auth(),
        Some(own) => {
            let chain = vec![CertificateDer::from_pem_file(own.with_extension("crt")).unwrap()];
            builder
                .with_client_auth_cert(chain, PrivateKeyDer::from_pem_file(own.with_extension("key")).unwrap())
                .unwrap()
        }
    };
    config.alpn_protocols = match transport {
        "https" => vec![b"h2".to_vec()],
        "quic" => vec![b"doq".to_vec()],
        _ => Vec::new(),
    };
    Arc::new(config)
}

pub fn run<T>(work: impl Future<Output = Result<T, Box<dyn Error>>>) -> Result<T, String> {
    let result = RUNTIME.block_on(async { tokio::time::timeout(DEADLINE, work).await });
    result.expect("the server answers or closes the connection").map_err(|error| error.to_string())
}

impl Client {
    /// Opens a connection. Over TCP, `header` is sent in one segment with the start of the handshake.
    pub fn connect(
        transport: &str,
        server: SocketAddr,
        config: Arc<ClientConfig>,
        header: &[u8],
    ) -> Result<Client, String> {
        Client::connect_with(transport, server, config, [header, &[]])
    }

    /// Opens a connection, and sends octets before and after the TLS handshake.
    pub fn connect_with(
        transport: &str,
        server: SocketAddr,
        config: Arc<ClientConfig>,
        [before, after]: [&[u8]; 2],
    ) -> Result<Client, String> {
        run(async {
            if transport == "quic" {
                let config = quinn::ClientConfig::new(Arc::new(QuicClientConfig::try_from(config)?));
                let endpoint = quinn::Endpoint::client(loopback(0))?;
                return Ok(Client::Quic(endpoint.connect_with(config, server, SERVER_NAME)?.await?));
            }
            let stream = TcpStream::connect(server).await?;
            stream.set_nodelay(true)?;
            let mut stream = BufWriter::new(stream);
            stream.write_all(before).await?;
            let mut stream = TlsConnector::from(config).connect(SERVER_NAME.try_into()?, stream).await?;
            stream.write_all(after).await?;
            if transport == "tls" {
                return Ok(Client::Tls(Box::new(stream)));
            }
            let (sender, connection) = h2::client::handshake(stream).await?;
            tokio::spawn(connection);
            Ok(Client::Https(sender))
        })
    }

    pub fn exchange(&mut self, query: &[u8]) -> Result<Message, String> {
        let framed = [&(query.len() as u16).to_be_bytes(), query].concat();
        run(async {
            let mut answer = Vec::new();
            match self {
                Client::Tls(stream) => {
                    stream.write_all(&framed).await?;
                    stream.flush().await?;
                    answer.resize(stream.read_u16().await?.into(), 0);
                    stream.read_exact(&mut answer).await?;
                }
                Client::Https(sender) => {
                    let request = http::Request::post(format!("https://{SERVER_NAME}/dns-query"));
                    let request = request.header("content-type", "application/dns-message").body(())?;
                    let (response, mut body) = sender.clone().ready().await?.send_request(request, false)?;
                    body.send_data(Bytes::copy_from_slice(query), true)?;
                    let mut body = response.await?.into_body();
                    while let Some(data) = body.data().await {
                        answer.extend(data?);
                    }
                }
                Client::Quic(connection) => {
                    let (mut request, mut response) = connection.open_bi().await?;
                    request.write_all(&framed).await?;
                    request.finish()?;
                    answer = response.read_to_end(usize::MAX).await?.split_off(2);
                }
            }
            Ok(Message::from_vec(&answer)?)
        })
    }
}
