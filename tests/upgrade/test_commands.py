"""The current `status` and `node` commands against released nodes, and against a cluster with both builds."""

import json
import unittest
from signal import SIGKILL, SIGTERM

from .cluster import Cluster, released_cluster, wait_until
from .release import NEW, RELEASED_VERSION, only_if


def members(cluster: Cluster, field: str) -> list[object]:
    listing = json.loads(cluster.output(NEW, "node", f"--contact={cluster.contact(1)}", "list", "--json"))
    return [node[field] for node in listing["nodes"]]


def is_all_well(cluster: Cluster) -> bool:
    return cluster.run(NEW, "status", "--config", cluster.config).returncode == 0


class Commands(unittest.TestCase):
    def test_released_nodes_are_up_while_they_run(self) -> None:
        with released_cluster() as cluster:
            wait_until("status reports all well", lambda: is_all_well(cluster))
            cluster.stop(SIGTERM, 1)
            cluster.start(NEW, 1)
            wait_until("status reports all well again", lambda: is_all_well(cluster))
            # An agent takes a link that has just opened for a sign of life.
            wait_until("node 1 has run for a while", lambda: cluster.metric(1, "accordd_uptime_seconds") > 6)
            wait_until("all nodes are listed as up", lambda: members(cluster, "up") == [True] * 3)

            cluster.stop(SIGKILL, 3)
            wait_until("node 3 is listed as down", lambda: members(cluster, "up") == [True, True, False])
            done = cluster.run(NEW, "status", "--config", cluster.config)
            self.assertEqual(done.returncode, 1)
            self.assertIn("node 3 is down", done.stdout)

    @only_if(RELEASED_VERSION >= 2)
    def test_released_nodes_remove_no_node_after_a_typo_and_several_without_one(self) -> None:
        with released_cluster(5) as cluster:
            remove = ("node", "--config", str(cluster.config), "remove", "--no-wait", "4")
            self.assertEqual(cluster.run(NEW, *remove, "9").returncode, 1)
            self.assertEqual(members(cluster, "state"), ["normal"] * 5)
            cluster.output(NEW, *remove, "5")
            self.assertLessEqual(set(members(cluster, "state")[3:]), {"leaving", "left"})
