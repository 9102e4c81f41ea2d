"""Compares Signpost's answers with requests through Istio's gateways, in the situations of gateways.yaml.

Fails unless the last program differs from the requests in exactly the situations that `differences` lists.
"""

import http.client
import json
import os
import re
import socket
import sys
import time
from collections import Counter

import grpc
import yaml

from cluster import (ANY_CERTIFICATE, HERE, NEW_KEY, WORK, Cluster, Signpost, add_pod_network, path_of, shell,
                     start_backend, start_node, wait_for, write)

DATA = yaml.safe_load((HERE / "gateways.yaml").read_text())
SITUATIONS = {name: value for name, value in DATA["situations"].items() if re.search(os.getenv("ONLY", ""), name)}
BACKEND = "10.244.0.5"
REQUESTS = 100
# An answer that must not change gives no event to wait for. This time covers several rounds of probes.
SETTLE_SECONDS = 45


def merge(target, patch):
    """Applies a merge patch (RFC 7396). A map that patches a list changes the list's first item."""
    if not isinstance(patch, dict):
        return patch
    if target and isinstance(target, list):
        return [merge(target[0], patch), *target[1:]]
    target = target or {}
    merged = target | {key: merge(target.get(key), value) for key, value in patch.items()}
    return {key: value for key, value in merged.items() if value is not None}


def objects(cluster, name, patches):
    """Returns the objects that a series of patches describes, by their paths. Namespaces come first."""
    items = {}
    for key, patch in (entry for step in patches for entry in step.items()):
        template, _, own = key.partition("/")
        new = merge({"metadata": {"name": "$OWN", "namespace": "$NAME"}}, DATA["templates"][template])
        items[key] = merge(items.get(key) or json.loads(json.dumps(new).replace("$OWN", own or "web")), patch)
    text = json.dumps(sorted(filter(None, items.values()), key=lambda item: item["kind"] != "Namespace"))
    text = re.sub(r'"\$FILE:(.*?)"', lambda match: json.dumps((WORK / match[1]).read_text()), text)
    values = {"HOST": f"{name}.example.com", "NAME": name, "BACKEND": BACKEND, "ADDRESS": balancer(cluster, name),
              "GATEWAYS": name if "gateway" in items else "shared"}
    return {path_of(item): item for item in json.loads(re.sub(r"\$([A-Z]+)", lambda match: values[match[1]], text))}


def balancer(cluster, name):
    """Returns the address of the situation's own gateway, or else of a shared one."""
    shared = "shared", SITUATIONS.get(name, {}).get("through", "web-istio")
    return next(filter(None, map(cluster.balancers.get, [(name, "web-istio"), (name, "proxy"), shared])), "")


def enter(cluster, stages):
    """Changes all situations in a cluster to the last of the stages."""
    faults = {}
    for name, situation in SITUATIONS.items():
        patches = [DATA["application"], *(dict(situation.get(stage, {})) for stage in stages)]
        for patch in patches:
            faults[name] = patch.pop("fault", faults.get(name, {}))
        old, new = objects(cluster, name, patches[:-1]), objects(cluster, name, patches)
        for item in new.values():
            cluster.apply(item)
        for path in (old.keys() - new.keys()) & cluster.applied.keys():
            cluster.delete(old[path])
    return faults


def request(name, address, count=REQUESTS):
    """Sends requests as a client of the situation does, and counts their results."""
    host = f"{name}.example.com"
    scheme, port, path = re.fullmatch(r"(\w+):(\d+)(.*)", SITUATIONS[name].get("request", "https:443/")).groups()
    if scheme.startswith("grpc"):
        target, options = f"{address}:{port}", [("grpc.default_authority", host)]
        trust = grpc.ssl_channel_credentials((WORK / "tls.crt").read_bytes())
        is_plain = scheme == "grpc"
        with grpc.insecure_channel(target, options) if is_plain else grpc.secure_channel(target, trust, options) as channel:
            return Counter(channel.unary_unary(path).future(b"", timeout=5).code().name for _ in range(count))
    results, connection = Counter(), http.client.HTTPConnection(host)
    try:
        for _ in range(count):
            if not connection.sock:
                connection.sock = socket.create_connection((address, port), timeout=5)
                if scheme == "https":
                    connection.sock = ANY_CERTIFICATE.wrap_socket(connection.sock, server_hostname=host)
            connection.request("GET", path)
            response = connection.getresponse()
            response.read()
            results[str(response.status)] += 1
    except OSError as error:
        results[type(error).__name__] += 1
    return results


def serves(results):
    return 2 * (results["200"] + results["OK"]) >= results.total()


def compare(title, names, clusters, signposts):
    """Prints a line for each situation. Returns the situations in which the last program differs."""
    time.sleep(SETTLE_SECONDS)
    print(f"\n{title}: situation, verdict for each program, requests to Berlin")
    verdicts, failing = [{} for _ in signposts], 0
    for name in names:
        berlin, oregon = (balancer(cluster, name) for cluster in clusters)
        assert serves(request(name, oregon, 3)), f"{name}: Oregon does not serve"
        results = request(name, berlin)
        failing += not serves(results)
        serving = {berlin, oregon} if serves(results) else {oregon}
        for signpost, found in zip(signposts, verdicts):
            answer = set(signpost.resolve(f"{name}.example.com"))
            found[name] = "returns-failing" if answer - serving else "omits-serving" if serving - answer else "agrees"
            if found[name] != "agrees":
                signpost.record(f"explain {name}.example.com", f"{title}.{name}.txt")
        print(f"{name:40}", *(f"{found[name]:16}" for found in verdicts), dict(results))
    for signpost, found in zip(signposts, verdicts):
        signpost.record("status", f"{title}.txt")
        print(f"{title}: Berlin fails in {failing} of {len(names)}; {signpost.program.name}:", dict(Counter(found.values())))
    kinds = "gateways.gateway.networking.k8s.io,listenersets,httproutes,grpcroutes,tlsroutes,services,endpointslices"
    write(WORK / f"{title}.json", shell(f"kubectl --kubeconfig {clusters[0].kubeconfig} get {kinds} -A -o json"))
    return {name for name in names if verdicts[-1][name] != "agrees"}


def start_applications(cluster):
    for item in objects(cluster, "shared", [DATA["shared"]]).values():
        cluster.apply(item)
    faults = enter(cluster, ["objects"])
    cluster.start_istiod("root")
    for name in SITUATIONS:
        def works():
            if balancer(cluster, name) and serves(request(name, balancer(cluster, name), 1)):
                return True
            cluster.reconcile(faults)
            cluster.wait_for_proxies()
            return False
        wait_for(f"{name} in {cluster.name}", works)


def main():
    start_node()
    shell(f"""openssl req -x509 {NEW_KEY} -subj /CN=test -addext 'subjectAltName=DNS:*.example.com' -keyout tls.key -out tls.crt
        openssl req -new -key tls.key -subj /CN=test | openssl x509 -req -key tls.key -out version-1.crt""")
    add_pod_network(BACKEND)
    start_backend(BACKEND, "web")
    berlin, _ = clusters = [Cluster("berlin", 1), Cluster("oregon", 2)]
    for cluster in clusters:
        start_applications(cluster)
    signposts = [Signpost(path, number, clusters, "--hosts example.com") for number, path in enumerate(sys.argv[1:])]
    differing = compare("healthy", SITUATIONS, clusters, signposts)

    faults = enter(berlin, ["objects", "edit"])
    # istiod reacts to the edits with changes of Services.
    for _ in range(5):
        berlin.reconcile(faults)
        time.sleep(4)
    differing |= compare("edited", SITUATIONS, clusters, signposts)

    for signpost in signposts:
        signpost.restart_without_state()
    differing |= compare("restarted", SITUATIONS, clusters, signposts)

    if late := [name for name in SITUATIONS if "withoutIstiod" in SITUATIONS[name]]:
        berlin.istiod.kill()
        berlin.reconcile(enter(berlin, ["objects", "edit", "withoutIstiod"]))
        differing |= compare("without-istiod", late, clusters, signposts)

    known = SITUATIONS.keys() & DATA["differences"].keys()
    if differing != known:
        sys.exit(f"new differences: {sorted(differing - known)}\nno longer different: {sorted(known - differing)}")


if __name__ == "__main__":
    main()
