"""Compares the cluster's placement with what the Python driver computes. ACCORDD_BINARY names the program."""

import os
import struct
import unittest
from contextlib import ExitStack

from cassandra import Unavailable
from cassandra.cluster import EXEC_PROFILE_DEFAULT, Cluster, ExecutionProfile, NoHostAvailable
from cassandra.policies import FallthroughRetryPolicy, RoundRobinPolicy

from tests.hardened.cluster import NODES, FourNodes
from tests.launcher import HOST, TIMEOUT_S, wait_until

KEYS = range(60)
REPLICATION = {
    "simple": "{'class': 'SimpleStrategy', 'replication_factor': 2}",
    "racks": "{'class': 'NetworkTopologyStrategy', 'east': 2}",
    "sites": "{'class': 'NetworkTopologyStrategy', 'replication_factor': 1}",
}
SITES = {1: ("east", "a"), 2: ("east", "a"), 3: ("east", "b"), 4: ("west", "a"), 5: ("east", "b")}


class SitedNodes(FourNodes):
    def entry(self, node):
        return super().entry(node) + 'data_centre = "{}"\nrack = "{}"\n'.format(*SITES[node])


class PlacementTest(unittest.TestCase):
    def is_available(self, session, host, keyspace, key):
        try:
            session.execute(f"SELECT k FROM {keyspace}.t WHERE k = {key}", host=host)
        except Unavailable, NoHostAvailable:
            return False
        return True

    def test_the_driver_learns_of_a_new_node_and_computes_the_true_replicas(self):
        stack = self.enterContext(ExitStack())
        nodes = SitedNodes(
            stack, os.environ["ACCORDD_BINARY"], '[timeouts]\nclient_deadline = "2s"\ngc_margin = "500ms"'
        )
        nodes.start(*NODES)
        policies = {"load_balancing_policy": RoundRobinPolicy(), "retry_policy": FallthroughRetryPolicy()}
        profiles = {EXEC_PROFILE_DEFAULT: ExecutionProfile(request_timeout=TIMEOUT_S, **policies)}
        cluster = Cluster([HOST], port=nodes.client_port(4), execution_profiles=profiles, connect_timeout=TIMEOUT_S)
        self.addCleanup(cluster.shutdown)
        session = cluster.connect()
        for keyspace, replication in REPLICATION.items():
            session.execute(f"CREATE KEYSPACE {keyspace} WITH replication = {replication}")
            session.execute(f"CREATE TABLE {keyspace}.t (k int PRIMARY KEY)")

        nodes.prepare_joiner(5)
        nodes.serve(5)
        nodes.run("node", "--config=cluster.toml", "add", "5")
        wait_until(
            "the driver knows node 5", lambda: len(set(cluster.metadata.token_map.token_to_host_owner.values())) == 5
        )
        cluster.refresh_nodes(force_token_rebuild=True)
        hosts = {host.endpoint.port: host for host in cluster.metadata.all_hosts()}
        replicas = {
            (keyspace, key): cluster.metadata.get_replicas(keyspace, struct.pack(">i", key))
            for keyspace in REPLICATION
            for key in KEYS
        }

        # A key with two replicas is unavailable exactly if one of them is down.
        for dead in (1, 3, 5):
            nodes.kill(dead)
            nodes.wait_for(4, "/metrics", rf'accordd_link_connected\{{peer="{dead}"\}} 0')
            coordinator, victim = hosts[nodes.client_port(4)], hosts[nodes.client_port(dead)]
            unavailable = {place for place in replicas if not self.is_available(session, coordinator, *place)}
            self.assertEqual(unavailable, {place for place, of in replicas.items() if victim in of})
            self.assertTrue(unavailable)
            nodes.start(dead)
