//! Properties of ServiceExports and ServiceImports in both schemas.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use hickory_proto::op::{Message, ResponseCode};
use proptest::prelude::*;
use proptest::test_runner::Config as Cases;
use signpost_core::model::{
    ClusterAddress, ClusterBackend, ClusterId, FederatedKey, FederatedService, ServiceImport, View,
};
use signpost_core::settings::{FamilyRule, Schema, ZoneConfig};
use signpost_core::test_support::test_query::{TestQuery, format_message, format_record};
use signpost_core::test_support::*;

use super::{address, check_visibility};
use crate::federations::*;

/// Choices for each service and each of up to five clusters: whether the configuration exports the backend,
/// when its ServiceExport was created, and whether there is a ServiceImport.
type ExportChoices = Vec<Vec<(bool, Option<u64>, bool)>>;

fn export_choices() -> impl Strategy<Value = ExportChoices> {
    let choice = (any::<bool>(), prop::option::of(1u64..4), prop::bool::weighted(0.2));
    prop::collection::vec(prop::collection::vec(choice, 5), SERVICES.len())
}

/// Returns a ServiceImport. The second number of its address is the cluster whose clients may receive it.
fn import_of(s: usize, c: usize, key: &FederatedKey) -> ServiceImport {
    let address = std::net::Ipv6Addr::new(0xfd10, c as u16, 0, 0, 0, 0, s as u16, 0x100);
    ServiceImport {
        key: key.as_service().unwrap().clone(),
        addresses: vec![address.into()],
        ports: vec![port("import", 7)],
    }
}

fn check_exports(federation: &RandomFederation, choices: &ExportChoices) -> Result<(), TestCaseError> {
    let mut config = federation.config();
    config.zones.push(ZoneConfig { schema: Schema::Mcs, families: FamilyRule::Any, ..zone("clusterset.local") });
    let mut server = TestServer::new(config, &federation.zone_file()).synced();
    // Server without ServiceExports and the MCS zone. Its answers for the other zone must be the same.
    let mut plain = TestServer::new(federation.config(), &federation.zone_file()).synced();
    let mut services = Vec::new();
    for (s, of_service) in choices.iter().enumerate() {
        let key = service_key(s);
        let backends = federation.services.get(&key).cloned().unwrap_or_default();
        let with_choice = |backend: ClusterBackend| {
            let (exported, export_created_at, _) = of_service[backend.cluster.index()];
            ClusterBackend { exported, export_created_at, ..backend }
        };
        let backends: Vec<ClusterBackend> = backends.into_iter().map(with_choice).collect();
        let clusters = 0..federation.clusters.len();
        let imports = clusters.filter(|&c| of_service[c].2);
        let imports = imports.map(|c| (ClusterId(c as u16), Arc::new(import_of(s, c, &key)))).collect();
        let exported: Vec<ClusterBackend> = backends.iter().filter(|backend| backend.exported).cloned().collect();
        if !exported.is_empty() {
            plain.publish(key.clone(), exported);
        }
        let service = FederatedService { imports, ..FederatedService::new(key.clone(), backends) };
        server.publisher.publish(&key, Some(&service));
        services.push(service);
    }
    // Both servers receive the same queries from the start, so that they make the same random choices.
    for view in federation.views() {
        for name in names_to_query(federation.clusters.len()) {
            for qtype in [1, 28, 33] {
                let query = TestQuery::new(&format!("{name}.{ZONE}"), qtype).tcp();
                let [actual, expected] = [&mut server, &mut plain].map(|server| query.send(server, view));
                let sets = |message: &Message| {
                    let all = message.answers.iter().chain(&message.authorities).chain(&message.additionals);
                    (message.metadata.response_code, all.map(format_record).collect::<BTreeSet<_>>())
                };
                prop_assert_eq!(sets(&actual), sets(&expected), "{} {}", name, qtype);
            }
        }
    }
    check_mcs_zone(federation, &mut server, &services)
}

/// Checks the answers for these services in the zone `clusterset.local`.
fn check_mcs_zone(
    federation: &RandomFederation,
    server: &mut TestServer,
    services: &[FederatedService],
) -> Result<(), TestCaseError> {
    for view in federation.views() {
        for (s, service) in services.iter().enumerate() {
            let own = |c: usize| view == View::Internal(ClusterId(c as u16));
            let name = format!(
                "{}.{}.svc.clusterset.local",
                service.key.as_service().unwrap().name,
                service.key.as_service().unwrap().namespace
            );
            let labels: Vec<&str> = PORTS.iter().copied().filter(|port| !port.is_empty()).collect();
            let ports = labels.iter().flat_map(|port| ["_tcp", "_udp"].map(|p| (format!("_{port}.{p}.{name}"), 33)));
            let clusters = federation.clusters.iter().map(|c| (format!("{}.{name}", c.name), 1));
            let hosts = federation.clusters.iter().map(|c| (format!("{}.{}.{name}", HOSTS[0], c.name), 1));
            let queries =
                [(name.clone(), 1), (name.clone(), 28), (name.clone(), 33), (format!("_import._tcp.{name}"), 33)];
            for (queried, qtype) in queries.into_iter().chain(ports).chain(clusters.clone()).chain(hosts) {
                let message = TestQuery::new(&queried, qtype).tcp().send(server, view);
                check_visibility(&message, view, &federation.clusters)?;
                let actual = format_message(&message);
                if view == View::External {
                    prop_assert_eq!(message.metadata.response_code, ResponseCode::Refused, "{}", actual);
                    prop_assert!(message.answers.is_empty() && message.authorities.is_empty(), "{}", actual);
                    continue;
                }
                let import = service.imports.iter().find(|(c, _)| own(c.index()));
                if let (Some((_, import)), true) = (import, queried == name) {
                    let addresses: Vec<IpAddr> = message.answers.iter().filter_map(address).collect();
                    prop_assert_eq!(&addresses, if qtype == 28 { &import.addresses[..] } else { &[] }, "{}", actual);
                }
                if qtype != 33 && import.is_none() {
                    // The addresses belong to backends with a ServiceExport.
                    for address in message.answers.iter().filter_map(address) {
                        let mut with_export =
                            service.backends.iter().filter(|backend| backend.export_created_at.is_some());
                        let has_address = |backend: &ClusterBackend| {
                            let inner = match &backend.cluster_address {
                                ClusterAddress::Virtual(list) => list.contains(&address),
                                ClusterAddress::Headless => false,
                            };
                            let pods = backend.pods.iter().any(|pod| pod.addresses.contains(&address));
                            inner || pods || backend.ingress.contains(&address)
                        };
                        prop_assert!(with_export.any(has_address), "{address} of {s}: {actual}");
                    }
                }
                if clusters.clone().any(|(cluster, _)| cluster == queried) {
                    prop_assert!(message.answers.is_empty(), "{}", actual);
                }
                for srv in message.answers.iter().filter(|_| qtype == 33) {
                    let target = srv.data.to_string().rsplit(' ').next().unwrap_or_default().to_ascii_lowercase();
                    prop_assert!(target.ends_with(&format!("{name}.")), "{}", actual);
                }
            }
        }
    }
    Ok(())
}

proptest! {
    #![proptest_config(Cases { cases: crate::cases(24), max_shrink_time: 15_000, ..Cases::default() })]

    #[test]
    fn each_schema_contains_the_services_that_its_exports_select(federation in federations(), choices in export_choices()) {
        check_exports(&federation, &choices)?;
    }
}
