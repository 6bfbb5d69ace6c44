"""`accordd check` finds the deleted rows that a rejoin under 0.4.0 has brought back, and a rebuild removes them."""

import shutil
import unittest
from contextlib import ExitStack

from ..operations.support import Nodes, Sandbox, replication, wait_until
from .release import NEW, OLD, RELEASED_VERSION, only_if

# The partition must exceed the two pages of 8 MiB that a returning node hashes before it receives the deletion.
ROWS = 110
ROW_BYTES = 200_000
GRACE_S = 40


@only_if(RELEASED_VERSION == 4)
class ReturnedRows(unittest.TestCase):
    def damage_node_3(self, box: Sandbox, nodes: Nodes) -> None:
        for node in nodes.ids:
            nodes.serve(node, program=OLD)
        wait_until("all nodes are ready", lambda: box.attempt("status", nodes.config).returncode == 0)
        nodes.cql(
            f"CREATE KEYSPACE k {replication(3)}; CREATE TABLE k.t (p int, c int, v text, PRIMARY KEY (p, c)) "
            f"WITH keep_deletions = true AND gc_grace_seconds = {GRACE_S}"
        )
        inserts = (f"INSERT INTO k.t (p, c, v) VALUES (0, {row}, '{'v' * ROW_BYTES}');\n" for row in range(ROWS))
        box.run("cql", *nodes.contacts([3]), "--timeout=60", stdin="".join(inserts))
        nodes.fence(3)
        nodes.cql("DELETE FROM k.t WHERE p = 0")
        wait_until("the deletion is swept", lambda: max(nodes.per_node("accordd_row_stored_bytes")) < ROW_BYTES)
        nodes.serve(3, program=OLD)
        wait_until("node 3 is back", lambda: "node 3 is normal" in nodes.log(3))
        wait_until("deleted rows return", lambda: self.count_on_node_3(box, nodes))

    def count_on_node_3(self, box: Sandbox, nodes: Nodes) -> int:
        # A scan does not use the row cache.
        return len(box.run("cql", *nodes.contacts([3]), "--format=csv", "-e", "SELECT c FROM k.t").split()) - 1

    def test_they_are_named_after_the_upgrade_and_a_rebuild_removes_them(self) -> None:
        box = Sandbox(self.enterContext(ExitStack()), NEW)
        settings = '[rows]\ncheckpoint_period = "500ms"'
        nodes = Nodes(box, "cluster", 3, settings, deadline="4s", cluster_keys='fence_after = "3s"')
        self.damage_node_3(box, nodes)
        returned = self.count_on_node_3(box, nodes)

        nodes.shut_down(1)
        nodes.serve(1)
        wait_until("node 1 is ready", lambda: nodes.metric(1, "accordd_ready"))
        early = box.attempt("check", nodes.config, "--wait=0s")
        self.assertEqual(early.returncode, 3)
        self.assertRegex(early.stdout, r"(?s)needs cluster version 5.*older than 0.5.0")

        nodes.shut_down(2, 3)
        nodes.start()
        found = box.attempt("check", nodes.config)
        self.assertEqual(found.returncode, 1, found.stdout)
        self.assertRegex(found.stdout, rf"(?s)^k.t \(p = 0\): {returned} extra rows on node 3.*Rebuild node 3")

        nodes.shut_down(3)
        shutil.rmtree(box.dir / "cluster/data/node-3")
        box.run("rebuild", f"--config={nodes.config_file(3)}", "--node=3")
        nodes.start()
        self.assertIn("no difference", box.run("check", nodes.config))
        self.assertEqual(self.count_on_node_3(box, nodes), 0)
