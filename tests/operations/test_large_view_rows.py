"""A row that is too large for one transaction, beside a view and a unique index on a real node."""

from cassandra import InvalidRequest
from cassandra.cluster import Cluster

from ..launcher import wait_until
from .support import HOST, TIMEOUT_S, Nodes, OperationsTest, replication

SCHEMA = f"""CREATE KEYSPACE k {replication(1)}; USE k;
    CREATE TABLE t (p int PRIMARY KEY, g int, u int, a blob, b blob); CREATE UNIQUE INDEX ON t (u)"""
VIEW = "CREATE MATERIALIZED VIEW by_g AS SELECT * FROM t WHERE g IS NOT NULL AND p IS NOT NULL PRIMARY KEY (g, p)"


class LargeViewRowsTest(OperationsTest):
    def test_the_row_is_built_checked_changed_and_deleted(self) -> None:
        nodes = Nodes(self.box, "cluster", 1).start()
        nodes.cql(SCHEMA)
        cluster = Cluster(
            [HOST], port=nodes.client_port(1), connect_timeout=TIMEOUT_S, control_connection_timeout=TIMEOUT_S
        )
        session = self.enterContext(cluster).connect("k")
        session.default_timeout = TIMEOUT_S
        value = bytes(11 << 20)
        for column in "ab":
            session.execute(session.prepare(f"UPDATE t SET g = 7, u = 1, {column} = ? WHERE p = 1"), [value])
        session.execute(VIEW)
        builds = "SELECT state FROM accord.view_builds"
        wait_until("the builds end", lambda: all(row.state in ("done", "failed") for row in session.execute(builds)))
        session.execute("UPDATE t SET u = 2 WHERE u = 1")
        self.assertTrue(session.execute("SELECT u, b FROM by_g WHERE g = 7").one() == (2, value))
        self.box.run("check", *nodes.contacts())
        self.assertRaises(InvalidRequest, session.execute, "UPDATE t SET g = 8 WHERE p = 1")
        session.execute("DELETE FROM t WHERE p = 1")
        self.assertEqual(list(session.execute("SELECT p FROM by_g WHERE g IN (7, 8)")), [])
