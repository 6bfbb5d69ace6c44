"""A cluster with SimpleBank's accounts, and runs of load on one or several such clusters."""

import argparse
import asyncio
import json
import re
import subprocess
import threading
from collections import Counter
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Any

from benches.compare.accordd import COUNTERS
from benches.distant import relay
from benches.usage import cpu_seconds
from tests.launcher import HOST, METRICS_OFFSET, Address, Cluster, Sandbox, wait_until

FACTOR = 3
CUSTOMERS_PER_NODE = 4000
PEER_OFFSET = -1000
# With a delay, a relay has the listed peer port, and its node listens here.
RELAYED_OFFSET = -2000

Report = dict[str, Any]


class Bank(Cluster):
    """`size` founders. The file cluster.toml lists one more node, which may join."""

    def __init__(
        self,
        stack: ExitStack,
        args: argparse.Namespace,
        size: int,
        workers: int = 1,
        settings: str = "",
        delay_s: float = 0,
        binary: Path | None = None,
    ) -> None:
        box = Sandbox(stack, binary or args.binary)
        super().__init__(box, box.reserve_ports((RELAYED_OFFSET, PEER_OFFSET, 0, METRICS_OFFSET)))
        self.founders = range(1, size + 1)
        self.driver = str((args.driver or args.binary).resolve())
        self.clients: int = args.clients * size
        self.runs = 0
        settings = f"[node]\nworkers = {workers}\n{settings}\n"
        self.create(range(1, size + 2), settings)
        for node in self.founders:
            listen = f'[peer_port]\nlisten = "{HOST}:{self.port + node + RELAYED_OFFSET}"' if delay_s else ""
            (box.dir / self.config_file(node)).write_text(self.config_text(self.founders, settings + listen))
        if delay_s:
            self.start_relays(delay_s)
        self.start_nodes(*self.founders)
        box.run(*self.command("init"), program=self.driver)

    def address(self, node: int) -> Address:
        port = self.port + node
        return Address(HOST, port + PEER_OFFSET, port, port + METRICS_OFFSET)

    def config_file(self, node: int) -> str:
        return f"node-{node}.toml" if node in self.founders else "cluster.toml"

    def start_relays(self, delay_s: float) -> None:
        loop = asyncio.new_event_loop()
        threading.Thread(target=loop.run_forever, daemon=True).start()
        for node in self.founders:
            serve = partial(relay, self.port + node + RELAYED_OFFSET, delay_s)
            starting = asyncio.start_server(serve, HOST, self.address(node).peer_port)
            server = asyncio.run_coroutine_threadsafe(starting, loop).result()
            self.box.stack.callback(loop.call_soon_threadsafe, server.close)

    def command(self, action: str) -> list[str]:
        options = (f"--customers={CUSTOMERS_PER_NODE * len(self.founders)}", "--timestamps", "--format=json")
        return ["workload", "simplebank", action, *self.contacts(self.founders), *options]

    def start_load(self, kind: str, clients: int, *options: str) -> subprocess.Popen[str]:
        self.runs += 1
        load = [f"--clients={clients}", f"--seed={self.runs}", "--errors-max=1", *options]
        if kind != "mix":
            load.append(f"--type={kind}")
        with (self.box.dir / "node-driver.log").open("a") as progress:
            command = [self.driver, *self.command("run"), *load]
            driver = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=progress, text=True)
        self.box.stack.enter_context(driver)
        self.box.stack.callback(driver.kill)
        return driver

    def listing(self) -> Report:
        return dict(json.loads(self.box.run("node", *self.contacts([1]), "list", "--json")))

    def wait_stable(self) -> None:
        """A new cluster first drops the shards that it does not use, and begins no move until then."""
        wait_until("the cluster is stable", lambda: self.listing()["phase"] == "stable", pause=0.5)

    def counts(self) -> dict[str, float]:
        lines = "".join(self.get(node, "/metrics") for node in self.running).splitlines()
        counts = {"CPU, µs": cpu_seconds(self) * 1e6}
        for name, metric in (COUNTERS | {"journal bytes": "accordd_journal_live_bytes"}).items():
            counts[name] = sum(int(line.split()[-1]) for line in lines if line.startswith(metric))
        for line in lines:
            if kind := re.match(r'accordd_peer_messages_total\{.*kind="(\w+)"', line):
                counts[kind[1]] = counts.get(kind[1], 0) + int(line.split()[-1])
        return counts


def totals_of(driver: subprocess.Popen[str]) -> Report:
    output, _ = driver.communicate()
    if driver.returncode != 0:
        raise RuntimeError(f"the load failed with code {driver.returncode}:\n{output[:3000]}")
    return dict(json.loads(output)["totals"])


def throughput(banks: Sequence[Bank], kind: str, seconds: int, *options: str) -> float:
    """Loads all `banks` at once. Three nodes have one driver, so any clusters of equal total size have as many."""
    drivers = []
    for bank in banks:
        count = len(bank.founders) // FACTOR
        timing = ("--warmup=500ms", f"--duration={seconds}s")
        drivers += [bank.start_load(kind, bank.clients // count, *timing, *options) for _ in range(count)]
    return float(sum(totals_of(driver)["tps"] for driver in drivers))


def costs(bank: Bank, kind: str, seconds: int, *options: str) -> dict[str, float]:
    """What all nodes together spend on one transaction. The journal's bytes are too low if it deletes a segment."""
    before = bank.counts()
    throughput([bank], kind, seconds, *options)
    spent = {name: count - before.get(name, 0) for name, count in bank.counts().items()}
    rounds = spent["transactions"] - spent["bundled"] + spent["bundles"]
    each = {name: count / spent["transactions"] for name, count in spent.items()}
    return each | {"members of its bundle": spent["transactions"] / rounds}


def thread_times(bank: Bank) -> Counter[tuple[str, str]]:
    """The nanoseconds for which each thread of node 1 has run, by its name and id. Each worker is named "worker"."""
    pid = bank.running[1].pid
    times: Counter[tuple[str, str]] = Counter()
    for task in Path(f"/proc/{pid}/task").iterdir():
        # The thread may have ended.
        with suppress(OSError):
            name = (task / "comm").read_text().strip()
            if task.name == str(pid) or name.startswith("node-1-work"):
                name = "worker"
            times[name, task.name] = int((task / "schedstat").read_text().split()[0])
    return times
