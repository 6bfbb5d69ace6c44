"""A cluster of version 2 upgrades one node at a time, under load on all three kinds of table."""

import json
import shutil
import unittest
from contextlib import ExitStack, contextmanager
from signal import SIGKILL, SIGTERM

from cassandra.protocol import ConfigurationException

from . import dataset_v2, vault
from .cluster import released_cluster, wait_until
from .load import Writer, bank, bank_load, gateway_session, repeating, replace, wait_for_transactions
from .release import NEW, OLD, RELEASED_VERSION, only_if

# The least number of transactions that each node coordinates after each restart.
TRANSACTIONS = 3


@only_if(RELEASED_VERSION == 2)
class RollingUpgrade(unittest.TestCase):
    def test_no_acknowledged_write_is_lost(self):
        with released_cluster(4, is_secure=True) as cluster, ExitStack() as stack:
            bank(cluster, "init")
            vault.create(cluster)
            sessions = [stack.enter_context(cluster.session(node)) for node in cluster.nodes]
            dataset_v2.create(sessions[0], factor=4)
            signing = gateway_session(cluster, stack)
            quorum = Writer("two.quorum", sessions)
            hardened = Writer("vault.sym", [signing])

            def upgrade(node, signal):
                replace(cluster, node, signal, TRANSACTIONS)
                quorum.wait_for_progress()
                hardened.wait_for_progress()

            @contextmanager
            def steady_load():
                with (
                    bank_load(cluster, "--duration=3s", "--rate=12"),
                    repeating(quorum, pause=0.2),
                    repeating(hardened, pause=0.5),
                ):
                    wait_for_transactions(cluster, TRANSACTIONS)
                    yield

            with steady_load():
                upgrade(1, SIGTERM)
            # The released nodes must recover the transactions that a new coordinator leaves behind. Only a load without
            # pauses is likely to have some in flight.
            with bank_load(cluster, "--duration=1s"):
                wait_for_transactions(cluster, TRANSACTIONS)
                cluster.stop(SIGKILL, 1)
            bank(cluster, "check", nodes=[4])
            cluster.start(NEW, 1)
            with steady_load():
                upgrade(2, SIGKILL)
            self.check_mixed_cluster(cluster)
            self.check_console_asks_no_peer(cluster)
            with steady_load():
                upgrade(3, SIGTERM)
                self.assertEqual(cluster.metric(1, "accordd_cluster_version"), 2)
                upgrade(4, SIGKILL)
                cluster.wait_for_version(3)

            for node in cluster.nodes:
                bank(cluster, "check", nodes=[node])
                self.assertEqual(cluster.metrics(node)["accordd_bad_messages_total"], 0)
                self.assertEqual(cluster.metric(node, "accordd_caught_lying"), 0)
                self.assertNotIn("ERROR", cluster.log(node))
            self.assertEqual(hardened.lost(signing), set())
            with cluster.session(4) as session:
                self.assertEqual(quorum.lost(session), set())
                for g in (1, 2):
                    dataset_v2.verify(session, g)
            vault.verify(cluster, NEW, 1, 2)
            vault.assert_the_release_misreads_nothing(cluster)

    def check_console_asks_no_peer(self, cluster):
        own, *peers = json.loads(cluster.get(1, "/console/cluster/statements"))["nodes"]
        self.assertTrue(own["report"]["items"])
        self.assertEqual(["cluster version 3" in peer["error"] for peer in peers], [True] * 3, peers)

    def check_mixed_cluster(self, cluster):
        """Each build reads what the other wrote. With two nodes of each, every quorum has both builds."""
        with cluster.session(1) as new, cluster.session(4) as old:
            dataset_v2.write(new, 1)
            dataset_v2.verify(old, 1)
            dataset_v2.write(old, 2)
            dataset_v2.verify(new, 2)
            dataset_v2.create_roles(new)
        dataset_v2.verify_roles(cluster, 4)
        # The released nodes and clients must accept a policy that the current build has signed.
        vault.admin(cluster, NEW, "ddl", "ALTER TABLE vault.pk ADD added int")
        vault.assert_version_3_is_refused(cluster)
        vault.write(cluster, NEW, 1)
        vault.verify(cluster, OLD, 1)
        vault.write(cluster, OLD, 2)
        vault.verify(cluster, NEW, 2)
        vault.save_proof(cluster, NEW, "new.proof")
        vault.verify_proof(cluster, OLD, "new.proof")


@only_if(RELEASED_VERSION == 2)
class Rollback(unittest.TestCase):
    def test_a_node_goes_back_and_forward_with_its_data_until_the_last_is_upgraded(self):
        with released_cluster(settings={"quorum.timeout": "5s", "quorum.hint_window": "0s"}) as cluster:
            generations = []

            def switch(node, signal, program):
                """Restarts a node, checks all earlier writes through it, and adds some."""
                cluster.stop(signal, node)
                cluster.start(program, node)
                with cluster.session(node) as session:
                    generations.append(len(generations) + 1)
                    dataset_v2.write(session, generations[-1])
                    for g in generations:
                        dataset_v2.verify(session, g)

            # The first start of the current build finds no store of quorum tables, and the release then creates one.
            cluster.shut_down(1)
            cluster.start(NEW, 1)
            wait_until("the node has marked it", (cluster.data(1) / "quorum/unused").exists)
            with cluster.session(1) as session:
                dataset_v2.create(session, factor=3)
                lower = "ALTER KEYSPACE two WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}"
                with self.assertRaisesRegex(ConfigurationException, "needs cluster version 3.* two.quorum"):
                    session.execute(lower)
            for signal, program in [(SIGTERM, OLD), (SIGTERM, NEW), (SIGKILL, OLD), (SIGKILL, NEW)]:
                switch(1, signal, program)

            # The release opens a directory that the current build has rebuilt and begun to refill.
            cluster.stop(SIGKILL, 2)
            shutil.rmtree(cluster.data(2))
            cluster.output(NEW, "rebuild", "--config", cluster.config, "--node=2")
            cluster.shut_down(3)
            cluster.launch(NEW, 2)
            refilling = cluster.data(2) / "quorum/refilling"
            wait_until("node 2 refills", refilling.exists)
            cluster.shut_down(2)
            cluster.launch(OLD, 2, 3)
            switch(2, SIGTERM, OLD)
            self.assertTrue(refilling.exists())
            switch(2, SIGKILL, NEW)
            wait_until("the refill has ended", lambda: not refilling.exists())

            # Nodes 1 and 2 have run the current build together.
            switch(1, SIGTERM, OLD)
            switch(2, SIGTERM, OLD)
            self.assertEqual([cluster.metric(node, "accordd_cluster_version") for node in cluster.nodes], [2, 2, 2])
            for node in cluster.nodes:
                switch(node, SIGTERM, NEW)
            cluster.wait_for_version(3)
            with cluster.session(1) as session:
                session.execute(lower)
            for node in cluster.nodes:
                self.assertNotIn("ERROR", cluster.log(node))
