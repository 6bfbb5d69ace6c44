"""Selectors that compute: arithmetic, CAST and functions."""

from ..statement import Node, Operand, Tag
from .context import Context
from .scalars import CELL_TYPES, NUMBERS, SCALARS
from .tables import Column

CONSTANTS = ("0", "1", "2", "-3", "100", "3000000000", "1.5", "-0.25", "(smallint) 7", "(decimal) 1.10", "(float) 0.5")
CAST_TARGETS = (*NUMBERS, "text", "ascii")
UNITS = {"format_bytes": ("B", "KiB", "MiB", "GiB"), "format_time": ("ns", "us", "ms", "s", "m", "h", "d")}
TIME_FUNCTIONS = {
    "timeuuid": ("toDate({})", "to_timestamp({})", "toUnixTimestamp({})", "CAST({} AS date)", "CAST({} AS timestamp)"),
    "timestamp": ("toDate({})", "to_unix_timestamp({})", "CAST({} AS date)"),
    "date": ("toTimestamp({})", "to_unix_timestamp({})", "CAST({} AS timestamp)"),
}


def number(cx: Context, depth: int) -> Node:
    columns = [it.name for it in cx.table.columns if it.type.name in (*NUMBERS, "counter")]
    if depth and cx.chance(0.3):
        inner = arithmetic(cx, number(cx, 0), depth - 1)
        return ("(", inner, ")") if cx.chance(0.5) else inner
    if columns and cx.chance(0.6):
        name = cx.rng.choice(columns)
        return Operand(name), name
    return cx.rng.choice(CONSTANTS)


def arithmetic(cx: Context, left: Node, depth: int) -> Node:
    return Tag("arithmetic"), left, f" {cx.rng.choice('++--**/%')} ", number(cx, depth)


def formatted(cx: Context, column: Column) -> Node:
    function, units = cx.rng.choice(tuple(UNITS.items()))
    # Cassandra stops at the greatest bigint when it converts bytes to a smaller unit.
    count = cx.rng.randrange(3 if column.type.name in ("tinyint", "smallint", "int") else 2)
    return f"{function}({column.name}", *(f", '{cx.rng.choice(units)}'" for _ in range(count)), ")"


def of_number(cx: Context, column: Column) -> Node:
    if cx.chance(0.08):
        return formatted(cx, column)
    match cx.rng.randrange(6):
        case 0:
            return f"-{column.name}"
        case 1:
            return f"{cx.rng.choice(('abs', 'round', 'exp', 'log', 'log10'))}({column.name})"
        case 2 | 3:
            return f"CAST({column.name} AS {cx.rng.choice(CAST_TARGETS)})"
    return arithmetic(cx, column.name, 1)


def of_collection(cx: Context, column: Column) -> Node:
    name, ty = column.name, column.type
    if (ty.name != "list" or cx.mistake()) and cx.chance(0.4):
        low, high = (cx.term(ty.parts[0]) if cx.chance(0.7) else "" for _ in range(2))
        return Tag("slice"), name, "[", low, " .. ", high, "]"
    if (ty.name == "map") != cx.mistake():
        return f"{cx.rng.choice(('map_keys', 'map_values', 'collection_count'))}({name})"
    functions = ["count", "min", "max"] + ["sum", "avg"] * (ty.parts[0].name in NUMBERS)
    return f"collection_{cx.rng.choice(functions)}({name})"


def of_scalar(cx: Context, column: Column) -> Node:
    name, ty = column.name, column.type.name
    if ty in TIME_FUNCTIONS and cx.chance(0.4):
        return cx.rng.choice(TIME_FUNCTIONS[ty]).format(name)
    if ty in ("timestamp", "date") and cx.chance(0.5):
        return f"{name} {cx.rng.choice('+-')} {cx.rng.choice(CELL_TYPES['duration']).literal}"
    if ty in ("text", "ascii") and cx.chance(0.5):
        return cx.rng.choice((f"length({name})", f"octet_length({name})", f"{name} + {name}"))
    if ty == "blob":
        return f"blob_as_{cx.rng.choice(('text', 'tinyint', 'smallint', 'ascii'))}({name})"
    if cx.chance(0.3):
        return f"{ty}AsBlob({name})"
    return f"CAST({name} AS {cx.rng.choice(list(SCALARS) if cx.mistake(0.5) else ('text', 'ascii'))})"


def expression(cx: Context, column: Column) -> Node:
    ty = column.type
    if cx.chance(0.15):
        return f"{cx.rng.choice(('toJson', 'to_json'))}({column.name})"
    if cx.chance(0.05):
        return cx.rng.choice(("({0}, {0})", "[{0}, {0}]", "{{{0}: {0}}}")).format(column.name)
    if ty.name in (*NUMBERS, "counter") or cx.mistake(0.02):
        return of_number(cx, column)
    if ty.is_collection:
        return of_collection(cx, column)
    if ty.fields:
        return cx.part(column)[0]
    return of_scalar(cx, column) if ty.name in SCALARS else f"toJson({column.name})"
