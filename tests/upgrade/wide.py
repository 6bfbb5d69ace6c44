"""So many rows of cluster version 1 that their migration takes two steps."""

import re

from cassandra.cluster import Session

from .cluster import Cluster, wait_until
from .dataset import FULL
from .release import NEW

ROWS = 400
PARTITIONS = 40
VALUE_BYTES = 100_000


def compressible_values() -> list[bytes]:
    return [c.to_bytes(4, "big") * (VALUE_BYTES // 4) for c in range(ROWS)]


def write(session: Session, values: list[bytes]) -> None:
    session.execute(f"CREATE TABLE up.wide (p int, c int, v blob, PRIMARY KEY (p, c)) WITH {FULL}")
    insert = session.prepare("INSERT INTO up.wide (p, c, v) VALUES (?, ?, ?)")
    for c, value in enumerate(values):
        session.execute(insert, [c % PARTITIONS, c, value])
    session.execute("DELETE FROM up.wide WHERE p = 0")


def interrupt_migration(cluster: Cluster, node: int) -> None:
    """Starts a node with the current build, and kills it after the first step."""
    cluster.serve(node, program=NEW)
    # A node that has nothing to migrate would run for ever.
    found = wait_until(
        "it migrates", lambda: re.search(".*(migrating the rows|caught_up).*", cluster.log(node)), pause=0.001
    )
    cluster.kill(node)
    line = found[0]
    assert "migrating the rows" in line, f"node {node} did not migrate its rows: {line}"


def verify(cluster: Cluster, node: int, values: list[bytes]) -> None:
    rows = {(c % PARTITIONS, c): value for c, value in enumerate(values) if c % PARTITIONS != 0}
    with cluster.session(node) as session:
        read = session.prepare("SELECT p, c, v FROM up.wide WHERE p = ?")
        found = {(row.p, row.c): row.v for p in range(PARTITIONS) for row in session.execute(read, [p])}
    assert found == rows, f"node {node} has {len(found)} of {len(rows)} rows"
