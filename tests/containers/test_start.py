"""Tests what a container does at its start without an operator: the scripts and password of `dev`, and a rebuild."""

import os
import shutil
import subprocess

from ..launcher import HOST, TIMEOUT_S, claim, replication, wait_until
from ..operations.support import Nodes, OperationsTest

SCHEMA = f"CREATE KEYSPACE k {replication(3)};\nCREATE TABLE k.t (p int PRIMARY KEY, n counter);\n"
INCREMENT = "UPDATE k.t SET n = n + 1 WHERE p = 1;\n"


class StartTest(OperationsTest):
    def choose_port(self) -> None:
        self.port = self.box.reserve_ports(offsets=(-2000, -1000, 0)) - 2000
        self.dev = ("dev", f"--port={self.port}")
        self.select = ("cql", f"--contact={HOST}:{self.port}", "--format=csv", "-e", "SELECT n FROM k.t")

    def write(self, name: str, text: str) -> None:
        (self.box.dir / name).parent.mkdir(exist_ok=True)
        (self.box.dir / name).write_text(text)

    def start(self, *options: str, **env: str) -> subprocess.Popen[bytes]:
        process = self.box.spawn("dev.log", *self.dev, *options, env=env)
        self.box.await_output(process, "dev.log", "ready; press Ctrl-C to stop\n")
        return process

    def stop(self, process: subprocess.Popen[bytes]) -> None:
        process.terminate()
        self.assertEqual(process.wait(TIMEOUT_S), 0)

    def test_scripts_take_effect_once_and_before_any_port_opens(self) -> None:
        self.choose_port()
        self.assert_fails(2, "--init scripts: No such file", *self.dev, "--nodes=3", "--init=scripts")
        self.write("scripts/2.cql", INCREMENT + "SELECT * FROM k.missing;")
        self.write("scripts/1.cql", SCHEMA)
        self.write("scripts/.3.cql", "hidden")
        self.write("scripts/notes.txt", "no CQL")
        error = r"(?s)notes.txt is not run.*scripts/2.cql:2.*missing.*the script scripts/2.cql failed"
        self.assert_fails(1, error, *self.dev, "--init=scripts")

        # A pipe without a writer holds the last script until the process is killed.
        self.write("scripts/2.cql", INCREMENT)
        os.mkfifo(self.box.dir / "pipe")
        held = self.box.spawn("dev.log", *self.dev, "--init=scripts", "--init=pipe")
        self.box.await_output(held, "dev.log", "running pipe")
        health = ("health", f"--address={HOST}:{self.port + 1000}")
        self.assert_fails(1, "no answer", *health)
        claim(self.port)
        held.kill()
        held.wait()

        for _ in range(2):
            process = self.start(ACCORDD_INIT="scripts")
            self.box.run(*health)
            self.assertEqual(self.box.run(*self.select), "n\n1\n")
            self.stop(process)
        self.assertNotIn("running", self.box.read("dev.log"))
        self.assertIn("the init scripts are skipped", self.box.read("dev.log"))

    def test_a_password_turns_logins_on_for_good(self) -> None:
        self.choose_port()
        role = "CREATE ROLE app WITH LOGIN = true AND PASSWORD = 'own'; GRANT SELECT ON k.t TO app;"
        self.write("app.cql", SCHEMA + INCREMENT + role)
        self.write("plain.cql", SCHEMA + INCREMENT)
        self.write("secret", "from a file\n")
        for password, error in [("", "must have 1 to"), ("a\nb", "one line")]:
            self.box.env["ACCORDD_ADMIN_PASSWORD"] = password
            self.assert_fails(2, error, *self.dev)
        self.assert_fails(2, "both given", *self.dev, "--admin-password-file=secret")
        del self.box.env["ACCORDD_ADMIN_PASSWORD"]

        def check(process: subprocess.Popen[bytes], user: str, password: str) -> None:
            self.assertEqual(self.box.run(*self.select, f"--user={user}", f"--password={password}"), "n\n1\n")
            self.assertEqual(self.box.attempt(*self.select).returncode, 1)
            self.stop(process)

        check(self.start("--init=app.cql", ACCORDD_ADMIN_PASSWORD="sesame"), "app", "own")
        check(self.start(), "admin", "sesame")
        check(self.start("--admin-password-file=secret"), "admin", "sesame")
        self.assertIn("admin keeps the password that it has", self.box.read("dev.log"))

        self.stop(self.start("--dir=open", "--init=plain.cql"))
        check(self.start("--dir=open", ACCORDD_ADMIN_PASSWORD_FILE="secret"), "admin", "from a file")

    def test_serve_rebuilds_a_lost_directory_but_loses_rows_only_for_an_operator(self) -> None:
        nodes = Nodes(self.box, "c", 3, deadline="3s")
        for node in nodes.ids:
            nodes.serve(node, "--rebuild-if-lost")
        nodes.start().cql(SCHEMA + INCREMENT)

        def lose_the_directory(awaited: str) -> None:
            nodes.kill(3)
            shutil.rmtree(self.box.dir / "c/data/node-3")
            self.box.await_output(nodes.serve(3, "--rebuild-if-lost"), nodes.log_file(3), awaited)

        lose_the_directory("asking the other nodes")
        nodes.shut_down(3)
        nodes.serve(3, "--rebuild-if-lost")
        nodes.start()
        self.assertIn("rebuilt node 3", nodes.log(3))
        wait_until("the replicas agree", lambda: self.box.attempt("check", nodes.config).returncode == 0)

        nodes.cql(f"CREATE KEYSPACE single {replication(1)}; CREATE TABLE single.t (p int PRIMARY KEY)")
        lose_the_directory("the rebuild would lose data")
        claim(nodes.client_port(3))
        self.assertIn("ROWS ARE LOST", self.box.attempt("rebuild", nodes.config, "--node=3").stdout)
        self.assertEqual(nodes.start().cql("SELECT n FROM k.t"), ["1"])
