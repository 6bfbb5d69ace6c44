"""Moves a running application from Cassandra as in docs/operate/migrating.md, and measures the import's memory."""

import asyncio
import re
from contextlib import suppress
from pathlib import Path

from .application import DUMPS, LOGIN, SCHEMA, Application
from .support import ONE_COPY, STATE, MigrationTest, saved_rows, until

SHOP = ("--only=shop", "--rows-by-update=shop.readings,shop.trails")
# A busy machine can delay the application's second write.
VERIFY = (*SHOP, "--verify", "--expiry-tolerance=1m")


class MoveTest(MigrationTest):
    async def test_an_application_moves_while_it_runs_although_a_node_and_the_import_are_killed(self) -> None:
        await self.start(3)
        await self.source.run(f"CREATE KEYSPACE shop {ONE_COPY}", *SCHEMA)
        application = Application(self.source_link(LOGIN))
        running = asyncio.create_task(application.run())

        async def advance() -> None:
            before = application.done.total()
            await until("the application takes a step", lambda: application.done.total() > before or running.done())
            if running.done():
                running.result()
                self.fail("the application has stopped")

        async def work(steps: int) -> None:
            # Each step has its own deadline, because one for all would measure the speed of the machine.
            wanted = application.done.total() + steps
            while application.done.total() < wanted:
                await advance()

        # Steps 1 and 2: the report, and the schema with the roles.
        await work(2000)
        await self.command(0, "--only=shop", "--no-roles", "--dry-run")
        await self.target.run(f"CREATE KEYSPACE shop {ONE_COPY.replace(': 1', ': 3')}")
        await self.command(0, *SHOP, "--schema-only")

        # Step 3: dual writes, with the password that the application has at Cassandra.
        application.mirror = self.target_link(LOGIN)
        await work(10)
        application.done.clear()

        # Step 4: the copy loses the node that it was told of, and is then killed itself.
        copying = self.begin(*SHOP, "--rate=50", "--parallel=2", "--page-rows=10")
        await until("rows are saved", lambda: saved_rows(self.box) or copying.poll() is not None)
        self.nodes.kill(1)
        before = saved_rows(self.box)
        await until("more are saved", lambda: saved_rows(self.box) >= before + 50 or copying.poll() is not None)
        copying.kill()
        await self.finish(copying, -9)
        saved = saved_rows(self.box)
        await asyncio.to_thread(self.nodes.start)
        self.assertIn(f"Continuing after {saved} rows", await self.command(0, *SHOP))
        self.assertFalse((self.box.dir / STATE).exists())

        # Step 5: under load, only lists and counters may need a repair.
        await work(300)
        await self.command(0, *VERIFY, "--exclude=shop.trails,shop.visits")
        await self.finish(self.begin(*VERIFY, "--exclude=shop.orders", "--repair", "--yes"), 0, 3)
        self.assertEqual(set(application.done), {"write", "edit", "applied", "not applied"})

        # Step 6: the last repair, of the counters and lists, runs while nothing changes them.
        application.is_stopping = True
        await running
        await self.command(0, "--only=shop.trails,shop.visits", "--no-roles", "--verify", "--repair", "--yes")
        self.assertIn("Rows that differ: 0.", await self.command(0, *VERIFY))
        for link in (self.source, self.target):
            while any(
                ttl and ttl < b"\0\0\0\x10" for (ttl,) in (await link.run("SELECT ttl(data) FROM shop.sessions")).rows
            ):
                await asyncio.sleep(0.1)
        await self.assert_same(*DUMPS, "SELECT customer, id FROM shop.orders WHERE status = 'paid'")

        # Steps 7 and 8: accordd alone serves the application, whose steps check the outcome of each condition.
        await self.command(0, *SHOP, "--finish")
        application.primary, application.mirror = application.mirror, None
        application.done.clear()
        running = asyncio.create_task(application.run())
        await work(200)
        self.assertGreater(application.done["applied"], 0)
        self.assertIn("is finished", await self.command(3, *VERIFY, "--repair"))

        # The table of the conditions turns to 'full' under the same load.
        await self.target.run("ALTER TABLE shop.accounts WITH transactional_mode = 'full'")
        while (await self.target.run("SELECT percent FROM accord.mode_changes")).rows:
            await work(10)
        application.done.clear()
        await work(200)
        application.is_stopping = True
        await running
        self.assertGreater(application.done["applied"], 0)
        await self.target.run("BEGIN TRANSACTION DELETE FROM shop.accounts WHERE id = -1; COMMIT TRANSACTION")

    async def peak_memory(self, table: str, rows: int) -> int:
        """Copies rows of 2 kB, half of them in one partition. Returns the import's largest resident size in KiB."""
        await self.source.run(f"CREATE TABLE bulk.{table} (p int, c int, v text, PRIMARY KEY (p, c))")
        for first in range(0, rows, 50):
            partition = 0 if first < rows // 2 else first
            clustering = ", ".join(map(str, range(first, first + 50)))
            await self.source.run(
                f"UPDATE bulk.{table} SET v = '{'x' * 2000}' WHERE p = {partition} AND c IN ({clustering})"
            )
        process = self.begin(f"--only=bulk.{table}", "--no-roles", "--rate=0", "--parallel=2", "--page-rows=100")
        peaks = [0]

        def has_ended() -> bool:
            # The figure of wait4() would include the memory that the process had before exec, which is this test's.
            with suppress(OSError):
                peaks.extend(map(int, re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{process.pid}/status").read_text())))
            return process.poll() is not None

        await until("the import ends", has_ended)
        self.assertIn(f"copied bulk.{table}: {rows} rows", await self.finish(process, 0))
        [(count,)] = (await self.target.run(f"SELECT count(*) FROM bulk.{table} WHERE p = 0")).rows
        self.assertEqual(count, (rows // 2).to_bytes(8, "big"))
        return peaks[-1]

    async def test_ten_times_the_rows_take_the_same_memory(self) -> None:
        await self.start(1)
        await self.source.run(f"CREATE KEYSPACE bulk {ONE_COPY}")
        # Huge pages, and free ones that the allocator keeps, vary by several megabytes from run to run.
        self.box.env |= {"MIMALLOC_ALLOW_THP": "0", "MIMALLOC_PURGE_DELAY": "0"}
        few, many = await self.peak_memory("few", 2_000), await self.peak_memory("many", 20_000)
        print(f"peak memory: {few} KiB for 4 MB of rows, {many} KiB for 40 MB")
        self.assertGreater(few, 0)
        # The wide partition alone has 20 MB.
        self.assertLess(many - few, 5_000)
