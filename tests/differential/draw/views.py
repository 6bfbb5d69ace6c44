"""CREATE MATERIALIZED VIEW, and the read that checks a view's contents."""

from dataclasses import dataclass

from ..statement import TABLE, BaseRead, Statement, Tag
from .context import Context
from .tables import Column, Table, names

NEW_VIEW = Tag("new-view")


@dataclass(frozen=True)
class View:
    create: Statement
    check: Statement


def can_be_key(column: Column) -> bool:
    ty = column.type
    return not (column.static or ty.is_multi_cell or ty.contains("duration") or "vector" in str(ty))


def draw_layout(cx: Context) -> Table:
    """The base's key in any order, mostly with one more column, and all or some of the other columns."""
    key = list(cx.table.key)
    if cx.chance(0.8):
        key += cx.some([it for it in cx.table.cells if can_be_key(it)], 1)
    cx.rng.shuffle(key)
    cells = [it for it in cx.table.cells if not it.static and it not in key]
    if cx.chance(0.5):
        cells = [it for it in cells if cx.chance(0.5)]
    width = cx.rng.choice((1, 1, 2))
    return Table(tuple(key[:width]), tuple(key[width:]), tuple(cells))


def draw_filter(cx: Context) -> str:
    column = cx.rng.choice(cx.table.key)
    if cx.chance(0.3):
        return f"{column.name} IN ({cx.value(column).literal}, {cx.value(column).literal})"
    return f"{column.name} {cx.rng.choice(('=', '<=', '>=', '>'))} {cx.value(column).literal}"


def create(cx: Context, name: str, layout: Table, filters: list[str]) -> Statement:
    selected = "*" if len(layout.columns) == len(cx.table.columns) else names(layout.columns)
    where = " AND ".join([*(f"{it.name} IS NOT NULL" for it in layout.key), *filters])
    key = ", ".join([f"({names(layout.partition)})", *(it.name for it in layout.clustering)])
    text = f"CREATE MATERIALIZED VIEW {name} AS SELECT {selected} FROM {TABLE} WHERE {where} PRIMARY KEY ({key})"
    if layout.clustering and cx.chance(0.5):
        order = ", ".join(f"{it.name} {cx.rng.choice(('ASC', 'DESC'))}" for it in layout.clustering)
        text += f" WITH CLUSTERING ORDER BY ({order})"
    return Statement("alter", (NEW_VIEW, text))


def check(cx: Context, name: str, layout: Table, filters: list[str]) -> Statement:
    functions = ("ttl", "writetime") if cx.timestamp else ("ttl",)
    selectors = names(layout.columns) + "".join(f", {call}({it.name})" for call in functions for it in layout.cells)
    key_ttl = "".join(f", ttl({it.name})" for it in layout.key if it in cx.table.cells)
    where = f" WHERE {' AND '.join(filters)} ALLOW FILTERING" if filters else ""
    # Cassandra can omit a row whose INSERT has expired, unless a cell that keeps it alive is selected.
    others = "".join(f", {it.name}" for it in cx.table.cells if it not in layout.columns)
    text = f"SELECT {selectors}{key_ttl}{others} FROM {TABLE}{where}"
    base = BaseRead(text, len(layout.partition), len(layout.key), has_key_ttl=bool(key_ttl))
    return Statement("view", (base, f"SELECT {selectors} FROM {name}"), page_size=cx.rng.choice((0, 0, 3)))


def draw_view(cx: Context, number: int) -> View:
    name = f"{TABLE}_v{number}"
    layout = draw_layout(cx)
    filters = [draw_filter(cx)] if cx.chance(0.3) else []
    return View(create(cx, name, layout, filters), check(cx, name, layout, filters))
