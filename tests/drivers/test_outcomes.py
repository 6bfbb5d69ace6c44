"""Runs the same scenarios with each helper package, in the region east of three.

Usage: test_outcomes.py BINARY LANGUAGE [unittest arguments]

Each package has a small program, which makes a call for each line of its input, and prints a line about its outcome:

    call      once, transact or feed; timeout in ms; statement or table     separated by tabs
    outcome   ok, duplicate, check, unknown or failed; details

The drivers may use the other regions, and their own timeouts are longer than a test may take.
"""

import os
import secrets
import signal
import subprocess
import sys
import unittest
from contextlib import ExitStack
from typing import ClassVar

from nodes import HOSTS, ROOT, TIMEOUT_S, Sandbox, wait_until
from run import java

CALLERS = {
    "python": [sys.executable, "tests/drivers/caller.py"],
    "java": java("tests/drivers/java", "drivers.Caller"),
    "go": ["tests/drivers/go/v1.caller"],
}
SCHEMA = """
CREATE KEYSPACE k WITH replication = {'class': 'NetworkTopologyStrategy', 'east': 1, 'west': 1, 'north': 1};
CREATE TABLE k.t (p int PRIMARY KEY, name text, v int CHECK v >= 0) WITH cdc = true;
CREATE UNIQUE INDEX ON k.t (name);
INSERT INTO k.t (p, name, v) VALUES (1, 'Ann', 0);
"""
ADD = "UPDATE k.t SET v += 1 WHERE p = 1 IF EXISTS"
DUPLICATE = "INSERT INTO k.t (p, name) VALUES (2, 'Ann')"


class RegionsTest(unittest.TestCase):
    binary: ClassVar[str]
    language: ClassVar[str]

    def setUp(self) -> None:
        self.box = Sandbox(self.enterContext(ExitStack()), self.binary)
        self.port = self.box.reserve_ports(offsets=(-2000, -1000, 0, 1000)) - 2000
        self.password = secrets.token_hex(16)
        self.box.env |= {"ACCORDD_ADMIN_PASSWORD": self.password}
        regions = ("--regions=east,west,north", "--round-trip=2ms")
        self.nodes = self.box.spawn("dev.log", "dev", f"--port={self.port}", *regions)
        self.box.await_output(self.nodes, "dev.log", "ready; press Ctrl-C to stop\n")
        self.box.env |= {"ACCORDD_USER": "admin", "ACCORDD_PASSWORD": self.password}
        self.box.run(*self.shell(1, SCHEMA))

    def shell(self, node: int, text: str) -> tuple[str, ...]:
        return ("cql", f"--contact={HOSTS[node - 1]}:{self.port}", "--format=csv", "-e", text)


class NodeDriver(RegionsTest):
    def test_a_client_reaches_its_own_region_from_any_contact_point(self) -> None:
        for region in ("east", "west", "north"):
            arguments = (str(ROOT / "tests/drivers/node/region.mjs"), HOSTS[0], str(self.port), region, self.password)
            self.assertEqual(self.box.run(*arguments, program="node"), f"{region}\n")


class Outcomes(RegionsTest):
    def assert_added(self, count: int) -> None:
        self.assertEqual(self.box.run(*self.shell(2, "SELECT v FROM k.t WHERE p = 1")).split(), ["v", str(count)])

    def connect(self, role: str) -> None:
        command = [*CALLERS[self.language], HOSTS[0], str(self.port), role, self.password]
        caller = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, cwd=ROOT)
        self.caller = self.enterContext(caller)
        self.addCleanup(caller.kill)

    def expect(self, outcome: str, kind: str, text: str, timeout_s: float = TIMEOUT_S) -> None:
        assert self.caller.stdin and self.caller.stdout
        print(kind, round(timeout_s * 1000), text, sep="\t", file=self.caller.stdin, flush=True)
        self.assertRegex(self.caller.stdout.readline(), rf"^{outcome}\b", (kind, text))

    def test_refusals_are_known_outcomes_also_after_an_overload(self) -> None:
        self.connect("admin")
        for kind in ("once", "transact"):
            self.expect("ok", kind, ADD)
            self.expect("duplicate", kind, DUPLICATE)
            self.expect("check", kind, "UPDATE k.t SET v -= 9 WHERE p = 1 IF EXISTS")
            self.expect("failed", kind, "UPDATE k.t SET other = 1 WHERE p = 1")
            self.expect("failed", kind, ADD, timeout_s=0)
        limit = "OPTIONS = {'requests_per_second': 2}"
        role = f"CREATE ROLE slow WITH LOGIN = true AND PASSWORD = '{self.password}' AND {limit}"
        self.box.run(*self.shell(1, f"{role}; GRANT ALL ON KEYSPACE k TO slow"))
        self.connect("slow")
        for _ in range(10):
            self.expect("duplicate", "once", DUPLICATE)
        self.assert_added(2)

    def test_calls_leave_a_region_that_is_cut_off_and_end_at_their_deadline(self) -> None:
        self.connect("admin")
        self.expect("ok", "once", ADD)
        self.box.run("dev", "cut", "east")
        read = self.shell(1, "SELECT v FROM k.t WHERE p = 1")
        wait_until("east knows that it is cut off", lambda: "navailable" in self.box.attempt(*read).stderr)
        self.expect("ok", "once", ADD)
        self.expect("ok", "transact", ADD)
        self.expect("ok", "feed", "k.t")
        self.assert_added(3)

        self.nodes.send_signal(signal.SIGSTOP)
        self.addCleanup(self.nodes.send_signal, signal.SIGCONT)
        os.waitid(os.P_PID, self.nodes.pid, os.WSTOPPED)
        self.expect("unknown", "once", ADD, timeout_s=1)
        self.expect("failed", "transact", ADD, timeout_s=0.1)


if __name__ == "__main__":
    RegionsTest.binary = os.path.abspath(sys.argv.pop(1))
    RegionsTest.language = sys.argv.pop(1)
    # Node.js has no package.
    unittest.main(defaultTest="NodeDriver" if RegionsTest.language == "node" else "Outcomes")
