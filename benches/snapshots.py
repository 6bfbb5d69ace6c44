"""Measures what an idle snapshot costs SimpleBank's mix, and compares a snapshot's sum with a plain one.

Usage: python3 -m benches.snapshots BINARY {idle,local,sum,none} [--other BINARY] [--rows N] [--rounds N]

`local` compares the mix on tables that get local reads with the mix on a second cluster.
`none` compares the mix without any snapshot with that of the build `--other`.
"""

import argparse
import math
import statistics
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager

from benches import markdown
from benches.feed import Bank
from benches.usage import cpu_seconds, kibibytes
from tests.operations.support import Sandbox, wait_until

MIX_CUSTOMERS = 50_000
MIX_SECONDS = 3
INITIAL_BALANCE = 1000

Measurement = Callable[[], dict[str, float]]


def compare(name: str, subject: Measurement, baseline: Measurement, rounds: int) -> None:
    """Prints the geometric mean of the ratios. The two sides take turns at going first."""
    pairs = []
    for number in range(rounds):
        pairs.append((subject(), baseline()) if number % 2 else (baseline(), subject())[::-1])
    print(markdown.head(name, "Median", "Baseline", "Ratio", "Standard error"))
    for measure in pairs[0][0]:
        logarithms = [math.log(ours[measure] / theirs[measure]) for ours, theirs in pairs]
        medians = [f"{statistics.median(pair[side][measure] for pair in pairs):,.2f}" for side in (0, 1)]
        error = statistics.stdev(logarithms) / math.sqrt(rounds)
        print(markdown.row(measure, *medians, f"{math.exp(statistics.mean(logarithms)):.2f}", f"{error:.2f}"))


@contextmanager
def idle_snapshot(bank: Bank) -> Iterator[None]:
    """A new snapshot costs the most, because it copies each partition that changes until the next checkpoint."""
    command = [bank.box.binary, "cql", *bank.nodes.contacts()]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, text=True) as shell:
        print("START TRANSACTION READ ONLY;", file=shell.stdin, flush=True)
        wait_until("the snapshot is open", lambda: bank.nodes.cql("SELECT id FROM accord.snapshots"))
        yield
        shell.communicate("SELECT count(*) FROM bank.accounts; COMMIT;")
    if shell.returncode:
        raise RuntimeError("the snapshot has not lasted")


def mix(bank: Bank) -> dict[str, float]:
    return {"Transactions per second": bank.rate(MIX_SECONDS)}


def mix_beside_snapshot(bank: Bank) -> dict[str, float]:
    with idle_snapshot(bank):
        return mix(bank)


def mix_with_memory(bank: Bank) -> dict[str, float]:
    rate = mix(bank)
    peak = max(kibibytes(node.pid, "VmHWM") for node in bank.nodes.running.values())
    return rate | {"Peak memory of a node, MiB": peak / 1024}


def mix_with_local_reads(bank: Bank) -> dict[str, float]:
    """After a local read, its node keeps making moments of the table for a minute."""
    for node in bank.nodes.ids:
        read = "SELECT * FROM bank.accounts LIMIT 1 USING SNAPSHOT WITHIN 5s"
        bank.box.run("cql", *bank.nodes.contacts([node]), "-e", read)
    return mix_with_memory(bank)


def total(bank: Bank, rows: int, clause: str) -> dict[str, float]:
    began = time.monotonic()
    cpu_before = cpu_seconds(bank.nodes)
    found = bank.nodes.cql(f"SELECT sum(balance) FROM bank.accounts {clause}")
    if found != [str(rows * INITIAL_BALANCE)]:
        raise RuntimeError(f"the sum is {found}")
    return {"Seconds": time.monotonic() - began, "CPU seconds of the nodes": cpu_seconds(bank.nodes) - cpu_before}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("comparison", choices=("idle", "local", "sum", "none"))
    parser.add_argument("--other", help="a build without snapshots")
    parser.add_argument("--rows", type=int, default=2_000_000, help="of the sum; an even number")
    parser.add_argument("--rounds", type=int, default=10)
    args = parser.parse_args()
    if args.rounds < 2 or (args.comparison == "none" and not args.other):
        parser.error("--rounds must be at least 2, and `none` needs --other")
    with ExitStack() as stack:
        rows = args.rows
        box = Sandbox(stack, args.binary, timeout=None)
        bank = Bank(box, rows // 2 if args.comparison == "sum" else MIX_CUSTOMERS)
        if args.comparison == "sum":
            compare("Sum", lambda: total(bank, rows, "USING SNAPSHOT"), lambda: total(bank, rows, ""), args.rounds)
        elif args.comparison == "idle":
            compare("Mix with an idle snapshot", lambda: mix_beside_snapshot(bank), lambda: mix(bank), args.rounds)
        elif args.comparison == "local":
            plain = Bank(Sandbox(stack, args.binary), MIX_CUSTOMERS)
            compare(
                "Mix with local reads", lambda: mix_with_local_reads(bank), lambda: mix_with_memory(plain), args.rounds
            )
        else:
            other = Bank(Sandbox(stack, args.other), MIX_CUSTOMERS)
            compare("Mix without a snapshot", lambda: mix(bank), lambda: mix(other), args.rounds)


if __name__ == "__main__":
    main()
