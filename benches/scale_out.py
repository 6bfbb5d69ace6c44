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
# By the start of their names in `accordd_peer_messages_total`.
MESSAGE_GROUPS = {
    "PreAccept and votes": ("PreAccept",),
    "Apply and replies": ("Apply",),
    "reads": ("GetEphemeral", "Ephemeral", "Read", "EarlyRead", "Stable"),
    "InformDurable": ("InformDurable",),
    "background": ("Detector", "Time", "Cluster", "QuorumTables", "Close", "Settle", "Forget"),
}
IDLE_S = 4
# A new cluster is idle only once it has garbage-collected the transactions of its start.
SETTLE_S = 16
CROWD = 640

Args = argparse.Namespace


def in_turn(number: int, args: Args, sides: Sequence[Sequence[Bank]], clients: int, *load: str) -> list[float]:
    """The throughput of each side in round `number`, with `clients` for each node."""
    rates = [0.0, 0.0]
    for side in (number % 2, 1 - number % 2):
        for bank in sides[side]:
            bank.clients = clients * len(bank.founders)
        rates[side] = throughput(sides[side], load[0], args.seconds, *load[1:])
    return rates


def linear(size: int, workers: int, options: Sequence[str], kinds: Sequence[str], args: Args, results: Results) -> None:
    """Each round runs every number of clients on both sides. Its peak compares the best run of each side."""
    name = f"{size} nodes" + f", {workers} workers" * (workers > 1) + ", any replica" * (ANY_REPLICA in options)
    with ExitStack() as stack:
        sides = [Bank(stack, args, size, workers)], [Bank(stack, args, FACTOR, workers) for _ in range(size // FACTOR)]
        for bank in (*sides[0], *sides[1]):
            bank.wait_stable()
        for kind in kinds:
            ratios: dict[str, list[float]] = {}
            for number in range(args.rounds):
                rates = {count: in_turn(number, args, sides, count, kind, *options) for count in args.client_counts}
                for count, (ours, theirs) in rates.items():
                    ratios.setdefault(f"{count} clients", []).append(ours / theirs)
                ours, theirs = map(max, zip(*rates.values(), strict=True))
                ratios.setdefault("peak", []).append(ours / theirs)
            for column, of_column in ratios.items():
                results.add("Of linear", column, f"{name}, {kind}", percent(of_column))
            results.of_linear[f"{name}, {kind}, peak"] = ratios["peak"]


def messages(args: Args, results: Results) -> None:
    """Where the messages and the CPU time of twelve nodes go, and what an idle node sends."""
    with ExitStack() as stack:
        bank = Bank(stack, args, 12)
        bank.wait_stable()
        for kind in ("mix", "balance", "transfer", "payment", "payroll"):
            spent = costs(bank, kind, args.seconds)
            add = partial(results.add, "For each transaction on 12 nodes", kind)
            for row, prefixes in MESSAGE_GROUPS.items():
                add(row, f"{sum(count for name, count in spent.items() if name.startswith(prefixes)):.2f}")
            for name in ("messages", "members of its bundle", "CPU, µs"):
                add(name, format(spent[name], COSTS.get(name, ".0f")))
    for size in (FACTOR, 12):
        with ExitStack() as stack:
            bank = Bank(stack, args, size)
            bank.wait_stable()
            time.sleep(SETTLE_S)
            before, began = bank.counts()["messages"], time.monotonic()
            time.sleep(IDLE_S)
            rate = (bank.counts()["messages"] - before) / (time.monotonic() - began) / size
        results.add("Further cases", "result", f"messages a second from an idle node of {size}", f"{rate:.0f}")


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
        sides = [Bank(stack, args, FACTOR)], [Bank(stack, args, FACTOR, binary=args.baseline)]
        rates = [in_turn(number, args, sides, args.clients, "mix") for number in range(args.rounds)]
    ratios = [ours / theirs for ours, theirs in rates]
    results.add("Further cases", "result", "the mix on three nodes, against the baseline", percent(ratios))


def many_workers(args: Args, results: Results) -> None:
    """The CPU time of a Payment on nodes with many workers and clients, against the baseline."""
    crowd = Args(**vars(args) | {"clients": CROWD})
    most = max(args.workers)
    ratios = []
    with ExitStack() as stack:
        banks = [Bank(stack, crowd, FACTOR, most, binary=binary) for binary in (args.binary, args.baseline)]
        for number in range(args.rounds):
            spent = [0.0, 0.0]
            for side in (number % 2, 1 - number % 2):
                spent[side] = costs(banks[side], "payment", args.seconds, f"--connections={most}")["CPU, µs"]
            ratios.append(spent[0] / spent[1])
    row = f"CPU time of a Payment with {most} workers and {CROWD} clients, against the baseline"
    results.add("Further cases", "result", row, percent(ratios))


CASES: dict[str, Callable[[Args, Results], None]] = {
    "six": partial(linear, 6, 1, (), ("mix", "payment")),
    "any-replica": partial(linear, 6, 1, (ANY_REPLICA,), ("mix", "payment")),
    "workers": partial(linear, 6, 4, (), ("mix",)),
    "twelve": partial(linear, 12, 1, (), ("mix",)),
    "messages": messages,
    "counts": counts,
    "threads": threads,
    "round-trips": round_trips,
    "move": move,
    "three": three,
    "many-workers": many_workers,
}
NEED_BASELINE = {"three", "many-workers"}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    add = parser.add_argument
    add("binary", type=Path)
    add("--cases", nargs="+", choices=CASES, help="all if not given; the last two only with --baseline")
    add("--baseline", type=Path, help="the binary with which `three` and `many-workers` compare")
    add("--driver", type=Path, help="another binary that runs the load")
    add("--clients", type=integer(1), default=40, help="for each node")
    add("--peak-clients", nargs="*", type=integer(1), default=(170,), help="further numbers, for the peak")
    add("--rounds", type=integer(1), default=3, help="of each comparison")
    add("--seconds", type=integer(1), default=2, help="of each run")
    add("--nodes", nargs="+", type=integer(FACTOR, 17), default=(3, 4, 5, 6, 12), help="of the case `counts`")
    add("--workers", nargs="+", type=integer(1, 64), default=(1, 8, 16), help="of the case `threads`")
    add("--figures", type=Path, default=Path("target"), help="the folder for scale-out.svg")
    args = parser.parse_args()
    cases = args.cases or [name for name in CASES if name not in NEED_BASELINE or args.baseline]
    if NEED_BASELINE.intersection(cases) and not args.baseline:
        parser.error("the cases `three` and `many-workers` need --baseline")
    args.client_counts = sorted({args.clients, *args.peak_clients})
    results = Results()
    for name in cases:
        CASES[name](args, results)
    print(f"\n{results.tables()}")
    if results.of_linear:
        args.figures.mkdir(parents=True, exist_ok=True)
        (args.figures / "scale-out.svg").write_text(results.plot())


if __name__ == "__main__":
    report_errors(main)
