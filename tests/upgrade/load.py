"""The load of a rolling upgrade."""

import itertools
import json
import signal
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress

from cassandra import ConsistencyLevel, DriverException
from cassandra.cluster import NoHostAvailable, Session
from cassandra.connection import ConnectionException
from cassandra.protocol import IsBootstrappingErrorMessage, OverloadedErrorMessage

from .cluster import Cluster, wait_until
from .dataset_v2 import execute
from .release import NEW, OLD

# The driver does not raise the answers of a stopping node as a DriverException.
FAILURES = (DriverException, IsBootstrappingErrorMessage, OverloadedErrorMessage, NoHostAvailable, ConnectionException)


def partition(number: int) -> int:
    """The partition key of a `Writer`'s row."""
    return 1000 + number % 8


class Writer:
    """Inserts numbered rows through each of its sessions in turn, and records the acknowledged ones."""

    def __init__(self, table: str, sessions: list[Session], condition: str = "") -> None:
        self.table = table
        self.sessions = sessions
        self.condition = condition
        self.acknowledged: list[int] = []

    def __call__(self, number: int) -> None:
        session = self.sessions[number % len(self.sessions)]
        text = f"INSERT INTO {self.table} (g, c, v) VALUES ({partition(number)}, {number}, 'n{number}')"
        with suppress(*FAILURES):
            execute(session, f"{text} {self.condition}", ConsistencyLevel.QUORUM)
            self.acknowledged.append(number)

    def wait_for_progress(self) -> None:
        goal = len(self.acknowledged) + 2
        wait_until(f"writes to {self.table} are acknowledged", lambda: len(self.acknowledged) >= goal)

    def lost(self, session: Session) -> set[tuple[int, str]]:
        query = f"SELECT c, v FROM {self.table} WHERE g IN ({', '.join(map(str, range(1000, 1008)))})"
        stored = execute(session, query, ConsistencyLevel.QUORUM)
        return {(number, f"n{number}") for number in self.acknowledged} - set(stored)


class FeedReader:
    """The release's `accordd feed`, which follows the rows of a `Writer` through all nodes."""

    def __init__(self, cluster: Cluster, table: str) -> None:
        self.lines: list[str] = []
        # This waits until the replicas capture every write to the table.
        cluster.output(OLD, "feed", table, "--from=now", "--until=now", *cluster.contacts())
        self.process = cluster.spawn(OLD, "feed", table, *cluster.contacts())
        threading.Thread(target=self.read, daemon=True).start()

    def read(self) -> None:
        for line in self.process.stdout or ():
            self.lines.append(line)

    def numbers(self) -> list[int]:
        """The numbers of the rows, in the order of the events."""
        assert self.process.poll() is None, f"the feed has ended with code {self.process.returncode}"
        changes = [change for line in self.lines for change in json.loads(line)["changes"]]
        return [change["key"]["c"] for change in changes if change["op"] == "insert"]

    def wait_for(self, number: int) -> None:
        wait_until(f"the feed has row {number}", lambda: number in self.numbers())


def gateway_session(cluster: Cluster, stack: ExitStack) -> Session:
    """A session on hardened tables, through the release's gateway."""
    gateway = cluster.spawn(OLD, "gateway", "--key=app.key", f"--listen={cluster.host}:0", *cluster.contacts())
    assert gateway.stdout
    port = int(gateway.stdout.readline().rpartition(":")[2])
    return stack.enter_context(cluster.driver(port)).connect()


@contextmanager
def repeating(action: Callable[[int], None], pause: float = 0) -> Iterator[None]:
    """Calls `action` with 1, 2 and so on in another thread. Its failure is raised at the end."""
    done = threading.Event()

    def repeat() -> None:
        for number in itertools.count(1):
            action(number)
            if done.wait(pause):
                return

    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(repeat)
        try:
            yield
        finally:
            done.set()
            running.result()


def bank_arguments(cluster: Cluster, verb: str, nodes: Sequence[int] = ()) -> list[str]:
    contacts = [f"--contact={cluster.contact(node)}" for node in nodes or cluster.nodes]
    return ["workload", "simplebank", verb, "--customers=100", "--ledger=ledger", *contacts]


def bank(cluster: Cluster, verb: str, *args: str, nodes: Sequence[int] = (), program: str = OLD) -> None:
    """Runs the workload driver, which records every acknowledged transaction in a ledger."""
    cluster.output(program, *bank_arguments(cluster, verb, nodes), *args)


def bank_load(cluster: Cluster, *options: str) -> AbstractContextManager[None]:
    fixed = ("--clients=4", "--warmup=0s", "--pairing=closed")
    return repeating(lambda seed: bank(cluster, "run", *fixed, *options, f"--seed={seed}"))


def transactions_from_now(cluster: Cluster, count: int = 50) -> Callable[[], bool]:
    """A condition that holds once every node has coordinated `count` more transactions."""

    def applied(node: int) -> float:
        samples = cluster.metrics(node).items()
        return sum(n for name, n in samples if name.startswith("accordd_transactions_total") and '"applied"' in name)

    goals = {node: applied(node) + count for node in cluster.nodes}
    return lambda: all(applied(node) >= goal for node, goal in goals.items())


def wait_for_transactions(cluster: Cluster, count: int = 50) -> None:
    wait_until("every node has coordinated transactions", transactions_from_now(cluster, count), pause=0.2)


def replace(cluster: Cluster, node: int, how: signal.Signals, transactions: int = 50) -> None:
    """Restarts a node with the current build, and waits until every node has served the load."""
    for peer in cluster.nodes:
        assert cluster.metrics(peer)["accordd_bad_messages_total"] == 0, f"node {peer} got a bad message"
    cluster.stop(how, node)
    cluster.start(NEW, node)
    wait_for_transactions(cluster, transactions)
