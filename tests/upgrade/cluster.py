"""Three node processes, each of which can run the released or the current build."""

import os
import random
import signal
import socket
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from cassandra.cluster import EXEC_PROFILE_DEFAULT, ExecutionProfile, Session
from cassandra.cluster import Cluster as Driver
from cassandra.policies import FallthroughRetryPolicy, HostFilterPolicy, RoundRobinPolicy

OLD = os.path.abspath(os.environ["ACCORDD_RELEASE_BINARY"])
NEW = os.path.abspath(os.environ["ACCORDD_BINARY"])
NODES = (1, 2, 3)
TIMEOUT = 180
METRICS_PORT_OFFSET = 1000

# The smallest segments that the limits allow, so that a few large writes lead to a compaction.
SETTINGS = """
[node]
stores = 2
[client_port]
envelope_max = "1MiB"
[journal]
segment_size = "13MiB"
[limits]
txn_max = "512KiB"
outcome_retention = "1h"
[timeouts]
client_deadline = "60s"
"""


def run(program: str, *args: str | Path) -> subprocess.CompletedProcess[str]:
    return subprocess.run([program, *args], capture_output=True, text=True, timeout=TIMEOUT, check=False)


def output(program: str, *args: str | Path) -> str:
    done = run(program, *args)
    assert done.returncode == 0, f"{args}: exit code {done.returncode}\n{done.stdout}\n{done.stderr}"
    return done.stdout


def wait_until(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.2)


def free_port_block() -> int:
    """The first of eight free ports below the ephemeral range, whose metrics ports are free too."""
    for first in random.sample(range(26000, 27000, 8), 100):
        with ExitStack() as sockets:
            try:
                for port in range(first, first + 8):
                    for offset in (0, METRICS_PORT_OFFSET):
                        sockets.enter_context(socket.create_server(("127.0.0.1", port + offset)))
            except OSError:
                continue
        return first
    raise AssertionError("no free block of ports")


class Cluster:
    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.config = directory / "cluster.toml"
        self.port = free_port_block()
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self.configure(checkpoint_period="1s")
        output(OLD, "keygen", "--config", self.config)

    def configure(self, checkpoint_period: str) -> None:
        nodes = ", ".join(
            f'{{ id = {n}, peer_addr = "127.0.0.1:{self.port + 4 + n}", client_addr = "{self.contact(n)}" }}'
            for n in NODES
        )
        self.config.write_text(
            f'[cluster]\nid = "{"ab" * 16}"\nnodes = [{nodes}]\n'
            f'[rows]\ncheckpoint_period = "{checkpoint_period}"\n{SETTINGS}'
        )

    def contact(self, node: int) -> str:
        return f"127.0.0.1:{self.port + node}"

    def data(self, node: int) -> Path:
        return self.directory / f"data/node-{node}"

    def log(self, node: int) -> Path:
        return self.directory / f"node-{node}.log"

    def start(self, program: str, *nodes: int) -> None:
        """Starts the nodes and waits until the whole cluster is healthy."""
        for node in nodes:
            with self.log(node).open("a") as log:
                command = [program, "serve", "--config", str(self.config), "--node", str(node)]
                self.processes[node] = subprocess.Popen(command, stderr=log)
        wait_until("all nodes are ready", self.is_healthy)

    def is_healthy(self) -> bool:
        for node, process in self.processes.items():
            assert process.poll() is None, f"node {node} exited with code {process.returncode}"
        return run(OLD, "status", "--config", self.config).returncode == 0

    def stop(self, how: signal.Signals, *nodes: int) -> list[int]:
        for node in nodes:
            self.processes[node].send_signal(how)
        return [self.processes.pop(node).wait(TIMEOUT) for node in nodes]

    def get(self, node: int, path: str) -> str:
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with direct.open(f"http://127.0.0.1:{self.port + node + METRICS_PORT_OFFSET}{path}", timeout=TIMEOUT) as reply:
            return str(reply.read().decode())

    def metrics(self, node: int) -> dict[str, float]:
        samples = (line.rsplit(" ", 1) for line in self.get(node, "/metrics").splitlines() if line[:1].isalpha())
        return {name: float(value) for name, value in samples}

    @contextmanager
    def session(self, node: int) -> Iterator[Session]:
        """A session whose requests are all coordinated by one node, which reads from its own replica."""
        port = self.port + node
        profile = ExecutionProfile(
            load_balancing_policy=HostFilterPolicy(RoundRobinPolicy(), lambda host: host.endpoint.port == port),
            retry_policy=FallthroughRetryPolicy(),
            request_timeout=TIMEOUT,
        )
        with Driver(
            ["127.0.0.1"],
            port=port,
            protocol_version=4,
            execution_profiles={EXEC_PROFILE_DEFAULT: profile},
            schema_metadata_enabled=False,
            connect_timeout=TIMEOUT,
            control_connection_timeout=TIMEOUT,
        ) as driver:
            yield driver.connect()


@contextmanager
def released_cluster() -> Iterator[Cluster]:
    """A running cluster of the released build. Prints the nodes' logs if the test fails."""
    with tempfile.TemporaryDirectory(prefix="accordd-upgrade-") as directory:
        cluster = Cluster(Path(directory))
        try:
            cluster.start(OLD, *NODES)
            yield cluster
        except Exception:
            for node in NODES:
                print(f"node {node}:\n{cluster.log(node).read_text()[-3000:]}")
            raise
        finally:
            cluster.stop(signal.SIGKILL, *cluster.processes)
