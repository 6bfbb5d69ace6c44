"""Node processes, each of which can run the released or the current build."""

import base64
import http.client
import json
import random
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

from .clock import Clock
from .release import NEW, OLD, RELEASED_VERSION

# A released build is unoptimised. Without one, a test must fail, and print its logs, before the runner ends it.
TIMEOUT = 180 if OLD else 90
ADMIN = ("admin", "admin's password")

# A signed policy and the certificates contain the addresses of the nodes, so a fixture must keep them. Each cluster
# therefore has a loopback address of its own, and all have the same ports. Those are apart from the ports of the other
# suites, and below the ephemeral range.
GUARD_PORT = 14_000
CLIENT_PORTS = 14_000
PEER_PORTS = 14_100
METRICS_PORTS = 15_000

# OpenSSL's X509_V_FLAG_NO_CHECK_TIME, which the module `ssl` does not name.
NO_CHECK_TIME = 0x200000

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

# A node waits for multiples of these before it refills a store, replays a batch or ends a step of a move. They are too
# short for a client on a busy machine, so restart with SETTINGS before reading.
SHORT_WAITS: Settings = {"timeouts.client_deadline": "2s", "quorum.timeout": "2s"}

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


def wait_until(what: str, condition: Callable[[], object], pause: float = 0.2) -> None:
    """Polls `condition`. A node whose HTTP port is closed or answers with an error does not meet it."""
    deadline = time.monotonic() + TIMEOUT
    while True:
        with suppress(OSError):
            if condition():
                return
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(pause)


def reserve_host(stack: ExitStack, host: str | None) -> str:
    """Keeps other tests away from `host`, or from a new address, also while the nodes are stopped."""
    chosen = host or f"127.77.{random.randrange(256)}.{random.randrange(1, 255)}"
    wait_until(f"{chosen} is free", lambda: stack.enter_context(socket.create_server((chosen, GUARD_PORT))))
    return chosen


class Cluster:
    """A cluster in a temporary directory, which is also the working directory of its commands.

    A secure cluster requires logins, and TLS with certificates from peers and clients.
    """

    def __init__(self, stack: ExitStack, nodes: list[int], settings: Settings, shift: float, host: str | None) -> None:
        self.stack = stack
        self.directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="accordd-upgrade-")))
        self.config = self.directory / "cluster.toml"
        self.host = reserve_host(stack, host)
        self.clock = Clock(stack, shift)
        self.nodes = nodes
        self.is_secure = bool(settings.get("auth.enabled"))
        self.settings: Settings = {"cluster.id": "ab" * 16, "metrics.address": self.host}
        self.environment = dict(self.clock.environment)
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self.configure(settings)
        if self.is_secure:
            self.environment |= {
                "ACCORDD_USER": ADMIN[0],
                "ACCORDD_PASSWORD": ADMIN[1],
                "ACCORDD_TLS_CA": "keys/ca.crt",
                "ACCORDD_TLS_CERT": "keys/client-app.crt",
                "ACCORDD_TLS_KEY": "keys/client-app.key",
            }

    def create_keys(self, program: str) -> None:
        self.output(program, "keygen", "--config", self.config)
        if self.is_secure:
            (self.directory / "password").write_text(ADMIN[1])
            self.output(program, "keygen", "--config", self.config, "--tls", "--client=app")

    def configure(self, changes: Settings) -> None:
        """Changes the settings for the nodes that start afterwards."""
        self.settings |= changes
        entries = ", ".join(
            f'{{ id = {n}, peer_addr = "{self.host}:{PEER_PORTS + n}", client_addr = "{self.contact(n)}" }}'
            for n in self.nodes
        )
        lines = [f"cluster.nodes = [{entries}]"]
        for key, value in self.settings.items():
            lines.append(f'{key} = "{value}"' if isinstance(value, str) else f"{key} = {str(value).lower()}")
        self.config.write_text("\n".join(lines))

    def contact(self, node: int) -> str:
        return f"{self.host}:{CLIENT_PORTS + node}"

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
                self.processes[node] = subprocess.Popen(command, stderr=log, env=self.clock.environment)

    def start(self, program: str, *nodes: int) -> None:
        """Starts the nodes and waits until all running ones are ready. If none is stopped, `status` must agree."""
        self.launch(program, *nodes)
        wait_until("all nodes are ready", self.is_healthy)

    def start_degraded(self, program: str, *nodes: int) -> None:
        """Like `start`, for a cluster in which `status` finds a problem."""
        self.launch(program, *nodes)
        wait_until("all nodes are ready", self.is_ready)

    def restart(self, program: str, changes: Settings) -> None:
        """Restarts all nodes with other settings."""
        self.shut_down(*self.processes)
        self.configure(changes)
        self.start(program, *self.nodes)

    def is_ready(self) -> bool:
        for node, process in self.processes.items():
            assert process.poll() is None, f"node {node} exited with code {process.returncode}"
        for node in self.processes:
            self.get(node, "/health/ready")
            if self.metric(node, "accordd_link_connected") < len(self.processes) - 1:
                return False
        return True

    def is_healthy(self) -> bool:
        if not self.is_ready():
            return False
        if len(self.processes) < len(self.nodes):
            return True
        return self.run(OLD or NEW, "status", "--config", self.config).returncode == 0

    def problems(self, program: str) -> str:
        """The problems that `status` reports for all nodes, as JSON."""
        report = json.loads(self.run(program, "status", "--json", "--config", self.config).stdout)
        return json.dumps([node["problems"] for node in report["nodes"]])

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
        connection = http.client.HTTPConnection(self.host, METRICS_PORTS + node, timeout=TIMEOUT)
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

    def total(self, name: str) -> float:
        """The sum over all running nodes."""
        return sum(self.metric(node, name) for node in self.processes)

    def driver(self, port: int, **options: object) -> Driver:
        """A driver that sends every request to one port, and retries none."""
        profile = ExecutionProfile(
            load_balancing_policy=HostFilterPolicy(RoundRobinPolicy(), lambda host: host.endpoint.port == port),
            retry_policy=FallthroughRetryPolicy(),
            request_timeout=TIMEOUT,
        )
        return Driver(
            [self.host],
            port=port,
            protocol_version=4,
            execution_profiles={EXEC_PROFILE_DEFAULT: profile},
            schema_metadata_enabled=False,
            token_metadata_enabled=False,
            connect_timeout=TIMEOUT,
            control_connection_timeout=TIMEOUT,
            timestamp_generator=self.clock.microseconds,
            **options,
        )

    @contextmanager
    def session(self, node: int, login: tuple[str, str] = ADMIN) -> Iterator[Session]:
        """A session whose requests are all coordinated by one node, which reads from its own replica."""
        options = {}
        if self.is_secure:
            keys = self.directory / "keys"
            context = ssl.create_default_context(cafile=keys / "ca.crt")
            context.load_cert_chain(keys / "client-app.crt", keys / "client-app.key")
            if self.clock.shift != 0:
                # This process has the machine's clock. The nodes and commands still check the dates.
                context.verify_flags |= NO_CHECK_TIME
            options = {"ssl_context": context, "auth_provider": PlainTextAuthProvider(*login)}
        with self.driver(CLIENT_PORTS + node, **options) as connected:
            yield connected.connect()


@contextmanager
def stopped_cluster(
    nodes: list[int], settings: Settings, shift: float = 0, host: str | None = None
) -> Iterator[Cluster]:
    """A cluster without keys or data. Prints the nodes' logs if the test fails, and kills them in the end."""
    with ExitStack() as stack:
        cluster = Cluster(stack, nodes, settings, shift, host)
        try:
            yield cluster
        except Exception:
            # The cause comes first, because a reader of a shortened output may see only its start.
            print(traceback.format_exc())
            for log in sorted(cluster.directory.glob("node-*.log")):
                print(f"{log.name}:\n{log.read_text()[-3000:]}")
            raise
        finally:
            cluster.stop(signal.SIGKILL, *cluster.processes)


@contextmanager
def released_cluster(
    count: int = 3, is_secure: bool = False, settings: Settings | None = None, shift: float = 0
) -> Iterator[Cluster]:
    """A running cluster of the released build, which has also created all keys."""
    assert OLD, "set ACCORDD_RELEASE_BINARY to the released build"
    settings = SETTINGS | (SECURE if is_secure else {}) | (settings or {})
    with stopped_cluster(list(range(1, count + 1)), settings, shift) as cluster:
        cluster.create_keys(OLD)
        cluster.start(OLD, *cluster.nodes)
        if RELEASED_VERSION >= 2:
            cluster.wait_for_version(RELEASED_VERSION)
        yield cluster
