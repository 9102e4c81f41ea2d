//! Steps of `docs/xdp.md`. They need the server that `docs/operations.md` has started with systemd.

use signpost_testkit::dig::Dig;
use signpost_testkit::namespace::NetworkNamespace;

use super::{CART, Step, dns_address};
use crate::setup::INGRESS;
use crate::walkthrough::{Outcome, Walkthrough, check_answer, contains};

const CONFIG: &str = "/etc/signpost/signpost.yaml";
const METRICS: &str = "curl --silent http://127.0.0.1:8055/metrics | grep ^signpost_xdp";

pub const STEPS: &[Step] = &[
    Step::example("listeners:", |w, example| {
        w.machine().run(&format!("cp {CONFIG} without-xdp.yaml"))?;
        w.write_config_with(CONFIG, example)
    }),
    Step::command("systemctl restart signpost").check_output(|w, _| {
        w.use_systemd();
        w.neighbour = Some(connect_eth0(w));
        w.wait_for_output("journalctl --unit signpost --no-pager", "XDP is active on eth0").map(drop)
    }),
    Step::command(METRICS)
        .prepare(send_query)
        .check_output(|_, output| contains(output, "signpost_xdp_queues{interface=\"eth0\"} 1")),
    // The machine has no resolver, so other checks fail.
    Step::command("signpost diagnose --config /etc/signpost/signpost.yaml")
        .run_as("signpost diagnose --config /etc/signpost/signpost.yaml || true")
        .check_output(|_, output| contains(output, "passed  XDP on eth0")),
    Step::example("spec:", |w, patch| {
        w.machine().write("xdp-patch.yaml", patch);
        let command = "kubectl --namespace signpost patch deployment signpost --patch-file xdp-patch.yaml \
                       --dry-run=server --output yaml";
        contains(&w.machine().run(command)?, "- BPF")
    }),
    Step::command("ip link show eth0").check_output(|w, output| {
        w.neighbour = None;
        w.machine().run(&format!("cp without-xdp.yaml {CONFIG} && systemctl reload signpost"))?;
        contains(output, "prog/xdp")
    }),
];

/// Returns another host that is connected to the machine's interface `eth0`.
fn connect_eth0(w: &Walkthrough) -> NetworkNamespace {
    let network = w.machine().network();
    let neighbour = network.create_peer(9);
    for command in ["ip link set wire9 down", "ip link set wire9 name eth0", "ip link set eth0 up"] {
        network.run(command);
    }
    neighbour
}

fn send_query(w: &mut Walkthrough) -> Outcome {
    let neighbour = w.neighbour.as_ref().ok_or("the machine has no interface eth0")?;
    check_answer(&Dig::in_namespace(neighbour, dns_address("192.0.2.1")), CART, &INGRESS)?;
    w.wait_for_output(&format!("{METRICS} | grep --invert-match ' 0$'"), "signpost_xdp_packets_total").map(drop)
}
