"""`DROP column USING TIMESTAMP` on processes, beside writes of newer values through another node."""

import time

from cassandra import DriverException, InvalidRequest
from cassandra.cluster import Cluster, NoHostAvailable, ResponseFuture

from .support import HOST, TIMEOUT_S, Nodes, OperationsTest, replication, wait_until

ROUNDS = 10


def succeeds(future: ResponseFuture) -> bool:
    try:
        future.result()
    except DriverException, NoHostAvailable:
        return False
    return True


class TimedDropTest(OperationsTest):
    def test_a_drop_and_a_newer_write_never_both_succeed(self) -> None:
        nodes = Nodes(self.box, "cluster", 3).start()
        columns = ", ".join(f"x{number} int" for number in range(ROUNDS))
        definition = f"(p int PRIMARY KEY, u int, idle int, late int, {columns})"
        nodes.cql(f"""CREATE KEYSPACE k {replication(3)}; CREATE TABLE k.t {definition};
            CREATE TABLE k.q {definition} WITH transactional_mode = 'off';
            CREATE TABLE k.indexed {definition}; CREATE UNIQUE INDEX ON k.indexed (u)""")
        cluster = Cluster([HOST], port=nodes.client_port(1), connect_timeout=TIMEOUT_S, schema_metadata_enabled=False)
        session = self.enterContext(cluster).connect(wait_for_all_pools=True)
        session.default_timeout = TIMEOUT_S
        first, second, _ = sorted(cluster.metadata.all_hosts(), key=lambda host: host.endpoint.port)

        def drop(table: str, column: str) -> ResponseFuture:
            return session.execute_async(f"ALTER TABLE {table} DROP {column} USING TIMESTAMP 5", host=first)

        for table in ("k.t", "k.q", "k.indexed"):
            session.execute(f"UPDATE {table} USING TIMESTAMP 5 SET idle = 1 WHERE p = 1")
            self.assertIsNone(drop(table, "idle").result().response_future.warnings)
            for number in range(ROUNDS):
                write = f"UPDATE {table} SET x{number} = 1 WHERE p = 1"
                dropping = drop(table, f"x{number}")
                # The rounds meet different steps of the drop. Any order must pass.
                time.sleep(0.001 * 1.7**number)
                is_written = succeeds(session.execute_async(write, host=second))
                if succeeds(dropping):
                    self.assertFalse(is_written, write)
                else:
                    self.assertRaisesRegex(InvalidRequest, "after timestamp 5", dropping.result)
                    session.execute(write, host=second)

        nodes.kill(3)
        wait_until("node 3 is down", lambda: nodes.metric(1, "accordd_link_connected") == 1)
        for table in ("k.t", "k.q"):
            statement = f"ALTER TABLE {table} DROP late USING TIMESTAMP 5"
            result = self.box.attempt("cql", *nodes.contacts([1]), "--timeout=60", "-e", statement)
            self.assertEqual(result.returncode, 1, result.stderr)
            self.assertIn("a node cannot be reached", result.stderr)
            # The column is still there, and open.
            session.execute(f"UPDATE {table} SET late = 1 WHERE p = 1", host=first)
