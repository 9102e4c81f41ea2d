//! Clients without sockets, which get the same view as a client of a listener.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use hickory_proto::rr::{RData, Record};
use signpost_core::answer::{Client, Responder, Transport, has_service_name};
use signpost_core::model::{ClusterId, ListenerPolicy, View, ViewRule};
use signpost_core::settings::Config;
use signpost_core::table::{ClientAddress, TableReader};
use signpost_core::wire;

use super::message::{decode_answer, encode_query, rcode, record_text};
use super::{ExplainError, ExplainRequest};

/// Client that queries the table directly, without a socket.
pub struct TableClient {
    config: Arc<Config>,
    reader: TableReader,
    client: Client,
    /// Client of all queries. Its name and type are replaced for each query.
    template: ExplainRequest,
    responder: Responder,
    buffer: Vec<u8>,
}

/// Answer with the fields that a zone dump needs.
pub struct ParsedAnswer {
    pub rcode: String,
    pub authoritative: bool,
    /// Records of the answer section.
    pub records: Vec<ParsedRecord>,
}

pub struct ParsedRecord {
    /// Absolute name, with the final dot.
    pub owner: String,
    /// Record in zone file format.
    pub text: String,
    /// Target of an SRV record.
    pub target: Option<String>,
    /// The record is a CNAME.
    pub is_alias: bool,
}

impl TableClient {
    /// Creates a client with the address, cluster and subnet of `template`.
    pub fn new(
        config: &Arc<Config>,
        reader: TableReader,
        template: &ExplainRequest,
    ) -> Result<TableClient, ExplainError> {
        let client = client(config, template, internal_view(config, template)?);
        let seed = getrandom::u64().map_err(|error| ExplainError::Answer(error.to_string()))?;
        let (responder, buffer) = (Responder::new(seed), vec![0; wire::MAX_TCP_MESSAGE]);
        Ok(TableClient { config: config.clone(), reader, client, template: template.clone(), responder, buffer })
    }

    pub fn config(&self) -> &Config {
        &self.config
    }

    pub fn query(&mut self, name: &str, rtype: &str) -> Result<ParsedAnswer, ExplainError> {
        let request = ExplainRequest { name: name.to_owned(), rtype: rtype.to_owned(), ..self.template.clone() };
        let octets = encode_query(&request)?;
        let TableClient { reader, client, responder, buffer, .. } = self;
        let reply = reader.with(|table| {
            buffer[..octets.len()].copy_from_slice(&octets);
            responder.answer(table, *client, buffer, octets.len())
        });
        let message = decode_answer(reply, buffer)?;
        let record = |record: &Record| ParsedRecord {
            owner: record.name.to_string(),
            text: record_text(record),
            target: match &record.data {
                RData::SRV(srv) => Some(srv.target.to_string()),
                _ => None,
            },
            is_alias: matches!(record.data, RData::CNAME(_)),
        };
        Ok(ParsedAnswer {
            rcode: rcode(&message),
            authoritative: message.metadata.authoritative,
            records: message.answers.iter().map(record).collect(),
        })
    }

    /// Reports whether the name exists in the client's view because of a service. Otherwise, a wildcard of the zone
    /// file may answer queries for it.
    pub fn is_service_name(&self, name: &str) -> bool {
        let request = ExplainRequest { name: name.to_owned(), rtype: "A".to_owned(), ..self.template.clone() };
        let (mut query, mut header) = (wire::Question::new(), wire::RequestHeader::default());
        let is_query = encode_query(&request).is_ok_and(|octets| wire::parse(&octets, &mut query, &mut header).is_ok());
        let has_subnet = header.edns.is_some_and(|edns| edns.subnet.is_some());
        let client = &self.client;
        is_query
            && self.reader.with(|table| {
                let view = table.view(client.policy.view, &client.address, has_subnet);
                let context = table.client_context(view, || ClientAddress::new(&client.address, false));
                let zone = table.find_zone(&query).map(|index| table.zone_at(index));
                zone.is_some_and(|zone| has_service_name(table, &query, zone, context))
            })
    }
}

/// Returns the cluster whose internal view the request asks for.
pub(super) fn internal_view(config: &Config, request: &ExplainRequest) -> Result<Option<ClusterId>, ExplainError> {
    let Some(name) = &request.cluster else { return Ok(None) };
    let found = config.clusters_with_ids().find(|(_, cluster)| cluster.name.as_str() == name);
    let id = found.map(|(id, _)| id).ok_or_else(|| {
        let known = config.clusters.iter().map(|cluster| cluster.name.as_str()).collect::<Vec<_>>().join(", ");
        ExplainError::Cluster { name: name.clone(), known }
    })?;
    match config.views().contains(&View::Internal(id)) {
        true => Ok(Some(id)),
        false => Err(ExplainError::NoView(config.cluster(id).name.to_string())),
    }
}

/// Returns the client as the matching listener would see it. `cluster` is the cluster with the requested
/// internal view.
///
/// For the external view, a listener with that view is preferred to one that selects the view by source
/// address.
pub(super) fn client(config: &Config, request: &ExplainRequest, cluster: Option<ClusterId>) -> Client {
    let fixed = |view| config.listeners.iter().map(|l| l.policy).find(|p| p.view == ViewRule::Fixed(view));
    let by_source = || config.listeners.iter().map(|l| l.policy).find(|p| p.view == ViewRule::BySource);
    let policy = match cluster {
        Some(id) => ListenerPolicy::from(ViewRule::Fixed(View::Internal(id))),
        None => {
            let external = fixed(View::External).or_else(by_source);
            external.unwrap_or_else(|| ViewRule::Fixed(View::External).into())
        }
    };
    let address = request.client.unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST));
    Client { address, policy, transport: Transport::Tcp, keepalive: 0 }
}
