"""Tests how the replicas of a quorum table converge, on three processes.

Usage: test_quorum_convergence.py BINARY [unittest arguments]
"""

import os
import shutil
import signal
import sys
import unittest

from nodes import wait_until
from test_quorum_tables import NO_HINTS, Rows, ThreeNodes, get, put


class Convergence(ThreeNodes):
    def miss_writes(self) -> Rows:
        """Leaves node 3 down, without the last changes of partition 0. Returns the partition's rows."""
        for c in range(30):
            self.cql(1, "ALL", put(0, c, "old"))
        self.stop(3)
        self.cql(1, "QUORUM", "DELETE FROM q.t WHERE p = 0 AND c < 10")
        for c in range(10, 27):
            self.cql(1, "QUORUM", f"DELETE FROM q.t WHERE p = 0 AND c = {c}")
        self.cql(1, "QUORUM", put(0, 28, "new"))
        self.cql(1, "QUORUM", put(0, 30, "new"))
        return [(27, "old"), (28, "new"), (29, "old"), (30, "new")]

    def assert_node_3_has(self, text: str, rows: Rows) -> None:
        self.stop(1, 2)
        self.assertEqual(self.cql(3, "ONE", text), rows)

    def test_a_read_repairs_a_stale_replica(self) -> None:
        self.begin(NO_HINTS)
        rows = self.miss_writes()
        self.cql(1, "QUORUM", put(1, 0, "new"))
        self.nodes.start(3)
        self.assertEqual(self.metric(1, "accordd_hints_saved_total"), 0)
        # The rows that the stale replica still has must not shorten the result.
        self.assertEqual(self.cql(3, "QUORUM", get(0, "LIMIT 2")), rows[:2])
        scanned = sorted(self.cql(3, "ALL", "SELECT p, c, v FROM q.t", page_size=2))
        self.assertEqual(scanned, [*((0, *row) for row in rows), (1, 0, "new")])
        self.assertGreater(self.metric(3, "accordd_quorum_read_repairs_total"), 0)
        self.assert_node_3_has(get(0), rows)

    def test_scans_and_index_queries_read_ranges(self) -> None:
        self.begin(NO_HINTS)
        self.cql(1, "ALL", "CREATE INDEX ON q.t (v)")
        for partition in range(200):
            self.cql(1, "ALL", put(partition, 0, "even" if partition % 2 == 0 else "odd"))
        for level in ("ONE", "QUORUM", "ALL"):
            before = self.metric(1, "accordd_quorum_reads_total")
            self.assertEqual(self.cql(1, level, "SELECT count(*) FROM q.t"), [(200,)])
            odd = self.cql(1, level, "SELECT p FROM q.t WHERE v = 'odd'")
            self.assertEqual(sorted(odd), [(partition,) for partition in range(1, 200, 2)])
            self.assertEqual(self.metric(1, "accordd_quorum_reads_total"), before, level)
        self.assertGreaterEqual(self.metric(1, "accordd_quorum_range_reads_total"), 6)

    def test_hints_outlive_their_coordinator(self) -> None:
        self.begin()
        rows = self.miss_writes()
        self.stop(1, how=signal.SIGTERM)
        self.nodes.start(1, 3)
        wait_until("the hints arrive", lambda: self.metric(1, "accordd_hints_delivered_total") >= 20)
        wait_until("the hints are deleted", lambda: self.metric(1, "accordd_hint_bytes") == 0)
        self.assert_node_3_has(get(0), rows)

    def test_damaged_hints_are_set_aside(self) -> None:
        self.begin()
        rows = self.miss_writes()
        self.stop(1, how=signal.SIGTERM)
        for file in (self.data(1) / "hints").iterdir():
            if file.is_file():
                file.write_bytes(b"\xa5" * max(file.stat().st_size, 64))
        self.nodes.start(1, 3)
        wait_until("the node warns", lambda: "set aside" in self.nodes.log(1))
        self.assertTrue((self.data(1) / "hints.damaged").is_dir())

        self.stop(3)
        self.cql(1, "QUORUM", put(0, 31, "hinted"))
        self.nodes.start(3)
        wait_until("a new hint arrives", lambda: self.metric(1, "accordd_hints_delivered_total") > 0)
        self.assertEqual(self.repair(3).returncode, 0)
        self.assert_node_3_has(get(0), [*rows, (31, "hinted")])

    def test_a_stale_replica_is_repaired_and_an_emptied_one_refills_itself(self) -> None:
        # A refill begins after two timeouts.
        self.begin(NO_HINTS.replace("30s", "5s"))
        self.miss_writes()
        # Several pages of a comparison.
        for p in range(1, 60):
            self.cql(1, "QUORUM", put(p, 0, str(p) * 30_000))
        everything = self.cql(1, "QUORUM", "SELECT * FROM q.t")
        self.assertNotEqual(self.repair(1).returncode, 0, "a repair without node 3 is incomplete")
        self.stop(2, how=signal.SIGTERM)
        shutil.rmtree(self.data(2) / "quorum")
        self.nodes.start(2, 3)
        self.assertNotEqual(self.repair(3, "q.missing").returncode, 0)
        for scope in ("q.t", "q"):
            done = self.repair(3, scope)
            self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        self.stop(1, 3)
        self.assertTrue(self.cql(2, "ONE", "SELECT * FROM q.t") == everything)
        self.nodes.start(1, 3)
        self.stop(1, 2)
        self.assertTrue(self.cql(3, "ONE", "SELECT * FROM q.t") == everything)

    def test_a_scheduled_repair_needs_no_command(self) -> None:
        self.begin(NO_HINTS + 'repair_period = "1s"\n')
        rows = self.miss_writes()
        self.nodes.start(3)
        wait_until("node 3 is repaired", lambda: self.cql(3, "ONE", get(0)) == rows)
        self.assert_node_3_has(get(0), rows)


if __name__ == "__main__":
    ThreeNodes.binary = os.path.abspath(sys.argv.pop(1))
    unittest.main()
