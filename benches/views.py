"""Measures what a materialized view and a unique index cost the writes to their table.

Usage: python3 -m benches.views BINARY [--rows N] [--rounds N]
"""

import argparse
import statistics
import time
from collections.abc import Callable
from contextlib import ExitStack

from benches import markdown
from tests.operations.support import Nodes, Sandbox

COLUMNS = 5
COLUMN_BYTES = 34
# The keyspace of each variant, and what it adds to a table.
VARIANTS = {
    "plain": "",
    "viewed": """CREATE MATERIALIZED VIEW {table}_view AS SELECT * FROM {table}
        WHERE {column} IS NOT NULL AND {key} IS NOT NULL PRIMARY KEY ({column}, {key})""",
    "indexed": "CREATE UNIQUE INDEX ON {table} ({column})",
}


class Tables:
    """A cluster with a table of each variant for inserts, and one for updates."""

    def __init__(self, box: Sandbox, rows: int) -> None:
        self.box, self.nodes, self.rows = box, Nodes(box, "cluster", 3).start(), 1
        for keyspace, ddl in VARIANTS.items():
            self.load(keyspace)
            self.update(keyspace, 0)
            if ddl:
                self.nodes.cql(ddl.format(table=f"{keyspace}.usertable", column="field0", key="y_id"))
                self.nodes.cql(ddl.format(table=f"{keyspace}.standard1", column='"C0"', key="key"))
        self.rows = rows
        for keyspace in VARIANTS:
            self.update(keyspace, 0)

    def rate(self, keyspace: str, *command: str) -> float:
        began = time.monotonic()
        self.box.run("workload", *command, *self.nodes.contacts(), "--timestamps", f"--keyspace={keyspace}")
        return self.rows / (time.monotonic() - began)

    def load(self, keyspace: str) -> float:
        shape = (f"--fields={COLUMNS}", f"--field-length={COLUMN_BYTES}")
        return self.rate(keyspace, "ycsb", "init", f"--records={self.rows}", "--in-flight=128", *shape)

    def insert(self, keyspace: str, _round: int) -> float:
        self.nodes.cql(f"TRUNCATE {keyspace}.usertable")
        return self.load(keyspace)

    def update(self, keyspace: str, number: int) -> float:
        """The values depend on their size, so each round changes every row's key in the view."""
        shape = (f"--columns={COLUMNS}", f"--column-size={COLUMN_BYTES + number % 2}")
        return self.rate(keyspace, "stress", "write", f"--ops={self.rows}", "--clients=128", *shape)


def compare(title: str, measure: Callable[[str, int], float], rounds: int) -> None:
    rates = [[measure(keyspace, number) for keyspace in VARIANTS] for number in range(1, rounds + 1)]
    cells = [f"{statistics.median(rate[0] for rate in rates):,.0f}"]
    for variant in range(1, len(VARIANTS)):
        ratios = [rate[variant] / rate[0] for rate in rates]
        cells.append(f"{statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})")
    print(markdown.row(title, *cells), flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--rows", type=int, default=30_000, help="written in each run")
    parser.add_argument("--rounds", type=int, default=5)
    args = parser.parse_args()
    with ExitStack() as stack:
        tables = Tables(Sandbox(stack, args.binary), args.rows)
        print(markdown.head("Write", "Per second without either", "Ratio with a view", "Ratio with a unique index"))
        compare("Insert of a new row", tables.insert, args.rounds)
        compare("Update that changes the key", tables.update, args.rounds)


if __name__ == "__main__":
    main()
