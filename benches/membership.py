"""Measures SimpleBank while the nodes of a cluster change, or while one is dead. Needs Linux.

Run it from the repository's root: python3 -m benches.membership --help
"""

import argparse
import json
import re
import secrets
import socket
import statistics
import subprocess
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

HOST = "127.0.0.1"
# Offsets from a node's peer port.
CLIENT_PORT, METRICS_PORT = 10, 1010
SLICE_S = 10


class Cluster:
    """Three founders and four spare nodes, of which the first two take the load."""

    def __init__(self, stack: ExitStack, binary: Path, port: int, journal: str) -> None:
        self.binary, self.port = str(binary.resolve()), port
        self.dir = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="accordd-membership-")))
        self.nodes: dict[int, subprocess.Popen[bytes]] = {}
        self.failures: Counter[str] = Counter()
        self.slices = 0
        head = f'[journal]\nmax_bytes = "{journal}"\n[cluster]\nid = "{secrets.token_hex(16)}"\n'
        entries = [self.entry(node) for node in range(1, 8)]
        (self.dir / "founders.toml").write_text(head + "".join(entries[:3]))
        (self.dir / "all.toml").write_text(head + "".join(entries))
        self.run("keygen", "--config=all.toml")
        stack.callback(lambda: self.kill(*self.nodes))
        self.start(1, 2, 3)
        while subprocess.run(
            [self.binary, "status", "--config=founders.toml"], cwd=self.dir, capture_output=True
        ).returncode:
            time.sleep(0.2)
        self.bank("init")

    def entry(self, node: int) -> str:
        # Fail if a port is taken, so that no load reaches another program.
        for offset in (0, CLIENT_PORT, METRICS_PORT):
            socket.create_server((HOST, self.port + node + offset)).close()
        peer, client = f"{HOST}:{self.port + node}", f"{HOST}:{self.port + node + CLIENT_PORT}"
        return f'[[cluster.nodes]]\nid = {node}\npeer_addr = "{peer}"\nclient_addr = "{client}"\n'

    def run(self, *args: str) -> str:
        result = subprocess.run([self.binary, *args], capture_output=True, text=True, cwd=self.dir)
        if result.returncode != 0:
            logs = "".join(path.read_text()[-2000:] for path in sorted(self.dir.glob("*.log")))
            raise RuntimeError(f"{' '.join(args)} failed:\n{result.stdout[-2000:]}{result.stderr[-2000:]}{logs}")
        return result.stdout

    def bank(self, *args: str, nodes: tuple[int, ...] = (1, 2)) -> str:
        contacts = [f"--contact={HOST}:{self.port + node + CLIENT_PORT}" for node in nodes]
        return self.run("workload", "simplebank", *args, *contacts, "--format=json", "--ledger=ledger")

    def start(self, *nodes: int) -> None:
        for node in nodes:
            command = [self.binary, "serve", f"--config={'founders' if node <= 3 else 'all'}.toml", f"--node={node}"]
            with (self.dir / f"{node}.log").open("a") as log:
                self.nodes[node] = subprocess.Popen(command, stderr=log, cwd=self.dir)

    def kill(self, *nodes: int) -> None:
        for node in nodes:
            self.nodes[node].kill()
            self.nodes.pop(node).wait()

    def node(self, *args: str) -> str:
        return self.run("node", "--config=all.toml", *args)

    def is_stable(self) -> bool:
        listing = json.loads(self.node("list", "--json"))
        return listing["phase"] == "stable" and all(node["state"] in ("normal", "left") for node in listing["nodes"])

    def load(self, name: str, is_done: Callable[[float], bool], *options: str) -> None:
        """Runs slices of load until `is_done` holds for the seconds so far, and prints the throughput."""
        began, rates = time.monotonic(), list[float]()
        while not rates or not is_done(time.monotonic() - began):
            self.slices += 1
            timing = ("--warmup=0s", f"--duration={SLICE_S}s", f"--seed={self.slices}")
            report = json.loads(self.bank("run", "--clients=128", *timing, *options))
            rates += [point["tps"] for point in report["series"][:SLICE_S]]
            self.failures.update(report["totals"]["failures"])
        worst = min(statistics.mean(rates[at : at + 5]) for at in range(len(rates) - 4))
        figures = f"median {statistics.median(rates):.0f}/s, worst 5 s {worst:.0f}/s, worst second {min(rates):.0f}/s"
        print(f"{name}: {time.monotonic() - began:.0f} s, {figures}, failures {dict(+self.failures)}", flush=True)
        self.failures.clear()

    def usage(self, node: int) -> str:
        memory = int(re.findall(r"VmRSS:\s+(\d+)", Path(f"/proc/{self.nodes[node].pid}/status").read_text())[0]) >> 10
        disk = subprocess.run(["du", "-sm", f"data/node-{node}"], cwd=self.dir, capture_output=True, text=True)
        return f"node {node}: {memory} MiB resident, {disk.stdout.split()[0]} MiB on disk"


def reshape(cluster: Cluster) -> None:
    def step(name: str, *change: str) -> None:
        cluster.node(*change, "--no-wait")
        cluster.load(name, lambda _: cluster.is_stable())
        cluster.load("  afterwards", lambda seconds: seconds > 15)
        print(cluster.node("list"), flush=True)

    cluster.load("three nodes", lambda seconds: seconds > 25)
    cluster.start(4, 5, 6)
    step("3 to 6 nodes", "add", "4", "5", "6")
    step("6 to 4 nodes", "remove", "3", "4")
    cluster.kill(5)
    cluster.start(7)
    step("replacing a dead node", "replace", "5", "7")
    cluster.bank("check")


def dead(cluster: Cluster, minutes: int) -> None:
    cluster.load("three nodes", lambda seconds: seconds > 25, "--type=transfer")
    cluster.kill(3)
    for minute in range(0, minutes, 3):
        cluster.load(f"node 3 dead from minute {minute}", lambda seconds: seconds > 175, "--type=transfer")
        print(f"  {cluster.usage(1)}; {cluster.usage(2)}", flush=True)
    cluster.start(3)
    cluster.load("node 3 rejoins", lambda _: cluster.is_stable(), "--type=transfer")
    cluster.kill(1)
    cluster.bank("check", nodes=(3,))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("experiment", choices=("reshape", "dead"))
    parser.add_argument("--minutes", type=int, default=30, help="how long the node is dead")
    parser.add_argument("--journal", default="1GiB", help="[journal] max_bytes")
    parser.add_argument("--port", type=int, default=28_500, help="uses the next 17 ports, and 7 from 1011 above")
    args = parser.parse_args()
    with ExitStack() as stack:
        cluster = Cluster(stack, args.binary, args.port, args.journal)
        if args.experiment == "dead":
            dead(cluster, args.minutes)
        else:
            reshape(cluster)
        print("every balance matches the ledger")


if __name__ == "__main__":
    main()
