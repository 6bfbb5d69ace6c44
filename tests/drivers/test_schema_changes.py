"""Tests jobs, changes in place and UNDROP on three processes, beside clients and through kills.

Usage: test_schema_changes.py BINARY [unittest arguments]
"""

import re
import sys
import threading
import unittest
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from typing import Any

from cassandra import InvalidRequest, Unauthorized
from cassandra.auth import PlainTextAuthProvider
from cassandra.cluster import EXEC_PROFILE_DEFAULT, Cluster, ExecutionProfile
from cassandra.concurrent import execute_concurrent_with_args
from cassandra.policies import ConstantReconnectionPolicy, FallthroughRetryPolicy, RoundRobinPolicy
from cassandra.query import tuple_factory
from nodes import HOSTS, ROOT, TIMEOUT_S, Nodes, Security, three_nodes, wait_until
from test_mode_change import FAILURES

REPLICATION = "WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}"
ROWS = 300


class SchemaChanges(unittest.TestCase):
    nodes: Nodes

    @classmethod
    def setUpClass(cls) -> None:
        cls.nodes = cls.enterClassContext(three_nodes(BINARY, Security.LOGINS))

    def connect(self, user: str = "admin", password: str | None = None) -> Any:
        profile = ExecutionProfile(
            RoundRobinPolicy(), FallthroughRetryPolicy(), request_timeout=TIMEOUT_S, row_factory=tuple_factory
        )
        cluster = Cluster(
            HOSTS,
            port=self.nodes.port,
            auth_provider=PlainTextAuthProvider(user, password or self.nodes.box.env["ACCORDD_PASSWORD"]),
            execution_profiles={EXEC_PROFILE_DEFAULT: profile},
            reconnection_policy=ConstantReconnectionPolicy(0.2, None),
            schema_metadata_enabled=False,
        )
        return self.enterContext(cluster).connect(wait_for_all_pools=True)

    def setUp(self) -> None:
        self.session = self.connect()
        self.keyspace = self.id().rpartition(".test_")[2][:40]
        self.run_cql(f"CREATE KEYSPACE {self.keyspace} {REPLICATION}")
        self.session.set_keyspace(self.keyspace)

    def run_cql(self, *statements: str) -> list[Any]:
        return [list(self.session.execute(statement)) for statement in statements][-1]

    def refused(self, statement: str, pattern: str) -> None:
        with self.assertRaisesRegex(InvalidRequest, pattern):
            self.session.execute(statement)

    def fill(self, insert: str, rows: Sequence[object]) -> None:
        execute_concurrent_with_args(self.session, self.session.prepare(insert), rows, concurrency=20)

    def jobs(self) -> Any:
        with suppress(*FAILURES):
            rows = self.run_cql(
                f"SELECT name, state, rows_changed FROM accord.jobs WHERE keyspace_name = '{self.keyspace}'"
            )
            return {name: (state, changed) for name, state, changed in rows}
        return None

    def await_jobs(self) -> None:
        def have_ended() -> bool:
            jobs = self.jobs()
            return jobs is not None and all(state not in {"running", "cancelling"} for state, _ in jobs.values())

        wait_until("the jobs have ended", have_ended)

    @contextmanager
    def beside(self, step: Callable[[int], None]) -> Iterator[None]:
        """Calls `step` with 0, 1, 2, ... on another thread."""
        stop = threading.Event()

        def work() -> None:
            turn = 0
            while not stop.is_set():
                step(turn)
                turn += 1

        with ThreadPoolExecutor(1) as pool:
            worker = pool.submit(work)
            try:
                yield
            finally:
                stop.set()
                worker.result()

    def test_the_recipes_of_the_manual_lose_no_write(self) -> None:
        page = (ROOT / "docs/operate/schema.md").read_text()
        blocks = re.findall(r"```sql\n(.*?)```", page, re.DOTALL)
        statement = r"BEGIN TRANSACTION.*?COMMIT TRANSACTION;|\S.*?;"
        table, rename, required, backfill, dual, copy, undo, hold = (
            re.findall(statement, block, re.DOTALL) for block in blocks
        )
        self.run_cql(*table)
        rows = [(row, f"{row}@example.org", "fr" if row % 2 else None) for row in range(ROWS)]
        self.fill("INSERT INTO customers (id, mail, country, points) VALUES (?, ?, ?, 1)", rows)
        points = [1] * ROWS

        def earn(turn: int) -> None:
            for name in ["customers", "members"]:
                with suppress(InvalidRequest):
                    self.run_cql(f"UPDATE {name} SET points = points + 1 WHERE id = {turn % ROWS} IF EXISTS")
                    points[turn % ROWS] += 1
                    return

        def earn_in_both(turn: int) -> None:
            self.run_cql(dual[1].replace("id = 1", f"id = {turn % ROWS}"))
            points[turn % ROWS] += 10

        with self.beside(earn):
            for step in rename + required + backfill:
                self.run_patiently(step)
        self.run_cql(dual[0])
        with self.beside(earn_in_both):
            self.run_patiently(copy[0])
            wait_until("the index is built", lambda: ("done",) in self.run_cql("SELECT state FROM accord.view_builds"))
            self.run_patiently(copy[1])
        expected: list[Any] = [(row, email, country or "unknown", points[row], "basic") for row, email, country in rows]
        select = "SELECT id, email, country, points, tier FROM "
        self.assertEqual(sorted(self.run_cql(select + "members_by_email")), expected)
        for step in undo:
            self.run_patiently(step)
            if step.startswith("TRUNCATE"):
                expected[0] = (0, "new@example.org", None, None, "basic")
                self.run_cql("INSERT INTO members (id, email) VALUES (0, 'new@example.org')")
        self.assertEqual(sorted(self.run_cql(select + "members")), expected)
        self.refused("UNDROP TABLE members_before", "no rows of table .* are kept")
        self.run_cql(*hold[:3])
        self.refused("UPDATE holds SET paid = true WHERE id = 1", "expire")
        self.assertEqual(self.run_cql(hold[3], "SELECT seat, ttl(seat), paid FROM holds"), [("14A", None, True)])

    def run_patiently(self, statement: str) -> None:
        """A statement that waits for a job may time out on a slow machine."""
        try:
            self.run_cql(statement)
        except FAILURES as error:
            self.assertIn("still being checked", str(error))
        self.await_jobs()

    def test_a_job_changes_each_row_once_through_kills(self) -> None:
        self.run_cql("CREATE TABLE accounts (id int PRIMARY KEY, balance bigint)")
        self.fill("INSERT INTO accounts (id, balance) VALUES (?, 100)", [(row,) for row in range(ROWS)])

        def transfer(turn: int) -> None:
            with suppress(*FAILURES):
                self.run_cql(
                    f"BEGIN TRANSACTION UPDATE accounts SET balance -= 1 WHERE id = {turn % ROWS}; "
                    f"UPDATE accounts SET balance += 1 WHERE id = {(turn * 7 + 1) % ROWS}; COMMIT TRANSACTION"
                )

        with self.beside(transfer):
            self.run_cql("CREATE JOB bonus WITH rows_per_second = 5 AS UPDATE accounts SET balance += 1")
            self.refused("ALTER TABLE accounts RENAME COLUMN balance TO b", "job .*bonus uses")
            self.nodes.kill(1)
            self.nodes.start(1)
            self.nodes.kill(1, 2, 3)
            self.nodes.start(1, 2, 3)
            wait_until("the driver is back", self.jobs)
            self.nodes.cql(f"ALTER JOB {self.keyspace}.bonus WITH rows_per_second = 0;")
            self.await_jobs()
        self.assertEqual(self.jobs(), {"bonus": ("done", ROWS)})
        self.assertEqual(self.run_cql("SELECT sum(balance) FROM accounts"), [(101 * ROWS,)])

    def test_a_keyspace_returns_after_a_restart(self) -> None:
        self.run_cql(
            "CREATE TYPE point (x int)",
            "CREATE TABLE t (k int PRIMARY KEY, v int, p frozen<point>)",
            "CREATE INDEX ON t (v)",
            "CREATE MATERIALIZED VIEW by_v AS SELECT * FROM t WHERE v IS NOT NULL AND k IS NOT NULL PRIMARY KEY (v, k)",
            "CREATE TABLE q (k int PRIMARY KEY) WITH transactional_mode = 'off'",
        )
        self.fill("INSERT INTO t (k, v, p) VALUES (?, 7, {x: 1})", [(row,) for row in range(ROWS)])
        self.run_cql(f"DROP KEYSPACE {self.keyspace}")
        for node in [1, 2, 3]:
            self.nodes.shut_down(node)
            self.nodes.start(node)
        self.session = self.connect()
        result = self.session.execute(f"UNDROP KEYSPACE {self.keyspace} AS returned")
        self.assertRegex(result.response_future.warnings[0], "missing: q$")
        for table in ["t", "by_v"]:
            self.assertEqual(
                self.run_cql(f"SELECT count(*), sum(p.x) FROM returned.{table} WHERE v = 7"), [(ROWS, ROWS)]
            )

    def test_rights_follow_and_bind(self) -> None:
        self.run_cql(
            "CREATE TABLE t (k int PRIMARY KEY, v int)",
            "CREATE TABLE secret (k int PRIMARY KEY)",
            "CREATE ROLE app WITH PASSWORD = 'a long password of app' AND LOGIN = true",
            f"GRANT CREATE ON KEYSPACE {self.keyspace} TO app",
            "GRANT MODIFY ON t TO app",
            "DROP TABLE secret",
        )
        self.fill("INSERT INTO t (k, v) VALUES (?, 0)", [(row,) for row in range(ROWS)])
        app = self.connect("app", "a long password of app")
        app.set_keyspace(self.keyspace)
        for statement in ["CREATE JOB j AS DELETE FROM t", "UNDROP TABLE secret", "PURGE TABLE secret", "PURGE ALL"]:
            self.assertRaises(Unauthorized, app.execute, statement)
        self.run_cql("GRANT SELECT ON t TO app", "ALTER TABLE t RENAME TO u")
        app.execute("CREATE JOB j WITH rows_per_second = 1 AS UPDATE u SET v = 1")
        self.run_cql("REVOKE MODIFY ON u FROM app")
        self.await_jobs()
        self.assertEqual(self.jobs()["j"][0], "failed")
        self.run_cql("GRANT MODIFY ON u TO app", "ALTER JOB j WITH rows_per_second = 0", "RESUME JOB j")
        self.await_jobs()
        app.execute("CREATE JOB slow WITH rows_per_second = 1 AS DELETE FROM u")
        with suppress(*FAILURES):
            app.execute("CANCEL JOB slow")
        self.await_jobs()
        left = self.run_cql("SELECT count(*) FROM u")[0][0]
        self.assertEqual(self.jobs(), {"j": ("done", ROWS), "slow": ("cancelled", ROWS - left)})

    def test_an_old_prepared_statement_gets_the_right_value_or_an_error(self) -> None:
        self.run_cql("CREATE TABLE t (k int PRIMARY KEY, a int, b int)", "INSERT INTO t (k, a, b) VALUES (1, -5, 6)")
        read = self.session.prepare("SELECT a, b FROM t WHERE k = ?")
        write = self.session.prepare("UPDATE t SET a = ? WHERE k = 1")
        self.run_cql("ALTER TABLE t ALTER a TYPE bigint")
        self.assertEqual(self.session.execute(read, [1]).one(), (-5, 6))
        expected = -5
        with suppress(InvalidRequest):
            self.session.execute(write, [-7])
            expected = -7
        self.run_cql("ALTER TABLE t RENAME COLUMN b TO c")
        self.assertRaises(InvalidRequest, self.session.execute, read, [1])
        self.assertEqual(self.run_cql("SELECT a, c FROM t WHERE c IS NOT NULL ALLOW FILTERING"), [(expected, 6)])


if __name__ == "__main__":
    BINARY = sys.argv.pop(1)
    unittest.main()
