"""The clusters of the operations tests. ACCORDD_BINARY names the program."""

import os
import shutil
import unittest
from collections.abc import Iterable
from contextlib import ExitStack
from functools import partial
from typing import Self

from ..launcher import (
    HOST,
    LOGINS,
    TIMEOUT_S,
    Address,
    Cluster,
    Sandbox,
    get,
    replication,
    wait_until,
    with_long_quorum_timeout,
)

__all__ = ["HOST", "LOGINS", "TIMEOUT_S", "Nodes", "OperationsTest", "Sandbox", "get", "replication", "wait_until"]


class Nodes(Cluster):
    """Up to six nodes with two command stores each, in the folder `name` of a sandbox. Each has its own file."""

    replaces_logs = True

    def __init__(
        self,
        box: Sandbox,
        name: str,
        count: int,
        settings: str = "",
        like: Nodes | None = None,
        deadline: str | None = None,
        cluster_keys: str = "",
    ) -> None:
        """With `like`, the cluster has the same id and administrator as that one.

        `deadline` replaces `client_deadline` and shortens `gc_margin`. Each step of a move or a rebuild waits for both.
        """
        if deadline:
            settings += f'\n[timeouts]\nclient_deadline = "{deadline}"\ngc_margin = "500ms"'
        super().__init__(box, box.reserve_ports())
        self.name, self.ids = name, range(1, count + 1)
        self.login: list[str] = []
        self.version = 7
        self.config = f"--config={name}/cluster.toml"
        (box.dir / name / "keys").mkdir(parents=True)
        if like:
            self.id = like.id
            for file in ("keys/admin.secret", "keys/admin.public"):
                (box.dir / name / file).write_text(box.read(f"{like.name}/{file}"))
        text = self.config_text(self.ids, f"{settings}\n[node]\nstores = 2", cluster_keys)
        (box.dir / name / "cluster.toml").write_text(text)
        for node in self.ids:
            self.write_config(node, text)
        box.run("keygen", self.config, *(f"--add={node}" for node in self.ids if like))

    @classmethod
    def with_logins(cls, box: Sandbox, name: str, count: int, password: str, settings: str = "") -> Nodes:
        nodes = cls(box, name, count, f"{LOGINS}\n{settings}")
        nodes.write_password(password)
        nodes.login = ["--user=admin", f"--password={password}"]
        return nodes

    def address(self, node: int) -> Address:
        return Address(HOST, self.port + 6 + node, self.port + node, self.port + 12 + node)

    def config_text(self, nodes: Iterable[int], settings: str = "", cluster_keys: str = "") -> str:
        return super().config_text(nodes, with_long_quorum_timeout(settings), cluster_keys)

    def config_file(self, node: int) -> str:
        return f"{self.name}/{node}.toml"

    def log_file(self, node: int) -> str:
        return f"{self.name}/{node}.log"

    def write_config(self, node: int, text: str) -> None:
        (self.box.dir / self.config_file(node)).write_text(f"{text}[metrics]\nport = {self.metrics_port(node)}\n")

    def prepare_joiner(self, node: int) -> None:
        """Writes the file of a further node, and creates its keys."""
        self.write_config(node, self.box.read(f"{self.name}/cluster.toml") + self.entry(node))
        self.box.run("keygen", f"--config={self.config_file(node)}", f"--add={node}")

    def start(self) -> Self:
        """Starts the nodes that do not run, and waits until all are ready."""
        for node in set(self.ids) - set(self.running):
            self.serve(node)
        for node in self.ids:
            self.wait_for_node(node, "is ready", partial(self.is_ready, node))
        return self

    def refound(self) -> None:
        """Starts the nodes with the same configuration and without their data, which goes to the folder `lost`."""
        self.kill(*self.running)
        shutil.move(self.box.dir / self.name / "data", self.box.dir / "lost")
        self.start()

    def fence(self, node: int) -> None:
        """Stops a node other than the first, and has it fenced. That uses up the next node id."""
        self.shut_down(node)
        # A replacement fences the node sooner than a test could fill the journals.
        spare = len(self.ids) + 1
        self.prepare_joiner(spare)
        replacement = ("replace", str(node), str(spare), "--yes", "--no-wait")
        self.box.run("node", f"--config={self.config_file(spare)}", *replacement)
        wait_until(f"node {node} is fenced", lambda: self.metric(1, "accordd_cluster_fenced_nodes"))
        self.box.run("node", self.config, "cancel", str(spare), "--yes")

    def is_ready(self, node: int) -> bool:
        links = len(self.ids) - 1
        wanted = {"accordd_ready": 1, "accordd_cluster_version": self.version, "accordd_link_connected": links}
        return all(self.metric(node, name) == value for name, value in wanted.items())

    def cql(self, text: str, *options: str) -> list[str]:
        """The lines of the results as CSV, without the first heading."""
        options = options or tuple(self.login)
        output = self.box.run("cql", *self.contacts(), *options, "--format=csv", "--timeout=60", "-e", text)
        return output.splitlines()[1:]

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
