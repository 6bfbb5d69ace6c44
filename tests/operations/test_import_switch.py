"""Tests what protects the target's rows from `accordd import`. Another accordd stands in for Cassandra."""

import os
import re
import subprocess
from collections.abc import Callable
from contextlib import suppress

from ..migration.support import STATE, saved_rows
from .support import TIMEOUT_S, Nodes, OperationsTest, replication, wait_until

REPAIR = ("--verify", "--repair")
TABLE = "CREATE TABLE k.t (p int PRIMARY KEY, v int) WITH transactional_mode = 'off';"
DUMP = "SELECT * FROM k.t"


def rows(first: int, count: int) -> str:
    return f"UPDATE k.t SET v = 1 WHERE p IN ({', '.join(map(str, range(first, first + count)))});"


class SwitchTest(OperationsTest):
    def start(self, script: str) -> None:
        self.source = Nodes(self.box, "source", 1).start()
        self.target = Nodes(self.box, "target", 1).start()
        self.source.cql(f"CREATE KEYSPACE k {replication(1)}; {script}")
        self.without_source = ("import", *self.target.contacts())
        self.copy = (*self.without_source, f"--from={self.source.contact(1)}", "--splits=4")

    def expect(self, code: int, pattern: str, *args: str) -> str:
        result = self.box.attempt(*args)
        self.assertEqual(result.returncode, code, result.stdout + result.stderr)
        self.assertRegex(result.stdout, pattern)
        return result.stdout

    def undo(self) -> tuple[str, ...]:
        return (*self.without_source, "--undo", *(file.name for file in self.box.dir.glob("*.undo")))

    def repair_on_terminal(
        self, answer: bytes, *options: str, meanwhile: Callable[[], object] = lambda: None
    ) -> tuple[int, str]:
        """Calls `meanwhile` between the question and the answer. Returns the exit code and all that was shown."""
        keyboard, terminal = os.openpty()
        self.addCleanup(os.close, keyboard)
        command = [self.box.binary, *self.copy, *REPAIR, *options]
        process = subprocess.Popen(command, stdin=terminal, stdout=terminal, stderr=terminal, cwd=self.box.dir)
        self.addCleanup(process.kill)
        os.close(terminal)
        shown = b""
        # Linux reports the end of a terminal as an error.
        with suppress(OSError):
            while chunk := os.read(keyboard, 4096):
                shown += chunk
                if shown.endswith(b"[y/N] "):
                    meanwhile()
                    os.write(keyboard, answer)
        return process.wait(TIMEOUT_S), shown.decode()

    def test_a_finished_import_writes_nothing_even_if_it_is_running(self) -> None:
        self.start(f"{TABLE} CREATE TABLE k.u (p int PRIMARY KEY); {rows(0, 200)}")
        self.assert_fails(2, "none of the tables", *self.copy, "--finish")
        self.box.run(*self.copy, "--schema-only")
        copying = self.box.spawn("import.log", *self.copy, "--rate=2", "--parallel=1")
        wait_until("rows are saved", lambda: saved_rows(self.box))
        self.expect(0, r"finished k.t\nTables finished: 1.*\n.*has not ended", *self.copy, "--finish", "--only=k.t")
        self.assertEqual(copying.wait(TIMEOUT_S), 3)
        self.assertIn("The import of k.t is finished", self.box.read("import.log"))

        (self.box.dir / STATE).unlink()
        self.target.kill(1)
        self.target.start().cql(rows(1000, 5))
        expected = self.target.cql(DUMP)
        for options in ((), REPAIR, ("--schema-only",), ("--dry-run",)):
            self.expect(3, "The import of k.t is finished", *self.copy, *options, "--overwrite-newer", "--yes")
        self.assertEqual(self.target.cql(DUMP), expected)
        self.expect(0, "copied k.u", *self.copy, "--exclude=k.t")

        self.target.cql("CREATE TABLE k.own (p int PRIMARY KEY)")
        self.expect(0, "Tables finished: 2", *self.copy, "--finish")
        self.expect(0, "Tables finished: 3", *self.without_source, "--finish")
        self.assert_fails(2, "target has no user keyspace or table k.T", *self.without_source, "--finish", "--only=k.T")
        self.expect(0, "Rows that differ: 0", *self.copy, "--verify", "--only=k.u")
        self.target.cql("ALTER TABLE k.u WITH import_finished = false")
        self.expect(0, "copied k.u", *self.copy, "--only=k.u")

    def test_a_repair_after_the_switch_counts_its_deletions_and_they_can_be_undone(self) -> None:
        self.start(TABLE)
        self.box.run(*self.copy)
        self.target.cql(rows(0, 500))
        expected = self.target.cql(DUMP)
        self.source.cql(rows(500, 1))
        output = self.expect(0, r"Rows deleted: 500. Rows saved: 500.*\n.* Repaired: 1. ", *self.copy, *REPAIR, "--yes")
        self.assertRegex(output, "deleted: .*only the target")
        self.assertNotRegex(output, "repaired: .*only the target")
        self.assertEqual(self.target.cql(DUMP), ["500,1"])

        self.box.run(*self.copy, "--finish")
        self.source.kill(1)
        [file] = self.box.dir.glob("*.undo")
        (self.box.dir / "cut").write_text("".join(file.read_text().splitlines(keepends=True)[:11]))
        self.expect(3, r"490 rows of cut are damaged.*\nRows put back: 10\.", *self.without_source, "--undo=cut")
        self.assert_fails(2, "not from a repair", *self.undo(), "target/cluster.toml")
        self.expect(0, "Rows put back: 500", *self.undo())
        self.assertCountEqual(self.target.cql(DUMP), [*expected, "500,1"])

    def test_a_copy_saves_the_counters_that_it_overwrites_and_only_their_cluster_takes_them_back(self) -> None:
        self.start("CREATE TABLE k.t (p int PRIMARY KEY, n counter); UPDATE k.t SET n += 5 WHERE p = 1")
        for _ in range(2):
            self.assertNotIn("saved", self.box.run(*self.copy))
        self.target.cql("UPDATE k.t SET n += 100 WHERE p = 1")
        self.source.cql("UPDATE k.t SET n += 1 WHERE p = 2")
        self.expect(0, "Rows saved: 1. To put them back", *self.copy)
        self.assertCountEqual(self.target.cql(DUMP), ["1,5", "2,1"])
        self.assert_fails(2, "it is from cluster", "import", *self.source.contacts(), "--undo", self.undo()[-1])
        self.expect(0, "Rows put back: 1", *self.undo())
        self.assertCountEqual(self.target.cql(DUMP), ["1,105", "2,1"])

    def test_a_repair_asks_on_a_terminal_and_deletes_no_more_than_it_said(self) -> None:
        self.start(TABLE + rows(0, 20))
        self.box.run(*self.copy)
        self.target.cql(rows(100, 10))
        self.source.cql(rows(0, 2))
        expected = self.target.cql(DUMP)
        code, shown = self.repair_on_terminal(b"n\n")
        self.assertEqual(code, 1, shown)
        self.assertRegex(shown, "DELETE 10 rows .* in 2 others")
        self.assert_fails(1, "cannot save.*--undo-dir", *self.copy, *REPAIR, "--yes", "--undo-dir=missing")
        self.assertFalse(list(self.box.dir.glob("*.undo")))
        code, shown = self.repair_on_terminal(b"y\n", meanwhile=lambda: self.box.run(*self.copy, "--finish"))
        self.assertEqual(code, 3, shown)
        self.assertEqual(self.target.cql(DUMP), expected)

        self.target.cql("ALTER TABLE k.t WITH import_finished = false")
        code, shown = self.repair_on_terminal(b"y\n", meanwhile=lambda: self.source.cql("DELETE FROM k.t WHERE p = 0"))
        self.assertEqual(code, 3, shown)
        self.assertRegex(shown, r"(?s)than were confirmed.*Rows deleted: 10\..*Rows compared: 20. Repaired: 1\.")
        code, shown = self.repair_on_terminal(b"n\n", "--yes")
        self.assertEqual(code, 0, shown)
        self.assertEqual(self.target.cql(DUMP), self.source.cql(DUMP))

    def test_every_kind_of_value_is_put_back_but_never_over_a_later_write(self) -> None:
        def in_both(script: str) -> str:
            return "".join(script.replace("MODE", mode) for mode in ("off", "full"))

        insert = (
            "INSERT INTO k.t_MODE (p, c, s, v, l, m, u) VALUES ({0}, 0, {1}, {1}, [{1}, 7], {{{1}: 1}}, {{a: {1}}})"
        )
        self.start(
            "CREATE TYPE k.u (a int, b int); CREATE TABLE k.n (p int PRIMARY KEY, n counter);"
            "CREATE TABLE k.checked (p int PRIMARY KEY, a int CHECK NOT NULL, b int);"
            "INSERT INTO k.checked (p, a) VALUES (1, 1); UPDATE k.n SET n = n + 1 WHERE p IN (1, 3);"
            + in_both(
                "CREATE TABLE k.t_MODE (p int, c int, s int STATIC, v int, l list<int>, m map<int, int>, u u,"
                "PRIMARY KEY (p, c)) WITH transactional_mode = 'MODE';"
            )
        )
        self.box.run(*self.copy)
        self.target.cql(
            "UPDATE k.n SET n = n + 5 WHERE p IN (1, 2, 3); UPDATE k.checked SET a = 1, b = 2 WHERE p IN (1, 2);"
            + in_both(
                "ALTER TABLE k.t_MODE ADD own text; UPDATE k.t_MODE SET own = 'x' WHERE p = 2 AND c = 0;"
                f"{insert.format(1, 1)}; {insert.format(2, 2)} USING TTL 9000;"
                "INSERT INTO k.t_MODE (p, c) VALUES (2, 1); UPDATE k.t_MODE SET v = 1 WHERE p = 3 AND c IN (0, 1);"
            )
        )
        self.source.cql(in_both(f"{insert.format(1, 9)};") + "UPDATE k.checked SET a = 1 WHERE p = 1")
        dump = "SELECT * FROM k.checked; SELECT * FROM k.n WHERE p IN (1, 2);" + in_both(
            "SELECT p, c, s, v, l, m[1], m[2], u, own FROM k.t_MODE WHERE p IN (1, 2);"
        )
        expected = self.target.cql(dump)
        self.expect(0, "Rows deleted: 10. Rows saved: 19", *self.copy, *REPAIR, "--yes", "--overwrite-newer")
        self.target.cql(
            "UPDATE k.n SET n = n + 1 WHERE p = 3;"
            + in_both("UPDATE k.t_MODE SET v = 8 WHERE p = 3 AND c = 0; DELETE FROM k.t_MODE WHERE p = 3 AND c = 1;")
        )
        later = "SELECT * FROM k.n WHERE p = 3;" + in_both("SELECT * FROM k.t_MODE WHERE p = 3;")
        expected += self.target.cql(later)
        for _ in range(2):
            output = self.expect(3, r"Rows put back: 14. Not put back, or only in part: 5\.", *self.undo())
            self.assertIn("k.n (p = 3): n has changed since the repair, which replaced 6 with 1", output)
            self.assertEqual(self.target.cql(dump) + self.target.cql(later), expected)
        for table in ("t_off", "t_full"):
            [ttl] = self.target.cql(f"SELECT ttl(v) FROM k.{table} WHERE p = 2 AND c = 0")
            self.assertIn(int(ttl), range(8000, 9000))

    def test_a_copy_starts_over_if_the_target_has_lost_its_data(self) -> None:
        self.start(f"{TABLE} {rows(0, 100)}")
        copying = self.box.spawn("import.log", *self.copy, "--rate=2", "--parallel=1")
        wait_until("rows are saved", lambda: saved_rows(self.box))
        copying.kill()
        copying.wait()
        self.target.refound()
        self.target.cql(f"CREATE KEYSPACE k {replication(1)}; {TABLE}")
        self.expect(0, "starts over", *self.copy)
        self.assertEqual(self.target.cql(DUMP), self.source.cql(DUMP))

    def test_a_killed_copy_or_repair_can_be_repeated_and_disturbs_no_other(self) -> None:
        self.start(f"{TABLE} CREATE TABLE k.u (p int PRIMARY KEY); {rows(0, 100)}")
        copying = self.box.spawn("import.log", *self.copy, "--rate=2", "--parallel=1")
        wait_until("rows are saved", lambda: saved_rows(self.box))
        copying.kill()
        copying.wait()
        for count in (1, 2):
            self.source.cql(f"INSERT INTO k.u (p) VALUES ({count})")
            self.expect(0, f"copied k.u: {count} rows", *self.copy, "--only=k.u")
        self.expect(0, "(?s)Continuing after.*copied k.t: 100 rows", *self.copy)
        self.assertFalse(list(self.box.dir.glob(f"{STATE}*")))

        self.target.cql(rows(100, 30))
        expected = self.target.cql(DUMP)
        repair = (*self.copy, *REPAIR, "--yes", "--overwrite-newer")
        repairing = self.box.spawn("repair.log", *repair, "--parallel=1")
        self.box.await_output(repairing, "repair.log", "deleted: k.t")
        repairing.kill()
        repairing.wait()
        self.target.cql(rows(200, 1))
        # A repair must also work where it cannot create files.
        [elsewhere] = re.findall(r"--undo (/.*)", self.box.run(*repair, "--state=missing/state"))
        self.addCleanup(os.remove, elsewhere)
        self.assertEqual(self.target.cql(DUMP), self.source.cql(DUMP))
        self.box.run(*self.undo(), elsewhere)
        self.assertCountEqual(self.target.cql(DUMP), [*expected, "200,1"])
