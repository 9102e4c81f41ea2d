//! Steps of `docs/transports.md`.

use std::fs;
use std::process::Command;

use signpost_testkit::cluster::testbed_directory;
use signpost_testkit::repository;

use super::{Step, is_used_by_resolvers_test, use_coredns};
use crate::walkthrough::contains;

const QUIC_QUERY: &str =
    "kdig +tls-ca=ca.crt +tls-hostname=dns.my-domain.com +quic @192.0.2.1 cart.shop.my-federation.my-domain.com";

pub const STEPS: &[Step] = &[
    Step::example("listeners:", |w, example| {
        // The listener behind a proxy has the same first line.
        if example.contains("proxyProtocol") {
            return is_used_by_resolvers_test("docs/transports.md", "Behind a proxy", "");
        }
        w.write_config_with("transports.yaml", example)?;
        w.serve("signpost serve --config transports.yaml")
    }),
    Step::command(QUIC_QUERY).check_output(|_, output| contains(output, "ANSWER SECTION")),
    Step::example("my-federation.my-domain.com:53 {", |w, corefile| {
        // CoreDNS runs outside of the machine's file system.
        for file in ["berlin.crt", "berlin.key", "ca.crt"] {
            fs::write(w.logs().join(file), w.machine().read(file)).map_err(|error| error.to_string())?;
        }
        let corefile = corefile.replace("/etc/signpost-client", &w.logs().display().to_string());
        use_coredns(w, &corefile)?;
        w.serve("signpost serve --config signpost.yaml")
    }),
    Step::example("chart:", |w, values| {
        let file = w.logs().join("tls-values.yaml");
        fs::write(&file, values).map_err(|error| error.to_string())?;
        let mut helm = Command::new(testbed_directory().join("helm"));
        helm.args(["template", "config/helm/signpost", "--values", "config/helm/example.yaml", "--values"]).arg(file);
        let output = helm.current_dir(repository()).output().map_err(|error| error.to_string())?;
        contains(&String::from_utf8_lossy(&output.stdout), "secretName: signpost-tls")
    }),
];
