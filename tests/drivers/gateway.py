"""Runs a driver's test through the gateway of `accordd dev --hardened`. Usage: gateway.py BINARY SUITE"""

import os
import subprocess
import sys
from contextlib import ExitStack

from nodes import ROOT
from run import JUNIT, SUITE_TIMEOUT_S

from tests.launcher import HOST, Sandbox, replication

SCHEMA = (
    f"CREATE KEYSPACE shop {replication(4)}",
    "CREATE TABLE shop.notes (owner text, id int, body text, PRIMARY KEY (owner, id)) WITH hardened = true",
)
SUITES = {
    "java": [[*JUNIT, "drivers.GatewayTest"]],
    "gocql": [[f"tests/drivers/go/{version}.test", "-test.v", "-test.run=Gateway"] for version in ("v1", "v2")],
}


def run(binary: str, commands: list[list[str]]) -> None:
    with ExitStack() as stack:
        box = Sandbox(stack, binary)
        port = box.reserve_ports(offsets=(-2000, -1000, 0, 1000)) - 2000
        dev = box.spawn("dev.log", "dev", "--hardened", f"--port={port}", f"--gateway-port={port + 9}")
        box.await_output(dev, "dev.log", "ready; press Ctrl-C to stop\n")
        admin = ("hardened", "--config=accordd-dev/cluster.toml")
        box.run(*admin, "ddl", *SCHEMA)
        box.run(*admin, "grant", "app", "shop")
        environment = os.environ | {"ACCORDD_HOST": HOST, "ACCORDD_PORT": str(port + 9)}
        for command in commands:
            subprocess.run(command, cwd=ROOT, env=environment, check=True, timeout=SUITE_TIMEOUT_S)
        # The rows have signatures, or a verifying client would not find them.
        shell = ("cql", f"--contact={HOST}:{port}", "--key=accordd-dev/app.key", "--format=csv")
        counted = box.run(*shell, "-e", "SELECT count(*) FROM shop.notes")
        assert counted.split() == ["count", "24"], counted


if __name__ == "__main__":
    run(sys.argv[1], SUITES[sys.argv[2]])
