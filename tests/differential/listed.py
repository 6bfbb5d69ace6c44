"""Deliberate differences from Cassandra. docs/cql.md gives the reason for each, under the same name."""

import re
from collections.abc import Callable
from dataclasses import dataclass, replace

from .compare import Difference, compare, different_cells
from .draw.scalars import varint

ACCEPTED = "(void|rows|ok) instead of invalid"
REFUSED = "invalid instead of (void|rows)"
DATA = "values|row count"


@dataclass(frozen=True)
class Rule:
    """Matches a difference that meets all conditions. The strings after `name` are regular expressions."""

    name: str
    aspect: str
    # Searched in the statement and in the two error messages.
    cql: str = ""
    ours: str = ""
    theirs: str = ""
    when: Callable[[Difference], bool] | None = None

    def matches(self, difference: Difference) -> bool:
        return bool(
            re.fullmatch(self.aspect, difference.aspect)
            and re.search(self.cql, difference.cause.text(), re.DOTALL)
            and re.search(self.ours, difference.ours.message)
            and re.search(self.theirs, difference.theirs.message, re.DOTALL)
            and (self.when is None or self.when(difference))
        )


def only_columns(pattern: str) -> Callable[[Difference], bool]:
    """The outcomes are equal but for the columns whose name and type in Cassandra match `pattern`."""

    def matches(difference: Difference) -> bool:
        pairs = zip(difference.ours.columns, difference.theirs.columns, strict=True)
        columns = tuple(ours if re.search(pattern, " ".join(theirs), re.DOTALL) else theirs for ours, theirs in pairs)
        return compare(difference.ours, replace(difference.theirs, columns=columns)) is None

    return matches


def not_applied(difference: Difference) -> bool:
    theirs = difference.theirs
    return bool(theirs.rows) and theirs.columns[0].name == "[applied]" and theirs.rows[0][0] == b"\0"


def only_missing_statics(difference: Difference) -> bool:
    statics = {column.name for column in difference.table.cells if column.static}
    cells = different_cells(difference.ours, difference.theirs)
    return not_applied(difference) and all(spec.name in statics and theirs is None for spec, _, theirs in cells)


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


DATE = r"[+-]?\d+-0*([1-9]|1[0-2])-0*([1-9]|[12]\d|3[01])"
TIME = r"0*(1?\d|2[0-4]):[0-5]?\d(:[0-5]?\d)?(\.\d{0,9})?"
ZONE = r"(?!Nowhere)[A-Za-z/_ ]*([+-](0\d|1[0-8])(:?[0-5]\d){0,2})?|Etc/GMT\+5"

VALUES = (
    Rule("empty-value", REFUSED, when=binds_bytes(0)),
    Rule("empty-value", REFUSED, cql=r"""VALUES \(0, (''|\$\$\$\$)\)|"v_\w+": ""\}"""),
    Rule("impossible-time", REFUSED, cql=r"-(02-(29|30|31)|11-31)", ours="not a valid timestamp"),
    Rule("impossible-time", REFUSED, cql=r"v_time\) VALUES \(0, \?", ours="a time must be between"),
    Rule("time-spelling", ACCEPTED, theirs=rf"Unable to parse a date/time from '{DATE}([T ] ?{TIME})? ?({ZONE}) ?'"),
    Rule("time-spelling", ACCEPTED, theirs=rf"Unable to coerce '({DATE}| ?{TIME} ?)' to a formatted"),
    Rule("zone-abbreviation", REFUSED, ours="BST' is not a valid timestamp"),
    Rule("inet-spelling", REFUSED, ours=r"'(\d+(\.\d+){0,2}|00[\d.]+|\[.*\])' is not a valid inet"),
    Rule("inet-spelling", "values", cql=r"v_inet.*::ffff:1"),
    Rule("json-number", "values", cql=r'"v_decimal": -?[\d.]*(\d{17}|[eE])'),
    Rule("marker-in-collection", ACCEPTED, theirs=r"not supported inside collection literals|has to be a set, .*\?"),
    Rule("time-function", ACCEPTED, theirs=r"Ambiguous call to function to|Invalid call to function to.*none of its"),
    Rule("time-function", f"values|{ACCEPTED}", cql=r"to_?[Tt]imestamp\((-?\d+|'[^']*:[^']*')\)"),
    Rule("time-function", "values", cql=r"v_uuid\) VALUES \(0, m(in|ax)_?[Tt]imeuuid"),
    Rule("time-before-1970", "values", cql=r"\(0, to", when=is_rounded_down),
    Rule("time-overflow", REFUSED, cql=r"to_?[Dd]ate\(", ours="argument is out of range"),
    Rule("time-overflow", "values", cql=r"m(in|ax)_?[Tt]imeuuid\(", when=is_clamped),
    Rule("json-number", ACCEPTED, cql=r'"v_(date|time|timestamp)": -?\d+\}', theirs="but got a (Integer|Long)"),
    Rule("huge-exponent", "(void|invalid) instead of syntax", cql="1e400", theirs="NumberFormatException"),
    Rule("canonical-value", "values", cql=r"v_(varint|decimal|tuple)\)", when=is_canonical_form),
    Rule("canonical-value", ACCEPTED, theirs="Expected 2 elements in value for tuple .* but got 1"),
    Rule("empty-value", REFUSED, cql=r"v_decimal\) VALUES \(0, \?", when=binds_bytes(4)),
    Rule("mistyped-literal", REFUSED, ours=r"type tuple<.*>, found (a string|a number|a floating|a bool|a blob)"),
    Rule("mistyped-literal", REFUSED, ours="found a blob"),
)

STATEMENTS = (
    Rule("java-name", "column (types|names)", when=only_columns(r"org\.apache\.cassandra\.")),
    Rule("minimum-token", DATA, cql=r"token\([pq, ]+\) (=|<=?) -9223372036854775808"),
    Rule("element-ttl", REFUSED, cql="USING TTL", ours="TTL of its own"),
    Rule("static-in-failed-insert", "values", cql="IF NOT EXISTS", when=only_missing_statics),
    Rule("aggregate-partition-limit", ACCEPTED, theirs="PER PARTITION LIMIT is not allowed with aggregate"),
    Rule("average-of-scan", REFUSED, ours=r"avg\(\) "),
    Rule("order-across-partitions", REFUSED, cql=r"\b[pq] IN .*ORDER BY", ours="ORDER BY .* partition"),
    Rule("redefined-column", ACCEPTED, theirs="Cannot (re-)?add .*previously dropped|Cannot drop non-frozen column"),
    Rule("counter-column", "invalid instead of config", cql=r"ADD \w+ counter"),
)

TRANSACTIONS = (Rule("let-with-in", REFUSED, cql=r"LET [^;]* IN ", ours="LET"),)

RULES = VALUES + STATEMENTS + TRANSACTIONS


def listed_as(difference: Difference) -> str | None:
    return next((rule.name for rule in RULES if rule.matches(difference)), None)
