"""A cluster of version 1 upgrades one node at a time under SimpleBank load."""

import unittest
from contextlib import ExitStack
from signal import SIGKILL, SIGTERM

from cassandra import InvalidRequest

from . import dataset
from .cluster import released_cluster, run, wait_until
from .load import bank, bank_load, replace, wait_for_transactions
from .release import NEW, OLD, RELEASED_VERSION, only_if

NODES = (1, 2, 3)
NEEDS_NEW_FORMAT = "CREATE TABLE up.expiring (k int PRIMARY KEY, v int) WITH default_time_to_live = 600"
TIMES = "SELECT writetime(s) FROM up.tags WHERE k = 1"
QUORUM_WRITE = "INSERT INTO up.off (g, v) VALUES (1, 2)"


@only_if(RELEASED_VERSION == 1)
class RollingUpgrade(unittest.TestCase):
    def test_no_acknowledged_transaction_is_lost(self):
        with released_cluster() as cluster, ExitStack() as stack:
            bank(cluster, "init")
            with bank_load(cluster, "--duration=10s"):
                wait_for_transactions(cluster)
                replace(cluster, 1, SIGTERM)
                self.check_mixed_cluster(cluster)
                # The released nodes must recover the transactions that a new coordinator leaves behind.
                replace(cluster, 1, SIGKILL)
                replace(cluster, 2, SIGKILL)
                self.assertEqual(cluster.metrics(1)["accordd_cluster_version"], 1)
                connected = stack.enter_context(cluster.session(1))
                times = connected.prepare(TIMES)
                self.assertEqual(connected.execute(times).one()[0], 7)
                replace(cluster, 3, SIGTERM)
            for node in NODES:
                bank(cluster, "check", nodes=[node])
                wait_until("the version rises", lambda n=node: cluster.metrics(n)["accordd_cluster_version"] > 1)
                self.assertNotIn("ERROR", cluster.log(node))
            self.assertEqual(connected.execute(times).one()[0], [7, 7])
            with cluster.session(3) as session:
                session.execute(NEEDS_NEW_FORMAT)
                session.execute(QUORUM_WRITE)
                self.assertEqual(session.execute("SELECT v FROM up.off WHERE g = 1").one()[0], 2)
                dataset.verify(session, 1)
            self.check_downgrade_is_refused(cluster)

    def check_mixed_cluster(self, cluster):
        """A new coordinator serves the release's statements, in formats that the released nodes read."""
        with cluster.session(1) as new, cluster.session(2) as old:
            dataset.create(new)
            dataset.write(new, 1)
            dataset.verify(old, 1)
            self.assertEqual(dataset.snapshot(old), dataset.snapshot(new))
            new.execute("CREATE TABLE up.tags (k int PRIMARY KEY, s set<int>) WITH transactional_mode = 'full'")
            new.execute("INSERT INTO up.tags (k, s) VALUES (1, {1, 2}) USING TIMESTAMP 7")
            self.assertEqual([it.execute(TIMES).one()[0] for it in (old, new)], [7, 7])
            with self.assertRaisesRegex(InvalidRequest, "upgrade"):
                new.execute(NEEDS_NEW_FORMAT)
            for statement in (QUORUM_WRITE, "SELECT v FROM up.off WHERE g = 1", "SELECT v FROM up.off"):
                with self.assertRaisesRegex(InvalidRequest, "until all nodes are upgraded"):
                    new.execute(statement)

    def check_downgrade_is_refused(self, cluster):
        cluster.stop(SIGTERM, 3)
        self.assertNotEqual(run(OLD, "serve", "--config", cluster.config, "--node=3").returncode, 0)
        cluster.start(NEW, 3)
        bank(cluster, "check", nodes=[3])
