//! Properties of answers for random federations, views and queries.

mod exports;
mod order;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::{RData, Record, RecordType};
use proptest::prelude::*;
use proptest::test_runner::Config as Cases;
use signpost_core::answer::Transport;
use signpost_core::dns::zonefile;
use signpost_core::model::{ClusterAddress, ClusterBackend, ClusterId, Exposure, FederatedKey, FederatedService, View};
use signpost_core::settings::{AnswerMode, BalancerNameMode, ClusterConfig, FamilyRule};
use signpost_core::table::Publisher;
use signpost_core::test_support::test_query::{TestQuery, format_message, format_record};
use signpost_core::test_support::*;

use crate::federations::*;

/// Queried types: A, AAAA, SRV, TXT, NS, DS, HTTPS, ANY, and the reserved type 0.
const QTYPES: [u16; 9] = [1, 28, 33, 16, 2, 43, 65, 255, 0];

fn start_server(federation: &RandomFederation) -> TestServer {
    let mut server = TestServer::new(federation.config(), &federation.zone_file()).synced();
    for (key, backends) in &federation.services {
        server.publish(key.clone(), backends.clone());
    }
    server
}

/// Returns a query whose form depends on `n`: with or without EDNS, over UDP or TCP, in mixed case.
fn query_variant(name: &str, qtype: u16, n: u64) -> TestQuery {
    let query = TestQuery::new(&format!("{name}.{ZONE}"), qtype).mixed_case(n.wrapping_mul(0x9E37_79B9_7F4A_7C15));
    match n % 8 {
        0 => query,
        1 => query.edns(1232).option(3, &[]),
        2 => query.edns((n % 1500) as u16),
        3 => query.edns(u16::MAX),
        4 => query.tcp(),
        5 => query.edns(1232).option(10, &[n as u8; 8]),
        6 => query.edns((n % 1500) as u16).option(8, &[0, 1, 24, 0, 198, 51, n as u8]).option(10, &[n as u8; 24]),
        _ => query.edns(0).tcp(),
    }
}

fn address(record: &Record) -> Option<IpAddr> {
    match &record.data {
        RData::A(a) => Some(IpAddr::V4(a.0)),
        RData::AAAA(a) => Some(IpAddr::V6(a.0)),
        _ => None,
    }
}

/// Checks that answers contain internal addresses of a cluster only for clients that may see them.
fn check_visibility(message: &Message, view: View, clusters: &[ClusterConfig]) -> Result<(), TestCaseError> {
    let sections = [&message.answers, &message.authorities, &message.additionals];
    for record in sections.into_iter().flatten() {
        if let Some(address) = address(record) {
            prop_assert!(may_see(view, address, clusters), "{view:?} receives {}", format_record(record));
        }
    }
    Ok(())
}

/// Compares an answer with the expected records of its name. `below` is true if a name below it exists.
fn check_answer(
    message: &Message,
    query: &TestQuery,
    exists: Option<&ExpectedName>,
    below: bool,
    all: &BTreeMap<String, ExpectedName>,
) -> Result<(), TestCaseError> {
    let actual = format_message(message);
    let soa_ttl = message.authorities.first().map(|soa| soa.ttl);
    let Some(expected) = exists.cloned().or(below.then(ExpectedName::default)) else {
        prop_assert_eq!(message.metadata.response_code, ResponseCode::NXDomain, "{}", actual);
        prop_assert_eq!((message.answers.len(), soa_ttl), (0, Some(5)), "{}", actual);
        return Ok(());
    };
    prop_assert_eq!(message.metadata.response_code, ResponseCode::NoError, "{}", actual);
    prop_assert!(message.metadata.authoritative, "{}", actual);
    let rtypes: BTreeSet<u16> = message.answers.iter().map(|r| u16::from(r.record_type())).collect();
    let rtype = match (query.qtype, rtypes.first()) {
        (255, Some(&rtype)) => rtype,
        (qtype, _) => qtype,
    };
    let Some(set) = expected.sets.get(&rtype) else {
        prop_assert!(query.qtype != 255 || expected.sets.is_empty(), "ANY returns an existing set: {actual}");
        let ttl = if expected.pending { 5 } else { 30 };
        prop_assert_eq!((message.answers.len(), soa_ttl), (0, Some(ttl)), "{}", actual);
        return Ok(());
    };
    let list: Vec<String> = message.answers.iter().map(|r| r.data.to_string()).collect();
    let distinct: BTreeSet<&String> = list.iter().collect();
    prop_assert_eq!(distinct.len(), list.len(), "the records are distinct: {}", actual);
    prop_assert_eq!(&rtypes, &BTreeSet::from([rtype]), "{}", actual);
    let limit = expected.limits.get(&rtype).copied().unwrap_or(usize::MAX);
    // Truncated answers contain the records that fit. Clients that accept only 512 octets get a part of the records
    // instead of a truncated answer.
    let is_part = message.metadata.truncation || query.accepts_subset();
    prop_assert!(!message.metadata.truncation || query.transport == Transport::Udp, "{actual}");
    prop_assert!(!message.metadata.truncation || !query.accepts_subset(), "{actual}");
    let limit = if is_part { limit.min(list.len().max(1)) } else { limit };
    prop_assert_eq!(list.len(), set.len().min(limit), "{} of {:?}", actual, set);
    prop_assert!(message.authorities.is_empty(), "{actual}");
    prop_assert!(
        expected.ttl == 0 || message.answers.iter().all(|r| r.ttl == expected.ttl),
        "the TTL is not {}: {actual}",
        expected.ttl
    );
    // The bands are in order, and no omitted record is in a better band than an included one.
    let mut bands = Vec::new();
    for data in &list {
        prop_assert!(set.contains_key(data), "{data} is not in {set:?}");
        bands.push(set[data]);
    }
    let mut best: Vec<usize> = set.values().copied().collect();
    best.sort();
    best.truncate(limit);
    prop_assert_eq!(bands, best, "{} of {:?}", actual, set);
    // Additional records are addresses of the targets.
    for record in &message.additionals {
        let owner = record.name.to_string().to_ascii_lowercase();
        let relative = owner.strip_suffix(&format!(".{ZONE}.")).expect("the target is in the zone");
        let own = all.get(relative).and_then(|e| e.sets.get(&u16::from(record.record_type())));
        prop_assert!(own.is_some_and(|set| set.contains_key(&record.data.to_string())), "{actual}");
        prop_assert!(list.iter().any(|srv| srv.ends_with(&format!(" {owner}"))), "{actual}");
    }
    if query.transport != Transport::Udp && rtype == 33 {
        for target in list.iter().filter_map(|srv| srv.rsplit(' ').next()) {
            let has_address = message.additionals.iter().any(|r| r.name.to_string().eq_ignore_ascii_case(target));
            prop_assert!(has_address, "no address for {target}: {actual}");
        }
    }
    Ok(())
}

/// Compares the answers for every name, type and view with the reference model.
fn check_all_answers(federation: &RandomFederation, salt: u32) -> Result<(), TestCaseError> {
    let mut server = start_server(federation);
    let mut n = u64::from(salt);
    for view in federation.views() {
        let all = expected_names(federation, view);
        for name in names_to_query(federation.clusters.len()) {
            let suffix = format!(".{name}");
            // A name exists if a name below it exists (RFC 8020).
            let below = all.keys().any(|other| other.ends_with(&suffix));
            for qtype in QTYPES {
                n += 1;
                let query = query_variant(&name, qtype, n);
                let message = query.send(&mut server, view);
                check_visibility(&message, view, &federation.clusters)?;
                check_answer(&message, &query, all.get(&name), below, &all)?;
                if message.metadata.truncation {
                    let query = query.tcp();
                    let message = query.send(&mut server, view);
                    check_visibility(&message, view, &federation.clusters)?;
                    check_answer(&message, &query, all.get(&name), below, &all)?;
                }
            }
        }
    }
    Ok(())
}

proptest! {
    #![proptest_config(Cases { cases: crate::cases(48), max_shrink_time: 15_000, ..Cases::default() })]

    #[test]
    fn answers_match_the_reference_model(federation in federations(), salt in any::<u32>()) {
        check_all_answers(&federation, salt)?;
    }
}

proptest! {
    // Only few cases, because each federation is large.
    #![proptest_config(Cases { cases: crate::cases(12), max_shrink_time: 15_000, ..Cases::default() })]

    /// Uses services that the fast path can answer, and some that differ slightly.
    #[test]
    fn answers_of_plain_services_match_the_reference_model(federation in plain_federations(), salt in any::<u32>()) {
        check_all_answers(&federation, salt)?;
    }
}

/// Reports whether the backend can be a CNAME for this view. Headless backends are excluded, because their
/// answers can contain pods.
fn is_alias(backend: &ClusterBackend, view: View) -> bool {
    let has_pods = backend.cluster_address == ClusterAddress::Headless;
    !backend.hostnames.is_empty() && View::Internal(backend.cluster) != view && !has_pods
}

proptest! {
    #![proptest_config(Cases { cases: crate::cases(256), max_shrink_time: 15_000, ..Cases::default() })]

    /// Checks answers with load balancer names as CNAMEs. They contain either one CNAME and nothing else,
    /// or addresses of one cluster. A cluster's own clients never receive a CNAME instead of the clusterIP.
    #[test]
    fn a_cname_is_the_only_record_of_its_answer(mut federation in federations(), named in prop::collection::vec(any::<bool>(), 5)) {
        (federation.statics, federation.mode) = (false, AnswerMode::Ordered);
        federation.service_configs.clear();
        for backend in federation.services.values_mut().flatten() {
            if named[backend.cluster.index()] && backend.exposure == Exposure::LoadBalancer {
                backend.hostnames = vec![format!("h{}.cloud.test", backend.cluster.0).as_str().into()];
                // A CNAME whose addresses must not be published would be omitted.
                backend.ingress.clear();
            }
        }
        let mut config = federation.config();
        config.zones[0].load_balancer_names = BalancerNameMode::Cname;
        let mut server = TestServer::new(config, &federation.zone_file()).synced();
        for (key, backends) in &federation.services {
            server.publish(key.clone(), backends.clone());
        }
        for view in federation.views() {
            // Expected records without any load balancer names.
            let all = expected_names(&federation, view);
            for ((key, backends), qtype) in federation.services.iter().flat_map(|s| [1, 28, 16, 255].map(|t| (s, t))) {
                let name = format!("{}.{}", key.as_service().unwrap().name, key.as_service().unwrap().namespace);
                let message = TestQuery::new(&format!("{name}.{ZONE}"), qtype).tcp().send(&mut server, view);
                check_visibility(&message, view, &federation.clusters)?;
                let records: Vec<String> = message.answers.iter().map(|r| r.data.to_string()).collect();
                let aliases = message.answers.iter().filter(|r| r.record_type() == RecordType::CNAME).count();
                let own = backends.iter().find(|backend| View::Internal(backend.cluster) == view);
                if aliases > 0 {
                    prop_assert_eq!((aliases, records.len()), (1, 1), "{}", format_message(&message));
                    let has_name = |backend: &&ClusterBackend| backend.hostnames.iter().any(|n| format!("{n}.") == records[0]);
                    let backend = backends.iter().find(has_name);
                    prop_assert!(backend.is_some_and(|backend| View::Internal(backend.cluster) != view), "{}", records[0]);
                    let has_own = own.is_some_and(|own| {
                        let inside = matches!(&own.cluster_address, ClusterAddress::Virtual(list) if !list.is_empty());
                        inside && own.ready && backend_weight(own, &federation.clusters[own.cluster.index()]) > 0
                    });
                    prop_assert!(!has_own, "{view:?} receives {} instead of its clusterIP", records[0]);
                } else if backends.iter().any(|backend| is_alias(backend, view)) {
                    let sets = backends.iter().filter_map(|backend| {
                        let cluster = federation.clusters[backend.cluster.index()].name.as_str();
                        all.get(&format!("{cluster}.{name}"))
                    });
                    let rtype = message.answers.first().map_or(0, |r| u16::from(r.record_type()));
                    let holds = |e: &ExpectedName| e.sets.get(&rtype).is_some_and(|s| records.iter().all(|r| s.contains_key(r)));
                    prop_assert!(records.is_empty() || rtype == 33 || sets.into_iter().any(holds), "{}", format_message(&message));
                }
                if qtype == 255 && message.metadata.response_code == ResponseCode::NoError {
                    let has = all.get(&name).is_some_and(|e| e.sets.contains_key(&1) || e.sets.contains_key(&28));
                    prop_assert!(!has || !records.is_empty(), "{name} has no records for {view:?}");
                }
            }
        }
    }
}

/// Returns an answer as text with sorted records, which does not depend on random choices.
fn answer_text(server: &mut TestServer, view: View, name: &str, qtype: u16) -> String {
    let message = TestQuery::new(&format!("{name}.{ZONE}"), qtype).tcp().send(server, view);
    let mut lines: Vec<String> = format_message(&message).lines().map(str::to_owned).collect();
    lines[1..].sort();
    lines.join("\n")
}

/// Change of the answer table.
#[derive(Debug, Clone)]
enum TableChange {
    Publish(usize, Vec<ClusterBackend>),
    Withdraw(usize),
    Replace,
}

fn changes(clusters: usize) -> impl Strategy<Value = Vec<TableChange>> {
    let service = 0..SERVICES.len();
    let publish = service
        .clone()
        .prop_flat_map(move |s| backends(s, clusters).prop_map(move |list| TableChange::Publish(s, list)));
    prop::collection::vec(
        prop_oneof![6 => publish, 3 => service.prop_map(TableChange::Withdraw), 1 => Just(TableChange::Replace)],
        1..14,
    )
}

proptest! {
    #![proptest_config(Cases { cases: crate::cases(64), max_shrink_time: 15_000, ..Cases::default() })]

    /// Compares the answers after a mass loss, which are filtered by the cluster's surviving services, with
    /// those of a table that contains only these services.
    #[test]
    fn surviving_services_filter_answers_like_a_new_table(
        mut federation in prop_oneof![federations(), plain_federations()],
        lost in any::<prop::sample::Index>(),
        survives in prop::collection::vec(any::<bool>(), SERVICES.len()),
        restored in any::<prop::sample::Index>(),
    ) {
        // Answers contain all records, so that random choices do not matter.
        federation.max_answers = 255;
        federation.mode = AnswerMode::Ordered;
        for service_config in federation.service_configs.values_mut() {
            service_config.max_answers = 255;
            (service_config.external_mode, service_config.internal_mode) = (AnswerMode::Ordered, AnswerMode::Ordered);
        }
        // The filter affects neither the existence of namespaces nor TTLs, so both tables must have the same.
        federation.statics = false;
        // A port without a ready endpoint is omitted if another cluster has one. If this cluster is lost, the port only
        // returns when the entry is rewritten, usually within a second.
        for backend in federation.services.values_mut().flatten() {
            backend.overrides.ttl = None;
            backend.unready_ports.clear();
        }
        let lost = ClusterId(lost.index(federation.clusters.len()) as u16);
        let mut reduced = federation.clone();
        for (backends, _) in reduced.services.values_mut().zip(&survives).filter(|(_, survives)| !**survives) {
            backends.retain(|backend| backend.cluster != lost);
        }
        let services_of_lost = |federation: &RandomFederation| {
            let has = |(key, backends): (&FederatedKey, &Vec<ClusterBackend>)| {
                backends.iter().any(|backend| backend.cluster == lost).then(|| key.as_service().unwrap().clone())
            };
            federation.services.iter().filter_map(has).collect::<Vec<_>>()
        };
        let mut server = start_server(&federation);
        server.publisher.set_surviving_services(lost, Some(services_of_lost(&reduced)));
        let check_answers = |server: &mut TestServer, reduced: &RandomFederation| {
            let mut new_server = start_server(reduced);
            for view in federation.views() {
                for (namespace, name) in SERVICES {
                    for prefix in ["", "_client._tcp.", &format!("c{}.", lost.0), &format!("pod-a.c{}.", lost.0)] {
                        let name = format!("{prefix}{name}.{namespace}");
                        for qtype in [1, 28, 33] {
                            let [filtered, expected] = [&mut *server, &mut new_server].map(|server| answer_text(server, view, &name, qtype));
                            prop_assert_eq!(filtered, expected, "{:?} {} {}", view, name, qtype);
                        }
                    }
                }
            }
            Ok(())
        };
        check_answers(&mut server, &reduced)?;
        // A service that is published again appears immediately.
        let key = restored.get(&federation.services.keys().cloned().collect::<Vec<_>>()).clone();
        let backends = federation.services[&key].clone();
        reduced.services.insert(key.clone(), backends.clone());
        server.publish(key, backends);
        check_answers(&mut server, &reduced)?;
        // Without the filter, all records count again.
        server.publisher.set_surviving_services(lost, None);
        check_answers(&mut server, &federation)?;
    }
}

proptest! {
    #![proptest_config(Cases { cases: crate::cases(32), max_shrink_time: 15_000, ..Cases::default() })]

    /// Compares a table after a sequence of changes with a new table that contains the final services.
    #[test]
    fn incremental_changes_lead_to_the_same_table_as_a_new_one(
        (mut federation, changes) in federations().prop_flat_map(|f| (Just(f.clone()), changes(f.clusters.len())))
    ) {
        // Answers contain all records, so that random choices do not matter.
        federation.max_answers = 255;
        federation.mode = AnswerMode::Ordered;
        let mut server = start_server(&federation);
        let mut state: BTreeMap<FederatedKey, Vec<ClusterBackend>> = federation.services.clone();
        let file = zonefile::parse(&federation.zone_file(), &server.config.zones[0].name, "z".as_ref()).expect("the zone file is valid");
        for change in changes {
            match change {
                TableChange::Publish(s, list) => {
                    state.insert(service_key(s), list.clone());
                    server.publish(service_key(s), list);
                }
                TableChange::Withdraw(s) => {
                    state.remove(&service_key(s));
                    server.publisher.publish(&service_key(s), None);
                }
                TableChange::Replace => {
                    let config = server.config.clone();
                    let fill = |table: &mut Publisher| {
                        for (key, backends) in &state {
                            let service = FederatedService::new(key.clone(), backends.clone());
                            table.publish(key, Some(&service));
                        }
                    };
                    drop(server.publisher.replace(config, std::slice::from_ref(&file), fill, |_| true));
                }
            }
        }
        let fresh = RandomFederation { services: state.clone(), ..federation.clone() };
        let mut fresh_server = start_server(&fresh);
        prop_assert_eq!(server.publisher.name_count(), fresh_server.publisher.name_count());
        for view in federation.views() {
            for name in names_to_query(federation.clusters.len()) {
                for qtype in [1, 28, 33, 255] {
                    let changed = answer_text(&mut server, view, &name, qtype);
                    let expected = answer_text(&mut fresh_server, view, &name, qtype);
                    prop_assert_eq!(changed, expected, "{:?} {} {}", view, name, qtype);
                }
            }
        }
        // Without services, the table is empty.
        for key in state.into_keys() {
            server.publisher.publish(&key, None);
        }
        prop_assert_eq!(server.publisher.name_count(), 0);
    }

    /// Readiness selects candidates, but does not decide whether an answer is empty. Only the readiness of the client's own
    /// cluster does, because clients in a ready cluster get only its address families.
    #[test]
    fn readiness_empties_no_answer_except_for_failing_ipv6(mut federation in federations(), ready in any::<u64>()) {
        // With the rule `common`, unready clusters do not affect the address families.
        federation.families = FamilyRule::Any;
        let mut one = start_server(&federation);
        for view in federation.views() {
            let mut other = federation.clone();
            for (i, backend) in other.services.values_mut().flatten().enumerate() {
                if view != View::Internal(backend.cluster) {
                    backend.ready = ready >> (i % 64) & 1 == 1;
                }
            }
            let mut two = start_server(&other);
            for name in names_to_query(federation.clusters.len()) {
                // Response code, emptiness and SOA record of the A, AAAA and SRV answers.
                let [a, b] = [&mut one, &mut two].map(|server| {
                    [1, 28, 33].map(|qtype| {
                        let message = TestQuery::new(&format!("{name}.{ZONE}"), qtype).tcp().send(server, view);
                        let soa = message.authorities.first().map(format_record);
                        (message.metadata.response_code, message.answers.is_empty(), soa)
                    })
                });
                if a[1].1 == b[1].1 {
                    prop_assert_eq!(a, b, "{:?} {}", view, name);
                } else {
                    // Unready IPv6 addresses are withheld, but only beside A records.
                    prop_assert!(!a[0].1 && a[0] == b[0] && a[1].0 == b[1].0 && a[2].1 == b[2].1, "{view:?} {name}");
                }
            }
        }
    }
}
