"""The results of the cases, as tables and as a figure."""

from dataclasses import dataclass, field
from statistics import median

from benches import figures, markdown
from benches.figures import Bar, Panel

# NTT's evaluation of Cassandra's Accord: the mix on six machines, as a part of twice that on three.
PUBLISHED = 1.01


@dataclass
class Results:
    # By the cluster and the load: in each round, the throughput as a part of linear.
    of_linear: dict[str, list[float]] = field(default_factory=dict)
    # By the table's title, its column and its row.
    cells: dict[str, dict[str, dict[str, str]]] = field(default_factory=dict)

    def add(self, title: str, column: str, row: str, cell: str) -> None:
        print(f"{title}, {column}, {row}: {cell}", flush=True)
        self.cells.setdefault(title, {}).setdefault(column, {})[row] = cell

    def tables(self) -> str:
        tables = []
        for title, columns in self.cells.items():
            names = dict.fromkeys(row for column in columns.values() for row in column)
            rows = [[name, *(column.get(name, "") for column in columns.values())] for name in names]
            tables.append(markdown.table([title, *columns], rows))
        return "\n\n".join(tables)

    def plot(self) -> str:
        found = [("Cassandra on 6 machines, mix (published)", PUBLISHED, 1)]
        found += [(name, median(ratios), 0) for name, ratios in self.of_linear.items()]
        bars = [Bar(name, ratio, f"{100 * ratio:.0f} %", series) for name, ratio, series in found]
        note = "100 % is linear. The nodes of accordd share the cores of one machine."
        return figures.bars(note, [[Panel("Throughput of each node, against a cluster of three", bars)]])


def percent(ratios: list[float]) -> str:
    """The median, and the range."""
    return f"{100 * median(ratios):.0f} % ({100 * min(ratios):.0f} to {100 * max(ratios):.0f})"
