"""The current build opens everything that a release of cluster version 2 stored."""

import json
import shutil
import unittest
from signal import SIGKILL

from cassandra import ConsistencyLevel

from . import dataset, dataset_v2, vault
from .cluster import released_cluster, wait_until
from .release import NEW, OLD, RELEASED_VERSION, only_if

NODES = (1, 2, 3, 4)


def snapshot(session):
    return dataset.snapshot(session) | dataset_v2.snapshot(session) | {"roles": dataset_v2.roles(session)}


def write_everything(cluster):
    """Creates all tables and roles, and writes generation 1."""
    with cluster.session(1) as session:
        dataset.create(session)
        dataset.write(session, 1)
        dataset_v2.create(session, factor=4)
        dataset_v2.write(session, 1)
        dataset_v2.create_roles(session)
    vault.create(cluster)
    vault.write(cluster, OLD, 1)
    vault.write_with_revoked_key(cluster)


def listing(cluster, program, node):
    return json.loads(cluster.output(program, "node", "list", "--json", f"--contact={cluster.contact(node)}"))


@only_if(RELEASED_VERSION >= 2)
class StoredData(unittest.TestCase):
    def assert_same(self, found, expected):
        for query, rows in expected.items():
            self.assertEqual(found[query], rows, query)

    def assert_no_hardened_entry_is_missing(self, cluster):
        """A verifying client's quorum would hide a replica that has lost its rows."""
        report = cluster.output(NEW, "repair", "--config", cluster.config, "vault")
        self.assertEqual(report.count("fetched 0"), len(cluster.nodes), report)

    def test_checkpoints_killed_journals_roles_and_keys_open_whole(self):
        # Neither hints nor read repair may make up for rows that a node fails to open.
        with released_cluster(4, is_secure=True, settings={"quorum.hint_window": "0s"}) as cluster:
            write_everything(cluster)
            vault.save_proof(cluster, OLD, "old.proof")
            with cluster.session(1) as session:
                # One compacted journal is enough, and each costs an unoptimised build seconds.
                compacted = dataset.compact_journals(cluster, session, "one", replicas=1)[0]
            cluster.shut_down(*NODES)

            # Generation 1 is in the row checkpoints with its index keys, and generation 2 will be only in the journals.
            cluster.configure({"rows.checkpoint_period": "1h"})
            cluster.start(OLD, *NODES)
            for node in NODES:
                wait_until(
                    "the checkpoint at startup is over", lambda n=node: cluster.metric(n, "accordd_uptime_seconds") > 3
                )
            vault.write(cluster, OLD, 2)
            with cluster.session(2) as session:
                dataset.write(session, 2)
                dataset_v2.write(session, 2)
                expected = snapshot(session)
            self.assertEqual(len(expected["SELECT * FROM up.cells"]), 17)
            policy = vault.admin(cluster, OLD, "show")
            self.assertGreater(cluster.metric(1, "accordd_quorum_file_bytes"), 0)
            self.assertGreater(cluster.metric(1, "accordd_rows_not_checkpointed"), 0)
            orderly = max(set(NODES) - {compacted})
            cluster.stop(SIGKILL, *set(NODES) - {orderly})
            cluster.shut_down(orderly)
            for node in NODES:
                cluster.output(NEW, "journal", "verify", cluster.data(node))

            cluster.start(NEW, *NODES)
            self.assert_no_hardened_entry_is_missing(cluster)
            for node in (compacted, orderly):
                with cluster.session(node) as session:
                    self.assert_same(snapshot(session), expected)
                    for g in (1, 2):
                        dataset.verify(session, g)
                        dataset_v2.verify(session, g)
                self.assertEqual(cluster.metric(node, "accordd_quorum_read_repairs_total"), 0)
            dataset_v2.verify_roles(cluster, 2)
            self.assertEqual(vault.admin(cluster, NEW, "show"), policy)
            vault.verify(cluster, NEW, 1, 2)
            vault.verify_revoked_key(cluster)
            vault.verify_proof(cluster, NEW, "old.proof")
            vault.countersign_revoked_key(cluster)
            self.check_stored_data_can_change(cluster, expected)

    def check_stored_data_can_change(self, cluster, expected):
        with cluster.session(3) as session:
            # The same keys must overwrite the release's rows and not create new ones.
            dataset.write_types(session, 1)
            found = dataset.snapshot(session)
            self.assert_same(found, {query: expected[query] for query in found})
            session.execute("UPDATE two.counts SET n = n + 1 WHERE g = 1")
            self.assertEqual(dataset_v2.execute(session, "SELECT n FROM two.counts WHERE g = 1"), [(8,)])
            for table in dataset_v2.TABLES:
                dataset_v2.execute(session, f"UPDATE {table} SET v = 'v2' WHERE g = 1 AND c = 2")
                found = dataset_v2.execute(session, f"SELECT g, c FROM {table} WHERE v = 'v2'")
                self.assertEqual(sorted(found), [(1, 2), (2, 2), (2, 3)])
        vault.admin(cluster, NEW, "grant", "former", "vault.sym")
        text = "UPDATE vault.sym SET v = 'newer' WHERE g = 1 AND c = 1; SELECT v, w FROM vault.sym WHERE g = 1 LIMIT 1"
        self.assertEqual(vault.cql(cluster, NEW, text, "--key=former.key"), ["v,w", "newer,[7]"])
        signed = (cluster.directory / "keys/admin.policy").read_bytes()
        self.assertEqual(signed[64:76], b"AHC1.policy\x01")
        stored = cluster.data(1) / "hardened/policy"
        wait_until("the node's file holds exactly the signed policy", lambda: stored.read_bytes() == signed)
        # The release's CA key must sign certificates that the release's CA certificate verifies.
        cluster.output(NEW, "keygen", "--config", cluster.config, "--tls", "--renew", "--client=app")
        with cluster.session(3) as session:
            self.assertEqual(dataset_v2.roles(session), expected["roles"])

    def test_pending_hints_are_delivered(self):
        others = (1, 2, 3)
        with released_cluster(4) as cluster:
            vault.create(cluster)
            with cluster.session(1) as session:
                dataset_v2.create(session, factor=4)
                cluster.shut_down(4)
                wait_until(
                    "node 4 is known to be down",
                    lambda: all(cluster.metric(node, "accordd_link_connected") == 2 for node in others),
                )
                dataset_v2.write(session, 1, ConsistencyLevel.THREE)
            vault.write(cluster, OLD, 1)

            def total(name):
                return sum(cluster.metric(node, name) for node in others)

            # Each write to the quorum table and each batch of a hardened table leaves a hint, and so does a retry.
            wait_until("the hints are saved", lambda: total("accordd_hints_saved_total") >= 12 + len(vault.VARIANTS))
            hints = total("accordd_hints_saved_total")
            cluster.shut_down(*others)

            cluster.start(NEW, *NODES)
            wait_until("the hints are delivered", lambda: total("accordd_hints_delivered_total") >= hints)
            wait_until("the hints are deleted", lambda: total("accordd_hint_bytes") == 0)
            self.assert_no_hardened_entry_is_missing(cluster)
            vault.verify(cluster, NEW, 1)
            with cluster.session(4) as session:
                dataset_v2.verify(session, 1)
            self.assertEqual(cluster.metric(4, "accordd_quorum_read_repairs_total"), 0)

    def test_a_move_that_was_killed_while_streaming_finishes(self):
        # One partition of several pages, so that the slow stream is far from its end after the first.
        keys = range(32)
        value = bytes(range(256)) * 512
        # A move waits three times for garbage collection, which lags by the deadline.
        settings = {"timeouts.client_deadline": "8s", "cluster.stream_rate": "64KiB"}
        with released_cluster(3, settings=settings) as cluster:
            with cluster.session(1) as session:
                dataset_v2.create(session, factor=3)
                dataset_v2.write(session, 1)
                for name, mode in (("bulk", "full"), ("loose", "off")):
                    session.execute(
                        f"CREATE TABLE two.{name} (p int, k int, v blob, PRIMARY KEY (p, k))"
                        f" WITH transactional_mode = '{mode}'"
                    )
                    insert = session.prepare(f"INSERT INTO two.{name} (p, k, v) VALUES (0, ?, ?)")
                    insert.consistency_level = ConsistencyLevel.ALL
                    for key in keys:
                        session.execute(insert, [key, value])
                expected = dataset_v2.snapshot(session)

            # The replacement gets every range, so that it must end up with all rows.
            cluster.nodes.append(4)
            cluster.configure({})
            cluster.output(OLD, "keygen", "--config", cluster.config, "--add=4")
            cluster.launch(OLD, 4)
            cluster.output(OLD, "node", "--config", cluster.config, "replace", "3", "4", "--no-wait")
            wait_until("node 4 has received rows", lambda: cluster.metric(4, "accordd_streamed_bytes") > 0)
            before = listing(cluster, OLD, 4)
            cluster.stop(SIGKILL, *cluster.nodes)
            self.assertEqual(before["phase"], "streaming")
            joiner = before["nodes"][3]
            self.assertEqual(joiner["state"], "replacing")
            self.assertLess(joiner["streamed_shards"], joiner["streaming_shards"])

            cluster.configure({"cluster.stream_rate": "32MiB"})
            cluster.launch(NEW, *cluster.nodes)
            wait_until("node 3 has left and exited", lambda: cluster.processes[3].poll() is not None)
            del cluster.processes[3]
            cluster.nodes.remove(3)
            cluster.configure({})
            cluster.start(NEW)
            cluster.output(NEW, "node", "list", "--wait", "--config", cluster.config)
            after = listing(cluster, NEW, 4)
            self.assertEqual(after["phase"], "stable")
            self.assertEqual([node["state"] for node in after["nodes"]], ["normal", "normal", "left", "normal"])
            with cluster.session(4) as session:
                self.assert_same(dataset_v2.snapshot(session), expected)
                dataset_v2.verify(session, 1)
                for name in ("bulk", "loose"):
                    rows = dataset_v2.execute(session, f"SELECT k, v FROM two.{name}")
                    self.assertTrue(rows == [(key, value) for key in keys], name)
            self.assertEqual(cluster.metric(4, "accordd_quorum_read_repairs_total"), 0)

    def test_an_interrupted_move_of_hardened_tables_finishes(self):
        keys = [str(g) for g in range(16)]
        with released_cluster(5) as cluster:
            vault.create(cluster)
            inserts = "".join(f"INSERT INTO vault.sym (g, c, v) VALUES ({g}, 0, '{g}');" for g in keys)
            vault.cql(cluster, OLD, f"BEGIN BATCH {inserts} APPLY BATCH")
            # Node 4 may be outside the batch's quorums, and must lack only the rows that the move gives it.
            repair = ("repair", f"--contact={cluster.contact(4)}", "vault")
            cluster.output(OLD, *repair)
            # The move cannot end while a member is down.
            cluster.shut_down(4)
            moving = cluster.spawn(OLD, "hardened", "--config", cluster.config, "move", "--from=5")
            self.assertIn("is on 4 of 5 nodes", moving.stdout.readline())
            moving.kill()
            cluster.stop(SIGKILL, 1, 2, 3, 5)

            cluster.start(NEW, *cluster.nodes)
            self.assertIn("node 5 ", vault.admin(cluster, NEW, "show"))
            vault.admin(cluster, NEW, "move")
            self.assertNotIn("node 5 ", vault.admin(cluster, NEW, "show"))
            self.assertIn("fetched 0", cluster.output(NEW, *repair))
            cluster.stop(SIGKILL, 5)
            found = vault.cql(cluster, NEW, f"SELECT v FROM vault.sym WHERE g IN ({', '.join(keys)})")
            self.assertCountEqual(found, ["v", *keys])

    def test_a_backup_is_verified_and_restored(self):
        with released_cluster(4, is_secure=True) as cluster:
            write_everything(cluster)
            with cluster.session(1) as session:
                expected = snapshot(session)
            cluster.output(OLD, "backup", "create", "backup", "--config", cluster.config, "--pace=100")
            cluster.stop(SIGKILL, *NODES)
            report = cluster.output(NEW, "backup", "verify", "backup")
            counts = ("  up.cells: 10 entries", "quorum tables: 8 entries", "hardened tables: 16 entries")
            for line in ("with 3 roles", *counts):
                self.assertIn(line, report)

            # Hardened tables need the same cluster id and administrator. Nothing else of the policy remains.
            shutil.rmtree(cluster.directory / "data")
            (cluster.directory / "keys/admin.policy").unlink()
            cluster.start(NEW, *NODES)
            cluster.wait_for_version(RELEASED_VERSION)
            cluster.output(NEW, "backup", "restore", "backup", "--config", cluster.config)
            with cluster.session(2) as session:
                self.assert_same(snapshot(session), expected)
                dataset.verify(session, 1)
                dataset_v2.verify(session, 1)
            dataset_v2.verify_roles(cluster, 3)
            vault.verify(cluster, NEW, 1)
            vault.verify_revoked_key(cluster)
