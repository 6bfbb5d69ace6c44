"""Runs TPC-C in turns on accordd and PostgreSQL, and reports each at its best number of clients."""

import argparse
import tempfile
import time
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path
from statistics import median

from benches import markdown

from .accordd import build
from .cli import PORTS_PER_SUBJECT
from .tpcc_subjects import ISOLATION_LEVELS, AccorddDatabase, Database, PostgresDatabase, Rates, Scale, load_postgres

CUSTOMERS = 3000
ITEMS = 100_000


@dataclass
class Result:
    database: Database
    clients: int
    rounds: list[Rates] = field(default_factory=list)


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
            servers = load_postgres(stack, folder, port, args.nodes, scale)
            databases += [PostgresDatabase(servers, isolation, scale) for isolation in ISOLATION_LEVELS]
        print(f"{spec}: started and loaded in {time.monotonic() - began:.0f} s", flush=True)
    return databases


def run_once(database: Database, clients: int, seconds: int) -> Rates:
    rates = database.measure(clients, seconds)
    print(f"{database.name}, {clients} clients: {rates.tpmc:,.0f} tpmC", flush=True)
    return rates


def best_clients(database: Database, seconds: int) -> int:
    """These runs also warm the caches. They do not count, because the best of several runs is partly luck."""
    return max(database.client_counts, key=lambda clients: run_once(database, clients, seconds).tpmc)


def measure(args: argparse.Namespace, scale: Scale) -> list[Result]:
    print(f"warehouses: {scale.warehouses}", flush=True)
    with ExitStack() as stack:
        databases = start(stack, args, scale)
        results = [Result(database, best_clients(database, args.seconds)) for database in databases]
        for number in range(args.rounds):
            for result in results[:: -1 if number % 2 else 1]:
                result.rounds.append(run_once(result.database, result.clients, args.seconds))
        for database in databases:
            database.check()
    return results


def column(result: Result, first: Result) -> dict[str, str]:
    """The cells of one database by the names of their rows."""
    rounds = result.rounds
    ratios = [ours.tpmc / max(theirs.tpmc, 1) for ours, theirs in zip(first.rounds, rounds, strict=True)]
    ratio = "" if result is first else f"; **{median(ratios):.2f}** ({min(ratios):.2f} to {max(ratios):.2f})"
    return {
        "tpmC": f"{median(it.tpmc for it in rounds):,.0f}{ratio}",
        "best number of clients": f"{result.clients} of {', '.join(map(str, result.database.client_counts))}",
        # A database that lets its deliveries pile up gains tpmC.
        "Deliveries per minute": f"{60 * median(it.by_type['delivery'] for it in rounds):,.0f}",
        "p99, ms": f"{median(it.p99_ms for it in rounds):.1f}",
        "client retries per 100 transactions": f"{median(it.client_retries for it in rounds):.2f}",
        "failures per 100 transactions, worst round": f"{max(it.failures for it in rounds):.2f}",
    }


def table(scale: Scale, results: list[Result]) -> str:
    columns = [column(result, results[0]) for result in results]
    size = f"{scale.warehouses} warehouse{'s' * (scale.warehouses > 1)}{', scaled down' * (scale.items < ITEMS)}"
    rows = [[name, *(cells[name] for cells in columns)] for name in columns[0]]
    return markdown.table([f"{size}; not an audited TPC-C result", *(it.database.name for it in results)], rows)


def compare(args: argparse.Namespace) -> None:
    tables = []
    for warehouses in args.tpcc:
        scale = Scale(warehouses, CUSTOMERS // args.scale_down, ITEMS // args.scale_down)
        tables.append(table(scale, measure(args, scale)))
        print(f"the consistency conditions hold\n\n{tables[-1]}\n", flush=True)
        Path(f"{args.out}.md").write_text("\n\n".join(tables) + "\n")
