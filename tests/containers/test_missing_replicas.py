"""A production schema on a cluster that lacks its nodes and data centres."""

import struct

from cassandra import ConsistencyLevel, Unavailable
from cassandra.cluster import Session
from cassandra.policies import FallthroughRetryPolicy
from cassandra.protocol import ConfigurationException
from cassandra.query import SimpleStatement

from ..launcher import HOST, replication, wait_until
from ..operations.support import Nodes, OperationsTest
from .clients import connect

SITES = "WITH replication = {{'class': 'NetworkTopologyStrategy', {}}}"
# Each with the replicas that it asks for.
KEYSPACES = {
    "plain": (replication(3), 3),
    "everywhere": (SITES.format("'replication_factor': 3"), 3),
    "elsewhere": (SITES.format("'east': '3', 'west': '2'"), 5),
    "partly": (SITES.format("'datacenter1': '1', 'east': '3'"), 4),
}
TABLES = {"t": "cdc = true", "q": "transactional_mode = 'off'"}
KEYS = range(12)


def at(level: str, text: str) -> SimpleStatement:
    return SimpleStatement(text, FallthroughRetryPolicy(), ConsistencyLevel.name_to_value[level])


def warnings(session: Session, statement: str) -> str:
    return "\n".join(session.execute(statement).response_future.warnings or [])


class MissingReplicasTest(OperationsTest):
    def dev(self, name: str) -> Session:
        port = self.box.reserve_ports(offsets=(-2000, -1000, 0)) - 2000
        process = self.box.spawn(f"{name}.log", "dev", f"--dir={name}", f"--port={port}")
        self.box.await_output(process, f"{name}.log", "ready;")
        return connect(self.box, HOST, port=port)

    def load(self, session: Session) -> None:
        for name, (options, wanted) in KEYSPACES.items():
            self.assertIn(
                f"each row has 1 of {wanted} replicas", warnings(session, f"CREATE KEYSPACE {name} {options}")
            )
            for table, option in TABLES.items():
                session.execute(f"CREATE TABLE {name}.{table} (k int PRIMARY KEY, v int) WITH {option}")
                if (name, table) == ("plain", "q"):
                    wait_until("the table has created its store", lambda: any(self.box.dir.glob("**/quorum/rows")))
                for key in KEYS:
                    session.execute(f"INSERT INTO {name}.{table} (k, v) VALUES ({key}, 0)")

    def check(self, session: Session, replicas: dict[str, int]) -> None:
        """Checks the rows of these keyspaces, and how many replicas the driver and the cluster find for them."""
        session.cluster.refresh_nodes()
        session.cluster.refresh_schema_metadata()
        for name, count in replicas.items():
            for table in TABLES:
                for host in session.cluster.metadata.all_hosts():
                    rows = session.execute(f"SELECT k FROM {name}.{table}", host=host)
                    self.assertCountEqual([row.k for row in rows], KEYS, f"{name}.{table}")
            self.assertEqual(len(session.cluster.metadata.get_replicas(name, struct.pack("!i", 1))), count, name)
            try:
                session.execute(at("THREE", f"SELECT k FROM {name}.q WHERE k = 1"))
                self.assertEqual(count, 3, name)
            except Unavailable as error:
                self.assertEqual(error.alive_replicas, count, name)

    def test_dev_serves_alters_describes_and_restores_a_production_schema(self) -> None:
        session = self.dev("first")
        self.load(session)
        for table in (f"{name}.{table}" for name in KEYSPACES for table in TABLES):
            for value, level in enumerate(("ONE", "LOCAL_ONE", "QUORUM", "LOCAL_QUORUM", "EACH_QUORUM", "ALL")):
                session.execute(at(level, f"UPDATE {table} SET v = {value} WHERE k = 1"))
                self.assertEqual(session.execute(at(level, f"SELECT v FROM {table} WHERE k = 1")).one().v, value)
            self.assertTrue(session.execute(f"UPDATE {table} SET v = 9 WHERE k = 1 IF v = 5").was_applied)
            self.assertEqual(session.execute(at("LOCAL_SERIAL", f"SELECT v FROM {table} WHERE k = 1")).one().v, 9)

        alter = "ALTER KEYSPACE plain"
        self.assertEqual(warnings(session, f"{alter} {replication(1)}"), "")
        self.assertIn("1 of 9 replicas", warnings(session, f"{alter} {replication(9)}"))
        self.assertIn("no data centre east", warnings(session, f"{alter} WITH fast_path = {{'dcs': 'east'}}"))
        refused = {"'a': 5, 'b': 5": "at most 9 replicas", "'datacenter1': 0, 'a': 3": "no node may store its rows"}
        for factors, reason in refused.items():
            self.assertRaisesRegex(ConfigurationException, reason, session.execute, f"{alter} {SITES.format(factors)}")
        self.check(session, dict.fromkeys(KEYSPACES, 1))
        self.assertIn("all well", self.box.run("status", "--config=first/cluster.toml"))
        # A hardened table's guarantees need its replicas.
        vault = (f"CREATE KEYSPACE v {replication(4)}", "CREATE TABLE v.t (k int PRIMARY KEY) WITH hardened = true")
        self.assert_fails(2, "4 nodes", "hardened", "--config=first/cluster.toml", "ddl", *vault)

        self.box.run("backup", "create", "backup", "--config=first/cluster.toml")
        session = self.dev("second")
        restore = ("backup", "restore", "backup", "--config=second/cluster.toml")
        for options in ((), ("--keyspace=elsewhere", "--as=again")):
            done = self.box.attempt(*restore, *options)
            self.assertEqual(done.returncode, 0, done.stderr)
            self.assertIn("warning: keyspace elsewhere has 3 replicas in data centre", done.stderr)
        self.check(session, dict.fromkeys([*KEYSPACES, "again"], 1))
        for name in ("elsewhere", "partly"):
            self.assertIn(KEYSPACES[name][0], session.execute(f"DESCRIBE ONLY KEYSPACE {name}").one().create_statement)

        strict = Nodes(self.box, "strict", 1).start()
        for options_text, _ in KEYSPACES.values():
            create = f"CREATE KEYSPACE k {options_text}"
            self.assert_fails(1, "allow_missing_replicas", "cql", *strict.contacts(), "-e", create)
        self.assert_fails(1, "nothing was changed.*--replication-factor", *strict.backup("restore", "backup"))

    def test_nodes_that_join_later_take_the_missing_replicas(self) -> None:
        nodes = Nodes(self.box, "cluster", 1, deadline="3s", cluster_keys="allow_missing_replicas = true").start()
        session = connect(self.box, HOST, port=nodes.client_port(1), topology_event_refresh_window=0)
        self.load(session)
        steps = [
            (2, "datacenter1", {"plain": 2, "everywhere": 2, "elsewhere": 2, "partly": 1}),
            (3, "east", {"plain": 3, "everywhere": 2, "elsewhere": 1, "partly": 2}),
        ]
        for node, data_centre, replicas in steps:
            nodes.prepare_joiner(node)
            entry = f'{nodes.entry(node)}data_centre = "{data_centre}"\n'
            nodes.write_config(node, self.box.read("cluster/cluster.toml") + entry)
            nodes.serve(node)
            self.box.run("node", f"--config={nodes.config_file(node)}", "add", str(node))
            nodes.start_nodes()
            wait_until("the driver has the new node", lambda: len(session.get_pool_state()) == len(nodes.running))
            self.check(session, replicas)
