"""Markdown tables, the form in which the benchmarks print their results."""

from collections.abc import Iterable, Sequence


def row(*cells: object) -> str:
    return f"| {' | '.join(map(str, cells))} |"


def head(*names: str) -> str:
    return f"{row(*names)}\n{row(*['---'] * len(names))}"


def table(names: Sequence[str], rows: Iterable[Iterable[object]]) -> str:
    return "\n".join([head(*names), *(row(*cells) for cells in rows)])


def tables_in(output: str) -> str:
    """The tables among other lines, with a blank line between two of them."""
    lines = [line for line in output.splitlines() if line.startswith("|")]
    for index, line in enumerate(lines):
        if index > 1 and line.lstrip("| ").startswith("---"):
            lines[index - 1] = f"\n{lines[index - 1]}"
    return "\n".join(lines)
