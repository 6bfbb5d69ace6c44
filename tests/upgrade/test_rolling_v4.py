"""Views, unique indexes, row images and interactive transactions work at each step of an upgrade, and of a rollback."""

import unittest
from signal import SIGKILL, SIGTERM

from . import changes, dataset_v4
from .cluster import released_cluster, wait_until
from .dataset_v2 import execute
from .dataset_v4 import builds, interact
from .release import CURRENT_VERSION, NEW, OLD, RELEASED_VERSION, only_if
from .test_rolling_v3 import assert_no_node_complains

ROW = "WHERE g = 0 AND c = 1"


@only_if(RELEASED_VERSION >= 4)
class RollingUpgrade(unittest.TestCase):
    def test_each_build_continues_the_work_of_the_other(self):
        with released_cluster(2) as cluster:
            cluster.shut_down(1)
            cluster.start(NEW, 1)
            with cluster.session(1) as new, cluster.session(2) as old:
                dataset_v4.create(new, factor=2)
                for g, one, other in ((1, new, old), (2, old, new)):
                    dataset_v4.write(one, g)
                    dataset_v4.verify(other, g)
                    state = interact(one, b"", "START TRANSACTION", f"SELECT n FROM four.users {ROW}")
                    interact(other, state, f"UPDATE four.users SET n = {g} {ROW}", "COMMIT")
                    self.assertEqual(execute(one, "SELECT n FROM four.by_team WHERE team = 0"), [(g,)])
                # The statement fails only if the build ends while it waits.
                new.execute_async("CREATE UNIQUE INDEX one_team ON four.users (team)")
                wait_until("the build fails", lambda: builds(old).get("one_team") == "failed")
                old.execute("DROP INDEX four.one_team")
                state = interact(old, b"", "START TRANSACTION", f"SELECT n FROM four.users {ROW}")
            events = changes.transactions(changes.read(cluster, OLD, "four.users", "oldest"))

            for g, node, signal, program in ((3, 1, SIGKILL, OLD), (4, 2, SIGKILL, NEW), (5, 1, SIGTERM, NEW)):
                assert_no_node_complains(cluster)
                cluster.stop(signal, node)
                cluster.start(program, node)
                with cluster.session(node) as session:
                    dataset_v4.write(session, g)
                    dataset_v4.verify(session, g - 1)
            cluster.wait_for_version(CURRENT_VERSION)
            with cluster.session(2) as session:
                interact(session, state, f"UPDATE four.users SET n += 1 {ROW}", "COMMIT")
                self.assertEqual(execute(session, "SELECT n FROM four.by_team WHERE team = 0"), [(3,)])
            later = changes.transactions(changes.read(cluster, OLD, "four.users", "oldest"))
            self.assertEqual(later[: len(events)], events)
            assert_no_node_complains(cluster)
