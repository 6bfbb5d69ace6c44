"""Tests the change of a table from transactional_mode = 'off' to 'full' on three processes.

Usage: test_mode_change.py BINARY [unittest arguments]
"""

import json
import os
import random
import re
import shutil
import subprocess
import sys
import threading
import time
import unittest
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from cassandra import ConsistencyLevel, InvalidRequest, OperationTimedOut, Timeout, Unavailable, WriteTimeout
from cassandra.cluster import EXEC_PROFILE_DEFAULT, Cluster, ExecutionProfile, NoHostAvailable
from cassandra.concurrent import execute_concurrent
from cassandra.connection import ConnectionException
from cassandra.policies import ConstantReconnectionPolicy, FallthroughRetryPolicy, RoundRobinPolicy
from cassandra.protocol import IsBootstrappingErrorMessage, OverloadedErrorMessage
from cassandra.query import SimpleStatement, tuple_factory
from nodes import HOSTS, TIMEOUT_S, three_nodes, wait_until
from test_quorum_tables import NODES, Rows, ThreeNodes

KEYSPACE = "CREATE KEYSPACE q WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3};"
TABLE = """
CREATE TABLE q.t (p int, c int, s int STATIC, v text, n int, tags set<int>, l list<int>, PRIMARY KEY (p, c))
  WITH transactional_mode = 'off';
CREATE INDEX ON q.t (n);
"""
SETTINGS = '[quorum]\ntimeout = "5s"\nhint_window = "0s"\n[rows]\ncheckpoint_period = "1s"\n'
SLOWEST = 'stream_rate = "64KiB"\n'
ALTER = "ALTER TABLE q.t WITH transactional_mode = 'full'"
TRANSACTION = "BEGIN TRANSACTION DELETE FROM q.t WHERE p = -1; COMMIT TRANSACTION"
COLUMNS = "p, c, s, v, writetime(v), n, tags, writetime(tags), l"

# The partitions below this one are written only before the change.
FIXED = 240
TTL = 100_000

# After these errors a write may still be applied.
FAILURES = (
    Unavailable,
    Timeout,
    OperationTimedOut,
    NoHostAvailable,
    ConnectionException,
    IsBootstrappingErrorMessage,
    OverloadedErrorMessage,
)


def old_row(p: int, c: int) -> str:
    using = f"USING TIMESTAMP {1000 + p + c}" + (f" AND TTL {TTL}" if c == 1 else "")
    values = f"{p}, {c}, {p}, '{random.Random(p * 10 + c).randbytes(100).hex()}', {p % 40}, {{1, 2}}, [1, 2]"
    return f"INSERT INTO q.t (p, c, s, v, n, tags, l) VALUES ({values}) {using}"


def old_deletion(p: int) -> str:
    return [
        f"DELETE FROM q.t WHERE p = {p}",
        f"DELETE FROM q.t WHERE p = {p} AND c > 1",
        f"DELETE FROM q.t WHERE p = {p} AND c = 0",
        f"DELETE v FROM q.t WHERE p = {p} AND c = 0",
        f"UPDATE q.t SET tags = tags - {{1}} WHERE p = {p} AND c = 2",
    ][p % 5]


@dataclass
class Register:
    """A partition to which one client writes 1, 2, 3, ..., up to its first write that fails.

    Its history is linearizable if every read returns at least what was known when it began, and at most what was sent.
    """

    sent: int = 0
    known: int = 0
    is_closed: bool = False
    lock: threading.Lock = field(default_factory=threading.Lock)

    def learn(self, value: int) -> None:
        with self.lock:
            self.known = max(self.known, value)


class ModeChange(ThreeNodes):
    def begin_with(self, cluster_keys: str, settings: str = SETTINGS) -> None:
        self.nodes = self.enterContext(three_nodes(self.binary, settings=settings, cluster_keys=cluster_keys))
        self.sessions = {}
        self.addCleanup(self.check_logs)
        for node in NODES:
            self.addCleanup(self.disconnect, node)
        self.nodes.cql(KEYSPACE + TABLE)

    def write_all(self, texts: list[str]) -> None:
        statements = [(SimpleStatement(text, consistency_level=ConsistencyLevel.ALL), ()) for text in texts]
        execute_concurrent(self.session(2), statements, concurrency=16)

    def progress(self, node: int = 2) -> tuple[Any, ...] | None:
        rows = self.cql(node, "ONE", "SELECT percent, frozen_through, waits_for FROM accord.mode_changes")
        return rows[0] if rows else None

    def wait_for_progress(self, what: str, condition: Callable[[Any, Any, Any], object]) -> None:
        def holds() -> object:
            progress = self.progress()
            assert progress, f"the change has ended before {what}"
            return condition(*progress)

        wait_until(what, holds, pause=0.05)

    def wait_for_the_end(self) -> None:
        wait_until("the change has ended", lambda: not any(self.progress(node) for node in NODES))

    def command(self, *words: str) -> subprocess.CompletedProcess[str]:
        return self.nodes.box.attempt(*words, "--config", self.nodes.config)

    def warnings_of(self, text: str) -> str:
        return " ".join(self.session(2).execute(text).response_future.warnings or [])


class UnderLoad(ModeChange):
    def connect_to_all(self) -> None:
        profile = ExecutionProfile(
            load_balancing_policy=RoundRobinPolicy(),
            retry_policy=FallthroughRetryPolicy(),
            consistency_level=ConsistencyLevel.QUORUM,
            request_timeout=TIMEOUT_S,
            row_factory=tuple_factory,
        )
        cluster = Cluster(
            HOSTS,
            port=self.nodes.port,
            protocol_version=5,
            execution_profiles={EXEC_PROFILE_DEFAULT: profile},
            reconnection_policy=ConstantReconnectionPolicy(0.2, None),
            schema_metadata_enabled=False,
            connect_timeout=TIMEOUT_S,
            control_connection_timeout=TIMEOUT_S,
        )
        self.addCleanup(cluster.shutdown)
        self.clients = cluster.connect()

    def fixed_rows(self, text: str) -> Rows:
        return [row for row in self.clients.execute(SimpleStatement(text, fetch_size=200)) if row[0] < FIXED]

    def read_fixed(self) -> list[Rows]:
        """A paged scan, an index query and a read of named partitions."""
        named = f"WHERE p IN ({', '.join(str(p) for p in range(0, FIXED, 7))})"
        return [self.fixed_rows(f"SELECT {COLUMNS} FROM q.t {where}") for where in ("", "WHERE n = 3", named)]

    def expiry_bounds(self) -> dict[int, tuple[int, int]]:
        """For each partition, the seconds between which its value with a TTL expires."""
        before = int(time.time())
        rows = self.fixed_rows("SELECT p, ttl(v) FROM q.t")
        return {p: (before + ttl - 1, int(time.time()) + ttl + 1) for p, ttl in rows if ttl}

    def write_registers(self, own: list[int], batch: str) -> int:
        """Returns the number of writes that were acknowledged."""
        chance, count = random.Random(batch), 0
        while not self.is_over.is_set():
            chosen = [p for p in chance.sample(own, chance.choice([1, 1, 4])) if not self.registers[p].is_closed]
            for p in chosen:
                self.registers[p].sent += 1
            updates = [f"UPDATE q.t SET s = {self.registers[p].sent} WHERE p = {p};" for p in chosen]
            try:
                self.clients.execute(f"BEGIN {batch} {' '.join(updates)} APPLY BATCH")
            except FAILURES:
                for p in chosen:
                    self.registers[p].is_closed = True
                continue
            count += len(chosen)
            for p in chosen:
                self.registers[p].learn(self.registers[p].sent)
        return count

    def swap_registers(self, own: list[int]) -> int:
        """Like `write_registers`, with a condition that must hold, one that must not, and a serial read."""
        chance, count = random.Random(2), 0
        while not self.is_over.is_set():
            p = chance.choice(own)
            register = self.registers[p]
            if register.is_closed:
                continue
            swap = f"UPDATE q.t SET s = {register.sent + 1} WHERE p = {p} IF s = {register.sent or 'null'}"
            register.sent += 1
            try:
                self.assertTrue(self.clients.execute(swap).one()[0], swap)
            except FAILURES:
                register.is_closed = True
                continue
            count += 1
            register.learn(register.sent)
            with suppress(*FAILURES):
                self.assertEqual(self.clients.execute(swap).one(), (False, register.sent))
                read = SimpleStatement(f"SELECT s FROM q.t WHERE p = {p}", consistency_level=ConsistencyLevel.SERIAL)
                self.assertEqual(self.clients.execute(read).one(), (register.sent,))
        return count

    def check_registers(self, chosen: list[int]) -> None:
        known = {p: self.registers[p].known for p in chosen}
        found = dict(self.clients.execute(f"SELECT p, s FROM q.t WHERE p IN ({', '.join(map(str, chosen))})"))
        for p in chosen:
            value, register = found.get(p, 0), self.registers[p]
            self.assertTrue(known[p] <= value <= register.sent, f"{p}: read {value} after {known[p]}: {register}")
            register.learn(value)

    def read_registers(self) -> int:
        chance, count = random.Random(0), 0
        while not self.is_over.is_set():
            with suppress(*FAILURES):
                self.check_registers(chance.sample(list(self.registers), chance.choice([1, 3])))
                count += 1
        return count

    def scan(self, expected: list[Rows]) -> int:
        count = 0
        while not self.is_over.is_set():
            with suppress(*FAILURES):
                self.assertTrue(self.read_fixed() == expected, "a scan differs")
                count += 1
        return count

    def kill_the_copier_and_restart_it(self, expected: list[Rows]) -> None:
        self.wait_for_progress("a range is frozen", lambda percent, frozen, _: percent >= 25 and frozen is not None)
        self.stop(1)
        self.wait_for_progress("the range has thawed", lambda _, frozen, why: frozen is None and "node 1" in str(why))
        # Accord serves some of these partitions, and quorums the others.
        self.assertTrue(self.read_fixed() == expected)
        self.check_registers(list(self.registers))
        self.assertRegex(
            self.command("status").stdout, r"q.t is changing to 'full': \d+ %, \d+ rows; it waits for node 1"
        )
        self.assertEqual(
            [of["table"] for of in json.loads(self.command("status", "--json").stdout)["mode_changes"]], ["t"]
        )
        self.assertIn("q.t is changing its mode", self.command("backup", "create", str(self.nodes.dir / "b")).stderr)
        with self.assertRaisesRegex(InvalidRequest, "still changing"):
            self.cql(2, "QUORUM", TRANSACTION)
        self.cql(2, "ONE", "ALTER TABLE q.t ADD later int")
        self.nodes.start(1)

    def test_a_table_changes_under_load_while_a_node_is_killed(self) -> None:
        self.begin_with(SLOWEST)
        old_rows = [old_row(p, c) for p in range(FIXED) for c in range(4)]
        self.write_all(old_rows)
        self.write_all([old_deletion(p) for p in range(0, FIXED, 3)])
        self.connect_to_all()
        expected, expiries = self.read_fixed(), self.expiry_bounds()
        self.assertTrue(all(expected) and len(expiries) > FIXED // 2)
        self.registers = {p: Register() for p in range(1000, 1180)}
        self.is_over = threading.Event()

        with ThreadPoolExecutor(5) as pool:
            clients = [
                pool.submit(self.write_registers, list(self.registers)[0::3], "UNLOGGED BATCH"),
                pool.submit(self.write_registers, list(self.registers)[1::3], "BATCH"),
                pool.submit(self.swap_registers, list(self.registers)[2::3]),
                pool.submit(self.read_registers),
                pool.submit(self.scan, expected),
            ]
            try:
                self.assertIn("in the background", self.warnings_of(ALTER))
                self.kill_the_copier_and_restart_it(expected)
                self.wait_for_the_end()
            finally:
                self.is_over.set()
            self.assertTrue(all([client.result() for client in clients]), "every client has been served")

        self.check_registers(list(self.registers))
        self.assertTrue(self.read_fixed() == expected)
        later = self.expiry_bounds()
        self.assertEqual(later.keys(), expiries.keys())
        self.assertTrue(all(later[p][0] <= last and first <= later[p][1] for p, (first, last) in expiries.items()))
        wait_until("node 2 has logged the end", lambda: "q.t has changed to" in self.nodes.log(2))
        self.assertRegex(self.nodes.log(2), r"(?s)q.t is changing to 'full': \d+ %.*q.t has changed to 'full'")
        description = self.cql(2, "ONE", "DESCRIBE TABLE q.t")[0][3]
        self.assertIn("keep_deletions = true\n    AND transactional_mode = 'full'", description)
        self.assertTrue(self.cql(1, "QUORUM", "UPDATE q.t SET v = 'x' WHERE p = 1 AND c = 0 IF n = 1")[0][0])

        # A late copy undoes neither the old deletions nor a new one. It would append to the lists again.
        self.cql(3, "QUORUM", "DELETE FROM q.t WHERE p = 1")
        self.write_all([text for text in old_rows if "VALUES (1," in text or text.endswith(("0", "5"))])
        without_lists = [row[:-1] for row in expected[0] if row[0] != 1]
        self.assertTrue([row[:-1] for row in self.read_fixed()[0]] == without_lists)


class Extremes(ModeChange):
    def test_single_copies_and_large_partitions_are_kept_and_the_old_rows_erased(self) -> None:
        self.begin_with("")
        chance = random.Random(1)
        wide = [f"INSERT INTO q.t (p, c, v) VALUES (1, {c}, '{chance.randbytes(8_000).hex()}')" for c in range(150)]
        self.write_all([*wide, f"INSERT INTO q.t (p, c, v, n, l) VALUES (2, 0, '{'x' * 1_500_000}', 2, [1])"])
        wait_until("the rows are in files", lambda: self.metric(3, "accordd_quorum_file_bytes") > 1_000_000)
        self.stop(1, 2)
        # Only node 3 has these.
        self.cql(3, "ONE", "INSERT INTO q.t (p, c, n) VALUES (3, 0, 3)")
        self.cql(3, "ONE", "DELETE FROM q.t WHERE p = 1 AND c >= 140")
        expected = self.cql(3, "ONE", f"SELECT {COLUMNS} FROM q.t", page_size=50)
        self.assertEqual(len(expected), 142)
        self.nodes.start(1, 2)

        self.cql(2, "ONE", ALTER)
        self.wait_for_the_end()
        self.assertTrue(self.cql(1, "ONE", f"SELECT {COLUMNS} FROM q.t", page_size=50) == expected)
        self.cql(1, "ONE", "UPDATE q.t SET l = [0] + l WHERE p = 2 AND c = 0")
        self.cql(1, "ONE", "UPDATE q.t SET l = l + [2] WHERE p = 2 AND c = 0")
        self.assertEqual(self.cql(2, "ONE", "SELECT l FROM q.t WHERE n = 2"), [([0, 1, 2],)])
        wait_until("the old rows are erased", lambda: self.metric(3, "accordd_quorum_file_bytes") < 100_000)

        late = "INSERT INTO q.t (p, c) VALUES (9, 9) USING TIMESTAMP 1700000000000000"
        self.assertEqual(self.warnings_of(late), "")
        self.cql(2, "ONE", "ALTER TABLE q.t WITH keep_deletions = false")
        self.assertIn("keep_deletions = true", self.warnings_of(late))
        self.assertEqual(self.warnings_of(late.replace("1700000000000000", str(2**62))), "")


class Interruptions(ModeChange):
    def begin_change(self) -> None:
        """Leaves q.t changing, with a range converted. The rest takes half a minute at the lowest rate."""
        self.write_all([f"INSERT INTO q.t (p, c, v) VALUES ({p}, 0, '{'x' * 20_000}')" for p in range(100)])
        self.cql(2, "ONE", ALTER)
        self.wait_for_progress("a range is converted", lambda percent, *_: percent > 0)

    def test_a_logged_batch_takes_converted_partitions_and_transactional_tables_through_the_log(self) -> None:
        # A batch of all partitions waits for the range that is being copied, which takes longer on busy cores.
        self.begin_with(SLOWEST, SETTINGS.replace('"5s"', '"60s"'))
        self.nodes.cql("CREATE TABLE q.done (p int PRIMARY KEY, tags set<int>) WITH keep_deletions = true")
        self.begin_change()
        self.cql(2, "QUORUM", "INSERT INTO q.done (p, tags) VALUES (0, {1})")
        # The driver's clock is far behind that of the last transaction.
        self.session(1).cluster.timestamp_generator = lambda: 77
        updates = "".join(f"UPDATE q.t SET l = l + [7] WHERE p = {p} AND c = 0;" for p in range(100))
        self.cql(1, "QUORUM", f"BEGIN BATCH {updates} UPDATE q.done SET tags = tags + {{2}} WHERE p = 0 APPLY BATCH")
        self.assertEqual(self.metric(1, "accordd_batches_logged_total"), 1)
        self.assertLess(self.metric(1, "accordd_quorum_writes_total"), 100)
        self.assertEqual(self.cql(3, "QUORUM", "SELECT l FROM q.t"), [([7],)] * 100)
        self.assertEqual([set(tags) for (tags,) in self.cql(3, "QUORUM", "SELECT tags FROM q.done")], [{1, 2}])

        # This edit reads its lists first, so it would run in parts.
        edit = f"BATCH {updates.replace('+', '-')} DELETE FROM q.done WHERE p = 0 APPLY BATCH"
        with self.assertRaisesRegex(InvalidRequest, "use BEGIN UNLOGGED BATCH"):
            self.cql(2, "QUORUM", f"BEGIN {edit}")
        self.assertEqual(self.cql(3, "QUORUM", "SELECT l FROM q.t"), [([7],)] * 100)

        def applies() -> bool:
            # The batch covers every range, and node 2 may not have learned of the last freeze. A repeat is harmless.
            try:
                self.cql(2, "QUORUM", f"BEGIN UNLOGGED {edit}")
            except WriteTimeout:
                return False
            return True

        wait_until("the unlogged batch is applied", applies)
        self.assertEqual(self.cql(3, "QUORUM", "SELECT l FROM q.t"), [(None,)] * 100)
        self.assertEqual(self.cql(3, "QUORUM", "SELECT p FROM q.done"), [])
        self.check_batches_act_as_their_statements_do_alone()
        self.assertIsNotNone(self.progress())

    def check_batches_act_as_their_statements_do_alone(self) -> None:
        """Writes q.done and a converted partition of q.t, with and without a quorum table in the same batch."""
        self.nodes.cql("CREATE TABLE q.plain (p int PRIMARY KEY, n int) WITH transactional_mode = 'off'")
        self.nodes.cql("ALTER TABLE q.done ADD (n int, l list<int>)")
        # The copy begins with the lowest token.
        [(converted,)] = self.cql(1, "QUORUM", "SELECT p FROM q.t LIMIT 1")

        def in_batch(text: str) -> str:
            return f"BEGIN BATCH {text}; UPDATE q.plain USING TIMESTAMP 5 SET n = 1 WHERE p = 0 APPLY BATCH"

        for table, row in [("q.done", "p = 1"), ("q.t", f"p = {converted} AND c = 1")]:
            for n in range(1, 7):
                text = f"UPDATE {table} SET l = l + [{n}], l = [{-n}] + l WHERE {row}"
                self.cql(1 + n % 3, "QUORUM", text if n % 2 else in_batch(text))
            ordered = [*range(-6, 0), *range(1, 7)]
            self.assertEqual(self.cql(3, "QUORUM", f"SELECT l FROM {table} WHERE {row}"), [(ordered,)])
            for text, expected in [(f"UPDATE {table} SET n = 2", [(2,)]), (f"DELETE FROM {table}", [])]:
                self.cql(2, "QUORUM", f"UPDATE {table} USING TIMESTAMP {2**62} SET n = 1 WHERE {row}")
                self.cql(1, "QUORUM", in_batch(f"{text} WHERE {row}"))
                self.assertEqual(self.cql(3, "QUORUM", f"SELECT n FROM {table} WHERE {row}"), expected)

    def succeed(self, *words: str) -> None:
        result = self.command(*words)
        self.assertEqual(result.returncode, 0, result.stderr)

    def start_a_new_cluster(self) -> None:
        shutil.rmtree(self.nodes.dir / "data")
        text = self.nodes.config.read_text().replace(SLOWEST, "")
        self.nodes.config.write_text(re.sub(r'(?m)^id = "\w+"', f'id = "{"5" * 32}"', text))
        self.succeed("keygen")
        self.nodes.start(*NODES)

    def test_truncate_and_drop_end_a_change_and_a_salvaged_one_goes_on(self) -> None:
        self.begin_with(SLOWEST)
        self.begin_change()
        self.cql(2, "ONE", "TRUNCATE q.t")
        self.assertIsNone(self.progress())
        self.assertEqual(self.cql(2, "ALL", "SELECT * FROM q.t"), [])
        self.cql(2, "QUORUM", TRANSACTION)
        self.nodes.cql("DROP TABLE q.t;" + TABLE)
        self.begin_change()
        self.cql(2, "ONE", "DROP TABLE q.t")
        self.assertIsNone(self.progress())

        self.nodes.cql(TABLE)
        self.begin_change()
        self.write_all([f"UPDATE q.t SET n = {p} WHERE p = {p} AND c = 0" for p in range(100)])
        expected = self.cql(2, "QUORUM", f"SELECT {COLUMNS} FROM q.t")
        self.assertIsNotNone(self.progress())
        self.stop(*NODES)
        backup = str(self.nodes.dir / "salvaged")
        directories = [word for node in (2, 3) for word in ("--data-dir", str(self.data(node)))]
        self.succeed("backup", "salvage", backup, "--yes", *directories)

        self.start_a_new_cluster()
        self.succeed("backup", "restore", backup)
        self.wait_for_the_end()
        self.assertTrue(self.cql(1, "QUORUM", f"SELECT {COLUMNS} FROM q.t") == expected)
        self.cql(1, "QUORUM", TRANSACTION)


if __name__ == "__main__":
    ThreeNodes.binary = os.path.abspath(sys.argv.pop(1))
    unittest.main()
