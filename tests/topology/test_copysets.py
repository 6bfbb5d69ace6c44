"""The tokens of clusters with six nodes, as the Python driver sees them. ACCORDD_BINARY names the program."""

import json
import os
import random
import struct
import unittest
from collections import Counter
from contextlib import ExitStack

from cassandra import Unavailable
from cassandra.cluster import EXEC_PROFILE_DEFAULT, Cluster, ExecutionProfile, NoHostAvailable
from cassandra.policies import FallthroughRetryPolicy, RoundRobinPolicy

from tests import launcher
from tests.launcher import HOST, TIMEOUT_S, wait_until

NODES = range(1, 7)
KEYS = range(300)
BYTES = ("accordd_link_sent_bytes_total", "accordd_journal_live_bytes")
SETTINGS = '[node]\nworkers = 2\n[timeouts]\nclient_deadline = "2s"\ngc_margin = "500ms"'


class RackedNodes(launcher.Cluster):
    client_offset = 9

    def entry(self, node):
        return super().entry(node) + f'rack = "{"aabbcc"[node - 1]}"\n'

    def listing(self, *options):
        return json.loads(self.box.run("node", "--config=cluster.toml", "list", "--json", *options))

    def token_counts(self):
        return [node["tokens"] for node in self.listing()["nodes"]]

    def restart(self, cluster_keys):
        self.shut_down(*NODES)
        (self.box.dir / "cluster.toml").write_text(self.config_text(NODES, SETTINGS, cluster_keys))
        self.start_nodes(*NODES)


class TwoDataCentres(launcher.Cluster):
    client_offset = 9

    def entry(self, node):
        return super().entry(node) + f'data_centre = "{"west" if node in NODES else "east"}"\n'


class CopysetTest(unittest.TestCase):
    def connect(self):
        policies = {"load_balancing_policy": RoundRobinPolicy(), "retry_policy": FallthroughRetryPolicy()}
        profiles = {EXEC_PROFILE_DEFAULT: ExecutionProfile(request_timeout=TIMEOUT_S, **policies)}
        port = self.nodes.client_port(1)
        return Cluster([HOST], port=port, execution_profiles=profiles, connect_timeout=TIMEOUT_S)

    def found(self, cluster_keys=""):
        self.nodes = RackedNodes(launcher.Sandbox(self.enterContext(ExitStack()), os.environ["ACCORDD_BINARY"]))
        self.nodes.create(NODES, SETTINGS, cluster_keys)
        self.nodes.start_nodes(*NODES)
        self.fill("'replication_factor': 3")

    def fill(self, factors):
        with self.connect() as cluster:
            session = cluster.connect()
            replication = f"{{'class': 'NetworkTopologyStrategy', {factors}}}"
            session.execute(f"CREATE KEYSPACE k WITH replication = {replication}")
            session.execute("CREATE TABLE k.t (k int PRIMARY KEY)")
            for key in KEYS:
                session.execute(f"INSERT INTO k.t (k) VALUES ({key})")

    def kill(self, node):
        self.nodes.kill(node)
        closed = f'accordd_link_connected{{peer="{node}"}} 0'
        wait_until(f"node 1 misses node {node}", lambda: closed in self.nodes.get(1, "/metrics"))

    def check_two_disjoint_sets(self, in_both=frozenset()):
        cluster = self.enterContext(self.connect())
        session = cluster.connect(wait_for_all_pools=True)
        ids = {host: host.endpoint.port - self.nodes.client_port(0) for host in cluster.metadata.all_hosts()}
        first = min(ids, key=ids.get)
        replicas = [[ids[host] for host in cluster.metadata.get_replicas("k", struct.pack(">i", key))] for key in KEYS]
        self.assertTrue(all(in_both <= set(nodes) for nodes in replicas))
        replicas = [[node for node in nodes if node not in in_both] for nodes in replicas]
        own, other = sorted({tuple(sorted(nodes)) for nodes in replicas})
        self.assertEqual(sorted(own + other), list(NODES))
        leads = Counter(nodes[0] for nodes in replicas)
        self.assertGreater(min(leads[node] for node in NODES), len(KEYS) / 10, leads)

        # Each set keeps a quorum, and no range between their tokens needs these two nodes.
        self.kill(own[2])
        self.kill(other[0])
        self.assertEqual(sorted(row.k for row in session.execute("SELECT k FROM k.t", host=first)), list(KEYS))

        for node in other[1 : 2 + len(in_both) // 2]:
            self.kill(node)
        for key in KEYS[:60]:
            select = f"SELECT k FROM k.t WHERE k = {key}"
            if 1 in replicas[key]:
                self.assertEqual(session.execute(select, host=first).one().k, key)
            else:
                self.assertRaises((Unavailable, NoHostAvailable), session.execute, select, host=first)

    def test_a_new_cluster_forms_the_sets_that_the_driver_computes(self):
        self.found()
        self.check_two_disjoint_sets()

    def test_two_data_centres_form_the_sets_that_the_driver_computes(self):
        self.nodes = TwoDataCentres(launcher.Sandbox(self.enterContext(ExitStack()), os.environ["ACCORDD_BINARY"]))
        self.nodes.create(range(1, 9), SETTINGS)
        self.nodes.start_nodes(*range(1, 9))
        self.fill("'west': 3, 'east': 2")
        self.check_two_disjoint_sets(in_both={7, 8})

    def test_a_replica_receives_and_journals_a_large_value_once(self):
        self.found()
        values = {key: random.Random(key).randbytes(32 << 10) for key in range(16)}
        size = sum(map(len, values.values()))
        with self.connect() as cluster:
            session = cluster.connect()
            session.execute("CREATE TABLE k.large (k int PRIMARY KEY, v blob)")
            inserts = "INSERT INTO k.large (k, v) VALUES (?, ?); " * len(values)
            write = session.prepare(f"BEGIN TRANSACTION {inserts} COMMIT TRANSACTION")
            copies = []
            # A slow replica is sent a request again, so only the cheapest transaction counts.
            for _ in range(5):
                before = [self.nodes.total(name) for name in BYTES]
                session.execute(write, [part for row in values.items() for part in row])
                self.assertEqual(session.execute("SELECT count(*) FROM k.large").one()[0], len(values))
                copies.append([(self.nodes.total(name) - was) / size for name, was in zip(BYTES, before, strict=True)])
        sent, journalled = map(min, zip(*copies, strict=True))
        self.assertLess(sent, len(NODES), copies)
        self.assertLess(journalled, len(NODES) + 1, copies)

        self.nodes.kill(*NODES)
        self.nodes.start_nodes(*NODES)
        with self.connect() as cluster:
            session = cluster.connect(wait_for_all_pools=True)
            for host in cluster.metadata.all_hosts():
                self.assertEqual(dict(map(tuple, session.execute("SELECT k, v FROM k.large", host=host))), values)

    def test_an_existing_cluster_keeps_its_tokens_until_the_operator_asks(self):
        self.found("copysets = false")
        self.nodes.restart("")
        self.nodes.listing("--wait")
        self.nodes.wait_healthy()
        self.assertEqual(self.nodes.listing()["phase"], "stable")
        self.assertEqual(self.nodes.token_counts(), [1] * 6)

        self.nodes.restart("copysets = true")
        wait_until("the cut-over", lambda: min(self.nodes.token_counts()) > 1)
        self.nodes.listing("--wait")
        self.check_two_disjoint_sets()

    def test_a_move_waits_for_nodes_that_were_added_together_but_not_for_ever(self):
        nodes = RackedNodes(launcher.Sandbox(self.enterContext(ExitStack()), os.environ["ACCORDD_BINARY"]))
        nodes.create([1, 2, 3], SETTINGS)
        nodes.start_nodes(1, 2, 3)
        nodes.wait_healthy()
        nodes.listing("--wait")
        (nodes.box.dir / "cluster.toml").write_text(nodes.config_text(NODES, SETTINGS))
        nodes.box.run("keygen", "--config=cluster.toml", "--add", "4", "5", "6")
        nodes.box.run("node", "--config=cluster.toml", "add", "4", "5", "6", "--no-wait")
        nodes.serve(4)
        wait_until("node 4 is up", lambda: nodes.listing()["nodes"][3]["up"])
        nodes.serve(5)

        def states():
            return [node["state"] for node in nodes.listing()["nodes"][3:]]

        wait_until("the first cut-over", lambda: "normal" in states(), 3 * TIMEOUT_S)
        self.assertEqual(states(), ["normal", "normal", "joining"])

    def test_a_configured_number_of_tokens_is_kept(self):
        self.found("num_tokens = 2")
        self.assertEqual(self.nodes.token_counts(), [2] * 6)
