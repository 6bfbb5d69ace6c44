"""A rolling upgrade of a cluster below the floor costs an outage at most."""

import unittest

from .cluster import HOLD, released_cluster, wait_until
from .load import bank
from .release import CURRENT_VERSION, FLOOR, NEW, OLD

ADVICE = "stop all nodes, and then start the new release on each"
LISTEN = "peer_port.listen"


class MistakenUpgrade(unittest.TestCase):
    def test_it_is_refused_and_loses_nothing(self) -> None:
        # With this hold, the last release is below the floor too.
        with released_cluster(settings={HOLD: FLOOR - 1}) as cluster:
            bank(cluster, "init")
            bank(cluster, "run", "--duration=1s", "--clients=4", "--warmup=0s", "--pairing=closed")
            cluster.shut_down(3)
            del cluster.settings[HOLD]
            cluster.configure({})
            refused = cluster.run(NEW, "serve", "--config", cluster.config, "--node=3")
            self.assertEqual(refused.returncode, 1, refused.stderr)
            self.assertIn(ADVICE, refused.stderr)
            cluster.configure({HOLD: FLOOR - 1})
            cluster.start(OLD, 3)
            bank(cluster, "check", nodes=[3])

            # A node that finds no peer migrates, and then refuses those that come back.
            cluster.shut_down(*cluster.nodes)
            del cluster.settings[HOLD]
            cluster.configure({})
            cluster.launch(NEW, 3)
            wait_until("node 3 has started", lambda: "node 3 is ready" in cluster.log(3).partition("migrating it")[2])
            # A held release, unlike an earlier one, takes the floor from a peer that dials it. So only node 1 dials.
            cluster.configure({HOLD: FLOOR - 1, LISTEN: f"{cluster.host}:{cluster.address(9).peer_port}"})
            cluster.launch(OLD, 1)
            wait_until("node 3 has said what to do", lambda: ADVICE in cluster.log(3))

            cluster.shut_down(1)
            del cluster.settings[HOLD], cluster.settings[LISTEN]
            cluster.configure({})
            cluster.start(NEW, 1, 2)
            cluster.wait_for_version(CURRENT_VERSION)
            for node in cluster.nodes:
                bank(cluster, "check", nodes=[node], program=NEW)
