"""ALTER TABLE, ALTER TYPE and TRUNCATE."""

from collections.abc import Iterator
from dataclasses import replace

from ..statement import TABLE, Statement
from .context import Context
from .datatypes import INT, Type, draw_type
from .tables import Column, draw_cell

# Statements that are refused or change nothing, whatever the table.
WITHOUT_EFFECT = (
    "ADD p int", "ADD IF NOT EXISTS p int", "ADD n counter", "ADD n list<list<int>>", "ADD n missing",
    "ADD (n int, n int)", "ADD n frozen<int>", "ADD n set<counter>", "DROP p", "DROP missing", "DROP IF EXISTS missing",
    "ALTER p TYPE blob", "WITH missing = 1", "WITH default_time_to_live = -1", "WITH gc_grace_seconds = -1",
    "WITH comment = 'a' AND comment = 'b'", "WITH bloom_filter_fp_chance = 2",
)  # fmt: skip


def alter(cx: Context, dropped: list[Column], number: int) -> Statement:
    """Draws a schema change and applies it to `cx.table` and `dropped`. `number` makes new column names unique."""
    table = cx.table
    droppable = [cell for cell in table.cells if cell.type.frozen or not cell.type.fields]
    match cx.rng.choice(("add", "drop", "drop", "restore", "restore", "option", "truncate", "none", "none")):
        case "add":
            column = draw_cell(cx.rng, f"b{number}", (), static=bool(table.clustering) and cx.chance(0.3))
            cx.table, text = replace(table, cells=(*table.cells, column)), f"ADD {column}"
        case "drop" if len(droppable) > 2:
            dropped.append(column := cx.rng.choice(droppable))
            cx.table = replace(table, cells=tuple(cell for cell in table.cells if cell != column))
            text = f"DROP {column.name}"
        case "restore" if dropped:
            column = dropped.pop()
            cx.table, text = replace(table, cells=(*table.cells, column)), f"ADD {column}"
        case "option":
            text = f"WITH default_time_to_live = {cx.rng.choice((0, 800_000))} AND comment = '{number}'"
        case "truncate":
            return Statement("truncate", f"TRUNCATE {TABLE}")
        case _:
            text = cx.rng.choice(WITHOUT_EFFECT)
    return Statement("alter", f"ALTER TABLE {TABLE} {text}")


def add_user_type(cx: Context) -> Iterator[Statement]:
    """Adds a column with a user type that only this table uses."""
    ty = Type(f"{TABLE}_type", (INT,), ("b",), frozen=cx.chance(0.5))
    column = Column("own", Type("list", (replace(ty, frozen=True),)) if cx.chance(0.3) else ty)
    cx.table = replace(cx.table, cells=(*cx.table.cells, column))
    yield Statement("alter", ty.create())
    yield Statement("alter", f"ALTER TABLE {TABLE} ADD {column}")


def alter_user_type(cx: Context, number: int) -> Statement:
    """Adds a field to the type from `add_user_type`, or renames its first field."""
    [column] = (it for it in cx.table.cells if it.name == "own")
    ty, name = column.type if column.type.fields else column.type.parts[0], f"f{number}"
    if cx.chance(0.6):
        part = draw_type(cx.rng, (), frozen=True, composite=0.2)
        text, ty = f"ADD {name} {part}", replace(ty, parts=(*ty.parts, part), fields=(*ty.fields, name))
    else:
        text, ty = f"RENAME {ty.fields[0]} TO {name}", replace(ty, fields=(name, *ty.fields[1:]))
    altered = replace(column, type=ty if column.type.fields else Type("list", (ty,)))
    cx.table = replace(cx.table, cells=tuple(altered if it is column else it for it in cx.table.cells))
    return Statement("alter", f"ALTER TYPE {ty.name} {text}")


def redefine(cx: Context) -> Iterator[Statement]:
    """Drops a column and adds it with another type. The two schemas may differ afterwards."""
    column = cx.rng.choice(cx.table.cells)
    yield Statement("alter", f"ALTER TABLE {TABLE} DROP {column.name}")
    yield Statement("alter", f"ALTER TABLE {TABLE} ADD {replace(column, type=Type('text'))}")
