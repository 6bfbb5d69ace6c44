"""Tests the tables of statement statistics and of sizes, and the log of slow statements, on running nodes."""

import csv
import json
from concurrent.futures import ThreadPoolExecutor

from .support import Nodes, OperationsTest, replication, wait_until

QUICK_CHECKPOINTS = '[rows]\ncheckpoint_period = "200ms"'


def select(nodes: Nodes, text: str, *login: str) -> list[list[str]]:
    return list(csv.reader(nodes.cql(text, *login)))


class StatementTest(OperationsTest):
    def test_each_kind_of_statement_has_its_path_and_conflicts_are_waits(self) -> None:
        node = Nodes(self.box, "one", 1).start()
        node.cql(
            f"CREATE KEYSPACE k {replication(1)}; CREATE TABLE k.t (p int PRIMARY KEY, v int);"
            "CREATE TABLE k.q (p int PRIMARY KEY, v int) WITH transactional_mode = 'off'; TRUNCATE accord.statements"
        )
        paths = {
            "INSERT INTO k.t (p, v) VALUES (1, 1)": "fast",
            "SELECT v FROM k.t WHERE p = 1": "ephemeral",
            "SELECT v FROM k.t": "scan",
            "DELETE FROM k.t WHERE p IN ()": "local",
            "INSERT INTO k.q (p, v) VALUES (1, 1)": "quorum",
            "UPDATE k.q SET v = 1 WHERE p = 1 IF v = 1": "serial",
        }
        node.cql(";".join(paths))
        self.assertEqual(
            {row[0]: row[1] for row in select(node, "SELECT statement, paths FROM accord.statements")},
            {text.replace("1", "?").replace("()", "(...)"): f"{{'{path}': 1}}" for text, path in paths.items()},
        )
        waits = "SELECT sum(queue_us), sum(dependency_us), sum(total_us) FROM accord.statements"

        def has_waited() -> bool:
            with ThreadPoolExecutor() as pool:
                list(pool.map(node.cql, ["UPDATE k.t SET v = 1 WHERE p = 1 IF v = 1;" * 20] * 4))
            queue, dependencies, total = map(int, select(node, waits)[0])
            self.assertLess(queue + dependencies, total)
            return dependencies > 0

        wait_until("a transaction has waited for another on its key", has_waited)

    def test_a_slow_statement_is_one_line_of_the_log_without_its_values(self) -> None:
        name = 'a\n2026-01-01T00:00:00Z ERROR forged \x1b[31m\u202e"'
        quoted = '"' + name.replace('"', '""') + '"'
        node = Nodes(self.box, "one", 1, '[statistics]\nslow_threshold = "1us"').start()
        node.cql(f"CREATE KEYSPACE k {replication(1)}; CREATE TABLE k.t (p text PRIMARY KEY)")

        def logged() -> list[str]:
            node.cql(f"SELECT p AS {quoted} FROM k.t WHERE p = 'private';" * 5)
            return [line for line in self.box.read("one/1.log").splitlines() if "forged" in line]

        line = wait_until("the statement is logged", logged)[0]
        self.assertRegex(line, r' INFO slow statement duration_us=\d+ .* path="ephemeral" role="anonymous" ')
        self.assertTrue(line.isascii() and line.isprintable() and line.endswith('FROM k.t WHERE p = ?"'), line)
        log = self.box.read("one/1.log")
        self.assertNotIn("private", log)
        self.assertLess(log.count("slow statement"), node.metric(1, "accordd_slow_statements_total"))
        newest = node.cql("SELECT JSON statement, path FROM accord.slow_statements LIMIT 1")
        self.assertEqual(
            json.loads(next(csv.reader(newest))[0]),
            {"statement": f"SELECT p AS {quoted} FROM k.t WHERE p = ?", "path": "ephemeral"},
        )


class SizeTest(OperationsTest):
    def test_the_largest_partitions_are_shown_to_those_who_may_read_them(self) -> None:
        node = Nodes.with_logins(self.box, "one", 1, "open sesame", QUICK_CHECKPOINTS).start()
        columns = "(p int, c int, v text, PRIMARY KEY (p, c))"
        node.cql(
            f"CREATE KEYSPACE k {replication(1)}; CREATE TABLE k.t {columns}; CREATE TABLE k.unused {columns};"
            f"CREATE TABLE k.q {columns} WITH transactional_mode = 'off';"
            "CREATE ROLE app WITH LOGIN = true AND PASSWORD = 'app'; GRANT SELECT ON k.q TO app"
        )
        for table in ("t", "q"):
            rows = [(p, c) for p in range(1, 13) for c in range(p)]
            inserts = [f"INSERT INTO k.{table} (p, c, v) VALUES ({p}, {c}, '{'x' * 200}');" for p, c in rows]
            node.cql(f"BEGIN UNLOGGED BATCH {''.join(inserts)} APPLY BATCH")
        largest = "SELECT table_name, rank, partition_key, entries FROM accord.largest_partitions"
        expected = [[name, str(13 - p), f"p = {p}", str(p)] for name in ("q", "t") for p in range(12, 2, -1)]
        sizes = "SELECT table_name, kind, partitions FROM accord.table_sizes"
        counted = [["q", "quorum", "12"], ["t", "transactional", "12"], ["unused", "transactional", "0"]]
        wait_until(
            "the rows are surveyed", lambda: select(node, sizes) == counted and select(node, largest) == expected
        )
        of_t = "SELECT bytes, max_partition_bytes, disk_bytes FROM accord.table_sizes WHERE table_name = 't'"
        total, partition, on_disk = map(int, select(node, of_t)[0])
        self.assertTrue(78 * 200 < total < 78 * 400 and 12 * 200 < partition < 12 * 400 and on_disk > 0)
        for view in ("disk_usage", "max_partition_size"):
            self.assertEqual(node.cql(f"SELECT mebibytes FROM system_views.{view}"), ["1", "1", "0"])

        app = ("--user=app", "--password=app")
        self.assertIn("no SELECT permission", self.box.attempt("cql", *node.contacts(), *app, "-e", largest).stderr)
        node.cql("GRANT SELECT ON KEYSPACE accord TO app")
        self.assertEqual(select(node, largest, *app), expected[:10])
        node.cql("TRUNCATE k.q")
        self.assertEqual(select(node, largest), expected[10:])
