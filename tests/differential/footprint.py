"""Which cells differ after a write, and which rows its mutations name. This keeps the rules about writes narrow."""

import re
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

from .compare import Difference, same_cell
from .draw.tables import Column, Table
from .outcome import Outcome, Spec
from .statement import MUTATION, Names, Statement, Tag

# The value of each key column that has one.
Key = frozenset[tuple[Column, bytes]]


class Cell(NamedTuple):
    """A value that the servers disagree on. Without a `column`, it is the existence of the row."""

    key: Key
    column: Column | None
    ours: bytes | None
    theirs: bytes | None


def names_key(values: dict[str, set[bytes | None]], key: Key) -> bool:
    """Whether a statement that gives these values to key columns can name the row."""
    # Equal values of other types can have different bytes.
    exact = ((it, value) for it, value in key if not it.type.parts and it.type.name not in ("decimal", "varint"))
    return all(value in values.get(column.name, {value}) for column, value in exact)


@dataclass
class Mutation:
    """One INSERT, UPDATE or DELETE of a statement."""

    text: str = ""
    tags: set[str] = field(default_factory=set)
    # By key column, the values that `=` or VALUES give it.
    values: dict[str, set[bytes | None]] = field(default_factory=dict)

    @property
    def deletes_rows(self) -> bool:
        return self.text.startswith("DELETE FROM")

    def names_row(self, cell: Cell) -> bool:
        return names_key(self.values, cell.key)

    def names_cell(self, cell: Cell) -> bool:
        name = re.escape(cell.column.name.strip('"')) if cell.column else ""
        return self.names_row(cell) and (not name or bool(re.search(rf"(?<!\w){name}(?!\w)", self.text)))


def mutations(statement: Statement) -> list[Mutation]:
    # The first one stands for the text before all mutations.
    found = [Mutation()]
    for leaf in statement.leaves:
        if leaf == MUTATION:
            found.append(Mutation())
        elif isinstance(leaf, Names):
            found[-1].values.setdefault(leaf.name, set()).add(leaf.value)
        elif isinstance(leaf, Tag):
            found[-1].tags.add(leaf.name)
        else:
            found[-1].text += leaf if isinstance(leaf, str) else leaf.literal or leaf.text
    return found[1:]


def mentions(text: str, column: Column, suffix: str = r"(?!\w)") -> bool:
    return bool(re.search(rf"(?<!\w){re.escape(column.name)}{suffix}", text))


def stored_cells(table: Table, outcome: Outcome) -> Iterator[list[Column]]:
    """For each row of the outcome, the non-key columns that have a value."""
    for row in outcome.rows:
        names = {spec.name for spec, cell in zip(outcome.columns, row, strict=True) if cell is not None}
        yield [column for column in table.cells if column.name.strip('"') in names]


def contents(table: Table, outcome: Outcome) -> Iterator[tuple[tuple[Key, Column | None, Spec], bytes]]:
    """The cells of a content check that have a value. A static cell has only the partition key."""
    by_name = {column.name.strip('"'): column for column in table.columns}
    columns = [by_name.get(re.sub(r'^(?:ttl|writetime)\("?(.*?)"?\)$', r"\1", spec.name)) for spec in outcome.columns]
    for row in outcome.rows:
        cells = [
            (it, spec, value)
            for it, spec, value in zip(columns, outcome.columns, row, strict=True)
            if value is not None
        ]
        key = frozenset((column, value) for column, _, value in cells if column and column in table.key)
        partition = frozenset(part for part in key if part[0] in table.partition)
        if key != partition or not table.clustering:
            yield (key, None, Spec("", "")), b""
        for column, spec, value in cells:
            if column not in table.key:
                yield (partition if column and column.static else key, column, spec), value


def differing_cells(difference: Difference) -> list[Cell]:
    ours, theirs = (dict(contents(difference.table, it)) for it in (difference.ours, difference.theirs))
    places = (place for place in ours | theirs if not same_cell(place[2], ours.get(place), theirs.get(place)))
    return [Cell(place[0], place[1], ours.get(place), theirs.get(place)) for place in places]


def is_unchanged_in_cassandra(difference: Difference) -> bool:
    """In each cell that differs, Cassandra still has the value from before the write."""
    before, ours, theirs = (
        dict(contents(difference.table, it)) for it in (difference.before, difference.ours, difference.theirs)
    )
    places = (place for place in ours | theirs if not same_cell(place[2], ours.get(place), theirs.get(place)))
    return all(same_cell(place[2], before.get(place), theirs.get(place)) for place in places)


def each_cell(is_excused: Callable[[Cell, list[Mutation]], bool]) -> Callable[[Difference], bool]:
    """The difference is in a content check, and every cell of it is excused by the mutations of the write before."""

    def check(difference: Difference) -> bool:
        if difference.steps[-1].statement.kind != "check":
            return False
        written = mutations(difference.cause)
        cells = differing_cells(difference)
        return bool(cells) and all(is_excused(cell, written) for cell in cells)

    return check


@each_cell
def only_rows_of_element_deletions(cell: Cell, written: list[Mutation]) -> bool:
    deletions = (it for it in written if it.text.startswith("DELETE") and "list-element" in it.tags)
    return cell.theirs is None and any(it.names_row(cell) for it in deletions)


@each_cell
def only_untested_cells(cell: Cell, written: list[Mutation]) -> bool:
    return any("untested-read" in it.tags and it.names_cell(cell) for it in written)


@each_cell
def only_unset_appends(cell: Cell, written: list[Mutation]) -> bool:
    if not cell.column or cell.column.type.name != "text":
        return False
    # Other markers appear as their literals.
    append = r"(?<!\w){0} (\+=|= {0} \+) \?".format(re.escape(cell.column.name))
    return any("unset" in it.tags and it.names_row(cell) and re.search(append, it.text) for it in written)


@each_cell
def only_edits_with_in(cell: Cell, written: list[Mutation]) -> bool:
    """The cell's old value is read by a mutation that has IN on a clustering column."""
    if not cell.column or cell.column.static or cell.column.type.name in ("set", "map"):
        return False
    edit = r"(?s)(?<!\w){0}( [+-]= | = {0} [+-] |\[).* WHERE .*\b[cde] IN ".format(re.escape(cell.column.name))
    return any(it.names_row(cell) and re.search(edit, it.text) for it in written)


@each_cell
def only_written_cells(cell: Cell, written: list[Mutation]) -> bool:
    """As if the servers had taken different branches."""
    return any(it.names_row(cell) if it.deletes_rows or " JSON " in it.text else it.names_cell(cell) for it in written)


def lacks_rows(fewer: Outcome, more: Outcome, statement: Statement) -> bool:
    """`fewer` is what `statement` could return if it found only some of the rows that gave `more`."""
    is_derived = re.search(r" LIMIT |GROUP BY|\b(count|min|max|sum|avg)\(", statement.text())
    return len(fewer.rows) <= len(more.rows) and bool(is_derived or Counter(masked(fewer)) <= Counter(masked(more)))


def masked(outcome: Outcome) -> Iterator[tuple[bytes | None, ...]]:
    """The rows without their TTLs, which the servers count from different instants."""
    for row in outcome.rows:
        yield tuple(None if "ttl(" in spec.name else cell for spec, cell in zip(outcome.columns, row, strict=True))
