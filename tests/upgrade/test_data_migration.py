"""A cluster below the floor stops all its nodes, and each migrates its directory when it starts."""

import unittest

from .fixture import opened
from .load import bank
from .recorders import unfinished
from .release import CURRENT_VERSION, FLOOR, NEW


class Migration(unittest.TestCase):
    def test_it_goes_on_after_a_crash_and_waits_for_no_absent_node(self) -> None:
        with opened(unfinished.transactions) as (cluster, _):
            cluster.box.env["ACCORDD_PANIC_AT"] = "floor-recorded"
            crashed = cluster.run(NEW, "serve", "--config", cluster.config, "--node=1")
            self.assertIn("injected panic at floor-recorded", crashed.stdout + crashed.stderr)
            del cluster.box.env["ACCORDD_PANIC_AT"]

            cluster.start_degraded(NEW, 1, 2)
            self.assertEqual([cluster.metric(node, "accordd_cluster_version") for node in (1, 2)], [FLOOR, FLOOR])
            with cluster.session(1) as session:
                replication = "{'class': 'SimpleStrategy', 'replication_factor': 3}"
                session.execute(f"CREATE KEYSPACE later WITH replication = {replication}")
                session.execute("CREATE TABLE later.t (p int PRIMARY KEY, v int) WITH strict = true")
                session.execute("INSERT INTO later.t (p, v) VALUES (1, 2)")
            bank(cluster, "check", nodes=[1], program=NEW)

            cluster.start(NEW, 3)
            cluster.wait_for_version(CURRENT_VERSION)
            bank(cluster, "check", nodes=[3], program=NEW)
            with cluster.session(3) as session:
                self.assertEqual(session.execute("SELECT v FROM later.t WHERE p = 1").one()[0], 2)
