"""Tests the writes to a table with a view that a node sends in one bundle."""

from cassandra.cluster import Cluster

from .support import HOST, TIMEOUT_S, Nodes, OperationsTest, replication, wait_until

WRITES = 32


class ViewBundleTest(OperationsTest):
    def test_concurrent_additions_to_a_list_all_stay(self) -> None:
        nodes = Nodes(self.box, "nodes", 1).start()
        nodes.cql(f"""CREATE KEYSPACE k {replication(1)};
            CREATE TABLE k.t (p int, c int, l list<int>, PRIMARY KEY (p, c));
            CREATE MATERIALIZED VIEW k.v AS SELECT * FROM k.t WHERE p IS NOT NULL AND c IS NOT NULL
            PRIMARY KEY (c, p)""")
        wait_until("the view is built", lambda: nodes.cql("SELECT state FROM accord.view_builds") == ["done"])
        session = self.enterContext(Cluster([HOST], port=nodes.client_port(1), connect_timeout=TIMEOUT_S)).connect()
        session.default_timeout = TIMEOUT_S
        # An element that got the position of an earlier member's would lose to it by its timestamp.
        append = session.prepare("UPDATE k.t USING TIMESTAMP ? SET l = l + ? WHERE p = 1 AND c = 1")
        for future in [session.execute_async(append, [WRITES - number, [number]]) for number in range(WRITES)]:
            future.result()
        for table in ("k.t", "k.v"):
            self.assertEqual(sorted(session.execute(f"SELECT l FROM {table}").one()[0]), list(range(WRITES)))
