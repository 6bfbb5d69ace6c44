"""The strict tables and local reads of cluster version 6 work in a cluster with both builds."""

import unittest

from cassandra.cluster import Session

from . import dataset_v6
from .cluster import released_cluster, wait_until
from .release import CURRENT_VERSION, NEW, RELEASED_VERSION, only_if
from .test_rolling_v3 import assert_no_node_complains


def await_local_read(session: Session, g: int) -> None:
    query = f"SELECT n FROM six.accounts WHERE g = {g} USING SNAPSHOT WITHIN 1h"

    def is_seen() -> bool:
        result = session.execute(query, custom_payload={"accord.snapshot_age_ms": b""})
        # Without an age, it is the ordinary snapshot that a node takes before it has a moment.
        has_age = "accord.snapshot_age_ms" in (result.response_future.custom_payload or {})
        return has_age and [row.n for row in result] == [7, dataset_v6.INT_MAX]

    wait_until("a local read has the rows", is_seen)


@only_if(RELEASED_VERSION >= 6)
class MixedCluster(unittest.TestCase):
    def test_each_build_obeys_the_options_that_the_other_has_set(self) -> None:
        with released_cluster(2) as cluster:
            cluster.shut_down(1)
            cluster.start(NEW, 1)
            with cluster.session(1) as new, cluster.session(2) as old:
                dataset_v6.create(new, factor=2)
                for g, one, other in ((1, new, old), (2, old, new)):
                    dataset_v6.write(one, g)
                    dataset_v6.verify(other, g)
                    await_local_read(other, g)
            assert_no_node_complains(cluster)

            cluster.shut_down(2)
            cluster.start(NEW, 2)
            cluster.wait_for_version(CURRENT_VERSION)
            with cluster.session(2) as session:
                for g in (1, 2):
                    dataset_v6.verify(session, g)
            cluster.output(NEW, "check", "--config", cluster.config)
