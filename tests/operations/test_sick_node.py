"""One node has a bad disk, worker or link. Drivers must get past it, and every signal must name it. Needs `cc`."""

import json
import re
from contextlib import suppress
from functools import partial
from threading import Event
from typing import Any

from cassandra import ConsistencyLevel, DriverException, Unavailable
from cassandra.cluster import EXEC_PROFILE_DEFAULT, Cluster, ExecutionProfile, NoHostAvailable
from cassandra.policies import FallthroughRetryPolicy, RoundRobinPolicy
from cassandra.protocol import IsBootstrappingErrorMessage, OverloadedErrorMessage
from cassandra.query import SimpleStatement

from ..hardened.cluster import FourNodes
from ..slow_disk import HUNG_S, SlowDisk
from .relay import relay
from .support import HOST, TIMEOUT_S, Nodes, OperationsTest, get, replication, wait_until
from .test_failures import documented

SCHEMA = f"""CREATE KEYSPACE k {replication(3)};
    CREATE TABLE k.t (p int PRIMARY KEY, n int); INSERT INTO k.t (p, n) VALUES (0, 0);
    CREATE TABLE k.q (p int PRIMARY KEY, n int) WITH transactional_mode = 'off';
    CONSISTENCY ALL; INSERT INTO k.q (p, n) VALUES (0, 0)"""
INCREMENT = "BEGIN TRANSACTION UPDATE k.t SET n += 1 WHERE p = 0; COMMIT TRANSACTION"
COUNTER = "SELECT n FROM k.t WHERE p = 0"
QUORUM_READ = "SELECT n FROM k.q WHERE p = 0"
STATEMENTS = [
    INCREMENT,
    COUNTER,
    "SELECT n FROM k.t",
    "UPDATE k.q SET n = 0 WHERE p = 0",
    "UPDATE k.q SET n = 0 WHERE p = 0 IF EXISTS",
    QUORUM_READ,
    "SELECT n FROM k.q",
]


class SickNodeTest(OperationsTest):
    """Node 1 is the sick one."""

    def setUp(self) -> None:
        super().setUp()
        self.nodes = Nodes(self.box, "cluster", 3)
        self.disks = {node: SlowDisk(self.box.dir / f"disk-{node}") for node in self.nodes.ids}

    def start(self) -> None:
        for node, disk in self.disks.items():
            self.nodes.serve(node, env=disk.env)
        self.nodes.start().cql(SCHEMA)
        profile = ExecutionProfile(
            RoundRobinPolicy(), consistency_level=ConsistencyLevel.QUORUM, request_timeout=TIMEOUT_S
        )
        driver = Cluster(
            [(HOST, self.nodes.client_port(2))],
            protocol_version=5,
            execution_profiles={EXEC_PROFILE_DEFAULT: profile},
            connect_timeout=TIMEOUT_S,
            control_connection_timeout=TIMEOUT_S,
        )
        self.addCleanup(driver.shutdown)
        self.session = driver.connect(wait_for_all_pools=True)
        hosts = driver.metadata.all_hosts()
        self.sick_host = next(host for host in hosts if host.endpoint.port == self.nodes.client_port(1))

    def through_sick_node(self, text: str, level: int = ConsistencyLevel.QUORUM) -> Any:
        statement = SimpleStatement(text, retry_policy=FallthroughRetryPolicy(), consistency_level=level)
        return self.session.execute(statement, host=self.sick_host)

    def status(self, *options: str) -> str:
        return self.box.attempt("status", *self.nodes.contacts([3]), "--timeout=20", *options).stdout

    def await_safe_to_stop(self, *safe: int) -> None:
        def code(node: int) -> int:
            return self.box.attempt("status", self.nodes.config, "--timeout=20", f"--safe-to-stop={node}").returncode

        wait_until(f"nodes {safe} are safe to stop", lambda: all(code(node) == 0 for node in safe))
        for node in set(self.nodes.ids) - set(safe):
            self.assertEqual(code(node), 1)

    def await_named(self, failure: str, condition: str, reason: str) -> None:
        """Waits until the other nodes name node 1, and `status` says what the manual's row `failure` quotes."""

        def names_it(node: int) -> bool:
            problems = json.loads(self.nodes.get(node, "/console/state"))["problems"]
            metric = re.search(f'accordd_sick_node{{node="1",reason="({reason})"}} 1', self.nodes.get(node, "/metrics"))
            return bool(metric) and (condition, 1) in [(problem["condition"], problem["node"]) for problem in problems]

        for node in (2, 3):
            wait_until(f"node {node} reports {reason}", partial(names_it, node))
        pattern = "|".join(words.replace(r"\d+", "1", 1) for words in documented()[failure])
        wait_until(f"status says {pattern}", lambda: re.search(pattern, self.status()))

    def status_says(self, why: str) -> bool:
        return why in self.box.attempt("status", self.nodes.config, "--timeout=3").stdout

    def is_not_ready(self, why: str) -> bool:
        return why in get(self.nodes.metrics_port(1), "/health/ready")[1]

    def assert_sends_drivers_away(self, error: type[Exception], why: str) -> None:
        wait_until("node 1 is not ready", partial(self.is_not_ready, why))
        before = self.session.execute(COUNTER).one().n
        for text in STATEMENTS:
            with self.assertRaises(error, msg=text):
                self.through_sick_node(text)
            results = [self.session.execute(text) for _ in self.nodes.ids]
            self.assertIn(self.sick_host, [result.response_future.attempted_hosts[0] for result in results])
        self.assertEqual(self.session.execute(COUNTER).one().n, before + len(self.nodes.ids))
        self.assertIn("losing node 2 or 3 stops writes", self.status())
        self.await_safe_to_stop(1)

    def assert_recovers(self) -> None:
        self.await_safe_to_stop(1, 2, 3)
        for text in STATEMENTS:
            self.through_sick_node(text)

    def test_a_hung_disk_is_refused_and_a_slow_one_only_named(self) -> None:
        self.start()
        self.disks[1].delay(sync_s=HUNG_S)
        self.await_named("A disk hangs", "node_hung", "disk_hung")
        self.assert_sends_drivers_away(IsBootstrappingErrorMessage, "does not finish a sync")
        self.assertRegex(self.status("--safe-to-stop=2"), "(?s)^node 2 is not safe to stop.*node 1 is not ready.*disk")
        create = ("cql", *self.nodes.contacts([2]), "-e", "CREATE TABLE k.new (p int PRIMARY KEY)")
        self.assertEqual(self.box.attempt(*create).stderr, "", "the statement has waited for node 1")

        self.disks[1].delay(sync_s=0.3)
        self.await_named("A disk is slow", "node_slow", "slow_syncs")
        self.assert_recovers()

        def figures_show_it() -> bool:
            self.session.execute(INCREMENT)
            sick, healthy, _ = (node["figures"] for node in json.loads(self.status("--json"))["nodes"])
            self.assertTrue(all(sick[name] > 0 for name in ("cpu_us_per_second", "memory_bytes", "disk_free_bytes")))
            return bool(sick["sync_us"] >= 300_000 and healthy["vote_us"].get("1", 0) > 200_000)

        wait_until("the times of syncs and votes show it", figures_show_it)

    def test_a_node_with_a_hung_worker_is_not_ready_and_the_others_serve(self) -> None:
        file = self.box.dir / self.nodes.config_file(1)
        file.write_text(file.read_text().replace("stores = 2", "workers = 6"))
        self.start()
        healthy = next(host for host in self.session.cluster.metadata.all_hosts() if host != self.sick_host)
        # Of six workers, number 1 runs no link, and number 2 runs the one to node 2.
        for worker in (1, 2):
            self.disks[1].delay(hung_worker=worker)
            why = "worker thread that does not run"
            wait_until("node 1 is not ready", partial(self.is_not_ready, why))
            self.nodes.wait_for_node(3, "names node 1", lambda: "worker_hung" in self.nodes.get(3, "/metrics"))
            for text in STATEMENTS:
                self.session.execute(text, host=healthy)
            # A node suspends its verdict while its peers are slow too, or after a pause of its own process.
            wait_until("status says why", partial(self.status_says, why))
            wait_until("it is not ready after it has lost touch with a peer", partial(self.is_not_ready, why))
            self.disks[1].delay()
            self.assert_recovers()

    def test_a_node_that_cannot_send_or_receive_is_refused(self) -> None:
        sending, receiving = Event(), Event()
        for peer in (2, 3):
            relay(self.nodes, 1, peer, sending)
            relay(self.nodes, peer, 1, receiving)
        self.start()
        for direction, reason in ((sending, "silent"), (receiving, "not_receiving")):
            direction.clear()
            self.await_named("A node cannot send or receive", "node_down", reason)
            self.assert_sends_drivers_away(Unavailable, "too few nodes")
            self.assertEqual(self.through_sick_node(QUORUM_READ, ConsistencyLevel.ONE).one().n, 0)
            direction.set()
            self.assert_recovers()

    def test_a_node_that_cannot_store_a_new_epoch_is_refused(self) -> None:
        self.start()
        self.await_safe_to_stop(1, 2, 3)
        obstacle = self.box.dir / "cluster/data/node-1/metadata/cluster.new"
        obstacle.mkdir()
        create = f"CREATE KEYSPACE other {replication(2)}; ALTER KEYSPACE other {replication(3)}"
        self.box.spawn("create.log", "cql", *self.nodes.contacts([2]), "-e", create)
        wait_until("node 1 is not ready", lambda: "cannot store" in get(self.nodes.metrics_port(1), "/health/ready")[1])
        for text in STATEMENTS:
            with self.assertRaises(IsBootstrappingErrorMessage, msg=text):
                self.through_sick_node(text)
            for _ in self.nodes.ids:
                self.session.execute(text)
        obstacle.rmdir()
        self.assert_recovers()

    def test_nodes_serve_while_every_sync_outlasts_a_clock_reservation(self) -> None:
        self.start()
        for disk in self.disks.values():
            disk.delay(sync_s=2.2)
        wait_until("the old reservations have run out", lambda: self.disks[1].delayed_calls() > 2)

        def serves() -> bool:
            with suppress(DriverException, NoHostAvailable, OverloadedErrorMessage):
                self.through_sick_node("UPDATE k.t SET n = 7 WHERE p = 1")
                return bool(self.through_sick_node(COUNTER))
            return False

        wait_until("a write and a read succeed", serves)
        self.assertEqual(self.nodes.per_node("accordd_ready"), [1, 1, 1])

    def test_a_failed_index_does_not_block_a_restart(self) -> None:
        nodes = self.nodes.start()
        nodes.cql(f"{SCHEMA}; UPDATE k.t SET n = 0 WHERE p = 1")
        self.box.attempt("cql", *nodes.contacts(), "--timeout=60", "-e", "CREATE UNIQUE INDEX ON k.t (n)")
        wait_until("status reports the index", lambda: "could not be built" in self.status())
        self.await_safe_to_stop(1, 2, 3)
        self.assert_fails(2, "node 9 is not a member", "status", nodes.config, "--timeout=20", "--safe-to-stop=9")
        nodes.shut_down(1)
        answer = json.loads(self.status("--safe-to-stop=2", "--json"))
        self.assertEqual((answer["node"], answer["safe_to_stop"]), (2, False))
        self.assertRegex(answer["reasons"][1], "^node 1 is down")
        nodes.kill(2, 3)
        self.assert_fails(2, "no node answers", "status", nodes.config, "--safe-to-stop=1")

    def test_a_node_with_only_hardened_tables_judges_its_disk_and_workers(self) -> None:
        nodes = FourNodes(self.box.stack, self.box.binary, "[quorum]\nhardened_only = true", workers=2)
        disk = self.disks[1]
        nodes.serve(1, env=disk.env)
        nodes.start(1, 2, 3, 4)
        table = "CREATE TABLE k.t (p int PRIMARY KEY) WITH hardened = true"
        nodes.admin("ddl", f"CREATE KEYSPACE k {replication(4)}", table)
        nodes.admin("add-client", "app", "--out=app.key", "--write=k.t")
        write = ("cql", *nodes.contacts([2]), "--key=app.key", "--timeout=60", "-e", "INSERT INTO k.t (p) VALUES (0)")

        def await_readiness(code: int, why: str = "") -> None:
            def has_it() -> bool:
                found, text = get(nodes.metrics_port(1), "/health/ready")
                return found == code and why in text

            wait_until(f"node 1 answers {code} {why}", has_it)

        nodes.run(*write)
        nodes.wait_healthy()
        disk.delay(sync_s=HUNG_S)
        nodes.run(*write)
        await_readiness(503, "does not finish a sync")
        nodes.wait_for(2, "/metrics", 'accordd_sick_node{node="1",reason="disk_hung"} 1')
        report = nodes.attempt("status", "--config=cluster.toml", "--timeout=20").stdout
        self.assertRegex(report, "node 1 .*does not finish a sync")
        self.assertIn("losing node 2, 3 or 4 stops writes", report)
        disk.delay()
        await_readiness(200)
        disk.delay(hung_worker=1)
        await_readiness(503, "worker thread that does not run")
        nodes.run(*write)
        disk.delay()
        await_readiness(200)
