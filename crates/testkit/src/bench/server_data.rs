//! Test data: manifests and configuration for Signpost, and an equivalent zone file for the other servers.

use std::fmt::Write as _;
use std::fs;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use super::client_networks::{ClientNetwork, REGIONS, client_networks};
use super::queries::{CLUSTERS, PORT, SERVICES, ZONE, ingress, namespace, service_name, srv_target};

/// Services in one manifest file.
const SERVICES_PER_FILE: u32 = 500;
/// Size of the UDP receive buffer of every server, in bytes.
pub const RECEIVE_BUFFER: u32 = 4 << 20;
/// Port of `_peer._tcp`, for which there are no queries.
const PEER_PORT: u16 = 2380;

fn apex() -> String {
    format!("$ORIGIN {ZONE}.\n$TTL 3600\n@ SOA ns1 hostmaster 1 3600 600 86400 180\n@ NS ns1\nns1 A 127.0.0.1\n")
}

/// Returns a zone file (RFC 1035) with the records that Signpost creates from the manifests.
pub fn zone_file() -> String {
    zone(|name, number| (0..CLUSTERS).map(|cluster| format!("{name} A {}\n", ingress(cluster, number))).collect())
}

/// Returns the zone file for gdnsd, in which the plugin geoip answers for the names of the services. The
/// plugin has one resource per service.
pub fn geoip_zone_file() -> String {
    zone(|name, number| format!("{name} DYNA geoip!{}\n", service_name(number)))
}

/// Returns a zone file. `addresses` returns the address records of a service from its name and its number.
fn zone(addresses: impl Fn(&str, u32) -> String) -> String {
    let mut text = apex();
    text.push_str("$TTL 180\n");
    for number in 0..SERVICES {
        let name = format!("{}.{}", service_name(number), namespace(number));
        text += &addresses(&name, number);
        for cluster in 0..CLUSTERS {
            let target = srv_target(cluster, number);
            let address = ingress(cluster, number);
            write!(
                text,
                "{target} A {address}\n_client._tcp.{name} SRV 0 100 {PORT} {target}\n\
                 _peer._tcp.{name} SRV 0 100 {PEER_PORT} {target}\n"
            )
            .expect("writing to a String cannot fail");
        }
    }
    text
}

/// Writes zone, manifests and configuration for Signpost, and returns the path of the configuration.
/// `networks` is the number of networks with a known location. With `loaded`, the first cluster publishes a
/// full load for each Service, and the others show room.
pub fn write_signpost(
    directory: &Path,
    address: SocketAddr,
    admin: SocketAddr,
    workers: usize,
    networks: u32,
    loaded: bool,
) -> io::Result<PathBuf> {
    fs::write(directory.join("zone"), apex())?;
    let location = if networks == 0 { "{}" } else { "{places: [{file: places}]}" };
    if networks > 0 {
        let line = |network: ClientNetwork| format!("{} {}\n", network.prefix, network.region);
        fs::write(directory.join("places"), client_networks(networks).map(line).collect::<String>())?;
    }
    // The mode `ordered` returns all bands, so that the length of answers does not depend on locations.
    let mut config = format!(
        "zones: [{{name: {ZONE}, file: zone, ttl: 180, externalMode: ordered}}]
location: {location}
listeners: [{{addresses: ['{address}'], view: external}}]
admin: {{address: '{admin}'}}
limits: {{udpWorkers: {workers}, udpReceiveBuffer: {RECEIVE_BUFFER}}}
clusters:
"
    );
    for cluster in 0..CLUSTERS {
        let region = REGIONS[cluster as usize];
        writeln!(config, "- {{name: cluster-{cluster}, manifests: cluster-{cluster}, region: {region}}}")
            .expect("writing to a String cannot fail");
        let manifests = directory.join(format!("cluster-{cluster}"));
        fs::create_dir(&manifests)?;
        for first in (0..SERVICES).step_by(SERVICES_PER_FILE as usize) {
            let mut text = String::new();
            (first..SERVICES.min(first + SERVICES_PER_FILE))
                .for_each(|number| write_service(&mut text, cluster, number, loaded));
            fs::write(manifests.join(format!("services-{first:05}.yaml")), text)?;
        }
    }
    let path = directory.join("signpost.yaml");
    fs::write(&path, config)?;
    Ok(path)
}

/// Writes the manifest of a Service. It has neither a selector nor EndpointSlices and is therefore ready.
fn write_service(out: &mut String, cluster: u32, number: u32, loaded: bool) {
    let [.., high, low] = number.to_be_bytes();
    write!(
        out,
        "---
apiVersion: v1
kind: Service
metadata: {{name: {}, namespace: {}}}
spec:
  type: LoadBalancer
  clusterIP: 10.96.{high}.{low}
  ports: [{{name: client, port: {PORT}, protocol: TCP}}, {{name: peer, port: {PEER_PORT}, protocol: TCP}}]
status: {{loadBalancer: {{ingress: [{{ip: {}}}]}}}}
",
        service_name(number),
        namespace(number),
        ingress(cluster, number),
    )
    .expect("writing to a String cannot fail");
    if loaded {
        writeln!(
            out,
            "---
apiVersion: signpost.dev/v1alpha1
kind: ServiceLoad
metadata: {{name: {}, namespace: {}}}
spec: {{load: {}, validForSeconds: 3600}}",
            service_name(number),
            namespace(number),
            if cluster == 0 { 1.0 } else { 0.1 },
        )
        .expect("writing to a String cannot fail");
    }
}
