"""Scans by the Java driver's token ranges, on one node and after a node's removal. Usage: token_ranges.py BINARY"""

import os
import subprocess
import sys
from contextlib import ExitStack

from nodes import ROOT
from run import JUNIT, SETTINGS, SUITE_TIMEOUT_S

from tests.launcher import HOST, Cluster, Sandbox, replication

# A removal waits for these several times.
TIMEOUTS = '[timeouts]\nclient_deadline = "4s"\ngc_margin = "500ms"\n'
SCHEMA = f"""
CREATE KEYSPACE ring {replication(1)};
USE ring;
CREATE TABLE transactional (k int PRIMARY KEY, v int, tag int) WITH transactional_mode = 'full';
CREATE TABLE eventual (k int PRIMARY KEY, v int, tag int) WITH transactional_mode = 'off';
CREATE INDEX ON transactional (tag);
CREATE INDEX ON eventual (tag);
CREATE MATERIALIZED VIEW by_v AS SELECT * FROM transactional WHERE v IS NOT NULL AND k IS NOT NULL PRIMARY KEY (v, k);
"""
ROWS = "".join(
    f"INSERT INTO {table} (k, v, tag) VALUES ({k}, {-k}, 0);\n"
    for table in ("transactional", "eventual")
    for k in range(100)
)


def scan(binary: str, nodes: list[int], removed: int | None = None) -> None:
    with ExitStack() as stack:
        cluster = Cluster(Sandbox(stack, binary))
        cluster.create(nodes, SETTINGS + TIMEOUTS)
        cluster.start_nodes(*nodes)
        cluster.wait_healthy()
        cluster.box.run("cql", *cluster.contacts([1]), stdin=SCHEMA + ROWS)
        if removed:
            cluster.box.run("node", "--config=cluster.toml", "remove", "--yes", str(removed))
        environment = os.environ | {"ACCORDD_HOST": HOST, "ACCORDD_PORT": str(cluster.client_port(1))}
        command = [*JUNIT, "drivers.TokenRangesTest"]
        subprocess.run(command, cwd=ROOT, env=environment, check=True, timeout=SUITE_TIMEOUT_S)


if __name__ == "__main__":
    scan(sys.argv[1], [1])
    # The last founder has the greatest token, so that no key lies beyond it until it is removed.
    scan(sys.argv[1], [1, 2, 3], removed=3)
