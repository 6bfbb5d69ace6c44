"""Tests `accordd backup continuous`, `list`, `prune` and `restore --until` on processes."""

import json
import shutil
import signal
import subprocess
import unittest
from datetime import datetime
from typing import Any

from . import test_backup
from .support import Nodes, OperationsTest, replication, wait_until

BANK = ("--customers=300", "--timeout=60s")


def micros(text: str) -> int:
    return round(datetime.fromisoformat(text).timestamp() * 10**6)


class CaptureTest(OperationsTest):
    location = "b"

    def follow(self, nodes: Nodes, *options: str) -> subprocess.Popen[bytes]:
        command = nodes.backup("continuous", self.location, "--period=200ms", "--pace=100", *options)
        return self.box.spawn("backup.log", *command)

    def listing(self) -> Any:
        listed = self.box.attempt("backup", "list", self.location, "--json")
        return json.loads(listed.stdout or '{"restorable": [], "full": []}')

    def now(self, nodes: Nodes) -> int:
        """A time of the cluster after all that it has acknowledged."""
        nodes.cql("INSERT INTO clock.t (p, v) VALUES (1, 1)")
        return int(nodes.cql("SELECT writetime(v) FROM clock.t")[0])

    def await_coverage(self, nodes: Nodes) -> None:
        time = self.now(nodes)
        wait_until(
            "the backup has caught up", lambda: any(micros(it["to"]) >= time for it in self.listing()["restorable"])
        )

    def start(self, nodes: Nodes) -> Nodes:
        nodes.start().cql(
            f"CREATE KEYSPACE clock {replication(len(nodes.ids))}; CREATE TABLE clock.t (p int PRIMARY KEY, v int)"
        )
        return nodes


class ContinuousBackupTest(CaptureTest):
    def test_a_dropped_table_returns_as_it_was_a_second_before(self) -> None:
        nodes = self.start(Nodes(self.box, "old", 3))
        self.box.run("workload", "simplebank", "init", *nodes.contacts(), *BANK)
        nodes.cql("CREATE TABLE bank.sequence (n int PRIMARY KEY)")
        total = nodes.cql("SELECT sum(balance) FROM bank.accounts")
        run = ("workload", "simplebank", "run", *nodes.contacts(), *BANK, "--duration=1h", "--type=payment")
        load = self.box.spawn("load.log", *run, "--clients=4", "--rate=200")
        sequence = test_backup.Sequence(nodes, 3)
        sequence.start()
        backup = self.follow(nodes)
        try:
            self.box.await_output(backup, "backup.log", "is complete")
            # Before its first segment, the command has nothing to continue from.
            self.await_coverage(nodes)
            backup.kill()
            backup.wait()
            nodes.kill(1)
            backup = self.follow(nodes)
            acknowledged = sequence.acknowledged + 20
            wait_until("the load runs", lambda: sequence.acknowledged > acknowledged)
            moment = self.now(nodes)
            wait_until("a second has passed", lambda: self.now(nodes) > moment + 10**6)
            nodes.cql("DROP TABLE bank.accounts")
        finally:
            sequence.stop()
            load.kill()
        self.await_coverage(nodes)
        backup.send_signal(signal.SIGTERM)
        self.assertEqual(backup.wait(), 0, self.box.read("backup.log"))
        self.assertEqual(len(self.listing()["full"]), 1, self.box.read("backup.log"))
        nodes.start()

        table = ("--table=bank.accounts", "--as=bank.recovered")
        self.assert_fails(1, "no transactional or quorum table bank.accounts", *nodes.backup("restore", "b", *table))
        self.box.run(*nodes.backup("restore", "b", f"--until={moment}", *table))
        self.assertEqual(nodes.cql("SELECT sum(balance) FROM bank.recovered"), total)
        self.assert_fails(1, "bank.recovered exists", *nodes.backup("restore", "b", f"--until={moment}", *table))
        rows = nodes.cql("SELECT id, kind, balance, writetime(balance) FROM bank.recovered")
        self.assertGreater(max(int(row.rpartition(",")[2]) for row in rows), micros(self.listing()["full"][0]["point"]))
        self.assertLessEqual(max(int(row.rpartition(",")[2]) for row in rows), moment)
        nodes.kill(1, 2, 3)

        new = Nodes(self.box, "new", 1).start()
        self.box.run(*new.backup("restore", "b", f"--until={moment}", "--replication-factor=1"))
        self.assertEqual(new.cql("SELECT id, kind, balance, writetime(balance) FROM bank.accounts"), rows)
        numbers = sorted(map(int, new.cql("SELECT n FROM bank.sequence")))
        self.assertEqual(numbers, list(range(len(numbers))))
        self.assertTrue(acknowledged < len(numbers) < sequence.acknowledged)

    def test_a_renamed_and_an_undropped_table(self) -> None:
        nodes = self.start(Nodes(self.box, "old", 1))
        nodes.cql(f"""CREATE KEYSPACE k {replication(1)}; CREATE TABLE k.a (p int PRIMARY KEY, v int);
            CREATE TABLE k.gone (p int PRIMARY KEY); INSERT INTO k.gone (p) VALUES (7); DROP TABLE k.gone;
            INSERT INTO k.a (p, v) VALUES (1, 1)""")
        backup = self.follow(nodes)
        self.box.await_output(backup, "backup.log", "is complete")
        before = self.now(nodes)
        nodes.cql("""ALTER TABLE k.a RENAME TO b; ALTER TABLE k.b RENAME COLUMN v TO w;
            ALTER TABLE k.b ALTER w TYPE bigint; CREATE JOB j AS UPDATE k.b SET w += 5000000000""")
        wait_until("the job is done", lambda: nodes.cql("SELECT state FROM accord.jobs") == ["done"])
        self.await_coverage(nodes)
        self.box.run(*nodes.backup("restore", "b", "--table=k.b", "--as=k.late"))
        self.box.run(*nodes.backup("restore", "b", f"--until={before}", "--table=k.a", "--as=k.early"))
        self.assertEqual(nodes.cql("SELECT w FROM k.late") + nodes.cql("SELECT v FROM k.early"), ["5000000001", "1"])

        nodes.cql("UNDROP TABLE k.gone")
        restore = nodes.backup("restore", "b", "--table=k.gone", "--as=k.copy")
        wait_until("a backup has the table", lambda: self.box.attempt(*restore).returncode == 0)
        self.assertEqual(nodes.cql("SELECT p FROM k.copy"), ["7"])

    def test_schema_roles_deletions_gaps_and_pruning(self) -> None:
        nodes = self.start(Nodes.with_logins(self.box, "old", 1, "secret"))
        nodes.cql(f"""CREATE KEYSPACE k {replication(1)}; CREATE TABLE k.t (p int, c int, v int, PRIMARY KEY (p, c));
            CREATE TABLE k.q (p int PRIMARY KEY) WITH transactional_mode = 'off'; INSERT INTO k.q (p) VALUES (1);
            INSERT INTO k.t (p, c, v) VALUES (1, 1, 1); INSERT INTO k.t (p, c, v) VALUES (1, 2, 2)""")
        backup = self.follow(nodes)
        self.box.await_output(backup, "backup.log", "is complete")
        self.assert_fails(2, "must be above zero", *nodes.backup("continuous", "b", "--period=0s"))
        self.assert_fails(1, "another backup", *nodes.backup("continuous", "b"))
        nodes.cql(f"""DELETE FROM k.t WHERE p = 1 AND c > 1; ALTER TABLE k.t ADD w int; INSERT INTO k.q (p) VALUES (2);
            UPDATE k.t SET w = 5 WHERE p = 1 AND c = 1; CREATE ROLE ann WITH LOGIN = true AND PASSWORD = 'a';
            CREATE KEYSPACE late {replication(1)}; CREATE TABLE late.t (p int PRIMARY KEY);
            INSERT INTO late.t (p) VALUES (7); GRANT SELECT ON late.t TO ann""")
        self.await_coverage(nodes)
        moment = self.now(nodes)
        nodes.cql("DROP KEYSPACE late; TRUNCATE k.t")
        self.await_coverage(nodes)

        new = Nodes.with_logins(self.box, "new", 1, "secret").start()
        self.assert_fails(
            1, "it can restore any time from", *new.backup("restore", "b", "--until=2020-01-01T00:00:00Z")
        )
        self.assert_fails(2, "give a time in UTC", *new.backup("restore", "b", "--until=yesterday"))
        restore = new.backup("restore", "b", f"--until={moment}")
        self.assert_fails(1, r"nothing was changed: .* lack their writes after .*: k\.q\n", *restore)
        self.box.run(*restore, "--accept-loss")
        self.assertEqual(new.cql("SELECT p, c, v, w FROM k.t"), ["1,1,1,5"])
        self.assertEqual(new.cql("SELECT p FROM late.t", "--user=ann", "--password=a"), ["7"])
        self.assertEqual(new.cql("SELECT p FROM k.q"), ["1"], "a quorum table is as in the full backup")

        last = self.now(nodes)
        self.box.run("backup", "stop", nodes.config, *nodes.login)
        self.assertEqual(backup.wait(), 0)
        self.assertGreaterEqual(micros(self.listing()["restorable"][-1]["to"]), last)
        self.assertIn("ended by `accordd backup stop`", self.box.read("backup.log"))
        nodes.cql("INSERT INTO k.t (p, c) VALUES (9, 9)")
        missed = self.now(nodes)
        backup = self.follow(nodes)
        self.box.await_output(backup, "backup.log", "is complete")
        self.await_coverage(nodes)
        self.assertEqual(len(self.listing()["restorable"]), 3, "the full backup of the stop is a moment of its own")
        copy = ("--table=k.t", "--as=k.copy")
        self.assert_fails(1, "cannot restore", *nodes.backup("restore", "b", f"--until={missed}", *copy))

        self.assertIn("deleted 0 full backups", self.box.run("backup", "prune", "b", "--keep=1h"))
        self.assertIn("would delete 2 full backups", self.box.run("backup", "prune", "b", "--keep=0s", "--dry-run"))
        self.assertIn("deleted 2 full backups", self.box.run("backup", "prune", "b", "--keep=0s"))
        self.assertEqual(len(list((self.box.dir / "b").glob("full-*"))), 1)
        self.assertIn("intact", self.box.run("backup", "verify", "b"))
        self.box.run(*nodes.backup("restore", "b", *copy))
        self.assertEqual(nodes.cql("SELECT p, c FROM k.copy"), ["9,9"])
        # The changes lack the rows of that restore, so another full backup follows.
        wait_until("there is a new full backup", lambda: len(self.listing()["full"]) == 2)
        # Without it, the location is as if the command had been killed before it.
        self.await_coverage(nodes)
        backup.kill()
        backup.wait()
        shutil.rmtree(max((self.box.dir / "b").glob("full-*")))
        backup = self.follow(nodes)
        self.box.await_output(backup, "backup.log", "is complete")
        self.assertIn("cannot be restored whole", self.box.read("backup.log"))

        backup.kill()
        backup.wait()
        segment = min((self.box.dir / "b/changes").glob("*.part"))
        segment.write_bytes(segment.read_bytes()[:-1])
        self.assert_fails(1, "the file is damaged", "backup", "verify", "b")
        self.assert_fails(1, "of another cluster", *new.backup("continuous", "b"))


if __name__ == "__main__":
    unittest.main()
