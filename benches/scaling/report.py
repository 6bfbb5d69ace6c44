"""The results of the cases, as tables and as a figure."""

from dataclasses import dataclass, field
from statistics import median

from benches import markdown
from benches.compare.report import COLOURS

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
        left, length, y = 290, 300, 46
        bars = [("Cassandra on 6 machines, mix (published)", PUBLISHED, COLOURS[1])]
        bars += [(name, median(ratios), COLOURS[0]) for name, ratios in self.of_linear.items()]
        shapes = [
            '<text x="8" y="18" font-weight="bold">Throughput of each node, against a cluster of three</text>',
            '<text x="8" y="34">100 % is linear. The nodes of accordd share the cores of one machine.</text>',
        ]
        for name, ratio, colour in bars:
            width = round(ratio * length)
            shapes.append(f'<text x="{left - 8}" y="{y + 12}" text-anchor="end">{name}</text>')
            shapes.append(f'<rect x="{left}" y="{y}" width="{width}" height="16" fill="{colour}"/>')
            shapes.append(f'<text x="{left + width + 4}" y="{y + 12}">{100 * ratio:.0f} %</text>')
            y += 22
        size = f'width="{left + length + 110}" height="{y}"'
        head = f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="12">'
        return "\n".join([head, f'<rect {size} fill="white"/>', *shapes, "</svg>\n"])


def percent(ratios: list[float]) -> str:
    """The median, and the range."""
    return f"{100 * median(ratios):.0f} % ({100 * min(ratios):.0f} to {100 * max(ratios):.0f})"
