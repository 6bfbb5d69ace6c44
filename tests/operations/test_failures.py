"""Follows the table of failures in docs/operate/operations.md, which gives what `status` must say. Needs `cc`."""

import re
import shutil
import time
import unittest
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

from ..clock import Clock
from ..launcher import ROOT
from .support import TIMEOUT_S, Nodes, OperationsTest, replication, wait_until

KEYS = range(12)
HOUR_S = 3600

# The rows that need a file system, a slow disk or relays of their own, and the test that follows them.
DISK_TEST = ("tests/e2e/disk.rs", "node_with_a_full_disk_refuses_writes_and_resumes_automatically")
SICK_NODE_TESTS = "tests/operations/test_sick_node.py"
FOLLOWED_ELSEWHERE = {
    "A disk hangs": (SICK_NODE_TESTS, "test_a_hung_disk_is_refused_and_a_slow_one_only_named"),
    "A disk is slow": (SICK_NODE_TESTS, "test_a_hung_disk_is_refused_and_a_slow_one_only_named"),
    "A node cannot send or receive": (SICK_NODE_TESTS, "test_a_node_that_cannot_send_or_receive_is_refused"),
    "A disk is full": DISK_TEST,
    "Two of three disks are full": DISK_TEST,
}


def documented() -> dict[str, list[str]]:
    """Each failure, with a pattern for each quotation of `status`. N stands for a number, and ... for any words."""
    section = (ROOT / "docs/operate/operations.md").read_text().split("## Failures\n")[1].split("\n#")[0]
    rows = [line.strip("| ").split(" | ") for line in section.splitlines() if line.startswith("| ")]
    patterns = {}
    for failure, _, status, _ in rows[1:]:
        quotations = [re.escape(words) for words in re.findall("`(.*?)`", status)]
        patterns[failure] = [re.sub(r"\bN\b", r"\\d+", words).replace(r"\.\.\.", ".*") for words in quotations]
    return patterns


def load_tests(loader: unittest.TestLoader, tests: unittest.TestSuite, _pattern: str | None) -> unittest.TestSuite:
    """The clusters mostly wait, so several run at once."""

    class Concurrent(unittest.TestSuite):
        def run(self, result: unittest.TestResult, debug: bool = False) -> unittest.TestResult:
            with ThreadPoolExecutor(3) as pool:
                list(pool.map(lambda test: test(result), self))
            return result

    return Concurrent([*loader.loadTestsFromTestCase(TableTest), *loader.loadTestsFromTestCase(FailureTest)])


class TableTest(unittest.TestCase):
    def test_every_row_quotes_status_and_is_followed(self) -> None:
        for failure, patterns in documented().items():
            self.assertTrue(patterns, failure)
            self.assertTrue(f'"{failure}"' in Path(__file__).read_text(), f"no test follows the row {failure!r}")
        for file, name in FOLLOWED_ELSEWHERE.values():
            self.assertTrue(re.search(rf"(fn|def) {name}\(", (ROOT / file).read_text()), f"{file} has no test {name}")


class FailureTest(OperationsTest):
    def prepare(self, count: int) -> Nodes:
        """A cluster that reports stalled garbage collection after 11.5 s, and fences a node for a move after 40 s."""
        self.nodes = Nodes(self.box, "cluster", count, deadline="1s", cluster_keys='fence_after = "4s"')
        return self.nodes

    def configure(self, nodes: Iterable[int], old: str, new: str) -> None:
        for node in nodes:
            file = self.box.dir / f"cluster/{node}.toml"
            self.assertIn(old, file.read_text())
            file.write_text(file.read_text().replace(old, new))

    def data(self, node: int) -> Path:
        return self.box.dir / f"cluster/data/node-{node}"

    def lose_disk(self, node: int) -> None:
        self.nodes.kill(node)
        shutil.rmtree(self.data(node))

    def rebuild(self, node: int, code: int = 0) -> str:
        process = self.box.spawn("rebuild.log", "rebuild", f"--config=cluster/{node}.toml", f"--node={node}")
        self.assertEqual(process.wait(TIMEOUT_S), code, self.box.read("rebuild.log"))
        return self.box.read("rebuild.log")

    def repeat(self, is_done: Callable[[int, str], object], *args: str) -> str:
        """Runs a command until `is_done` accepts its exit code and output, and returns that output."""
        deadline = time.monotonic() + TIMEOUT_S
        while True:
            result = self.box.attempt(*args, *self.nodes.login)
            output = result.stdout + result.stderr
            if is_done(result.returncode, output):
                return output
            self.assertLess(time.monotonic(), deadline, f"{args}:\n{output}")
            time.sleep(0.5)

    def cql(self, node: int, text: str, *options: str) -> tuple[str, ...]:
        return ("cql", f"--contact={self.nodes.contact(node)}", "--format=csv", *options, "-e", text)

    def succeed(self, node: int, text: str, *options: str) -> str:
        """Retries, because the deadline is short."""
        return self.repeat(lambda code, _: code == 0, *self.cql(node, text, *options))

    def await_error(self, node: int, text: str, error: str) -> None:
        self.repeat(lambda code, output: code != 0 and error in output, *self.cql(node, text))

    def await_status(self, failure: str) -> str:
        patterns = documented()[failure]

        def matches(code: int, output: str) -> bool:
            return code != 0 and all(re.search(pattern, output) for pattern in patterns)

        return self.repeat(matches, "status", self.nodes.config, "--timeout=20")

    def await_all_well(self) -> None:
        """Starts the nodes that do not run."""
        for node in set(self.nodes.ids) - set(self.nodes.running):
            self.nodes.serve(node)
        self.repeat(lambda code, _: code == 0, "status", self.nodes.config)

    def create(self, keyspace: str = "k", factor: int = 3, mode: str = "full") -> None:
        """Creates the table `t`, and writes the value 0 to all keys."""
        self.succeed(1, f"CREATE KEYSPACE IF NOT EXISTS {keyspace} {replication(factor)}")
        columns = "(id int PRIMARY KEY, v int)"
        self.succeed(1, f"CREATE TABLE IF NOT EXISTS {keyspace}.t {columns} WITH transactional_mode = '{mode}'")
        self.succeed(1, self.writes(0, keyspace))

    def writes(self, value: int, keyspace: str = "k") -> str:
        return "CONSISTENCY QUORUM;" + "".join(f"INSERT INTO {keyspace}.t (id, v) VALUES ({k}, {value});" for k in KEYS)

    def count(self, node: int, value: int, keyspace: str = "k") -> int:
        """The number of rows that have `value`."""
        return self.succeed(node, f"CONSISTENCY QUORUM; SELECT v FROM {keyspace}.t").splitlines().count(str(value))

    def assert_serves(self, node: int, value: int, keyspace: str = "k") -> None:
        self.succeed(node, self.writes(value, keyspace))
        self.assertEqual(self.count(node, value, keyspace), len(KEYS))

    def test_a_dead_node_is_fenced_and_then_another_loses_its_disk(self) -> None:
        nodes = self.prepare(3)
        self.await_all_well()
        self.create()
        self.succeed(1, f"CREATE KEYSPACE IF NOT EXISTS moved {replication(3)}")
        nodes.kill(3)
        # A move fences the node sooner than this test could fill the journals.
        self.succeed(1, f"ALTER KEYSPACE moved {replication(2)}")
        self.repeat(lambda _, output: "it waits for node 3" in output, "node", nodes.config, "list")
        self.await_status("A move waits for a node")
        self.assert_serves(1, 1)
        self.await_status("A node was down for long")
        self.succeed(1, "DROP KEYSPACE IF EXISTS moved")
        self.repeat(lambda _, output: ": stable" in output, "node", nodes.config, "list")
        self.assert_serves(1, 2)

        self.lose_disk(2)
        self.await_status("A disk is lost while another node is fenced")
        self.await_error(1, self.writes(2), "Unavailable")
        self.rebuild(2)
        self.await_all_well()
        nodes.kill(1)
        self.assertEqual(self.count(3, 2), len(KEYS))

    def block_shards_of_node_3(self) -> None:
        """Leaves node 3 dead and fenced, and the shards of the keyspace `two` that it replicates blocked."""
        nodes = self.prepare(3)
        self.configure(nodes.ids, "[node]", '[rows]\ncheckpoint_period = "1s"\n[node]')
        self.await_all_well()
        self.create("two", 2)
        self.succeed(1, f"CREATE KEYSPACE IF NOT EXISTS moved {replication(3)}")
        nodes.kill(3)
        self.succeed(1, f"ALTER KEYSPACE moved {replication(2)}")
        self.await_status("A node was down for long")
        self.await_error(1, self.writes(0, "two"), "Unavailable")

    def test_a_blocked_shard_lets_other_keyspaces_purge(self) -> None:
        self.block_shards_of_node_3()
        self.create()
        self.succeed(1, "CREATE TABLE IF NOT EXISTS k.gone (id text PRIMARY KEY)")
        # A tombstone keeps its key.
        keys = ", ".join(f"'{key:060000}'" for key in range(2))

        def has_tombstones() -> bool:
            return self.nodes.metric(1, "accordd_row_stored_bytes") > 100_000

        self.succeed(1, f"DELETE FROM k.gone WHERE id IN ({keys})")
        wait_until("the tombstones are stored", has_tombstones)
        wait_until("the tombstones are purged", lambda: not has_tombstones())
        self.nodes.kill(1)
        self.await_all_well()
        self.assertEqual([self.count(1, 0), self.count(1, 0, "two")], [len(KEYS)] * 2)

    def test_the_node_that_blocks_a_shard_is_rebuilt(self) -> None:
        self.block_shards_of_node_3()
        shutil.rmtree(self.data(3))
        self.rebuild(3)
        self.await_all_well()
        self.assertEqual(self.count(3, 0, "two"), len(KEYS))
        self.assert_serves(3, 1, "two")

    def test_a_rebuild_waits_for_the_fenced_node_of_a_blocked_shard(self) -> None:
        self.block_shards_of_node_3()
        self.lose_disk(2)
        rebuild = self.box.spawn("rebuild.log", "rebuild", "--config=cluster/2.toml", "--node=2")
        self.box.await_output(rebuild, "rebuild.log", "node 3")
        self.nodes.serve(3)
        self.assertEqual(rebuild.wait(TIMEOUT_S), 0, self.box.read("rebuild.log"))
        self.await_all_well()
        self.assertEqual(self.count(2, 0, "two"), len(KEYS))
        self.assert_serves(2, 1, "two")

    def test_a_dead_node_returns_and_is_removed_when_it_dies_again(self) -> None:
        nodes = self.prepare(4)
        self.await_all_well()
        self.create()
        nodes.kill(4)
        self.assert_serves(1, 1)
        self.await_status("A node is down")
        self.await_all_well()
        self.assertEqual(self.count(4, 1), len(KEYS))

        self.lose_disk(4)
        self.await_status("A node is gone for good")
        self.repeat(lambda code, _: code == 0, "node", nodes.config, "remove", "4", "--yes")
        nodes.ids = range(1, 4)
        self.await_all_well()
        self.assertEqual(self.count(1, 1), len(KEYS))

    def test_a_disk_is_lost_with_three_two_and_one_replicas(self) -> None:
        self.prepare(3)
        self.await_all_well()
        self.create()
        self.lose_disk(3)
        self.assertEqual(self.nodes.serve(3).wait(TIMEOUT_S), 70)
        self.nodes.kill(3)
        self.await_status("A disk is lost, or its journal is damaged")
        self.assert_serves(1, 1)
        self.rebuild(3)
        self.await_all_well()

        self.create("two", 2)
        self.lose_disk(3)
        self.await_status("A disk is lost, with factor 2")
        self.await_error(1, self.writes(0, "two"), "Unavailable")
        self.rebuild(3)
        self.await_all_well()
        self.assertEqual(self.count(3, 0, "two"), len(KEYS))

        self.succeed(1, "DROP KEYSPACE IF EXISTS two")
        self.create("one", 1)
        self.lose_disk(3)
        self.await_status("A disk is lost, with factor 1")
        self.await_error(1, self.writes(0, "one"), "Unavailable")
        self.assertIn("ROWS ARE LOST", self.rebuild(3, code=3))
        self.await_all_well()
        self.assertIn(self.count(3, 0, "one"), range(1, len(KEYS)))
        self.assertEqual(self.count(3, 1), len(KEYS))

    def test_a_joining_node_is_lost(self) -> None:
        nodes = self.prepare(4)
        entry = re.search(r"\[\[cluster.nodes]]\nid = 4\n.*\n.*\n", self.box.read("cluster/1.toml"))
        assert entry
        nodes.ids = range(1, 4)
        self.configure(nodes.ids, entry[0], "")
        self.await_all_well()
        self.create()
        self.nodes.serve(4)
        self.repeat(lambda code, _: code == 0, "node", nodes.config, "add", "4", "--no-wait")
        self.box.await_output(nodes.running[1], "cluster/1.log", "is_learning=true")
        self.lose_disk(4)
        self.await_status("A joining node is lost")
        self.assert_serves(1, 1)
        self.repeat(lambda code, _: code == 0, "node", nodes.config, "remove", "4", "--yes")
        self.await_all_well()
        self.assertEqual(self.count(2, 1), len(KEYS))

    def test_a_link_is_broken(self) -> None:
        nodes = self.prepare(3)
        self.await_all_well()
        self.create()
        # The ports of nodes 4 to 6 are reserved and unused.
        addresses = [(node, nodes.contact(6 + other), nodes.contact(9 + other)) for node, other in ((1, 3), (3, 1))]
        nodes.kill(1, 3)
        for node, right, wrong in addresses:
            self.configure([node], right, wrong)
            self.nodes.serve(node)
        for node in nodes.ids:
            self.assert_serves(node, node)
        self.await_status("Two nodes cannot reach each other")
        nodes.kill(1, 3)
        for node, right, wrong in addresses:
            self.configure([node], wrong, right)
        self.await_all_well()

    def test_row_files_are_damaged(self) -> None:
        nodes = self.prepare(3)
        self.configure([3], "[node]\n", '[rows]\ncheckpoint_period = "1s"\nscrub_period = "1s"\n[node]\n')
        self.await_all_well()
        self.create()

        def damage_until_noticed(_code: int, _output: str) -> bool:
            for file in (self.data(3) / "rows/tables").glob("*"):
                with suppress(FileNotFoundError), file.open("r+b") as table:
                    table.write(b"damage")
            return nodes.running[3].poll() is not None

        self.repeat(damage_until_noticed, *self.cql(1, self.writes(0)))
        self.assertEqual(nodes.running.pop(3).returncode, 70)
        self.await_status("Row files are damaged")
        self.assert_serves(1, 1)
        self.await_all_well()
        self.assertEqual(self.count(3, 1), len(KEYS))

    def test_a_majority_is_down_and_then_lost(self) -> None:
        nodes = self.prepare(3)
        self.await_all_well()
        self.create()
        nodes.kill(2, 3)
        self.await_status("A majority is down")
        self.await_error(1, self.writes(0), "Unavailable")
        self.await_all_well()
        self.assert_serves(1, 1)

        self.lose_disk(2)
        self.lose_disk(3)
        self.await_status("A majority of disks is lost")
        self.await_error(1, self.writes(1), "Unavailable")
        nodes.running[1].terminate()
        nodes.running[1].wait(TIMEOUT_S)
        self.box.run("backup", "salvage", "salvaged", nodes.config, f"--data-dir={self.data(1)}", "--yes")
        self.nodes = Nodes(self.box, "new", 1).start()
        self.box.run(*self.nodes.backup("restore", "salvaged", "--replication-factor=1"))
        self.assertEqual(self.count(1, 1), len(KEYS))

    def test_a_majority_is_down_while_logins_are_on(self) -> None:
        nodes = self.nodes = Nodes.with_logins(self.box, "cluster", 3, "secret")
        self.configure([1], "[auth]\n", '[auth]\nmax_staleness = "2s"\n')
        self.await_all_well()
        self.create(mode="off")
        nodes.kill(2, 3)
        read = "CONSISTENCY ONE; SELECT v FROM k.t WHERE id = 1"
        self.await_error(1, read, "cannot confirm that its roles are current")
        self.await_status("A majority is down, and logins are on")
        nodes.kill(1)
        self.configure([1], "[auth]\n", '[auth]\nunconfirmed_roles = "serve"\n')
        self.nodes.serve(1)
        self.assertIn("0", self.succeed(1, read).splitlines())
        self.await_all_well()

    def test_quorum_and_hardened_tables_are_lost_and_a_member_is_revoked(self) -> None:
        nodes = self.prepare(4)
        self.await_all_well()
        self.create(factor=4, mode="off")
        table = "CREATE TABLE h.t (id int PRIMARY KEY, v int) WITH hardened = true"
        self.box.run("hardened", nodes.config, "ddl", f"CREATE KEYSPACE h {replication(4)}", table)
        self.box.run("hardened", nodes.config, "add-client", "app", "--out=app.key", "--write=h")
        verified = "INSERT INTO h.t (id, v) VALUES (1, 7); SELECT v FROM h.t WHERE id = 1"
        self.succeed(1, verified, "--key=app.key")

        nodes.kill(3, 4)
        for store in ("quorum", "hardened"):
            shutil.rmtree(self.data(3) / store)
        self.nodes.serve(3)
        self.repeat(lambda _, output: "the rows of node 4" in output, "status", nodes.config)
        self.await_status("The files of quorum or hardened tables are lost")
        self.assertIn("0", self.succeed(3, "CONSISTENCY TWO; SELECT v FROM k.t WHERE id = 1").splitlines())
        self.await_error(3, "CONSISTENCY QUORUM; SELECT v FROM k.t WHERE id = 1", "ReadTimeout")
        self.await_all_well()
        self.succeed(3, "CONSISTENCY ALL; SELECT v FROM k.t")

        self.box.run("hardened", nodes.config, "revoke-node", "4")
        self.await_status("A member of the hardened policy is revoked or has expired")
        self.assertIn("7", self.succeed(1, verified, "--key=app.key").splitlines())
        self.box.run("hardened", nodes.config, "renew-node", "4")
        self.await_all_well()

    def test_one_clock_is_wrong_and_then_all(self) -> None:
        nodes = self.prepare(3)
        clocks = {node: Clock(self.box.dir / f"clock-{node}") for node in nodes.ids}

        def shift(seconds: int, *shifted: int) -> None:
            for node in shifted:
                clocks[node].shift(seconds)

        def start_all() -> None:
            for node in nodes.ids:
                nodes.serve(node, env=clocks[node].env)
            self.await_all_well()

        def hours_ahead(node: int) -> int:
            """Of the time of a new write."""
            output = self.succeed(node, self.writes(0) + "SELECT writetime(v) FROM k.t WHERE id = 1")
            return round((int(re.findall(r"(?m)^\d+$", output)[0]) / 1e6 - time.time()) / HOUR_S)

        start_all()
        self.create()
        self.succeed(1, f"INSERT INTO k.t (id, v) VALUES (-1, 7) USING TTL {HOUR_S // 2}")
        shift(-5, 1)
        self.assertNotIn("not ready", self.await_status("One clock is wrong"))
        shift(HOUR_S, 1)
        self.repeat(lambda _, output: "node 1 is not ready: this node's system clock" in output, "status", nodes.config)
        self.assertEqual(hours_ahead(1), 0)
        shift(0, 1)
        self.await_all_well()

        shift(HOUR_S, *nodes.ids)
        self.await_status("All clocks have jumped")
        self.assertEqual(hours_ahead(2), 0)
        shift(0, *nodes.ids)
        self.await_all_well()
        self.assertEqual(self.count(1, 7), 1)

        nodes.kill(*nodes.ids)
        shift(HOUR_S, *nodes.ids)
        start_all()
        shift(0, *nodes.ids)
        self.await_status("The cluster has adopted a jump forward")
        self.assertEqual(hours_ahead(3), 1)
        self.assertEqual(self.count(1, 7), 0)
