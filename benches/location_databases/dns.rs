//! Queries with a client subnet. They use TCP, because the SRV records of 50 clusters do not fit into a datagram.

use std::collections::BTreeMap;
use std::io::{BufReader, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream};

use crate::Result;
use crate::servers::{DEADLINE, ZONE};

const TYPE_A: u16 = 1;
const TYPE_SRV: u16 = 33;
const TYPE_OPT: u16 = 41;
const CLASS_IN: u16 = 1;
const OPTION_CLIENT_SUBNET: u16 = 8;
/// Difference between the SRV priorities of two bands.
const PRIORITY_STEP: u16 = 10;
const QUERIES_PER_CONNECTION: usize = 100;

#[derive(Clone, Copy)]
pub enum Question {
    /// A records, which name the nearest cluster.
    Nearest,
    /// SRV records, whose priorities show the order of all clusters.
    Order,
}

/// Parts of a response that are not random.
#[derive(Debug, PartialEq)]
pub struct Answer {
    /// Sorted numbers of equally near clusters, the nearest band first. There is at least one.
    pub bands: Vec<Vec<u8>>,
    pub scope: u8,
}

/// Returns the answer for each client.
pub fn ask(server: SocketAddr, question: Question, clients: &[IpAddr]) -> Result<Vec<Answer>> {
    let mut answers = Vec::new();
    for batch in clients.chunks(QUERIES_PER_CONNECTION) {
        let mut stream = TcpStream::connect(server)?;
        stream.set_read_timeout(Some(DEADLINE))?;
        let queries = (0..).zip(batch).flat_map(|(id, client)| query(id, question, *client));
        stream.write_all(&Vec::from_iter(queries))?;

        let mut stream = BufReader::new(stream);
        let mut by_id = BTreeMap::new();
        while by_id.len() < batch.len() {
            let mut length = [0; 2];
            stream.read_exact(&mut length)?;
            let mut response = vec![0; usize::from(u16::from_be_bytes(length))];
            stream.read_exact(&mut response)?;
            by_id.insert(Reader(&response).number()?, parse_response(&response)?);
        }
        answers.extend(by_id.into_values());
    }
    Ok(answers)
}

/// Returns a query with its length in front.
fn query(id: u16, question: Question, client: IpAddr) -> Vec<u8> {
    let (name, record_type) = match question {
        Question::Nearest => (format!("web.shop.{ZONE}."), TYPE_A),
        Question::Order => (format!("_https._tcp.web.shop.{ZONE}."), TYPE_SRV),
    };
    let subnet = match client {
        IpAddr::V4(address) => [&[0, 1, 32, 0][..], &address.octets()].concat(),
        IpAddr::V6(address) => [&[0, 2, 128, 0][..], &address.octets()].concat(),
    };
    let mut message = [id, 0, 1, 0, 0, 1].map(u16::to_be_bytes).concat();
    for label in name.split('.') {
        message.push(label.len() as u8);
        message.extend(label.bytes());
    }
    message.extend([record_type, CLASS_IN].map(u16::to_be_bytes).concat());

    // The OPT record has the root as its owner.
    message.push(0);
    let length = subnet.len() as u16;
    message.extend([TYPE_OPT, 1232, 0, 0, 4 + length, OPTION_CLIENT_SUBNET, length].map(u16::to_be_bytes).concat());
    message.extend(subnet);
    [&(message.len() as u16).to_be_bytes()[..], &message].concat()
}

fn parse_response(response: &[u8]) -> Result<Answer> {
    let mut reader = Reader(response);
    let rcode = reader.take(6)?[3] & 0xf;
    let answer_count = reader.number()?;
    let record_count = answer_count + reader.number()? + reader.number()?;
    if answer_count == 0 {
        return Err(format!("a response with RCODE {rcode} has no answer").into());
    }
    reader.skip_name()?;
    reader.take(4)?;

    let mut bands = BTreeMap::<u16, Vec<u8>>::new();
    let mut scope = None;
    for index in 0..record_count {
        reader.skip_name()?;
        let record_type = reader.number()?;
        reader.take(6)?;
        let mut data = reader.section()?;
        if index < answer_count {
            let (band, cluster) = parse_cluster(record_type, data)?;
            bands.entry(band).or_default().push(cluster);
        } else if record_type == TYPE_OPT {
            while !data.0.is_empty() {
                let code = data.number()?;
                let mut option = data.section()?;
                if code == OPTION_CLIENT_SUBNET {
                    scope = Some(option.take(4)?[3]);
                }
            }
        }
    }
    for band in bands.values_mut() {
        band.sort_unstable();
    }
    Ok(Answer { bands: bands.into_values().collect(), scope: scope.ok_or("a response has no client subnet")? })
}

/// Returns the band and the number of a record's cluster. Cluster 7 has the name `c7` and the address 192.0.2.7.
fn parse_cluster(record_type: u16, mut data: Reader<'_>) -> Result<(u16, u8)> {
    match record_type {
        TYPE_A => Ok((0, data.take(4)?[3])),
        TYPE_SRV => {
            let band = data.number()? / PRIORITY_STEP;
            data.take(4)?;
            let length = data.take(1)?[0];
            let label = str::from_utf8(data.take(usize::from(length))?)?;
            Ok((band, label.trim_start_matches('c').parse()?))
        }
        _ => Err(format!("an answer has a record of type {record_type}").into()),
    }
}

/// Unread part of a message.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, length: usize) -> Result<&'a [u8]> {
        Ok(self.0.split_off(..length).ok_or("a response is too short")?)
    }

    fn number(&mut self) -> Result<u16> {
        Ok(u16::from_be_bytes(self.take(2)?.try_into()?))
    }

    /// Reads a length and that many octets.
    fn section(&mut self) -> Result<Reader<'a>> {
        let length = self.number()?;
        self.take(usize::from(length)).map(Reader)
    }

    fn skip_name(&mut self) -> Result<()> {
        loop {
            match self.take(1)?[0] {
                0 => return Ok(()),
                // A compression pointer ends the name.
                0xc0.. => return self.take(1).map(drop),
                length => self.take(usize::from(length))?,
            };
        }
    }
}
