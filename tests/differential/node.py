"""Starts a temporary one-node accordd cluster."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from ..launcher import LOGINS, Cluster, Sandbox

SETTINGS = '[journal]\nsync = "periodic"\n'
CLUSTER_KEYS = 'name = "differential"'


@contextmanager
def temporary_node(binary: Path, admin_password: str = "") -> Iterator[str]:
    """Yields the node's client address. The node and its data are removed afterwards. A password turns logins on."""
    with ExitStack() as stack:
        cluster = Cluster(Sandbox(stack, binary))
        cluster.id = "d1ff0000000000000000000000000001"
        cluster.write_password(admin_password)
        cluster.create([1], SETTINGS + (LOGINS if admin_password else ""), CLUSTER_KEYS)
        cluster.start_nodes(1)
        yield cluster.contact(1)
