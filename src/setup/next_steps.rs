//! Commands and records that `signpost init` prints at its end, ready to be pasted.

use std::net::IpAddr;
use std::path::Path;

use signpost_core::dns::names::Name;
use signpost_core::settings::{ClusterSource, DEFAULT_LISTENER, NameServer};

use super::accounts::NAMESPACE;
use super::files::Paths;
use super::record::{Record, RecordedCluster};
use crate::config::{KeyFile, config_option, shell_word};
use crate::source::access::server_entry;

/// Addresses that stand for the instances in printed NS records, if the user has given none (RFC 5737).
const EXAMPLE_ADDRESSES: [[u8; 4]; 2] = [[192, 0, 2, 1], [198, 51, 100, 1]];

/// Returns the next steps for a complete setup. `examples` are names that have an answer.
pub(super) fn next_steps(record: &Record, paths: &Paths, examples: &[String]) -> String {
    let (option, address, port) = (config_option(&paths.config), DEFAULT_LISTENER.ip(), DEFAULT_LISTENER.port());
    if record.publish.is_some() {
        return format!(
            "\nDone. The tokens do not expire; `signpost init --remove{option}` revokes them.\n\
             Install ExternalDNS with its CRD and the flags in docs/providers.md. Then review the names and publish them:\n  \
             signpost publish --dry-run{option}\n  signpost publish{option}\n"
        );
    }
    let queries: String =
        examples.iter().map(|name| format!("  dig +noall +answer -p {port} @{address} {name}\n")).collect();
    let installations: String = record.clusters.iter().map(|cluster| installation(record, paths, cluster)).collect();
    let obstacles: String = record.clusters.iter().filter_map(|cluster| obstacle_for_pods(paths, cluster)).collect();
    format!(
        "\nLater, the steps A and B send real clients to Signpost. These clients then miss all other records of the\n\
         zones, such as MX. Copy such records into a zone file first (docs/zones.md).\n\n\
         A. The Internet. {}\
         Or keep the zones at Route 53, Cloud DNS or Cloudflare: add --publish CONTEXT to this command (docs/providers.md).\n\n\
         B. Pods. Run the commands in Signpost's directory. They need the image of `make image` in a registry: add\n\
         --set image.repository=NAME. k3s and AKS take the block in the ConfigMap coredns-custom; for GKE, see\n\
         docs/clients.md. To serve all clusters from one address over TLS instead, see docs/transports.md.\n{obstacles}{installations}\n\
         Done. The tokens do not expire; `signpost init --remove{option}` revokes them.\n\
         Now start the server, or run `signpost reload{option}` if it is running:\n  signpost serve{option}\n{queries}",
        delegation(record, paths)
    )
}

/// Returns the records that the parent zones need.
fn delegation(record: &Record, paths: &Paths) -> String {
    let (addresses, condition) = match &record.name_servers[..] {
        [] => (EXAMPLE_ADDRESSES.map(IpAddr::from).to_vec(), ",\nwith the same addresses as in `nameServers`"),
        addresses => (addresses.to_vec(), ""),
    };
    let zones: Vec<Name> = record.all_zones().filter_map(|zone| Name::parse(zone).ok()).collect();
    // A zone inside another one is delegated by Signpost itself.
    let is_outermost = |zone: &&Name| !zones.iter().any(|other| other != *zone && zone.is_at_or_below(other));
    let outermost: Vec<&Name> = zones.iter().filter(is_outermost).collect();
    let records = NameServer::records(&record.name_servers(&addresses), &outermost, &Name::root());
    let records: String = records.lines().map(|line| format!("  {line}\n")).collect();
    let ds_record = |zone| Some(format!("  {}\n", KeyFile::read(&paths.keys, zone).ok()?.1.active.ds_record(zone)));
    let signed = match zones.iter().filter_map(ds_record).collect::<String>() {
        records if records.is_empty() => records,
        records => format!("When the delegation works, also add these (docs/zones.md):\n{records}"),
    };
    format!(
        "Let the instances listen on port 53, and add these records to the parent zone{condition}:\n{records}{signed}"
    )
}

/// Returns the commands that install or update the instances in a cluster, and the block that makes CoreDNS use them.
fn installation(
    record: &Record,
    paths: &Paths,
    RecordedCluster { choice, cluster_ip, .. }: &RecordedCluster,
) -> String {
    let absolute = |path: &Path| shell_word(std::path::absolute(path).unwrap_or_else(|_| path.to_owned()).display());
    let file = |cluster| format!("    --from-file {} \\\n", absolute(&paths.kubeconfig(cluster)));
    let files: String = record.clusters.iter().map(file).collect();
    let zones = record.all_zones().map(|zone| format!("{zone}:53")).collect::<Vec<_>>().join(" ");
    let [kubectl, helm] =
        ["--context", "--kube-context"].map(|option| format!("{} -n {NAMESPACE}", choice.options(option)));
    let (name, values) = (&choice.name, absolute(&paths.values));
    let fixed = cluster_ip.map(|address| format!(" --set service.clusterIP={address}")).unwrap_or_default();
    let address = cluster_ip.map_or("CLUSTER_IP_OF_THE_SERVICE".to_owned(), |address| address.to_string());
    let keys = match record.is_signed {
        true => format!(
            "  kubectl {kubectl} create secret generic signpost-keys --from-file {} \\\n    \
             --dry-run=client -o yaml | kubectl {kubectl} apply -f -\n",
            absolute(&paths.keys)
        ),
        false => String::new(),
    };
    format!(
        "Install two instances in {name}:\n{keys}  \
         kubectl {kubectl} create secret generic signpost-kubeconfigs \\\n{files}    \
         --dry-run=client -o yaml | kubectl {kubectl} apply -f -\n  \
         helm {helm} upgrade --install --wait signpost config/helm/signpost \\\n    \
         --values {values} --set cluster={name}{fixed}\n\
         If that succeeds, add this block to the Corefile in the ConfigMap kube-system/coredns of {name}:\n  \
         {zones} {{\n      errors\n      cache 30\n      forward . {address}\n  }}\n"
    )
}

/// Returns a warning if the kubeconfig of a cluster works on this machine, but not in the pods of other clusters.
fn obstacle_for_pods(paths: &Paths, cluster: &RecordedCluster) -> Option<String> {
    let file = paths.kubeconfig(cluster);
    let server = server_entry(&ClusterSource::Kubeconfig { file: Some(file.clone()), context: None })?;
    let url: http::Uri = server["server"].as_str()?.parse().ok()?;
    let host = url.host()?.trim_matches(['[', ']']);
    let is_local = host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback() || ip.is_unspecified());
    let problem = match is_local {
        true => {
            format!("other clusters cannot reach {host}. Give them a copy of {} with another `server`", file.display())
        }
        false if server["certificate-authority-data"].is_null() => {
            "the image trusts no public certificate authority. Add the server's to your kubeconfig, and run init again"
                .to_owned()
        }
        false => return None,
    };
    Some(format!("Warning for {}: {problem}.\n", cluster.choice.name))
}
