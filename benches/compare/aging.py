"""Checks whether a cluster slows down with age. It runs Transfers without a pause, and then in turns with a fresh
cluster. Needs Linux.
"""

import argparse
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from itertools import pairwise
from pathlib import Path
from statistics import median

from .accordd import Accordd, build
from .cli import CUSTOMERS_MIN, PORT_MAX, integer, report_errors
from .subject import Load

TRANSFER = Load("transfer", 128)
APPLIED = 'accordd_transactions_total{outcome="applied"'
TURN_S, WINDOW_S = 10, 5
# The first and the last window are left out.
SECONDS_MIN = 4 * WINDOW_S


def age(cluster: Accordd, seconds: int) -> None:
    """Prints the throughput of all windows of 5 s, and of those that are near the end of a checkpoint."""
    samples = list[tuple[float, int, int]]()
    with ThreadPoolExecutor() as pool:
        running = pool.submit(cluster.measure, TRANSFER, seconds)
        while not running.done():
            applied, buffered = cluster.metrics(APPLIED, "accordd_rows_not_checkpointed")
            samples.append((time.monotonic(), applied, buffered))
            time.sleep(1)
    print(f"{running.result().per_second:,.0f}/s, {running.result().failed_percent} % failed")
    samples = samples[WINDOW_S:-WINDOW_S]
    rates = [(new[1] - old[1]) / (new[0] - old[0]) for old, new in zip(samples, samples[WINDOW_S:], strict=False)]
    checkpoints = [second for second, (old, new) in enumerate(pairwise(samples)) if new[2] < old[2]]
    near = {start for second in checkpoints for start in range(second - 2 * WINDOW_S, second + WINDOW_S)}
    for name, is_near in (("near a checkpoint", True), ("elsewhere", False)):
        if shares := [rate / median(rates) for start, rate in enumerate(rates) if (start in near) == is_near]:
            low = sum(share < 0.85 for share in shares) / len(shares)
            print(f"{name}: {len(shares)} windows, {low:.0%} below 0.85 of the median, the worst {min(shares):.2f}")


def cpu_per_transaction(cluster: Accordd) -> float:
    before = cluster.metrics("accordd_cpu_microseconds_total", APPLIED)
    cluster.measure(TRANSFER, TURN_S - 1)
    after = cluster.metrics("accordd_cpu_microseconds_total", APPLIED)
    return (after[0] - before[0]) / (after[1] - before[1])


def main() -> None:
    parser = argparse.ArgumentParser(prog="python3 -m benches.compare.aging", description=__doc__)
    parser.add_argument("build", help="a binary or a commit")
    parser.add_argument(
        "--seconds", type=integer(SECONDS_MIN), default=1500, help="of load before the turns (default: %(default)s)"
    )
    parser.add_argument("--turns", type=integer(1), default=30, help="of 10 s for each cluster (default: %(default)s)")
    parser.add_argument("--customers", type=integer(CUSTOMERS_MIN), default=1_000_000, help="(default: %(default)s)")
    parser.add_argument(
        "--port", type=integer(1, PORT_MAX), default=27_400, help="uses 20 ports, and 20 from 1000 above"
    )
    args = parser.parse_args()
    with ExitStack() as stack:

        def start(port: int) -> Accordd:
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="accordd-aging-")))
            return Accordd(stack, args.build, build(args.build), folder, port, 3, args.customers)

        fresh, aged = start(args.port), start(args.port + 10)
        age(aged, args.seconds)
        turns = [(cpu_per_transaction(aged), cpu_per_transaction(fresh)) for _ in range(args.turns)]
        ratios = [old / new for old, new in turns]
        old, new = map(median, zip(*turns, strict=True))
        print(f"CPU per transaction: aged {old:.1f} µs, fresh {new:.1f} µs")
        print(f"ratio {median(ratios):.3f}, from {min(ratios):.2f} to {max(ratios):.2f}", flush=True)
        aged.check()
    print("all balances are right")


if __name__ == "__main__":
    report_errors(main)
