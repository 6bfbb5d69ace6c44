"""Tests `accordd backup` with wrong clocks, rival commands, a failing store and a lost quorum. Needs `cc`."""

import itertools
import shutil
import signal
import subprocess
import threading
from hashlib import sha256
from pathlib import Path

from ..clock import Clock
from .bucket import Bucket
from .support import TIMEOUT_S, Nodes, OperationsTest, replication, wait_until
from .test_backup import BANK, QUERIES, SCHEMA, STEPS, Sequence

PLACE = "s3://backups/b"
FIRST_PART = "b/transactional/00000000.part"


def fingerprint(directory: Path) -> dict[Path, tuple[int, bytes]]:
    """The modification time and the contents of everything in a directory."""
    paths = [directory, *directory.rglob("*")]
    return {
        path: (path.stat().st_mtime_ns, sha256(path.read_bytes()).digest() if path.is_file() else b"") for path in paths
    }


class ClockTest(OperationsTest):
    def start_shifted(self, *shifts: float) -> Nodes:
        """A cluster with a node for each of these errors of a clock, in seconds."""
        nodes = Nodes(self.box, "old", len(shifts))
        for node, seconds in zip(nodes.ids, shifts, strict=True):
            nodes.serve(node, env=Clock(self.box.dir / f"clock-{node}", seconds).env)
        return nodes.start()

    def test_a_backup_from_the_future_is_restored_and_later_writes_replace_its_rows(self) -> None:
        old = self.start_shifted(86_400)
        old.cql(f"CREATE KEYSPACE k {replication(1)}; CREATE TABLE k.t (p int PRIMARY KEY, v int)")
        old.cql("INSERT INTO k.t (p, v) VALUES (1, 0); INSERT INTO k.t (p, v) VALUES (2, 0)")
        self.box.run(*old.backup("create", "b"))
        old.kill(1)
        new = Nodes(self.box, "new", 3).start()
        restored = self.box.attempt(*new.backup("restore", "b", "--replication-factor=3"))
        self.assertEqual(restored.returncode, 0, restored.stderr)
        self.assertIn("the cluster time steps forward to the backup's", restored.stderr)
        self.assertEqual(new.cql("UPDATE k.t SET v = 1 WHERE p = 1; SELECT v FROM k.t WHERE p = 1"), ["1"])
        new.kill(*new.ids)
        self.assertEqual(new.start().cql("UPDATE k.t SET v = 2 WHERE p = 2; SELECT v FROM k.t WHERE p = 2"), ["2"])

    def test_a_backup_is_a_prefix_of_a_sequence_while_the_clocks_differ(self) -> None:
        nodes = self.start_shifted(-0.2, 0, 0.2)
        nodes.cql(f"CREATE KEYSPACE bank {replication(3)}; CREATE TABLE bank.sequence (n int PRIMARY KEY)")
        sequence = Sequence(nodes, 1)
        sequence.start()
        self.addCleanup(sequence.stop)
        wait_until("the load runs", lambda: sequence.acknowledged > 20)
        acknowledged = {}
        for location in ("a", "b", "c"):
            acknowledged[location] = sequence.acknowledged
            self.box.run(*nodes.backup("create", location, "--pace=100"))
        sequence.stop()
        nodes.kill(*nodes.ids)
        for location, least in acknowledged.items():
            new = Nodes(self.box, f"new-{location}", 1).start()
            self.box.run(*new.backup("restore", location, "--replication-factor=1"))
            numbers = sorted(map(int, new.cql("SELECT n FROM bank.sequence")))
            self.assertEqual(numbers, list(range(len(numbers))))
            self.assertGreaterEqual(len(numbers), least)
            new.kill(1)


class LocationTest(OperationsTest):
    def setUp(self) -> None:
        super().setUp()
        self.node = Nodes(self.box, "old", 1).start()
        table = "CREATE TABLE k.t (p int PRIMARY KEY); INSERT INTO k.t (p) VALUES (1)"
        self.node.cql(f"CREATE KEYSPACE k {replication(1)}; {table}")

    def create(self, location: str) -> tuple[str, ...]:
        return self.node.backup("create", location, "--pace=100")

    def hold_first_part(self, bucket: Bucket) -> tuple[subprocess.Popen[bytes], threading.Event]:
        """Starts a backup, whose write of its first part reaches the bucket only once the event is set."""
        arrived, released = threading.Event(), threading.Event()

        def hold(method: str, key: str) -> None:
            if (method, key) == ("PUT", FIRST_PART) and not arrived.is_set():
                arrived.set()
                released.wait(TIMEOUT_S)

        bucket.intercept = hold
        self.addCleanup(released.set)
        creating = self.box.spawn("first.log", *self.create(PLACE))
        self.assertTrue(arrived.wait(TIMEOUT_S), self.box.read("first.log"))
        return creating, released

    def test_a_data_directory_is_refused_as_the_location(self) -> None:
        (journal,) = self.box.dir.rglob("journal")
        shutil.copytree(journal.parent, self.box.dir / "copy", ignore=shutil.ignore_patterns("rows", "journal"))
        for location in (journal.parent, self.box.dir / "copy"):
            self.assert_fails(1, "belongs to a node's data directory", *self.create(str(location)))
            self.assertTrue((location / "LOCK").exists())
            self.assertFalse((location / "progress.json").exists())

    def test_of_several_backups_to_one_directory_exactly_one_succeeds(self) -> None:
        for location in ("a", "b", "c", "d"):
            rivals = [self.box.spawn(f"{number}.log", *self.create(location)) for number in range(3)]
            self.assertEqual(sorted(rival.wait(TIMEOUT_S) for rival in rivals), [0, 1, 1])
            for number, rival in enumerate(rivals):
                expected = "another backup is being written|never overwritten" if rival.returncode else "is complete"
                self.assertRegex(self.box.read(f"{number}.log"), expected)
            self.assertIn("k.t: 1 entry", self.box.run("backup", "verify", location))
            names = {path.name for path in (self.box.dir / location).iterdir()}
            self.assertEqual(names, {"manifest.json", "transactional"})

    def test_a_second_backup_to_a_bucket_is_refused_while_the_first_runs(self) -> None:
        bucket = Bucket(self.box)
        creating, released = self.hold_first_part(bucket)
        self.assert_fails(1, "another backup is being written", *self.create(PLACE))
        released.set()
        self.assertEqual(creating.wait(TIMEOUT_S), 0, self.box.read("first.log"))
        self.assertIn("k.t: 1 entry", self.box.run("backup", "verify", PLACE))
        self.assertEqual(set(bucket.files), {"b/manifest.json", FIRST_PART})

    def test_a_frozen_backup_to_a_bucket_is_replaced_and_its_late_write_is_refused(self) -> None:
        bucket = Bucket(self.box)
        creating, released = self.hold_first_part(bucket)
        creating.send_signal(signal.SIGSTOP)
        self.node.kill(1)
        self.node.start().cql("INSERT INTO k.t (p) VALUES (2)")
        again = self.box.attempt(*self.create(PLACE))
        self.assertRegex(again.stderr + again.stdout, "(?s)waiting up to 15 s.*starting again.*is complete")
        complete = dict(bucket.files)
        released.set()
        creating.send_signal(signal.SIGCONT)
        self.assertEqual(creating.wait(TIMEOUT_S), 1)
        self.assertIn("another command has taken over", self.box.read("first.log"))
        self.assertEqual(bucket.files, complete)
        self.assertIn("k.t: 2 entries", self.box.run("backup", "verify", PLACE))

    def test_a_failed_backup_frees_the_bucket_and_is_continued(self) -> None:
        bucket = Bucket(self.box)
        bucket.intercept = lambda method, key: 403 if (method, key) == ("PUT", FIRST_PART) else None
        self.assert_fails(1, "403", *self.create(PLACE))
        bucket.intercept = lambda _method, _key: None
        again = self.box.attempt(*self.create(PLACE), "--resume")
        self.assertRegex(again.stderr + again.stdout, "(?s)^continuing backup.*is complete")

    def test_a_bucket_that_times_out_and_demands_checksums_needs_no_variables(self) -> None:
        bucket = Bucket(self.box)
        bucket.demands_checksums = True
        bucket.slow_writes = {"b/LOCK", FIRST_PART, "b/manifest.json"}
        self.box.run(*self.create(PLACE))
        self.assertEqual((set(bucket.files), bucket.slow_writes), ({"b/manifest.json", FIRST_PART}, set()))
        self.assertIn("k.t: 1 entry", self.box.run("backup", "verify", PLACE))
        for mistyped in ("s3:/backups/c", "S3:backups/c", "s3//backups/c"):
            self.assert_fails(2, "write s3://BUCKET/PREFIX", *self.create(mistyped))
        self.assertEqual(list(self.box.dir.glob("[sS]3*")), [])
        self.assert_fails(2, "7d for days", "backup", "prune", PLACE, "--keep=7")

    def test_a_request_is_retried_more_than_ten_times(self) -> None:
        bucket, attempts = Bucket(self.box), itertools.count(1)
        bucket.intercept = lambda method, key: (
            503 if (method, key) == ("PUT", FIRST_PART) and next(attempts) <= 11 else None
        )
        self.box.run(*self.create(PLACE))
        self.assertEqual(next(attempts), 13)

    def test_a_store_without_conditional_writes_gets_a_warning_and_a_missing_bucket_an_error(self) -> None:
        Bucket(self.box).has_conditions = False
        created = self.box.attempt(*self.create(PLACE))
        self.assertRegex(created.stderr + created.stdout, "(?s)does not support conditional writes.*is complete")
        self.box.env["AWS_CONDITIONAL_PUT"] = "disabled"
        created = self.box.attempt(*self.create("s3://backups/c"))
        self.assertRegex(created.stderr + created.stdout, "(?s)does not support conditional writes.*is complete")
        self.assert_fails(1, "the bucket does not exist", *self.create("s3://other/b"))
        self.assert_fails(1, "the bucket does not exist", "backup", "verify", "s3://other/b")


class SalvageTest(OperationsTest):
    def salvage(self, nodes: Nodes, *survivors: int, location: str = "b") -> tuple[str, ...]:
        directories = (f"--data-dir={nodes.name}/data/node-{node}" for node in survivors)
        return ("backup", "salvage", location, nodes.config, *directories)

    def assert_shut_out(self, old: Nodes, new: Nodes) -> None:
        """Starts node 2 of `old` in the place of node 2 of `new`."""
        new.kill(2)
        text = self.box.read(f"{old.name}/2.toml")
        for offset in range(19):
            text = text.replace(str(old.port + offset), str(new.port + offset))
        (self.box.dir / old.name / "returned.toml").write_text(text)
        logged = len(self.box.read(f"{new.name}/1.log"))
        returned = self.box.spawn("returned.log", "serve", f"--config={old.name}/returned.toml", "--node=2")
        wait_until("node 1 refuses it", lambda: " refused: " in self.box.read(f"{new.name}/1.log")[logged:])
        self.assertEqual(new.metric(1, "accordd_link_connected"), len(new.ids) - 2)
        returned.kill()

    def test_the_last_of_three_disks_gives_tables_schema_and_roles_to_a_new_cluster(self) -> None:
        old = Nodes.with_logins(self.box, "old", 3, "old password").start()
        old.cql(f"{SCHEMA} CONSISTENCY ALL; {' '.join(STEPS)}")
        expected = old.cql(f"CONSISTENCY ALL; {QUERIES} DESCRIBE KEYSPACE k")
        self.assert_fails(1, "its node is running", *self.salvage(old, 1), "--yes")
        old.kill(2, 3)
        self.assert_fails(1, "no backup was taken.*accordd backup salvage", *old.backup("create", "online"))
        old.kill(1)
        shutil.rmtree(self.box.dir / "old/data/node-3")
        before = fingerprint(self.box.dir / "old/data")

        self.assert_fails(2, "not a data directory: it does not exist", *self.salvage(old, 1, 3), "--yes")
        self.assert_fails(2, "two data directories are of node 1", *self.salvage(old, 1, 1), "--yes")
        self.assert_fails(2, "inside the data directory", *self.salvage(old, 1, location="old/data/node-1/b"), "--yes")
        asked = self.box.attempt(*self.salvage(old, 1))
        self.assertEqual(asked.returncode, 2, asked.stderr)
        self.assertIn("Pass --yes", asked.stderr)
        self.assertRegex(asked.stdout, "(?s)node 2 is missing.*keyspace k, transactional tables: 1 of 3 replicas.*LOST")
        self.assertFalse((self.box.dir / "b").exists())

        self.box.run(*self.salvage(old, 1), "--yes")
        self.assertEqual(fingerprint(self.box.dir / "old/data"), before)
        self.assert_fails(1, "never overwritten", *self.salvage(old, 1), "--yes")
        self.assertRegex(self.box.run("backup", "verify", "b"), r"(?s)with 2 roles.*was salvaged.*  k\.t: 3 entries\n")

        same = Nodes(self.box, "same", 1, like=old).start()
        self.assert_fails(
            1, r"nothing was changed.*new \[cluster\] id", *same.backup("restore", "b", "--replication-factor=1")
        )
        same.kill(1)
        new = Nodes.with_logins(self.box, "new", 3, "new password").start()
        self.box.run(*new.backup("restore", "b"))
        new.login = old.login
        self.assert_shut_out(old, new)
        self.assertEqual(new.cql(f"CONSISTENCY QUORUM; {QUERIES} DESCRIBE KEYSPACE k"), expected)
        self.assertEqual(new.cql("SELECT c FROM k.t WHERE v = 'a'", "--user=reader", "--password=only reads"), ["1"])

    def test_the_commands_that_fail_without_a_majority_point_to_the_salvage(self) -> None:
        nodes = Nodes(self.box, "old", 3).start()
        nodes.cql(f"CREATE KEYSPACE k {replication(1)}")
        nodes.kill(2, 3)
        shutil.rmtree(self.box.dir / "old/data/node-2")
        advice = "accordd backup salvage"
        wait_until("status has the advice", lambda: advice in self.box.attempt("status", nodes.config).stdout)
        rebuilding = self.box.spawn("rebuild.log", "rebuild", "--config=old/2.toml", "--node=2")
        self.assert_fails(1, advice, "node", "remove", "3", nodes.config)
        self.box.await_output(rebuilding, "rebuild.log", advice)
        self.assert_fails(1, advice, *nodes.backup("create", "backups/b"))
        self.assertFalse((self.box.dir / "backups").exists())

    def test_a_rebuild_waits_for_the_node_with_the_last_copy_which_the_salvage_reads_too(self) -> None:
        old = Nodes(self.box, "old", 5, deadline="2s", cluster_keys='fence_after = "3s"')

        def succeed(statement: str) -> None:
            wait_until(statement, lambda: self.box.attempt("cql", *old.contacts(), "-e", statement).returncode == 0)

        def start(*nodes: int) -> None:
            for node in nodes:
                old.serve(node)

        old.start()
        for keyspace in ("k", "moved"):
            succeed(f"CREATE KEYSPACE IF NOT EXISTS {keyspace} {replication(3)}")
        succeed("CREATE TABLE IF NOT EXISTS k.t (p int PRIMARY KEY)")
        # Of the partitions on nodes 1 to 3, only node 2 keeps the rows.
        old.kill(1)
        succeed("".join(f"INSERT INTO k.t (p) VALUES ({p});" for p in range(40)))
        old.kill_when_written(2, 3)
        shutil.rmtree(self.box.dir / "old/data/node-3")
        start(1)
        # A move that waits for a node fences it, but only in the shards whose other replicas have its writes.
        succeed(f"ALTER KEYSPACE moved {replication(4)}")
        wait_until("node 2 is fenced", lambda: "node 2 is fenced" in self.box.read("old/1.log"))

        old.kill(1, 4, 5)
        self.box.run(*self.salvage(old, 1, 2, 4, 5), "--yes")
        self.assertIn("k.t: 40 entries", self.box.run("backup", "verify", "b"))

        start(1, 4, 5)
        rebuilding = self.box.spawn("rebuild.log", "rebuild", "--config=old/3.toml", "--node=3")
        self.box.await_output(rebuilding, "rebuild.log", "waiting for node 2 to answer")
        start(2)
        self.assertEqual(rebuilding.wait(TIMEOUT_S), 0, self.box.read("rebuild.log"))
        self.assertEqual(old.start().cql("SELECT count(*) FROM k.t"), ["40"])

    def test_a_node_that_was_killed_under_load_gives_whole_transactions(self) -> None:
        old = Nodes(self.box, "old", 3).start()
        self.box.run("workload", "simplebank", "init", *old.contacts(), *BANK)
        options = ("--duration=1h", "--type=payment", "--clients=16")
        load = self.box.spawn("load.log", "workload", "simplebank", "run", *old.contacts(), *BANK, *options)
        paths = old.metric(1, "accordd_paths_total")
        wait_until("the load runs", lambda: old.metric(1, "accordd_paths_total") > paths + 200)
        old.kill(1, 2, 3)
        load.kill()
        self.box.run(*self.salvage(old, 1), "--yes")
        kinds = {line.split("\t")[0] for line in self.box.read("b/losses.txt").splitlines()}
        self.assertLessEqual(kinds, {"omitted", "dependent"})
        new = Nodes(self.box, "new", 1).start()
        self.box.run(*new.backup("restore", "b", "--replication-factor=1"))
        # A payment that builds on a lost one carries a part of it into the backup, and is listed for that reason.
        checked = self.box.attempt("workload", "simplebank", "check", *new.contacts(), *BANK)
        self.assertIn(checked.returncode, (0, 3) if "dependent" in kinds else (0,), checked.stdout + checked.stderr)

    def test_a_lost_shard_is_reported_with_the_transactions_that_it_tears(self) -> None:
        old = Nodes(self.box, "old", 2).start()
        inserts = "".join(f"INSERT INTO k.t (p) VALUES ({p});" for p in range(20))
        schema = f"CREATE KEYSPACE k {replication(1)}; CREATE TABLE k.t (p int PRIMARY KEY)"
        old.cql(f"{schema}; BEGIN TRANSACTION {inserts} COMMIT TRANSACTION; SELECT p FROM k.t")
        old.kill_when_written(1, 2)
        self.assertIn("NO REPLICA of 50 % of the partitions REMAINS", self.box.run(*self.salvage(old, 1), "--yes"))
        self.assertRegex(self.box.read("b/losses.txt"), r"(?m)^partial\t.*\tk\.t \(p = 7\)")
        self.box.run(*self.salvage(old, 1, 2, location="whole"), "--yes")
        self.assertIn("k.t: 20 entries", self.box.run("backup", "verify", "whole"))

    def test_hardened_tables_are_salvaged_for_nodes_with_new_keys(self) -> None:
        old = Nodes(self.box, "old", 4).start()
        old.cql(f"CREATE KEYSPACE h {replication(4)}")
        table = "CREATE TABLE h.t (p int PRIMARY KEY, v text) WITH hardened = true"
        self.box.run("hardened", old.config, "ddl", f"CREATE KEYSPACE h {replication(4)}", table)
        self.box.run("hardened", old.config, "add-client", "app", "--out=app.key", "--write=h")
        inserts = "".join(f"INSERT INTO h.t (p, v) VALUES ({p}, 'value {p}');" for p in range(8))
        old.cql(f"{inserts} DELETE FROM h.t WHERE p = 3", "--key=app.key")
        self.assert_fails(2, "pass --config", "backup", "create", "b", *old.contacts())
        self.assertFalse((self.box.dir / "b").exists())
        old.kill(*old.ids)
        self.assertIn("keyspace h, hardened tables: 2 of 4 replicas", self.box.run(*self.salvage(old, 1, 3), "--yes"))

        (self.box.dir / "old/data").rename(self.box.dir / "kept")
        self.assert_fails(1, "nothing was changed.*only new keys", *old.start().backup("restore", "b"))
        old.kill(*old.ids)
        shutil.rmtree(self.box.dir / "old/data")
        (self.box.dir / "kept").rename(self.box.dir / "old/data")
        new = Nodes(self.box, "new", 4, like=old).start()
        self.box.run(*new.backup("restore", "b"))
        partial = new.backup("restore", "b", "--keyspace=h", "--as=copy")
        self.assert_fails(1, "(?s)nothing was changed: NOT RESTORED: h.t.*--skip-hardened", *partial)
        self.box.run(*partial, "--skip-hardened")
        self.assert_shut_out(old, new)
        found = [new.cql(f"SELECT v FROM h.t WHERE p = {p}", "--key=app.key") for p in range(8)]
        self.assertEqual(found, [[] if p == 3 else [f"value {p}"] for p in range(8)])
