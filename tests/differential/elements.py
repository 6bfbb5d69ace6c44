"""The values on both sides when the IF of a transaction compares an element of a list or map."""

import operator
from collections.abc import Iterator

from .compare import Difference, items_of
from .draw.datatypes import Type
from .footprint import contents, names_key
from .statement import Comparison, Names, Statement
from .wire import Body

# Text and blobs sort by their bytes.
OPERATORS = {
    "=": operator.eq,
    "!=": operator.ne,
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
}


def element_of(ty: Type, collection: bytes, key: bytes) -> bytes | None:
    if ty.name == "list":
        return dict(enumerate(items_of(collection))).get(int.from_bytes(key, signed=True))
    body = Body(collection)
    entries = {body.value(): body.value() for _ in range(body.integer())}
    return entries.get(key)


def keys_of_let(statement: Statement, let: str) -> dict[str, set[bytes | None]]:
    """By key column, the values that `=` gives it in this LET."""
    values: dict[str, set[bytes | None]] = {}
    is_inside = False
    for leaf in statement.leaves:
        if isinstance(leaf, str) and (leaf.startswith("LET ") or leaf == "); "):
            is_inside = leaf.startswith(f"LET {let} ")
        elif is_inside and isinstance(leaf, Names):
            values.setdefault(leaf.name, set()).add(leaf.value)
    return values


def stored_elements(difference: Difference, comparison: Comparison) -> Iterator[bytes]:
    """The compared element in each row that its LET can have read, according to the previous content check."""
    let, name = comparison.name.split(".", 1)
    named = keys_of_let(difference.cause, let)
    for (key, column, spec), value in contents(difference.table, difference.before):
        is_compared = column and column.name == name and spec.name == name.strip('"') and names_key(named, key)
        if column and is_compared and (element := element_of(column.type, value, comparison.key)) is not None:
            yield element


def holds_with_empty_side(difference: Difference) -> bool:
    """The transaction has a true comparison of a text or blob element in which one side is empty."""
    comparisons = (leaf for leaf in difference.cause.leaves if isinstance(leaf, Comparison))
    return any(
        b"" in (element, it.operand) and OPERATORS[it.operator](element, it.operand)
        for it in comparisons
        for element in stored_elements(difference, it)
    )
