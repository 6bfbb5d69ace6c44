"""Tests the connections and the state file of `accordd import`. Another accordd stands in for Cassandra, because it
starts three nodes with TLS in a second. tests/migration has the tests with Cassandra."""

from ..migration.support import STATE, saved_rows
from .support import Nodes, OperationsTest, replication, wait_until

SECURE = '[tls]\nclients = "required"\n[auth]\nenabled = true\nhash_cost = 4\nsuperuser_password_file = "password"'


class ImportTest(OperationsTest):
    def cluster(self, name: str, count: int) -> Nodes:
        nodes = Nodes(self.box, name, count, SECURE)
        (self.box.dir / name / "password").write_text(f"that of the {name}")
        nodes.login = ["--user=admin", f"--password-file={name}/password", f"--tls-ca={name}/keys/ca.crt"]
        return nodes.start()

    def test_a_copy_with_logins_and_tls_outlives_a_node_of_the_source_and_continues_after_an_outage(self) -> None:
        source, target = self.cluster("source", 3), self.cluster("target", 1)
        source.cql(
            f"CREATE KEYSPACE k {replication(3)};"
            "CREATE TABLE k.t (p int PRIMARY KEY, v int) WITH transactional_mode = 'off';"
            f"UPDATE k.t SET v = 1 WHERE p IN ({', '.join(map(str, range(600)))})"
        )
        origin = [f"--from={source.contact(1)}", *(option.replace("--", "--from-") for option in source.login)]
        command = ["import", *origin, *target.contacts(), *target.login, "--no-roles", "--accept-losses", "--splits=4"]
        copying = self.box.spawn("import.log", *command, "--rate=20", "--retry-for=5s")
        wait_until("rows are saved", lambda: saved_rows(self.box) or copying.poll() is not None)
        self.assert_fails(2, "another import is using it", *command)
        source.kill(1)
        before = saved_rows(self.box)
        wait_until("more are saved", lambda: saved_rows(self.box) > before + 20 or copying.poll() is not None)
        self.assertIsNone(copying.poll(), self.box.read("import.log"))
        source.kill(2)
        self.assertEqual(copying.wait(), 1)
        self.assertIn("the same command continues the copy", self.box.read("import.log"))

        source.start()
        saved = saved_rows(self.box)
        self.assertRegex(self.box.run(*command), rf"Continuing after {saved} rows[^$]*copied k.t: 600 rows")
        self.assertIn("Rows compared: 600. Rows that differ: 0.", self.box.run(*command, "--verify"))
        self.assertIn("which --mode does not change", self.box.run(*command, "--dry-run", "--mode=full"))
        anonymous = (option for option in command if not option.startswith(("--from-user", "--from-password")))
        self.assert_fails(1, "the source requires a login; give --from-user", *anonymous)

        (self.box.dir / STATE).write_text("{")
        self.assert_fails(2, "state file .* cannot be read", *command)
        self.assert_fails(2, "no user keyspace or table k.T", *command, "--only=k.T")
        self.assert_fails(2, "stale replica", *command, "--verify", "--repair", "--from-consistency=one")
        self.assert_fails(2, "use --password-file", *command, "--password=visible")
        self.assert_fails(
            1, "connecting to the source: .*TLS", *(option for option in command if "from-tls" not in option)
        )

    def test_a_grant_that_the_target_has_through_another_role_is_no_error(self) -> None:
        source, target = self.cluster("source", 1), self.cluster("target", 1)
        roles = "CREATE ROLE ann; CREATE ROLE staff;"
        source.cql(f"{roles} GRANT staff TO ann; CREATE KEYSPACE k {replication(1)}; GRANT SELECT ON KEYSPACE k TO ann")
        target.cql(f"{roles} CREATE ROLE team; GRANT staff TO team; GRANT team TO ann")
        origin = [f"--from={source.contact(1)}", *(option.replace("--", "--from-") for option in source.login)]
        self.box.run("import", *origin, *target.contacts(), *target.login, "--accept-losses", "--schema-only")
        self.assertIn("SELECT", "".join(target.cql("LIST ALL PERMISSIONS OF ann")))

    def test_neither_a_copy_nor_a_repair_destroys_what_was_written_after_the_switch(self) -> None:
        source, target = Nodes(self.box, "source", 1).start(), Nodes(self.box, "target", 1).start()
        source.cql(
            f"CREATE KEYSPACE k {replication(1)}; USE k;"
            "CREATE TABLE t (p int PRIMARY KEY, v int) WITH transactional_mode = 'off';"
            "CREATE TABLE n (p int PRIMARY KEY, n counter); CREATE TABLE keys (p int PRIMARY KEY);"
            "UPDATE t SET v = 1 WHERE p IN (1, 2); UPDATE n SET n = n + 1 WHERE p = 1"
        )
        copy = ["import", f"--from={source.contact(1)}", *target.contacts(), "--splits=2", "--expiry-tolerance=0s"]
        repair = [*copy, "--verify", "--repair"]
        self.box.run(*copy)
        # Before the switch, the target misses a deletion and an increment.
        source.cql(
            "DELETE FROM k.t WHERE p = 2; UPDATE k.t SET v = 2 WHERE p = 1; UPDATE k.n SET n = n + 1 WHERE p = 1"
        )
        self.assert_fails(2, "(?s)DELETE 1 rows.*Pass --yes", *repair)
        self.assertEqual(target.cql("SELECT v FROM k.t"), ["1", "1"])
        repair.append("--yes")
        self.assertRegex(self.box.run(*repair), r"Rows deleted: 1\..*\n.*Repaired: 2. Rows that differ: 0\.")

        target.cql(
            "UPDATE k.t SET v = 3 WHERE p = 3; UPDATE k.n SET n = n + 5 WHERE p = 1; INSERT INTO k.keys (p) VALUES (1)"
        )
        dump = "SELECT * FROM k.t; SELECT * FROM k.n; SELECT * FROM k.keys"
        expected = target.cql(dump)
        for command in (copy, repair):
            refused = self.box.attempt(*command)
            self.assertEqual(refused.returncode, 3, refused.stderr)
            self.assertRegex(refused.stdout, r"newer: k.n \(p = 1\).*\nnewer: k.t \(p = 3\).*\nNothing was changed")
        self.assertIn("its write time is unknown", self.box.attempt(*repair, "--only=k.keys").stdout)
        self.assertEqual(target.cql(dump), expected)
        self.box.run(*repair, "--overwrite-newer")
        self.assertEqual(target.cql(dump), source.cql(dump))
