"""Runs shortened forms of the published experiments on three nodes, prints a table of each and draws it. Needs Linux.

Run it from the repository's root: python3 -m benches.published --help
"""

import argparse
import json
import statistics
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from benches import markdown
from benches.compare.accordd import Accordd
from benches.compare.cli import PORT_MAX, integer, report_errors
from benches.compare.subject import Load, run
from benches.rows import SCANS
from benches.usage import cpu_seconds

NODES = 3
CLIENTS = (1, 4, 16, 64, 256, 1024)
RATES = (1000, 4000, 16_000, 64_000, 128_000)
CONTENDED_RATES = (4000, 16_000)
THETAS = (0, 0.5, 0.9, 1)
SIZE_ROUNDS = 4


def listed(option: str, values: tuple[float, ...]) -> str:
    return f"--{option}={','.join(map(str, values))}"


class Bank(Accordd):
    def __init__(self, stack: ExitStack, args: argparse.Namespace, port: int, customers: int) -> None:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="accordd-published-")))
        super().__init__(stack, str(args.binary), args.binary.resolve(), folder, port, NODES, customers)
        self.customers = customers
        self.figures: Path = args.figures.resolve()

    def sweep(self, experiment: str, plot: str, seconds: int, *options: str) -> dict[str, str]:
        """Draws the experiment, and returns a table cell for each point, by the name of its report."""
        command = ("simplebank", "sweep", experiment, "--out=.", "--warmup=1s", f"--duration={seconds}s", *options)
        points = json.loads(run(self.driver, "workload", *command, *self.options, "--format=json", cwd=self.folder))
        cells = {}
        for point in points["points"]:
            missed = f", {point['failed_percent']:.1f} % failed" if point["failed_percent"] >= 0.05 else ""
            cells[point["file"]] = f"{point['tps']:,.0f}/s, {point['p99']:.0f} ms{missed}"
        out = f"--out={self.figures / experiment}.svg"
        run(self.driver, "workload", "plot", f"--kind={plot}", "--stat=p99", out, *cells, cwd=self.folder)
        return cells

    def seconds_of(self, statement: str) -> float:
        began = time.perf_counter()
        self.cluster.box.run("cql", f"--contact={self.cluster.contact(1)}", "--timeout=600", f"--execute={statement}")
        return time.perf_counter() - began


def sizes(banks: tuple[Bank, Bank], seconds: int) -> str:
    def spent(bank: Bank) -> tuple[float, int]:
        return cpu_seconds(bank.cluster), bank.metrics("accordd_transactions_total")[0]

    rows = [["loading them and reading them back", *(f"{bank.load_seconds:.1f} s" for bank in banks)]]
    for name, text in SCANS.items():
        rows.append([name, *(f"{statistics.median(bank.seconds_of(text) for _ in range(3)):.2f} s" for bank in banks)])
    # A checkpoint goes on after its cluster's turn, so the CPU time covers the turns of both.
    before = [spent(bank) for bank in banks]
    for bank in banks * SIZE_ROUNDS:
        bank.measure(Load("transfer", 128), seconds)
    costs = [(new[0] - old[0]) / (new[1] - old[1]) for old, new in zip(before, map(spent, banks), strict=True)]
    rows.append(["CPU time of all nodes for a Transfer", *(f"{cost * 1e6:.0f} µs" for cost in costs)])
    return markdown.table(["Customers", *(f"{bank.customers:,}" for bank in banks)], rows)


def stability(bank: Bank, seconds: int) -> str:
    cells = bank.sweep("stability", "timeline", seconds)
    return markdown.table(["Stability", f"{seconds} s"], [["transfer", *cells.values()]])


def scalability(bank: Bank, seconds: int) -> str:
    cells = bank.sweep("scalability", "threads", seconds, listed("threads", CLIENTS))
    return markdown.table(["Clients", *(f"{count:,}" for count in CLIENTS)], [["mix", *cells.values()]])


def types(bank: Bank, seconds: int) -> str:
    rows: dict[str, list[str]] = {}
    for file, cell in bank.sweep("types", "tput-latency", seconds, listed("rate", RATES)).items():
        kind = file.split("-")[1]
        rows.setdefault(kind, [kind]).append(cell)
    return markdown.table(["Offered", *(f"{rate:,}/s" for rate in RATES)], rows.values())


def contention(bank: Bank, seconds: int) -> str:
    rows = []
    for kind in ("transfer", "payment"):
        options = (listed("theta", THETAS), listed("rate", CONTENDED_RATES))
        cells = bank.sweep(f"contention-{kind}", "zipf", seconds, *options)
        for rate in CONTENDED_RATES:
            rows.append([f"{kind}, {rate:,}/s", *(cell for file, cell in cells.items() if f"-rate{rate}-" in file)])
    return markdown.table(["Offered", *(f"Zipf {theta}" for theta in THETAS)], rows)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    add = parser.add_argument
    add("binary", type=Path)
    add("--seconds", type=integer(1), default=10, help="of each point")
    add("--stability-seconds", type=integer(1), default=180, help="of the stability experiment")
    add("--customers", type=integer(100), default=100_000, help="ten times as many for stability and scalability")
    add("--figures", type=Path, default=Path("target"), help="the folder for the plots")
    add("--port", type=integer(1, PORT_MAX), default=27_400, help="the first port")
    args = parser.parse_args()
    args.figures.mkdir(parents=True, exist_ok=True)
    with ExitStack() as stack:
        with ExitStack() as own:
            large = Bank(own, args, args.port, 10 * args.customers)
            print(stability(large, args.stability_seconds), flush=True)
            print(scalability(large, args.seconds), flush=True)
            small = Bank(stack, args, args.port + 10, args.customers)
            by_size = sizes((small, large), args.seconds)
        print(types(small, args.seconds), flush=True)
        print(contention(small, args.seconds), by_size, sep="\n")


if __name__ == "__main__":
    report_errors(main)
