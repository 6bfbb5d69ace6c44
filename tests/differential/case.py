"""Writes a difference as a conformance case that expects Cassandra's outcomes (see tests/conformance/README.md)."""

import json
from collections.abc import Sequence

from .compare import Difference, Step, is_ttl
from .draw.datatypes import Type
from .outcome import Spec
from .statement import Bound, Unset

FILE_HEAD = 'format = 1\nkeyspace = "cx"\nschema = []\n'


def toml(value: object) -> str:
    """Strings, numbers, booleans and arrays have the same syntax in JSON and TOML, except that TOML escapes DEL."""
    return json.dumps(value, ensure_ascii=False).replace("\x7f", "\\u007f")


def cell(value: Bound, column: Spec | None = None) -> str | int:
    if not isinstance(value, bytes):
        return "@unset" if value is Unset.UNSET else "@null"
    if column and is_ttl(column) and column.type == "int":
        return f"@ttl:{int.from_bytes(value, 'big')}"
    if column and value and column.type in ("tinyint", "smallint", "int", "bigint", "timestamp", "time"):
        return int.from_bytes(value, "big", signed=True)
    return f"@blob:{value.hex()}"


def expectation(step: Step, aspect: str) -> str:
    statement, outcome = step.statement, step.theirs
    fields: dict[str, object] = {
        "binds": [cell(value) for value in statement.values],
        "prepare": statement.prepared,
        "delay_ms": statement.delay_ms,
        "columns": [spec.name for spec in outcome.columns],
        "types": aspect == "column types" and [spec.type for spec in outcome.columns],
        "bind_names": aspect == "marker names" and [spec.name for spec in outcome.markers],
        "bind_types": aspect == "marker types" and [spec.type for spec in outcome.markers],
    }
    fields = {key: value for key, value in fields.items() if value}
    if outcome.kind == "rows":
        fields["rows"] = [list(map(cell, row, outcome.columns, strict=True)) for row in outcome.rows]
    elif outcome.succeeded:
        fields[outcome.kind] = True
    else:
        fields["error"] = "server" if outcome.kind == "failure" else outcome.kind
    return "{ " + ", ".join(f"{key} = {toml(value)}" for key, value in fields.items()) + " }"


def conformance_case(name: str, difference: Difference, user_types: Sequence[Type]) -> str:
    table, last = difference.table, difference.steps[-1]
    setup = [ty.create() for ty in user_types if any(column.type.contains(ty.name) for column in table.columns)]
    setup.append(table.create("t", transactional=table.transactional))
    run = [
        (step.statement.text(), expectation(step, difference.aspect if step is last else ""))
        for step in difference.steps
    ]
    lines = [
        "\n[[case]]",
        f"name = {toml(name)}",
        f"what = {toml(f'{difference.cause.kind}: {difference.aspect}')}",
        f"setup = {toml(setup)}",
        "run = [",
        *(f"  [{toml(text)}, {expected}]," for text, expected in run),
        "]",
        f"# page size: {last.statement.page_size or 'none'}",
        f"# accordd:   {toml(str(last.ours))}",
        f"# Cassandra: {toml(str(last.theirs))}\n",
    ]
    return "\n".join(lines)
