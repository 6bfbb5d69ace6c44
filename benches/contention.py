"""Measures writes with views, keys from references and interactive transactions on one contended row.

Usage: python3 -m benches.contention BINARY [CASE ...] [--seconds S] [--baseline BINARY]

It needs the Python driver. The case `uncontended` compares the binary with the baseline, in turns.
"""

import argparse
import statistics
import time
from contextlib import ExitStack

from benches import markdown
from benches.views import VARIANTS, Tables
from tests.operations.contention import INTERACTIVE, Contenders, Tally
from tests.operations.support import Nodes, Sandbox

CLIENTS = (1, 8, 64)
CROWDS = ("view-key", "unique-value", "numbered-row", "numbered-image", "numbered-partition", INTERACTIVE)
# What four other clients run meanwhile.
RIVALS = {"batch": "any-view-key", "following-read": "increment"}
UNCONTENDED = "uncontended"
CASES = (*CROWDS, *RIVALS, UNCONTENDED)
TALLY_HEAD = ("Failed", "Losses per success", "Most losses", "p99 / mean")


def measure(clients: Contenders, name: str, count: int, seconds: float) -> tuple[float, Tally]:
    began = time.monotonic()
    tally = clients.run(name, count, lambda _: time.monotonic() < began + seconds)
    return len(tally.seconds) / (time.monotonic() - began), tally


def cells(tally: Tally) -> list[object]:
    if not tally.seconds:
        return [len(tally.failures), "", "", ""]
    tail = sorted(tally.seconds)[len(tally.seconds) * 99 // 100] / statistics.mean(tally.seconds)
    return [len(tally.failures), f"{statistics.mean(tally.losses):.2f}", max(tally.losses), f"{tail:.1f}"]


def crowds(clients: Contenders, names: list[str], seconds: float) -> None:
    print(markdown.head("Case", "Per second with 1; 8; 64 clients", "Ratio to plain at 64", *TALLY_HEAD))
    plain = 0.0
    for name in ("plain", *names):
        runs = [measure(clients, name, count, seconds) for count in CLIENTS]
        rate, tally = runs[-1]
        plain = plain or rate
        rates = "; ".join(f"{rate:,.0f}" for rate, _ in runs)
        print(markdown.row(name, rates, f"{rate / plain:.2f}", *cells(tally)), flush=True)


def beside_rivals(clients: Contenders, names: list[str], seconds: float) -> None:
    print(markdown.head("One client beside four", "Per second", "The others per second", *TALLY_HEAD))
    for name in names:
        began = time.monotonic()
        with clients.beside(RIVALS[name], 4) as others:
            rate, tally = measure(clients, name, 1, seconds)
        tally.failures += others().failures
        rivals = len(others().seconds) / (time.monotonic() - began)
        print(markdown.row(name, f"{rate:,.1f}", f"{rivals:,.0f}", *cells(tally)), flush=True)


def uncontended(new: Tables, old: Tables, rounds: int) -> None:
    print(markdown.head("Uncontended write, ratio to the baseline", *VARIANTS))
    for write in (Tables.insert, Tables.update):
        columns = []
        for keyspace in VARIANTS:
            ratios = []
            for number in range(1, rounds + 1):
                order = (new, old) if number % 2 else (old, new)
                rates = {tables: write(tables, keyspace, number) for tables in order}
                ratios.append(rates[new] / rates[old])
            columns.append(f"{statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})")
        print(markdown.row(write.__name__, *columns), flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("cases", nargs="*", help=f"of {', '.join(CASES)}; by default all")
    parser.add_argument("--seconds", type=float, default=3, help="of each contended run")
    parser.add_argument("--baseline", help="the binary with which uncontended writes are compared")
    parser.add_argument("--rows", type=int, default=5000, help="written in each uncontended run")
    parser.add_argument("--rounds", type=int, default=4, help="of uncontended runs")
    args = parser.parse_args()
    if unknown := set(args.cases) - set(CASES):
        parser.error(f"unknown cases: {', '.join(sorted(unknown))}")
    if UNCONTENDED in args.cases and not args.baseline:
        parser.error(f"{UNCONTENDED} needs --baseline")
    chosen = set(args.cases or CASES)
    if chosen != {UNCONTENDED}:
        with ExitStack() as stack:
            clients = Contenders(stack, Nodes(Sandbox(stack, args.binary), "cluster", 3).start())
            for report, cases in ((crowds, CROWDS), (beside_rivals, RIVALS)):
                if names := [name for name in cases if name in chosen]:
                    report(clients, names, args.seconds)
    if UNCONTENDED in chosen and args.baseline:
        with ExitStack() as stack:
            new, old = (Tables(Sandbox(stack, binary), args.rows) for binary in (args.binary, args.baseline))
            uncontended(new, old, args.rounds)


if __name__ == "__main__":
    main()
