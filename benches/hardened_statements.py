"""Times single statements of one client on a quorum table, a Full-Sym table and a serial table."""

import statistics
import time
from collections import defaultdict

from benches import markdown
from tests.hardened.cluster import REPLICATION, FourNodes

# The name of each table in the report, and its options.
TABLES = {
    "quorum table": "transactional_mode = 'off'",
    "Full-Sym": "hardened = true",
    "Full-Sym, serial": "hardened = true AND hardened_options = {'serial': 'true'}",
}
KEY = "statements.key"
SCANS = 5


def run_script(nodes: FourNodes, statements: list[str]) -> tuple[float, list[str]]:
    """The seconds that the shell takes for the statements, and the lines that it prints."""
    (nodes.dir / "script.cql").write_text(";\n".join(["CONSISTENCY QUORUM", *statements]) + ";\n")
    start = time.monotonic()
    output = nodes.run("cql", *nodes.contacts(), f"--key={KEY}", "--format=csv", "--file=script.cql")
    return time.monotonic() - start, output.lower().splitlines()


def create(nodes: FourNodes) -> dict[str, str]:
    """Returns the CQL name of each table."""
    names = {label: f"statements_{number}.t" for number, label in enumerate(TABLES)}
    hardened = []
    for label, name in names.items():
        keyspace = name.partition(".")[0]
        ddl = [
            f"CREATE KEYSPACE {keyspace} {REPLICATION}",
            f"CREATE TABLE {name} (k int PRIMARY KEY, v int) WITH {TABLES[label]}",
        ]
        if "hardened" in TABLES[label]:
            nodes.admin("ddl", *ddl)
            hardened.append(f"--write={keyspace}")
        else:
            nodes.run("cql", *nodes.contacts(), "-e", ";".join(ddl))
    nodes.admin("add-client", "statements", f"--out={KEY}", *hardened)
    return names


def measure(nodes: FourNodes, name: str, is_serial: bool, rows: int) -> dict[str, float]:
    """The milliseconds of each kind of statement, without the shell's start."""
    scripts = {
        "UPDATE": ([f"UPDATE {name} SET v = -1 WHERE k = {key}" for key in range(rows)], None),
        "SELECT": ([f"SELECT v FROM {name} WHERE k = {key}" for key in range(rows)], "-1"),
        f"scan of {rows:,} rows": ([f"SELECT count(*) FROM {name}"] * SCANS, str(rows)),
    }
    if is_serial:
        swaps = [f"UPDATE {name} SET v = 1 WHERE k = {key} IF v = -1" for key in range(rows)]
        scripts["compare-and-set"] = (swaps, "true")
    # One slow start could exceed the time of all scans.
    start = min(run_script(nodes, [f"SELECT v FROM {name} WHERE k = -1"])[0] for _ in range(3))
    costs = {}
    for kind, (statements, result) in scripts.items():
        seconds, lines = run_script(nodes, statements)
        if result is not None and lines.count(result) != len(statements):
            raise RuntimeError(f"{kind} on {name} did not return {result} each time: {lines[:10]}")
        costs[kind] = 1000 * (seconds - start) / len(statements)
    return costs


def table(nodes: FourNodes, rows: int, rounds: int) -> str:
    """Runs the tables in turns, and returns the median times."""
    names = create(nodes)
    costs: dict[tuple[str, str], list[float]] = defaultdict(list)
    for _ in range(rounds):
        for label, name in names.items():
            for kind, millis in measure(nodes, name, "serial" in TABLES[label], rows).items():
                costs[label, kind].append(millis)
    kinds = list(dict.fromkeys(kind for _, kind in costs))
    lines = []
    for label in names:
        cells = [costs.get((label, kind)) for kind in kinds]
        lines.append([label, *(f"{statistics.median(cell):.1f}" if cell else "" for cell in cells)])
    return markdown.table(["ms for one client", *kinds], lines)
