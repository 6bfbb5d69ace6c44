"""Lists and stops running requests, and limits roles, on a cluster with each kind of table."""

import asyncio
import json
import os
import time
import unittest
from contextlib import ExitStack
from signal import SIGCONT, SIGSTOP
from typing import Any

from ..differential.wire import HEADER, QUERY, Connection, Login, ServerError, parameters, sized
from .support import HOST, TIMEOUT_S, Nodes, Sandbox, replication, wait_until

PASSWORD = "open sesame"
OVERLOADED, UNAUTHORIZED, INVALID = 0x1001, 0x2100, 0x2200
ROWS = 3000
COLUMNS = "(p int, c int, d decimal, PRIMARY KEY (p, c))"
# An aggregate of these over all rows takes minutes.
COSTLY = ", ".join(f"max(log(d + {n}))" for n in range(20))


def inserts(table: str, count: int, key: str = "p, c") -> str:
    rows = "".join(f"INSERT INTO {table} ({key}, d) VALUES ({n}, 0, {'7' * 150});" for n in range(count))
    return f"BEGIN UNLOGGED BATCH {rows} APPLY BATCH;"


class RequestTest(unittest.IsolatedAsyncioTestCase):
    """Each test has a role of its own, whose clients use node 2. The superuser is on node 1."""

    nodes: Nodes

    @classmethod
    def setUpClass(cls) -> None:
        box = Sandbox(cls.enterClassContext(ExitStack()), os.environ["ACCORDD_BINARY"])
        nodes = cls.nodes = Nodes.with_logins(box, "four", 4, PASSWORD, "[limits]\nunder_way_max = 16")
        nodes.write_config(2, box.read("four/cluster.toml").replace("[node]", "[node]\nworkers = 2"))
        nodes.start()
        hardened = (f"CREATE KEYSPACE h {replication(4)}", f"CREATE TABLE h.t {COLUMNS} WITH hardened = true")
        box.run("hardened", nodes.config, "ddl", *hardened)
        box.run("hardened", nodes.config, "add-client", "app", "--out=app.key", "--write=h")
        nodes.cql(inserts("h.t", 200), "--key=app.key")
        schema = (
            f"CREATE KEYSPACE k {replication(3)}; CREATE TABLE k.t {COLUMNS}; CREATE TABLE k.wide {COLUMNS};"
            f"CREATE TABLE k.q {COLUMNS} WITH transactional_mode = 'off';"
            "CREATE TABLE k.sums (p int PRIMARY KEY, n counter);"
        )
        script = schema + inserts("k.t", ROWS) + inserts("k.q", ROWS) + inserts("k.wide", ROWS, "c, p")
        box.run("cql", *nodes.contacts(), *nodes.login, "--timeout=60", stdin=script)

    async def asyncSetUp(self) -> None:
        asyncio.get_running_loop().set_debug(False)
        self.role = self.id().rpartition(".")[2]
        self.admin = await self.connect("admin", 1)
        await self.admin.query(f"CREATE ROLE {self.role} WITH LOGIN = true AND PASSWORD = '{PASSWORD}'")
        await self.admin.query(f"GRANT ALL ON ALL KEYSPACES TO {self.role}")

    async def connect(self, role: str | None = None, node: int = 2) -> Connection:
        connection = await Connection.open(self.nodes.contact(node), Login(role or self.role, PASSWORD))
        self.addCleanup(connection.close)
        return connection

    async def running(self) -> list[dict[str, Any]]:
        rows = (await self.admin.query("SELECT JSON * FROM accord.requests")).rows
        requests = [json.loads(text) for (text,) in rows if text]
        return [request for request in requests if request["role"] in (self.role, "anonymous")]

    async def await_running(self, count: int, steps: int = 0) -> list[dict[str, Any]]:
        async with asyncio.timeout(TIMEOUT_S):
            while len(found := [one for one in await self.running() if one["steps"] >= steps]) != count:
                await asyncio.sleep(0.02)
        return found

    async def aggregate(self, client: Connection, source: str) -> tuple[asyncio.Task[Any], dict[str, Any]]:
        await self.await_running(0)
        task = asyncio.create_task(client.query(f"SELECT {COSTLY} FROM {source}"))
        listing = asyncio.create_task(self.await_running(1, steps=1))
        await asyncio.wait([task, listing], return_when=asyncio.FIRST_COMPLETED)
        self.assertFalse(task.done(), task)
        return task, listing.result()[0]

    async def assert_refused(self, request: Any, code: int, pattern: str) -> None:
        with self.assertRaisesRegex(ServerError, pattern) as caught:
            await request
        self.assertEqual(caught.exception.code, code)

    async def assert_work_ends(self) -> None:
        """An aggregate that went on would use a whole core of its coordinator for 20 s or more."""

        def cpu_seconds() -> float:
            """What node 2 has used beyond node 3. On a slow host, heartbeats and scrapes cost each node much time."""
            coordinator, replica = (self.nodes.metric(node, "accordd_cpu_microseconds_total") for node in (2, 3))
            return (coordinator - replica) / 1e6

        stopped_at = cpu_seconds()
        await self.await_running(0)

        def is_idle() -> bool:
            before = cpu_seconds()
            time.sleep(0.5)
            return cpu_seconds() - before < 0.1

        wait_until("the coordinator is idle", is_idle)
        self.assertLess(cpu_seconds() - stopped_at, 6)

    async def test_an_aggregate_is_listed_and_cancelled_from_another_node(self) -> None:
        for source in ("k.t", "k.q", "k.t USING SNAPSHOT"):
            client = await self.connect()
            task, request = await self.aggregate(client, source)
            address = f"{HOST}:{client.writer.get_extra_info('sockname')[1]}"
            self.assertEqual((request["node"], request["client"], request["state"]), (2, address, "running"))
            self.assertIn("max(log(d + ?))", request["statement"])
            self.assertGreater(min(request["age_us"], request["work_bytes"]), 0)
            owner = await self.connect(node=3)
            self.assertEqual((await owner.query(f"CANCEL REQUEST '{request['id']}'")).rows[0][1], b"cancelled")
            await self.assert_refused(task, INVALID, f"role {self.role} has run CANCEL REQUEST")
            self.assertEqual(len((await client.query(f"SELECT p FROM {source}")).rows), ROWS)
        await self.assert_work_ends()

    async def test_the_computation_on_one_wide_partition_is_interrupted(self) -> None:
        await self.admin.query(f"ALTER ROLE {self.role} WITH OPTIONS = {{'statement_timeout': '500ms'}}")
        client = await self.connect()
        for source in ("k.wide", "k.wide WHERE p = 0"):
            await self.assert_refused(client.query(f"SELECT {COSTLY} FROM {source}"), INVALID, "statement_timeout")
            await self.assert_work_ends()

    async def test_a_scan_of_a_hardened_table_is_cancelled_at_its_gateway(self) -> None:
        gateway = self.nodes.box.pipe("gateway", "--key=app.key", f"--listen={HOST}:0", *self.nodes.contacts())
        self.addCleanup(gateway.kill)
        assert gateway.stdout is not None
        contact = gateway.stdout.readline().split()[-1]
        self.admin, client = await Connection.open(contact), await Connection.open(contact)
        self.addCleanup(self.admin.close)
        self.addCleanup(client.close)
        task, request = await self.aggregate(client, "h.t")
        await self.admin.query(f"CANCEL REQUEST '{request['id']}'")
        await self.assert_refused(task, INVALID, "CANCEL REQUEST")
        await self.await_running(0)

    async def test_an_aggregate_ends_with_its_permission_or_its_role(self) -> None:
        await self.admin.query(f"GRANT SELECT ON k.t TO {self.role}")
        for table, change, pattern in (
            ("k.q", f"REVOKE ALL ON ALL KEYSPACES FROM {self.role}", "no SELECT permission"),
            ("k.t", f"DROP ROLE {self.role}", "was dropped"),
        ):
            task, _ = await self.aggregate(await self.connect(), table)
            await self.admin.query(change)
            await self.assert_refused(task, UNAUTHORIZED, pattern)
        await self.assert_work_ends()

    async def test_an_aggregate_ends_with_its_connection(self) -> None:
        client = await self.connect()
        task, request = await self.aggregate(client, "k.q")
        self.assertEqual(self.nodes.cql(f"CLOSE CONNECTION '{request['client']}'"), ["2,closed"])
        await self.assert_refused(task, INVALID, "role admin has run CLOSE CONNECTION")
        self.assertEqual(await client.reader.read(), b"")
        body = sized(f"SELECT {COSTLY} FROM k.t".encode()) + parameters((), 0, None)
        # With 32 reads in flight, the node stops reading a new connection.
        for count in (1, 32):
            client = await self.connect()
            client.writer.writelines(HEADER.pack(4, 0, stream, QUERY, len(body)) + body for stream in range(count))
            await self.await_running(count)
            client.close()
            await self.assert_work_ends()

    async def test_limits_cover_each_kind_of_table_and_a_refusal_reads_nothing(self) -> None:
        async def limit(options: str) -> None:
            await self.admin.query(f"ALTER ROLE {self.role} WITH OPTIONS = {{{options}}}")

        reads = [f"SELECT c FROM {table} WHERE p = 1" for table in ("k.t", "k.q", "h.t")]
        # The two connections are on different workers.
        first, second = await self.connect(), await self.connect()
        await limit("'requests_in_flight': 1")
        self.assertIn("{'requests_in_flight': '1'}", self.nodes.cql(f"LIST ROLES OF {self.role}")[0])
        task, request = await self.aggregate(first, "k.q")
        counted = "SELECT reads FROM accord.table_reads WHERE keyspace_name = 'k' AND table_name = 't'"
        observers = [await self.connect("admin", node) for node in self.nodes.ids]
        before = [await observer.query(counted) for observer in observers]
        for text in (*reads, "DELETE FROM k.t WHERE p = 1", "DELETE FROM k.q WHERE p = 1 AND c = 0 IF EXISTS"):
            await self.assert_refused(second.query(text), OVERLOADED, "limit of requests_in_flight = 1")
        self.assertEqual([await observer.query(counted) for observer in observers], before)
        await second.query(f"CANCEL REQUEST '{request['id']}'")
        await self.assert_refused(task, INVALID, "cancelled")

        await limit("'requests_per_second': 1")
        for text in reads:
            with self.assertRaisesRegex(ServerError, "limit of requests_per_second = 1"):
                for _ in range(100):
                    await (await self.connect()).query(text)
        await limit("'statement_timeout': '200ms'")
        for source in ("k.t", "k.q", f"h.t WHERE p IN {tuple(range(200))}"):
            await self.assert_refused(first.query(f"SELECT {COSTLY} FROM {source}"), INVALID, "statement_timeout")
        await limit("")
        self.assertEqual([len((await first.query(text)).rows) for text in reads], [1, 1, 1])

    async def test_cancelled_writes_of_a_flood_are_applied_only_if_acknowledged(self) -> None:
        applied: list[int] = []
        cancelled: list[int] = []
        clients = [await self.connect() for _ in range(150)]

        async def flood(key: int) -> None:
            while len(cancelled) < 20:
                try:
                    await clients[key].query(f"UPDATE k.sums SET n = n + 1 WHERE p = {key}")
                    applied.append(key)
                except ServerError as error:
                    self.assertIn(error.code, (INVALID, OVERLOADED), error)
                    if error.code == INVALID:
                        cancelled.append(key)

        light = await self.connect("admin")
        await light.query("SELECT c FROM k.t WHERE p = 1")
        floods = asyncio.gather(*map(flood, range(len(clients))))
        async with asyncio.timeout(TIMEOUT_S):
            while not floods.done():
                await light.query("SELECT c FROM k.t WHERE p = 1")
                for request in (await self.running())[::-20]:
                    try:
                        await light.query(f"CANCEL REQUEST '{request['id']}'")
                    except ServerError as error:
                        self.assertIn("it may have ended", str(error))
        await floods
        self.assertEqual(self.nodes.cql("SELECT sum(n) FROM k.sums"), [str(len(applied))])
        self.assertGreater(self.nodes.metric(2, "accordd_requests_queued_total"), 0)

    async def test_the_silence_of_a_node_is_reported(self) -> None:
        self.nodes.running[4].send_signal(SIGSTOP)
        self.addCleanup(self.nodes.running[4].send_signal, SIGCONT)
        await self.running()
        self.assertIn("the requests of node 4 are missing", " ".join(self.admin.warnings))
        await self.assert_refused(self.admin.query("CANCEL REQUEST '4-1'"), 0x1000, "node 4 has not confirmed")
