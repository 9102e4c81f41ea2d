//! Queries that check answers, and queries that load the server meanwhile.

use std::net::{IpAddr, Ipv4Addr};

use signpost_core::answer::{Client, Responder, ResponseAction, Transport};
use signpost_core::model::{View, ViewRule};
use signpost_core::random::Random;
use signpost_core::table::TableReader;
use signpost_core::test_support::ZONE;
use signpost_testkit::bench::addresses;
use signpost_testkit::bench::large_federation::LargeFederation;
use signpost_testkit::bench::query_load::QuerySource;

use super::LOST_CLUSTER;

/// Responder that reads the table directly, without a socket.
pub struct Checker {
    pub federation: LargeFederation,
    pub reader: TableReader,
    pub responder: Responder,
    pub query: Vec<u8>,
    pub buffer: Vec<u8>,
}

impl Checker {
    /// Returns true if the answer contains the addresses of all clusters, with or without the lost one.
    pub fn is_correct(&mut self, number: u32, is_present: bool) -> bool {
        self.query.clear();
        write_query(self.federation, number, 0, &mut self.query);
        let length = self.query.len();
        self.buffer[..length].copy_from_slice(&self.query);
        let view = ViewRule::Fixed(View::External);
        let client = Client {
            address: IpAddr::from(Ipv4Addr::LOCALHOST),
            policy: view.into(),
            transport: Transport::Udp,
            keepalive: 0,
        };
        let Checker { reader, responder, buffer, .. } = self;
        let ResponseAction::Send { length, .. } = reader.with(|table| responder.answer(table, client, buffer, length))
        else {
            return false;
        };
        let expected = usize::from(self.federation.clusters) - usize::from(!is_present);
        match addresses::from_answer(&self.query, &self.buffer[..usize::from(length)]) {
            None => false,
            Some(addresses) => {
                let addresses: Vec<Ipv4Addr> = addresses.collect();
                let lost_address = self.federation.ingress(LOST_CLUSTER, number);
                addresses.len() == expected && addresses.contains(&lost_address) == is_present
            }
        }
    }
}

fn write_query(federation: LargeFederation, number: u32, id: u16, out: &mut Vec<u8>) {
    out.extend_from_slice(&id.to_be_bytes());
    out.extend_from_slice(&[0, 0, 0, 1, 0, 0, 0, 0, 0, 0]);
    for label in [federation.name(number).as_str(), &federation.namespace(number)].into_iter().chain(ZONE.split('.')) {
        out.push(label.len() as u8);
        out.extend_from_slice(label.as_bytes());
    }
    out.extend_from_slice(&[0, 0, 1, 0, 1]);
}

/// Queries for A records of random services. An answer contains the addresses of all clusters, or all except
/// that of the lost one.
pub struct RandomQueries {
    federation: LargeFederation,
    random: Random,
    /// Last service and query with each message ID.
    queries: Vec<(u32, Vec<u8>)>,
}

impl RandomQueries {
    pub fn new(federation: LargeFederation) -> RandomQueries {
        RandomQueries { federation, random: Random::new(1), queries: vec![(0, Vec::new()); 1 << 16] }
    }
}

impl QuerySource for RandomQueries {
    fn write(&mut self, id: u16, burst: &mut Vec<u8>) {
        let (number, query) = &mut self.queries[usize::from(id)];
        *number = self.random.below(self.federation.services);
        query.clear();
        write_query(self.federation, *number, id, query);
        burst.extend_from_slice(query);
    }

    fn check(&mut self, answer: &[u8]) -> Result<(), String> {
        let (number, query) = &self.queries[usize::from(u16::from_be_bytes([answer[0], answer[1]]))];
        let federation = self.federation;
        let error = || format!("service {number}: unexpected answer {:x?}", &answer[..answer.len().min(12)]);
        let got: Vec<Ipv4Addr> = addresses::from_answer(query, answer).ok_or_else(error)?.collect();
        let others = (0..federation.clusters).filter(|cluster| *cluster != LOST_CLUSTER);
        let others_are_there = others.clone().all(|cluster| got.contains(&federation.ingress(cluster, *number)));
        let rest = got.len() - others.count().min(got.len());
        let correct =
            others_are_there && (rest == 0 || rest == 1 && got.contains(&federation.ingress(LOST_CLUSTER, *number)));
        if correct { Ok(()) } else { Err(format!("service {number}: unexpected addresses {got:?}")) }
    }
}
