//! Directives in ConfigMaps, written by the commands of Signpost.

use std::time::Duration;

use signpost_testkit::cluster::{Cluster, User};
use signpost_testkit::dig::Dig;
use signpost_testkit::signpost::{Setup, Signpost, ZONE};
use signpost_testkit::wait_for;

use super::{DEADLINE, INGRESS, check_answer, direct, federation, publish, wait_for_answer};

/// Deadline for a directive to take effect at all instances. The actual times are printed.
const DIRECTIVE_DEADLINE: Duration = Duration::from_secs(20);

#[test]
fn directives_apply_at_all_instances() {
    let clusters = federation();
    for (cluster, ingress) in clusters.iter().zip(INGRESS) {
        publish(cluster, "steered", "cart", ingress);
    }
    let setup =
        || Setup { sections: "directives: true\n".to_owned(), ..Setup::new(clusters.iter().map(direct).collect()) };
    let mut instances = [Signpost::start(&setup()), Signpost::start(&setup()), Signpost::start(&setup())];
    let name = format!("cart.steered.{ZONE}");
    let expect_everywhere = |instances: &[Signpost], what: &str, expected: &[&str]| {
        let begun = std::time::Instant::now();
        for instance in instances {
            wait_for_answer(&Dig::at(instance.ports.external), &name, expected, DIRECTIVE_DEADLINE);
        }
        println!("{what}: after {:?} at all instances", begun.elapsed());
    };
    expect_everywhere(&instances, "without directives", &INGRESS);
    clusters.iter().for_each(bind_operator_roles);
    let run = |instances: &[Signpost], words: &[&str]| {
        let number =
            words[1].strip_prefix("cluster-").and_then(|rest| rest[..1].parse::<usize>().ok()).expect("a cluster");
        let kubeconfig = clusters[number - 1].kubeconfig_for(User::Unprivileged).display().to_string();
        let words = [words, &["--kubeconfig", &kubeconfig]].concat();
        instances[0].run_command(&words).unwrap_or_else(|error| panic!("{words:?}: {error}"))
    };
    let output = run(&instances, &["drain", "cluster-2/steered/cart", "--until", "1h", "--reason", "a new rack"]);
    assert!(output.contains("drain from 2") && output.contains("signpost undrain cluster-2/steered/cart"), "{output}");
    expect_everywhere(&instances, "drained", &[INGRESS[0], INGRESS[2]]);
    // Directives survive the restart of an instance.
    let old = std::mem::replace(&mut instances[1], Signpost::start(&setup()));
    old.stop();
    expect_everywhere(&instances, "after a restart", &[INGRESS[0], INGRESS[2]]);
    run(&instances, &["force-up", "cluster-2/steered/cart"]);
    expect_everywhere(&instances, "forced up instead", &INGRESS);
    run(&instances, &["drain", "cluster-1"]);
    expect_everywhere(&instances, "a whole cluster drained", &INGRESS[1..]);
    // A directive ends with its ConfigMap.
    clusters[0].kubectl(&["-n", "signpost", "delete", "configmap", "directive"]);
    // The operator may not read ConfigMaps, so the kind of the directive comes from the server.
    let operator = clusters[1].kubeconfig_for(User::Unprivileged).display().to_string();
    let refused = instances[0].run_command(&["undrain", "cluster-2/steered/cart", "--kubeconfig", &operator]);
    assert!(refused.as_ref().is_err_and(|error| error.contains("use `signpost force-up --undo`")), "{refused:?}");
    run(&instances, &["force-up", "cluster-2/steered/cart", "--undo"]);
    expect_everywhere(&instances, "without directives again", &INGRESS);
    // A directive ends at its time.
    run(&instances, &["drain", "cluster-3", "--until", "8s"]);
    expect_everywhere(&instances, "drained for 8 s", &INGRESS[..2]);
    expect_everywhere(&instances, "after its end", &INGRESS);
    // With a duration, the drain shifts the answers gradually.
    let begun = std::time::Instant::now();
    run(&instances, &["drain", "cluster-3/steered/cart", "--over", "10s"]);
    // Single answers omit the cluster long before the end.
    let dig = Dig::at(instances[0].ports.external);
    wait_for("the end of the shift", DEADLINE, || (0..100).try_for_each(|_| check_answer(&dig, &name, &INGRESS[..2])));
    assert!(begun.elapsed() > Duration::from_secs(9), "the shift was too fast: {:?}", begun.elapsed());
    expect_everywhere(&instances, "shifted", &INGRESS[..2]);
    run(&instances, &["undrain", "cluster-3/steered/cart"]);
    expect_everywhere(&instances, "without directives again", &INGRESS);
    check_refused_commands(&clusters, &instances[0]);
    // A misspelt directive is reported and has no effect.
    apply_misspelt_directive(&clusters[0], &instances[0]);
    expect_everywhere(&instances, "despite the misspelt directive", &INGRESS);
    clusters[0].kubectl(&["-n", "signpost", "delete", "configmap", "directive"]);
}

/// Gives the unprivileged user the operator's roles from config/rbac/rbac.yaml, and no others.
fn bind_operator_roles(cluster: &Cluster) {
    let user = "--user=unprivileged";
    cluster.apply(include_str!("../../../config/rbac/rbac.yaml"));
    cluster.kubectl(&["-n", "signpost", "create", "rolebinding", "operators", "--role=signpost-operator", user]);
    cluster.kubectl(&["create", "clusterrolebinding", "operators", "--clusterrole=signpost-operator", user]);
}

/// Checks the errors for a missing directive and for missing permissions. Removes the role of the operator.
fn check_refused_commands(clusters: &[Cluster], signpost: &Signpost) {
    let stranger = clusters[0].kubeconfig_for(User::Unprivileged).display().to_string();
    let refused =
        signpost.run_command(&["undrain", "cluster-1", "--kubeconfig", &stranger]).expect_err("no directive is left");
    assert!(refused.contains("no directive to delete"), "{refused}");
    for cluster in clusters.iter() {
        cluster.kubectl(&["-n", "signpost", "delete", "rolebinding", "operators"]);
        cluster.kubectl(&["delete", "clusterrolebinding", "operators"]);
    }
    // The credentials in the configuration only permit reading.
    let refused = signpost.run_command(&["drain", "cluster-1"]).expect_err("the role is missing");
    assert!(refused.contains("403") && refused.contains("signpost-operator"), "{refused}");
}

/// Creates an invalid directive and waits for the warning about it.
fn apply_misspelt_directive(cluster: &Cluster, signpost: &Signpost) {
    let misspelt = "apiVersion: v1
kind: ConfigMap
metadata: {name: directive, namespace: signpost, labels: {signpost.dev/directive: ''}}
data: {action: drian}
";
    cluster.apply(misspelt);
    wait_for("a warning", DEADLINE, || match signpost.log() {
        log if log.contains(r#"data.action: \"drian\" is not drain, undrain or force-up"#) => Ok(()),
        log => Err(log),
    });
}
