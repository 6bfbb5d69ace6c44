"""Splits a read with computed selectors, so that the rules can judge one cause at a time.

A selector such as `v / 0` fails only on a row, and only if no other selector has failed before. A listed difference in
the rows or in another selector can therefore change the error that a server reports.
"""

from collections.abc import Iterable
from dataclasses import replace

from .compare import Step
from .statement import Computed, Items, Node, Operand, Statement, flatten


def operands(selectors: Iterable[Node]) -> Node:
    return Items(tuple(leaf.name for leaf in flatten(selectors, []) if isinstance(leaf, Operand)))


def split_read(statement: Statement) -> list[Statement]:
    """Each selector alone. A single selector gives its columns in the same rows, and itself in the whole table."""
    trees: list[Node] = []
    match statement.tree:
        case ((select, Computed((selector,)), source), *tail):
            trees.append(((select, operands([selector]), source), *tail))
            trees.append((select, Items((selector,)), source))
        case ((select, Computed(selectors), source), *tail):
            # Cassandra's checks and rows depend on which columns are selected, so each piece keeps all of them.
            rest = ", ", operands(selectors), source
            trees += (((select, Computed((selector,)), rest), *tail) for selector in selectors)
    return [replace(statement, tree=tree) for tree in trees]


def errors_recur(step: Step) -> bool:
    """Each server that has answered the read with an error gives one of the same class for a piece."""
    ours = step.ours.succeeded or any(piece.ours.kind == step.ours.kind for piece in step.pieces)
    theirs = step.theirs.succeeded or any(piece.theirs.kind == step.theirs.kind for piece in step.pieces)
    return ours and theirs


def can_change_error(piece: Step, aspect: str) -> bool:
    """Only one server has refused the piece or failed in it, or the servers have found other operands."""
    computes = any(isinstance(leaf, Operand) for leaf in piece.statement.leaves)
    return piece.ours.kind != piece.theirs.kind or (not computes and aspect in ("values", "row count"))
