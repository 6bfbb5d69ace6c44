"""The views, snapshots, checks and keys of cluster version 5 work in a cluster with both builds."""

import unittest

from cassandra.query import SimpleStatement

from . import dataset_v5
from .cluster import released_cluster
from .dataset_v4 import STATE, interact
from .release import CURRENT_VERSION, NEW, OLD, RELEASED_VERSION, only_if
from .test_rolling_v3 import assert_no_node_complains

USERS = "SELECT g, c FROM five.users"


@only_if(RELEASED_VERSION >= 5)
class MixedCluster(unittest.TestCase):
    def test_each_build_continues_the_work_of_the_other(self):
        with released_cluster(2) as cluster:
            cluster.shut_down(1)
            cluster.start(NEW, 1)
            with cluster.session(1) as new, cluster.session(2) as old:
                dataset_v5.create(new, factor=2)
                for g, one, other in ((1, new, old), (2, old, new)):
                    before = list(one.execute(USERS))
                    state = interact(one, b"", "START TRANSACTION READ ONLY")
                    dataset_v5.write(one, g)
                    dataset_v5.verify(other, g)
                    self.assertEqual(list(other.execute(USERS, custom_payload={STATE: state})), before)
                    interact(other, state, "COMMIT")

                    scan = SimpleStatement(f"{USERS} USING SNAPSHOT", fetch_size=2)
                    first = one.execute(scan)
                    rest = other.execute(scan, paging_state=first.paging_state)
                    self.assertEqual([*first.current_rows, *rest], list(one.execute(USERS)))
            for program, node in ((NEW, 2), (OLD, 1)):
                cluster.output(program, "check", *cluster.contacts([node]))
                cluster.output(program, "keys", "--config", cluster.config, "replace", str(node))
            assert_no_node_complains(cluster)

            cluster.shut_down(2)
            cluster.start(NEW, 2)
            cluster.wait_for_version(CURRENT_VERSION)
            with cluster.session(2) as session:
                dataset_v5.verify(session, 2)
            cluster.output(OLD, "check", "--config", cluster.config)
            cluster.output(OLD, "keys", "--config", cluster.config, "renew")
