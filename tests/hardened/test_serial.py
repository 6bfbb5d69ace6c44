"""Tests conditions on serial tables, with an unmodified driver and the gateway."""

import threading
from concurrent.futures import ThreadPoolExecutor

from cassandra import InvalidRequest

from .base import FourNodesTest

CREATE = (
    "CREATE TABLE k.s (p int, c int, n int, owner text STATIC, PRIMARY KEY (p, c)) "
    "WITH hardened = true AND hardened_options = {'serial': 'true'}"
)


class SerialTest(FourNodesTest):
    def setUp(self):
        self.begin()
        self.nodes.admin("ddl", CREATE)
        self.nodes.admin("grant", "app", "k.s")

    def test_conditions_follow_cassandra(self):
        _, session = self.gateway()

        def run(text):
            return [tuple(row) for row in session.execute(text)]

        self.assertEqual(run("INSERT INTO k.s (p, c, n) VALUES (1, 1, 5) IF NOT EXISTS"), [(True,)])
        self.assertEqual(run("INSERT INTO k.s (p, c, n) VALUES (1, 1, 6) IF NOT EXISTS"), [(False, 1, 1, None, 5)])
        self.assertEqual(run("UPDATE k.s SET n = 7 WHERE p = 1 AND c = 1 IF n > 5"), [(False, 5)])
        self.assertEqual(run("UPDATE k.s SET n = 7 WHERE p = 1 AND c = 2 IF EXISTS"), [(False,)])
        batch = (
            "BEGIN BATCH UPDATE k.s SET owner = 'ann' WHERE p = 1 IF owner = null; "
            "INSERT INTO k.s (p, c, n) VALUES (1, 2, 8) USING TTL 900; "
            "DELETE FROM k.s WHERE p = 1 AND c = 1; APPLY BATCH"
        )
        self.assertEqual(run(batch), [(True,)])
        run("UPDATE k.s SET n = 1 WHERE p = 2 AND c = 0")
        self.assertEqual(run("SELECT * FROM k.s WHERE p IN (1, 2)"), [(1, 2, "ann", 8), (2, 0, None, 1)])
        self.assertEqual(run("SELECT c FROM k.s WHERE p = 1 ORDER BY c DESC"), [(2,)])
        run("DELETE FROM k.s WHERE p = 1")
        self.assertEqual(run("INSERT INTO k.s (p, c, n) VALUES (1, 2, 9) IF NOT EXISTS"), [(True,)])
        self.assertIn("'serial': 'true'", session.execute("DESCRIBE TABLE k.s").one().create_statement)
        self.assertEqual(
            [row.n for row in self.driver(self.nodes.client_port(1)).execute("SELECT n FROM k.s WHERE p = 1")], [9]
        )
        for text, pattern in [
            ("UPDATE k.t SET v = 'a' WHERE p = 1 AND c = 1 IF EXISTS", "'serial': 'true'"),
            ("UPDATE k.s USING TIMESTAMP 5 SET n = 1 WHERE p = 1 AND c = 1", "remove USING TIMESTAMP"),
            ("DELETE FROM k.s WHERE p IN (1, 2)", "one partition"),
            ("BEGIN BATCH DELETE FROM k.s WHERE p = 1; DELETE FROM k.t WHERE p = 1; APPLY BATCH", "share a batch"),
            (f"UPDATE k.s SET owner = '{'x' * 300_000}' WHERE p = 1", "256 KiB"),
        ]:
            with self.assertRaisesRegex(InvalidRequest, pattern):
                run(text)
        self.nodes.admin("ddl", "--yes", "TRUNCATE k.s")
        self.assertEqual(self.cql("INSERT INTO k.s (p, c, n) VALUES (1, 2, 3) IF NOT EXISTS")[0].lower(), "true")

    def test_collections_range_deletions_and_scans(self):
        self.nodes.admin("ddl", "ALTER TABLE k.s ADD (l list<int>, m map<text, int>)")
        _, session = self.gateway()
        for text in [
            "INSERT INTO k.s (p, c, l, m) VALUES (1, 1, [1], {'a': 1}) IF NOT EXISTS",
            "UPDATE k.s SET l = l + [2], m['b'] = 2 WHERE p = 1 AND c = 1 IF m['a'] = 1",
            "UPDATE k.s SET l[0] = 3, m = {'c': 3} WHERE p = 1 AND c = 1 IF l CONTAINS 2",
            "UPDATE k.s SET l = [9] WHERE p = 1 AND c = 1 IF m CONTAINS KEY 'a'",
            *(f"INSERT INTO k.s (p, c, m) VALUES (2, {c}, {{'d': 4}})" for c in range(4)),
            "DELETE FROM k.s WHERE p = 2 AND c > 0",
            "UPDATE k.s SET m = null WHERE p = 2 AND c = 0 IF EXISTS",
            "INSERT INTO k.s (p, c, l) VALUES (2, 2, [5]) IF NOT EXISTS",
        ]:
            session.execute(text)
        rows = [tuple(row) for row in session.execute("SELECT p, c, l, m FROM k.s")]
        self.assertEqual(rows, [(1, 1, [3, 2], {"c": 3}), (2, 0, None, None), (2, 2, [5], None)])

        # The writes of a batch with IF survive its deletion of a range or of the partition.
        for c, deleted, expected in [(3, "AND c > 0", [(0, None), (3, [3])]), (4, "", [(4, [4])])]:
            insert = f"INSERT INTO k.s (p, c, l) VALUES (2, {c}, [{c}]) IF NOT EXISTS"
            session.execute(f"BEGIN BATCH DELETE FROM k.s WHERE p = 2 {deleted}; {insert}; APPLY BATCH")
            self.assertEqual([tuple(row) for row in session.execute("SELECT c, l FROM k.s WHERE p = 2")], expected)

    def test_two_gateways_count_exactly_while_a_node_is_killed(self):
        sessions = [self.gateway()[1] for _ in range(2)]
        sessions[0].execute("INSERT INTO k.s (p, c, n) VALUES (1, 1, 0)")
        is_running = threading.Event()

        def count(session):
            update = session.prepare("UPDATE k.s SET n = ? WHERE p = 1 AND c = 1 IF n = ?")
            won, seen = [], 0
            while len(won) < 5:
                result = session.execute(update, (seen + 1, seen), timeout=60).one()
                if result[0]:
                    won.append(seen + 1)
                    is_running.set()
                seen = seen + 1 if result[0] else result[1]
            return won

        with ThreadPoolExecutor(4) as pool:
            results = pool.map(count, sessions * 2)
            self.assertTrue(is_running.wait(120))
            self.nodes.kill(2)
            self.assertEqual(sorted(value for won in results for value in won), list(range(1, 21)))

    def test_a_reader_needs_no_write_access_and_a_revocation_keeps_the_order(self):
        self.nodes.admin("add-client", "reader", "--out=reader.key", "--read=k")
        self.nodes.admin("add-client", "next", "--out=next.key", "--write=k")
        self.cql("INSERT INTO k.s (p, c, n) VALUES (1, 1, 5) IF NOT EXISTS")
        self.assertEqual(self.cql("SELECT n FROM k.s WHERE p = 1", "reader.key"), ["5"])
        swap = "UPDATE k.s SET n = 6 WHERE p = 1 AND c = 1 IF n = 5"
        self.assert_fails("may not write", *self.shell(swap, "reader.key"))
        self.nodes.admin("revoke", "app")
        self.assertEqual([self.cql(swap, "next.key")[0].lower() for _ in range(2)], ["true", "false,6"])
