//! Users of the application: loops of real HTTP requests, each with its own lookup of the name.

use std::fs;
use std::time::Duration;

use signpost_testkit::nodes::Node;
use signpost_testkit::process::Process;
use signpost_testkit::validators::Validators;

use super::{CART, run_in_pod};

/// The wget of busybox tries only the first address and repeats nothing, so it hides no failure. Its error has "Connecting to"
/// if the lookup has succeeded.
const WGET: &str = "wget -Y off -O -";
/// curl 7.88 tries the next address after half of this time limit, and needs a further second to notice that connection.
const CURL: &str = "curl --silent --show-error --fail --connect-timeout 4";

/// Client that sends five requests per second, until its pod or its process ends.
pub enum Client<'w> {
    /// Client in a pod, which asks its cluster's CoreDNS.
    Pod(&'w Node),
    /// Client with the network and the resolver of a pod. It tries the next address of an answer if one fails.
    Curl(&'w Node),
    /// Client on the Internet, which asks a validating resolver.
    Internet(Process),
}

/// Finished request.
#[derive(Debug)]
pub struct Request {
    /// Value of [`uptime`] before the lookup.
    pub start: Duration,
    pub duration: Duration,
    /// Name of the cluster that has responded, or the error message.
    pub result: Result<String, String>,
}

/// Returns the time since the start of the machine. The test and all clients can read this clock.
pub fn uptime() -> Duration {
    let text = fs::read_to_string("/proc/uptime").expect("Linux has this file");
    parse_seconds(text.split(' ').next().unwrap_or_default())
}

impl<'w> Client<'w> {
    pub fn start_in_pod(node: &'w Node) -> Client<'w> {
        run_in_pod(node, &format!("({}) </dev/null >/requests.log 2>&1 &", script(WGET))).expect("the pod runs");
        Client::Pod(node)
    }

    /// Starts the node's curl in the network namespace of the pod `client`.
    pub fn start_curl(node: &'w Node) -> Client<'w> {
        fs::write(node.disk().join("lib/curl.sh"), script(CURL)).expect("the node's disk is writable");
        node.run(
            "cd /var/lib; echo 'nameserver 10.96.0.10' >curl.resolv.conf
             pod=$(pgrep --oldest --full '^/busybox sh -c sleep inf')
             nsenter --target $pod --net unshare --mount sh -c \
                 'mount --bind curl.resolv.conf /etc/resolv.conf; exec busybox sh curl.sh' </dev/null >curl.log 2>&1 &",
        );
        Client::Curl(node)
    }

    pub fn start_on_internet(internet: &Validators) -> Client<'w> {
        internet.sandbox.write("client.sh", &script(WGET));
        Client::Internet(internet.sandbox.spawn("client", "busybox sh client.sh"))
    }

    pub fn name(&self) -> String {
        match self {
            Client::Pod(node) => format!("the pod in {}", node.name),
            Client::Curl(node) => format!("curl in {}", node.name),
            Client::Internet(_) => "the client on the Internet".to_owned(),
        }
    }

    /// Returns all finished requests in the order of their ends.
    pub fn requests(&self) -> Vec<Request> {
        let log = match self {
            Client::Pod(node) => run_in_pod(node, "cat /requests.log").expect("the pod runs"),
            Client::Curl(node) => fs::read_to_string(node.disk().join("lib/curl.log")).unwrap_or_default(),
            Client::Internet(process) => fs::read_to_string(process.log_file()).expect("the log is readable"),
        };
        // The last line can be incomplete.
        log.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')).map(parse_request).collect()
    }
}

impl Drop for Client<'_> {
    fn drop(&mut self) {
        if let Client::Curl(node) = self {
            let _ = node.try_run("pkill --full '^busybox sh curl.sh'");
        }
    }
}

impl Request {
    pub fn is_served_by(&self, cluster: &str) -> bool {
        self.result.as_deref() == Ok(cluster)
    }
}

/// Returns a script for busybox that sends requests with `program`. A request that hangs does not delay the next ones.
fn script(program: &str) -> String {
    format!(
        "request() {{
            read -r start _ </proc/uptime
            messages=messages.$start
            page=$({{ timeout 5 {program} http://{CART}; }} 2>$messages) && result=served || result=failed
            read -r end _ </proc/uptime
            [ $result = served ] || page=$(cat $messages)
            echo $start $end $result $page
        }}
        for _ in $(seq 10000); do request & sleep 0.2; done"
    )
}

fn parse_request(line: &str) -> Request {
    let mut fields = line.splitn(4, ' ');
    let start = parse_seconds(fields.next().unwrap_or_default());
    let end = parse_seconds(fields.next().unwrap_or_default());
    let is_served = fields.next() == Some("served");
    let text = fields.next().unwrap_or_default().to_owned();
    Request { start, duration: end - start, result: if is_served { Ok(text) } else { Err(text) } }
}

fn parse_seconds(text: &str) -> Duration {
    Duration::from_secs_f64(text.parse().unwrap_or_else(|_| panic!("{text:?} is not a number of seconds")))
}
