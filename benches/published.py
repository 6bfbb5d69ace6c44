"""Runs shortened forms of the published experiments on three nodes, prints a table of each and draws it. Needs Linux.

The stability experiment is `benches.compare.aging`.
Run it from the repository's root: python3 -m benches.published --help
"""

import argparse
import json
import tempfile
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from benches import markdown
from benches.compare.accordd import Accordd
from benches.compare.cli import PORT_MAX, integer, report_errors
from benches.compare.subject import run

NODES = 3
CLIENTS = (1, 4, 16, 64, 256, 1024)
RATES = (1000, 4000, 16_000, 64_000, 128_000)
CONTENDED_RATES = (4000, 16_000)
THETAS = (0, 0.5, 0.9, 1)


def listed(option: str, values: tuple[float, ...]) -> str:
    return f"--{option}={','.join(map(str, values))}"


class Bank(Accordd):
    def __init__(self, stack: ExitStack, args: argparse.Namespace) -> None:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="accordd-published-")))
        super().__init__(stack, str(args.binary), args.binary.resolve(), folder, args.port, NODES, args.customers)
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


def scalability(bank: Bank, seconds: int) -> str:
    cells = bank.sweep("scalability", "threads", seconds, listed("threads", CLIENTS))
    return markdown.table(["Clients", *(f"{count:,}" for count in CLIENTS)], [["mix", *cells.values()]])


def types(bank: Bank, seconds: int) -> str:
    rows: dict[str, list[str]] = {}
    for file, cell in bank.sweep("types", "tput-latency", seconds, listed("rate", RATES)).items():
        kind = file.split("-")[1]
        rows.setdefault(kind, [kind]).append(cell)
    return markdown.table(["Offered", *(f"{rate:,}/s" for rate in RATES)], rows.values())


def contention(kind: str, bank: Bank, seconds: int) -> str:
    cells = bank.sweep(f"contention-{kind}", "zipf", seconds, listed("theta", THETAS), listed("rate", CONTENDED_RATES))
    rows = []
    for rate in CONTENDED_RATES:
        rows.append([f"{kind}, {rate:,}/s", *(cell for file, cell in cells.items() if f"-rate{rate}-" in file)])
    return markdown.table(["Offered", *(f"Zipf {theta}" for theta in THETAS)], rows)


SWEEPS: dict[str, Callable[[Bank, int], str]] = {
    "scalability": scalability,
    "types": types,
    "contention-transfer": partial(contention, "transfer"),
    "contention-payment": partial(contention, "payment"),
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    add = parser.add_argument
    add("binary", type=Path)
    add("--seconds", type=integer(1), default=10, help="of each point")
    add("--sweeps", nargs="+", choices=SWEEPS, default=list(SWEEPS), help="they follow each other on one cluster")
    add("--customers", type=integer(100), default=100_000, help="the published scalability has 1,000,000")
    add("--figures", type=Path, default=Path("target"), help="the folder for the plots")
    add("--port", type=integer(1, PORT_MAX), default=27_400, help="the first port")
    args = parser.parse_args()
    args.figures.mkdir(parents=True, exist_ok=True)
    with ExitStack() as stack:
        bank = Bank(stack, args)
        for name in args.sweeps:
            print(SWEEPS[name](bank, args.seconds), flush=True)


if __name__ == "__main__":
    report_errors(main)
