"""SELECT statements."""

from ..statement import TABLE, Computed, Items, Node, Operand, optional
from .context import RANGES, Context
from .datatypes import Type
from .expressions import expression
from .filters import filters, tuple_slice
from .scalars import NUMBERS, SCALARS
from .tables import Column, names


def selector(cx: Context, column: Column) -> Node:
    if cx.mistake():
        return cx.rng.choice(("missing", "ttl(p)", "writetime(p)"))
    if column.type.name in ("map", "set") and cx.chance(0.3):
        return cx.part(column)[0]
    if column in cx.table.cells and cx.chance(0.3):
        function = cx.rng.choice(("ttl", "writetime", "writetime", "maxwritetime")) if cx.timestamp else "ttl"
        has_parts = column.type.name in ("map", "set") or column.type.fields
        return f"{function}(", cx.part(column)[0] if has_parts and cx.chance(0.5) else column.name, ")"
    if cx.chance(0.05):
        return f"token({names(cx.table.partition)})"
    return column.name, optional(' AS "Alias"') if cx.chance(0.1) else ""


def aggregate(cx: Context, column: Column) -> Node:
    functions = ["count", "min", "max"]
    if column.type.name in (*NUMBERS, "counter") or cx.mistake():
        functions += ["sum", "avg"]
    if cx.chance(0.3):
        return cx.rng.choice(("count(*)", "count(*)", "count(1)", column.name))
    function = cx.rng.choice(functions)
    return f"{function}({column.name})"


def selection(cx: Context, aggregate_rate: float = 0.2) -> Node:
    if cx.chance(0.3):
        return "*"
    draw = aggregate if cx.chance(aggregate_rate) else selector
    return Items(tuple(draw(cx, column) for column in cx.some(cx.table.columns, 4)))


def computed(cx: Context, column: Column) -> Node:
    return Operand(column.name), expression(cx, column), optional(" AS e") if cx.chance(0.2) else ""


def head(cx: Context) -> Node:
    """A statement up to its WHERE clause."""
    if cx.chance(0.1):
        columns = tuple(it.name for it in cx.some(cx.table.columns, 4))
        return "SELECT JSON ", "*" if cx.chance(0.4) else Items(columns), f" FROM {TABLE}"
    if cx.chance(0.3):
        return "SELECT ", Computed(tuple(computed(cx, it) for it in cx.some(cx.table.columns, 3))), f" FROM {TABLE}"
    return "SELECT ", selection(cx), f" FROM {TABLE}"


def order_by(cx: Context) -> Node:
    reverse = cx.chance(0.7)
    columns = cx.some(cx.table.columns, 2) if cx.mistake(0.3) else cx.table.clustering[: cx.rng.randint(1, 3)]
    items = (f"{column.name} {'DESC' if column.descending ^ reverse ^ cx.mistake() else 'ASC'}" for column in columns)
    return Items(tuple(items), minimum=0, prefix=" ORDER BY ")


def limits(cx: Context, *, filtering: bool) -> Node:
    return (
        optional(" PER PARTITION LIMIT ", cx.integer(1, 2)) if cx.chance(0.1) else "",
        optional(" LIMIT ", cx.integer(1, 2, 3, 100)) if cx.chance(0.25) else "",
        optional(" ALLOW FILTERING") if filtering != cx.mistake(0.2) else "",
    )


def select(cx: Context) -> Node:
    """Reads named partitions."""
    ordered, filtering = cx.chance(0.25), cx.chance(0.2)
    relations = cx.equalities(cx.table.partition, 0.25)
    if filtering:
        relations += filters(cx, cx.table.clustering + cx.table.cells)
    else:
        relations += tuple_slice(cx) if cx.table.clustering and cx.chance(0.25) else cx.slice(0.25)
    tail = cx.where(relations), order_by(cx) if ordered else "", limits(cx, filtering=filtering)
    return head(cx), tail


def token_bound(cx: Context, operator: str) -> Node:
    key = cx.table.partition
    left = f"token({names(key)}) {operator} "
    if cx.chance(0.5):
        values = [cx.value(column) for column in key]
        terms = tuple(cx.term(column.type, value) for column, value in zip(key, values, strict=True))
        right: Node = "token(", Items(terms, minimum=len(key)), ")"
    else:
        right = cx.term(Type("bigint"), cx.rng.choice(SCALARS["bigint"]))
    return left, right


def scan(cx: Context) -> Node:
    """Reads the whole table or a token range."""
    filtering = cx.chance(0.5)
    relations = filters(cx, cx.table.columns) if filtering else []
    if cx.chance(0.3):
        sides = [("=",)] if cx.chance(0.15) else cx.some((RANGES[:2], RANGES[2:]), 2)
        relations += [token_bound(cx, cx.rng.choice(side)) for side in sides]
    return head(cx), cx.where(relations), limits(cx, filtering=filtering)


def distinct(cx: Context) -> Node:
    statics = [it for it in cx.table.cells if it.static and cx.chance(0.5)]
    columns = cx.some(cx.table.columns, 3) if cx.mistake(0.3) else [*cx.table.partition, *statics]
    relations = cx.equalities(cx.table.partition, 0.6) if cx.chance(0.4) else []
    if not relations and cx.chance(0.3):
        relations.append(token_bound(cx, cx.rng.choice(RANGES)))
    return f"SELECT DISTINCT {names(columns)} FROM {TABLE}", cx.where(relations), limits(cx, filtering=False)


def grouped(cx: Context) -> Node:
    table, filtering = cx.table, cx.chance(0.15)
    is_named = cx.chance(0.5)
    relations = cx.equalities(table.partition, 0.3) + cx.slice(0.2) if is_named else []
    relations += filters(cx, table.cells) if filtering else []
    key = table.key[: cx.rng.randint(len(table.partition), len(table.key))]
    key = tuple(cx.some(table.columns, 2)) if cx.mistake(0.3) else key[cx.chance(0.1) :] or key
    order = order_by(cx) if is_named and cx.chance(0.2) else ""
    tail = cx.where(relations), f" GROUP BY {names(key)}", order, limits(cx, filtering=filtering)
    return "SELECT ", selection(cx, 0.85), f" FROM {TABLE}", tail


def check(cx: Context) -> Node:
    """Reads every cell of the table, to detect a write that had different effects on the two servers."""
    selectors = [column.name for column in cx.table.columns]
    for function in ("ttl", "writetime") if cx.timestamp else ("ttl",):
        selectors += [f"{function}({column.name})" for column in cx.table.cells]
    return "SELECT ", Items(tuple(selectors)), f" FROM {TABLE}"
