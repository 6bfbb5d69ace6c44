"""The current build opens everything that a release of cluster version 1 stored."""

import os
import shutil
import subprocess
import unittest
from signal import SIGKILL, SIGTERM

from cassandra import InvalidRequest

from . import dataset
from .cluster import output, released_cluster, wait_until
from .release import NEW, OLD, RELEASED_VERSION, only_if

NODES = (1, 2, 3)


@only_if(RELEASED_VERSION == 1)
class StoredData(unittest.TestCase):
    def test_checkpoint_compacted_journal_and_killed_tail_open_whole(self):
        with released_cluster() as cluster:
            with cluster.session(1) as session:
                dataset.create(session)
                dataset.write(session, 1)
                session.execute("INSERT INTO up.once (g, v) VALUES (99, 1) USING TTL 1")
                dataset.compact_journals(cluster, session, "up", replicas=3)
                wait_until("the TTL expires", lambda: not session.execute("SELECT v FROM up.once WHERE g = 99").all())
            self.assertEqual(cluster.stop(SIGTERM, *NODES), [0, 0, 0])

            # Generation 1 is now only in the row checkpoint, and generation 2 will be only in the journal.
            cluster.configure({"rows.checkpoint_period": "1h"})
            cluster.start(OLD, *NODES)
            for node in NODES:
                wait_until(
                    "the checkpoint at startup is over", lambda n=node: cluster.metrics(n)["accordd_uptime_seconds"] > 3
                )
            with cluster.session(2) as session:
                dataset.write(session, 2)
                expected = dataset.snapshot(session)
            self.assertEqual(len(expected["SELECT * FROM up.cells"]), 17)
            self.assertTrue(any(value for name, value in cluster.metrics(1).items() if "not_checkpointed" in name))
            cluster.stop(SIGKILL, 1, 2)
            cluster.stop(SIGTERM, 3)
            for node in NODES:
                output(NEW, "journal", "verify", cluster.data(node))

            cluster.start(NEW, *NODES)
            self.check(cluster, expected)
            wait_until("the cluster version rises", lambda: cluster.metrics(1)["accordd_cluster_version"] == 3)
            with cluster.session(1) as session:
                # The same keys must overwrite the release's rows and not create new ones.
                dataset.write_types(session, 1)
                self.check_off_tables(session)
            self.assertEqual(cluster.stop(SIGTERM, *NODES), [0, 0, 0])
            cluster.start(NEW, *NODES)
            self.check(cluster, expected)

    def test_killed_migration_continues_and_released_peers_rebuild_a_new_node(self):
        rows = {(c % 40, c): os.urandom(100_000) for c in range(400)}
        with released_cluster() as cluster:
            with cluster.session(1) as session:
                dataset.create(session)
                session.execute(f"CREATE TABLE up.wide (p int, c int, v blob, PRIMARY KEY (p, c)) WITH {dataset.FULL}")
                insert = session.prepare("INSERT INTO up.wide (p, c, v) VALUES (?, ?, ?)")
                for key, value in rows.items():
                    session.execute(insert, [*key, value])
                session.execute("DELETE FROM up.wide WHERE p = 0")
                rows = {key: value for key, value in rows.items() if key[0] != 0}

            cluster.stop(SIGKILL, 3)
            shutil.rmtree(cluster.data(3))
            rebuilt = cluster.run(NEW, "rebuild", "--config", cluster.config, "--node=3")
            self.assertEqual(rebuilt.returncode, 3, rebuilt.stderr)
            self.assertIn("of keyspace one, of which", rebuilt.stdout)
            cluster.start(NEW, 3)

            # The rows take two steps. Kill the node after the first.
            self.assertEqual(cluster.stop(SIGTERM, 2), [0])
            command = [NEW, "serve", "--config", cluster.config, "--node=2"]
            with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as migrating:
                self.assertTrue(any("migrating the rows" in line for line in migrating.stderr))
                migrating.kill()
            cluster.start(NEW, 2)

            for node in (2, 3):
                with cluster.session(node) as session:
                    read = session.prepare("SELECT p, c, v FROM up.wide WHERE p = ?")
                    found = {(row.p, row.c): row.v for p in range(40) for row in session.execute(read, [p])}
                self.assertTrue(found == rows, f"node {node} has {len(found)} of {len(rows)} rows")

    def check(self, cluster, expected):
        for node in NODES:
            with cluster.session(node) as session:
                for query, rows in dataset.snapshot(session).items():
                    self.assertEqual(rows, expected[query], f"node {node}: {query}")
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
            wait_until("the mode has changed", lambda: not session.execute("SELECT * FROM accord.mode_changes").all())
            self.assertFalse(session.execute(insert).was_applied)
            self.assertEqual(session.execute(transaction).one()[0], 2)
