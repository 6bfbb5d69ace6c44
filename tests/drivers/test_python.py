"""Tests the Python driver with its default settings. Started by run.py."""

import logging
import os
import signal
import unittest
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal
from itertools import islice
from typing import Any
from unittest.mock import patch

from cassandra import FunctionFailure, InvalidRequest, OperationTimedOut
from cassandra.cluster import EXEC_PROFILE_DEFAULT, Cluster, ExecutionProfile, ResponseFuture
from cassandra.policies import ConstantSpeculativeExecutionPolicy, RetryPolicy, RoundRobinPolicy
from cassandra.protocol import SyntaxException
from cassandra.query import BatchStatement, SimpleStatement, dict_factory

from accordd import Feed, FeedEvent, Transaction, UnknownOutcomeError, execute_once, is_conflict, transact

MOVE = """
    BEGIN TRANSACTION
      LET source = (SELECT units FROM shop.stock WHERE id = ?);
      SELECT source.units;
      UPDATE shop.stock SET units -= ? WHERE id = ?;
      UPDATE shop.stock SET units += ? WHERE id = ?;
    COMMIT TRANSACTION"""
# With default settings the driver also logs these against Cassandra: it asks for an explicit
# load-balancing policy, and it tries the DataStax Enterprise protocol versions 66 and 65 first.
EXPECTED_WARNINGS = (
    "Cluster.__init__ called with contact_points specified",
    "Downgrading core protocol version from 66 ",
    "Downgrading core protocol version from 65 ",
)


class Connected(unittest.TestCase):
    def setUp(self) -> None:
        with self.assertLogs("cassandra", logging.INFO) as logs:
            self.cluster = Cluster([os.environ["ACCORDD_HOST"]], port=int(os.environ["ACCORDD_PORT"]))
            self.addCleanup(self.cluster.shutdown)
            self.session = self.cluster.connect(wait_for_all_pools=True)
        self.warnings = [record.getMessage() for record in logs.records if record.levelno >= logging.WARNING]

    def units(self, *items: int) -> list[int]:
        select = "SELECT units FROM shop.stock WHERE id = %s"
        return [self.session.execute(select, [item]).one().units for item in items]

    def losing_responses(self, errors: list[Exception | None], text: str = "") -> Any:
        """Makes the next requests with `text` run, and then raise these errors. None lets a response through."""
        result_of = ResponseFuture.result

        def lossy(future: ResponseFuture) -> Any:
            result = result_of(future)
            if errors and text in getattr(future.query, "query_string", "") and (error := errors.pop(0)):
                raise error
            return result

        return patch.object(ResponseFuture, "result", lossy)


class HealthyCluster(Connected):
    def test_connects_without_warnings(self) -> None:
        self.assertEqual([text for text in self.warnings if not text.startswith(EXPECTED_WARNINGS)], [])
        self.assertEqual([host.is_up for host in self.cluster.metadata.all_hosts()], [True] * 3)
        self.assertEqual(self.session.execute("SELECT now() FROM system.local").one()[0].version, 1)

    def test_schema_metadata(self) -> None:
        shop = self.cluster.metadata.keyspaces["shop"]
        self.assertEqual([column.name for column in shop.tables["accounts"].primary_key], ["id", "kind"])
        self.assertEqual(shop.tables["customers"].columns["home"].cql_type, "frozen<address>")
        self.assertEqual(shop.user_types["address"].field_types, ["text", "int"])
        self.session.execute("CREATE TYPE shop.phone (digits text)")
        self.assertEqual(self.cluster.metadata.keyspaces["shop"].user_types["phone"].field_names, ["digits"])

    def test_token_metadata(self) -> None:
        replicas = [self.cluster.metadata.get_replicas("shop", key.to_bytes(4, "big")) for key in range(30)]
        self.assertEqual({len(set(hosts)) for hosts in replicas}, {3})
        self.assertEqual(len({hosts[0] for hosts in replicas}), 3)

    def test_prepared_transaction(self) -> None:
        self.assertEqual(self.session.execute(self.session.prepare(MOVE), [1, 7, 1, 7, 2]).one(), (1000,))
        self.assertEqual(self.units(1, 2), [993, 1007])

    def test_batch_members_keep_their_keyspaces_and_may_end_in_comments(self) -> None:
        batch = BatchStatement()
        for keyspace in ("north", "south"):
            replication = "{'class': 'SimpleStrategy', 'replication_factor': 3}"
            self.session.execute(f"CREATE KEYSPACE {keyspace} WITH replication = {replication}")
            self.session.execute(f"CREATE TABLE {keyspace}.t (id int PRIMARY KEY, v text)")
            insert = self.session.prepare("INSERT INTO t (id, v) VALUES (1, ?); -- note", keyspace=keyspace)
            batch.add(insert, [keyspace])
        self.session.execute(batch)
        for keyspace in ("north", "south"):
            self.assertEqual(self.session.execute(f"SELECT v FROM {keyspace}.t").all(), [(keyspace,)])

    def test_none_in_a_bound_list_and_a_failed_operator(self) -> None:
        update = self.session.prepare("UPDATE shop.stock SET units = 0 WHERE id = 99 IF units IN ?")
        self.assertTrue(self.session.execute(update, [[5, None]]).was_applied)
        with self.assertRaises(FunctionFailure) as raised:
            self.session.execute("SELECT id / units FROM shop.stock WHERE id = 99")
        self.assertEqual((raised.exception.keyspace, raised.exception.function), ("system", "_divide"))

    def test_the_driver_is_among_the_clients(self) -> None:
        drivers = [row.driver_name or "" for row in self.session.execute("SELECT * FROM system_views.clients")]
        self.assertTrue(any("Python" in name for name in drivers), drivers)

    def test_user_types(self) -> None:
        self.cluster.register_user_type("shop", "address", dict)
        insert = self.session.prepare("INSERT INTO shop.customers (id, home, previous) VALUES (1, ?, ?)")
        self.session.execute(insert, [("Elm", 5), [("Oak", None)]])
        row = self.session.execute("SELECT home, previous FROM shop.customers WHERE id = 1").one()
        self.assertEqual(row, ({"street": "Elm", "number": 5}, [{"street": "Oak", "number": None}]))

    def test_schema_change_under_prepared_statement(self) -> None:
        select = self.session.prepare("SELECT * FROM shop.notes WHERE id = 1")
        for _ in range(6):
            self.assertEqual(self.session.execute(select).one().note, "old column")
        self.session.execute("ALTER TABLE shop.notes ADD added text")
        self.session.execute("UPDATE shop.notes SET added = 'new column' WHERE id = 1")
        for _ in range(6):
            row = self.session.execute(select).one()
            self.assertEqual((row.added, row.note), ("new column", "old column"))


class Interactive(Connected):
    def setUp(self) -> None:
        super().setUp()
        self.select = self.session.prepare("SELECT units FROM shop.stock WHERE id = 10")
        self.update = self.session.prepare("UPDATE shop.stock SET units = ? WHERE id = 10")
        self.session.execute(self.update, [1])

    def test_reads_its_writes_and_retries_a_conflict(self) -> None:
        seen = []

        def increment(txn: Transaction) -> int:
            before: int = txn.execute(self.select).one().units
            txn.execute(BatchStatement().add(self.update, [before + 1]))
            txn.execute("-- commit\n/* a */ SELECT key AS /* b */ commit FROM system.local")
            seen.append(txn.execute(self.select).one().units)
            self.assertEqual(self.units(10), [before])
            if len(seen) < 3:
                self.session.execute(self.update, [10 * before])
            return before

        with self.assertRaises(InvalidRequest) as raised:
            transact(self.session, increment, attempts=1)
        self.assertTrue(is_conflict(raised.exception))
        self.assertEqual(transact(self.session, increment), 100)
        self.assertEqual((seen, self.units(10)), ([2, 11, 101], [101]))

    def test_rolls_back_with_an_error_from_valid_reads(self) -> None:
        def refusing(txn: Transaction) -> None:
            first = txn.execute(self.select).one()
            self.session.execute(self.update, [2])
            self.assertEqual(txn.execute(self.select).one(), first)
            txn.execute(self.update, [3])
            raise LookupError

        self.assertRaises(LookupError, transact, self.session, refusing)
        for wrong, error in [
            ("SELECT * FROM shop.no", InvalidRequest),
            ("ROLLBACK", ValueError),
            (" commit;", ValueError),
            ("/* a\n**/COMMIT", ValueError),
            (SimpleStatement("-- a\r// b\n commit work"), ValueError),
            (self.session.prepare("COMMIT").bind([]), ValueError),
        ]:
            txn = Transaction(self.session)
            txn.execute(self.update, [4])
            self.assertRaises(error, txn.execute, wrong)
            self.assertRaises(error, txn.commit)
        self.assertEqual(self.units(10), [2])

    def test_rows_without_a_state_prevent_the_commit(self) -> None:
        txn = Transaction(self.session)
        with patch.object(self.session, "execute_async", return_value=self.session.execute_async(self.select)):
            self.assertRaisesRegex(RuntimeError, "no state", txn.execute, self.select)
        self.assertRaisesRegex(RuntimeError, "no state", txn.commit)

    def test_no_update_is_lost_with_speculation_and_retries(self) -> None:
        profile = ExecutionProfile(
            RoundRobinPolicy(), RetryPolicy(), speculative_execution_policy=ConstantSpeculativeExecutionPolicy(0, 2)
        )
        profiles = {EXEC_PROFILE_DEFAULT: profile}
        cluster = Cluster(self.cluster.contact_points, self.cluster.port, execution_profiles=profiles)
        session = self.enterContext(cluster).connect(wait_for_all_pools=True)
        self.select.is_idempotent = self.update.is_idempotent = True
        reads = [self.select, self.select.bind([]), SimpleStatement(self.select.query_string, is_idempotent=True)]
        inside: list[int] = []
        outside: list[int] = []

        def speculations(result: Any) -> int:
            future = result.response_future
            return len(set(future.attempted_hosts) - set(future._errors)) - 1

        def commits(number: int) -> bool:
            read = reads[number % len(reads)]

            def increment(txn: Transaction) -> None:
                result = txn.execute(read)
                txn.execute(self.update, [result.one().units + 1])
                inside.append(speculations(result))
                outside.append(speculations(session.execute(read)))

            try:
                transact(session, increment)
            except InvalidRequest as error:
                self.assertTrue(is_conflict(error), error)
                return False
            return True

        with ThreadPoolExecutor(8) as pool:
            count = sum(pool.map(commits, range(80)))
        self.assertEqual(self.units(10), [1 + count])
        self.assertTrue(0 < count < len(inside), "the run has commits and conflicts")
        # A loss is rare, so this checks its cause: the same statements speculate, but never within the transaction.
        self.assertGreater(max(outside), 0)
        self.assertEqual(max(inside), 0)
        self.assertTrue(all(read.is_idempotent for read in reads))

    def test_a_commit_whose_response_is_lost_applies_once(self) -> None:
        errors: list[Exception | None] = [OperationTimedOut()]

        def increment(txn: Transaction) -> None:
            txn.execute(self.update, [txn.execute(self.select).one().units + 1])

        with self.losing_responses(errors, "COMMIT"):
            transact(self.session, increment)
            self.assertEqual((errors, self.units(10)), ([], [2]))
            errors += [OperationTimedOut(), InvalidRequest("the table was dropped")]
            self.assertRaises(UnknownOutcomeError, transact, self.session, increment)
        self.assertEqual(self.units(10), [3])


class RequestIds(Connected):
    ADD = "UPDATE shop.stock SET units += 1 WHERE id = 11 IF EXISTS"

    def setUp(self) -> None:
        super().setUp()
        self.session.execute("UPDATE shop.stock SET units = 0 WHERE id = 11")

    def test_every_kind_of_statement_applies_once_for_each_id(self) -> None:
        prepared = self.session.prepare("UPDATE shop.stock SET units += ? WHERE id = 11 IF EXISTS")
        simple = SimpleStatement(self.ADD, is_idempotent=True)
        for statement, values in [
            ("UPDATE shop.stock SET units += %s WHERE id = 11 IF EXISTS", [1]),
            (prepared, [1]),
            (prepared.bind([1]), None),
            (simple, None),
            (BatchStatement().add(prepared, [1]), None),
        ]:
            for request_id in [uuid.uuid4()] * 2:
                execute_once(self.session, statement, values, request_id=request_id)
        self.assertEqual(self.units(11), [5])
        self.assertEqual((simple.is_idempotent, simple.retry_policy), (True, None))
        execute_once(self.session, simple)
        execute_once(self.session, simple)
        self.assertEqual(self.units(11), [7])

    def test_a_lost_response_is_replaced_by_the_first_result(self) -> None:
        errors: list[Exception | None] = [OperationTimedOut(), OperationTimedOut()]
        with self.losing_responses(errors):
            self.assertTrue(execute_once(self.session, self.ADD.replace("EXISTS", "units = 0")).was_applied)
        self.assertEqual((errors, self.units(11)), ([], [1]))

    def test_the_outcome_is_unknown_after_a_late_refusal_or_the_deadline(self) -> None:
        with self.losing_responses([OperationTimedOut(), InvalidRequest("the table was dropped")]):
            self.assertRaises(UnknownOutcomeError, execute_once, self.session, self.ADD)
        request_id = uuid.uuid4()
        with self.losing_responses([OperationTimedOut()]), patch("accordd.retries.RESEND_S", 0):
            with self.assertRaisesRegex(UnknownOutcomeError, str(request_id)):
                execute_once(self.session, self.ADD, request_id=request_id)
            execute_once(self.session, self.ADD, request_id=request_id)
        self.assertEqual(self.units(11), [2])

    def test_bad_input_is_refused_at_once(self) -> None:
        request_id = uuid.uuid4()
        execute_once(self.session, self.ADD, request_id=request_id)
        with self.assertRaisesRegex(InvalidRequest, "request id"):
            execute_once(self.session, self.ADD.replace("+=", "-="), request_id=request_id)
        self.assertRaises(SyntaxException, execute_once, self.session, "UPDAT")
        self.assertRaisesRegex(TypeError, "got str", execute_once, self.session, self.ADD, request_id=str(request_id))
        self.assertRaisesRegex(TypeError, "got NoneType", execute_once, self.session, None)
        self.assertEqual(self.units(11), [1])


def writes(feed: Feed) -> Iterator[tuple[FeedEvent, dict[str, Any]]]:
    """The changes that write a row, each with its event."""
    return ((event, change) for event in feed for change in event.changes() if "values" in change)


class Feeds(Connected):
    def create(self, table: str, rows: int) -> None:
        self.session.execute(f"CREATE TABLE {table} (id int PRIMARY KEY, price decimal) WITH cdc = true")
        for row in range(rows):
            self.session.execute(f"INSERT INTO {table} (id, price) VALUES ({row}, 0.12345678901234567890123)")

    def test_it_resumes_without_gaps_or_repeats(self) -> None:
        self.create("shop.prices", 0)
        start = next(Feed(self.session, "shop.prices", "now"))
        self.assertEqual(start.changes(), [])
        assert start.cursor
        for row in range(6):
            self.session.execute(f"INSERT INTO shop.prices (id, price) VALUES (1, {row})")
        self.session.default_fetch_size = 2
        self.session.row_factory = dict_factory
        errors: list[Exception | None] = [None, OperationTimedOut(), OperationTimedOut()]
        with self.losing_responses(errors):
            seen = list(islice(writes(Feed(self.session, "shop.prices", start.cursor)), 6))
        self.assertEqual((errors, [change["values"]["price"] for _, change in seen]), ([], list(range(6))))
        self.assertEqual(next(writes(Feed(self.session, "shop.prices", str(seen[3][0].cursor)))), seen[4])
        self.assertEqual(next(writes(Feed(self.session, "shop.prices"))), seen[0])

    def test_a_snapshot_continues_after_an_error(self) -> None:
        self.create("shop.offers", 5)
        self.session.default_fetch_size = 1
        feed = Feed(self.session, "shop.offers", "snapshot", retry_s=0)
        events: list[FeedEvent] = []
        failures = 0
        # Each page is lost once.
        with self.losing_responses([OperationTimedOut(), None] * 1000):
            while not events or events[-1].cursor is None:
                try:
                    events.append(next(feed))
                except OperationTimedOut:
                    failures += 1
        self.assertGreater(failures, 1)
        changes = [change for event in events for change in event.changes() if "values" in change]
        prices = {change["key"]["id"]: change["values"]["price"] for change in changes}
        self.assertEqual(prices, dict.fromkeys(range(5), Decimal("0.12345678901234567890123")))
        self.session.execute("INSERT INTO shop.offers (id, price) VALUES (9, 1)")
        self.assertEqual(next(writes(feed))[1]["key"], {"id": 9})

    def test_bad_input_is_refused_at_once(self) -> None:
        self.assertRaisesRegex(InvalidRequest, "cdc", next, Feed(self.session, "shop.notes"))
        self.assertRaisesRegex(InvalidRequest, "cursor", next, Feed(self.session, "shop.notes", "newest"))
        self.assertRaisesRegex(TypeError, "got list", Feed, self.session, ["shop.notes"])
        self.assertRaisesRegex(TypeError, "got NoneType", Feed, self.session, "shop.notes", None)
        self.assertRaisesRegex(ValueError, "retry_s", Feed, self.session, "shop.notes", retry_s=-1)


class NodeFailure(Connected):
    def test_transactions_apply_once_when_a_node_is_killed(self) -> None:
        self.session.execute("ALTER TABLE shop.stock WITH cdc = true")
        statement = self.session.prepare(MOVE)
        feed = Feed(self.session, "shop.stock", "now")
        next(feed)

        def move(number: int) -> int:
            if number == 50:
                os.kill(int(os.environ["ACCORDD_PID"]), signal.SIGKILL)
            return int(execute_once(self.session, statement, [3, 1, 3, 1, 4]).one()[0])

        with ThreadPoolExecutor(8) as pool:
            moves = [pool.submit(move, number) for number in range(200)]
            added: list[int] = []
            while len(added) < 200 and not any(each.done() and each.exception() for each in moves):
                added += [
                    change["values"]["units"] for change in next(feed).changes() if change.get("key") == {"id": 4}
                ]
        self.assertEqual(sorted(each.result() for each in moves), list(range(801, 1001)))
        self.assertEqual(added, list(range(1001, 1201)))
        self.assertEqual(self.units(3, 4), [800, 1200])


if __name__ == "__main__":
    unittest.main(defaultTest=["HealthyCluster", "Interactive", "RequestIds", "Feeds", "NodeFailure"])
