"""Tests hardened tables on four processes."""

import json
import os
import shutil
import subprocess

from cassandra import InvalidRequest, Unauthorized
from cassandra.query import BatchStatement, SimpleStatement

from ..launcher import HOST, LOGINS, TIMEOUT_S, replication
from .base import VARIANTS, FourNodesTest
from .cluster import NODES

DROP_AS_OF = "ALTER TABLE k.t DROP v USING TIMESTAMP 5"


class HardenedTest(FourNodesTest):
    def test_every_variant_survives_changing_quorums_and_a_kill_of_all_nodes(self):
        nodes = self.begin('[quorum]\nhint_window = "0s"')
        steps = [
            "INSERT INTO k.{0} (p, c, v) VALUES (1, 1, 'a'); INSERT INTO k.{0} (p, c, v) VALUES (1, 2, 'b');",
            "INSERT INTO k.{0} (p, c, v) VALUES (2, 1, 'x'); UPDATE k.{0} SET w = [7], s = 's' WHERE p = 1 AND c = 2;",
            "DELETE FROM k.{0} WHERE p = 1 AND c = 1; DELETE FROM k.{0} WHERE p = 2;",
            "UPDATE k.{0} USING TIMESTAMP 5 SET v = 'old' WHERE p = 1 AND c = 2;",
        ]
        for absent, step in zip(NODES, steps, strict=True):
            nodes.kill(absent)
            self.cql("".join(step.format(name) for name in VARIANTS))
            nodes.start(absent)
        nodes.kill(*NODES)
        nodes.start(1, 2, 4)
        for name in VARIANTS:
            self.assertEqual(self.cql(f"SELECT * FROM k.{name} WHERE p IN (1, 2) LIMIT 2"), ["1,2,s,b,[7]"], name)

    def test_tables_move_onto_a_new_node_and_off_a_dead_one(self):
        nodes = self.begin()
        keys = range(40)
        self.cql("".join(f"INSERT INTO k.t (p, c, v) VALUES ({key}, 1, 'a');" for key in keys))
        nodes.prepare_joiner(5)
        nodes.run("node", "--config=cluster.toml", "add", "5", "--no-wait")
        nodes.serve(5)
        nodes.wait_for(5, "/metrics", r"accordd_hardened_policy_epoch 2")
        self.assert_fails("stores hardened tables", "node", "--config=cluster.toml", "remove", "4")
        self.assert_fails("only 3 members", "hardened", "--config=cluster.toml", "move", "--from=4")
        nodes.admin("move", "--to=5")
        nodes.kill(4)
        nodes.admin("move", "--from=4")
        self.assertNotIn("node 4 ", nodes.admin("show"))
        nodes.wait_for(5, "/metrics", r"accordd_repaired_entries_total [1-9]")
        nodes.wait_for(5, "/metrics", r"accordd_hardened_verifications_total [1-9]")
        nodes.kill(1)
        self.assertEqual(self.cql("".join(f"SELECT v FROM k.t WHERE p = {key};" for key in keys)).count("a"), len(keys))

    def test_only_tables_that_need_it_verify_signatures_before_they_answer(self):
        nodes = self.begin()
        for name, verifications in [("t", 0), ("cells", 0), ("half", 3)]:
            self.cql(f"INSERT INTO k.{name} (p, c, v) VALUES (1, 1, 'a')")
            self.assertIn(nodes.total("accordd_hardened_verifications_total"), {verifications, verifications * 4 // 3})
        for node in NODES:
            nodes.wait_for(node, "/metrics", r"accordd_hardened_background_verifications_total 2\n")

    def test_concurrent_reads_share_requests_also_without_a_node(self):
        nodes = self.begin()
        table = "CREATE TABLE k.usertable (y_id text PRIMARY KEY, field0 text) WITH hardened = true"
        nodes.admin("ddl", table)
        nodes.admin("grant", "app", "k.usertable")
        options = [*nodes.contacts(), "--key=app.key", "--keyspace=k", "--rf=4", "--fields=1", "--records=100"]
        nodes.run("workload", "ycsb", "init", *options)
        load = ["--workload=c", "--clients=200", "--ops=1000", "--warmup=0s", "--errors-max=0", "--format=json"]
        for absent in [(), (4,)]:
            nodes.kill(*absent)
            counts = json.loads(nodes.run("workload", "ycsb", "run", *options, *load))["workload"]["hardened"]
            self.assertGreaterEqual(counts["operations"], 1000)
            self.assertLess(counts["requests"], counts["operations"], absent)
            self.assertEqual(counts["verifications"], 0)

    def test_a_direct_driver_reads_with_a_warning_and_changes_nothing(self):
        session = self.driver(self.begin().client_port(1))
        self.cql("INSERT INTO k.t (p, c, v) VALUES (1, 1, 'a')")
        changes = ["DELETE FROM k.t WHERE p = 1", "TRUNCATE k.t", "DROP TABLE k.t", "DROP KEYSPACE k"]
        for text in [
            *changes,
            "ALTER TABLE k.t DROP v",
            "BEGIN TRANSACTION DELETE FROM k.t WHERE p = 1; COMMIT TRANSACTION",
        ]:
            with self.subTest(text), self.assertRaisesRegex((Unauthorized, InvalidRequest), "hardened"):
                session.execute(text)
        with self.assertLogs("cassandra.protocol", "WARNING") as logs:
            self.assertEqual(session.execute("SELECT v FROM k.t WHERE p = 1").one().v, "a")
        self.assertIn("trusted its coordinator", logs.output[0])

    def test_an_unmodified_driver_works_through_the_gateway(self):
        nodes = self.begin()
        gateway, session = self.gateway()
        session.set_keyspace("k")
        self.assertEqual(set(session.cluster.metadata.keyspaces["k"].tables), set(VARIANTS))
        insert, batch = session.prepare("INSERT INTO t (p, c, v) VALUES (?, ?, ?)"), BatchStatement()
        for c in range(30):
            batch.add(insert, (c % 2, c, f"v{c}"))
        session.execute(batch)
        nodes.kill(2)
        result = session.execute(SimpleStatement("SELECT c FROM t WHERE p = 1 ORDER BY c DESC", fetch_size=4))
        self.assertEqual([row.c for row in result], list(range(29, 0, -2)))
        self.assertIsNone(result.response_future.warnings)
        nodes.admin("ddl", "ALTER TABLE k.t ADD x int")
        session.execute("UPDATE t SET x = 5 WHERE p = 1 AND c = 1")
        self.assertEqual(self.cql("SELECT v, x FROM k.t WHERE p = 1 AND c = 1"), ["v1,5"])
        nodes.admin("revoke", "app")
        with self.assertRaises(Unauthorized):
            session.execute("SELECT c FROM t WHERE p = 1")
        self.assert_fails("no logins", "gateway", "--key=app.key", "--listen=0.0.0.0:0", *nodes.contacts())
        gateway.terminate()
        self.assertEqual(gateway.wait(TIMEOUT_S), 0)

    def test_the_policy_decides_who_reads_and_writes(self):
        nodes = self.begin(LOGINS)
        write, read = "INSERT INTO k.t (p, c, v) VALUES (1, 1, 'a')", "SELECT v FROM k.t WHERE p = 1"
        nodes.admin("add-client", "reader", "--out=reader.key", "--read=k.t")
        self.assert_fails("may not write", *self.shell(write, "reader.key"))
        self.assert_fails("may not read", *self.shell("SELECT v FROM k.pk WHERE p = 1", "reader.key"))
        self.assert_fails("future", *self.shell(write + " USING TIMESTAMP 9000000000000000"))
        self.cql("USE k; " + write.replace("k.t", "t"))
        self.assert_fails("requires authentication", *self.shell("USE other"))
        self.assert_fails("USING TIMESTAMP", "hardened", "--config=cluster.toml", "ddl", DROP_AS_OF)
        nodes.admin("revoke", "app")
        self.assert_fails("may not write", *self.shell(write))
        self.assertEqual(self.cql(read, "reader.key"), ["a"])
        nodes.admin("grant", "app", "k.t")
        nodes.admin("ddl", "TRUNCATE k.t")
        self.assertEqual(self.cql(read), [])
        self.assert_fails("exists already", "hardened", "--config=cluster.toml", "add-client", "x", "--out=app.key")
        self.assertNotIn("client 3", nodes.admin("show"))

    def test_a_proof_is_checked_without_the_cluster(self):
        nodes = self.begin()
        self.cql("INSERT INTO k.pk (p, c, v) VALUES (1, 1, 'needle')")
        nodes.run(*self.shell("SELECT v FROM k.pk WHERE p = 1"), "--save-proof=proof")
        self.assert_fails("'pk'", *self.shell("SELECT v FROM k.t WHERE p = 1"), "--save-proof=other")
        self.assert_fails("not a proof", *self.shell("SELECT v FROM k.pk WHERE p = 1"), "--save-proof=app.key")
        self.assertEqual(self.cql("SELECT v FROM k.pk WHERE p = 1"), ["needle"])
        nodes.kill(*NODES)
        verify = ("verify-proof", "proof", "--format=csv", "--admin-public=keys/admin.public")
        self.assertEqual(nodes.run(*verify).split(), ["v", "needle"])
        nodes.run("keygen", "--out=foreign", "--nodes=1")
        self.assert_fails("not valid", *verify[:3], "--admin-public=foreign/admin.public")
        proof = (nodes.dir / "proof").read_bytes()
        for damaged in (proof.replace(b"needle", b"noodle"), proof.replace(b"p = 1", b"p = 2"), proof[:-9], b""):
            (nodes.dir / "proof").write_bytes(damaged)
            self.assert_fails("not valid", *verify)

    def test_half_of_the_nodes_confirm_nothing(self):
        nodes = self.begin()
        admin = ("hardened", "--config=cluster.toml")
        self.assert_fails(
            "statement 2: .* cannot change", *admin, "ddl", "DROP TABLE k.t", "ALTER TABLE k.pk WITH hardened = false"
        )
        self.assertEqual(nodes.attempt(*admin, "revoke-node", "4").stderr, "")
        self.assertIn("k.t is unavailable", nodes.attempt(*admin, "revoke-node", "3").stderr)
        nodes.admin("renew-node", "3")
        nodes.kill(3)
        read = ("cql", *nodes.contacts(), "--key=app.key", "--timeout=1", "-e", "SELECT v FROM k.t WHERE p = 1")
        self.assert_fails("of the 3 that must agree", *read)
        nodes.admin("renew-node", "4")
        self.assertEqual(self.cql(read[-1]), [])
        nodes.kill(4)
        self.assert_fails("nothing was changed", *admin, "ddl", "DROP TABLE k.t")

    def test_a_node_without_data_gets_the_policy_and_refills_itself(self):
        nodes = self.begin('[quorum]\nhint_window = "0s"')
        nodes.kill(4)
        self.cql("".join(f"INSERT INTO k.t (p, c, v) VALUES ({p}, 1, 'a');" for p in range(20)))
        shutil.rmtree(nodes.dir / "node-4/hardened")
        nodes.start(4)
        nodes.wait_for(4, "/metrics", "accordd_hardened_policy_epoch 2")
        nodes.wait_for(4, "/metrics", "accordd_repaired_entries_total 20")
        self.assertEqual(nodes.run("repair", "--config=cluster.toml").count("fetched 0"), 4)

    def test_a_node_whose_accord_state_is_broken_serves_hardened_tables(self):
        nodes = self.begin()
        self.cql("INSERT INTO k.t (p, c, v) VALUES (1, 1, 'a')")
        nodes.kill(1, 2)
        for file in (nodes.dir / "node-2/journal").iterdir():
            file.write_bytes(b"damage" * 1000)
        nodes.serve(2)
        nodes.wait_for(2, "/metrics", "accordd_hardened_policy_epoch 2")
        self.assertIn("serves only hardened tables", nodes.log(2))
        self.assertEqual(self.cql("UPDATE k.t SET s = 's' WHERE p = 1; SELECT s, v FROM k.t WHERE p = 1"), ["s,a"])

    def test_a_node_that_is_told_that_it_is_outdated_refills_itself(self):
        nodes = self.begin('[quorum]\nhint_window = "0s"')
        self.cql("INSERT INTO k.t (p, c, v) VALUES (1, 1, 'a')")
        nodes.kill(4)
        shutil.copytree(nodes.dir / "node-4", nodes.dir / "copy")
        nodes.start(4)
        nodes.run("cql", f"--contact={HOST}:{nodes.client_port(4)}", "-e", f"CREATE KEYSPACE later {replication(4)}")
        nodes.kill(4)
        self.cql("DELETE FROM k.t WHERE p = 1")
        shutil.rmtree(nodes.dir / "node-4")
        shutil.move(nodes.dir / "copy", nodes.dir / "node-4")
        nodes.serve(4)
        nodes.wait_for_node(4, "has refilled", lambda: "has refilled its hardened tables" in nodes.log(4))
        self.assertIn("serves only hardened tables", nodes.log(4))
        nodes.wait_for(4, "/metrics", r"accordd_repaired_entries_total [1-9]")

    def test_the_demo_catches_its_liar_and_serve_cannot_lie(self):
        binary = os.environ["ACCORDD_BINARY"]
        report = json.loads(subprocess.check_output([binary, "demo", "--hardened", "--duration=2s", "--format=json"]))
        self.assertGreater(report["rounds"], 0)
        self.assertEqual(report["wrong_values"], 0)
        self.assertEqual({offence.partition(":")[0] for offence in report["caught"]}, {"node 4"})
        self.assertNotIn("misbehave", subprocess.check_output([binary, "serve", "--help"], text=True))
