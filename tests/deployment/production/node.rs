//! Kubelet, kube-proxy and cloud of one cluster. The test clusters store the chart's objects, but run no containers.

use std::collections::BTreeSet;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::unix::fs::chown;
use std::path::Path;
use std::time::Duration;
use std::{fs, io, thread};

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};
use signpost_testkit::cluster::{Cluster, User};
use signpost_testkit::gateway::set_status;
use signpost_testkit::namespace::NetworkNamespace;
use signpost_testkit::process::Process;
use signpost_testkit::sandbox::{RESOLVER, Sandbox};
use signpost_testkit::signpost::program;

use crate::chart::decoded;

/// Script that runs its arguments in the directory `root`, which gets the program and its libraries.
const CONTAINER: &str = r#"cd "$(dirname "$0")/root"
for name in usr lib lib64 proc dev; do if [ -d /$name ]; then mkdir -p $name; mount --rbind /$name $name; fi; done
touch signpost
mount --bind "$1" signpost
shift
exec chroot . "$@""#;

const ACCOUNT: &str = "root/var/run/secrets/kubernetes.io/serviceaccount";

/// One process stands for all replicas. It has their arguments, variables, volumes, user and service account, and reaches
/// only its own API server.
pub struct Node {
    pub process: Option<Process>,
    /// Words that run `/signpost` in the container.
    pub command: Vec<String>,
    pub sandbox: Sandbox,
    pub cluster: Cluster,
    /// Third octet of the cluster's addresses.
    pub number: u8,
    /// Addresses of Services that lead to the process.
    routed: BTreeSet<String>,
}

impl Node {
    pub fn new(cluster: Cluster, number: u8, internet: &NetworkNamespace) -> Node {
        let sandbox = Sandbox::with_namespace(internet.create_peer(number));
        Relay::bind(&sandbox.namespace, "127.0.0.1:6443").start(cluster.address);
        // The resolver and the root server have loopback addresses.
        for server in [RESOLVER, "127.0.9.1"].map(|address| format!("{address}:53")) {
            let relay = Relay::bind(&sandbox.namespace, &server);
            internet.enter(|| relay.start(server.parse().expect("an address")));
        }
        Node { process: None, command: Vec::new(), sandbox, cluster, number, routed: BTreeSet::new() }
    }

    /// Acts once on the objects in the namespace signpost.
    pub fn sync(&mut self, internet: &NetworkNamespace) {
        let list = self.cluster.kubectl(&[
            "-n",
            "signpost",
            "get",
            "services,pods,secrets",
            "-l",
            "owner!=helm",
            "-o",
            "json",
        ]);
        let list: Value = serde_json::from_str(&list).expect("JSON");
        let of_kind = |kind: &str| Vec::from_iter(items(&list["items"]).filter(|object| object["kind"] == kind));
        let (services, mut pods) = (of_kind("Service"), of_kind("Pod"));
        pods.retain(|pod| pod["metadata"]["ownerReferences"].is_array());
        for service in &services {
            if service["spec"]["type"] == "LoadBalancer" && service["status"]["loadBalancer"]["ingress"].is_null() {
                let port = service["spec"]["ports"][0]["port"].as_u64().expect("a port");
                self.cluster.set_ingress(
                    "signpost",
                    name(service),
                    &[&format!("104.16.{}.{}", self.number, port % 100)],
                );
            }
        }
        let Some(pod) = pods.first() else { return self.process = None };
        if self.write_volumes(&pod["spec"], &of_kind("Secret")).is_none() {
            return;
        }
        services.iter().for_each(|service| self.route(service, pod, internet));
        match &self.process {
            None => self.start(pod),
            Some(process) => process.check_running().unwrap_or_else(|ended| panic!("{ended}")),
        }
        let probe = &pod["spec"]["containers"][0]["readinessProbe"]["httpGet"];
        let url = format!("{}{}", self.target(pod, &probe["port"]), text(&probe["path"]));
        for pod in pods.iter().filter(|pod| pod["status"]["conditions"].is_null()) {
            if self.sandbox.shell(&format!("curl --silent --fail --noproxy '*' {url}")).is_ok() {
                let ready = json!({"conditions": [{"type": "Ready", "status": "True"}]});
                set_status(&self.cluster, "signpost", &format!("pod/{}", name(pod)), &ready);
            }
        }
    }

    /// Returns the address of a named port of the container.
    fn target(&self, pod: &Value, port: &Value) -> SocketAddr {
        let found = items(&pod["spec"]["containers"][0]["ports"]).find(|own| own["name"] == *port);
        format!("10.0.{}.2:{}", self.number, found.expect("the port exists")["containerPort"])
            .parse()
            .expect("an address")
    }

    fn route(&mut self, service: &Value, pod: &Value, internet: &NetworkNamespace) {
        let port = &service["spec"]["ports"][0];
        let addresses = [&service["spec"]["clusterIP"], &service["status"]["loadBalancer"]["ingress"][0]["ip"]];
        for address in addresses.into_iter().filter_map(Value::as_str).filter(|address| *address != "None") {
            if self.routed.insert(address.to_owned()) {
                internet.run(&format!("ip address add {address}/32 dev lo"));
                let (relay, target) = (
                    Relay::bind(internet, &format!("{address}:{}", port["port"])),
                    self.target(pod, &port["targetPort"]),
                );
                internet.enter(|| relay.start(target));
            }
        }
    }

    /// Writes the changed files of all volumes. Returns `None` if a required Secret is missing.
    fn write_volumes(&self, spec: &Value, secrets: &[&Value]) -> Option<()> {
        for mount in items(&spec["containers"][0]["volumeMounts"]) {
            let directory = self.sandbox.path(&format!("root{}", text(&mount["mountPath"])));
            fs::create_dir_all(&directory).expect("a writable directory");
            let volume = &items(&spec["volumes"]).find(|volume| volume["name"] == mount["name"])?["secret"];
            match secrets.iter().find(|secret| volume["secretName"] == name(secret)) {
                Some(secret) => {
                    secret["data"]
                        .as_object()?
                        .keys()
                        .for_each(|file| update(&directory.join(file), &decoded(secret, file)));
                }
                None if volume.is_null() => {
                    let user = spec["securityContext"]["runAsUser"].as_u64().map(|user| user as u32);
                    chown(&directory, user, None).expect("the test runs as root");
                }
                None if volume["optional"] == true => {}
                None => return None,
            }
        }
        Some(())
    }

    fn start(&mut self, pod: &Value) {
        let (spec, container) = (&pod["spec"], &pod["spec"]["containers"][0]);
        let token = self.cluster.kubectl(&["-n", "signpost", "create", "token", text(&spec["serviceAccountName"])]);
        let kubeconfig: Value = serde_json::from_str(&self.cluster.kubeconfig_text(User::Unprivileged)).expect("JSON");
        let authority =
            BASE64_STANDARD.decode(text(&kubeconfig["clusters"][0]["cluster"]["certificate-authority-data"]));
        let authority = String::from_utf8(authority.expect("Base64")).expect("PEM");
        fs::create_dir_all(self.sandbox.path(ACCOUNT)).expect("a writable directory");
        for (file, content) in [("token", token.trim()), ("ca.crt", &authority), ("namespace", "signpost")] {
            self.sandbox.write(&format!("{ACCOUNT}/{file}"), content);
        }
        self.sandbox.write("root/etc/resolv.conf", &format!("nameserver {RESOLVER}\n"));
        self.sandbox.write("container.sh", CONTAINER);
        let variable = |entry: &Value| {
            let field = entry["valueFrom"]["fieldRef"]["fieldPath"].as_str();
            let value = field.and_then(|field| pod.pointer(&format!("/{}", field.replace('.', "/"))));
            format!("{}={} ", text(&entry["name"]), text(value.unwrap_or(&entry["value"])))
        };
        let (variables, user) =
            (items(&container["env"]).map(variable).collect::<String>(), &spec["securityContext"]["runAsUser"]);
        let command = format!(
            "unshare --mount sh -e {} {} /usr/bin/setpriv --reuid={user} --regid={user} --clear-groups --pdeathsig keep \
             /usr/bin/env -i KUBERNETES_SERVICE_HOST=127.0.0.1 KUBERNETES_SERVICE_PORT=6443 {variables}/signpost",
            self.sandbox.path("container.sh").display(),
            program()
        );
        let arguments = Vec::from_iter(items(&container["args"]).map(text)).join(" ");
        self.process = Some(self.sandbox.spawn("signpost", &format!("{command} {arguments}")));
        self.command =
            self.sandbox.namespace.command_prefix().into_iter().chain(command.split(' ').map(Into::into)).collect();
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Some(process) = self.process.as_ref().filter(|_| thread::panicking()) {
            eprintln!("end of the log in {}:\n{}", self.cluster.name, process.log());
        }
    }
}

/// Address that leads to another one, for UDP and TCP.
struct Relay(UdpSocket, TcpListener);

impl Relay {
    fn bind(namespace: &NetworkNamespace, address: &str) -> Relay {
        namespace.enter(|| Relay(UdpSocket::bind(address).expect(address), TcpListener::bind(address).expect(address)))
    }

    /// Connects from the network namespace of the calling thread. The threads end with the test process.
    fn start(self, target: SocketAddr) {
        let Relay(udp, tcp) = self;
        let exchange = move || {
            let mut buffer = [0; 4096];
            let (length, client) = udp.recv_from(&mut buffer)?;
            let (front, back) = (udp.try_clone()?, UdpSocket::bind("0.0.0.0:0")?);
            back.set_read_timeout(Some(Duration::from_secs(10)))?;
            back.send_to(&buffer[..length], target)?;
            io::Result::Ok(thread::spawn(move || {
                back.recv(&mut buffer).and_then(|length| front.send_to(&buffer[..length], client))
            }))
        };
        thread::spawn(move || while exchange().is_ok() {});
        let join = move |client: TcpStream| {
            let server = TcpStream::connect(target)?;
            for (mut from, mut to) in [(client.try_clone()?, server.try_clone()?), (server, client)] {
                thread::spawn(move || (io::copy(&mut from, &mut to), to.shutdown(Shutdown::Write)));
            }
            io::Result::Ok(())
        };
        thread::spawn(move || tcp.incoming().flatten().map(join).for_each(drop));
    }
}

/// Replaces a file at once, if its content differs.
fn update(file: &Path, content: &str) {
    if !fs::read_to_string(file).is_ok_and(|old| old == content) {
        let draft = file.with_file_name("..draft");
        fs::write(&draft, content).and_then(|()| fs::rename(&draft, file)).expect("a writable directory");
    }
}

fn name(object: &Value) -> &str {
    text(&object["metadata"]["name"])
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}
