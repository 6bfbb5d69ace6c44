"""Runs four `accordd serve` processes with a policy, for the tests and the benchmark of hardened tables."""

import http.client
import re
import secrets
import socket
import subprocess
import tempfile
import time
from contextlib import ExitStack, suppress
from pathlib import Path

HOST = "127.0.0.1"
NODES = (1, 2, 3, 4)
TIMEOUT_S = 120
# Offsets from a node's peer port.
CLIENT_PORT, METRICS_PORT = 5, 1005
REPLICATION = "WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 4}"


def reserve_ports(stack: ExitStack) -> int:
    """Returns a port whose listener keeps other clusters away from the next nine."""
    for guard in range(27_000, 27_990, 10):
        with ExitStack() as attempt, suppress(OSError):
            attempt.enter_context(socket.create_server((HOST, guard)))
            for node in NODES:
                for offset in (0, CLIENT_PORT, METRICS_PORT):
                    socket.create_server((HOST, guard + node + offset)).close()
            stack.push(attempt.pop_all())
            return guard
    raise RuntimeError("no ten ports between 27000 and 27999 are free")


class FourNodes:
    """A cluster in a temporary directory, which is also the working directory of its commands."""

    def __init__(self, stack: ExitStack, binary: str, settings: str = "", workers: int | None = 3) -> None:
        self.binary, self.port = str(Path(binary).resolve()), reserve_ports(stack)
        self.dir = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="accordd-hardened-")))
        self.peer_ports = {node: self.port + node for node in NODES}
        self.shows_links = "hardened_only" not in settings
        self.running: dict[int, subprocess.Popen[bytes]] = {}
        text = f'{settings}\n[node]\ndata_dir = "node-{{id}}"\n'
        if workers is not None:
            text += f"workers = {workers}\n"
        text += f'[cluster]\nid = "{secrets.token_hex(16)}"\n'
        for node in NODES:
            text += self.entry(node)
        (self.dir / "cluster.toml").write_text(text)
        self.run("keygen", "--config=cluster.toml")
        stack.callback(lambda: self.kill(*self.running))

    def entry(self, node: int) -> str:
        addresses = f'peer_addr = "{HOST}:{self.peer_ports[node]}"\nclient_addr = "{self.contact(node)}"\n'
        return f"[[cluster.nodes]]\nid = {node}\n{addresses}"

    def prepare_joiner(self, stack: ExitStack, node: int) -> None:
        """Adds a further node to the configuration, and creates its keys."""
        self.peer_ports[node] = reserve_ports(stack) + 1
        with (self.dir / "cluster.toml").open("a") as config:
            config.write(self.entry(node))
        self.run("keygen", "--config=cluster.toml", f"--add={node}")

    def client_port(self, node: int) -> int:
        return self.peer_ports[node] + CLIENT_PORT

    def contact(self, node: int) -> str:
        return f"{HOST}:{self.client_port(node)}"

    def contacts(self) -> list[str]:
        return [f"--contact={self.contact(node)}" for node in NODES]

    def attempt(self, *args: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run([self.binary, *args], capture_output=True, text=True, cwd=self.dir, check=False)

    def run(self, *args: str) -> str:
        result = self.attempt(*args)
        if result.returncode != 0:
            raise RuntimeError(f"{' '.join(args)} failed:\n{result.stdout[-2000:]}{result.stderr[-2000:]}")
        return result.stdout

    def admin(self, *args: str) -> str:
        return self.run("hardened", "--config=cluster.toml", *args)

    def launch(self, node: int, *options: str) -> None:
        with (self.dir / f"{node}.log").open("a") as log:
            command = [self.binary, "serve", "--config=cluster.toml", f"--node={node}", *options]
            self.running[node] = subprocess.Popen(command, stderr=log, cwd=self.dir)

    def start(self, *nodes: int) -> None:
        """Starts those of the nodes that do not run, and waits until all running nodes are ready and linked."""
        for node in set(nodes) - set(self.running):
            self.launch(node)
        for node in self.running:
            self.wait_for(node, "/health/ready", "")
            if self.shows_links:
                self.wait_for(node, "/metrics", rf"(?s)(accordd_link_connected\S* 1\n.*){{{len(self.running) - 1}}}")

    def kill(self, *nodes: int) -> None:
        for node in nodes:
            self.running[node].kill()
            self.running.pop(node).wait()

    def wait_for(self, node: int, path: str, pattern: str) -> None:
        deadline = time.monotonic() + TIMEOUT_S
        while time.monotonic() < deadline and self.running[node].poll() is None:
            with suppress(OSError):
                if re.search(pattern, self.get(node, path)):
                    return
            time.sleep(0.05)
        raise RuntimeError(f"{path} of node {node} does not show {pattern!r}:\n{self.log(node)[-3000:]}")

    def log(self, node: int) -> str:
        return (self.dir / f"{node}.log").read_text()

    def get(self, node: int, path: str) -> str:
        connection = http.client.HTTPConnection(HOST, self.peer_ports[node] + METRICS_PORT, timeout=TIMEOUT_S)
        connection.request("GET", path, headers={"Connection": "close"})
        with connection.getresponse() as response:
            if response.status != 200:
                raise OSError(f"node {node}: {path}: HTTP status {response.status}")
            return response.read().decode()

    def metric(self, name: str) -> int:
        """The sum over the running nodes."""
        pattern = re.compile(rf"^{name} (\d+)$", re.MULTILINE)
        return sum(int(pattern.findall(self.get(node, "/metrics"))[0]) for node in self.running)
