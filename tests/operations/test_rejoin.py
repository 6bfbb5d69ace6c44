"""The return of a fenced node, and the cancellation of a change of the members."""

import json
import random
import re
import time

from .support import Nodes, OperationsTest, replication, wait_until

ROWS = 200
ROW_BYTES = 20_000
# A page holds 1 MiB.
LARGE_BYTES = 1_300_000
# A returning node hashes two pages of 8 MiB before it receives a partition's deletions.
WIDE_ROWS = 100
WIDE_ROW_BYTES = 200_000
GRACE_S = 25
SCHEMA = f"""
    CREATE KEYSPACE k {replication(3)};
    CREATE TABLE k.t (p int, c int, tag int, s set<int>, v text, PRIMARY KEY (p, c)) WITH cdc = true;
    CREATE INDEX ON k.t (tag);
    CREATE TABLE k.large (p int PRIMARY KEY, v text, w text);
    CREATE TABLE k.emptied (p int PRIMARY KEY);
    CREATE TABLE k.q (p int PRIMARY KEY, v int) WITH transactional_mode = 'off';
    INSERT INTO k.emptied (p) VALUES (1);
    INSERT INTO k.q (p, v) VALUES (1, 1) IF NOT EXISTS;
"""
MISSED = """
    DELETE FROM k.t WHERE p = 0;
    DELETE FROM k.t WHERE p = 1 AND c = 1;
    DELETE FROM k.t WHERE p = 2 AND c > 7;
    DELETE tag FROM k.t WHERE p = 3 AND c = 0;
    UPDATE k.t SET s = s - {1} WHERE p = 4 AND c = 0;
    UPDATE k.t SET tag = 0 WHERE p = 5 AND c = 5;
    UPDATE k.t USING TTL 1 SET tag = 0 WHERE p = 6 AND c = 0;
    TRUNCATE k.emptied;
    UPDATE k.q SET v = 2 WHERE p = 1 IF v = 1;
"""
READS = """
    SELECT p, c, tag, s, writetime(v) FROM k.t;
    SELECT p, c FROM k.t WHERE tag = 0;
    SELECT * FROM k.large;
    SELECT * FROM k.emptied;
    SELECT * FROM k.q;
"""


class RejoinTest(OperationsTest):
    def run_script(self, nodes: Nodes, node: int, text: str) -> str:
        return self.box.run("cql", *nodes.contacts([node]), "--format=csv", "--timeout=60", stdin=text)

    def states(self, nodes: Nodes) -> list[str]:
        return [node["state"] for node in json.loads(self.box.run("node", nodes.config, "list", "--json"))["nodes"]]

    def test_a_fenced_node_receives_only_what_differs_although_both_sides_are_killed(self) -> None:
        keys = 'fence_after = "3s"\nstream_rate = "256KiB"'
        nodes = Nodes(self.box, "cluster", 3, '[rows]\ncheckpoint_period = "2s"', deadline="2s", cluster_keys=keys)
        nodes.start()
        rng = random.Random(1)
        inserts = (
            f"INSERT INTO k.t (p, c, tag, s, v) VALUES ({row // 10}, {row % 10}, {row % 10}, {{1, 2}}, "
            f"'{rng.randbytes(ROW_BYTES // 2).hex()}');\n"
            for row in range(ROWS)
        )
        self.run_script(nodes, 3, SCHEMA + "".join(inserts) + "INSERT INTO k.large (p, v) VALUES (1, 'old');")
        nodes.fence(3)
        stored = nodes.metric(1, "accordd_row_stored_bytes")
        self.run_script(nodes, 1, MISSED)
        purged = stored - 12 * ROW_BYTES
        wait_until("the deletions are purged", lambda: max(nodes.per_node("accordd_row_stored_bytes")) < purged)
        half = rng.randbytes(LARGE_BYTES // 4).hex()
        self.run_script(nodes, 1, "".join(f"UPDATE k.large SET {name} = '{half}' WHERE p = 1;\n" for name in "vw"))
        expected = self.run_script(nodes, 1, READS)

        nodes.serve(3)
        progress = r"node 3 was fenced, and has compared \d+ % of its rows and received 1 MiB, with about \d+ s left"
        wait_until("the large row arrives", lambda: nodes.metric(3, "accordd_streamed_bytes") > 1 << 20)
        marker = self.box.dir / "cluster/data/node-3/rows.marker"
        before_pruning = marker.read_bytes()
        wait_until("status shows it", lambda: re.search(progress, self.box.attempt("status", nodes.config).stdout))
        wait_until("a checkpoint has pruned the rows", lambda: marker.read_bytes() != before_pruning)
        nodes.kill(1, 3)
        # As if the kill had come between the files of that checkpoint and its marker.
        marker.write_bytes(before_pruning)
        nodes.serve(1)
        nodes.serve(3)
        received = []

        def is_back() -> bool:
            received.append(nodes.metric(3, "accordd_streamed_bytes"))
            return "node 3 is normal" in nodes.log(3)

        wait_until("node 3 is back", is_back)
        # The table is ten times this margin, and so are its changes. At this rate no poll would miss them.
        self.assertLess(max(received), LARGE_BYTES + ROWS * ROW_BYTES / 10)
        nodes.start()
        # A coordinator reads its own rows.
        self.assertEqual(self.run_script(nodes, 3, READS), expected)
        wait_until("node 3 has all changes", lambda: len(set(nodes.per_node("accordd_feed_stored_bytes"))) == 1)

    def test_deleted_rows_of_many_pages_do_not_return_when_their_deletion_ends(self) -> None:
        settings = '[rows]\ncheckpoint_period = "500ms"'
        nodes = Nodes(self.box, "cluster", 3, settings, deadline="2s", cluster_keys='fence_after = "3s"').start()
        nodes.cql(f"CREATE KEYSPACE k {replication(3)}")
        value = "v" * WIDE_ROW_BYTES
        for table, keeps in (("kept", "true"), ("stamped", "false")):
            nodes.cql(
                f"CREATE TABLE k.{table} (p int, c int, v text, PRIMARY KEY (p, c)) "
                f"WITH keep_deletions = {keeps} AND gc_grace_seconds = {GRACE_S}"
            )
            inserts = (f"INSERT INTO k.{table} (p, c, v) VALUES (0, {row}, '{value}');\n" for row in range(WIDE_ROWS))
            self.run_script(nodes, 3, "".join(inserts))
        nodes.fence(3)
        deletions = f"""
            DELETE FROM k.kept WHERE p = 0;
            DELETE FROM k.stamped USING TIMESTAMP {time.time_ns() // 1000} WHERE p = 0 AND c > 0;
            INSERT INTO k.kept (p, c, v) VALUES (1, 0, '{value}') USING TTL {GRACE_S + 1};
        """
        self.run_script(nodes, 1, deletions)

        def stores_at_most(rows: int) -> bool:
            return max(nodes.per_node("accordd_row_stored_bytes")) < (rows + 0.5) * WIDE_ROW_BYTES

        wait_until("the deletions are swept", lambda: stores_at_most(2))
        nodes.serve(3)
        wait_until("node 3 is back", lambda: "node 3 is normal" in nodes.log(3))
        nodes.start()
        wait_until("the deleted rows are purged, and the row that outlasts their deletions", lambda: stores_at_most(1))
        for node in nodes.ids:
            self.assertEqual(self.run_script(nodes, node, "SELECT c FROM k.kept WHERE p = 0;").split(), ["c"])
            self.assertEqual(self.run_script(nodes, node, "SELECT c FROM k.stamped WHERE p = 0;").split(), ["c", "0"])

    def test_a_removal_and_an_addition_are_cancelled(self) -> None:
        nodes = Nodes(self.box, "cluster", 3, deadline="1s").start()
        self.assert_fails(1, "node 2 is neither joining nor leaving", "node", nodes.config, "cancel", "2")
        # No move ends while node 3 is down.
        nodes.kill(3)
        removing = self.box.spawn("remove.log", "node", nodes.config, "remove", "2", "--yes")
        self.box.await_output(removing, "remove.log", "the change is committed")
        nodes.prepare_joiner(4)
        self.box.run("node", "--config=cluster/4.toml", "add", "4", "--no-wait")
        self.box.run("node", nodes.config, "cancel", "2", "4", "--yes", "--no-wait")
        self.box.await_output(removing, "remove.log", "the removal of node 2 was cancelled")
        self.assertEqual(removing.wait(), 1)
        nodes.start()
        wait_until("only node 4 has left", lambda: self.states(nodes) == ["normal"] * 3 + ["left"])
        self.assert_fails(1, "too late to keep node 4", "node", nodes.config, "cancel", "4")
