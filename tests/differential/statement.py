"""Statements as trees of text fragments. The tree tells the shrinker which parts it may remove."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from enum import Enum
from functools import cached_property

# Placeholder for the table name, so that a statement can be replayed on a new table.
TABLE = "\ue000"


class Unset(Enum):
    UNSET = "unset"


Bound = bytes | Unset | None


@dataclass(frozen=True, slots=True)
class Marker:
    """A bind marker with its value, and the equivalent literal if there is one."""

    value: Bound
    literal: str | None = None
    text: str = "?"


@dataclass(frozen=True, slots=True)
class Tag:
    """Names a construct for the rules in `listed`. It adds no text."""

    name: str


# Stands before each INSERT, UPDATE and DELETE that may be one of several.
MUTATION = Tag("mutation")


@dataclass(frozen=True, slots=True)
class Names(Tag):
    """Says that the key column `name` is given this value."""

    value: bytes | None


@dataclass(frozen=True, slots=True)
class Element(Tag):
    """Says that the collection `name` is subscripted with this key or index."""

    key: bytes


@dataclass(frozen=True, slots=True)
class Comparison(Element):
    """Says that a transaction tests `name[key] operator operand` on a text or blob element."""

    operator: str
    operand: bytes


@dataclass(frozen=True, slots=True)
class Operand(Tag):
    """Says that a computed selector reads the column `name`."""


@dataclass(frozen=True, slots=True)
class BaseRead(Tag):
    """Says that the query `name` finds the rows of a view in its base table.

    They start with the view's key. After the view's columns comes the TTL of the key column that the base's key lacks,
    if there is one.
    """

    partition_width: int
    key_width: int
    has_key_ttl: bool


@dataclass(frozen=True, slots=True)
class Items:
    """A list that may shrink to `minimum` items. `prefix` is written only if there are items."""

    items: tuple[Node, ...]
    separator: str = ", "
    minimum: int = 1
    prefix: str = ""


@dataclass(frozen=True, slots=True)
class Computed(Items):
    """The selectors of a read, if they compute values and so can fail on a row."""


@dataclass(frozen=True, slots=True)
class Values:
    """The `(names) VALUES (terms)` of an INSERT. A name and its term are removed together."""

    names: tuple[str, ...]
    terms: tuple[Node, ...]


Leaf = str | Marker | Tag
Node = Leaf | Items | Values | tuple["Node", ...]


def optional(*parts: Node) -> Node:
    return Items((parts,), minimum=0)


def flatten(nodes: Iterable[Node], leaves: list[Leaf]) -> list[Leaf]:
    """Appends the leaves of `nodes` in text order."""
    for node in nodes:
        if isinstance(node, (str, Marker, Tag)):
            leaves.append(node)
        elif isinstance(node, tuple):
            flatten(node, leaves)
        elif isinstance(node, Values):
            flatten((f"({', '.join(node.names)}) VALUES (", Items(node.terms), ")"), leaves)
        elif node.items:
            joined: list[Node] = [node.separator] * (2 * len(node.items))
            joined[0], joined[1::2] = node.prefix, node.items
            flatten(joined, leaves)
    return leaves


def tags_of(node: Node) -> set[str]:
    return {leaf.name for leaf in flatten([node], []) if type(leaf) is Tag}


def simpler_nodes(node: Node) -> Iterator[Node]:
    """Yields each tree that results from removing one part or replacing one marker by its literal."""
    match node:
        case Marker(literal=str(literal)):
            yield literal
        case tuple():
            yield from simpler_children(node)
        case Items(items):
            if len(items) > node.minimum:
                yield from (replace(node, items=items[:at] + items[at + 1 :]) for at in range(len(items)))
            yield from (replace(node, items=children) for children in simpler_children(items))
        case Values(names, terms):
            yield from (Values(names[:at] + names[at + 1 :], terms[:at] + terms[at + 1 :]) for at in range(len(names)))
            yield from (Values(names, children) for children in simpler_children(terms))


def simpler_children(children: tuple[Node, ...]) -> Iterator[tuple[Node, ...]]:
    for at, child in enumerate(children):
        yield from ((*children[:at], simpler, *children[at + 1 :]) for simpler in simpler_nodes(child))


@dataclass(frozen=True)
class Statement:
    """A statement and how to send it. `kind` groups statements in the report."""

    kind: str
    tree: Node
    prepared: bool = False
    page_size: int = 0
    delay_ms: int = 0

    @cached_property
    def leaves(self) -> list[Leaf]:
        return flatten([self.tree], [])

    @cached_property
    def values(self) -> list[Bound]:
        return [leaf.value for leaf in self.leaves if isinstance(leaf, Marker)]

    @cached_property
    def tags(self) -> set[str]:
        return tags_of(self.tree)

    @property
    def is_read(self) -> bool:
        if self.kind == "truncated":
            return self.template.startswith("SELECT ")
        return self.kind in ("select", "scan", "distinct", "grouped", "indexed", "view", "check")

    @property
    def base_read(self) -> BaseRead | None:
        return next((leaf for leaf in self.leaves if isinstance(leaf, BaseRead)), None)

    @cached_property
    def template(self) -> str:
        parts = (leaf if isinstance(leaf, str) else leaf.text for leaf in self.leaves if not isinstance(leaf, Tag))
        return "".join(parts)

    def text(self, table: str = "t") -> str:
        return self.template.replace(TABLE, table)

    def simpler(self) -> Iterator[Statement]:
        yield from (replace(self, tree=tree) for tree in simpler_nodes(self.tree))
        if self.prepared:
            yield replace(self, prepared=False)
        if self.page_size:
            yield replace(self, page_size=0)
