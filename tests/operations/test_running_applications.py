"""What a plain driver sends in good faith, and must not take effect twice or with another meaning."""

from cassandra import InvalidRequest
from cassandra.cluster import ExecutionProfile, NoHostAvailable, Session
from cassandra.policies import RoundRobinPolicy
from cassandra.protocol import SyntaxException
from cassandra.query import BatchStatement
from cassandra.util import OrderedMap

from .driver import connect
from .support import TIMEOUT_S, Nodes, replication
from .test_snapshots import SnapshotClients


class RunningApplicationTest(SnapshotClients):
    def start(self, schema: str) -> Session:
        nodes = Nodes(self.box, "cluster", 1).start()
        nodes.cql(f"CREATE KEYSPACE k {replication(1)}; USE k; {schema}")
        return self.connect(nodes)

    def test_a_request_is_recognised_whatever_the_order_of_its_maps_and_sets(self) -> None:
        session = self.start("""CREATE TABLE t (p int PRIMARY KEY, log list<frozen<map<int, frozen<set<int>>>>>);
            CREATE TABLE u (s frozen<set<int>>, c int, PRIMARY KEY (s, c));
            INSERT INTO u (s, c) VALUES ({1, 2}, 1); INSERT INTO u (s, c) VALUES ({1, 2}, 2)""")
        append = session.prepare("UPDATE k.t SET log = log + ? WHERE p = 1")
        payload = {"accord.request_id": bytes(range(16))}
        for entries in ([(1, [3, 4]), (2, [5])], [(2, [5]), (1, [4, 3])]):
            session.execute(append, [[OrderedMap(entries)]], custom_payload=payload)
        self.assertEqual(len(session.execute("SELECT log FROM k.t WHERE p = 1").one()[0]), 1)
        with self.assertRaisesRegex(InvalidRequest, "another statement"):
            session.execute(append, [[{1: [3, 5], 2: [4]}]], custom_payload=payload)

        select = session.prepare("SELECT c FROM k.u WHERE s = ?")
        select.fetch_size = 1
        state = session.execute(select, [[2, 1]]).paging_state
        self.assertEqual(session.execute(select, [[1, 2]], paging_state=state).current_rows, [(2,)])

    def test_a_prepared_statement_never_stores_a_value_as_another_type(self) -> None:
        table = "CREATE TABLE k.t (p int PRIMARY KEY, v {}, u frozen<money>)"
        session = self.start(f"CREATE TYPE money (cents bigint); {table.format('bigint')}")
        insert = session.prepare("INSERT INTO k.t (p, v, u) VALUES (1, ?, ?)")
        values = [-1999, (5,)]
        session.execute("ALTER TABLE k.t DROP v")
        self.assertRaisesRegex(InvalidRequest, "previous type bigint", session.execute, "ALTER TABLE k.t ADD v decimal")
        for harmless in ("ALTER TABLE k.t ADD v bigint", "ALTER TYPE k.money ADD unit text", "TRUNCATE k.t"):
            session.execute(harmless)
            session.execute(insert, values)
        batch = BatchStatement().add(insert, values)
        for column, field in (("decimal", "bigint"), ("bigint", "double")):
            for text in ("DROP TABLE k.t", "DROP TYPE k.money", f"CREATE TYPE k.money (cents {field})"):
                session.execute(text)
            session.execute(table.format(column))
            self.assertRaisesRegex(InvalidRequest, "prepare the statement again", session.execute, insert, values)
            self.assertRaisesRegex(InvalidRequest, "prepare the statement again", session.execute, batch)
        session.execute(session.prepare(insert.query_string), values)
        self.assertEqual(session.execute("SELECT v, u.cents FROM k.t").all(), [(-1999, 5.0)])

    def test_writes_are_refused_between_a_failed_start_and_its_end(self) -> None:
        session = self.start("CREATE TABLE t (p int PRIMARY KEY)")
        delete = "DELETE FROM k.t WHERE p = 1"
        writes = (delete, session.prepare(delete), BatchStatement().add(delete), "TRUNCATE k.t", "DROP TABLE k.t")
        starts = ("START TRANSACTION;", "BEGIN;", "begin read only", "BEGIN ISOLATION LEVEL SERIALIZABLE")
        for start, end in zip(starts, 2 * ("ROLLBACK;", "COMMIT"), strict=True):
            session.execute("INSERT INTO k.t (p) VALUES (1)")
            advice = "accord.transaction.*COMMIT TRANSACTION" if start.endswith(";") else ""
            self.assertRaisesRegex((InvalidRequest, SyntaxException), advice, session.execute, start)
            for write in writes:
                self.assertRaisesRegex(InvalidRequest, "send ROLLBACK", session.execute, write)
            self.assertEqual(session.execute("SELECT p FROM k.t").all(), [(1,)])
            self.assertRaisesRegex(InvalidRequest, "no transaction is open", session.execute, end)
        session.execute(delete)
        self.assertEqual(session.execute("SELECT p FROM k.t").all(), [])

    def test_a_failed_start_and_its_end_reach_every_connection_of_a_driver(self) -> None:
        nodes = Nodes(self.box, "cluster", 3).start()
        nodes.cql(f"CREATE KEYSPACE k {replication(3)}; CREATE TABLE k.t (p int PRIMARY KEY)")
        session = connect(self, nodes.client_port(1), ExecutionProfile(RoundRobinPolicy(), request_timeout=TIMEOUT_S))
        inserts = [f"INSERT INTO k.t (p) VALUES ({p})" for p in range(3)]
        for start in ("START TRANSACTION", "BEGIN ISOLATION LEVEL SERIALIZABLE"):
            self.assertRaises(NoHostAvailable, session.execute, start)
            for insert in inserts:
                self.assertRaisesRegex(InvalidRequest, "send ROLLBACK", session.execute, insert)
            self.assertRaisesRegex(NoHostAvailable, "no transaction is open", session.execute, "ROLLBACK")
            for insert in inserts:
                session.execute(insert)
