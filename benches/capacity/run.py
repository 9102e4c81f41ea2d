#!/usr/bin/env python3
"""Measures the share of requests that fail while a cluster is overloaded, in a closed loop and in real time.

Usage: benches/capacity/run.py [--minutes 30] [--warm-up 3] NAME=PROGRAM...

Each PROGRAM is a build of Signpost, and NAME is its label in the results. The script needs `make testbed`. It runs in its own
network and PID namespaces, so all its processes end with it. The logs and a CSV file for each loop stay in target/capacity.

A loop is one scenario with one program. All loops run at the same time. Each has its own Kubernetes namespace, its own zone and
three instances of Signpost. They share three clusters and the unbounds of three regions. Each second:

1. The clients of each region ask their unbounds. Some of them move to the address in the answer.
2. The demand of the clients reaches the clusters. Demand above the number of ready pods fails.
3. The served demand is the CPU that the autoscalers see. Signpost reads their status.
"""

import argparse
import json
import os
import random
import shutil
import socket
import struct
import subprocess
import sys
import threading
import time
from dataclasses import dataclass
from pathlib import Path

sys.dont_write_bytecode = True
from cluster import TESTBED, Cluster, check_processes, start, start_etcd, wait_for

REGIONS = {"virginia": "us-east-1", "ireland": "eu-west-1", "tokyo": "ap-northeast-1"}
INSTANCES = 3
# Share of a region's clients that use each of its resolvers.
RESOLVER_SHARES = [1 / rank / sum(1 / other for other in range(1, 9)) for rank in range(1, 9)]
# Share of the demand, and the mean seconds for which these clients stay with an address.
CLIENT_KINDS = [(0.30, 1), (0.55, 60), (0.15, 600)]
# Demand of each region before the event, in pods. It changes linearly during the RAMP seconds after the event.
NORMAL_DEMAND = 18
RAMP = 60
# Seconds after the event that the results show separately.
FIRST_PERIOD = 300


@dataclass
class Scenario:
    """Values for Virginia, Ireland and Tokyo. `demand` and `room`, the number of pods that can run, apply after the event."""

    name: str
    replicas: tuple
    least: tuple
    most: tuple
    demand: tuple
    room: tuple


SCENARIOS = [
    Scenario("pods-lost", replicas=(30, 30, 30), least=(2, 2, 2), most=(60, 60, 60), demand=(18, 18, 18), room=(10, 60, 60)),
    Scenario("neighbour-full", replicas=(30, 30, 90), least=(30, 30, 90), most=(30, 30, 90), demand=(45, 27, 18), room=(30, 30, 90)),
]


@dataclass
class Second:
    """Demand of one second in all regions, and the parts of it that failed and that went to another region."""

    demand: float
    failed: float
    remote: float


class Clients:
    """Clients of one region. `positions` has, for each kind of client, the share that uses each cluster."""

    def __init__(self, region, name):
        self.region = region
        self.name = name
        self.positions = [[float(cluster == region) for cluster in range(len(REGIONS))] for _ in CLIENT_KINDS]

    def resolve(self):
        """Returns the share of the answers that each cluster has."""
        shares = [0.0] * len(REGIONS)
        for resolver, share in enumerate(RESOLVER_SHARES):
            addresses = query(resolver_address(self.region, resolver), self.name)
            for address in addresses:
                shares[cluster_of(address)] += share / len(addresses)
        return shares

    def move(self):
        """Moves the clients that reconnect in this second. Returns the share of the region's demand for each cluster."""
        shares = [0.0] * len(REGIONS)
        answers = self.resolve()
        for (share, stay), position in zip(CLIENT_KINDS, self.positions):
            for cluster, answer in enumerate(answers):
                position[cluster] += (answer - position[cluster]) / stay
                shares[cluster] += share * position[cluster]
        return shares


class Loop:
    """One scenario with one program."""

    def __init__(self, number, scenario, label, program, clusters):
        self.scenario = scenario
        self.label = label
        self.name = f"{scenario.name}-{label}"
        self.zone = f"{self.name}.example.com"
        self.servers = [f"127.53.{number}.{instance + 1}" for instance in range(INSTANCES)]
        self.clients = [Clients(region, f"web.{self.name}.{self.zone}") for region in range(len(REGIONS))]
        self.seconds = []
        self.workloads = []
        for index, cluster in enumerate(clusters):
            address = f"104.16.{index}.{number}"
            self.workloads.append(cluster.deploy(self.name, address, scenario.replicas[index], scenario.least[index], scenario.most[index]))
        for server in self.servers:
            self.start_signpost(program, server)
        self.csv = open(f"{self.name}.csv", "w", buffering=1)
        print("second", "failed", *(f"{name} {value}" for name in REGIONS for value in ("demand", "ready")), sep=",", file=self.csv)

    def start_signpost(self, program, address):
        name = f"{self.name}-{address}"
        Path(f"{name}.yaml").write_text(json.dumps({
            "zones": [{"name": self.zone}],
            "clusters": [{"name": cluster, "kubeconfig": f"{cluster}.kubeconfig", "region": region, "namespaces": [self.name]}
                         for cluster, region in REGIONS.items()],
            "location": {"places": [{"region": region, "cidrs": [f"{resolver_network(index)}.0/24"]}
                                    for index, region in enumerate(REGIONS.values())]},
            "listeners": [{"addresses": [f"{address}:53"]}],
            "admin": {"address": f"{address}:8055"}}))
        start(name, program, f"serve --config {name}.yaml")

    def is_ready(self):
        """Reports whether all pods run, and each instance sends each region to its own cluster."""
        if any(workload.count_ready() < replicas for workload, replicas in zip(self.workloads, self.scenario.replicas)):
            return False
        for server in self.servers:
            for clients in self.clients:
                addresses = query(server, clients.name, source=resolver_address(clients.region, 0))
                if list(map(cluster_of, addresses)) != [clients.region]:
                    return False
        return True

    def step(self, second):
        """Simulates one second. The event happens at second 0."""
        if second == 0:
            for workload, room in zip(self.workloads, self.scenario.room):
                workload.room = room
        offered = [0.0] * len(REGIONS)
        remote = 0.0
        for clients, final_demand in zip(self.clients, self.scenario.demand):
            demand = NORMAL_DEMAND + (final_demand - NORMAL_DEMAND) * min(max(second / RAMP, 0), 1)
            shares = clients.move()
            remote += demand * (1 - shares[clients.region])
            for cluster, share in enumerate(shares):
                offered[cluster] += demand * share
        failed = sum(workload.serve(demand) for workload, demand in zip(self.workloads, offered))
        if second >= 0:
            self.seconds.append(Second(sum(offered), failed, remote))
        states = (f"{demand:.2f},{workload.count_ready()}" for workload, demand in zip(self.workloads, offered))
        print(second, f"{failed:.2f}", *states, sep=",", file=self.csv)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=int, default=30, help="time after the event")
    parser.add_argument("--warm-up", type=int, default=3, help="minutes before the event")
    parser.add_argument("programs", nargs="+", metavar="NAME=PROGRAM", type=parse_program)
    options = parser.parse_args()
    isolate()
    start_etcd()
    clusters = [Cluster(name, number) for number, name in enumerate(REGIONS)]
    loops = []
    for scenario in SCENARIOS:
        for label, program in options.programs:
            loops.append(Loop(len(loops) + 1, scenario, label, program, clusters))
    for loop in loops:
        wait_for(loop.name, loop.is_ready)
    for region in range(len(REGIONS)):
        for resolver in range(len(RESOLVER_SHARES)):
            start_unbound(resolver_address(region, resolver), loops)
    delays = run(loops, range(-60 * options.warm_up, 60 * options.minutes))
    report(loops, delays)


def parse_program(argument):
    label, program = argument.split("=", 1)
    return label, Path(program).resolve()


def isolate():
    """Starts this script again as the first process of new namespaces, and enters an empty directory."""
    if os.getpid() != 1:
        os.execvp("unshare", ["unshare", "--map-root-user", "--net", "--pid", "--mount-proc", "--kill-child", sys.executable, *sys.argv])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    threading.excepthook = exit_after_error
    directory = TESTBED.parent / "capacity"
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir()
    os.chdir(directory)


def exit_after_error(failure):
    """Ends the run, whose results would be wrong without the failed thread."""
    threading.__excepthook__(failure)
    os._exit(1)


def start_unbound(address, loops):
    config = f"""server:
        interface: {address}
        outgoing-interface: {address}
        do-not-query-localhost: no
        module-config: iterator
        username: ""
        chroot: ""
        pidfile: ""
        use-syslog: no
    """
    for loop in loops:
        config += f"stub-zone:\n name: {loop.zone}\n" + "".join(f" stub-addr: {server}\n" for server in loop.servers)
    Path(f"unbound-{address}.conf").write_text(config)
    start(f"unbound-{address}", shutil.which("unbound") or "/usr/sbin/unbound", f"-d -c unbound-{address}.conf")
    # This query fills the cache. The unbounds start one after the other, so their records expire at different times.
    wait_for(f"the unbound at {address}", lambda: [query(address, loop.clients[0].name) for loop in loops])


def run(loops, seconds):
    """Steps all loops once per second. Returns the time by which the end of each step was behind its schedule."""
    delays = []
    event = time.monotonic() - seconds.start
    for second in seconds:
        time.sleep(max(0, event + second - time.monotonic()))
        check_processes()
        for loop in loops:
            loop.step(second)
        delays.append(time.monotonic() - event - second)
    return delays


def report(loops, delays):
    print(f"| scenario | program | failed, % | in the first {FIRST_PERIOD} s | afterwards | sent to another region, % |")
    print("|---|---|---:|---:|---:|---:|")
    for loop in loops:
        periods = loop.seconds, loop.seconds[:FIRST_PERIOD], loop.seconds[FIRST_PERIOD:]
        cells = [percentage(period, "failed") for period in periods]
        print("|", " | ".join([loop.scenario.name, loop.label, *cells, percentage(loop.seconds, "remote")]), "|")
    delays = sorted(delays)
    print(f"Steps ended {delays[len(delays) // 2]:.3f} s after their time (median), and at most {delays[-1]:.3f} s.")


def percentage(seconds, field):
    if not seconds:
        return ""
    return f"{100 * sum(getattr(second, field) for second in seconds) / sum(second.demand for second in seconds):.2f}"


def resolver_network(region):
    return f"127.1.{region}"


def resolver_address(region, resolver):
    return f"{resolver_network(region)}.{resolver + 1}"


def cluster_of(address):
    """Returns the index of the cluster whose load balancer has the address 104.16.INDEX.LOOP."""
    return address[2]


def query(server, name, source="127.0.0.1"):
    """Returns the addresses of `name`, each as four octets. An answer without addresses is an error."""
    labels = b"".join(bytes([len(label)]) + label.encode() for label in name.split("."))
    request = struct.pack("!6H", random.getrandbits(16), 0x0100, 1, 0, 0, 0) + labels + struct.pack("!BHH", 0, 1, 1)
    with socket.socket(type=socket.SOCK_DGRAM) as connection:
        connection.settimeout(10)
        connection.bind((source, 0))
        connection.connect((server, 53))
        connection.send(request)
        response = connection.recv(512)
    count = int.from_bytes(response[6:8], "big")
    if count == 0:
        raise OSError(f"{server} has no address for {name}: rcode {response[3] & 15}")
    # An A record with a compressed name has 16 octets, of which the last four are the address.
    records = response[len(request):][:16 * count]
    return [address for (address,) in struct.iter_unpack("12x4s", records)]


if __name__ == "__main__":
    main()
