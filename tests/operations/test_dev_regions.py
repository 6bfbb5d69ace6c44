"""The regions of `accordd dev`, and the links between them."""

import json
import subprocess
import time
import tomllib

from .support import HOST, TIMEOUT_S, OperationsTest, get, wait_until

ROUND_TRIP_S = 0.1
REGIONS = ("--regions=east,west=1,north", "--round-trip=100ms")
SCHEMA = """CREATE KEYSPACE k WITH replication =
        {'class': 'NetworkTopologyStrategy', 'east': 1, 'west': 1, 'north': 1};
    CREATE TABLE k.t (p int PRIMARY KEY)"""


class RegionsTest(OperationsTest):
    def setUp(self) -> None:
        super().setUp()
        self.port = self.box.reserve_ports(offsets=(-2000, -1000, 0, 1000)) - 2000

    def dev(self, *options: str) -> subprocess.Popen[bytes]:
        process = self.box.spawn("dev.log", "dev", f"--port={self.port}", *options)
        self.box.await_output(process, "dev.log", "ready; press Ctrl-C to stop\n")
        return process

    def shell(self, node: int, text: str) -> tuple[str, ...]:
        nodes = tomllib.loads(self.box.read("accordd-dev/cluster.toml"))["cluster"]["nodes"]
        return ("cql", f"--contact={nodes[node - 1]['client_addr']}", "--format=csv", "-e", text)

    def cql(self, node: int, text: str) -> list[str]:
        return self.box.run(*self.shell(node, text)).splitlines()[1:]

    def succeeds(self, node: int, text: str) -> bool:
        return self.box.attempt(*self.shell(node, text)).returncode == 0

    def outlook(self) -> list[str]:
        lines: list[str] = json.loads(get(self.port + 1000, "/console/cluster/clients")[1])["outlook"]
        return lines

    def assert_writes_cross_regions(self, node: int) -> None:
        began = time.monotonic()
        self.cql(node, "".join(f"INSERT INTO k.t (p) VALUES ({key});" for key in range(100, 120)))
        self.assertGreaterEqual(time.monotonic() - began, 20 * ROUND_TRIP_S)

    def test_regions_are_distant_and_one_can_be_cut_off(self) -> None:
        (self.box.dir / "schema.cql").write_text(f"{SCHEMA};")
        process = self.dev(*REGIONS, "--init=schema.cql")
        self.assertIn("regions  east: 1; west: 2; north: 3\n", self.box.read("dev.log"))
        self.assertIn("west to north and back: 100ms\n", self.box.read("dev.log"))
        self.assertEqual(self.cql(3, "SELECT data_center FROM system.local"), ["north"])
        self.assert_writes_cross_regions(1)

        self.assert_fails(2, "the regions are east, north, west", "dev", "cut", "south")
        self.box.run("dev", "cut", "north")
        self.cql(1, "INSERT INTO k.t (p) VALUES (1)")
        outlook = [
            "no node of data centre north answers",
            "1 of 3 nodes down: losing node 1 or 2 stops writes",
            *(f"losing data centre {name} stops logins and DDL, and writes to k" for name in ("east", "west")),
        ]
        wait_until("the console says what the cut costs", lambda: self.outlook() == outlook)
        self.assertFalse(self.succeeds(3, "SELECT p FROM k.t WHERE p = 1"))
        self.box.run("dev", "heal", "--dir=accordd-dev")
        wait_until("north serves again", lambda: self.succeeds(3, "SELECT p FROM k.t WHERE p = 1"))
        self.assertEqual(self.cql(3, "SELECT p FROM k.t WHERE p = 1"), ["1"])

        self.assert_fails(2, "name two different regions", "dev", "cut", "east", "east")
        self.box.run("dev", "cut", "east", "west")
        status = ("status", "--config=accordd-dev/cluster.toml")
        wait_until("two nodes lack a link", lambda: self.box.attempt(*status).stdout.count(" 1 of 2 ") == 2)
        wait_until("west counts as up", lambda: self.outlook()[0] == "losing node 1 or 3 stops writes")

        process.terminate()
        self.assertEqual(process.wait(TIMEOUT_S), 0)
        self.assert_fails(1, "no `accordd dev --regions` runs", "dev", "heal")
        self.assert_fails(2, "created with --regions east=1,west=1,north=1", "dev", "--regions=west,east,north")
        self.dev()
        self.assertIn("have no delay; to add it, pass --regions east=1,", self.box.read("dev.log"))

    def test_the_other_commands_find_the_addresses_of_each_start(self) -> None:
        own = [f"127.0.0.{node}:{self.port}" for node in (1, 2, 3)]
        shared = [f"127.0.0.9:{self.port + index}" for index in range(3)]
        status = ("status", "--config=accordd-dev/cluster.toml")
        for options, addresses in [((), own), (("--listen=127.0.0.9",), shared), ((), own)]:
            process = self.dev(*REGIONS, *options)
            self.assertIn(f"clients  {', '.join(addresses)}\n", self.box.read("dev.log"))
            wait_until("status reaches all nodes", lambda: self.box.attempt(*status).returncode == 0)
            process.terminate()
            self.assertEqual(process.wait(TIMEOUT_S), 0)

    def test_separate_processes_use_the_same_links(self) -> None:
        self.dev(*REGIONS, "--links-only")
        files = [f"accordd-dev/node-{node}.toml" for node in (1, 2, 3)]
        self.assertIn(f"node 2   accordd serve --config {files[1]}\n", self.box.read("dev.log"))
        nodes = [self.box.spawn(f"{at}.log", "serve", f"--config={file}") for at, file in enumerate(files)]
        status = ("status", "--config=accordd-dev/cluster.toml")
        wait_until("the cluster is healthy", lambda: self.box.attempt(*status).returncode == 0)
        self.cql(1, SCHEMA)
        self.cql(1, "CREATE KEYSPACE few WITH replication = {'class': 'NetworkTopologyStrategy', 'east': 3}")
        nodes[0].kill()
        self.assert_writes_cross_regions(2)

    def test_a_restore_ends_although_a_region_has_more_nodes_than_replicas_of_the_metadata(self) -> None:
        self.dev("--regions=east,west=2,north", "--round-trip=2ms")
        self.cql(1, f"{SCHEMA}; INSERT INTO k.t (p) VALUES (7)")
        contact = f"--contact={HOST}:{self.port}"
        # The metadata leaves one of the nodes in the west.
        self.box.run("node", contact, "list", "--wait")
        self.box.run("backup", "create", "b", contact)
        self.box.run("backup", "restore", "b", contact, "--table=k.t", "--as=k.copy")
        self.assertEqual(self.cql(4, "SELECT p FROM k.copy"), ["7"])

    def test_mistakes_are_refused_and_create_nothing(self) -> None:
        for pattern, *options in [
            ("names east twice", "--regions=east,east"),
            ("the limit is 9", "--regions=a=4,b=4,c=2"),
            ("needs a name", "--regions=3"),
            ("not in --regions", "--regions=a,b", "--round-trip=a:c=10ms"),
            ("with its unit", "--regions=a,b", "--round-trip=80"),
            ("--regions", "--round-trip=80ms"),
            ("pass only --dir", "--regions=a,b", "--round-trip=10ms", "heal"),
            ("cannot be used with", "--regions=a,b", "--nodes=2"),
            ("no effect with --links-only", "--regions=a,b", "--links-only", f"--listen={HOST}"),
        ]:
            with self.subTest(options):
                self.assert_fails(2, pattern, "dev", f"--port={self.port}", *options)
        self.assert_fails(1, "no `accordd dev --regions` runs", "dev", "cut", "east")
        self.assertFalse((self.box.dir / "accordd-dev").exists())
