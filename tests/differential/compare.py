"""Compares the outcomes of one statement on the two servers."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from .draw.tables import Table
from .outcome import Outcome, Spec
from .statement import Statement
from .wire import Body

# The servers count a TTL down from slightly different instants. Generated TTLs are much further apart than this.
TTL_TOLERANCE_SECONDS = 600


def is_ttl(column: Spec) -> bool:
    return column.name.startswith("ttl(")


def items_of(value: bytes) -> list[bytes | None]:
    body = Body(value)
    return [body.value() for _ in range(body.integer())]


def same_cell(column: Spec, ours: bytes | None, theirs: bytes | None) -> bool:
    if ours and theirs and is_ttl(column) and column.type == "list<int>":
        left, right, item = items_of(ours), items_of(theirs), Spec(column.name, "int")
        return len(left) == len(right) and all(same_cell(item, *pair) for pair in zip(left, right, strict=True))
    if ours and theirs and is_ttl(column):
        return abs(int.from_bytes(ours, "big") - int.from_bytes(theirs, "big")) <= TTL_TOLERANCE_SECONDS
    return ours == theirs


def different_cells(ours: Outcome, theirs: Outcome) -> list[tuple[Spec, bytes | None, bytes | None]]:
    """The cells that differ between two results of the same shape."""
    rows = (pair for pair in zip(ours.rows, theirs.rows, strict=True) if pair[0] != pair[1])
    return [
        cell for left, right in rows for cell in zip(ours.columns, left, right, strict=True) if not same_cell(*cell)
    ]


def compare_specs(label: str, ours: Sequence[Spec], theirs: Sequence[Spec]) -> str | None:
    if ours == theirs:
        return None
    return f"{label} types" if [spec.name for spec in ours] == [spec.name for spec in theirs] else f"{label} names"


def compare(ours: Outcome, theirs: Outcome) -> str | None:
    """Names the first aspect in which the outcomes differ. Error messages are not compared."""
    if ours.kind != theirs.kind or ours.kind == "failure":
        return f"{ours.kind} instead of {theirs.kind}"
    if len(ours.rows) != len(theirs.rows):
        return "row count"
    if len(ours.columns) != len(theirs.columns):
        return "column count"
    if different_cells(ours, theirs):
        return "values"
    if theirs.has_exact_pages and not ours.has_exact_pages:
        return "page sizes"
    return compare_specs("column", ours.columns, theirs.columns) or compare_specs(
        "marker", ours.markers, theirs.markers
    )


def split(outcome: Outcome) -> Iterator[Outcome]:
    for at, column in enumerate(outcome.columns):
        yield replace(outcome, columns=(column,), rows=tuple((row[at],) for row in outcome.rows), markers=())
    for marker in outcome.markers:
        yield replace(outcome, columns=(), rows=(), markers=(marker,))


@dataclass(frozen=True, slots=True)
class Step:
    """A statement with the outcomes on accordd (`ours`) and on Cassandra (`theirs`)."""

    statement: Statement
    ours: Outcome
    theirs: Outcome
    # If the outcomes of a read differ: Cassandra's outcome without paging and indexes.
    plain: Outcome | None = None
    # If they differ in their kind or their number of rows: the steps of `pieces.split_read`.
    pieces: tuple[Step, ...] = ()
    # If the contents of a view differ: Cassandra's outcome of `Statement.base_read`.
    base: Outcome | None = None
    # If accordd has rightly refused a sum that overflows: its outcome with the total wrapped.
    wrapped: Outcome | None = None

    @property
    def comparable(self) -> bool:
        """A failure in Cassandra gives nothing to compare with. One in accordd is always reported."""
        return self.theirs.kind != "failure" or self.ours.kind == "failure"


@dataclass(frozen=True)
class Difference:
    """Steps that start on an empty table. The outcomes of the last one differ in `aspect`."""

    table: Table
    steps: Sequence[Step]
    aspect: str

    @property
    def ours(self) -> Outcome:
        return self.steps[-1].ours

    @property
    def theirs(self) -> Outcome:
        return self.steps[-1].theirs

    @property
    def cause(self) -> Statement:
        """The last statement or, if that only checks the table's contents, the write before it."""
        is_check = self.steps[-1].statement.kind == "check" and len(self.steps) > 1
        return self.steps[-2 if is_check else -1].statement

    @property
    def warnings(self) -> str:
        """What accordd has warned of in its answer to `cause`."""
        cause = next(step for step in reversed(self.steps) if step.statement is self.cause)
        return "\n".join(cause.ours.warnings)

    @property
    def before(self) -> Outcome:
        """Cassandra's contents at the last check before `cause`."""
        checks = [step.theirs for step in self.steps[:-1] if step.statement.kind == "check"]
        return checks[-1] if checks else Outcome("rows")

    def against(self, theirs: Outcome, ours: Outcome | None = None) -> Difference | None:
        """The same steps with other last outcomes; `None` if those are equal."""
        last = Step(self.steps[-1].statement, ours or self.ours, theirs)
        aspect = compare(last.ours, last.theirs)
        return Difference(self.table, [*self.steps[:-1], last], aspect) if aspect else None

    def parts(self) -> Iterator[Difference]:
        """The difference in each single column and marker, if the two results have the same shape."""
        shapes = {(it.kind, len(it.rows), len(it.columns), len(it.markers)) for it in (self.ours, self.theirs)}
        if len(shapes) > 1 or self.aspect == "page sizes":
            return
        for ours, theirs in zip(split(self.ours), split(self.theirs), strict=True):
            if part := self.against(theirs, ours):
                yield part
