"""Tests a continuous backup with lost files, a failing store, interrupted restores and encryption."""

import itertools
import json
import random
import re
import shutil
import threading
from base64 import b64decode
from datetime import datetime, timedelta, timezone
from hashlib import sha256

from .bucket import Bucket
from .support import TIMEOUT_S, Nodes, replication, wait_until
from .test_continuous_backup import CaptureTest, micros

TABLES = f"""CREATE KEYSPACE k {replication(1)}; CREATE TABLE k.t (p int PRIMARY KEY, v text);
    CREATE TABLE k.q (p int PRIMARY KEY, v text) WITH transactional_mode = 'off';
    INSERT INTO k.t (p, v) VALUES (0, 'confidential'); INSERT INTO k.q (p, v) VALUES (0, 'confidential')"""


def remove(file, _other):
    file.unlink()


def truncate(file, _other):
    file.write_bytes(file.read_bytes()[: file.stat().st_size // 2])


def duplicate_over(file, other):
    shutil.copy(file, other)


def duplicate_beside(file, _other):
    shutil.copy(file, file.with_stem(f"{file.stem} (copy)"))


def swap(file, other):
    contents = file.read_bytes()
    shutil.copy(other, file)
    other.write_bytes(contents)


def windows(listing, table):
    found = [entry for entry in listing["tables"] if (entry["keyspace"], entry["table"]) == ("k", table)]
    return [(micros(window["from"]), micros(window["to"])) for entry in found for window in entry["restorable"]]


class CaptureFaultsTest(CaptureTest):
    def begin(self, *options, nodes=None):
        self.nodes = self.start(nodes or Nodes(self.box, "old", 1))
        self.nodes.cql(TABLES)
        self.names = (f"k.copy{number}" for number in itertools.count())
        self.backup = self.follow(self.nodes, *options)
        self.box.await_output(self.backup, "backup.log", "is complete")

    def use_bucket(self):
        self.location = "s3://backups/b"
        return Bucket(self.box)

    def write(self, key, table="t"):
        """Returns the write time."""
        text = f"INSERT INTO k.{table} (p, v) VALUES ({key}, 'confidential')"
        return int(self.nodes.cql(f"{text}; SELECT writetime(v) FROM k.{table} WHERE p = {key}")[0])

    def write_segment(self, key):
        time = self.write(key)
        self.await_coverage(self.nodes)
        return time

    def stop(self):
        self.box.run("backup", "stop", self.nodes.config, *self.nodes.login)
        self.assertEqual(self.backup.wait(TIMEOUT_S), 0, self.box.read("backup.log"))

    def pause(self):
        """Unlike a stop, it takes no last full backup."""
        self.backup.terminate()
        self.assertEqual(self.backup.wait(TIMEOUT_S), 0, self.box.read("backup.log"))

    def restore(self, *options):
        return self.nodes.backup("restore", self.location, *options)

    def keys(self, table, nodes=None):
        return sorted(map(int, (nodes or self.nodes).cql(f"SELECT p FROM {table}")))

    def restored(self, *options, table="t"):
        name = next(self.names)
        self.box.run(*self.restore(f"--table=k.{table}", f"--as={name}", *options))
        return self.keys(name)

    def await_another_full(self):
        count = self.box.read("backup.log").count("is complete")
        wait_until("there is another full backup", lambda: self.box.read("backup.log").count("is complete") > count)

    def test_a_hole_fails_verify_and_restore_unless_the_time_is_before_it(self):
        self.begin()
        times = [self.write_segment(key) for key in (1, 2, 3)]
        self.pause()
        self.box.run("backup", "stop", self.nodes.config)
        self.assert_fails(1, "no continuous backup to stop", "backup", "stop", self.nodes.config)
        self.assert_fails(1, "has a continuous backup", *self.nodes.backup("create", "b"))
        whole = self.restore("--keyspace=k", "--as=whole")
        refusal = r"nothing was changed: .* lack their writes after .*: k\.q\n--until (\S+) .*\n--accept-loss"
        for until in ((), (f"--until={times[0]}",)):
            self.assert_fails(1, refusal, *whole, *until)
        (point,) = re.findall(refusal, self.box.attempt(*whole).stderr)
        self.box.run(*self.restore("--keyspace=k", "--as=early", f"--until={point}"))
        self.assertEqual((self.keys("early.t"), self.keys("early.q")), ([0], [0]))
        older = self.box.attempt(*whole, "--accept-loss")
        self.assertRegex(older.stderr, r"warning: .* lack their writes after .*: k\.q\n")
        self.assertEqual((self.keys("whole.t"), self.keys("whole.q")), ([0, 1, 2, 3], [0]))

        lost = max(file for file in (self.box.dir / "b/changes").iterdir() if int(file.name[:20]) <= times[1])
        lost.unlink()
        # The second round is like a backup of a release without the ledger.
        for _ in range(2):
            self.assert_fails(1, f"are missing .{lost.stem}", "backup", "verify", "b")
            refusal = f"(?s)nothing was changed.*{lost.stem}.*--until.*--accept-loss"
            self.assert_fails(1, refusal, *self.restore("--table=k.t", "--as=k.u"))
            self.assert_fails(1, refusal, *self.restore("--table=k.t", "--as=k.u", f"--until={times[2]}"))
            (self.box.dir / "b/ledger.json").unlink(missing_ok=True)
        self.assertEqual(self.restored("--accept-loss"), [0, 1])
        local = datetime.fromtimestamp(0, timezone(timedelta(hours=2))) + timedelta(microseconds=times[0])
        self.assertEqual(self.restored(f"--until={local.isoformat()}"), [0, 1])
        self.assertEqual(self.restored(f"--until={local - timedelta(microseconds=1)}"), [0])

    def test_a_write_below_the_point_that_only_the_changes_have_is_restored(self):
        self.begin()
        last = self.write_segment(2)
        self.pause()
        # Release 0.3.0 could leave such a full backup after a restart.
        (file,) = (self.box.dir / "b").glob("*/manifest.json")
        manifest = json.loads(file.read_text())
        manifest["contents"]["point_us"] = last + 1
        manifest["sha256"] = sha256(json.dumps(manifest["contents"], separators=(",", ":")).encode()).hexdigest()
        file.write_text(json.dumps(manifest))
        (self.box.dir / "b/ledger.json").unlink()
        self.box.run("backup", "prune", "b", "--keep=0s")
        self.assertEqual(self.restored(), [0, 2])

    def test_the_capture_notices_an_unmounted_directory_and_a_damaged_part(self):
        self.begin()
        self.await_coverage(self.nodes)
        mounted, away = self.box.dir / "b", self.box.dir / "away"
        # While the capture waits for the cluster, it has no write in flight.
        self.nodes.kill(1)
        self.box.await_output(self.backup, "backup.log", "waits for the cluster")
        mounted.rename(away)
        mounted.mkdir()
        self.nodes.start()
        during = self.write(1)
        self.box.await_output(self.backup, "backup.log", "waits for the store")
        self.assertEqual(list(mounted.iterdir()), [])
        away.replace(mounted)
        self.await_coverage(self.nodes)
        self.assertLess(windows(self.listing(), "t")[-1][0], during)

        # With a quorum table, a last full backup would replace the damaged one.
        self.nodes.cql("DROP TABLE k.q")
        (mounted / self.only_full() / "transactional/00000000.part").write_bytes(b"")
        self.box.run("backup", "stop", self.nodes.config)
        self.assertEqual(self.backup.wait(TIMEOUT_S), 1)
        self.assertRegex(self.box.read("backup.log"), "(?s)last moment cannot be restored.*00000000.part")
        self.backup = self.follow(self.nodes)
        self.box.await_output(self.backup, "backup.log", "is complete")
        self.assertEqual(self.restored(), [0, 1])

    def interrupt(self, bucket, nodes, command):
        """Kills a restore once it has staged its keyspace, and before it has loaded a part."""
        released = threading.Event()

        def hold(method, key):
            if method == "GET" and "/transactional/" in key and "restoring " in self.box.read("restore.log"):
                released.wait(TIMEOUT_S)

        def keyspaces():
            return nodes.cql("SELECT keyspace_name FROM system_schema.keyspaces")

        before = keyspaces()
        (self.box.dir / "restore.log").write_text("")
        bucket.intercept = hold
        restoring = self.box.spawn("restore.log", *command)
        wait_until("a keyspace is staged", lambda: keyspaces() != before)
        restoring.kill()
        restoring.wait()
        released.set()

    def test_a_repeated_restore_continues_and_full_backups_go_on(self):
        bucket = self.use_bucket()
        self.begin("--full-period=3s")
        new = Nodes(self.box, "new", 1).start()
        first = self.write_segment(1)
        commands = [self.restore("--table=k.t", "--as=k.u"), new.backup("restore", self.location, "--accept-loss")]
        self.interrupt(bucket, self.nodes, commands[0])
        self.interrupt(bucket, new, commands[1])
        self.interrupt(bucket, self.nodes, self.restore("--table=k.t", "--as=k.other"))
        self.write_segment(2)
        self.await_another_full()
        for command in commands:
            again = self.box.attempt(*command)
            self.assertEqual(again.returncode, 0, again.stderr)
            self.assertIn("continues an interrupted restore", again.stderr)
        self.assertEqual((self.keys("k.u"), self.keys("k.t", new)), ([0, 1], [0, 1]))
        self.assert_fails(1, "an earlier run has completed this restore", *commands[1])
        other = self.box.attempt(*self.restore("--table=k.t", "--as=k.other", f"--until={first - 1}"))
        self.assertIn("replaces an interrupted restore", other.stderr)
        self.assertEqual(self.keys("k.other"), [0])
        self.assertNotIn("restoring_", "".join(self.nodes.cql("SELECT keyspace_name FROM system_schema.keyspaces")))
        self.stop()
        self.assertEqual(self.restored(f"--until={windows(self.listing(), 'u')[0][0]}", table="u"), [0, 1])

    def test_the_capture_outlasts_a_failing_store_and_a_stopped_cluster(self):
        bucket = self.use_bucket()
        bucket.wants_bare_tags = True
        bucket.intercept = lambda method, _key: 403 if method == "DELETE" else None
        self.begin("--full-period=2s")
        self.await_another_full()
        self.assertNotIn("conditional writes", self.box.read("backup.log"))

        bucket.intercept = lambda _method, _key: 403
        during = self.write(1)
        self.box.await_output(self.backup, "backup.log", "waits for the store")
        bucket.intercept = lambda _method, _key: None
        self.write_segment(2)
        self.nodes.kill(1)
        self.box.await_output(self.backup, "backup.log", "waits for the cluster")
        self.backup.terminate()
        self.assertEqual(self.backup.wait(TIMEOUT_S), 0, self.box.read("backup.log"))
        self.backup = self.follow(self.nodes)
        self.box.await_output(self.backup, "backup.log", "waits to start")
        self.nodes.start()
        self.write_segment(3)
        self.pause()
        self.assertEqual(len(self.listing()["restorable"]), 1)
        self.assertEqual(self.restored(f"--until={during}"), [0, 1])

        bucket.intercept = lambda method, key: 403 if method == "DELETE" and key.endswith(".part") else None
        self.assert_fails(1, "403", "backup", "prune", self.location, "--keep=0s")
        self.box.run("backup", "verify", self.location)
        bucket.intercept = lambda _method, _key: None
        bucket.files_max = len(bucket.files)
        self.box.run("backup", "prune", self.location, "--keep=0s")
        self.assertEqual(min(key for key in bucket.files if "full-" in key).split("/")[1], self.only_full())
        self.assertEqual(self.restored(), [0, 1, 2, 3])

    def only_full(self):
        (full,) = self.listing()["full"]
        return full["folder"]

    def test_an_idle_capture_writes_little_and_outlasts_the_retries_of_a_request(self):
        bucket = self.use_bucket()
        self.begin()
        self.backup.terminate()
        self.backup.wait(TIMEOUT_S)
        self.backup = self.box.spawn("backup.log", *self.nodes.backup("continuous", self.location))
        self.await_coverage(self.nodes)
        puts = []
        bucket.intercept = lambda method, key: puts.append(key) if method == "PUT" else None
        wait_until("two periods have passed", lambda: sum("changes" in key for key in puts) >= 2)
        self.assertLessEqual(len(puts), 8, puts)
        bucket.intercept = lambda _method, _key: 503
        during = self.write(1)
        self.box.await_output(self.backup, "backup.log", "waits for the store")
        bucket.intercept = lambda _method, _key: None
        self.stop()
        self.assertEqual(self.restored(f"--until={during}"), [0, 1])

    def test_an_encrypted_backup_needs_its_key_only_to_restore(self):
        encrypt = f"--encrypt-for={self.box.run('backup', 'keygen', 'key').strip()}"
        self.box.run("backup", "keygen", "other")
        self.assert_fails(1, "never overwritten", "backup", "keygen", "key")
        self.begin(encrypt, nodes=Nodes.with_logins(self.box, "old", 1, "secret"))
        self.nodes.cql("CREATE ROLE confidential WITH LOGIN = true AND PASSWORD = 'c'; ALTER TABLE k.t ADD w int")
        self.write_segment(1)
        self.backup.kill()
        self.backup.wait()
        self.assert_fails(2, "is encrypted; pass --encrypt-for", *self.nodes.backup("continuous", "b"))
        self.backup = self.follow(self.nodes, encrypt)
        self.write_segment(2)
        # The capture may have read the roles only after that write.
        self.await_coverage(self.nodes)
        self.pause()
        for inside in ("b/plain", "b/a/b", f"b/{self.only_full()}/c"):
            self.assert_fails(1, "inside the encrypted backup", *self.nodes.backup("create", inside))
        self.assert_fails(1, "inside the encrypted backup", *self.nodes.backup("continuous", "b/plain"))
        self.box.run(*self.nodes.backup("create", "plain", "--pace=100"))
        self.box.run(*self.nodes.backup("create", "single", "--pace=100", encrypt))
        for location in ("plain", "single", "b"):
            stored = b"".join(file.read_bytes() for file in (self.box.dir / location).rglob("*.part"))
            manifests = (self.box.dir / location).rglob("manifest.json")
            roles = b"".join(b64decode(json.loads(file.read_text())["contents"]["roles"]) for file in manifests)
            self.assertEqual((b"confidential" in stored, b"admin" in roles), (location == "plain",) * 2, location)
            self.assertIn("intact", self.box.run("backup", "verify", location))
        self.assertIn("k.t: 3 entries", self.box.run("backup", "verify", "single", "--secret-key=key"))
        self.box.run("backup", "prune", "b", "--keep=0s")

        new = Nodes.with_logins(self.box, "new", 1, "secret").start()
        self.assert_fails(2, "pass --secret-key", *new.backup("restore", "b"))
        self.assert_fails(2, "encrypted for another key", *new.backup("restore", "b", "--secret-key=other"))
        restore = ("restore", "b", "--secret-key=key", "--accept-loss")
        self.box.run(*new.backup(*restore))
        self.assertEqual((self.keys("k.t", new), self.keys("k.q", new)), ([0, 1, 2], [0]))
        self.assertEqual(new.cql("SELECT key FROM system.local", "--user=confidential", "--password=c"), ["local"])
        unguarded = self.box.attempt(*Nodes(self.box, "open", 1).start().backup(*restore))
        self.assertNotEqual(unguarded.returncode, 0)
        self.assertIn("nothing was changed: the backup has roles, but node 1 has no logins", unguarded.stderr)

    def check_damage(self, count):
        """Damages one file at a time in `count` of the possible ways, or in all."""
        self.begin("--full-period=3s")
        written = {"t": {0: 0}, "q": {0: 0, 1: self.write(1, "q")}}
        while len(self.listing()["full"]) < 2 or len(written["t"]) < 4:
            key = len(written["t"])
            written["t"][key] = self.write_segment(key)
        self.stop()
        whole = self.listing()
        points = [micros(full["point"]) - 1 for full in whole["full"]]
        # A quorum table is as in the last full backup, which may have a write from just after its point.
        quorum_rows = {point: self.restored(f"--until={point}", table="q") for point in points}
        self.assertEqual(quorum_rows[points[-1]], [0, 1])

        def expected(table, time):
            if table == "q":
                return quorum_rows[max(point for point in points if point <= time)]
            return [key for key, at in written[table].items() if at <= time]

        original, copy = self.box.dir / "b", self.box.dir / "damaged"
        self.location = copy.name
        files = sorted(file.relative_to(original) for file in original.rglob("*") if file.is_file())
        rng = random.Random(1)
        cases = list(itertools.product((remove, truncate, duplicate_over, duplicate_beside, swap), files))
        losses = 0
        for damage, file in rng.sample(cases, count or len(cases)):
            others = [other for other in files if other != file]
            other = rng.choice([other for other in others if other.name == file.name] or others)
            with self.subTest(damage=damage.__name__, file=file, other=other):
                shutil.rmtree(copy, ignore_errors=True)
                shutil.copytree(original, copy)
                damage(copy / file, copy / other)
                listing = self.listing()
                if listing["tables"] != whole["tables"]:
                    losses += 1
                    self.assert_fails(1, "the backup is damaged", "backup", "verify", self.location)
                for table in written:
                    offered = windows(listing, table)
                    # The rows change only at these times, so they stand for all moments.
                    times = {*itertools.chain(*offered), *points, *written[table].values()}
                    times = sorted(time for time in times if any(first <= time <= last for first, last in offered))
                    for time in rng.sample(times, min(1, len(times))) if count else times:
                        older = ["--accept-loss"] if table == "q" and time not in points else []
                        found = self.restored(f"--until={time}", *older, table=table)
                        self.assertEqual(found, expected(table, time), time)
                    if not offered or offered[-1][1] < windows(whole, table)[-1][1]:
                        self.assert_fails(1, "nothing was changed", *self.restore(f"--table=k.{table}", "--as=k.u"))
        self.assertGreater(losses, 0)

    def test_offered_moments_restore_exactly_after_sampled_damage(self):
        self.check_damage(10)

    def test_offered_moments_restore_exactly_after_any_damage(self):
        self.check_damage(None)
