"""Profiles: which tables are created, and which sequences of statements run on them."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import chain
from random import Random

from ..statement import Node, Statement, flatten
from . import reads, writes
from .alter import add_user_type, alter, alter_user_type, redefine
from .context import Context
from .counters import counter_batch, increment, with_counters
from .datatypes import Type
from .indexes import Index, can_index, draw_index, lookup
from .spellings import ALL_TYPES, spelling
from .tables import Column, Table, draw_table
from .transactions import transaction
from .views import draw_view

Draw = Callable[[Context], Node]

# A write time in the year 2096.
FUTURE = 4 * 10**15


def truncated(cx: Context) -> Node:
    """A statement that ends early."""
    cx.binds = cx.faulty = False
    tree = cx.rng.choice(WRITES + READS)(cx)
    return cut(tree, cx.rng.randrange(1, len(flatten([tree], []))))


def cut(tree: Node, end: int) -> Node:
    """The leaves before `end`. A whole first part keeps its structure, by which a read is split into pieces."""
    leaves = flatten([tree], [])[:end]
    if isinstance(tree, tuple) and (length := len(flatten(tree[:1], []))) <= end:
        return tree[0], *leaves[length:]
    return tuple(leaves)


WRITES: list[Draw] = [writes.insert, writes.insert, writes.insert, writes.update, writes.update, writes.delete]
READS: list[Draw] = [*[reads.select] * 4, reads.scan, reads.scan, reads.scan, reads.distinct, reads.grouped]
CONDITIONS: list[Draw] = [writes.conditional, writes.conditional, writes.conditional, writes.conditional_batch]


def everything(cx: Context) -> list[Draw]:
    return [*WRITES, writes.insert, *READS, *CONDITIONS, writes.batch, writes.batch]


def mix(cx: Context, draws: Sequence[Draw], count: int) -> Iterator[Statement]:
    check = Statement("check", reads.check(cx))
    for _ in range(count):
        statement = cx.statement(cx.rng.choice(draws))
        yield statement
        if not statement.is_read:
            yield check


def plain(cx: Context) -> Iterator[Statement]:
    yield from mix(cx, everything(cx), 49)
    yield from mix(cx, [truncated], 1)


def transactions(cx: Context) -> Iterator[Statement]:
    cx.unsets = False
    yield from mix(cx, [transaction], 40)


def spellings(cx: Context) -> Iterator[Statement]:
    for _ in range(20):
        yield from spelling(cx.rng)


def timestamps(cx: Context) -> Iterator[Statement]:
    """Every write has USING TIMESTAMP, out of order. Without one, the servers order writes differently."""
    cx.timestamp = 1000
    yield from mix(cx, [*WRITES, *WRITES, *READS, writes.batch, writes.batch], 150)


def expired_writes(cx: Context) -> Iterator[Statement]:
    """Nothing is read until all TTLs have expired, not even by a list edit, so results do not depend on timing."""
    cx.expiring = True
    drawn = (cx.statement(cx.rng.choice(WRITES)) for _ in range(30))
    yield from (it for it in drawn if not it.tags & {"list-element", "list-removal"})
    cx.expiring = False
    yield Statement("check", reads.check(cx), delay_ms=2100)


def expiry(cx: Context) -> Iterator[Statement]:
    yield from expired_writes(cx)
    yield from mix(cx, everything(cx), 20)


def mixed_timestamps(cx: Context) -> Iterator[Statement]:
    """Writes in the past, at the server's time and in the future compete with each other and with expired data."""
    yield from expired_writes(cx)
    check = Statement("check", reads.check(cx))
    for _ in range(100):
        cx.timestamp = cx.rng.choice((None, None, None, 1000, 1000, FUTURE))
        yield cx.statement(cx.rng.choice([*WRITES, writes.batch]))
        # The servers' clocks differ, so the reads must not select write times.
        cx.timestamp = None
        yield check
        yield from mix(cx, READS, cx.rng.randrange(2))


def schema_changes(cx: Context) -> Iterator[Statement]:
    dropped: list[Column] = []
    for number in range(10):
        yield from mix(cx, everything(cx), 12)
        yield alter(cx, dropped, number)
        yield Statement("check", reads.check(cx))
    yield from redefine(cx)


def type_changes(cx: Context) -> Iterator[Statement]:
    cx.table = replace(cx.table, cells=cx.table.cells[:1])
    yield from add_user_type(cx)
    for number in range(4):
        yield from mix(cx, everything(cx), 40)
        yield alter_user_type(cx, number)
    yield from mix(cx, everything(cx), 40)


def counters(cx: Context) -> Iterator[Statement]:
    """Deletions come last, because Cassandra leaves the value of a counter undefined once it was deleted."""
    yield from mix(cx, [*[increment] * 5, counter_batch, counter_batch, *READS], 400)
    yield from mix(cx, [writes.delete, *READS[2:]], 40)


def indexes(cx: Context) -> Iterator[Statement]:
    """Each index is created over the rows that the table has by then."""
    created: list[Index] = []

    def indexed(cx: Context) -> Node:
        return lookup(cx, created)

    is_attached = cx.chance(0.5)
    for column in cx.some([it for it in cx.table.columns if can_index(cx, it)], 4):
        yield from mix(cx, WRITES, 20)
        created.append(draw_index(cx, column, is_attached=is_attached))
        yield created[-1].create()
        # Cassandra refuses to use an index until it is built.
        yield Statement("check", reads.check(cx), delay_ms=1000)
        yield from mix(cx, [*WRITES, writes.batch, *[indexed] * 10], 250)


def with_views(cx: Context, writes_of_round: Callable[[], Iterator[Statement]]) -> Iterator[Statement]:
    """Creates one view on the empty table and two over its rows. Each check of the table also reads the views."""
    checks = []
    for number in range(3):
        view = draw_view(cx, number)
        checks.append(view.check)
        yield view.create
        yield view.check
        for statement in writes_of_round():
            yield statement
            if statement.kind == "check":
                yield from checks


def views(cx: Context) -> Iterator[Statement]:
    return with_views(cx, lambda: mix(cx, [*WRITES, *WRITES, writes.batch, writes.conditional], 25))


def view_timestamps(cx: Context) -> Iterator[Statement]:
    cx.timestamp = 1000
    return with_views(cx, lambda: mix(cx, [*WRITES, writes.batch], 25))


def view_expiry(cx: Context) -> Iterator[Statement]:
    return with_views(cx, lambda: chain(expired_writes(cx), mix(cx, WRITES, 10)))


@dataclass(frozen=True)
class Profile:
    """A kind of scenario. Each scenario starts with an empty table."""

    scenario: Callable[[Context], Iterator[Statement]]
    # Share of the tables.
    weight: int
    # DDL is slow, so scenarios share a table where deleting its rows restores the initial state.
    scenarios_per_table: int
    # Whether Cassandra's table uses Accord.
    accord: bool = False
    # The values of `transactional_mode` in accordd with which the profile runs.
    modes: tuple[str, ...] = ("full", "off")
    # Cassandra has views only if its configuration enables them, so such a profile runs only on request.
    has_views: bool = False

    @property
    def name(self) -> str:
        return self.scenario.__name__

    @property
    def reuses_table(self) -> bool:
        return self.scenarios_per_table > 1

    def table(self, rng: Random, user_types: Sequence[Type]) -> Table:
        table = ALL_TYPES if self.scenario is spellings else draw_table(rng, user_types)
        if self.scenario is counters:
            return with_counters(table)
        has_timestamps = self.scenario in (timestamps, mixed_timestamps, view_timestamps)
        return replace(table, default_ttl=0) if self.accord or has_timestamps else table


PROFILES = (
    Profile(plain, weight=12, scenarios_per_table=12),
    Profile(transactions, weight=10, scenarios_per_table=12, accord=True, modes=("full",)),
    Profile(spellings, weight=1, scenarios_per_table=60),
    Profile(schema_changes, weight=1, scenarios_per_table=1),
    Profile(type_changes, weight=1, scenarios_per_table=1),
    Profile(counters, weight=2, scenarios_per_table=1, modes=("full",)),
    Profile(indexes, weight=3, scenarios_per_table=1),
    Profile(timestamps, weight=1, scenarios_per_table=1),
    Profile(expiry, weight=1, scenarios_per_table=4),
    Profile(mixed_timestamps, weight=2, scenarios_per_table=1, modes=("off",)),
    Profile(views, weight=2, scenarios_per_table=1, modes=("full",), has_views=True),
    Profile(view_timestamps, weight=2, scenarios_per_table=1, modes=("full",), has_views=True),
    Profile(view_expiry, weight=1, scenarios_per_table=1, modes=("full",), has_views=True),
)
