"""Runs three `accordd serve` processes for the driver tests."""

import json
import os
import secrets
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from enum import IntEnum
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
# The nodes share one port number, because gocql and the Node driver identify a node by its IP address.
HOSTS = ["127.0.0.1", "127.0.0.2", "127.0.0.3"]
TIMEOUT_S = 120
METRICS_PORT_OFFSET = 1000


class Security(IntEnum):
    """What a cluster requires of clients. Each level includes the previous ones."""

    NONE = 0
    LOGINS = 1
    TLS = 2
    CLIENT_CERTIFICATES = 3


@contextmanager
def reserved_ports() -> Iterator[tuple[int, int]]:
    """Yields a client port and a peer port. A listener on the port below them keeps concurrent tests away."""
    for guard in range(25_000, 25_999, 3):
        client, peer = guard + 1, guard + 2
        with ExitStack() as stack:
            try:
                stack.enter_context(socket.create_server((HOSTS[0], guard)))
                for host in HOSTS:
                    for port in (client, peer, client + METRICS_PORT_OFFSET):
                        socket.create_server((host, port)).close()
            except OSError:
                continue
            yield client, peer
            return
    raise RuntimeError(f"cannot bind a port between 25000 and 25999 on all of {HOSTS}")


class Nodes:
    """The configuration, data directory and processes of one cluster."""

    def __init__(
        self,
        binary: str,
        port: int,
        peer_port: int,
        security: Security = Security.NONE,
        settings: str = "",
        data_centres: Sequence[str] = (),
    ) -> None:
        self.binary = binary
        self.port = port
        self.dir = Path(tempfile.mkdtemp(prefix="accordd-drivers-"))
        self.running: dict[int, subprocess.Popen[bytes]] = {}
        text = (ROOT / "config/three-node.toml").read_text()
        for index, host in enumerate(HOSTS):
            text = text.replace(f"127.0.0.1:{7401 + index}", f"{host}:{peer_port}")
            text = text.replace(f"127.0.0.1:{9042 + index}", f"{host}:{port}")
        for node, name in enumerate(data_centres, 1):
            text = text.replace(f"{{ id = {node},", f'{{ id = {node}, data_centre = "{name}",')
        self.config = self.dir / "config/three-node.toml"
        self.config.parent.mkdir()
        self.tls_files: dict[str, Path] = {}
        # Gives the sub-commands their credentials.
        self.environment = dict(os.environ)
        self.config.write_text(text + settings + self._secure(security))
        keygen = [binary, "keygen", "--config", str(self.config)]
        subprocess.run(keygen, check=True, stdout=subprocess.DEVNULL)
        if security >= Security.CLIENT_CERTIFICATES:
            subprocess.run([*keygen, "--tls", "--client", "app"], check=True, stdout=subprocess.DEVNULL)

    def _secure(self, security: Security) -> str:
        """Sets the clients' credentials and returns the matching sections of the configuration."""
        text, keys = "", self.config.with_name("keys")
        if security >= Security.LOGINS:
            password, file = secrets.token_hex(16), self.config.with_name("admin.password")
            file.touch(0o600)
            file.write_text(password)
            self.environment |= {"ACCORDD_USER": "admin", "ACCORDD_PASSWORD": password}
            text += f'[auth]\nenabled = true\nhash_cost = 4\nsuperuser_password_file = "{file.name}"\n'
        if security >= Security.TLS:
            self.tls_files["ca"] = keys / "ca.crt"
            text += '[tls]\nclients = "required"\npeers = "required"\n'
        if security >= Security.CLIENT_CERTIFICATES:
            self.tls_files |= {"cert": keys / "client-app.crt", "key": keys / "client-app.key"}
            text += 'client_certificates = "required"\n'
        self.environment |= {f"ACCORDD_TLS_{name.upper()}": str(path) for name, path in self.tls_files.items()}
        return text

    def cql(self, script: str) -> None:
        command = [self.binary, "cql", "--contact", f"{HOSTS[0]}:{self.port}", "--no-footer"]
        subprocess.run(command, input=script.encode(), env=self.environment, check=True)

    def start(self, node: int) -> None:
        command = [self.binary, "serve", "--config", str(self.config), "--node", str(node)]
        with (self.dir / f"node-{node}.log").open("ab") as log:
            self.running[node] = subprocess.Popen(command, stdout=log, stderr=log)

    def wait_until_healthy(self) -> None:
        deadline = time.monotonic() + TIMEOUT_S
        while (status := self._status()).returncode != 0:
            exited = [node for node, process in self.running.items() if process.poll() is not None]
            if exited or time.monotonic() > deadline:
                raise RuntimeError(f"the cluster is not healthy (exited nodes: {exited}): {status.stdout}")
            time.sleep(0.1)

    def count_up_and_down(self) -> tuple[int, int]:
        report = json.loads(self._status().stdout)
        return report["up"], report["down"]

    def _status(self) -> subprocess.CompletedProcess[str]:
        command = [self.binary, "status", "--config", str(self.config), "--json", "--timeout", "20"]
        return subprocess.run(command, env=self.environment, capture_output=True, text=True, check=False)

    def kill(self, node: int) -> None:
        process = self.running.pop(node)
        process.kill()
        process.wait()

    def stop(self) -> None:
        """Sends SIGTERM to every node and checks that it exits cleanly."""
        for process in self.running.values():
            process.terminate()
        codes = {node: process.wait(TIMEOUT_S) for node, process in self.running.items()}
        assert not any(codes.values()), f"exit codes by node: {codes}"


@contextmanager
def three_nodes(
    binary: str,
    security: Security = Security.NONE,
    settings: str = "",
    cluster_keys: str = "",
    data_centres: Sequence[str] = (),
) -> Iterator[Nodes]:
    """Yields a healthy cluster. After a failure, prints the end of each log and keeps the directory.

    `settings` are further sections of the configuration, and `cluster_keys` further lines of its `[cluster]`.
    """
    with reserved_ports() as ports:
        nodes = Nodes(binary, *ports, security, settings, data_centres)
        nodes.config.write_text(nodes.config.read_text().replace("[cluster]\n", "[cluster]\n" + cluster_keys))
        try:
            for node in (1, 2, 3):
                nodes.start(node)
            nodes.wait_until_healthy()
            yield nodes
        except BaseException:
            for path in sorted(nodes.dir.glob("*.log")):
                print(f"--- {path}\n{path.read_text()[-3000:]}", file=sys.stderr)
            raise
        finally:
            for node in list(nodes.running):
                nodes.kill(node)
        shutil.rmtree(nodes.dir)
