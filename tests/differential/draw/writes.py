"""INSERT, UPDATE, DELETE and BATCH, with and without conditions."""

import json
import struct
from collections.abc import Sequence
from enum import Enum, auto

from ..statement import MUTATION, TABLE, Items, Marker, Node, Tag, Values, optional, tags_of
from .context import COMPARISONS, Context
from .datatypes import Type
from .scalars import NULL, NUMBERS, quote
from .tables import Column


class Mode(Enum):
    PLAIN = auto()
    CONDITIONAL = auto()
    TRANSACTION = auto()


def timestamp(cx: Context) -> Node:
    """Rises slowly, so that many writes are older than stored data and some have the same timestamp."""
    assert cx.timestamp
    cx.timestamp += cx.rng.choice((0, 0, 1))
    value = cx.timestamp + cx.rng.randint(-4, 4)
    return "TIMESTAMP ", Marker(struct.pack(">q", value), str(value)) if cx.binds else str(value)


def using(cx: Context, mode: Mode, ttl_rate: float) -> Node:
    options: list[Node] = []
    if cx.expiring:
        return " USING TTL 1" if ttl_rate and cx.chance(0.5) else ""
    has_ttl = cx.chance(ttl_rate)
    if has_ttl and cx.timestamp:
        # A tie goes to the later expiry. Equal TTLs would make that depend on when each server's second changes.
        options.append(("TTL ", cx.integer(0, 100_000 + 1_000 * cx.rng.randrange(100_000))))
    elif has_ttl and (mode is not Mode.TRANSACTION or cx.mistake(0.3)):
        options.append(("TTL ", cx.integer(0, 100_000, 200_000, 300_000)))
    is_timed = bool(cx.timestamp) and not cx.batch_has_timestamp
    if is_timed:
        options.append(timestamp(cx))
    return Items(tuple(options), " AND ", len(options) if is_timed else 0, " USING ")


def targets(cx: Context, most: int) -> list[Column]:
    """The columns that a statement writes."""
    columns = cx.some(cx.table.cells, most)
    if cx.mistake():
        columns.append(cx.rng.choice([*columns, *cx.table.key, Column("missing", Type("int"))]))
    return columns


def key_for(cx: Context, columns: Sequence[Column]) -> tuple[Column, ...]:
    only_static = bool(columns) and all(column.static for column in columns)
    return cx.table.partition if only_static and cx.chance(0.9) else cx.table.key


def condition(cx: Context, column: Column) -> Node:
    left: Node = column.name
    ty = column.type
    if ty.is_collection and cx.chance(0.2):
        if ty.name == "map" and cx.chance(0.5):
            return left, " CONTAINS KEY ", cx.term(ty.parts[0])
        return left, " CONTAINS ", cx.term(ty.parts[-1])
    if (ty.fields or ty.name in ("list", "map") or (ty.name == "set" and cx.mistake())) and cx.chance(0.4):
        left, ty = cx.part(column)
    if cx.chance(0.15):
        return left, cx.in_list(ty, lambda: NULL if cx.chance(0.2) else cx.pool.draw(ty))
    operator = cx.rng.choice(COMPARISONS)
    return left, f" {operator} ", cx.term(ty, NULL if operator in ("=", "!=") and cx.chance(0.3) else None)


def conditions(cx: Context, mode: Mode, key: tuple[Column, ...]) -> Node:
    if mode is not Mode.CONDITIONAL:
        return ""
    columns = [column for column in cx.table.cells if column.static or key == cx.table.key]
    if not columns or cx.chance(0.25):
        return optional(Tag("row-condition"), " IF EXISTS")
    tested = cx.rng.choices(cx.table.columns if cx.mistake() else columns, k=cx.rng.choice((1, 1, 2, 3)))
    return Items(
        tuple(("" if it.static else Tag("row-condition"), condition(cx, it)) for it in tested), " AND ", 0, " IF "
    )


def with_read_tag(statement: Node) -> Node:
    """Tags a write that needs the old value of a row on which it has no condition."""
    tags = tags_of(statement)
    needs_old_value = tags & {"increment", "list-element", "list-removal"}
    return (Tag("untested-read"), statement) if needs_old_value and "row-condition" not in tags else statement


def json_row(cx: Context, columns: Sequence[Column]) -> Node:
    values = [NULL if column in cx.table.cells and cx.chance(0.1) else cx.value(column) for column in columns]
    fields = [f"{json.dumps(column.name)}: {value.json}" for column, value in zip(columns, values, strict=True)]
    text = "{" + ", ".join(fields) + "}"
    literal = "'{", Items(tuple(field.replace("'", "''") for field in fields)), "}'"
    default = cx.rng.choice(("", " DEFAULT NULL", " DEFAULT UNSET" if cx.unsets else ""))
    return "JSON ", Marker(text.encode(), quote(text)) if cx.binds else literal, default


def insert(cx: Context, mode: Mode = Mode.PLAIN) -> Node:
    cells = targets(cx, 6) if cx.chance(0.93) else []
    key = [column for column in key_for(cx, cells) if not cx.mistake(0.03)]
    if cx.chance(0.12):
        row = json_row(cx, key + cells)
    else:
        terms = *map(cx.key_term, key), *(cx.assigned(column.type) for column in cells)
        row = Values(tuple(column.name for column in key + cells), terms)
    guard = optional(" IF NOT EXISTS") if mode is Mode.CONDITIONAL else ""
    return f"INSERT INTO {TABLE} ", row, guard, using(cx, mode, 0.2)


def arithmetic(cx: Context, column: Column) -> Node:
    name, ty = column.name, column.type
    sign = cx.rng.choice("++-")
    operand = cx.assigned(Type("set", ty.parts[:1]) if (ty.name, sign) == ("map", "-") else ty)
    if (ty.name == "list" and cx.chance(0.3)) or cx.mistake():
        return f"{name} = ", operand, f" + {name}"
    tag = Tag("list-removal") if (ty.name, sign) == ("list", "-") else ""
    return tag, cx.rng.choice((f"{name} = {name} {sign} ", f"{name} {sign}= ")), operand


def is_editable(cx: Context, ty: Type) -> bool:
    """Whether to change a part of a value."""
    return ty.is_multi_cell or ((ty.is_collection or bool(ty.fields)) and cx.mistake())


def assignment(cx: Context, column: Column, mode: Mode) -> Node:
    ty = column.type
    if is_editable(cx, ty) and cx.chance(0.7):
        if ty.fields or (cx.mistake() if ty.name == "set" else cx.chance(0.35)):
            target, part_type = cx.part(column)
            return target, " = ", cx.assigned(part_type)
        return arithmetic(cx, column)
    if (mode is not Mode.PLAIN and ty.name in (*NUMBERS, "text") and cx.chance(0.3)) or cx.mistake(0.02):
        return Tag("increment"), arithmetic(cx, column)
    return f"{column.name} = ", cx.assigned(ty)


def update(cx: Context, mode: Mode = Mode.PLAIN) -> Node:
    columns = targets(cx, 3)
    if columns[0].type.is_multi_cell and cx.chance(0.15):
        columns.append(columns[0])
    key = key_for(cx, columns)
    assignments = Items(tuple(assignment(cx, column, mode) for column in columns))
    where = cx.where(cx.equalities(key, 0.12 if mode is Mode.PLAIN else 0))
    options = using(cx, mode, 0.25)
    return f"UPDATE {TABLE}", options, " SET ", assignments, where, conditions(cx, mode, key)


def delete(cx: Context, mode: Mode = Mode.PLAIN) -> Node:
    columns = targets(cx, 3) if cx.chance(0.6) else []
    key = key_for(cx, columns)
    in_rate = 0.12 if mode is Mode.PLAIN else 0
    if (columns or mode is Mode.CONDITIONAL) and not cx.mistake(0.2):
        relations = cx.equalities(key, in_rate)
    else:
        relations = cx.equalities(cx.table.partition, in_rate) + cx.slice(in_rate)
    parts = tuple(cx.part(it)[0] if is_editable(cx, it.type) and cx.chance(0.6) else it.name for it in columns)
    tail = using(cx, mode, 0), cx.where(relations), conditions(cx, mode, key)
    return "DELETE", Items(parts, prefix=" "), f" FROM {TABLE}", tail


def write(cx: Context, mode: Mode) -> Node:
    return MUTATION, with_read_tag(cx.rng.choice((insert, update, update, delete))(cx, mode))


def conditional(cx: Context) -> Node:
    return write(cx, Mode.CONDITIONAL)


def batch_of(cx: Context, modes: Sequence[Mode]) -> Node:
    cx.batch_has_timestamp = bool(cx.timestamp) and cx.chance(0.4)
    options = ("USING ", timestamp(cx), " ") if cx.batch_has_timestamp else ""
    members = Items(tuple(write(cx, mode) for mode in modes), cx.rng.choice(("; ", " ")))
    cx.batch_has_timestamp = False
    return cx.rng.choice(("BEGIN BATCH ", "BEGIN UNLOGGED BATCH ")), options, members, " APPLY BATCH"


def batch(cx: Context) -> Node:
    return batch_of(cx, [Mode.PLAIN] * cx.rng.choice((0, 1, 2, 2, 2, 3, 3, 4)))


def conditional_batch(cx: Context) -> Node:
    return batch_of(cx, cx.rng.sample([Mode.CONDITIONAL] * 3 + [Mode.PLAIN] * 2, cx.rng.randint(1, 3)))
