"""Tests conditions, logged batches and local consistency levels of tables with transactional_mode = 'off'.

Usage: test_quorum_conditions.py BINARY [unittest arguments]
"""

import os
import signal
import sys
import unittest
from concurrent.futures import ThreadPoolExecutor

from cassandra import ConsistencyLevel, InvalidRequest, Unavailable, WriteTimeout, WriteType
from cassandra.query import BatchStatement, BatchType, SimpleStatement
from nodes import wait_until
from test_quorum_tables import NODES, ThreeNodes, get, put

COUNTER = "CREATE TABLE q.n (p int PRIMARY KEY, n int CHECK n >= 0) WITH transactional_mode = 'off'"


def batch(*statements: str, kind: str = "") -> str:
    return f"BEGIN {kind} BATCH {'; '.join(statements)} APPLY BATCH"


class Conditions(ThreeNodes):
    def test_conditions_and_serial_reads_need_a_majority(self) -> None:
        self.begin()
        self.assertEqual(self.cql(1, "ONE", put(0, 0, "a", "IF NOT EXISTS")), [(True,)])
        self.assertEqual(self.cql(2, "ANY", put(0, 0, "b", "IF NOT EXISTS")), [(False, 0, 0, "a")])
        self.assertEqual(self.cql(3, "ALL", "UPDATE q.t SET v = 'c' WHERE p = 0 AND c = 0 IF v = 'b'"), [(False, "a")])
        swap = batch("DELETE FROM q.t WHERE p = 0 AND c = 0 IF v = 'a'", put(0, 1, "c"))
        self.assertEqual(self.cql(3, "LOCAL_QUORUM", swap), [(True,)])
        self.assertEqual(self.cql(1, "LOCAL_SERIAL", get(0)), [(1, "c")])

        # A condition sees a plain write, and its own write does not take the driver's timestamp.
        self.cql(1, "QUORUM", put(1, 0, "plain"))
        self.session(2).cluster.timestamp_generator = lambda: 77
        self.assertEqual(self.cql(2, "ONE", "UPDATE q.t SET v = 'd' WHERE p = 1 AND c = 0 IF EXISTS"), [(True,)])
        for text in ("SELECT v FROM q.t WHERE p IN (0, 1)", "SELECT v FROM q.t"):
            self.assertEqual(sorted(self.cql(3, "SERIAL", text)), [("c",), ("d",)])
        for level, text in [
            ("SERIAL", put(2, 0, "a")),
            ("SERIAL", put(2, 0, "a", "IF NOT EXISTS")),
            ("ONE", put(2, 0, "a", "IF NOT EXISTS USING TIMESTAMP 5")),
            ("ONE", batch(put(2, 0, "a", "IF NOT EXISTS"), put(3, 0, "a"))),
        ]:
            with self.assertRaises(InvalidRequest, msg=text):
                self.cql(1, level, text)

        self.cql(1, "ONE", "TRUNCATE q.t")
        self.stop(3)
        self.assert_unavailable("ALL", put(0, 1, "e", "IF NOT EXISTS"), 3, 2)
        self.assertEqual(self.cql(1, "QUORUM", put(0, 1, "f", "IF NOT EXISTS")), [(True,)])
        self.stop(2)
        self.assert_unavailable("SERIAL", get(0), 2, 1)
        with self.assertRaises(Unavailable):
            self.cql(1, "ONE", put(0, 2, "g", "IF NOT EXISTS"))
        self.assertEqual(self.cql(1, "ONE", get(0)), [(1, "f")])

    def test_competing_clients_apply_each_value_once(self) -> None:
        self.begin()
        self.nodes.cql(COUNTER)
        self.cql(1, "ALL", "INSERT INTO q.n (p, n) VALUES (0, 0)")
        for node in NODES:
            self.session(node)

        def take_numbers(node: int) -> list[int]:
            taken: list[int] = []
            while len(taken) < 10:
                [(seen,)] = self.cql(node, "SERIAL", "SELECT n FROM q.n WHERE p = 0")
                if self.cql(node, "ONE", f"UPDATE q.n SET n = n + 1 WHERE p = 0 IF n = {seen}") == [(True,)]:
                    taken.append(seen)
            return taken

        with ThreadPoolExecutor(6) as pool:
            taken = [number for numbers in pool.map(take_numbers, NODES * 2) for number in numbers]
        self.assertEqual(sorted(taken), list(range(60)))
        self.assertEqual(sum(self.metric(node, "accordd_quorum_conditional_writes_total") for node in NODES), 60)
        with self.assertRaisesRegex(InvalidRequest, "CHECK"):
            self.cql(1, "ONE", "UPDATE q.n SET n = n - 61 WHERE p = 0 IF EXISTS")
        self.assertEqual(self.cql(1, "ONE", "UPDATE q.n SET n = n + null WHERE p = 0 IF EXISTS"), [(True,)])
        self.assertEqual(self.cql(2, "QUORUM", "SELECT n FROM q.n"), [(60,)])

    def test_a_timeout_has_the_write_type_of_its_statement(self) -> None:
        self.begin('[quorum]\ntimeout = "3s"\n')
        self.cql(1, "ALL", put(9, 0, "a"))
        self.nodes.running[3].send_signal(signal.SIGSTOP)
        expected = {
            put(0, 0, "a"): WriteType.SIMPLE,
            batch(put(1, 0, "a"), put(2, 0, "a")): WriteType.BATCH,
            batch(put(3, 0, "a"), put(4, 0, "a"), kind="UNLOGGED"): WriteType.UNLOGGED_BATCH,
        }
        self.assert_timeouts(ConsistencyLevel.ALL, expected)

    def test_a_timeout_without_a_majority_leaves_the_outcome_open(self) -> None:
        self.begin('[quorum]\ntimeout = "1s"\n')
        self.session(1)
        for node in (2, 3):
            self.nodes.running[node].send_signal(signal.SIGSTOP)
        expected = {
            put(0, 0, "a", "IF NOT EXISTS"): WriteType.CAS,
            batch(put(1, 0, "a"), put(2, 0, "a")): WriteType.BATCH_LOG,
        }
        self.assert_timeouts(ConsistencyLevel.ONE, expected)

    def assert_timeouts(self, level: int, write_types: dict[str, int]) -> None:
        # All are sent at once, before node 1 closes its links to the silent nodes.
        futures = [self.session(1).execute_async(SimpleStatement(it, consistency_level=level)) for it in write_types]
        for future, (text, write_type) in zip(futures, write_types.items(), strict=True):
            with self.assertRaises(WriteTimeout, msg=text) as raised:
                future.result()
            self.assertEqual(raised.exception.write_type, write_type, text)


class Batches(ThreeNodes):
    def test_a_logged_batch_outlives_its_coordinator_and_a_restart_of_its_holders(self) -> None:
        self.begin('[quorum]\ntimeout = "2s"\nhint_window = "0s"\n')
        self.nodes.cql(
            "CREATE KEYSPACE one WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1};"
            "CREATE TABLE one.t (p int PRIMARY KEY, l list<int>) WITH transactional_mode = 'off';"
        )
        for kind, logged in ((BatchType.UNLOGGED, 0), (BatchType.LOGGED, 1)):
            self.session(1).execute(BatchStatement(kind).add(put(0, 0, "a")).add(put(1, 0, "a")))
            self.cql(1, "ONE", batch(put(0, 0, "a"), put(0, 1, "a")))
            self.assertEqual(self.metric(1, "accordd_batches_logged_total"), logged)
        self.wait_for_empty_logs()

        # The nodes 2 and 3 have the last two thirds of the ring.
        for p in range(20):
            self.cql(1, "ONE", f"INSERT INTO one.t (p) VALUES ({p})")
        keys = [p for (p,) in self.cql(1, "ONE", f"SELECT p FROM one.t WHERE token(p) > {-(2**63) // 3}")]
        self.nodes.running[3].send_signal(signal.SIGSTOP)
        with self.assertRaises(WriteTimeout) as raised:
            self.cql(1, "ONE", batch(*(f"UPDATE one.t SET l = l + [7] WHERE p = {p}" for p in keys)))
        self.assertEqual(raised.exception.write_type, WriteType.BATCH)
        self.stop(1, 2, 3)
        self.nodes.serve(2)
        self.nodes.serve(3)
        wait_until("two nodes are up", lambda: self.nodes.count_up_and_down() == (2, 1))
        wait_until("node 2 has replayed the batch", lambda: self.metric(2, "accordd_batches_replayed_total"))
        for p in keys:
            self.assertEqual(self.cql(2, "ONE", f"SELECT l FROM one.t WHERE p = {p}"), [([7],)])
        self.wait_for_empty_logs()

    def wait_for_empty_logs(self) -> None:
        wait_until(
            "the batch logs are empty",
            lambda: not any(self.metric(node, "accordd_batch_log_entries") for node in self.nodes.running),
        )


class DataCentres(ThreeNodes):
    data_centres = ("east", "west", "west")

    def test_local_levels_are_served_while_the_other_data_centre_is_down(self) -> None:
        self.begin()
        self.nodes.cql(
            "CREATE KEYSPACE dc WITH replication = {'class': 'NetworkTopologyStrategy', 'east': 1, 'west': 2};"
            "CREATE TABLE dc.t (p int PRIMARY KEY) WITH transactional_mode = 'off';"
        )
        inserts = [f"INSERT INTO dc.t (p) VALUES ({p})" for p in range(3)]
        statements = (inserts[0], batch(*inserts), "SELECT p FROM dc.t WHERE p = 0", "SELECT p FROM dc.t")
        for text in statements:
            self.cql(1, "EACH_QUORUM", text)
        self.stop(3)
        for text in statements:
            self.cql(1, "QUORUM", text)
            self.assert_unavailable("EACH_QUORUM", text, 2, 1)
        self.stop(2)
        for text in statements:
            self.cql(1, "LOCAL_QUORUM", text)
            self.assert_unavailable("QUORUM", text, 2, 1)
        self.assertEqual(self.cql(1, "LOCAL_ONE", "SELECT count(*) FROM dc.t"), [(3,)])
        # SimpleStrategy has no replicas per data centre.
        self.assert_unavailable("LOCAL_QUORUM", get(0), 2, 1)


if __name__ == "__main__":
    ThreeNodes.binary = os.path.abspath(sys.argv.pop(1))
    unittest.main()
