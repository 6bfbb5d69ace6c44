"""An operator's command changes nothing if any argument is wrong, and asks on a terminal before a final step."""

import fcntl
import json
import os
import signal
import subprocess
from contextlib import suppress

from .support import TIMEOUT_S, Nodes, OperationsTest, replication, wait_until

QUESTION = "This cannot be undone. Continue? [y/N]"
REPORT_PERIOD_S = 5
THREE_COPIES = f"CREATE KEYSPACE k {replication(3)}"


class CommandTest(OperationsTest):
    def on_terminal(self, answer: str, *args: str) -> tuple[int, str]:
        """Runs a command on a pseudo-terminal and types `answer`. Returns the exit code and all that was shown."""
        keyboard, terminal = os.openpty()
        self.addCleanup(os.close, keyboard)
        command = [self.box.binary, *args]
        process = subprocess.Popen(command, stdin=terminal, stdout=terminal, stderr=terminal, cwd=self.box.dir)
        self.addCleanup(process.kill)
        os.close(terminal)
        os.write(keyboard, answer.encode())
        shown = b""
        # Linux reports the end of a terminal as an error.
        with suppress(OSError):
            while chunk := os.read(keyboard, 4096):
                shown += chunk
        return process.wait(TIMEOUT_S), shown.decode()

    def states(self, nodes: Nodes) -> list[str]:
        listing = json.loads(self.box.run("node", nodes.config, "list", "--json"))
        return ["gone" if node["state"] in ("leaving", "left") else node["state"] for node in listing["nodes"]]

    def test_status_is_short_only_on_a_terminal_and_for_a_healthy_cluster(self) -> None:
        nodes = Nodes(self.box, "cluster", 3).start()
        status = ("status", nodes.config, "--timeout=20")
        wait_until("all is well", lambda: self.box.attempt(*status).returncode == 0)
        self.assertIn("row memory", self.box.attempt(*status).stdout)
        self.assertIn("row memory", self.on_terminal("", *status, "--wide")[1])
        wait_until("the status is short", lambda: len(self.on_terminal("", *status)[1].splitlines()) == 4)
        nodes.kill(3)
        self.assertIn("row memory", self.on_terminal("", *status)[1])

    def test_several_nodes_are_removed_together_or_not_at_all(self) -> None:
        nodes = Nodes(self.box, "cluster", 5).start()
        nodes.cql(f"CREATE KEYSPACE k {replication(4)}")
        remove = ("node", nodes.config, "remove", "--no-wait")
        self.assert_fails(1, "node 9 is not a member; nothing was changed", *remove, "4", "9")
        # Either node alone may leave.
        self.assert_fails(1, "lower the replication factor first; nothing was changed", *remove, "4", "5")
        self.assertEqual(self.states(nodes), ["normal"] * 5)

        nodes.cql(f"DROP KEYSPACE k; CREATE KEYSPACE k {replication(3)}")
        self.box.run(*remove, "4", "5")
        self.assertEqual(self.states(nodes), ["normal"] * 3 + ["gone"] * 2)

    def test_several_nodes_are_added_together_or_not_at_all(self) -> None:
        nodes = Nodes(self.box, "cluster", 1).start()
        # The file omits node 1, so only the cluster knows that node 3 has its address.
        text = f'[cluster]\nid = "{nodes.id}"\n'
        for node, client in ((2, nodes.contact(2)), (3, nodes.contact(1))):
            text += (
                f'[[cluster.nodes]]\nid = {node}\npeer_addr = "{nodes.contact(6 + node)}"\nclient_addr = "{client}"\n'
            )
        (self.box.dir / "cluster/new.toml").write_text(text)
        self.box.run("keygen", "--config=cluster/new.toml", "--add=2", "--add=3")
        add = ("node", "--config=cluster/new.toml", *nodes.contacts(), "add", "--no-wait")
        self.assert_fails(1, "node 1 already has the address .*; nothing was changed", *add, "2", "3")
        self.assertEqual(self.states(nodes), ["normal"])

    def test_an_addition_says_what_it_waits_for(self) -> None:
        nodes = Nodes(self.box, "cluster", 1).start()
        (self.box.dir / "cluster/new.toml").write_text(nodes.config_text([2]))
        advice = self.box.run("keygen", "--config=cluster/new.toml", "--add=2")
        self.assertRegex(advice, "(?s)accordd node add.*accordd node replace OLD NEW")
        self.assert_fails(1, "but there is one; choose 1, or add nodes", "cql", *nodes.contacts(), "-e", THREE_COPIES)
        adding = self.box.spawn("add.log", "node", "--config=cluster/new.toml", *nodes.contacts(), "add", "2")
        self.box.await_output(adding, "add.log", "; it waits for node 2, which is down or unreachable")
        # Meanwhile the command checks again, and has nothing new to say.
        self.assertRaises(subprocess.TimeoutExpired, adding.wait, REPORT_PERIOD_S + 1)
        lines = self.box.read("add.log").splitlines()
        self.assertEqual(len(lines), len(set(lines)), lines)

    def test_a_node_that_was_never_added_can_join_after_a_mistaken_rebuild(self) -> None:
        nodes = Nodes(self.box, "cluster", 1).start()
        nodes.prepare_joiner(2)
        rebuilding = self.box.spawn("rebuild.log", "rebuild", "--config=cluster/2.toml", "--node=2")
        self.box.await_output(rebuilding, "rebuild.log", "run `accordd node add 2`")
        rebuilding.kill()
        rebuilding.wait()
        serving = nodes.serve(2)
        self.box.await_output(serving, "cluster/2.log", "run `accordd node add 2`, or `accordd node replace OLD 2`")
        self.box.run("node", "--config=cluster/2.toml", "add", "2", "--no-wait")
        self.box.await_output(serving, "cluster/2.log", "node 2 is ready")

    def test_the_removal_of_a_dead_node_outlasts_its_command_and_retires_the_id(self) -> None:
        nodes = Nodes(self.box, "cluster", 3, deadline="1s", cluster_keys='fence_after = "12s"')
        nodes.start().kill(3)
        (self.box.dir / "cluster/data/node-3").rename(self.box.dir / "old-3")
        removing = self.box.spawn("remove.log", "node", nodes.config, "remove", "3", "--yes")
        self.box.await_output(removing, "remove.log", "interrupting this command does not cancel it")
        self.assert_fails(1, "node 3 is leaving; `accordd node cancel 3` keeps it", "node", nodes.config, "add", "3")
        self.box.await_output(removing, "remove.log", "the others stop waiting and fence it in about")
        removing.send_signal(signal.SIGTERM)
        wait_until("node 3 has left", lambda: '"left"' in self.box.run("node", nodes.config, "list", "--json"))

        self.assert_fails(1, "node 3 was removed; give", "node", nodes.config, "add", "3")
        # With this file the node knows no key of the member that answers.
        text = nodes.config_text([3], cluster_keys=f'seeds = ["{nodes.contact(7)}"]')
        (self.box.dir / "cluster/alone.toml").write_text(text)
        self.box.run("node", nodes.config, "list", "--wait")
        nodes.kill(2)
        for command in ("rebuild", "serve"):
            for name in ("3", "alone"):
                refused = self.box.spawn("refused.log", command, f"--config=cluster/{name}.toml", "--node=3")
                self.assertEqual(refused.wait(TIMEOUT_S), 1)
                self.assertIn("its id cannot be used again", self.box.read("refused.log"))

        directories = ("--data-dir=cluster/data/node-2", "--data-dir=old-3")
        report = self.box.run("backup", "salvage", "b", nodes.config, *directories, "--yes")
        self.assertIn("node 3 was read, although it was removed from the cluster", report)

    def test_a_salvage_asks_without_calling_itself_final(self) -> None:
        nodes = Nodes(self.box, "cluster", 1).start()
        nodes.cql(f"CREATE KEYSPACE k {replication(1)}")
        nodes.kill(1)
        salvage = ("backup", "salvage", "b", nodes.config, "--data-dir=cluster/data/node-1")
        for answer, expected in (("n\n", 1), ("y\n", 0)):
            code, shown = self.on_terminal(answer, *salvage)
            self.assertEqual((code, "Write the backup? [y/N]" in shown, "undone" in shown), (expected, True, False))
            self.assertEqual((self.box.dir / "b").exists(), expected == 0)

    def test_a_removal_is_confirmed_on_a_terminal_after_its_checks(self) -> None:
        nodes = Nodes(self.box, "cluster", 5).start()
        remove = ("node", nodes.config, "remove", "--no-wait")
        code, shown = self.on_terminal("y\n", *remove, "1", "2", "3", "4", "5")
        self.assertEqual((code, "is the last one" in shown, QUESTION in shown), (1, True, False), shown)
        for answer in ("n\n", "\n", "\x04"):
            code, shown = self.on_terminal(answer, *remove, "5")
            self.assertEqual((code, QUESTION in shown), (1, True), shown)
            self.assertIn(f"Node 5 ({nodes.contact(5)}, ", shown)
        self.assertEqual(self.states(nodes), ["normal"] * 5)

        self.assertEqual(self.on_terminal("y\n", *remove, "5")[0], 0)
        code, shown = self.on_terminal("n\n", *remove, "4", "--yes")
        self.assertEqual((code, QUESTION in shown), (0, False), shown)
        self.assertEqual(self.states(nodes), ["normal"] * 3 + ["gone"] * 2)

    def test_only_a_policy_that_deletes_data_is_confirmed(self) -> None:
        nodes = Nodes(self.box, "cluster", 4).start()
        ddl = ("hardened", nodes.config, "ddl")
        tables = [f"CREATE TABLE k.{name} (id int PRIMARY KEY, v int) WITH hardened = true" for name in "abc"]
        self.box.run(*ddl, f"CREATE KEYSPACE k {replication(4)}", *tables)
        self.assertEqual(self.on_terminal("n\n", *ddl, "ALTER TABLE k.a ADD w int")[0], 0)
        before = self.box.run("hardened", nodes.config, "show")

        losses = ("DROP TABLE k.a", "TRUNCATE k.b", "ALTER TABLE k.c DROP v")
        code, shown = self.on_terminal("n\n", *ddl, *losses)
        self.assertEqual(code, 1)
        self.assertRegex(shown, r"All rows of k\.a .*\nAll rows of k\.b .*\nColumn v of k\.c ")
        self.assertEqual(self.box.run("hardened", nodes.config, "show"), before)
        self.assertEqual(self.on_terminal("n\n", *ddl, "--yes", *losses)[0], 0)
        self.assertNotIn("k.a", self.box.run("hardened", nodes.config, "show"))

    def test_a_second_administrator_says_that_it_waits_for_the_first(self) -> None:
        nodes = Nodes(self.box, "cluster", 1).start()
        with (self.box.dir / "cluster/keys/admin.secret").open() as secret:
            fcntl.flock(secret, fcntl.LOCK_EX)
            second = self.box.spawn("second.log", "hardened", nodes.config, "show")
            self.box.await_output(second, "second.log", "waiting for another `accordd hardened` command")
        self.box.await_output(second, "second.log", "there is no policy yet")
