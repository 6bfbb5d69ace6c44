"""What a driver and an operator see of materialized views and unique indexes."""

import json
from base64 import b64decode
from contextlib import suppress

from cassandra import InvalidRequest, Unauthorized
from cassandra.auth import PlainTextAuthProvider
from cassandra.cluster import Cluster, Session
from cassandra.query import SimpleStatement

from .support import HOST, TIMEOUT_S, Nodes, OperationsTest, get, replication, wait_until

TABLE = f"CREATE KEYSPACE k {replication(1)}; CREATE TABLE k.t (p int PRIMARY KEY, v text)"
VIEW = "CREATE MATERIALIZED VIEW k.by_v AS SELECT * FROM k.t WHERE v IS NOT NULL AND p IS NOT NULL PRIMARY KEY (v, p)"
INDEX = "CREATE UNIQUE INDEX one_v ON k.t (v)"
ERROR_CODE = "accord.error_code"
STATE = "accord.transaction"


class ViewMetadataTest(OperationsTest):
    def connect(self, nodes: Nodes, role: str = "") -> Session:
        cluster = Cluster(
            [HOST],
            port=nodes.client_port(1),
            connect_timeout=TIMEOUT_S,
            control_connection_timeout=TIMEOUT_S,
            schema_event_refresh_window=0,
            auth_provider=PlainTextAuthProvider(role, "secret") if role else None,
        )
        session = self.enterContext(cluster).connect()
        session.default_timeout = TIMEOUT_S
        return session

    def await_states(self, nodes: Nodes, *states: str) -> None:
        wait_until("the builds end", lambda: nodes.cql("SELECT state FROM accord.view_builds") == list(states))

    def status(self, nodes: Nodes, *options: str) -> str:
        return self.box.attempt("status", *nodes.contacts([1]), *nodes.login, *options).stdout

    def test_a_driver_follows_the_schema_and_pages_over_the_empty_key(self) -> None:
        nodes = Nodes(self.box, "cluster", 1).start()
        nodes.cql(TABLE)
        session = self.connect(nodes)
        keyspace = session.cluster.metadata.keyspaces["k"]
        nodes.cql(INDEX)
        index = wait_until("the driver has the index", lambda: keyspace.indexes.get("one_v"))
        self.assertEqual(dict(index.index_options), {"target": "v", "unique": "true"})
        nodes.cql(VIEW)
        view = wait_until("the driver has the view", lambda: keyspace.views.get("by_v"))
        self.assertEqual([column.name for column in view.partition_key + view.clustering_key], ["v", "p"])
        self.assertEqual(list(self.connect(nodes).cluster.metadata.keyspaces["k"].tables), ["t"])

        nodes.cql("DROP INDEX k.one_v; DROP MATERIALIZED VIEW k.by_v")
        wait_until("the driver has dropped both", lambda: not keyspace.views and not keyspace.indexes)
        values = ["", "", *"abcdxy"]
        for row in enumerate(values):
            session.execute("INSERT INTO k.t (p, v) VALUES (%s, %s)", row)
        session.execute(view.as_cql_query())
        self.await_states(nodes, "done")
        for size in (1, 2, 100):
            rows = session.execute(SimpleStatement("SELECT v, token(v) FROM k.by_v", fetch_size=size))
            self.assertCountEqual([row.v for row in rows], values)

    def test_clients_and_the_console_see_views_and_values_as_they_were_written(self) -> None:
        nodes = Nodes(self.box, "cluster", 1).start()
        nodes.cql(f"""CREATE KEYSPACE k {replication(1)}; CREATE TABLE k.t (p decimal PRIMARY KEY, v text, n int);
            UPDATE k.t SET v = 'Ann' WHERE p = 1.0; UPDATE k.t SET v = 'Ann', n = 7 WHERE p = 1.00;
            CREATE UNIQUE INDEX pair ON k.t (n, lower(v)) WHERE n > 0""")
        ignoring = VIEW.replace("WHERE", "WHERE n IS NOT NULL AND")
        self.assert_fails(1, "write n != NULL", "cql", *nodes.contacts(), "-e", ignoring)
        self.assertIn("created view k.by_v", self.box.run("cql", *nodes.contacts(), "-e", VIEW))
        # An application that replays its schema may have made the view with an earlier release.
        nodes.cql(ignoring.replace("VIEW", "VIEW IF NOT EXISTS"))
        session = self.connect(nodes)
        with suppress(InvalidRequest):
            session.execute(INDEX)
        self.await_states(nodes, "done", "failed", "done")
        self.assertEqual(nodes.cql("SELECT index_name FROM system_schema.indexes"), ["pair"])
        keyspace = session.cluster.metadata.keyspaces["k"]
        wait_until("the driver has no failed index", lambda: list(keyspace.indexes) == ["pair"])
        options = {"target": "n, lower(v)", "unique": "true", "where": "n > 0"}
        self.assertEqual(dict(keyspace.indexes["pair"].index_options), options)
        self.assertEqual(list(keyspace.views["by_v"].columns), ["v", "p", "n"])
        tied = SimpleStatement("SELECT * FROM k.by_v WHERE v = 'Ann' AND p = 1", fetch_size=1)
        self.assertEqual([str(row.p) for row in session.execute(tied)], ["1.0", "1.00"])

        def code_of(text: str, payload: dict[str, bytes]) -> object:
            future = session.execute_async(text, custom_payload=payload)
            self.assertRaises(InvalidRequest, future.result)
            return (future.custom_payload or {}).get(ERROR_CODE)

        asked = {ERROR_CODE: b""}
        rival = "INSERT INTO k.t (p, v, n) VALUES (2, 'ANN', 7) IF NOT EXISTS"
        state = {STATE: b"", "accord.no_speculation": b"1"}
        for text in ("START TRANSACTION", "SELECT * FROM k.t WHERE p = 3", "DELETE FROM k.t WHERE p = 4"):
            state = session.execute(text, custom_payload=state).response_future.custom_payload
        for payload in (asked, asked | state, {"accord.trace": b""}):
            self.assertEqual(code_of(rival, payload), b"duplicate")
        session.execute("CREATE TABLE k.checked (p int PRIMARY KEY, v int CHECK v > 0)")
        self.assertEqual(code_of("INSERT INTO k.checked (p, v) VALUES (1, 0)", asked), b"failed_check")
        session.execute("INSERT INTO k.t (p) VALUES (3)")
        for payload in (state, {STATE: b"lost"}):
            self.assertEqual(code_of("COMMIT", asked | payload), b"conflict")
        self.assertEqual([code_of(rival, {}), code_of("SELECT * FROM k.none", asked)], [None, None])
        self.assertRaisesRegex(InvalidRequest, 'n = 7, v = "ANN"', session.execute, rival, trace=True)
        self.assertNotIn("ANN", str(session.execute("SELECT activity FROM system_traces.events").all()))

        def shows_value() -> bool:
            for _ in range(20):
                code_of(rival, {})
            return r"n = 7, v = \"ann\"" in get(nodes.metrics_port(1), "/console/cluster/overview")[1]

        wait_until("the console names the hot value", shows_value)

    def test_only_a_reader_of_the_base_sees_its_values(self) -> None:
        nodes = Nodes.with_logins(self.box, "cluster", 1, "secret", '[rows]\ncheckpoint_period = "200ms"').start()
        nodes.cql(f"""{TABLE}; UPDATE k.t SET v = 'confidential' WHERE p IN (1, 2); {VIEW};
            CREATE ROLE app WITH LOGIN = true AND PASSWORD = 'secret'; GRANT SELECT ON KEYSPACE accord TO app""")
        admin = self.connect(nodes, "admin")
        # The statement fails only if the build ends while it waits.
        with suppress(InvalidRequest):
            admin.execute(INDEX)
        self.await_states(nodes, "done", "failed")
        granted = admin.execute("GRANT SELECT ON k.by_v TO app")
        self.assertIn("base table k.t", str(granted.response_future.warnings))
        self.assertRaises(InvalidRequest, admin.execute, 'GRANT SELECT ON k."one_v.unique" TO app')
        app = self.connect(nodes, "app")
        self.assertRaises(Unauthorized, app.execute, "SELECT * FROM k.by_v")

        def revealing(session: Session) -> list[str]:
            tables = ("health", "largest_partitions", "slow_statements", "statements", "view_builds")
            return [it for it in tables if "confidential" in str(session.execute(f"SELECT * FROM accord.{it}").all())]

        wait_until("the rows are checkpointed", lambda: "largest_partitions" in revealing(admin))
        self.assertEqual(revealing(app), [])
        admin.execute("GRANT SELECT ON k.t TO app")
        self.assertEqual(revealing(app), ["largest_partitions", "view_builds"])
        for permission in ("SELECT", "ALL"):
            revoke = f"REVOKE {permission} ON k.by_v FROM app"
            self.assertRaisesRegex(InvalidRequest, "base table k.t", admin.execute, revoke)
        self.assertIn("no effect", str(admin.execute("REVOKE MODIFY ON k.by_v FROM app").response_future.warnings))
        self.assertIn("unique index k.one_v could not be built", self.status(nodes))
        self.assertNotIn("confidential", (self.box.dir / nodes.log_file(1)).read_text())
        admin.execute("DROP INDEX k.one_v")
        self.assertNotIn("one_v", self.status(nodes))
        # The grant on the view must not pass to a table of its name.
        nodes.cql("DROP MATERIALIZED VIEW k.by_v; CREATE TABLE k.by_v (p int PRIMARY KEY)")
        self.assertRaises(Unauthorized, app.execute, "SELECT * FROM k.by_v")

    def test_duplicates_reach_their_client_but_no_log_and_no_readable_part_of_a_backup(self) -> None:
        # Compression finds nothing to repeat in it.
        value = "q7Zx@w9Kj"
        nodes = Nodes.with_logins(self.box, "cluster", 1, "secret").start()
        nodes.cql(f"{TABLE}; UPDATE k.t SET v = '{value}' WHERE p IN (1, 2)")
        options = (f"--encrypt-for={self.box.run('backup', 'keygen', 'key').strip()}", "--pace=100")
        capture = self.box.spawn("b.log", *nodes.backup("continuous", "b", "--period=200ms", *options))
        self.box.await_output(capture, "b.log", "is complete")
        admin = self.connect(nodes, "admin")

        def names_duplicate() -> bool:
            try:
                admin.execute(INDEX, trace=True)
            except InvalidRequest as error:
                return value in str(error)
            return False

        wait_until("a build fails while its statement waits", names_duplicate)
        self.assertNotIn(value, str(admin.execute("SELECT * FROM system_traces.events").all()))
        self.box.run(*nodes.backup("create", "single", *options))
        self.box.run("backup", "stop", nodes.config, *nodes.login)
        self.assertEqual(capture.wait(), 0, self.box.read("b.log"))
        audit = next(self.box.dir.glob("**/audit.jsonl"))
        wait_until("the failure is audited", lambda: "could not be built" in audit.read_text())
        nodes.kill(1)

        # A snapshot of the schema has a build in hexadecimal digits.
        forms = [value, value.encode().hex()]
        schema = b64decode(json.loads(self.box.read("single/manifest.json"))["contents"]["schema"])
        self.assertIn(b"several rows".hex().encode(), schema)
        self.assertNotIn(forms[1].encode(), schema)
        for pattern in ("b/**/*", "single/**/*", "**/metadata/*", "**/audit.jsonl", "b.log", nodes.log_file(1)):
            files = [file for file in self.box.dir.glob(pattern) if file.is_file()]
            self.assertTrue(files, pattern)
            self.assertEqual([file for file in files if any(it.encode() in file.read_bytes() for it in forms)], [])
        nodes.start()
        self.assertIn(value, nodes.cql("SELECT detail FROM accord.view_builds")[0])

    def test_status_shows_a_build(self) -> None:
        nodes = Nodes(self.box, "cluster", 1, cluster_keys='stream_rate = "64KiB"').start()
        nodes.cql(TABLE)
        session = self.connect(nodes)
        # At that rate these rows take over a minute.
        for p in range(300):
            session.execute("INSERT INTO k.t (p, v) VALUES (%s, %s)", (p, "x" * 16_000))
        session.execute_async(VIEW)
        wait_until("the build begins", lambda: "materialized view k.by_v is being built: " in self.status(nodes))
        self.assertEqual([it["name"] for it in json.loads(self.status(nodes, "--json"))["view_builds"]], ["by_v"])
