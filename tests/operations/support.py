"""Runs accordd's commands and clusters in a temporary directory. ACCORDD_BINARY names the program."""

import http.client
import os
import re
import secrets
import socket
import subprocess
import tempfile
import time
import unittest
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import TypeVar

HOST = "127.0.0.1"
TIMEOUT_S = 180
BLOCK = 20
# Below the ephemeral range. The tests of `dev` also use the 2000 ports below these.
PORTS = range(31_000, 31_980, BLOCK)
LOGINS = '[auth]\nenabled = true\nhash_cost = 4\nsuperuser_password_file = "password"'

T = TypeVar("T")


def wait_until(what: str, condition: Callable[[], T | None]) -> T:
    deadline = time.monotonic() + TIMEOUT_S
    while time.monotonic() < deadline:
        polled_at = time.monotonic()
        with suppress(OSError):
            if result := condition():
                return result
        # A costly poll, such as one that runs a command, would otherwise take the CPU from the nodes.
        time.sleep(min(max(10 * (time.monotonic() - polled_at), 0.02), 0.5))
    raise TimeoutError(f"timed out waiting until {what}")


def get(port: int, path: str, headers: dict[str, str] | None = None) -> tuple[int, str]:
    connection = http.client.HTTPConnection(HOST, port, timeout=TIMEOUT_S)
    connection.request("GET", path, headers=headers or {})
    with connection.getresponse() as response:
        return response.status, response.read().decode()


def replication(factor: int) -> str:
    return f"WITH replication = {{'class': 'SimpleStrategy', 'replication_factor': {factor}}}"


class Sandbox:
    """A directory and the processes in it. Closing `stack` removes them."""

    def __init__(self, stack: ExitStack, binary: str) -> None:
        self.stack, self.binary = stack, str(Path(binary).resolve())
        self.dir = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="accordd-operations-")))
        self.env = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")}

    def reserve_ports(self, offsets: tuple[int, ...] = (0,)) -> int:
        """Returns the first of 19 free ports, which a listener below them keeps other processes away from.

        The listener also reserves the 19 ports at each of `offsets`, which are multiples of 1000.
        """
        for guard in PORTS:
            with ExitStack() as attempt, suppress(OSError):
                attempt.enter_context(socket.create_server((HOST, guard)))
                for port in range(guard + 1, guard + BLOCK):
                    for offset in offsets:
                        socket.create_server((HOST, port + offset)).close()
                self.stack.push(attempt.pop_all())
                return guard + 1
        raise RuntimeError(f"no {BLOCK} ports in {PORTS} are free")

    def attempt(self, *args: str) -> subprocess.CompletedProcess[str]:
        command = [self.binary, *args]
        return subprocess.run(
            command, capture_output=True, text=True, cwd=self.dir, env=self.env, timeout=TIMEOUT_S, check=False
        )

    def run(self, *args: str) -> str:
        result = self.attempt(*args)
        if result.returncode != 0:
            raise RuntimeError(f"{' '.join(args)} failed:\n{result.stdout[-2000:]}{result.stderr[-2000:]}")
        return result.stdout

    def spawn(self, log: str, *args: str, program: str | None = None) -> subprocess.Popen[bytes]:
        """Starts a process whose output replaces the file `log`."""
        with (self.dir / log).open("w") as out:
            command = [program or self.binary, *args]
            process = subprocess.Popen(command, stdout=out, stderr=out, cwd=self.dir, env=self.env)
        self.stack.callback(process.wait)
        self.stack.callback(process.kill)
        return process

    def read(self, file: str) -> str:
        return (self.dir / file).read_text()

    def await_output(self, process: subprocess.Popen[bytes], log: str, text: str) -> None:
        wait_until(f"{log} has {text!r}", lambda: text in self.read(log) or process.poll() is not None)
        if text not in self.read(log):
            raise RuntimeError(f"{log} lacks {text!r}:\n{self.read(log)[-3000:]}")


class Nodes:
    """Up to six `accordd serve` processes with two command stores each, in the folder `name` of a sandbox."""

    def __init__(
        self,
        box: Sandbox,
        name: str,
        count: int,
        settings: str = "",
        like: "Nodes | None" = None,
        deadline: str | None = None,
    ) -> None:
        """With `like`, the cluster has the same id and administrator as that one.

        `deadline` replaces `client_deadline` and shortens `gc_margin`. Each step of a move or a rebuild waits for both.
        """
        if deadline:
            settings += f'\n[timeouts]\nclient_deadline = "{deadline}"\ngc_margin = "500ms"'
        self.box, self.name, self.ids, self.port = box, name, range(1, count + 1), box.reserve_ports()
        self.id: str = like.id if like else secrets.token_hex(16)
        self.login: list[str] = []
        self.config = f"--config={name}/cluster.toml"
        self.running: dict[int, subprocess.Popen[bytes]] = {}
        (box.dir / name / "keys").mkdir(parents=True)
        text = f'{settings}\n[node]\nstores = 2\n[cluster]\nid = "{self.id}"\n'
        for node in self.ids:
            text += f'[[cluster.nodes]]\nid = {node}\npeer_addr = "{HOST}:{self.port + 6 + node}"\n'
            text += f'client_addr = "{self.contact(node)}"\n'
        (box.dir / name / "cluster.toml").write_text(text)
        for node in self.ids:
            (box.dir / name / f"{node}.toml").write_text(f"{text}[metrics]\nport = {self.metrics_port(node)}\n")
        if like:
            for file in ("keys/admin.secret", "keys/admin.public"):
                (box.dir / name / file).write_text(box.read(f"{like.name}/{file}"))
        box.run("keygen", self.config, *(f"--add={node}" for node in self.ids if like))

    @classmethod
    def with_logins(cls, box: Sandbox, name: str, count: int, password: str, settings: str = "") -> "Nodes":
        nodes = cls(box, name, count, f"{LOGINS}\n{settings}")
        (box.dir / name / "password").write_text(password)
        nodes.login = ["--user=admin", f"--password={password}"]
        return nodes

    def contact(self, node: int) -> str:
        return f"{HOST}:{self.port + node}"

    def contacts(self) -> list[str]:
        return [f"--contact={self.contact(node)}" for node in self.running]

    def metrics_port(self, node: int) -> int:
        return self.port + 12 + node

    def metric(self, node: int, name: str) -> float:
        text = get(self.metrics_port(node), "/metrics")[1]
        return sum(float(value) for value in re.findall(rf"(?m)^{name}(?:{{.*}})? (\S+)$", text))

    def start(self) -> "Nodes":
        """Starts the nodes that do not run, and waits until all are ready."""
        for node in set(self.ids) - set(self.running):
            arguments = ("serve", f"--config={self.name}/{node}.toml", f"--node={node}")
            self.running[node] = self.box.spawn(f"{self.name}/{node}.log", *arguments)
        wanted = {"accordd_ready": 1, "accordd_cluster_version": 3, "accordd_link_connected": len(self.ids) - 1}
        wait_until("all nodes are ready", lambda: all(self.metric(n, m) == wanted[m] for n in self.ids for m in wanted))
        return self

    def kill(self, *nodes: int) -> None:
        for node in nodes:
            self.running[node].kill()
            self.running.pop(node).wait()

    def cql(self, text: str, *options: str) -> list[str]:
        """The lines of the results as CSV, without the first heading."""
        options = options or tuple(self.login)
        return self.box.run("cql", *self.contacts(), *options, "--format=csv", "--timeout=60", "-e", text).splitlines()[
            1:
        ]

    def backup(self, action: str, location: str, *options: str) -> tuple[str, ...]:
        """The arguments of `accordd backup create` or `restore`."""
        return ("backup", action, location, self.config, *self.login, *options)


class OperationsTest(unittest.TestCase):
    def setUp(self) -> None:
        self.box = Sandbox(self.enterContext(ExitStack()), os.environ["ACCORDD_BINARY"])

    def assert_fails(self, code: int, pattern: str, *args: str) -> None:
        result = self.box.attempt(*args)
        self.assertEqual(result.returncode, code, result.stdout + result.stderr)
        self.assertRegex(result.stderr, pattern)
