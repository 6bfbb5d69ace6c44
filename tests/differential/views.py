"""Explains a difference in the contents of a view by what Cassandra's own base table has."""

from dataclasses import replace

from .compare import Difference, compare, is_ttl, items_of
from .outcome import Outcome, Row, Spec
from .wire import sized


def capped(column: Spec, cell: bytes | None, limit: bytes | None) -> bytes | None:
    """A TTL, or a list of them, of at most `limit`. Null is no expiry."""
    if cell and column.type == "list<int>":
        return cell[:4] + b"".join(sized(capped(Spec("", "int"), item, limit)) for item in items_of(cell))
    return min(filter(None, (cell, limit)), default=None)


def with_key_ttl(columns: tuple[Spec, ...], row: Row, limit: bytes | None) -> Row:
    values = {column.name: (column, cell) for column, cell in zip(columns, row, strict=True)}
    cells = list(row)
    for at, column in enumerate(columns):
        if not is_ttl(column):
            continue
        source, value = values[column.name[4:-1].strip('"')]
        if value is None:
            continue
        ttl = capped(column, row[at], limit)
        if ttl and column.type == "list<int>" and not source.type.startswith(("list<", "set<", "map<")):
            # The list of a user type also has an item for each null field.
            fields = items_of(ttl[:4] + value)
            items = (None if field is None else item for field, item in zip(fields, items_of(ttl), strict=True))
            ttl = ttl[:4] + b"".join(map(sized, items))
        cells[at] = ttl
    return tuple(cells)


def equals_base(difference: Difference, view: Outcome, *, caps_ttls: bool) -> bool:
    """Whether `view` has exactly the rows that Cassandra's base table has for it, in any order."""
    step = difference.steps[-1]
    read = step.statement.base_read
    if not read or not step.base or step.base.kind != "rows":
        return False
    width = len(view.columns)
    expected = {}
    for row in step.base.rows:
        if None not in (key := row[: read.key_width]):
            limit = row[width] if caps_ttls and read.has_key_ttl else None
            expected[key] = with_key_ttl(view.columns, row[:width], limit) if limit else row[:width]
    keys = [row[: read.key_width] for row in view.rows]
    if len(keys) != len(expected) or set(keys) != set(expected):
        return False
    return compare(view, replace(view, rows=tuple(expected[key] for key in keys))) is None


def is_right_in_accordd(difference: Difference) -> bool:
    """accordd's view equals Cassandra's base, and the rows that both views have are in the same order."""
    read = difference.steps[-1].statement.base_read
    if not read or difference.ours.columns != difference.theirs.columns:
        return False
    ours, theirs = ([row[: read.key_width] for row in it.rows] for it in (difference.ours, difference.theirs))
    # The empty partition key has another token in Cassandra.
    ours = [key for key in ours if key[: read.partition_width] != (b"",)]
    is_ordered = [key for key in ours if key in theirs] == [key for key in theirs if key in ours]
    return is_ordered and equals_base(difference, difference.ours, caps_ttls=True)


def is_right_in_both(difference: Difference) -> bool:
    return is_right_in_accordd(difference) and equals_base(difference, difference.theirs, caps_ttls=False)


def only_capped_ttls(difference: Difference) -> bool:
    return is_right_in_both(difference) and not equals_base(difference, difference.ours, caps_ttls=False)


def drifted_in_cassandra(difference: Difference) -> bool:
    return is_right_in_accordd(difference) and not equals_base(difference, difference.theirs, caps_ttls=False)
