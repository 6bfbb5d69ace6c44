"""Runs TPC-C in turns on accordd and PostgreSQL, and reports each at its best number of clients."""

import argparse
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path
from statistics import median

from benches import markdown

from .accordd import build
from .cli import PORTS_PER_SUBJECT
from .tpcc_subjects import SHARES, AccorddDatabase, Database, PostgresDatabase, Rates, Scale

CUSTOMERS = 3000
ITEMS = 100_000

# For each database and number of clients, the rounds.
Results = dict[Database, dict[int, list[Rates]]]


def start(stack: ExitStack, args: argparse.Namespace, scale: Scale) -> list[Database]:
    # The first build also drives the load.
    driver = build(args.builds[0].partition(",workers=")[0])
    databases = list[Database]()
    for index, spec in enumerate([*args.builds, *args.others]):
        began = time.monotonic()
        port = args.port + index * PORTS_PER_SUBJECT
        if index < len(args.builds):
            databases.append(AccorddDatabase(stack, spec, driver, port, args.nodes, scale))
        else:
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="accordd-compare-"))) / spec
            folder.mkdir()
            databases.append(PostgresDatabase(stack, folder, port, args.nodes, scale))
        print(f"{databases[-1].name}: started and loaded in {time.monotonic() - began:.0f} s", flush=True)
    return databases


def measure(args: argparse.Namespace, scale: Scale) -> Results:
    print(f"warehouses: {scale.warehouses}", flush=True)
    with ExitStack() as stack:
        databases = start(stack, args, scale)
        results: Results = {database: {clients: [] for clients in database.client_counts} for database in databases}
        for number in range(args.rounds):
            for database in databases[:: -1 if number % 2 else 1]:
                for clients, rounds in results[database].items():
                    rounds.append(database.measure(clients, args.seconds))
                    print(f"{database.name}, {clients} clients: {rounds[-1].tpmc:,.0f} tpmC", flush=True)
        for database in databases:
            database.check()
    return results


def best(by_clients: dict[int, list[Rates]]) -> int:
    return max(by_clients, key=lambda clients: median(it.tpmc for it in by_clients[clients]))


def column(by_clients: dict[int, list[Rates]], first: list[Rates]) -> dict[str, str]:
    """The cells of one database by the names of their rows. `first` has the rounds of the first database."""
    clients = best(by_clients)
    rounds = by_clients[clients]
    ratios = [ours.tpmc / max(theirs.tpmc, 1) for ours, theirs in zip(first, rounds, strict=True)]
    ratio = "" if rounds is first else f"; **{median(ratios):.2f}** ({min(ratios):.2f} to {max(ratios):.2f})"
    cells = {
        "tpmC": f"{median(it.tpmc for it in rounds):,.0f}{ratio}",
        "best number of clients": f"{clients} of {', '.join(map(str, by_clients))}",
    }
    for kind in SHARES:
        cells[f"{kind.replace('_', '-').title()} per second"] = f"{median(it.by_type[kind] for it in rounds):,.0f}"
    return cells | {
        "p99, ms": f"{median(it.p99_ms for it in rounds):.1f}",
        "client retries per 100 transactions": f"{median(it.client_retries for it in rounds):.2f}",
        "wrong guesses per 100 transactions": f"{median(it.wrong_guesses for it in rounds):.2f}",
        "failures per 100 transactions, worst round": f"{max(it.failures for it in rounds):.2f}",
    }


def table(scale: Scale, results: Results) -> str:
    first = next(iter(results.values()))
    columns = [column(by_clients, first[best(first)]) for by_clients in results.values()]
    size = f"{scale.warehouses} warehouse{'s' * (scale.warehouses > 1)}{', scaled down' * (scale.items < ITEMS)}"
    rows = [[name, *(cells[name] for cells in columns)] for name in columns[0]]
    return markdown.table([f"{size}; not an audited TPC-C result", *(database.name for database in results)], rows)


def compare(args: argparse.Namespace) -> None:
    tables = []
    for warehouses in args.tpcc:
        scale = Scale(warehouses, CUSTOMERS // args.scale_down, ITEMS // args.scale_down)
        tables.append(table(scale, measure(args, scale)))
        print(f"the consistency conditions hold\n\n{tables[-1]}\n", flush=True)
        Path(f"{args.out}.md").write_text("\n\n".join(tables) + "\n")
