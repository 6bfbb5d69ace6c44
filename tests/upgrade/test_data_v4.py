"""The current build opens what only a release of cluster version 4 or later could leave behind."""

import json
import unittest

from cassandra import InvalidRequest

from . import changes, dataset_v2, dataset_v4
from .cluster import SETTINGS, SHORT_WAITS, TIMEOUT, wait_until
from .dataset_v2 import execute
from .dataset_v4 import builds, interact, refusal
from .fixture import opened
from .recorders import backups, backups_v4, programs, stored, unfinished
from .release import NEW, RELEASED_VERSION, only_if
from .rows import assert_same


@only_if(RELEASED_VERSION >= 4)
class Programs(unittest.TestCase):
    maxDiff = None

    def test_builds_go_on_and_a_failed_one_can_be_repeated_also_after_a_restore(self):
        with opened(programs.view_builds) as (cluster, _):
            cluster.configure({"cluster.stream_rate": "32MiB"})
            cluster.start_degraded(NEW, 1)
            self.check_builds(cluster, has_duplicate=True)
            backups.erase(cluster)
            backups.start_empty(cluster, NEW)
            cluster.output(NEW, *backups.command(cluster, "restore"))
            # Only 0.4.0 had it in the schema, which a restore keeps.
            self.check_builds(cluster, has_duplicate=RELEASED_VERSION == 4)

    def check_builds(self, cluster, has_duplicate):
        with cluster.session(1) as session:
            ended = {"one_email": "failed", "by_v": "done", "one_v": "done"}
            wait_until("the builds end", lambda: builds(session) == ended)
            rows = [(p, -p) for p in range(programs.BUILT_ROWS)]
            self.assertCountEqual(execute(session, "SELECT p, v FROM k.by_v"), rows)
            lookup = session.prepare("SELECT p FROM k.t WHERE v = ?")
            self.assertEqual([(session.execute(lookup, [v]).one()[0], v) for _, v in rows], rows)

            # The duplicate leaves the schema, which has it in hexadecimal digits, and its reader still finds it.
            schema = cluster.data(1) / "metadata/schema"
            wait_until("it is redacted", lambda: b"the same value".hex().encode() in schema.read_bytes())
            self.assertNotIn(programs.DUPLICATE.encode().hex().encode(), schema.read_bytes())
            details = str(execute(session, "SELECT detail FROM accord.view_builds"))
            self.assertEqual(programs.DUPLICATE in details, has_duplicate, details)

            session.execute("DELETE FROM k.users WHERE p = 2")
            session.execute(programs.FAILING_INDEX)
            wait_until("the index is built", lambda: builds(session)["one_email"] == "done")
            duplicate = f"INSERT INTO k.users (p, email) VALUES (2, '{programs.DUPLICATE}')"
            self.assertIn("duplicate value", refusal(session, duplicate))
        cluster.wait_healthy(TIMEOUT)

    def test_row_images_interactive_states_and_unfinished_writes_keep_their_meaning(self):
        with opened(programs.programs) as (cluster, expected):
            cluster.start(NEW, *cluster.nodes)
            released = [json.loads(line) for line in expected["events"]]
            events = changes.transactions(changes.read(cluster, NEW, "four.users", "oldest"))
            self.assertEqual(events[: len(released)], released)
            with cluster.session(2) as session:
                dataset_v4.verify(session, 1)
                self.check_states(session, {name: bytes.fromhex(text) for name, text in expected["states"].items()})
                # The feed has waited for the outcome of every earlier write.
                base = execute(session, "SELECT g, c, email, team, n FROM four.users WHERE c > 0 ALLOW FILTERING")
                self.assertLessEqual(set(expected["acknowledged"]), {row[0] for row in base})
                self.assertCountEqual(execute(session, "SELECT g, c, email, team, n FROM four.by_team"), base)
                for g, c, email, *_ in base:
                    self.assertEqual(execute(session, f"SELECT g, c FROM four.users WHERE email = '{email}'"), [(g, c)])

                # The current build must find the entries that the release has written.
                session.execute("DELETE FROM four.users WHERE g = 1")
                self.assertEqual(execute(session, "SELECT c FROM four.by_team WHERE team IN (1, -1)"), [])
                session.execute("INSERT INTO four.users (g, c, email) VALUES (2, 0, '1-1')")

    def check_states(self, session, states):
        interact(session, states["open"], "UPDATE four.users SET n += 1 WHERE g = 1 AND c = 0", "COMMIT")
        # A repeated COMMIT gets the stored result.
        interact(session, states["committed"], "COMMIT")
        with self.assertRaisesRegex(InvalidRequest, "transaction conflict:"):
            interact(session, states["overtaken"], "COMMIT")
        self.assertEqual(execute(session, "SELECT n FROM four.users WHERE g = 1 AND c IN (0, 2)"), [(6,), (5,)])


@only_if(RELEASED_VERSION >= 4)
class Backups(unittest.TestCase):
    def test_an_encrypted_backup_is_restored_and_a_restored_cluster_keeps_its_cursors(self):
        with opened(backups_v4.encrypted_backup) as (cluster, expected):
            cluster.start(NEW, 1)
            self.assertEqual(changes.refusal(cluster, NEW, "four.users", expected["cursor"]), "")
            self.assertIn("cursor", changes.refusal(cluster, NEW, "four.users", expected["source cursor"]))

            cluster.output(NEW, "backup", "verify", "backup", backups_v4.SECRET_KEY)
            backups.erase(cluster)
            backups.start_empty(cluster, NEW)
            # The quorum table has only the full backup and the batch. The rows below show that nothing is lost.
            cluster.output(NEW, *backups.command(cluster, "restore", backups_v4.SECRET_KEY, "--accept-loss"))
            with cluster.session(1) as session:
                assert_same(dataset_v4.snapshot(session) | dataset_v2.roles(session), expected["rows"])
                self.assertEqual(execute(session, "SELECT k FROM k.loose"), [(1,)])
                for g in (1, 2):
                    dataset_v4.verify(session, g)

    def test_a_pruned_backup_restores_a_moment_at_which_a_keyspace_was_left_out(self):
        with opened(backups_v4.partial_backup) as (cluster, expected):
            cluster.output(NEW, "backup", "verify", "backup")
            backups.start_empty(cluster, NEW)
            cluster.output(NEW, *backups.command(cluster, "restore", f"--until={expected['moment']}"))
            with cluster.session(1) as session:
                for table, rows in expected["rows"].items():
                    assert_same(changes.snapshot(session, table), rows)


@only_if(RELEASED_VERSION >= 4)
class StoredData(unittest.TestCase):
    def test_values_in_pieces_a_row_with_many_terms_and_a_large_hint_are_read(self):
        with opened(stored.large_values) as (cluster, _):
            cluster.start(NEW, *cluster.nodes)
            wait_until("the hint is delivered", lambda: cluster.total("accordd_hints_delivered_total") > 0)
            with cluster.session(2) as session:
                for table in ("k.mode_full", "k.mode_off"):
                    self.assertTrue(execute(session, f"SELECT m FROM {table} WHERE p = 0") == [(stored.LARGE_MAP,)])
                self.assertTrue(execute(session, "SELECT m[1] FROM k.mode_off WHERE p = 1") == [(stored.LARGE_MAP[1],)])
                for term, count in ((stored.TERMS - 1, 1), (stored.TERMS, 0)):
                    self.assertEqual(len(execute(session, f"SELECT p FROM k.terms WHERE e CONTAINS {term}")), count)
            self.assertEqual(cluster.metric(2, "accordd_quorum_read_repairs_total"), 0)

    def test_the_replay_of_a_batch_on_both_kinds_of_table_writes_each_partition_once(self):
        with opened(unfinished.mixed_batch) as (cluster, _):
            cluster.configure(SHORT_WAITS)
            cluster.start(NEW, *cluster.nodes)
            wait_until("the batch is replayed", lambda: cluster.total("accordd_batches_replayed_total") > 0)
            wait_until("the logs are empty", lambda: cluster.total("accordd_batch_log_entries") == 0)
            cluster.restart(NEW, SETTINGS)
            with cluster.session(3) as session:
                self.assertEqual(execute(session, "SELECT l FROM k.lists"), [([2],)])
                self.assertCountEqual(execute(session, "SELECT p FROM one.t"), [(p,) for p in unfinished.BATCH_KEYS])

    def test_an_import_stays_finished_and_its_repair_is_undone(self):
        with opened(backups_v4.finished_import) as (cluster, expected):
            cluster.start(NEW, 1)
            cluster.output(NEW, "import", *cluster.contacts(), "--undo", expected["undo"])
            with cluster.session(1) as session:
                self.assertCountEqual(execute(session, "SELECT p, v, l FROM k.t"), [(1, 1, None), (2, 2, [3, 4])])
                self.assertIn("import_finished = true", session.execute("DESCRIBE TABLE k.t").one().create_statement)
