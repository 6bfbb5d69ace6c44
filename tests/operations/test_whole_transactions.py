"""Aggregates and scans of one page see whole transactions without a clause."""

import random
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

from cassandra import Unavailable, WriteTimeout
from cassandra.cluster import NoHostAvailable, Session
from cassandra.concurrent import execute_concurrent
from cassandra.policies import FallthroughRetryPolicy
from cassandra.query import SimpleStatement

from accordd import Snapshot

from .support import Nodes, replication, wait_until
from .test_snapshots import SnapshotClients, paged

ACCOUNTS = 300
TOTAL = 100 * ACCOUNTS
SCHEMA = f"""CREATE KEYSPACE k {replication(3)}; USE k;
    CREATE TABLE t (p int, c int, bank int, v int, PRIMARY KEY (p, c)); CREATE INDEX ON t (bank);
    CREATE MATERIALIZED VIEW by_c AS SELECT * FROM t WHERE p IS NOT NULL AND c IS NOT NULL PRIMARY KEY (c, p);
    CREATE TABLE wide (p int, c int, v int, filler blob, PRIMARY KEY (p, c));
    UPDATE t SET bank = 1, v = 100 WHERE p IN {tuple(range(ACCOUNTS // 10))} AND c IN {tuple(range(10))}"""
TRANSFER = """BEGIN TRANSACTION
    UPDATE k.{0} SET v -= ? WHERE p = ? AND c = ?; UPDATE k.{0} SET v += ? WHERE p = ? AND c = ?; COMMIT TRANSACTION"""
SUM = "SELECT sum(v) FROM k.t"
QUERIES = [
    SUM,
    "SELECT v FROM k.t",
    "SELECT v FROM k.t WHERE c >= 0 LIMIT 1000 ALLOW FILTERING",
    "SELECT sum(v) FROM k.t GROUP BY p",
    "SELECT sum(v) FROM k.t WHERE bank = 1",
    f"SELECT sum(v) FROM k.t WHERE p IN {tuple(range(ACCOUNTS // 10))}",
    "SELECT sum(v) FROM k.by_c",
    "SELECT v FROM k.by_c",
]


def total(session: Session, text: str) -> int:
    return sum(value for (value,) in session.execute(text))


def retained(session: Session) -> list[str]:
    return [reason for (reason,) in session.execute("SELECT reason FROM accord.retained_snapshots")]


@contextmanager
def transfers(session: Session, table: str, partitions: int) -> Iterator[None]:
    """Moves amounts between the rows of `table`, which has ten in each partition."""
    transfer = session.prepare(TRANSFER.format(table))
    stop = threading.Event()

    def repeat(seed: int) -> int:
        draw = random.Random(seed)
        count = 0
        while not stop.is_set():
            one, other = draw.sample(range(10 * partitions), 2)
            amount = draw.randrange(1, 1000)
            # A transfer keeps the total whether or not it is applied.
            with suppress(NoHostAvailable, WriteTimeout):
                session.execute(transfer, [amount, *divmod(one, 10), amount, *divmod(other, 10)])
                count += 1
        return count

    with ThreadPoolExecutor() as pool:
        counts = [pool.submit(repeat, seed) for seed in range(4)]
        try:
            yield
        finally:
            stop.set()
        assert sum(count.result() for count in counts) > 0


class WholeTransactionTest(SnapshotClients):
    def test_totals_are_exact_beside_transfers_and_with_a_replica_down(self) -> None:
        nodes = Nodes(self.box, "cluster", 3).start()
        nodes.cql(SCHEMA)
        session = self.connect(nodes)
        wait_until("the view is built", lambda: nodes.cql("SELECT state FROM accord.view_builds") == ["done"])
        with transfers(session, "t", ACCOUNTS // 10):
            for is_down in (False, True):
                if is_down:
                    nodes.kill(3)
                for text in 6 * QUERIES:
                    self.assertEqual(total(session, text), TOTAL, text)

    def test_no_total_fails_during_a_move(self) -> None:
        # Each step of the move outlasts the timeout of a snapshot.
        nodes = Nodes(self.box, "cluster", 1, deadline="5s").start()
        nodes.cql(SCHEMA.replace(replication(3), replication(1)))
        session = self.connect(nodes)
        first = session.cluster.get_control_connection_host()
        once = SimpleStatement(SUM, retry_policy=FallthroughRetryPolicy())
        nodes.prepare_joiner(2)
        nodes.serve(2)
        adding = self.box.spawn("add.log", "node", f"--config={nodes.config_file(2)}", "add", "2")
        while adding.poll() is None:
            self.assertEqual(session.execute(once, host=first).one(), (TOTAL,))
        self.assertEqual(adding.returncode, 0)

    def test_named_partitions_that_exceed_one_transaction_have_an_exact_total(self) -> None:
        nodes = Nodes(self.box, "cluster", 3).start()
        nodes.cql(SCHEMA)
        session = self.connect(nodes)
        fill = session.prepare("UPDATE k.wide SET v = 0, filler = ? WHERE p = ? AND c = ?")
        for row in range(30):
            session.execute(fill, [bytes(600 << 10), *divmod(row, 10)])
        text = "SELECT sum(v), count(filler) FROM k.wide WHERE p IN (0, 1, 2)"
        self.assertGreater(int(dict(session.execute(f"EXPLAIN ANALYZE {text}").all())["rounds"]), 1)
        with transfers(session, "wide", 3):
            for _ in range(6):
                self.assertEqual(session.execute(text).one(), (0, 30))

    def test_statements_have_all_earlier_writes_and_take_no_snapshot_of_others(self) -> None:
        nodes = Nodes(self.box, "cluster", 3, "[snapshots]\ncount_max = 1").start()
        nodes.cql(SCHEMA)
        session = self.connect(nodes)
        finished = session.execute(paged("SELECT v FROM k.t USING SNAPSHOT", 200))
        last_page = finished.paging_state
        self.assertEqual(len(list(finished)), ACCOUNTS)
        wait_until("it is retained", lambda: all("finished" in retained(session) for _ in nodes.ids))
        snapshot = Snapshot(session)

        def add_and_sum(row: int) -> None:
            for value in range(1, 4):
                session.execute(f"UPDATE k.wide SET v = {value} WHERE p = {row} AND c = 0")
                self.assertIn((row, value), list(session.execute("SELECT p, sum(v) FROM k.wide GROUP BY p")))

        with ThreadPoolExecutor(40) as pool:
            list(pool.map(add_and_sum, range(40)))
        sums = execute_concurrent(session, [(SUM, ())] * 200, concurrency=200)
        self.assertEqual({result.one() for _, result in sums}, {(TOTAL,)})
        self.assertEqual(snapshot.execute("SELECT count(*) FROM k.wide").one(), (0,))
        repeated = session.execute(paged("SELECT v FROM k.t USING SNAPSHOT", 200), paging_state=last_page)
        self.assertEqual(len(repeated.current_rows), ACCOUNTS - 200)

        begun = session.execute(paged("SELECT v FROM k.t"))
        wait_until(
            "no statement holds a snapshot", lambda: all("statement" not in retained(session) for _ in nodes.ids)
        )
        self.assertEqual(len(list(begun)), ACCOUNTS)

    def test_without_enough_replicas_for_a_snapshot_only_a_long_scan_succeeds(self) -> None:
        nodes = Nodes(self.box, "cluster", 5).start()
        nodes.cql(f"""CREATE KEYSPACE k {replication(5)}; CREATE TABLE k.t (p int PRIMARY KEY, v int);
            UPDATE k.t SET v = 1 WHERE p IN {tuple(range(40))}""")
        session = self.connect(nodes)
        first = session.cluster.get_control_connection_host()
        nodes.kill(4, 5)
        refused = [session.execute_async(text, host=first) for text in (SUM, "SELECT v FROM k.t")]
        self.assertEqual(len(list(session.execute(paged("SELECT v FROM k.t")))), 40)
        self.assertEqual(list(session.execute("SELECT v FROM k.t LIMIT 1")), [(1,)])
        for future in refused:
            self.assertRaisesRegex((NoHostAvailable, Unavailable), "too few replicas", future.result)
