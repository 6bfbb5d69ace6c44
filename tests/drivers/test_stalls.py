"""Tests the TTLs of the requests that a node gets while it is frozen, or while its journal hangs.

Usage: test_stalls.py BINARY [unittest arguments]. The binary needs the feature `mutants`.
"""

import os
import signal
import sys
import time
import unittest
from collections.abc import Callable
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from cassandra import ConsistencyLevel
from cassandra.cluster import EXEC_PROFILE_DEFAULT, Cluster, ExecutionProfile, Session
from cassandra.policies import RetryPolicy, WhiteListRoundRobinPolicy
from cassandra.protocol import IsBootstrappingErrorMessage
from nodes import HOSTS, TIMEOUT_S, three_nodes, wait_until

SCHEMA = """
CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3};
CREATE TABLE k.expiring (p int PRIMARY KEY, v int);
CREATE TABLE k.leases (p int PRIMARY KEY, v int);
CREATE TABLE k.quorum_leases (p int PRIMARY KEY, v int) WITH transactional_mode = 'off';
"""
# A node reserves clock values 2 s ahead, so a stall that outlasts this TTL leaves its reservation seconds behind.
STALL_TTL = 6
LEASE_TTL = 600
CLOCK_TOLERANCE_S = 0.5


class Insistent(RetryPolicy):  # type: ignore[misc]
    """Repeats what a node with a hung journal refuses, so that it arrives at the moment when the node serves again."""

    def on_request_error(self, query: object, consistency: int, error: object, retry_num: int) -> tuple[int, None]:
        return self.RETRY if isinstance(error, IsBootstrappingErrorMessage) else self.RETHROW, None


class Stalls(unittest.TestCase):
    binary = ""

    def connect(self, node: int) -> Session:
        hosts = [HOSTS[node - 1]]
        profile = ExecutionProfile(
            load_balancing_policy=WhiteListRoundRobinPolicy(hosts),
            consistency_level=ConsistencyLevel.QUORUM,
            retry_policy=Insistent(),
            request_timeout=TIMEOUT_S,
        )
        cluster = Cluster(
            hosts,
            port=self.nodes.port,
            protocol_version=5,
            execution_profiles={EXEC_PROFILE_DEFAULT: profile},
            connect_timeout=TIMEOUT_S,
            control_connection_timeout=TIMEOUT_S,
        )
        self.addCleanup(cluster.shutdown)
        session = cluster.connect("k")
        session.use_client_timestamp = False
        return session

    def assert_current(self, keys: range, stall: Callable[[], object], resume: Callable[[], object]) -> None:
        stalled, healthy = self.connect(1), self.connect(3)
        stalled.execute(f"INSERT INTO expiring (p, v) VALUES (0, 1) USING TTL {STALL_TTL}")
        stall()
        read = "SELECT v FROM expiring WHERE p = 0"
        wait_until("the value expires", lambda: not healthy.execute(read).one())

        sent_at = time.time()
        leases = [(table, key) for table in ("leases", "quorum_leases") for key in keys]
        take = f"INSERT INTO {{}} (p, v) VALUES ({{}}, 1) IF NOT EXISTS USING TTL {LEASE_TTL}"
        reads = [stalled.execute_async(text) for text in (read, "SELECT v FROM expiring")]
        writes = [stalled.execute_async(take.format(*lease)) for lease in leases]
        # The driver has one thread for all connections, so it has sent the requests by the end of this one.
        healthy.execute(read)
        resume()

        self.assertEqual([list(future.result()) for future in reads], [[], []])
        for (table, key), future in zip(leases, writes, strict=True):
            self.assertTrue(future.result().was_applied)
            self.assertFalse(healthy.execute(take.format(table, key)).was_applied)
            written, left = stalled.execute(f"SELECT writetime(v), ttl(v) FROM {table} WHERE p = {key}").one()
            self.assertGreater(written / 1e6, sent_at - CLOCK_TOLERANCE_S, table)
            # TTLs count whole seconds.
            self.assertGreater(time.time() + left + 1, sent_at + LEASE_TTL - CLOCK_TOLERANCE_S, table)

    def test_no_ttl_starts_or_is_judged_before_its_request_was_sent(self) -> None:
        stalls = Path(self.enterContext(TemporaryDirectory()))
        self.nodes = self.enterContext(three_nodes(self.binary))
        self.nodes.shut_down(1)
        process = self.nodes.serve(1, env={"ACCORDD_STALLS_IN": str(stalls)})
        self.nodes.wait_healthy()
        self.nodes.cql(SCHEMA)
        with self.subTest("hung journal"):
            self.assert_current(range(4), (stalls / "journal").touch, (stalls / "journal").unlink)
        with self.subTest("frozen process"):
            freeze, thaw = (partial(process.send_signal, number) for number in (signal.SIGSTOP, signal.SIGCONT))
            self.assert_current(range(4, 8), freeze, thaw)


if __name__ == "__main__":
    Stalls.binary = os.path.abspath(sys.argv.pop(1))
    unittest.main()
