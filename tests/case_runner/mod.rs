//! Federations, queries and complete answers, as data in `tests/cases/*.yaml`.
//!
//! Each case runs over UDP and TCP, and with the objects of the clusters from four sources: a directory of
//! manifests, JSON as in the lists of an API server, a peer, and a real API server.
//!
//! The test programs `library` and `system` both include this module. It needs the root package, so it cannot be
//! in the test kit.

pub mod response;
pub mod signed;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query};
use hickory_proto::rr::rdata::opt::EdnsOption;
use hickory_proto::rr::{Name, RecordType};
use serde::Deserialize;
use signpost::daemon::{LoadedConfig, location_lookup};
use signpost::report::explain::{self, TableAnswer};
use signpost::source::manifests;
use signpost_core::answer::{Client, Responder, ResponseAction, Transport};
use signpost_core::control::{Control, Environment, Event};
use signpost_core::health::{probe_spec, probed_ports};
use signpost_core::index::Object;
use signpost_core::model::{ClusterId, Health, Moment, View, ViewRule};
use signpost_core::settings::{ClusterSource, Config};
use signpost_core::table::{Publisher, TableReader};
use signpost_testkit::application;

use self::response::{Response, collapse_spaces, format_difference, relative_to_zone, sorted, with_sorted_hints};

/// Queries per case. Equal candidates have a random order, and the expected answer must be correct each time.
pub const REPETITIONS: usize = 8;
/// Minimum number of cases, so that the test fails if it does not find the files.
pub const MIN_CASES: usize = 150;

/// A file in `tests/cases/`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CaseFile {
    pub federations: Vec<CaseFederation>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct CaseFederation {
    #[serde(rename = "federation")]
    pub title: String,
    #[serde(default = "default_schema")]
    schema: String,
    /// Keys of the zone example.com in YAML's flow style, except for its name, schema and file.
    #[serde(default)]
    zone: String,
    /// Content of the key `location` in YAML's flow style.
    #[serde(default)]
    location: String,
    /// Additional records in the zone file.
    #[serde(default)]
    records: String,
    /// Zone files of additional static zones, by zone name.
    #[serde(default)]
    other_zones: BTreeMap<String, String>,
    clusters: Vec<ClusterData>,
    pub cases: Vec<Case>,
    /// Addresses with the verdict Down.
    #[serde(default)]
    down: Vec<IpAddr>,
    /// Addresses that are suspect.
    #[serde(default)]
    suspect: Vec<IpAddr>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ClusterData {
    name: String,
    /// Keys of the cluster in YAML's flow style, except for its name and source.
    #[serde(default)]
    config: String,
    #[serde(default)]
    manifests: String,
    /// Web applications by name, which are added to `manifests`. The gateways of the Nth cluster have the address 104.16.N.1.
    #[serde(default)]
    applications: BTreeMap<String, application::Changes>,
    /// True if the index treats the objects like those of an API server instead of manifests.
    #[serde(default, rename = "apiServer")]
    api_server: bool,
    /// True for a cluster that has never been synced.
    #[serde(default)]
    unsynced: bool,
    /// True for a synced cluster whose API server sends no more events.
    #[serde(default)]
    unresponsive: bool,
    /// True for a cluster in which most services became unready at once.
    #[serde(default, rename = "massUnready")]
    mass_unready: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Case {
    #[serde(rename = "case")]
    pub title: String,
    /// Name and type. The name is relative to the zone, `@` is the zone, and a final dot makes it absolute.
    pub query: String,
    /// `external`, the name of a cluster, or the client's address on a `bySource` listener.
    #[serde(default = "default_view")]
    pub view: String,
    /// Address of the client on a listener with a fixed view.
    #[serde(default = "default_client")]
    client: IpAddr,
    /// Client subnet option of the query.
    #[serde(default)]
    pub subnet: Option<String>,
    /// Scope of the client subnet in the answer.
    #[serde(default)]
    scope: u8,
    #[serde(default = "default_rcode")]
    pub rcode: String,
    /// Records as `owner ttl type data`, with `--` between bands. Records of one band can have any order.
    #[serde(default)]
    answer: String,
    #[serde(default)]
    authority: String,
    #[serde(default)]
    additional: String,
    /// Code of the extended DNS error.
    #[serde(default)]
    error: Option<u16>,
    /// True for referrals and errors, which have AA=0.
    #[serde(default)]
    pub not_authoritative: bool,
    /// Number of records in the answer if it contains only a part of `answer`, chosen at random.
    #[serde(default)]
    pub part: Option<usize>,
    /// Number of records in the answer over UDP if it is truncated (TC=1).
    #[serde(default)]
    truncated: Option<usize>,
    /// Probe of the first cluster for the queried host name, in the syntax of the annotation.
    #[serde(default)]
    probe: Option<String>,
    /// Part of the reason why the first cluster is not ready for the queried host name, or why its route is ignored.
    #[serde(default)]
    reason: Option<String>,
}

fn default_schema() -> String {
    "federation".to_owned()
}

fn default_view() -> String {
    "external".to_owned()
}

fn default_client() -> IpAddr {
    [127, 0, 0, 1].into()
}

fn default_rcode() -> String {
    "NOERROR".to_owned()
}

/// Age of the objects. The grace period for missing EndpointSlices is over then, and so are short load reports.
pub const OBJECT_AGE: Duration = Duration::from_secs(120);

pub const ZONE: &str = "example.com";

const ZONE_FILE: &str = "\
$TTL 3600
@ SOA ns1 hostmaster 1 7200 900 1209600 300
@ NS ns1
ns1 A 192.0.2.1
";

/// Function that returns the objects of one cluster.
pub type ObjectSource<'a> = &'a dyn Fn(&CaseFederation, &LoadedConfig, ClusterId) -> Vec<Object>;

/// Responder with the data of one federation.
pub struct TestResponder {
    pub config: Arc<Config>,
    pub reader: TableReader,
    responder: Responder,
    control: Control,
}

impl CaseFederation {
    /// Writes the configuration, zone files and manifests into the directory, and loads them.
    pub fn load_config(&self, directory: &Path) -> LoadedConfig {
        let write = |name: &str, text: &str| fs::write(directory.join(name), text).expect("a writable directory");
        write("example.com.zone", &format!("{ZONE_FILE}{}", self.records));
        let mut config =
            format!("zones:\n- {{name: {ZONE}, schema: {}, file: example.com.zone, {}}}\n", self.schema, self.zone);
        for (name, text) in &self.other_zones {
            write(&format!("{name}.zone"), text);
            writeln!(config, "- {{name: {name}, schema: static, file: {name}.zone}}").expect("writing to a String");
        }
        config += "listeners:\n- {addresses: ['127.0.0.1:1']}\n";
        if self.clusters.iter().any(|cluster| cluster.config.contains("clientCidrs")) {
            config += "- {addresses: ['127.0.0.1:2'], view: bySource}\n";
        }
        for (n, cluster) in self.clusters.iter().enumerate() {
            writeln!(config, "- {{addresses: ['127.0.0.1:{}'], view: {{internal: {}}}}}", n + 3, cluster.name)
                .expect("writing to a String");
        }
        config += "admin: off\nclusters:\n";
        for cluster in &self.clusters {
            fs::create_dir(directory.join(&cluster.name)).expect("a writable directory");
            if !cluster.manifests.is_empty() {
                write(&format!("{}/all.yaml", cluster.name), &cluster.manifests);
            }
            writeln!(config, "- {{name: {0}, manifests: {0}, {1}}}", cluster.name, cluster.config)
                .expect("writing to a String");
        }
        writeln!(config, "location: {{{}}}", self.location).expect("writing to a String");
        write("signpost.yaml", &config);
        LoadedConfig::load(&directory.join("signpost.yaml")).unwrap_or_else(|e| panic!("{}: {e}\n{config}", self.title))
    }

    /// Publishes the objects and returns a responder for them.
    pub fn publish(&self, loaded: &LoadedConfig, source: ObjectSource<'_>) -> TestResponder {
        let config = &loaded.config;
        let locations = signpost::daemon::Locations::read(config, None);
        let errors = Vec::from_iter(locations.errors());
        assert!(errors.is_empty(), "{}: {errors:?}", self.title);
        let (mut publisher, reader) = Publisher::new(Arc::new(self.simulated_config(config)), &loaded.zones, 1);
        publisher.set_geo_map(locations.geo_map());
        let mut control = Control::new(publisher, Environment::default());
        self.suspect.iter().for_each(|address| control.assume_health(*address, Health::Suspect));
        self.down.iter().for_each(|address| control.assume_health(*address, Health::Down));
        for (id, _) in (0..).map(ClusterId).zip(&self.clusters).filter(|(_, cluster)| !cluster.unsynced) {
            control.set_objects(id, source(self, loaded, id));
        }
        let now = Moment(OBJECT_AGE);
        control.handle(now, Event::Timeout);
        for (id, cluster) in (0..).map(ClusterId).zip(&self.clusters) {
            control.handle(now, Event::Contact(id, (!cluster.unresponsive).then_some(now)));
            if cluster.mass_unready {
                control.assume_mass_unready(id);
            }
        }
        control.settle();
        TestResponder { config: config.clone(), reader, responder: Responder::new(7), control }
    }

    /// Returns the configuration of a server that still waits for unsynced clusters, and reads some clusters from API servers.
    pub fn simulated_config(&self, config: &Config) -> Config {
        let mut config = config.clone();
        config.limits.sync_wait = OBJECT_AGE;
        for (cluster, data) in config.clusters.iter_mut().zip(&self.clusters) {
            if data.api_server {
                cluster.source = ClusterSource::InCluster;
            }
        }
        config
    }

    /// Returns the manifests of a cluster as JSON.
    pub fn documents(&self, id: ClusterId) -> Vec<serde_json::Value> {
        // Only the booleans of YAML 1.2. In YAML 1.1, the namespace `n` would be false.
        let options = serde_saphyr::options! { strict_booleans: true };
        let manifests = &self.clusters[usize::from(id.0)].manifests;
        serde_saphyr::from_multiple_with_options(manifests, options).expect("valid YAML")
    }

    /// Reads the objects of a cluster from its directory of manifests.
    pub fn read_manifests(&self, loaded: &LoadedConfig, id: ClusterId) -> Vec<Object> {
        let config = &loaded.config;
        let cluster = config.cluster(id);
        let ClusterSource::Manifests { directory } = &cluster.source else {
            panic!("expected a cluster with manifests")
        };
        let reading = manifests::read(directory, cluster, &config.limits);
        assert!(reading.problems.is_empty(), "{}: {:?}", self.title, reading.problems);
        reading.objects.into_values().flatten().collect()
    }
}

impl Case {
    /// Returns the absolute name and the type.
    pub fn question(&self) -> (String, &str) {
        let (name, rtype) = self.query.split_once(' ').expect("a name and a type");
        let name = match name {
            "@" => format!("{ZONE}."),
            absolute if absolute.ends_with('.') => absolute.to_owned(),
            relative => format!("{relative}.{ZONE}."),
        };
        (name, rtype)
    }

    pub fn encode_query(&self) -> Vec<u8> {
        let (name, rtype) = self.question();
        let rtype = match rtype.strip_prefix("TYPE") {
            Some(number) => RecordType::from(number.parse::<u16>().expect("a type number (RFC 3597)")),
            None => rtype.parse().expect("a record type"),
        };
        let mut message = Message::new(1, MessageType::Query, OpCode::Query);
        message.add_query(Query::query(Name::from_ascii(name).expect("a domain name"), rtype));
        let mut opt = Edns::new();
        opt.set_max_payload(1232);
        if let Some(subnet) = &self.subnet {
            opt.options_mut().insert(EdnsOption::Subnet(subnet.parse().expect("a client subnet")));
        }
        message.edns = Some(opt);
        message.to_vec().expect("an encoded query")
    }

    /// Returns the number of records in the answer if it contains only a part of `answer`.
    fn part_over(&self, transport: Transport) -> Option<usize> {
        if transport == Transport::Udp { self.truncated.or(self.part) } else { self.part }
    }

    /// Returns the request for an explanation. Explanations do not support `bySource` listeners.
    fn explain_request(&self, config: &Config) -> Option<explain::ExplainRequest> {
        let (name, rtype) = self.question();
        let is_internal = config.clusters.iter().any(|cluster| cluster.name.as_str() == self.view);
        if self.view != "external" && !is_internal {
            return None;
        }
        Some(explain::ExplainRequest {
            name,
            rtype: rtype.to_owned(),
            client: Some(self.client),
            cluster: is_internal.then(|| self.view.clone()),
            subnet: self.subnet.as_ref().map(|subnet| subnet.parse().expect("a client subnet")),
            without: None,
        })
    }

    pub fn client(&self, config: &Config, transport: Transport) -> Client {
        let cluster = config.clusters.iter().position(|cluster| cluster.name.as_str() == self.view);
        let (address, view) = match (self.view.as_str(), cluster) {
            ("external", _) => (self.client, ViewRule::Fixed(View::External)),
            (_, Some(n)) => (self.client, ViewRule::Fixed(View::Internal(ClusterId(n as u16)))),
            (address, None) => (address.parse().expect("a view or an address"), ViewRule::BySource),
        };
        Client { address, policy: view.into(), transport, keepalive: 100 }
    }

    /// Returns the difference between a response and the expected one as an error.
    pub fn compare(&self, client: Client, response: &[u8]) -> Result<(), String> {
        let expected = self.expected_response(client);
        let message = Message::from_vec(response).map_err(|error| format!("  {error}\n"))?;
        let mut actual = Response::new(&message, &expected);
        if let Some(count) = self.part_over(client.transport) {
            actual.complete_part(count, &expected);
        }
        if actual == expected { Ok(()) } else { Err(format_difference(&expected, &actual)) }
    }

    pub fn expected_response(&self, client: Client) -> Response {
        let lines = |text: &str| text.lines().map(collapse_spaces).filter(|line| !line.is_empty()).collect::<Vec<_>>();
        let truncated = self.truncated.is_some() && client.transport == Transport::Udp;
        let section = |text: &str| if truncated { Vec::new() } else { sorted(lines(text)) };
        let bands = lines(&self.answer);
        let bands = bands.split(|line| line == "--").map(|band| sorted(band.to_vec())).filter(|band| !band.is_empty());
        Response {
            rcode: self.rcode.clone(),
            authoritative: !self.not_authoritative,
            truncated,
            error: self.error,
            scope: self.subnet.as_ref().filter(|_| client.policy.client_subnet).map(|_| self.scope),
            answer: bands.collect(),
            authority: section(&self.authority),
            additional: section(&self.additional),
        }
    }
}

/// Checks the keys `probe` and `reason` of a case.
fn check_first_cluster(case: &Case, control: &Control) -> Result<(), String> {
    if case.probe.is_none() && case.reason.is_none() {
        return Ok(());
    }
    let key = case.question().0.parse().expect("a host name");
    let service = control.index().service(&key).expect("a route has the name");
    let backends = control.backends_in_view(service, case.view != "external");
    let backend = backends.iter().find(|backend| backend.cluster == ClusterId(0));
    let probe = backend.and_then(|backend| match &backend.probe {
        Some(probe) => Some(probe.to_string()),
        None => probed_ports(backend)
            .next()
            .map(|port| probe_spec(backend, port).map_or(format!("tcp port={port}"), |probe| probe.to_string())),
    });
    let unready = backend.and_then(|backend| Some(backend.origin.as_ref()?.unready.as_ref()?.to_string()));
    let unready = unready.or_else(|| backend?.shortfall());
    let reasons: Vec<String> = control.notes().get(&key).iter().map(ToString::to_string).chain(unready).collect();
    let has_reason = case.reason.as_ref().is_none_or(|expected| reasons.iter().any(|reason| reason.contains(expected)));
    match has_reason && (case.probe.is_none() || case.probe == probe) {
        true => Ok(()),
        false => Err(format!("  expected {:?} and {:?}, got {probe:?} and {reasons:?}\n", case.probe, case.reason)),
    }
}

/// Checks that the explanation of a case has the expected answer, and that its candidates match this answer.
fn check_explanation(case: &Case, test: &TestResponder) -> Result<(), String> {
    check_first_cluster(case, &test.control)?;
    let Some(request) = case.explain_request(&test.config) else { return Ok(()) };
    let answer = TableAnswer::new(test.config.clone(), test.reader.clone(), request, 7, &location_lookup());
    let explained = answer.map_err(|error| format!("  {error}\n"))?.explain(None);
    let expected = case.expected_response(case.client(&test.config, Transport::Tcp));
    let mut errors = String::new();
    let mut add_error = |text: String| writeln!(errors, "  explanation: {text}").expect("writing to a String");
    if explained.answer.rcode != expected.rcode {
        add_error(format!("expected {}, got {}", expected.rcode, explained.answer.rcode));
    }
    let format_line = |record: &String| {
        let words = record.split_whitespace().filter(|word| *word != "IN");
        words.map(|word| with_sorted_hints(relative_to_zone(word))).collect::<Vec<_>>().join(" ")
    };
    let answers = sorted(explained.answer.answers.iter().map(format_line).collect());
    if case.part.is_none() && answers != sorted(expected.answer.concat()) {
        add_error(format!("expected {:?}, got {answers:?}", expected.answer));
    }
    if let Some(location) = &explained.location
        && expected.answer.iter().flatten().any(|line| !line.starts_with("ns1"))
        && expected.scope.unwrap_or(0) > 0
        && location.scope != expected.scope
    {
        add_error(format!("expected scope {:?}, got {:?}", expected.scope, location.scope));
    }
    let is_queried = |service: &str| case.query.split(' ').next() == Some(service);
    for service in explained.service.iter().filter(|service| is_queried(&service.name)) {
        // Without a candidate in the client's view, the zone file can have the answer.
        let is_static = service
            .candidates
            .iter()
            .all(|candidate| candidate.band.is_none() || candidate.reason.contains("zone file"));
        if case.query.ends_with(" A") && !is_static && case.part.is_none() {
            // The explanation has the bands before load moves a client, and the share of the answers in which it does.
            let has_moves = service.candidates.iter().any(|candidate| candidate.passes_percent > 0);
            for (n, record) in (1..).zip(&expected.answer).flat_map(|(n, band)| band.iter().map(move |line| (n, line)))
            {
                let n = if has_moves { service.candidates.len() } else { n };
                if !has_candidate(service, record, n) {
                    add_error(format!("no candidate in band {n} or before has {record}: {:?}", service.candidates));
                }
            }
        }
        for candidate in &service.candidates {
            let omitted = candidate.reason.starts_with("omitted");
            if omitted != candidate.band.is_none() {
                add_error(format!("only omitted candidates have no band: {candidate:?}"));
            }
            if omitted && has_exclusive_address(service, candidate) {
                add_error(format!("an omitted candidate is the only one with a returned address: {candidate:?}"));
            }
        }
    }
    if errors.is_empty() { Ok(()) } else { Err(format!("{errors}{explained}")) }
}

/// Returns true if a candidate in this band or an earlier one has returned the address or CNAME record.
fn has_candidate(service: &explain::ExplainedService, record: &str, band: usize) -> bool {
    let data = record.rsplit(' ').next().expect("record data");
    let mut candidates = service.candidates.iter().filter(|candidate| candidate.band.is_some_and(|own| own <= band));
    if record.contains(" CNAME ") {
        return candidates.any(|candidate| candidate.returned_aliases.iter().any(|name| name == data));
    }
    let address: IpAddr = data.parse().expect("an address");
    candidates.any(|candidate| candidate.addresses.contains(&address) && candidate.returned.contains(&address))
}

/// Returns true if the answer has an address of this candidate that no other cluster has.
fn has_exclusive_address(service: &explain::ExplainedService, candidate: &explain::ExplainedCandidate) -> bool {
    let others = || service.candidates.iter().filter(|other| other.cluster != candidate.cluster);
    candidate.returned.iter().any(|address| !others().any(|other| other.addresses.contains(address)))
}

fn check_response(case: &Case, test: &mut TestResponder, transport: Transport) -> Result<(), String> {
    let query = case.encode_query();
    let client = case.client(&test.config, transport);
    for _ in 0..REPETITIONS {
        let mut buffer = vec![0; 65_535];
        buffer[..query.len()].copy_from_slice(&query);
        let action = test.reader.with(|table| test.responder.answer(table, client, &mut buffer, query.len()));
        let ResponseAction::Send { length, .. } = action else { return Err("  no response\n".to_owned()) };
        case.compare(client, &buffer[..usize::from(length)])?;
    }
    Ok(())
}

/// Returns the files in `tests/cases/` by their names.
pub fn read_case_files() -> BTreeMap<String, CaseFile> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/cases");
    let read = |entry: std::io::Result<fs::DirEntry>| {
        let name = entry.expect("a directory entry").file_name().to_string_lossy().into_owned();
        let text = fs::read_to_string(directory.join(&name)).expect("a readable file");
        let mut parsed: CaseFile = serde_saphyr::from_str(&text).unwrap_or_else(|e| panic!("{name}: {e}"));
        for (n, cluster) in parsed.federations.iter_mut().flat_map(|federation| (1..).zip(&mut federation.clusters)) {
            let objects = |(name, changes): (&String, _)| application::objects(name, &format!("104.16.{n}.1"), changes);
            cluster.manifests += &application::manifests(cluster.applications.iter().flat_map(objects));
        }
        (name, parsed)
    };
    fs::read_dir(&directory).expect("the directory tests/cases").map(read).collect()
}

pub fn run_cases(sources: &[(&str, ObjectSource<'_>)]) {
    let mut count = 0;
    let mut failures = String::new();
    for (file, parsed) in read_case_files() {
        for federation in &parsed.federations {
            let directory = tempfile::tempdir().expect("a temporary directory");
            let loaded = federation.load_config(directory.path());
            let mut add_failure = |case: &Case, source: &str, details: String| {
                let federation = &federation.title;
                let Case { title, query, view, .. } = case;
                writeln!(failures, "{file}: {federation}: {title} ({query}, view {view}, {source}):\n{details}")
                    .expect("writing to a String");
            };
            for (name, source) in sources {
                let mut test = federation.publish(&loaded, *source);
                for case in &federation.cases {
                    if let Err(errors) = check_explanation(case, &test) {
                        add_failure(case, name, errors);
                    }
                    for transport in [Transport::Udp, Transport::Tcp] {
                        if let Err(difference) = check_response(case, &mut test, transport) {
                            add_failure(case, &format!("{name}, {transport:?}"), difference);
                        }
                    }
                }
            }
            count += federation.cases.len();
        }
    }
    println!("{count} cases");
    assert!(failures.is_empty(), "\n{failures}");
    assert!(count >= MIN_CASES, "expected at least {MIN_CASES} cases, found {count}");
}
