//! `signpost diagnose`: checks the environment of an instance. Each finding about a problem suggests a fix.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::iter::successors;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;

use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::{Record, RecordType};
use signpost_core::dns::names::Name;
use signpost_core::dns::wire::rtype;
use signpost_core::dns::zonefile::ZoneData;
use signpost_core::index::ObjectKind;
use signpost_core::model::probe_spec::RECOMMENDED_PROBE;
use signpost_core::model::{Label, View, ViewRule, count_of};
use signpost_core::settings::{ClusterConfig, ClusterSource, Config, Schema, ZoneConfig};

use super::check::CheckReport;
use super::cluster::{diagnose_cluster, diagnose_voters};
use super::known_uids::KnownUids;
use super::lookup::{check_is_parent, find_name_servers};
use super::own_parent::OwnParent;
use super::query::{DNS_PORT, query_tcp, query_udp, serial, system_resolver};
use super::{Finding, FindingLevel, FindingSink, aliases, dnssec, encrypted, provider, stub, xdp};
use crate::admin::client::Server;
use crate::config::config_option;
use crate::daemon::LoadedConfig;
use crate::files::atomic::{self, FileReplacement};
use crate::report::describe_address;
use crate::report::directives::ClusterDirectives;
use crate::report::status::{ServerStatus, SyncState};
use crate::source::access::runtime;
use crate::source::dispatch;
use crate::source::secrets::{LABEL, SecretError, list_once as list_secrets};

/// Runs all checks, first those of `signpost check`. `stubs` are DNS servers inside clusters that must forward the zones to Signpost.
pub fn run(path: &Path, stubs: &[SocketAddr], report: &mut FindingSink<'_>) {
    let check = CheckReport::new(path);
    for problem in &check.problems {
        report("configuration", &Finding::failed(problem));
    }
    match LoadedConfig::load(path) {
        // The problems above have the reason.
        Err(_) if !check.valid => {}
        Err(error) => {
            // Each line is one problem, and begins with its file.
            for problem in error.to_string().lines() {
                report("configuration", &Finding::failed(problem));
            }
        }
        Ok(loaded) => {
            if check.valid {
                let text = format!("{} and its zone files are valid", path.display());
                report("configuration", &Finding::passed(text));
            }
            for warning in loaded.locations.errors().filter(|error| error.is_warning()) {
                report("location", &Finding::warned(warning.to_string()));
            }
            check_environment(&loaded, report);
            for server in stubs {
                for zone in loaded.zones.iter() {
                    report(&format!("stub {server}, zone {}", zone.apex), &stub::check_forwarding(*server, zone));
                }
            }
        }
    }
}

fn check_environment(loaded: &LoadedConfig, report: &mut FindingSink<'_>) {
    let LoadedConfig { config, zones, .. } = loaded;
    let mut config = Config::clone(config);
    if config.publish.is_some() {
        config = config.for_publishing();
    }

    for warning in zones.iter().flat_map(|zone| &zone.warnings) {
        report("zone file", &Finding::warned(warning.to_string()));
    }
    for warning in config.listener_warnings().into_iter().chain(loaded.certificates.warnings()) {
        report("listener", &Finding::warned(warning));
    }
    for (interface, finding) in xdp::check_interfaces(&config.listeners) {
        report(&format!("XDP on {interface}"), &finding);
    }
    report("state", &check_state_directory(&config));

    check_cluster_secrets(&mut config, report);
    let config = &config;
    check_clusters(config, report);
    if let Some(finding) = diagnose_voters(config) {
        report("voters", &finding);
    }

    let mut location_warnings: Vec<String> = config.location_warnings().iter().map(ToString::to_string).collect();
    match Server::of(config).json::<ServerStatus>("/status", ()) {
        Ok(status) => {
            // Only the server knows the regions that clusters have from their nodes.
            for warning in &status.warnings {
                if !location_warnings.contains(warning) {
                    location_warnings.push(warning.clone());
                }
            }
            for finding in check_server(&status) {
                report("server", &finding);
            }
            check_listeners(config, report);
        }
        Err(error) => report("server", &Finding::warned(format!("not running: {error}"))),
    }

    for zone in config.zones.iter().filter(|zone| zone.schema == Schema::Hosts) {
        report(&format!("zone {}", zone.name), &check_probe(config, zone));
    }
    let resolver = config.resolvers.first().copied().or_else(system_resolver);
    for zone in config.zones.iter().filter(|zone| zone.domain.is_some()) {
        report(&format!("zone {}", zone.name), &aliases::check(config, zone, resolver));
    }

    // With `publish`, the provider's name servers answer, so locations and delegations are not Signpost's concern.
    if let Some(publish) = &config.publish {
        return provider::check(config, publish, resolver, report);
    }
    for warning in location_warnings {
        report("location", &Finding::warned(warning));
    }
    for (zone, data) in config.zones.iter().zip(zones.iter()).filter(|(zone, _)| zone.schema != Schema::Mcs) {
        check_zone(zone, data, OwnParent::find(config, zones, &zone.name), resolver, report);
    }
}

/// Checks the name servers of a zone, its delegation and its DNSSEC keys.
fn check_zone(
    zone: &ZoneConfig,
    data: &ZoneData,
    own_parent: Option<OwnParent<'_>>,
    resolver: Option<SocketAddr>,
    report: &mut FindingSink<'_>,
) {
    let subject = format!("zone {}", zone.name);
    for (host, address) in name_server_addresses(data) {
        report(&subject, &check_name_server(&host, address, data));
    }

    let referrals = match own_parent {
        Some(parent) => vec![check_own_referral(parent.data, data)],
        None => {
            // A private zone may have no parent. `check_delegation` reports a resolver that does not work.
            let ancestors = successors(zone.name.parent(), Name::parent);
            let parents = resolver.and_then(|resolver| find_name_servers(resolver, ancestors).ok());
            parents.into_iter().flatten().map(|parent| check_referral(parent, data)).collect()
        }
    };
    for finding in &referrals {
        report(&subject, finding);
    }
    let is_delegated = !referrals.is_empty() && referrals.iter().all(|finding| finding.level == FindingLevel::Passed);
    report(&subject, &check_delegation(resolver, data, is_delegated));

    let servers = name_server_addresses(data).into_iter().map(|(_, address)| SocketAddr::new(address, DNS_PORT));
    for finding in dnssec::check(zone, data, own_parent, servers.collect(), resolver) {
        report(&subject, &finding);
    }
}

fn check_probe(config: &Config, zone: &ZoneConfig) -> Finding {
    let remedy = match (&zone.probe, &config.health) {
        (Some(probe), Some(_)) => return Finding::passed(format!("host names have the probe `{probe}`")),
        (Some(_), None) => "add the section `health`, without which `probe` has no effect".to_owned(),
        (None, Some(_)) => format!("add `probe: {RECOMMENDED_PROBE}` to the zone"),
        (None, None) => format!("add `probe: {RECOMMENDED_PROBE}` to the zone, and the section `health`"),
    };
    Finding::warned(format!("a cluster whose gateway answers with errors stays in the answers: {remedy}"))
}

fn check_state_directory(config: &Config) -> Finding {
    let Some(directory) = &config.state_directory else {
        return Finding::warned(
            "`state` is not configured: after a restart, a cluster has no services until its API server answers",
        );
    };
    let probe = directory.join(".signpost-diagnose");
    let written = atomic::create_private_directory(directory)
        .and_then(|()| FileReplacement::begin(&probe, atomic::PRIVATE))
        .map(drop);
    match written {
        Ok(()) => Finding::passed(format!("{} is writable", directory.display())),
        Err(error) => Finding::failed(format!(
            "{} is not writable ({error}): create it, and give it to the user that runs signpost",
            directory.display()
        )),
    }
}

fn check_clusters(config: &Config, report: &mut FindingSink<'_>) {
    // The response has the UIDs of all clusters, whichever one is requested.
    let of_server = Server::of(config).json("/directives", [("cluster", "")]);
    let of_server: ClusterDirectives = of_server.unwrap_or_default();
    let known = KnownUids::collect(config, config.clusters.iter().map(|cluster| &cluster.name), of_server.uids);
    let mut owners = BTreeMap::new();
    for cluster in &config.clusters {
        let subject = format!("cluster {}", cluster.name);
        let findings = check_cluster(cluster, config, |uid| check_uid(&cluster.name, uid, &known, &mut owners));
        for finding in findings {
            report(&subject, &finding);
        }
    }
}

/// Checks that a cluster's `kube-system` UID is the expected one, and that no other configured cluster has it. `owners`
/// maps each UID seen so far to the first cluster that had it.
fn check_uid(cluster: &Label, uid: String, known: &KnownUids, owners: &mut BTreeMap<String, Label>) -> Finding {
    let owner = owners.entry(uid.clone()).or_insert_with(|| cluster.clone());
    if let Some(expected) = known.get(cluster).filter(|expected| expected.uid != uid) {
        Finding::failed(format!(
            "its credentials lead to {}: correct the kubeconfig; if the cluster was replaced, reload, or delete its \
             snapshot and restart",
            known.describe_mismatch(cluster, &uid, expected)
        ))
    } else if owner != cluster {
        Finding::failed(format!("it is the same cluster as {owner} (UID {uid}): correct the kubeconfig of one of them"))
    } else {
        Finding::passed(format!("its UID is {uid}"))
    }
}

fn check_cluster(cluster: &ClusterConfig, config: &Config, check_uid: impl FnOnce(String) -> Finding) -> Vec<Finding> {
    match dispatch::read_once(cluster, &config.limits) {
        Some(_) if cluster.source == ClusterSource::Reader => vec![Finding::passed("only reads its peers")],
        Some(read) => {
            let count = read.problems.len();
            let text = format!("{} in {}", count_of(read.of_kind(ObjectKind::Service).len(), "Service"), read.origin);
            let mut findings = vec![Finding::passed(text)];
            if count > 0 {
                let problems = count_of(count, "problem");
                let option = config_option(&config.path);
                let text = format!("{problems} in the manifests: run `signpost check{option}`");
                findings.push(Finding::warned(text));
            }
            findings
        }
        None => match runtime() {
            Ok(runtime) => runtime.block_on(diagnose_cluster(cluster, &config.clusters, check_uid)),
            Err(error) => vec![Finding::failed(error)],
        },
    }
}

/// Checks the Secrets that register clusters, and adds their clusters to `config` for the following checks.
fn check_cluster_secrets(config: &mut Config, report: &mut FindingSink<'_>) {
    let Some(cluster_secrets) = config.cluster_secrets.clone() else { return };
    let secrets = match runtime() {
        Ok(runtime) => runtime.block_on(list_secrets(&cluster_secrets)),
        Err(error) => return report("clusterSecrets", &Finding::failed(error)),
    };
    let secrets = match secrets {
        Ok(secrets) => secrets,
        Err(failure) => {
            let text = format!(
                "the Secrets in {} cannot be listed ({failure}): check the API server, its credentials, and the \
                 permissions in config/rbac/registration",
                cluster_secrets.namespace
            );
            return report("clusterSecrets", &Finding::failed(text));
        }
    };

    let count = count_of(secrets.len(), "Secret");
    let text = format!("{count} with the label {LABEL} in {}", cluster_secrets.namespace);
    report("clusterSecrets", &Finding::passed(text));
    let mut registrations = BTreeMap::new();
    for (name, secret) in secrets {
        match secret {
            Ok((name, registration)) => {
                registrations.insert(name, registration);
            }
            Err(error) => report(&format!("Secret {name}"), &Finding::failed(error.to_string())),
        }
    }
    for (name, error) in config.set_registered(&registrations) {
        report(&format!("Secret {name}"), &Finding::failed(SecretError::from(error).to_string()));
    }
}

fn check_server(status: &ServerStatus) -> Vec<Finding> {
    let mut findings = vec![match status.not_ready.as_slice() {
        [] if status.has_no_data() => {
            Finding::failed(format!("version {} answers without data: no cluster is synced", status.version))
        }
        [] => Finding::passed(format!("version {} is running and ready", status.version)),
        reasons => {
            Finding::warned(format!("version {} is running but not ready: {}", status.version, reasons.join(", ")))
        }
    }];
    for cluster in &status.clusters {
        let name = &cluster.name;
        match cluster.state {
            SyncState::Synced => {}
            SyncState::FromSnapshot => {
                findings
                    .push(Finding::warned(format!("{name} is served from a snapshot, its API server is not synced")));
            }
            SyncState::NotSynced => findings.push(Finding::failed(format!("{name} is not synced"))),
        }
        if cluster.unresponsive {
            findings.push(Finding::warned(format!("{name} is unresponsive, so equally near clusters are preferred")));
        }
        findings.extend(cluster.problems.iter().map(|problem| Finding::warned(format!("{name}: {problem}"))));
    }
    findings.extend(status.problems.iter().map(|problem| Finding::warned(problem.clone())));
    if let Some(health) = &status.health
        && health.own_ballot_counted == Some(false)
    {
        findings.push(Finding::warned(format!("health: {health}")));
    }
    findings
}

/// Queries each listener for each zone, over UDP and TCP. Encrypted listeners are only contacted.
fn check_listeners(config: &Config, report: &mut FindingSink<'_>) {
    for listener in &config.listeners {
        let address = local_address(listener.address);
        if listener.tls.is_some() {
            let finding = encrypted::check_listener(address, listener.protocol());
            report(&format!("listener {}", describe_address(listener)), &finding);
            continue;
        }
        let internal = matches!(listener.policy.view, ViewRule::Fixed(View::Internal(_)));
        for zone in &config.zones {
            // Zones of the schema mcs refuse clients outside of all clusters, such as this process.
            if zone.schema == Schema::Mcs && !internal {
                continue;
            }
            let subject = format!("listener {}", listener.address);
            let name = zone.name.to_string();
            let udp = query_udp(address, &listener.proxies, &name, RecordType::SOA);
            report(&subject, &describe_answer(&name, "UDP", udp));
            let tcp = query_tcp(address, &listener.proxies, &name, RecordType::SOA);
            report(&subject, &describe_answer(&name, "TCP", tcp));
        }
    }
}

fn describe_answer(zone: &str, transport: &str, answer: io::Result<Message>) -> Finding {
    match answer.map(|message| (message.metadata.response_code, message.metadata.authoritative)) {
        Ok((ResponseCode::NoError, true)) => Finding::passed(format!("answers for {zone} over {transport}")),
        Ok((code, _)) => Finding::failed(format!("answers {code} for {zone} over {transport}")),
        Err(error) => Finding::failed(format!(
            "does not answer over {transport} ({error}): check the firewall, and other processes on this port"
        )),
    }
}

/// Returns an address at which this machine reaches the listener.
fn local_address(address: SocketAddr) -> SocketAddr {
    let ip = match address.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    SocketAddr::new(ip, address.port())
}

/// Returns the names in the NS records of a zone's apex.
fn name_servers(zone: &ZoneData) -> impl Iterator<Item = Name> {
    rdatas(zone, &zone.apex, rtype::NS).filter_map(|rdata| Name::from_wire(rdata).ok())
}

/// Returns the name servers that have an address in the zone file, once for each address.
fn name_server_addresses(zone: &ZoneData) -> Vec<(Name, IpAddr)> {
    let mut addresses = Vec::new();
    for host in name_servers(zone) {
        for rdata in rdatas(zone, &host, rtype::A) {
            if let Ok(octets) = <[u8; 4]>::try_from(rdata) {
                addresses.push((host.clone(), IpAddr::from(octets)));
            }
        }
        for rdata in rdatas(zone, &host, rtype::AAAA) {
            if let Ok(octets) = <[u8; 16]>::try_from(rdata) {
                addresses.push((host.clone(), IpAddr::from(octets)));
            }
        }
    }
    addresses
}

/// Returns the RDATA of the zone file's records with this owner and type.
fn rdatas<'z>(zone: &'z ZoneData, owner: &Name, rtype: u16) -> impl Iterator<Item = &'z [u8]> {
    zone.set(owner, rtype).into_iter().flat_map(|set| &set.rdatas).map(|rdata| &rdata[..])
}

/// Checks that a name server returns the same SOA serial as the zone file.
fn check_name_server(host: &Name, address: IpAddr, zone: &ZoneData) -> Finding {
    let answer = query_udp(SocketAddr::new(address, DNS_PORT), &[], &zone.apex.to_string(), RecordType::SOA);
    match answer.map(|message| serial(&message)) {
        Ok(Some(serial)) if serial == zone.soa.serial => {
            Finding::passed(format!("{host} at {address} has the serial {serial}"))
        }
        Ok(Some(serial)) => Finding::warned(format!(
            "{host} at {address} has the serial {serial}, the zone file here has {}: use the same file everywhere",
            zone.soa.serial
        )),
        Ok(None) => Finding::warned(format!("{host} at {address} does not answer for the zone")),
        Err(error) => {
            Finding::warned(format!("{host} at {address} does not answer ({error}): start it, or remove its NS record"))
        }
    }
}

/// Compares the name servers that a resolver finds with those in the zone file. `is_delegated` is true if the parent is
/// known to have the right records.
fn check_delegation(resolver: Option<SocketAddr>, zone: &ZoneData, is_delegated: bool) -> Finding {
    let Some(resolver) = resolver else {
        return Finding::warned("delegation not checked: the system has no resolver");
    };
    let message = match query_udp(resolver, &[], &zone.apex.to_string(), RecordType::NS) {
        Ok(message) => message,
        Err(error) => {
            return Finding::warned(format!(
                "delegation not checked: the resolver {resolver} does not answer ({error})"
            ));
        }
    };
    let expected: BTreeSet<String> = name_servers(zone).map(|host| host.to_string()).collect();
    let found = ns_records(&message.answers, zone);
    if found == expected {
        return Finding::passed(format!("{resolver} finds the name servers {}", list(&expected)));
    }

    let difference = if found.is_empty() {
        format!("finds no name servers ({})", message.metadata.response_code)
    } else {
        format!("finds {}, the zone file has {}", list(&found), list(&expected))
    };
    let advice = if is_delegated {
        "the zone is delegated, so correct any other findings, and wait until the resolver's cached answer expires"
    } else if found.is_empty() {
        "delegate the zone in its parent, or configure a stub zone"
    } else {
        "use the same NS records in the parent zone"
    };
    Finding::warned(format!("{resolver} {difference}: {advice}"))
}

fn list(names: &BTreeSet<String>) -> String {
    names.iter().map(String::as_str).collect::<Vec<_>>().join(", ")
}

/// Compares the NS and glue records at a name server of the parent with those of the zone. A resolver returns the zone's
/// own records, and one that forwards the zone does so even without a delegation.
fn check_referral(parent: SocketAddr, zone: &ZoneData) -> Finding {
    let server = format!("the parent's name server {}", parent.ip());
    let message = match query_tcp(parent, &[], &zone.apex.to_string(), RecordType::NS) {
        Ok(message) => message,
        Err(error) => return Finding::warned(format!("delegation not checked: {server} does not answer ({error})")),
    };
    if let Err(error) = check_is_parent(parent, &message, &zone.apex) {
        return Finding::warned(format!("delegation not checked: {error}"));
    }
    let mut found = ns_records(&[message.answers, message.authorities].concat(), zone);
    let mut expected = BTreeSet::from_iter(name_servers(zone).map(|host| host.to_string()));
    // A server that has both zones sends an answer instead of a referral with glue.
    if !message.metadata.authoritative {
        found.extend(message.additionals.iter().filter_map(|record| describe_glue(record, zone)));
        for (host, address) in name_server_addresses(zone) {
            expected.insert(format!("{host} at {address}"));
        }
    }

    compare_referral(&server, &found, &expected)
}

/// Compares the NS records that the configured zone `parent` has for `zone` with those of the zone. No resolver is asked for
/// the parent, because it would skip one that is not delegated yet, or whose absence it has cached.
fn check_own_referral(parent: &ZoneData, zone: &ZoneData) -> Finding {
    let hosts = rdatas(parent, &zone.apex, rtype::NS).filter_map(|rdata| Name::from_wire(rdata).ok());
    let found = BTreeSet::from_iter(hosts.map(|host| host.to_string()));
    let expected = BTreeSet::from_iter(name_servers(zone).map(|host| host.to_string()));
    compare_referral(&format!("Signpost's zone {}", parent.apex), &found, &expected)
}

fn compare_referral(server: &str, found: &BTreeSet<String>, expected: &BTreeSet<String>) -> Finding {
    match (expected.difference(found).next(), found.difference(expected).next()) {
        (Some(host), _) => Finding::warned(format!("{server} does not delegate to {host}: add it to the parent zone")),
        (_, Some(host)) => Finding::warned(format!("{server} also delegates to {host}: delete it in the parent zone")),
        (None, None) => Finding::passed(format!("{server} delegates to all name servers")),
    }
}

/// Returns `HOST at ADDRESS` for the address record of a name inside the zone, and `None` for other records.
fn describe_glue(record: &Record, zone: &ZoneData) -> Option<String> {
    let host = record.name.to_string().to_lowercase();
    if !Name::parse(&host).ok()?.is_at_or_below(&zone.apex) {
        return None;
    }
    Some(format!("{host} at {}", record.data.ip_addr()?))
}

/// Returns the host names in the NS records of a zone.
fn ns_records(records: &[Record], zone: &ZoneData) -> BTreeSet<String> {
    let apex = zone.apex.to_string();
    records
        .iter()
        .filter(|record| record.record_type() == RecordType::NS && record.name.to_string().eq_ignore_ascii_case(&apex))
        .map(|record| record.data.to_string().to_lowercase())
        .collect()
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;
    use std::thread;

    use signpost_core::dns::zonefile;
    use signpost_core::model::probe_spec::ProbeSpec;

    use super::*;
    use crate::config::load_zones;

    /// Starts a resolver that answers NXDOMAIN to everything.
    fn start_denying_resolver() -> SocketAddr {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let address = socket.local_addr().unwrap();
        thread::spawn(move || {
            let mut message = [0; 512];
            while let Ok((length, client)) = socket.recv_from(&mut message) {
                message[2..4].copy_from_slice(&[0x81, 0x83]);
                socket.send_to(&message[..length], client).unwrap();
            }
        });
        address
    }

    #[test]
    fn a_zone_inside_another_one_needs_no_delegation_while_the_resolver_denies_both() {
        let mut config = Config::with_clusters(Vec::new());
        let names = ["hosts.fed.example.com", "fed.example.com"];
        config.zones = names.map(|name| ZoneConfig { file: None, ..ZoneConfig::named(name) }).into();
        let mut zones = load_zones(&config).unwrap();
        let resolver = Some(start_denying_resolver());
        let [inner, outer] = [0, 1].map(|n| {
            let parent = OwnParent::find(&config, &zones, &zones[n].apex);
            let mut text = String::new();
            check_zone(&config.zones[n], &zones[n], parent, resolver, &mut |_, finding| text += &finding.text);
            text
        });
        assert!(outer.contains("delegate the zone in its parent"), "{outer}");
        assert!(inner.contains("Signpost's zone fed.example.com. delegates to all name servers"), "{inner}");
        assert!(inner.contains("cached answer") && !inner.contains("parent"), "{inner}");

        // Other servers have the zone between the two, so they are the parent.
        let text = "@ 60 SOA ns.test. hostmaster 1 3600 600 86400 30\n@ 60 NS ns.test.\nfed 60 NS ns.other.test.\n";
        config.zones[1] = ZoneConfig::named("example.com");
        zones[1] = zonefile::parse(text, &config.zones[1].name, Path::new("zone")).unwrap();
        assert!(OwnParent::find(&config, &zones, &zones[0].apex).is_none());
    }

    #[test]
    fn a_zone_with_host_names_needs_a_probe_and_health_checks() {
        let config = Config::with_clusters(Vec::new());
        let mut zone = ZoneConfig::named("example.com");
        assert!(check_probe(&config, &zone).text.contains("add `probe: https status=200-401`"));
        zone.probe = ProbeSpec::parse_for_route(RECOMMENDED_PROBE).ok();
        assert!(check_probe(&config, &zone).text.contains("add the section `health`"));
    }
}
