"""Tests tables with transactional_mode = 'off' on three processes.

Usage: test_quorum_tables.py BINARY [unittest arguments]
"""

import os
import signal
import subprocess
import sys
import unittest
from pathlib import Path
from typing import Any

from cassandra import ConsistencyLevel, InvalidRequest, Unavailable, WriteTimeout
from cassandra.cluster import EXEC_PROFILE_DEFAULT, Cluster, ExecutionProfile, Session
from cassandra.policies import FallthroughRetryPolicy, WhiteListRoundRobinPolicy
from cassandra.query import BatchStatement, SimpleStatement, tuple_factory
from nodes import HOSTS, TIMEOUT_S, three_nodes, wait_until

NODES = (1, 2, 3)
SCHEMA = """
CREATE KEYSPACE q WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3};
CREATE TABLE q.t (p int, c int, v text, PRIMARY KEY (p, c)) WITH transactional_mode = 'off';
"""
# A stalled test machine must not cause a timeout.
PATIENT = '[quorum]\ntimeout = "30s"\n'
NO_HINTS = PATIENT + 'hint_window = "0s"\n'

Rows = list[tuple[Any, ...]]


def put(p: int, c: int, v: str, using: str = "") -> str:
    return f"INSERT INTO q.t (p, c, v) VALUES ({p}, {c}, '{v}') {using}"


def get(p: int, rest: str = "") -> str:
    return f"SELECT c, v FROM q.t WHERE p = {p} {rest}"


class ThreeNodes(unittest.TestCase):
    binary = ""
    # Of the nodes, if they differ.
    data_centres: tuple[str, ...] = ()

    def begin(self, settings: str = PATIENT) -> None:
        self.nodes = self.enterContext(three_nodes(self.binary, settings=settings, data_centres=self.data_centres))
        self.sessions: dict[int, Session] = {}
        self.addCleanup(self.check_logs)
        for node in NODES:
            self.addCleanup(self.disconnect, node)
        self.nodes.cql(SCHEMA)

    def check_logs(self) -> None:
        for node in NODES:
            self.assertNotRegex(self.nodes.log(node), "ERROR|panicked")

    def data(self, node: int) -> Path:
        return self.nodes.dir / f"data/three-node/node-{node}"

    def session(self, node: int) -> Session:
        """A session whose requests are all coordinated by `node`, without retries."""
        if node not in self.sessions:
            profile = ExecutionProfile(
                load_balancing_policy=WhiteListRoundRobinPolicy([HOSTS[node - 1]]),
                retry_policy=FallthroughRetryPolicy(),
                request_timeout=TIMEOUT_S,
                row_factory=tuple_factory,
            )
            self.sessions[node] = Cluster(
                [HOSTS[node - 1]],
                port=self.nodes.port,
                protocol_version=5,
                execution_profiles={EXEC_PROFILE_DEFAULT: profile},
                schema_metadata_enabled=False,
                max_schema_agreement_wait=0,
                connect_timeout=TIMEOUT_S,
                control_connection_timeout=TIMEOUT_S,
            ).connect()
        return self.sessions[node]

    def disconnect(self, node: int) -> None:
        if session := self.sessions.pop(node, None):
            session.cluster.shutdown()

    def cql(self, node: int, level: str, text: str, page_size: int = 5000) -> Rows:
        statement = SimpleStatement(text, consistency_level=ConsistencyLevel.name_to_value[level], fetch_size=page_size)
        return list(self.session(node).execute(statement))

    def metric(self, node: int, name: str) -> int:
        values = [
            int(value) for (value,) in self.cql(node, "ONE", f"SELECT value FROM accord.metrics WHERE name = '{name}'")
        ]
        self.assertTrue(values, f"there is no metric {name}")
        return sum(values)

    def wait_for_links(self) -> None:
        running = self.nodes.running
        wait_until(
            "each node is linked to just the running ones",
            lambda: all(self.metric(node, "accordd_link_connected") == len(running) - 1 for node in running),
        )

    def stop(self, *nodes: int, how: signal.Signals = signal.SIGKILL) -> None:
        for node in nodes:
            self.disconnect(node)
        self.assertEqual(self.nodes.stop(how, *nodes), [0 if how == signal.SIGTERM else -how] * len(nodes))
        # A request that is sent before the link closes would wait for the whole timeout.
        self.wait_for_links()

    def repair(self, node: int, *scopes: str) -> subprocess.CompletedProcess[str]:
        return self.nodes.box.attempt("repair", "--contact", self.nodes.contact(node), *scopes)

    def assert_unavailable(self, level: str, text: str, required: int, alive: int) -> None:
        with self.assertRaises(Unavailable, msg=f"{level}: {text}") as raised:
            self.cql(1, level, text)
        error = raised.exception
        found = ConsistencyLevel.value_to_name[error.consistency], error.required_replicas, error.alive_replicas
        self.assertEqual(found, (level, required, alive))


class Statements(ThreeNodes):
    def test_each_level_needs_its_number_of_replicas(self) -> None:
        self.begin()
        levels = {
            "ONE": 1,
            "LOCAL_ONE": 1,
            "TWO": 2,
            "QUORUM": 2,
            "LOCAL_QUORUM": 2,
            "EACH_QUORUM": 2,
            "THREE": 3,
            "ALL": 3,
        }
        with self.assertRaises(InvalidRequest):
            self.cql(1, "ANY", get(0))
        for alive in (3, 2, 1):
            self.cql(1, "ANY", put(alive, -1, "ANY"))
            expected = [(-1, "ANY")]
            for c, (level, required) in enumerate(levels.items()):
                if required <= alive:
                    self.cql(1, level, put(alive, c, level))
                    expected.append((c, level))
                    self.assertEqual(self.cql(1, level, get(alive)), expected)
                    self.assertIn((alive, c), self.cql(1, level, "SELECT p, c FROM q.t"))
                else:
                    batch = f"BEGIN BATCH {put(alive, c, level)} {put(100, c, level)} APPLY BATCH"
                    for text in (put(alive, c, level), batch, get(alive), "SELECT p FROM q.t"):
                        self.assert_unavailable(level, text, required, alive)
            self.assertEqual(self.cql(1, "ONE", get(alive)), expected, "an unavailable write has no effect")
            if alive > 1:
                self.stop(alive)

    def test_a_silent_replica_times_out_only_the_levels_that_need_it(self) -> None:
        self.begin('[quorum]\ntimeout = "3s"\n')
        self.nodes.running[3].send_signal(signal.SIGSTOP)
        with self.assertRaises(WriteTimeout) as raised:
            self.cql(1, "ALL", put(0, 0, "a"))
        self.assertEqual(raised.exception.required_responses, 3)
        self.assertLess(raised.exception.received_responses, 3)
        # The partitions prefer different replicas.
        for p in range(1, 9):
            self.cql(1, "QUORUM", put(p, 0, "a"))
            self.assertEqual(self.cql(2, "QUORUM", get(p)), [(0, "a")])

    def test_the_newest_timestamp_wins(self) -> None:
        self.begin()
        steps = [
            (put(0, 0, "b", "USING TIMESTAMP 20"), "b"),
            (put(0, 0, "z", "USING TIMESTAMP 19"), "b"),
            (put(0, 0, "a", "USING TIMESTAMP 20"), "b"),
            (put(0, 0, "c", "USING TIMESTAMP 20"), "c"),
            ("DELETE FROM q.t USING TIMESTAMP 19 WHERE p = 0", "c"),
            ("DELETE FROM q.t USING TIMESTAMP 20 WHERE p = 0 AND c = 0", None),
            (put(0, 0, "d", "USING TIMESTAMP 20"), None),
            (put(0, 0, "e", "USING TIMESTAMP 21"), "e"),
            ("DELETE FROM q.t WHERE p = 0 AND c < 5", None),
            (put(0, 0, "f", "USING TIMESTAMP 22"), None),
            (put(0, 0, "g"), "g"),
            (put(0, 0, "h", f"USING TIMESTAMP {2**62}"), "h"),
            ("DELETE FROM q.t WHERE p = 0", "h"),
        ]
        for step, (text, value) in enumerate(steps):
            self.cql(1 + step % 3, "QUORUM", text)
            self.assertEqual(self.cql(1 + (step + 1) % 3, "QUORUM", get(0)), [(0, value)] if value else [], text)

        # The timestamp that the driver attaches orders statements and batches.
        self.session(1).cluster.timestamp_generator = lambda: 77
        self.cql(1, "ALL", put(1, 0, "a"))
        self.session(1).execute(BatchStatement(consistency_level=ConsistencyLevel.ALL).add(put(1, 1, "b")))
        self.assertEqual(self.cql(2, "ONE", "SELECT writetime(v) FROM q.t WHERE p = 1"), [(77,), (77,)])

    def test_a_table_takes_transactions_once_it_has_changed_its_mode(self) -> None:
        self.begin()
        self.cql(1, "ONE", "CREATE TABLE q.accord (p int PRIMARY KEY)")
        alter = "ALTER TABLE q.t WITH transactional_mode = 'full'"
        conditional = put(0, 0, "b", "IF NOT EXISTS")
        for text, message in [
            (f"BEGIN TRANSACTION {put(0, 0, 'a')}; COMMIT TRANSACTION", alter),
            (f"BEGIN BATCH {put(0, 0, 'a')} INSERT INTO q.accord (p) VALUES (0) APPLY BATCH", "cannot share a batch"),
            ("ALTER TABLE q.accord WITH transactional_mode = 'off'", "cannot become a quorum table"),
        ]:
            with self.assertRaisesRegex(InvalidRequest, message):
                self.cql(1, "QUORUM", text)
        for text in (put(0, 0, "a"), "DELETE FROM q.t WHERE p = 0"):
            self.cql(1, "ALL", text)
        self.cql(2, "ONE", alter)
        wait_until("the change has ended", lambda: not self.cql(1, "ONE", "SELECT * FROM accord.mode_changes"))
        self.assertTrue(self.cql(1, "ONE", conditional)[0][0])
        self.assertEqual(self.cql(1, "ONE", get(0)), [(0, "b")])


class Durability(ThreeNodes):
    def test_rows_and_tombstones_outlive_their_journal_segments(self) -> None:
        small = (
            '[client_port]\nenvelope_max = "1MiB"\n[journal]\nsegment_size = "13MiB"\n[limits]\ntxn_max = "512KiB"\n'
        )
        self.begin(NO_HINTS + 'memory_max = "4MiB"\n' + small)
        self.cql(1, "ALL", put(0, 0, "kept"))
        self.cql(1, "ALL", "DELETE FROM q.t USING TIMESTAMP 10 WHERE p = 1")
        first = [min((self.data(node) / "quorum/journal").glob("segment-*")) for node in NODES]
        values = {p: os.urandom(100_000).hex() for p in range(2, 90)}
        for p, value in values.items():
            self.cql(1, "ALL", put(p, 0, value))
        wait_until("the first segments are deleted", lambda: not any(file.exists() for file in first))
        expected = {0: "kept"} | values
        for how in (signal.SIGKILL, signal.SIGTERM):
            self.cql(1, "ALL", put(100 + how, 0, how.name))
            expected[100 + how] = how.name
            self.stop(*NODES, how=how)
            self.nodes.start(*NODES)
            self.cql(1, "ALL", put(1, 0, "deleted", "USING TIMESTAMP 9"))
            for node in NODES:
                self.assertTrue(dict(self.cql(node, "ONE", "SELECT p, v FROM q.t")) == expected, f"node {node}")


if __name__ == "__main__":
    ThreeNodes.binary = os.path.abspath(sys.argv.pop(1))
    unittest.main()
