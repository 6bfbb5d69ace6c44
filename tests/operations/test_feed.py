"""Tests the feed on processes: its events, its errors and its retention, and a consumer under faults."""

import json
import shutil
import sqlite3
import sys
import unittest
from contextlib import closing, suppress
from pathlib import Path
from random import Random

from cassandra import InvalidRequest, Unauthorized
from cassandra.auth import PlainTextAuthProvider
from cassandra.cluster import Cluster
from cassandra.concurrent import execute_concurrent
from cassandra.query import SimpleStatement

from .feed_copy import Copy
from .support import HOST, TIMEOUT_S, Nodes, OperationsTest, replication, wait_until

MIRROR = Path(__file__).parents[2] / "examples/feed/mirror.py"
BANK = ("--customers=300", "--timeout=60s")
QUERY = "SELECT cursor, event FROM accord.feed WHERE tables = %s AND after = %s"

WIDE = """CREATE TYPE k.point (x int, y int);
CREATE TABLE k.t (p int, c int, d text, s int STATIC, v int, l list<int>, e set<text>, m map<text, int>, u point,
    PRIMARY KEY (p, c, d)) WITH CLUSTERING ORDER BY (c DESC, d ASC)"""


def draw(rng):
    """A write to k.t. Some clustering values end in the byte 0xff when they are ordered."""
    p, n = rng.randrange(4), rng.randrange(100)
    c, d, word = rng.choice((-1, 0, 255, 256)), rng.choice(("''", "'a'", "'b'")), rng.choice(("'x'", "'y'", "'z'"))
    row = f"WHERE p = {p} AND c = {c} AND d = {d}"
    using = rng.choice(("", "", "", f"USING TIMESTAMP {1000 + n}"))
    sign = rng.choice(("<", "<=", ">", ">="))
    assignment = rng.choice(
        (
            *(
                f"v = {n}",
                "v = null",
                f"s = {n}, v = 1",
                f"l = [{n}, 2]",
                f"l = l + [{n}]",
                f"l = [{n}] + l",
                "l = l - [2]",
            ),
            *(
                f"e = {{{word}}}",
                f"e = e + {{{word}}}",
                f"e = e - {{{word}}}",
                f"m[{word}] = {n}",
                f"m = m - {{{word}}}",
            ),
            *(f"m = {{{word}: 1}}", "m = null", f"u.x = {n}", "u.y = null", f"u = {{x: 1, y: {n}}}"),
        )
    )
    slices = ("", f"AND c = {c}", f"AND c {sign} {c}", *[f"AND c = {c} AND d {sign} {d}"] * 2)
    deletion = rng.choice((row, row, *(f"WHERE p = {p} {rest}" for rest in slices)))
    return rng.choice(
        (
            *[f"UPDATE k.t {using} SET {assignment} {row}"] * 6,
            f"INSERT INTO k.t (p, c, d, v) VALUES ({p}, {c}, {d}, {n}) {using}",
            f"DELETE FROM k.t {using} {deletion}",
            f"BEGIN BATCH DELETE FROM k.t {deletion}; "
            f"UPDATE k.t SET v = {n} WHERE p = 9 AND c = 1 AND d = ''; APPLY BATCH",
        )
    )


class FeedTest(OperationsTest):
    def connect(self, nodes, user=None):
        login = user and PlainTextAuthProvider(user, "secret")
        cluster = Cluster([HOST], port=nodes.port + 1, connect_timeout=TIMEOUT_S, auth_provider=login)
        self.addCleanup(cluster.shutdown)
        session = cluster.connect()
        session.default_timeout = TIMEOUT_S
        return session

    def feed(self, nodes, *options):
        lines = self.box.run("feed", *options, "--until=now", *nodes.contacts(), *nodes.login).splitlines()
        return [json.loads(line) for line in lines]

    def test_a_range_deletion_beyond_nan_or_an_infinity_leaves_that_value_out(self):
        nodes = Nodes(self.box, "cluster", 1).start()
        script = [f"CREATE KEYSPACE k {replication(1)}"]
        expected = []
        for number, (kind, form) in enumerate(
            [("float", "{}"), ("double", "{}"), ("tuple<int, double>", "(1, {})"), ("vector<float, 2>", "[1, {}]")]
        ):
            for order, beyond, infinity in [("ASC", ">", "Infinity"), ("DESC", "<", "-Infinity")]:
                table = f"k.{order}{number}"
                script.append(f"""CREATE TABLE {table} (p int, c {kind}, PRIMARY KEY (p, c))
                    WITH cdc = true AND CLUSTERING ORDER BY (c {order})""")
                for value in ("NaN", infinity):
                    script.append(
                        f"DELETE FROM {table} USING TIMESTAMP 9 WHERE p = 1 AND c {beyond} {form.format(value)}"
                    )
                    expected.append({"key": {"c": value if form == "{}" else [1, value]}, "inclusive": False})
        nodes.cql(";".join(script))
        changes = [change for event in self.feed(nodes, "k") for change in event["changes"]]
        self.assertEqual([change["from"] for change in changes if change["op"] == "delete_range"], expected)

    def test_events_describe_each_kind_of_change_in_order(self):
        nodes = Nodes(self.box, "cluster", 1).start()
        nodes.cql(f"""CREATE KEYSPACE k {replication(1)}; CREATE TABLE k.quiet (p int PRIMARY KEY);
            CREATE TABLE k.a (p text, c int, "V" text, l list<int>, PRIMARY KEY (p, c))
                WITH cdc = true AND keep_deletions = false;
            CREATE TABLE k.n (p int PRIMARY KEY, n counter) WITH cdc = true;
            BEGIN TRANSACTION INSERT INTO k.a (p, c, "V") VALUES ('"\n', 1, 'é'); INSERT INTO k.quiet (p) VALUES (1);
                DELETE FROM k.a WHERE p = 'x' AND c = 5; COMMIT TRANSACTION;
            INSERT INTO k.quiet (p) VALUES (2);
            BEGIN TRANSACTION LET r = (SELECT * FROM k.quiet WHERE p = 7);
                IF r IS NOT NULL THEN DELETE FROM k.a WHERE p = 'y'; END IF COMMIT TRANSACTION;
            UPDATE k.n SET n = n + 2 WHERE p = 1; UPDATE k.n SET n = n + 3 WHERE p = 1;
            ALTER TABLE k.a ADD w int; UPDATE k.a USING TTL 1000 AND TIMESTAMP 7 SET w = 4 WHERE p = 'z' AND c = 1;
            ALTER TABLE k.a DROP w; TRUNCATE k.a; DELETE FROM k.a WHERE p = 'z';
            DELETE FROM k.a USING TIMESTAMP 9 WHERE p = 'x' AND c > 5; DROP TABLE k.a""")
        events = self.feed(nodes, "k")
        cursors = [event["cursor"] for event in events]
        self.assertEqual(cursors, sorted(set(cursors)))
        events = [event for event in events if event["changes"]]
        self.assertEqual(
            [sorted(f"{change['op']} {change['table']}" for change in event["changes"]) for event in events],
            [
                *(["create_table a"], ["create_table n"], ["delete a", "insert a"], ["update n"], ["update n"]),
                *(["alter_table a"], ["update a"], ["alter_table a"], ["truncate a"], ["delete_partition a"]),
                *(["delete_range a"], ["drop_table a"]),
            ],
        )
        name = {"keyspace": "k", "table": "a"}
        bounds = {"from": {"key": {"c": 6}, "inclusive": True}, "to": None, "up_to_writetime": 9}
        self.assertEqual(events[-2]["changes"], [{"op": "delete_range", **name, "key": {"p": "x"}, **bounds}])
        self.assertCountEqual(
            events[2]["changes"],
            [
                {"op": "insert", **name, "key": {"p": '"\n', "c": 1}, "values": {"V": "é"}},
                {"op": "delete", **name, "key": {"p": "x", "c": 5}},
            ],
        )
        self.assertEqual([event["changes"][0]["values"] for event in events[3:5]], [{"n": 2}, {"n": 5}])
        self.assertIn({"name": "w", "type": "int", "kind": "regular"}, events[5]["changes"][0]["columns"])
        timed = events[6]["changes"][0]
        self.assertEqual((timed["values"], timed["writetime"]), ({"w": 4}, {"w": 7}))
        self.assertEqual(timed["expires"], {"w": events[6]["time"] // 10**6 + 1000})
        resumed = self.feed(nodes, "k.a", f"--from={events[2]['cursor']}")
        self.assertEqual([event for event in resumed if event["changes"]], events[5:])

        nodes.cql("""CREATE TABLE k.f (p double PRIMARY KEY, v frozen<list<float>>) WITH cdc = true;
            INSERT INTO k.f (p, v) VALUES (NaN, [-Infinity, 1.5])""")
        (change,) = (it for event in self.feed(nodes, "k.f") for it in event["changes"] if it["op"] == "insert")
        self.assertEqual((change["key"], change["values"]), ({"p": "NaN"}, {"v": ["-Infinity", 1.5]}))

    def test_a_copy_from_the_start_or_from_a_snapshot_under_load_equals_the_table(self):
        nodes = Nodes(self.box, "cluster", 3).start()
        nodes.cql(f"CREATE KEYSPACE k {replication(3)}; {WIDE} AND cdc = true AND keep_deletions = false")
        session = self.connect(nodes)
        # The concurrent writes stand for those of separate clients, which have no order.
        session.use_client_timestamp = False
        rng = Random(1)

        def write():
            execute_concurrent(session, [(draw(rng), ()) for _ in range(150)], concurrency=16)

        write()
        nodes.kill(3)
        snapshot = self.box.spawn("snapshot.json", "feed", "k.t", "--snapshot", "--until=now", *nodes.contacts())
        while snapshot.poll() is None:
            write()
        self.assertEqual(snapshot.returncode, 0, self.box.read("snapshot.json"))
        from_snapshot = [json.loads(line) for line in self.box.read("snapshot.json").splitlines()]
        self.assertEqual([event.get("snapshot") for event in from_snapshot], [True] * len(from_snapshot))
        for change in (change for event in from_snapshot if "time" not in event for change in event["changes"]):
            self.assertEqual(change.get("values", {}).keys(), change.get("writetime", {}).keys(), change)
        from_snapshot += self.feed(nodes, "k.t", f"--from={from_snapshot[-1]['cursor']}")
        paged = session.execute(SimpleStatement(QUERY, fetch_size=97), ("k.t", "oldest"))
        from_start = [json.loads(row.event) for row in paged]
        self.assertEqual(*([it for it in events if it["changes"]] for events in (from_start, self.feed(nodes, "k"))))

        rows = [json.loads(row[0]) for row in session.execute("SELECT JSON * FROM k.t")]
        self.assertGreater(len(rows), 5)
        for events in (from_start, from_snapshot):
            copy = Copy()
            for event in events:
                copy.apply(event)
            self.assertCountEqual(copy.select(), rows)

    def test_each_member_of_a_bundle_is_an_event_and_a_large_transaction_is_whole(self):
        nodes = Nodes(self.box, "cluster", 1).start()
        nodes.cql(f"CREATE KEYSPACE k {replication(1)}; CREATE TABLE k.t (p int PRIMARY KEY, n int, b text)")
        session = self.connect(nodes)
        add = session.prepare("BEGIN TRANSACTION UPDATE k.t SET n += 1 WHERE p = 0; COMMIT TRANSACTION")
        nodes.cql("INSERT INTO k.t (p, n) VALUES (0, 0); ALTER TABLE k.t WITH cdc = true")
        start = session.execute(QUERY, ("k.t", "now")).one().cursor
        execute_concurrent(session, [(add, ())] * 300, concurrency=50)
        inserts = "".join(f"INSERT INTO k.t (p, b) VALUES ({p}, ?);" for p in range(1, 41))
        session.execute(session.prepare(f"BEGIN TRANSACTION {inserts} COMMIT TRANSACTION"), ["x" * 100_000] * 40)
        *small, large = (event for event in self.feed(nodes, "k.t", f"--from={start}") if event["changes"])
        self.assertEqual([event["changes"][0]["values"]["n"] for event in small], list(range(1, 301)))
        self.assertLess(len({event["time"] for event in small}), 300, "some transactions ran in bundles")
        self.assertEqual([len(change["values"]["b"]) for change in large["changes"]], [100_000] * 40)
        for event, following in zip(small[:20], small[1:], strict=False):
            rows = session.execute(f"{QUERY} LIMIT 1", ("k.t", event["cursor"]))
            self.assertEqual([json.loads(row.event) for row in rows], [following])
        *parts, _ = self.feed(nodes, "k.t", "--snapshot")
        self.assertEqual(sum(change["op"] == "insert" for part in parts for change in part["changes"]), 41)
        self.assertGreater(len(parts), 2)

    def test_mistakes_and_missing_permissions_get_clear_errors(self):
        nodes = Nodes.with_logins(self.box, "cluster", 1, "secret").start()
        nodes.cql(f"""CREATE KEYSPACE k {replication(1)}; CREATE TABLE k.a (p int PRIMARY KEY) WITH cdc = true;
            CREATE TABLE k.b (p int PRIMARY KEY) WITH cdc = true; CREATE TABLE k.plain (p int PRIMARY KEY);
            CREATE ROLE ann WITH LOGIN = true AND PASSWORD = 'secret'; GRANT SELECT ON k.a TO ann""")
        admin, ann = self.connect(nodes, "admin"), self.connect(nodes, "ann")
        quorum = "CREATE TABLE IF NOT EXISTS k.q (p int PRIMARY KEY) WITH transactional_mode = 'off'"
        self.assertRaisesRegex(InvalidRequest, "only transactional tables", admin.execute, f"{quorum} AND cdc = true")
        admin.execute(quorum)
        admin.execute(f"{quorum} AND cdc = true")
        alter = "ALTER TABLE k.q WITH cdc = true"
        self.assertRaisesRegex(InvalidRequest, "only transactional tables", admin.execute, alter)
        cursor = ann.execute(QUERY, ("k.a", "now")).one().cursor
        for tables in ("k.b", "k", "k.a, k.b"):
            self.assertRaises(Unauthorized, ann.execute, QUERY, (tables, "oldest"))
        nodes.cql("REVOKE SELECT ON k.a FROM ann")
        self.assertRaises(Unauthorized, ann.execute, QUERY, ("k.a", cursor))
        for tables, after, pattern in (
            ("k.plain", "oldest", "run ALTER TABLE k.plain WITH cdc = true"),
            ("k.q", "snapshot", "not transactional"),
            ("k.none", "now", "table k.none does not exist"),
            ("other", "oldest", "keyspace other does not exist"),
            ("system.local", "oldest", "system keyspace system has no feed"),
            ("k.a k.b", "oldest", "as in 'bank.accounts, shop'"),
            ("k.a", cursor[:-1], "a whole cursor"),
        ):
            self.assertRaisesRegex(InvalidRequest, pattern, admin.execute, QUERY, (tables, after))
        for rest in ("", "WHERE tables = 'k.a' AND after > 'x'", "WHERE tables = 'k.a' AND event = '' ALLOW FILTERING"):
            self.assertRaisesRegex(
                InvalidRequest, "query the feed as", admin.execute, f"SELECT * FROM accord.feed {rest}"
            )
        self.assert_fails(1, "has no feed", "feed", "k.plain", nodes.config, *nodes.login)
        self.assert_fails(2, "cannot be used with", "feed", "k.a", "--snapshot", f"--from={cursor}")

    def test_a_consumer_that_starts_during_an_outage_waits_and_sees_renamed_fields(self):
        nodes = Nodes.with_logins(self.box, "cluster", 1, "secret")
        mistyped = self.box.spawn("mistyped.log", "feed", "k.t", nodes.config, "--user=admin", "--password=typo")
        self.box.await_output(mistyped, "mistyped.log", "still trying")
        nodes.start().cql(f"""CREATE KEYSPACE k {replication(1)}; CREATE TYPE k.point (x int, y int);
            CREATE TYPE k.line (ends list<frozen<point>>);
            CREATE TABLE k.t (p int PRIMARY KEY, l frozen<line>) WITH cdc = true;
            ALTER TYPE k.point RENAME x TO z; ALTER TYPE k.point RENAME y TO x; ALTER TYPE k.point RENAME z TO y""")
        self.assertEqual(mistyped.wait(TIMEOUT_S), 1)
        self.assertIn("authentication failed", self.box.read("mistyped.log"))
        nodes.kill(1)
        consumer = self.box.spawn("feed.log", "feed", "k.t", "--until=now", nodes.config, *nodes.login)
        self.box.await_output(consumer, "feed.log", "still trying")
        nodes.start()
        self.assertEqual(consumer.wait(TIMEOUT_S), 0, self.box.read("feed.log"))
        events = [json.loads(line) for line in self.box.read("feed.log").splitlines() if line.startswith("{")]
        types = [change["types"] for event in events for change in event["changes"]]
        self.assertEqual(["".join(field["name"] for field in it["point"]) for it in types], ["xy", "zy", "zx", "yx"])
        self.assertEqual(types[0]["line"], [{"name": "ends", "type": "list<frozen<point>>"}])

    def test_no_cursor_passes_a_restore(self):
        def cursor(nodes):
            return "--from=" + self.feed(nodes, "k.t", "--from=now")[-1]["cursor"]

        def keys(nodes, *start):
            return [it["key"]["p"] for event in self.feed(nodes, "k", *start) for it in event["changes"] if "key" in it]

        old = Nodes(self.box, "old", 1).start()
        old.cql(f"CREATE KEYSPACE k {replication(1)}; CREATE TABLE k.t (p int PRIMARY KEY) WITH cdc = true")
        before = cursor(old)
        old.cql("INSERT INTO k.t (p) VALUES (1)")
        self.box.run(*old.backup("create", "b"))
        new = Nodes(self.box, "new", 1, like=old).start()
        self.box.run(*new.backup("restore", "b"))
        new.cql("INSERT INTO k.t (p) VALUES (2)")
        self.assertEqual((keys(new), sorted(keys(new, "--snapshot"))), ([2], [1, 2]))
        for start in (before, cursor(old)):
            self.assert_fails(1, "after a restore, start again", "feed", "k.t", start, "--until=now", new.config)
        self.assertEqual(keys(new, cursor(new)), [])

        self.box.run(*old.backup("restore", "b", "--table=k.t", "--as=k.copy"))
        self.assertEqual(keys(old, before), [1])
        old.cql("DROP TABLE k.t")
        self.box.run(*old.backup("restore", "b", "--table=k.t", "--as=k.t"))
        self.assert_fails(1, "table k.t was restored", "feed", "k", before, "--until=now", old.config)
        self.assertEqual(keys(old, "--snapshot"), [1])

    def test_now_skips_no_write_after_all_nodes_have_restarted(self):
        nodes = Nodes(self.box, "cluster", 3).start()
        nodes.cql(f"CREATE KEYSPACE k {replication(3)}; CREATE TABLE k.t (p int PRIMARY KEY) WITH cdc = true")
        nodes.kill(*nodes.ids)
        nodes.start()
        cursors = []
        for node in nodes.ids:
            asked = self.box.run("feed", "k.t", "--from=now", "--until=now", f"--contact={nodes.contact(node)}")
            cursors.append(json.loads(asked.splitlines()[0])["cursor"])
            writer = f"--contact={nodes.contact(node % 3 + 1)}"
            self.box.run("cql", writer, "--timeout=60", "-e", f"INSERT INTO k.t (p) VALUES ({node})")
        for node, cursor in zip(nodes.ids, cursors, strict=True):
            events = self.feed(nodes, "k.t", f"--from={cursor}")
            self.assertEqual([it["key"]["p"] for event in events for it in event["changes"]], list(range(node, 4)))

    def test_the_size_limit_removes_old_changes_for_good_and_stops_no_write(self):
        nodes = Nodes(
            self.box, "cluster", 1, '[feed]\nmax_bytes = "200KiB"\n[rows]\ncheckpoint_period = "200ms"'
        ).start()
        nodes.cql(f"CREATE KEYSPACE k {replication(1)}; CREATE TABLE k.t (p int PRIMARY KEY, b text) WITH cdc = true")
        session = self.connect(nodes)
        start = session.execute(QUERY, ("k.t", "now")).one().cursor
        for p in range(100):
            session.execute("INSERT INTO k.t (p, b) VALUES (%s, %s)", (p, "x" * 10_000))

        def keys():
            try:
                return [it["key"]["p"] for event in self.feed(nodes, "k.t") for it in event["changes"] if "key" in it]
            except RuntimeError as error:
                # The limit may overtake a consumer that has begun with the oldest change.
                self.assertIn("the cursor is too old", str(error))
                return []

        wait_until("the limit holds", lambda: 0 < len(keys()) <= 20)
        wait_until("the space is free", lambda: 0 < nodes.metric(1, "accordd_feed_stored_bytes") <= 200 << 10)
        nodes.kill(1)
        nodes.start()
        kept = wait_until("the feed is read", keys)
        self.assertEqual(kept, list(range(100 - max(len(kept), 10), 100)))
        self.assert_fails(1, "the cursor is too old", "feed", "k.t", f"--from={start}", *nodes.contacts())

    def test_the_loss_of_an_only_replica_is_an_error_for_the_consumers_of_its_tables_alone(self):
        nodes = Nodes(self.box, "cluster", 3).start()
        for name, factor in (("one", 1), ("three", 3)):
            nodes.cql(f"CREATE KEYSPACE {name} {replication(factor)}")
            nodes.cql(f"CREATE TABLE {name}.t (p int PRIMARY KEY) WITH cdc = true")
        start = self.connect(nodes).execute(QUERY, ("one, three", "now")).one().cursor

        def insert(table, keys):
            nodes.cql("; ".join(f"INSERT INTO {table} (p) VALUES ({p})" for p in keys))

        def keys(*options):
            return [it["key"]["p"] for event in self.feed(nodes, *options) for it in event["changes"] if "key" in it]

        insert("one.t", range(30))
        insert("three.t", [50])
        nodes.kill(3)
        shutil.rmtree(self.box.dir / "cluster/data/node-3")
        self.assertEqual(self.box.attempt("rebuild", "--config=cluster/3.toml", "--node=3").returncode, 3)
        nodes.start()
        insert("one.t", [100])
        nodes.cql("CREATE TABLE one.young (p int PRIMARY KEY) WITH cdc = true")
        insert("one.young", [200])

        self.assert_fails(1, "lost the only replica", "feed", "one.t", f"--from={start}", *nodes.contacts())
        self.assertEqual(keys("three", "one.young", f"--from={start}"), [50, 200])
        self.assertEqual(keys("one.t"), [100])
        self.assertEqual(set(keys("one.t", "--snapshot")), set(map(int, nodes.cql("SELECT p FROM one.t"))))

    def test_a_killed_consumer_keeps_an_exact_copy_through_kills_a_rebuild_and_a_new_node(self):
        nodes = Nodes(self.box, "cluster", 3, '[limits]\npre_accept_timeout = "2s"', deadline="3s").start()
        self.box.run("workload", "simplebank", "init", *nodes.contacts(), *BANK)
        (total,) = map(int, nodes.cql("SELECT sum(balance) FROM bank.accounts"))
        nodes.cql("ALTER TABLE bank.accounts WITH cdc = true")
        run = ("workload", "simplebank", "run", *nodes.contacts(), *BANK, "--duration=1h", "--type=payment")
        load = self.box.spawn("load.log", *run, "--clients=4", "--rate=60")

        def ask(query):
            with closing(sqlite3.connect(self.box.dir / "copy.db")) as copy, suppress(sqlite3.OperationalError):
                return copy.execute(query).fetchall()

        def progress():
            return (ask("SELECT * FROM progress") or [("", 0)])[0]

        def consume(node, is_enough):
            arguments = (str(MIRROR), "copy.db", f"--port={nodes.port + node}")
            consumer = self.box.spawn("mirror.log", *arguments, program=sys.executable)
            wait_until("the copy advances", lambda: is_enough(*progress()) or consumer.poll() is not None)
            self.assertIsNone(consumer.poll(), self.box.read("mirror.log"))
            consumer.kill()
            consumer.wait()

        consume(1, lambda _, count: count > 0)
        nodes.kill(2)
        before = progress()[1]
        consume(1, lambda _, count: count > before + 200)

        # The consumer now falls behind, until the only replicas left are one that was rebuilt and one that is new.
        shutil.rmtree(self.box.dir / "cluster/data/node-2")
        self.box.run("rebuild", "--config=cluster/2.toml", "--node=2")
        nodes.start()
        nodes.prepare_joiner(4)
        nodes.serve(4)
        self.box.run("node", "replace", "1", "4", "--config=cluster/4.toml", "--yes")
        nodes.kill(1, 3)
        load.kill()
        load.wait()

        end = self.feed(nodes, "bank", "--from=now")[-1]["cursor"]
        consume(4, lambda cursor, _: cursor >= end)
        self.assertEqual(ask("SELECT total FROM totals"), [(total,)])
        copied = [",".join(map(str, row)) for row in ask("SELECT * FROM accounts")]
        self.assertCountEqual(copied, nodes.cql("SELECT id, kind, balance FROM bank.accounts"))


if __name__ == "__main__":
    unittest.main()
