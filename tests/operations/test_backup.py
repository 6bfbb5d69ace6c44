"""Tests `accordd backup` on processes. ACCORDD_WEED names SeaweedFS's program, for the test of S3."""

import itertools
import json
import os
import shutil
import signal
import subprocess
import threading
import unittest
from contextlib import suppress
from hashlib import sha256
from pathlib import Path

from cassandra import DriverException
from cassandra.cluster import Cluster, NoHostAvailable
from cassandra.connection import ConnectionException
from cassandra.protocol import OverloadedErrorMessage

from .support import HOST, TIMEOUT_S, Nodes, OperationsTest, replication, wait_until

BANK = ("--customers=10000", "--timeout=60s")

SCHEMA = f"""
CREATE KEYSPACE k {replication(3)};
CREATE TYPE k.point (x int, y int);
CREATE TABLE k.t (p int, c int, s text STATIC, v text, at frozen<point>, tags set<text>, PRIMARY KEY (p, c));
CREATE INDEX ON k.t (v);
COMMENT ON KEYSPACE k IS 'all'; COMMENT ON FIELD k.point.x IS 'east'; COMMENT ON COLUMN k.t.v IS 'a value';
CREATE TABLE k.counts (p int PRIMARY KEY, n counter);
CREATE TABLE k.q (p int, c int, v text, PRIMARY KEY (p, c)) WITH transactional_mode = 'off';
CREATE TABLE k.gone (p int PRIMARY KEY);
INSERT INTO k.gone (p) VALUES (1);
CREATE ROLE reader WITH LOGIN = true AND PASSWORD = 'only reads';
GRANT SELECT ON k.t TO reader;
"""

# Each step misses another node.
STEPS = [
    """INSERT INTO k.t (p, c, s, v, at, tags) VALUES (1, 1, 's', 'a', {x: 1, y: 2}, {'u', 'w'});
    INSERT INTO k.t (p, c, v) VALUES (1, 2, 'b') USING TTL 86400; INSERT INTO k.t (p, c, v) VALUES (1, 3, 'a');
    INSERT INTO k.t (p, c, v) VALUES (2, 1, 'a'); UPDATE k.counts SET n = n + 5 WHERE p = 1;
    INSERT INTO k.q (p, c, v) VALUES (1, 1, 'x'); INSERT INTO k.q (p, c, v) VALUES (2, 1, 'y');""",
    """DELETE FROM k.t WHERE p = 1 AND c > 2; DELETE FROM k.t WHERE p = 2; UPDATE k.counts SET n = n + 2 WHERE p = 1;
    DELETE FROM k.q WHERE p = 2; INSERT INTO k.q (p, c, v) VALUES (1, 2, 'z'); DROP TABLE k.gone;""",
]

QUERIES = """SELECT p, c, s, v, at, tags, writetime(v) FROM k.t; SELECT p, c FROM k.t WHERE v = 'a';
SELECT * FROM k.counts; SELECT p, c, v, writetime(v) FROM k.q;"""


def forge(backup: Path, old: bytes, new: bytes) -> None:
    """Changes the only part of the hardened tables, and all checksums to match."""
    part, manifest = backup / "hardened/00000000.part", backup / "manifest.json"
    signed, sealed = part.read_bytes()[:-32].replace(old, new), json.loads(manifest.read_text())
    part.write_bytes(signed + sha256(signed).digest())
    sealed["contents"]["sections"]["hardened"]["sha256"] = sha256(sha256(signed).digest()).hexdigest()
    sealed["sha256"] = sha256(json.dumps(sealed["contents"], separators=(",", ":")).encode()).hexdigest()
    manifest.write_text(json.dumps(sealed))


class Sequence(threading.Thread):
    """Inserts 0, 1, 2 and so on into different partitions, each after the previous one was acknowledged."""

    def __init__(self, nodes: Nodes, node: int) -> None:
        super().__init__()
        self.cluster = Cluster([HOST], port=nodes.port + node, connect_timeout=TIMEOUT_S)
        self.session, self.acknowledged, self.is_over = self.cluster.connect(), 0, False

    def run(self) -> None:
        while not self.is_over:
            with suppress(DriverException, OverloadedErrorMessage, NoHostAvailable, ConnectionException):
                self.session.execute(f"INSERT INTO bank.sequence (n) VALUES ({self.acknowledged})")
                self.acknowledged += 1

    def stop(self) -> None:
        self.is_over = True
        self.join()
        self.cluster.shutdown()


class BackupTest(OperationsTest):
    def start_load(self, nodes: Nodes) -> Sequence:
        load = self.box.spawn(
            "load.log",
            "workload",
            "simplebank",
            "run",
            *nodes.contacts(),
            *BANK,
            "--duration=1h",
            "--type=payment",
            "--clients=16",
        )
        self.addCleanup(load.kill)
        self.load, sequence = load, Sequence(nodes, 3)
        sequence.acknowledged = len(nodes.cql("SELECT n FROM bank.sequence"))
        sequence.start()
        self.addCleanup(sequence.stop)
        first, paths = sequence.acknowledged, nodes.metric(2, "accordd_paths_total")
        wait_until(
            "the load runs",
            lambda: sequence.acknowledged > first + 20 and nodes.metric(2, "accordd_paths_total") > paths + 200,
        )
        return sequence

    def assert_bank(self, nodes: Nodes, acknowledged: int) -> None:
        self.box.run("workload", "simplebank", "check", *nodes.contacts(), *BANK)
        numbers = sorted(map(int, nodes.cql("SELECT n FROM bank.sequence")))
        self.assertEqual(numbers, list(range(len(numbers))))
        self.assertGreaterEqual(len(numbers), acknowledged)

    def begin_slowly(self, nodes: Nodes, location: str, file: str) -> subprocess.Popen[bytes]:
        """Starts a backup, and freezes its process once `file` exists."""
        creating = self.box.spawn("create.log", *nodes.backup("create", location, "--pace=1"))
        wait_until(f"{file} exists", lambda: (self.box.dir / location / file).exists() or creating.poll() is not None)
        creating.send_signal(signal.SIGSTOP)
        self.assertIsNone(creating.poll(), self.box.read("create.log"))
        return creating

    def test_a_backup_under_load_survives_a_kill_and_restores_into_other_sizes(self) -> None:
        three = Nodes(self.box, "three", 3).start()
        self.box.run("workload", "simplebank", "init", *three.contacts(), *BANK)
        three.cql("CREATE TABLE bank.sequence (n int PRIMARY KEY)")
        sequence = self.start_load(three)
        acknowledged = sequence.acknowledged
        creating = self.begin_slowly(three, "first", "progress.json")
        three.kill(1)
        creating.send_signal(signal.SIGCONT)
        self.assertEqual(creating.wait(TIMEOUT_S), 0, self.box.read("create.log"))
        self.assertIn("node 1 cannot be used", self.box.read("create.log"))
        self.assertEqual(three.metric(2, "accordd_backup_snapshots"), 0)
        sequence.stop()
        self.load.kill()
        three.kill(2, 3)

        five = Nodes(self.box, "five", 5).start()
        self.box.run(*five.backup("restore", "first"))
        five.kill(*five.ids)
        self.assert_bank(five.start(), acknowledged)

        # No node has all shards here, and one is down from the start.
        five.kill(5)
        acknowledged = self.start_load(five).acknowledged
        self.box.run(*five.backup("create", "second", "--pace=100"))
        self.load.kill()
        one = Nodes(self.box, "one", 1).start()
        self.assert_fails(1, "nothing was changed.* 3 replicas.*--replication-factor", *one.backup("restore", "second"))
        self.box.run(*one.backup("restore", "second", "--replication-factor=1"))
        self.assert_bank(one, acknowledged)

    def test_schema_roles_counters_indexes_and_quorum_tables_are_restored(self) -> None:
        old = Nodes.with_logins(self.box, "old", 3, "old password").start()
        old.cql(SCHEMA)
        for node, step in enumerate(STEPS, 1):
            old.start().kill(node)
            old.cql(f"CONSISTENCY QUORUM; {step}")
        reader = ("--user=reader", "--password=only reads")
        self.assert_fails(1, "only a superuser", "backup", "create", "b", old.config, *reader)
        self.box.run(*old.backup("create", "b"))
        self.assert_fails(1, "never overwritten", *old.backup("create", "b"))
        self.assertRegex(self.box.run("backup", "verify", "b"), r"(?s)with 2 roles.*  k\.t: 3 entries\n")
        self.assert_fails(1, "has the keyspace k", *old.start().backup("restore", "b"))
        expected = old.cql(f"CONSISTENCY QUORUM; {QUERIES} DESCRIBE KEYSPACE k")

        new = Nodes.with_logins(self.box, "new", 4, "new password").start()
        self.box.run(*new.backup("restore", "b"))
        self.assert_fails(1, "incorrect", "cql", *new.contacts(), *new.login, "-e", QUERIES)
        new.login = old.login
        self.assertEqual(new.cql(f"CONSISTENCY QUORUM; {QUERIES} DESCRIBE KEYSPACE k"), expected)
        self.assertEqual(sum(line.startswith("COMMENT ON") for line in expected), 3)
        self.assertEqual(new.cql("SELECT c FROM k.t WHERE v = 'a'", *reader), ["1"])
        self.assert_fails(1, "permission", "cql", *new.contacts(), *reader, "-e", "SELECT * FROM k.counts")
        self.assertIn(int(new.cql("SELECT ttl(v) FROM k.t WHERE p = 1 AND c = 2")[0]), range(80_000, 86_401))
        self.assertEqual(new.cql("UPDATE k.counts SET n = n + 1 WHERE p = 1; SELECT n FROM k.counts"), ["8"])
        self.assertEqual(new.cql("CREATE TABLE k.gone (p int PRIMARY KEY); SELECT * FROM k.gone"), [])

        # The journal does not hold the restored rows, so a node that has lost them must not start.
        new.kill(1)
        self.box.run("probe-rows", "new/data/node-1/rows")
        shutil.rmtree(self.box.dir / "new/data/node-1/rows")
        self.assert_fails(1, "holds no row store", "probe-rows", "new/data/node-1/rows")
        self.assert_fails(1, "accordd rebuild", "serve", "--config=new/1.toml", "--node=1")

    def test_a_row_that_is_larger_than_a_request_is_restored(self) -> None:
        old = Nodes(self.box, "old", 1).start()
        old.cql(f"CREATE KEYSPACE k {replication(1)}")
        values = {"v": os.urandom(9 << 20), "w": os.urandom(9 << 20)}
        with Cluster([HOST], port=old.port + 1, connect_timeout=TIMEOUT_S) as cluster:
            session = cluster.connect()
            for mode in ("full", "off"):
                columns = "p int PRIMARY KEY, v blob, w blob"
                old.cql(f"CREATE TABLE k.t_{mode} ({columns}) WITH transactional_mode = '{mode}'")
                for column, value in values.items():
                    update = session.prepare(f"UPDATE k.t_{mode} SET {column} = ? WHERE p = 1")
                    session.execute(update, [value], timeout=TIMEOUT_S)
        self.box.run(*old.backup("create", "b"))

        new = Nodes(self.box, "new", 1).start()
        self.box.run(*new.backup("restore", "b"))
        with Cluster([HOST], port=new.port + 1, connect_timeout=TIMEOUT_S) as cluster:
            session = cluster.connect()
            for mode, (column, value) in itertools.product(("full", "off"), values.items()):
                row = session.execute(f"SELECT {column} FROM k.t_{mode} WHERE p = 1", timeout=TIMEOUT_S).one()
                self.assertEqual(sha256(row[0]).digest(), sha256(value).digest())

    def test_hardened_tables_are_restored_for_the_same_administrator_and_clients(self) -> None:
        old = Nodes(self.box, "old", 4).start()
        table = "CREATE TABLE h.t (p int PRIMARY KEY, v text) WITH hardened = true"
        wide = "CREATE TABLE h.wide (p int, c int, s set<int>, PRIMARY KEY (p, c)) WITH hardened = true"
        self.box.run("hardened", old.config, "ddl", f"CREATE KEYSPACE h {replication(4)}", table, wide)
        self.box.run("hardened", old.config, "add-client", "app", "--out=app.key", "--write=h")
        inserts = "".join(f"INSERT INTO h.t (p, v) VALUES ({p}, 'value {p}');" for p in range(20))
        old.cql(f"{inserts} DELETE FROM h.t WHERE p = 3", "--key=app.key")
        edits = "".join(f"UPDATE h.wide SET s = s + {{{c}}} WHERE p = 1 AND c = {c // 2};" for c in range(6))
        old.cql(f"{edits} DELETE FROM h.wide WHERE p = 1 AND c < 2", "--key=app.key")
        old.kill(2)
        self.assert_fails(2, "pass --config", "backup", "create", "b", *old.contacts())
        created = self.box.attempt(*old.backup("create", "b"))
        self.assertEqual(created.returncode, 0, created.stderr)
        self.assertNotIn("sign", created.stderr)
        old.kill(1, 3, 4)

        foreign = Nodes(self.box, "foreign", 1).start()
        self.assert_fails(1, f"nothing was changed.*{old.id}.*--skip-hardened", *foreign.backup("restore", "b"))
        self.box.run(*foreign.backup("restore", "b", "--skip-hardened"))
        new = Nodes(self.box, "new", 5, like=old).start()
        forge(Path(shutil.copytree(self.box.dir / "b", self.box.dir / "forged")), b"value", b"wrong")
        self.assert_fails(1, "no valid signature", *new.backup("restore", "forged"))
        self.box.run(*new.backup("restore", "b"))
        new.cql("UPDATE h.t SET v = 'new' WHERE p = 0", "--key=app.key")
        found = [new.cql(f"SELECT v FROM h.t WHERE p = {p}", "--key=app.key") for p in range(20)]
        self.assertEqual(found, [["new"] if p == 0 else [] if p == 3 else [f"value {p}"] for p in range(20)])
        late = "INSERT INTO h.wide (p, c) VALUES (1, 0) USING TIMESTAMP 1"
        self.assertEqual(new.cql(f"{late}; SELECT s FROM h.wide", "--key=app.key"), ['"{4, 5}"'])

    def filled(self, name: str, mebibytes: int) -> Nodes:
        """One node with one wide partition, which spans several parts."""
        node = Nodes(self.box, name, 1).start()
        node.cql(f"CREATE KEYSPACE k {replication(1)}; CREATE TABLE k.t (p int, c int, v blob, PRIMARY KEY (p, c))")
        with Cluster([HOST], port=node.port + 1, connect_timeout=TIMEOUT_S) as cluster:
            session = cluster.connect()
            insert = session.prepare("INSERT INTO k.t (p, c, v) VALUES (0, ?, ?)")
            for c in range(mebibytes * 2):
                session.execute(insert, (c, bytes([c % 256]) * (512 << 10)), timeout=TIMEOUT_S)
        return node

    def assert_filled(self, node: Nodes, mebibytes: int) -> None:
        self.assertEqual(node.cql("SELECT c FROM k.t"), [str(c) for c in range(mebibytes * 2)])

    def test_an_interrupted_backup_and_restore_continue(self) -> None:
        old = self.filled("old", 120)
        self.begin_slowly(old, "restarted", "progress.json").kill()
        old.kill(1)
        again = self.box.attempt(*old.start().backup("create", "restarted", "--pace=100"))
        self.assertRegex(again.stderr + again.stdout, "(?s)starting again.*the backup is complete")

        creating = self.box.spawn("create.log", *old.backup("create", "b", "--pace=10"))
        wait_until("a part is counted", lambda: 'transactional": {' in self.box.read("b/progress.json"))
        creating.kill()
        self.assert_fails(1, "the backup is incomplete", "backup", "verify", "b")
        old.cql("DELETE FROM k.t WHERE p = 0")
        (self.box.dir / "b/manifest.json#1").write_text("an interrupted write")
        continued = self.box.attempt(*old.backup("create", "b", "--pace=100", "--resume"))
        self.assertRegex(continued.stderr + continued.stdout, "(?s)continuing backup .* after [1-9].*is complete")
        self.assertEqual(list((self.box.dir / "b").rglob("*#*")), [])

        new = Nodes(self.box, "new", 1).start()
        restoring = self.box.spawn("restore.log", *new.backup("restore", "b"))
        mark = self.box.dir / "new/data/node-1/metadata/restore"
        wait_until("eight parts are durable", lambda: mark.read_bytes()[-9] == 8)
        new.kill(1)
        self.assertEqual(restoring.wait(TIMEOUT_S), 1)
        self.assert_fails(1, "keyspace|table", "cql", *new.start().contacts(), "-e", "SELECT c FROM k.t")
        self.assertIn("if this is interrupted, the restore stops", self.box.read("restore.log"))
        status = self.box.attempt("status", new.config)
        self.assertEqual(status.returncode, 1, status.stdout)
        self.assertRegex(status.stdout, "the restore of backup .* has not ended.* run `accordd backup restore` again")
        self.assert_fails(1, "unfinished restore of another backup", *new.backup("restore", "restarted"))
        continued = self.box.attempt(*new.backup("restore", "b"))
        self.assertRegex(continued.stderr + continued.stdout, "(?s)continuing the restore after 8 .*is complete")
        self.assert_filled(new, 120)
        wait_until("all is well", lambda: self.box.attempt("status", new.config).returncode == 0)

    def test_a_damaged_or_incomplete_backup_is_refused_before_anything_changes(self) -> None:
        old, new = self.filled("old", 10), Nodes(self.box, "new", 1).start()
        for location in ("b", "other"):
            self.box.run(*old.backup("create", location, "--pace=100"))
        last = "transactional/00000001.part"
        part, manifest = ((self.box.dir / "b" / file).read_bytes() for file in (last, "manifest.json"))
        damages = [
            (last, part[:99] + bytes([part[99] ^ 1]) + part[100:], "checksum is wrong"),
            (last, part[:-1], "checksum is wrong"),
            (last, None, "is missing"),
            (last, (self.box.dir / "other" / last).read_bytes(), "another backup"),
            ("manifest.json", manifest.replace(b'"parts": 2', b'"parts": 1'), "checksum is wrong"),
            ("manifest.json", None, "there is no backup"),
        ]
        for number, (file, contents, message) in enumerate(damages):
            damaged = shutil.copytree(self.box.dir / "b", self.box.dir / f"damaged-{number}")
            (damaged / file).unlink()
            if contents:
                (damaged / file).write_bytes(contents)
            self.assert_fails(1, f"{file}.*{message}", "backup", "verify", str(damaged))
            self.assert_fails(1, f"{file}.*{message}", *new.backup("restore", str(damaged)))
        self.assertEqual(new.metric(1, "accordd_schema_version"), 0)
        self.box.run(*new.backup("restore", "other"))
        self.assert_filled(new, 10)

    @unittest.skipUnless(os.environ.get("ACCORDD_WEED"), "needs SeaweedFS")
    def test_a_backup_goes_to_s3_and_back(self) -> None:
        ports = itertools.count(self.box.reserve_ports())
        listeners = {
            f"{server}.port{kind}": next(ports)
            for server in ("master", "volume", "filer", "s3")
            for kind in ("", ".grpc")
        }
        user = {
            "name": "test",
            "credentials": [{"accessKey": "key", "secretKey": "secret"}],
            "actions": ["Admin", "Read", "Write"],
        }
        (self.box.dir / "s3.json").write_text(json.dumps({"identities": [user]}))
        options = [f"-{name}={port}" for name, port in listeners.items()]
        options += [
            f"-ip={HOST}",
            f"-ip.bind={HOST}",
            "-dir=.",
            "-master.telemetry=false",
            "-master.volumeSizeLimitMB=64",
        ]
        options += [
            "-s3",
            "-s3.config=s3.json",
            "-s3.port.iceberg=0",
            "-s3.localSocket=s3.sock",
            "-filer.localSocket=filer.sock",
        ]
        self.box.spawn("weed.log", "server", *options, program=os.environ["ACCORDD_WEED"])
        old, new = self.filled("old", 10), Nodes(self.box, "new", 1).start()
        endpoint = f"http://{HOST}:{listeners['s3.port']}"
        create_bucket = [
            "curl",
            "--fail",
            "--silent",
            "--noproxy",
            "*",
            "--aws-sigv4",
            "aws:amz:us-east-1:s3",
            "--user",
            "key:secret",
        ]
        create_bucket += ["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "-X", "PUT", f"{endpoint}/backups"]
        wait_until("the bucket exists", lambda: subprocess.run(create_bucket, check=False).returncode == 0)

        location = "s3://backups/bank/monday"
        self.box.env |= {"AWS_ENDPOINT_URL": endpoint, "AWS_ALLOW_HTTP": "true", "AWS_ACCESS_KEY_ID": "key"}
        self.box.env["AWS_SECRET_ACCESS_KEY"] = "wrong"
        self.assert_fails(1, "SignatureDoesNotMatch", *old.backup("create", location))
        self.box.env["AWS_SECRET_ACCESS_KEY"] = "secret"
        self.box.run(*old.backup("create", location, "--pace=100"))
        self.assertIn("k.t: 20 entries", self.box.run("backup", "verify", location))
        self.assert_fails(1, "there is no backup", "backup", "verify", "s3://backups/bank/tuesday")
        self.box.run(*new.backup("restore", location))
        self.assert_filled(new, 10)

        location = "s3://backups/bank/continuous"
        following = self.box.spawn("follow.log", *old.backup("continuous", location, "--period=200ms", "--pace=100"))
        self.box.await_output(following, "follow.log", "is complete")
        old.cql("DELETE FROM k.t WHERE p = 0 AND c > 1; INSERT INTO k.t (p, c, v) VALUES (1, 7, 0x00)")
        (moment,) = old.cql("SELECT writetime(v) FROM k.t WHERE p = 1")
        restore = old.backup("restore", location, f"--until={moment}", "--table=k.t", "--as=k.copy")
        wait_until("the changes are stored", lambda: "cannot restore" not in self.box.attempt(*restore).stderr)
        self.assertCountEqual(old.cql("SELECT p, c FROM k.copy"), ["0,0", "0,1", "1,7"])
        self.assertIn("deleted 0 full backups", self.box.run("backup", "prune", location, "--keep=0s"))
        self.assertIn("intact", self.box.run("backup", "verify", location))
