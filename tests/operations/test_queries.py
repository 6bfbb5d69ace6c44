"""EXPLAIN, and the queries whose replicas do some of the coordinator's work."""

import csv
import heapq
import itertools
import math
from array import array
from collections.abc import Callable
from operator import itemgetter
from random import Random

from cassandra import ConsistencyLevel, InvalidRequest
from cassandra.protocol import SyntaxException
from cassandra.query import SimpleStatement

from .driver import MODES, DriverTest
from .support import Nodes, OperationsTest, replication, wait_until


class ExplainTest(DriverTest):
    def test_it_shows_the_access_and_what_is_touched_and_never_writes(self) -> None:
        self.create("p int, c int, v int, w text, PRIMARY KEY (p, c)", "v")
        self.session.execute(
            "CREATE MATERIALIZED VIEW k.by_w AS SELECT * FROM k.t WHERE w IS NOT NULL AND p IS NOT NULL "
            "AND c IS NOT NULL PRIMARY KEY (w, p, c)"
        )
        self.write(
            "INSERT INTO k.{} (p, c, v, w) VALUES (?, ?, ?, 'a')", [(p, c, c) for p in range(3) for c in range(10)]
        )
        update = "UPDATE k.t SET w = 'b' WHERE p = 1 AND c = 1"
        transaction = (
            f"BEGIN TRANSACTION LET r = (SELECT v FROM k.t WHERE p = 2 AND c = 1); IF r.v = 1 THEN {update}; END IF"
        )
        for text, expected in {
            "SELECT * FROM k.t WHERE p IN (1, 2) AND c > 3": {
                "access": "primary key of k.t",
                "rows": "a range of the clustering key",
                "reads": "2 partitions of k.t",
            },
            "SELECT * FROM k.q WHERE v = 1 AND w > 'secret' ALLOW FILTERING": {
                "access": "index q_v_idx of k.q",
                "filter": "v = ? AND w > ?",
            },
            "SELECT p, count(*) FROM k.t GROUP BY p LIMIT 2": {"groups": "by partition", "limit": "for the result"},
            "SELECT * FROM k.q PER PARTITION LIMIT 2": {"limit": "for each partition"},
            "SELECT * FROM k.t USING SNAPSHOT": {"access": "scan of k.t", "guarantee": "one snapshot for all pages"},
            update: {"maintains": "view k.by_w; index k.t_v_idx", "guarantee": "strictly serializable"},
            f"ANALYZE {transaction} COMMIT TRANSACTION": {"analysis": "not run, because the statement writes"},
            "ANALYZE DELETE FROM k.q WHERE p = 1": {"writes": "1 partition of k.q"},
            "ANALYZE BEGIN BATCH DELETE FROM k.t WHERE p = 1; APPLY BATCH": {"guarantee": "strictly serializable"},
            "ANALYZE BEGIN TRANSACTION SELECT * FROM k.t WHERE p = 1; COMMIT TRANSACTION": {"rows returned": "10"},
            "ANALYZE SELECT * FROM k.t WHERE w = 'b' ALLOW FILTERING": {"rows returned": "0"},
            "ANALYZE SELECT * FROM k.q WHERE p = 1 AND w = 'b' ALLOW FILTERING": {"rows read": "10", "pages": "1"},
        }.items():
            lines = self.explain(text)
            self.assertEqual({name: lines.get(name) for name in expected}, expected, lines)
        self.assertFalse({"groups", "limit"} & set(self.explain("SELECT * FROM k.t WHERE p = 1")))
        for table in MODES:
            self.assertEqual(self.rows(f"SELECT count(*) FROM k.{table} WHERE w = 'a' ALLOW FILTERING"), [(30,)])
        prepared = self.session.prepare("EXPLAIN ANALYZE SELECT * FROM k.t WHERE v < ?")
        self.assertEqual(dict(map(tuple, self.session.execute(prepared, [2])))["rows returned"], "6")
        for wrong in ["", "EXPLAIN SELECT * FROM k.t", "ANALYZE DROP TABLE k.q", "SELECT * FROM k.t WHERE w = 'a'"]:
            self.assertRaises((InvalidRequest, SyntaxException), self.explain, wrong)

    def test_the_pieces_of_a_block_that_cqlsh_has_split_do_not_run(self) -> None:
        self.create("p int PRIMARY KEY")
        writes = "INSERT INTO k.t (p) VALUES (1); INSERT INTO k.t (p) VALUES (2);"
        script = (
            f"EXPLAIN BEGIN BATCH {writes} APPLY BATCH; EXPLAIN ANALYZE BEGIN TRANSACTION {writes} COMMIT TRANSACTION;"
        )
        host = self.session.cluster.metadata.all_hosts()[0]
        for piece in script.split(";")[:-1]:
            with self.assertRaisesRegex(InvalidRequest, "not run"):
                self.session.execute(f"{piece};", host=host)
        self.session.execute("INSERT INTO k.t (p) VALUES (3);", host=host)
        self.assertIn("writes", self.explain(f"BEGIN BATCH {writes} APPLY BATCH;"))
        self.assertEqual(self.rows("SELECT p FROM k.t"), [(3,)])

    def test_a_filter_with_an_analyzer_works_in_every_kind_of_read(self) -> None:
        self.create("p int PRIMARY KEY, name text")
        self.write("INSERT INTO k.{} (p, name) VALUES (1, ?)", [("Bob",)])
        for table in MODES:
            self.session.execute(
                f"CREATE INDEX ON k.{table} (name) USING 'sai' WITH OPTIONS = {{'case_sensitive': 'false'}}"
            )
            self.assertEqual(self.rows(f"SELECT p FROM k.{table} WHERE p = 1 AND name = 'bob'"), [(1,)])
            self.assertEqual(self.explain(f"SELECT p FROM k.{table} WHERE name = 'bob'")["filter"], "name = ?")
        select = "SELECT p FROM k.t WHERE p = 1 AND name = 'bob'"
        for text in (f"{select} USING SNAPSHOT", f"BEGIN TRANSACTION {select}; COMMIT TRANSACTION"):
            self.assertEqual(self.rows(text), [(1,)])

    def test_an_analysis_names_an_index_until_it_is_built(self) -> None:
        self.create("p int PRIMARY KEY, v int")
        self.write("INSERT INTO k.{} (p, v) VALUES (?, 1)", [(p,) for p in range(10)])
        host = self.session.cluster.metadata.all_hosts()[0]

        def analysis(table: str) -> dict[str, str]:
            text = f"EXPLAIN ANALYZE SELECT p FROM k.{table} WHERE v = 1"
            return dict(map(tuple, self.session.execute(text, host=host)))

        def is_named_while_new() -> bool:
            """A small build may end before the first query."""
            self.session.execute("DROP INDEX IF EXISTS k.by_v")
            self.session.execute("CREATE INDEX by_v ON k.t (v)", host=host)
            return analysis("t").get("index build", "").startswith("by_v is 0 % built")

        wait_until("an analysis names the new index", is_named_while_new)
        self.session.execute("CREATE INDEX ON k.q (v)")
        builds = "SELECT * FROM accord.index_builds"
        wait_until("the indexes are built", lambda: not self.session.execute(builds, host=host).all())
        for table in MODES:
            self.assertNotIn("index build", analysis(table))

    def test_statistics_and_traces_have_the_rows_read(self) -> None:
        self.create("p int, c int, v int, PRIMARY KEY (p, c)")
        self.write("INSERT INTO k.{} (p, c, v) VALUES (1, ?, ?)", [(c, c) for c in range(10)])
        host = self.session.cluster.metadata.all_hosts()[0]
        for table in MODES:
            text = f"SELECT c FROM k.{table} WHERE p = 1 AND v = 1 ALLOW FILTERING"
            result = self.session.execute(text, host=host, trace=True)
            parameters = result.get_query_trace(max_wait_sec=None).parameters
            self.assertEqual((parameters["rows_read"], parameters["rows_returned"]), ("10", "1"))
            counted = self.session.execute("SELECT statement, rows, rows_read FROM accord.statements", host=host)
            self.assertIn((text.replace("1", "?"), 1, 10), map(tuple, counted))


class PermissionTest(OperationsTest):
    def test_explain_needs_the_permissions_of_the_statement_and_select(self) -> None:
        node = Nodes.with_logins(self.box, "one", 1, "a password of the administrator").start()
        node.cql(
            f"CREATE KEYSPACE k {replication(1)}; CREATE TABLE k.t (p int PRIMARY KEY, v int);"
            "CREATE ROLE ann WITH PASSWORD = 'the password of ann' AND LOGIN = true; GRANT MODIFY ON k.t TO ann"
        )
        login = ("--user=ann", "--password=the password of ann")
        read, write = "EXPLAIN ANALYZE SELECT * FROM k.t", "EXPLAIN DELETE FROM k.t WHERE p = 1"

        def assert_refused(text: str, permission: str) -> None:
            result = self.box.attempt("cql", *node.contacts(), *login, "-e", text)
            self.assertIn(f"has no {permission} permission", result.stderr)
            self.assertEqual(result.stdout, "")

        assert_refused(read, "SELECT")
        assert_refused(write, "SELECT")
        node.cql("REVOKE MODIFY ON k.t FROM ann; GRANT SELECT ON k.t TO ann")
        assert_refused(write, "MODIFY")
        self.assertIn(["access", "scan of k.t"], csv.reader(node.cql(read, *login)))


class ReplicaWorkTest(DriverTest):
    settings = '[quorum]\nhint_window = "0s"'

    def test_groups_and_wide_partitions_are_the_same_with_any_page_size(self) -> None:
        self.create("p int, a int, b int, v int, pad text, PRIMARY KEY (p, a, b)")
        rng = Random(1)
        # The first partitions are larger than one read.
        keys = [(p, a, b) for p in range(30) for a in range(7) for b in range(300 if p < 2 else p % 3)]
        self.load(
            "INSERT INTO k.{} (p, a, b, v, pad) VALUES (?, ?, ?, ?, ?)",
            [(*k, rng.randrange(99), "x" * 300) for k in keys],
        )
        self.write("DELETE FROM k.{} WHERE p = ? AND a = ?", [(0, 0), (1, 3), (2, 6)])
        for is_restarted, table in itertools.product((False, True), MODES):
            if is_restarted and table == "t":
                self.restart()
            order = [p for (p,) in self.rows(f"SELECT DISTINCT p FROM k.{table}")]
            rows = [row for p in order for row in self.rows(f"SELECT p, a, b, v, pad FROM k.{table} WHERE p = {p}")]
            self.assertEqual(len(rows), len(keys) - 602)
            self.assertEqual(self.rows(f"SELECT p, a, b, v, pad FROM k.{table}"), rows)
            self.assertEqual(
                self.rows(f"SELECT count(pad), sum(v) FROM k.{table}"), [(len(rows), sum(r[3] for r in rows))]
            )
            for width, least, page_size in itertools.product((1, 2), (0, 90), (1, 4, 5000)):
                kept = itertools.groupby((row for row in rows if row[3] >= least), itemgetter(slice(width)))
                groups = [(key, [row[3] for row in members]) for key, members in kept]
                expected = [
                    (*key, values[0], len(values), max(values), sum(values) // len(values)) for key, values in groups
                ]
                by = ", ".join(["p", "a"][:width])
                text = f"SELECT {by}, v, count(pad), max(v), avg(v) FROM k.{table} WHERE v >= {least} GROUP BY {by}"
                self.assertEqual(self.rows(f"{text} ALLOW FILTERING", page_size), expected, text)
                self.assertEqual(self.rows(f"{text} LIMIT 5 ALLOW FILTERING", page_size), expected[:5], text)

    def test_replicas_that_differ_give_the_newest_rows_of_a_narrowed_read(self) -> None:
        self.create("p int, c int, v int, w int, big blob, PRIMARY KEY (p, c)", "v")
        self.load(
            "INSERT INTO k.{} (p, c, v, w, big) VALUES (1, ?, ?, 0, ?)", [(c, c, bytes(5000)) for c in range(300)]
        )
        changes = {
            3: ["UPDATE k.q SET v = 7 WHERE p = 1 AND c = 200", "UPDATE k.q SET w = 1 WHERE p = 1 AND c = 8"],
            2: ["UPDATE k.q SET v = 999 WHERE p = 1 AND c = 7", "DELETE FROM k.q WHERE p = 1 AND c > 8 AND c < 10"],
        }
        for absent, texts in changes.items():
            self.session.cluster.shutdown()
            self.nodes.shut_down(absent)
            self.connect()
            for text in texts:
                self.session.execute(text)
            self.nodes.start()
        text = "SELECT c, v, w FROM k.q WHERE p = 1 AND v >= 6 AND v <= 9"
        found = self.session.execute(SimpleStatement(text, consistency_level=ConsistencyLevel.ALL))
        self.assertEqual(list(map(tuple, found)), [(6, 6, 0), (8, 8, 1), (200, 7, 0)])
        whole = self.rows("SELECT big FROM k.q WHERE p = 1 AND c IN (7, 8, 200)")
        self.assertEqual(
            whole, [(bytes(5000),)] * 3, "no repair has written a row without the columns that were left out"
        )


def cosine(a: list[float], b: list[float]) -> float:
    return sum(x * y for x, y in zip(a, b, strict=True)) / math.hypot(*a) / math.hypot(*b)


SIMILARITIES: dict[str, Callable[[list[float], list[float]], float]] = {
    "cosine": cosine,
    "dot_product": lambda a, b: sum(x * y for x, y in zip(a, b, strict=True)),
    "euclidean": lambda a, b: -math.dist(a, b),
}


class VectorTest(DriverTest):
    def test_a_search_skips_most_rows_and_sees_every_write(self) -> None:
        rng = Random(1)

        def draw() -> list[float]:
            return [rng.randrange(-512, 512) / 64 for _ in range(128)]

        indexes = {name: f"'similarity_function': '{name}'" for name in SIMILARITIES} | {
            "rough": "'approximate': 'true'"
        }
        self.create(
            f"p int PRIMARY KEY, kind int, {', '.join(f'{name} vector<float, 128>' for name in indexes)}", "kind"
        )
        for table, (name, options) in itertools.product(MODES, indexes.items()):
            self.session.execute(f"CREATE INDEX ON k.{table} ({name}) USING 'sai' WITH OPTIONS = {{{options}}}")
        insert = f"INSERT INTO k.{{}} (p, kind, {', '.join(indexes)}) VALUES (?, ?, ?, ?, ?, ?)"
        vectors = {key: draw() for key in range(3000)}
        self.load(insert, [(key, key % 2, *[vector] * 4) for key, vector in vectors.items()])
        self.restart()
        query = draw()

        def nearest(name: str, kinds: tuple[int, ...] = (0, 1)) -> list[int]:
            kept = (key for key in vectors if key % 2 in kinds)
            return sorted(kept, key=lambda key: -SIMILARITIES[name](vectors[key], query))[:10]

        def search(table: str, name: str, where: str = "") -> str:
            return f"SELECT p FROM k.{table} {where} ORDER BY {name} ANN OF {query} LIMIT 10"

        def check() -> None:
            for table, name in itertools.product(MODES, SIMILARITIES):
                for where, kinds in [("", (0, 1)), ("WHERE kind = 1", (1,))]:
                    self.assertEqual([p for (p,) in self.rows(search(table, name, where))], nearest(name, kinds), name)
            self.assertEqual([p for (p,) in self.rows(search("t", "rough"))], nearest("cosine"))

        check()
        for name in indexes:
            self.assertLess(int(self.explain(f"ANALYZE {search('t', name)}")["rows read"]), len(vectors) // 3, name)
        for is_restarted in (False, True):
            first, second, *_ = nearest("cosine")
            changed = {second: draw(), rng.randrange(3000): [2 * x + rng.random() // 0.5 for x in query], 5000: query}
            self.write("DELETE FROM k.{} WHERE p = ?", [(first,)])
            del vectors[first]
            vectors |= changed
            self.write(insert, [(key, key % 2, *[vector] * 4) for key, vector in changed.items()])
            check()
            if not is_restarted:
                self.restart()
                check()

    def test_a_search_finds_the_nearest_rows_at_any_scale_and_distance_from_the_origin(self) -> None:
        rng = Random(1)
        # The centre of the vectors, and how far each element strays from it. The first are latitudes and longitudes.
        clouds: list[tuple[list[float], float]] = [
            ([48, 11], 5),
            ([0, 0, 0], 1e6),
            ([1e4, -1e4] * 4, 1),
            ([1e-20, 0], 1e-20),
            ([1e15] * 3, 1e14),
        ]
        columns = {f"{name}_{n}": (name, n) for name in SIMILARITIES for n in range(len(clouds))}
        types = (f"{column} vector<float, {len(clouds[n][0])}>" for column, (_, n) in columns.items())
        self.create(f"p int PRIMARY KEY, {', '.join(types)}")
        for table, (column, (name, _)) in itertools.product(MODES, columns.items()):
            options = f"{{'similarity_function': '{name}'}}"
            self.session.execute(f"CREATE INDEX ON k.{table} ({column}) USING 'sai' WITH OPTIONS = {options}")
        rows: dict[int, list[list[float]]] = {}

        def write(keys: range) -> None:
            for key in keys:
                rows[key] = [
                    array("f", (x + rng.uniform(-spread, spread) for x in centre)).tolist() for centre, spread in clouds
                ]
            insert = f"INSERT INTO k.{{}} (p, {', '.join(columns)}) VALUES (?{', ?' * len(columns)})"
            self.load(insert, [(key, *(rows[key][n] for _, n in columns.values())) for key in keys])

        def check() -> None:
            for table, (column, (name, n)) in itertools.product(MODES, columns.items()):
                search = self.session.prepare(f"SELECT p FROM k.{table} ORDER BY {column} ANN OF ? LIMIT 3")
                for query in (row[n] for row in rng.sample(list(rows.values()), 3)):
                    scores = {key: SIMILARITIES[name](row[n], query) for key, row in rows.items()}
                    found = [p for (p,) in self.session.execute(search, [query])]
                    self.assertEqual(found, heapq.nlargest(3, scores, scores.__getitem__), f"{table}.{column}")

        write(range(600))
        self.restart()
        check()
        write(range(550, 650))
        check()
