"""Nodes with so many workers that they share the routing of their peers' requests. ACCORDD_BINARY names the program."""

import os
import unittest
from contextlib import ExitStack

from tests.launcher import Cluster, Sandbox

WORKERS = {1: 8, 2: 9, 3: 2}
# After this many bytes, a node reads on only when its workers have caught up.
WINDOW_BYTES = 2 << 20


class UnequalNodes(Cluster):
    def config_file(self, node):
        return f"node-{node}.toml"


class ManyWorkersTest(unittest.TestCase):
    def test_payments_match_the_ledger_beyond_the_window_of_a_connection(self):
        box = Sandbox(self.enterContext(ExitStack()), os.environ["ACCORDD_BINARY"])
        nodes = UnequalNodes(box)
        nodes.create(WORKERS)
        for node, workers in WORKERS.items():
            (box.dir / nodes.config_file(node)).write_text(nodes.config_text(WORKERS, f"[node]\nworkers = {workers}"))
        nodes.start_nodes(*WORKERS)

        def bank(contact, *args):
            box.run("workload", "simplebank", *args, *nodes.contacts([contact]), "--customers=2000", "--ledger=ledger")

        bank(3, "init")
        while min(nodes.samples(3, "accordd_link_sent_bytes_total")) < 1.2 * WINDOW_BYTES:
            bank(3, "run", "--type=payment", "--clients=64", "--cycles=3000", "--errors-max=1")
        # So many clients need several coordinators. The restart then replays their records.
        bank(1, "run", "--type=payment", "--clients=160", "--connections=4", "--cycles=1500", "--errors-max=1")
        nodes.kill(1)
        nodes.start_nodes(1)
        nodes.kill(3)
        bank(1, "check")
