"""Queries with several indexed conditions: their rows, and the partitions that they read."""

import itertools
from collections.abc import Callable
from random import Random
from typing import Any

from .driver import MODES, DriverTest

INDEXED = ("common", "rare", "tags")
READERS = [("t", ""), ("q", ""), ("t", "USING SNAPSHOT")]
# A condition, with its test of a row of `common`, `rare` and `tags`.
CONDITIONS: dict[str, Callable[[Any], bool]] = {
    "common = 1": lambda row: row[0] == 1,
    "rare >= 40": lambda row: row[1] >= 40,
    "rare < 70": lambda row: row[1] < 70,
    "tags CONTAINS 3": lambda row: 3 in row[2],
    "tags CONTAINS 4": lambda row: 4 in row[2],
}


class IndexTest(DriverTest):
    def create_with_key(self, key: str = "p, c") -> None:
        self.create(f"p int, c int, common int, rare int, tags set<int>, PRIMARY KEY ({key})", *INDEXED)

    def keys(self, text: str, page_size: int = 5000) -> list[tuple[int, int]]:
        return sorted(self.rows(text, page_size))

    def reads(self) -> int:
        hosts = self.session.cluster.metadata.all_hosts()
        tables = (self.session.execute("SELECT * FROM accord.table_reads", host=host) for host in hosts)
        return sum(row.reads for rows in tables for row in rows if row.keyspace_name == "k")

    def test_the_rarest_condition_finds_the_partitions_in_any_order(self) -> None:
        self.create_with_key()
        self.write("INSERT INTO k.{} (p, c, common, rare) VALUES (?, 0, 1, ?)", [(key, key) for key in range(1000)])
        for rare, found in [(["rare = 7"], [7]), (["rare > 4", "rare <= 7"], [5, 6, 7])]:
            for table, order in itertools.product(MODES, itertools.permutations(["common = 1", *rare])):
                text = f"SELECT p, c FROM k.{table} WHERE {' AND '.join(order)}"
                before = self.reads()
                self.assertEqual(self.keys(text), [(key, 0) for key in found], text)
                self.assertLess(self.reads() - before, 50, text)
        before = self.reads()
        self.assertEqual(len(self.keys("SELECT p, c FROM k.t WHERE common = 1")), 1000)
        self.assertGreaterEqual(self.reads() - before, 1000, "these reads are counted")

    def test_any_conditions_give_the_rows_that_pass_them_all(self) -> None:
        self.create_with_key()
        rng = Random(1)
        keys = [(key, row) for key in range(40) for row in range(400 if key < 2 else 2)]
        model: dict[tuple[int, int], list[Any]] = {key: [-1, -1, set()] for key in keys}
        draws = (lambda: rng.randrange(2), lambda: rng.randrange(1000), lambda: set(rng.sample(range(6), 3)))
        for is_restarted in (False, True):
            # Separate writes leave the columns of a row in different layers.
            for position, column in enumerate(INDEXED):
                changed = rng.sample(keys, 200) if is_restarted else keys
                for key in changed:
                    model[key][position] = draws[position]()
                values = [(model[key][position], *key) for key in changed]
                self.write(f"UPDATE k.{{}} SET {column} = ? WHERE p = ? AND c = ?", values)
            for count in (1, 2, 3):
                for chosen in itertools.combinations(CONDITIONS, count):
                    self.check(model, rng.sample(chosen, count), rng.choice([7, 5000]))
            if not is_restarted:
                self.restart()

    def check(self, model: dict[tuple[int, int], list[Any]], conditions: list[str], page_size: int) -> None:
        expected = sorted(key for key, row in model.items() if all(CONDITIONS[text](row) for text in conditions))
        where = " AND ".join(conditions)
        for text in (f"k.t WHERE {where}", f"k.q WHERE {where}", f"k.t WHERE {where} USING SNAPSHOT"):
            self.assertEqual(self.keys(f"SELECT p, c FROM {text}", page_size), expected, text)
        for table in MODES:
            backwards = self.rows(f"SELECT p, c FROM k.{table} WHERE p = 1 AND {where} ORDER BY c DESC", page_size)
            self.assertEqual(backwards, [key for key in reversed(expected) if key[0] == 1], where)

    def assert_reads_little(self, conditions: list[str], expected: list[tuple[int, int]], most_selective: int) -> None:
        """In every order, a query reads at most ten times the rows that its most selective condition has."""
        for order, (table, clause) in itertools.product(itertools.permutations(conditions), READERS):
            text = f"SELECT p, c FROM k.{table} WHERE {' AND '.join(order)} {clause}"
            self.assertEqual(self.keys(text), expected, text)
            self.assertLessEqual(int(self.explain(f"ANALYZE {text}")["rows read"]), 10 * most_selective, text)

    def test_an_index_finds_the_rows_of_wide_partitions(self) -> None:
        self.create_with_key()
        keys = [(nth % 3, nth // 3) for nth in range(6000)]
        rows = [(*key, nth * 7 % 6000) for nth, key in enumerate(keys)]
        self.load("INSERT INTO k.{} (p, c, common, rare) VALUES (?, ?, 1, ?)", rows)
        found = sorted((p, c) for p, c, rare in rows if 100 <= rare < 121)
        in_range = ["rare >= 100", "rare < 121"]
        for is_restarted in (False, True):
            self.assert_reads_little(in_range, found, len(found))
            self.assert_reads_little([*in_range, "common = 1"], found, len(found))
            self.assert_reads_little([*in_range, "p = 1"], [key for key in found if key[0] == 1], len(found))
            if not is_restarted:
                self.restart()

    def test_the_values_decide_between_one_index_two_and_a_scan(self) -> None:
        self.create_with_key("(p, c)")
        rows = [(key, key % 13, key, {key % 17, 100}) for key in range(8000)]
        self.load("INSERT INTO k.{} (p, c, common, rare, tags) VALUES (?, 0, ?, ?, ?)", rows)
        self.restart()
        self.assert_reads_little(["tags CONTAINS 100", "rare = 7"], [(7, 0)], 1)
        self.assert_reads_little(["tags CONTAINS 100", "rare > 4", "rare <= 7"], [(5, 0), (6, 0), (7, 0)], 3)
        for where, count, access in [
            ("common = 0 AND tags CONTAINS 0", 37, "intersection of the indexes {0}_common_idx, {0}_tags_idx"),
            ("common = 0 AND tags CONTAINS 100", 616, "index {0}_common_idx"),
            ("tags CONTAINS 100", 8000, "scan"),
        ]:
            text = f"SELECT p, c FROM k.{{0}} WHERE {where}"
            for table in MODES:
                self.assertEqual(len(self.keys(text.format(table), 100)), count, where)
                lines = self.explain(f"ANALYZE {text.format(table)}")
                self.assertEqual(lines["rows returned"], str(count))
                self.assertIn(f"{access.format(table)} of k.{table}", lines["access used"])

    def test_a_scan_for_a_common_value_still_finds_the_rows_of_wide_partitions_by_index(self) -> None:
        self.create_with_key()
        rows = [(p, c, int(c == 0)) for p in range(600) for c in range(2000 if p % 200 == 0 else 2)]
        self.load("INSERT INTO k.{} (p, c, common) VALUES (?, ?, ?)", rows)
        self.restart()
        self.assert_reads_little(["common = 1"], [(p, 0) for p in range(600)], 600)
        for table, clause in READERS:
            lines = self.explain(f"ANALYZE SELECT p, c FROM k.{table} WHERE common = 1 {clause}")
            self.assertIn(f"scan of k.{table}", lines["access used"])
            self.assertLess(int(lines["rows read"]), 2000)
