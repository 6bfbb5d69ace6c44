"""Tests that nothing is open by default: a node without logins, a port on a network, the console and the files."""

import os
import stat
from pathlib import Path

from ..clock import Clock
from ..containers.network import GATEWAY, Network, isolated
from .support import HOST, LOGINS, TIMEOUT_S, Nodes, OperationsTest, get, replication, wait_until

SCHEMA = f"CREATE KEYSPACE k {replication(1)}; CREATE TABLE k.t (p text PRIMARY KEY); INSERT INTO k.t (p) VALUES ('a');"
SELECT = "SELECT p FROM k.t"
REFUSAL = "the cluster has roles, but this node has no logins"
READY = "ready; press Ctrl-C to stop\n"
DAY_S = 86_400


class DefaultsTest(OperationsTest):
    def anonymous(self, nodes: Nodes, node: int) -> str:
        """What a client without a login gets from a node."""
        done = self.box.attempt("cql", *nodes.contacts([node]), "--format=csv", "--timeout=60", "-e", SELECT)
        return done.stdout + done.stderr

    def append_to_config(self, nodes: Nodes, node: int, text: str) -> None:
        with (self.box.dir / nodes.config_file(node)).open("a") as file:
            file.write(f"{text}\n")

    def run_dev(self, *options: str) -> None:
        """Starts `accordd dev`, and stops it once it is ready."""
        process = self.box.spawn("dev.log", "dev", *options)
        self.box.await_output(process, "dev.log", READY)
        process.terminate()
        self.assertEqual(process.wait(TIMEOUT_S), 0)

    def dev_port(self) -> str:
        return f"--port={self.box.reserve_ports(offsets=(-2000, -1000, 0)) - 2000}"

    def test_a_new_node_without_logins_serves_no_client_even_without_a_quorum(self) -> None:
        nodes = Nodes.with_logins(self.box, "c", 1, "sesame").start()
        nodes.cql(SCHEMA)
        nodes.prepare_joiner(2)
        file = self.box.dir / nodes.config_file(2)
        file.write_text(file.read_text().replace(LOGINS, ""))
        nodes.serve(2)
        self.box.run("node", f"--config={file}", *nodes.contacts([1]), *nodes.login, "add", "2", "--no-wait")

        def is_refused() -> bool:
            answer = self.anonymous(nodes, 2)
            self.assertNotIn("p\na", answer)
            return REFUSAL in answer

        wait_until("the node refuses clients", is_refused)
        self.assertEqual(get(nodes.metrics_port(2), "/health/ready")[0], 503)
        self.assertEqual(get(nodes.metrics_port(2), "/console/state")[0], 403)
        wait_until("the node has the schema", (self.box.dir / "c/data/node-2/metadata/schema").exists)
        nodes.kill(1, 2)
        self.box.await_output(nodes.serve(2), nodes.log_file(2), "node 2 is ready")
        self.assertRegex(self.anonymous(nodes, 2), f"{REFUSAL}|cannot confirm that the cluster has none")

    def test_the_first_role_closes_the_running_nodes_unless_they_ignore_roles(self) -> None:
        nodes = Nodes(self.box, "c", 3).start()
        nodes.cql(SCHEMA.replace(replication(1), replication(3)))
        nodes.shut_down(1)
        nodes.write_password("sesame")
        self.append_to_config(nodes, 1, LOGINS)
        nodes.serve(1)
        for node in (2, 3):
            self.box.await_output(nodes.running[node], nodes.log_file(node), REFUSAL)
            self.assertIn(REFUSAL, self.anonymous(nodes, node))
        self.append_to_config(nodes, 2, "[auth]\nignore_roles = true")
        nodes.reload(2)
        self.assertEqual(self.anonymous(nodes, 2), "p\na\n")

    def test_roles_are_restored_only_into_a_cluster_with_logins(self) -> None:
        old = Nodes.with_logins(self.box, "old", 1, "sesame").start()
        old.cql(SCHEMA)
        self.box.run(*old.backup("create", "b"))
        new = Nodes(self.box, "new", 1).start()
        self.assert_fails(1, "nothing was changed.*node 1 has no logins.*--skip-roles", *new.backup("restore", "b"))
        self.box.run(*new.backup("restore", "b", "--skip-roles"))
        self.assertEqual(new.cql(SELECT), ["a"])

    @isolated
    def test_a_port_on_a_network_needs_logins_or_an_opt_out_and_the_console_stays_local(self) -> None:
        Network(self.box)
        self.assert_fails(2, "no logins.*ACCORDD_ADMIN_PASSWORD.*--allow-anonymous", "dev", "--listen=0.0.0.0")
        self.run_dev("--listen=0.0.0.0", "--allow-anonymous")
        self.box.env["ACCORDD_ADMIN_PASSWORD"] = "sesame"
        self.run_dev("--listen=0.0.0.0")

        nodes = Nodes(self.box, "c", 1)
        file = self.box.dir / nodes.config_file(1)
        text = f'{file.read_text()}address = "0.0.0.0"\n[client_port]\nlisten = "0.0.0.0:{nodes.client_port(1)}"\n'
        for more in ("", "[quorum]\nhardened_only = true"):
            file.write_text(text.replace("[quorum]", more or "[quorum]"))
            for command in ("serve", "check-config"):
                self.assert_fails(2, "no logins.*allow_anonymous", command, f"--config={file}", "--node=1")
        self.assertFalse((self.box.dir / "c/data").exists())
        logins = f'{text}[auth]\nenabled = true\nsuperuser_password_file = "admin.password"\n'
        file.write_text(logins)
        for command in ("serve", "check-config"):
            self.assert_fails(2, "unencrypted.*allow_cleartext", command, f"--config={file}", "--node=1")
        file.write_text(f"{logins}allow_cleartext = true")
        self.box.run("check-config", f"--config={file}", "--node=1")
        file.write_text(f"{text}[auth]\nallow_anonymous = true")
        nodes.start().cql(SCHEMA)
        port = nodes.metrics_port(1)
        for path in ("/console/state", "/console/cluster/overview", "/console/cluster/statements"):
            self.assertEqual([get(port, path, host=host)[0] for host in (HOST, GATEWAY)], [200, 403], path)
        self.assertEqual(get(port, "/metrics", host=GATEWAY)[0], 200)

    def test_data_backups_and_exports_are_closed_to_other_users(self) -> None:
        self.addCleanup(os.umask, os.umask(0o022))
        directories = [self.box.dir / name for name in ("c/data/node-1", "backup")]
        nodes = Nodes.with_logins(self.box, "c", 1, "sesame")
        for directory in directories:
            directory.mkdir(parents=True)
        nodes.start().cql(SCHEMA)
        self.box.run(*nodes.backup("create", "backup"))
        (self.box.dir / "old.csv").touch()
        nodes.cql("COPY k.t TO 'old.csv'; COPY k.t TO 'new.csv'")
        nodes.shut_down(1)
        self.run_dev(self.dev_port())
        paths: list[Path] = [self.box.dir / "old.csv", self.box.dir / "new.csv"]
        for directory in (*directories, self.box.dir / "accordd-dev/data"):
            paths += [directory, *directory.rglob("*")]
        self.assertEqual([path for path in paths if stat.S_IMODE(path.stat().st_mode) & 0o077], [])

    def test_dev_starts_after_a_holiday_and_asks_after_a_month(self) -> None:
        clock = Clock(self.box.dir / "clock")
        self.box.env |= clock.env
        self.run_dev(self.dev_port())
        clock.shift(21 * DAY_S)
        self.run_dev()
        clock.shift(51 * DAY_S)
        self.assert_fails(2, "past the cluster's last activity.*--accept-clock", "dev")
        self.run_dev("--accept-clock")
        self.run_dev()
