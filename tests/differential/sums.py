"""Finds what a read would return if `sum()` wrapped as in Cassandra, where accordd refuses the total."""

import re
from collections.abc import Callable
from dataclasses import replace

from .outcome import Outcome, Spec
from .statement import Statement, flatten
from .wire import Connection

SUM_OVERFLOW = "the result of sum() does not fit"
WIDTHS = {"tinyint": 1, "smallint": 2, "int": 4, "bigint": 8, "counter": 8}
SUM = re.compile(r"sum\((.+)\)")


def with_sums_as(statement: Statement, selector: Callable[[str], str]) -> Statement:
    """The statement with `selector(column)` in place of each `sum(column)`."""
    leaves = []
    for leaf in flatten([statement.tree], []):
        match = SUM.fullmatch(leaf) if isinstance(leaf, str) else None
        leaves.append(selector(match[1]) if match else leaf)
    return replace(statement, tree=tuple(leaves))


def wrap(totals: Outcome, widths: dict[int, int]) -> Outcome | None:
    """Cuts the exact totals to the `widths` of their positions. `None` if all fit, so that the refusal was wrong."""
    rows = [list(row) for row in totals.rows]
    exceeds = False
    for row in rows:
        for position, width in widths.items():
            total = int.from_bytes(row[position] or b"", signed=True)
            low = (total % 256**width).to_bytes(width)
            exceeds |= int.from_bytes(low, signed=True) != total
            row[position] = low
    return replace(totals, rows=tuple(map(tuple, rows))) if exceeds else None


async def with_wrapped_sums(accordd: Connection, statement: Statement, table: str) -> Outcome | None:
    # The greatest value has the type of the sum, and cannot overflow.
    typed = await accordd.run(with_sums_as(statement, lambda column: f'max({column}) AS "sum {column}"'), table)
    columns = list(typed.columns)
    widths = {}
    integers = set()
    for position, spec in enumerate(typed.columns):
        if spec.name.startswith("sum "):
            column = spec.name.removeprefix("sum ")
            columns[position] = Spec(f"system.sum({column})", spec.type)
            if spec.type in WIDTHS:
                widths[position] = WIDTHS[spec.type]
                integers.add(column)
    exact = with_sums_as(statement, lambda it: f"sum(CAST({it} AS varint))" if it in integers else f"sum({it})")
    return wrap(replace(await accordd.run(exact, table), columns=tuple(columns)), widths)
