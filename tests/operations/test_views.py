"""Materialized views, unique indexes and keys from references on real nodes."""

import random
import threading
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from signal import SIGSTOP

from cassandra import DriverException, InvalidRequest, Unauthorized, WriteTimeout
from cassandra.auth import PlainTextAuthProvider
from cassandra.cluster import Cluster, NoHostAvailable, Session
from cassandra.connection import ConnectionException
from cassandra.policies import ConstantReconnectionPolicy
from cassandra.protocol import IsBootstrappingErrorMessage, OverloadedErrorMessage

from .support import HOST, TIMEOUT_S, Nodes, OperationsTest, replication, wait_until

FAULTS = (DriverException, OverloadedErrorMessage, IsBootstrappingErrorMessage, NoHostAvailable, ConnectionException)
TABLE = f"CREATE KEYSPACE k {replication(3)}; CREATE TABLE k.t (p int PRIMARY KEY, g int, v int, name text)"
VIEW = "CREATE MATERIALIZED VIEW k.by_g AS SELECT * FROM k.t WHERE g IS NOT NULL AND p IS NOT NULL PRIMARY KEY (g, p)"
INDEX = "CREATE UNIQUE INDEX one_name ON k.t (name)"
GROUPS = range(3)
ROWS = 600
RACERS = 32
STATE = "accord.transaction"


class ViewTest(OperationsTest):
    def connect(self, nodes: Nodes, role: str | None = None) -> Session:
        cluster = Cluster(
            [HOST],
            port=nodes.client_port(1),
            connect_timeout=TIMEOUT_S,
            control_connection_timeout=TIMEOUT_S,
            reconnection_policy=ConstantReconnectionPolicy(0.2, None),
            auth_provider=role and PlainTextAuthProvider(role, "secret"),
        )
        session = self.enterContext(cluster).connect(wait_for_all_pools=True)
        session.default_timeout = TIMEOUT_S
        return session

    def await_builds(self, nodes: Nodes) -> None:
        command = ("cql", *nodes.login, "--format=csv", "-e", "SELECT state FROM accord.view_builds")

        def states(node: int) -> set[str]:
            return set(self.box.run(*command, *nodes.contacts([node])).split()[1:])

        wait_until("the builds end", lambda: all(states(node) == {"done"} for node in nodes.running))

    @contextmanager
    def repeating(self, *actions: Callable[[random.Random], None]) -> Iterator[Callable[[], None]]:
        """Runs each action over and over. Yields a function that waits until each has succeeded some more times."""
        stop = threading.Event()
        counts = [0] * len(actions)

        def repeat(index: int) -> None:
            draw = random.Random(index)
            while not stop.wait(0.005):
                with suppress(*FAULTS):
                    actions[index](draw)
                    counts[index] += 1

        def progress() -> None:
            wanted = [count + 20 for count in counts]
            indices = range(len(actions))
            wait_until("the clients go on", lambda: all(futures[i].done() or counts[i] >= wanted[i] for i in indices))

        with ThreadPoolExecutor(len(actions)) as pool:
            futures = [pool.submit(repeat, index) for index in range(len(actions))]
            try:
                yield progress
            finally:
                stop.set()
        for future in futures:
            future.result()

    def test_a_view_is_built_through_a_kill_and_a_move_and_always_equals_its_base(self) -> None:
        nodes = Nodes(self.box, "cluster", 3, deadline="2s").start()
        inserts = "".join(f"INSERT INTO k.t (p, g, v) VALUES ({p}, {p % 3}, 0);" for p in range(ROWS))
        nodes.cql(f"{TABLE}; BEGIN BATCH {inserts} APPLY BATCH")
        session = self.connect(nodes)

        def write(draw: random.Random) -> None:
            p = draw.randrange(draw.choice([4, ROWS]))
            texts = [
                f"UPDATE k.t SET g = {draw.choice(GROUPS)} WHERE p = {p}",
                f"INSERT INTO k.t (p, g, v) VALUES ({p}, {draw.choice(GROUPS)}, {draw.randrange(1000)})",
                f"BEGIN TRANSACTION UPDATE k.t SET v = {draw.randrange(1000)} WHERE p = {p}; COMMIT TRANSACTION",
                f"DELETE {draw.choice(['', 'g'])} FROM k.t WHERE p = {p}",
            ]
            session.execute(draw.choice(texts))

        def compare(draw: random.Random) -> None:
            p = draw.randrange(draw.choice([4, ROWS]))
            lets = "".join(f"LET v{g} = (SELECT * FROM k.by_g WHERE g = {g} AND p = {p});" for g in GROUPS)
            columns = ", ".join(f"v{g}.g, v{g}.v" for g in GROUPS)
            base = f"LET b = (SELECT * FROM k.t WHERE p = {p})"
            row = session.execute(f"BEGIN TRANSACTION {lets} {base}; SELECT b.g, b.v, {columns}; COMMIT TRANSACTION")
            group, value, *found = row.one()
            self.assertEqual(found, [cell if g == group else None for g in GROUPS for cell in (g, value)])

        with self.repeating(write, write, write) as writing:
            writing()
            self.box.spawn("create.log", "cql", *nodes.contacts([2]), "-e", VIEW)
            states = "SELECT state FROM accord.view_builds"
            state = wait_until("the build begins", lambda: session.execute(states).one(), pause=0.01).state
            self.assertNotEqual(state, "done")
            # The lowest node builds.
            nodes.kill(1)
            nodes.prepare_joiner(4)
            nodes.serve(4)
            with self.repeating(compare, compare) as comparing:
                self.box.run("node", "replace", "1", "4", "--config=cluster/4.toml", "--yes")
                self.await_builds(nodes)
                for node in (2, 3):
                    nodes.kill(node)
                    writing()
                    comparing()
                    nodes.start_nodes(node)

        def is_equal() -> bool:
            base = [row for row in nodes.cql("SELECT g, p, v FROM k.t") if row[0].isdigit()]
            return len(base) > ROWS / 4 and sorted(base) == sorted(nodes.cql("SELECT g, p, v FROM k.by_g"))

        # Two scans are no snapshot, and a write of a killed coordinator may still be recovered.
        wait_until("the whole view equals its base", is_equal)

    def test_exactly_one_of_the_clients_that_race_for_a_value_gets_it(self) -> None:
        nodes = Nodes(self.box, "cluster", 3, deadline="2s").start()
        nodes.cql(f"{TABLE}; {INDEX}")
        self.await_builds(nodes)
        session = self.connect(nodes)
        start = threading.Barrier(RACERS + 1)

        def claim(p: int, name: str) -> str:
            def attempt() -> str | None:
                with suppress(*FAULTS):
                    try:
                        session.execute("INSERT INTO k.t (p, name) VALUES (%s, %s)", (p, name))
                    except InvalidRequest as error:
                        self.assertIn("duplicate value in unique index k.one_name", str(error))
                        return "lost"
                    return "won"
                return None

            start.wait()
            return wait_until("the claim is decided", attempt)

        for number, victim in enumerate([None, 1, 2, 3]):
            name = f"name {number}"
            with ThreadPoolExecutor(RACERS) as pool:
                claims = {p: pool.submit(claim, p, name) for p in range(number * RACERS, (number + 1) * RACERS)}
                start.wait()
                if victim:
                    nodes.kill(victim)
            nodes.start()
            winners = [str(p) for p, claimed in claims.items() if claimed.result() == "won"]
            self.assertEqual(len(winners), 1)
            self.assertEqual(nodes.cql(f"SELECT p FROM k.t WHERE name = '{name}'"), winners)
        self.assertEqual(list(Counter(nodes.cql("SELECT name FROM k.t")).values()), [1] * 4)

    def test_clients_see_no_error_while_views_come_and_go_and_guesses_fail(self) -> None:
        nodes = Nodes(self.box, "cluster", 3).start()
        nodes.cql(f"{TABLE}; INSERT INTO k.t (p, g, v) VALUES (0, 0, 1)")
        session = self.connect(nodes)
        number = session.prepare("""BEGIN TRANSACTION LET c = (SELECT v FROM k.t WHERE p = 0); SELECT c.v;
            UPDATE k.t SET v += 1 WHERE p = 0; INSERT INTO k.t (p, g) VALUES (c.v, 1); COMMIT TRANSACTION""")
        numbers, wrong = [], []

        def take(_: random.Random) -> None:
            try:
                future = session.execute_async(number, custom_payload={"accord.trace": b"1"})
                numbers.append(future.result().one()[0])
                wrong.append(int(future.custom_payload["accord.wrong_guesses"]))
                session.execute("UPDATE k.t SET g = 2 WHERE p = %s", (numbers[-1],))
            except FAULTS as error:
                self.fail(error)

        with self.repeating(take, take, take) as progress:
            nodes.cql(f"{VIEW}; {INDEX}")
            self.await_builds(nodes)
            nodes.cql("DROP INDEX k.one_name; DROP MATERIALIZED VIEW k.by_g")
            progress()
        self.assertEqual(sorted(numbers), list(range(1, len(numbers) + 1)))
        self.assertEqual(nodes.cql("SELECT count(*) FROM k.t"), [str(len(numbers) + 1)])
        self.assertGreater(sum(wrong), 0)

    def test_a_drop_that_would_block_writes_is_refused(self) -> None:
        nodes = Nodes(self.box, "cluster", 3, deadline="2s").start()
        nodes.cql(f"{TABLE.replace(replication(3), replication(2))}; {VIEW}; {INDEX}")
        self.await_builds(nodes)
        nodes.kill(3)
        wait_until("node 1 knows", lambda: nodes.metric(1, "accordd_link_connected") == 1)
        drops = ("DROP INDEX k.one_name", "DROP MATERIALIZED VIEW k.by_g")
        for drop in drops:
            self.assert_fails(
                1, "replicas are down.* 2 are needed, and 1 are up", "cql", *nodes.contacts([1]), "-e", drop
            )
        nodes.start()
        nodes.cql(f"{'; '.join(drops)}; UPDATE k.t SET name = 'twice' WHERE p IN (1, 2)")
        self.assertEqual(nodes.cql("SELECT name FROM k.t"), ["twice"] * 2)

    def test_changes_that_wait_for_a_silent_replica_say_so_and_end_when_it_returns(self) -> None:
        nodes = Nodes(self.box, "cluster", 3).start()
        nodes.cql(f"""{TABLE.replace(replication(3), replication(2))}; {INDEX};
            CREATE TABLE k.fed (p int PRIMARY KEY) WITH cdc = true; CREATE TABLE k.u (p int PRIMARY KEY, v int)""")
        self.await_builds(nodes)
        session = self.connect(nodes)
        session.cluster.max_schema_agreement_wait = 0
        first = session.cluster.get_control_connection_host()
        index = "CREATE UNIQUE INDEX {} ON k.u (v)"
        errors = {
            "ALTER TABLE k.fed WITH cdc_row_images = true": "writes may lack row images",
            index.format(""): "index is not built yet",
        }
        # Its links stay open, so node 1 does not refuse the DROP.
        nodes.running[3].send_signal(SIGSTOP)
        drop = session.execute_async("DROP INDEX k.one_name", host=first)
        futures = {text: session.execute_async(text, host=first) for text in errors}
        for text, future in futures.items():
            self.assertRaisesRegex(WriteTimeout, errors[text], future.result)
        drop.result()
        self.assertIn("takes no writes until enough replicas confirm", str(drop.warnings))
        repeats = [session.execute_async(index.format(clause), host=first) for clause in ("", "IF NOT EXISTS")]
        shell = ("cql", *nodes.contacts([1]), "--timeout=60", "-e")
        self.assert_fails(1, "confirm the DROP.*safe to retry", *shell, "INSERT INTO k.t (p, name) VALUES (0, 'no')")
        for repeat in repeats:
            self.assertRaisesRegex(WriteTimeout, "index is not built yet", repeat.result)
        status = ("status", *nodes.contacts([1]))
        wait_until("status names the table", lambda: "writes to k.t wait" in self.box.attempt(*status).stdout)
        nodes.kill(3)
        self.await_builds(nodes.start())
        nodes.cql(index.format("IF NOT EXISTS"))
        self.assert_fails(1, "duplicate value", *shell, "UPDATE k.u SET v = 1 WHERE p IN (1, 2)")
        nodes.cql("UPDATE k.t SET name = 'twice' WHERE p IN (1, 2)")
        self.assertEqual(nodes.cql("SELECT name FROM k.t"), ["twice"] * 2)

    def test_permissions_cover_duplicates_views_and_the_state_of_a_transaction(self) -> None:
        nodes = Nodes.with_logins(self.box, "cluster", 3, "secret").start()
        nodes.cql(f"""{TABLE}; UPDATE k.t SET name = 'private', g = 1 WHERE p IN (1, 2); {VIEW};
            CREATE ROLE app WITH LOGIN = true AND PASSWORD = 'secret'; GRANT ALTER ON k.t TO app""")
        self.await_builds(nodes)
        admin, app = self.connect(nodes, "admin"), self.connect(nodes, "app")
        failed = "SELECT detail FROM accord.view_builds WHERE state = 'failed'"
        for session in (app, admin):
            try:
                session.execute(INDEX)
            except InvalidRequest as error:
                self.assertEqual("private" in str(error), session is admin, error)
            detail = wait_until("the build fails", lambda: admin.execute(failed).one()).detail
            self.assertIn('"private"', detail)
        self.assertRaises(Unauthorized, app.execute, "SELECT * FROM k.by_g WHERE g = 1")

        payload = {STATE: b"", "accord.no_speculation": b"1"}
        for text in ("START TRANSACTION", "DELETE FROM k.t WHERE p = 1"):
            payload = admin.execute(text, custom_payload=payload).response_future.custom_payload
        self.assertRaises(Unauthorized, app.execute, "COMMIT", custom_payload=payload)
        self.assertRaisesRegex(NoHostAvailable, "no transaction is open", admin.execute, "START TRANSACTION")
        self.assertRaisesRegex(InvalidRequest, "damaged", admin.execute, "COMMIT", custom_payload={STATE: b"x"})
        admin.execute("COMMIT", custom_payload=payload)
        self.assertEqual(nodes.cql("SELECT p FROM k.by_g"), ["2"])
        # A repeated COMMIT writes nothing.
        nodes.cql("UPDATE k.t SET g = 1 WHERE p = 1")
        admin.execute("COMMIT", custom_payload=payload)
        self.assertEqual(nodes.cql("SELECT p FROM k.by_g"), ["1", "2"])
