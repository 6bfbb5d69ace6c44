"""Renders an outcome as the text that the tests compare."""

import re

from ..outcome import Outcome, Spec
from ..wire import Body

# Short names for the result columns of the LIST statements.
LAYOUTS = {
    "role text, super boolean, login boolean, options map<text, text>, datacenters text": "roles",
    "name text, super boolean, datacenters text": "users",
    "role text, username text, resource text, permission text": "permissions",
}
# Left out: each server's first superuser, and permissions on functions, which accordd does not have.
HIDDEN = re.compile(r"\b(admin|cassandra|functions)\b")


def cell_text(column: Spec, cell: bytes | None) -> str:
    if cell is None:
        return "null"
    body = Body(cell)
    match column.type:
        case "text":
            return cell.decode()
        case "boolean":
            return "true" if any(cell) else "false"
        case "int":
            return str(body.integer())
        case "set<text>":
            items = ((body.value() or b"").decode() for _ in range(body.integer()))
            return f"{{{','.join(items)}}}"
        case "map<text, text>" if body.integer() == 0:
            return "{}"
    return cell.hex()


def answer(outcome: Outcome, *, warned: bool = False) -> list[str]:
    """The kind of the outcome, or its columns followed by its rows."""
    if outcome.kind != "rows":
        return [f"{outcome.kind} with warning" if warned else outcome.kind]
    columns = ", ".join(map(" ".join, outcome.columns))
    rows = (" ".join(map(cell_text, outcome.columns, row, strict=True)) for row in outcome.rows)
    shown = [row for row in rows if not HIDDEN.search(row)]
    if columns in LAYOUTS and outcome.rows and not shown:
        # LIST returns Void instead of an empty result.
        return ["void"]
    return [LAYOUTS.get(columns, columns), *shown]
