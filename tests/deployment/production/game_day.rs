//! Game day: the operator installs Signpost in two clusters, and users send requests during failures and maintenance.

use std::thread;
use std::time::Duration;

use signpost_testkit::image::Image;
use signpost_testkit::nodes::Node;
use signpost_testkit::validators::ROOT;
use signpost_testkit::{check_equal, wait_for};

use self::Expect::{Failover, NoFailure, Yield};
use super::clients::{Client, Request, uptime};
use super::{CART, DEADLINE, IMAGE, World, add_ingress, cart_address, documented_commands, pods, wait_for_forwarding};

/// TTL of the application's name. With the shortest one, caches hide the fewest wrong answers and lost queries.
pub const TTL: Duration = Duration::from_secs(5);
/// Longest time until Signpost's answers reflect a failure (docs/voting.md).
const DETECTION: Duration = Duration::from_secs(4);
/// Longest time until a cluster yields because nobody reaches its load balancer (docs/voting.md).
const YIELDING: Duration = Duration::from_secs(7);
/// Time for which a cache can exceed the TTL, because it counts whole seconds.
const TTL_ROUNDING: Duration = Duration::from_secs(1);
/// Time for which all requests must reach the expected cluster before the next event. It is longer than the TTL
/// and than the timeout of a request.
const STEADY: Duration = Duration::from_secs(8);
/// Time for which a cluster has no pod of Signpost.
const WITHOUT_PODS: Duration = Duration::from_secs(60);
/// Duration above which a request is listed in the message of a failure.
const SLOW: Duration = Duration::from_millis(500);

/// Expectations for the clients of [`Users`] while both clusters serve.
const AT_HOME: [Expect; 3] = [NoFailure("berlin"), NoFailure("oregon"), NoFailure("oregon")];

/// Outcome that a client expects from an event.
#[derive(Clone, Copy)]
enum Expect {
    /// No request fails, and the requests end up in this cluster.
    NoFailure(&'static str),
    /// Requests may fail for the detection time plus the TTL. This cluster serves all later ones.
    Failover(&'static str),
    /// Like `Failover`, but one of the name servers needs the time [`YIELDING`].
    Yield(&'static str),
}

/// Pod in berlin, pod in oregon, and client on the Internet near oregon.
struct Users<'w> {
    clients: [Client<'w>; 3],
    /// Number of requests of each client that belong to earlier events.
    checked: [usize; 3],
}

#[test]
fn requests_fail_only_until_a_failure_is_detected_and_the_ttl_ends() {
    let world = World::start(2);
    install_and_delegate(&world);
    let berlin = &world.nodes[0];
    let oregon = &world.nodes[1];
    let clients =
        [Client::start_in_pod(berlin), Client::start_in_pod(oregon), Client::start_on_internet(&world.internet)];
    let mut users = Users { clients, checked: [0; 3] };
    users.observe("normal operation", AT_HOME);

    let curl = Client::start_curl(oregon);
    wait_for("a request of curl", DEADLINE, || {
        check_equal(curl.requests().iter().any(|r| r.is_served_by("oregon")), true)
    });
    let killed_pod = application_address(oregon);
    kill_application(oregon);
    let killed = uptime();
    users.observe("the pods in oregon die", [NoFailure("berlin"), Failover("berlin"), Failover("berlin")]);
    check_next_address(curl, killed);
    forget_connections(oregon, &killed_pod);
    oregon.kubectl(&["-n", "shop", "scale", "deployment/cart", "--replicas=1"]);
    users.observe("the pods return", AT_HOME);

    oregon.break_balancer(80);
    let event = "the load balancer in oregon dies";
    let failed = users.observe(event, [NoFailure("berlin"), NoFailure("oregon"), Yield("berlin")]);
    assert!(failed > 0, "the load balancer still works");
    check_both_name_servers(&world, berlin);
    world.wait_for_lost_balancer(oregon);
    oregon.repair_balancer(80);
    users.observe("the load balancer returns", AT_HOME);

    oregon.cut_off();
    let failed = users.observe("oregon is cut off", [NoFailure("berlin"), NoFailure("oregon"), Failover("berlin")]);
    assert!(failed > 0, "the clients do not notice failures");
    pods::replace_during_outage(&world, berlin);
    users.observe("the pods in berlin are replaced", [NoFailure("berlin"), NoFailure("oregon"), NoFailure("berlin")]);
    oregon.reconnect();
    users.observe("oregon returns", AT_HOME);

    let [status, explain, drain, undrain, history] = documented_commands("Operate");
    world.assert_prints(drain, "using the pod");
    users.observe("oregon is drained", [NoFailure("berlin"); 3]);
    for command in [status, explain, undrain, history] {
        world.assert_prints(command, "using the pod");
    }
    users.observe("the drain ends", AT_HOME);

    upgrade(&world);
    users.observe("Signpost is upgraded", AT_HOME);

    pods::end_all(&world, berlin);
    thread::sleep(WITHOUT_PODS - STEADY);
    // The resolver to which berlin's CoreDNS falls back is near oregon.
    users.observe("berlin has no pod of Signpost", [NoFailure("oregon"); 3]);
    pods::scale(berlin, 2);
    users.observe("the pods of Signpost return", AT_HOME);
    wait_for_forwarding(berlin);
}

fn install_and_delegate(world: &World) {
    let records = world.install();
    let findings = "signpost diagnose | grep parent";
    world.wait_for_output(findings, "does not delegate to ns-berlin.fed.example.com.:");
    world.delegate(&records.replace("104.16.2.53", "104.16.1.53"));
    world.wait_for_output(findings, "does not delegate to ns-oregon.fed.example.com. at 104.16.2.53");
    world.delegate(&records);
    world.check_answers(2);
    let [_build, _push, _init, diagnose] = documented_commands("Install");
    world.wait_for_output(diagnose, &format!("{ROOT} delegates to all name servers"));

    // The parent zone has the page's record for this name, and the route needs no other change.
    add_ingress(&world.nodes[1], "blog");
    world.wait_for_validated("blog.example.com", &world.nodes[1]);
}

/// Checks that each name server sends the client on the Internet to `expected`. Its resolver may have asked only one of them.
fn check_both_name_servers(world: &World, expected: &Node) {
    for server in &world.nodes {
        let addresses = world.name_server(server).addresses(CART, "A");
        assert_eq!(addresses, Ok(vec![cart_address(expected).into()]), "name server in {}", server.name);
    }
}

/// Returns the address of the application's only pod.
fn application_address(node: &Node) -> String {
    let slices = "kubernetes.io/service-name=cart";
    let address = "jsonpath={.items[0].endpoints[0].addresses[0]}";
    node.kubectl(&["-n", "shop", "get", "endpointslices", "--selector", slices, "-o", address])
}

/// Kills the web server without warning, and keeps Kubernetes from replacing it.
fn kill_application(node: &Node) {
    node.run("pkill -KILL -f '^/busybox httpd'; kubectl -n shop scale deployment/cart --replicas=0");
}

/// Checks that `curl` has lost no request since the local pods were `killed`, because the answers for pods also have the
/// other cluster (`internalMode: ordered`).
fn check_next_address(curl: Client<'_>, killed: Duration) {
    let requests = Vec::from_iter(curl.requests().into_iter().filter(|request| request.start > killed));
    println!("the pods in oregon die: {}: {} requests", curl.name(), requests.len());
    // The kubelet can restart the killed container before its pod is deleted, so oregon may serve a few more.
    assert!(requests.iter().all(|request| request.result.is_ok()), "{requests:#?}");
    assert!(requests.last().is_some_and(|request| request.is_served_by("berlin")), "{requests:#?}");
}

/// Deletes the conntrack entries of the connections to a killed pod. For two minutes, each unanswered one would send a new
/// connection with the same source port to that pod, whatever Signpost has answered.
fn forget_connections(node: &Node, pod_address: &str) {
    // Closed connections have entries too, so conntrack finds some and succeeds.
    node.run(&format!("conntrack --delete --proto tcp --reply-src {pod_address}"));
}

/// Installs the same program under another tag, and waits until all old pods have ended.
fn upgrade(world: &World) {
    let image = Image::signpost(&IMAGE.replace("0.1.0", "0.1.1"));
    for node in &world.nodes {
        node.import(&image);
    }
    let [apply] = documented_commands("Change the configuration");
    world.run(&format!("sed -i '/^  image:/s/0.1.0/0.1.1/' signpost.yaml; {apply}"));
    for node in &world.nodes {
        wait_for(&format!("only new pods in {}", node.name), DEADLINE, || {
            let images =
                node.try_kubectl(&["-n", "signpost", "get", "pods", "-o", "jsonpath={.items[*].spec..image}"])?;
            check_equal(images, format!("{0} {0}", image.name))
        });
    }
}

impl Users<'_> {
    /// Waits until the clients are steady after an event that has just happened. Checks all requests since the previous
    /// event, and returns the number of failed ones.
    fn observe(&mut self, event: &str, expectations: [Expect; 3]) -> usize {
        let event_time = uptime();
        let mut all_failed = 0;
        for (index, expected) in expectations.into_iter().enumerate() {
            let client = &self.clients[index];
            let context = format!("{event}: {}", client.name());
            let requests = wait_for(&context, DEADLINE, || {
                let mut requests = client.requests().split_off(self.checked[index]);
                requests.sort_by_key(|request| request.start);
                check_steady(&requests, expected.cluster(), event_time).map(|()| requests)
            });
            self.checked[index] += requests.len();

            let failed: Vec<&Request> = requests.iter().filter(|request| request.result.is_err()).collect();
            let last = failed.last().map(|request| request.start.saturating_sub(event_time));
            println!(
                "{context}: {} of {} requests failed; start of the last one: {last:?}",
                failed.len(),
                requests.len()
            );
            let violations: Vec<&Request> =
                requests.iter().filter(|request| !expected.allows(request, event_time)).collect();
            // Slow neighbours tell a stalled server from a single lost packet.
            let slow: Vec<&Request> = requests.iter().filter(|request| request.duration > SLOW).collect();
            assert!(violations.is_empty(), "{context}, at {event_time:?}: {violations:#?}\nslow requests: {slow:#?}");
            all_failed += failed.len();
        }
        all_failed
    }
}

impl Expect {
    fn cluster(self) -> &'static str {
        match self {
            NoFailure(cluster) | Failover(cluster) | Yield(cluster) => cluster,
        }
    }

    fn allows(self, request: &Request, event_time: Duration) -> bool {
        let detection = match self {
            NoFailure(_) => return request.result.is_ok(),
            Failover(_) => DETECTION,
            Yield(_) => YIELDING,
        };
        request.start < event_time + detection + TTL + TTL_ROUNDING || request.is_served_by(self.cluster())
    }
}

/// Succeeds if `cluster` has served the last requests for the time [`STEADY`], all of them after the event.
fn check_steady(requests: &[Request], cluster: &str, event_time: Duration) -> Result<(), String> {
    let last = requests.last().ok_or("no request has finished")?;
    let series =
        requests.iter().rev().take_while(|request| request.start > event_time && request.is_served_by(cluster));
    match series.last() {
        Some(first) if last.start - first.start >= STEADY => Ok(()),
        _ => Err(format!("expected {cluster}; the last request is {last:?}")),
    }
}
