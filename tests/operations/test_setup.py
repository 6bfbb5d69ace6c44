"""Tests `accordd dev`, the interactive shell, `accordd init` and the end of `accordd demo`."""

import json
import os
import pty
import re
import select
import shutil
import stat
import subprocess
from pathlib import Path

from tests.launcher import claim

from .support import HOST, TIMEOUT_S, OperationsTest, get, replication, wait_until

# Each step of a move waits for the sum of these.
SHORT_MOVES = '[timeouts]\nclient_deadline = "3s"\ngc_margin = "500ms"\n'


class SetupTest(OperationsTest):
    def reserve_dev_ports(self) -> int:
        """Returns the first client port. `dev` puts its consoles 1000 above, and its peer ports 2000."""
        return self.box.reserve_ports(offsets=(-2000, -1000, 0)) - 2000

    def dev(self, *options: str) -> subprocess.Popen[bytes]:
        process = self.box.spawn("dev.log", "dev", *options)
        self.box.await_output(process, "dev.log", "ready; press Ctrl-C to stop\n")
        return process

    def cql(self, port: int, text: str) -> list[str]:
        return self.box.run("cql", f"--contact={HOST}:{port}", "--format=csv", "-e", text).splitlines()[1:]

    def test_dev_keeps_its_data_across_a_kill_and_a_new_port(self) -> None:
        port = self.reserve_dev_ports()
        node = self.dev(f"--port={port}")
        self.assertIn(f"console  http://{HOST}:{port + 1000}/console\n", self.box.read("dev.log"))
        self.assertEqual(get(port + 1000, "/health/ready")[0], 200)
        self.cql(port, f"CREATE KEYSPACE k {replication(1)}; CREATE TABLE k.t (p int PRIMARY KEY, n counter)")
        self.cql(port, "UPDATE k.t SET n = n + 7 WHERE p = 1")
        self.assert_fails(1, "another `accordd dev` is using", "dev", f"--port={port + 1}")
        self.assert_fails(1, "or pass --port", "dev", f"--port={port}", "--dir=other")
        node.kill()
        node.wait()
        self.assert_fails(2, "created with --nodes 1, not 3", "dev", "--nodes=3")
        self.dev(f"--port={port + 1}")
        self.assertEqual(self.cql(port + 1, "SELECT n FROM k.t"), ["7"])
        self.box.run("status", "--config=accordd-dev/cluster.toml")

    def test_dev_runs_three_nodes_and_stops_without_warnings(self) -> None:
        port = self.reserve_dev_ports()
        nodes = self.dev(f"--port={port}", "--nodes=3")
        self.cql(port, f"CREATE KEYSPACE k {replication(3)}; CREATE TABLE k.t (p int PRIMARY KEY)")
        self.cql(port + 1, "INSERT INTO k.t (p) VALUES (5)")
        self.assertEqual(self.cql(port + 2, "SELECT p FROM k.t"), ["5"])
        nodes.terminate()
        self.assertEqual(nodes.wait(TIMEOUT_S), 0)
        self.assertNotIn("WARN", self.box.read("dev.log"))

    def test_a_node_that_is_removed_from_dev_stops_and_is_not_started_again(self) -> None:
        port = self.reserve_dev_ports()
        nodes = self.dev(f"--port={port}", "--nodes=2")
        self.cql(port, f"CREATE KEYSPACE k {replication(1)}; CREATE TABLE k.t (p int PRIMARY KEY)")
        self.cql(port, "INSERT INTO k.t (p) VALUES (5)")
        nodes.terminate()
        nodes.wait(TIMEOUT_S)
        with (self.box.dir / "accordd-dev/cluster.toml").open("a") as file:
            file.write(SHORT_MOVES)
        nodes = self.dev()
        config = "--config=accordd-dev/cluster.toml"
        removal = self.box.attempt("node", config, "remove", "1", "--yes")
        self.assertEqual(removal.returncode, 0, removal.stderr)
        self.assertEqual(removal.stderr.count("node 1 is past the point of no return"), 1, removal.stderr)
        self.box.await_output(nodes, "dev.log", "node 1 was removed from the cluster, and stops")
        wait_until("its port is closed", lambda: claim(port))
        again = self.box.attempt("node", config, "remove", "1")
        self.assertEqual(again.stderr, "node 1 has already left the cluster, so nothing was done for it\n")
        self.assertEqual(again.returncode, 0)
        for is_deleted in (False, True):
            nodes.terminate()
            self.assertEqual(nodes.wait(TIMEOUT_S), 0)
            if is_deleted:
                shutil.rmtree(self.box.dir / "accordd-dev/data/node-1")
            nodes = self.dev()
            self.assertIn(f"clients  {HOST}:{port + 1}\n", self.box.read("dev.log"))
            self.assertEqual(self.cql(port + 1, "SELECT p FROM k.t"), ["5"])
        self.box.run("status", config)

    def test_the_script_of_the_first_steps_runs_on_dev_also_when_it_is_typed(self) -> None:
        port = self.reserve_dev_ports()
        self.dev(f"--port={port}")
        guide = (Path(__file__).parents[2] / "docs/learn/getting-started.md").read_text()
        [script] = re.findall(r"(?s)<<'CQL'\n(.*?)\nCQL\n", guide)
        self.assertEqual(self.cql(port, script)[-2:], ["1,90", "2,110"])

        terminal, line = pty.openpty()
        self.addCleanup(os.close, terminal)
        self.addCleanup(os.close, line)
        command = [self.box.binary, "cql", "--config=accordd-dev/cluster.toml", "--keyspace=shop"]
        env = self.box.env | {"TERM": "xterm", "XDG_STATE_HOME": str(self.box.dir)}
        shell = subprocess.Popen(command, stdin=line, stdout=line, stderr=line, cwd=self.box.dir, env=env)
        self.addCleanup(shell.wait)
        self.addCleanup(shell.kill)

        def type_and_await(keys: str, expected: str) -> None:
            os.write(terminal, keys.encode())
            screen = ""
            while not re.search(expected, screen, re.DOTALL):
                self.assertTrue(select.select([terminal], [], [], TIMEOUT_S)[0], screen)
                screen += os.read(terminal, 4096).decode(errors="replace")

        type_and_await("", "shop> ")
        type_and_await("SELECT sum(balance) FROM\r", r"  \.\.\. ")
        type_and_await("accou\t;\r", " 200\r.*shop> ")
        type_and_await("BEGIN TRANSACTION DELETE FROM accounts WHERE id = 1;\r", r"  \.\.\. ")
        type_and_await("COMMIT;\r", "SyntaxError.*shop> ")

    def test_dev_advertises_other_ports_and_keygen_keeps_whole_sets_of_keys(self) -> None:
        port = self.reserve_dev_ports()
        options = (f"--port={port}", "--nodes=2", f"--listen={HOST}")
        self.assert_fails(2, "exceed 65535", "dev", *options, f"--advertise={HOST}:65535")
        self.assert_fails(2, "cannot be connected to", "dev", *options, "--advertise=0.0.0.0:9042")
        self.assert_fails(1, "no answer", "health", f"--address={HOST}:{port + 1000}")
        self.dev(*options, f"--advertise={HOST}:{port + 5}")
        self.assertEqual(self.box.run("health", f"--address=localhost:{port + 1000}"), "ready\n")
        self.assertEqual(self.cql(port, "SELECT rpc_port FROM system.local"), [str(port + 5)])
        self.assertEqual(self.cql(port, "SELECT native_port FROM system.peers_v2"), [str(port + 6)])

        keygen = ("keygen", "--config=accordd-dev/cluster.toml", "--if-missing")
        self.assertIn("nothing was written", self.box.run(*keygen))
        (self.box.dir / "accordd-dev/keys/node-2.key").unlink()
        self.assert_fails(1, "keys are never overwritten", *keygen)

    def test_dev_leaves_a_foreign_directory_alone(self) -> None:
        (self.box.dir / "notes").write_text("mine")
        self.assert_fails(2, "is not empty", "dev", "--dir=.")
        self.assertEqual([path.name for path in self.box.dir.iterdir()], ["notes"])

    def test_each_folder_of_init_is_enough_for_its_node_and_logs_can_be_json(self) -> None:
        port = self.box.reserve_ports()
        options = (f"--hosts={HOST},{HOST},{HOST}", f"--client-port={port}", f"--peer-port={port + 5}", "--out=all")
        self.box.run("init", *options, '--name=a "quoted" name')
        self.assert_fails(1, "must name a new directory", "init", *options)
        for node in (1, 2, 3):
            folder = (self.box.dir / f"all/node-{node}").rename(self.box.dir / f"machine-{node}")
            files = [path for path in folder.rglob("*") if path.is_file()]
            secret = {path.name for path in files if stat.S_IMODE(path.stat().st_mode) == 0o600}
            own = {f"node-{node}.{kind}" for kind in ("key", "ecdh.key", "tls.key")}
            self.assertEqual(secret, {"admin.password", *own})
            self.assertEqual({path.name for path in files if path.suffix in (".key", ".secret")}, own)
            with (folder / "accordd.toml").open("a") as config:
                config.write(f"[metrics]\nport = {port + 10 + node}\n{SHORT_MOVES}")
            self.box.spawn(f"{node}.log", "serve", f"--config={folder}/accordd.toml", "--log-format=json")
        login = ("--user=admin", "--password-file=all/admin/admin.password")
        wait_until(
            "the cluster is healthy",
            lambda: self.box.attempt("status", "--config=all/admin/accordd.toml", *login).returncode == 0,
        )
        query = ("cql", f"--contact={HOST}:{port}", "-e", "SELECT cluster_name FROM system.local")
        self.assertIn('a "quoted" name', self.box.run(*query, *login, "--tls-ca=all/admin/keys/ca.crt"))
        self.assertNotEqual(self.box.attempt(*query, *login).returncode, 0)
        self.assertNotEqual(self.box.attempt(*query, "--tls-ca=all/admin/keys/ca.crt").returncode, 0)
        self.box.run("backup", "create", "b", "--config=all/admin/accordd.toml", *login)
        self.assertIn("3 nodes", self.box.run("check-config", "all/admin/accordd.toml"))
        (self.box.dir / "twice.toml").write_text(self.box.read("all/admin/accordd.toml") + "[auth]\n")
        self.assert_fails(2, r"the section \[auth\] appears twice", "check-config", "twice.toml")
        self.add_a_fourth_node(port, login)
        lines = [json.loads(line) for line in self.box.read("1.log").split("\n")[:-1]]
        ready = next(line for line in lines if line["message"] == "node 1 is ready")
        self.assertEqual((ready["level"], ready["node"]), ("INFO", 1))

    def add_a_fourth_node(self, port: int, login: tuple[str, ...]) -> None:
        file = self.box.dir / "all/admin/accordd.toml"
        entry = f'{{ id = 4, peer_addr = "{HOST}:{port + 8}", client_addr = "{HOST}:{port + 3}" }},'
        file.write_text(file.read_text().replace("\n]\n", f"\n{entry}\n]\n"))
        config = f"--config={file}"
        self.box.run("keygen", config, "--add=4")
        self.assert_fails(1, "node-4: exists already", "keygen", config, "--add=4")
        self.assertEqual(list(file.parent.rglob("node-*.key")), [])
        folder = (self.box.dir / "all/node-4").rename(self.box.dir / "machine-4")
        with (folder / "accordd.toml").open("a") as own:
            own.write(f"[metrics]\nport = {port + 14}\n{SHORT_MOVES}")
        self.box.spawn("4.log", "serve", f"--config={folder}/accordd.toml")
        self.box.run("node", "add", "4", config, *login)
        self.assertTrue((folder / "data/node-4/journal").is_dir())
        self.assertIn("(4 rows)", self.box.run("cql", config, *login, "-e", "SELECT node FROM accord.nodes"))
        status = ("status", f"--contact={HOST}:{port}", "--tls-ca=all/admin/keys/ca.crt", "--json")
        wait_until("four nodes are up", lambda: json.loads(self.box.attempt(*status, *login).stdout)["up"] == 4)
        self.assert_fails(2, "provide a user", *status)

    def test_init_refuses_bad_hosts_and_writes_nothing(self) -> None:
        for hosts in ("a,,b", "a:9042", "../up", "0.0.0.0"):
            self.assert_fails(2, "hosts|peer_addr", "init", f"--hosts={hosts}")
        self.assertEqual(list(self.box.dir.iterdir()), [])

    def test_demo_names_its_console_and_ends_with_its_verdict(self) -> None:
        port = self.reserve_dev_ports()
        options = ("--duration=1s", "--customers=20", "--clients=4", f"--listen={HOST}:{port}")
        self.assertEqual(self.box.spawn("demo.log", "demo", *options).wait(TIMEOUT_S), 0)
        self.assertIn(f"{HOST}:{port + 1000}/console", self.box.read("demo.log"))
        self.assertRegex(
            self.box.read("demo.log"), r"(?s)console: http://\S+/console\n.*\nno money was made or lost\n\Z"
        )
