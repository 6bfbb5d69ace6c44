"""What the faults need of a database: three nodes, each in a network namespace of its own."""

import subprocess
from abc import ABC, abstractmethod
from collections.abc import Iterable
from contextlib import AbstractContextManager
from signal import Signals

from tests.containers.network import Host, Network

from .load import Request

NODES = (1, 2, 3)
# A longer packet has data. Bare acknowledgements pass a one-way fault, or TCP would stop the other direction too.
WITH_DATA = "ip length > 80"


class Subject(ABC):
    name: str

    def __init__(self, network: Network) -> None:
        self.box = network.box
        self.hosts = {node: Host(network) for node in NODES}
        self.running: dict[int, subprocess.Popen[bytes]] = {}

    def drop_packets(self, directions: Iterable[tuple[int, int]], which: str = "") -> None:
        """Replaces the faults of the network. It drops the packets that match `which`, from each node to each other."""
        addresses = [(self.hosts[source].address, self.hosts[target].address) for source, target in directions]
        rules = "".join(f"ip saddr {source} ip daddr {target} {which} drop\n" for source, target in addresses)
        table = "table bridge faults"
        chain = f"chain links {{\ntype filter hook forward priority 0\n{rules}}}"
        self.box.run("-f", "-", program="nft", stdin=f"{table}\ndelete {table}\n{table} {{\n{chain}\n}}\n")

    def stop(self, node: int, how: Signals) -> None:
        self.running[node].send_signal(how)
        self.running.pop(node).wait(self.box.timeout)

    @abstractmethod
    def serve(self, node: int) -> None:
        """Starts a node, and does not wait for it."""

    @abstractmethod
    def wait_healthy(self) -> None: ...

    @abstractmethod
    def by_rank(self) -> list[int]:
        """The nodes, beginning with the one whose failure costs most."""

    @abstractmethod
    def client(self) -> AbstractContextManager[None]:
        """Connects the client that `send` uses."""

    @abstractmethod
    def send(self, request: Request, node: int | None = None) -> None:
        """Starts a request through this node, or else through each node in turn."""
