"""A wait covers only the shards that it needs, and no write can start a transfer again for ever."""

import random
import shutil
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from signal import SIGSTOP
from threading import Event
from typing import Any

from cassandra import DriverException, WriteTimeout
from cassandra.cluster import EXEC_PROFILE_DEFAULT, Cluster, ExecutionProfile, NoHostAvailable
from cassandra.policies import HostFilterPolicy, RoundRobinPolicy

from .support import HOST, TIMEOUT_S, Nodes, OperationsTest, replication, wait_until

VIEW = (
    "CREATE MATERIALIZED VIEW {0}.by_v AS SELECT * FROM {0}.t WHERE v IS NOT NULL AND k IS NOT NULL PRIMARY KEY (v, k)"
)
TRUNCATED_BYTES = 200_000
LARGE_BYTES = 8 << 20


class WaitsTest(OperationsTest):
    def connect(self, nodes: Nodes, node: int = 1) -> Any:
        """A session that uses only that node."""
        port = nodes.client_port(node)
        policy = HostFilterPolicy(RoundRobinPolicy(), lambda host: host.endpoint.port == port)
        profiles = {EXEC_PROFILE_DEFAULT: ExecutionProfile(policy, request_timeout=TIMEOUT_S)}
        driver = Cluster([HOST], port=port, execution_profiles=profiles, max_schema_agreement_wait=0)
        return self.enterContext(driver).connect()

    def test_a_blocked_keyspace_delays_no_change_of_another(self) -> None:
        settings = '[rows]\ncheckpoint_period = "1s"'
        nodes = Nodes(self.box, "a", 3, settings, deadline="3s", cluster_keys='fence_after = "3s"').start()
        for keyspace, factor in (("blocked", 2), ("well", 3)):
            nodes.cql(f"""CREATE KEYSPACE {keyspace} {replication(factor)};
                CREATE TABLE {keyspace}.t (k int PRIMARY KEY, v int, w int); {VIEW.format(keyspace)};
                CREATE TABLE {keyspace}.plain (k int PRIMARY KEY, v blob)""")
        # The schema does not say where the tables of a dropped keyspace were.
        nodes.cql(f"CREATE KEYSPACE gone {replication(3)}; CREATE TABLE gone.t (k int PRIMARY KEY); DROP KEYSPACE gone")
        nodes.cql("PURGE KEYSPACE gone")
        session = self.connect(nodes)
        session.execute("INSERT INTO well.t (k, v, w) VALUES (1, 1, 1)")
        session.execute("INSERT INTO well.plain (k, v) VALUES (0, %s)", [bytes(TRUNCATED_BYTES)])

        def stores_row() -> bool:
            return nodes.metric(1, "accordd_row_stored_bytes") > TRUNCATED_BYTES

        wait_until("the row is checkpointed", stores_row)

        nodes.running[3].send_signal(SIGSTOP)
        inserts = [f"INSERT INTO blocked.{table} (k) VALUES ({key})" for key in range(12) for table in ("plain", "t")]
        for write in [session.execute_async(insert) for insert in inserts]:
            with suppress(DriverException, NoHostAvailable):
                write.result()
        nodes.kill(3)

        def change(statement: str) -> None:
            self.assertFalse(session.execute(statement).response_future.warnings, statement)

        def is_built() -> bool:
            return all(build.state == "done" for build in session.execute("SELECT * FROM accord.view_builds"))

        # After a restart, a store does not know which unfinished writes had the generation of their table.
        nodes.shut_down(2)
        nodes.serve(2)
        nodes.wait_ready(2, links=1)
        wait_until(
            "node 1 hears node 2", lambda: "node 2 does not" not in str(nodes.cql("SELECT * FROM accord.health"))
        )
        created = self.connect(nodes, 2).execute("CREATE TABLE well.more (k int PRIMARY KEY)")
        self.assertFalse(created.response_future.warnings)
        session.execute("CREATE UNIQUE INDEX ON well.t (w)")
        wait_until("the index is built", is_built)
        self.assertRaisesRegex(WriteTimeout, "is committed", session.execute, "TRUNCATE blocked.plain")
        change("DROP MATERIALIZED VIEW well.by_v")
        change("UPDATE well.t SET v = 2 WHERE k = 1")
        change("TRUNCATE well.plain")
        change("PURGE TABLE well.plain")

        # A move that waits for the node has it fenced sooner than a test could fill the journals.
        with suppress(WriteTimeout):
            session.execute(f"ALTER KEYSPACE blocked {replication(3)}")
        wait_until("the truncated rows are erased after the fencing", lambda: not stores_row())

    def test_a_large_row_that_keeps_changing_is_moved_and_rebuilt(self) -> None:
        nodes = Nodes(self.box, "a", 3, deadline="3s", cluster_keys='stream_rate = "2MiB"').start()
        nodes.cql(f"CREATE KEYSPACE k {replication(2)}; CREATE TABLE k.t (k int PRIMARY KEY, n int, v blob)")
        session = self.connect(nodes)
        value = random.Random(1).randbytes(LARGE_BYTES)
        insert = session.prepare("INSERT INTO k.t (k, v) VALUES (0, ?)")

        def succeeds(statement: Any, *values: object) -> bool:
            with suppress(DriverException, NoHostAvailable):
                session.execute(statement, values)
                return True
            return False

        wait_until("the row is written", lambda: succeeds(insert, value))
        stop = Event()

        def write() -> int:
            count = 0
            while not stop.wait(0.02):
                count += succeeds("UPDATE k.t SET n = %s WHERE k = 0", count)
            return count

        writer = self.enterContext(ThreadPoolExecutor(1)).submit(write)
        self.addCleanup(stop.set)
        nodes.cql(f"ALTER KEYSPACE k {replication(3)}")
        wait_until("the move begins", lambda: nodes.metric(1, "accordd_move_idle_microseconds"))
        wait_until("the move ends", lambda: not nodes.total("accordd_move_idle_microseconds"))
        nodes.kill(3)
        shutil.rmtree(next(self.box.dir.glob("a/data/*3")))
        self.box.run("rebuild", f"--config={nodes.config_file(3)}", "--node=3")
        nodes.start()
        stop.set()
        self.assertGreater(writer.result(), 0)
        self.assertTrue(session.execute("SELECT v FROM k.t WHERE k = 0").one().v == value)
        self.box.run("check", *nodes.contacts())
