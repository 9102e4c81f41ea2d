//! Steps of `docs/migration.md`.

use signpost_testkit::dig::Dig;
use signpost_testkit::resolvers::Delegation;

use super::Step;
use crate::walkthrough::{CONFIG, Outcome, Walkthrough, check_answer, contains};

const SHOP: &str = "shop.my-domain.com";
const LISTENER: &str = "192.0.2.1:53";
/// Addresses of the ingress controllers in Berlin and in Oregon.
const CONTROLLERS: [&str; 2] = ["104.16.1.80", "104.16.2.80"];
const GATEWAY: &str = "104.16.1.81";

pub const STEPS: &[Step] = &[
    Step::example("$TTL 300", |w, example| {
        w.machine().write("shop.my-domain.com.zone", example);
        create_ingresses(w)
    }),
    Step::example("zones:", |w, example| {
        w.machine().run(&format!("cp {CONFIG} before-migration.yaml"))?;
        w.write_config_with(CONFIG, example)
    }),
    // The address of this client is in a network that the configuration assigns to Berlin's region.
    Step::command("signpost serve --config signpost.yaml")
        .check_output(|w, _| w.check_answer(LISTENER, SHOP, &CONTROLLERS[..1])),
    Step::command("signpost explain shop.my-domain.com --config signpost.yaml")
        .check_output(|_, output| contains(output, CONTROLLERS[1])),
    Step::command("signpost dump shop.my-domain.com --config signpost.yaml")
        .check_output(|_, output| contains(output, CONTROLLERS[0])),
    Step::example("shop.my-domain.com.  300  NS  ns1.my-domain.com.", |w, records| {
        let delegation = Delegation::with_records(w.machine().network(), records);
        let resolver = Dig::in_namespace(w.machine().network(), delegation.resolver.address);
        check_answer(&resolver, SHOP, &CONTROLLERS[..1])
    }),
    Step::command("kubectl --context oregon --namespace shop annotate ingress shop signpost.dev/priority=1")
        .check_output(|w, _| check_failover(w)),
    Step::command(
        "kubectl --context berlin --namespace istio-system annotate service istio-ingressgateway \
         signpost.dev/hostname=lb.shop.my-domain.com",
    )
    .prepare(create_gateway),
    Step::command(
        "kubectl --context berlin --namespace shop annotate service cart signpost.dev/hostname=cart.shop.my-domain.com \
         external-dns.kubernetes.io/target=lb.shop.my-domain.com",
    )
    .check_output(|w, _| {
        let outcome = w.check_answer(LISTENER, &format!("cart.{SHOP}"), &[GATEWAY]);
        w.machine().run("kubectl --context berlin --namespace istio-system delete service istio-ingressgateway")?;
        // The following pages use the configuration of docs/setup.md.
        w.machine().run(&format!("mv before-migration.yaml {CONFIG}"))?;
        outcome
    }),
];

/// Creates the Ingress that the page assumes in both clusters.
fn create_ingresses(w: &Walkthrough) -> Outcome {
    for (context, address) in ["berlin", "oregon"].into_iter().zip(CONTROLLERS) {
        let kubectl = format!("kubectl --context {context} --namespace shop");
        w.machine().run(&format!("{kubectl} create ingress shop --rule '{SHOP}/*=cart:client'"))?;
        let status = format!(r#"{{"status": {{"loadBalancer": {{"ingress": [{{"ip": "{address}"}}]}}}}}}"#);
        w.machine().run(&format!("{kubectl} patch ingress shop --subresource status --type merge -p '{status}'"))?;
    }
    Ok(())
}

/// Creates the Service of Istio's gateway in Berlin, and lets its namespace claim a name.
fn create_gateway(w: &mut Walkthrough) -> Outcome {
    let status = format!(r#"{{"status": {{"loadBalancer": {{"ingress": [{{"ip": "{GATEWAY}"}}]}}}}}}"#);
    for command in [
        "create namespace istio-system",
        "create service loadbalancer istio-ingressgateway --tcp 443",
        &format!("patch service istio-ingressgateway --subresource status --type merge -p '{status}'"),
    ] {
        w.machine().run(&format!("kubectl --context berlin --namespace istio-system {command}"))?;
    }
    let claims = format!("[{{suffix: {SHOP}, namespaces: [shop]}}, {{suffix: lb.{SHOP}, namespaces: [istio-system]}}]");
    w.write_config_with(CONFIG, &format!("zones:\n  - {{name: {SHOP}, schema: hosts, claims: {claims}}}\n"))?;
    w.machine().run("signpost reload").map(drop)
}

/// Checks that Oregon is in the answers only while Berlin has no pod. The internal view lists all clusters in use.
fn check_failover(w: &Walkthrough) -> Outcome {
    for (replicas, expected) in [(1, CONTROLLERS[0]), (0, CONTROLLERS[1]), (1, CONTROLLERS[0])] {
        w.machine()
            .run(&format!("kubectl --context berlin --namespace shop scale deployment cart --replicas {replicas}"))?;
        w.check_answer("10.20.0.53:53", SHOP, &[expected])?;
    }
    Ok(())
}
