"""Tests on processes that restores and the import carry materialized views and unique indexes."""

import json
import shutil

from .support import Nodes, replication, wait_until
from .test_continuous_backup import CaptureTest

COLUMNS = "(p int PRIMARY KEY, g int, name text, pad text) WITH keep_deletions = true"
VIEW = """CREATE MATERIALIZED VIEW k.by_g AS SELECT * FROM k.t WHERE g IS NOT NULL AND p IS NOT NULL
    PRIMARY KEY (g, p) WITH CLUSTERING ORDER BY (p DESC) AND comment = 'kept'"""
INDEX = "CREATE UNIQUE INDEX one_name ON k.t (name)"
ROWS = 24
REBUILT = "is built again"


class ViewCopyTest(CaptureTest):
    def fill(self, nodes: Nodes, *definitions: str) -> Nodes:
        rows = (f"INSERT INTO k.t (p, g, name) VALUES ({p}, {p % 3}, 'n{p}');" for p in range(ROWS))
        nodes.cql(f"""CREATE KEYSPACE k {replication(1)}; CREATE TABLE k.t {COLUMNS}; {" ".join(rows)}
            {"; ".join(definitions)}""")
        self.await_builds(nodes)
        return nodes

    def await_builds(self, nodes: Nodes) -> None:
        wait_until("the builds end", lambda: set(nodes.cql("SELECT state FROM accord.view_builds")) <= {"done"})

    def outputs(self, *command: str, code: int = 0) -> str:
        result = self.box.attempt(*command)
        self.assertEqual(result.returncode, code, result.stdout + result.stderr)
        return result.stdout + result.stderr

    def rows(self, nodes: Nodes, table: str = "k.t") -> list[str]:
        return sorted(nodes.cql(f"SELECT p, g, name, writetime(name) FROM {table}"))

    def assert_followed(self, nodes: Nodes, rows: list[str], table: str = "k.t", view: str = "k.by_g") -> None:
        """The view and the unique index have the rows of the table, and follow its writes."""
        self.assertEqual([self.rows(nodes, table), self.rows(nodes, view)], [rows, rows])
        p, _, name, _ = rows[0].split(",")
        self.assertEqual(nodes.cql(f"SELECT p FROM {table} WHERE name = '{name}'"), [p])
        rival = f"INSERT INTO {table} (p, g, name) VALUES (-1, 0, '{name}')"
        self.assertIn("duplicate value", self.outputs("cql", *nodes.contacts(), *nodes.login, "-e", rival, code=1))
        nodes.cql(f"UPDATE {table} SET g = 9, name = 'moved' WHERE p = {p}; {rival}")
        self.assertEqual(self.rows(nodes, view), self.rows(nodes, table))

    def test_every_form_of_restore_brings_them_with_their_table(self) -> None:
        old = self.fill(Nodes(self.box, "old", 1).start(), VIEW, INDEX)
        rows = self.rows(old)
        self.box.run(*old.backup("create", "b", "--pace=100"))
        self.assertIn(f"unique index k.one_name: {ROWS} entries", self.box.run("backup", "verify", "b"))
        self.assertEqual(json.loads(self.box.read("b/manifest.json"))["format"], 3, "0.3.0 must refuse it")
        restore = old.backup("restore", "b")
        self.assert_fails(1, "restored with its base table, so name k.t", *restore, "--table=k.by_g", "--as=k.v")
        self.assertIn("comes with materialized view k.u_by_g", self.outputs(*restore, "--table=k.t", "--as=k.u"))
        self.assert_followed(old, rows, "k.u", "k.u_by_g")
        self.box.run(*restore, "--keyspace=k", "--as=other")
        self.assert_followed(old, rows, "other.t", "other.by_g")
        self.assert_followed(old, rows)

        replace = (*restore, "--table=k.t", "--as=k.t")
        old.cql("DROP MATERIALIZED VIEW k.by_g; DROP TABLE k.t; CREATE TABLE k.by_g (p int PRIMARY KEY)")
        self.assert_fails(1, "nothing was changed.*materialized view k.by_g is taken", *replace)
        old.cql("DROP TABLE k.by_g")
        self.box.run(*replace)
        self.assert_followed(old, rows)

        new = Nodes(self.box, "new", 2).start()
        self.assertNotIn(REBUILT, self.outputs(*new.backup("restore", "b", "--table=k.t")))
        self.assert_followed(new, rows)

    def test_filters_and_several_columns_survive_describe_a_restore_and_an_import(self) -> None:
        old = Nodes(self.box, "old", 1).start()
        old.cql(f"""CREATE KEYSPACE k {replication(1)};
            CREATE TABLE k.t (p decimal, c int, x int, "E" text, n text, PRIMARY KEY (p, c)) WITH keep_deletions = true;
            INSERT INTO k.t (p, c, "E", n) VALUES (1.0, 1, 'Ann', 'René');
            UPDATE k.t SET "E" = 'ann' WHERE p = 1.00 AND c = 1; UPDATE k.t SET x = 1 WHERE p = 2 AND c = 1;
            CREATE UNIQUE INDEX one_e ON k.t (c, lower("E")) WHERE n != 'it''s';
            CREATE UNIQUE INDEX one_n ON k.t (n) WITH OPTIONS = {{'ascii': 'true', 'case_sensitive': 'false'}};
            CREATE MATERIALIZED VIEW k.v AS SELECT c, p FROM k.t WHERE c IS NOT NULL AND p > 0 PRIMARY KEY (c, p);
            CREATE MATERIALIZED VIEW k.w AS SELECT c FROM k.t WHERE c > 0 AND p > 0 AND n > '' AND "E" IS NOT NULL
                PRIMARY KEY (n, "E", c, p)""")
        self.await_builds(old)
        old.cql("ALTER TABLE k.t DROP x USING TIMESTAMP 9000000000000000")
        self.box.run(*old.backup("create", "b", "--pace=100"))
        self.assertEqual(json.loads(self.box.read("b/manifest.json"))["format"], 4, "0.4.0 must refuse it")
        self.box.run(*old.backup("restore", "b", "--keyspace=k", "--as=restored"))
        new = Nodes(self.box, "new", 1).start()
        copy = ("import", f"--from={old.contact(1)}", *new.contacts(), "--splits=2", "--only=k")
        self.box.run(*copy)
        self.assertIn("objects and grants to create: 0", self.box.run(*copy))

        def described(nodes: Nodes) -> str:
            return self.box.run("cql", *nodes.contacts(), "--no-footer", "-e", "DESCRIBE TABLE k.t")

        for nodes, keyspace in ((old, "k"), (old, "restored"), (new, "k")):
            self.assertEqual(nodes.cql(f"SELECT * FROM {keyspace}.v"), ["1,1.0", "1,1.00"])
            self.assertEqual(nodes.cql(f"SELECT * FROM {keyspace}.w"), ["René,Ann,1,1.0"])
            for lookup in ("n = 'RENE'", "c = 1 AND \"E\" = 'ANN' AND n != 'it''s'"):
                self.assertEqual(nodes.cql(f"SELECT p FROM {keyspace}.t WHERE {lookup}"), ["1.0"])
        self.box.run("check", *old.contacts())
        script = described(old)
        self.assertEqual(described(new), script)
        new.cql(f"DROP KEYSPACE k; CREATE KEYSPACE k {replication(1)}; {script}")
        self.await_builds(new)
        indexes = "SELECT * FROM system_schema.indexes WHERE keyspace_name = 'k'"
        self.assertEqual((described(new), new.cql(indexes)), (script, old.cql(indexes)))

    def test_an_index_or_option_without_effect_is_pointed_out(self) -> None:
        nodes = self.fill(Nodes(self.box, "old", 1).start())
        shell = ("cql", *nodes.contacts(), "-e")
        self.assertIn("no effect without cdc", self.outputs(*shell, "ALTER TABLE k.t WITH cdc_row_images = true"))
        nodes.cql("UPDATE k.t SET name = 'twice' WHERE p IN (0, 1)")
        self.box.attempt(*shell, INDEX)
        wait_until("the build fails", lambda: nodes.cql("SELECT state FROM accord.view_builds") == ["failed"])
        self.assertIn("not enforced", self.outputs(*shell, "DESCRIBE TABLE k.t"))
        self.box.run(*nodes.backup("create", "b"))
        self.assertIn("k.one_name had failed", self.outputs(*nodes.backup("restore", "b", "--table=k.t", "--as=k.u")))

    def test_a_build_since_the_full_backup_is_repeated(self) -> None:
        old = self.fill(self.start(Nodes(self.box, "old", 1, cluster_keys='stream_rate = "64KiB"')), INDEX)
        # The first batch of the build uses up the rate of some seconds.
        old.cql(f"UPDATE k.t SET pad = '{'x' * 8000}' WHERE p IN {tuple(range(ROWS))}")
        self.box.await_output(self.follow(old), "backup.log", "is complete")
        self.box.spawn("create.log", "cql", *old.contacts(), "-e", VIEW)
        wait_until("the view exists", lambda: len(old.cql("SELECT state FROM accord.view_builds")) == 2)
        old.cql("UPDATE k.t SET g = 5, name = 'during' WHERE p = 0")
        self.box.run(*old.backup("create", "single", "--pace=100"))
        during, rows = self.now(old), self.rows(old)
        self.await_builds(old)
        old.cql("UPDATE k.t SET g = 6, name = 'after' WHERE p = 0; DELETE FROM k.t WHERE p = 1")
        self.await_coverage(old)

        new = Nodes(self.box, "new", 1).start()
        output = self.outputs(*new.backup("restore", "b"))
        self.assertIn(f"by_g of table t {REBUILT}", output)
        self.assertNotIn("one_name", output)
        self.assert_fails(1, "an earlier run has completed this restore", *new.backup("restore", "b"))
        self.assert_followed(new, self.rows(old))
        self.box.run(*new.backup("restore", "b", f"--until={during}", "--table=k.t", "--as=k.u"))
        self.assert_followed(new, rows, "k.u", "k.u_by_g")
        self.box.run(*new.backup("restore", "single", "--keyspace=k", "--as=single"))
        self.assert_followed(new, rows, "single.t", "single.by_g")

    def test_a_salvage_without_some_ranges_builds_them_from_what_is_left(self) -> None:
        old = self.fill(Nodes.with_logins(self.box, "old", 2, "old password").start(), VIEW, INDEX)
        old.kill_when_written(1, 2)
        self.box.run("backup", "salvage", "b", old.config, "--data-dir=old/data/node-1", "--yes")
        new = Nodes.with_logins(self.box, "new", 1, "old password").start()
        self.assertEqual(self.outputs(*new.backup("restore", "b")).count(REBUILT), 2)
        rows = self.rows(new)
        self.assertIn(len(rows), range(1, ROWS))
        self.assert_followed(new, rows)

        other = Nodes.with_logins(self.box, "other", 1, "other password").start()
        self.assert_fails(1, "is restored, but .* cannot follow the builds", *other.backup("restore", "b"))
        other.login = old.login
        self.await_builds(other)
        self.assert_followed(other, rows)

    def test_a_restored_table_takes_no_write_until_its_unique_index_is_built_again(self) -> None:
        old = self.fill(Nodes(self.box, "old", 2).start(), VIEW, INDEX)
        old.cql(f"UPDATE k.t SET pad = '{'x' * 100_000}' WHERE p IN {tuple(range(ROWS))}")
        old.kill_when_written(1, 2)
        self.box.run("backup", "salvage", "b", old.config, "--data-dir=old/data/node-1", "--yes")
        # The first batch of a build uses up the rate of many seconds.
        new = Nodes(self.box, "new", 1, deadline="2s", cluster_keys='stream_rate = "64KiB"').start()
        self.box.spawn("restore.log", *new.backup("restore", "b"))
        write = ("cql", *new.contacts(), "-e", "INSERT INTO k.t (p, g, name) VALUES (99, 0, 'early')")
        wait_until("a write is refused", lambda: "takes no writes until" in self.outputs(*write, code=1))
        rows = self.rows(new)
        new.kill(1)
        new.write_config(1, self.box.read("new/cluster.toml").replace("64KiB", "64MiB"))
        self.await_builds(new.start())
        self.assert_followed(new, rows)

    def test_a_logged_batch_from_before_them_is_completed_in_them_too(self) -> None:
        # From cluster version 7 on, the index waits for the batch. A backup from before can still hold both.
        old = Nodes(self.box, "old", 3, '[quorum]\ntimeout = "60s"', cluster_keys="hold_version = 6")
        old.version = 6
        self.fill(old.start())
        old.cql(f"""CREATE KEYSPACE q {replication(3)};
            CREATE TABLE q.t (p int PRIMARY KEY) WITH transactional_mode = 'off'""")
        old.kill(3)
        wait_until("node 3 is down", lambda: all(old.metric(n, "accordd_link_connected") == 1 for n in (1, 2)))
        writes = " ".join(f"UPDATE k.t SET g = 7, name = 'b{p}' WHERE p = {p};" for p in range(ROWS))
        batch = f"BEGIN BATCH INSERT INTO q.t (p) VALUES (1); {writes} APPLY BATCH"
        self.box.attempt("cql", *old.contacts(), "--timeout=60", "-e", batch)
        old.start().cql(f"{VIEW}; {INDEX}")
        self.await_builds(old)
        missing = old.cql("SELECT p FROM k.by_g WHERE g IN (0, 1, 2)")
        self.assertGreater(len(missing), 1, "the batch is applied in part")
        old.cql(f"INSERT INTO k.t (p, g, name) VALUES (99, 0, 'b{missing[0]}')")
        self.box.run(*old.backup("create", "b", "--pace=100"))

        restore = old.backup("restore", "b", "--table=k.t", "--as=k.u")
        self.assert_fails(1, "rejected by table u: duplicate value.*--accept-loss", *restore)
        self.assertIn("NOT RESTORED", self.outputs(*restore, "--accept-loss"))
        self.assertEqual(len(old.cql("SELECT p FROM k.u_by_g WHERE g = 7")), ROWS - 1)
        self.assert_followed(old, self.rows(old, "k.u"), "k.u", "k.u_by_g")

    def test_a_rebuild_that_loses_rows_says_how_to_correct_them(self) -> None:
        nodes = self.fill(Nodes(self.box, "old", 3, deadline="2s").start(), VIEW, INDEX)
        nodes.kill(3)
        shutil.rmtree(self.box.dir / "old/data/node-3")
        self.assertIn("DROP MATERIALIZED VIEW", self.outputs("rebuild", "--config=old/3.toml", "--node=3", code=3))
        nodes.start().cql(f"DROP MATERIALIZED VIEW k.by_g; DROP INDEX k.one_name; {VIEW}; {INDEX}")
        self.await_builds(nodes)
        self.assert_followed(nodes, self.rows(nodes))

    def test_an_import_succeeds_only_once_they_are_built(self) -> None:
        source = self.fill(Nodes(self.box, "source", 1).start(), VIEW, INDEX)
        target = Nodes(self.box, "target", 1).start()
        copy = ("import", f"--from={source.contact(1)}", *target.contacts(), "--splits=2")
        report = self.outputs(*copy, "--mode=off", code=3)
        for name in ("materialized view k.by_g", "unique index k.one_name"):
            self.assertRegex(report, f"loss: {name}: .*--mode full")
        self.assert_fails(2, "comes with its base; name k.t", *copy, "--only=k.by_g")

        self.box.run(*copy, "--schema-only")
        target.cql("INSERT INTO k.t (p, g, name) VALUES (98, 0, 'n1') USING TIMESTAMP 1")
        self.assertRegex(self.outputs(*copy, code=3), "\nbuilt materialized view.*\nnot built: unique index.*n1")
        self.assertIn("lacks unique index k.one_name", self.outputs(*copy, "--verify", "--repair", "--yes", code=3))
        self.assertIn("\nbuilt unique index k.one_name", self.box.run(*copy))
        self.assertIn("objects and grants to create: 0", self.box.run(*copy))
        self.box.run(*copy, "--verify")
        described = "DESCRIBE MATERIALIZED VIEW k.by_g"
        self.assertEqual(target.cql(described), source.cql(described))
        self.assert_followed(target, self.rows(source))

        (saved,) = self.box.dir.glob("*undo*")
        undo = ("import", *target.contacts(), f"--undo={saved}")
        self.assertRegex(self.outputs(*undo, code=3), "not put back: .*duplicate value")
        target.cql("DELETE FROM k.t WHERE p = 1")
        self.box.run(*undo)
        self.assertEqual(target.cql("SELECT p FROM k.t WHERE name = 'n1'"), ["98"])
        self.assertEqual(self.rows(target, "k.by_g"), self.rows(target))
