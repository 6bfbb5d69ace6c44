"""Tests `accordd import` on what differs between the releases of Cassandra. Each test holds for 4.1 and for 5.0."""

import asyncio
import time

from ..differential.wire import Login, ServerError
from ..launcher import TIMEOUT_S
from .application import number
from .support import ONE_COPY, MigrationTest

REPAIR = ("--verify", "--repair", "--yes")


class ReleaseTest(MigrationTest):
    async def prepare(self, keyspace: str, *statements: str) -> tuple[str, ...]:
        """Creates a keyspace at the source, and returns the options that import it."""
        await self.start(1)
        await self.source.run(f"CREATE KEYSPACE {keyspace} {ONE_COPY}", *statements)
        [(release,)] = (await self.source.run("SELECT release_version FROM system.local")).rows
        self.is_before_5 = (release or b"").startswith(b"4.")
        return (f"--only={keyspace}", "--no-roles", *(["--accept-losses"] if self.is_before_5 else []))

    async def test_collections_of_a_quorum_table_keep_up_with_the_source(self) -> None:
        await self.copy_collections("off")

    async def test_collections_of_a_transactional_table_keep_up_with_the_source(self) -> None:
        await self.copy_collections("full")

    async def copy_collections(self, mode: str) -> None:
        keyspace = f"c_{mode}"
        table = f"{keyspace}.t"
        insert = f"INSERT INTO {table} (p, v, m, u, l) VALUES (%d, 1, {{1: 'open'}}, {{state: 'open'}}, [1, 2])"
        options = await self.prepare(
            keyspace,
            f"CREATE TYPE {keyspace}.u (state text)",
            f"CREATE TABLE {table} (p int PRIMARY KEY, v int, m map<int, text>, u u, l list<int>)",
            insert % 1,
            insert % 2,
        )
        await self.command(0, *options, "--schema-only", f"--mode={mode}")
        using = f"USING TTL 9000 AND TIMESTAMP {time.time_ns() // 1000}"
        for link in (self.source, self.target):
            await link.run(f"UPDATE {table} {using} SET l = l + [3], m[1] = 'both' WHERE p IN (2, 3)")
        await self.command(0, *options)
        await self.source.run(
            f"UPDATE {table} SET m[1] = 'closed', u.state = 'closed', l = l + [0] WHERE p = 1",
            f"{insert % 4} USING TTL 12",
        )
        await self.command(0, *options)
        await self.assert_same(f"SELECT * FROM {table}")
        for key in (2, 3):
            [ttls] = (await self.target.run(f"SELECT ttl(l), ttl(m) FROM {table} WHERE p = {key}")).rows
            for serialized in ttls:
                self.assertIn(number((serialized or b"")[-4:]), range(8000, 9001), "the TTL of the last element")

        async with asyncio.timeout(TIMEOUT_S):
            while (await self.target.run(f"SELECT * FROM {table} WHERE p = 4")).rows:
                await asyncio.sleep(0.2)
        await self.source.run(insert % 4)
        await self.command(0, *options)
        await self.assert_same(f"SELECT * FROM {table}")
        await self.command(0, *options, "--verify")

    async def test_a_late_repair_is_undone_and_a_finished_import_is_refused(self) -> None:
        options = await self.prepare(
            "late",
            "CREATE TABLE late.t (p int PRIMARY KEY, v int, m map<int, int>, l list<int>)",
            "INSERT INTO late.t (p, v, m, l) VALUES (0, 0, {1: 0}, [0])",
        )
        await self.command(0, *options)
        keys = ", ".join(map(str, range(1, 501)))
        await self.target.run(
            f"UPDATE late.t SET v = 1 WHERE p IN ({keys})",
            "UPDATE late.t USING TTL 9000 SET m[2] = 1, l = l + [1] WHERE p IN (0, 1)",
        )
        dump = f"SELECT * FROM late.t WHERE p IN (0, {keys})"
        expected = (await self.target.run(dump)).rows
        await self.source.run("INSERT INTO late.t (p, v) VALUES (-1, 1)")
        self.assertRegex(await self.command(0, *options, *REPAIR), r"deleted: 500. Rows saved: 501.*\n.*Repaired: 2\.")
        await self.assert_same("SELECT * FROM late.t")

        await self.command(0, *options, "--finish")
        [file] = self.box.dir.glob("*.undo")
        self.assertIn("Rows put back: 501.", await self.command(0, f"--undo={file}"))
        for action in ((), REPAIR):
            self.assertIn("The import of late.t is finished", await self.command(3, *options, *action))
        self.assertEqual((await self.target.run(dump)).rows, expected)
        [(ttl,)] = (await self.target.run("SELECT ttl(m[2]) FROM late.t WHERE p = 1")).rows
        self.assertIn(number(ttl), range(8000, 9000))

    async def test_a_restricted_role_is_reported_and_cannot_log_in(self) -> None:
        await self.prepare("guarded")
        restricted = {"near": "TO DATACENTERS {'datacenter1'}"}
        if not self.is_before_5:
            await self.source.run(
                "INSERT INTO system_auth.cidr_groups (cidr_group, cidrs) VALUES ('own', {('127.0.0.0', 8)})"
            )
            restricted["inside"] = "FROM CIDRS {'own'}"
        for name, access in (restricted | {"free": "TO ALL DATACENTERS"}).items():
            await self.source.run(f"CREATE ROLE {name} WITH LOGIN = true AND PASSWORD = 'secret' AND ACCESS {access}")
        report = await self.command(3, "--only=guarded")
        await self.command(0, "--only=guarded", "--accept-losses")
        await self.target_link(Login("free", "secret")).run("SELECT * FROM system.local")
        for name in restricted:
            self.assertIn(f"loss: role {name}: it gets LOGIN = false", report)
            with self.assertRaises(ServerError):
                await self.target_link(Login(name, "secret")).run("SELECT * FROM system.local")

    async def test_a_function_is_a_loss_of_its_keyspace_and_not_of_a_table(self) -> None:
        await self.prepare(
            "coded",
            "CREATE TABLE coded.t (p int PRIMARY KEY, v int)",
            "CREATE FUNCTION coded.f (a int) CALLED ON NULL INPUT RETURNS int LANGUAGE java AS 'return a;'",
        )
        self.assertIn("loss: user-defined function coded.f", await self.command(3, "--only=coded", "--no-roles"))
        self.assertIn("losses: 0", await self.command(0, "--only=coded.t", "--no-roles"))

    async def test_too_many_tombstones_at_the_source_get_advice(self) -> None:
        options = await self.prepare(
            "queue",
            "CREATE TABLE queue.t (p int, c int, v int, PRIMARY KEY (p, c))",
            f"DELETE v FROM queue.t WHERE p = 0 AND c IN ({', '.join(map(str, range(3000)))})",
        )
        output = await self.command(1, *options, "--retry-for=1s")
        self.assertRegex(output, "reading queue.t: .*raise tombstone_failure_threshold.*the same command continues")
