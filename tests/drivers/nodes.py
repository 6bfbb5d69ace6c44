"""The three nodes of the driver tests, which run config/three-node.toml."""

import json
import secrets
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from enum import IntEnum
from pathlib import Path

# The scripts of this folder are run by their path, so Python does not search the repository's root.
sys.path.append(str(Path(__file__).resolve().parents[2]))

from tests.launcher import LOGINS, ROOT, TIMEOUT_S, Address, Cluster, Sandbox, wait_until, with_long_quorum_timeout

__all__ = ["HOSTS", "ROOT", "TIMEOUT_S", "Nodes", "Sandbox", "Security", "three_nodes", "wait_until"]

# The nodes share one port number, because gocql and the Node driver identify a node by its IP address.
HOSTS = ["127.0.0.1", "127.0.0.2", "127.0.0.3"]


class Security(IntEnum):
    """What a cluster requires of clients. Each level includes the previous ones."""

    NONE = 0
    LOGINS = 1
    TLS = 2
    CLIENT_CERTIFICATES = 3


class Nodes(Cluster):
    def __init__(
        self, box: Sandbox, security: Security, settings: str, cluster_keys: str, data_centres: Sequence[str]
    ) -> None:
        super().__init__(box)
        self.dir = box.dir
        text = (ROOT / "config/three-node.toml").read_text().replace("[cluster]\n", "[cluster]\n" + cluster_keys)
        for node, host in enumerate(HOSTS, 1):
            text = text.replace(f"127.0.0.1:{7400 + node}", f"{host}:{self.address(node).peer_port}")
            text = text.replace(f"127.0.0.1:{9041 + node}", self.contact(node))
        for node, name in enumerate(data_centres, 1):
            text = text.replace(f"{{ id = {node},", f'{{ id = {node}, data_centre = "{name}",')
        self.config = self.dir / "config/three-node.toml"
        self.config.parent.mkdir()
        self.tls_files: dict[str, Path] = {}
        self.config.write_text(text + with_long_quorum_timeout(settings) + self._secure(security))
        box.run("keygen", "--config", self.config)
        if security >= Security.CLIENT_CERTIFICATES:
            box.run("keygen", "--config", self.config, "--tls", "--client", "app")

    def _secure(self, security: Security) -> str:
        """Sets the clients' credentials and returns the matching sections of the configuration."""
        text, keys = "", self.config.with_name("keys")
        if security >= Security.LOGINS:
            password = secrets.token_hex(16)
            self.write_password(password)
            self.box.env |= {"ACCORDD_USER": "admin", "ACCORDD_PASSWORD": password}
            text += f"{LOGINS}\n"
        if security >= Security.TLS:
            self.tls_files["ca"] = keys / "ca.crt"
            text += '[tls]\nclients = "required"\npeers = "required"\n'
        if security >= Security.CLIENT_CERTIFICATES:
            self.tls_files |= {"cert": keys / "client-app.crt", "key": keys / "client-app.key"}
            text += 'client_certificates = "required"\n'
        self.box.env |= {f"ACCORDD_TLS_{name.upper()}": str(path) for name, path in self.tls_files.items()}
        return text

    def address(self, node: int) -> Address:
        return Address(HOSTS[node - 1], self.port + 1, self.port, self.port + 1 + node)

    def config_file(self, node: int) -> str:
        return f"config/node-{node}.toml"

    def serve(
        self, node: int, *options: str, program: str | None = None, env: dict[str, str] | None = None
    ) -> subprocess.Popen[bytes]:
        # With the shared file, all nodes would ask for the same metrics port on 127.0.0.1.
        metrics = f'\n[metrics]\naddress = "{HOSTS[node - 1]}"\nport = {self.metrics_port(node)}\n'
        (self.dir / self.config_file(node)).write_text(self.config.read_text() + metrics)
        return super().serve(node, *options, program=program, env=env)

    def start(self, *nodes: int) -> None:
        """Starts the nodes, and waits until the cluster is healthy."""
        self.start_nodes(*nodes)
        self.wait_healthy()

    def cql(self, script: str) -> None:
        self.box.run("cql", "--contact", self.contact(1), "--no-footer", stdin=script)

    def count_up_and_down(self) -> tuple[int, int]:
        report = json.loads(self.box.attempt("status", "--config", self.config, "--json", "--timeout", "20").stdout)
        return report["up"], report["down"]


@contextmanager
def three_nodes(
    binary: str,
    security: Security = Security.NONE,
    settings: str = "",
    cluster_keys: str = "",
    data_centres: Sequence[str] = (),
) -> Iterator[Nodes]:
    """Yields a healthy cluster.

    `settings` are further sections of the configuration, and `cluster_keys` further lines of its `[cluster]`.
    """
    with ExitStack() as stack:
        nodes = Nodes(Sandbox(stack, binary), security, settings, cluster_keys, data_centres)
        nodes.start(1, 2, 3)
        yield nodes
