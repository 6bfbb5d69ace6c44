"""The current build opens what only a release of cluster version 5 or later could leave behind."""

import shutil
import unittest

from cassandra.cluster import NoHostAvailable
from cassandra.protocol import OverloadedErrorMessage

from . import dataset_v2, dataset_v4, dataset_v5, vault
from .cluster import HOLD, wait_until
from .dataset_v2 import execute
from .fixture import opened
from .recorders import backups, stored_v5
from .recorders.changes import follow
from .recorders.unfinished import listing
from .release import CURRENT_VERSION, FLOOR, NEW, RELEASED_VERSION, only_if
from .rows import assert_same


@only_if(RELEASED_VERSION >= 5)
class ClusterState(unittest.TestCase):
    def test_copysets_keep_their_tokens_and_their_rows(self):
        with opened(stored_v5.copysets) as (cluster, expected):
            cluster.start(NEW, *cluster.nodes)
            cluster.wait_for_version(CURRENT_VERSION)
            with cluster.session(6) as session:
                assert_same(dataset_v2.snapshot(session), expected["rows"])
                for table in dataset_v2.TABLES:
                    for g in stored_v5.SPREAD_KEYS:
                        self.assertEqual(execute(session, f"SELECT v FROM {table} WHERE g = {g}"), [(f"v{g}",)])
            self.assertEqual(cluster.total("accordd_quorum_read_repairs_total"), 0)
            cluster.output(NEW, "check", "--config", cluster.config)
            self.assertEqual(listing(cluster, NEW, 1)["phase"], "stable")
            self.assertEqual([" ".join(map(str, own)) for own in stored_v5.tokens(cluster)], expected["tokens"])
            self.assertEqual(cluster.total("accordd_streamed_bytes"), 0)

    def test_renewed_identities_stay_in_force_and_a_replaced_key_stays_out(self):
        with opened(stored_v5.replaced_keys) as (cluster, expected):
            cluster.start(NEW, *cluster.nodes)
            wait_until("the metrics have the renewal", lambda: stored_v5.expiries(cluster) == expected["expiries"])
            vault.verify(cluster, NEW, 1, 2)
            vault.verify_proof(cluster, NEW, "old.proof")
            cluster.output(NEW, "keys", "--config", cluster.config, "replace", "3")
            vault.write(cluster, NEW, 3)

            cluster.shut_down(3)
            (cluster.data(3) / "identities").unlink()
            for file in (cluster.directory / "original").glob("node-3.*"):
                shutil.copy(file, cluster.directory / "keys")
            wait_until("node 3 is missed", lambda: cluster.per_node("accordd_link_connected") == [2] * 3)
            start = len(cluster.log(1))
            cluster.launch(NEW, 3)
            wait_until("it is refused", lambda: "node 3 does not hold the key" in cluster.log(1)[start:])
            self.assertEqual(cluster.metric(1, "accordd_link_connected"), 2)

    def test_a_held_upgrade_below_the_floor_migrates_only_without_its_hold(self):
        with opened(stored_v5.held_upgrade) as (cluster, expected):
            refused = cluster.run(NEW, "serve", "--config", cluster.config, "--node=1")
            self.assertEqual(refused.returncode, 2, refused.stderr)
            self.assertIn("remove [cluster] hold_version", refused.stderr)
            cluster.configure({HOLD: FLOOR})
            cluster.start(NEW, *cluster.nodes)
            with cluster.session(3) as session:
                assert_same(dataset_v4.snapshot(session), expected["rows"])
                for g, version in enumerate(range(FLOOR, CURRENT_VERSION + 1), 1):
                    if version == CURRENT_VERSION:
                        del cluster.settings[HOLD]
                    cluster.configure({} if version == CURRENT_VERSION else {HOLD: version})
                    for node in cluster.nodes:
                        cluster.reload(node)
                    cluster.wait_for_version(version)
                    dataset_v4.write(session, g + 1)
                    dataset_v4.verify(session, g)
                    self.assertEqual(set(cluster.per_node("accordd_required_cluster_version")), {version})
            cluster.output(NEW, "check", "--config", cluster.config)


@only_if(RELEASED_VERSION >= 5)
class ViewsAndLimits(unittest.TestCase):
    def test_they_hold_on_the_node_and_after_a_restore_of_its_continued_backup(self):
        with opened(stored_v5.views_and_limits) as (cluster, expected):
            cluster.output(NEW, "backup", "verify", "backup")
            cluster.start(NEW, 1)
            self.check(cluster, expected["rows"])
            with cluster.session(1) as session:
                follow(cluster, NEW, session)

            backups.erase(cluster)
            backups.start_empty(cluster, NEW)
            foreign = cluster.run(NEW, *backups.command(cluster, "continuous"))
            self.assertIn("is of another cluster with the same", foreign.stderr)
            cluster.output(NEW, *backups.command(cluster, "restore"))
            self.check(cluster, expected["rows"])
            with cluster.session(1) as session:
                # The current build must find the entries that the release has written.
                session.execute(f"DELETE FROM five.users {dataset_v5.named(1, 'user 1')}")
                session.execute("DELETE FROM five.prices WHERE p = 1.0")
                self.assertEqual(execute(session, "SELECT c FROM five.ranked WHERE team = 1"), [(3,)])
                self.assertEqual(execute(session, "SELECT v FROM five.by_g WHERE g = 1"), [(2,)])
            cluster.output(NEW, "check", "--config", cluster.config)

    def check(self, cluster, rows):
        with cluster.session(1) as session:
            assert_same(dataset_v5.snapshot(session) | dataset_v2.roles(session), rows)
            dataset_v5.verify(session, 1)
        with (
            cluster.session(1, stored_v5.LIMITED) as session,
            self.assertRaisesRegex((OverloadedErrorMessage, NoHostAvailable), "requests_per_second"),
        ):
            for pending in [session.execute_async("SELECT v FROM k.clock WHERE k = 0") for _ in range(20)]:
                pending.result()
