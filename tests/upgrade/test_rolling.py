"""A cluster of the release upgrades one node at a time under SimpleBank load."""

import threading
import unittest
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from signal import SIGKILL, SIGTERM

from cassandra import InvalidRequest

from . import dataset
from .cluster import NEW, NODES, OLD, output, released_cluster, run, wait_until

NEEDS_NEW_FORMAT = "CREATE TABLE up.expiring (k int PRIMARY KEY, v int) WITH default_time_to_live = 600"
TIMES = "SELECT writetime(s) FROM up.tags WHERE k = 1"
QUORUM_WRITE = "INSERT INTO up.off (g, v) VALUES (1, 2)"


def bank(cluster, verb, *args, nodes=NODES):
    """Runs the release's workload driver, which records every acknowledged transaction in a ledger."""
    contacts = [f"--contact={cluster.contact(node)}" for node in nodes]
    ledger = cluster.directory / "ledger"
    output(OLD, "workload", "simplebank", verb, "--customers=100", "--ledger", ledger, *contacts, *args)


@contextmanager
def load(cluster):
    done = threading.Event()

    def repeat():
        seed = 0
        while not done.is_set():
            seed += 1
            bank(cluster, "run", "--clients=4", "--warmup=0s", "--duration=10s", "--pairing=closed", f"--seed={seed}")

    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(repeat)
        try:
            yield
        finally:
            done.set()
            running.result()


def wait_for_transactions(cluster):
    def applied(node):
        samples = cluster.metrics(node).items()
        return sum(n for name, n in samples if name.startswith("accordd_transactions_total") and '"applied"' in name)

    goals = {node: applied(node) + 50 for node in NODES}
    wait_until("every node has coordinated transactions", lambda: all(applied(n) >= goals[n] for n in NODES))


class RollingUpgrade(unittest.TestCase):
    def test_no_acknowledged_transaction_is_lost(self):
        with released_cluster() as cluster, ExitStack() as stack:
            bank(cluster, "init")
            with load(cluster):
                wait_for_transactions(cluster)
                self.replace(cluster, 1, SIGTERM)
                self.check_mixed_cluster(cluster)
                # The released nodes must recover the transactions that a new coordinator leaves behind.
                self.replace(cluster, 1, SIGKILL)
                self.replace(cluster, 2, SIGKILL)
                self.assertEqual(cluster.metrics(1)["accordd_cluster_version"], 1)
                connected = stack.enter_context(cluster.session(1))
                times = connected.prepare(TIMES)
                self.assertEqual(connected.execute(times).one()[0], 7)
                self.replace(cluster, 3, SIGTERM)
            for node in NODES:
                bank(cluster, "check", nodes=[node])
                wait_until("the version rises", lambda n=node: cluster.metrics(n)["accordd_cluster_version"] > 1)
                self.assertNotIn("ERROR", cluster.log(node).read_text())
            self.assertEqual(connected.execute(times).one()[0], [7, 7])
            with cluster.session(3) as session:
                session.execute(NEEDS_NEW_FORMAT)
                session.execute(QUORUM_WRITE)
                self.assertEqual(session.execute("SELECT v FROM up.off WHERE g = 1").one()[0], 2)
                dataset.verify(session, 1)
            self.check_downgrade_is_refused(cluster)

    def replace(self, cluster, node, signal):
        for peer in NODES:
            self.assertEqual(cluster.metrics(peer)["accordd_bad_messages_total"], 0)
        cluster.stop(signal, node)
        cluster.start(NEW, node)
        wait_for_transactions(cluster)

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
