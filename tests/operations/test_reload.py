"""Changing the configuration of running nodes."""

import json
import os
import shutil
import signal
import socket
import ssl
import sys

from ..launcher import TIMEOUT_S
from .support import HOST, Nodes, OperationsTest, replication, wait_until

SCHEMA = f"CREATE KEYSPACE k {replication(2)}; CREATE TABLE k.t (p int PRIMARY KEY, n int)"
TWO_KEYS = "BEGIN BATCH UPDATE k.t SET n = 1 WHERE p = 1; UPDATE k.t SET n = 1 WHERE p = 2; APPLY BATCH"


class ReloadTest(OperationsTest):
    def test_a_node_applies_what_it_can_and_status_compares_the_nodes(self) -> None:
        nodes = Nodes(self.box, "c", 2)
        shell = ("cql", *nodes.contacts([1]), "--timeout=60", "--format=csv", "-e")

        def write(settings: str = "", node_keys: str = "", cluster_keys: str = "") -> None:
            sections = f"{settings}\n[node]\nstores = 2\nworkers = 2\n{node_keys}"
            nodes.write_config(1, nodes.config_text(nodes.ids, sections, cluster_keys))

        def warnings() -> list[str]:
            status = self.box.attempt("status", nodes.config, "--json", "--timeout=20")
            return list(json.loads(status.stdout)["warnings"])

        def conditions() -> set[str]:
            return set(self.box.run(*shell, "SELECT condition FROM accord.health").splitlines())

        write('[statistics]\nslow_threshold = "0s"')
        nodes.start().cql(f"{SCHEMA}; {TWO_KEYS}")
        self.assertIn("applied=0 needs_restart=0", nodes.reload(1))
        self.assertEqual(warnings(), [])

        write('[limits]\ntxn_keys_max = 1\n[statistics]\nslow_threshold = "1us"\n[rows]\nread_threads = 2')
        said = nodes.reload(1)
        self.assertIn("applied: [limits] txn_keys_max = 1\n", said)
        self.assertIn("needs a restart: [rows] read_threads = 2\n", said)
        status = self.box.attempt("status", nodes.config, "--timeout=20")
        self.assertEqual(status.returncode, 1)
        self.assertIn("! node 1 needs a restart to apply its file: [rows] read_threads\n", status.stdout)
        self.assert_fails(1, "txn_keys_max", *shell, TWO_KEYS)
        self.assertIn(
            "k.t", self.box.run(*shell, "SELECT n FROM k.t WHERE p = 1; SELECT * FROM accord.slow_statements")
        )
        in_use = self.box.run(*shell, "SELECT name, value FROM accord.settings").splitlines()
        self.assertLessEqual({"slow_threshold,1us", "read_threads,4"}, set(in_use))

        of_files = {"config_invalid", "restart_needed"}
        for bad, reason, condition in (
            ("[limits", "1.toml:1", "config_invalid"),
            ('[timeouts]\nrpc_timeout = "9s"', "only a restart applies", "restart_needed"),
        ):
            write(bad)
            self.assertRegex(nodes.reload(1), f"nothing has changed.*{reason}")
            self.assert_fails(1, "txn_keys_max", *shell, TWO_KEYS)
            self.assertEqual(conditions() & of_files, {condition})
        write()
        nodes.reload(1)
        self.assertEqual(conditions() & of_files, set())

        with socket.create_connection((HOST, nodes.client_port(1))):
            write("[client_port]\nconnections_per_address_max = 1")
            nodes.reload(1)
            self.assert_fails(2, nodes.contact(1), "status", *nodes.contacts([1]))
        self.assertIn("connections_per_address_max = 1 is reached", nodes.log(1))

        # No transaction on two nodes ends this soon, so the coordinators must have the new deadline.
        times = ("slow_pre_accept", "slow_read", "rpc_timeout", "client_deadline")
        write("[timeouts]\n" + "".join(f'{key} = "1us"\n' for key in times))
        self.assertIn("applied: [timeouts] client_deadline", nodes.reload(1))
        wait_until("a write runs out of time", lambda: self.box.attempt(*shell, TWO_KEYS).returncode == 1)

        for level, is_logged in (("warn", False), ("info", True)):
            write(node_keys=f'log_level = "{level}"')
            self.assertIn("applied: [node] log_level", nodes.reload(1))
            start = len(nodes.log(1))
            self.box.run(*shell, f"ALTER TABLE k.t ADD {level} int; {TWO_KEYS}")
            self.assertEqual("new schema" in nodes.log(1)[start:], is_logged)

        write('[check]\nperiod = "1s"', cluster_keys='default_transactional_mode = "off"\nhold_version = 4')
        self.assertIn("needs a restart: [cluster] default_transactional_mode", nodes.reload(1))
        wait_until("a check has run", lambda: "the scheduled check has" in nodes.log(1))
        nodes.shut_down(1)
        nodes.start()
        expected = [
            "[cluster] hold_version = 4 came too late: nodes 1, 2 cannot be rolled back; remove the key",
            "[cluster] default_transactional_mode must be the same on all nodes, but is full on node 2; off on node 1",
            "[cluster] hold_version must be the same on all nodes, but is 4 on node 1; unset on node 2",
        ]
        self.assertEqual(warnings(), expected)
        self.assertIn(f"warning: {expected[1]}", self.box.attempt("status", nodes.config, "--timeout=20").stdout)
        metrics = f"--contact={HOST}:{nodes.metrics_port(1)}"
        self.assert_fails(2, "an HTTP port.*use the client port", "status", metrics, "--timeout=20")

    def test_a_sighup_during_the_start_is_served_after_it_and_systemd_learns_of_the_start(self) -> None:
        nodes = Nodes(self.box, "c", 1)
        text = self.box.read("c/1.toml")
        # The node's start waits in the first read of its file.
        pipe = self.box.dir / "c/pipe.toml"
        os.mkfifo(pipe)
        systemd = self.enterContext(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
        systemd.bind(str(self.box.dir / "notify"))
        systemd.settimeout(TIMEOUT_S)
        notify = {"NOTIFY_SOCKET": systemd.getsockname()}
        node = self.box.spawn("node-1.log", "serve", f"--config={pipe}", "--node=1", env=notify)
        with pipe.open("w") as file:
            node.send_signal(signal.SIGHUP)
            pipe.unlink()
            pipe.write_text(f'{text}\n[check]\nperiod = "9d"\n')
            file.write(text)
        self.assertEqual(systemd.recv(100), b"READY=1\nSTATUS=running\n")
        socket.create_connection((HOST, nodes.client_port(1))).close()
        self.box.await_output(node, "node-1.log", "applied: [check] period")

    def test_systemd_learns_that_a_new_node_waits_to_be_added(self) -> None:
        nodes = Nodes(self.box, "c", 1).start()
        nodes.prepare_joiner(2)
        systemd = self.enterContext(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
        is_abstract = sys.platform == "linux"
        systemd.bind("\0" * is_abstract + str(self.box.dir / "notify"))
        systemd.settimeout(TIMEOUT_S)
        nodes.serve(2, env={"NOTIFY_SOCKET": "@" * is_abstract + str(self.box.dir / "notify")})
        self.assertRegex(systemd.recv(4096), b"^READY=1\nSTATUS=waiting to join the cluster: .*\n$")

    def test_a_watched_file_needs_no_signal(self) -> None:
        nodes = Nodes(self.box, "c", 1)
        node = nodes.serve(1, "--watch-config")
        self.box.await_output(node, nodes.log_file(1), "node 1 is ready")
        nodes.write_config(1, nodes.config_text(nodes.ids, '[check]\nperiod = "9d"'))
        self.box.await_output(node, nodes.log_file(1), "applied: [check] period")

    def test_the_files_of_a_projected_volume_are_read_again(self) -> None:
        nodes = Nodes(self.box, "c", 1, '[tls]\nclients = "required"')
        volume = self.box.dir / "c"
        source = shutil.move(volume, self.box.dir / "source")
        text = self.box.read("source/1.toml").replace("[node]", f'[node]\ndata_dir = "{self.box.dir}/data"')

        def project(name: str, settings: str) -> bytes:
            """Replaces the files as the kubelet does, and returns the certificate among them."""
            shutil.copytree(source, volume / name)
            (volume / name / "1.toml").write_text(text + settings)
            (volume / "..next").symlink_to(name)
            (volume / "..next").replace(volume / "..data")
            return ssl.PEM_cert_to_DER_cert(self.box.read("source/keys/node-1.tls.crt"))

        def served() -> bytes:
            return ssl.PEM_cert_to_DER_cert(ssl.get_server_certificate((HOST, nodes.client_port(1))))

        first = project("..first", "")
        (volume / "1.toml").symlink_to("..data/1.toml")
        nodes.start()
        self.assertEqual(served(), first)
        self.box.run("keygen", "--config=source/cluster.toml", "--tls", "--renew")
        second = project("..second", "[limits]\ntxn_keys_max = 9")
        self.assertNotEqual(second, first)
        shutil.rmtree(volume / "..first")
        self.assertIn("applied=1 needs_restart=0", nodes.reload(1))
        wait_until("the node has the new certificate", lambda: served() == second)
