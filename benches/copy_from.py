"""Loads one CSV file into three nodes with `accordd cql` and with cqlsh in turns, and then ten times that file.

Usage: python3 -m benches.copy_from BINARY [--rows N] [--rounds N] [--cqlsh PROGRAM]
"""

import argparse
import os
import statistics
import time
from contextlib import ExitStack, suppress
from itertools import count
from pathlib import Path
from typing import NamedTuple

from benches import markdown
from benches.usage import cpu_seconds, kibibytes
from tests.launcher import ROOT
from tests.operations.support import HOST, Nodes, Sandbox, replication

COLUMNS = "id bigint PRIMARY KEY, added timestamp, name text, price decimal, stock int"
TABLE_NUMBERS = count()


class Load(NamedTuple):
    seconds: float
    loader_cpu: float
    nodes_cpu: float
    mebibytes: float


def write_file(path: Path, rows: int) -> None:
    with path.open("w") as file:
        for row in range(rows):
            added = f"2024-03-{1 + row % 28:02} 10:{row % 60:02}:00.000+0000"
            file.write(f'{row},{added},"lamp {row}, brass",{row % 500}.99,{row % 97}\n')


def load(nodes: Nodes, rows: int, cqlsh: str | None = None) -> Load:
    table = f"k.t{next(TABLE_NUMBERS)}"
    nodes.cql(f"CREATE TABLE {table} ({COLUMNS})")
    target = (HOST, str(nodes.client_port(1))) if cqlsh else ("cql", *nodes.contacts())
    before, nodes_before, peak = os.times(), cpu_seconds(nodes), 0
    loader = nodes.box.spawn("load.log", *target, "-e", f"COPY {table} FROM '{rows}.csv'", program=cqlsh)
    while loader.poll() is None:
        with suppress(OSError, IndexError):
            peak = kibibytes(loader.pid, "VmHWM")
        time.sleep(0.02)
    after, nodes_cpu = os.times(), cpu_seconds(nodes) - nodes_before
    if loader.returncode != 0 or nodes.cql(f"SELECT count(*) FROM {table}") != [str(rows)]:
        raise RuntimeError(nodes.box.read("load.log")[-2000:])
    cpu = after.children_user + after.children_system - before.children_user - before.children_system
    return Load(after.elapsed - before.elapsed, cpu, nodes_cpu, peak / 1024)


def line(loader: str, rows: int, loads: list[Load]) -> str:
    median = Load(*map(statistics.median, zip(*loads, strict=True)))
    cpu = (f"{seconds / rows * 1e6:.0f} µs" for seconds in (median.loader_cpu, median.nodes_cpu))
    # cqlsh has further processes.
    memory = "" if loader == "cqlsh" else f"{median.mebibytes:.0f} MiB"
    return markdown.row(loader, f"{rows:,}", f"{rows / median.seconds:,.0f}", *cpu, memory)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--rows", type=int, default=100_000)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--cqlsh", default=os.environ.get("ACCORDD_CQLSH", str(ROOT / ".venv/bin/cqlsh")))
    args = parser.parse_args()
    with ExitStack() as stack:
        box = Sandbox(stack, args.binary)
        box.env["HOME"] = str(box.dir)
        nodes = Nodes(box, "cluster", 3).start()
        nodes.cql(f"CREATE KEYSPACE k {replication(3)}")
        for rows in (args.rows, 10 * args.rows):
            write_file(box.dir / f"{rows}.csv", rows)
        pairs = [(load(nodes, args.rows, args.cqlsh), load(nodes, args.rows)) for _ in range(args.rounds)]
        print(markdown.head("Loader", "Rows", "Rows/s", "Its CPU per row", "The nodes' CPU per row", "Its memory"))
        print(line("cqlsh", args.rows, [theirs for theirs, _ in pairs]))
        print(line("accordd cql", args.rows, [ours for _, ours in pairs]), flush=True)
        print(line("accordd cql", 10 * args.rows, [load(nodes, 10 * args.rows)]))
        print("\nspeed relative to cqlsh:", *(f"{theirs.seconds / ours.seconds:.2f}" for theirs, ours in pairs))


if __name__ == "__main__":
    main()
