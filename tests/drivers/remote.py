"""Lets one Python test send its statements through any of the drivers.

Each driver has a small program, which sends every line of its input at once, and prints a line when the driver answers:

    request   number, timeout in ms, whether it is idempotent, statement, int values...     separated by tabs
    answer    number, error or nothing

A statement with values is prepared. The programs keep their driver's default policies, but they speculate on idempotent
statements, and have long timeouts for connecting.
"""

import os
import subprocess
import sys
import unittest
from collections.abc import Callable, Iterable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack
from itertools import count
from threading import Lock, Thread
from typing import ClassVar, NamedTuple

from cassandra.cluster import EXEC_PROFILE_DEFAULT, Cluster, ExecutionProfile, Session
from cassandra.policies import WhiteListRoundRobinPolicy
from nodes import HOSTS, ROOT, TIMEOUT_S, Nodes, three_nodes
from run import SETTINGS, java

SPECULATION_DELAY_MS = 20
KEYSPACE = "CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}; USE k;"


class Driver(NamedTuple):
    command: list[str]
    default_timeout_s: float


DRIVERS = {
    "python": Driver([sys.executable, "tests/drivers/remote_python.py"], 10),
    "java": Driver(java("tests/drivers/java", "drivers.Remote"), 2),
    "gocql": Driver(["tests/drivers/go/v1.remote"], 11),
    "gocql-v2": Driver(["tests/drivers/go/v2.remote"], 11),
    "node": Driver(["node", "tests/drivers/node/remote.mjs"], 12),
}


class Remote:
    """One client, which threads may share. The result of a request is the driver's error, or "" for success."""

    def __init__(self, stack: ExitStack, driver: str, port: int) -> None:
        command = [*DRIVERS[driver].command, HOSTS[0], str(port), str(SPECULATION_DELAY_MS)]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, cwd=ROOT)
        self.numbers = count()
        self.pending: dict[int, Future[str]] = {}
        self.lock = Lock()
        reader = Thread(target=self._read_answers)
        reader.start()
        stack.enter_context(self.process)
        stack.callback(reader.join)
        stack.callback(self.process.kill)

    def _read_answers(self) -> None:
        assert self.process.stdout
        for line in self.process.stdout:
            number, error = line.rstrip("\n").split("\t", 1)
            # The Python driver reports the result of each speculative attempt. An application sees the first.
            if future := self.pending.pop(int(number), None):
                future.set_result(error)
        for future in list(self.pending.values()):
            future.set_exception(RuntimeError("the driver's program has exited"))

    def send(self, text: str, *values: int, speculate: bool = False, timeout_s: float = TIMEOUT_S) -> Future[str]:
        assert self.process.stdin
        future: Future[str] = Future()
        with self.lock:
            number = next(self.numbers)
            self.pending[number] = future
            fields = (number, round(timeout_s * 1000), str(speculate).lower(), text, *values)
            print(*fields, sep="\t", file=self.process.stdin, flush=True)
        return future

    def execute(self, text: str, *values: int, speculate: bool = False, timeout_s: float = TIMEOUT_S) -> str:
        return self.send(text, *values, speculate=speculate, timeout_s=timeout_s).result(TIMEOUT_S)


def inline(text: str, *values: int) -> str:
    """The statement with literals. A driver does not know its key, and so sends it to the nodes in turn."""
    return text.replace("?", "{}").format(*values)


def in_threads[T](work: Callable[[int], T], items: Iterable[int], threads: int = 16) -> list[T]:
    with ThreadPoolExecutor(threads) as pool:
        return list(pool.map(work, items))


class DriverTest(unittest.TestCase):
    """Its tests share three nodes with the tables of `schema`, and a client of the driver on the command line."""

    binary: ClassVar[str]
    driver: ClassVar[str]
    schema: ClassVar[str]
    nodes: ClassVar[Nodes]
    client: ClassVar[Remote]

    @classmethod
    def setUpClass(cls) -> None:
        stack = cls.enterClassContext(ExitStack())
        cls.nodes = stack.enter_context(three_nodes(cls.binary, settings=SETTINGS))
        cls.nodes.cql(KEYSPACE + cls.schema)
        cls.client = Remote(stack, cls.driver, cls.nodes.port)

    def connect(self, node: int, clock: Callable[[], int] | None = None) -> Session:
        """Another client, which uses only `node`. Its requests have timestamps only if it has a `clock`."""
        hosts = [HOSTS[node - 1]]
        profile = ExecutionProfile(load_balancing_policy=WhiteListRoundRobinPolicy(hosts), request_timeout=TIMEOUT_S)
        cluster = Cluster(
            hosts,
            port=self.nodes.port,
            protocol_version=5,
            execution_profiles={EXEC_PROFILE_DEFAULT: profile},
            schema_metadata_enabled=False,
            connect_timeout=TIMEOUT_S,
            control_connection_timeout=TIMEOUT_S,
            timestamp_generator=clock,
        )
        self.addCleanup(cluster.shutdown)
        session = cluster.connect("k")
        session.use_client_timestamp = clock is not None
        return session

    def assert_no_errors(self, results: Iterable[str]) -> None:
        errors = [error for error in results if error]
        self.assertFalse(errors[:3], f"{len(errors)} requests have failed")


def main() -> None:
    DriverTest.binary = os.path.abspath(sys.argv.pop(1))
    DriverTest.driver = sys.argv.pop(1)
    unittest.main()
