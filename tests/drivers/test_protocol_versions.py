"""Tests protocol versions 4 and 5 on each of three nodes with the Python driver. Takes the path to accordd."""

import sys
import unittest

from cassandra.cluster import EXEC_PROFILE_DEFAULT, Cluster, ExecutionProfile, Session
from cassandra.policies import WhiteListRoundRobinPolicy
from cassandra.query import BatchStatement, QueryTrace
from nodes import HOSTS, Nodes, three_nodes

CUSTOMERS = range(1, 9)
NODES: Nodes
# A customer id, or "?" for a bind marker.
Customer = int | str


def connect(nodes: Nodes, host: str, version: int) -> tuple[Cluster, Session]:
    profile = ExecutionProfile(load_balancing_policy=WhiteListRoundRobinPolicy([host]), request_timeout=60)
    cluster = Cluster(
        [host],
        port=nodes.port,
        protocol_version=version,
        execution_profiles={EXEC_PROFILE_DEFAULT: profile},
        connect_timeout=60,
        control_connection_timeout=60,
    )
    return cluster, cluster.connect()


def let(name: str, id: Customer, kind: str = "CHECKING") -> str:
    return f"LET {name} = (SELECT balance FROM accounts WHERE id={id} AND kind='{kind}');"


def update(id: Customer, change: str, kind: str = "CHECKING") -> str:
    return f"UPDATE accounts SET balance {change} WHERE id={id} AND kind='{kind}';"


def txn(*lines: str) -> str:
    return "BEGIN TRANSACTION\n  " + "\n  ".join(lines) + "\nCOMMIT TRANSACTION;"


def balance(a: Customer) -> str:
    return txn(let("chk", a), let("sav", a, "SAVINGS"), "SELECT chk.balance, sav.balance;")


def transfer(a: Customer) -> str:
    return txn(update(a, "-= 1"), update(a, "+= 1", "SAVINGS"))


def audit(a1: Customer, a2: Customer) -> str:
    return txn(let("a1", a1), let("a2", a2), "SELECT a1.balance, a2.balance;")


def payment(a1: Customer, a2: Customer) -> str:
    return txn(update(a1, "-= 1"), update(a2, "+= 1"))


def payroll(a1: Customer, a2: Customer, a3: Customer, a4: Customer) -> str:
    return txn(update(a1, "-= 3"), *(update(a, "+= 1") for a in (a2, a3, a4)))


class Bank(unittest.TestCase):
    """Runs the SimpleBank transactions through every node; subclasses choose the protocol version."""

    version: int
    keyspace: str
    sessions: list[Session]

    @classmethod
    def setUpClass(cls) -> None:
        cls.keyspace = f"bank{cls.version}"
        cls.sessions = []
        for host in HOSTS:
            cluster, session = connect(NODES, host, cls.version)
            cls.addClassCleanup(cluster.shutdown)
            cls.sessions.append(session)
        first = cls.sessions[0]
        replication = "{'class': 'SimpleStrategy', 'replication_factor': 3}"
        first.execute(f"CREATE KEYSPACE {cls.keyspace} WITH replication = {replication}")
        for session in cls.sessions:
            session.set_keyspace(cls.keyspace)
        columns = "id bigint, kind text, balance bigint, PRIMARY KEY (id, kind)"
        first.execute(f"CREATE TABLE accounts ({columns}) WITH transactional_mode = 'full'")
        insert = first.prepare("INSERT INTO accounts (id, kind, balance) VALUES (?, ?, 1000)")
        for id in CUSTOMERS:
            for kind in ("CHECKING", "SAVINGS"):
                first.execute(insert, (id, kind))

    def balances(self, session: Session, id: int) -> tuple[int, ...]:
        return tuple(session.execute(balance(id)).one())

    def total(self, session: Session) -> int:
        return sum(sum(self.balances(session, id)) for id in CUSTOMERS)

    def test_requested_version_is_negotiated(self) -> None:
        for session in self.sessions:
            self.assertEqual(session.cluster.protocol_version, self.version)

    def test_literals_from_every_node(self) -> None:
        for session in self.sessions:
            before = [self.balances(session, id) for id in (1, 2, 3, 4)]
            self.assertEqual(list(session.execute(transfer(1))), [])
            self.assertEqual(list(session.execute(payment(1, 2))), [])
            self.assertEqual(list(session.execute(payroll(1, 2, 3, 4))), [])
            after = [self.balances(session, id) for id in (1, 2, 3, 4)]
            steps = [(-5, 1), (2, 0), (1, 0), (1, 0)]
            self.assertEqual(after, [(c + dc, s + ds) for (c, s), (dc, ds) in zip(before, steps, strict=True)])
            self.assertEqual(tuple(session.execute(audit(1, 2)).one()), (after[0][0], after[1][0]))

    def test_markers_from_every_node(self) -> None:
        for session in self.sessions:
            texts = {
                "balance": balance("?"),
                "transfer": transfer("?"),
                "audit": audit("?", "?"),
                "payment": payment("?", "?"),
                "payroll": payroll("?", "?", "?", "?"),
            }
            prepared = {name: session.prepare(text) for name, text in texts.items()}
            before = [tuple(session.execute(prepared["balance"], (id, id)).one()) for id in (5, 6, 7, 8)]
            session.execute(prepared["transfer"], (5, 5))
            session.execute(prepared["payment"], (5, 6))
            session.execute(prepared["payroll"], (5, 6, 7, 8))
            after = [tuple(session.execute(prepared["balance"], (id, id)).one()) for id in (5, 6, 7, 8)]
            steps = [(-5, 1), (2, 0), (1, 0), (1, 0)]
            self.assertEqual(after, [(c + dc, s + ds) for (c, s), (dc, ds) in zip(before, steps, strict=True)])
            self.assertEqual(tuple(session.execute(prepared["audit"], (5, 6)).one()), (after[0][0], after[1][0]))

    def test_batches_are_transactions_too(self) -> None:
        table = "CREATE TABLE batched (id int PRIMARY KEY, note text) WITH transactional_mode = 'full'"
        self.sessions[0].execute(table)
        for session in self.sessions:
            insert = session.prepare("INSERT INTO batched (id, note) VALUES (?, ?)")
            batch = BatchStatement()
            batch.add(insert, (1, "one"))
            batch.add("INSERT INTO batched (id, note) VALUES (%s, %s);", (2, "two"))
            batch.add(session.prepare("DELETE FROM batched WHERE id = ?"), (3,))
            batch.add(insert, (4, None))
            session.execute(batch)
            rows = {
                row.id: row.note for row in session.execute("SELECT id, note FROM batched WHERE id IN (1, 2, 3, 4)")
            }
            self.assertEqual(rows, {1: "one", 2: "two", 4: None})
            session.execute("DELETE FROM batched WHERE id IN (1, 2, 4)")

    def test_concurrent_payments_keep_the_total(self) -> None:
        prepared = [session.prepare(payment("?", "?")) for session in self.sessions]
        for round in range(12):
            # Enough to conflict on every key, but few enough not to time out on a slow machine.
            ats = range(round * 24, round * 24 + 24)
            futures = [
                self.sessions[at % 3].execute_async(prepared[at % 3], (1 + at % 8, 1 + (at + 1) % 8)) for at in ats
            ]
            for future in futures:
                future.result()
        for session in self.sessions:
            self.assertEqual(self.total(session), 2000 * len(CUSTOMERS))

    def test_apply_is_a_synonym_for_commit(self) -> None:
        session = self.sessions[1]
        before = self.balances(session, 8)
        session.execute(transfer(8).replace("COMMIT", "APPLY"))
        self.assertEqual(self.balances(session, 8), (before[0] - 1, before[1] + 1))

    def test_path_comes_as_custom_payload_when_asked_for(self) -> None:
        future = self.sessions[2].execute_async(payment(7, 8), custom_payload={"accord.trace": b"1"})
        future.result()
        self.assertIn(future.custom_payload["accord.path"], (b"fast", b"medium", b"slow", b"recovery"))
        self.assertTrue(future.custom_payload["accord.txn_id"])
        future = self.sessions[2].execute_async(payment(8, 7))
        future.result()
        self.assertIsNone(future.custom_payload)

    def test_scan_reports_the_range_path(self) -> None:
        future = self.sessions[2].execute_async("SELECT * FROM accounts", custom_payload={"accord.trace": b"1"})
        future.result()
        self.assertEqual(future.custom_payload, {"accord.path": b"range"})

    def test_only_a_large_statement_is_executed_on_another_thread(self) -> None:
        session = self.sessions[0]
        session.execute("CREATE TABLE texts (id int PRIMARY KEY, s text)")
        self.addCleanup(session.execute, "DROP TABLE texts")
        for size, is_aside in ((10, False), (600_000, True)):
            session.execute("INSERT INTO texts (id, s) VALUES (1, %s)", ["x" * size])
            future = session.execute_async("SELECT s FROM texts WHERE id = 1", custom_payload={"accord.trace": b"1"})
            self.assertEqual(len(future.result().one()[0]), size)
            self.assertEqual(b"compute" in future.custom_payload["accord.phases"], is_aside)

    def test_trace_is_readable_from_every_node(self) -> None:
        future = self.sessions[1].execute_async(payment(7, 8), trace=True)
        future.result()
        for session in self.sessions:
            # Each session is pinned to one node, so two of them read a trace that another node recorded.
            trace = QueryTrace(future.get_query_trace_ids()[0], session)
            trace.populate(max_wait=10)
            steps = [event.description.split()[0] for event in trace.events]
            self.assertEqual((steps[0], steps[-1]), ("pre-accept", "answered"))
            self.assertIn("execute", steps)
            self.assertIn(trace.parameters["path"], ("fast", "medium", "slow", "recovery"))


class Version4(Bank):
    version = 4


class Version5(Bank):
    version = 5


class Restart(unittest.TestCase):
    """Runs last, because it kills and restarts a node."""

    def test_restarted_node_serves_the_writes_it_missed(self) -> None:
        cluster, session = connect(NODES, HOSTS[0], 5)
        self.addCleanup(cluster.shutdown)
        replication = "{'class': 'SimpleStrategy', 'replication_factor': 3}"
        session.execute(f"CREATE KEYSPACE crash WITH replication = {replication}")
        session.execute("CREATE TABLE crash.t (k int PRIMARY KEY, v int) WITH transactional_mode = 'full'")
        session.execute("INSERT INTO crash.t (k, v) VALUES (1, 1)")
        NODES.kill(3)
        self.assertEqual(NODES.count_up_and_down(), (2, 1))
        for v in range(2, 6):
            session.execute(f"INSERT INTO crash.t (k, v) VALUES ({v}, {v})")
        NODES.start(3)
        again, third = connect(NODES, HOSTS[2], 5)
        self.addCleanup(again.shutdown)
        for v in range(1, 6):
            self.assertEqual(third.execute(f"SELECT v FROM crash.t WHERE k = {v}").one().v, v)


if __name__ == "__main__":
    with three_nodes(sys.argv[1]) as NODES:
        tests = unittest.main(argv=sys.argv[:1], defaultTest=["Version4", "Version5", "Restart"], exit=False)
        assert tests.result.wasSuccessful(), "a test failed"
        NODES.shut_down(*NODES.running)
