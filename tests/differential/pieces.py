"""Splits a read with computed selectors or JSON, so that the rules can judge one cause at a time.

A selector such as `v / 0` fails only on a row, and only if no other selector has failed before. A listed difference in
the rows or in another selector can therefore change the error that a server reports. And a rule about missing
rows needs the other rows to be equal, which a listed difference in the computed values prevents.
"""

from collections.abc import Iterable
from dataclasses import replace

from .compare import Difference, Step, compare
from .statement import Computed, Items, Node, Operand, Statement, flatten


def operands(selectors: Iterable[Node]) -> Items:
    return Items(tuple(leaf.name for leaf in flatten(selectors, []) if isinstance(leaf, Operand)))


def split_read(statement: Statement) -> list[Statement]:
    """Each selector alone. JSON or one selector gives its columns in the same rows, and itself in the whole table."""
    trees: list[Node] = []
    match statement.tree:
        case ((select, Computed((selector,)), source), *tail):
            trees.append(((select, operands([selector]), source), *tail))
            trees.append((select, Items((selector,)), source))
        case ((select, Computed(selectors), source), *tail):
            # Cassandra's checks and rows depend on which columns are selected, so each piece keeps all of them.
            rest = ", ", operands(selectors), source
            trees += (((select, Computed((selector,)), rest), *tail) for selector in selectors)
        case (("SELECT JSON ", selection, source), *tail):
            trees.append((("SELECT ", selection, source), *tail))
            trees.append(("SELECT JSON ", selection, source))
    return [replace(statement, tree=tree) for tree in trees]


def errors_recur(step: Step) -> bool:
    """Each server that has answered the read with an error gives one of the same class for a piece."""
    ours = step.ours.succeeded or any(piece.ours.kind == step.ours.kind for piece in step.pieces)
    theirs = step.theirs.succeeded or any(piece.theirs.kind == step.theirs.kind for piece in step.pieces)
    return ours and theirs


def shows_cause(piece: Step, aspect: str, whole: Step) -> bool:
    """Whether the piece's difference in `aspect` can lead to that of the whole read."""
    if whole.ours.kind == whole.theirs.kind:
        return len(piece.ours.rows) == len(whole.ours.rows) and len(piece.theirs.rows) == len(whole.theirs.rows)
    # The values of a selector or of JSON are results, on which no error depends.
    is_plain = not operands([piece.statement.tree]).items and not piece.statement.text().startswith("SELECT JSON ")
    return piece.ours.kind != piece.theirs.kind or (is_plain and aspect in ("values", "row count"))


def fails_only_on_other_rows(difference: Difference) -> bool:
    """The servers select the same rows, and in the whole table both give the error that Cassandra gave for these."""
    last = difference.steps[-1]
    match last.statement.tree:
        case ((_, Computed((_,)), _), *_) if last.pieces:
            selected, table = last.pieces
            has_same_rows = bool(selected.ours.rows) and compare(selected.ours, selected.theirs) is None
            return has_same_rows and table.ours.kind == table.theirs.kind == last.theirs.kind
    return False


def has_invalid_piece(difference: Difference) -> bool:
    """Both servers refuse a piece of the read as invalid."""
    return any(piece.ours.kind == piece.theirs.kind == "invalid" for piece in difference.steps[-1].pieces)
