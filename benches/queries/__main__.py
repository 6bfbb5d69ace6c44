"""Measures the CPU time of ordinary queries on accordd, Cassandra 6 and PostgreSQL, in turns, and compares their rows.

Run it from the repository's root: python3 -m benches.queries --help
"""

import argparse
import asyncio
import re
import statistics
import tempfile
from contextlib import ExitStack
from pathlib import Path

from benches import markdown
from benches.compare.cli import integer, report_errors
from tests.launcher import Sandbox

from .cases import DIMENSION, SEARCHES, Case, cases, random_vectors, stored_vectors, tables
from .servers import Postgres, Rows, Server, start_accordd, start_cassandra

PAGE_SIZE = 5000
OTHERS = ("cassandra", "postgres")


async def start(stack: ExitStack, args: argparse.Namespace) -> list[Server]:
    def folder(name: str) -> Path:
        path = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="accordd-queries-"))) / name
        path.mkdir()
        return path

    # The client follows a limited number of pages.
    page_size = int(PAGE_SIZE * max(1, args.scale / 4))
    servers: list[Server] = [await start_accordd(stack, path, args.nodes, args.mode, page_size) for path in args.binary]
    if len(servers) == 1:
        servers[0].name = "accordd"
    if "cassandra" in args.others:
        servers.append(await start_cassandra(stack, folder("cassandra"), args.nodes, page_size))
    if "postgres" in args.others:
        servers.append(Postgres(stack, folder("postgres"), Sandbox(stack, args.binary[0]).reserve_ports()))
    return servers


def recall_note(case: Case, server: Server, found: list[Rows], expected: list[Rows]) -> str:
    """Fails if the rows differ where they must not."""
    if case.has_recall:
        common = sum(len(own & right) for own, right in zip(found, expected, strict=True))
        return f" (recall {common / sum(map(len, expected)):.2f})"
    if found != expected:
        raise RuntimeError(f"{case.name}: {server.name} has other rows, {len(found[0])} for {len(expected[0])}")
    return ""


async def measure_case(case: Case, servers: list[Server], args: argparse.Namespace) -> tuple[int, dict[str, str]]:
    """The number of rows, and the cell of each server. The first server's exact search has the expected vectors."""
    expected = await servers[0].rows(case._replace(table="notes") if case.has_recall else case)
    notes = {server.name: recall_note(case, server, await server.rows(case), expected) for server in servers}
    for server in servers:
        await server.cpu_ms(case, args.warm_up if "Cassandra" in server.name else 0)
    times: dict[str, list[float]] = {server.name: [] for server in servers}
    for _ in range(args.rounds):
        for server in servers:
            times[server.name].append(await server.cpu_ms(case, args.seconds))
    medians = {name: statistics.median(of) for name, of in times.items()}
    return len(expected[0]), {name: f"{ms:,.{2 if ms < 10 else 0}f}{notes[name]}" for name, ms in medians.items()}


async def measure(args: argparse.Namespace) -> None:
    vectors = stored_vectors(args.vectors) if args.vectors else random_vectors(int(args.notes * args.scale))
    chosen = [case for case in cases(vectors) if re.search(args.only, f"{case.table} {case.name}")]
    used = {case.table for case in chosen} | {"notes" for case in chosen if case.has_recall}
    with ExitStack() as stack:
        servers = await start(stack, args)
        holders: dict[str, list[Server]] = {name: [] for name in used}
        for table in tables(args.scale, vectors):
            for server in servers if table.name in used else []:
                if server.supports(table):
                    await server.load(table)
                    holders[table.name].append(server)
        for server in servers:
            server.settle()
        print(markdown.head("CPU time in ms", "Rows", *(server.name for server in servers)))
        for case in chosen:
            count, cells = await measure_case(case, holders[case.table], args)
            print(
                markdown.row(case.name, f"{count:,}", *(cells.get(server.name, "") for server in servers)), flush=True
            )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("binary", type=Path, nargs="+", help="the builds of accordd; the first has the expected rows")
    parser.add_argument("--others", nargs="*", choices=OTHERS, default=list(OTHERS), help="the servers beside them")
    parser.add_argument("--nodes", type=integer(1, 5), default=1, help="each with all rows; PostgreSQL has one")
    parser.add_argument("--mode", choices=("full", "off"), default="full", help="the transactional_mode of accordd")
    parser.add_argument("--scale", type=float, default=1, help="a factor for the rows of all tables")
    parser.add_argument("--notes", type=integer(100), default=100_000, help="the random vectors at scale 1")
    about_file = f"other vectors, each {DIMENSION} big-endian floats; the last {SEARCHES} are searched for"
    parser.add_argument("--vectors", type=Path, help=about_file)
    parser.add_argument("--only", default="", help="a pattern for the tables or names of the queries")
    parser.add_argument("--rounds", type=integer(1), default=3)
    parser.add_argument("--seconds", type=float, default=1, help="of each run")
    parser.add_argument(
        "--warm-up", type=float, default=20, help="the seconds for which Cassandra runs each query first"
    )
    asyncio.run(measure(parser.parse_args()))


if __name__ == "__main__":
    report_errors(main)
