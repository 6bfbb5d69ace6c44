"""Markdown tables, the form in which the benchmarks print their results."""

from collections.abc import Iterable, Sequence
from statistics import median


def row(*cells: object) -> str:
    return f"| {' | '.join(map(str, cells))} |"


def head(*names: str) -> str:
    return f"{row(*names)}\n{row(*['---'] * len(names))}"


def table(names: Sequence[str], rows: Iterable[Iterable[object]]) -> str:
    return "\n".join([head(*names), *(row(*cells) for cells in rows)])


def ratio(rounds: Sequence[float]) -> str:
    """The median of the rounds' ratios, and their range."""
    return f"**{median(rounds):.2f}** ({min(rounds):.2f} to {max(rounds):.2f})"


def tables_in(output: str) -> str:
    """The tables among other lines, with a blank line between two of them."""
    lines = [line for line in output.splitlines() if line.startswith("|")]
    for index, line in enumerate(lines):
        if index > 1 and line.lstrip("| ").startswith("---"):
            lines[index - 1] = f"\n{lines[index - 1]}"
    return "\n".join(lines)


def parse(text: str) -> dict[str, dict[str, dict[str, str]]]:
    """The cells of all tables: by the table's first heading, the row's first cell and the column's heading."""
    tables = {}
    for lines in filter(None, tables_in(text).split("\n\n")):
        names, _, *rows = ([cell.strip() for cell in line.split("|")[1:-1]] for line in lines.splitlines())
        tables[names[0]] = {cells[0]: dict(zip(names[1:], cells[1:], strict=True)) for cells in rows}
    return tables
