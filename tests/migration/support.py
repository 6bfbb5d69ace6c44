"""A cluster of accordd beside a running Cassandra, whose host ACCORDD_CASSANDRA names."""

import asyncio
import json
import os
import subprocess
import time
import unittest
from collections.abc import Callable
from contextlib import ExitStack

from ..differential.wire import Login, address
from ..operations.support import TIMEOUT_S, Nodes, Sandbox
from .application import Link

ADMIN = Login("admin", "of the target")
ONE_COPY = "WITH replication = {'class': 'NetworkTopologyStrategy', 'datacenter1': 1}"
STATE = "accordd-import.json"


async def until(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out waiting until {what}")
        await asyncio.sleep(0.02)


def saved_rows(box: Sandbox) -> int:
    """The rows that an import would not copy again."""
    if not (box.dir / STATE).exists():
        return 0
    return sum(table["counts"]["rows"] for table in json.loads(box.read(STATE))["tables"].values())


class MigrationTest(unittest.IsolatedAsyncioTestCase):
    maxDiff = 4000

    def setUp(self) -> None:
        self.box = Sandbox(self.enterContext(ExitStack()), os.environ["ACCORDD_BINARY"])
        self.box.env["ACCORDD_FROM_PASSWORD"] = "cassandra"
        self.cassandra = os.environ["ACCORDD_CASSANDRA"]

    async def asyncSetUp(self) -> None:
        asyncio.get_running_loop().set_debug(False)

    async def start(self, count: int) -> None:
        self.nodes = Nodes.with_logins(self.box, "target", count, ADMIN.password).start()
        self.source, self.target = self.source_link(), self.target_link()

    def source_link(self, *login: Login) -> Link:
        link = Link([address(self.cassandra)], *login)
        self.addAsyncCleanup(self.close, link)
        return link

    def target_link(self, login: Login = ADMIN) -> Link:
        link = Link([self.nodes.contact(node) for node in self.nodes.ids], login)
        self.addAsyncCleanup(self.close, link)
        return link

    async def close(self, link: Link) -> None:
        link.close()

    def begin(self, *options: str) -> subprocess.Popen[bytes]:
        """Starts an import, which is told of only one node of the target."""
        source = (f"--from={self.cassandra}", "--from-user=cassandra")
        target = (self.nodes.contacts()[0], "--user=admin", "--password-file=target/password")
        return self.box.spawn("import.log", "import", *source, *target, "--splits=4", *options)

    async def finish(self, process: subprocess.Popen[bytes], *codes: int) -> str:
        await until("the import ends", lambda: process.poll() is not None)
        output = self.box.read("import.log")
        self.assertIn(process.returncode, codes, output)
        return output

    async def command(self, code: int, *options: str) -> str:
        return await self.finish(self.begin(*options), code)

    async def assert_same(self, *queries: str) -> None:
        """Compares the raw bytes of the results, without the code of the import."""
        for query in queries:
            expected, found = [(await link.run(query)).rows for link in (self.source, self.target)]
            self.assertTrue(expected, query)
            self.assertEqual(
                [row for row in found if row not in expected], [row for row in expected if row not in found], query
            )
            self.assertEqual(found, expected, query)
