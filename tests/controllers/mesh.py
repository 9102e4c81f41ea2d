"""Sends requests from a pod with Istio's sidecar to a Service name of Signpost, with the recipe of docs/mesh.md.

The client is in Berlin. Oregon has the same root certificate, and Tokyo has another one.
"""

import re
import sys
import time

import yaml

from cluster import HERE, Cluster, Signpost, resource, shell, start_backend, start_node, wait_for

NAME = "cart.shop.fed.example.com"
RECIPE = re.search(r"```yaml\n(.*?)```", (HERE / "../../docs/mesh.md").read_text(), re.DOTALL)[1]
# Mode of the PeerAuthentication, and of the outbound traffic policy.
STRICT, REGISTRY, PERMISSIVE = ("STRICT", "ALLOW_ANY"), ("STRICT", "REGISTRY_ONLY"), ("PERMISSIVE", "ALLOW_ANY")
# Clusters with ready pods, in three steps.
READY = [("berlin", "oregon"), ("oregon",), ("tokyo",)]
# Title, modes, name of the Service's port, objects in Berlin, and the result of each step.
# PERMISSIVE comes last, because its connections would outlast a change to STRICT.
CASES = [
    ("no recipe", STRICT, "http", "", "503 503 503"),
    ("no recipe", REGISTRY, "http", "", "502 502 502"),
    ("recipe", STRICT, "http", RECIPE, "berlin-mtls oregon-mtls 503"),
    ("recipe", REGISTRY, "http", RECIPE, "berlin-mtls oregon-mtls 503"),
    ("no DestinationRule", STRICT, "http", RECIPE.split("---")[0], "503"),
    ("other account", STRICT, "http", RECIPE.replace("sa/cart", "sa/other"), "503"),
    ("resolution DNS", STRICT, "http", RECIPE.replace("NONE", "DNS"), "berlin-mtls+oregon-mtls"),
    ("TCP port", STRICT, "tcp", "", "berlin 503 503"),
    ("TCP port", REGISTRY, "tcp", "", "berlin 502 502"),
    ("TCP port", PERMISSIVE, "tcp", "", "berlin oregon tokyo"),
    ("recipe", PERMISSIVE, "http", RECIPE, "berlin-mtls oregon-mtls 503"),
    ("no recipe", PERMISSIVE, "http", "", "berlin oregon tokyo"),
]
# A result that must not change gives no event to wait for.
SETTLE_SECONDS = 6


def configure(cluster, port_name, inbound, outbound):
    ports = [{"name": port_name, "port": 80, "targetPort": 8080}]
    for version, kind, spec in [
        ("v1", "Service", {"type": "LoadBalancer", "selector": {"app": "cart"}, "ports": ports}),
        ("security.istio.io/v1", "PeerAuthentication", {"mtls": {"mode": inbound}}),
        ("networking.istio.io/v1", "Sidecar", {"outboundTrafficPolicy": {"mode": outbound}}),
    ]:
        cluster.apply(resource(version, kind, "shop", "cart", spec=spec))


def start_sidecar(cluster, name):
    cluster.apply(resource("v1", "Namespace", None, "shop"))
    cluster.apply(resource("v1", "ServiceAccount", "shop", name))
    return cluster.start_pod("shop", name, {"app": name, "security.istio.io/tlsMode": "istio"}, name, "sidecar")


def request(client):
    """Returns the different results of 20 requests: the answer of the backend, a status code, or `closed`."""
    output = shell(f"""ip netns exec {client} curl --silent --max-time 5 --header 'Connection: close' \
        --write-out '|%{{http_code}}|' 'http://{NAME}/[1-20]' || true""")
    results = re.findall(r"(.*?)\|(\d{3})\|", output, re.DOTALL)
    return "+".join(sorted({{"200": body, "000": "closed"}.get(code, code) for body, code in results}))


def main():
    start_node()
    berlin, *_ = clusters = [Cluster("berlin", 1), Cluster("oregon", 2), Cluster("tokyo", 3)]
    for cluster, root in zip(clusters, ["common", "common", "other"]):
        cluster.start_istiod(root)
        start_backend(start_sidecar(cluster, "cart"), cluster.name)
        configure(cluster, "http", *STRICT)
        cluster.reconcile({})
    signpost = Signpost(sys.argv[1], 0, clusters, "--zone fed.example.com", {"internal": "berlin"})
    shell(f"echo nameserver {signpost.address} >resolv.conf; mount --bind resolv.conf /etc/resolv.conf")
    cluster_ip = berlin.call("GET", "/api/v1/namespaces/shop/services/cart")["spec"]["clusterIP"]
    client = start_sidecar(berlin, "client")
    for cluster in clusters:
        cluster.wait_for_proxies()

    # In most meshes, some other Service has HTTP on port 80. The sidecar then expects HTTP for unknown addresses.
    berlin.apply(resource("v1", "Service", "shop", "other", spec={"ports": [{"name": "http", "port": 80}]}))

    print("case, modes, results while these clusters have ready pods:", *READY)
    unexpected = []
    for title, modes, port_name, manifests, expected in CASES:
        for item in yaml.safe_load_all(manifests):
            berlin.apply(item)
        results = []
        for ready in READY[:len(expected.split())]:
            for cluster in clusters:
                configure(cluster, port_name, *modes)
                cluster.reconcile({"shop": {"pod": "ready" if cluster.name in ready else "unready"}})
            time.sleep(SETTLE_SECONDS)
            addresses = [cluster_ip if cluster is berlin else cluster.balancers["shop", "cart"]
                         for cluster in clusters if cluster.name in ready]
            wait_for(f"the answer {addresses}", lambda: signpost.resolve(NAME) == addresses)
            results.append(request(client))
        print(f"{title:20} {' '.join(modes):22}", *results)
        if results != expected.split():
            unexpected.append(f"{title} {modes}: expected {expected}")
        for item in yaml.safe_load_all(manifests):
            berlin.delete(item)
    sys.exit("\n".join(unexpected) or None)


if __name__ == "__main__":
    main()
