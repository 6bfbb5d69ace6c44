"""Snapshots beside other roles, and beside changes of the roles and of the schema."""

from typing import Any

from cassandra import InvalidRequest
from cassandra.cluster import NoHostAvailable, Session

from accordd import Snapshot, is_snapshot_lost

from .support import Nodes, replication, wait_until
from .test_snapshots import COUNT, SMALL, SnapshotClients, paged

ROLE = "WITH LOGIN = true AND PASSWORD = 'secret'"
SCHEMA = f"""CREATE KEYSPACE k {replication(1)}; USE k; CREATE TYPE pair (x int, y int);
    CREATE TABLE t (p int, c int, a int, b int, u frozen<pair>, s text, PRIMARY KEY (p, c));
    CREATE INDEX by_b ON t (b);
    CREATE MATERIALIZED VIEW v AS SELECT * FROM t WHERE p IS NOT NULL AND c IS NOT NULL PRIMARY KEY (c, p);
    UPDATE t SET a = 1 WHERE p IN {tuple(range(20))} AND c = 0;
    INSERT INTO t (p, c, b, u, s) VALUES (99, 1, 2, {{x: 3, y: 4}}, 'Text')"""
NAMED = "SELECT p, b, s FROM k.t"
QUERIES = [
    NAMED,
    COUNT,
    "SELECT * FROM k.t",
    "SELECT JSON * FROM k.t",
    "SELECT a FROM k.t",
    "SELECT u.x, toJson(u) FROM k.t WHERE p = 99",
    "SELECT p FROM k.t WHERE b = 2",
    "SELECT p FROM k.t WHERE s = 'text' ALLOW FILTERING",
    "SELECT * FROM k.v",
    "SELECT count(*) FROM k.v",
]
# Each has the queries that must go on. Later changes build on earlier ones.
CHANGES = [
    ("CREATE TABLE other (p int PRIMARY KEY); ALTER TABLE t WITH comment = 'c'; CREATE INDEX ON t (a)", QUERIES),
    ("ALTER TABLE t ADD n int", [NAMED, COUNT]),
    ("ALTER TYPE pair ADD z int", []),
    ("ALTER TYPE pair RENAME x TO w; ALTER TYPE pair RENAME y TO x", []),
    ("CREATE INDEX folded ON t (s) USING 'sai' WITH OPTIONS = {'case_sensitive': 'false'}", []),
    ("DROP INDEX folded", []),
    ("DROP INDEX by_b", [NAMED, COUNT]),
    ("DROP MATERIALIZED VIEW v", [NAMED, COUNT]),
    ("ALTER TABLE t RENAME c TO d", []),
    ("ALTER TABLE t DROP s; ALTER TABLE t ADD s text", []),
    ("DROP INDEX t_a_idx; ALTER TABLE t DROP a", []),
    ("TRUNCATE t", []),
    ("DROP TABLE t", []),
]


def answer(reader: Session | Snapshot, text: str) -> Any:
    try:
        result = reader.execute(paged(text))
        return result.column_names, list(result)
    except InvalidRequest as error:
        return "lost" if is_snapshot_lost(error) else None


class SnapshotSharingTest(SnapshotClients):
    def start_with_roles(self) -> tuple[Nodes, Session]:
        nodes = Nodes.with_logins(self.box, "cluster", 3, "secret", '[snapshots]\nidle_max = "1h"').start()
        nodes.cql(f"{SMALL}; CREATE ROLE app {ROLE}")
        return nodes, self.connect(nodes, "admin")

    def test_a_role_has_a_share_and_its_snapshots_end_with_it(self) -> None:
        nodes, admin = self.start_with_roles()
        app = self.connect(nodes, "app")
        for _ in range(32):
            Snapshot(app)
        self.assertEqual(admin.execute(f"{COUNT} USING SNAPSHOT").one(), (3,))
        own = [Snapshot(admin) for _ in range(16)]
        self.assertRaisesRegex(NoHostAvailable, "count_max", Snapshot, admin)

        def roles(table: str) -> list[str]:
            return sorted(role for (role,) in admin.execute(f"SELECT role FROM accord.{table}"))

        self.assertEqual(roles("snapshots"), ["admin"] * 16 + ["app"] * 16)
        self.assertEqual(roles("retained_snapshots"), ["app"] * 16)
        nodes.cql(f"DROP ROLE app; CREATE ROLE app {ROLE}")
        wait_until(
            "each node has ended them",
            lambda: all(roles("snapshots") == ["admin"] * 16 for _ in nodes.ids) and not roles("retained_snapshots"),
        )
        self.assertEqual([snapshot.execute(COUNT).one() for snapshot in own], [(3,)] * 16)

    def test_a_later_grant_shows_no_earlier_rows(self) -> None:
        nodes, admin = self.start_with_roles()
        nodes.cql("CREATE TABLE k.open (p int PRIMARY KEY); GRANT SELECT ON k.open TO app")
        app = self.connect(nodes, "app")
        early = Snapshot(app)
        of_admin = Snapshot(admin)
        scan = paged("SELECT p FROM k.t USING SNAPSHOT", 1)
        begun = admin.execute(scan)
        nodes.cql("DELETE FROM k.t WHERE p IN (1, 2); GRANT SELECT ON k.t TO app")
        self.assertEqual(app.execute(f"{COUNT} USING SNAPSHOT").one(), (1,))
        with self.assert_lost("granted"):
            early.execute(COUNT)
        self.assertEqual(early.execute("SELECT count(*) FROM k.open").one(), (0,))

        early.state = of_admin.state
        with self.assert_lost("another role"):
            early.execute(COUNT)
        with self.assert_lost("another role"):
            app.execute(scan, paging_state=begun.paging_state)
        self.assertEqual(of_admin.execute(COUNT).one(), (3,))
        self.assertEqual(len(list(begun)), 3)

    def test_a_later_page_that_fails_leaves_no_snapshot_open_and_can_be_repeated(self) -> None:
        nodes = Nodes(self.box, "cluster", 1, '[snapshots]\nidle_max = "1h"').start()
        nodes.cql(f"""CREATE KEYSPACE k {replication(1)}; USE k;
            CREATE TABLE t (p int, c int, v int, PRIMARY KEY (p, c)) WITH strict = true;
            UPDATE t SET v = 1 WHERE p = 0 AND c IN {tuple(range(20))};
            UPDATE t SET v = 2000000000 WHERE p = 0 AND c = 20""")
        session = self.connect(nodes)
        scan = paged("SELECT v + v FROM k.t WHERE p = 0 USING SNAPSHOT")
        state = session.execute(scan).paging_state
        nodes.cql("DELETE FROM k.t WHERE p = 0 AND c = 20")
        for _ in range(2):
            self.assertRaisesRegex(InvalidRequest, "overflow", session.execute, scan, paging_state=state)
            self.await_none_open(session)

    def test_a_schema_change_gives_the_old_answer_or_loses_the_snapshot(self) -> None:
        nodes = Nodes(self.box, "cluster", 1).start()
        nodes.cql(SCHEMA)
        session = self.connect(nodes)
        for change, unaffected in CHANGES:
            with self.subTest(change):
                snapshot = Snapshot(session)
                before = {text: found for text in QUERIES if (found := answer(snapshot, text))}
                self.assertIn(COUNT, before)
                begun = {text: session.execute(paged(f"{text} USING SNAPSHOT")) for text in before}
                nodes.cql(f"USE k; {change}")
                for text, (names, rows) in before.items():
                    allowed = [(names, rows)] if text in unaffected else [(names, rows), "lost"]
                    self.assertIn(answer(snapshot, text), allowed, text)
                    try:
                        self.assertEqual(list(begun[text]), rows, text)
                    except InvalidRequest as error:
                        self.assertTrue(is_snapshot_lost(error) and text not in unaffected, f"{text}: {error}")
                snapshot.close()
                self.await_none_open(session)
