"""Starts, watches and stops the accordd processes of all Python tests and benchmarks."""

import os
import re
import secrets
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterable, Mapping
from contextlib import ExitStack, closing, suppress
from http.client import HTTPConnection
from pathlib import Path
from signal import SIGHUP, SIGKILL, SIGTERM, Signals
from typing import NamedTuple

ROOT = Path(__file__).resolve().parents[1]
HOST = "127.0.0.1"
TIMEOUT_S = 180
BLOCK = 20
# With the offsets from -2000 to 1000, these stay below the ephemeral range.
PORTS = range(30_000, 31_000, BLOCK)
# By default, a node serves metrics this far above its client port.
METRICS_OFFSET = 1000
LOGINS = '[auth]\nenabled = true\nhash_cost = 4\nsuperuser_password_file = "password"'


def with_long_quorum_timeout(settings: str) -> str:
    """Adds `[quorum] timeout` to `settings`, unless they have it.

    A replica creates its store with the first table, and on busy cores the next request can outlast the default.
    """
    # The settings are not parsed, because a test may give invalid ones on purpose.
    before, _, after = settings.partition("[quorum]")
    if "\ntimeout =" in after.partition("\n[")[0]:
        return settings
    return f'{before}\n[quorum]\ntimeout = "8s"\n{after}'


def wait_until[T](
    what: str, condition: Callable[[], T | None], timeout: float = TIMEOUT_S, pause: float | None = None
) -> T:
    """Polls `condition` until its result is true. An OSError, such as that of a closed port, counts as false.

    Pass `pause` only to catch a state that passes quickly.
    """
    deadline = time.monotonic() + timeout
    while (polled_at := time.monotonic()) < deadline:
        with suppress(OSError):
            if result := condition():
                return result
        # A costly poll, such as one that runs a command, would otherwise take the CPU from the nodes.
        time.sleep(pause or min(max(10 * (time.monotonic() - polled_at), 0.02), 0.5))
    raise TimeoutError(f"timed out waiting until {what}")


def get(port: int, path: str, headers: Mapping[str, str] | None = None, host: str = HOST) -> tuple[int, str]:
    """The status and the body of an HTTP response."""
    with closing(HTTPConnection(host, port, timeout=TIMEOUT_S)) as connection:
        connection.request("GET", path, headers=headers or {})
        response = connection.getresponse()
        return response.status, response.read().decode()


def claim(port: int, host: str = HOST) -> int:
    """Fails if the port is taken, so that no request reaches another program."""
    socket.create_server((host, port)).close()
    return port


def output_of(done: subprocess.CompletedProcess[str]) -> str:
    """The standard output of a command that must have succeeded."""
    if done.returncode != 0:
        command = " ".join(map(str, done.args))
        raise RuntimeError(f"{command} failed with code {done.returncode}:\n{done.stdout[-2000:]}{done.stderr[-2000:]}")
    return done.stdout


def replication(factor: int) -> str:
    return f"WITH replication = {{'class': 'SimpleStrategy', 'replication_factor': {factor}}}"


class Sandbox:
    """A temporary directory and the processes in it. Closing `stack` removes them.

    Commands run `binary` unless they name another `program`. Their `env` adds to that of the sandbox.
    """

    def __init__(self, stack: ExitStack, binary: str | Path, timeout: float | None = TIMEOUT_S) -> None:
        """`timeout` limits each command that runs in the foreground."""
        self.stack, self.binary, self.timeout = stack, str(Path(binary).resolve()), timeout
        self.dir = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="accordd-sandbox-")))
        self.env = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")}
        stack.push(self._attach_logs)

    def _attach_logs(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        if isinstance(error, Exception):
            for log in sorted(self.dir.rglob("node-*.log")):
                error.add_note(f"--- {log.name}\n{log.read_text(errors='replace')[-3000:]}")

    def reserve_ports(self, offsets: tuple[int, ...] = (0,)) -> int:
        """Returns the first of 19 free ports, which a listener below them keeps other processes away from.

        The listener also reserves the 19 ports at each of `offsets`, which are multiples of 1000.
        """

        def reserve() -> int | None:
            for guard in PORTS:
                with ExitStack() as attempt, suppress(OSError):
                    attempt.enter_context(socket.create_server((HOST, guard)))
                    for port in range(guard + 1, guard + BLOCK):
                        for offset in offsets:
                            claim(port + offset)
                    self.stack.push(attempt.pop_all())
                    return guard + 1
            return None

        return wait_until(f"{BLOCK} ports in {PORTS} are free", reserve)

    def attempt(
        self, *args: str | Path, program: str | None = None, stdin: str | None = None
    ) -> subprocess.CompletedProcess[str]:
        command = [program or self.binary, *args]
        return subprocess.run(
            command, input=stdin, capture_output=True, text=True, cwd=self.dir, env=self.env, timeout=self.timeout
        )

    def run(self, *args: str | Path, program: str | None = None, stdin: str | None = None) -> str:
        return output_of(self.attempt(*args, program=program, stdin=stdin))

    def spawn(
        self, log: str, *args: str, program: str | None = None, env: dict[str, str] | None = None, append: bool = False
    ) -> subprocess.Popen[bytes]:
        """Starts a process whose output goes to the file `log`."""
        command = [program or self.binary, *args]
        with (self.dir / log).open("a" if append else "w") as out:
            process = subprocess.Popen(command, stdout=out, stderr=out, cwd=self.dir, env=self.env | (env or {}))
        self.stack.callback(process.wait)
        self.stack.callback(process.kill)
        return process

    def pipe(
        self, *args: str | Path, program: str | None = None, env: dict[str, str] | None = None
    ) -> subprocess.Popen[str]:
        """Starts a process whose standard output the caller reads."""
        command = [program or self.binary, *args]
        process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True, cwd=self.dir, env=self.env | (env or {}))
        self.stack.enter_context(process)
        self.stack.callback(process.kill)
        return process

    def read(self, file: str) -> str:
        return (self.dir / file).read_text()

    def await_output(self, process: subprocess.Popen[bytes], log: str, text: str) -> None:
        wait_until(f"{log} has {text!r}", lambda: text in self.read(log) or process.poll() is not None)
        if text not in self.read(log):
            raise RuntimeError(f"{log} lacks {text!r}:\n{self.read(log)[-3000:]}")


class Address(NamedTuple):
    """Where a node listens."""

    host: str
    peer_port: int
    client_port: int
    metrics_port: int


class Cluster:
    """The `accordd serve` processes of one cluster in a sandbox. A subclass may choose other addresses and files."""

    # From a node's peer port to its client port. It limits the number of nodes.
    client_offset = 5
    # An earlier run of a node otherwise stays in its log.
    replaces_logs = False

    def __init__(self, box: Sandbox, port: int | None = None) -> None:
        """The nodes listen above `port`, or on reserved ports."""
        self.box = box
        self.port = port or box.reserve_ports((0, METRICS_OFFSET))
        self.id = secrets.token_hex(16)
        self.running: dict[int, subprocess.Popen[bytes]] = {}
        self.http_headers: dict[str, str] = {}

    def address(self, node: int) -> Address:
        client_port = self.port + node + self.client_offset
        return Address(HOST, self.port + node, client_port, client_port + METRICS_OFFSET)

    def config_file(self, node: int) -> str:
        return "cluster.toml"

    def log_file(self, node: int) -> str:
        return f"node-{node}.log"

    def client_port(self, node: int) -> int:
        return self.address(node).client_port

    def metrics_port(self, node: int) -> int:
        return self.address(node).metrics_port

    def contact(self, node: int) -> str:
        return f"{self.address(node).host}:{self.client_port(node)}"

    def contacts(self, nodes: Iterable[int] = ()) -> list[str]:
        """The options that name these nodes, or else the running ones."""
        return [f"--contact={self.contact(node)}" for node in nodes or self.running]

    def entry(self, node: int) -> str:
        """A node's section of the configuration."""
        peer = f"{self.address(node).host}:{self.address(node).peer_port}"
        return f'[[cluster.nodes]]\nid = {node}\npeer_addr = "{peer}"\nclient_addr = "{self.contact(node)}"\n'

    def config_text(self, nodes: Iterable[int], settings: str = "", cluster_keys: str = "") -> str:
        """`settings` are further sections, and `cluster_keys` further lines of `[cluster]`."""
        return f'{settings}\n[cluster]\nid = "{self.id}"\n{cluster_keys}\n' + "".join(map(self.entry, nodes))

    def create(self, nodes: Iterable[int], settings: str = "", cluster_keys: str = "") -> None:
        """Writes cluster.toml, and creates the keys."""
        nodes = list(nodes)
        for host, *ports in map(self.address, nodes):
            for port in ports:
                claim(port, host)
        (self.box.dir / "cluster.toml").write_text(self.config_text(nodes, settings, cluster_keys))
        self.box.run("keygen", "--config=cluster.toml")

    def write_password(self, password: str) -> None:
        """Writes the superuser's password to the file that LOGINS names."""
        file = (self.box.dir / self.config_file(1)).with_name("password")
        file.touch(0o600)
        file.write_text(password)

    def serve(
        self, node: int, *options: str, program: str | None = None, env: dict[str, str] | None = None
    ) -> subprocess.Popen[bytes]:
        """Starts a node, and does not wait for it."""
        args = ("serve", f"--config={self.config_file(node)}", f"--node={node}", *options)
        process = self.box.spawn(self.log_file(node), *args, program=program, env=env, append=not self.replaces_logs)
        self.running[node] = process
        return process

    def wait_for_node(self, node: int, what: str, condition: Callable[[], object], timeout: float = TIMEOUT_S) -> None:
        """Like `wait_until`, but fails as soon as the node exits, and shows its log."""
        process = self.running[node]
        with suppress(TimeoutError):
            wait_until(what, lambda: process.poll() is not None or condition(), timeout)
            if process.returncode is None:
                return
        cause = "timed out" if process.returncode is None else f"it exited with code {process.returncode}"
        raise RuntimeError(f"waiting until node {node} {what}: {cause}\n{self.log(node)[-3000:]}")

    def wait_ready(self, node: int, links: int = 0, timeout: float = TIMEOUT_S) -> None:
        """Waits until a node is ready for clients, and is connected to at least `links` peers."""

        def is_ready() -> bool:
            self.get(node, "/health/ready")
            return links == 0 or self.metric(node, "accordd_link_connected") >= links

        self.wait_for_node(node, "is ready", is_ready, timeout)

    def start_nodes(self, *nodes: int, timeout: float = TIMEOUT_S) -> None:
        """Starts those of `nodes` that do not run, and waits until all running nodes are ready and connected."""
        for node in nodes:
            if node not in self.running:
                self.serve(node)
        for node in self.running:
            self.wait_ready(node, len(self.running) - 1, timeout)

    def wait_healthy(self, timeout: float = TIMEOUT_S) -> None:
        """Waits until `accordd status` finds no problem. The command is costly, so call `start_nodes` first."""
        status = ("status", f"--config={self.config_file(min(self.running))}", "--timeout=20")
        try:
            wait_until("status reports all well", lambda: self.box.attempt(*status).returncode == 0, timeout)
        except TimeoutError as error:
            error.add_note(self.box.attempt(*status).stdout)
            raise

    def stop(self, how: Signals, *nodes: int) -> list[int]:
        """Signals all of `nodes` at once, and returns their exit codes."""
        for node in nodes:
            self.running[node].send_signal(how)
        return [self.running.pop(node).wait(self.box.timeout) for node in nodes]

    def reload(self, node: int) -> str:
        """Has a node read its configuration again, and returns what it has logged meanwhile."""
        start = len(self.log(node))
        self.running[node].send_signal(SIGHUP)
        self.wait_for_node(node, "has reloaded", lambda: re.search("reload(ed)? the config", self.log(node)[start:]))
        return self.log(node)[start:]

    def kill(self, *nodes: int) -> None:
        self.stop(SIGKILL, *nodes)

    def kill_when_written(self, *nodes: int) -> None:
        """A replica journals an outcome after the client has its answer. A salvage omits a transaction without one."""
        pending = "accordd_journal_pending_bytes"
        wait_until("the journals are written", lambda: not any(self.metric(node, pending) for node in nodes))
        self.kill(*nodes)

    def shut_down(self, *nodes: int) -> None:
        codes = self.stop(SIGTERM, *nodes)
        assert not any(codes), f"nodes {nodes} exited with codes {codes}"

    def log(self, node: int) -> str:
        return self.box.read(self.log_file(node))

    def get(self, node: int, path: str) -> str:
        """The body of an HTTP response. Raises OSError unless its status is 200."""
        status, body = get(self.metrics_port(node), path, self.http_headers, self.address(node).host)
        if status != 200:
            raise OSError(f"node {node}: {path}: HTTP status {status}")
        return body

    def samples(self, node: int, name: str) -> list[float]:
        """The values of a metric, for all its labels."""
        return [float(value) for value in re.findall(rf"(?m)^{name}(?:{{.*}})? (\S+)$", self.get(node, "/metrics"))]

    def metric(self, node: int, name: str) -> float:
        """The sum over all labels, which is 0 if the node has no such metric."""
        return sum(self.samples(node, name))

    def per_node(self, name: str) -> list[int]:
        """The sum over all labels, for each running node by id. Each of them must have the metric."""
        found = [self.samples(node, name) for node in sorted(self.running)]
        if not all(found):
            raise RuntimeError(f"a node has no metric {name}")
        return [round(sum(samples)) for samples in found]

    def total(self, name: str) -> int:
        return sum(self.per_node(name))
