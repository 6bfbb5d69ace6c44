"""The protocol of interactive transactions on a real node, also with the Python helper of 0.4.0."""

import subprocess
import uuid
from collections.abc import Callable
from contextlib import suppress
from copy import copy
from typing import Any
from unittest.mock import patch

from cassandra import InvalidRequest, Unauthorized
from cassandra.auth import PlainTextAuthProvider
from cassandra.cluster import Cluster, Session
from cassandra.protocol import SyntaxException

from accordd import Transaction
from accordd.interactive import STATE

from ..launcher import ROOT
from .support import HOST, TIMEOUT_S, Nodes, OperationsTest, replication

SCHEMA = f"""CREATE KEYSPACE k {replication(1)}; USE k;
    CREATE TABLE t (p int PRIMARY KEY, v bigint CHECK v >= 0, w bigint) WITH cdc = true;
    CREATE MATERIALIZED VIEW by_w AS SELECT * FROM t WHERE w IS NOT NULL AND p IS NOT NULL PRIMARY KEY (w, p);
    CREATE TABLE hidden (p int PRIMARY KEY, bal int CHECK bal >= 0, l list<int>);
    CREATE TABLE names (p int PRIMARY KEY, name text); CREATE UNIQUE INDEX ON names (name);
    INSERT INTO hidden (p, bal, l) VALUES (1, 50, [1]); INSERT INTO names (p, name) VALUES (1, 'taken');
    CREATE ROLE app WITH LOGIN = true AND PASSWORD = 'secret'; GRANT MODIFY ON KEYSPACE k TO app;
    GRANT SELECT ON t TO app"""
READ = "SELECT v FROM t WHERE p = 1"
ADD = "UPDATE t SET v += 1 WHERE p = 1"
RESET = "UPDATE t SET v = 0, w = 0 WHERE p IN (1, 2)"


def released_helper() -> dict[str, Any]:
    names: dict[str, Any] = {}
    exec(subprocess.check_output(["git", "show", "6dc3186d:examples/python/interactive.py"], cwd=ROOT), names)
    return names


def after(session: Session, *texts: str) -> Transaction:
    txn = Transaction(session)
    for text in texts:
        txn.execute(text)
    return txn


def block(*texts: str) -> str:
    return f"BEGIN TRANSACTION {'; '.join(texts)}; COMMIT TRANSACTION"


class InteractiveTest(OperationsTest):
    def connect(self, role: str) -> Session:
        cluster = Cluster(
            [HOST],
            port=self.nodes.client_port(1),
            connect_timeout=TIMEOUT_S,
            control_connection_timeout=TIMEOUT_S,
            auth_provider=PlainTextAuthProvider(role, "secret"),
        )
        session = self.enterContext(cluster).connect("k")
        session.default_timeout = TIMEOUT_S
        return session

    def value(self) -> int:
        return int(self.admin.execute(READ).one().v)

    def test_protocol(self) -> None:
        self.nodes = Nodes.with_logins(self.box, "cluster", 1, "secret").start()
        self.nodes.cql(SCHEMA)
        self.admin = self.connect("admin")
        for case in (
            self.a_repeated_commit_of_reads_gets_the_first_result,
            self.only_commit_takes_a_request_id,
            self.statements_outside_return_the_state,
            self.a_long_transaction_sees_the_unique_values_that_it_has_taken_and_freed,
            self.rows_that_depend_on_the_time_of_commit_are_refused,
            self.nothing_before_commit_tells_of_rows_that_the_role_may_not_read,
            self.the_released_helper_is_refused_because_it_may_speculate,
            self.the_released_helper_loses_no_update_to_a_late_error,
            self.the_released_helper_learns_that_its_body_has_committed,
        ):
            with self.subTest(case.__name__):
                self.admin.execute(RESET)
                case()

    def a_repeated_commit_of_reads_gets_the_first_result(self) -> None:
        reads = (READ, "SELECT v FROM by_w WHERE w = 0")
        early, late = ({STATE: after(self.admin, *reads).state} for _ in range(2))
        self.admin.execute("COMMIT", custom_payload=early)
        for change in (block(ADD), RESET):
            self.admin.execute(change)
            self.admin.execute("COMMIT", custom_payload=early)
            self.assertRaisesRegex(InvalidRequest, "conflict", self.admin.execute, "COMMIT", custom_payload=late)

    def only_commit_takes_a_request_id(self) -> None:
        request_id = {"accord.request_id": uuid.UUID(int=1).bytes}
        payload = {STATE: after(self.admin, ADD).state} | request_id
        start = {STATE: b"", "accord.no_speculation": b"1"}
        for text, sent in ((READ, payload), ("BEGIN", start | request_id), (ADD, payload)):
            response = self.admin.execute(text, custom_payload=sent).response_future
            self.assertIn("only COMMIT", str(response.warnings))
        self.assertEqual(self.value(), 0)
        for _ in range(2):
            self.admin.execute("COMMIT", custom_payload={STATE: response.custom_payload[STATE]} | request_id)
        self.assertEqual(self.value(), 2)

    def statements_outside_return_the_state(self) -> None:
        after(self.admin, ADD, "USE k", "DESCRIBE TABLES", "SELECT * FROM system_views.settings").commit()
        self.assertEqual(self.value(), 1)

    def a_long_transaction_sees_the_unique_values_that_it_has_taken_and_freed(self) -> None:
        insert = "INSERT INTO names (p, name) VALUES ({}, '{}') IF NOT EXISTS".format
        txn = after(self.admin, *(insert(p, p) for p in range(10, 20)))
        self.assertEqual(txn.state[0], 2, "the state has an index")
        self.assertRaisesRegex(InvalidRequest, "duplicate value", copy(txn).execute, insert(20, 12))
        txn.execute("DELETE FROM names WHERE name = '12'")
        txn.execute("DELETE FROM names WHERE p = 13")
        for p, name in ((20, 12), (21, 13)):
            self.assertTrue(txn.execute(insert(p, name)).was_applied)
        txn.commit()
        txn = after(self.admin, *[ADD] * 5, "DELETE FROM names WHERE p = 14")
        self.assertTrue(txn.execute(insert(22, 14)).was_applied)
        txn.commit()
        rename = self.admin.prepare("UPDATE names SET name = ? WHERE name = ? IF EXISTS")
        self.assertEqual([self.admin.execute(rename, ["new", "14"]).was_applied for _ in range(2)], [True, False])
        self.assertEqual(self.admin.execute("SELECT p FROM names WHERE name = 'new'").one().p, 22)

    def rows_that_depend_on_the_time_of_commit_are_refused(self) -> None:
        time = "LET a = (SELECT writetime(v) AS x FROM t WHERE p = 1)"
        ttl = "LET a = (SELECT ttl(v) AS x FROM t WHERE p = 1)"
        copy = "UPDATE t SET v = a.x WHERE p = 2"
        read = "SELECT v FROM t WHERE p = 2"
        for why, texts in (
            ("writetime", [block(time, copy), read]),
            ("writetime", [block(time, "SELECT a.x")]),
            ("writetime", [block(time, "UPDATE t SET v = 1 WHERE p = CAST(a.x % 3 AS int)"), read]),
            ("writetime", [block(time, "IF a.x % 2 = 0 THEN DELETE FROM t WHERE p = 2; END IF " + ADD), read]),
            ("writetime", [block(time, copy), "SELECT v FROM by_w WHERE w = 0"]),
            ("copy of ttl", [block(ttl, "UPDATE t SET v = CAST(a.x AS bigint) WHERE p = 2"), read]),
        ):
            txn = after(self.admin, ADD, *texts[:-1])
            self.assertRaisesRegex(InvalidRequest, f"depend on (a )?{why}", txn.execute, texts[-1])
        # A copy of its own time commits if it is not read, and one of an earlier time may also be read.
        for texts in ([ADD, block(time, copy)], [block(time, copy), read]):
            after(self.admin, *texts).commit()
            written = self.admin.execute("SELECT writetime(v) FROM t WHERE p = 1").one()
            self.assertEqual(self.admin.execute(read).one(), written)
        self.admin.execute("UPDATE t USING TTL 9999 SET v = 1 WHERE p = 1")
        after(self.admin, block(ttl, "UPDATE t USING TTL a.x SET v = 7 WHERE p = 2"), read).commit()

    def nothing_before_commit_tells_of_rows_that_the_role_may_not_read(self) -> None:
        app = self.connect("app")
        for probe, fitting, failing in (
            ("UPDATE hidden SET bal -= {} WHERE p = 1", 50, 51),
            ("UPDATE hidden SET l[{}] = 0 WHERE p = 1", 0, 1),
            ("UPDATE names SET name = '{}' WHERE p = 2", "free", "taken"),
        ):
            for text in (probe.format(fitting), probe.format(failing)):
                after(app, text, READ).rollback()
                self.assertRaisesRegex(Unauthorized, "SELECT", after, app, block(READ, text))
                self.assertRaisesRegex(Unauthorized, "SELECT", after(app, block(ADD, text)).execute, READ)
            borrowed = after(self.admin, block(READ, probe.format(fitting)))
            borrowed.session = app
            self.assertRaisesRegex(Unauthorized, "SELECT", borrowed.rollback)
            self.assertRaises(InvalidRequest, after(app, probe.format(failing), READ).commit)
            after(app, probe.format(fitting), READ).commit()
        blind = block(ADD, "INSERT INTO hidden (p, bal) VALUES (2, 2)", "DELETE FROM hidden WHERE p = 3")
        after(app, blind, READ).rollback()
        stale = after(app, blind, READ)
        after(app, blind, READ).commit()
        self.assertRaisesRegex(InvalidRequest, "conflict", stale.rollback)

    def the_released_helper_is_refused_because_it_may_speculate(self) -> None:
        transact = released_helper()["transact"]
        with self.assertRaisesRegex(InvalidRequest, "accord.no_speculation"):
            transact(self.admin, lambda txn: txn.execute(ADD))
        self.assertEqual(self.value(), 0)

    def transact_with_released_helper(self, body: Callable[[Transaction], object]) -> None:
        """Lets its transactions start, as a node of 0.6.0 does."""
        execute = self.admin.execute

        def starting(statement: Any, *values: Any, **options: Any) -> Any:
            if statement == "START TRANSACTION":
                options["custom_payload"] = options["custom_payload"] | {"accord.no_speculation": b"1"}
            return execute(statement, *values, **options)

        with patch.object(self.admin, "execute", starting):
            released_helper()["transact"](self.admin, body)

    def the_released_helper_loses_no_update_to_a_late_error(self) -> None:
        execute = self.admin.execute
        # A node refuses one before it admits the request, and the other afterwards.
        failing = ["SELEC", "SELECT * FROM t"]

        def with_late_error(statement: Any, *values: Any, **options: Any) -> Any:
            result = execute(statement, *values, **options)
            if statement == READ and failing:
                late = self.admin.execute_async(failing.pop(), **options)
                with suppress(InvalidRequest, SyntaxException):
                    late.result()
                # The driver does this with each response to a speculative execution.
                result.response_future._custom_payload = late.custom_payload
                execute(block(ADD))
            return result

        def increment(txn: Transaction) -> None:
            txn.execute("UPDATE t SET v = %s WHERE p = 1", [txn.execute(READ).one().v + 1])

        with patch.object(self.admin, "execute", with_late_error):
            self.transact_with_released_helper(increment)
        self.assertEqual(self.value(), 3)

    def the_released_helper_learns_that_its_body_has_committed(self) -> None:
        def transact(*texts: str) -> None:
            self.transact_with_released_helper(lambda txn: [txn.execute(text) for text in texts])

        transact(ADD, "/* a */ COMMIT")
        self.assertRaisesRegex(InvalidRequest, "already committed", transact, ADD, "-- a\nCOMMIT", ADD)
        self.assertEqual(self.value(), 2)
