"""The current build finishes the transactions that a release was running when all its nodes were killed."""

import unittest

from .cluster import wait_until
from .fixture import opened
from .load import bank
from .recorders import unfinished
from .release import NEW, RELEASED_VERSION


class UnfinishedTransactions(unittest.TestCase):
    def test_they_are_recovered_and_no_acknowledged_one_is_lost(self):
        with opened(unfinished.transactions) as (cluster, _):
            cluster.start(NEW, *cluster.nodes)
            for node in cluster.nodes:
                bank(cluster, "check", nodes=[node], program=NEW)
            wait_until("a transaction is recovered", lambda: cluster.total("accordd_recoveries_total") > 0)
            if RELEASED_VERSION >= 3:
                with cluster.session(1) as session:
                    value = session.execute("SELECT v FROM one.large WHERE k = 0").one()[0]
                self.assertTrue(value == bytes(unfinished.LARGE_BYTES))
            for node in cluster.nodes:
                self.assertNotIn("ERROR", cluster.log(node))
