"""Node processes, each of which can run the released or the current build."""

import base64
import json
import random
import socket
import ssl
import subprocess
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

from cassandra.auth import PlainTextAuthProvider
from cassandra.cluster import EXEC_PROFILE_DEFAULT, ExecutionProfile, Session
from cassandra.cluster import Cluster as Driver
from cassandra.policies import FallthroughRetryPolicy, HostFilterPolicy, RoundRobinPolicy

from .. import launcher
from ..clock import Clock
from ..launcher import METRICS_OFFSET, Address, Sandbox, output_of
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

# OpenSSL's X509_V_FLAG_NO_CHECK_TIME, which the module `ssl` does not name.
NO_CHECK_TIME = 0x200000

Settings = dict[str, str | int | bool]

HOLD = "cluster.hold_version"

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


wait_until = partial(launcher.wait_until, timeout=TIMEOUT)


def run(program: str, *args: str | Path, cwd: Path | None = None) -> subprocess.CompletedProcess[str]:
    """Runs a command outside any cluster."""
    return subprocess.run([program, *args], capture_output=True, text=True, cwd=cwd, timeout=TIMEOUT, check=False)


def output(program: str, *args: str | Path) -> str:
    return output_of(run(program, *args))


def reserve_host(stack: ExitStack, host: str | None) -> str:
    """Keeps other tests away from `host`, or from a new address, also while the nodes are stopped."""
    chosen = host or f"127.77.{random.randrange(256)}.{random.randrange(1, 255)}"
    wait_until(f"{chosen} is free", lambda: stack.enter_context(socket.create_server((chosen, GUARD_PORT))))
    return chosen


class Cluster(launcher.Cluster):
    """A cluster in a temporary directory, which is also the working directory of its commands.

    A secure cluster requires logins, and TLS with certificates from peers and clients. `data_centres` has that of each
    node, or is empty.
    """

    def __init__(
        self,
        stack: ExitStack,
        nodes: list[int],
        settings: Settings,
        shift: float,
        host: str | None,
        data_centres: Sequence[str],
    ) -> None:
        super().__init__(Sandbox(stack, OLD or NEW, TIMEOUT), CLIENT_PORTS)
        self.directory = self.box.dir
        self.config = self.directory / "cluster.toml"
        self.host = reserve_host(stack, host)
        self.shift = shift
        if shift != 0:
            # The clock's files must stay out of a fixture.
            folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="accordd-clock-"))
            self.box.env |= Clock(Path(folder, "shift"), shift).env
        self.nodes = nodes
        self.data_centres = data_centres
        self.is_secure = bool(settings.get("auth.enabled"))
        self.settings: Settings = {"cluster.id": "ab" * 16, "metrics.address": self.host}
        self.configure(settings)
        if self.is_secure:
            self.http_headers["Authorization"] = "Basic " + base64.b64encode(":".join(ADMIN).encode()).decode()
            self.box.env |= {
                "ACCORDD_USER": ADMIN[0],
                "ACCORDD_PASSWORD": ADMIN[1],
                "ACCORDD_TLS_CA": "keys/ca.crt",
                "ACCORDD_TLS_CERT": "keys/client-app.crt",
                "ACCORDD_TLS_KEY": "keys/client-app.key",
            }

    def create_keys(self, program: str) -> None:
        self.output(program, "keygen", "--config", self.config)
        if self.is_secure:
            self.write_password(ADMIN[1])
            self.output(program, "keygen", "--config", self.config, "--tls", "--client=app")

    def configure(self, changes: Settings) -> None:
        """Changes the settings for the nodes that start afterwards."""
        self.settings |= changes
        lines = []
        for key, value in self.settings.items():
            lines.append(f'{key} = "{value}"' if isinstance(value, str) else f"{key} = {str(value).lower()}")
        self.config.write_text("\n".join([*lines, *map(self.entry, self.nodes)]))

    def entry(self, node: int) -> str:
        site = f'data_centre = "{self.data_centres[node - 1]}"\n' if self.data_centres else ""
        return super().entry(node) + site

    def address(self, node: int) -> Address:
        return Address(self.host, PEER_PORTS + node, CLIENT_PORTS + node, CLIENT_PORTS + node + METRICS_OFFSET)

    def now(self) -> float:
        """The time of the nodes and commands."""
        return time.time() + self.shift

    def data(self, node: int) -> Path:
        return self.directory / f"data/node-{node}"

    def run(self, program: str, *args: str | Path) -> subprocess.CompletedProcess[str]:
        """Runs a command as the superuser."""
        return self.box.attempt(*args, program=program)

    def output(self, program: str, *args: str | Path) -> str:
        return output_of(self.run(program, *args))

    def spawn(self, program: str, *args: str | Path) -> subprocess.Popen[str]:
        """Starts a command, which ends with the cluster at the latest."""
        return self.box.pipe(*args, program=program)

    def launch(self, program: str, *nodes: int) -> None:
        for node in nodes:
            self.serve(node, program=program)

    def start(self, program: str, *nodes: int) -> None:
        """Starts the nodes and waits until all running ones are ready. If none is stopped, `status` must agree."""
        self.start_degraded(program, *nodes)
        if len(self.running) >= len(self.nodes):
            self.wait_healthy(timeout=TIMEOUT)

    def start_degraded(self, program: str, *nodes: int) -> None:
        """Like `start`, for a cluster in which `status` finds a problem."""
        self.launch(program, *nodes)
        self.start_nodes(timeout=TIMEOUT)

    def restart(self, program: str, changes: Settings) -> None:
        """Restarts all nodes with other settings."""
        self.shut_down(*self.running)
        self.configure(changes)
        self.start(program, *self.nodes)

    def problems(self, program: str) -> str:
        """The problems that `status` reports for all nodes, as JSON."""
        report = json.loads(self.run(program, "status", "--json", "--config", self.config).stdout)
        return json.dumps([node["problems"] for node in report["nodes"]])

    def wait_for_version(self, version: int) -> None:
        """A new cluster reaches its version only once its nodes have met."""
        wait_until(
            f"cluster version {version} is active",
            lambda: all(self.metric(node, "accordd_cluster_version") >= version for node in self.nodes),
        )

    def metrics(self, node: int, path: str = "/metrics") -> dict[str, float]:
        samples = (line.rsplit(" ", 1) for line in self.get(node, path).splitlines() if line[:1].isalpha())
        return {name: float(value) for name, value in samples}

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
            timestamp_generator=lambda: round(self.now() * 1e6),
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
            if self.shift != 0:
                # This process has the machine's clock. The nodes and commands still check the dates.
                context.verify_flags |= NO_CHECK_TIME
            options = {"ssl_context": context, "auth_provider": PlainTextAuthProvider(*login)}
        with self.driver(CLIENT_PORTS + node, **options) as connected:
            yield connected.connect()


@contextmanager
def stopped_cluster(
    nodes: list[int], settings: Settings, shift: float = 0, host: str | None = None, data_centres: Sequence[str] = ()
) -> Iterator[Cluster]:
    """A cluster without keys or data. Its nodes are killed in the end."""
    with ExitStack() as stack:
        yield Cluster(stack, nodes, settings, shift, host, data_centres)


@contextmanager
def released_cluster(
    count: int = 3,
    is_secure: bool = False,
    settings: Settings | None = None,
    shift: float = 0,
    data_centres: Sequence[str] = (),
) -> Iterator[Cluster]:
    """A running cluster of the released build, which has also created all keys."""
    assert OLD, "set ACCORDD_RELEASE_BINARY to the released build"
    settings = SETTINGS | (SECURE if is_secure else {}) | (settings or {})
    with stopped_cluster(list(range(1, count + 1)), settings, shift, data_centres=data_centres) as cluster:
        cluster.create_keys(OLD)
        cluster.start(OLD, *cluster.nodes)
        if RELEASED_VERSION >= 2:
            cluster.wait_for_version(int(settings.get(HOLD, RELEASED_VERSION)))
        yield cluster
