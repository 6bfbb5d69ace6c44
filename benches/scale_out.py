"""Measures what more nodes and more workers bring, on one machine. Needs Linux.

A large cluster runs in turns with as many nodes in clusters of three, which all run at once. Both sides have the same
processes, clients and rows on the same cores, so equal throughput means linear scaling.

Run it from the repository's root: python3 -m benches.scale_out --help
"""

import argparse
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from benches.compare.cli import integer, report_errors
from benches.scaling.bank import FACTOR, Bank, costs, thread_times, throughput, totals_of
from benches.scaling.report import Results, percent
from tests.launcher import TIMEOUT_S

ANY_REPLICA = "--any-replica"
DELAY_S = 0.025
# A short run then fills no segment, so the journal only grows.
LARGE_SEGMENTS = '[journal]\nsegment_size = "256MiB"\npending_max = "256MiB"'
COSTS = {"members of its bundle": ".1f", "messages": ".2f", "peer bytes": ",.0f", "journal bytes": ",.0f"}

Args = argparse.Namespace


def in_turns(args: Args, ours: Sequence[Bank], theirs: Sequence[Bank], kind: str, *options: str) -> list[float]:
    """The ratio of the throughputs in each round."""
    ratios = []
    for number in range(args.rounds):
        rates = [0.0, 0.0]
        for side in (number % 2, 1 - number % 2):
            rates[side] = throughput((ours, theirs)[side], kind, args.seconds, *options)
        ratios.append(rates[0] / rates[1])
    return ratios


def linear(size: int, workers: int, options: Sequence[str], kinds: Sequence[str], args: Args, results: Results) -> None:
    name = f"{size} nodes" + f", {workers} workers" * (workers > 1) + ", any replica" * (ANY_REPLICA in options)
    with ExitStack() as stack:
        large = Bank(stack, args, size, workers)
        small = [Bank(stack, args, FACTOR, workers) for _ in range(size // FACTOR)]
        for kind in kinds:
            ratios = in_turns(args, [large], small, kind, *options)
            results.of_linear[f"{name}, {kind}"] = ratios
            results.add("Of linear", kind, name, percent(ratios))


def counts(args: Args, results: Results) -> None:
    for size in args.nodes:
        with ExitStack() as stack:
            spent = costs(Bank(stack, args, size, settings=LARGE_SEGMENTS), "payment", args.seconds)
        for name, form in (COSTS | {"CPU, µs": ".0f"}).items():
            results.add("For each Payment", f"{size} nodes", name, format(spent[name], form))


def threads(args: Args, results: Results) -> None:
    for workers in args.workers:
        thread_shares(args, results, f"{workers} worker{'s' * (workers > 1)}", workers, 1)
    # A few clients keep only one coordinator busy, and their one connection only one part of the client port.
    most = max(args.workers)
    if most > 1:
        crowd = Args(**vars(args) | {"clients": 4 * args.clients})
        thread_shares(crowd, results, f"{most} workers, {crowd.clients} clients for each node", most, most)


def thread_shares(args: Args, results: Results, column: str, workers: int, connections: int) -> None:
    with ExitStack() as stack:
        bank = Bank(stack, args, FACTOR, workers, LARGE_SEGMENTS)
        before = thread_times(bank)
        spent = costs(bank, "payment", args.seconds, f"--connections={connections}")
        times = thread_times(bank) - before
    add = partial(results.add, "Payments on three nodes", column)
    for name, form in COSTS.items():
        add(name, format(spent[name], form))
    shares: dict[str, list[float]] = {"worker": [], "journal": [], "other": []}
    for (name, _), spent_ns in times.items():
        shares.get(name, shares["other"]).append(spent_ns / times.total())
    for kind, of_kind in shares.items():
        add(f"busiest {kind} thread, of its node's CPU time", f"{100 * max(of_kind, default=0):.1f} %")
    add("busiest worker, against the mean", f"{max(shares['worker']) * workers / sum(shares['worker']):.2f}")
    add("Payments for each fsync", f"{FACTOR / spent['syncs']:.0f}")
    add("journal thread, µs for each fsync", f"{max(shares['journal']) * spent['CPU, µs'] / spent['syncs']:.0f}")


def round_trips(args: Args, results: Results) -> None:
    """Half of the Payments have a shard that their coordinator does not replicate, and those are the slower half."""
    with ExitStack() as stack:
        bank = Bank(stack, args, 6, delay_s=DELAY_S)
        latency_ms = totals_of(bank.start_load("payment", 2, "--warmup=1s", "--duration=3s"))["st"]["p90"]
    trips = latency_ms / (2000 * DELAY_S)
    results.add("Further cases", "result", "latency of a Payment with a remote shard, in round trips", f"{trips:.1f}")


def move(args: Args, results: Results) -> None:
    """A second cluster stands for the time before the move, because the speed of the machine varies."""
    ratios: dict[str, list[float]] = {}
    with ExitStack() as stack:
        growing = Bank(stack, args, FACTOR)
        unchanged = Bank(stack, args, FACTOR)
        growing.serve(4)
        growing.wait_stable()
        growing.box.run("node", "--config=cluster.toml", "add", "4", "--no-wait")
        growing.wait_for_node(4, "receives its ranges", lambda: growing.listing()["phase"] == "draining")
        # The next epoch retires the old placement, and the one after it gives node 4 its vote.
        promotion = growing.listing()["epoch"] + 2
        deadline = time.monotonic() + TIMEOUT_S
        while True:
            rate = throughput([growing], "mix", 1)
            listing = growing.listing()
            if listing["nodes"][-1]["state"] == "normal":
                break
            if time.monotonic() > deadline:
                raise RuntimeError(f"node 4 has not joined within {TIMEOUT_S} s")
            stage = "receives its rows" if listing["epoch"] < promotion else "votes, until the cut-over"
            ratios.setdefault(stage, []).append(rate / throughput([unchanged], "mix", 1))
    for stage, of_stage in ratios.items():
        results.add("Further cases", "result", f"the mix while a fourth node {stage}", percent(of_stage))


def three(args: Args, results: Results) -> None:
    with ExitStack() as stack:
        ratios = in_turns(args, [Bank(stack, args, FACTOR)], [Bank(stack, args, FACTOR, binary=args.baseline)], "mix")
    results.add("Further cases", "result", "the mix on three nodes, against the baseline", percent(ratios))


CASES: dict[str, Callable[[Args, Results], None]] = {
    "six": partial(linear, 6, 1, (), ("mix", "payment")),
    "any-replica": partial(linear, 6, 1, (ANY_REPLICA,), ("mix", "payment")),
    "workers": partial(linear, 6, 4, (), ("mix",)),
    "twelve": partial(linear, 12, 1, (), ("mix",)),
    "counts": counts,
    "threads": threads,
    "round-trips": round_trips,
    "move": move,
    "three": three,
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    add = parser.add_argument
    add("binary", type=Path)
    add("--cases", nargs="+", choices=CASES, help="all if not given, and `three` only with --baseline")
    add("--baseline", type=Path, help="the binary with which the case `three` compares")
    add("--driver", type=Path, help="another binary that runs the load; that of 0.4.0 cannot choose any replica")
    add("--clients", type=integer(1), default=40, help="for each node")
    add("--rounds", type=integer(1), default=3, help="of each comparison")
    add("--seconds", type=integer(1), default=2, help="of each run")
    add("--nodes", nargs="+", type=integer(FACTOR, 17), default=(3, 4, 5, 6, 12), help="of the case `counts`")
    add("--workers", nargs="+", type=integer(1, 64), default=(1, 8, 16), help="of the case `threads`")
    add("--figures", type=Path, default=Path("target"), help="the folder for scale-out.svg")
    args = parser.parse_args()
    cases = args.cases or [name for name in CASES if name != "three" or args.baseline]
    if "three" in cases and not args.baseline:
        parser.error("the case `three` needs --baseline")
    results = Results()
    for name in cases:
        CASES[name](args, results)
    print(f"\n{results.tables()}")
    if results.of_linear:
        args.figures.mkdir(parents=True, exist_ok=True)
        (args.figures / "scale-out.svg").write_text(results.plot())


if __name__ == "__main__":
    report_errors(main)
