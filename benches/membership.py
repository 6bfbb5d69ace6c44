"""Measures SimpleBank while the nodes of a cluster change, or while one is dead. Needs Linux.

Run it from the repository's root: python3 -m benches.membership --help
"""

import argparse
import json
import statistics
import time
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from benches.usage import kibibytes
from tests import launcher

FOUNDERS = (1, 2, 3)
SLICE_S = 10


class Cluster(launcher.Cluster):
    """Three founders and four spare nodes, of which the first two take the load."""

    client_offset = 10

    def __init__(self, stack: ExitStack, binary: Path, port: int, journal: str) -> None:
        super().__init__(launcher.Sandbox(stack, binary, timeout=None), port)
        self.failures: Counter[str] = Counter()
        self.slices = 0
        settings = f'[journal]\nmax_bytes = "{journal}"'
        self.create(range(1, 8), settings)
        (self.box.dir / "founders.toml").write_text(self.config_text(FOUNDERS, settings))
        self.start_nodes(*FOUNDERS)
        self.wait_healthy()
        self.bank("init")

    def config_file(self, node: int) -> str:
        return "founders.toml" if node in FOUNDERS else "cluster.toml"

    def bank(self, *args: str, nodes: tuple[int, ...] = (1, 2)) -> str:
        return self.box.run("workload", "simplebank", *args, *self.contacts(nodes), "--format=json", "--ledger=ledger")

    def node(self, *args: str) -> str:
        return self.box.run("node", "--config=cluster.toml", *args)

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
        memory = kibibytes(self.running[node].pid, "VmRSS") >> 10
        disk = self.box.attempt("-sm", f"data/node-{node}", program="du")
        return f"node {node}: {memory} MiB resident, {disk.stdout.split()[0]} MiB on disk"


def reshape(cluster: Cluster) -> None:
    def step(name: str, *change: str) -> None:
        cluster.node(*change, "--no-wait")
        cluster.load(name, lambda _: cluster.is_stable())
        cluster.load("  afterwards", lambda seconds: seconds > 15)
        print(cluster.node("list"), flush=True)

    cluster.load("three nodes", lambda seconds: seconds > 25)
    for node in (4, 5, 6):
        cluster.serve(node)
    step("3 to 6 nodes", "add", "4", "5", "6")
    step("6 to 4 nodes", "remove", "3", "4")
    cluster.kill(5)
    cluster.serve(7)
    step("replacing a dead node", "replace", "5", "7")
    cluster.bank("check")


def dead(cluster: Cluster, minutes: int) -> None:
    cluster.load("three nodes", lambda seconds: seconds > 25, "--type=transfer")
    cluster.kill(3)
    for minute in range(0, minutes, 3):
        cluster.load(f"node 3 dead from minute {minute}", lambda seconds: seconds > 175, "--type=transfer")
        print(f"  {cluster.usage(1)}; {cluster.usage(2)}", flush=True)
    cluster.serve(3)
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
