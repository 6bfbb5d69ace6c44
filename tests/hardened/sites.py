"""Nodes in several data centres, for the tests of hardened tables."""

import re
from collections.abc import Iterable
from functools import partial
from typing import Self

from ..operations.support import Nodes, OperationsTest, Sandbox

HARDENED_ONLY = "[quorum]\nhardened_only = true"
KEYS = range(20)


class Sites(Nodes):
    """`data_centres` has that of each node."""

    def __init__(self, box: Sandbox, data_centres: str, settings: str = "", cluster_keys: str = "") -> None:
        self.data_centres = data_centres.split()
        self.settings = settings
        super().__init__(box, "cluster", len(self.data_centres), settings, cluster_keys=cluster_keys)

    def entry(self, node: int) -> str:
        return f'{super().entry(node)}data_centre = "{self.data_centres[node - 1]}"\n'

    def is_ready(self, node: int) -> bool:
        if HARDENED_ONLY not in self.settings:
            return self.metric(node, "accordd_ready") == 1 and self.has_active_version(node)
        return self.metric(node, "accordd_ready") == 1

    def has_active_version(self, node: int) -> bool:
        held = re.search(r"hold_version = (\d+)", self.box.read(self.config_file(node)))
        return self.metric(node, "accordd_cluster_version") == (int(held[1]) if held else 7)

    def start(self) -> Self:
        super().start()
        # The nodes have connected once none of them misses a peer.
        for node in self.ids:
            self.wait_for_node(node, "has its peers", partial(self.has_peers, node))
        return self

    def has_peers(self, node: int) -> bool:
        if HARDENED_ONLY in self.settings:
            return not re.search(r'condition="node_down".*} [1-9]', self.get(node, "/metrics"))
        return self.metric(node, "accordd_link_connected") == len(self.ids) - 1

    def admin(self, *args: str) -> tuple[str, ...]:
        return ("hardened", self.config, *args)

    def shell(self, text: str, contacts: Iterable[int] = ()) -> tuple[str, ...]:
        options = ("--key=app.key", "--format=csv", "--timeout=60")
        return ("cql", *self.contacts(contacts or self.ids), *options, "-e", text)


def keyspace(name: str, verb: str = "CREATE", **counts: int) -> str:
    return f"{verb} KEYSPACE {name} WITH replication = { {'class': 'NetworkTopologyStrategy', **counts} }"


def table(name: str, options: str = "{}") -> str:
    return f"CREATE TABLE {name} (p int PRIMARY KEY, v int) WITH hardened = true AND hardened_options = {options}"


class SitesTest(OperationsTest):
    nodes: Sites

    def create(self, *statements: str) -> str:
        """Runs DDL for the keyspace k, lets a client write it, and returns all that the first command has printed."""
        result = self.box.attempt(*self.nodes.admin("ddl", *statements))
        self.assertEqual(result.returncode, 0, result.stderr)
        self.box.run(*self.nodes.admin("add-client", "app", "--out=app.key", "--write=k"))
        return result.stdout + result.stderr

    def write(self, value: int, name: str = "k.t") -> None:
        self.box.run(*self.nodes.shell("".join(f"INSERT INTO {name} (p, v) VALUES ({p}, {value});" for p in KEYS)))

    def assert_rows(self, value: int, name: str = "k.t") -> None:
        rows = self.box.run(*self.nodes.shell(f"SELECT p, v FROM {name}")).split()[1:]
        self.assertEqual(sorted(rows), sorted(f"{p},{value}" for p in KEYS))
