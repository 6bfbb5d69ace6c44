"""Runs the published stability experiment: Transfers without a pause. The aged cluster then runs in turns with a fresh
one, because the speed of a shared machine changes more than that of the cluster. Needs Linux.
"""

import argparse
import json
import math
import random
import tempfile
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path
from statistics import mean, stdev
from typing import Any

from benches import markdown
from benches.usage import cpu_seconds, kibibytes

from .accordd import Accordd, build
from .cli import CUSTOMERS_MIN, PORT_MAX, PORTS_PER_SUBJECT, integer, report_errors
from .subject import run

TURN_S = 2
# The start and the end of the run are each one of so many parts: five minutes of thirty, as in the published plot.
PARTS = 6
# A cluster with cold caches would make the aged one look fast.
FRESH_WARMUP_S = 60


class Bank(Accordd):
    def __init__(self, stack: ExitStack, args: argparse.Namespace, port: int) -> None:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="accordd-aging-")))
        super().__init__(stack, args.build, build(args.build), folder, port, 3, args.customers)
        print(f"loaded {args.customers:,} customers in {self.load_seconds:.0f} s", flush=True)

    def transfer(self, seconds: int, with_ledger: bool = False) -> dict[str, Any]:
        """Returns the driver's report. Reading and writing a large ledger would put pauses between short turns."""
        self.runs += 1
        options = ("--type=transfer", "--clients=128", "--warmup=200ms", f"--duration={seconds}s")
        return dict(json.loads(self.bank("run", *options, f"--seed={self.runs}", with_ledger=with_ledger)))

    def transactions(self) -> int:
        return self.cluster.total("accordd_transactions_total")


@dataclass
class Turns:
    # Transfers per second in each round.
    rates: list[float] = field(default_factory=list)
    # Of all nodes, for one Transfer.
    cpu_us: float = 0


def timeline_table(report: dict[str, Any], seconds: int) -> str:
    series = [point for point in report["series"] if not point["is_warmup"]]
    count = max(len(series) // PARTS, 1)
    parts = (series[:count], series[-count:], series)
    rows = [
        ["Transfers per second", *(f"{mean(it['tps'] for it in part):,.0f}" for part in parts)],
        ["most journal segments of all nodes", *(max(it.get("segments", 0) for it in part) for part in parts)],
        ["p99", "", "", f"{report['totals']['st']['p99']:.0f} ms"],
        ["failed", "", "", f"{report['totals']['failed_percent']:.2g} %"],
    ]
    span = f"{seconds / PARTS / 60:.3g} minutes"
    return markdown.table(["Without a pause", f"First {span}", f"Last {span}", "Whole run"], rows)


def in_turns(aged: Bank, fresh: Bank, rounds: int) -> dict[Bank, Turns]:
    turns = {aged: Turns(), fresh: Turns()}
    before = {bank: (cpu_seconds(bank.cluster), bank.transactions()) for bank in turns}
    # In a fixed order, the periodic checkpoints could always fall into the turns of one cluster.
    rng = random.Random(1)
    for number in range(1, rounds + 1):
        order = rng.sample(list(turns), 2)
        rates: dict[Bank, list[float]] = {bank: [] for bank in turns}
        # The order A, B, B, A cancels a steady change of the machine's speed.
        for bank in order + order[::-1]:
            rates[bank].append(bank.transfer(TURN_S)["totals"]["tps"])
        for bank in turns:
            turns[bank].rates.append(mean(rates[bank]))
        print(f"round {number}: aged {mean(rates[aged]):,.0f}/s, fresh {mean(rates[fresh]):,.0f}/s", flush=True)
    # A checkpoint goes on after its cluster's turn, so the CPU time covers the turns of both.
    for bank, (seconds, transactions) in before.items():
        turns[bank].cpu_us = 1e6 * (cpu_seconds(bank.cluster) - seconds) / (bank.transactions() - transactions)
    return turns


def change(new: list[float], old: list[float]) -> str:
    """The change of the mean over paired rounds, and two standard errors. A median would hide rare stalls."""
    ratio = mean(new) / mean(old)
    residuals = [ours - ratio * theirs for ours, theirs in zip(new, old, strict=True)]
    error = stdev(residuals) / math.sqrt(len(residuals)) / mean(old)
    return f"{100 * (ratio - 1):+.1f} ± {200 * error:.1f} %"


def turns_table(turns: dict[Bank, Turns]) -> str:
    aged, fresh = turns.values()
    rates = [f"{mean(side.rates):,.0f}" for side in (aged, fresh)]
    costs = [f"{side.cpu_us:.0f} µs" for side in (aged, fresh)]
    memory = [max(kibibytes(node.pid, "VmHWM") for node in bank.cluster.running.values()) for bank in turns]
    files = [max(bank.cluster.per_node("accordd_row_file_bytes")) for bank in turns]
    rows = [
        ["Transfers per second", *rates, change(aged.rates, fresh.rates)],
        ["CPU time of all nodes for a Transfer", *costs, f"{100 * (aged.cpu_us / fresh.cpu_us - 1):+.1f} %"],
        ["peak memory of a node", *(f"{size >> 10:,} MiB" for size in memory), ""],
        ["row files of a node", *(f"{size >> 20:,} MiB" for size in files), ""],
    ]
    return markdown.table(["In turns", "Aged", "Fresh", "Change"], rows)


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="python3 -m benches.compare.aging",
        description=__doc__,
        formatter_class=argparse.ArgumentDefaultsHelpFormatter,
    )
    add = parser.add_argument
    add("build", help="a binary or a commit")
    add("--seconds", type=integer(PARTS), default=1800, help="of load before the turns")
    add("--rounds", "--turns", type=integer(2), default=40, help=f"each gives each cluster two turns of {TURN_S} s")
    add("--customers", type=integer(CUSTOMERS_MIN), default=1_000_000, help="of each cluster")
    add("--report", type=Path, default=Path("target/stability.json"), help="for the driver's report of the long run")
    add("--figure", type=Path, default=Path("target/stability.svg"), help="for its plot")
    add("--port", type=integer(1, PORT_MAX), default=27_400, help="uses 20 ports, and 20 from 1000 above")
    args = parser.parse_args()
    for file in (args.report, args.figure):
        file.parent.mkdir(parents=True, exist_ok=True)
    with ExitStack() as stack:
        # The fresh cluster is prepared first, so that the aged one does not rest meanwhile.
        fresh = Bank(stack, args, args.port)
        fresh.transfer(min(FRESH_WARMUP_S, args.seconds // PARTS))
        aged = Bank(stack, args, args.port + PORTS_PER_SUBJECT)
        report = aged.transfer(args.seconds, with_ledger=True)
        args.report.write_text(json.dumps(report))
        print(timeline_table(report, args.seconds), flush=True)
        run(aged.driver, "workload", "plot", "--kind=timeline", f"--out={args.figure}", args.report, cwd=Path.cwd())
        aged.check()
        print("all balances are right", flush=True)
        print(turns_table(in_turns(aged, fresh, args.rounds)), flush=True)
        aged.bank("check", with_ledger=False)


if __name__ == "__main__":
    report_errors(main)
