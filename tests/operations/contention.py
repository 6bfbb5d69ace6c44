"""Clients that contend for the same rows through all nodes, for a test and a benchmark."""

import itertools
import socket
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from threading import Event

from cassandra import DriverException
from cassandra.cluster import EXEC_PROFILE_DEFAULT, Cluster, ExecutionProfile, NoHostAvailable
from cassandra.policies import FallthroughRetryPolicy, RoundRobinPolicy
from cassandra.protocol import ErrorMessage

from accordd import Transaction, transact

from .support import HOST, TIMEOUT_S, Nodes, replication

BATCH_ROWS = 100
SCHEMA = f"""CREATE KEYSPACE k {replication(3)}; USE k;
    CREATE TABLE plain (p int PRIMARY KEY, g int);
    CREATE TABLE counters (p int PRIMARY KEY, n int);
    CREATE TABLE viewed (p int PRIMARY KEY, g int, v int);
    CREATE TABLE indexed (p int PRIMARY KEY, g int);
    CREATE TABLE lines (p int, c int, g int, PRIMARY KEY (p, c));
    CREATE TABLE imaged (p int, c int, g int, PRIMARY KEY (p, c)) WITH cdc = true AND cdc_row_images = true;
    CREATE TABLE orders (p int PRIMARY KEY, g int);
    CREATE UNIQUE INDEX ON indexed (g);
    CREATE MATERIALIZED VIEW by_g AS SELECT * FROM viewed WHERE g IS NOT NULL AND p IS NOT NULL PRIMARY KEY (g, p);
    CREATE MATERIALIZED VIEW lines_by_g AS SELECT * FROM lines
        WHERE g IS NOT NULL AND p IS NOT NULL AND c IS NOT NULL PRIMARY KEY (g, p, c);
    UPDATE counters SET n = 0 WHERE p IN (0, 1, 2, 3)"""


def numbered(counter: int, insert: str) -> str:
    return f"""BEGIN TRANSACTION LET a = (SELECT n FROM counters WHERE p = {counter});
        UPDATE counters SET n += 1 WHERE p = {counter}; INSERT INTO {insert}; COMMIT TRANSACTION"""


# Each execution has a new `value`, so that no earlier guess is right again.
STATEMENTS = {
    "plain": "UPDATE plain SET g = :value WHERE p = 0",
    "view-key": "UPDATE viewed SET g = :value WHERE p = 0",
    "unique-value": "UPDATE indexed SET g = :value WHERE p = 0",
    "numbered-row": numbered(1, "lines (p, c, g) VALUES (0, a.n, :value)"),
    "numbered-image": numbered(2, "imaged (p, c, g) VALUES (0, a.n, :value)"),
    "numbered-partition": numbered(3, "orders (p, g) VALUES (a.n, :value)"),
    "any-view-key": "UPDATE viewed SET g = :value WHERE p = :row",
    "batch": "BEGIN BATCH "
    + "".join(f"UPDATE viewed SET v = :value WHERE p = {row}; " for row in range(BATCH_ROWS))
    + "APPLY BATCH",
    "increment": "BEGIN TRANSACTION UPDATE counters SET n += 1 WHERE p = 0; COMMIT TRANSACTION",
    "following-read": """BEGIN TRANSACTION LET a = (SELECT n FROM counters WHERE p = 0);
        SELECT g FROM orders WHERE p = a.n; COMMIT TRANSACTION""",
}
INTERACTIVE = "interactive"


@dataclass
class Tally:
    """The first two lists have an entry for each success. A loss is a wrong guess or a conflict."""

    seconds: list[float] = field(default_factory=list)
    losses: list[int] = field(default_factory=list)
    failures: list[Exception] = field(default_factory=list)


class Contenders:
    def __init__(self, stack: ExitStack, nodes: Nodes) -> None:
        nodes.cql(SCHEMA)
        profile = ExecutionProfile(RoundRobinPolicy(), FallthroughRetryPolicy(), request_timeout=TIMEOUT_S)
        cluster = Cluster(
            [HOST],
            port=nodes.client_port(1),
            connect_timeout=TIMEOUT_S,
            control_connection_timeout=TIMEOUT_S,
            # Otherwise a request may wait 40 ms for the acknowledgement of one that waits for its turn.
            sockopts=[(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)],
            execution_profiles={EXEC_PROFILE_DEFAULT: profile},
        )
        self.session = stack.enter_context(cluster).connect("k", wait_for_all_pools=True)
        # The threads stand for separate clients. With timestamps, most overwrites would be replaced and never contend.
        self.session.use_client_timestamp = False
        self.prepared = {name: self.session.prepare(text) for name, text in STATEMENTS.items()}
        self.values = itertools.count()

    def once(self, name: str) -> int:
        """Runs a statement or the interactive increment, and returns its losses."""
        if name == INTERACTIVE:
            attempts = itertools.count()

            def increment(txn: Transaction) -> int:
                count = txn.execute("SELECT n FROM counters WHERE p = 0").one().n
                txn.execute("UPDATE counters SET n = %s WHERE p = 0", [count + 1])
                return next(attempts)

            return transact(self.session, increment)
        value = next(self.values)
        values = {"value": value, "row": value % BATCH_ROWS}
        result = self.session.execute(self.prepared[name], values, custom_payload={"accord.trace": b"1"})
        return int(result.response_future.custom_payload.get("accord.wrong_guesses", 0))

    def run(self, name: str, clients: int, goes_on: Callable[[int], bool]) -> Tally:
        """Each client repeats `name` while `goes_on` holds for the number of its requests so far."""
        tally = Tally()

        def client(_index: int) -> None:
            for _ in itertools.takewhile(goes_on, itertools.count()):
                began = time.monotonic()
                try:
                    tally.losses.append(self.once(name))
                    tally.seconds.append(time.monotonic() - began)
                except (DriverException, ErrorMessage, NoHostAvailable) as error:
                    tally.failures.append(error)

        with ThreadPoolExecutor(clients) as pool:
            list(pool.map(client, range(clients)))
        return tally

    @contextmanager
    def beside(self, name: str, clients: int) -> Iterator[Callable[[], Tally]]:
        """Keeps other clients busy. The function that it yields returns their tally after the block."""
        stop = Event()
        with ThreadPoolExecutor(1) as pool:
            try:
                yield pool.submit(self.run, name, clients, lambda _: not stop.is_set()).result
            finally:
                stop.set()
