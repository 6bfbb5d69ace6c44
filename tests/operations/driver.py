"""The base of tests that send the same queries to a transactional table and a quorum table, with the Python driver."""

import itertools
from typing import Any

from cassandra import ConsistencyLevel
from cassandra.cluster import EXEC_PROFILE_DEFAULT, Cluster, ExecutionProfile, Session
from cassandra.concurrent import execute_concurrent_with_args
from cassandra.query import BatchStatement, BatchType, SimpleStatement

from ..launcher import HOST, TIMEOUT_S
from .support import Nodes, OperationsTest, replication

MODES = {"t": "full", "q": "off"}
BATCH_ROWS = 100


def connect(test: OperationsTest, port: int, profile: ExecutionProfile) -> Session:
    """A session that lasts until the end of `test`."""
    driver = Cluster(
        [(HOST, port)],
        protocol_version=5,
        execution_profiles={EXEC_PROFILE_DEFAULT: profile},
        connect_timeout=TIMEOUT_S,
        control_connection_timeout=TIMEOUT_S,
        schema_metadata_enabled=False,
    )
    test.addCleanup(driver.shutdown)
    return driver.connect(wait_for_all_pools=True)


class DriverTest(OperationsTest):
    """Three nodes, each with all rows of the keyspace `k`."""

    settings = ""

    def setUp(self) -> None:
        super().setUp()
        self.nodes = Nodes(self.box, "cluster", 3, self.settings).start()
        self.connect()
        self.session.execute(f"CREATE KEYSPACE k {replication(3)}")

    def connect(self, node: int = 1) -> None:
        profile = ExecutionProfile(consistency_level=ConsistencyLevel.QUORUM, request_timeout=TIMEOUT_S)
        self.session = connect(self, self.nodes.client_port(node), profile)

    def restart(self) -> None:
        """Moves the rows and their index keys to the files."""
        self.session.cluster.shutdown()
        self.nodes.shut_down(*self.nodes.ids)
        self.nodes.start()
        self.connect()

    def create(self, columns: str, *indexed: str) -> None:
        for table, mode in MODES.items():
            self.session.execute(f"CREATE TABLE k.{table} ({columns}) WITH transactional_mode = '{mode}'")
            for column in indexed:
                self.session.execute(f"CREATE INDEX ON k.{table} ({column})")

    def write(self, text: str, rows: list[Any]) -> None:
        for table in MODES:
            execute_concurrent_with_args(self.session, self.session.prepare(text.format(table)), rows)

    def load(self, text: str, rows: list[Any]) -> None:
        """Like `write`, in batches. A row must not come twice."""
        for table in MODES:
            prepared, left = self.session.prepare(text.format(table)), iter(rows)
            while some := list(itertools.islice(left, BATCH_ROWS)):
                batch = BatchStatement(BatchType.UNLOGGED, consistency_level=ConsistencyLevel.ALL)
                batch.add_all([prepared] * len(some), some)
                self.session.execute(batch)

    def rows(self, text: str, page_size: int = 5000) -> list[Any]:
        return list(map(tuple, self.session.execute(SimpleStatement(text, fetch_size=page_size))))

    def explain(self, text: str) -> dict[str, str]:
        """The values of each property, joined."""
        lines: dict[str, list[str]] = {}
        for name, value in self.rows(f"EXPLAIN {text}"):
            lines.setdefault(name, []).append(value)
        return {name: "; ".join(values) for name, values in lines.items()}
