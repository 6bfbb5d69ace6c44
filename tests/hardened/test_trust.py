"""Tests that no wrong clock, forged reply or name of an ordinary keyspace changes what hardened tables promise."""

import json
import socket
import threading
import time
from contextlib import suppress
from signal import SIGTERM
from unittest import mock

from cassandra import InvalidRequest, Unauthorized

from ..clock import Clock
from ..launcher import HOST, LOGINS, wait_until
from .base import FourNodesTest
from .cluster import REPLICATION


def pump(source, sink, edit):
    with suppress(OSError), source:
        while data := source.recv(1 << 16):
            sink.sendall(edit(data))
        sink.shutdown(socket.SHUT_WR)


class TrustTest(FourNodesTest):
    def relay(self, node, edit):
        """The address of a relay that edits the replies of a node."""
        listener = self.enterContext(socket.create_server((HOST, 0)))

        def accept():
            with suppress(OSError):
                while client := listener.accept()[0]:
                    server = socket.create_connection((HOST, self.nodes.client_port(node)))
                    for args in [(client, server, bytes), (server, client, edit)]:
                        threading.Thread(target=pump, args=args, daemon=True).start()

        threading.Thread(target=accept, daemon=True).start()
        return f"{HOST}:{listener.getsockname()[1]}"

    def test_a_revocation_on_a_wrong_clock_keeps_the_writes_and_stops_the_key(self):
        nodes = self.begin('[quorum]\nhint_window = "0s"')
        clock = Clock(self.nodes.dir / "shift")
        for table, seconds in [("t", -300), ("pk", 300)]:
            key = f"{table}.key"
            nodes.admin("add-client", table, f"--out={key}", f"--write=k.{table}")
            self.cql("".join(f"INSERT INTO k.{table} (p, c, v) VALUES ({p}, 1, 'old');" for p in (1, 2)))
            nodes.kill(4)
            write = f"UPDATE k.{table} SET v = 'new' WHERE p = 1 AND c = 1;"
            self.cql(f"{write} DELETE FROM k.{table} WHERE p = 2", key)
            clock.shift(seconds)
            with mock.patch.dict(nodes.box.env, clock.env):
                self.assertIn("countersigned 2 writes", nodes.admin("revoke", table))
            self.assert_fails("may not write", *self.shell(write, key))
            nodes.start(4)
            nodes.run("repair", "--config=cluster.toml")
            nodes.kill(1)
            self.assertEqual(self.cql(f"SELECT p, v FROM k.{table} WHERE p IN (1, 2)"), ["1,new"])
            nodes.start(1)

    def test_a_client_that_becomes_read_only_keeps_a_wide_partition(self):
        nodes = self.begin()
        rows = "".join(f"INSERT INTO k.cells (p, c, v) VALUES (1, {{0}}{c:02}, 'a');" for c in range(100))
        for hundred in range(1, 13):
            self.cql(f"BEGIN UNLOGGED BATCH {rows.format(hundred)} APPLY BATCH")
        self.assertIn("countersigned 2400 writes", nodes.admin("grant", "app", "k", "--read-only"))
        nodes.kill(1, 2, 3, 4)
        nodes.start(1, 2, 3)
        self.assertEqual(self.cql("SELECT count(v) FROM k.cells WHERE p = 1"), ["1200"])
        self.assert_fails("may not write", *self.shell("DELETE FROM k.cells WHERE p = 1"))
        self.assertNotIn("administrator", nodes.admin("show"))

    def test_a_node_cannot_choose_the_keyspace(self):
        nodes = self.begin()
        nodes.admin(
            "ddl",
            f"CREATE KEYSPACE j {REPLICATION}",
            "CREATE TABLE j.t (p int PRIMARY KEY, v text) WITH hardened = true",
        )
        nodes.admin("grant", "app", "j")
        self.cql("INSERT INTO k.t (p, c, v) VALUES (1, 1, 'right'); INSERT INTO j.t (p, v) VALUES (1, 'wrong')")
        edits = []

        def redirect(data):
            edits.append(b"\0\0\0\3\0\1k" in data)
            return data.replace(b"\0\0\0\3\0\1k", b"\0\0\0\3\0\1j")

        options = (f"--contact={self.relay(1, redirect)}", "--protocol=4", "--key=app.key", "--timeout=60")
        self.assertIn("right", nodes.run("cql", *options, "-e", "USE k; SELECT v FROM t WHERE p = 1"))
        self.assertIn(True, edits)
        self.assert_fails("verified-only allows", "cql", *options, "--verified-only", "-e", "SELECT * FROM t")

    def test_a_gateway_outlives_a_wrong_clock(self):
        self.begin()
        clock = Clock(self.nodes.dir / "shift")
        _, session = self.gateway(clock.env)
        insert = "INSERT INTO k.t (p, c, v) VALUES (1, %s, 'a') USING TTL 1800"
        session.execute(insert, [1])
        for seconds in (3600, 0):
            clock.shift(seconds)
            self.assertEqual(len(session.execute("SELECT v FROM k.t WHERE p = 1").all()), 1)
        session.execute(insert, [2])
        for row in self.cql("SELECT ttl(v) FROM k.t WHERE p = 1"):
            self.assertIn(int(row), range(1200, 1802))
        self.assertIn("hardened_options = {'mode': 'pk'", session.execute("DESCRIBE TABLE k.pk").one().create_statement)

    def test_a_slow_clock_of_the_application_loses_no_write(self):
        self.begin()
        clock = Clock(self.nodes.dir / "shift")
        clock.shift(-600)
        update, read = "UPDATE k.t SET v = '{}' WHERE p = 1 AND c = 1", "SELECT v FROM k.t WHERE p = 1"
        self.cql(update.format("old"))
        _, remote = self.gateway()
        _, local = self.gateway(clock.env)
        for session in (remote, local):
            session.cluster.timestamp_generator = lambda: int((time.time() - 600) * 1e6)
        self.assertRaisesRegex(InvalidRequest, "s behind the cluster", remote.execute, update.format("lost"))
        self.assertEqual(remote.execute(read).one().v, "old")
        local.execute(update.format("new"))
        self.assertEqual(local.execute(read).one().v, "new")

    def test_the_gateway_accepts_ddl_that_changes_nothing_and_errors_name_the_cure(self):
        nodes = self.begin()
        _, session = self.gateway()
        table = "CREATE TABLE IF NOT EXISTS k.{} (p int PRIMARY KEY)"
        hardened = f"{table} WITH hardened = true"
        for text in (f"CREATE KEYSPACE IF NOT EXISTS k {REPLICATION}", table.format("t"), hardened.format("pk")):
            session.execute(text)
        session.execute("DROP TABLE IF EXISTS k.absent")
        for text in (hardened.format("later"), table.format("later")):
            self.assertRaisesRegex(InvalidRequest, "accordd hardened ddl", session.execute, text)
        self.assertRaisesRegex(Unauthorized, "accordd hardened ddl", session.execute, "TRUNCATE k.t")
        result = nodes.attempt("hardened", "--config=cluster.toml", "ddl", f"{hardened.format('later')} AND cdc = true")
        self.assertIn("only transactional tables have a feed", result.stderr)
        result = nodes.attempt("hardened", "--config=cluster.toml", "ddl", hardened.format("later"))
        self.assertEqual(result.returncode, 0, result.stderr)
        session.execute(hardened.format("later"))
        self.assert_fails("only the tables that existed then", *self.shell("SELECT * FROM k.later WHERE p = 1"))
        self.assert_fails("hardened tables are not checked", "check", "--config=cluster.toml", "k.t")

    def test_permissions_know_hardened_tables_and_operations_are_audited(self):
        nodes = self.begin(LOGINS)
        self.cql("INSERT INTO k.t (p, c, v) VALUES (1, 1, 'a')")
        admin = self.driver(nodes.client_port(1), "admin", "sesame")
        admin.execute("CREATE ROLE eve WITH LOGIN = true AND PASSWORD = 'sesame'")
        admin.execute("GRANT CREATE ON ALL KEYSPACES TO eve")
        eve, read = self.driver(nodes.client_port(1), "eve", "sesame"), "SELECT v FROM k.t WHERE p = 1"
        self.assertRaises(Unauthorized, eve.execute, f"CREATE KEYSPACE k {REPLICATION}")
        admin.execute("GRANT SELECT ON k.pk TO eve")
        admin.execute(f"CREATE KEYSPACE k {REPLICATION}")
        self.assertRaises(Unauthorized, eve.execute, "CREATE TABLE k.t (p int PRIMARY KEY)")
        self.assertRaises(Unauthorized, eve.execute, read)
        eve.execute("CREATE TABLE k.own (p int PRIMARY KEY)")
        eve.execute("DROP TABLE k.own")
        self.assertEqual(eve.execute("SELECT v FROM k.pk WHERE p = 1").all(), [])
        nodes.admin("ddl", "DROP TABLE k.pk")
        admin.execute("REVOKE SELECT ON k.pk FROM eve")

        for role in ("eve", "admin"):
            login = (f"--contact={nodes.contact(1)}", f"--user={role}", "--password-file=password")
            for command in [("repair", "k.t"), ("node", "remove", "9"), ("backup", "create", "--skip-hardened", role)]:
                nodes.attempt(*command, *login)
        nodes.stop(SIGTERM, 1)
        records = [json.loads(line) for line in (nodes.dir / "node-1/audit.jsonl").read_text().splitlines()]
        seen = {(record["event"], record["role"], record.get("statement", "").split(" ")[0]) for record in records}
        denied = {("denied", "eve", name) for name in ("repair", "node", "backup")}
        self.assertLessEqual(denied | {("operation", "admin", "repair"), ("operation", "admin", "backup")}, seen)

    def test_the_creator_of_an_ordinary_name_gets_no_right_on_hardened_tables(self):
        nodes = self.begin(LOGINS)
        admin = self.driver(nodes.client_port(1), "admin", "sesame")
        for role in ("eve", "friend"):
            admin.execute(f"CREATE ROLE {role} WITH LOGIN = true AND PASSWORD = 'sesame'")
        admin.execute("GRANT CREATE ON ALL KEYSPACES TO eve")
        eve, friend = (self.driver(nodes.client_port(1), role, "sesame") for role in ("eve", "friend"))
        eve.execute(f"CREATE KEYSPACE early {REPLICATION}")
        eve.execute("CREATE TABLE early.own (p int PRIMARY KEY)")
        eve.execute("GRANT SELECT ON KEYSPACE early TO friend")

        table = "CREATE TABLE {}.t (p int PRIMARY KEY, v text) WITH hardened = true"
        keyspaces = (f"CREATE KEYSPACE {name} {REPLICATION}" for name in ("early", "empty"))
        nodes.admin("ddl", *keyspaces, table.format("early"))
        self.assertRaises(Unauthorized, eve.execute, f"CREATE KEYSPACE empty {REPLICATION}")
        nodes.admin("grant", "app", "early")
        self.cql("INSERT INTO early.t (p, v) VALUES (1, 'secret')")
        self.assertRaises(Unauthorized, eve.execute, "GRANT SELECT ON early.t TO eve")
        eve.execute("GRANT SELECT ON ALL TABLES IN KEYSPACE early TO eve")
        for session in (eve, friend):
            self.assertEqual(session.execute("SELECT p FROM early.own").all(), [])
            for read in ("SELECT v FROM early.t WHERE p = 1", "SELECT v FROM early.t"):
                self.assertRaises(Unauthorized, session.execute, read)

        admin.execute("GRANT SELECT ON KEYSPACE early TO friend")
        self.assertEqual(friend.execute("SELECT v FROM early.t WHERE p = 1").one().v, "secret")
        self.assertRaises(Unauthorized, eve.execute, "SELECT v FROM early.t WHERE p = 1")

    def test_publish_revokes_write_access_that_has_expired(self):
        nodes = self.begin()
        nodes.admin("grant", "app", "k", "--days=1")
        self.cql("INSERT INTO k.t (p, c, v) VALUES (1, 1, 'a')")
        nodes.admin("add-client", "reader", "--out=reader.key", "--read=k")
        nodes.kill(1, 2, 3, 4)
        clock = Clock(self.nodes.dir / "shift")
        clock.shift(2 * 86400)
        self.enterContext(mock.patch.dict(nodes.box.env, clock.env))
        nodes.start(1, 2, 3, 4)
        show = ("hardened", "--config=cluster.toml", "show")
        self.assertIn("has ended by time", nodes.attempt(*show).stderr)
        self.assertIn("countersigned 1 writes", nodes.admin("publish"))
        self.assertNotIn("has ended by time", nodes.attempt(*show).stderr)
        self.assertEqual(self.cql("SELECT v FROM k.t WHERE p = 1", "reader.key"), ["a"])

    def test_a_row_that_exceeds_an_answer_is_refused_at_once_and_can_be_replaced(self):
        nodes = self.begin()
        columns = [f"v{number}" for number in range(5)]
        definition = f"(p int PRIMARY KEY, {', '.join(f'{column} text' for column in columns)})"
        nodes.admin("ddl", f"CREATE TABLE k.wide {definition} WITH hardened = true")
        nodes.admin("grant", "app", "k.wide")
        _, session = self.gateway()
        for column in columns:
            session.execute(session.prepare(f"UPDATE k.wide SET {column} = ? WHERE p = 1"), ["x" * 1_400_000])
        self.assert_fails("too large to be read", *self.shell("SELECT p FROM k.wide WHERE p = 1"))
        self.cql("DELETE FROM k.wide WHERE p = 1; INSERT INTO k.wide (p, v0) VALUES (1, 'a')")
        self.assertEqual(self.cql("SELECT v0 FROM k.wide WHERE p = 1"), ["a"])

    def test_the_administrator_repairs_hardened_only_nodes_without_a_login(self):
        nodes = self.begin(f'{LOGINS}\n[quorum]\nhardened_only = true\nhint_window = "0s"')
        nodes.kill(4)
        self.cql("INSERT INTO k.t (p, c, v) VALUES (1, 1, 'a')")
        nodes.start(4)
        self.assert_fails("requires authentication", "repair", "--config=cluster.toml")
        # The repair fails until the nodes have connected.
        repair = ("repair", "--config=cluster.toml", "--admin-secret=keys/admin.secret")
        result = wait_until("the repair succeeds", lambda: (done := nodes.attempt(*repair)).returncode == 0 and done)
        self.assertEqual(result.stdout.count("compared"), 4)
        self.assertEqual(nodes.total("accordd_repaired_entries_total"), 1)
        self.assertIn("countersigned 1 writes", nodes.admin("revoke", "app"))
