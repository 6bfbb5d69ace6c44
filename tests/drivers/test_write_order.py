"""Tests that the checks for resent and overtaken writes refuse no ordinary load, and lose no write, without faults.

Usage: test_write_order.py BINARY DRIVER CLASS [unittest arguments]
"""

import time
from collections.abc import Callable, Iterable
from concurrent.futures import Future
from functools import partial

from cassandra import WriteTimeout
from cassandra.cluster import Session
from nodes import TIMEOUT_S, wait_until
from remote import DriverTest, in_threads, inline, main

IN_FLIGHT_MAX = 64
OVERLOADED = "transactions on the same keys wait"
SET = "UPDATE cells SET v = ? WHERE id = ?"
CREDIT = "UPDATE cells SET v += ? WHERE id = ?"
ADD = f"{CREDIT} IF EXISTS"
CELLS = "CREATE TABLE cells (id int PRIMARY KEY, v int);"


def value_of(session: Session, key: int) -> int | None:
    row = session.execute(f"SELECT v FROM cells WHERE id = {key}").one()
    return row.v if row else None


class Loads(DriverTest):
    schema = f"""{CELLS}
    CREATE TABLE wide (p int, c int, v int, s set<int>, m map<int, int>, PRIMARY KEY (p, c));
    CREATE TABLE viewed (p int, c int, v int, n int, PRIMARY KEY (p, c));
    CREATE TABLE coded (p int, c int, v int, n int, PRIMARY KEY (p, c));
    CREATE MATERIALIZED VIEW by_v AS SELECT * FROM viewed
      WHERE v IS NOT NULL AND p IS NOT NULL AND c IS NOT NULL PRIMARY KEY (v, p, c);
    CREATE UNIQUE INDEX ON coded (v);
    """

    def setUp(self) -> None:
        self.reader = self.connect(1)

    def load(self, requests: Iterable[tuple[str, *tuple[int, ...]]]) -> list[str]:
        """Sends the requests in order, without waiting for each."""
        futures: list[Future[str]] = []
        for request in requests:
            if len(futures) >= IN_FLIGHT_MAX:
                futures[-IN_FLIGHT_MAX].result(TIMEOUT_S)
            futures.append(self.client.send(*request))
        return [future.result(TIMEOUT_S) for future in futures]

    def load_all(self, requests: list[tuple[str, *tuple[int, ...]]]) -> None:
        """Repeats only what gets Overloaded, as the writes to one partition do on a slow host."""
        while requests:
            results = self.load(requests)
            self.assert_no_errors(error for error in results if OVERLOADED not in error)
            refused = [request for request, error in zip(requests, results, strict=True) if error]
            self.assertLess(len(refused), len(requests), results[0])
            requests = refused

    def in_turn(self, work: Callable[[int, int], str], threads: int = 16, steps: int = 10) -> list[str]:
        """Each thread calls `work` with its own number and that of each step."""
        results = in_threads(lambda thread: [work(thread, step) for step in range(steps)], range(threads))
        return [result for of_thread in results for result in of_thread]

    def test_an_asynchronous_load_into_one_partition(self) -> None:
        insert = "INSERT INTO wide (p, c, v) VALUES (0, ?, 1)"
        self.load_all([(insert, -c) for c in range(1, 101)])
        requests: list[tuple[str, *tuple[int, ...]]] = []
        for n in range(1, 51):
            requests += [
                (insert, n),
                (f"BEGIN UNLOGGED BATCH {insert}; {insert}; APPLY BATCH", 50 + n, 100 + n),
                ("UPDATE wide SET s += {?} WHERE p = 0 AND c = 0", n),
                ("UPDATE wide SET m[?] = ? WHERE p = 0 AND c = 0", n, n),
                ("UPDATE wide SET m += {?: ?} WHERE p = 0 AND c = 0", 50 + n, 50 + n),
                ("DELETE FROM wide WHERE p = 0 AND c >= ? AND c < ?", -2 * n, -2 * n + 2),
            ]
        self.load_all(requests)
        rows = list(self.reader.execute("SELECT c, s, m FROM wide WHERE p = 0"))
        self.assertEqual([row.c for row in rows], list(range(151)))
        self.assertEqual(list(rows[0].s), list(range(1, 51)))
        self.assertEqual(dict(rows[0].m), {n: n for n in range(1, 101)})

    def test_threads_increment_and_transfer_on_shared_rows(self) -> None:
        self.assert_no_errors(self.load((SET, 0, key) for key in (1, 2)))
        transfer = inline(f"BEGIN TRANSACTION {CREDIT}; {CREDIT}; COMMIT TRANSACTION", -1, 1, 1, 2)
        requests: list[tuple[str, *tuple[int, ...]]] = [(ADD, 3, 1), (transfer,)]
        self.assert_no_errors(self.in_turn(lambda thread, _: self.client.execute(*requests[thread % 2])))
        self.assertEqual([value_of(self.reader, key) for key in (1, 2)], [160, 80])

    def overwrite_own_rows(self, first_key: int, speculate: bool) -> None:
        def overwrite(thread: int, step: int) -> str:
            key = first_key + thread
            # The same statement comes again after one other.
            text = inline(SET, step % 2, key) if step % 5 else f"DELETE FROM cells WHERE id = {key}"
            return self.client.execute(text, speculate=speculate)

        self.assert_no_errors(self.in_turn(overwrite, steps=20))
        self.assertEqual([value_of(self.reader, first_key + thread) for thread in range(16)], [1] * 16)

    def test_overwrites_back_to_back_through_different_nodes(self) -> None:
        self.overwrite_own_rows(100, speculate=False)

    def test_overwrites_with_speculation(self) -> None:
        self.overwrite_own_rows(200, speculate=True)

    def test_equal_overwrites_race_with_those_of_another_client(self) -> None:
        def overwrite(thread: int, step: int) -> str:
            if thread:
                self.reader.execute(inline(SET, step, 300))
                return ""
            return self.client.execute(SET, -1, 300)

        self.assert_no_errors(self.in_turn(overwrite, threads=3, steps=100))
        self.assertIn(value_of(self.reader, 300), (-1, 99))

    def test_tables_with_a_view_or_a_unique_index(self) -> None:
        states = "SELECT state FROM accord.view_builds"
        wait_until(
            "all is built", lambda: not {"starting", "copying"} & {row[0] for row in self.reader.execute(states)}
        )
        for table in ("viewed", "coded"):
            with self.subTest(table):
                insert = f"INSERT INTO {table} (p, c, v, n) VALUES (0, ?, ?, 0)"
                self.load_all([(insert, c, c) for c in range(48)])

                def change(thread: int, step: int, table: str = table) -> str:
                    own = f"UPDATE {table} SET v = ? WHERE p = 0 AND c = ?"
                    shared = f"UPDATE {table} SET n += ? WHERE p = 0 AND c = 47 IF EXISTS"
                    return self.client.execute(own, 100 * step + 100 + thread, thread) or self.client.execute(shared, 1)

                self.assert_no_errors(self.in_turn(change, threads=8, steps=4))
                rows = list(self.reader.execute(f"SELECT v, n FROM {table} WHERE p = 0"))
                self.assertEqual([row.v for row in rows], [*range(400, 408), *range(8, 48)])
                self.assertEqual(rows[-1].n, 32)
        self.assertEqual(self.reader.execute("SELECT count(*) FROM by_v").one()[0], 48)

    def test_keys_from_references(self) -> None:
        self.assert_no_errors(self.load([(SET, 11, 10), (SET, 0, 11)]))
        text = """BEGIN TRANSACTION LET link = (SELECT v FROM cells WHERE id = 10);
            UPDATE cells SET v += 1 WHERE id = link.v; COMMIT TRANSACTION""".replace("\n", "")
        self.assert_no_errors(self.in_turn(lambda *_: self.client.execute(text), threads=8, steps=5))
        self.assertEqual(value_of(self.reader, 11), 40)

    def test_asynchronous_overwrites_of_one_cell_end_with_the_newest_acknowledged_value(self) -> None:
        for key in range(20, 24):
            results = self.load((inline(SET, value, key),) for value in range(50))
            acknowledged = [value for value, error in enumerate(results) if not error]
            self.assert_only_overtaken(results)
            # Goroutines have no order.
            is_ordered = not self.driver.startswith("gocql")
            self.assertIn(value_of(self.reader, key), acknowledged[-1:] if is_ordered else acknowledged)

    def test_threads_overwrite_one_cell(self) -> None:
        results = self.in_turn(lambda thread, step: self.client.execute(inline(SET, 20 * thread + step, 30)), steps=20)
        print(f"{self.driver}: {sum(map(bool, results))} of {len(results)} overwrites of one cell have failed")
        self.assert_only_overtaken(results)
        self.assertIn(value_of(self.reader, 30), [value for value, error in enumerate(results) if not error])

    def test_threads_overwrite_one_key_of_a_view(self) -> None:
        text = "UPDATE viewed SET v = ? WHERE p = 1 AND c = 0"
        results = self.in_turn(lambda thread, step: self.client.execute(text, 1000 + 10 * thread + step))
        print(f"{self.driver}: {sum(map(bool, results))} of {len(results)} overwrites of a view's key have failed")
        self.assert_only_overtaken(results)
        (value,) = self.reader.execute("SELECT v FROM viewed WHERE p = 1").one()
        self.assertFalse(results[value - 1000])
        self.reader.execute("DELETE FROM viewed WHERE p = 1")

    def assert_only_overtaken(self, results: list[str]) -> None:
        """Without an id of the client, a replica cannot always tell that a write was sent before its replacement."""
        may_fail = self.driver not in ("java", "node")
        self.assert_no_errors(error for error in results if not (may_fail and "a newer write of this client" in error))

    def test_a_blind_write_reads_no_row_and_takes_the_fast_path(self) -> None:
        def counts() -> tuple[int, float]:
            reads = sum(self.nodes.total(f"accordd_row_cache_{kind}_total") for kind in ("hits", "misses"))
            lines = [line for node in (1, 2, 3) for line in self.nodes.get(node, "/metrics").splitlines()]
            fast = [line for line in lines if line.startswith('accordd_paths_total{path="fast"}')]
            return reads, sum(float(line.split()[-1]) for line in fast)

        reads, fast = counts()
        self.assert_no_errors(self.client.execute(SET, 1, key) for key in range(1000, 1100))
        reads_after, fast_after = counts()
        print(f"100 blind writes: {reads_after - reads} reads, {fast_after - fast} on the fast path")
        # The nodes read their own tables meanwhile, and a replica on a busy core misses some votes.
        self.assertLess(reads_after - reads, 50)
        self.assertGreater(fast_after - fast, 50)


def clock(shift_s: float) -> int:
    return round((time.time() + shift_s) * 1e6)


def is_acknowledged(session: Session, text: str) -> bool:
    try:
        session.execute(text)
    except WriteTimeout:
        return False
    return True


class Clocks(DriverTest):
    """Python clients behind one address, with clocks of their own."""

    schema = CELLS

    def test_clients_with_wrong_clocks_get_no_error(self) -> None:
        for key, shift_s in enumerate((-3600, -5, 5, 3600)):
            with self.subTest(shift_s):
                sessions = [self.connect(node, partial(clock, shift_s)) for node in (1, 2, 3)]
                for value in range(12):
                    sessions[value % 3].execute(inline(SET, value, key))
                    sessions[value % 2].execute(inline(ADD, 100, key))
                    self.assertEqual(value_of(sessions[2], key), value + 100)

    def test_equal_timestamps_lose_no_write(self) -> None:
        now = clock(0)
        sessions = [self.connect(node, lambda: now) for node in (1, 2)]
        for value in range(4):
            sessions[value % 2].execute(inline(SET, value, 10))
            self.assertEqual(value_of(sessions[0], 10), value)
        # These look like resends.
        self.assertEqual([is_acknowledged(session, inline(ADD, 1, 10)) for session in sessions], [True, False])
        self.assertFalse(is_acknowledged(sessions[0], inline(SET, 0, 10)))
        self.assertEqual(value_of(sessions[0], 10), 4)

    def test_a_clock_that_steps_back_loses_no_write(self) -> None:
        shifts_s = [0.0]
        session = self.connect(1, lambda: clock(shifts_s[-1]))
        for key, step_s in enumerate((0.05, 0.9, 5, 3600), 20):
            session.execute(inline(SET, 0, key))
            shifts_s.append(shifts_s[-1] - step_s)

            def overwrite(key: int = key) -> bool:
                is_stored = is_acknowledged(session, inline(SET, 1, key))
                self.assertEqual(value_of(session, key), int(is_stored))
                return is_stored

            wait_until("the write succeeds", overwrite)


if __name__ == "__main__":
    main()
