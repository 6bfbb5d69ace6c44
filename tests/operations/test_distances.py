"""What statements need from other regions. A region that is cut off shows that a statement needs nothing."""

import os
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

from cassandra import ConsistencyLevel, InvalidRequest, Unavailable, WriteTimeout
from cassandra.cluster import NoHostAvailable, Session
from cassandra.protocol import ConfigurationException, OverloadedErrorMessage, SyntaxException
from cassandra.query import SimpleStatement

from accordd import Transaction, is_conflict

from ..regions import Regions
from .support import OperationsTest, wait_until

ROUND_TRIPS = {"a:b": 30, "a:c": 200, "b:c": 200}
AGE = "accord.snapshot_age_ms"
TABLES = (
    "CREATE TABLE k.t (p int PRIMARY KEY, v int, w int, b blob)",
    "CREATE INDEX ON k.t (w)",
    "CREATE MATERIALIZED VIEW k.by_v AS SELECT p, v FROM k.t WHERE v IS NOT NULL AND p IS NOT NULL PRIMARY KEY (v, p)",
    "CREATE TABLE k.q (p int PRIMARY KEY, b blob) WITH transactional_mode = 'off'",
)
QUERIES = {
    "SELECT p FROM k.t WHERE p = 3": [3],
    "SELECT p FROM k.t WHERE p IN (1, 2, 3, 4)": [1, 2, 3, 4],
    "SELECT p FROM k.t": list(range(10)),
    "SELECT count(*) FROM k.t": [10],
    "SELECT p FROM k.t WHERE w = 1": [1, 3, 5, 7, 9],
    "SELECT p FROM k.by_v WHERE v = 0": list(range(10)),
}
TRANSFER = (
    "BEGIN TRANSACTION UPDATE k.t SET v -= 1 WHERE p = %s; UPDATE k.t SET v += 1 WHERE p = %s; COMMIT TRANSACTION"
)


def read(session: Session, text: str, level: int = ConsistencyLevel.LOCAL_ONE) -> tuple[list[Any], int | None]:
    """The first column of all pages, and the age if it was a local read."""
    result = session.execute(SimpleStatement(text, fetch_size=3, consistency_level=level), custom_payload={AGE: b""})
    age = (result.response_future.custom_payload or {}).get(AGE)
    return sorted(row[0] for row in result), age and int(age)


def age_of(session: Session, text: str) -> int | None:
    return read(session, text)[1]


class DistanceTest(OperationsTest):
    def begin(self, sizes: tuple[int, ...]) -> tuple[Regions, Session, Session]:
        """Returns a session in the first region, and one in the last."""
        nodes = Regions(self.box, sizes, ROUND_TRIPS)
        nodes.start()
        nodes.await_distances()
        first, last = nodes.connect(1), nodes.connect(nodes.ids[-1])
        for text in (f"CREATE KEYSPACE k {nodes.replication()}", *TABLES):
            first.execute(text)
        for key in range(10):
            first.execute(f"INSERT INTO k.t (p, v, w) VALUES ({key}, 0, {key % 2})")
        return nodes, first, last

    def test_a_region_that_is_cut_off_reads_locally_within_the_bound(self) -> None:
        _, first, last = self.begin((1, 1, 2))
        queries = {f"{text} USING SNAPSHOT WITHIN 1h": rows for text, rows in QUERIES.items()}
        self.assertEqual(read(last, next(iter(queries))), ([3], None), "the first read goes the ordinary way")
        for text, rows in queries.items():
            self.assertEqual(read(last, text)[0], rows, text)
        wait_until("all are local", lambda: all(age_of(last, text) for text in queries))
        self.box.run("dev", "cut", "c")
        for text, rows in queries.items():
            self.assertEqual(read(last, text)[0], rows, text)
        with self.assertRaises(Exception, msg="no moment is that new") as raised:
            read(last, "SELECT p FROM k.t WHERE p = 3 USING SNAPSHOT WITHIN 1ms")
        self.assertNotIsInstance(raised.exception, InvalidRequest | SyntaxException)
        self.assertIn("a moment that is at most 1ms old (WITHIN)", str(raised.exception))
        self.box.run("dev", "heal")
        wait_until("a write succeeds", lambda: self.writes(first, "DELETE FROM k.t WHERE p = 3"))
        wait_until("the moments advance", lambda: read(last, next(iter(queries)))[0] == [])

    def writes(self, session: Session, text: str) -> bool:
        try:
            session.execute(text)
        except NoHostAvailable, OverloadedErrorMessage, Unavailable, WriteTimeout:
            return False
        return True

    def test_all_pages_of_a_local_read_have_whole_transactions(self) -> None:
        _, first, last = self.begin((1, 1, 1))
        scan = "SELECT v FROM k.t USING SNAPSHOT WITHIN 1m"
        seen = set[tuple[int, ...]]()

        def has_seen_several_moments() -> bool:
            first.execute(TRANSFER, [len(seen), 9])
            values, age = read(last, scan)
            self.assertEqual((len(values), sum(values)), (10, 0))
            seen.update([tuple(values)] if age else [])
            return len(seen) >= 4

        wait_until("local reads have seen four states", has_seen_several_moments)

    def test_only_one_page_of_one_partition_needs_no_snapshot(self) -> None:
        _, first, _ = self.begin((1, 1, 1))
        first.execute("CREATE TABLE k.wide (p int, c int, PRIMARY KEY (p, c))")
        for row in range(5):
            first.execute(f"INSERT INTO k.wide (p, c) VALUES (0, {row})")

        def snapshots() -> int:
            return sum(len(list(first.execute(f"SELECT id FROM accord.{of}snapshots"))) for of in ("", "retained_"))

        self.assertEqual((read(first, "SELECT p FROM k.t WHERE p = 3 USING SNAPSHOT")[0], snapshots()), ([3], 0))
        pages = first.execute(SimpleStatement("SELECT c FROM k.wide WHERE p = 0 USING SNAPSHOT", fetch_size=2))
        self.assertGreater(snapshots(), 0)
        first.execute("DELETE FROM k.wide WHERE p = 0")
        self.assertEqual([row.c for row in pages], list(range(5)))
        for text, rows in QUERIES.items():
            self.assertEqual(read(first, f"{text} USING SNAPSHOT"), (rows, None), text)

    def test_the_table_option_makes_only_the_local_levels_local(self) -> None:
        nodes, first, last = self.begin((1, 1, 1))
        for text, error in [
            ("ALTER TABLE k.t WITH local_reads = 'soon'", ConfigurationException | InvalidRequest),
            ("ALTER MATERIALIZED VIEW k.by_v WITH local_reads = '5s'", InvalidRequest),
            ("SELECT p FROM k.t USING SNAPSHOT WITHIN 2h", InvalidRequest | SyntaxException),
            ("SELECT p FROM k.q USING SNAPSHOT WITHIN 5s", InvalidRequest),
        ]:
            with self.assertRaises(Exception, msg=text) as raised:
                first.execute(text)
            self.assertIsInstance(raised.exception, error, text)
        self.assertIn(
            "local_reads", last.execute("ALTER TABLE k.q WITH local_reads = '1h'").response_future.warnings[0]
        )
        last.execute("ALTER TABLE k.t WITH local_reads = '1h'")
        self.assertIn("local_reads = '1h'", last.execute("DESCRIBE TABLE k.t").one().create_statement)
        for text, rows in QUERIES.items():
            wait_until(f"{text} is local", partial(age_of, last, text))
            self.assertEqual(read(last, text)[0], rows, text)
            self.assertTrue(read(last, text, ConsistencyLevel.LOCAL_QUORUM)[1], text)
            self.assertEqual(read(last, text, ConsistencyLevel.QUORUM), (rows, None), text)
        last.execute("ALTER TABLE k.t WITH local_reads = 'off'")
        self.assertEqual(read(last, "SELECT p FROM k.t WHERE p = 3"), ([3], None))
        self.box.run("dev", "cut", "c")
        alter = ("cql", *nodes.contacts([1]), "--timeout=60", "-e", "ALTER TABLE k.t WITH local_reads = 'off'")
        wait_until("it warns", lambda: "within the old bound" in self.box.attempt(*alter).stderr)

    def test_programs_read_near_replicas_and_commit_checks_them(self) -> None:
        nodes, first, last = self.begin((1, 1, 1))
        values = iter(range(1, 1000))

        def moves_a_row_after_a_near_read() -> bool:
            before = nodes.metric(3, "accordd_near_reads_total")
            last.execute(f"UPDATE k.t SET v = {next(values)} WHERE p = 1")
            return nodes.metric(3, "accordd_near_reads_total") > before

        wait_until("a view's key is guessed nearby", moves_a_row_after_a_near_read)
        self.assertEqual(len(list(last.execute("SELECT p FROM k.by_v"))), 10)
        self.assertEqual(last.execute("SELECT v FROM k.t WHERE p = 2").one().v, 0)
        self.box.run("dev", "cut", "c")
        first.execute("UPDATE k.t SET v = 7 WHERE p = 2")
        stale = Transaction(last)
        self.assertEqual(stale.execute("SELECT v FROM k.t WHERE p = 2").one().v, 0)
        self.box.run("dev", "heal")
        wait_until("the region is back", lambda: self.writes(last, "DELETE FROM k.t WHERE p = 100"))
        with self.assertRaises(InvalidRequest) as raised:
            stale.commit()
        self.assertTrue(is_conflict(raised.exception), raised.exception)

    def test_the_nearest_regions_decide_and_a_value_crosses_about_once(self) -> None:
        nodes, first, last = self.begin((2, 2, 1))
        wait_until("the core is chosen", lambda: nodes.metric(1, "accordd_cluster_core_data_centres") == 2)
        for table in "tq":
            write = first.prepare(f"UPDATE k.{table} SET b = ? WHERE p = ?")
            write.consistency_level = ConsistencyLevel.ALL
            values = [os.urandom(100_000) for _ in range(20)]

            def crosses_once(write: Any = write, values: list[bytes] = values) -> bool:
                before = nodes.bytes_between_regions()
                for key, value in enumerate(values):
                    first.execute(write, [value, key])
                # Without forwarding, each of the three distant replicas would get a copy.
                return nodes.bytes_between_regions() - before < 2.5 * sum(map(len, values))

            wait_until(f"a value of k.{table} crosses to each region once", crosses_once)
            rows = last.execute(SimpleStatement(f"SELECT p, b FROM k.{table}", consistency_level=ConsistencyLevel.ALL))
            self.assertEqual(dict(rows), dict(enumerate(values)))

        def bundles_take_the_fast_path_without_the_third_region() -> bool:
            before = nodes.paths(1)["fast"], nodes.metric(1, "accordd_bundles_total")
            with ThreadPoolExecutor(16) as pool:
                list(pool.map(first.execute, ["UPDATE k.t SET w += 1 WHERE p = 9 IF EXISTS"] * 32))
            return nodes.paths(1)["fast"] >= before[0] + 32 and nodes.metric(1, "accordd_bundles_total") > before[1]

        self.box.run("dev", "cut", "c")
        wait_until("bundles are fast", bundles_take_the_fast_path_without_the_third_region)
