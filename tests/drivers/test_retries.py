"""Tests what the Python driver's default retry policy does with the errors of three processes.

Usage: test_retries.py BINARY [unittest arguments]
"""

import os
import signal
import sys
import time
import unittest
from collections.abc import Callable
from typing import Any
from unittest.mock import patch

from cassandra import WriteTimeout
from cassandra.cluster import EXEC_PROFILE_DEFAULT, Cluster, ExecutionProfile, NoHostAvailable, Session
from cassandra.policies import RetryPolicy, WhiteListRoundRobinPolicy
from cassandra.protocol import IsBootstrappingErrorMessage
from nodes import HOSTS, TIMEOUT_S, three_nodes

from accordd import execute_once

SCHEMA = """
CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3};
CREATE TABLE k.t (p int PRIMARY KEY, v int);
INSERT INTO k.t (p, v) VALUES (1, 7);
"""
# A read of one partition gets Unavailable instead of a timeout.
READ = "SELECT v FROM k.t WHERE p IN (1, 2)"
WRITE = "UPDATE k.t SET v = 8 WHERE p = 1"


class ObservedPolicy(RetryPolicy):  # type: ignore[misc]
    """The default policy. It records its decisions about timeouts, and then calls `on_timeout`."""

    def __init__(self, on_timeout: Callable[[], None]) -> None:
        self.on_timeout = on_timeout
        self.decisions: list[int] = []

    def on_read_timeout(self, *args: Any, **kwargs: Any) -> Any:
        return self.record(super().on_read_timeout(*args, **kwargs))

    def on_write_timeout(self, *args: Any, **kwargs: Any) -> Any:
        return self.record(super().on_write_timeout(*args, **kwargs))

    def record(self, decision: Any) -> Any:
        self.decisions.append(decision[0])
        self.on_timeout()
        return decision


class Retries(unittest.TestCase):
    binary = ""

    def begin(self, settings: str = "") -> Session:
        """Returns a session that uses only node 1, whose peers are paused until its first timeout."""
        self.nodes = self.enterContext(three_nodes(self.binary, settings=settings))
        self.nodes.cql(SCHEMA)
        self.policy = ObservedPolicy(self.resume_peers)
        profile = ExecutionProfile(
            load_balancing_policy=WhiteListRoundRobinPolicy(HOSTS[:1]),
            retry_policy=self.policy,
            request_timeout=TIMEOUT_S,
        )
        cluster = Cluster(
            HOSTS[:1],
            port=self.nodes.port,
            protocol_version=5,
            execution_profiles={EXEC_PROFILE_DEFAULT: profile},
            connect_timeout=TIMEOUT_S,
            control_connection_timeout=TIMEOUT_S,
        )
        self.addCleanup(cluster.shutdown)
        session = cluster.connect()
        self.signal_peers(signal.SIGSTOP)
        return session

    def resume_peers(self) -> None:
        self.signal_peers(signal.SIGCONT)
        # Node 1 refuses requests until it hears from them.
        self.nodes.wait_ready(1)

    def signal_peers(self, number: int) -> None:
        for node in (2, 3):
            self.nodes.running[node].send_signal(number)

    def test_a_read_that_times_out_is_repeated(self) -> None:
        session = self.begin('[timeouts]\nclient_deadline = "3s"\n')
        self.assertEqual(session.execute(READ).one().v, 7)
        self.assertEqual(self.policy.decisions, [RetryPolicy.RETRY])

    def test_a_write_that_times_out_is_not_repeated(self) -> None:
        session = self.begin('[timeouts]\nclient_deadline = "3s"\n')
        with self.assertRaises(WriteTimeout):
            session.execute(WRITE)
        self.assertEqual(self.policy.decisions, [RetryPolicy.RETHROW])

    def test_execute_once_repeats_a_write_that_times_out(self) -> None:
        session = self.begin('[timeouts]\nclient_deadline = "3s"\n')

        def resume(failures: int) -> bool:
            self.resume_peers()
            return True

        with patch("accordd.retries.Deadline.back_off", side_effect=resume) as pause:
            self.assertTrue(execute_once(session, "UPDATE k.t SET v += 1 WHERE p = 1 IF v = 7").was_applied)
        pause.assert_called()
        self.assertEqual(session.execute(READ).one().v, 8)

    def test_a_stopping_node_sends_the_driver_to_the_next_node(self) -> None:
        session = self.begin()
        # This write keeps the connection open. The answer to the next request shows that the node has it.
        session.execute_async(WRITE)
        session.execute("SELECT key FROM system.local")
        self.nodes.running[1].terminate()
        deadline = time.monotonic() + TIMEOUT_S
        with self.assertRaises(NoHostAvailable) as raised:
            while time.monotonic() < deadline:
                session.execute("SELECT * FROM accord.nodes")
        self.assertEqual([type(error) for error in raised.exception.errors.values()], [IsBootstrappingErrorMessage])
        # No node has started the write, so its outcome is known.
        with patch("accordd.retries.RESEND_S", 0):
            self.assertRaises(NoHostAvailable, execute_once, session, WRITE)


if __name__ == "__main__":
    Retries.binary = os.path.abspath(sys.argv.pop(1))
    unittest.main()
