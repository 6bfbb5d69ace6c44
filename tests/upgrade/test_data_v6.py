"""The current build opens what only a release of cluster version 6 or later could leave behind."""

import unittest

from . import dataset_v6, vault
from .cluster import Cluster, wait_until
from .dataset_v2 import execute
from .fixture import opened
from .recorders import backups, stored_v6
from .recorders.changes import follow
from .release import CURRENT_VERSION, NEW, RELEASED_VERSION, only_if
from .rows import Snapshot, assert_same


@only_if(RELEASED_VERSION >= 6)
class StrictTables(unittest.TestCase):
    def test_they_hold_on_the_node_and_after_a_restore_of_its_continued_backup(self) -> None:
        with opened(stored_v6.strict_changes) as (cluster, expected):
            cluster.output(NEW, "backup", "verify", "backup")
            # On a slow host, `status` already misses the continuous backup.
            cluster.start_degraded(NEW, 1)
            self.check(cluster, expected["rows"])
            with cluster.session(1) as session:
                follow(cluster, NEW, session)
            backups.erase(cluster)
            backups.start_empty(cluster, NEW)
            cluster.output(NEW, *backups.command(cluster, "restore"))
            self.check(cluster, expected["rows"])

    def check(self, cluster: Cluster, rows: Snapshot) -> None:
        with cluster.session(1) as session:
            assert_same(dataset_v6.snapshot(session), rows)
            dataset_v6.verify(session, 1)


@only_if(RELEASED_VERSION >= 6)
class LostRegion(unittest.TestCase):
    def test_the_others_serve_without_it_and_it_returns(self) -> None:
        with opened(stored_v6.lost_region) as (cluster, expected):
            cluster.start_degraded(NEW, 3, 4, 5)
            wait_until("snapshots work", lambda: stored_v6.has_snapshots(cluster, NEW))
            with cluster.session(5) as session:
                session.execute(
                    "BEGIN BATCH INSERT INTO world.log (k) VALUES (3); INSERT INTO home.log (k) VALUES (3); APPLY BATCH"
                )
            cluster.start(NEW, 1, 2)
            cluster.wait_for_version(CURRENT_VERSION)
            with cluster.session(1) as session:
                self.assertEqual(sorted(execute(session, "SELECT k FROM world.log")), [(1,), (2,), (3,)])
                self.assertEqual(sorted(execute(session, "SELECT k FROM home.log")), [(2,), (3,)])
            cluster.output(NEW, "check", "--config", cluster.config)
            self.assertEqual(vault.admin(cluster, NEW, "show").splitlines(), expected["policy"])
            vault.write(cluster, NEW, 2)
            vault.verify(cluster, NEW, 1, 2)


@only_if(RELEASED_VERSION >= 6)
class HardenedOnly(unittest.TestCase):
    def test_the_nodes_open_whole_and_their_backup_is_restored(self) -> None:
        with opened(stored_v6.hardened_only) as (cluster, _):
            stored_v6.start_hardened_only(cluster, NEW)
            vault.verify(cluster, NEW, 1, 2)
            backups.erase(cluster)
            stored_v6.start_hardened_only(cluster, NEW)
            cluster.output(NEW, *backups.command(cluster, "restore"))
            vault.verify(cluster, NEW, 1)
