"""The current build opens what only a release of cluster version 3 or later could leave behind."""

import json
import unittest

from . import changes, dataset_v2, vault
from .cluster import SETTINGS, SHORT_WAITS, TIMEOUT, wait_until
from .dataset_v3 import wait_for_mode_changes
from .fixture import opened, recorded, unpacked
from .interfaces import fields
from .recorders import backups, unfinished
from .recorders.changes import LOST, TOO_OLD, continuous_backup, feed, follow
from .release import NEW, RELEASED_VERSION, only_if
from .rows import as_text, assert_same


@only_if(RELEASED_VERSION >= 3)
class UnfinishedWork(unittest.TestCase):
    def test_a_change_of_mode_ends_with_all_rows_and_deletions(self):
        with opened(unfinished.mode_change) as (cluster, expected):
            cluster.configure({"cluster.stream_rate": "32MiB"})
            cluster.start(NEW, *cluster.nodes)
            with cluster.session(2) as session:
                wait_for_mode_changes(session)
                # The retained deletions hide these writes.
                session.execute(f"UPDATE k.t USING TIMESTAMP 1 SET v = 'old' WHERE p IN {unfinished.DELETED} AND c = 0")
                assert_same({query: as_text(session.execute(query)) for query in expected["rows"]}, expected["rows"])
                transaction = "BEGIN TRANSACTION SELECT v FROM k.t WHERE p = 1; COMMIT TRANSACTION"
                self.assertEqual(session.execute(transaction).one()[0], "v1")

    def test_a_logged_batch_is_replayed(self):
        with opened(unfinished.batch_log) as (cluster, _):
            cluster.configure(SHORT_WAITS)
            cluster.start(NEW, *cluster.nodes)
            wait_until("the batch is replayed", lambda: cluster.total("accordd_batches_replayed_total") > 0)
            wait_until("the logs are empty", lambda: cluster.total("accordd_batch_log_entries") == 0)
            cluster.restart(NEW, SETTINGS)
            with cluster.session(3) as session:
                found = dataset_v2.execute(session, "SELECT p, v FROM k.t")
            self.assertCountEqual(found, [(p, p) for p in unfinished.BATCH_KEYS])

    def test_a_frozen_key_is_refused_and_its_revocation_finishes(self):
        with opened(unfinished.revocation) as (cluster, _):
            cluster.start_degraded(NEW, *cluster.nodes)
            wait_until("status reports the frozen key", lambda: "client_frozen" in cluster.problems(NEW))
            refused = vault.shell(cluster, NEW, "DELETE FROM vault.sym WHERE g = 0", "--key=former.key")
            self.assertEqual((refused.returncode, "may not write" in refused.stderr), (1, True), refused)
            self.assertIn("countersigned", vault.admin(cluster, NEW, "publish"))
            cluster.wait_healthy(TIMEOUT)
            self.assertCountEqual(vault.cql(cluster, NEW, "SELECT v FROM vault.sym"), ["v", *unfinished.HARDENED_KEYS])

    def test_an_import_continues_from_its_state_file(self):
        with (
            recorded(unfinished.import_target) as folder,
            unpacked(folder / "import_source") as (source, _),
            unpacked(folder / "import_target") as (target, expected),
        ):
            source.start(NEW, 1)
            target.start(NEW, 1)
            command = unfinished.import_arguments(source, target)
            rows = unfinished.IMPORTED_ROWS
            continued = rf"(?s)Continuing after {expected['copied']} rows.*copied k.t: {rows} rows"
            done = target.run(NEW, *command)
            self.assertEqual(done.returncode, 0, done)
            self.assertRegex(done.stdout + done.stderr, continued)
            self.assertIn(f"Rows compared: {rows}. Rows that differ: 0.", target.output(NEW, *command, "--verify"))


@only_if(RELEASED_VERSION >= 3)
class Changes(unittest.TestCase):
    maxDiff = None

    def test_the_feed_continues_from_saved_cursors(self):
        with opened(feed) as (cluster, expected):
            cluster.start(NEW, *cluster.nodes)
            with cluster.session(3) as session:
                count = changes.write(session, "k.t", 3)
            released = [json.loads(line) for line in expected["events"]]
            events = changes.transactions(changes.read(cluster, NEW, "k.t", expected["cursor"]))
            self.assertEqual(events[: len(released)], released)
            self.assertEqual(len(events), len(released) + count)
            self.assertEqual(changes.transactions(changes.read(cluster, NEW, "k.t", released[4]["cursor"])), events[5:])
            with cluster.session(2) as session:
                rows = changes.query(session, "k.t", expected["cursor"], bytes.fromhex(expected["paging"]["state"]))
                paged = changes.transactions([json.loads(row[0]) for row in rows])
            rest = released[expected["paging"]["events before"] :]
            self.assertEqual(paged[: len(rest)], rest)
            self.assertIn(TOO_OLD, changes.refusal(cluster, NEW, "k.t", expected["expired"]))
            self.assertIn(LOST, changes.refusal(cluster, NEW, "one.t", expected["cursor"]))

    def test_a_continuous_backup_continues_and_restores_a_moment_of_each_build(self):
        with opened(continuous_backup) as (cluster, expected):
            cluster.output(NEW, "backup", "verify", "backup")
            cluster.start(NEW, 1)
            with cluster.session(1) as session:
                follow(cluster, NEW, session)
                listed = json.loads(cluster.output(NEW, "backup", "list", "backup", "--json"))
                self.assertEqual((len(listed["full"]), len(listed["restorable"])), (1, 1), listed)
                self.assertEqual(fields(expected["list"], "list") - fields(listed, "list"), set())

                until = f"--until={expected['moment']}"
                cluster.output(NEW, *backups.command(cluster, "restore", until, "--table=k.t", "--as=k.earlier"))
                assert_same(changes.snapshot(session, "k.earlier"), expected["rows at the moment"])
            backups.erase(cluster)
            backups.start_empty(cluster, NEW)
            cluster.output(NEW, *backups.command(cluster, "restore"))
            with cluster.session(1) as session:
                assert_same(changes.snapshot(session, "k.t"), expected["latest rows"])


@only_if(RELEASED_VERSION >= 3)
class SalvagedBackup(unittest.TestCase):
    def test_it_is_restored_and_reports_its_losses(self):
        with opened(backups.salvaged_backup) as (cluster, expected):
            report = cluster.output(NEW, "backup", "verify", "backup")
            for line in expected["report"]:
                self.assertIn(line, report)
            backups.start_empty(cluster, NEW)
            cluster.output(NEW, *backups.command(cluster, "restore", "--replication-factor=1"))
            with cluster.session(1) as session:
                query = backups.SALVAGED_ROWS
                assert_same({query: as_text(session.execute(query))}, expected["rows"])
