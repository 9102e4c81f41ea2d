"""Clusters with a real API server, istiod, Istio's agent and Envoy.

`Cluster.reconcile` stands in for the kubelet, the EndpointSlice controller, kube-proxy and the load balancer.
Each pod is a network namespace. Envoy is the upstream build, so Istio's own filters are switched off.
"""

import http.client
import json
import os
import ssl
import subprocess
import sys
import time
from pathlib import Path

import yaml

HERE = Path(__file__).parent
OUT, TESTBED, ISTIO, WORK = (Path(os.environ[name]) for name in ("OUT", "TESTBED", "ISTIO", "WORK"))
ENVOY = next(OUT.glob("venv/lib/*/site-packages/envoy/_bin/envoy"))
# Address of the API servers and of Signpost, and the router of all pods.
NODE = "10.244.0.1"
# Group whose connections Istio's iptables rules do not redirect.
PROXY_GROUP = 1337
ANY_CERTIFICATE = ssl._create_unverified_context()
NEW_KEY = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"


class Cluster:
    """Cluster `number` has pods in 10.244.NUMBER.0/24 and load balancers in 104.16.NUMBER.0/24."""

    def __init__(self, name, number):
        self.name, self.number, self.port = name, number, 6440 + number
        self.directory = WORK / name
        self.pods, self.balancers, self.applied = {}, {}, {}
        self.istiod = None
        self.kubeconfig = self.directory / "kubeconfig"
        write(self.kubeconfig, json.dumps({
            "clusters": [{"name": name, "cluster": {
                "server": f"https://{NODE}:{self.port}", "certificate-authority": "apiserver.crt"}}],
            "users": [{"name": name, "user": {"token": "secret"}}],
            "contexts": [{"name": name, "context": {"cluster": name, "user": name}}],
            "current-context": name}))
        start(self.directory / "api.log", f"""{TESTBED}/kube-apiserver --etcd-servers=http://127.0.0.1:2379
            --etcd-prefix=/{name} --bind-address={NODE} --advertise-address={NODE} --secure-port={self.port}
            --cert-dir=. --token-auth-file=../tokens.csv --authorization-mode=RBAC
            --service-account-issuer=https://kubernetes.default.svc --service-account-key-file=../accounts.pem
            --service-account-signing-key-file=../accounts.pem --service-cluster-ip-range=10.{96 + number}.0.0/16""")
        wait_for("the API server", lambda: shell(f"curl --fail --insecure https://{NODE}:{self.port}/readyz"))
        start(self.directory / "controllers.log", f"""{TESTBED}/kube-controller-manager --kubeconfig=kubeconfig
            --controllers=serviceaccount,serviceaccount-token --leader-elect=false --secure-port=0
            --service-account-private-key-file=../accounts.pem --root-ca-file=apiserver.crt""")
        shell(f"""kubectl --kubeconfig {self.kubeconfig} create --validate=false \
                -f {TESTBED}/gateway-crds -f {ISTIO}/manifests/charts/base/files/crd-all.gen.yaml
            for table in nat raw; do
                iptables -t $table -N {name}
                for chain in OUTPUT PREROUTING; do iptables -t $table -A $chain -j {name}; done
            done""")

    def call(self, method, path, body=None, content_type="json"):
        connection = http.client.HTTPSConnection(NODE, self.port, context=ANY_CERTIFICATE)
        headers = {"Authorization": "Bearer secret", "Content-Type": f"application/{content_type}"}
        connection.request(method, path, body and json.dumps(body), headers)
        response = connection.getresponse()
        if response.status >= 300:
            raise OSError(f"{method} {path}: {response.read().decode()}")
        return json.load(response)

    def apply(self, item, subresource=""):
        path = path_of(item) + subresource
        if self.applied.get(path) != item:
            self.call("PATCH", f"{path}?fieldManager=test&force=true", item, "apply-patch+yaml")
            self.applied[path] = item

    def delete(self, item):
        self.call("DELETE", path_of(item))
        del self.applied[path_of(item)]

    def start_istiod(self, root):
        """Starts istiod with a certificate authority below the root certificate with the name `root`."""
        if not (WORK / f"{root}.crt").exists():
            shell(f"openssl req -x509 {NEW_KEY} -subj /O={root} -keyout {root}.key -out {root}.crt")
        shell(f"""mkdir -p {self.name}/etc/cacerts; cd {self.name}/etc/cacerts; cp {WORK}/{root}.crt root-cert.pem
            openssl req -x509 -newkey rsa:2048 -nodes -subj /O={self.name} -keyout ca-key.pem -out ca-cert.pem \
                -CA root-cert.pem -CAkey {WORK}/{root}.key
            cat ca-cert.pem root-cert.pem >cert-chain.pem""")
        self.apply(resource("v1", "Namespace", None, "istio-system"))
        chart = shell(f"""{TESTBED}/helm template {ISTIO}/manifests/charts/istio-control/istio-discovery \
            --namespace istio-system --set telemetry.enabled=false""")
        for item in yaml.safe_load_all(chart):
            if item and item["kind"] == "ConfigMap":
                self.apply(item)
        address = f"10.244.{self.number}.1"
        add_pod_network(address)
        self.istiod = start(
            self.directory / "istiod.log",
            f"ip netns exec {address} {OUT}/pilot-discovery discovery --kubeconfig=kubeconfig",
            POD_NAME="istiod", POD_NAMESPACE="istio-system", REVISION="default", PILOT_DEBOUNCE_AFTER="1s",
            PILOT_ENABLE_ALPN_FILTER="false", PILOT_ENABLE_METADATA_EXCHANGE="false",
            INJECTION_WEBHOOK_CONFIG_NAME="", VALIDATION_WEBHOOK_CONFIG_NAME="")
        wait_for("istiod", lambda: shell(f"curl --fail {address}:8080/ready"))

    def start_pod(self, namespace, name, labels, account="default", role="router"):
        """Starts a gateway, or with the role `sidecar` the proxy of an application. Returns the pod's address."""
        address = f"10.244.{self.number}.{len(self.pods) + 2}"
        self.pods[namespace, name] = address, labels
        add_pod_network(address)
        account_path = f"/api/v1/namespaces/{namespace}/serviceaccounts/{account}"
        wait_for(account_path, lambda: self.call("GET", account_path))
        spec = {"serviceAccountName": account, "containers": [{"name": "istio-proxy", "image": "none"}]}
        status = {"phase": "Running", "podIP": address, "podIPs": [{"ip": address}],
                  "conditions": [{"type": "Ready", "status": "True"}]}
        self.apply(resource("v1", "Pod", namespace, name, labels, spec=spec))
        self.apply(resource("v1", "Pod", namespace, name, status=status), "/status")
        token = self.call("POST", f"{account_path}/token", {"spec": {"audiences": ["istio-ca"]}})["status"]["token"]
        root = self.directory / f"{namespace}.{name}"
        write(root / "var/run/secrets/tokens/istio-token", token)
        write(root / "var/run/secrets/istio/root-cert.pem", (self.directory / "etc/cacerts/root-cert.pem").read_text())
        write(root / "etc/istio/pod/labels", "".join(f'{key}="{value}"\n' for key, value in labels.items()))
        agent = f"ip netns exec {address} setpriv --regid={PROXY_GROUP} --clear-groups {OUT}/pilot-agent"
        if role == "sidecar":
            shell(f"{agent} istio-iptables -u {PROXY_GROUP} -m REDIRECT -i '*' -b '*' -d 15090,15021,15020")
        config = {"discoveryAddress": f"10.244.{self.number}.1:15012", "binaryPath": str(ENVOY), "concurrency": 1,
                  "proxyBootstrapTemplatePath": f"{ISTIO}/tools/packaging/common/envoy_bootstrap.json"}
        start(root / "proxy.log", f"{agent} proxy {role} --domain {namespace}.svc.cluster.local",
              POD_NAME=name, POD_NAMESPACE=namespace, INSTANCE_IP=address, SERVICE_ACCOUNT=account,
              ISTIO_META_CLUSTER_ID="Kubernetes", ISTIOD_SAN="istiod.istio-system.svc", PROXY_CONFIG=json.dumps(config))
        return address

    def wait_for_proxies(self):
        for pod, (address, _) in self.pods.items():
            wait_for(pod, lambda: shell(f"curl --fail {address}:15021/healthz/ready"))

    def reconcile(self, faults):
        """Runs a gateway for each Deployment, and connects the Services. `faults` has those of each namespace."""
        for deployment in self.call("GET", "/apis/apps/v1/deployments")["items"]:
            pod = deployment["spec"]["template"]
            if key_of(deployment) not in self.pods:
                account = pod["spec"].get("serviceAccountName", "default")
                self.start_pod(*key_of(deployment), pod["metadata"]["labels"], account)
        rules = {"nat": "", "raw": ""}
        for service in self.call("GET", "/api/v1/services")["items"]:
            fault = faults.get(service["metadata"]["namespace"], {})
            pod, balancer = self.write_slice(service, fault), self.write_balancer(service, fault)
            for address in filter(None, [service["spec"]["clusterIP"], balancer] if pod else []):
                for port in service["spec"]["ports"]:
                    match = f"-A {self.name} -p tcp -d {address} --dport {port['port']}"
                    if port["port"] in fault.get("drops", []):
                        rules["raw"] += f"{match} -j DROP\n"
                    elif port["port"] not in fault.get("refuses", []):
                        rules["nat"] += f"{match} -j DNAT --to {pod}:{port['targetPort']}\n"
        tables = "".join(f"*{table}\n:{self.name} -\n{text}COMMIT\n" for table, text in rules.items())
        shell("iptables-restore --noflush", tables)

    def write_slice(self, service, fault):
        """Writes the EndpointSlice of a Service that selects a pod. Returns the pod's address if it is ready."""
        namespace, name = key_of(service)
        selector, state = service["spec"].get("selector"), fault.get("pod", "ready")
        for (pod_namespace, pod), (address, labels) in self.pods.items():
            if selector and pod_namespace == namespace and selector.items() <= labels.items():
                endpoint = {"addresses": [address], "conditions": {"ready": state == "ready"},
                            "targetRef": {"kind": "Pod", "namespace": namespace, "name": pod}}
                self.apply(resource(
                    "discovery.k8s.io/v1", "EndpointSlice", namespace, name, {"kubernetes.io/service-name": name},
                    addressType="IPv4", endpoints=[] if state == "gone" else [endpoint],
                    ports=[{"name": port["name"], "port": port["targetPort"]} for port in service["spec"]["ports"]]))
                return address if state == "ready" else None
        return None

    def write_balancer(self, service, fault):
        """Writes the status of a LoadBalancer Service. Returns its address if that still forwards connections."""
        if service["spec"]["type"] != "LoadBalancer":
            return None
        address = self.balancers.setdefault(key_of(service), f"104.16.{self.number}.{len(self.balancers) + 1}")
        status = {"loadBalancer": {"ingress": [] if "address" in fault else [{"ip": address}]}}
        self.apply(resource("v1", "Service", *key_of(service), status=status), "/status")
        return None if fault.get("address") == "released" else address


class Signpost:
    """Program with the configuration that its command `init --local` writes. Only the listener differs."""

    def __init__(self, program, number, clusters, options, view="external"):
        self.program, self.directory = Path(program).resolve(), WORK / f"signpost-{number}"
        self.address = f"10.244.0.{10 + number}"
        self.directory.mkdir()
        files = ":".join(str(cluster.kubeconfig) for cluster in clusters)
        contexts = " ".join(f"--context {cluster.name}" for cluster in clusters)
        shell(f"cd {self.directory}; KUBECONFIG={files} {self.program} init --local --yes {options} {contexts} >init.log")
        config = yaml.safe_load((self.directory / "signpost.yaml").read_text())
        config["listeners"] = [{"addresses": [f"{self.address}:53"], "view": view}]
        write(self.directory / "signpost.yaml", yaml.safe_dump(config))
        add_pod_network(self.address)
        self.command = f"ip netns exec {self.address} {self.program}"
        self.state = config["state"]["directory"]
        self.process = start(self.directory / "serve.log", f"{self.command} serve")

    def restart_without_state(self):
        self.process.kill()
        self.process.wait()
        shell(f"cd {self.directory}; rm -rf {self.state}")
        self.process = start(self.directory / "serve.log", f"{self.command} serve")

    def resolve(self, name):
        return shell(f"dig +short @{self.address} {name}").split()

    def record(self, arguments, file):
        shell(f"cd {self.directory}; {self.command} {arguments} >{file} 2>&1 || true")


def start_node():
    """Prepares the network, etcd and the keys. Load balancers refuse the connections that no rule forwards."""
    shell(f"""mount -t tmpfs none /run; ip link set lo up; ip address add {NODE} dev lo
        ip route add local 104.16.0.0/16 dev lo src {NODE}; ip route add local 10.96.0.0/12 dev lo
        echo 1 >/proc/sys/net/ipv4/ip_forward
        openssl genrsa -out accounts.pem 2048; echo secret,admin,admin,system:masters >tokens.csv""")
    start(WORK / "etcd.log", f"{TESTBED}/etcd --unsafe-no-fsync")


def add_pod_network(address):
    shell(f"""ip netns add {address}; ip link add p{address} up type veth peer eth0 netns {address}
        ip route add {address} dev p{address}; ip -n {address} -batch -""",
          f"link set lo up\nlink set eth0 up\naddress add {address} peer {NODE} dev eth0\nroute add default via {NODE}\n")


def start_backend(address, name):
    start(WORK / "backends.log", f"ip netns exec {address} {sys.executable} {HERE}/backend.py {name}")
    wait_for("the backend", lambda: shell(f"ip netns exec {address} curl 127.0.0.1:8080"))


def resource(version, kind, namespace, name, labels=None, **fields):
    metadata = {"namespace": namespace, "name": name, "labels": labels}
    return {"apiVersion": version, "kind": kind, "metadata": {k: v for k, v in metadata.items() if v}, **fields}


def key_of(item):
    return item["metadata"].get("namespace"), item["metadata"]["name"]


def path_of(item):
    (namespace, name), version = key_of(item), item["apiVersion"]
    plural = f"{item['kind'].lower()}s".replace("rys", "ries").replace("cys", "cies")
    scope = f"namespaces/{namespace}/" if namespace else ""
    return f"/{'api' if version == 'v1' else 'apis'}/{version}/{scope}{plural}/{name}"


def write(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


def shell(script, text=""):
    result = subprocess.run(["bash", "-ec", script], cwd=WORK, input=text, capture_output=True, text=True)
    if result.returncode:
        raise OSError(f"{script}: {result.stdout}{result.stderr}")
    return result.stdout


def start(log, command, **environment):
    with log.open("a") as file:
        return subprocess.Popen(command.split(), cwd=log.parent, stdout=file, stderr=file, env=os.environ | environment)


def wait_for(subject, check, seconds=240):
    """Repeats `check` while it returns False or raises OSError."""
    deadline, reason = time.monotonic() + seconds, ""
    while time.monotonic() < deadline:
        try:
            if check() is not False:
                return
        except OSError as error:
            reason = error
        time.sleep(1)
    sys.exit(f"waited {seconds} s for {subject}; the logs are in {WORK}\n{reason}")
