"""Nodes that keep their links open but do no work. The others must treat them like dead ones. Needs `cc`."""

import re
from signal import SIGCONT, SIGSTOP
from threading import Event

from ..slow_disk import HUNG_S, SlowDisk
from .relay import relay
from .support import Nodes, OperationsTest, replication, wait_until

TABLE = f"CREATE KEYSPACE k {replication(3)}; CREATE TABLE k.t (p int PRIMARY KEY, v int)"
VIEW = "CREATE MATERIALIZED VIEW k.{} AS SELECT * FROM k.t WHERE v IS NOT NULL AND p IS NOT NULL PRIMARY KEY (v, p)"
KEYS = range(24)
WRITES = "".join(f"INSERT INTO k.t (p, v) VALUES ({key}, 1);" for key in KEYS)


class HalfDeadTest(OperationsTest):
    def shell(self, node: int, text: str) -> tuple[str, ...]:
        return ("cql", *self.nodes.contacts([node]), "--format=csv", "--timeout=60", "-e", text)

    def await_view(self, node: int, name: str) -> None:
        text = f"SELECT count(*) FROM k.{name}"
        wait_until(f"{name} is built", lambda: f"\n{len(KEYS)}\n" in self.box.attempt(*self.shell(node, text)).stdout)

    def test_another_node_takes_over_from_a_lowest_one_that_misses_two_replicas(self) -> None:
        nodes = self.nodes = Nodes(self.box, "cluster", 6)
        is_open = Event()
        for far in (5, 6):
            relay(nodes, 1, far, is_open)
            relay(nodes, far, 1, is_open)
        self.addCleanup(is_open.set)
        nodes.start().cql(f"""{TABLE}; {WRITES} {VIEW.format("old")};
            CREATE TABLE k.q (p int PRIMARY KEY, v int) WITH transactional_mode = 'off';
            CONSISTENCY ALL; {WRITES.replace("k.t", "k.q")}""")
        self.await_view(3, "old")
        is_open.clear()
        self.box.run(*self.shell(3, "DROP MATERIALIZED VIEW k.old"))
        wait_until("the base takes writes", lambda: self.box.attempt(*self.shell(3, WRITES)).returncode == 0)
        self.box.run(*self.shell(3, f"ALTER TABLE k.q WITH transactional_mode = 'full'; {VIEW.format('new')}"))
        self.await_view(3, "new")
        wait_until("the mode has changed", lambda: nodes.metric(3, "accordd_mode_changes") == 0)
        self.assertEqual(
            self.box.run(*self.shell(3, "SELECT count(*) FROM k.q USING SNAPSHOT")).split(), ["count", "24"]
        )

    def test_a_write_that_needs_a_copyset_without_a_quorum_is_refused_and_blocks_no_other_key(self) -> None:
        nodes = self.nodes = Nodes(self.box, "cluster", 6)
        disk = SlowDisk(self.box.dir / "disk")
        for node in (1, 2):
            nodes.serve(node, env=disk.env)
        nodes.start().cql(f"{TABLE}; {WRITES}")
        sick = [nodes.running[node] for node in (1, 2)]

        def is_refused(text: str) -> bool:
            return "nothing was sent" in self.box.attempt(*self.shell(3, text)).stderr

        def assert_refused() -> None:
            wait_until("node 3 has noticed", lambda: re.search("partitions_unavailable.*} 1", nodes.get(3, "/metrics")))
            # Requests learn of it a little later. A read of several keys would block them all if it came too early.
            reads = [f"SELECT p FROM k.t WHERE p = {key}" for key in KEYS]
            wait_until("reads are refused", lambda: any(map(is_refused, reads)))
            batch = self.box.attempt(*self.shell(3, f"BEGIN BATCH {WRITES} APPLY BATCH"))
            self.assertIn("nothing was sent", batch.stderr)
            writes = [f"INSERT INTO k.t (p, v) VALUES ({key}, 2)" for key in KEYS]
            served = [text for text in writes if not is_refused(text)]
            self.assertTrue(0 < len(served) < len(writes))
            self.box.run(*self.shell(3, ";".join(served)))

        for process in sick:
            process.send_signal(SIGSTOP)
        assert_refused()
        self.assertEqual(self.box.run(*self.shell(3, "SELECT is_up FROM accord.nodes")).lower().count("false"), 2)
        for process in sick:
            process.send_signal(SIGCONT)
        nodes.wait_healthy()
        disk.delay(sync_s=HUNG_S)
        assert_refused()
        disk.delay()
        nodes.wait_healthy()
        nodes.kill(1, 2)
        assert_refused()

    def test_a_frozen_node_that_resumes_has_missed_no_transaction(self) -> None:
        nodes = self.nodes = Nodes(self.box, "cluster", 3)
        nodes.start().cql(f"{TABLE}; {WRITES}")

        def votes() -> int:
            return int(re.findall(r'accordd_votes_total{peer="3"} (\d+)', nodes.get(1, "/metrics"))[0])

        nodes.running[3].send_signal(SIGSTOP)
        wait_until("node 1 has noticed", lambda: re.search("node_down.*} 1", nodes.get(1, "/metrics")))
        before = votes()
        self.box.run(*self.shell(1, WRITES * 10))
        nodes.running[3].send_signal(SIGCONT)
        wait_until("node 3 has voted on all of them", lambda: votes() >= before + 10 * len(KEYS))
