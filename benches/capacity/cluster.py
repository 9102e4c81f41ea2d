"""Clusters with a real API server and the real controllers of Deployments, EndpointSlices and autoscalers.

`Cluster` stands in for the scheduler, the kubelet and the metrics API. All paths are relative to the directory of the run.
"""

import collections
import http.client
import http.server
import json
import random
import ssl
import subprocess
import sys
import threading
import time
from dataclasses import dataclass
from pathlib import Path

TESTBED = Path(__file__).resolve().parents[2] / "target/testbed"
CONTROLLERS = "deployment,replicaset,endpointslice,horizontalpodautoscaling"
ANY_CERTIFICATE = ssl._create_unverified_context()
# Seconds from the start of a pod until it is ready.
POD_START = 60
# A metric is the mean of METRIC_WINDOW seconds, which ended METRIC_AGE seconds ago. Its relative error is up to METRIC_ERROR.
METRIC_WINDOW = 15
METRIC_AGE = 15
METRIC_ERROR = 0.02

processes = []


@dataclass
class Pod:
    """Pod that has room on a node. `started` is a Unix time."""

    started: float
    ready: bool = False


class Workload:
    """Pods of the Deployment `web` in one namespace. Each serves one unit of demand, with one core."""

    def __init__(self, replicas, room):
        # Number of pods that can run.
        self.room = room
        # The first pods start as if they had been running for an hour.
        self.first_pods = replicas
        self.pods = {}
        # Unix time and the CPU of a ready pod, for each second.
        self.usage = collections.deque(maxlen=METRIC_AGE + METRIC_WINDOW)

    def count_ready(self):
        return sum(pod.ready for pod in list(self.pods.values()))

    def serve(self, demand):
        """Spreads one second of demand over the ready pods. Returns the demand that fails."""
        ready = self.count_ready()
        served = min(demand, ready)
        self.usage.append((time.time(), served / max(ready, 1)))
        return demand - served

    def metrics(self):
        """Returns the PodMetrics of the running pods."""
        window = list(self.usage)[:METRIC_WINDOW]
        if not window:
            return []
        error = 1 + random.uniform(-METRIC_ERROR, METRIC_ERROR)
        items = []
        for name, pod in list(self.pods.items()):
            cores = error * sum(cpu for at, cpu in window if at >= pod.started + POD_START) / len(window)
            items.append({"metadata": {"name": name}, "timestamp": timestamp(window[-1][0]), "window": f"{METRIC_WINDOW}s",
                          "containers": [{"name": "web", "usage": {"cpu": f"{round(cores * 1e9)}n"}}]})
        return items


class MetricsApi(http.server.BaseHTTPRequestHandler):
    """Stand-in for metrics.k8s.io, to which the API server forwards requests."""

    protocol_version = "HTTP/1.1"

    def do_GET(self):
        match self.path.partition("?")[0].split("/")[1:]:
            case ["apis", "metrics.k8s.io", "v1beta1"]:
                resource = {"name": "pods", "kind": "PodMetrics", "namespaced": True, "verbs": ["list"]}
                self.reply(200, apiVersion="v1", kind="APIResourceList", groupVersion="metrics.k8s.io/v1beta1", resources=[resource])
            case ["apis", "metrics.k8s.io", "v1beta1", "namespaces", namespace, "pods"]:
                items = self.server.workloads[namespace].metrics()
                self.reply(200, apiVersion="metrics.k8s.io/v1beta1", kind="PodMetricsList", items=items)
            case _:
                self.reply(404)

    def reply(self, code, **fields):
        body = json.dumps(fields).encode()
        self.send_response_only(code)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body)


class Cluster:
    """Cluster with one node. Every version of its autoscalers is written to NAME-autoscalers.jsonl."""

    def __init__(self, name, number):
        self.name = name
        self.number = number
        self.port = 6440 + number
        self.workloads = {}
        # Namespace and name of each Pod object, including the Pending ones.
        self.pod_objects = set()
        self.pod_addresses = (f"10.{number}.{index // 250}.{index % 250 + 1}" for index in range(250 * 250))
        Path(f"{name}.kubeconfig").write_text(json.dumps({
            "clusters": [{"name": name, "cluster": {"server": f"https://127.0.0.1:{self.port}", "certificate-authority": f"{name}/apiserver.crt"}}],
            "users": [{"name": name, "user": {"token": "secret"}}],
            "contexts": [{"name": name, "context": {"cluster": name, "user": name}}],
            "current-context": name}))
        start(f"{name}-api", TESTBED / "kube-apiserver", f"""--etcd-servers=http://127.0.0.1:2379 --etcd-prefix=/{name}
            --bind-address=127.0.0.1 --secure-port={self.port} --advertise-address=192.0.2.1 --endpoint-reconciler-type=none
            --cert-dir={name} --token-auth-file=tokens.csv --disable-admission-plugins=ServiceAccount
            --service-account-issuer=https://kubernetes.default.svc --service-account-key-file=key.pem
            --service-account-signing-key-file=key.pem --service-cluster-ip-range=10.96.0.0/16""")
        wait_for(f"the API server of {name}", lambda: self.call("GET", "/api/v1/namespaces/default"))
        self.call("POST", "/api/v1/nodes", {"metadata": {"name": "node"}})
        self.start_metrics_api()
        start(f"{name}-controllers", TESTBED / "kube-controller-manager",
              f"--kubeconfig={name}.kubeconfig --controllers={CONTROLLERS} --leader-elect=false --secure-port=0")
        for task in self.follow_pods, self.run_pods, self.record_autoscalers:
            threading.Thread(target=task, daemon=True).start()

    def deploy(self, namespace, address, replicas, least, most):
        """Creates the Deployment `web`, its autoscaler, and a Service whose load balancer has `address`."""
        self.workloads[namespace] = Workload(replicas, room=most)
        metadata = {"name": "web"}
        labels = {"app": "web"}
        container = {"name": "web", "image": "none", "resources": {"requests": {"cpu": "1"}}}
        # Without a grace period, the API server deletes a pod without waiting for the kubelet.
        pod = {"nodeName": "node", "terminationGracePeriodSeconds": 0, "containers": [container]}
        self.call("POST", "/api/v1/namespaces", {"metadata": {"name": namespace}})
        self.call("POST", f"/apis/apps/v1/namespaces/{namespace}/deployments", {"metadata": metadata, "spec": {
            "replicas": replicas, "selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}}})
        self.call("POST", f"/apis/autoscaling/v2/namespaces/{namespace}/horizontalpodautoscalers", {"metadata": metadata, "spec": {
            "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}, "minReplicas": least, "maxReplicas": most,
            "metrics": [{"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 60}}}]}})
        services = f"/api/v1/namespaces/{namespace}/services"
        self.call("POST", services, {"metadata": metadata, "spec": {"type": "LoadBalancer", "selector": labels, "ports": [{"port": 80}]}})
        self.call("PATCH", f"{services}/web/status", {"status": {"loadBalancer": {"ingress": [{"ip": address}]}}})
        return self.workloads[namespace]

    def start_metrics_api(self):
        server = http.server.ThreadingHTTPServer(("127.0.0.1", 4440 + self.number), MetricsApi)
        server.workloads = self.workloads
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(f"{self.name}/apiserver.crt", f"{self.name}/apiserver.key")
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.call("POST", "/api/v1/namespaces/default/services", {
            "metadata": {"name": "metrics"}, "spec": {"type": "ExternalName", "externalName": "localhost"}})
        self.call("POST", "/apis/apiregistration.k8s.io/v1/apiservices", {"metadata": {"name": "v1beta1.metrics.k8s.io"}, "spec": {
            "group": "metrics.k8s.io", "version": "v1beta1", "groupPriorityMinimum": 100, "versionPriority": 100,
            "service": {"namespace": "default", "name": "metrics", "port": server.server_port}, "insecureSkipTLSVerify": True}})

    def follow_pods(self):
        for event in self.watch("/api/v1/pods"):
            metadata = event["object"]["metadata"]
            if event["type"] == "ADDED":
                self.pod_objects.add((metadata["namespace"], metadata["name"]))
            elif event["type"] == "DELETED":
                self.pod_objects.remove((metadata["namespace"], metadata["name"]))

    def record_autoscalers(self):
        with open(f"{self.name}-autoscalers.jsonl", "w") as file:
            for event in self.watch("/apis/autoscaling/v2/horizontalpodautoscalers"):
                print(json.dumps({"time": timestamp(time.time()), **event}), file=file, flush=True)

    def run_pods(self):
        while True:
            objects = self.pod_objects.copy()
            for namespace, workload in list(self.workloads.items()):
                self.reconcile(namespace, workload, {name for space, name in objects if space == namespace})
            time.sleep(0.5)

    def reconcile(self, namespace, workload, names):
        """Deletes the pods that have lost their room, and starts those that have room. The others stay Pending."""
        path = f"/api/v1/namespaces/{namespace}/pods"
        pods = workload.pods
        for name in pods.keys() - names:
            del pods[name]
        while len(pods) > workload.room:
            name, _ = pods.popitem()
            self.call_pod("DELETE", f"{path}/{name}")
        for name in sorted(names - pods.keys())[:max(0, workload.room - len(pods))]:
            pod = pods[name] = Pod(time.time() - (3600 if workload.first_pods > 0 else 0))
            workload.first_pods -= 1
            self.call_pod("PATCH", f"{path}/{name}/status", {"status": {
                "phase": "Running", "podIP": next(self.pod_addresses), "startTime": timestamp(pod.started),
                "conditions": [{"type": "Ready", "status": "False", "lastTransitionTime": timestamp(pod.started)}]}})
        for name, pod in pods.items():
            if not pod.ready and time.time() >= pod.started + POD_START:
                pod.ready = True
                self.call_pod("PATCH", f"{path}/{name}/status", {"status": {
                    "conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": timestamp(pod.started + POD_START)}]}})

    def call_pod(self, method, path, body=None):
        """Changes a pod unless its ReplicaSet has just deleted it."""
        try:
            self.call(method, path, body)
        except FileNotFoundError:
            pass

    def call(self, method, path, body=None):
        with self.request(method, path, body) as response:
            return json.load(response)

    def watch(self, path):
        yield from map(json.loads, self.request("GET", f"{path}?watch=true&timeoutSeconds=86400"))
        raise OSError(f"{self.name}: the watch of {path} has ended")

    def request(self, method, path, body=None):
        connection = http.client.HTTPSConnection("127.0.0.1", self.port, context=ANY_CERTIFICATE)
        content_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
        connection.request(method, path, body and json.dumps(body), {"Authorization": "Bearer secret", "Content-Type": content_type})
        response = connection.getresponse()
        if response.status >= 300:
            error = FileNotFoundError if response.status == 404 else OSError
            raise error(f"{self.name}: {method} {path}: {response.read().decode()}")
        return response


def start_etcd():
    """Starts the etcd of all API servers, and writes their credentials."""
    subprocess.run(["openssl", "genrsa", "-out", "key.pem", "2048"], check=True)
    Path("tokens.csv").write_text("secret,admin,admin,system:masters\n")
    start("etcd", TESTBED / "etcd", "--unsafe-no-fsync")


def start(name, program, arguments):
    with open(f"{name}.log", "w") as log:
        processes.append((name, subprocess.Popen([program, *arguments.split()], stdout=log, stderr=log)))


def check_processes():
    for name, process in processes:
        if process.poll() is not None:
            sys.exit(f"{name} has ended: see {name}.log")


def wait_for(subject, check, seconds=240):
    """Repeats `check` while it returns False or raises OSError."""
    deadline = time.monotonic() + seconds
    reason = ""
    while time.monotonic() < deadline:
        check_processes()
        try:
            if check() is not False:
                return
        except OSError as error:
            reason = error
        time.sleep(1)
    sys.exit(f"waited {seconds} s for {subject}\n{reason}")


def timestamp(unix_time):
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(unix_time))
