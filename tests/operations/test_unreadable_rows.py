"""Neither errors nor the feed tell a role about rows that it may not read."""

import json
import uuid
from collections.abc import Callable
from typing import Any

from cassandra import InvalidRequest
from cassandra.auth import PlainTextAuthProvider
from cassandra.cluster import Cluster, Session
from cassandra.query import SimpleStatement

from accordd import Transaction, is_conflict

from .support import HOST, TIMEOUT_S, Nodes, OperationsTest, replication

LOGIN = "WITH LOGIN = true AND PASSWORD = 'secret'"
TABLES = f"""CREATE KEYSPACE k {replication(1)}; USE k;
    CREATE TABLE own (p int PRIMARY KEY, v int CHECK v >= 0); INSERT INTO own (p, v) VALUES (1, 0);
    CREATE TABLE t (p int PRIMARY KEY, balance int CHECK balance >= 0, l list<int>) WITH strict = false;
    INSERT INTO t (p, balance, l) VALUES (1, 50, [1]); INSERT INTO t (p, l) VALUES (2, [1]);
    CREATE TABLE q (p int PRIMARY KEY, l list<int>, m list<int>) WITH transactional_mode = 'off';
    INSERT INTO q (p, l) VALUES (1, [1]);
    CREATE TABLE names (p int PRIMARY KEY, name text); CREATE UNIQUE INDEX ON names (name);
    INSERT INTO names (p, name) VALUES (1, 'taken'); INSERT INTO names (p, name) VALUES (2, 'also');
    CREATE TABLE exact (p int PRIMARY KEY, n tinyint); INSERT INTO exact (p, n) VALUES (1, 100);
    CREATE ROLE app {LOGIN}; GRANT MODIFY ON KEYSPACE k TO app; GRANT SELECT ON own TO app;
    GRANT SELECT ON accord.outcomes TO app"""
ALWAYS_FAILS = "UPDATE t SET l[9] = 1 WHERE p = 2"
READ = "SELECT v FROM own WHERE p = 1"
# Each has a value for which it succeeds, and one for which it fails.
PROBES = (
    ("UPDATE t SET balance -= {} WHERE p = 1", 50, 51),
    ("UPDATE t SET l[{}] = 0 WHERE p = 1", 0, 1),
    ("UPDATE names SET name = '{}' WHERE p = 3", "free", "taken"),
    ("UPDATE exact SET n += {} WHERE p = 1", 27, 28),
    ("UPDATE exact SET n += 0 WHERE p = {}", 1, 2),
)
FEED = "SELECT event FROM accord.feed WHERE tables = %s AND after = %s"
PAY = "CREATE TABLE {}.pay (p int PRIMARY KEY) WITH cdc = true".format


def block(*texts: str) -> str:
    return f"BEGIN TRANSACTION {'; '.join(texts)}; COMMIT TRANSACTION"


class UnreadableRowsTest(OperationsTest):
    def start(self, script: str) -> None:
        self.nodes = Nodes.with_logins(self.box, "cluster", 1, "secret").start()
        self.nodes.cql(script)
        self.admin = self.connect("admin")
        self.app = self.connect("app")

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

    def error(self, run: Callable[..., Any], *arguments: Any, **options: Any) -> InvalidRequest:
        with self.assertRaises(InvalidRequest) as raised:
            run(*arguments, **options)
        return raised.exception

    def traced_failure(self, text: str) -> dict[str, bytes]:
        future = self.app.execute_async(text, trace=True, custom_payload={"accord.trace": b""})
        self.error(future.result)
        for session in self.app.execute("SELECT parameters FROM system_traces.sessions"):
            self.assertNotIn("partitions", session.parameters)
        events = self.app.execute("SELECT activity FROM system_traces.events")
        self.assertEqual({"withheld" in event.activity for event in events}, {True})
        return dict(future.custom_payload)

    def test_failures(self) -> None:
        self.start(TABLES)
        for case in (
            self.a_failure_does_not_show_its_statement,
            self.traces_and_outcomes_do_not_either,
            self.a_conflict_does_not_show_whether_an_earlier_write_would_fail,
            self.a_failure_that_reads_no_unreadable_row_keeps_its_cause,
            self.writes_succeed_without_warnings_about_rows,
        ):
            with self.subTest(case.__name__):
                case()

    def a_failure_does_not_show_its_statement(self) -> None:
        pairs = [[block(probe.format(value), ALWAYS_FAILS) for value in values] for probe, *values in PROBES]
        pairs.append([f"UPDATE q SET l[{index}] = 0, m[9] = 0 WHERE p = 1" for index in (0, 1)])
        taken = "UPDATE names SET name = 'also' WHERE p = 4"
        pairs.append([f"BEGIN BATCH {PROBES[2][0].format(name)}; {taken}; APPLY BATCH" for name in PROBES[2][1:]])
        for pair in pairs:
            errors = [str(self.error(self.app.execute, text)) for text in pair]
            self.assertEqual(errors[0], errors[1])
            self.assertIn("withheld", errors[0])
            self.assertNotIn("withheld", str(self.error(self.admin.execute, pair[1])))
        payload = {"accord.request_id": uuid.uuid4().bytes}
        for _ in range(2):
            self.assertIn("withheld", str(self.error(self.app.execute, pairs[0][1], custom_payload=payload)))

    def traces_and_outcomes_do_not_either(self) -> None:
        for probe, _, failing in PROBES:
            payload = self.traced_failure(block(probe.format(failing)))
            self.assertEqual(set(payload), {"accord.path", "accord.txn_id"})
        txn_id = self.traced_failure(block(PROBES[0][0].format(51)))["accord.txn_id"].decode()
        for session in (self.app, self.admin):
            row = session.execute("SELECT * FROM accord.outcomes WHERE txn_id = %s", [txn_id]).one()
            self.assertEqual((row.outcome, "CHECK" in row.detail), ("not applied", session is self.admin), row)

    def commit_error(self, *texts: str, is_stale: bool) -> InvalidRequest:
        txn = Transaction(self.app)
        for text in texts:
            txn.execute(text)
        if is_stale:
            self.admin.execute(block("UPDATE own SET v += 1 WHERE p = 1"))
        return self.error(txn.commit)

    def a_conflict_does_not_show_whether_an_earlier_write_would_fail(self) -> None:
        for probe, *values in PROBES:
            for is_stale in (False, True):
                errors = [self.commit_error(probe.format(n), READ, ALWAYS_FAILS, is_stale=is_stale) for n in values]
                self.assertEqual(str(errors[0]), str(errors[1]))
                self.assertEqual(is_conflict(errors[0]), is_stale)
        # The first statement reads a row that the second writes, so the two cannot change places.
        errors = []
        for amount in (50, 51):
            first = block("LET r = (SELECT v FROM own WHERE p = 2)", PROBES[0][0].format(amount))
            txn = Transaction(self.admin)
            for text in (first, "UPDATE own SET v = 1 WHERE p = 2 IF v = 7", READ):
                txn.execute(text)
            self.admin.execute(block("UPDATE own SET v += 1 WHERE p = 1"))
            txn.session = self.app
            errors.append(self.error(txn.commit))
        self.assertEqual((str(errors[0]), is_conflict(errors[0])), (str(errors[1]), True))

    def a_failure_that_reads_no_unreadable_row_keeps_its_cause(self) -> None:
        for text in (
            "INSERT INTO t (p, balance) VALUES (5, -1)",
            block("UPDATE own SET v -= 1000 WHERE p = 1", "INSERT INTO t (p, balance) VALUES (5, 1)"),
        ):
            self.assertIn("CHECK", str(self.error(self.app.execute, text)))

    def writes_succeed_without_warnings_about_rows(self) -> None:
        missing = block("UPDATE t SET balance += 0 WHERE p = 9")
        self.assertIsNone(self.app.execute(missing).response_future.warnings)
        self.assertIn("wrote nothing", str(self.admin.execute(missing).response_future.warnings))
        self.app.execute(block(PROBES[0][0].format(20), PROBES[1][0].format(0), PROBES[2][0].format("free")))
        txn = Transaction(self.app)
        for text in (
            PROBES[0][0].format(5),
            READ,
            "UPDATE t SET l += [7] WHERE p = 1",
            "UPDATE t SET l[1] = 8 WHERE p = 1",
        ):
            txn.execute(text)
        txn.commit()
        self.assertEqual(self.admin.execute("SELECT balance, l FROM t WHERE p = 1").one(), (25, [0, 8]))

    def changes(self, session: Session, tables: str, after: str) -> tuple[list[Any], bool]:
        """The inserted keys and the drops up to now, and whether a page had a warning."""
        end = json.loads(self.admin.execute(FEED, (tables, "now")).one().event)["cursor"]
        found: list[Any] = []
        is_warned = False
        while len(after) != len(end) or after < end:
            result = session.execute(SimpleStatement(FEED, fetch_size=2), (tables, after))
            while True:
                is_warned |= bool(result.response_future.warnings)
                for event in (json.loads(row.event) for row in result.current_rows):
                    after = event.get("cursor", after)
                    found += [change.get("key", {}).get("p", change["op"]) for change in event["changes"]]
                if not result.has_more_pages:
                    break
                result.fetch_next_page()
        return [item for item in found if item != "create_table"], is_warned

    def test_feed(self) -> None:
        self.start(f"""CREATE KEYSPACE k {replication(1)}; CREATE KEYSPACE old {replication(1)};
            CREATE TABLE k.other (p int PRIMARY KEY) WITH cdc = true; {PAY("k")}; {PAY("old")};
            CREATE ROLE app {LOGIN}; GRANT CREATE ON ALL KEYSPACES TO app; GRANT SELECT ON k.other TO app;
            CREATE ROLE wide {LOGIN}; GRANT SELECT ON KEYSPACE k TO wide""")
        cursor = json.loads(self.app.execute(FEED, ("k.other", "now")).one().event)["cursor"]
        self.nodes.cql("""INSERT INTO k.pay (p) VALUES (1); INSERT INTO old.pay (p) VALUES (1);
            INSERT INTO k.other (p) VALUES (2); DROP TABLE k.pay; DROP KEYSPACE old""")
        for text in (
            f"CREATE KEYSPACE old {replication(1)}",
            PAY("old"),
            "INSERT INTO old.pay (p) VALUES (5)",
            PAY("k"),
            "INSERT INTO k.pay (p) VALUES (3)",
            "TRUNCATE k.pay",
            "INSERT INTO k.pay (p) VALUES (4)",
        ):
            self.app.execute(text)
        # The node's history of the schema does not have the last statements yet.
        self.assertNotIn('"p":1', str(self.app.execute(FEED, ("k.pay", "oldest")).all()))
        own = ["drop_table", 3, "truncate", 4]
        for after in ("oldest", cursor):
            self.assertEqual(self.changes(self.app, "k.pay", after), (own, True))
            self.assertEqual(self.changes(self.app, "k.pay, k.other", after), ([2, *own], True))
            for tables in ("old", "old.pay"):
                self.assertEqual(self.changes(self.app, tables, after), (["drop_table", 5], True))
        self.assertEqual(self.changes(self.app, "k.pay", "snapshot"), ([4], False))
        for session in (self.admin, self.connect("wide")):
            self.assertEqual(self.changes(session, "k.pay", "oldest"), ([1, *own], False))
