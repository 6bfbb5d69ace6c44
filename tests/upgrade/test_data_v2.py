"""The current build opens everything that a release of cluster version 2 or later stored."""

import unittest
from signal import SIGKILL

from . import dataset, dataset_v2, everything, vault, vault_v3
from .cluster import SETTINGS, SHORT_WAITS, TIMEOUT, wait_until
from .fixture import opened
from .recorders import backups, stored, unfinished
from .release import NEW, RELEASED_VERSION, only_if
from .rows import assert_same


@only_if(RELEASED_VERSION >= 2)
class StoredData(unittest.TestCase):
    def test_checkpoints_killed_journals_roles_and_keys_open_whole(self):
        with opened(stored.tables) as (cluster, expected):
            for node in cluster.nodes:
                cluster.output(NEW, "journal", "verify", cluster.data(node))
            cluster.start(NEW, *cluster.nodes)
            for node in cluster.nodes:
                # A refill would hide that a node has failed to open a store.
                self.assertNotIn("refill", cluster.log(node))
            vault.assert_no_entry_is_missing(cluster)
            for node in (expected["compacted"], expected["orderly"]):
                with cluster.session(node) as session:
                    assert_same(everything.snapshot(session), expected["rows"])
                    for g in (1, 2):
                        everything.verify_tables(session, g)
                self.assertEqual(cluster.metric(node, "accordd_quorum_read_repairs_total"), 0)
            dataset_v2.verify_roles(cluster, 2)
            shown = vault.admin(cluster, NEW, "show").splitlines()
            if RELEASED_VERSION < 6:
                # Those releases did not print this line.
                shown.remove("keyspace vault  stays available after the loss of any node; with a liar, after no loss")
            self.assertEqual(shown, expected["policy"])
            everything.verify_vault(cluster, 1, 2)
            vault.verify_proof(cluster, NEW, "old.proof")
            if RELEASED_VERSION >= 3:
                vault_v3.verify_proof(cluster, NEW, "scan.proof")
            else:
                vault.countersign_revoked_key(cluster)
            self.check_stored_data_can_change(cluster, expected["rows"])

    def check_stored_data_can_change(self, cluster, rows):
        with cluster.session(3) as session:
            # The same keys must overwrite the release's rows and not create new ones.
            dataset.write_types(session, 1)
            assert_same(rows, dataset.snapshot(session))
            session.execute("UPDATE two.counts SET n = n + 1 WHERE g = 1")
            self.assertEqual(dataset_v2.execute(session, "SELECT n FROM two.counts WHERE g = 1"), [(8,)])
            for table in dataset_v2.TABLES:
                dataset_v2.execute(session, f"UPDATE {table} SET v = 'v2' WHERE g = 1 AND c = 2")
                found = dataset_v2.execute(session, f"SELECT g, c FROM {table} WHERE v = 'v2'")
                self.assertEqual(sorted(found), [(1, 2), (2, 2), (2, 3)])
            if RELEASED_VERSION >= 3:
                self.assertTrue(session.execute("DELETE FROM three.locks WHERE g = 1 IF holder = 'ann'").was_applied)
                swap = "UPDATE vault.serial SET v = 2 WHERE g = 1 IF v = 1"
                self.assertEqual(vault.cql(cluster, NEW, swap), ["[applied]", "true"])
        vault.admin(cluster, NEW, "grant", "former", "vault.sym")
        text = "UPDATE vault.sym SET v = 'newer' WHERE g = 1 AND c = 1; SELECT v, w FROM vault.sym WHERE g = 1 LIMIT 1"
        self.assertEqual(vault.cql(cluster, NEW, text, "--key=former.key"), ["v,w", "newer,[7]"])
        signed = (cluster.directory / "keys/admin.policy").read_bytes()
        self.assertEqual(signed[64:76], b"AHC1.policy\x01")
        policy = cluster.data(1) / "hardened/policy"
        wait_until("the node's file holds exactly the signed policy", lambda: policy.read_bytes() == signed)
        # The release's CA key must sign certificates that the release's CA certificate verifies.
        cluster.output(NEW, "keygen", "--config", cluster.config, "--tls", "--renew", "--client=app")
        with cluster.session(3) as session:
            assert_same(rows, dataset_v2.roles(session))

    def test_pending_hints_are_delivered(self):
        with opened(stored.hints) as (cluster, expected):
            cluster.configure(SHORT_WAITS)
            cluster.start(NEW, *cluster.nodes)
            hints = expected["hints"]
            wait_until("the hints are delivered", lambda: cluster.total("accordd_hints_delivered_total") >= hints)
            wait_until("the hints are deleted", lambda: cluster.total("accordd_hint_bytes") == 0)
            cluster.restart(NEW, SETTINGS)
            vault.assert_no_entry_is_missing(cluster)
            vault.verify(cluster, NEW, 1)
            with cluster.session(4) as session:
                dataset_v2.verify(session, 1)
            self.assertEqual(cluster.metric(4, "accordd_quorum_read_repairs_total"), 0)


@only_if(RELEASED_VERSION >= 2)
class Moves(unittest.TestCase):
    def test_a_move_that_was_killed_while_streaming_finishes(self):
        with opened(unfinished.move) as (cluster, expected):
            cluster.configure(SHORT_WAITS | {"cluster.stream_rate": "32MiB"})
            cluster.launch(NEW, *cluster.nodes)
            wait_until("node 3 has left and exited", lambda: cluster.running[3].poll() is not None)
            del cluster.running[3]
            cluster.nodes.remove(3)
            cluster.configure({})
            cluster.start(NEW)
            cluster.output(NEW, "node", "list", "--wait", "--config", cluster.config)
            after = unfinished.listing(cluster, NEW, 4)
            self.assertEqual(after["phase"], "stable")
            self.assertEqual([node["state"] for node in after["nodes"]], ["normal", "normal", "left", "normal"])

            cluster.restart(NEW, SETTINGS)
            with cluster.session(4) as session:
                assert_same(dataset_v2.snapshot(session), expected["rows"])
                dataset_v2.verify(session, 1)
                for name in ("bulk", "loose"):
                    rows = dataset_v2.execute(session, f"SELECT k, v FROM two.{name}")
                    self.assertTrue(rows == unfinished.MOVED_ROWS, name)
            self.assertEqual(cluster.metric(4, "accordd_quorum_read_repairs_total"), 0)

    def test_a_fenced_node_rejoins_with_the_rows_that_it_has_missed(self):
        with opened(unfinished.fenced_node) as (cluster, _):
            cluster.configure(SHORT_WAITS | {"journal.max_bytes": "8GiB", "cluster.fence_after": "1h"})
            cluster.start(NEW, 1, 2)
            self.assertEqual(unfinished.states(cluster, NEW), ["normal", "normal", "fenced"])
            cluster.launch(NEW, 3)
            wait_until("node 3 has rejoined", lambda: unfinished.states(cluster, NEW) == ["normal"] * 3)
            cluster.restart(NEW, SETTINGS)
            with cluster.session(3) as session:
                for g in (1, 2):
                    dataset_v2.verify(session, g)

    def test_an_interrupted_move_of_hardened_tables_finishes(self):
        with opened(unfinished.hardened_move) as (cluster, _):
            cluster.start_degraded(NEW, *cluster.nodes)
            self.assertIn("node 5 ", vault.admin(cluster, NEW, "show"))
            vault.admin(cluster, NEW, "move")
            self.assertNotIn("node 5 ", vault.admin(cluster, NEW, "show"))
            self.assertIn("fetched 0", cluster.output(NEW, "repair", f"--contact={cluster.contact(4)}", "vault"))
            cluster.wait_healthy(TIMEOUT)
            cluster.stop(SIGKILL, 5)
            keys = unfinished.HARDENED_KEYS
            found = vault.cql(cluster, NEW, f"SELECT v FROM vault.sym WHERE g IN ({', '.join(keys)})")
            self.assertCountEqual(found, ["v", *keys])


@only_if(RELEASED_VERSION >= 2)
class Backups(unittest.TestCase):
    def test_a_backup_is_verified_and_restored(self):
        with opened(backups.backup) as (cluster, expected):
            report = cluster.output(NEW, "backup", "verify", "backup")
            if RELEASED_VERSION >= 3:
                counts = [line for line in expected["report"] if "entries" in line]
            else:
                # That release calls them rows.
                counts = ["quorum tables: 8 entries", "hardened tables: 16 entries"]
            for line in ("with 3 roles", "  up.cells: 10 entries", *counts):
                self.assertIn(line, report)

            backups.start_empty(cluster, NEW)
            cluster.output(NEW, *backups.command(cluster, "restore"))
            with cluster.session(2) as session:
                assert_same(everything.snapshot(session), expected["rows"])
                everything.verify_tables(session, 1)
            dataset_v2.verify_roles(cluster, 3)
            everything.verify_vault(cluster, 1)

    def test_an_unfinished_backup_starts_over(self):
        with opened(backups.unfinished_backup) as (cluster, expected):
            cluster.start(NEW, 1)
            done = cluster.run(NEW, *backups.command(cluster, "create", "--pace=100"))
            self.assertEqual(done.returncode, 0, done.stderr)
            # The node has lost any snapshot with its restart.
            self.assertIn("its snapshot; starting again", done.stderr)
            backups.erase(cluster)
            backups.start_empty(cluster, NEW)
            self.check_restore(cluster, expected["rows"])

    def test_an_unfinished_restore_continues(self):
        with opened(backups.unfinished_restore) as (cluster, expected):
            cluster.start_degraded(NEW, 1)
            wait_until("status reports the restore", lambda: "restore_unfinished" in cluster.problems(NEW))
            self.check_restore(cluster, expected["rows"])
            cluster.wait_healthy(TIMEOUT)

    def check_restore(self, cluster, rows):
        cluster.output(NEW, *backups.command(cluster, "restore"))
        with cluster.session(1) as session:
            assert_same(dataset_v2.snapshot(session), rows)
            dataset_v2.verify(session, 1)
