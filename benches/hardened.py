"""Runs YCSB on every variant of hardened tables and on a quorum table, on four-node clusters that it starts.
Then times single statements, a compare-and-set and a scan among them.

Needs Linux and openssl. The variants with RSA, without signatures and with a liar need a binary built with
`--features bench`.
Run it from the repository's root: python3 -m benches.hardened --help
"""

import argparse
import json
import os
import statistics
import subprocess
import tempfile
from collections import defaultdict
from contextlib import ExitStack
from dataclasses import asdict, dataclass
from pathlib import Path

from benches import figures, hardened_statements, markdown
from benches.figures import Bar, Panel
from benches.usage import cpu_ticks, thread_ticks
from tests.hardened.cluster import NODES, REPLICATION, FourNodes

PLAIN = "plain quorum"
LIAR = 4
SETTINGS = '[quorum]\nrepair_period = "0s"'
VERIFICATIONS = "accordd_hardened_verifications_total"
BACKGROUND_VERIFICATIONS = "accordd_hardened_background_verifications_total"
# Friedman and Licher report 2 to 2.5 times less throughput than plain Cassandra for their best design.
PUBLISHED_RATIOS = (0.40, 0.50)


@dataclass(frozen=True)
class Variant:
    name: str
    # The hardened_options; None for the quorum table.
    options: str | None
    writes_per_signature: int = 64
    has_liar: bool = False


VARIANTS = [
    Variant(PLAIN, None),
    Variant("Full-Sym", ""),
    Variant("Full-Sym, one liar", "", has_liar=True),
    Variant("Full-Sym, column signatures", "'sign': 'column'"),
    Variant("Full-Sym, no batching", "", writes_per_signature=1),
    Variant("Half-Sym", "'mode': 'half_sym'"),
    Variant("No-Verify, proxy resolves", "'mode': 'pk'"),
    Variant("No-Verify, client resolves", "'mode': 'pk', 'resolve': 'client'"),
    Variant("Proxy-Verifies", "'mode': 'pk', 'proxy': 'verify'"),
    Variant("Proxy-Verifies, RSA", "'mode': 'pk', 'proxy': 'verify', 'signature': 'rsa'"),
    Variant("No-Sign", "'mode': 'pk', 'signature': 'none'"),
]


@dataclass(frozen=True)
class Result:
    variant: str
    columns: int
    workload: str
    round: int
    per_second: float
    # By the client and all nodes, including the warm-up.
    verifications: int
    # By all nodes, for writes whose acknowledgements did not wait for them.
    background_verifications: int
    # The largest share of a node's CPU time that one of its threads had.
    busiest_thread: float


def cpu_times(pid: int) -> tuple[int, dict[str, int]]:
    """The CPU time of a process, which includes the threads that have ended, and that of each thread."""
    return cpu_ticks(Path(f"/proc/{pid}")), thread_ticks(pid)


def busiest_share(before: tuple[int, dict[str, int]], after: tuple[int, dict[str, int]]) -> float:
    busiest = max(ticks - before[1].get(thread, 0) for thread, ticks in after[1].items())
    # The two times are rounded to ticks separately.
    return busiest / max(after[0] - before[0], busiest, 1)


class Subject:
    """A loaded table of one variant."""

    def __init__(self, nodes: FourNodes, variant: Variant, columns: int, args: argparse.Namespace) -> None:
        self.nodes, self.variant, self.columns, self.args = nodes, variant, columns, args
        keyspace = f"ycsb_{VARIANTS.index(variant)}_{columns}"
        self.options = [*nodes.contacts(), "--rf=4", f"--keyspace={keyspace}", f"--fields={columns}", "--format=json"]
        self.options.append(f"--records={args.records}")
        if variant.options is None:
            self.options.append("--quorum")
        else:
            fields = "".join(f", field{field} text" for field in range(columns))
            table = f"CREATE TABLE {keyspace}.usertable (y_id text PRIMARY KEY{fields}) WITH hardened = true"
            table += f" AND hardened_options = {{{variant.options}}}"
            nodes.admin("ddl", f"CREATE KEYSPACE {keyspace} {REPLICATION}", table)
            nodes.admin("add-client", keyspace, f"--out={keyspace}.key", f"--write={keyspace}")
            self.options += [f"--key={keyspace}.key", f"--writes-per-signature={variant.writes_per_signature}"]
        nodes.run("workload", "ycsb", "init", *self.options)

    def measure(self, workload: str, round_number: int) -> Result:
        args = self.args
        before = self.nodes.total(VERIFICATIONS)
        background_before = self.nodes.total(BACKGROUND_VERIFICATIONS)
        cpu_before = {process.pid: cpu_times(process.pid) for process in self.nodes.running.values()}
        load = [f"--workload={workload}", f"--clients={args.clients}", "--errors-max=0", "--trace-every=0"]
        times = [f"--warmup={args.warmup}", f"--duration={args.duration}"]
        report = json.loads(self.nodes.run("workload", "ycsb", "run", *self.options, *load, *times))
        busiest = max(busiest_share(times, cpu_times(pid)) for pid, times in cpu_before.items())
        of_client = report["workload"].get("hardened", {}).get("verifications", 0)
        verifications = self.nodes.total(VERIFICATIONS) - before + of_client
        background = self.nodes.total(BACKGROUND_VERIFICATIONS) - background_before
        rate = report["totals"]["tps"]
        return Result(self.variant.name, self.columns, workload, round_number, rate, verifications, background, busiest)


def sweep(args: argparse.Namespace, variants: list[Variant], columns: int) -> list[Result]:
    """Runs the variants in turns. The liar has a cluster of its own, which is idle during the other runs."""
    with ExitStack() as stack:
        clusters = {}
        for has_liar in {variant.has_liar for variant in variants}:
            clusters[has_liar] = FourNodes(stack, args.binary, SETTINGS, args.workers)
            if has_liar:
                clusters[has_liar].serve(LIAR, "--misbehave")
            clusters[has_liar].start(*NODES)
        subjects = [Subject(clusters[variant.has_liar], variant, columns, args) for variant in variants]
        results = []
        for workload in args.workloads:
            for number in range(args.rounds):
                for subject in subjects[:: -1 if number % 2 else 1]:
                    results.append(subject.measure(workload, number))
                    print(json.dumps(asdict(results[-1])), flush=True)
        return results


def ratios(results: list[Result]) -> dict[tuple[str, int, str], float]:
    """The median throughput of each cell, relative to the quorum table in the same round."""
    plain = {(of.columns, of.workload, of.round): of.per_second for of in results if of.variant == PLAIN}
    cells = defaultdict(list)
    for of in results:
        cells[of.variant, of.columns, of.workload].append(of.per_second / plain[of.columns, of.workload, of.round])
    return {cell: statistics.median(values) for cell, values in cells.items()}


def table(results: list[Result]) -> str:
    """The quorum table and the first other variant. The plot has all."""
    cells = ratios(results)
    cases = list(dict.fromkeys((of.columns, of.workload) for of in results))
    heads = [f"{workload.upper()} {columns}" for columns, workload in cases]
    rows = []
    for variant in list(dict.fromkeys(of.variant for of in results))[:2]:
        own = [of for of in results if of.variant == variant]
        if variant == PLAIN:
            rates = [[of.per_second for of in own if (of.columns, of.workload) == case] for case in cases]
            texts = [f"{statistics.median(values):,.0f}/s" for values in rates]
        else:
            texts = [f"{cells[variant, *case]:.2f}" for case in cases]
        counts = [sum(of.verifications for of in own), sum(of.background_verifications for of in own)]
        rows.append([variant, *texts, *(f"{count:,}" for count in counts)])
    return markdown.table(["variant", *heads, "verifications", "in background"], rows) + "\n"


def plot(results: list[Result]) -> str:
    """One panel of bars for each workload and number of columns."""
    cells = ratios(results)
    variants = list(dict.fromkeys(variant for variant, _, _ in cells))
    all_columns = list(dict.fromkeys(columns for _, columns, _ in cells))
    workloads = list(dict.fromkeys(workload for _, _, workload in cells))

    def panel(columns: int, workload: str) -> Panel:
        found = {variant: cells[variant, columns, workload] for variant in variants}
        bars = [Bar(variant, ratio, f"{ratio:.2f}", int(variant == PLAIN)) for variant, ratio in found.items()]
        return Panel(f"{workload.upper()}, {columns} column{'s' * (columns > 1)}", bars, PUBLISHED_RATIOS)

    low, high = PUBLISHED_RATIOS
    title = (
        "YCSB throughput relative to a quorum table.\n"
        f"The band is the published result for the best design on Cassandra, {low:.2f} to {high:.2f}."
    )
    return figures.bars(title, [[panel(columns, workload) for workload in workloads] for columns in all_columns])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", default="target/dist/accordd")
    parser.add_argument("--variants", nargs="+", choices=[of.name for of in VARIANTS[1:]], metavar="NAME")
    parser.add_argument("--workloads", default="abcdf")
    parser.add_argument("--columns", type=int, nargs="+", default=[1, 10])
    parser.add_argument("--records", type=int, default=10_000)
    parser.add_argument("--clients", type=int, default=100)
    parser.add_argument("--workers", type=int, help="of each node; by default the cores, divided by four")
    parser.add_argument("--statements", type=int, default=500, help="of each kind, in the timing of one client")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--warmup", default="500ms")
    parser.add_argument("--duration", default="2s")
    parser.add_argument("--plot", type=Path, default=Path("target/hardened.svg"))
    args = parser.parse_args()
    variants = [of for of in VARIANTS if of.name == PLAIN or not args.variants or of.name in args.variants]
    with tempfile.NamedTemporaryFile() as key:
        pem = subprocess.check_output(["openssl", "genrsa", "2048"], stderr=subprocess.DEVNULL)
        subprocess.run(
            ["openssl", "pkcs8", "-topk8", "-nocrypt", "-outform", "DER", "-out", key.name], input=pem, check=True
        )
        os.environ["ACCORDD_BENCH_RSA_KEY"] = key.name
        results = [result for columns in args.columns for result in sweep(args, variants, columns)]
    print(table(results))
    with ExitStack() as stack:
        nodes = FourNodes(stack, args.binary, SETTINGS, args.workers)
        nodes.start(*NODES)
        print(hardened_statements.table(nodes, args.statements, args.rounds))
    args.plot.parent.mkdir(parents=True, exist_ok=True)
    args.plot.write_text(plot(results))
    print(f"wrote {args.plot}")


if __name__ == "__main__":
    main()
