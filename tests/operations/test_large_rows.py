"""Rows that are stored in pieces, and rows above [limits] row_max."""

import random

from .support import Nodes, OperationsTest, replication, wait_until

SETTINGS = '[limits]\nrow_max = "1MiB"\n[rows]\ncheckpoint_period = "1s"'
VALUES = [f"0x{random.Random(seed).randbytes(400_000).hex()}" for seed in range(3)]
TABLES = ("k.t", "k.q")


class LargeRowsTest(OperationsTest):
    def attempt(self, node: int, text: str) -> str:
        """The error message, if any."""
        return self.box.attempt("cql", *self.nodes.contacts([node]), stdin=f"{text};").stderr

    def await_answer(self, text: str, error: str) -> None:
        """Only one of the nodes is a replica."""
        wait_until(
            f"`{text}` gives {error!r} on all nodes",
            lambda: all(error in found if error else not found for found in (self.attempt(n, text) for n in (1, 2))),
        )

    def status(self) -> str:
        return self.box.attempt("status", *self.nodes.contacts()).stdout

    def test_a_full_row_takes_only_deletions_and_survives_a_restart(self) -> None:
        nodes = self.nodes = Nodes(self.box, "a", 2, SETTINGS, deadline="3s").start()
        nodes.cql(f"CREATE KEYSPACE k {replication(1)}")
        for table, mode in zip(TABLES, ("full", "off"), strict=True):
            columns = "id int, c int, a blob, b blob, d blob, n set<int>, s int STATIC, PRIMARY KEY (id, c)"
            nodes.cql(f"CREATE TABLE {table} ({columns}) WITH transactional_mode = '{mode}'")
            for key in range(3):
                for column, value in zip("abd", VALUES, strict=True):
                    insert = f"INSERT INTO {table} (id, c, {column}) VALUES ({key}, 0, {value})"
                    self.assertEqual(self.attempt(1, insert), "")

        for table in TABLES:
            for key in range(3):
                self.await_answer(f"UPDATE {table} SET n = {{1}} WHERE id = {key} AND c = 0", "is above [limits] row")
            insert = f"INSERT INTO {table} (id, c, a) VALUES"
            for text in (
                f"BEGIN BATCH {insert} (8, 0, 0x); {insert} (0, 0, 0x) APPLY BATCH",
                f"{insert} (0, 0, 0x) IF NOT EXISTS",
                f"UPDATE {table} SET n = n - {{1}} WHERE id = 0 AND c = 0",
            ):
                self.assertRegex(self.attempt(2, text), f"a row of {table} .* row_max", text)
            self.assertRegex(self.status(), f"row_max takes no further data in .*{table}")
            for node in (1, 2):
                others = f"""{insert} (0, 3, 0x); {insert} (0, {node}, 0x) IF NOT EXISTS;
                    BEGIN BATCH {insert} (7, 0, 0x); {insert} (0, 4, 0x); {insert} (0, 5, 0x) APPLY BATCH;
                    UPDATE {table} SET s = 1 WHERE id = 0; DELETE FROM {table} WHERE id = 0 AND c > 4"""
                self.assertEqual(self.attempt(node, others), "")
            self.assertEqual(nodes.cql(f"SELECT c, s FROM {table} WHERE id = 0"), [f"{c},1" for c in range(5)])
            nodes.cql(f"{insert} (9, 2, 0x); DELETE a FROM {table} WHERE id = 1 AND c = 0")
            nodes.cql(f"DELETE FROM {table} WHERE id = 2")
            self.assertEqual(nodes.cql(f"SELECT id FROM {table} WHERE id IN (8, 9)"), ["9"])
        read = "LET large = (SELECT n FROM k.t WHERE id = 0 AND c = 0);"
        nodes.cql(f"BEGIN TRANSACTION {read} UPDATE k.t SET n = large.n WHERE id = 9 AND c = 0; COMMIT TRANSACTION")
        for table in TABLES:
            self.await_answer(f"UPDATE {table} SET n = {{1}} WHERE id IN (1, 2) AND c = 0", "")

        nodes.kill(1, 2)
        files = [file.read_bytes() for file in self.box.dir.glob("**/rows/tables/*")]
        self.assertTrue(any(b"in pieces" in file for file in files), "the rows were stored whole")
        nodes.start()
        for table in TABLES:
            rows = nodes.cql(f"SELECT a, b, d FROM {table} WHERE id IN (0, 1, 2) AND c = 0")
            self.assertTrue(rows == [",".join(VALUES), ",".join(["", *VALUES[1:]]), ",,"], [row[:40] for row in rows])
            # A replica learns the size again from a write.
            self.await_answer(f"UPDATE {table} SET n = {{1}} WHERE id = 0 AND c = 0", "is above [limits] row")
            nodes.cql(f"DELETE FROM {table} WHERE id = 0 AND c < 1")
        wait_until("the condition ends", lambda: "row_max" not in self.status())
