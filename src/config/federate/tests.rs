use std::fs;

use super::*;

/// Valid lines for the cases below.
const VALID: &str = "zone: a.example\napi: {kubeconfig: {file: kubeconfig}}\n";
const CLUSTERS: &str = "clusters: [{name: c1, inCluster: true}]\n";

struct ConfigDirectory(tempfile::TempDir);

impl ConfigDirectory {
    fn new() -> ConfigDirectory {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("kubeconfig"), "").unwrap();
        ConfigDirectory(directory)
    }

    /// Loads a configuration. The errors have no path.
    fn load(&self, text: &str) -> Result<FederateConfig, String> {
        let path = self.0.path().join("federate.yaml");
        fs::write(&path, text).unwrap();
        let remove_path = |errors: ConfigErrors| errors.to_string().replace(&format!("{}:", path.display()), "");
        FederateConfig::load(&path).map_err(remove_path)
    }
}

#[test]
fn each_invalid_configuration_has_the_expected_errors() {
    let directory = ConfigDirectory::new();
    let long = format!("zone: {}\n", ["a"; 40].join("."));
    let api = "api: {kubeconfig: {file: kubeconfig}}\n";
    let cases: &[(&[&str], &str)] = &[
        (&["zone: a.example\n"], "1:1: the key `api` is missing"),
        (&["zones: []\n"], "1:1: zones: unknown key; did you mean `zone`?"),
        (&["zone: a_b\n", api, CLUSTERS], "1:7: zone: \"a_b\" is not a zone name: each label is 1 to 63 letters"),
        (&[&long, api, CLUSTERS], "1:7: zone: the zone is longer than 63 characters and cannot be the default of the"),
        (&[VALID, CLUSTERS, "name: a b\n"], "4:7: name: \"a b\" is not a label value"),
        (&[VALID], " clusters: at least one cluster is needed, or clusterSecrets"),
        (&[VALID, "clusters: []\n"], "3:11: clusters: at least one cluster is needed, or clusterSecrets"),
        (
            &["zone: a.example\napi: {}\n", CLUSTERS],
            "2:6: api: exactly one of `kubeconfig` and `inCluster: true` is needed, found none",
        ),
        (
            &[VALID, "clusters: [{name: c1, kubeconfig: {file: kubeconfig, context: x}, inCluster: true}]\n"],
            "3:12: clusters[0]: exactly one of `kubeconfig` and `inCluster: true` is needed, found `kubeconfig` and",
        ),
        (
            &[VALID, "clusters: [{name: c1, manifests: m1}]\n"],
            "3:23: clusters[0].manifests: unknown key; expected one of `name`, `labels`, `kubeconfig`, `inCluster`",
        ),
        (
            &[VALID, "clusters: [{name: c1, kubeconfig: {file: kubeconfig}}]\n"],
            "3:12: clusters[0]: this is the API server of the federation, which cannot be a member",
        ),
        (
            &[VALID, "clusters: [{name: c1, inCluster: true}, {name: c2, inCluster: true}]\n"],
            "3:41: clusters[1]: clusters[0] already has the same source; list each cluster only once",
        ),
        (
            &[
                VALID,
                "clusters: [{name: c1, inCluster: true}, {name: c1, kubeconfig: {file: kubeconfig, context: x}}]\n",
            ],
            "3:48: clusters[1].name: the cluster \"c1\" is listed twice, first as clusters[0]",
        ),
        (
            &[VALID, "clusters: [{name: c1, inCluster: true, labels: {a/b/c: x}}]\n"],
            "3:56: clusters[0].labels.a/b/c: \"a/b/c\" is not a label key",
        ),
        (
            &[VALID, "clusters: [{name: c1, inCluster: true, labels: {tier: a b}}]\n"],
            "3:55: clusters[0].labels.tier: \"a b\" is not a label value",
        ),
        (&[VALID, CLUSTERS, "admin: {address: x}\n"], "4:18: admin.address: \"x\" is not an address with a port"),
        (&[VALID, CLUSTERS, "admin: {hosts: ['a:1']}\n"], "4:17: admin.hosts[0]: \"a:1\" is not a host name without a"),
        (&[VALID, CLUSTERS, "identity: a b\n"], "4:11: identity: \"a b\" is not a pod name"),
        (&[VALID, "clusterSecrets: {namespace: A.b}\n"], "3:29: clusterSecrets.namespace: \"A.b\" is not a DNS label"),
    ];
    for (lines, expected) in cases {
        let error = directory.load(&lines.concat()).expect_err(expected);
        assert!(error.starts_with(expected) && !error.contains('\n'), "expected {expected}\ngot {error}");
    }
}

#[test]
fn all_problems_are_reported_in_their_order() {
    let text = "zone: a_b\napi: {inCluster: false}\nclusters: [{name: A_, inCluster: true}]\n";
    let error = ConfigDirectory::new().load(text).unwrap_err();
    let lines: Vec<&str> = error.lines().map(|line| &line[..2]).collect();
    assert_eq!(lines, ["1:", "2:", "3:"], "{error}");
}

#[test]
fn all_keys_are_parsed() {
    let directory = ConfigDirectory::new();
    let text =
        "zone: A.Example.\nname: two\napi: {inCluster: true}\nnamespace: control\nidentity: replica-1\nadmin: off\ndeadAfter: 2m
clusters: [{name: c1, labels: {example.com/tier: gold, empty: ''}, kubeconfig: {file: kubeconfig, context: x}}]
clusterSecrets: {namespace: regs, localServers: true}\n";
    let config = directory.load(text).unwrap();
    let label = |text| Label::parse(text).unwrap();
    let labels = [("example.com/tier", "gold"), ("empty", "")].map(|(key, value)| (key.to_owned(), value.to_owned()));
    let file = directory.0.path().join("kubeconfig");
    let source = ClusterSource::Kubeconfig { file: Some(file), context: Some("x".to_owned()) };
    let expected = FederateConfig {
        path: directory.0.path().join("federate.yaml"),
        zone: Name::parse("a.example").unwrap(),
        name: "two".to_owned(),
        api: ClusterSource::InCluster,
        namespace: label("control"),
        clusters: vec![MemberConfig { name: label("c1"), labels: labels.into(), source }],
        cluster_secrets: config.cluster_secrets.clone(),
        admin: None,
        admin_hosts: vec![],
        identity: Some("replica-1".to_owned()),
        dead_after: Duration::from_secs(120),
    };
    assert_eq!(config, expected);
    let secrets = config.cluster_secrets.unwrap();
    assert_eq!((secrets.source, secrets.namespace.as_str()), (ClusterSource::InCluster, "regs"));
    assert!(secrets.local_servers);
}

#[test]
fn the_reference_shows_the_defaults_and_every_key() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("config/federate-reference.yaml");
    let reference = FederateConfig::load(&path).unwrap_or_else(|errors| panic!("{errors}"));
    let minimal = concat!(
        "zone: my-federation.my-domain.com\n",
        "api: {kubeconfig: {file: kubeconfig}}\n",
        "clusters: [{name: cluster-1, kubeconfig: {file: kubeconfig, context: cluster-1}}]\n",
        "clusterSecrets: {}\n",
    );
    let directory = ConfigDirectory::new();
    let minimal = directory.load(minimal).unwrap();
    let FederateConfig {
        path: _,
        zone,
        name,
        api: _,
        namespace,
        clusters,
        cluster_secrets,
        admin,
        admin_hosts,
        identity,
        dead_after,
    } = minimal;
    assert_eq!((reference.zone, reference.name, reference.namespace), (zone, name, namespace));
    assert_eq!((reference.admin, reference.admin_hosts), (admin, admin_hosts));
    assert_eq!((reference.identity, reference.dead_after), (identity, dead_after));
    assert_eq!(reference.clusters[0].labels, clusters[0].labels);
    let namespace = |secrets: Option<ClusterSecrets>| secrets.map(|secrets| (secrets.namespace, secrets.local_servers));
    assert_eq!(namespace(reference.cluster_secrets), namespace(cluster_secrets));
}
