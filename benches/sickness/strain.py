"""Loads that strain all nodes alike. They must raise no alarm and start no storm of recoveries."""

import asyncio
import json
import random
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from cassandra.cluster import Cluster as Driver

from benches.compare.subject import CqlSubject, Load
from benches.distant import CUSTOMERS, Distant
from tests.launcher import HOST, Cluster, Sandbox, replication

from .load import in_background
from .subject import NODES
from .trial import StatusWatch

PEAK = Load("mix", 256)
LARGE_BYTES = 16_000_000
MIX_ROUNDS = 6


@dataclass(frozen=True)
class Outcome:
    load: str
    transactions: int
    recoveries: int
    alarms: list[str]


def bank_of(cluster: Cluster) -> CqlSubject:
    return CqlSubject(Path(cluster.box.binary), cluster.box.dir, [cluster.contact(node) for node in NODES], CUSTOMERS)


def start(box: Sandbox) -> Cluster:
    cluster = Cluster(box)
    cluster.create(NODES)
    cluster.start_nodes(*NODES)
    return cluster


def observe(cluster: Cluster, load: Callable[[], str]) -> Outcome:
    def counts() -> list[int]:
        return [cluster.total(f"accordd_{name}_total") for name in ("transactions", "recoveries")]

    cluster.wait_healthy()
    watch = StatusWatch(cluster)
    before = counts()
    with in_background(watch.run):
        summary = load()
    transactions, recoveries = (now - then for now, then in zip(counts(), before, strict=True))
    return Outcome(summary, transactions, recoveries, [text for _, text in watch.seen])


def run_mix(bank: CqlSubject, seconds: int, *options: str) -> str:
    totals = json.loads(bank.bank("run", "--warmup=0s", f"--duration={seconds}s", *options))["totals"]
    return f"{totals['tps']:,.0f}/s, {totals['failed_percent']:.1f} % failed"


def overload(box: Sandbox, seconds: int) -> Outcome:
    cluster = start(box)
    bank = bank_of(cluster)
    rate = round(5 * bank.measure(PEAK, 2).per_second)
    options = (f"--rate={rate}", "--clients=16384", "--overflow=drop")
    return observe(cluster, lambda: f"{rate:,}/s offered; {run_mix(bank, seconds, *options)}")


def distant(box: Sandbox, seconds: int) -> Outcome:
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()
    cluster = Distant(box)
    cluster.start(loop, 0.05, "")
    # Only a transaction that blocks others is recovered early, so the load has hot keys.
    return observe(cluster, partial(run_mix, bank_of(cluster), seconds, "--clients=128", "--theta=0.99"))


def large(box: Sandbox, seconds: int) -> Outcome:
    cluster = start(box)
    session = box.stack.enter_context(Driver([HOST], port=cluster.client_port(1))).connect(wait_for_all_pools=True)
    session.execute(f"CREATE KEYSPACE sick {replication(3)}")
    session.execute("CREATE TABLE sick.large (k int PRIMARY KEY, n int, v blob) WITH transactional_mode = 'full'")
    update = session.prepare("UPDATE sick.large SET v = ? WHERE k = 0")
    value = random.Random(1).randbytes(LARGE_BYTES)

    def contend(stop: threading.Event) -> None:
        while not stop.wait(0.05):
            session.execute("UPDATE sick.large SET n = 1 WHERE k = 0")

    def write() -> str:
        deadline = time.monotonic() + seconds
        count = 0
        with in_background(contend):
            while time.monotonic() < deadline:
                session.execute(update, [value])
                count += 1
        return f"{count} large writes, beside small ones to the same row"

    return observe(cluster, write)


STRAINS = {
    "overload": ("Five times the peak load", overload),
    "distant": ("Links of 50 ms each way", distant),
    "large": ("Transactions of 16 MB", large),
}


def mix_ratios(binary: Path, baseline: Path, seconds: int) -> list[float]:
    """The throughput of `binary` against that of `baseline`, for each round. They run in turns."""
    with ExitStack() as stack:
        banks = [bank_of(start(Sandbox(stack, program))) for program in (binary, baseline)]
        ratios = []
        for number in range(MIX_ROUNDS):
            rates = {side: banks[side].measure(PEAK, seconds).per_second for side in (number % 2, 1 - number % 2)}
            ratios.append(rates[0] / rates[1])
        return ratios
