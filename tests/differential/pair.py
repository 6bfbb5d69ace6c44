"""One table that exists on both servers."""

import asyncio
from collections.abc import Sequence
from dataclasses import replace
from itertools import count

from .compare import Difference, Step, compare
from .draw.scenarios import Profile
from .draw.tables import Table, names
from .draw.views import NEW_VIEW
from .listed import listed_as
from .outcome import Outcome
from .pieces import split_read
from .recording import Reference
from .statement import Statement
from .sums import SUM_OVERFLOW, with_wrapped_sums
from .wire import Connection, ServerError

BUILD_TIMEOUT_SECONDS = 120
BUILD_POLL_SECONDS = 0.05


class Keyspace:
    """What the workers of a run share about its keyspace."""

    def __init__(self, name: str) -> None:
        self.name = name
        # Concurrent schema changes can hang Cassandra.
        self.ddl_lock = asyncio.Lock()


class TablePair:
    def __init__(
        self, ours: Connection, theirs: Reference, keyspace: Keyspace, number: int, profile: Profile, table: Table
    ) -> None:
        self.ours = ours
        self.theirs = theirs
        self.keyspace = keyspace
        self.profile = profile
        self.table = table
        # The names do not depend on the other workers, so that a repeated run sends the same statements.
        self.names = (f"{keyspace.name}.t{number}_{nth}" for nth in count())
        self.name = ""
        self.last_step: Step | None = None

    async def reset(self) -> None:
        """Provides an empty table with the original definition on both servers."""
        if self.name and self.profile.reuses_table:
            await self.clear()
        else:
            await self.create()

    async def create(self) -> None:
        self.name = next(self.names)
        async with self.keyspace.ddl_lock:
            create = self.table.create(self.name, transactional=self.table.transactional)
            await self.ours.query(f"{create} AND strict = false")
            await self.theirs.query(self.table.create(self.name, transactional=self.profile.accord))

    async def clear(self) -> None:
        if not self.profile.reuses_table:
            async with self.keyspace.ddl_lock:
                for connection in (self.ours, self.theirs):
                    await connection.query(f"TRUNCATE {self.name}")
            return
        await self.delete_rows(self.ours)
        try:
            await self.delete_rows(self.theirs)
        except ServerError:
            # A transaction that fails during execution can block its keys in Cassandra permanently.
            await self.create()

    async def delete_rows(self, connection: Reference) -> None:
        where = " AND ".join(f"{column.name} = ?" for column in self.table.partition)
        keys = await connection.query(f"SELECT {names(self.table.partition)} FROM {self.name}")
        for key in dict.fromkeys(keys.rows):
            await connection.query(f"DELETE FROM {self.name} WHERE {where}", key)

    async def run(self, statement: Statement) -> Step:
        if statement.delay_ms:
            await asyncio.sleep(statement.delay_ms / 1000)
        if statement.kind in ("alter", "truncate"):
            async with self.keyspace.ddl_lock:
                step = await self.send(statement)
            if NEW_VIEW.name in statement.tags:
                await self.await_views(self.ours)
                await self.await_views(self.theirs)
            return step
        return await self.send(statement)

    async def views(self, server: Reference, listing: str = "system_schema.views") -> set[str]:
        """The views of the table that the system table `listing` has."""
        keyspace = self.keyspace.name
        listed = await server.query(f"SELECT view_name FROM {listing} WHERE keyspace_name = '{keyspace}'")
        qualified = (f"{keyspace}.{name.decode()}" for (name,) in listed.rows if name)
        return {name for name in qualified if name.startswith(f"{self.name}_")}

    async def await_views(self, server: Reference) -> None:
        async with asyncio.timeout(BUILD_TIMEOUT_SECONDS):
            while await self.views(server) - await self.views(server, "system.built_views"):
                await asyncio.sleep(BUILD_POLL_SECONDS)

    async def drop_ours(self) -> None:
        for view in await self.views(self.ours):
            await self.ours.query(f"DROP MATERIALIZED VIEW {view}")
        await self.ours.query(f"DROP TABLE {self.name}")

    async def send(self, statement: Statement) -> Step:
        ours, theirs = await self.ours.run(statement, self.name), await self.theirs.run(statement, self.name)
        wrapped = await with_wrapped_sums(self.ours, statement, self.name) if SUM_OVERFLOW in ours.message else None
        step = self.last_step = Step(statement, ours, theirs, wrapped=wrapped)
        # Only what differs apart from a refused sum needs further reads.
        ours = wrapped or ours
        if not (statement.is_read and ours.kind in ("rows", "invalid", "function_failure") and compare(ours, theirs)):
            return step
        if read := statement.base_read:
            return replace(step, base=await self.theirs.run(Statement("scan", read.name), self.name))
        has_other_shape = ours.kind != theirs.kind or len(ours.rows) != len(theirs.rows)
        pieces = split_read(statement) if has_other_shape and theirs.kind != "failure" else []
        steps = [await self.send(piece) for piece in pieces]
        return replace(step, plain=await self.read_plainly(statement), pieces=tuple(steps))

    async def read_plainly(self, statement: Statement) -> Outcome | None:
        """Repeats a read in Cassandra without paging and indexes, if it could have used either."""
        keyspace, table = self.name.split(".")
        where = f"keyspace_name = '{keyspace}' AND table_name = '{table}'"
        indexes = await self.theirs.query(f"SELECT index_name FROM system_schema.indexes WHERE {where}")
        tail = ""
        if excluded := ", ".join(f'"{name.decode()}"' for (name,) in indexes.rows if name):
            tail = " ALLOW FILTERING" * ("ALLOW FILTERING" not in statement.template)
            tail += f" WITH excluded_indexes = {{{excluded}}}"
        elif not statement.page_size:
            return None
        return await self.theirs.run(replace(statement, tree=(statement.tree, tail), page_size=0), self.name)

    async def replay(self, statements: Sequence[Statement]) -> Difference | None:
        """Runs statements on an empty table up to the first difference, and returns that unless it is listed."""
        await self.reset()
        steps = []
        for statement in statements:
            steps.append(step := await self.run(statement))
            if aspect := compare(step.ours, step.theirs):
                difference = Difference(self.table, steps, aspect)
                return difference if step.comparable and not listed_as(difference) else None
        return None
