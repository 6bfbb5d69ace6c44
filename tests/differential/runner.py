"""Runs generated scenarios concurrently, each worker on its own table."""

import asyncio
import secrets
import sys
from collections.abc import AsyncIterator, Iterable, Iterator, Sequence
from contextlib import ExitStack, asynccontextmanager, closing
from dataclasses import dataclass, replace
from itertools import cycle, islice
from random import Random
from typing import TextIO

from .case import FILE_HEAD, conformance_case
from .compare import Difference, Step, compare
from .draw.context import Context
from .draw.datatypes import draw_user_types
from .draw.scenarios import Profile
from .listed import listed_as
from .pair import Keyspace, TablePair
from .recording import NotRecorded, Player, Recorder, Recording, Reference
from .report import Report, gist, signature
from .shrink import Shrinker
from .statement import Statement
from .wire import CASSANDRA_LOGIN, Connection, ServerError

# Replays that shrinking one difference may take. The lower limit applies if a replay needs DDL or waits for a TTL.
REPLAYS_MAX = 120
SLOW_REPLAYS_MAX = 4
TABLES_PER_PROGRESS_LINE = 25


@dataclass(frozen=True)
class Options:
    accordd: str
    # Without Cassandra, its answers come from `recording`. With it, they are added to `recording`, if there is one.
    cassandra: str | None
    recording: Recording | None
    seed: int
    statements: int
    workers: int
    profiles: Sequence[Profile]
    cases_per_signature: int
    transactional: bool
    # The numbers of the tables to run; all if empty.
    only_tables: Sequence[int]


class Runner:
    def __init__(self, options: Options, cases: TextIO) -> None:
        self.options = options
        self.cases = cases
        self.report = Report()
        self.keyspace = Keyspace(f"differential_{secrets.token_hex(4)}")
        self.user_types = draw_user_types(Random(options.seed))
        # Profiles are interleaved, so that a short run has a table of each.
        turns = [(turn / profile.weight, profile) for profile in options.profiles for turn in range(profile.weight)]
        profiles = cycle(profile for _, profile in sorted(turns, key=lambda turn: turn[0]))
        self.jobs: Iterator[tuple[int, Profile]] = enumerate(profiles)
        if options.only_tables:
            jobs = islice(self.jobs, max(options.only_tables) + 1)
            self.jobs = (job for job in jobs if job[0] in options.only_tables)
        self.drawn = 0

    @asynccontextmanager
    async def connect(self) -> AsyncIterator[tuple[Connection, Connection | None]]:
        with ExitStack() as stack:
            ours = stack.enter_context(closing(await Connection.open(self.options.accordd)))
            theirs = None
            if self.options.cassandra:
                theirs = stack.enter_context(closing(await Connection.open(self.options.cassandra, CASSANDRA_LOGIN)))
            yield ours, theirs

    def reference(self, number: int, cassandra: Connection | None) -> Reference:
        recording = self.options.recording
        if cassandra is None:
            assert recording is not None, "a run needs Cassandra or a recording"
            return Player(self.keyspace.name, recording.get(number, ()))
        if recording is None:
            return cassandra
        return Recorder(cassandra, self.keyspace.name, recording.setdefault(number, []))

    async def run(self) -> None:
        self.cases.write(FILE_HEAD)
        name = self.keyspace.name
        async with self.connect() as connections:
            for connection in filter(None, connections):
                nodes = 1 + len((await connection.query("SELECT peer FROM system.peers_v2")).rows)
                replication = {"class": "SimpleStrategy", "replication_factor": min(nodes, 3)}
                await connection.query(f"CREATE KEYSPACE {name} WITH replication = {replication}")
                await connection.query(f"USE {name}")
                for user_type in self.user_types:
                    await connection.query(user_type.create())
            try:
                async with asyncio.TaskGroup() as workers:
                    for _ in range(self.options.workers):
                        workers.create_task(self.work())
            finally:
                await self.drop_keyspace(*connections)

    async def drop_keyspace(self, ours: Connection, theirs: Connection | None) -> None:
        # Cassandra refuses to drop a keyspace with Accord tables, and dropping such a table can hang.
        uses_accord = any(profile.accord for profile in self.options.profiles)
        try:
            for connection in (ours,) if uses_accord or theirs is None else (ours, theirs):
                await connection.query(f"DROP KEYSPACE {self.keyspace.name}")
        except (ServerError, OSError, EOFError) as error:
            print(f"could not drop keyspace {self.keyspace.name}: {error!r}", file=sys.stderr)

    async def work(self) -> None:
        async with self.connect() as (ours, theirs):
            while (self.options.only_tables or self.drawn < self.options.statements) and (job := next(self.jobs, None)):
                number, profile = job
                rng = Random(f"{self.options.seed}/{number}")
                table = replace(profile.table(rng, self.user_types), transactional=self.options.transactional)
                scenarios = [list(profile.scenario(Context(rng, table))) for _ in range(profile.scenarios_per_table)]
                self.drawn += sum(statement.kind != "check" for scenario in scenarios for statement in scenario)
                pair = TablePair(ours, self.reference(number, theirs), self.keyspace, number, profile, table)
                try:
                    await self.run_table(number, pair, scenarios)
                except NotRecorded as error:
                    self.report.leave_recording(number, str(error), pair.last_step)

    async def run_table(self, number: int, pair: TablePair, scenarios: Iterable[Sequence[Statement]]) -> None:
        differences = [found for scenario in scenarios async for found in self.run_scenario(pair, scenario)]
        if isinstance(pair.theirs, Player):
            pair.theirs.finish()
        for index, difference in enumerate(differences):
            self.report.unlisted[key := signature(difference)] += 1
            self.report.differing_tables.add(number)
            if self.report.unlisted[key] <= self.options.cases_per_signature:
                slow = not pair.profile.reuses_table or difference.steps[-1].statement.delay_ms
                shrunk = difference
                if self.options.cassandra:
                    shrunk = await Shrinker(difference, pair.replay, SLOW_REPLAYS_MAX if slow else REPLAYS_MAX).shrink()
                name = f"{pair.profile.name}_{self.options.seed}_{number}_{index}"
                self.cases.write(conformance_case(name, shrunk, self.user_types))
                self.cases.flush()
        # A long run would otherwise reach accordd's limit on the number of tables.
        await pair.drop_ours()
        self.report.tables += 1
        if self.report.tables % TABLES_PER_PROGRESS_LINE == 0:
            print(self.report.summary(), file=sys.stderr)

    async def run_scenario(self, pair: TablePair, scenario: Sequence[Statement]) -> AsyncIterator[Difference]:
        """Yields the unlisted differences. When the servers' contents may have diverged, the table is emptied."""
        await pair.reset()
        steps: list[Step] = []
        for statement in scenario:
            if statement.kind == "check" and not statement.delay_ms and not (steps and steps[-1].ours.succeeded):
                # If a refused write changed anything, the next check finds it.
                continue
            step = await pair.run(statement)
            aspect = compare(step.ours, step.theirs)
            self.report.count(step, equal=aspect is None)
            if aspect is None:
                steps.append(step)
                continue
            difference = Difference(pair.table, [*steps, step], aspect)
            if not step.comparable:
                self.report.not_comparable[gist(step.theirs.message)] += 1
            elif name := listed_as(difference):
                self.report.listed[name] += 1
            else:
                yield difference
            both_refused = step.comparable and not step.ours.succeeded and not step.theirs.succeeded
            if (statement.is_read and statement.kind != "check") or both_refused:
                continue
            if statement.kind == "alter":
                return
            await pair.clear()
            steps = [step for step in steps if step.statement.kind == "alter"]
