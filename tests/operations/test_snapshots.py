"""USING SNAPSHOT and read-only transactions on real nodes."""

import itertools
import random
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from typing import Any

from cassandra import InvalidRequest
from cassandra.auth import PlainTextAuthProvider
from cassandra.cluster import EXEC_PROFILE_DEFAULT, Cluster, ExecutionProfile, NoHostAvailable, Session
from cassandra.policies import ConstantReconnectionPolicy, RoundRobinPolicy
from cassandra.protocol import SyntaxException
from cassandra.query import SimpleStatement, tuple_factory

from accordd import Snapshot, Transaction, is_snapshot_lost, read_only
from accordd.retries import TRANSIENT

from ..clock import Clock
from .support import HOST, TIMEOUT_S, Nodes, OperationsTest, replication, wait_until

SCHEMA = f"""CREATE KEYSPACE k {replication(3)}; USE k;
    CREATE TABLE t (p int, c int, v int, name text, PRIMARY KEY (p, c));
    CREATE INDEX ON t (v); CREATE UNIQUE INDEX ON t (name);
    CREATE MATERIALIZED VIEW by_v AS SELECT * FROM t
        WHERE v IS NOT NULL AND p IS NOT NULL AND c IS NOT NULL PRIMARY KEY (v, p, c);
    CREATE TABLE brief (p int PRIMARY KEY); CREATE TABLE big (p int, c int, v blob, PRIMARY KEY (p, c));
    CREATE TABLE q (p int PRIMARY KEY) WITH transactional_mode = 'off';
    CREATE KEYSPACE single {replication(1)}; CREATE TABLE single.t (p int PRIMARY KEY)"""
QUERIES = [
    "SELECT * FROM k.t",
    "SELECT count(*), sum(v), max(name) FROM k.t",
    "SELECT p, sum(v) FROM k.t GROUP BY p",
    "SELECT DISTINCT p FROM k.t",
    "SELECT * FROM k.t WHERE v = 1",
    "SELECT * FROM k.t WHERE c > 0 LIMIT 50 ALLOW FILTERING",
    "SELECT * FROM k.t WHERE name = '3/1'",
    "SELECT * FROM k.t WHERE p = 0 ORDER BY c DESC",
    "SELECT * FROM k.t WHERE p IN (0, 1, 2, 3, 99)",
    "SELECT v, writetime(v) FROM k.t WHERE p = 4 AND c = 1",
    "SELECT * FROM k.by_v",
    "SELECT count(*) FROM k.by_v WHERE v = 2",
]
SMALL = f"""CREATE KEYSPACE k {replication(1)}; CREATE TABLE k.t (p int PRIMARY KEY, v blob);
    UPDATE k.t SET v = 0x WHERE p IN (1, 2, 3)"""
COUNT = "SELECT count(*) FROM k.t"


def paged(text: str, size: int = 17) -> SimpleStatement:
    return SimpleStatement(text, fetch_size=size)


def results(reader: Session | Snapshot, clause: str = "") -> list[list[Any]]:
    return [list(reader.execute(paged(text + clause))) for text in QUERIES]


class SnapshotClients(OperationsTest):
    def connect(self, nodes: Nodes, role: str | None = None) -> Session:
        """Each request goes to the next node, so the pages of a result have different coordinators."""
        profile = ExecutionProfile(RoundRobinPolicy(), request_timeout=TIMEOUT_S, row_factory=tuple_factory)
        cluster = Cluster(
            [HOST],
            port=nodes.client_port(1),
            connect_timeout=TIMEOUT_S,
            control_connection_timeout=TIMEOUT_S,
            execution_profiles={EXEC_PROFILE_DEFAULT: profile},
            reconnection_policy=ConstantReconnectionPolicy(0.5, None),
            auth_provider=PlainTextAuthProvider(role, "secret") if role else None,
        )
        self.box.stack.callback(cluster.shutdown)
        return cluster.connect(wait_for_all_pools=True)

    @contextmanager
    def assert_lost(self, cause: str) -> Iterator[None]:
        with self.assertRaisesRegex(InvalidRequest, cause) as caught:
            yield
        self.assertTrue(is_snapshot_lost(caught.exception), caught.exception)

    def await_none_open(self, session: Session) -> None:
        wait_until("no snapshot is open", lambda: not session.execute("SELECT id FROM accord.snapshots").one())


class SnapshotTest(SnapshotClients):
    def test_every_kind_of_read_keeps_its_moment(self) -> None:
        nodes = Nodes(self.box, "cluster", 3, '[rows]\ncheckpoint_period = "1s"').start()
        nodes.cql(SCHEMA)
        session = self.connect(nodes)
        for p in range(40):
            values = [f"({p}, {c}, {(p + c) % 3}, '{p}/{c}')" for c in range(2 if p else 100)]
            inserts = "".join(f"INSERT INTO k.t (p, c, v, name) VALUES {row};" for row in values)
            session.execute(f"BEGIN BATCH {inserts} APPLY BATCH")
        for c in range(6):
            session.execute(session.prepare("UPDATE k.big SET v = ? WHERE p = 0 AND c = ?"), [bytes(1 << 20), c])
        before = results(session)
        self.assertTrue(all(before))
        self.assertEqual(results(session, " USING SNAPSHOT"), before)
        self.await_none_open(session)

        begun = [session.execute(paged(f"{text} USING SNAPSHOT")) for text in QUERIES]
        session.execute("INSERT INTO k.brief (p) VALUES (1) USING TTL 6")
        snapshot = Snapshot(session)
        session.execute("DELETE FROM k.big WHERE p = 0")
        session.execute("DELETE FROM k.t WHERE p = 0 AND c > 10")
        session.execute("DELETE FROM k.t WHERE p IN (1, 2, 3)")
        session.execute(f"UPDATE k.t SET v = 1 WHERE p IN {tuple(range(4, 100))} AND c = 1")
        self.assertTrue(all(now != old for now, old in zip(results(session), before, strict=True)))
        self.assertEqual(results(snapshot), before)
        # Meanwhile checkpoints replace the buffers and files, and purge the deleted rows.
        wait_until("the row expires", lambda: not session.execute("SELECT * FROM k.brief").one())
        self.assertEqual(list(snapshot.execute("SELECT * FROM k.brief")), [(1,)])
        self.assertEqual(sum(len(v) for (v,) in snapshot.execute("SELECT v FROM k.big")), 6 << 20)
        self.check_refusals(session, snapshot)
        self.check_schema_changes(session, snapshot)
        self.check_shell(nodes)

        nodes.kill(3)
        self.assertEqual([list(rest) for rest in begun], before)
        self.assertEqual(results(snapshot), before)
        with read_only(session) as degraded:
            self.assertEqual(results(degraded), results(session))
            with self.assert_lost("down when it began"):
                degraded.execute("SELECT * FROM single.t")
        nodes.start()
        self.assertEqual(results(snapshot), before)
        with self.assert_lost("restarted"):
            snapshot.execute("SELECT * FROM single.t")
        snapshot.close()
        with self.assert_lost("has ended"):
            snapshot.execute(COUNT)

    def check_refusals(self, session: Session, snapshot: Snapshot) -> None:
        refused: list[tuple[Any, str, str]] = [
            (session, "SELECT * FROM k.q USING SNAPSHOT", "k.q is a quorum table"),
            (session, "SELECT * FROM system.local USING SNAPSHOT", "system table"),
            (snapshot, "SELECT * FROM k.q", "k.q is a quorum table"),
            (snapshot, "DELETE FROM k.t WHERE p = 5", "can only read"),
            (snapshot, "BEGIN TRANSACTION DELETE FROM k.t WHERE p = 5; COMMIT TRANSACTION", "can only read"),
            (snapshot, "TRUNCATE k.t", "can only read"),
            (snapshot, "START TRANSACTION", "open already"),
            (Transaction(session), "SELECT * FROM k.t WHERE p = 5 USING SNAPSHOT", "READ ONLY"),
        ]
        for reader, text, words in refused:
            self.assertRaisesRegex(InvalidRequest, words, reader.execute, text)
        # The connection takes no writes between these two.
        host = session.cluster.get_control_connection_host()
        for text in ("START TRANSACTION READ ONLY", "ROLLBACK"):
            self.assertRaisesRegex(InvalidRequest, "custom payload", session.execute, text, host=host)
        misplaced = "SELECT * FROM k.t USING SNAPSHOT LIMIT 1"
        self.assertRaisesRegex(SyntaxException, "must be the last clause", session.execute, misplaced)
        plain = paged("SELECT * FROM k.t")
        state = snapshot.execute(plain).paging_state
        self.assertRaisesRegex(InvalidRequest, "paging state", session.execute, plain, paging_state=state)

    def check_schema_changes(self, session: Session, snapshot: Snapshot) -> None:
        session.execute("INSERT INTO k.brief (p) VALUES (2)")
        begun = session.execute(paged("SELECT * FROM k.brief USING SNAPSHOT", 1))
        session.execute("TRUNCATE k.brief")
        session.execute("CREATE TABLE k.later (p int PRIMARY KEY)")
        with self.assert_lost("truncated"):
            list(begun)
        for table in ("brief", "later"):
            with self.assert_lost("created, truncated"):
                snapshot.execute(f"SELECT * FROM k.{table}")

    def check_shell(self, nodes: Nodes) -> None:
        listed = "SELECT count(*) FROM accord.snapshots"
        others = int(nodes.cql(listed)[0])
        lines = nodes.cql(f"BEGIN READ ONLY; {COUNT}; {listed}; ROLLBACK; {listed}")
        self.assertEqual(lines[::2], [*nodes.cql(COUNT), str(others + 1), str(others)])

    def test_snapshots_are_limited_listed_and_cancelled(self) -> None:
        settings = '[snapshots]\ncount_max = 4\nidle_max = "1h"\n[rows]\npending_max = "1MiB"'
        nodes = Nodes.with_logins(self.box, "cluster", 1, "secret", settings).start()
        nodes.cql(f"{SMALL}; CREATE ROLE app WITH LOGIN = true AND PASSWORD = 'secret'; GRANT SELECT ON k.t TO app")
        admin = self.connect(nodes, "admin")
        app = self.connect(nodes, "app")
        snapshots = [Snapshot(app), Snapshot(app), Snapshot(app), Snapshot(admin)]
        self.assertRaisesRegex(NoHostAvailable, "count_max", app.execute, f"{COUNT} USING SNAPSHOT")
        listed = sorted(admin.execute("SELECT role, id FROM accord.snapshots"))
        self.assertEqual([role for role, _ in listed], ["admin", "app", "app", "app"])
        self.assertRaisesRegex(InvalidRequest, "of this role", app.execute, f"CANCEL SNAPSHOT '{listed[0][1]}'")
        self.assertEqual(snapshots[3].execute(COUNT).one(), (3,))
        for session, (_, number) in zip([admin, admin, app, app], listed, strict=True):
            session.execute(f"CANCEL SNAPSHOT '{number}'")
        for snapshot in snapshots:
            with self.assert_lost("cancelled"):
                snapshot.execute(COUNT)

        self.check_abandoned(nodes, admin)

        # Each snapshot comes to hold another write buffer, and together they exceed four times its size.
        write = admin.prepare("UPDATE k.t SET v = ? WHERE p = 1")
        oldest = Snapshot(app)
        admin.execute(write, [bytes(3 << 20)])
        for _ in range(3):
            Snapshot(app)
            admin.execute(write, [bytes(3 << 20)])
        wait_until("one is evicted", lambda: (None,) in list(admin.execute("SELECT bytes FROM accord.snapshots")))
        with self.assert_lost("memory"):
            oldest.execute(COUNT)

    def check_abandoned(self, nodes: Nodes, session: Session) -> None:
        self.assert_fails(1, "did not reach COMMIT", "cql", *nodes.contacts(), *nodes.login, "-e", "BEGIN READ ONLY")
        begun = session.execute(paged("SELECT * FROM k.t USING SNAPSHOT", 1))
        session.execute("TRUNCATE k.t")
        with self.assert_lost("truncated"):
            list(begun)
        self.await_none_open(session)

    def test_a_forgotten_snapshot_expires(self) -> None:
        nodes = Nodes(self.box, "cluster", 1, '[snapshots]\nidle_max = "3s"').start()
        nodes.cql(SMALL)
        session = self.connect(nodes)
        begun = session.execute(paged("SELECT * FROM k.t USING SNAPSHOT", 1))
        self.await_none_open(session)
        with self.assert_lost("idle_max"):
            list(begun)

    def test_sums_are_exact_through_a_kill(self) -> None:
        self.audit_bank(sums=100, kills=1)

    def test_a_thousand_sums_are_exact_through_kills(self) -> None:
        self.audit_bank(sums=1000, kills=10)

    def audit_bank(self, sums: int, kills: int) -> None:
        """Sums the accounts of six nodes beside payments. Only the driver's default policy repeats a request."""
        rng = random.Random(1)
        nodes = Nodes(self.box, "cluster", 6)
        clocks = {node: Clock(self.box.dir / f"clock-{node}", rng.uniform(-0.4, 0.4)) for node in nodes.ids}
        for node, clock in clocks.items():
            nodes.serve(node, env=clock.env)
        bank = (*nodes.start().contacts(), "--customers=500", "--timeout=60s")
        self.box.run("workload", "simplebank", "init", *bank)
        payments = ("--type=payment", "--rate=300", "--clients=64", "--duration=1h")
        load = self.box.spawn("load.log", "workload", "simplebank", "run", *bank, *payments)
        session = self.connect(nodes)
        totals: list[int | Exception] = []
        states = set()

        def by_pages() -> int:
            rows = tuple(session.execute(paged("SELECT balance FROM bank.accounts USING SNAPSHOT", 400)))
            states.add(hash(rows))
            return sum(balance for (balance,) in rows)

        def by_aggregate() -> int:
            return int(session.execute("SELECT sum(balance) FROM bank.accounts USING SNAPSHOT").one()[0])

        def by_halves() -> int:
            text = "SELECT sum(balance) FROM bank.accounts WHERE token(id) {} 0"
            with read_only(session) as snapshot:
                return sum(snapshot.execute(text.format(half)).one()[0] for half in ("<=", ">"))

        def has_summed(count: int) -> bool:
            return len(totals) >= count

        def has_caught_up(node: int) -> bool:
            return "INFO caught up with the other replicas" in nodes.log(node)

        def disturb() -> None:
            for _ in range(kills):
                node = rng.choice(nodes.ids)
                wait_until("sums go on", partial(has_summed, len(totals) + sums // kills // 3))
                nodes.kill(node)
                clocks[node].shift(rng.uniform(-30, 30))
                wait_until("sums go on", partial(has_summed, len(totals) + sums // kills // 3))
                nodes.serve(node, env=clocks[node].env)
                # With a clock that is far off, the node serves but is not ready.
                nodes.wait_for_node(node, "has caught up", partial(has_caught_up, node))
                clocks[node].shift(rng.uniform(-0.4, 0.4))
                nodes.start()

        began = time.monotonic()
        with ThreadPoolExecutor() as pool:
            faults = pool.submit(disturb)
            ways = itertools.cycle([by_pages, by_aggregate, by_halves])
            while len(totals) < sums or not faults.done():
                try:
                    totals.append(next(ways)())
                except (*TRANSIENT, InvalidRequest) as error:
                    totals.append(error)
            faults.result()
        failures = [total for total in totals if isinstance(total, Exception)]
        print(f"{len(totals)} sums in {time.monotonic() - began:.0f} s, of which {len(failures)} failed")
        self.assertEqual({total for total in totals if isinstance(total, int)}, {1_000_000})
        self.assertLessEqual(len(failures), len(totals) // 100, failures)
        self.assertIsNone(load.poll())
        self.assertGreater(len(states), sums // 20, "the payments have changed the balances")
