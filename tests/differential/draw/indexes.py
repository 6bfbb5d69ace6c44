"""CREATE INDEX, and reads that an index can serve."""

from dataclasses import dataclass

from ..statement import TABLE, Node, Statement
from .context import Context
from .filters import filters
from .reads import head, limits
from .tables import Column


@dataclass(frozen=True)
class Index:
    """`target` is `keys`, `values`, `entries`, `full`, or empty for a column that is not a collection."""

    column: Column
    target: str
    is_attached: bool

    def create(self) -> Statement:
        target = f"{self.target}({self.column.name})" if self.target else self.column.name
        return Statement("alter", f"CREATE INDEX ON {TABLE} ({target})" + " USING 'sai'" * self.is_attached)

    def restriction(self, cx: Context) -> list[Node]:
        name, parts = self.column.name, self.column.type.parts
        match self.target:
            case "keys":
                return [(name, " CONTAINS KEY ", cx.term(parts[0]))]
            case "values":
                return [(name, " CONTAINS ", cx.term(parts[-1]))]
            case "entries":
                return [(name, "[", cx.term(parts[0]), "] = ", cx.term(parts[1]))]
        return cx.bounds(self.column) if self.is_attached and cx.chance(0.5) else [cx.equal(self.column)]


def draw_index(cx: Context, column: Column, *, is_attached: bool) -> Index:
    ty = column.type
    targets = ("full",) if ty.frozen else ("keys", "values", "entries") if ty.name == "map" else ("values",)
    return Index(column, cx.rng.choice(targets) if ty.is_collection else "", is_attached)


def can_index(cx: Context, column: Column) -> bool:
    ty = column.type
    is_excluded = ty.contains("duration") or "vector" in str(ty) or (ty.fields and not ty.frozen)
    return not is_excluded and cx.table.partition != (column,)


def lookup(cx: Context, indexes: list[Index]) -> Node:
    relations = [relation for index in cx.some(indexes, 1 + cx.chance(0.3)) for relation in index.restriction(cx)]
    if cx.chance(0.25):
        relations += cx.equalities(cx.table.partition) + (cx.slice() if cx.chance(0.3) else [])
    filtering = cx.chance(0.2)
    relations += filters(cx, cx.table.cells) if filtering else []
    return head(cx), cx.where(relations), limits(cx, filtering=filtering)
