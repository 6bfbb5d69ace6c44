"""Tests what the nodes say about a continuous backup, and that one keyspace's trouble costs the others nothing."""

import json
import re
import shutil
from datetime import datetime
from pathlib import Path
from signal import SIGCONT, SIGSTOP
from typing import Any

from .bucket import Bucket
from .support import TIMEOUT_S, Nodes, OperationsTest, get, replication, wait_until

PACKAGING = Path(__file__).resolve().parents[2] / "packaging/debian"
AGES = r"the last restorable moment is \d+ s old, and the last full backup is \d+ s old"


class CaptureHealthTest(OperationsTest):
    location = "b"

    def start(self, count: int, **factors: int) -> Nodes:
        self.nodes = Nodes(self.box, "cluster", count, cluster_keys='fence_after = "1h"').start()
        for name, factor in factors.items():
            self.nodes.cql(f"""CREATE KEYSPACE {name} {replication(factor)};
                CREATE TABLE {name}.t (p int PRIMARY KEY, v int)""")
        return self.nodes

    def follow(self) -> None:
        command = self.nodes.backup("continuous", self.location, "--period=500ms", "--pace=100")
        self.backup = self.box.spawn("backup.log", *command)

    def status(self) -> Any:
        return json.loads(self.box.attempt("status", self.nodes.config, "--json").stdout)

    def problems(self) -> dict[str, str]:
        """Those of the backup, as the first node knows them."""
        known = self.status()["nodes"][0]["problems"]
        return {problem["condition"]: problem["detail"] for problem in known if "backup" in problem["condition"]}

    def await_problem(self, condition: str, pattern: str) -> None:
        sample = f'condition="{condition}",level="degraded"}} 1'
        wait_until(f"the metrics have {condition}", lambda: sample in get(self.nodes.metrics_port(1), "/metrics")[1])
        wait_until(f"{condition} says {pattern}", lambda: re.search(pattern, self.problems().get(condition, "")))

    def await_health(self) -> None:
        wait_until("a moment is restorable", lambda: self.nodes.metric(1, "accordd_backup_has_restorable"))
        wait_until("the backup has no problem", lambda: not self.problems())

    def write(self, keyspace: str, key: int) -> int:
        """Returns the write time."""
        insert = f"INSERT INTO {keyspace}.t (p, v) VALUES ({key}, 0)"
        return int(self.nodes.cql(f"{insert}; SELECT writetime(v) FROM {keyspace}.t WHERE p = {key}")[0])

    def restorable_until(self, keyspace: str) -> float:
        listing = json.loads(self.box.attempt("backup", "list", self.location, "--json").stdout or '{"tables": []}')
        windows = [it for table in listing["tables"] if table["keyspace"] == keyspace for it in table["restorable"]]
        return max((datetime.fromisoformat(window["to"]).timestamp() * 1e6 for window in windows), default=0)

    def await_coverage(self, keyspace: str, time: int) -> None:
        wait_until(f"the backup has keyspace {keyspace}", lambda: self.restorable_until(keyspace) > time)

    def restored_keys(self, keyspace: str, *options: str) -> list[int]:
        table = (f"--table={keyspace}.t", f"--as={keyspace}.copy")
        self.box.run(*self.nodes.backup("restore", self.location, *table, *options))
        return sorted(map(int, self.nodes.cql(f"SELECT p FROM {keyspace}.copy")))

    def test_a_failing_store_and_a_silent_command_are_alarms_until_the_capture_is_stopped(self) -> None:
        bucket = Bucket(self.box)
        self.location = "s3://backups/b"
        nodes = self.start(1, k=1)
        self.follow()
        self.await_health()
        self.assertRegex(self.box.run("status", nodes.config), f"continuous backup: {AGES}")
        overview = json.loads(get(nodes.metrics_port(1), "/console/cluster/overview")[1])
        self.assertRegex(overview["nodes"][0]["report"]["capture"], AGES)

        bucket.intercept = lambda _method, _key: 503
        self.await_problem("backup_behind", AGES)
        # The command reports a 503 only after a minute of retries, and a refusal at once.
        bucket.intercept = lambda _method, _key: 403
        self.await_problem("backup_hindered", "waits for the store")
        self.assertGreater(self.status()["continuous_backup"]["restorable_age_us"], 15e6)
        metrics = get(nodes.metrics_port(1), "/metrics/prometheus")[1]
        self.assertGreater(float(re.findall(r"(?m)^accordd_backup_restorable_age_seconds (.+)", metrics)[0]), 15)
        bucket.intercept = lambda _method, _key: None
        self.await_health()

        self.backup.kill()
        self.await_problem("backup_silent", AGES)
        nodes.kill(1)
        nodes.start()
        self.assertRegex(self.problems()["backup_silent"], AGES)
        self.assertEqual(self.box.attempt("status", nodes.config).returncode, 1)
        self.assertEqual(get(nodes.metrics_port(1), "/health/ready")[0], 200)
        self.box.run("backup", "stop", nodes.config)
        self.assertEqual((self.problems(), self.status()["continuous_backup"]), ({}, None))

    def test_a_keyspace_without_its_replica_is_named_and_catches_up(self) -> None:
        nodes = self.start(3, one=1, three=3)
        self.follow()
        self.await_health()
        nodes.cql("; ".join(f"INSERT INTO one.t (p) VALUES ({p})" for p in range(10)))
        nodes.kill(3)
        time = self.write("three", 1)
        self.await_coverage("three", time)
        self.await_problem("backup_hindered", r"keyspace one: too few replicas of a shard are up \(node 3 is down\)")
        self.assertLess(self.restorable_until("one"), time)
        self.assertNotRegex(self.box.read("backup.log"), "keyspace three|node [12]")
        nodes.start()
        self.await_coverage("one", time)
        self.await_health()
        self.assertEqual(self.restored_keys("one", f"--until={time}"), list(range(10)))

    def test_a_capture_begins_beside_a_blocked_keyspace_and_outlasts_a_lost_replica(self) -> None:
        nodes = self.start(3, one=1, mixed=3, three=3)
        self.write("three", 1)
        # The transaction waits for node 2, and then loses its coordinator and a shard. No recovery can decide it.
        nodes.running[2].send_signal(SIGSTOP)
        writes = [f"UPDATE {name}.t SET v = 0 WHERE p IN {tuple(range(30))};" for name in ("one", "mixed")]
        blocked = f"BEGIN TRANSACTION {' '.join(writes)} COMMIT TRANSACTION"
        self.box.spawn("blocked.log", "cql", *nodes.contacts([3]), "-e", blocked)
        wait_until("node 1 has voted", lambda: nodes.metric(1, "accordd_conflict_keys") >= 30, pause=0.005)
        nodes.kill(3)
        nodes.running[2].send_signal(SIGCONT)
        self.follow()
        self.await_coverage("three", 0)
        time = self.write("three", 2)
        self.await_coverage("three", time)
        self.await_problem("backup_hindered", "keyspace one: too few replicas")
        self.await_problem("backup_hindered", "keyspace mixed: a transaction is blocked")
        nodes.start()
        self.await_health()

        nodes.kill(3)
        shutil.rmtree(self.box.dir / "cluster/data/node-3")
        during_loss = self.write("three", 3)
        self.assertEqual(self.box.attempt("rebuild", "--config=cluster/3.toml", "--node=3").returncode, 3)
        nodes.start()
        self.box.await_output(self.backup, "backup.log", "keyspace one: a node has lost the only replica")
        self.await_coverage("one", self.write("one", 100))
        self.await_health()
        self.assertEqual(self.restored_keys("three", f"--until={during_loss}"), [1, 2, 3])

    def test_the_packaged_unit_takes_a_backup_from_which_a_dropped_keyspace_returns(self) -> None:
        nodes = self.start(1, k=1)
        nodes.cql("CREATE TYPE k.point (x int)")
        for table, mode in (("a", "full"), ("q", "off")):
            nodes.cql(f"""CREATE TABLE k.{table} (p int PRIMARY KEY, v int, u point) WITH transactional_mode = '{mode}';
                CREATE INDEX ON k.{table} (v); INSERT INTO k.{table} (p, v, u) VALUES (1, 2, {{x: 3}})""")
        command = re.findall("ExecStart=(.*)", (PACKAGING / "accordd-backup.service").read_text())[0]
        script = f"{(PACKAGING / 'backup.env').read_text()}exec {command}"
        script = script.replace("/usr/bin/accordd", self.box.binary).replace("/var/lib/accordd-backup/continuous", "b")
        script = script.replace("/etc/accordd/accordd.toml", nodes.config_file(1))
        backup = self.box.spawn("backup.log", "-c", script, program="sh")
        self.box.await_output(backup, "backup.log", "is complete")
        self.box.run("backup", "stop", nodes.config)
        self.assertEqual(backup.wait(TIMEOUT_S), 0, self.box.read("backup.log"))

        nodes.cql("ALTER TYPE k.point ADD y int; ALTER TYPE k.point RENAME x TO w")
        self.box.run(*nodes.backup("restore", "b", "--table=k.a", "--as=k.old"))
        self.assertEqual(nodes.cql("SELECT u.w, u.y FROM k.old"), nodes.cql("SELECT u.w, u.y FROM k.a"))
        nodes.cql("DROP KEYSPACE k")
        for name in ("other", "k"):
            self.box.run(*nodes.backup("restore", "b", "--keyspace=k", f"--as={name}"))
            nodes.cql(f"ALTER TYPE {name}.point RENAME x TO z")
            for table in ("a", "q"):
                nodes.cql(f"INSERT INTO {name}.{table} (p, v, u) VALUES (4, 2, {{z: 5}})")
                self.assertCountEqual(nodes.cql(f"SELECT p, u.z FROM {name}.{table} WHERE v = 2"), ["1,3", "4,5"])
