"""Queries with several indexed conditions: their rows, and the partitions that they read."""

import itertools
from collections.abc import Callable
from random import Random
from typing import Any

from cassandra import ConsistencyLevel
from cassandra.cluster import EXEC_PROFILE_DEFAULT, Cluster, ExecutionProfile
from cassandra.concurrent import execute_concurrent_with_args
from cassandra.query import SimpleStatement

from ..launcher import HOST, TIMEOUT_S
from .support import Nodes, OperationsTest, replication

MODES = {"t": "full", "q": "off"}
INDEXED = ("common", "rare", "tags")
# A condition, with its test of a row of `common`, `rare` and `tags`.
CONDITIONS: dict[str, Callable[[Any], bool]] = {
    "common = 1": lambda row: row[0] == 1,
    "rare >= 40": lambda row: row[1] >= 40,
    "rare < 70": lambda row: row[1] < 70,
    "tags CONTAINS 3": lambda row: 3 in row[2],
    "tags CONTAINS 4": lambda row: 4 in row[2],
}


class IndexTest(OperationsTest):
    def setUp(self) -> None:
        super().setUp()
        self.nodes = Nodes(self.box, "cluster", 3).start()
        self.connect()
        self.session.execute(f"CREATE KEYSPACE k {replication(3)}")
        for table, mode in MODES.items():
            self.session.execute(
                f"CREATE TABLE k.{table} (p int, c int, common int, rare int, tags set<int>, PRIMARY KEY (p, c)) "
                f"WITH transactional_mode = '{mode}'"
            )
            for column in INDEXED:
                self.session.execute(f"CREATE INDEX ON k.{table} ({column})")

    def connect(self) -> None:
        profile = ExecutionProfile(consistency_level=ConsistencyLevel.QUORUM, request_timeout=TIMEOUT_S)
        driver = Cluster(
            [(HOST, self.nodes.client_port(1))],
            protocol_version=5,
            execution_profiles={EXEC_PROFILE_DEFAULT: profile},
            connect_timeout=TIMEOUT_S,
            control_connection_timeout=TIMEOUT_S,
            schema_metadata_enabled=False,
        )
        self.addCleanup(driver.shutdown)
        self.session = driver.connect(wait_for_all_pools=True)

    def write(self, text: str, rows: list[Any]) -> None:
        for table in MODES:
            execute_concurrent_with_args(self.session, self.session.prepare(text.format(table)), rows)

    def keys(self, text: str, page_size: int = 5000) -> list[tuple[int, int]]:
        return sorted(map(tuple, self.session.execute(SimpleStatement(text, fetch_size=page_size))))

    def reads(self) -> int:
        hosts = self.session.cluster.metadata.all_hosts()
        tables = (self.session.execute("SELECT * FROM accord.table_reads", host=host) for host in hosts)
        return sum(row.reads for rows in tables for row in rows if row.keyspace_name == "k")

    def test_the_rarest_condition_finds_the_partitions_in_any_order(self) -> None:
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

    def restart(self) -> None:
        """Moves the rows and their index keys to the files."""
        self.nodes.shut_down(*self.nodes.ids)
        self.nodes.start()
        self.connect()

    def check(self, model: dict[tuple[int, int], list[Any]], conditions: list[str], page_size: int) -> None:
        expected = sorted(key for key, row in model.items() if all(CONDITIONS[text](row) for text in conditions))
        where = " AND ".join(conditions)
        for text in (f"k.t WHERE {where}", f"k.q WHERE {where}", f"k.t WHERE {where} USING SNAPSHOT"):
            self.assertEqual(self.keys(f"SELECT p, c FROM {text}", page_size), expected, text)
        backwards = self.session.execute(f"SELECT p, c FROM k.t WHERE p = 1 AND {where} ORDER BY c DESC")
        self.assertEqual(list(map(tuple, backwards)), [key for key in reversed(expected) if key[0] == 1], where)
