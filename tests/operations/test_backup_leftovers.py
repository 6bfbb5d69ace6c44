"""Tests backup commands that meet the work of a lost cluster, of an earlier run, or of one beside them."""

import json
import re
import shutil
import subprocess
import threading

from .bucket import Bucket
from .support import TIMEOUT_S, Nodes, replication, wait_until
from .test_continuous_backup import CaptureTest, micros

SCHEMA = f"CREATE KEYSPACE k {replication(1)}; CREATE TABLE k.t (p int PRIMARY KEY, v int) WITH cdc = true"
FOREIGN = "is of another cluster with the same"


def fill(table: str) -> str:
    return f"UPDATE {table} SET v = 1 WHERE p IN {tuple(range(20))}"


class LeftoverTest(CaptureTest):
    def begin(self, count: int = 1) -> Nodes:
        nodes = self.start(Nodes(self.box, "old", count))
        nodes.cql(f"{SCHEMA}; {fill('k.t')}")
        return nodes

    def capture(self, nodes: Nodes) -> subprocess.Popen[bytes]:
        capture = self.follow(nodes)
        self.box.await_output(capture, "backup.log", "is complete")
        self.await_coverage(nodes)
        return capture

    def stop(self, nodes: Nodes, capture: subprocess.Popen[bytes]) -> None:
        self.box.run("backup", "stop", nodes.config)
        self.assertEqual(capture.wait(TIMEOUT_S), 0, self.box.read("backup.log"))

    def test_a_cluster_that_has_lost_all_disks_continues_no_backup(self) -> None:
        bucket = Bucket(self.box)
        nodes = self.begin(3)
        bucket.intercept = lambda method, key: 403 if method == "PUT" and key.endswith(".part") else None
        create = nodes.backup("create", "s3://backups/single", "--pace=100")
        self.assert_fails(1, "403", *create)
        bucket.intercept = lambda _method, _key: None
        capture = self.capture(nodes)
        nodes.refound()
        self.assertEqual(capture.wait(TIMEOUT_S), 1)
        self.assertIn(FOREIGN, self.box.read("backup.log"))
        listing = self.listing()
        # The second round is like the files of a release without identities.
        for _ in range(2):
            self.assert_fails(1, FOREIGN, *nodes.backup("continuous", "b"))
            self.assert_fails(1, FOREIGN, *create)
            (self.box.dir / "b/owner.json").unlink(missing_ok=True)
            bucket.files.pop("single/owner.json", None)
        self.box.run(*nodes.backup("restore", "b"))
        self.assertEqual(nodes.cql("SELECT count(*) FROM k.t"), ["20"])
        self.assert_fails(1, FOREIGN, *nodes.backup("continuous", "b"))
        self.assertEqual(self.listing(), listing)

        nodes.kill(*nodes.ids)
        directories = ("--data-dir=lost/node-1", "--data-dir=old/data/node-2", "--yes")
        self.assert_fails(1, "another cluster than node 1", *nodes.backup("salvage", "salvaged", *directories))

    def test_a_repeated_backup_starts_over_unless_it_may_resume_and_has_its_snapshot(self) -> None:
        bucket = Bucket(self.box)
        nodes = self.begin(4)
        hardened = "CREATE TABLE h.t (p int PRIMARY KEY, v int) WITH hardened = true"
        self.box.run("hardened", nodes.config, "ddl", f"CREATE KEYSPACE h {replication(4)}", hardened)
        self.box.run("hardened", nodes.config, "add-client", "app", "--out=app.key", "--write=h")
        nodes.cql("INSERT INTO h.t (p) VALUES (1)", "--key=app.key")

        def create(name: str) -> tuple[str, ...]:
            return nodes.backup("create", f"s3://backups/{name}", "--pace=100")

        def interrupt(name: str, stage: str) -> None:
            def refuse(method: str, key: str) -> int | None:
                has_begun = f'"stage": "{stage}"'.encode() in bucket.files.get(f"{name}/progress.json", b"")
                return 403 if has_begun and method == "PUT" and not key.endswith("LOCK") else None

            bucket.intercept = refuse
            self.assert_fails(1, "403", *create(name))
            bucket.intercept = lambda _method, _key: None

        def repeat(name: str, message: str, rows: int, resumes: bool = True) -> None:
            again = self.box.attempt(*create(name), *(["--resume"] if resumes else []))
            self.assertEqual(again.returncode, 0, again.stderr)
            self.assertRegex(again.stderr, message)
            self.assertIn(f"k.t: {rows} entries", self.box.run("backup", "verify", f"s3://backups/{name}"))

        interrupt("hardened", "hardened")
        interrupt("no-quorum-snapshot", "quorum")
        # The nodes take a snapshot for this table's batches, although no quorum table needs it.
        nodes.cql("CREATE TABLE k.kept (p int PRIMARY KEY) WITH keep_deletions = true")
        interrupt("no-quorum-table", "quorum")
        nodes.cql("CREATE TABLE k.q (p int PRIMARY KEY, v int) WITH transactional_mode = 'off'")
        for name, stage in (("quorum", "quorum"), ("recent", "quorum"), ("released", "hardened")):
            interrupt(name, stage)
        nodes.cql("INSERT INTO k.t (p) VALUES (20)")
        repeat("recent", r"continuing backup .* its point is at \S+, .*\d\w+ ago, and it lacks later transactions", 20)
        repeat("released", "starting again", 21)
        interrupt("plain", "quorum")
        nodes.cql("INSERT INTO k.t (p) VALUES (21)")
        repeat("plain", "only --resume accepts; starting again", 22, resumes=False)
        nodes.shut_down(*nodes.ids)
        nodes.start()
        for name in ("hardened", "no-quorum-snapshot", "no-quorum-table", "quorum"):
            repeat(name, "starting again", 22)

    def test_the_cursors_and_files_of_a_lost_cluster_are_not_taken_for_its_successors(self) -> None:
        nodes = self.begin()
        feed = ("feed", "k", *nodes.contacts(), "--until=now")
        cursor = json.loads(self.box.run(*feed, "--from=oldest").splitlines()[0])["cursor"]
        self.stop(nodes, self.capture(nodes))
        self.box.run(*feed, f"--from={cursor}")
        nodes.refound()
        self.start(nodes).cql(SCHEMA)
        refused = self.box.attempt(*feed, f"--from={cursor}")
        self.assertTrue(refused.returncode and "cursor" in refused.stderr, refused)

        # Release 0.4.0 went on in the same location.
        self.location = "second"
        self.stop(nodes, self.capture(nodes))
        shutil.copytree(self.box.dir / "second", self.box.dir / "b", dirs_exist_ok=True)
        restore = nodes.backup("restore", "b", "--table=k.t", "--as=k.old")
        for command in (("backup", "verify", "b"), ("backup", "prune", "b", "--keep=0s"), restore):
            self.assert_fails(1, "another cluster, which started without data", *command)
        (until,) = re.findall(r"--until (\S+),", self.box.run("backup", "list", "b"))
        self.box.run(*restore, f"--until={until}")
        self.assertEqual(nodes.cql("SELECT count(*) FROM k.old"), ["20"])

    def test_a_stop_leaves_a_named_gap_and_loses_no_write_of_a_quorum_table(self) -> None:
        nodes = self.begin()
        self.stop(nodes, self.capture(nodes))
        nodes.cql("CREATE TABLE k.q (p int PRIMARY KEY, v int) WITH transactional_mode = 'off'")
        capture = self.capture(nodes)
        nodes.cql(fill("k.q"))
        written = int(nodes.cql("SELECT writetime(v) FROM k.q WHERE p = 0")[0])
        self.await_coverage(nodes)
        times = {it["table"]: micros(it["writes_until"]) for it in self.listing()["tables"]}
        self.assertTrue(times["q"] < written < times["t"], times)
        for action in ("list", "verify"):
            self.assertRegex(self.box.run("backup", action, "b"), r"without the writes after \S+: k\.q\n")
        self.assertIn("as old as that full backup", self.box.attempt("status", nodes.config).stdout)
        self.stop(nodes, capture)
        self.box.run(*nodes.backup("restore", "b", "--table=k.q", "--as=k.copy"))
        self.assertEqual(nodes.cql("SELECT count(*) FROM k.copy"), ["20"])
        # The second round is like a backup of a release without the ledger.
        for _ in range(2):
            self.assertRegex(self.box.run("backup", "verify", "b"), "(?s)gap: no changes.*3 full backups .* intact")
            (self.box.dir / "b/ledger.json").unlink(missing_ok=True)

    def test_one_of_two_captures_that_dies_is_an_alarm_until_it_is_retired(self) -> None:
        nodes = self.begin()
        first = self.capture(nodes)
        self.location = "second"
        self.capture(nodes)
        first.kill()

        def alarms() -> list[str]:
            status = self.box.attempt("status", nodes.config, "--json").stdout
            return re.findall(r"backup to b has not reported.*?backup retire (\w+)", status)

        wait_until("the node misses the first", alarms)
        retire = ("backup", "retire", alarms()[0], nodes.config)
        self.box.run(*retire)
        wait_until("all is well", lambda: self.box.attempt("status", nodes.config).returncode == 0)
        self.assert_fails(1, "no node knows", *retire)

    def test_restores_run_side_by_side_and_a_table_keeps_its_index(self) -> None:
        bucket = Bucket(self.box)
        nodes = self.begin()
        nodes.cql("CREATE INDEX ON k.t (v)")
        self.box.run(*nodes.backup("create", "s3://backups/b", "--pace=100"))
        nodes.cql("DROP TABLE k.t")
        restore = nodes.backup("restore", "s3://backups/b")
        held, released = threading.Event(), threading.Event()

        def hold(_method: str, key: str) -> None:
            if key.endswith(".part") and "restoring " in self.box.read("t.log") and not held.is_set():
                held.set()
                released.wait(TIMEOUT_S)

        bucket.intercept = hold
        self.addCleanup(released.set)
        table = self.box.spawn("t.log", *restore, "--table=k.t", "--as=k.t")
        self.assertTrue(held.wait(TIMEOUT_S), self.box.read("t.log"))
        copies = {name: self.box.spawn(f"{name}.log", *restore, "--keyspace=k", f"--as={name}") for name in "xyz"}
        for name, copy in copies.items():
            self.assertEqual(copy.wait(TIMEOUT_S), 0, self.box.read(f"{name}.log"))
        released.set()
        self.assertEqual(table.wait(TIMEOUT_S), 0, self.box.read("t.log"))
        self.assertIn("continuing with the new replicas", self.box.read("t.log"))
        for name in "kxyz":
            self.assertEqual(nodes.cql(f"SELECT count(*) FROM {name}.t WHERE v = 1"), ["20"])
