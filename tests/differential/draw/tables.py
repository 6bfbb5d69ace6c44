"""Table definitions."""

from collections.abc import Sequence
from dataclasses import dataclass
from random import Random

from .datatypes import Type, draw_type
from .scalars import CELL_TYPES


@dataclass(frozen=True, slots=True, eq=False)
class Column:
    name: str
    type: Type
    static: bool = False
    descending: bool = False

    def __str__(self) -> str:
        return f"{self.name} {self.type}{' STATIC' * self.static}"


def names(columns: Sequence[Column]) -> str:
    return ", ".join(column.name for column in columns)


@dataclass(frozen=True, slots=True)
class Table:
    """`cells` are the static and regular columns. `transactional` is the table's mode in accordd."""

    partition: tuple[Column, ...]
    clustering: tuple[Column, ...]
    cells: tuple[Column, ...]
    default_ttl: int = 0
    transactional: bool = True

    @property
    def key(self) -> tuple[Column, ...]:
        return self.partition + self.clustering

    @property
    def columns(self) -> tuple[Column, ...]:
        return self.key + self.cells

    def create(self, name: str, *, transactional: bool) -> str:
        key = ", ".join([f"({names(self.partition)})", *(column.name for column in self.clustering)])
        options = [f"transactional_mode = '{'full' if transactional else 'off'}'"]
        if any(column.descending for column in self.clustering):
            order = ", ".join(f"{column.name} {'DESC' if column.descending else 'ASC'}" for column in self.clustering)
            options.append(f"CLUSTERING ORDER BY ({order})")
        if self.default_ttl:
            options.append(f"default_time_to_live = {self.default_ttl}")
        columns = ", ".join(map(str, self.columns))
        return f"CREATE TABLE {name} ({columns}, PRIMARY KEY ({key})) WITH {' AND '.join(options)}"


def draw_cell(rng: Random, name: str, user_types: Sequence[Type], *, static: bool) -> Column:
    if rng.random() < 0.06:
        ty = Type(rng.choice([*CELL_TYPES, "duration"]))
        return Column(name, Type("list", (ty,)) if rng.random() < 0.15 else ty, static)
    return Column(name, draw_type(rng, user_types, frozen=rng.random() < 0.25, composite=0.45), static)


def draw_table(rng: Random, user_types: Sequence[Type]) -> Table:
    def key_type() -> Type:
        return draw_type(rng, user_types, frozen=True, composite=0.15)

    partition = tuple(Column(name, key_type()) for name in "pq"[: rng.choice((1, 1, 2))])
    clustering = tuple(
        Column(name, key_type(), descending=rng.random() < 0.4) for name in "cde"[: rng.choice((0, 1, 1, 1, 2, 2, 3))]
    )
    regular = rng.sample(("a", "v", "w", "x", "y", '"Z z"', "key"), rng.randint(3, 7))
    static = ("s", "s2")[: rng.randint(0, 2)] if clustering else ()
    cells = tuple(draw_cell(rng, name, user_types, static=name in static) for name in (*regular, *static))
    return Table(partition, clustering, cells, default_ttl=900_000 if rng.random() < 0.1 else 0)
