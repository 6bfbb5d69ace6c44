"""Node processes, each of which can run the released or the current build."""

import base64
import http.client
import os
import signal
import socket
import ssl
import subprocess
import tempfile
import time
import traceback
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from cassandra.auth import PlainTextAuthProvider
from cassandra.cluster import EXEC_PROFILE_DEFAULT, ExecutionProfile, Session
from cassandra.cluster import Cluster as Driver
from cassandra.policies import FallthroughRetryPolicy, HostFilterPolicy, RoundRobinPolicy

from .release import OLD, RELEASED_VERSION

HOST = "127.0.0.1"
TIMEOUT = 180
ADMIN = ("admin", "admin's password")

NODES_MAX = 5
# A guard, the client ports and the peer ports. The blocks and their metrics ports are apart from those of the other
# suites, and below the ephemeral range.
BLOCK = 1 + 2 * NODES_MAX
GUARDS = range(14_000, 15_000 - BLOCK, BLOCK)
METRICS_PORT_OFFSET = 1000

Settings = dict[str, str | int | bool]

# The smallest segments that the limits allow, so that a few large writes lead to a compaction.
SETTINGS: Settings = {
    "node.stores": 2,
    "client_port.envelope_max": "1MiB",
    "journal.segment_size": "13MiB",
    "rows.checkpoint_period": "1s",
    "limits.txn_max": "512KiB",
    "limits.outcome_retention": "1h",
    "timeouts.client_deadline": "60s",
}
if RELEASED_VERSION >= 2:
    # Garbage collection, and so a compaction or a move, lags by the deadline.
    SETTINGS |= {"timeouts.client_deadline": "20s", "quorum.timeout": "20s"}

SECURE: Settings = {
    "auth.enabled": True,
    "auth.hash_cost": 4,
    "auth.superuser_password_file": "password",
    "tls.clients": "required",
    "tls.peers": "required",
    "tls.client_certificates": "required",
}


def run(
    program: str, *args: str | Path, cwd: Path | None = None, env: dict[str, str] | None = None
) -> subprocess.CompletedProcess[str]:
    command = [program, *args]
    return subprocess.run(command, capture_output=True, text=True, cwd=cwd, env=env, timeout=TIMEOUT, check=False)


def output_of(done: subprocess.CompletedProcess[str]) -> str:
    assert done.returncode == 0, f"{done.args}: exit code {done.returncode}\n{done.stdout}\n{done.stderr}"
    return done.stdout


def output(program: str, *args: str | Path) -> str:
    return output_of(run(program, *args))


def wait_until(what: str, condition: Callable[[], object]) -> None:
    """Polls `condition`. A node whose HTTP port is closed or answers with an error does not meet it."""
    deadline = time.monotonic() + TIMEOUT
    while True:
        with suppress(OSError):
            if condition():
                return
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.2)


def reserve_ports(stack: ExitStack) -> int:
    """Returns a port whose listener keeps other tests away from the rest of its block, also while nodes are stopped."""
    for guard in GUARDS:
        with ExitStack() as attempt, suppress(OSError):
            attempt.enter_context(socket.create_server((HOST, guard)))
            for port in range(guard + 1, guard + BLOCK):
                socket.create_server((HOST, port)).close()
                socket.create_server((HOST, port + METRICS_PORT_OFFSET)).close()
            stack.push(attempt.pop_all())
            return guard
    raise AssertionError(f"no block of ports in {GUARDS} is free")


def driver(port: int, **options: object) -> Driver:
    """A driver that sends every request to one port, and retries none."""
    profile = ExecutionProfile(
        load_balancing_policy=HostFilterPolicy(RoundRobinPolicy(), lambda host: host.endpoint.port == port),
        retry_policy=FallthroughRetryPolicy(),
        request_timeout=TIMEOUT,
    )
    return Driver(
        [HOST],
        port=port,
        protocol_version=4,
        execution_profiles={EXEC_PROFILE_DEFAULT: profile},
        schema_metadata_enabled=False,
        token_metadata_enabled=False,
        connect_timeout=TIMEOUT,
        control_connection_timeout=TIMEOUT,
        **options,
    )


class Cluster:
    """A cluster in a temporary directory, which is also the working directory of its commands.

    The release creates all keys. A secure cluster requires logins, and TLS with certificates from peers and clients.
    """

    def __init__(self, stack: ExitStack, count: int, is_secure: bool, settings: Settings) -> None:
        self.stack = stack
        self.directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="accordd-upgrade-")))
        self.config = self.directory / "cluster.toml"
        self.port = reserve_ports(stack)
        self.nodes = list(range(1, count + 1))
        self.is_secure = is_secure
        self.settings = SETTINGS | (SECURE if is_secure else {})
        self.environment = dict(os.environ)
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self.configure(settings)
        self.output(OLD, "keygen", "--config", self.config)
        if is_secure:
            (self.directory / "password").write_text(ADMIN[1])
            self.output(OLD, "keygen", "--config", self.config, "--tls", "--client=app")
            self.environment |= {
                "ACCORDD_USER": ADMIN[0],
                "ACCORDD_PASSWORD": ADMIN[1],
                "ACCORDD_TLS_CA": "keys/ca.crt",
                "ACCORDD_TLS_CERT": "keys/client-app.crt",
                "ACCORDD_TLS_KEY": "keys/client-app.key",
            }

    def configure(self, changes: Settings) -> None:
        """Changes the settings for the nodes that start afterwards."""
        self.settings |= changes
        entries = ", ".join(
            f'{{ id = {n}, peer_addr = "{HOST}:{self.port + NODES_MAX + n}", client_addr = "{self.contact(n)}" }}'
            for n in self.nodes
        )
        lines = [f'cluster.id = "{"ab" * 16}"', f"cluster.nodes = [{entries}]"]
        for key, value in self.settings.items():
            lines.append(f'{key} = "{value}"' if isinstance(value, str) else f"{key} = {str(value).lower()}")
        self.config.write_text("\n".join(lines))

    def contact(self, node: int) -> str:
        return f"{HOST}:{self.port + node}"

    def contacts(self) -> list[str]:
        """The options that name the running nodes."""
        return [f"--contact={self.contact(node)}" for node in self.processes]

    def data(self, node: int) -> Path:
        return self.directory / f"data/node-{node}"

    def log(self, node: int) -> Path:
        return self.directory / f"node-{node}.log"

    def run(self, program: str, *args: str | Path) -> subprocess.CompletedProcess[str]:
        """Runs a command as the superuser."""
        return run(program, *args, cwd=self.directory, env=self.environment)

    def output(self, program: str, *args: str | Path) -> str:
        return output_of(self.run(program, *args))

    def spawn(self, program: str, *args: str | Path) -> subprocess.Popen[str]:
        """Starts a command, which ends with the cluster at the latest."""
        command = [program, *args]
        process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True, cwd=self.directory, env=self.environment)
        self.stack.enter_context(process)
        self.stack.callback(process.kill)
        return process

    def launch(self, program: str, *nodes: int) -> None:
        for node in nodes:
            with self.log(node).open("a") as log:
                command = [program, "serve", "--config", str(self.config), "--node", str(node)]
                self.processes[node] = subprocess.Popen(command, stderr=log)

    def start(self, program: str, *nodes: int) -> None:
        """Starts the nodes and waits until all running ones are ready. If none is stopped, `status` must agree."""
        self.launch(program, *nodes)
        wait_until("all nodes are ready", self.is_healthy)

    def is_healthy(self) -> bool:
        for node, process in self.processes.items():
            assert process.poll() is None, f"node {node} exited with code {process.returncode}"
        for node in self.processes:
            self.get(node, "/health/ready")
            if self.metric(node, "accordd_link_connected") < len(self.processes) - 1:
                return False
        return len(self.processes) < len(self.nodes) or self.run(OLD, "status", "--config", self.config).returncode == 0

    def wait_for_version(self, version: int) -> None:
        """A new cluster starts at version 1."""
        wait_until(
            f"cluster version {version} is active",
            lambda: all(self.metric(node, "accordd_cluster_version") >= version for node in self.nodes),
        )

    def stop(self, how: signal.Signals, *nodes: int) -> list[int]:
        for node in nodes:
            self.processes[node].send_signal(how)
        return [self.processes.pop(node).wait(TIMEOUT) for node in nodes]

    def shut_down(self, *nodes: int) -> None:
        codes = self.stop(signal.SIGTERM, *nodes)
        assert not any(codes), f"nodes {nodes} exited with codes {codes}"

    def get(self, node: int, path: str) -> str:
        """The body of an HTTP response. Raises OSError unless its status is 200."""
        login = base64.b64encode(":".join(ADMIN).encode()).decode()
        headers = {"Connection": "close"} | ({"Authorization": f"Basic {login}"} if self.is_secure else {})
        connection = http.client.HTTPConnection(HOST, self.port + node + METRICS_PORT_OFFSET, timeout=TIMEOUT)
        connection.request("GET", path, headers=headers)
        with connection.getresponse() as response:
            if response.status != 200:
                raise OSError(f"node {node}: {path}: HTTP status {response.status}")
            return response.read().decode()

    def metrics(self, node: int, path: str = "/metrics") -> dict[str, float]:
        samples = (line.rsplit(" ", 1) for line in self.get(node, path).splitlines() if line[:1].isalpha())
        return {name: float(value) for name, value in samples}

    def metric(self, node: int, name: str) -> float:
        """The sum over all labels."""
        return sum(value for sample, value in self.metrics(node).items() if sample.partition("{")[0] == name)

    @contextmanager
    def session(self, node: int, login: tuple[str, str] = ADMIN) -> Iterator[Session]:
        """A session whose requests are all coordinated by one node, which reads from its own replica."""
        options = {}
        if self.is_secure:
            keys = self.directory / "keys"
            context = ssl.create_default_context(cafile=keys / "ca.crt")
            context.load_cert_chain(keys / "client-app.crt", keys / "client-app.key")
            options = {"ssl_context": context, "auth_provider": PlainTextAuthProvider(*login)}
        with driver(self.port + node, **options) as connected:
            yield connected.connect()


@contextmanager
def released_cluster(count: int = 3, is_secure: bool = False, settings: Settings | None = None) -> Iterator[Cluster]:
    """A running cluster of the released build. Prints the nodes' logs if the test fails."""
    with ExitStack() as stack:
        cluster = Cluster(stack, count, is_secure, settings or {})
        try:
            cluster.start(OLD, *cluster.nodes)
            if RELEASED_VERSION >= 2:
                cluster.wait_for_version(RELEASED_VERSION)
            yield cluster
        except Exception:
            # The cause comes first, because a reader of a shortened output may see only its start.
            print(traceback.format_exc())
            for log in sorted(cluster.directory.glob("node-*.log")):
                print(f"{log.name}:\n{log.read_text()[-3000:]}")
            raise
        finally:
            cluster.stop(signal.SIGKILL, *cluster.processes)
