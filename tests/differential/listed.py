"""Deliberate differences from Cassandra: the reason for each, and the rules that recognise it.

docs/reference/differences.md describes each difference for users, beside a comment `<!-- rule: NAME -->`.
"""

import math
import re
import struct
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from decimal import Decimal
from itertools import pairwise, takewhile

from .branches import (
    MISSING_ELEMENT,
    branches_on_frozen_map,
    compares_frozen_map,
    fails_behind,
    finds_static_row,
    may_read_static_row,
    mistypes_part_of_descending_key,
    not_applied,
    skips_branch_for_empty_element,
    tests_element_of_key_set,
    tests_frozen_map,
    tests_part_of_key,
    uses_part_of_key,
)
from .compare import Difference, compare, different_cells, is_ttl
from .draw.scalars import varint
from .draw.tables import Column
from .elements import holds_with_empty_side
from .footprint import (
    is_unchanged_in_cassandra,
    lacks_rows,
    masked,
    mentions,
    only_edits_with_in,
    only_rows_of_element_deletions,
    only_unset_appends,
    only_untested_cells,
    stored_cells,
)
from .outcome import Outcome, Spec
from .pieces import errors_recur, fails_only_on_other_rows, has_invalid_piece, shows_cause
from .statement import Marker, Operand, Statement, Tag
from .sums import SUM_OVERFLOW
from .views import drifted_in_cassandra, is_right_in_both, only_capped_ttls

ACCEPTED = "(void|rows|ok) instead of invalid"
REFUSED = "invalid instead of (void|rows)"
FAILED = "function_failure instead of (void|rows)"
ACCEPTED_OR_FAILED = f"{ACCEPTED}|function_failure instead of invalid"
ONE_REFUSED = f"{ACCEPTED}|{REFUSED}"
DATA = "values|row count"
STATIC_LIST_WARNING = "a static list is changed once"

# A rule with this reason may excuse other rows or values only if the client was warned.
COMPATIBILITY = "Released versions of accordd behave this way, and programs may rely on it."

# Why accordd differs, for each rule below and for each difference in permissions/scripts.toml.
REASONS = {
    "added-field": "Drivers read a missing field as null.",
    "aggregate-partition-limit": COMPATIBILITY,
    "average-overflow": "Cassandra rounds such an average to the digits with which its values are printed.",
    "canonical-value": "Equal keys need equal bytes.",
    "computed-nan": "Every node must compute the same bytes.",
    "condition-order": "The outcome of a condition must not vary.",
    "counter-column": COMPATIBILITY,
    "counter-minimum": "It is treated like any other overflow.",
    "decimal-average": COMPATIBILITY,
    "deleted-static-collection": "A result must not depend on a tombstone.",
    "descending-column": "A column's order does not change its type.",
    "disabled-role": "Disabling a role must lock it out.",
    "early-validation": "Statements are validated before data is read.",
    "element-delete": "It must have the same effect as outside a transaction.",
    "empty-element": "Elements must compare like whole columns.",
    "empty-value": "Keys have no encoding for an empty number.",
    "exact-logarithm": "Both results are the same number.",
    "expired-insert": "The rows must not depend on the selected columns.",
    "float-range": "Infinity is not the number that was written.",
    "formatted-digits": "Both texts denote the same double.",
    "frozen-map-condition": "Cassandra searches the keys in the order of the value type.",
    "function-name": "Names must be stable.",
    "hidden-hash": "A hash allows offline guessing.",
    "huge-exponent": "Such a number is a valid decimal.",
    "impossible-time": "Such a time is probably a mistake.",
    "in-in-conditional-batch": "The ranges are in the batch's partition.",
    "in-in-transaction": "A reference needs one row, and no LIMIT has a special meaning.",
    "increment-with-in": COMPATIBILITY,
    "index-combination": "One kind of index serves all queries.",
    "index-or-paging": "All matching rows must be returned, as Cassandra does without indexes and paging.",
    "inet-spelling": "A node makes no DNS lookups for values.",
    "infinite-integer": "A varint has no limit.",
    "integer-as-decimal": "No precision is lost.",
    "java-name": "Drivers cannot use Java class names.",
    "json-number": "No precision is lost.",
    "json-order": "The rows must come in the same order as without JSON.",
    "julian-calendar": "Dates are printed by the Gregorian calendar.",
    "key-entry-filter": "A filter must hold for every row.",
    "literal-in-name": "Cassandra's spelling is that of Java.",
    "mapped-address": COMPATIBILITY,
    "marker-in-collection": COMPATIBILITY,
    "marker-in-token": COMPATIBILITY,
    "mistyped-cast": "Such a conversion is probably a mistake.",
    "mistyped-literal": "Such a literal is probably a mistake.",
    "more-restrictions": "The meaning of these restrictions is clear.",
    "no-rows": "The statement affects no row.",
    "null-element": "Released versions refuse it, also outside a transaction.",
    "null-in-collection": "Drivers cannot decode a collection with a null.",
    "null-operand": "Ignoring the addition would lose half of a transfer.",
    "null-slice": "A null bound means the same as an omitted one.",
    "order-across-partitions": "Drivers page by default, and rows beyond the LIMIT cannot be in the result.",
    "part-of-key": "A key column must behave like other columns.",
    "password-length": "An empty password cannot log in, and bcrypt ignores bytes beyond 72.",
    "redefined-column": "Column ids are not reused, so old values cannot reappear.",
    "redundant-clause": COMPATIBILITY,
    "reference-name": "A name made of bytes is unreadable.",
    "repeated-assignment": "One of two increments would be lost.",
    "repeated-increment": "This is a current limit of accordd.",
    "static-in-failed-insert": COMPATIBILITY,
    "static-increment": "An acknowledged write must take effect.",
    "static-list-with-in": COMPATIBILITY,
    "static-with-clustering": COMPATIBILITY,
    "sum-overflow": "A wrapped total is a wrong result.",
    "superuser-role": "The holder of the permission could make itself a superuser.",
    "time-before-1970": "Noon on 1969-12-31 belongs to that day.",
    "time-function": COMPATIBILITY,
    "time-overflow": "Range bounds stay correct.",
    "time-spelling": COMPATIBILITY,
    "ttl-in-transaction": "Expiry counts from the transaction's time, which all nodes share.",
    "two-errors": "Both servers refuse the statement.",
    "unset-value": "Unset means unchanged.",
    "unsupported-access": "These restrictions and grants would have no effect.",
    "untested-row": "An acknowledged write must take effect.",
    "view-drift": "A view must have the rows of its base.",
    "view-empty-key": "Every key has its Murmur3 hash as its token.",
    "view-ttl": "The row of a view ends when a column of its key expires.",
    "year-before-1": "The text reads back as the same time.",
    "zone-abbreviation": "A wrong guess would go unnoticed.",
}


@dataclass(frozen=True)
class Rule:
    """Matches a difference that meets all conditions. The strings after `name` are regular expressions."""

    name: str
    aspect: str
    # Searched in the statement and in the two error messages.
    cql: str = ""
    ours: str = ""
    theirs: str = ""
    # Searched in the warnings that accordd has sent.
    warns: str = ""
    when: Callable[[Difference], bool] | None = None

    def matches(self, difference: Difference) -> bool:
        return bool(
            re.fullmatch(self.aspect, difference.aspect)
            and re.search(self.cql, difference.cause.text(), re.DOTALL)
            and re.search(self.ours, difference.ours.message)
            and re.search(self.theirs, difference.theirs.message, re.DOTALL)
            and re.search(self.warns, difference.warnings)
            and (self.when is None or self.when(difference))
        )


def only_specs(pattern: str) -> Callable[[Difference], bool]:
    """The outcomes are equal but for the columns and markers whose name and type in Cassandra match `pattern`."""

    def masked(ours: Sequence[Spec], theirs: Sequence[Spec]) -> bool:
        pairs = zip(ours, theirs, strict=True)
        return len(ours) == len(theirs) and all(a == b or re.search(pattern, " ".join(b), re.DOTALL) for a, b in pairs)

    return lambda it: masked(it.ours.columns, it.theirs.columns) and masked(it.ours.markers, it.theirs.markers)


def only_respelled_sets(difference: Difference) -> bool:
    """The markers are equal but for the text between braces, where Cassandra sorts and removes duplicates."""
    ours, theirs = (
        [(re.sub(r"\{.*\}", "{}", spec.name, flags=re.DOTALL), spec.type) for spec in outcome.markers]
        for outcome in (difference.ours, difference.theirs)
    )
    return ours == theirs


def tagged(name: str) -> Callable[[Difference], bool]:
    return lambda difference: name in difference.cause.tags


def has_unset_key(difference: Difference) -> bool:
    return ("[", Tag("unset")) in pairwise(difference.cause.leaves)


def only_statics(difference: Difference) -> bool:
    statics = {column.name for column in difference.table.cells if column.static}
    statics |= {f"{function}({name})" for name in statics for function in ("ttl", "writetime")}
    return all(spec.name in statics for spec, _, _ in different_cells(difference.ours, difference.theirs))


def added_statics(difference: Difference, ty: str = "") -> set[str]:
    """The static columns that ALTER TABLE has added with a type that starts with `ty`."""
    alters = (step.statement.text() for step in difference.steps if step.statement.kind == "alter")
    return {name for text in alters for name in re.findall(rf"ADD (\w+) {ty}.* STATIC$", text)}


def only_static_lists(difference: Difference) -> bool:
    lists = {column.name for column in difference.table.cells if column.static and column.type.name == "list"}
    lists |= added_statics(difference, "list<")
    lists |= {f"{function}({name})" for name in lists for function in ("ttl", "writetime")}
    return all(spec.name in lists for spec, _, _ in different_cells(difference.ours, difference.theirs))


def only_ttls(difference: Difference) -> bool:
    return all(is_ttl(spec) for spec, _, _ in different_cells(difference.ours, difference.theirs))


def only_missing_statics(difference: Difference) -> bool:
    statics = {column.name for column in difference.table.cells if column.static}
    statics |= added_statics(difference)
    cells = different_cells(difference.ours, difference.theirs)
    return not_applied(difference) and all(spec.name in statics and theirs is None for spec, _, theirs in cells)


def reads_all_cells(text: str, column: Column) -> bool:
    """Selecting an element of a set or map reads only that element's cell."""
    # A string or a field of a user type can be spelled like the column.
    names = re.sub(r"'[^']*'|\$\$.*?\$\$|\.[a-z]\w*|\b[a-z]\w*:", "", text, flags=re.DOTALL)
    selection, _, rest = names.partition(" FROM ")
    has_keyed_cells = column.type.is_multi_cell and column.type.name in ("set", "map")
    return mentions(selection, column, r"(?![\w\[])" if has_keyed_cells else r"(?!\w)") or mentions(rest, column)


def skips_surviving_cells(difference: Difference) -> bool:
    """An INSERT has expired, and the table has a row of whose regular cells the statement may read none."""
    *earlier, last = difference.steps
    checks = [step.theirs for step in earlier if step.statement.kind == "check"]
    if not checks or not any(re.fullmatch(r"(?s)INSERT.* TTL 1", step.statement.text()) for step in earlier):
        return False
    rows = ([it for it in cells if not it.static] for cells in stored_cells(difference.table, checks[-1]))
    return any(cells and not any(reads_all_cells(last.statement.text(), it) for it in cells) for cells in rows)


def leaves_static_rows(difference: Difference) -> bool:
    """Cassandra has at most one row of its own for each partition with static values whose rows it can all omit."""
    table, before, text = difference.table, difference.before, difference.cause.text()
    is_bare: dict[tuple[bytes | None, ...], bool] = {}
    for row, cells in zip(before.rows, stored_cells(table, before), strict=True):
        regular = [it for it in cells if not it.static]
        is_omitted = bool(regular) and not any(reads_all_cells(text, it) for it in regular)
        partition = row[: len(table.partition)]
        is_bare[partition] = is_bare.get(partition, True) and is_omitted and any(it.static for it in cells)
    own = Counter(masked(difference.theirs)) - Counter(masked(difference.ours))
    return len(difference.theirs.rows) <= len(difference.ours.rows) and own.total() <= sum(is_bare.values())


def edits_stored_static_list(difference: Difference) -> bool:
    """The statement names an element of a static list that has a value in Cassandra."""
    stored = (column for cells in stored_cells(difference.table, difference.before) for column in cells)
    return any(it.static and it.type.name == "list" and mentions(difference.cause.text(), it, r"\[") for it in stored)


def found_no_rows(difference: Difference) -> bool:
    """The server that accepted the statement returned no rows, or aggregates of none."""
    return is_empty(difference.ours if difference.ours.rows else difference.theirs, difference.cause)


def is_empty(outcome: Outcome, statement: Statement) -> bool:
    aggregates = re.search(r"\b(count|min|max|sum|avg)\(", statement.text())
    return not outcome.rows or bool(aggregates and not any(any(cell or b"") for cell in outcome.rows[0]))


def accordd_lacks_rows(difference: Difference) -> bool:
    return lacks_rows(difference.ours, difference.theirs, difference.cause)


def cassandra_lacks_rows(difference: Difference) -> bool:
    return lacks_rows(difference.theirs, difference.ours, difference.cause)


def has_greatest_limit(difference: Difference) -> bool:
    """The SELECT of a transaction has the LIMIT that stands for none in Cassandra, as a literal or bound."""
    leaves = (leaf for leaf in difference.cause.leaves if not isinstance(leaf, Tag))
    text = "".join(leaf.literal or leaf.text if isinstance(leaf, Marker) else leaf for leaf in leaves)
    return " LIMIT 2147483647;" in text


def may_differ_by_order(difference: Difference) -> bool:
    """The rows are the same in another order, or the order decides which rows are returned or come first."""
    depends_on_order = re.search(r"(?<!PARTITION) LIMIT |\b(count|min|max|sum|avg)\(", difference.cause.text())
    return bool(depends_on_order) or Counter(difference.ours.rows) == Counter(difference.theirs.rows)


def json_may_differ_by_order(difference: Difference) -> bool:
    """Like `may_differ_by_order`, but allows for `year-before-1`."""
    ours, theirs = (
        Counter(re.sub(rb"[+-]\d{7,}(?=-\d\d-)", b"", row[0] or b"") for row in outcome.rows)
        for outcome in (difference.ours, difference.theirs)
    )
    return ours == theirs or may_differ_by_order(difference)


def binds_bytes(length: int) -> Callable[[Difference], bool]:
    return lambda it: [len(value) for value in it.cause.values if isinstance(value, bytes)] == [length]


def first_cell(difference: Difference) -> tuple[str, bytes, bytes]:
    """The type and both values of the first cell that differs."""
    spec, ours, theirs = different_cells(difference.ours, difference.theirs)[0]
    return spec.type, ours or b"", theirs or b""


def is_rounded_down(difference: Difference) -> bool:
    _, ours, theirs = first_cell(difference)
    is_date = len(ours) == 4
    before_1970 = ours < b"\x80" if is_date else ours >= b"\x80"
    return before_1970 and int.from_bytes(ours, signed=not is_date) + 1 == int.from_bytes(theirs, signed=not is_date)


def is_clamped(difference: Difference) -> bool:
    return first_cell(difference)[1][:8].hex() in ("0000000000001000", "ffffffffffff1fff")


def is_canonical_form(difference: Difference) -> bool:
    ty, ours, theirs = first_cell(difference)
    if ty.startswith("tuple"):
        return ours == theirs.ljust(len(ours), b"\xff")
    start = 4 if ty == "decimal" else 0
    return ours == theirs[:start] + varint(int.from_bytes(theirs[start:], signed=True))


def is_average(spec: Spec, ty: str) -> bool:
    return spec.type == ty and bool(re.match(r"system\.(collection_)?avg|e$", spec.name))


def only_decimal_averages(difference: Difference) -> bool:
    """Cassandra rounds a running average to the scale of the values that it has seen so far."""
    cells = different_cells(difference.ours, difference.theirs)
    return all(ours and theirs and is_average(spec, "decimal") for spec, ours, theirs in cells)


def only_huge_averages(difference: Difference) -> bool:
    """The last digits differ in averages of doubles whose sum can have overflowed."""
    for spec, ours, theirs in different_cells(difference.ours, difference.theirs):
        if not (ours and theirs and is_average(spec, "double")):
            return False
        left, right = struct.unpack(">2d", ours + theirs)
        if not (abs(left) > 1e300 and math.isclose(left, right, rel_tol=1e-12)):
            return False
    return True


def only_nan_signs(difference: Difference) -> bool:
    """accordd has the NaN of the literal where Cassandra has the one with the sign bit."""
    nans = {("float", "7fc00000", "ffc00000"), ("double", "7ff8000000000000", "fff8000000000000")}
    cells = different_cells(difference.ours, difference.theirs)
    return all(ours and theirs and (spec.type, ours.hex(), theirs.hex()) in nans for spec, ours, theirs in cells)


DATE = r"[+-]?\d+-0*([1-9]|1[0-2])-0*([1-9]|[12]\d|3[01])"
TIME = r"0*(1?\d|2[0-4]):[0-5]?\d(:[0-5]?\d)?(\.\d{0,9})?"
ZONE = r"(?!Nowhere)[A-Za-z/_ ]*([+-](0\d|1[0-8])(:?[0-5]\d){0,2})?|Etc/GMT\+5"


def exceeds_float(difference: Difference) -> bool:
    """accordd has refused a number of the statement that rounds to an infinity of the column's type."""
    match = re.search(r"column v_(float|double): (-?\d[\d.eE+-]*) does not fit type \1", difference.ours.message)
    if not match or match[2] not in difference.cause.text():
        return False
    return abs(float(match[2])) >= (2.0**128 - 2.0**103 if match[1] == "float" else math.inf)


def agrees_if_sums_wrap(difference: Difference) -> bool:
    """With its exact totals wrapped, accordd's answer equals Cassandra's, or differs by another rule."""
    *earlier, last = difference.steps
    if last.wrapped is None:
        return False
    aspect = compare(last.wrapped, last.theirs)
    steps = [*earlier, replace(last, ours=last.wrapped, wrapped=None)]
    return aspect is None or listed_as(Difference(difference.table, steps, aspect)) is not None


VALUES = (
    Rule("empty-value", REFUSED, cql=r"v_(tuple|list|set|map)\)", when=binds_bytes(0)),
    Rule("empty-value", REFUSED, cql=r"""VALUES \(0, (''|\$\$\$\$)\)|"v_\w+": ""\}"""),
    Rule("impossible-time", REFUSED, cql=r"-(02-(29|30|31)|11-31)", ours="not a valid timestamp"),
    Rule(
        "impossible-time", REFUSED, cql=r"v_time\) VALUES \(0, ((\(bigint\) )?\?|toUnix)", ours="a time must be between"
    ),
    Rule("time-spelling", ACCEPTED, theirs=rf"Unable to parse a date/time from '{DATE}([T ] ?{TIME})? ?({ZONE}) ?'"),
    Rule("time-spelling", ACCEPTED, theirs=rf"Unable to coerce '({DATE}| ?{TIME} ?)' to a formatted"),
    Rule("zone-abbreviation", REFUSED, ours="BST' is not a valid timestamp"),
    Rule("inet-spelling", REFUSED, ours=r"'(\d+(\.\d+){0,2}|00[\d.]+|\[.*\])' is not a valid inet"),
    Rule("mapped-address", "values", cql=r"v_inet.*::ffff:1", warns="stays IPv6"),
    Rule("json-number", "values", cql=r'"v_decimal": -?[\d.]*(\d{17}|[eE])'),
    Rule(
        "marker-in-collection",
        ACCEPTED,
        theirs=r"not supported inside collection literals|has to be a (set|map), .*\?",
    ),
    Rule("time-function", ACCEPTED, theirs=r"Ambiguous call to function to|Invalid call to function to.*none of its"),
    Rule("time-function", "values", cql=r"to_?[Tt]imestamp\(\d+\)", warns="takes a number as milliseconds"),
    Rule("time-function", ACCEPTED, cql=r"to_?[Tt]imestamp\((-?\d+|'[^']*:[^']*')\)"),
    Rule("time-function", "values", cql=r"v_uuid\) VALUES \(0, m(in|ax)_?[Tt]imeuuid", warns="the order of type uuid"),
    Rule("time-before-1970", "values", cql=r"\(0, to", when=is_rounded_down),
    Rule("time-overflow", REFUSED, cql=r"to_?[Dd]ate\(", ours="argument is out of range"),
    Rule("time-overflow", "values", cql=r"m(in|ax)_?[Tt]imeuuid\(", when=is_clamped),
    Rule("json-number", ACCEPTED, cql=r'"v_(date|time|timestamp)": -?\d+\}', theirs="but got a (Integer|Long)"),
    Rule("json-number", ACCEPTED, theirs="Unable to make (float|double) from '(nan|-infinity)'|Value 'Infinity'"),
    Rule("float-range", "(invalid|function_failure) instead of void", when=exceeds_float),
    Rule("huge-exponent", "(void|invalid) instead of syntax", cql="1e400", theirs="NumberFormatException"),
    Rule("canonical-value", "values", cql=r"v_(varint|decimal|tuple)\)", when=is_canonical_form),
    Rule("canonical-value", ACCEPTED, theirs="Expected 2 elements in value for tuple .* but got 1"),
    Rule("empty-value", REFUSED, cql=r"v_decimal\) VALUES \(0, \?", when=binds_bytes(4)),
    Rule("mistyped-literal", REFUSED, ours=r"type tuple<.*>, found (a string|a number|a floating|a bool|a blob)"),
    Rule("mistyped-literal", REFUSED, ours="found a blob"),
)


def has_descending_column(difference: Difference) -> bool:
    return any(
        column.descending and mentions(difference.cause.text(), column) for column in difference.table.clustering
    )


def has_index(difference: Difference) -> bool:
    return any(step.statement.text().startswith("CREATE INDEX") for step in difference.steps)


def agrees_when_read_plainly(difference: Difference) -> bool:
    """Without paging and indexes, Cassandra gives accordd's result, or one that differs as another rule allows."""
    plain = difference.steps[-1].plain
    if plain is None or plain.kind == "failure":
        return False
    rest = difference.against(plain)
    return rest is None or listed_as(rest) is not None


def only_added_fields(difference: Difference) -> bool:
    cells = different_cells(difference.ours, difference.theirs)
    return any(step.statement.text().startswith("ALTER TYPE") for step in difference.steps) and all(
        "_type{" in spec.type and ours and theirs and ours.ljust(len(theirs), b"\xff") == theirs
        for spec, ours, theirs in cells
    )


def filters_static_collection(difference: Difference) -> bool:
    """The statement filters by a non-frozen static collection, and accordd returns no more rows."""
    statics = (it for it in difference.table.cells if it.static and it.type.is_multi_cell)
    is_filtered = any(mentions(difference.cause.text(), it, r"( NOT| CONTAINS|\[[^=]*\] !?=)") for it in statics)
    return is_filtered and accordd_lacks_rows(difference)


def counts_deleted_static_collection(difference: Difference) -> bool:
    """A filtered static collection can have a tombstone, whose rows use up the LIMIT before Cassandra drops them."""
    *earlier, last = (step.statement for step in difference.steps)
    writes = " ".join(it.text() for it in earlier if not it.is_read)
    statics = (it for it in difference.table.cells if it.static and it.type.is_multi_cell)
    # INSERT JSON sets the columns that it omits to null.
    written = (it for it in statics if mentions(writes, it) or " JSON " in writes)
    is_filtered = any(mentions(last.text(), it, " (NOT )?CONTAINS") for it in written)
    ours, theirs = list(masked(difference.ours)), list(masked(difference.theirs))
    return is_filtered and ours[: len(theirs)] == theirs


def excludes_removed_static_element(difference: Difference) -> bool:
    """The statement has NOT CONTAINS on a static collection from which an earlier one removed an element."""
    earlier = " ".join(step.statement.text() for step in difference.steps[:-1] if not step.statement.is_read)
    statics = (it for it in difference.table.cells if it.static and mentions(earlier, it, r"( -=? |\[)"))
    return any(mentions(difference.cause.text(), it, " NOT CONTAINS") for it in statics)


def follows_unchecked_in(difference: Difference) -> bool:
    """Only static lists differ, and accordd has warned of an UPDATE with IN since the previous check."""
    unchecked = takewhile(lambda step: step.statement.kind != "check", reversed(difference.steps[:-1]))
    warned = (step for step in unchecked if STATIC_LIST_WARNING in "".join(step.ours.warnings))
    has_in = any(re.search(r"UPDATE .*\b[cde] IN ", step.statement.text()) for step in warned)
    return has_in and difference.steps[-1].statement.kind == "check" and only_static_lists(difference)


def decimal_of(data: bytes) -> Decimal:
    return Decimal(f"{int.from_bytes(data[4:], signed=True)}e{-int.from_bytes(data[:4], signed=True)}")


def widest_operand(difference: Difference) -> int:
    """The greatest magnitude that is stored in an integer column of the selectors and may not fit a double, or 0."""
    names = {leaf.name.strip('"') for leaf in difference.cause.leaves if isinstance(leaf, Operand)}
    before = difference.before
    magnitudes = (
        abs(int.from_bytes(cell, signed=True))
        for row in before.rows
        for spec, cell in zip(before.columns, row, strict=True)
        if cell and spec.name in names and spec.type in ("bigint", "counter", "varint")
    )
    return max((it for it in magnitudes if it > 2**53), default=0)


def only_close_decimals(difference: Difference) -> bool:
    """The error is that of a double. If two wide operands cancel, it is relative to them and not to the result."""
    # The bound keeps one huge varint from excusing any result.
    cancelled = min(widest_operand(difference), 2**64) if re.search(r" [+-] ", difference.cause.text()) else 0
    return all(
        spec.type == "decimal"
        and ours
        and theirs
        and math.isclose(decimal_of(ours), decimal_of(theirs), rel_tol=1e-15, abs_tol=1e-15 * cancelled)
        for spec, ours, theirs in different_cells(difference.ours, difference.theirs)
    )


def only_remainders_of_wide_integers(difference: Difference) -> bool:
    """Each differing cell is a decimal remainder of a column that a double may not hold exactly."""
    wide = [column for column in difference.table.columns if column.type.name in ("bigint", "counter", "varint")]
    texts = (
        (spec.type, difference.cause.text() if spec.name == "e" else spec.name)
        for spec, _, _ in different_cells(difference.ours, difference.theirs)
    )
    return all(
        ty == "decimal" and " % " in text and any(it.name.strip('"') in text for it in wide) for ty, text in texts
    )


def only_decimal_scales(difference: Difference) -> bool:
    return all(
        spec.type == "decimal" and ours and theirs and decimal_of(ours) == decimal_of(theirs)
        for spec, ours, theirs in different_cells(difference.ours, difference.theirs)
    )


def is_cut_to_bigint(difference: Difference) -> bool:
    ty, ours, theirs = first_cell(difference)
    cut = (2**63 - 1, -(2**63), int.from_bytes(ours[-8:], signed=True))
    return ty == "varint" and len(ours) > 8 and theirs in map(varint, cut)


def only_digits_of_one_double(difference: Difference) -> bool:
    def quantity(cell: bytes | None) -> tuple[float, bytes] | None:
        found = re.fullmatch(rb"(\d{17,}) (\w+)", cell or b"")
        return (float(found[1]), found[2]) if found else None

    cells = different_cells(difference.ours, difference.theirs)
    return all(quantity(ours) and quantity(ours) == quantity(theirs) for _, ours, theirs in cells)


def is_julian(difference: Difference) -> bool:
    """The first value that differs is a date or timestamp before 1582."""
    ty, ours, _ = first_cell(difference)
    days = int.from_bytes(ours) - 2**31 if ty == "date" else int.from_bytes(ours, signed=True) // 86_400_000
    return ty in ("date", "timestamp") and days < -141_000


def only_early_years(difference: Difference) -> bool:
    cells = different_cells(difference.ours, difference.theirs)
    return all(spec.type in ("text", "ascii") and re.search(rb"-\d{7,}-\d\d-", ours or b"") for spec, ours, _ in cells)


JAVA = r"org\.apache\.cassandra\."
# User type literals and floating-point numbers.
RESPELLED = r"""\{"?[abF]"?: |\d[.E]|NaN|Infinity"""
BAD_VALUE = (
    "be empty|Invalid (unset|null) value|didn't validate|Expected .* byte|enough bytes|Invalid byte|UUID should be"
    "|TTL must be greater|ttl is too large"
)
RANGE = "(<.*>|>.*<|BETWEEN)"
NO_ELEMENT = "list which is null|List index .* out of bound"
WRONG_TYPE = r"requires a .*argument|non-(collection|map) column|Invalid (tuple literal|\w+ selection)|cast_as|be cast"
# A division that has no column in it. In `v * 1 / 0`, the dividend is `v * 1`.
CONSTANT_BY_ZERO = r"SELECT .*( [+-] |\()(\(\w+\) )?-?[\d.]+ [/%] 0(?![\d.]).* FROM "
CONDITIONAL = "^(?!BEGIN TRANSACTION).* IF "

STATEMENTS = (
    Rule("java-name", "column (types|names)|marker names", when=only_specs(JAVA)),
    Rule("literal-in-name", "(column|marker) names", when=only_specs(rf"\[.*({RESPELLED})|\"Z z\"[.[]|{JAVA}")),
    Rule(
        "reference-name",
        "(column|marker) names",
        cql="^BEGIN TRANSACTION",
        when=only_specs(rf"^r\d+\..*(\[0x[\da-f]*\]|\.0x\d{{4}}) |{JAVA}"),
    ),
    # Only stored data can show that an element is missing.
    Rule("early-validation", "invalid instead of rows", ours=f"^(?!.*({MISSING_ELEMENT}))", when=not_applied),
    Rule(
        "early-validation",
        REFUSED,
        cql=r"DELETE (?!FROM).*(<|BETWEEN| IN [(?:])",
        ours="deleting columns",
    ),
    Rule("no-rows", ACCEPTED, theirs=BAD_VALUE, when=tagged("empty-in")),
    Rule("no-rows", ACCEPTED, theirs="Cannot page queries with both ORDER BY", when=tagged("empty-in")),
    Rule("no-rows", REFUSED, ours="null|unset|empty|bound value|TTL must be", when=tagged("empty-in")),
    Rule("marker-in-token", "marker names", when=only_specs(r"^arg\d\(system\.token\)[.[]")),
    Rule("unset-value", ACCEPTED, cql=r"\] = \?", theirs=NO_ELEMENT, when=tagged("unset")),
    Rule("unset-value", ACCEPTED, cql="DEFAULT UNSET", theirs="Invalid unset value for column [cde]$"),
    Rule(
        "unset-value",
        REFUSED,
        cql=r"""[abF]"?: \?""",
        ours="field of a value must not be unset",
        when=tagged("unset"),
    ),
    Rule("unset-value", "values", when=lambda it: only_ttls(it) and only_unset_appends(it)),
    Rule("untested-row", DATA, cql=CONDITIONAL, when=only_untested_cells),
    Rule("untested-row", ACCEPTED, cql=CONDITIONAL, theirs=f"{NO_ELEMENT}|non counter", when=tagged("untested-read")),
    Rule("decimal-average", "values", cql=r"avg\(", warns="rounded once", when=only_decimal_averages),
    Rule("average-overflow", "values", cql=r"avg\(", when=only_huge_averages),
    Rule("computed-nan", "values", cql=r"[+-]=| [-+*/%] |(log|log10|sum|avg)\(|[ (]-[a-z\"]", when=only_nan_signs),
    Rule(
        "static-list-with-in", "values", cql=r"UPDATE .*\b[cde] IN ", warns=STATIC_LIST_WARNING, when=only_static_lists
    ),
    Rule("literal-in-name", "marker names", cql=r" (IF|WHERE) .*\[[({]", when=only_specs(r"\[\?\]")),
    Rule(
        "no-rows",
        "void instead of invalid",
        cql=f"DELETE FROM.*{RANGE}",
        theirs="Key may not be empty|value for column [pq]$",
    ),
    Rule("two-errors", "invalid instead of syntax", theirs="Multiple incompatible setting"),
    Rule(
        "repeated-increment", "syntax instead of (rows|void|invalid)", ours="assigned twice", when=tagged("increment")
    ),
    Rule(
        "no-rows",
        "invalid instead of rows",
        cql=RANGE,
        ours="may not be (empty|null|unset)|compared with null|not null or unset",
        when=found_no_rows,
    ),
    Rule(
        "no-rows",
        "rows instead of function_failure",
        cql=CONSTANT_BY_ZERO,
        theirs="the operation '.* [/%] int' failed",
        when=lambda it: not it.ours.rows,
    ),
    Rule(
        "no-rows",
        "invalid instead of rows",
        cql=rf"^(?=.*token\([pq, ]+\) [<>=]+ [?:]).*{RANGE}",
        ours="a value of type bigint must have 8 bytes",
        when=found_no_rows,
    ),
    # The empty key has the least token, so a lower bound leaves no partition to read.
    Rule(
        "no-rows",
        "invalid instead of rows",
        cql=r"token\(p\) (>|>=|=) ",
        ours="key column p may not be empty",
        when=found_no_rows,
    ),
    Rule("no-rows", "rows instead of invalid", cql=RANGE, theirs=BAD_VALUE, when=found_no_rows),
    Rule("literal-in-name", "marker names", when=only_specs(r"\[.*(''|'[+-]?\d+-\d\d-|'[\da-f]+:)")),
    Rule("two-errors", "invalid instead of syntax", theirs=r"USING TTL \["),
    # Cassandra computes constants while it prepares a statement, and so before its later checks.
    Rule(
        "two-errors",
        "invalid instead of function_failure",
        cql=CONSTANT_BY_ZERO,
        theirs="the operation '.* [/%] int' failed",
        when=has_invalid_piece,
    ),
    Rule("static-in-failed-insert", "values", cql="IF NOT EXISTS", warns="stored static", when=only_missing_statics),
    Rule("static-with-clustering", ACCEPTED, theirs="selecting only static columns"),
    Rule("aggregate-partition-limit", ACCEPTED, theirs="PER PARTITION LIMIT is not allowed with aggregate"),
    # accordd computes the selectors before it knows whether the rows fit one page.
    Rule("order-across-partitions", ACCEPTED_OR_FAILED, theirs="Cannot page queries with both ORDER BY"),
    Rule(
        "order-across-partitions",
        "rows instead of (invalid|function_failure)",
        cql=r"\b[pq] IN .* ORDER BY .*(?<!PARTITION) LIMIT ",
        when=fails_only_on_other_rows,
    ),
    Rule("redefined-column", ACCEPTED, theirs="Cannot (re-)?add .*previously dropped|Cannot drop non-frozen column"),
    Rule("frozen-map-condition", "(column|row) count", cql=CONDITIONAL, when=tests_frozen_map),
    Rule("frozen-map-condition", ONE_REFUSED, when=fails_behind(compares_frozen_map)),
    Rule(
        "expired-insert",
        DATA,
        cql=r"^SELECT (?!\*)",
        when=lambda it: skips_surviving_cells(it) and (cassandra_lacks_rows(it) or leaves_static_rows(it)),
    ),
    Rule(
        "in-in-conditional-batch",
        "rows instead of invalid",
        cql=r"BATCH.*DELETE FROM t WHERE(?:(?! IF ).)* IN (?:(?! IF ).)*? (APPLY|INSERT|UPDATE|DELETE) ",
        theirs="IN on the clustering key columns is not supported with conditional deletions",
    ),
    Rule("counter-column", "invalid instead of config", cql=r"ADD \w+ counter"),
    Rule("function-name", "column names", when=only_specs(r"system\.to_?json\(")),
    Rule(
        "descending-column",
        ACCEPTED_OR_FAILED,
        theirs=WRONG_TYPE,
        when=has_descending_column,
    ),
    Rule("descending-column", "column names", when=lambda it: has_descending_column(it) and only_specs(r"^cast\(")(it)),
    Rule("null-in-collection", REFUSED, cql="^SELECT", ours="null cannot be an element"),
    Rule("exact-logarithm", "values", cql=r"log(10)?\(", when=only_decimal_scales),
    Rule(
        "more-restrictions",
        ACCEPTED,
        theirs="restricted by (more than one|CONTAINS)|predicates on frozen|on duration columns",
    ),
    Rule(
        "index-combination",
        ACCEPTED,
        theirs="data filtering|non-alphanumeric|preceding column|Select on indexed columns",
        when=has_index,
    ),
    Rule("year-before-1", "values", when=only_early_years),
    Rule("time-overflow", f"{REFUSED}|{FAILED}", cql=r"AS date\)| [+-] ", ours="argument is out of range"),
    Rule("sum-overflow", "invalid instead of .*", ours=re.escape(SUM_OVERFLOW), when=agrees_if_sums_wrap),
    Rule("added-field", "values", when=only_added_fields),
    Rule("counter-minimum", ACCEPTED, theirs="overflows supported counter precision"),
    Rule("infinite-integer", REFUSED, cql=r"CAST\(", ours="cannot be converted to an exact number"),
    Rule("time-before-1970", "values", cql=r"^SELECT .*(to_?[DdTtUu]|AS (date|timestamp))", when=is_rounded_down),
    Rule("integer-as-decimal", "values", when=lambda it: "arithmetic" in it.cause.tags and only_close_decimals(it)),
    Rule("infinite-integer", "values", cql="AS varint", when=is_cut_to_bigint),
    Rule("literal-in-name", "column names", when=only_specs(r" [+-] PT?\d+[HM] ")),
    Rule("unset-value", REFUSED, cql=r"(DELETE| IF) .*\[\?\]", ours="may not be null or unset", when=has_unset_key),
    Rule("index-or-paging", DATA, when=agrees_when_read_plainly),
    Rule("json-order", "values", cql=r"^SELECT JSON \* .* IN .* ORDER BY ", when=json_may_differ_by_order),
    Rule("literal-in-name", "marker names", when=only_respelled_sets),
    Rule("unset-value", REFUSED, cql=r"\.\.", ours="value may not be unset", when=tagged("slice")),
    Rule("formatted-digits", "values", cql="format_", when=only_digits_of_one_double),
    Rule("index-combination", ACCEPTED, cql="^CREATE INDEX", theirs="Unsupported type: blob"),
    Rule("integer-as-decimal", "values", when=only_remainders_of_wide_integers),
    Rule(
        "condition-order",
        "rows instead of invalid",
        cql=" IF .* AND ",
        theirs="negative list index",
        when=lambda it: it.ours.rows[0][0] == b"\0",
    ),
    Rule(
        "deleted-static-collection",
        DATA,
        when=lambda it: excludes_removed_static_element(it) and cassandra_lacks_rows(it),
    ),
    Rule("null-slice", ACCEPTED, theirs="Invalid null value for slice"),
    Rule("static-list-with-in", "values", when=follows_unchecked_in),
    Rule("julian-calendar", "values", cql=r" [+-] ", when=is_julian),
    Rule("mistyped-cast", REFUSED, ours="type (timestamp .* to varint|bigint .* to date|int .* to timestamp)$"),
    Rule("key-entry-filter", DATA, cql=r" WHERE .*\b[pq]\[.*\] !?= ", when=accordd_lacks_rows),
    Rule("deleted-static-collection", DATA, cql=r"\bp (=|IN) ", when=filters_static_collection),
    Rule("deleted-static-collection", "row count", cql=r"(?<!PARTITION) LIMIT ", when=counts_deleted_static_collection),
)

TXN = "^BEGIN TRANSACTION.*"
LET_WITH_IN = TXN + r"LET [^;]*\b[cde] IN [^;]*LIMIT"
TRANSACTIONS = (
    Rule("in-in-transaction", REFUSED, cql=TXN + "LET [^;]* IN ", ours="LET"),
    Rule("in-in-transaction", REFUSED, cql=TXN, ours="IN on the partition key cannot be used", when=has_greatest_limit),
    Rule(
        "increment-with-in", ACCEPTED, cql=TXN + r"(UPDATE|DELETE) [^;]*\b[pq] IN ", theirs="select a single partition"
    ),
    Rule(
        "increment-with-in",
        "values",
        cql=TXN,
        warns="every row that IN names",
        when=lambda it: only_edits_with_in(it) and is_unchanged_in_cassandra(it),
    ),
    Rule(
        "increment-with-in", ACCEPTED, cql=TXN + r"(UPDATE|DELETE) [^;]*\[[^;]*\b[cde] IN ", theirs="list which is null"
    ),
    Rule("early-validation", REFUSED, cql=TXN + " THEN ", ours="index or key of an element may not be null"),
    Rule("early-validation", REFUSED, cql=f"{TXN} THEN DELETE FROM.*{RANGE}", ours="invalid comparison with null"),
    Rule("null-element", REFUSED, cql=TXN + r"\br\d\.[^;]*\[", ours="index or key of an element may not be null"),
    Rule("frozen-map-condition", DATA, cql=TXN, when=branches_on_frozen_map),
    Rule("empty-element", DATA, when=skips_branch_for_empty_element),
    Rule("empty-element", REFUSED, ours="list index .* out of range", when=holds_with_empty_side),
    Rule("part-of-key", f"{DATA}|column names|marker (names|types)|{ACCEPTED}", when=uses_part_of_key),
    Rule("part-of-key", REFUSED, ours="a set element can only be tested", when=tests_element_of_key_set),
    Rule("part-of-key", REFUSED, when=fails_behind(tests_part_of_key)),
    Rule("part-of-key", REFUSED, when=mistypes_part_of_descending_key),
    Rule("static-with-clustering", ACCEPTED, cql=TXN, theirs="modifies only static columns"),
    Rule("repeated-assignment", REFUSED, cql=TXN, ours="earlier statement"),
    Rule("repeated-assignment", ACCEPTED, cql=TXN + r"(null|\?|:m)", theirs="multiple updates to the same key"),
    Rule(
        "redundant-clause",
        "(void|rows) instead of syntax",
        cql=TXN + r"(\.\S+ = ).*\1",
        theirs="Multiple incompatible",
    ),
    Rule(
        "redundant-clause",
        ACCEPTED,
        cql=TXN,
        theirs="[Mm]ore than one (restriction|relation)|= (NULL|.)\\) for set column",
    ),
    Rule("static-increment", "values", cql=TXN + r"\b(s2? [+-]=|s2? = s2? [+-]|s2?\[)", when=only_statics),
    Rule("static-increment", ACCEPTED, cql=TXN, theirs="list which is null", when=edits_stored_static_list),
    Rule("ttl-in-transaction", ACCEPTED, cql=TXN, theirs="may not specify custom ttls"),
    Rule("in-in-transaction", DATA, cql=LET_WITH_IN, when=finds_static_row),
    Rule("in-in-transaction", ONE_REFUSED, cql=LET_WITH_IN + ".* THEN ", when=fails_behind(may_read_static_row)),
    Rule(
        "element-delete", DATA, cql=TXN + r"DELETE ([^;,]+\[[^;,]+\](, )?)+ FROM", when=only_rows_of_element_deletions
    ),
    Rule("null-operand", REFUSED, ours="null cannot be added"),
)

# No other rule excuses a difference in the contents of a view.
VIEWS = (
    Rule("view-ttl", "values", when=only_capped_ttls),
    Rule("view-empty-key", "values", when=is_right_in_both),
    Rule("view-drift", DATA, when=drifted_in_cassandra),
)

RULES = VALUES + STATEMENTS + TRANSACTIONS + VIEWS

# Quorum tables have no transactions, so the rules about those must excuse nothing there.
QUORUM_RULES = VALUES + STATEMENTS


def listed_in_pieces(difference: Difference) -> str | None:
    """The rule by which a piece of a read has other rows or another error, if no piece has an unlisted difference."""
    *earlier, last = difference.steps
    if not errors_recur(last):
        return None
    cause = None
    for piece in last.pieces:
        if piece.comparable and (aspect := compare(piece.ours, piece.theirs)):
            name = listed_as(Difference(difference.table, [*earlier, piece], aspect))
            if not name:
                return None
            if shows_cause(piece, aspect, last):
                cause = cause or name
    return cause


def listed_as(difference: Difference) -> str | None:
    rules: Sequence[Rule] = RULES if difference.table.transactional else QUORUM_RULES
    if difference.cause.base_read and re.fullmatch(DATA, difference.aspect):
        rules = VIEWS

    def name_of(it: Difference) -> str | None:
        return next((rule.name for rule in rules if rule.matches(it)), None)

    if name := name_of(difference) or listed_in_pieces(difference):
        return name
    # The columns and markers of one statement may differ for different reasons.
    names = [name_of(part) for part in difference.parts()]
    return names[0] if names and all(names) else None
