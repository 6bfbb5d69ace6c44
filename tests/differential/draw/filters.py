"""Restrictions other than those that name partitions and a slice of rows."""

from collections.abc import Sequence

from ..statement import Items, Node, Tag
from .context import COMPARISONS, RANGES, Context
from .tables import Column, names


def of_collection(cx: Context, column: Column) -> Node:
    name, ty = column.name, column.type
    negation = " NOT" if cx.chance(0.15) else ""
    if ty.name == "map" and cx.chance(0.3):
        return name, "[", cx.term(ty.parts[0]), f"] {cx.rng.choice(('=', '=', '!='))} ", cx.term(ty.parts[1])
    if (ty.name == "map" or cx.mistake()) and cx.chance(0.5):
        return name, f"{negation} CONTAINS KEY ", cx.term(ty.parts[0])
    return name, f"{negation} CONTAINS ", cx.term(ty.parts[-1])


def filters(cx: Context, columns: Sequence[Column]) -> list[Node]:
    relations: list[Node] = []
    for column in cx.some(columns, 2):
        if column.type.is_collection and (column.type.is_multi_cell or cx.chance(0.4)):
            relations.append(of_collection(cx, column))
        elif column.type.is_multi_cell and not cx.mistake(0.3):
            continue
        elif cx.chance(0.1):
            relations.append(exclusion(cx, column))
        else:
            relations += cx.bounds(column) if cx.chance(0.5) else [cx.equal(column, 0.2)]
    return relations


def exclusion(cx: Context, column: Column) -> Node:
    if cx.chance(0.5):
        return column.name, " != ", cx.column_term(column)
    return column.name, " NOT", cx.in_list(column.type, lambda: cx.value(column))


def tuple_slice(cx: Context) -> list[Node]:
    """Restricts a prefix of the clustering columns, and then the next ones together."""
    clustering = cx.table.clustering
    start = cx.rng.randrange(len(clustering))
    relations = cx.equalities(clustering[:start], 0.15)

    def columns() -> Sequence[Column]:
        chosen = clustering[start : cx.rng.randint(start + 1, len(clustering))]
        return cx.some(cx.table.columns, 2) if cx.mistake() else chosen

    def row(of: Sequence[Column]) -> Node:
        return "(", Items(tuple(map(cx.column_term, of)), minimum=len(of)), ")"

    first = columns()
    if cx.chance(0.25):
        rows = tuple(row(first) for _ in range(cx.rng.randint(1, 3)))
        return [*relations, (Tag("tuple"), f"({names(first)}) IN (", Items(rows), ")")]
    operator = cx.rng.choice(COMPARISONS)
    relations.append((Tag("tuple"), f"({names(first)}) {operator} ", row(first)))
    if operator in RANGES and cx.chance(0.5):
        second = columns()
        opposite = cx.rng.choice(RANGES[2:] if "<" in operator else RANGES[:2])
        relations.append((f"({names(second)}) {opposite} ", row(second)))
    return relations
