"""The Python driver, as the tests of containers use it."""

from contextlib import suppress

from cassandra import DriverException
from cassandra.cluster import EXEC_PROFILE_DEFAULT, Cluster, ExecutionProfile, NoHostAvailable, Session
from cassandra.policies import ConstantReconnectionPolicy, RoundRobinPolicy

from ..launcher import TIMEOUT_S, Sandbox, replication, wait_until


def connect(box: Sandbox, host: str, **options: object) -> Session:
    profile = ExecutionProfile(RoundRobinPolicy(), request_timeout=TIMEOUT_S)
    driver = Cluster(
        [host],
        protocol_version=5,
        execution_profiles={EXEC_PROFILE_DEFAULT: profile},
        # Each attempt to reach a vanished address holds one of the driver's threads until this timeout.
        connect_timeout=10,
        executor_threads=8,
        reconnection_policy=ConstantReconnectionPolicy(1, max_attempts=None),
        control_connection_timeout=20,
        status_event_refresh_window=0,
        **options,
    )
    box.stack.callback(driver.shutdown)
    session = driver.connect(wait_for_all_pools=True)
    # The driver discards an announcement that arrives while it sets up its control connection.
    driver.refresh_nodes()
    # The driver opens no pool to a node that is announced while it creates the session.
    session.update_created_pools()
    return session


def endpoints(session: Session) -> set[str]:
    """The nodes to which the driver has a connection."""
    return {str(host.endpoint) for host, pool in session.get_pool_state().items() if pool["open_count"]}


class Rows:
    """Rows with three replicas, and rows with one, which only the node's own disk can bring back."""

    TABLES = ("three.t", "one.t")

    def __init__(self, session: Session) -> None:
        self.count = 0
        # A driver that has just found a node may replace its connection, and then repeats the statement in flight.
        for keyspace, factor in (("three", 3), ("one", 1)):
            session.execute(f"CREATE KEYSPACE IF NOT EXISTS {keyspace} {replication(factor)}")
            session.execute(f"CREATE TABLE IF NOT EXISTS {keyspace}.t (k int PRIMARY KEY)")
        self.add_and_check(session)

    def add_and_check(self, session: Session) -> None:
        """Writes further rows, and reads all rows through every node."""
        keys = range(self.count, self.count + 8)
        self.count = keys.stop

        def has_run() -> bool:
            # A node refuses requests until it has refreshed its schema after a peer's return.
            with suppress(DriverException, NoHostAvailable):
                for table in self.TABLES:
                    for key in keys:
                        session.execute(f"INSERT INTO {table} (k) VALUES ({key})")
                    for host in session.cluster.metadata.all_hosts():
                        found = sorted(row.k for row in session.execute(f"SELECT k FROM {table}", host=host))
                        assert found == list(range(self.count)), f"{table} has {found} on {host}"
                return True
            return False

        wait_until("every node serves the rows", has_run)
