"""The four nodes of the tests and the benchmark of hardened tables."""

import re
from collections.abc import Iterable
from contextlib import ExitStack

from ..launcher import Cluster, Sandbox, replication

NODES = (1, 2, 3, 4)
REPLICATION = replication(4)


class FourNodes(Cluster):
    def __init__(
        self, stack: ExitStack, binary: str, settings: str = "", workers: int | None = 3, memory_max: str = ""
    ) -> None:
        # A benchmark's commands run for as long as its options say.
        super().__init__(Sandbox(stack, binary, timeout=None))
        self.dir, self.run, self.attempt = self.box.dir, self.box.run, self.box.attempt
        self.shows_links = "hardened_only" not in settings
        settings += '\n[node]\ndata_dir = "node-{id}"'
        if workers is not None:
            settings += f"\nworkers = {workers}"
        if memory_max:
            settings += f'\nmemory_max = "{memory_max}"'
        self.create(NODES, settings)

    def prepare_joiner(self, node: int) -> None:
        """Adds a fifth node to the configuration, and creates its keys."""
        with (self.dir / "cluster.toml").open("a") as config:
            config.write(self.entry(node))
        self.run("keygen", "--config=cluster.toml", f"--add={node}")

    def contacts(self, nodes: Iterable[int] = NODES) -> list[str]:
        """A client of hardened tables is also told of the nodes that are down."""
        return super().contacts(nodes)

    def admin(self, *args: str) -> str:
        return self.run("hardened", "--config=cluster.toml", *args)

    def start(self, *nodes: int) -> None:
        """Starts those of the nodes that do not run, and waits until all running nodes are ready and connected."""
        for node in set(nodes) - set(self.running):
            self.serve(node)
        for node in self.running:
            self.wait_ready(node, len(self.running) - 1 if self.shows_links else 0)

    def wait_for(self, node: int, path: str, pattern: str) -> None:
        self.wait_for_node(node, f"shows {pattern!r} in {path}", lambda: re.search(pattern, self.get(node, path)))
