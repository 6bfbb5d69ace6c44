"""Tests on processes that no deleted row returns after a node's long absence or a repeated write."""

import unittest

from ..clock import Clock
from .support import HOST, Nodes, OperationsTest, replication, wait_until

DAY_S = 86_400
ROWS = range(20)


class AbsenceTest(OperationsTest):
    def test_a_node_that_was_away_for_eleven_days_brings_no_row_back(self) -> None:
        clock = Clock(self.box.dir / "shift")
        self.box.env.update(clock.env, ACCORDD_ACCEPT_CLOCK="true")
        nodes = Nodes(self.box, "c", 3).start()
        nodes.cql(f"CREATE KEYSPACE k {replication(3)}; CREATE KEYSPACE one {replication(1)}")
        for table in ("k.q", "one.q"):
            nodes.cql(f"CREATE TABLE {table} (p int PRIMARY KEY) WITH transactional_mode = 'off'")
            nodes.cql("CONSISTENCY ALL;" + "".join(f"INSERT INTO {table} (p) VALUES ({p});" for p in [*ROWS, 99]))
        nodes.shut_down(3)
        nodes.cql("CONSISTENCY QUORUM;" + "".join(f"DELETE FROM k.q WHERE p = {p};" for p in ROWS))

        def restart() -> None:
            # A node that stops takes a checkpoint, which purges.
            nodes.shut_down(*nodes.running)
            nodes.start()

        clock.shift(11 * DAY_S)
        restart()
        self.assertEqual(self.keys(nodes, "k.q"), [99])
        self.box.run("repair", nodes.config)
        restart()
        self.assertEqual(self.keys(nodes, "k.q"), [99])
        self.assertEqual(self.keys(nodes, "one.q"), [*ROWS, 99])

    def test_a_node_that_returns_after_the_grace_repairs_itself(self) -> None:
        nodes = Nodes(self.box, "c", 3, '[quorum]\nhint_window = "0s"').start()
        nodes.cql(f"""CREATE KEYSPACE k {replication(3)};
            CREATE TABLE k.q (p int PRIMARY KEY) WITH transactional_mode = 'off' AND gc_grace_seconds = 1;
            CONSISTENCY ALL; INSERT INTO k.q (p) VALUES (1); INSERT INTO k.q (p) VALUES (2)""")
        nodes.shut_down(3)
        nodes.cql("CONSISTENCY QUORUM; DELETE FROM k.q WHERE p = 1")
        # The tombstone has ended when this row has.
        nodes.cql("CONSISTENCY QUORUM; INSERT INTO k.q (p) VALUES (3) USING TTL 2")
        wait_until("the grace has passed", lambda: self.keys(nodes, "k.q", "QUORUM") == [2])
        nodes.start()
        wait_until("node 3 has fetched the deletion", lambda: nodes.metric(3, "accordd_repaired_entries_total"))
        self.assertEqual(self.keys(nodes, "k.q"), [2])

    def keys(self, nodes: Nodes, table: str, level: str = "ALL") -> list[int]:
        return sorted(int(line) for line in nodes.cql(f"CONSISTENCY {level}; SELECT p FROM {table}") if line.isdigit())


class RepeatedWriteTest(OperationsTest):
    def test_a_write_with_a_timestamp_does_not_undo_a_plain_deletion(self) -> None:
        nodes = Nodes(self.box, "c", 3).start()
        columns = "(p int, c int, v int, PRIMARY KEY (p, c))"
        deletions = {
            "cell": ("DELETE v FROM k.cell WHERE p = 1 AND c = 1", ["1,"]),
            "one_row": ("DELETE FROM k.one_row WHERE p = 1 AND c = 1", []),
            "slice": ("DELETE FROM k.slice WHERE p = 1 AND c > 0", []),
            "whole": ("DELETE FROM k.whole WHERE p = 1", []),
        }
        tables = "".join(f"CREATE TABLE k.{name} {columns};" for name in [*deletions, "queue"])
        nodes.cql(f"CREATE KEYSPACE k {replication(3)}; {tables}")
        nodes.cql(f"CREATE TABLE k.declined {columns} WITH keep_deletions = false")

        def through(node: int, text: str) -> list[str]:
            contact = f"--contact={HOST}:{nodes.client_port(node)}"
            return self.box.run("cql", contact, "--format=csv", "--timeout=60", "-e", text).splitlines()[1:]

        insert = "INSERT INTO k.{} (p, c, v) VALUES (1, 1, 7) USING TIMESTAMP 5;"
        others = f"{insert.format('declined')} INSERT INTO k.queue (p, c) VALUES (1, 1);"
        through(1, f"BEGIN BATCH {''.join(map(insert.format, deletions))} {others} APPLY BATCH")
        for name, (deletion, rows) in deletions.items():
            through(2, deletion)
            self.assertEqual(through(3, f"{insert.format(name)} SELECT c, v FROM k.{name} WHERE p = 1"), rows, name)
        for name, keeps in [("whole", True), ("queue", False), ("declined", False)]:
            self.assertEqual("keep_deletions = true" in "".join(nodes.cql(f"DESCRIBE TABLE k.{name}")), keeps, name)


if __name__ == "__main__":
    unittest.main()
