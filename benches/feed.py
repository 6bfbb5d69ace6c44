"""Measures what statement statistics and the feed cost SimpleBank's mix, and how far a consumer is behind.

Usage: python3 -m benches.feed BINARY [--other BINARY] [--customers N] [--rounds N] [--seconds N]
"""

import argparse
import os
import re
import statistics
import time
from contextlib import ExitStack
from pathlib import Path

from benches.backup import applied
from tests.operations.support import Nodes, Sandbox

WARM_UP_S = 2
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

    def capture(self) -> "Bank":
        for table in self.nodes.cql("SELECT table_name FROM system_schema.tables WHERE keyspace_name = 'bank'"):
            self.nodes.cql(f"ALTER TABLE bank.{table} WITH cdc = true")
        return self

    def consume(self) -> "Bank":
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


def spread(values: list[float]) -> str:
    return f"median {statistics.median(values):.2f}, from {min(values):.2f} to {max(values):.2f}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--other", help="another build, which runs with its default settings")
    parser.add_argument("--customers", type=int, default=100_000)
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--seconds", type=float, default=5)
    args = parser.parse_args()
    with ExitStack() as stack:
        banks = {
            "default": Bank(Sandbox(stack, args.binary), args.customers),
            "no statistics": Bank(Sandbox(stack, args.binary), args.customers, "[statistics]\nenabled = false"),
            "consumer": Bank(Sandbox(stack, args.binary), args.customers).capture().consume(),
        }
        pairs = [("default", "no statistics"), ("consumer", "default")]
        if args.other:
            banks["other"] = Bank(Sandbox(stack, args.other), args.customers)
            pairs.append(("no statistics", "other"))
        rounds = []
        for number in range(args.rounds):
            order = sorted(banks, reverse=number % 2 == 1)
            rounds.append({name: banks[name].rate(args.seconds) for name in order})
            print(", ".join(f"{name} {rounds[-1][name]:.0f}/s" for name in banks), flush=True)
        for one, other in pairs:
            print(f"{one} / {other}: {spread([rates[one] / rates[other] for rates in rounds])}")
        followed = banks["consumer"]
        print(f"seconds behind at full load: {spread(followed.ages)}")
        followed.rate(args.seconds, "--rate=1000")
        followed.ages.clear()
        followed.rate(args.seconds, "--rate=1000")
        print(f"seconds behind at 1,000 transactions/s: {spread(followed.ages)}")


if __name__ == "__main__":
    main()
