//! The operator runs the README's trial, installs Signpost, changes the file, adds a third cluster and removes it again.

use std::time::Instant;

use serde_json::json;
use signpost_testkit::nodes::Node;
use signpost_testkit::signpost::program;
use signpost_testkit::{check_equal, wait_for};

use super::{CLIENT_NETWORKS, DEADLINE, World, corefile, documented_commands, monitoring, readme};

#[test]
fn the_file_changes_and_a_cluster_joins_and_leaves_without_new_pods() {
    let world = World::start(3);
    readme::run_trial(&world);
    let berlin = &world.nodes[0];
    monitoring::install_prometheus(berlin);
    let original_corefile = corefile(&world.nodes[2]);
    world.delegate(&world.install());
    monitoring::check(berlin, &world.internet.sandbox);
    assert_eq!(world.run("git init -q . && git add . && git ls-files"), "signpost.yaml\n");
    world.run("grep -x '    internalMode: ordered' signpost.yaml");

    let list_pods = ["-n", "signpost", "get", "pods", "-o", "name"];
    let pods = berlin.kubectl(&list_pods);
    make_mistakes(&world);
    change_the_file(&world);
    let [add] = documented_commands("Add a cluster");
    world.delegate(&world.run(add));
    world.check_answers(3);
    assert_eq!(berlin.kubectl(&list_pods), pods, "no pod was replaced");

    upgrade_to_a_wrong_image(&world);
    lose_a_balancer_while_tokyo_is_off(&world);
    remove_tokyo(&world, &original_corefile);
    update_the_survivor(&world);
    world.stop();
}

/// Acts as a colleague who has only the file.
fn make_mistakes(world: &World) {
    let [apply] = documented_commands("Change the configuration");
    world.assert_prints("signpost check; mv signpost-credentials ~/first; rm -r signpost-state", "is valid");
    for (edit, error) in [
        ("s/^health:/helth:/", "helth: unknown key"),
        ("s/^  image:/  imag:/", "'imag' not allowed"),
        ("s/^  forwardedZones: .fed./  forwardedZones: [/", "\"example.com\" is not in `zones`"),
    ] {
        world.assert_prints(&format!("sed -i '{edit}' signpost.yaml; {apply} || git checkout -q signpost.yaml"), error);
    }
    world.assert_prints("! signpost apply --context berlin=oregon", "this is the cluster oregon");
    world.assert_prints("! signpost apply --context berlin=tokyo", "the key of berlin is not in a Secret");
    world.assert_prints("! signpost apply --context tokyo", "add it with `signpost init --context tokyo=tokyo`");
    world.assert_prints("! signpost init", "run `signpost apply`");
    world.run("diff -r signpost-credentials/keys ~/first/keys");
}

fn change_the_file(world: &World) {
    let [apply] = documented_commands("Change the configuration");
    world.run(&format!(
        "echo '10.9.0.0/16 us-west1' >offices.txt; sed -i 's/^location:/&\\n  places: [{{file: offices.txt}}]/' signpost.yaml
         signpost keys rollover --zone fed.example.com --directory signpost-credentials/keys; {apply}"
    ));
    world.wait_for_answer(&world.nodes[0], "10.9.0.0/24", &world.nodes[1]);
    let dig = world.name_server(&world.nodes[0]);
    wait_for("the second key", DEADLINE, || check_equal(dig.query("fed.example.com", "DNSKEY")?.answer.len(), 2));
    let outdated = "cp ~/first/keys/* signpost-credentials/keys; signpost apply || rm -r signpost-credentials/keys";
    world.assert_prints(outdated, "has neither the keys in berlin");
}

/// Checks that a wrong image reaches only one cluster, however often the operator tries.
fn upgrade_to_a_wrong_image(world: &World) {
    let start = Instant::now();
    let edit = "cp signpost.yaml ~/good.yaml; sed -i '/^  image:/s/0.1.0/0.0.0/' signpost.yaml";
    let first = world.run(&format!("{edit}; ! signpost apply --skip berlin"));
    assert!(first.contains("oregon: the pod signpost-") && first.contains("cannot pull its image"), "{first}");
    assert!(start.elapsed() < DEADLINE, "the command has waited for Helm's timeout");
    world.assert_prints("helm --kube-context oregon --namespace signpost status signpost", "STATUS: failed");

    // With this policy, the new pod fails at once.
    let second = world.run("sed -i 's/^  image: {/&pullPolicy: Never, /' signpost.yaml; ! signpost apply");
    assert!(second.contains("ErrImageNeverPull") && second.contains("--skip oregon"), "{second}");
    for output in [first, second] {
        assert!(!output.contains("berlin: applying") && !output.contains("tokyo: applying"), "{output}");
    }

    // The failed pod still exists when this run starts.
    let repair = "cp ~/good.yaml signpost.yaml; signpost apply --skip berlin --skip tokyo";
    world.assert_prints(repair, r#"~ chart.image.tag: "0.0.0" -> "0.1.0""#);
}

/// Checks that berlin yields to oregon, although oregon's vote alone cannot remove berlin's dead load balancer.
fn lose_a_balancer_while_tokyo_is_off(world: &World) {
    let [berlin, oregon, tokyo] = &world.nodes[..] else { panic!("the world has three clusters") };
    let paris = CLIENT_NETWORKS[0].0;
    tokyo.cut_off();
    berlin.break_balancer(80);
    for server in [berlin, oregon] {
        world.wait_for_answer(server, paris, oregon);
    }
    world.wait_for_lost_balancer(berlin);

    berlin.repair_balancer(80);
    for server in [berlin, oregon] {
        world.wait_for_answer(server, paris, berlin);
    }
    tokyo.reconnect();
}

fn remove_tokyo(world: &World, original_corefile: &str) {
    let [first, uninstall, second] = documented_commands("Remove a cluster");
    // The program gets no confirmation here.
    let outdated = format!("git show :signpost.yaml >old.yaml; ! '{}' apply --config old.yaml", program());
    world.assert_prints(&outdated, "STOP SERVING tokyo");
    let tokyo = &world.nodes[2];
    drop_comments_like_cluster_api(tokyo);
    world.assert_prints(first, uninstall);
    for node in &world.nodes {
        let dig = world.name_server(node);
        wait_for("two name servers", DEADLINE, || check_equal(dig.query("fed.example.com", "NS")?.answer.len(), 2));
    }
    tokyo.kubectl(&["-n", "signpost", "get", "secret/signpost-peer"]);
    assert_eq!(corefile(tokyo), original_corefile);
    world.run(&format!("{uninstall}; {second}; {second}; ! grep tokyo signpost.yaml"));
    assert_eq!(tokyo.kubectl(&["-n", "signpost", "get", "secrets", "-o", "name"]), "");
}

fn drop_comments_like_cluster_api(node: &Node) {
    let text: String = corefile(node).split_inclusive('\n').filter(|line| !line.starts_with('#')).collect();
    assert!(text.contains("fed.example.com:53 {") && !text.contains("signpost init"), "{text}");
    let patch = json!({"data": {"Corefile": text}});
    node.kubectl(&["-n", "kube-system", "patch", "configmap/coredns", "-p", &patch.to_string()]);
}

/// Checks that a dead API server does not keep a change from the other cluster.
fn update_the_survivor(world: &World) {
    // The load balancers of berlin keep working, so only the new weight can move its clients.
    world.nodes[0].run("iptables --insert INPUT -p tcp --dport 6443 -j REJECT --reject-with tcp-reset");
    let advice = world.run("! signpost drain berlin");
    assert!(
        advice.contains("`weight: 0` to the entry `name: berlin`") && advice.contains("run `signpost apply`"),
        "{advice}"
    );
    let edit = "sed -i 's/^    region: europe.*/&\\n    weight: 0/' signpost.yaml; ! signpost apply";
    world.assert_prints(edit, "berlin is not updated");
    let oregon = &world.nodes[1];
    world.wait_for_answer(oregon, CLIENT_NETWORKS[0].0, oregon);
}
