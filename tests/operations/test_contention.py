"""Programs and interactive transactions make progress on contended rows, through three real nodes."""

from contextlib import ExitStack
from statistics import mean
from threading import Event

from cassandra import InvalidRequest
from cassandra.auth import PlainTextAuthProvider
from cassandra.cluster import Cluster, Session

from accordd import Transaction

from .contention import BATCH_ROWS, INTERACTIVE, Contenders, Tally
from .support import HOST, TIMEOUT_S, Nodes, OperationsTest, replication

CLIENTS = 64
REQUESTS = 6
# Two losses lead to a claim. A busy machine may let some claims lapse.
LOSSES_MAX = 10
COUNT = "SELECT n FROM counters WHERE p = 0"


class ContentionTest(OperationsTest):
    def test_progress(self) -> None:
        self.nodes = Nodes(self.box, "cluster", 3).start()
        self.clients = Contenders(self.enterContext(ExitStack()), self.nodes)
        for case in (
            self.all_updates_of_a_view_key_or_unique_value_succeed,
            self.a_counter_numbers_rows_and_partitions_without_gaps,
            self.every_interactive_increment_gets_its_turn,
            self.a_batch_succeeds_while_the_view_keys_of_its_rows_change,
            self.reads_and_interactive_transactions_succeed_beside_plain_increments,
            self.a_write_outlasts_the_claim_of_an_absent_client,
        ):
            with self.subTest(case.__name__):
                case()
        self.box.run("check", *self.nodes.contacts())

    def rows(self, text: str) -> list[tuple[int, ...]]:
        return sorted(map(tuple, self.clients.session.execute(text)))

    def succeed(self, name: str, clients: int, requests: int = REQUESTS) -> Tally:
        tally = self.clients.run(name, clients, lambda done: done < requests)
        self.assertEqual(tally.failures, [], name)
        self.assertLessEqual(max(tally.losses), LOSSES_MAX, name)
        return tally

    def all_updates_of_a_view_key_or_unique_value_succeed(self) -> None:
        for name in ("view-key", "unique-value"):
            self.assertLessEqual(mean(self.succeed(name, CLIENTS).losses), 2, name)
        self.assertEqual(self.rows("SELECT p, g FROM by_g"), self.rows("SELECT p, g FROM viewed"))
        [(value,)] = self.rows("SELECT g FROM indexed")
        self.assertEqual(self.rows(f"SELECT p FROM indexed WHERE g = {value}"), [(0,)])

    def a_counter_numbers_rows_and_partitions_without_gaps(self) -> None:
        for name, numbers in (
            ("numbered-row", "SELECT c FROM lines_by_g"),
            ("numbered-image", "SELECT c FROM imaged"),
            ("numbered-partition", "SELECT p FROM orders"),
        ):
            self.assertLessEqual(mean(self.succeed(name, CLIENTS).losses), 2, name)
            self.assertEqual(self.rows(numbers), [(number,) for number in range(CLIENTS * REQUESTS)])

    def every_interactive_increment_gets_its_turn(self) -> None:
        self.succeed(INTERACTIVE, CLIENTS, 2)
        self.assertEqual(self.rows(COUNT), [(2 * CLIENTS,)])

    def a_batch_succeeds_while_the_view_keys_of_its_rows_change(self) -> None:
        self.succeed("any-view-key", 4, BATCH_ROWS // 4)
        with self.clients.beside("any-view-key", 4) as others:
            self.succeed("batch", 1)
        self.assertEqual(others().failures, [])
        self.assertEqual(self.rows("SELECT p, g, v FROM by_g"), self.rows("SELECT p, g, v FROM viewed"))

    def reads_and_interactive_transactions_succeed_beside_plain_increments(self) -> None:
        [(before,)] = self.rows(COUNT)
        with self.clients.beside("increment", 4) as others:
            self.succeed("following-read", 1)
            self.succeed(INTERACTIVE, 1)
        self.assertEqual(others().failures, [])
        self.assertEqual(self.rows(COUNT), [(before + REQUESTS + len(others().losses),)])

    def a_write_outlasts_the_claim_of_an_absent_client(self) -> None:
        absent = Transaction(self.clients.session, attempt=30)
        absent.execute(COUNT)
        self.succeed("increment", 3, 1)
        absent.execute("UPDATE counters SET n = 0 WHERE p = 0")
        self.assertRaisesRegex(InvalidRequest, r"transaction conflict:.* from k.counters where p = 0\)", absent.commit)
        hosts = self.clients.session.cluster.metadata.all_hosts()

        def of_all_nodes(text: str) -> list[tuple[object, ...]]:
            return [tuple(row) for host in hosts for row in self.clients.session.execute(text, host=host)]

        commit = f"COMMIT after {COUNT.replace('0', '?')}; UPDATE counters SET n = ? WHERE p = ?;"
        self.assertIn((commit, "Conflict"), of_all_nodes("SELECT statement, last_error FROM accord.statements"))
        conflicts = of_all_nodes("SELECT value FROM accord.metrics WHERE name = 'accordd_interactive_conflicts_total'")
        self.assertNotEqual(set(conflicts), {(0,)})
        self.assertEqual(len(conflicts), len(hosts))


class LongTurnTest(OperationsTest):
    """A turn here outlasts the timeout of every request, so a request that waits without need fails."""

    def connect(self, role: str) -> Session:
        cluster = Cluster(
            [HOST],
            port=self.nodes.client_port(1),
            connect_timeout=TIMEOUT_S,
            control_connection_timeout=TIMEOUT_S,
            auth_provider=PlainTextAuthProvider(role, "secret"),
        )
        session = self.enterContext(cluster).connect("k")
        session.default_timeout = TIMEOUT_S
        return session

    def test_only_a_writer_gets_a_turn_and_large_writes_wait_for_it_without_permits(self) -> None:
        settings = '[timeouts]\nclient_deadline = "600s"\n[limits]\noutcome_retention = "1h"'
        self.nodes = Nodes.with_logins(self.box, "cluster", 1, "secret", settings).start()
        self.nodes.cql(f"""CREATE KEYSPACE k {replication(1)};
            CREATE TABLE k.counters (p int PRIMARY KEY, n int, pad blob);
            CREATE ROLE reader WITH LOGIN = true AND PASSWORD = 'secret'; GRANT SELECT ON KEYSPACE k TO reader""")
        rival = self.connect("admin")
        # The driver rejects a request while the socket of its connection is full.
        writers = [self.connect("admin") for _ in range(12)]
        for writer in writers:
            # With timestamps, one role at one address is one client, whose late equal write counts as a resend.
            writer.use_client_timestamp = False
        Transaction(self.connect("reader"), attempt=30).execute(COUNT)
        rival.execute("UPDATE counters SET n = 1 WHERE p = 0")

        slow = Transaction(self.connect("admin"), attempt=30)
        self.assertEqual(slow.execute(COUNT).one().n, 1)
        write = rival.prepare("UPDATE counters SET n = ?, pad = ? WHERE p = 0")
        has_written = Event()
        held = [writer.execute_async(write, [3, bytes(1 << 20)]) for writer in writers]
        for future in held:
            future.add_callback(lambda _: has_written.set())
        # With the default deadline, a turn ends after 3 s.
        self.assertFalse(has_written.wait(3.5))
        slow.execute(write, [2, bytes(100 << 10)])
        slow.commit()
        for future in held:
            future.result()
        self.assertEqual(rival.execute(COUNT).one().n, 3)
