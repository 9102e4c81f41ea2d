//! The README's trial on real nodes, and its commands for production.

use signpost_testkit::nodes::Node;
use signpost_testkit::signpost::program;

use super::{PAGE, World, cart_address};

const README: &str = include_str!("../../../README.md");

/// Returns the lines of all blocks of commands in a section of the README.
fn commands(heading: &str) -> Vec<&'static str> {
    let section = README.split("\n## ").find(|section| section.starts_with(heading)).expect(heading);
    let blocks = section.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next());
    blocks.flat_map(str::lines).collect()
}

/// The other tests of this module run the commands of docs/production.md.
#[test]
fn the_commands_for_production_are_those_of_the_page() {
    for command in commands("Go to production").into_iter().chain(commands("Drain a cluster")) {
        assert!(PAGE.lines().any(|line| line == command), "docs/production.md lacks `{command}`");
    }
}

/// Runs the trial until it has probed both load balancers. Checks its answers, and that it has changed nothing.
pub fn run_trial(world: &World) {
    let [serve, dig, status, ..] = commands("Try it with your clusters")[..] else { panic!("too few commands") };
    let clusters = &world.nodes[..2];
    let before: Vec<String> = clusters.iter().map(list_objects).collect();

    // The shell function `signpost` would hide the server's process ID.
    let serve = serve.replacen("signpost", &format!("'{}'", program()), 1);
    let output = world.run(&format!(
        "{serve} & server=$!; trap 'kill $server; wait' EXIT
         for attempt in $(seq 120); do {status} | grep ' 2 up' && break; sleep 1; done
         {status}; {dig}"
    ));
    assert!(output.contains(" 2 up"), "{output}");
    let has_record = |name: &str, node| {
        output.lines().any(|line| line.starts_with(name) && line.ends_with(&cart_address(node).to_string()))
    };
    assert!(has_record("shop.example.com.", &clusters[0]), "{output}");
    assert!(clusters.iter().all(|node| has_record("cart.shop.fed.example.com.", node)), "{output}");

    assert_eq!(Vec::from_iter(clusters.iter().map(list_objects)), before);
    assert_eq!(world.run("ls -A"), "", "the trial writes no file");
}

/// Lists the objects of all kinds that any mode of Signpost writes or that the trial reads, with their versions.
fn list_objects(node: &Node) -> String {
    let list = |kinds: &str, version: &str| {
        let columns =
            format!("custom-columns=KIND:kind,NAMESPACE:metadata.namespace,NAME:metadata.name,VERSION:{version}");
        node.kubectl(&["get", kinds, "--all-namespaces", "-o", &columns])
    };
    let stable = "namespaces,serviceaccounts,secrets,configmaps,services,ingresses,\
                  roles,rolebindings,clusterroles,clusterrolebindings,customresourcedefinitions";
    // Kubernetes itself renews its Leases, and updates the status of Deployments.
    list(stable, "metadata.resourceVersion") + &list("leases,deployments", "metadata.generation")
}
