"""`accordd keys`. Each node has key files of its own, as on separate machines."""

import shutil
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from threading import Event

from .support import Nodes, OperationsTest, replication, wait_until

DAY_S = 86_400
FILES = {"identity_file": "identity", "key_file": "key", "ecdh_key_file": "ecdh.key"}
ORDINARY = {"k.full_mode": "transactional_mode = 'full'", "k.quorum": "transactional_mode = 'off'"}
HARDENED = {
    "h.plain": "hardened = true",
    "h.proven": "hardened = true AND hardened_options = {'mode': 'pk', 'proxy': 'verify'}",
    "h.serial": "hardened = true AND hardened_options = {'serial': 'true'}",
}
KEY = "--key=app.key"


def definitions(keyspace: str, factor: int, tables: dict[str, str]) -> list[str]:
    created = [f"CREATE TABLE {name} (id int PRIMARY KEY) WITH {options}" for name, options in tables.items()]
    return [f"CREATE KEYSPACE {keyspace} {replication(factor)}", *created]


class KeysTest(OperationsTest):
    def prepare(self, count: int, settings: str = "", deadline: str | None = None) -> Nodes:
        self.nodes = nodes = Nodes(self.box, "cluster", count, settings, deadline=deadline)
        for node in nodes.ids:
            self.give_own_files(node)
        return nodes

    def folder(self, node: int) -> Path:
        return self.box.dir / f"cluster/keys-{node}"

    def give_own_files(self, node: int) -> None:
        shutil.copytree(self.box.dir / "cluster/keys", self.folder(node))
        with (self.box.dir / self.nodes.config_file(node)).open("a") as config:
            config.write("[security]\n")
            config.writelines(f'{key} = "keys-{node}/node-{{id}}.{ending}"\n' for key, ending in FILES.items())

    def deliver(self, node: int, *endings: str) -> None:
        for ending in endings or FILES.values():
            shutil.copy(self.box.dir / f"cluster/keys/node-{node}.{ending}", self.folder(node))

    def keys(self, *args: str) -> tuple[str, ...]:
        return ("keys", self.nodes.config, *args)

    def replace(self, node: int) -> None:
        command = self.box.spawn("replace.log", *self.keys("replace", str(node)))
        self.box.await_output(command, "replace.log", "waiting for node")
        self.deliver(node)
        self.assertEqual(command.wait(), 0, self.box.read("replace.log"))

    def create_hardened(self, *options: str) -> None:
        self.box.run("hardened", self.nodes.config, "ddl", *definitions("h", 4, HARDENED))
        self.box.run("hardened", self.nodes.config, "add-client", "app", "--out=app.key", "--write=h", *options)

    def assert_serves(self, tables: dict[str, str], row: int, *options: str) -> None:
        for table in tables:
            script = f"INSERT INTO {table} (id) VALUES ({row}); SELECT id FROM {table} WHERE id = {row}"
            self.assertEqual(self.nodes.cql(script, *options), [str(row)])

    def await_log(self, node: int, text: str) -> None:
        self.box.await_output(self.nodes.running[node], self.nodes.log_file(node), text)

    def await_status(self, text: str) -> None:
        wait_until(f"status says {text!r}", lambda: text in self.box.attempt("status", self.nodes.config).stdout)

    def days_left(self, node: int) -> list[int]:
        return sorted(
            round((at - time.time()) / DAY_S) for at in self.nodes.samples(node, "accordd_key_expiry_seconds")
        )

    @contextmanager
    def load(self) -> Iterator[None]:
        """Writes and reads all tables through two nodes. A shell repeats no failed statement."""
        done = Event()

        def work(node: int) -> int:
            command = [self.box.binary, "cql", *self.nodes.contacts([node]), KEY, "--format=json", "--timeout=60"]
            pipe = subprocess.PIPE
            with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True, bufsize=1, cwd=self.box.dir) as shell:
                assert shell.stdin and shell.stdout
                row = node
                while not done.is_set():
                    row += 10
                    for table in ORDINARY | HARDENED:
                        shell.stdin.write(f"INSERT INTO {table} (id) VALUES ({row});")
                        shell.stdin.write(f"SELECT id FROM {table} WHERE id = {row};\n")
                        self.assertIn(str(row), shell.stdout.readline(), table)
                return row // 10

        with ThreadPoolExecutor() as pool:
            rounds = [pool.submit(work, node) for node in (1, 2)]
            try:
                yield
            finally:
                done.set()
            self.assertGreater(min(count.result() for count in rounds), 0)

    def test_expiry_is_announced_and_a_renewal_ends_it_without_a_restart(self) -> None:
        nodes = self.prepare(4).start()
        nodes.cql(";".join(definitions("k", 3, ORDINARY)))
        self.box.run(*self.keys("renew", "--valid-for=31d"))
        wait_until("the metric follows", lambda: self.days_left(1) == [31])
        self.assertNotIn("valid only until", self.box.attempt("status", nodes.config).stdout)
        self.create_hardened("--days=29")
        self.await_log(1, "a grant of client app expires at")
        self.assertNotIn("keys renew", nodes.log(1))
        self.assertEqual(self.days_left(1), [29, 31])
        self.assertIn("valid only until", self.box.attempt("status", nodes.config).stdout)
        self.assertIn("client app expires", self.box.attempt(*self.keys("show")).stderr)

        self.box.run(*self.keys("renew", "--valid-for=1s"))
        self.await_log(1, "the identity of node 4 expired at")
        self.await_status("counts as faulty for hardened tables: run `accordd keys renew`")
        nodes.kill(4)
        self.assertEqual(nodes.serve(4).wait(), 2)
        self.assertIn("accordd keys renew", nodes.log(4))
        del nodes.running[4]

        self.assert_fails(1, "not all nodes confirm.*\n  node 4: [^\n]*\n$", *self.keys("renew"))
        self.assert_serves(ORDINARY | HARDENED, 1, KEY)
        nodes.start()
        self.box.run(*self.keys("show"))
        wait_until("the metric follows", lambda: self.days_left(4) == [29, 3650])

        self.box.run("hardened", nodes.config, "revoke-node", "3")
        self.box.run(*self.keys("renew", "--valid-for=90d"))
        self.assertRegex(self.box.run("hardened", nodes.config, "show"), "node 3 .* revoked")
        nodes.kill(*nodes.ids)
        nodes.start()
        wait_until("the renewal has outlasted the restart", lambda: self.days_left(2) == [29, 90])

    def test_keys_are_replaced_under_load_and_old_proofs_and_backups_stay_valid(self) -> None:
        nodes = self.prepare(4, '[tls]\npeers = "required"').start()
        nodes.cql(";".join(definitions("k", 3, ORDINARY)))
        self.create_hardened()
        self.assert_serves(ORDINARY | HARDENED, 0, KEY)
        nodes.cql("SELECT * FROM h.proven WHERE id = 0", KEY, "--save-proof=old.proof")
        self.box.run(*nodes.backup("create", "old", "--pace=100"))
        with self.load():
            self.assert_fails(1, "has not taken its new key.*while it waits", *self.keys("replace", "1", "--wait=0s"))
            self.assert_fails(1, "finish `accordd keys replace 1`", *self.keys("renew"))
            self.deliver(1, "identity")
            self.await_log(1, "cannot use the new identity")
            self.await_log(1, "is its file outdated")
            for node in nodes.ids:
                self.replace(node)
        self.assertEqual(self.box.run(*self.keys("show")).count("key 1"), 4)
        for node in nodes.ids:
            self.assertEqual(nodes.metric(node, "accordd_caught_lying"), 0)
            self.assertNotIn("no link", nodes.log(node).partition("cannot use" if node == 1 else "loaded key")[2])
        self.box.run("verify-proof", "old.proof", "--admin-public=cluster/keys/admin.public")
        self.box.run(*nodes.backup("create", "new", "--pace=100"))
        nodes.kill(*nodes.ids)
        nodes.start()
        self.assert_serves(ORDINARY | HARDENED, 5, KEY)
        nodes.kill(*nodes.ids)
        restored = Nodes(self.box, "restored", 4, like=nodes).start()
        self.box.run(*restored.backup("restore", "old"))
        for table in ORDINARY | HARDENED:
            self.assertEqual(restored.cql(f"SELECT id FROM {table}", KEY), ["0"])

    def test_an_old_key_is_shut_out_and_a_node_with_old_files_is_rebuilt(self) -> None:
        nodes = self.prepare(3, deadline="4s").start()
        nodes.cql(";".join(definitions("k", 3, ORDINARY)))
        self.box.run(*self.keys("replace", "3", "--now"))
        self.await_log(3, "this node's key was replaced")
        self.await_log(1, "authenticated with a key that has been replaced")
        self.assertEqual(nodes.metric(1, "accordd_link_connected"), 1)
        self.deliver(3)
        nodes.start()
        self.assert_serves(ORDINARY, 1)

        nodes.kill(1)
        shutil.rmtree(self.box.dir / "cluster/data/node-1")
        self.assert_fails(1, "start it, or pass --now", *self.keys("replace", "1"))
        self.box.run("rebuild", f"--config={nodes.config_file(1)}", "--node=1")
        nodes.start()
        self.box.run(*self.keys("show"))

        # The others have the identity of this node only from the cluster's metadata.
        nodes.prepare_joiner(4)
        with_joiner = f"--config={nodes.config_file(4)}"
        self.box.run("node", with_joiner, "add", "4", "--no-wait")
        nodes.serve(4)
        wait_until("all know node 4", lambda: nodes.metric(4, "accordd_link_connected") == 3)
        self.box.run("keys", with_joiner, "replace", "4")
        self.assert_fails(1, "peer 4 is missing from this configuration", *self.keys("renew"))
        nodes.kill(2)
        nodes.serve(2)
        wait_until("node 2 has all its links", lambda: nodes.metric(2, "accordd_link_connected") == 3)

    def test_replacements_that_were_not_finished_are_reported_and_one_command_finishes_them(self) -> None:
        nodes = self.prepare(4).start()
        self.create_hardened()
        for node in (2, 4):
            self.assert_fails(1, "has not taken its new key", *self.keys("replace", str(node), "--wait=0s"))
            nodes.kill(node)
            self.deliver(node)
            nodes.start()
            self.await_status(f"node {node} has another key than the policy")
        self.assertIn("an older key of node 4", self.box.attempt(*self.keys("show")).stderr)
        self.box.run("hardened", nodes.config, "renew-node", "2")
        self.assert_serves(HARDENED, 1, KEY)
        wait_until("all is well", lambda: self.box.attempt("status", nodes.config).returncode == 0)

    def test_outdated_identity_files_bring_no_replaced_key_into_a_policy(self) -> None:
        nodes = self.prepare(4).start()
        file = self.box.dir / "cluster/keys/node-3.identity"
        original = file.read_text()
        self.replace(3)
        file.write_text(original)
        self.create_hardened()
        self.assert_node_3_counts(1)

        self.box.run("hardened", nodes.config, "revoke-node", "3")
        self.box.run(*self.keys("replace", "3", "--now"))
        self.deliver(3)
        nodes.start()
        file.write_text(original)
        self.box.run("hardened", nodes.config, "renew-node", "3")
        self.assert_node_3_counts(2)

    def assert_node_3_counts(self, row: int) -> None:
        """After a restart it has only its newest key, and without node 4 every quorum needs it."""
        self.nodes.kill(3)
        self.nodes.start()
        self.nodes.kill(4)
        self.assert_serves(HARDENED, row, KEY)
        self.nodes.start()

    def test_a_refused_renewal_changes_no_file(self) -> None:
        self.nodes = Nodes(self.box, "cluster", 1).start()
        before = self.box.read("cluster/keys/node-1.identity")
        (self.box.dir / "cluster/keys/admin.secret").unlink()
        self.assert_fails(2, "use the administrator's configuration", *self.keys("renew"))
        self.assertEqual(self.box.read("cluster/keys/node-1.identity"), before)

    def test_an_unconfirmed_replacement_still_asks_for_the_files(self) -> None:
        self.prepare(3).start().kill(2)
        result = self.box.attempt(*self.keys("replace", "3", "--now"))
        self.assertEqual(result.returncode, 1, result.stderr)
        self.assertIn("Copy the three new files to node 3", result.stdout)

    def test_a_stopped_cluster_of_only_hardened_tables_is_renewed_from_files(self) -> None:
        nodes = self.prepare(4, "[quorum]\nhardened_only = true")

        def start() -> None:
            for node in nodes.ids:
                nodes.serve(node)
                nodes.wait_for_node(node, "listens", partial(nodes.get, node, "/metrics"))
            wait_until("all nodes answer", lambda: self.box.attempt(*self.keys("show")).returncode == 0)

        start()
        self.create_hardened()
        self.replace(2)
        self.box.run(*self.keys("renew", "--valid-for=1s"))
        self.await_log(1, "expired at")
        nodes.kill(*nodes.ids)
        self.assert_fails(1, "only the files were changed", *self.keys("renew"))
        for file in (self.box.dir / "cluster/keys").glob("*.identity"):
            shutil.copy(file, self.folder(1))
        start()
        self.box.run(*self.keys("renew"))
        self.assert_serves(HARDENED, 1, KEY)
