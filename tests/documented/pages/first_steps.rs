//! Steps of the README and of the sections on `signpost init --local` and the shell in `docs/setup.md`.

use signpost_testkit::helper_process::start_backend;

use super::Step;
use crate::setup::{GATEWAYS, INGRESS};
use crate::walkthrough::{CONFIG, Outcome, Walkthrough, contains};

const LISTENER: &str = "127.0.0.1:8053";
const SHOP: &str = "shop.example.com";
const CART: &str = "cart.shop.fed.example.com";
/// Addresses and ports that the probes connect to. The last one is the gateway in Oregon.
const LOAD_BALANCERS: [(&str, u16); 4] =
    [(INGRESS[0], 2379), (INGRESS[1], 2379), (GATEWAYS[0], 443), (GATEWAYS[1], 443)];

pub const README: &[Step] = &[
    Step::command("signpost serve --zone fed.example.com --hosts example.com --context berlin --context oregon")
        .prepare(|w| (0..LOAD_BALANCERS.len()).try_for_each(|number| start_load_balancer(w, number)))
        // An address that no probe has ever reached would stay in the answers.
        .check_output(|w, _| w.wait_for_output("signpost status", "4 up").map(drop)),
    Step::command("signpost explain cart.shop").check_output(|_, output| contains(output, INGRESS[1])),
    Step::command("dig +noall +answer -p 8053 @127.0.0.1 shop.example.com").prepare(|w| {
        w.load_balancers.pop();
        w.check_answer(LISTENER, SHOP, &GATEWAYS[..1])
    }),
    Step::example(
        "problem    oregon: 104.16.2.2:443 fails and is down, so only names without a better cluster still get it; reason: connection refused",
        |w, line| {
            contains(&w.machine().run("signpost status")?, line)?;
            start_load_balancer(w, LOAD_BALANCERS.len() - 1)?;
            w.check_answer(LISTENER, SHOP, &GATEWAYS)
        },
    ),
];

pub const INIT: &[Step] = &[
    Step::command("signpost init --local --zone fed.example.com --context berlin --context oregon").check_output(
        |w, output| {
            contains(output, "oregon is in the region us-west1.")?;
            // The credentials are private.
            let files = "stat --format %a signpost-credentials signpost-credentials/*.kubeconfig";
            contains(&w.machine().run(files)?, "700\n600\n600\n")?;
            w.serve("signpost serve")?;
            check_both_clusters(w)
        },
    ),
    Step::command("signpost drain berlin --until 1h")
        .check_output(|w, _| w.check_answer(LISTENER, SHOP, &GATEWAYS[1..])),
    Step::command("signpost undrain berlin").check_output(|w, _| check_both_clusters(w)),
    Step::example("nameServers:", |w, example| {
        w.write_config_with(CONFIG, example)?;
        contains(&w.machine().run("signpost status")?, "signpost.yaml is newer than the running configuration")
    }),
    Step::command("signpost remove --context oregon").check_output(|w, _| {
        w.machine().run("signpost reload")?;
        w.check_answer(LISTENER, CART, &INGRESS[..1])
    }),
    Step::command("signpost reload").check_output(|w, _| check_both_clusters(w)),
    Step::command("signpost remove").prepare(Walkthrough::stop_server).check_output(|w, output| {
        contains(output, "signpost.yaml stays, because you have edited it.")?;
        w.load_balancers.clear();
        for (address, _) in LOAD_BALANCERS {
            w.machine().run(&format!("ip address delete {address}/32 dev lo"))?;
        }
        w.machine().run("rm signpost.yaml && ! ls -d signpost-*").map(drop)
    }),
    Step::command("source <(signpost completions bash)")
        .run_as("source <(signpost completions bash) && complete -p signpost"),
    Step::command("signpost man ~/.local/share/man/man1")
        .check_output(|w, _| contains(&w.machine().read("/root/.local/share/man/man1/signpost-init.1"), "dnssec")),
    Step::command("signpost schema >signpost.schema.json")
        .check_output(|w, _| w.machine().run("cmp signpost.schema.json config/schema.json").map(drop)),
];

fn start_load_balancer(w: &mut Walkthrough, number: usize) -> Outcome {
    let (address, port) = LOAD_BALANCERS[number];
    w.machine().run(&format!("ip address replace {address}/32 dev lo"))?;
    let process = start_backend(w.machine().network(), w.logs(), address, &format!("{address}:{port}"));
    w.load_balancers.push(process);
    Ok(())
}

fn check_both_clusters(w: &Walkthrough) -> Outcome {
    w.check_answer(LISTENER, SHOP, &GATEWAYS)?;
    w.check_answer(LISTENER, CART, &INGRESS)
}
