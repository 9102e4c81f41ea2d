//! Client without a socket, which gets the same answers as a client of a listener.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use hickory_proto::op::Message;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use signpost_core::answer::{Client, Responder, Transport};
use signpost_core::dns::wire;
use signpost_core::model::{ClusterId, Label, ListenerPolicy, View, ViewRule};
use signpost_core::settings::Config;
use signpost_core::table::{ClientAddress, ClientContext, PinnedTable, TableReader, Zone};

use super::message::{decode_answer, encode_query};

/// Query to explain, and the client that sends it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExplainRequest {
    /// Domain name, with or without the final dot.
    pub name: String,
    /// Record type, such as `A` or `TYPE65`.
    #[serde(rename = "type", default = "default_type")]
    pub rtype: String,
    /// Source address of the query. The default is 127.0.0.1.
    pub client: Option<IpAddr>,
    /// Cluster whose internal view is queried. `None`: the external view.
    pub cluster: Option<String>,
    /// Client subnet option of the query (RFC 7871).
    pub subnet: Option<IpNet>,
    /// Names of clusters, separated by commas, that are assumed to have failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub without: Option<String>,
}

impl ExplainRequest {
    /// Returns the names in `without`.
    pub fn failed_clusters(&self) -> impl Iterator<Item = &str> {
        self.without.iter().flat_map(|names| names.split(','))
    }
}

fn default_type() -> String {
    "A".to_owned()
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ExplainError {
    #[error("{0:?} is not a valid domain name: {1}")]
    Name(String, String),
    #[error("{0:?} is not a record type: use a name such as AAAA or a number such as TYPE65")]
    Type(String),
    #[error("there is no cluster {name:?}: the clusters are {known}")]
    Cluster { name: String, known: String },
    #[error("no listener serves the internal view of {0:?}: add one with `view: {{internal: {0}}}`")]
    NoView(String),
    #[error("the answer cannot be computed: {0}")]
    Answer(String),
}

/// Simulated DNS client that queries the record table directly, without a network.
pub(super) struct TableClient {
    pub config: Arc<Config>,
    pub client: Client,
    /// Simulated client's address, cluster and client subnet, with the name and type of its latest query.
    pub request: ExplainRequest,
    /// Clusters that are assumed to have failed.
    failed: Vec<Label>,
    reader: TableReader,
    responder: Responder,
    buffer: Vec<u8>,
}

/// Query with the context in which the record table answers it, such as its zone and client subnet.
pub(super) struct TableQuery<'a> {
    pub table: &'a PinnedTable<'a>,
    pub question: &'a wire::Question,
    /// Zone that contains the queried name; `None`: the name is in no zone.
    pub zone: Option<&'a Zone>,
    pub view: View,
    /// Address of the client subnet, if the listener uses it.
    pub subnet: Option<IpAddr>,
    pub context: ClientContext<'a>,
}

impl TableClient {
    /// Creates the client of `request`. `seed` determines the random choices, such as the order of equal addresses.
    pub fn new(
        config: Arc<Config>,
        reader: TableReader,
        request: ExplainRequest,
        seed: u64,
    ) -> Result<TableClient, ExplainError> {
        let client = client(&config, &request, internal_view(&config, &request)?);
        let responder = Responder::new(seed);
        let buffer = vec![0; wire::MAX_TCP_MESSAGE];
        let mut failed = Vec::new();
        for name in request.failed_clusters() {
            let id = find_cluster(&config, name)?;
            failed.push(config.cluster(id).name.clone());
        }
        Ok(TableClient { config, client, request, failed, reader, responder, buffer })
    }

    pub fn set_question(&mut self, name: &str, rtype: &str) -> &mut TableClient {
        self.request.name = name.to_owned();
        self.request.rtype = rtype.to_owned();
        self
    }

    /// Returns the answer to the question, and the result of `inspect`. Both come from the same version of the table.
    pub fn query<T>(&mut self, inspect: impl FnOnce(TableQuery<'_>) -> T) -> Result<(Message, T), ExplainError> {
        let octets = encode_query(&self.request)?;
        let TableClient { failed, reader, client, responder, buffer, .. } = self;
        let mut question = wire::Question::new();
        let mut header = wire::RequestHeader::default();
        let parsed = wire::parse(&octets, &mut question, &mut header);
        let subnet = parsed.ok().and_then(|()| header.edns?.subnet?.address());

        let (reply, result) = reader.with_failed(failed, |table| {
            let view = table.view(client.policy.view, &client.address, subnet.is_some());
            let subnet = subnet.filter(|_| client.policy.client_subnet);
            let address = ClientAddress::of_query(&client.address, subnet.as_ref());
            let context = table.full_client_context(view, address);
            let zone = table.find_zone(&question).map(|index| table.zone_at(index));
            buffer[..octets.len()].copy_from_slice(&octets);
            let reply = responder.answer(table, *client, buffer, octets.len());
            (reply, inspect(TableQuery { table, question: &question, zone, view, subnet, context }))
        });
        Ok((decode_answer(reply, buffer)?, result))
    }
}

pub fn random_seed() -> Result<u64, ExplainError> {
    getrandom::u64().map_err(|error| ExplainError::Answer(error.to_string()))
}

fn find_cluster(config: &Config, name: &str) -> Result<ClusterId, ExplainError> {
    let found = config.clusters_with_ids().find(|(_, cluster)| cluster.name.as_str() == name);
    found.map(|(id, _)| id).ok_or_else(|| {
        let known = config.clusters.iter().map(|cluster| cluster.name.as_str()).collect::<Vec<_>>().join(", ");
        ExplainError::Cluster { name: name.to_owned(), known }
    })
}

/// Returns the cluster whose internal view the request asks for.
fn internal_view(config: &Config, request: &ExplainRequest) -> Result<Option<ClusterId>, ExplainError> {
    let Some(name) = &request.cluster else { return Ok(None) };
    let id = find_cluster(config, name)?;
    if !config.views().contains(&View::Internal(id)) {
        return Err(ExplainError::NoView(config.cluster(id).name.to_string()));
    }
    Ok(Some(id))
}

/// Builds the simulated client for an explained query: its address, and the policy of a listener that would serve it. With
/// `cluster`, the client is inside that cluster.
///
/// Without `cluster`, the policy comes from a listener with the view `external`, or else from one with `bySource`.
fn client(config: &Config, request: &ExplainRequest, cluster: Option<ClusterId>) -> Client {
    let external = ViewRule::Fixed(View::External);
    let policy = match cluster {
        Some(id) => ListenerPolicy::from(ViewRule::Fixed(View::Internal(id))),
        None => listener_policy(config, external)
            .or_else(|| listener_policy(config, ViewRule::BySource))
            .unwrap_or_else(|| ListenerPolicy::from(external)),
    };
    let address = request.client.unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST));
    Client { address, policy, transport: Transport::Tcp, keepalive: 0 }
}

/// Returns the policy of the first listener with this view.
fn listener_policy(config: &Config, view: ViewRule) -> Option<ListenerPolicy> {
    config.listeners.iter().map(|listener| listener.policy).find(|policy| policy.view == view)
}
