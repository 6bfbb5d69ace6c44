"""Tests that no write is undone or applied twice when a driver resends or speculates beside frozen and killed nodes.

Usage: test_resends.py BINARY DRIVER CLASS [unittest arguments]
"""

import signal
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from itertools import count
from random import Random
from threading import Event

from cassandra import RequestExecutionException
from cassandra.cluster import NoHostAvailable, Session
from nodes import TIMEOUT_S, wait_until
from remote import DRIVERS, DriverTest, Remote, in_threads, inline, main

INSERT = "INSERT INTO cells (id, v) VALUES (?, 1)"
UPDATE = "UPDATE cells SET v = 2 WHERE id = ?"
DELETE = "DELETE FROM cells WHERE id = ?"
# An account's log has the number of each write that has changed it, so even a write that failed is checked.
CREDIT = "UPDATE accounts SET balance += 1, log += [?] WHERE id = ?"
DEBIT = CREDIT.replace("+= 1", "-= 1")
TRANSFER = f"BEGIN TRANSACTION {DEBIT}; {CREDIT}; COMMIT TRANSACTION"
SHORT_TIMEOUT_S = 0.5
# Long enough for the third node to send its PreAccepts, and too short for it to refuse requests for lack of peers.
PAUSE_S = 0.4

NUMBERS = count()


class Writes:
    """Sends writes, and knows what the tables must then hold."""

    def __init__(self, client: Remote, other: Session, timeout_s: float, accounts: int) -> None:
        self.client, self.other, self.timeout_s = client, other, timeout_s
        self.accounts = [next(NUMBERS) for _ in range(accounts)]
        self.cells: dict[int, int | None] = {}
        self.handed_over: set[int] = set()
        self.payments: dict[int, dict[int, int]] = {}
        self.acknowledged: set[int] = set()
        self.errors: list[str] = []
        for account in self.accounts:
            other.execute(f"INSERT INTO accounts (id, balance) VALUES ({account}, 0)")
        # The drivers prepare on all nodes, and would wait for a frozen one. This row is not checked.
        for _ in range(3):
            self.insist(INSERT, -1)
            self.pay(self.accounts[0])
        self.errors.clear()

    def insist(self, text: str, *values: int, speculate: bool = False) -> bool:
        """Repeats a write until it is acknowledged, and returns whether the first request was."""
        deadline = time.monotonic() + TIMEOUT_S
        error = self.client.execute(text, *values, speculate=speculate, timeout_s=self.timeout_s)
        is_first = not error
        timeout_s = self.timeout_s
        while error:
            assert time.monotonic() < deadline, error
            self.errors.append(error)
            time.sleep(0.05)
            # gocql fails a request at once if its next speculative attempt finds no further node, as on a slow host.
            speculate &= "no hosts available" not in error
            error = self.client.execute(inline(text, *values), speculate=speculate, timeout_s=timeout_s)
            timeout_s = min(1.3 * timeout_s, TIMEOUT_S / 10)
        return is_first

    def overwrite(self, variant: int, speculate: bool) -> None:
        """Writes a new row twice. Nothing writes it later, which would hide a late attempt."""
        key = next(NUMBERS)
        is_first = self.insist(INSERT, key, speculate=speculate)
        # A prepared statement would follow the first one into a frozen node, and repair its effect.
        text, value = (inline(UPDATE, key), 2) if variant % 2 else (inline(DELETE, key), None)
        # A request that has failed may take effect after the write of another client, but no other request may.
        if variant % 4 >= 2 and is_first:
            self.handed_over.add(key)
            wait_until("the other client writes", lambda: self.other_executes(text))
        else:
            self.insist(text, speculate=speculate)
        self.cells[key] = value

    def other_executes(self, text: str) -> bool:
        try:
            self.other.execute(text)
        except RequestExecutionException, NoHostAvailable:
            return False
        return True

    def pay(self, payee: int, payer: int | None = None) -> None:
        """Sends an increment or a transfer once."""
        number = next(NUMBERS)
        if payer is None:
            self.payments[number] = {payee: 1}
            error = self.client.execute(f"{CREDIT} IF EXISTS", number, payee, timeout_s=self.timeout_s)
        else:
            self.payments[number] = {payee: 1, payer: -1}
            error = self.client.execute(inline(TRANSFER, number, payer, number, payee), timeout_s=self.timeout_s)
        if error:
            self.errors.append(error)
            time.sleep(0.05)
        else:
            self.acknowledged.add(number)

    def faults(self) -> list[str]:
        """Describes what is wrong in the tables."""
        stored = dict(self.other.execute("SELECT id, v FROM cells"))
        found = []
        for key, value in self.cells.items():
            if stored.get(key) != value:
                writer = "another client" if key in self.handed_over else "the client"
                found.append(f"row {key} is {stored.get(key)}, but {writer} wrote {value}")
        accounts = ", ".join(map(str, self.accounts))
        rows = list(self.other.execute(f"SELECT id, balance, log FROM accounts WHERE id IN ({accounts})"))
        logs = {row.id: Counter(row.log) for row in rows}
        for number, changes in self.payments.items():
            times = {logs[account][number] for account in changes}
            if times != {1} and (times != {0} or number in self.acknowledged):
                found.append(f"payment {number} is applied {times} times")
        for row in rows:
            if row.balance != sum(self.payments[number][row.id] for number in row.log or ()):
                found.append(f"the balance of account {row.id} differs from its log")
        return found


class FaultTest(DriverTest):
    schema = """
    CREATE TABLE cells (id int PRIMARY KEY, v int);
    CREATE TABLE accounts (id int PRIMARY KEY, balance int, log list<int>);
    """

    @contextmanager
    def frozen(self, *nodes: int) -> Iterator[None]:
        for node in nodes:
            self.nodes.running[node].send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            for node in nodes:
                self.nodes.running[node].send_signal(signal.SIGCONT)

    def assert_right(self, writes: Writes) -> None:
        found = writes.faults()
        self.assertFalse(found[:5], f"{len(found)} faults")

    def run_round(self, frozen: int, killed: int, timeout_s: float, steps: int) -> None:
        """Freezes one node and kills another, while each worker makes `steps` steps before and after each event."""
        (healthy,) = {1, 2, 3} - {frozen, killed}
        writes = Writes(self.client, self.connect(healthy), timeout_s, accounts=8)
        random = Random(frozen)
        kinds: list[Callable[[int], None]] = [
            lambda step: writes.overwrite(step, speculate=False),
            lambda step: writes.overwrite(step, speculate=True),
            lambda _: writes.pay(random.choice(writes.accounts)),
            lambda _: writes.pay(*random.sample(writes.accounts, 2)),
        ]
        progress = [0] * 4 * len(kinds)
        stop = Event()

        def work(worker: int) -> None:
            while not stop.wait(0.01):
                kinds[worker % len(kinds)](worker // len(kinds) + progress[worker])
                progress[worker] += 1

        def await_progress() -> None:
            goals = [done + steps for done in progress]

            def is_reached() -> bool:
                for worker in workers:
                    if worker.done():
                        worker.result()
                return all(done >= goal for done, goal in zip(progress, goals, strict=True))

            wait_until("all workers go on", is_reached)

        with ThreadPoolExecutor(len(progress)) as pool:
            workers = [pool.submit(work, worker) for worker in range(len(progress))]
            try:
                await_progress()
                with self.frozen(frozen):
                    await_progress()
                self.nodes.start_nodes()
                await_progress()
                with self.frozen(frozen, healthy):
                    time.sleep(PAUSE_S)
                    self.nodes.kill(killed)
                await_progress()
                self.nodes.start_nodes(killed)
                await_progress()
            finally:
                stop.set()
        for worker in workers:
            worker.result()
        print(f"{len(writes.cells)} rows, {len(writes.acknowledged)} payments, {len(writes.errors)} errors")
        self.assertTrue(writes.errors, "no fault has reached the client")
        self.assertEqual({len(writes.payments[number]) for number in writes.acknowledged}, {1, 2})
        self.assert_right(writes)


class FrozenNode(FaultTest):
    def test_the_requests_that_waited_in_it_undo_no_newer_write(self) -> None:
        for speculate in (False, True):
            with self.subTest(speculate=speculate):
                writes = Writes(self.client, self.connect(1), SHORT_TIMEOUT_S, accounts=1)
                with self.frozen(3):
                    in_threads(partial(writes.overwrite, speculate=speculate), range(30), threads=30)
                self.assertTrue(speculate or writes.errors, "no request has waited in the frozen node")
                self.nodes.start_nodes()
                # These follow the old requests on the same connections.
                for _ in range(30):
                    writes.insist(INSERT, next(NUMBERS))
                self.assert_right(writes)


class KilledCoordinator(FaultTest):
    def test_its_transfers_are_applied_once_although_the_driver_resends_them(self) -> None:
        writes = Writes(self.client, self.connect(1), TIMEOUT_S, accounts=60)
        with ThreadPoolExecutor(30) as pool:
            with self.frozen(1, 2):
                transfers = pool.map(writes.pay, writes.accounts[:30], writes.accounts[30:])
                time.sleep(PAUSE_S)
                self.nodes.kill(3)
            list(transfers)
        self.assertTrue(writes.acknowledged)
        self.assert_right(writes)


class ShortRun(FaultTest):
    def test_no_acknowledged_write_is_undone_or_applied_twice(self) -> None:
        self.run_round(frozen=3, killed=2, timeout_s=SHORT_TIMEOUT_S, steps=3)


class LongRun(FaultTest):
    def test_no_acknowledged_write_is_undone_or_applied_twice(self) -> None:
        for frozen, killed in [(3, 2), (1, 3), (2, 1)]:
            self.run_round(frozen, killed, DRIVERS[self.driver].default_timeout_s, steps=4)
            self.run_round(killed, frozen, SHORT_TIMEOUT_S, steps=20)


if __name__ == "__main__":
    main()
