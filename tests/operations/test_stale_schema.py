"""Node 3 misses changes of settings that only a coordinator applies, and must not write without them. Needs `cc`."""

import signal
from functools import partial
from threading import Event

from cassandra import ConsistencyLevel, DriverException, InvalidRequest
from cassandra.cluster import EXEC_PROFILE_DEFAULT, Cluster, ExecutionProfile, NoHostAvailable, ResponseFuture
from cassandra.policies import FallthroughRetryPolicy, RoundRobinPolicy
from cassandra.protocol import ErrorMessage
from cassandra.query import SimpleStatement

from ..slow_disk import HUNG_S, SlowDisk
from .relay import relay
from .support import HOST, TIMEOUT_S, Nodes, OperationsTest, replication, wait_until

SCHEMA = f"""CREATE KEYSPACE k {replication(3)}; USE k;
    CREATE TABLE expiring (p int PRIMARY KEY, v int) WITH default_time_to_live = 600;
    CREATE TABLE quorum (p int PRIMARY KEY, v int) WITH default_time_to_live = 600 AND transactional_mode = 'off';
    CREATE TABLE checked (p int PRIMARY KEY, v int);
    CREATE TABLE readded (p int PRIMARY KEY, v int)"""
CHANGES = """USE k;
    ALTER TABLE expiring WITH default_time_to_live = 0; ALTER TABLE quorum WITH default_time_to_live = 0;
    ALTER TABLE readded DROP v; ALTER TABLE readded ADD v int;
    ALTER TABLE checked ALTER v CHECK v > 0"""
TABLES = ["expiring", "quorum", "readded", "checked"]
REFUSALS = (DriverException, NoHostAvailable, ErrorMessage)


class StaleSchemaTest(OperationsTest):
    def start(self, nodes: Nodes) -> None:
        self.nodes = nodes
        nodes.start_nodes(*(set(nodes.ids) - set(nodes.running)))
        nodes.cql(SCHEMA)
        profile = ExecutionProfile(RoundRobinPolicy(), FallthroughRetryPolicy(), request_timeout=TIMEOUT_S)
        driver = Cluster(
            [(HOST, nodes.client_port(1))],
            protocol_version=5,
            execution_profiles={EXEC_PROFILE_DEFAULT: profile},
            connect_timeout=TIMEOUT_S,
            control_connection_timeout=TIMEOUT_S,
            idle_heartbeat_interval=0,
            schema_metadata_enabled=False,
        )
        self.addCleanup(driver.shutdown)
        self.session = driver.connect(wait_for_all_pools=True)
        self.third = next(host for host in driver.metadata.all_hosts() if host.endpoint.port == nodes.client_port(3))

    def through_first_node(self, text: str) -> list[str]:
        return self.box.run("cql", *self.nodes.contacts([1]), "--format=csv", "--timeout=60", "-e", text).splitlines()[
            1:
        ]

    def insert(self, table: str, level: int = ConsistencyLevel.QUORUM) -> ResponseFuture:
        statement = SimpleStatement(f"INSERT INTO k.{table} (p, v) VALUES (1, -1)", consistency_level=level)
        return self.session.execute_async(statement, host=self.third)

    def assert_new_settings(self, inserts: dict[str, ResponseFuture]) -> None:
        """Each insert was sent after the changes. One that node 3 refuses for now is sent again."""
        broken: list[str] = []

        def is_decided(table: str) -> bool:
            try:
                inserts[table].result()
            except InvalidRequest:
                broken.append(table)
            except REFUSALS:
                inserts[table] = self.insert(table)
                return False
            return True

        for table in TABLES:
            wait_until(f"node 3 has decided on the insert into {table}", partial(is_decided, table))
        self.assertEqual(broken, ["checked"])
        rows = [self.through_first_node(f"CONSISTENCY QUORUM; SELECT v, ttl(v) FROM k.{table}") for table in TABLES]
        self.assertEqual([[row for row in table if row.startswith("-1")] for table in rows], [["-1,"]] * 3 + [[]])

    def change_beside_frozen_node(self) -> None:
        self.nodes.running[3].send_signal(signal.SIGSTOP)
        try:
            self.through_first_node(CHANGES)
            inserts = {table: self.insert(table) for table in TABLES}
        finally:
            self.nodes.running[3].send_signal(signal.SIGCONT)
        self.assert_new_settings(inserts)

    def test_a_thawed_node_writes_with_the_new_settings(self) -> None:
        self.start(Nodes(self.box, "cluster", 3).start())
        self.change_beside_frozen_node()

    def test_a_thawed_node_writes_with_the_new_settings_while_an_upgrade_is_held(self) -> None:
        self.start(Nodes(self.box, "cluster", 3, cluster_keys="hold_version = 6"))
        self.change_beside_frozen_node()

    def test_a_node_writes_with_the_new_settings_after_its_disk_has_hung(self) -> None:
        nodes = Nodes(self.box, "cluster", 3, '[client_port]\nschema_agreement_timeout = "3500ms"')
        disk = SlowDisk(self.box.dir / "disk")
        nodes.serve(3, env=disk.env)
        self.start(nodes.start())
        disk.delay(sync_s=HUNG_S)
        self.through_first_node(CHANGES)
        inserts = {table: self.insert(table) for table in TABLES}
        disk.delay()
        self.assert_new_settings(inserts)

    def test_a_node_that_is_cut_off_warns_and_then_writes_with_the_new_settings(self) -> None:
        nodes = Nodes(self.box, "cluster", 3)
        is_open = Event()
        for peer in (1, 2):
            relay(nodes, 3, peer, is_open)
            relay(nodes, peer, 3, is_open)
        self.start(nodes.start())
        nodes.cql(f"CREATE KEYSPACE single {replication(1)}; CREATE TABLE single.t (p int PRIMARY KEY, v int)")
        is_open.clear()
        self.through_first_node(CHANGES)
        # Node 3 is the only replica of some partitions, and goes on writing them.
        bypassed = ["ALTER TABLE single.t WITH default_time_to_live = 9", "ALTER TABLE single.t ALTER v CHECK v > 0"]
        for text in [*bypassed, "TRUNCATE single.t"]:
            self.assert_fails(1, "is committed, but", "cql", *nodes.contacts([1]), "--timeout=60", "-e", text)

        def warnings_of_a_local_write() -> list[str]:
            statement = SimpleStatement("DELETE FROM k.quorum WHERE p = 2", consistency_level=ConsistencyLevel.ONE)
            try:
                written = self.session.execute(statement, host=self.third)
            except REFUSALS:
                return []
            return list(written.response_future.warnings or ["no warning"])

        self.assertIn("may have missed a change", wait_until("node 3 serves alone", warnings_of_a_local_write)[0])
        inserts = {table: self.insert(table) for table in TABLES}
        is_open.set()
        self.assert_new_settings(inserts)
        self.through_first_node("; ".join(bypassed))
