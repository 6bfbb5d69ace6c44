"""A cluster of version 3 or later upgrades one node at a time under load, and goes back."""

import shutil
import unittest
from contextlib import ExitStack
from signal import SIGKILL, SIGTERM

from . import changes, dataset_v2, dataset_v3, vault, vault_v3
from .cluster import released_cluster, wait_until
from .load import (
    FeedReader,
    Writer,
    bank,
    bank_load,
    gateway_session,
    partition,
    repeating,
    replace,
    wait_for_transactions,
)
from .release import CURRENT_VERSION, NEW, OLD, RELEASED_VERSION, only_if

# The least number of transactions that each node coordinates after each restart.
TRANSACTIONS = 3
COLUMNS = "(g int, c int, v text, PRIMARY KEY (g, c))"


def assert_no_node_complains(cluster):
    for node in cluster.nodes:
        assert cluster.metrics(node)["accordd_bad_messages_total"] == 0, node
        assert cluster.metric(node, "accordd_caught_lying") == 0, node
        assert "ERROR" not in cluster.log(node), node


@only_if(RELEASED_VERSION >= 3)
class RollingUpgrade(unittest.TestCase):
    def test_no_acknowledged_transaction_is_lost(self):
        with released_cluster() as cluster:
            bank(cluster, "init")
            with bank_load(cluster, "--duration=2s", "--rate=12"):
                wait_for_transactions(cluster, TRANSACTIONS)
                replace(cluster, 1, SIGTERM, TRANSACTIONS)
            # The released nodes must recover the transactions that a new coordinator leaves behind, and the other way
            # round. Only a load without pauses is likely to have some in flight.
            for killed in (1, 2):
                with bank_load(cluster, "--duration=1s"):
                    wait_for_transactions(cluster, TRANSACTIONS)
                    cluster.stop(SIGKILL, killed)
                bank(cluster, "check", nodes=[3])
                cluster.start(NEW, killed)
            with bank_load(cluster, "--duration=2s", "--rate=12"):
                replace(cluster, 3, SIGTERM, TRANSACTIONS)
            cluster.wait_for_version(CURRENT_VERSION)
            for node in cluster.nodes:
                bank(cluster, "check", nodes=[node])
            assert_no_node_complains(cluster)

    def test_quorum_tables_and_the_feed_lose_no_acknowledged_write(self):
        with released_cluster() as cluster, ExitStack() as stack:
            sessions = [stack.enter_context(cluster.session(node)) for node in cluster.nodes]
            changes.create(sessions[0], "k", factor=3)
            for name in ("plain", "conditional"):
                sessions[0].execute(f"CREATE TABLE k.{name} {COLUMNS} WITH {dataset_v3.OFF}")
            captured = Writer("k.t", sessions)
            writers = [captured, Writer("k.plain", sessions), Writer("k.conditional", sessions, "IF NOT EXISTS")]
            feed = FeedReader(cluster, "k.t")

            def wait_for_progress():
                for writer in writers:
                    writer.wait_for_progress()
                feed.wait_for(captured.acknowledged[-1])

            with ExitStack() as load:
                for writer in writers:
                    load.enter_context(repeating(writer, pause=0.2))
                wait_for_progress()
                for node, signal in zip(cluster.nodes, (SIGTERM, SIGKILL, SIGTERM), strict=True):
                    replace(cluster, node, signal, transactions=0)
                    wait_for_progress()

            with cluster.session(3) as session:
                for writer in writers:
                    self.assertEqual(writer.lost(session), set(), writer.table)
            feed.wait_for(captured.acknowledged[-1])
            numbers = feed.numbers()
            self.assertEqual(len(numbers), len(set(numbers)), "the feed has repeated an event")
            # The feed orders the writes of different partitions by the clocks of their coordinators.
            acknowledged = [number for number in numbers if number in captured.acknowledged]
            self.assertEqual(sorted(acknowledged, key=partition), sorted(captured.acknowledged, key=partition))
            assert_no_node_complains(cluster)

    def test_hardened_tables_lose_no_acknowledged_write(self):
        with released_cluster(4, is_secure=True) as cluster, ExitStack() as stack:
            vault.create(cluster)
            signing = gateway_session(cluster, stack)
            writer = Writer("vault.sym", [signing])
            with repeating(writer, pause=0.5):
                writer.wait_for_progress()
                for node, signal in zip(cluster.nodes, (SIGTERM, SIGKILL, SIGTERM, SIGKILL), strict=True):
                    replace(cluster, node, signal, transactions=0)
                    writer.wait_for_progress()
            self.assertEqual(writer.lost(signing), set())
            assert_no_node_complains(cluster)


@only_if(RELEASED_VERSION >= 3)
class MixedCluster(unittest.TestCase):
    def test_each_build_reads_the_hardened_tables_and_roles_of_the_other(self):
        with released_cluster(4, is_secure=True) as cluster:
            # With two nodes of each, every quorum has both builds.
            cluster.shut_down(1, 2)
            cluster.start(NEW, 1, 2)
            vault.create(cluster)
            vault_v3.create(cluster)
            # The released nodes and clients must accept a policy that the current build has signed.
            vault.admin(cluster, NEW, "ddl", "ALTER TABLE vault.pk ADD added int")
            for g, writer, reader in ((1, NEW, OLD), (2, OLD, NEW)):
                for tables in (vault, vault_v3):
                    tables.write(cluster, writer, g)
                    tables.verify(cluster, reader, g)
            vault.save_proof(cluster, NEW, "new.proof")
            vault.verify_proof(cluster, OLD, "new.proof")
            with cluster.session(1) as session:
                dataset_v2.create(session, factor=4)
                session.execute("INSERT INTO two.txn (g, c, v) VALUES (1, 1, 'other')")
                dataset_v2.create_roles(session)
            dataset_v2.verify_roles(cluster, 4)
            assert_no_node_complains(cluster)


@only_if(RELEASED_VERSION >= 3)
class Rollback(unittest.TestCase):
    def test_a_node_goes_back_and_forward_with_its_data(self):
        with released_cluster(settings={"quorum.hint_window": "0s"}) as cluster:
            cluster.shut_down(1)
            cluster.start(NEW, 1)
            with cluster.session(1) as session:
                dataset_v2.create(session, factor=3)
                dataset_v3.create(session, factor=3)
                self.write(session, 1)
            # The release opens a killed journal and a checkpoint of the current build, and the other way round.
            for g, signal, program in ((2, SIGKILL, OLD), (3, SIGKILL, NEW), (4, SIGTERM, OLD)):
                cluster.stop(signal, 1)
                cluster.start(program, 1)
                with cluster.session(1) as session:
                    self.write(session, g)
                    self.verify(session, g - 1)
            with cluster.session(1) as session:
                self.verify(session, 1)
            self.assertEqual(cluster.metric(1, "accordd_quorum_read_repairs_total"), 0)
            assert_no_node_complains(cluster)

    def test_the_upgraded_nodes_go_back_after_a_rebuild(self):
        settings = {"timeouts.client_deadline": "8s", "quorum.timeout": "5s", "quorum.hint_window": "0s"}
        with released_cluster(settings=settings) as cluster:
            # Node 3 keeps the cluster version.
            cluster.shut_down(1, 2)
            cluster.start(NEW, 1, 2)
            with cluster.session(1) as session:
                dataset_v2.create(session, factor=3)
                dataset_v3.create(session, factor=3)
                self.write(session, 1)
            cluster.stop(SIGKILL, 2)
            shutil.rmtree(cluster.data(2))
            cluster.output(NEW, "rebuild", "--config", cluster.config, "--node=2")
            # The release continues the refill, which cannot end while node 3 is down.
            cluster.shut_down(3)
            cluster.launch(NEW, 2)
            wait_until("node 2 refills", (cluster.data(2) / "quorum/refilling").exists)
            cluster.restart(OLD, {})
            with cluster.session(2) as session:
                self.verify(session, 1)
            self.assertEqual(cluster.metric(2, "accordd_quorum_read_repairs_total"), 0)
            assert_no_node_complains(cluster)

    def write(self, session, g):
        dataset_v2.write(session, g)
        dataset_v3.write(session, g)

    def verify(self, session, g):
        dataset_v2.verify(session, g)
        dataset_v3.verify(session, g)
