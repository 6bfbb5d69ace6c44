"""Statements on tables of counters."""

from dataclasses import replace

from ..statement import TABLE, Items, Node
from . import writes
from .context import Context
from .datatypes import COUNTER
from .tables import Column, Table


def with_counters(table: Table) -> Table:
    return replace(table, cells=tuple(replace(cell, type=COUNTER) for cell in table.cells), default_ttl=0)


def change(cx: Context, column: Column) -> Node:
    name, sign = column.name, cx.rng.choice("++-")
    start = f"{name} = " if cx.mistake() else cx.rng.choice((f"{name} = {name} {sign} ", f"{name} {sign}= "))
    return start, cx.assigned(COUNTER) if cx.chance(0.2) else cx.term(COUNTER)


def increment(cx: Context) -> Node:
    columns = writes.targets(cx, 3)
    where = cx.where(cx.equalities(writes.key_for(cx, columns), 0.12))
    options = cx.rng.choice((" USING TTL 5", " USING TIMESTAMP 5")) if cx.mistake() else ""
    changes = Items(tuple(change(cx, column) for column in columns))
    return f"UPDATE {TABLE}{options} SET ", changes, where, " IF EXISTS" if cx.mistake() else ""


def counter_batch(cx: Context) -> Node:
    kind = "" if cx.mistake(0.3) else cx.rng.choice(("COUNTER ", "COUNTER ", "UNLOGGED "))
    members = tuple(writes.insert(cx) if cx.mistake() else increment(cx) for _ in range(cx.rng.randint(1, 3)))
    return f"BEGIN {kind}BATCH ", Items(members, "; "), " APPLY BATCH"
