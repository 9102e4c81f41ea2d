//! DNS client for tests that need no other program. Its replies have the text form of `dig`.

use std::error::Error;
use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream, UdpSocket};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::opt::{ClientSubnet, EdnsCode, EdnsOption};
use hickory_proto::rr::{Name, RData, Record};
use socket2::{Domain, Socket, Type};

use crate::dig::{Reply, sorted};

/// Default time to wait for a response. It is enough on a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(10);
/// UDP payload size in queries with EDNS. `dig` uses the same.
const PAYLOAD_SIZE: u16 = 1232;
/// Code of the EDNS option for extended DNS errors (RFC 8914).
const EXTENDED_ERROR: u16 = 15;

/// Server to query, and the options of the queries. A lost query is not repeated, so that tests detect it.
#[derive(Debug, Clone, Copy)]
pub struct DnsClient {
    server: SocketAddr,
    source: Option<IpAddr>,
    timeout: Duration,
    transport: Transport,
    has_edns: bool,
    dnssec_ok: bool,
    subnet: Option<ClientSubnet>,
}

#[derive(Debug, Clone, Copy)]
enum Transport {
    /// UDP, and TCP after a truncated response.
    UdpThenTcp,
    Udp,
    Tcp,
}

impl DnsClient {
    /// Returns a client that uses EDNS and UDP. It repeats a query over TCP if the response is truncated.
    pub fn at(server: SocketAddr) -> DnsClient {
        DnsClient {
            server,
            source: None,
            timeout: TIMEOUT,
            transport: Transport::UdpThenTcp,
            has_edns: true,
            dnssec_ok: false,
            subnet: None,
        }
    }

    pub fn over_tcp(self) -> DnsClient {
        DnsClient { transport: Transport::Tcp, ..self }
    }

    /// Makes the client return truncated responses.
    pub fn without_tcp_fallback(self) -> DnsClient {
        DnsClient { transport: Transport::Udp, ..self }
    }

    pub fn without_edns(self) -> DnsClient {
        DnsClient { has_edns: false, ..self }
    }

    /// Sets the flag DO, which asks for signatures.
    pub fn with_dnssec(self) -> DnsClient {
        DnsClient { dnssec_ok: true, ..self }
    }

    /// Adds a client subnet, such as `192.0.2.0/24`.
    pub fn with_subnet(self, subnet: &str) -> DnsClient {
        DnsClient { subnet: Some(subnet.parse().expect("a subnet in CIDR notation")), ..self }
    }

    /// Sets the address from which the client sends.
    pub fn with_source(self, address: IpAddr) -> DnsClient {
        DnsClient { source: Some(address), ..self }
    }

    pub fn with_timeout(self, timeout: Duration) -> DnsClient {
        DnsClient { timeout, ..self }
    }

    /// Sends a query and returns the reply. `rtype` is a record type, such as `AAAA`.
    pub fn query(&self, name: &str, rtype: &str) -> Result<Reply, String> {
        match self.exchange(&self.build_query(name, rtype)) {
            Ok(response) => Ok(to_reply(&response)),
            Err(error) => Err(format!("{name} {rtype} at {}: {error}", self.server)),
        }
    }

    /// Returns the addresses in the order of the answer, or an error for any RCODE but NOERROR.
    pub fn addresses(&self, name: &str, rtype: &str) -> Result<Vec<IpAddr>, String> {
        self.query(name, rtype)?.checked_addresses(name, rtype)
    }

    /// Returns the sorted addresses of the answer.
    pub fn address_set(&self, name: &str, rtype: &str) -> Result<Vec<IpAddr>, String> {
        self.addresses(name, rtype).map(sorted)
    }

    fn build_query(&self, name: &str, rtype: &str) -> Message {
        static NEXT_ID: AtomicU16 = AtomicU16::new(1);
        let mut name = Name::from_ascii(name).expect("a domain name");
        name.set_fqdn(true);
        let mut query = Message::new(NEXT_ID.fetch_add(1, Ordering::Relaxed), MessageType::Query, OpCode::Query);
        query.metadata.recursion_desired = true;
        query.add_query(Query::query(name, rtype.parse().expect("a record type")));
        if self.has_edns {
            let mut edns = Edns::new();
            edns.set_max_payload(PAYLOAD_SIZE).set_dnssec_ok(self.dnssec_ok);
            if let Some(subnet) = self.subnet {
                edns.options_mut().insert(EdnsOption::Subnet(subnet));
            }
            query.edns = Some(edns);
        }
        query
    }

    fn exchange(&self, query: &Message) -> Result<Message, Box<dyn Error>> {
        let encoded = query.to_vec()?;
        let received = match self.transport {
            Transport::UdpThenTcp | Transport::Udp => self.exchange_udp(&encoded)?,
            Transport::Tcp => self.exchange_tcp(&encoded)?,
        };
        let response = Message::from_vec(&received)?;
        let is_response = response.metadata.message_type == MessageType::Response;
        if !is_response || response.metadata.id != query.metadata.id || response.queries != query.queries {
            return Err(format!("the response does not match the query:\n{response}").into());
        }
        if response.metadata.truncation && matches!(self.transport, Transport::UdpThenTcp) {
            return self.over_tcp().exchange(query);
        }
        Ok(response)
    }

    fn exchange_udp(&self, query: &[u8]) -> io::Result<Vec<u8>> {
        let socket = UdpSocket::from(self.connect(Type::DGRAM)?);
        socket.send(query)?;
        let mut response = vec![0; u16::MAX.into()];
        let length = socket.recv(&mut response)?;
        response.truncate(length);
        Ok(response)
    }

    fn exchange_tcp(&self, query: &[u8]) -> io::Result<Vec<u8>> {
        let mut stream = TcpStream::from(self.connect(Type::STREAM)?);
        let query_length = u16::try_from(query.len()).expect("a query with one question is short");
        stream.write_all(&[&query_length.to_be_bytes(), query].concat())?;
        let mut length = [0; 2];
        stream.read_exact(&mut length)?;
        let mut response = vec![0; u16::from_be_bytes(length).into()];
        stream.read_exact(&mut response)?;
        Ok(response)
    }

    fn connect(&self, socket_type: Type) -> io::Result<Socket> {
        let socket = Socket::new(Domain::for_address(self.server), socket_type, None)?;
        if let Some(source) = self.source {
            socket.bind(&SocketAddr::new(source, 0).into())?;
        }
        socket.set_read_timeout(Some(self.timeout))?;
        socket.connect_timeout(&self.server.into(), self.timeout)?;
        Ok(socket)
    }
}

fn to_reply(response: &Message) -> Reply {
    let header = &response.metadata;
    let flags = [
        ("qr", header.message_type == MessageType::Response),
        ("aa", header.authoritative),
        ("tc", header.truncation),
        ("rd", header.recursion_desired),
        ("ra", header.recursion_available),
        ("ad", header.authentic_data),
        ("cd", header.checking_disabled),
    ];
    Reply {
        status: format_rcode(header.response_code),
        flags: flags.into_iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| flag.to_owned()).collect(),
        extended_errors: response.edns.as_ref().map(extended_errors).unwrap_or_default(),
        cookie: None,
        answer: response.answers.iter().map(format_record).collect(),
        authority: response.authorities.iter().map(format_record).collect(),
        additional: response.additionals.iter().map(format_record).collect(),
    }
}

/// Returns the mnemonic of a response code, such as `NXDOMAIN`. hickory's variants have these names.
fn format_rcode(rcode: ResponseCode) -> String {
    format!("{rcode:?}").to_uppercase()
}

fn extended_errors(edns: &Edns) -> Vec<u16> {
    let mut codes = Vec::new();
    for option in edns.options().get_all(EdnsCode::from(EXTENDED_ERROR)) {
        if let EdnsOption::Unknown(_, data) = option {
            codes.extend(data.first_chunk().copied().map(u16::from_be_bytes));
        }
    }
    codes
}

/// Formats a record as `dig` does. Only the data of SVCB, HTTPS and DNSSEC records has hickory's own notation.
fn format_record(record: &Record) -> String {
    let data = match &record.data {
        RData::TXT(txt) => txt.txt_data.iter().map(|text| quote(text)).collect::<Vec<_>>().join(" "),
        other => other.to_string(),
    };
    format!("{} {} {} {} {data}", record.name.to_ascii(), record.ttl, record.dns_class, record.record_type())
}

/// Formats a character string as in zone files (RFC 1035, section 5.1).
fn quote(text: &[u8]) -> String {
    format!("\"{}\"", text.iter().copied().map(escape).collect::<String>())
}

fn escape(octet: u8) -> String {
    match octet {
        b'"' | b'\\' => format!("\\{}", char::from(octet)),
        b' '..=b'~' => char::from(octet).to_string(),
        _ => format!("\\{octet:03}"),
    }
}
