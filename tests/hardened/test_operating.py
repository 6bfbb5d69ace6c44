"""A cluster that serves only hardened tables, clients that have missed changes, and `accordd dev --hardened`."""

import json
import re
import shutil
import subprocess
import sys
import time
from pathlib import Path

from cassandra import InvalidRequest
from cassandra.cluster import Cluster

from ..operations.relay import Relay
from ..operations.support import HOST, LOGINS, TIMEOUT_S, OperationsTest, replication, wait_until
from .sites import HARDENED_ONLY, Sites, SitesTest, keyspace, table

LOGIN = ("--user=admin", "--password=sesame")
ADMIN_PUBLIC = "--admin-public=cluster/keys/admin.public"


class HardenedOnlyTest(SitesTest):
    def found(self, login: tuple[str, ...]) -> Sites:
        nodes = self.nodes = Sites(self.box, "a b c d", f"{LOGINS if login else ''}\n{HARDENED_ONLY}")
        nodes.write_password("sesame")
        nodes.login = list(login)
        nodes.start()
        self.create(keyspace("k", a=1, b=1, c=1, d=1), table("k.t", "{'mode': 'pk'}"))
        self.write(1)
        return nodes

    def status(self, *options: str) -> subprocess.CompletedProcess[str]:
        return self.box.attempt("status", self.nodes.config, "--timeout=20", *self.nodes.login, *options)

    def await_status(self, code: int, *options: str) -> None:
        wait_until(f"status {options} exits with {code}", lambda: self.status(*options).returncode == code)

    def restart_in_turns(self) -> None:
        nodes = self.nodes
        for node in nodes.ids:
            self.await_status(0, f"--safe-to-stop={node}")
            nodes.shut_down(node)
            other = node % 4 + 1
            self.assertEqual(self.status(f"--safe-to-stop={other}").returncode, 1)
            self.assertEqual(self.status(f"--safe-to-stop={nodes.data_centres[other - 1]}").returncode, 1)
            report = json.loads(self.status("--json").stdout)
            self.assertEqual((report["up"], report["down"], report["writes"]["is_stopped"]), (3, 1, False))
            self.write(node)
            nodes.start()
        self.await_status(0)
        self.await_status(0, "--safe-to-stop=a")
        self.assert_rows(4)

    def lose_all_disks_and_restore(self, value: int) -> None:
        nodes = self.nodes
        self.box.run(*nodes.backup("create", "backup", "--pace=100"))
        self.box.run("backup", "verify", "backup")
        self.assert_fails(1, "a restore needs a new cluster", *nodes.backup("restore", "backup"))
        nodes.refound()
        for _ in range(2):
            self.assertIn("the restore is complete", self.box.run(*nodes.backup("restore", "backup")))
        nodes.kill(4)
        self.assert_rows(value)
        self.write(value + 1)
        self.assert_rows(value + 1)

    def test_without_logins_it_restarts_reloads_and_is_restored(self) -> None:
        nodes = self.found(())
        self.restart_in_turns()
        file = self.box.dir / nodes.config_file(1)
        file.write_text(file.read_text().replace("[node]", '[node]\nlog_level = "debug"'))
        self.assertIn("applied: [node] log_level", nodes.reload(1))
        self.assert_fails(2, "no continuous backup", *nodes.backup("continuous", "other"))
        self.assert_fails(2, "would leave out all tables", *nodes.backup("create", "other", "--skip-hardened"))
        self.assert_fails(1, "pass a --config that has", "backup", "create", "other", *nodes.contacts())
        self.lose_all_disks_and_restore(4)

    def test_with_logins_a_stolen_key_is_replaced_and_all_disks_are_lost(self) -> None:
        nodes = self.found(LOGIN)
        self.assert_fails(2, "refused access", "status", nodes.config)
        self.assert_fails(2, "refused access", "status", nodes.config, "--user=admin", "--password=wrong")
        self.assert_fails(2, "except as admin", "status", nodes.config, "--user=app", "--password=sesame")
        self.assert_fails(1, "requires authentication", "backup", "create", "backup", nodes.config)
        self.restart_in_turns()
        self.box.run("repair", nodes.config, *LOGIN)
        self.box.run(*nodes.shell("SELECT v FROM k.t WHERE p = 1"), "--save-proof=old.proof")
        self.box.run(*nodes.admin("revoke-node", "3"))
        self.box.run("keys", nodes.config, "replace", "3", "--now")
        wait_until("node 3 has its key", lambda: self.box.attempt("keys", nodes.config, "show").returncode == 0)
        self.box.run(*nodes.admin("renew-node", "3"))
        self.await_status(0)
        self.lose_all_disks_and_restore(4)
        self.assertIn("4", self.box.run("verify-proof", "old.proof", ADMIN_PUBLIC))

    def test_a_restore_keeps_a_revoked_key_out(self) -> None:
        nodes = self.found(())
        self.box.run(*nodes.admin("revoke-node", "3"))
        self.box.run(*nodes.backup("create", "backup", "--pace=100"))
        nodes.refound()
        self.assertIn("node 3 stays revoked", self.box.attempt(*nodes.backup("restore", "backup")).stderr)
        self.assertRegex(self.box.run(*nodes.admin("show")), r"node 3 .* revoked")
        self.assert_rows(1)

    def test_a_restore_onto_old_key_files_keeps_a_replaced_key_out(self) -> None:
        nodes = self.found(())
        keys = self.box.dir / "cluster/keys"
        offline = shutil.copytree(keys, self.box.dir / "offline")
        self.box.run("keys", nodes.config, "replace", "3", "--now")
        wait_until("node 3 has its key", lambda: self.box.attempt("keys", nodes.config, "show").returncode == 0)
        self.box.run(*nodes.admin("publish"))
        self.box.run(*nodes.backup("create", "backup", "--pace=100"))
        nodes.kill(*nodes.ids)
        shutil.copytree(offline, keys, dirs_exist_ok=True)
        nodes.refound()
        self.assertIn("node 3 stays revoked", self.box.attempt(*nodes.backup("restore", "backup")).stderr)
        self.assertRegex(self.box.run(*nodes.admin("show")), r"node 3 .* revoked")
        self.assert_rows(1)

    def test_an_unfinished_restore_is_reported_and_is_not_backed_up(self) -> None:
        nodes = self.found(())
        self.box.run(*nodes.backup("create", "backup", "--pace=100"))
        self.assertRegex(self.box.run("backup", "list", "backup"), r"^\.: point ")
        nodes.refound()
        # The restore fails after it has begun, when it saves the policy.
        saved = self.box.dir / "cluster/keys/admin.policy"
        saved.unlink()
        obstacle = saved.with_name("admin.policy.new")
        obstacle.mkdir()
        self.assert_fails(1, "admin.policy", *nodes.backup("restore", "backup"))
        nodes.shut_down(*nodes.ids)
        nodes.start()
        self.assertRegex(self.status().stdout, "! the restore of backup .* has not ended")
        obstacle.rmdir()
        self.box.run(*nodes.admin("ddl", keyspace("k", a=1, b=1, c=1, d=1), table("k.t", "{'mode': 'pk'}")))
        self.assert_fails(1, "a restore has not ended", *nodes.backup("create", "other"))

    def test_a_node_is_added_as_the_manual_says(self) -> None:
        nodes = self.found(())
        nodes.data_centres.append("d")
        entry = nodes.entry(5)
        with (self.box.dir / "cluster/cluster.toml").open("a") as file:
            file.write(entry)
        self.box.run("keygen", nodes.config, "--add=5")
        self.assert_fails(1, "restart the nodes one at a time", "node", nodes.config, "add", "5")
        self.assert_fails(1, "nodes 1, 2, 3, 4 do not know node 5", *nodes.admin("move", "--from=4", "--to=5"))
        text = self.box.read("cluster/cluster.toml")
        for node in nodes.ids:
            nodes.shut_down(node)
            nodes.write_config(node, text)
            nodes.start()
        nodes.write_config(5, text)
        nodes.serve(5)
        nodes.wait_for_node(5, "is ready", lambda: nodes.is_ready(5))
        self.box.run(*nodes.admin("move", "--from=4", "--to=5"))
        nodes.kill(1, 4)
        self.assert_rows(1)

    def test_the_first_password_does_not_return_on_a_node_that_has_run_accord(self) -> None:
        nodes = self.nodes = Sites(self.box, "a", LOGINS)
        nodes.write_password("sesame")
        nodes.login = list(LOGIN)
        nodes.start().cql("ALTER ROLE admin WITH PASSWORD = 'changed'")
        nodes.shut_down(1)
        nodes.settings += HARDENED_ONLY
        file = self.box.dir / nodes.config_file(1)
        file.write_text(file.read_text().replace("[quorum]", HARDENED_ONLY))
        nodes.start()
        self.assertRegex(self.status().stderr, "refused access.*cannot check logins")
        self.assertIn("pass --reset-admin-password", self.box.read(nodes.log_file(1)))
        nodes.shut_down(1)
        nodes.serve(1, "--reset-admin-password")
        self.await_status(0)


class IdleClientTest(SitesTest):
    def setUp(self) -> None:
        super().setUp()
        self.nodes = Sites(self.box, "a a a a").start()

    def open_shell(self) -> None:
        """A shell that has fetched the policy, and then does nothing until its next line."""
        command = [self.box.binary, *self.nodes.shell("")[:-2]]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        self.shell = self.enterContext(subprocess.Popen(command, cwd=self.box.dir, text=True, **pipes))
        self.addCleanup(self.shell.kill)
        self.assertEqual(self.ask("SELECT key FROM system.local"), "local")

    def ask(self, text: str) -> str:
        assert self.shell.stdin and self.shell.stdout
        print(f"{text};", file=self.shell.stdin, flush=True)
        heading = self.shell.stdout.readline().strip()
        self.assertIn(heading, ("key", "v", "count"))
        return str(self.shell.stdout.readline().strip())

    def test_after_the_identities_in_its_policy_have_expired(self) -> None:
        nodes = self.nodes
        self.create(f"CREATE KEYSPACE k {replication(4)}", table("k.t"))
        self.write(1)
        for text, expected in [("SELECT v FROM k.t WHERE p = 1", "1"), ("SELECT count(*) FROM k.t", "20")]:
            self.box.run("keys", nodes.config, "renew", "--valid-for=3s")
            expiry = time.time() + 4
            self.open_shell()
            self.box.run("keys", nodes.config, "renew")
            self.box.run("keys", nodes.config, "replace", "2")
            wait_until("the first identities have expired", lambda expiry=expiry: time.time() > expiry)
            self.assertEqual(self.ask(text), expected)

    def test_after_all_members_have_changed_their_addresses_and_keys(self) -> None:
        nodes = self.nodes
        file = self.box.dir / "cluster/cluster.toml"
        direct = file.read_text()
        relays = [Relay(self.box.stack, nodes.client_port(node)) for node in nodes.ids]
        for node, relay in zip(nodes.ids, relays, strict=True):
            file.write_text(file.read_text().replace(nodes.contact(node), relay.address))
        self.create(f"CREATE KEYSPACE k {replication(4)}", table("k.t"))
        self.open_shell()
        self.write(1)
        self.assertEqual(self.ask("SELECT v FROM k.t WHERE p = 1"), "1")
        file.write_text(direct)
        for node in nodes.ids:
            self.box.run("keys", nodes.config, "replace", str(node))
            self.box.run(*nodes.admin("renew-node", str(node)))
        for relay in relays:
            relay.close()
        self.box.run(*nodes.admin("ddl", "TRUNCATE k.t"))
        self.write(2)
        self.assertEqual(self.ask("SELECT v FROM k.t WHERE p = 1"), "2")


class DevTest(OperationsTest):
    def dev(self, port: int) -> tuple[subprocess.Popen[bytes], int]:
        process = self.box.spawn("dev.log", "dev", "--hardened", f"--port={port}", "--gateway-port=0")
        self.box.await_output(process, "dev.log", "ready; press Ctrl-C to stop\n")
        return process, int(re.findall(rf"gateway  {HOST}:(\d+)", self.box.read("dev.log"))[0])

    def test_one_command_serves_the_example_of_the_manual(self) -> None:
        self.assert_fails(2, "at least 4 nodes", "dev", "--hardened", "--nodes=3")
        port = self.box.reserve_ports(offsets=(-2000, -1000, 0, 1000)) - 2000
        process, gateway = self.dev(port)
        page = (Path(__file__).parents[2] / "docs/reference/hardened.md").read_text()
        example = re.findall(r"(?s)```python\n(.*?)```", page)[0].replace("9142", str(gateway))
        self.assertEqual(self.box.run("-c", example, program=sys.executable), "hello\n")
        process.terminate()
        self.assertEqual(process.wait(TIMEOUT_S), 0)

        _, gateway = self.dev(port + 8)
        driver = Cluster([HOST], port=gateway, connect_timeout=TIMEOUT_S, control_connection_timeout=TIMEOUT_S)
        self.addCleanup(driver.shutdown)
        session = driver.connect("vault")
        self.assertEqual(session.execute("SELECT body FROM notes").one().body, "hello")
        session.execute(f"ALTER KEYSPACE vault {replication(4)}")
        session.execute("ALTER TABLE notes ADD IF NOT EXISTS body text")
        self.box.run(
            "hardened", "--config=accordd-dev/cluster.toml", "ddl", "ALTER TABLE vault.notes WITH comment = 'a'"
        )
        session.execute("ALTER TABLE notes WITH comment = 'a'")
        for change in ("ADD title text", "WITH comment = 'b'"):
            self.assertRaisesRegex(
                InvalidRequest, "accordd hardened ddl", session.execute, f"ALTER TABLE notes {change}"
            )
