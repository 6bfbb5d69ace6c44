"""CQL types and their values."""

import json
import struct
from collections.abc import Sequence
from dataclasses import dataclass, replace
from random import Random

from ..statement import Items, Node, Statement
from ..wire import sized
from .scalars import CELL_TYPES, NULL, SCALARS, Value


@dataclass(frozen=True, slots=True)
class Type:
    """A type. Only user types have `fields`, which name their `parts`."""

    name: str
    parts: tuple[Type, ...] = ()
    fields: tuple[str, ...] = ()
    frozen: bool = False

    def __str__(self) -> str:
        text = f"{self.name}<{', '.join(map(str, self.parts))}>" if self.parts and not self.fields else self.name
        return f"frozen<{text}>" if self.frozen else text

    @property
    def is_collection(self) -> bool:
        return self.name in ("list", "set", "map")

    @property
    def is_multi_cell(self) -> bool:
        return not self.frozen and (self.is_collection or bool(self.fields))

    def contains(self, name: str) -> bool:
        return self.name == name or any(part.contains(name) for part in self.parts)

    def create(self) -> str:
        fields = ", ".join(f"{name} {part}" for name, part in zip(self.fields, self.parts, strict=True))
        return f"CREATE TYPE {self.name} ({fields})"


INT = Type("int")
COUNTER = Type("counter")


def draw_type(rng: Random, user_types: Sequence[Type], *, frozen: bool, composite: float) -> Type:
    """Draws a type, which is a collection, tuple or user type with probability `composite`."""
    if rng.random() >= composite:
        return Type(rng.choice([*SCALARS, "int", "int", "int", "text"]))
    if user_types and rng.random() < 0.2:
        return replace(rng.choice(user_types), frozen=frozen)
    name, count = rng.choice([("list", 1), ("set", 1), ("map", 2)] * 2 + [("tuple", rng.randint(2, 3))])
    parts = tuple(draw_type(rng, user_types, frozen=True, composite=composite / 3) for _ in range(count))
    return Type(name, parts, frozen=frozen)


def draw_user_types(rng: Random) -> list[Type]:
    types: list[Type] = []
    for number in range(4):
        fields = ("b", "a", '"F"')[: rng.randint(2, 3)]
        parts = tuple(draw_type(rng, types, frozen=True, composite=0.2) for _ in fields)
        types.append(Type(f"u{number}", parts, fields))
    return types


def brackets(ty: Type, parts: Sequence[Node]) -> Node:
    """The literal of a composite value. The parts of a map alternate between key and value."""
    if ty.name == "map":
        parts = [(key, ": ", value) for key, value in zip(parts[::2], parts[1::2], strict=True)]
    elif ty.fields:
        parts = [(name, ": ", value) for name, value in zip(ty.fields, parts, strict=True)]
    pair = {"list": "[]", "tuple": "()"}.get(ty.name, "{}")
    return pair[0], Items(tuple(parts), minimum=len(parts) if ty.name == "tuple" else 1), pair[1]


def json_of(ty: Type, parts: Sequence[Value]) -> str:
    if ty.name == "map":
        keys = [key.json if key.json.startswith('"') else json.dumps(key.json) for key in parts[::2]]
        parts = parts[1::2]
    elif ty.fields:
        keys = [json.dumps(name) for name in ty.fields]
    else:
        return "[" + ", ".join(part.json for part in parts) + "]"
    return "{" + ", ".join(f"{key}: {part.json}" for key, part in zip(keys, parts, strict=True)) + "}"


def compose(ty: Type, parts: Sequence[Value]) -> Value:
    """Builds a composite value. The literal keeps the order and duplicates of `parts`; the bytes are sorted."""
    stored, width = parts, len(ty.parts)
    if ty.name in ("set", "map"):
        entries = {parts[at].rank: parts[at : at + width] for at in range(0, len(parts), width)}
        stored = [part for rank in sorted(entries) for part in entries[rank]]
    count = struct.pack(">i", len(stored) // width) if ty.is_collection else b""
    return Value(
        literal=Statement("literal", brackets(ty, [part.literal for part in parts])).text(),
        data=count + b"".join(sized(part.data) for part in stored),
        json=json_of(ty, stored),
        rank=(0, *(part.rank for part in stored)),
        parts=tuple(parts),
    )


class Pool:
    """Draws from a few values per type, so that conditions and lookups often match earlier writes."""

    SIZE = 4

    def __init__(self, rng: Random) -> None:
        self.rng = rng
        self.known: dict[tuple[Type, int], Value] = {}

    def draw(self, ty: Type) -> Value:
        slot = ty, self.rng.randrange(self.SIZE)
        if slot not in self.known:
            self.known[slot] = self.fresh(ty)
        return self.known[slot]

    def fresh(self, ty: Type) -> Value:
        if not ty.parts:
            return self.rng.choice(SCALARS.get("bigint" if ty == COUNTER else ty.name) or CELL_TYPES[ty.name])
        if ty.is_collection:
            return compose(ty, [self.draw(part) for part in ty.parts * self.rng.choice((0, 1, 1, 2, 2, 3, 4))])
        return compose(ty, [NULL if self.rng.random() < 0.2 else self.draw(part) for part in ty.parts])
