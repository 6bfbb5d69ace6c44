"""Listed differences that give an IF different values on the two servers, and the ways in which that shows."""

import re
from collections.abc import Callable, Iterator
from itertools import dropwhile

from .compare import Difference, compare, different_cells
from .draw.tables import Column, Table
from .elements import holds_with_empty_side
from .footprint import mentions, only_written_cells, stored_cells
from .outcome import Outcome
from .statement import Element, Tag

MISSING_ELEMENT = r"[Ll]ist index \d+ (is out of range|out of bound)|on a list which is null"


def not_applied(difference: Difference) -> bool:
    theirs = difference.theirs
    return bool(theirs.rows) and theirs.columns[0].name == "[applied]" and theirs.rows[0][0] == b"\0"


def mixed_frozen_maps(table: Table, outcome: Outcome) -> Iterator[Column]:
    """The frozen maps that have a value in the outcome, and whose key and value types differ."""
    stored = (column for cells in stored_cells(table, outcome) for column in cells)
    return (it for it in stored if it.type.name == "map" and it.type.frozen and it.type.parts[0] != it.type.parts[1])


def tests_frozen_map(difference: Difference) -> bool:
    """One server applied a condition on an element of a stored frozen map whose key and value types differ."""
    flags = {row[0] for row in (*difference.ours.rows, *difference.theirs.rows)}
    if difference.theirs.columns[0].name != "[applied]" or len(flags) < 2:
        return False
    refused = difference.theirs if not_applied(difference) else difference.ours
    maps = mixed_frozen_maps(difference.table, refused)
    return any(mentions(difference.cause.text(), column, r"\[") for column in maps)


def compares_frozen_map(difference: Difference) -> bool:
    """The IF compares an element of a stored frozen map whose key and value types differ."""
    maps = mixed_frozen_maps(difference.table, difference.before)
    text = difference.cause.text()
    tests = re.search(r"(?s) IF (.*) THEN " if text.startswith("BEGIN TRANSACTION") else r"(?s) IF (.*)", text)
    return bool(tests and any(mentions(tests[1], column, r"\[[^]]*\](?! IS )") for column in maps))


def branches_on_frozen_map(difference: Difference) -> bool:
    return compares_frozen_map(difference) and only_written_cells(difference)


def skips_branch_for_empty_element(difference: Difference) -> bool:
    """Only accordd has written, behind a comparison that Cassandra finds false because one side is empty."""
    is_unchanged = compare(difference.before, difference.theirs) is None
    return is_unchanged and only_written_cells(difference) and holds_with_empty_side(difference)


def uses_part_of_key(difference: Difference) -> bool:
    """Only the selected parts differ, or the writes behind a condition on one."""
    if difference.aspect in ("values", "row count"):
        is_selected = difference.aspect == "values" and difference.steps[-1].statement.kind != "check"
        cells = different_cells(difference.ours, difference.theirs) if is_selected else []
        keys = "|".join(re.escape(column.name) for column in difference.table.key)
        is_part = is_selected and all(re.match(rf"r\d\.({keys})\b", spec.name) for spec, _, _ in cells)
        return "part-of-key" in difference.cause.tags and (is_part or only_written_cells(difference))
    return "part-of-key" in difference.cause.tags


def tests_element_of_key_set(difference: Difference) -> bool:
    """Cassandra compares the whole set instead, which it can do if the operand also fits the set's type."""
    sets = {column.name for column in difference.table.key if column.type.name == "set"}
    return any(isinstance(leaf, Element) and leaf.name.partition(".")[2] in sets for leaf in difference.cause.leaves)


def mistypes_part_of_descending_key(difference: Difference) -> bool:
    """accordd refuses the subscript or the compared value. Cassandra checks them against no part of such a column."""
    keys = (re.escape(column.name) for column in difference.table.clustering if column.descending)
    is_named = any(re.search(rf"column ((key|idx|value)\({it}\)|{it}\.)", difference.ours.message) for it in keys)
    return is_named and "part-of-key" in difference.cause.tags


def may_read_static_row(difference: Difference) -> bool:
    return "empty-in" in difference.cause.tags and any(column.static for column in difference.table.cells)


def finds_static_row(difference: Difference) -> bool:
    """Cassandra has selected values where accordd has null, or has taken another branch."""
    if not may_read_static_row(difference):
        return False
    if difference.steps[-1].statement.kind == "check" or difference.aspect != "values":
        return only_written_cells(difference)
    return all(ours is None for _, ours, _ in different_cells(difference.ours, difference.theirs))


def tests_part_of_key(difference: Difference) -> bool:
    return Tag("part-of-key") in dropwhile(lambda leaf: leaf != "IF ", difference.cause.leaves)


def fails_behind(may_branch: Callable[[Difference], bool]) -> Callable[[Difference], bool]:
    """One server has failed on a missing list element, in a write that the other can have skipped for this cause."""

    def check(difference: Difference) -> bool:
        failed, other = sorted((difference.ours, difference.theirs), key=lambda it: it.succeeded)
        if not other.succeeded or not re.search(MISSING_ELEMENT, failed.message):
            return False
        # A transaction does not report its branch.
        is_applied = bool(other.rows) and other.columns[0].name == "[applied]" and other.rows[0][0] == b"\1"
        return not is_applied and may_branch(difference)

    return check
