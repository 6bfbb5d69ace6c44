"""Rows as lines of JSON, which a fixture can store and which do not depend on the driver's classes."""

import json
from collections.abc import Iterable, Mapping

Rows = list[tuple[object, ...]]
# The rows of each query.
Snapshot = dict[str, list[str]]


def plain(value: object) -> object:
    if value is None or isinstance(value, bool | int | float | str):
        return value
    if isinstance(value, bytes):
        return f"0x{value.hex()}"
    if isinstance(value, Mapping):
        return [[plain(key), plain(item)] for key, item in value.items()]
    if isinstance(value, Iterable):
        return [plain(item) for item in value]
    # Dates, times, decimals and UUIDs.
    return str(value)


def as_text(rows: Iterable[object]) -> list[str]:
    return [json.dumps(plain(row), ensure_ascii=False) for row in rows]


def assert_same(found: Snapshot, expected: Snapshot) -> None:
    """Every query of `expected` has the same rows in `found`."""
    assert expected, "nothing is expected"
    for query, rows in expected.items():
        assert found[query] == rows, f"{query}\n   found: {found[query]}\nexpected: {rows}"
