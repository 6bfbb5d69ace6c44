"""Measures what statement statistics and the feed cost SimpleBank's mix, and how far a consumer is behind.

Usage: python3 -m benches.feed BINARY [--other BINARY] [--only NAME] [--customers N] [--pairs N] [--rounds N]
"""

import argparse
import math
import os
import re
import statistics
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from benches import markdown
from benches.backup import applied
from tests.operations.support import Nodes, Sandbox

WARM_UP_S = 1
DELAY_S = 10
TAIL_BYTES = 8192


def age_of_last_event(log: Path) -> float:
    """The seconds since the time of the last event that the consumer has printed."""
    with log.open("rb") as file:
        file.seek(max(0, file.seek(0, os.SEEK_END) - TAIL_BYTES))
        return time.time() - int(re.findall(rb'"time":(\d{16})', file.read())[-1]) / 1e6


class Bank:
    """A cluster with SimpleBank's tables."""

    def __init__(self, box: Sandbox, customers: int, settings: str = "") -> None:
        self.box, self.nodes = box, Nodes(box, "cluster", 3, settings).start()
        self.options = (*self.nodes.contacts(), f"--customers={customers}", "--timeout=60s")
        self.has_consumer = False
        self.ages: list[float] = []
        box.run("workload", "simplebank", "init", *self.options)

    def capture(self) -> Bank:
        for table in self.nodes.cql("SELECT table_name FROM system_schema.tables WHERE keyspace_name = 'bank'"):
            self.nodes.cql(f"ALTER TABLE bank.{table} WITH cdc = true")
        return self

    def consume(self) -> Bank:
        consumer = self.box.spawn("feed.log", "feed", "bank", "--from=now", *self.nodes.contacts())
        self.box.await_output(consumer, "feed.log", '"time"')
        self.has_consumer = True
        return self

    def rate(self, seconds: float, *options: str) -> float:
        run = ("workload", "simplebank", "run", *self.options, "--duration=1h", "--clients=128", *options)
        load = self.box.spawn("load.log", *run)
        time.sleep(WARM_UP_S)
        began, first = time.monotonic(), applied(self.nodes)
        while time.monotonic() < began + seconds:
            time.sleep(0.1)
            if self.has_consumer:
                self.ages.append(age_of_last_event(self.box.dir / "feed.log"))
        rate = (applied(self.nodes) - first) / (time.monotonic() - began)
        if load.poll() is not None:
            raise RuntimeError(self.box.read("load.log"))
        load.kill()
        load.wait()
        return rate


Setup = Callable[[ExitStack], Bank]


def compare(name: str, setups: tuple[Setup, Setup], args: argparse.Namespace) -> None:
    """Prints the ratio of the first setup's throughput to the second's.

    Only these two clusters run, because one that has had its turn still takes CPU time from the next. Each pair of
    clusters is one sample, because its rounds share the luck of where its memory and files lie.
    """
    samples = []
    for number in range(args.pairs):
        with ExitStack() as stack:
            order = [number % 2, 1 - number % 2]
            banks = {side: setups[side](stack) for side in order}
            logarithms = []
            for _ in range(args.rounds):
                rates = {side: banks[side].rate(args.seconds) for side in order}
                print(f"{name}: {rates[0]:.0f}/s against {rates[1]:.0f}/s", flush=True)
                logarithms.append(math.log(rates[0] / rates[1]))
                order.reverse()
            samples.append(statistics.mean(logarithms))
    mean = statistics.mean(samples)
    error = statistics.stdev(samples) / math.sqrt(len(samples))
    print(markdown.head("Comparison", "Ratio of the throughputs", "Standard error"))
    print(markdown.row(name, f"{math.exp(mean):.2f}", f"{error:.2f}"), flush=True)


def measure_delay(setup: Setup, seconds: float) -> None:
    with ExitStack() as stack:
        bank = setup(stack)
        print(markdown.head("Transactions per second", "Median age of the consumer's newest event", "Highest age"))
        for options in ((), ("--rate=1000",)):
            bank.rate(seconds, *options)
            bank.ages.clear()
            rate = bank.rate(seconds, *options)
            print(markdown.row(f"{rate:,.0f}", f"{statistics.median(bank.ages):.1f} s", f"{max(bank.ages):.1f} s"))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--other", help="another build, which runs with its default settings")
    parser.add_argument("--only", choices=("statistics", "consumer", "other", "delay"))
    parser.add_argument("--customers", type=int, default=50_000)
    parser.add_argument("--pairs", type=int, default=8, help="of new clusters; at least 2")
    parser.add_argument("--rounds", type=int, default=4, help="on each pair")
    parser.add_argument("--seconds", type=float, default=3)
    args = parser.parse_args()
    if args.pairs < 2:
        parser.error("--pairs must be at least 2")

    def default(stack: ExitStack) -> Bank:
        return Bank(Sandbox(stack, args.binary), args.customers)

    def without_statistics(stack: ExitStack) -> Bank:
        return Bank(Sandbox(stack, args.binary), args.customers, "[statistics]\nenabled = false")

    def with_consumer(stack: ExitStack) -> Bank:
        return default(stack).capture().consume()

    def other(stack: ExitStack) -> Bank:
        return Bank(Sandbox(stack, args.other), args.customers)

    comparisons = {"statistics": (default, without_statistics), "consumer": (with_consumer, default)}
    if args.other:
        comparisons["other"] = (without_statistics, other)
    for name, setups in comparisons.items():
        if args.only in (None, name):
            compare(name, setups, args)
    if args.only in (None, "delay"):
        measure_delay(with_consumer, DELAY_S)


if __name__ == "__main__":
    main()
