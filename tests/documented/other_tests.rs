//! Commands of the documentation that other tests or scripts run, because they take too long here.

use std::fs;
use std::path::Path;
use std::process::Command;

use signpost_testkit::repository;

/// Command, and evidence that a test or script runs it.
struct Entry {
    command: &'static str,
    /// Test or script that runs the command.
    file: &'static str,
    /// Text that this file must contain.
    evidence: &'static [&'static str],
}

const HELM: &[&str] = &["block.contains(\"helm install\")", "shell(install[0]);"];

const TRIAL: &[&str] = &["documented_commands(\"Try it\")"];
const INSTALLATION: &[&str] = &[
    "documented_commands(\"Install in one cluster\")",
    "documented_commands(\"Prepare the API\")",
    "documented_commands(\"Add a member\")",
];
const PARTS: &[&str] =
    &["documented_commands(\"Install across clusters\")", "documented_commands(\"Replace a lost part\")"];

const PUBLISHING: &[&str] = &["documented_commands(\"Set up\")"];

const ENTRIES: &[Entry] = &[
    Entry { command: "make test", file: ".ci/run", evidence: &["\nmake test "] },
    Entry { command: "make lint", file: ".ci/run", evidence: &["\nmake lint\n"] },
    Entry { command: "make budget", file: ".ci/run", evidence: &["\nnice -n 19 make budget "] },
    Entry { command: "make testbed", file: "Makefile", evidence: &["\ntest: packages testbed "] },
    Entry { command: "cargo test", file: "tests/run.sh", evidence: &["\"$cargo\" test --locked --workspace "] },
    Entry {
        command: "cargo build",
        file: "tests/run.sh",
        evidence: &["\n\"$cargo\" test --locked --workspace --no-run"],
    },
    Entry {
        command: "cargo build --locked --profile dist --bin signpost",
        file: "Makefile",
        evidence: &["$(CARGO) build --locked --profile dist --bin signpost "],
    },
    Entry {
        command: "signpost status --context berlin",
        file: "tests/clusters/identity/pods.rs",
        evidence: &["\"signpost status --context berlin\", true"],
    },
    // Nothing runs the following four regularly. The Makefile must still define them.
    Entry {
        command: "make bench",
        file: "Makefile",
        evidence: &["\nbench: ", "\n\t$(CARGO) bench --locked --package signpost --no-fail-fast -- --quick\n"],
    },
    Entry {
        command: "make bench-peers",
        file: "Makefile",
        evidence: &["\nbench-peers: ", "\n\t$(CARGO) bench --locked --bench peers\n"],
    },
    Entry {
        command: "make bench-xdp",
        file: "Makefile",
        evidence: &["\nbench-xdp: ", "\n\t$(CARGO) bench --locked --bench xdp\n"],
    },
    Entry {
        command: "make image",
        file: "Makefile",
        evidence: &["\nimage: static ", "\n\t$(BUILDER) build --target ready --tag $(IMAGE) .\n"],
    },
    // These two build Istio, so they run only by hand.
    Entry {
        command: "tests/controllers/run.sh gateways target/debug/signpost",
        file: "tests/controllers/run.sh",
        evidence: &["run.sh gateways SIGNPOST"],
    },
    Entry {
        command: "tests/controllers/run.sh mesh target/debug/signpost",
        file: "tests/controllers/run.sh",
        evidence: &["run.sh mesh SIGNPOST"],
    },
    // Helm needs a cluster in which `kubectl apply` has not created the same objects.
    Entry { command: "kubectl create namespace signpost", file: "tests/deployment/chart.rs", evidence: HELM },
    Entry {
        command: "kubectl label namespace signpost pod-security.kubernetes.io/enforce=restricted",
        file: "tests/deployment/chart.rs",
        evidence: HELM,
    },
    Entry {
        command: "helm install signpost config/helm/signpost --namespace signpost --values config/helm/example.yaml",
        file: "tests/deployment/chart.rs",
        evidence: HELM,
    },
    // These commands need a zone that Knot signs. The test reads them from the page.
    Entry {
        command: "signpost keys import --zone fed.example.com --directory keys /var/lib/knot/keys/keys",
        file: "tests/daemon/dnssec/moves.rs",
        evidence: &["documented(\"signpost keys import\")"],
    },
    Entry {
        command: "signpost keys export --zone fed.example.com --directory keys exported",
        file: "tests/daemon/dnssec/moves.rs",
        evidence: &["documented(\"signpost keys export\")"],
    },
    Entry {
        command: "keymgr fed.example.com import-bind exported/Kfed.example.com.*.private",
        file: "tests/daemon/dnssec/moves.rs",
        evidence: &["documented(\"keymgr fed.example.com import-bind\")"],
    },
    Entry {
        command: "keymgr fed.example.com set TAG zsk=yes",
        file: "tests/daemon/dnssec/moves.rs",
        evidence: &["documented(\"keymgr fed.example.com set\")"],
    },
    // `make test` runs shorter versions of the following two.
    Entry {
        command: "cargo test --release -p signpost-core --lib simulator -- --ignored --nocapture",
        file: "crates/core/src/simulator/defects.rs",
        evidence: &["fn manual_ten_thousand_cluster_years_cause_no_violation"],
    },
    Entry {
        command: "PAGE_PICTURES=/tmp cargo test --test daemon status_page -- --ignored",
        file: "tests/daemon/status_page.rs",
        evidence: &["\"PAGE_PICTURES\"", "\nfn the_status_page_works_in_a_browser"],
    },
    Entry {
        command: "cargo test --workspace --test daemon snapshots:: -- --include-ignored",
        file: "tests/daemon/main.rs",
        evidence: &["\nmod snapshots;"],
    },
    // These commands need a cluster for ExternalDNS. The tests read them from the page.
    Entry {
        command: "kubectl --context hub apply --server-side -f \\\n  https://raw.githubusercontent.com/kubernetes-sigs/external-dns/v0.24.0/config/crd/standard/dnsendpoints.externaldns.k8s.io.yaml",
        file: "tests/clusters/setup.rs",
        evidence: PUBLISHING,
    },
    Entry {
        command: "signpost init --zone fed.example.com --hosts example.com --context berlin --context oregon --publish hub",
        file: "tests/clusters/setup.rs",
        evidence: PUBLISHING,
    },
    Entry { command: "signpost publish --dry-run", file: "tests/clusters/setup.rs", evidence: PUBLISHING },
    Entry {
        command: "external-dns --source=crd --namespace=signpost --label-filter=signpost.dev/published=true --policy=sync --events \\\n  --txt-owner-id=signpost '--txt-prefix=_own-%{record_type}.' --txt-wildcard-replacement=_wildcard \\\n  --kube-api-qps=1000 --kube-api-burst=1000 --domain-filter=example.com --provider=aws",
        file: "tests/clusters/publish/provider.rs",
        evidence: &["documented_commands(\"Run ExternalDNS\")"],
    },
    Entry {
        command: "signpost diagnose | grep -E '^ +(update |send|;)' | tee takeover.txt",
        file: "tests/clusters/publish/takeover.rs",
        evidence: &["documented_commands(\"Take over existing names\")"],
    },
    Entry {
        command: "helm --kube-context hub install signpost-publish config/helm/signpost --namespace signpost --create-namespace --values config/helm/publish.yaml",
        file: "tests/deployment/chart/publish.rs",
        evidence: &["line.strip_prefix(\"helm \")"],
    },
    // These commands need a federation. The tests read them from the page.
    Entry {
        command: "config/federation/try.sh cluster-1 cluster-2 cluster-3",
        file: "tests/deployment/federation_install.rs",
        evidence: TRIAL,
    },
    Entry {
        command: "kubectl --context=federation-1 create namespace my-namespace",
        file: "tests/deployment/federation_install.rs",
        evidence: TRIAL,
    },
    Entry {
        command: "kubectl --context=federation-1 create -f config/federation/example/my-service.yaml",
        file: "tests/deployment/federation_install.rs",
        evidence: TRIAL,
    },
    Entry {
        command: "kubectl --context=federation-1 create -f config/federation/example/my-replication-controller.yaml",
        file: "tests/deployment/federation_install.rs",
        evidence: TRIAL,
    },
    Entry {
        command: "kubectl --context=cluster-1 --namespace my-namespace get replicationcontroller my-service",
        file: "tests/deployment/federation_install.rs",
        evidence: TRIAL,
    },
    Entry {
        command: "kubectl --context=federation-1 --namespace my-namespace get service my-service",
        file: "tests/deployment/federation_install.rs",
        evidence: TRIAL,
    },
    Entry {
        command: "dig +noall +answer -p 8442 @127.0.0.1 my-service.my-namespace.my-federation.my-domain.com",
        file: "tests/deployment/federation_install.rs",
        evidence: TRIAL,
    },
    Entry {
        command: "config/federation/make-credentials.sh cluster-1 federation.my-domain.com federation-1.kubeconfig",
        file: "tests/deployment/federation_install.rs",
        evidence: INSTALLATION,
    },
    Entry {
        command: "kubectl --context cluster-1 apply -k config/federation/api",
        file: "tests/deployment/federation_install.rs",
        evidence: INSTALLATION,
    },
    Entry {
        command: "kubectl --kubeconfig federation-1.kubeconfig apply -f config/federation/initial-objects.yaml",
        file: "tests/deployment/federation_install.rs",
        evidence: INSTALLATION,
    },
    Entry {
        command: "helm install federation config/helm/federation --namespace signpost-federation --set config.zone=my-federation.my-domain.com",
        file: "tests/deployment/federation_install.rs",
        evidence: INSTALLATION,
    },
    Entry {
        command: "config/federation/make-credentials.sh --peer etcd.cluster-1.my-domain.com cluster-1 \\\n  federation.my-domain.com federation-1.kubeconfig",
        file: "tests/deployment/federation_install/parts.rs",
        evidence: PARTS,
    },
    Entry {
        command: "config/federation/make-credentials.sh --peer etcd.cluster-2.my-domain.com --join cluster-1 cluster-2 \\\n  federation.my-domain.com federation-1.kubeconfig",
        file: "tests/deployment/federation_install/parts.rs",
        evidence: PARTS,
    },
    Entry {
        command: "config/federation/make-credentials.sh --peer etcd.cluster-3.my-domain.com --join cluster-1 cluster-3 \\\n  federation.my-domain.com federation-1.kubeconfig",
        file: "tests/deployment/federation_install/parts.rs",
        evidence: PARTS,
    },
    Entry {
        command: "helm install federation config/helm/federation --kube-context cluster-1 -n signpost-federation \\\n  -f config/federation/three-clusters.yaml --set part=cluster-1",
        file: "tests/deployment/federation_install/parts.rs",
        evidence: PARTS,
    },
    Entry {
        command: "helm install federation config/helm/federation --kube-context cluster-2 -n signpost-federation \\\n  -f config/federation/three-clusters.yaml --set part=cluster-2",
        file: "tests/deployment/federation_install/parts.rs",
        evidence: PARTS,
    },
    Entry {
        command: "helm install federation config/helm/federation --kube-context cluster-3 -n signpost-federation \\\n  -f config/federation/three-clusters.yaml --set part=cluster-3",
        file: "tests/deployment/federation_install/parts.rs",
        evidence: PARTS,
    },
    Entry {
        command: "kubectl --context cluster-1 -n signpost-federation exec etcd-0 -- etcdctl member list",
        file: "tests/deployment/federation_install/parts.rs",
        evidence: &["request_members(&survivor.etcd, \"list\""],
    },
    Entry {
        command: "kubectl --context cluster-1 -n signpost-federation exec etcd-0 -- etcdctl member remove ID",
        file: "tests/deployment/federation_install/parts.rs",
        evidence: &["request_members(&survivor.etcd, \"remove\""],
    },
    Entry {
        command: "kubectl --context cluster-1 -n signpost-federation exec etcd-0 -- etcdctl member add cluster-3 --peer-urls=https://etcd.cluster-3.my-domain.com:2380",
        file: "tests/deployment/federation_install/parts.rs",
        evidence: &["request_members(&survivor.etcd, \"add\""],
    },
    Entry {
        command: "helm install federation config/helm/federation --kube-context cluster-3 -n signpost-federation \\\n  -f config/federation/three-clusters.yaml --set part=cluster-3,etcd.replacesMember=true",
        file: "tests/deployment/federation_install/parts.rs",
        evidence: PARTS,
    },
    Entry {
        command: "kubectl --kubeconfig federation-1.kubeconfig apply --server-side \\\n  -f https://github.com/kubernetes-sigs/gateway-api/releases/download/v1.6.1/standard-install.yaml",
        file: "tests/deployment/federation_install.rs",
        evidence: INSTALLATION,
    },
    Entry {
        command: "kubectl --kubeconfig federation-1.kubeconfig annotate signpost.dev/propagate=false \\\n  -f https://github.com/kubernetes-sigs/gateway-api/releases/download/v1.6.1/standard-install.yaml",
        file: "tests/deployment/federation_install.rs",
        evidence: INSTALLATION,
    },
    Entry {
        command: "kubectl --kubeconfig federation-1.kubeconfig annotate namespace signpost --overwrite \\\n  signpost.dev/cluster-kinds=customresourcedefinitions.apiextensions.k8s.io,clusterroles.rbac.authorization.k8s.io",
        file: "tests/deployment/federation_install.rs",
        evidence: INSTALLATION,
    },
    Entry {
        command: "kubectl --context cluster-2 apply -k config/rbac",
        file: "tests/deployment/federation_install.rs",
        evidence: INSTALLATION,
    },
    Entry {
        command: "kubectl --context cluster-2 apply -k config/rbac/federation",
        file: "tests/deployment/federation_install.rs",
        evidence: INSTALLATION,
    },
    Entry {
        command: "signpost kubeconfig --context cluster-2 --account signpost-federate cluster-2.kubeconfig",
        file: "tests/deployment/federation_install.rs",
        evidence: INSTALLATION,
    },
    Entry {
        command: "kubectl --kubeconfig federation-1.kubeconfig --namespace signpost-clusters create secret generic cluster-2 --from-file=kubeconfig=cluster-2.kubeconfig",
        file: "tests/deployment/federation_install.rs",
        evidence: INSTALLATION,
    },
    Entry {
        command: "kubectl --kubeconfig federation-1.kubeconfig --namespace signpost-clusters label secret cluster-2 signpost.dev/cluster=",
        file: "tests/deployment/federation_install.rs",
        evidence: INSTALLATION,
    },
    Entry {
        command: "kubectl --context cluster-1 --namespace signpost-federation exec deployment/signpost-federate -- /signpost federate plan --config /etc/signpost/federate.yaml",
        file: "crates/testkit/src/federate.rs",
        evidence: &["[\"federate\", \"plan\", \"--config\"]"],
    },
    Entry {
        command: "kubectl --kubeconfig federation-1.kubeconfig annotate namespace signpost --overwrite signpost.dev/confirmed-restore=NUMBER",
        file: "tests/clusters/federation.rs",
        evidence: &["fn a_lost_or_restored_federation_api_changes_no_member"],
    },
];

fn read(file: &str) -> Result<String, String> {
    fs::read_to_string(repository().join(file)).map_err(|error| format!("{file}: {error}"))
}

/// Checks that another test or script runs the command. Returns `None` if the command has no entry here.
pub fn verify(command: &str) -> Option<Result<(), String>> {
    if let Some(arguments) = command.strip_prefix("cargo bench --bench ") {
        return Some(verify_benchmark(arguments));
    }
    let entry = ENTRIES.iter().find(|entry| entry.command == command)?;
    Some(verify_entry(entry))
}

/// Returns the commands of entries that are in no document.
pub fn unused_entries(commands: &[&str]) -> Vec<&'static str> {
    ENTRIES.iter().map(|entry| entry.command).filter(|command| !commands.contains(command)).collect()
}

fn verify_entry(entry: &Entry) -> Result<(), String> {
    let text = read(entry.file)?;
    if let Some(missing) = entry.evidence.iter().find(|evidence| !text.contains(**evidence)) {
        return Err(format!("{} should run this command, but does not contain {missing:?}", entry.file));
    }
    let Some(target) = entry.command.strip_prefix("make ") else { return Ok(()) };
    let output = Command::new("make")
        .args(["--dry-run", "--directory"])
        .arg(repository())
        .arg(target)
        .env_remove("MAKEFLAGS")
        .output()
        .map_err(|error| format!("cannot run make: {error}"))?;
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
}

/// Checks the name and the options of a benchmark. `make bench` runs all benchmarks with other options.
fn verify_benchmark(arguments: &str) -> Result<(), String> {
    let mut words = arguments.split(' ');
    let name = words.next().unwrap_or_default();
    if name == "NAME" {
        return Ok(());
    }
    if !read("Cargo.toml")?.contains(&format!("[[bench]]\nname = \"{name}\"\n")) {
        return Err(format!("Cargo.toml has no benchmark {name:?}"));
    }
    let sources = [
        format!("benches/{name}.rs"),
        format!("benches/{name}"),
        "benches/rig".into(),
        "crates/testkit/src/bench".into(),
    ];
    let text: String = sources.iter().flat_map(|path| source_texts(&repository().join(path))).collect();
    let mut options = words.filter(|word| word.len() > 2 && word.starts_with("--"));
    match options.find(|option| !text.contains(&format!("\"{option}\""))) {
        Some(unknown) => Err(format!("the benchmark {name} has no option {unknown}")),
        None => Ok(()),
    }
}

/// Returns the contents of a file, or of all files in a directory. Returns nothing if the path does not
/// exist.
fn source_texts(path: &Path) -> Vec<String> {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().flat_map(|entry| source_texts(&entry.path())).collect(),
        Err(_) => fs::read_to_string(path).into_iter().collect(),
    }
}
