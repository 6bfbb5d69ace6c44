"""Runs one driver's example and tests against a new three-node cluster. Run ./install first.

The tests receive the address of node 1 in ACCORDD_HOST and ACCORDD_PORT, and its process id in ACCORDD_PID.
Node 1 holds the driver's control connection, and the last scenario of each driver kills it.
The tests of retries run first, while the disk of the node at ACCORDD_SICK_HOST hangs.
"""

import argparse
import os
import signal
import subprocess
import sys
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from nodes import HOSTS, ROOT, TIMEOUT_S, Nodes, Security, wait_until

from tests.launcher import Sandbox
from tests.slow_disk import HUNG_S, SlowDisk

SUITE_TIMEOUT_S = 600
# A JVM loads its classes during its first handshake, which on busy cores can take longer than the default allows.
SETTINGS = '[client_port]\nlogin_timeout = "10m"\n'


@dataclass(frozen=True)
class Suite:
    """Commands that run in the repository root."""

    tests: list[str] | None
    example: list[str] | None = None
    kills_node: bool = True
    retries: list[str] | None = None


def java(project: str, *arguments: str) -> list[str]:
    classpath = os.pathsep.join(f"{project}/target/{part}" for part in ("classes", "test-classes", "dependency/*"))
    # These runs are too short to benefit from the optimising JIT compiler.
    return ["java", "-XX:TieredStopAtLevel=1", "-cp", classpath, *arguments]


def gocql(version: str, example: list[str] | None = None) -> Suite:
    program = [f"tests/drivers/go/{version}.test", "-test.v"]
    return Suite([*program, "-test.skip=Login|SickNode|Gateway"], example, retries=[*program, "-test.run=SickNode"])


JUNIT = java("tests/drivers/java", "org.junit.runner.JUnitCore")
SCALATEST = java("tests/drivers/java", "org.scalatest.tools.Runner", "-oW")
SUITES = {
    "python": Suite(
        [sys.executable, "tests/drivers/test_python.py", "-v"], [sys.executable, "examples/python/transfer.py"]
    ),
    "java": Suite(
        [*JUNIT, "drivers.DriverTest", "drivers.PoliciesTest", "drivers.NodeFailureTest"],
        java("examples/java", "Transfer"),
    ),
    "java-helpers": Suite([*JUNIT, "drivers.HelpersTest"], kills_node=False),
    "java-sick-node": Suite(None, kills_node=False, retries=[*JUNIT, "drivers.SickNodeTest"]),
    "gocql": gocql("v1", ["examples/go/transfer"]),
    "gocql-v2": gocql("v2"),
    "node": Suite(
        ["node", "tests/drivers/node/driver.test.mjs"],
        ["node", "examples/node/transfer.mjs"],
        retries=["node", "tests/drivers/node/sick_node.test.mjs"],
    ),
    "cqlengine": Suite([sys.executable, "tests/drivers/test_cqlengine.py", "-v"], kills_node=False),
    "flyway": Suite([*JUNIT, "drivers.FlywayTest"], kills_node=False),
    "scylla": Suite(["tests/drivers/rust/target/debug/scylla-bank"], kills_node=False),
    "schemas": Suite([*JUNIT, "drivers.SchemaFilesTest"], kills_node=False),
    "pekko": Suite([*SCALATEST, "-s", "drivers.Pekko$Journal", "-s", "drivers.Pekko$Snapshots"], kills_node=False),
}


def run_retries(command: list[str], environment: dict[str, str], nodes: Nodes, disk: SlowDisk) -> None:
    disk.delay(sync_s=HUNG_S)
    wait_until("node 3 is not ready", lambda: nodes.metric(3, "accordd_ready") == 0)
    subprocess.run(command, cwd=ROOT, env=environment, check=True, timeout=SUITE_TIMEOUT_S)
    disk.delay()
    nodes.wait_healthy()


def run(binary: str, suite: Suite, schemas: Path) -> None:
    with ExitStack() as stack:
        nodes = Nodes(Sandbox(stack, binary), Security.NONE, SETTINGS, "", ())
        disk = SlowDisk(nodes.dir / "disk-3") if suite.retries else None
        nodes.serve(3, env=disk.env if disk else None)
        nodes.start(1, 2)
        contact = f"{HOSTS[0]}:{nodes.port}"
        nodes.cql((ROOT / "tests/drivers/fixture.cql").read_text())
        if suite.example:
            output = subprocess.check_output([*suite.example, contact], cwd=ROOT, text=True, timeout=SUITE_TIMEOUT_S)
            assert output == "balance: 90\nbalance: 110\n", f"the example printed {output!r}"
        environment = os.environ | {
            "ACCORDD_HOST": HOSTS[0],
            "ACCORDD_PORT": str(nodes.port),
            "ACCORDD_PID": str(nodes.running[1].pid),
            "ACCORDD_SICK_HOST": HOSTS[2],
            "PYTHONPATH": str(ROOT),
            "ACCORDD_SCHEMAS": str(schemas.resolve()),
        }
        if suite.retries and disk:
            run_retries(suite.retries, environment, nodes, disk)
        if suite.tests:
            subprocess.run(suite.tests, cwd=ROOT, env=environment, check=True, timeout=SUITE_TIMEOUT_S)
        if suite.kills_node:
            assert nodes.running[1].wait(TIMEOUT_S) == -signal.SIGKILL, "node 1 exited before the test killed it"
            del nodes.running[1]
        nodes.shut_down(*nodes.running)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", help="path to accordd")
    parser.add_argument("suite", choices=SUITES)
    parser.add_argument(
        "--schemas", type=Path, default=ROOT / "tests/drivers/schemas", help="folder of .cql files for `schemas`"
    )
    arguments = parser.parse_args()
    run(arguments.binary, SUITES[arguments.suite], arguments.schemas)


if __name__ == "__main__":
    main()
