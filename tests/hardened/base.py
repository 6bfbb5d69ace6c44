"""What the tests of hardened tables share. ACCORDD_BINARY names the program."""

import os
import subprocess
import unittest
from contextlib import ExitStack

from cassandra.auth import PlainTextAuthProvider
from cassandra.cluster import Cluster, Session

from ..launcher import HOST, TIMEOUT_S
from .cluster import NODES, REPLICATION, FourNodes

COLUMNS = "(p int, c int, s text STATIC, v text, w frozen<list<int>>, PRIMARY KEY (p, c))"
VARIANTS = {
    "t": "{}",
    "cells": "{'sign': 'column', 'resolve': 'client'}",
    "half": "{'mode': 'half_sym'}",
    "pk": "{'mode': 'pk'}",
    "checked": "{'mode': 'pk', 'proxy': 'verify'}",
}


class FourNodesTest(unittest.TestCase):
    def begin(self, settings: str = "") -> FourNodes:
        self.nodes = FourNodes(self.enterContext(ExitStack()), os.environ["ACCORDD_BINARY"], settings)
        self.nodes.write_password("sesame")
        self.nodes.start(*NODES)
        create = "CREATE TABLE k.{} {} WITH hardened = true AND hardened_options = {}"
        tables = [create.format(name, COLUMNS, options) for name, options in VARIANTS.items()]
        self.nodes.admin("ddl", f"CREATE KEYSPACE k {REPLICATION}", *tables)
        self.nodes.admin("add-client", "app", "--out=app.key", "--write=k")
        return self.nodes

    def shell(self, text: str, key: str = "app.key") -> tuple[str, ...]:
        return ("cql", *self.nodes.contacts(), f"--key={key}", "--format=csv", "--timeout=60", "-e", text)

    def cql(self, text: str, key: str = "app.key") -> list[str]:
        return self.nodes.run(*self.shell(text, key)).splitlines()[1:]

    def assert_fails(self, pattern: str, *args: str) -> None:
        result = self.nodes.attempt(*args)
        self.assertIn(result.returncode, (1, 2), result.stdout)
        self.assertRegex(result.stderr, pattern)

    def driver(self, port: int, *login: str) -> Session:
        timeouts = {"connect_timeout": TIMEOUT_S, "control_connection_timeout": TIMEOUT_S}
        cluster = Cluster([HOST], port=port, auth_provider=PlainTextAuthProvider(*login) if login else None, **timeouts)
        self.addCleanup(cluster.shutdown)
        return cluster.connect()

    def gateway(self, env: dict[str, str] | None = None) -> tuple[subprocess.Popen[str], Session]:
        """A gateway's process, and a driver's session with it."""
        process = self.nodes.box.pipe("gateway", "--key=app.key", f"--listen={HOST}:0", *self.nodes.contacts(), env=env)
        assert process.stdout is not None
        return process, self.driver(int(process.stdout.readline().rpartition(":")[2]))
