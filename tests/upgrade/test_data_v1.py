"""The current build opens everything that a release of cluster version 1 stored."""

import unittest

from cassandra import InvalidRequest

from . import dataset, wide
from .dataset_v3 import wait_for_mode_changes
from .fixture import opened
from .recorders import stored
from .release import CURRENT_VERSION, NEW, RELEASED_VERSION, only_if
from .rows import assert_same


@only_if(RELEASED_VERSION == 1)
class StoredData(unittest.TestCase):
    def test_checkpoint_compacted_journal_and_killed_tail_open_whole(self):
        with opened(stored.rows) as (cluster, expected):
            for node in cluster.nodes:
                cluster.output(NEW, "journal", "verify", cluster.data(node))
            cluster.start(NEW, *cluster.nodes)
            self.check(cluster, expected["rows"])
            cluster.wait_for_version(CURRENT_VERSION)
            with cluster.session(1) as session:
                # The same keys must overwrite the release's rows and not create new ones.
                dataset.write_types(session, 1)
                self.check_off_tables(session)
            cluster.restart(NEW, {})
            self.check(cluster, expected["rows"])

    def test_a_killed_migration_continues(self):
        with opened(stored.wide_rows) as (cluster, _):
            wide.interrupt_migration(cluster, 1)
            cluster.start(NEW, 1)
            wide.verify(cluster, 1, wide.compressible_values())

    def check(self, cluster, rows):
        for node in cluster.nodes:
            with cluster.session(node) as session:
                assert_same(dataset.snapshot(session), rows)
                dataset.verify(session, 1)
                dataset.verify(session, 2)

    def check_off_tables(self, session):
        for table in ("up.off", "up.plain"):
            insert = f"INSERT INTO {table} (g, v) VALUES (1, 2) IF NOT EXISTS"
            alter = f"ALTER TABLE {table} WITH {dataset.FULL}"
            transaction = f"BEGIN TRANSACTION SELECT v FROM {table} WHERE g = 1; COMMIT TRANSACTION"
            with self.assertRaisesRegex(InvalidRequest, alter):
                session.execute(transaction)
            self.assertTrue(session.execute(insert).was_applied)
            session.execute(alter)
            wait_for_mode_changes(session)
            self.assertFalse(session.execute(insert).was_applied)
            self.assertEqual(session.execute(transaction).one()[0], 2)
