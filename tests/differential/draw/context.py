"""The state of one scenario's generator, and the terms and restrictions that all statements use."""

import struct
from collections.abc import Callable, Sequence
from itertools import cycle
from random import Random

from ..statement import Element, Items, Marker, Names, Node, Statement, Tag, Unset
from .datatypes import INT, Pool, Type, brackets, compose
from .scalars import NULL, Value
from .tables import Column, Table

RANGES = ("<", "<=", ">", ">=")
COMPARISONS = ("=", "=", "=", "!=", "!=", *RANGES)


class Context:
    def __init__(self, rng: Random, table: Table) -> None:
        self.rng = rng
        self.table = table
        self.pool = Pool(rng)
        self.keys = {column: [self.pool.fresh(column.type) for _ in range(4)] for column in table.clustering}
        # All scenarios on a table use the same few partitions, because scans also visit the deleted ones.
        shared = Pool(Random(repr(table)))
        self.keys |= {column: [shared.fresh(column.type) for _ in range(4)] for column in table.partition}
        # Whether the current statement has bind markers, and whether it may still get a deliberate mistake.
        self.binds = False
        self.faulty = False
        # In scenarios where every write has USING TIMESTAMP, the middle of the range from which it is drawn.
        self.timestamp: int | None = None
        # Whether the current batch has the USING TIMESTAMP, so that its statements have none.
        self.batch_has_timestamp = False
        # Whether TTLs are short enough to expire during the scenario.
        self.expiring = False
        # Whether values may be unset.
        self.unsets = True

    def chance(self, probability: float) -> bool:
        return self.rng.random() < probability

    def mistake(self, probability: float = 0.06) -> bool:
        """Whether to break a rule here. With two mistakes, the error class would depend on the order of checks."""
        if self.faulty and self.chance(probability):
            self.faulty = False
            return True
        return False

    def some[T](self, items: Sequence[T], most: int) -> list[T]:
        return self.rng.sample(items, min(len(items), self.rng.randint(1, most)))

    def statement(self, draw: Callable[[Context], Node]) -> Statement:
        self.binds, self.faulty = self.chance(0.35), self.chance(0.25)
        prepared = self.chance(0.8 if self.binds else 0.05)
        return Statement(draw.__name__, draw(self), prepared, page_size=self.rng.choice((0, 0, 1, 2, 5000)))

    def value(self, column: Column) -> Value:
        if column not in self.keys:
            return self.pool.draw(column.type)
        partition_weights = (12, 2, 1, 0) if len(self.table.partition) == 1 else (6, 1, 0, 0)
        weights = partition_weights if column in self.table.partition else (5, 3, 1, 1)
        return self.rng.choices(self.keys[column], weights)[0]

    def term(self, ty: Type, value: Value | None = None) -> Node:
        """A literal, a marker, or a literal with markers inside."""
        if self.mistake(0.04):
            return self.bad_term(ty)
        value = value or self.pool.draw(ty)
        if not self.binds or self.chance(0.25):
            return value.literal
        if value.parts and (self.mistake() if ty.is_collection else self.chance(0.2)):
            return brackets(ty, [self.term(of, part) for of, part in zip(cycle(ty.parts), value.parts)])
        return Marker(value.data, value.literal, f":m{self.rng.randrange(10**6)}" if self.chance(0.1) else "?")

    def bad_term(self, ty: Type) -> Node:
        # No strings: Cassandra would resolve one as a host name if the type is inet.
        wrong: list[Node] = ["null", self.rng.choice(("1.25", "true", "0x01", "[true]", "{1: true}"))]
        if self.binds:
            wrong.append(Marker(None, "null"))
            if self.unsets:
                wrong.append((Tag("unset"), Marker(Unset.UNSET)))
            if ty.name not in ("blob", "varint"):
                wrong.append(Marker(b"\x80\1\2"))
        return self.rng.choice(wrong)

    def column_term(self, column: Column) -> Node:
        return self.term(column.type, self.value(column))

    def key_term(self, column: Column) -> Node:
        """Like `column_term`, for a value that names the row."""
        value = self.value(column)
        was_faulty = self.faulty
        term = self.term(column.type, value)
        return Names(column.name, value.data) if self.faulty == was_faulty else "", term

    def nullable(self, ty: Type) -> Node:
        return self.term(ty, NULL if self.chance(0.15) else None)

    def assigned(self, ty: Type) -> Node:
        return (
            (Tag("unset"), Marker(Unset.UNSET))
            if self.binds and self.unsets and self.chance(0.08)
            else self.nullable(ty)
        )

    def int_value(self, *choices: int) -> Value:
        number = self.rng.choice((-1, 0, 2**31 - 1) if self.mistake() else choices)
        return Value(str(number), struct.pack(">i", number), str(number))

    def integer(self, *choices: int) -> Node:
        return self.term(INT, self.int_value(*choices))

    def part(self, column: Column) -> tuple[Node, Type]:
        """An element or field of a collection or user type, with its type."""
        ty = column.type
        if ty.fields:
            index = self.rng.randrange(len(ty.fields))
            return f"{column.name}.{ty.fields[index]}", ty.parts[index]
        key_type = INT if ty.name == "list" else ty.parts[0]
        key = self.int_value(0, 0, 0, 1, 2) if ty.name == "list" else self.pool.draw(key_type)
        tags = Tag(f"{ty.name}-element"), Element(column.name, key.data or b"")
        return (tags, column.name, "[", self.term(key_type, key), "]"), ty.parts[-1]

    def in_list(self, ty: Type, draw: Callable[[], Value]) -> Node:
        values = [draw() for _ in range(self.rng.choice((0, 1, 2, 2, 2, 3, 3, 4)))]
        empty = "" if values else Tag("empty-in")
        if self.binds and self.chance(0.4):
            literal = f"({', '.join(value.literal for value in values)})"
            return empty, " IN ", Marker(compose(Type("list", (ty,)), values).data, literal)
        return empty, " IN (", Items(tuple(self.term(ty, value) for value in values)), ")"

    def equal(self, column: Column, in_rate: float = 0) -> Node:
        if self.chance(in_rate) or self.mistake(0.03):
            return column.name, self.in_list(column.type, lambda: self.value(column))
        return column.name, " = ", self.key_term(column)

    def bounds(self, column: Column) -> list[Node]:
        if self.chance(0.1):
            return [(column.name, " BETWEEN ", self.column_term(column), " AND ", self.column_term(column))]
        operators = [self.rng.choice(side) for side in self.some((RANGES[:2], RANGES[2:]), 2)]
        return [(column.name, f" {operator} ", self.column_term(column)) for operator in operators]

    def equalities(self, columns: Sequence[Column], in_rate: float = 0) -> list[Node]:
        return [self.equal(column, in_rate) for column in columns if not self.mistake(0.03)]

    def slice(self, in_rate: float = 0) -> list[Node]:
        """Restricts a prefix of the clustering columns, and sometimes the next column to a range."""
        clustering = self.table.clustering
        count = self.rng.randint(0, len(clustering))
        relations = self.equalities(clustering[:count], in_rate)
        if count < len(clustering) and self.chance(0.5):
            relations += self.bounds(clustering[count])
        return relations

    def where(self, relations: list[Node]) -> Node:
        if self.mistake():
            column = self.rng.choice(self.table.columns)
            extra = self.rng.choice([self.equal(column), self.bounds(column)[0], "missing = 1"])
            relations.append(extra)
        if self.chance(0.2):
            self.rng.shuffle(relations)
        return Items(tuple(relations), " AND ", 0, " WHERE ")
