"""Every request of a snapshot may be sent twice: at once, or after a lost reply."""

import itertools
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from .lossy_proxy import LossyProxy, Result, query, send
from .support import HOST, Nodes, OperationsTest, replication, wait_until

KEYS = tuple(range(10))
SELECT = "SELECT p, v FROM k.t"
Sender = Callable[[bytes], Result]


class SnapshotRetryTest(OperationsTest):
    def start(self, settings: str = "") -> None:
        self.nodes = Nodes(self.box, "cluster", 3, settings).start()
        self.ports = [self.nodes.client_port(node) for node in self.nodes.ids]
        self.nodes.cql(f"CREATE KEYSPACE k {replication(3)}; CREATE TABLE k.t (p int PRIMARY KEY, v int)")
        self.value = 0
        self.overwrite()

    def overwrite(self) -> None:
        self.value += 1
        send(self.ports[0], query(f"UPDATE k.t SET v = {self.value} WHERE p IN {KEYS}"))

    def await_none_open(self) -> None:
        count = query("SELECT count(*) FROM accord.snapshots")
        wait_until("no snapshot is open", lambda: all(send(port, count).rows == [(0,)] for port in self.ports))

    def read_pages(self, sender: Sender, text: str, transaction: bytes | None = None) -> list[tuple[int, ...]]:
        """All rows change after each page."""
        rows, state = [], b""
        while True:
            page = sender(query(text, state, transaction))
            rows += page.rows
            self.overwrite()
            if not (state := page.paging_state):
                return sorted(rows)

    def check_statement(self, sender: Sender) -> None:
        expected = [(p, self.value) for p in KEYS]
        self.assertEqual(self.read_pages(sender, f"{SELECT} USING SNAPSHOT"), expected)

    def check_transaction(self, sender: Sender) -> None:
        value = self.value
        state = sender(query("START TRANSACTION READ ONLY", transaction=b"")).transaction
        self.assertEqual(self.read_pages(sender, SELECT, state), [(p, value) for p in KEYS])
        self.assertEqual(sender(query(f"{SELECT} WHERE p = 3", transaction=state)).rows, [(3, value)])
        sender(query("COMMIT", transaction=state))

    def lossy_proxies(self, ports: list[int], numbers: Iterator[int]) -> Iterator[LossyProxy]:
        """One proxy for each reply of the caller's requests. No snapshot may be left open after any of them."""
        for lost in numbers:
            with LossyProxy(ports, lost) as proxy:
                yield proxy
            self.await_none_open()
            if not proxy.has_lost:
                self.assertGreater(lost, 5, "the caller has made several requests")
                return

    def test_each_reply_may_be_lost(self) -> None:
        # No snapshot expires during the test, and one that leaked would soon fill the cluster.
        self.start('[snapshots]\ncount_max = 4\nidle_max = "1h"')

        def send_until_answered(port: int, request: bytes) -> Result:
            try:
                return send(port, request)
            except ConnectionResetError:
                return send(port, request)

        for check, ports in itertools.product(
            [self.check_statement, self.check_transaction], [self.ports[:1], self.ports]
        ):
            # Each request has its own connection, so every other reply is that of a handshake.
            for proxy in self.lossy_proxies(ports, itertools.count(1, 2)):
                check(partial(send_until_answered, proxy.port))

    def test_each_request_may_go_to_all_nodes_at_once(self) -> None:
        self.start('[snapshots]\nidle_max = "1h"')
        winners = itertools.cycle(range(3))

        def send_to_all(request: bytes) -> Result:
            with ThreadPoolExecutor() as pool:
                results = list(pool.map(lambda port: send(port, request), self.ports))
            self.assertEqual([result.rows for result in results], [results[0].rows] * 3)
            return results[next(winners)]

        for check in [self.check_statement, self.check_transaction] * 3:
            check(send_to_all)
            self.await_none_open()
        reasons = self.nodes.cql("SELECT reason FROM accord.retained_snapshots")
        self.assertEqual(sorted(reasons), ["duplicate"] * 12 + ["finished"] * 3)

    def test_an_export_outlasts_the_loss_of_each_reply(self) -> None:
        self.start('[snapshots]\nidle_max = "1h"')
        export = ("--protocol=4", "-e", "COPY k.t TO 'rows.csv' WITH PAGESIZE = 4 AND HEADER = false")
        file = self.box.dir / "rows.csv"
        for proxy in self.lossy_proxies(self.ports, itertools.count()):
            self.box.run("cql", *[f"--contact={HOST}:{proxy.port}"] * 2, *export)
            self.assertEqual(sorted(file.read_text().split()), [f"{p},1" for p in KEYS])
            file.unlink()
