"""Causes faults, and checks that `status`, readiness, the metrics, `accord.health` and the console show them."""

import json
import re
from typing import Any

from .support import Nodes, OperationsTest, get, replication, wait_until

QUORUM_MODE = "WITH transactional_mode = 'off'"


class HealthTest(OperationsTest):
    def start(self, count: int, settings: str = "") -> Nodes:
        """A healthy cluster that reports stalled garbage collection after 11.5 s, and a stalled move after 13 s."""
        self.nodes = Nodes(self.box, "cluster", count, settings, deadline="1s", cluster_keys='fence_after = "3s"')
        self.await_all_well()
        return self.nodes

    def succeed(self, statement: str) -> None:
        """Retries, because the deadline is short."""
        wait_until(statement, lambda: self.attempt(statement))

    def attempt(self, statement: str) -> bool:
        return self.box.attempt("cql", f"--contact={self.nodes.contact(1)}", "-e", statement).returncode == 0

    def status(self) -> tuple[int, Any]:
        result = self.box.attempt("status", self.nodes.config, "--json", "--timeout=20")
        return result.returncode, json.loads(result.stdout)

    def conditions(self) -> set[str]:
        text = get(self.nodes.metrics_port(1), "/metrics/prometheus")[1]
        return set(re.findall(r'(?m)^accordd_problems\{condition="(\w+)".*\} [1-9]', text))

    def await_all_well(self) -> None:
        self.nodes.start()
        wait_until("status reports all well", lambda: self.status()[0] == 0)
        wait_until("the metrics agree", lambda: self.nodes.metric(1, "accordd_healthy") == 1 and not self.conditions())

    def await_degraded(self, condition: str, pattern: str) -> Any:
        """Waits until node 1 has the lasting `condition`, checks every signal, and returns the report of `status`."""
        nodes = self.nodes
        port = nodes.metrics_port(1)
        wait_until(f"node 1 reports {condition}", lambda: condition in self.conditions())
        self.assertEqual(nodes.metric(1, "accordd_healthy"), 0)
        wait_until("node 1 is ready all the same", lambda: get(port, "/health/ready") == (200, "ok\n"))

        query = f"SELECT detail FROM accord.health WHERE condition = '{condition}'"
        self.assertRegex(self.box.run("cql", f"--contact={nodes.contact(1)}", "--format=csv", "-e", query), pattern)

        def console_agrees() -> bool:
            state = json.loads(get(port, "/console/state")[1])
            return state["level"] == "degraded" and condition in [of["condition"] for of in state["problems"]]

        wait_until("the console shows it", console_agrees)
        code, report = self.status()
        self.assertEqual((code, report["level"]), (1, "degraded"), report)
        self.assertIn(condition, [problem["condition"] for problem in report["nodes"][0]["problems"]])
        return report

    def assert_listed_once(self, report: Any, pattern: str) -> None:
        self.assertEqual(len([line for line in report["problems"] if re.search(pattern, line)]), 1, report["problems"])

    def test_writes_are_stopped_until_the_founders_are_admitted(self) -> None:
        self.nodes = nodes = Nodes(self.box, "cluster", 3)
        for node in (1, 3):
            nodes.serve(node)
        wait_until("both nodes answer", lambda: self.status()[1]["up"] == 2)
        report = self.status()[1]
        self.assertRegex(report["writes"]["text"], "^1 of 3 nodes down and 2 not voting: writes are stopped")
        self.assertNotIn("salvage", " ".join(report["problems"]))
        self.assertIn("start node 2; the other nodes wait for it", report["problems"])
        self.assertFalse(self.attempt(f"CREATE KEYSPACE k {replication(3)}"))

    def test_a_first_start_with_logins_names_the_missing_node(self) -> None:
        nodes = Nodes.with_logins(self.box, "cluster", 3, "secret")
        for node in (1, 2):
            nodes.serve(node)

        def problems() -> str:
            report = self.box.attempt("status", nodes.config, *nodes.login, "--json", "--timeout=20").stdout
            return " | ".join(json.loads(report)["problems"])

        wait_until("both nodes name the third", lambda: problems().count("every node has run: start node 3") == 2)
        self.assertIn("start node 3; the other nodes wait for it", problems())
        self.assertNotRegex(problems(), "upgrade|rebuild|salvage")
        self.assert_fails(1, "start node 3", "cql", nodes.config, *nodes.login, "-e", "DESCRIBE KEYSPACES")

    def test_a_dead_node_and_the_garbage_collection_that_waits_for_it(self) -> None:
        nodes = self.start(3)
        nodes.kill(3)
        report = self.await_degraded("node_down", "node 3 does not answer node 1")
        self.assert_listed_once(report, "^node 3 ")

        stalled = r"garbage collection on node \d is \d+ s behind.* it waits for node 3"
        self.assert_listed_once(self.await_degraded("gc_stalled", stalled), stalled)
        age = nodes.metric(1, "accordd_gc_watermark_age_microseconds")
        self.assertGreater(age, 11.5e6)
        wait_until("the log has it", lambda: re.search(stalled, self.box.read("cluster/1.log")))
        self.await_all_well()
        wait_until(
            "the watermark is younger", lambda: 0 < nodes.metric(1, "accordd_gc_watermark_age_microseconds") < age
        )

    def test_a_move_that_does_not_end_says_what_it_waits_for(self) -> None:
        nodes = self.start(4)
        self.succeed(f"CREATE KEYSPACE IF NOT EXISTS k {replication(3)}")
        nodes.kill(4)
        self.succeed(f"ALTER KEYSPACE k {replication(4)}")
        stalled = r"a move has made no progress for \d+ s: .*\b4\b"
        self.assert_listed_once(self.await_degraded("move_stalled", stalled), stalled)
        self.assertGreater(nodes.metric(1, "accordd_move_idle_microseconds"), 13e6)
        self.assertIn("; it waits for node 4, which ", self.box.run("node", nodes.config, "list"))
        nodes.start()
        self.box.run("node", nodes.config, "list", "--wait")
        self.await_all_well()
        wait_until("no move is left", lambda: nodes.metric(1, "accordd_move_idle_microseconds") == 0)

    def test_the_pages_of_a_quorum_table_are_progress_of_a_move(self) -> None:
        self.nodes = nodes = Nodes(self.box, "cluster", 2, deadline="1s", cluster_keys='stream_rate = "256KiB"')
        self.await_all_well()
        self.succeed(f"CREATE KEYSPACE IF NOT EXISTS k {replication(1)}")
        self.succeed("CREATE TABLE IF NOT EXISTS k.t (p int, c int, v text, PRIMARY KEY (p, c)) " + QUORUM_MODE)
        # Node 1 has this partition, so it learns only from the statuses of node 2 that the move advances.
        for row in range(100):
            self.succeed(f"INSERT INTO k.t (p, c, v) VALUES (5, {row}, '{'v' * 100_000}')")
        self.succeed(f"ALTER KEYSPACE k {replication(2)}")
        waiting = self.box.spawn("wait.log", "node", nodes.config, "list", "--wait")
        self.box.await_output(waiting, "wait.log", "; it waits for node 2 to compare its quorum tables")
        listing = self.box.run("node", nodes.config, "list", "--json")

        def idle() -> float:
            return nodes.metric(1, "accordd_move_idle_microseconds")

        for _ in range(2):
            wait_until("the move pauses for its rate", lambda: idle() > 1.5e6)
            wait_until("the next page is progress", lambda: idle() < 1.5e6)
        self.assertEqual(self.box.run("node", nodes.config, "list", "--json"), listing, "nothing else has changed")

    def test_writes_that_keep_failing_are_reported_until_one_succeeds(self) -> None:
        nodes = self.start(3)
        self.succeed(f"CREATE KEYSPACE IF NOT EXISTS k {replication(1)}")
        self.succeed("CREATE TABLE IF NOT EXISTS k.t (id int PRIMARY KEY)")
        nodes.kill(3)
        report = self.await_degraded("partitions_unavailable", "too few replicas")
        self.assertTrue(report["writes"]["is_stopped"])
        self.assertIn("writes to some partitions with replication factor 1 are stopped", report["writes"]["text"])

        # Node 3 has the last third of the ring, and node 1 the first.
        lost, kept = (f"INSERT INTO k.t (id) VALUES ({key})" for key in (3, 5))
        wait_until(
            "the failures are reported", lambda: not self.attempt(lost) and "writes_failing" in self.conditions()
        )
        self.succeed(kept)
        self.assertNotIn("writes_failing", self.conditions())

    def test_a_revoked_node_uses_up_the_tolerance_of_hardened_tables(self) -> None:
        nodes = self.start(4)
        table = "CREATE TABLE k.t (id int PRIMARY KEY) WITH hardened = true"
        self.box.run("hardened", nodes.config, "ddl", f"CREATE KEYSPACE k {replication(4)}", table)
        self.await_all_well()
        self.box.run("hardened", nodes.config, "revoke-node", "4")
        report = self.await_degraded("node_revoked", "renew-node 4")
        self.assert_listed_once(report, "node 4 is revoked")
        self.assertEqual(report["writes"]["text"], "losing node 1, 2 or 3 stops writes")
        self.box.run("hardened", nodes.config, "renew-node", "4")
        self.await_all_well()

    def test_a_node_that_serves_only_hardened_tables_has_a_verdict_too(self) -> None:
        self.nodes = nodes = Nodes(self.box, "cluster", 4, "[quorum]\nhardened_only = true")
        for node in nodes.ids:
            nodes.serve(node)
        wait_until("all nodes answer", lambda: self.status()[0] == 0)
        table = "CREATE TABLE k.t (id int PRIMARY KEY) WITH hardened = true"
        self.box.run("hardened", nodes.config, "ddl", f"CREATE KEYSPACE k {replication(4)}", table)
        self.box.run("hardened", nodes.config, "revoke-node", "4")
        wait_until("only that is wrong", lambda: self.conditions() == {"node_revoked"})
        code, report = self.status()
        self.assertEqual((code, nodes.metric(1, "accordd_ready")), (1, 1))
        self.assert_listed_once(report, "node 4 is revoked")
