"""COPY TO and COPY FROM of `accordd cql`, with the files of cqlsh, dsbulk and spreadsheets."""

import csv
import json
import os
import sys
import unittest
from contextlib import ExitStack
from itertools import count
from pathlib import Path

from .support import HOST, Nodes, OperationsTest, Sandbox, replication, wait_until

CQLSH = os.environ.get("ACCORDD_CQLSH", str(Path(sys.executable).with_name("cqlsh")))

# cqlsh reads and writes the first value of each type exactly.
VALUES = {
    "ascii": ["'a,b'", "''"],
    "bigint": ["-9223372036854775808", "blobAsBigint(0x)"],
    "blob": ["0x00ff", "0x"],
    "boolean": ["true", "false"],
    "date": ["'2024-02-29'", "0", "4294967295"],
    "decimal": ["1.500", "1E+400", "-1E-40"],
    "double": ["-0.125", "0.1234567890123456", "4.9E-324", "NaN", "-Infinity", "-0.0"],
    "float": ["1.5", "3.4028235E38", "0.1"],
    "inet": ["'::1'", "'10.0.0.1'", "'::ffff:1.2.3.4'"],
    "smallint": ["-32768"],
    "time": ["'23:59:59.999999999'", "0"],
    "timestamp": ["'2024-03-04 05:06:07.125Z'", "-9223372036854775808", "9223372036854775807", "-1"],
    "timeuuid": ["50554d6e-29bb-11e5-b345-feff819cdc9f"],
    "tinyint": ["127"],
    "uuid": ["5b6962dd-3f90-4c93-8f61-eabfa4a803e2"],
    "varint": ["-123456789012345678901234567890"],
    "text": ["'é \"q\", C:\\new\\\tx\ny'", "''", "' '", "'null'", "'=1+1'", "'''=1'", "'\\'", "blobAsText(0x0d0a00)"],
    "list<text>": ["['it''s', 'a, \"b\"]']", "['', 'null']"],
    "set<date>": ["{'2024-01-01', '2024-01-02'}"],
    "map<text, frozen<list<int>>>": ["{'a:b': [1, 2]}", "{'': []}"],
    "map<time, timestamp>": ["{'10:00:00': '2024-01-01'}"],
    "tuple<int, text>": ["(1, 'a')", "(null, null)", "(blobAsInt(0x), '')"],
    "frozen<point>": ["{x: 1}", "{x: null}", "{\"Label\": 'null'}"],
    "vector<float, 2>": ["[1.5, -2]"],
    "duration": ["null", "-1y2mo3d4h5ns", "0s"],
    "vector<frozen<point>, 1>": ["null", "[{x: 2, \"Label\": 'a'}]"],
}
ALL_TYPES = "id int PRIMARY KEY, " + ", ".join(f"c{at} {kind}" for at, kind in enumerate(VALUES))

GOODS = "id int PRIMARY KEY, name text, sold date, unit_price double"
PLAIN = 'id,name,sold,unit_price\n1,Café,2024-03-04,1234.5\n2,"a ""b"", c",2024-12-25,\n'
ROWS = [[1, "Café", "2024-03-04", 1234.5], [2, 'a "b", c', "2024-12-25", None]]


def separated(delimiter: str) -> str:
    return PLAIN.replace(", ", "\0").replace(",", delimiter).replace("\0", ", ")


SAME_ROWS: list[str | bytes] = [
    *map(separated, [",", ";", "\t", "|", ", "]),
    *(PLAIN.replace("\n", end) for end in ["\r\n", "\r", ",\n", "\n\n  \n,,,\n"]),
    *(PLAIN.encode(encoding) for encoding in ["utf-8-sig", "utf-16"]),
    PLAIN.rstrip(),
    separated(", ").replace(', "a', ',"a'),
    separated(";").partition("\n")[2],
    "sep=;\n" + separated(";"),
    "Goods of 2024,,,\nby ann\n\n" + PLAIN,
    PLAIN.replace('""', '\\"'),
    'Unit Price ,SOLD,note,Name,ID\n"1.2345E3", 2024-03-04,x,Café,1.0\n"",2024-12-25,y,"a ""b"", c",2\n',
]
# A file, what the error names, and the options with which the file gives ROWS.
AMBIGUOUS: list[tuple[str | bytes, str, str | None]] = [
    (PLAIN.encode("cp1252"), "invalid UTF-8.*ENCODING", "ENCODING = 'latin-1'"),
    (PLAIN.encode("utf-16-le"), "ENCODING", "ENCODING = 'utf-16le'"),
    (separated(";").replace("1234.5", "1.234,5"), "line 2.*DECIMALSEP", "DECIMALSEP = ',' AND THOUSANDSSEP = '.'"),
    (PLAIN.replace("1234.5", "1\u202f234.5"), "THOUSANDSSEP", "THOUSANDSSEP = ' '"),
    (PLAIN.replace("2024-03-04", "4/3/2024"), "DATETIMEFORMAT", "DATETIMEFORMAT = '%d/%m/%Y %H:%M'"),
    (PLAIN.replace("2024-03-04", "20240304"), "serial number", "DATETIMEFORMAT = '%Y%m%d'"),
    (PLAIN.replace(",\n", ",\\N\n"), "line 3.*NULL", "NULL = '\\N'"),
    (PLAIN + "Total,,,1234.5\n", "line 4.*'Total'", "MAXROWS = 2"),
    (PLAIN.replace("\n", "\n,,,EUR\n", 1), "line 2.*'EUR'", "SKIPROWS = 1"),
    (PLAIN.replace("\n1,", "\n1.000,"), "THOUSANDSSEP", None),
    (PLAIN.replace("1234.5", "1e999"), "out of range", None),
    (PLAIN.replace("name", "title"), "has 'title' and lacks name", None),
    (PLAIN.replace("sold", "NAME"), "names column name twice", None),
    (PLAIN.replace(' c"', " c"), "line 3.*never closed", None),
    ("1,\\\\server,,\n", "line 1.*escapes or text", None),
    (b"PK\x03\x04", "workbook", None),
]


class FilesTest(unittest.TestCase):
    box: Sandbox
    nodes: Nodes
    numbers = count()

    @classmethod
    def setUpClass(cls) -> None:
        cls.box = Sandbox(cls.enterClassContext(ExitStack()), os.environ["ACCORDD_BINARY"])
        cls.box.env["HOME"] = str(cls.box.dir)
        cls.nodes = Nodes(cls.box, "cluster", 1).start()
        cls.nodes.cql(f'CREATE KEYSPACE k {replication(1)}; CREATE TYPE k.point (x int, "Label" text)')

    def table(self, columns: str) -> str:
        name = f"k.t{next(self.numbers)}"
        self.nodes.cql(f"CREATE TABLE {name} ({columns})")
        return name

    def rows(self, table: str) -> list[list[object]]:
        lines = self.box.run("cql", *self.nodes.contacts(), "--format=json", "-e", f"SELECT * FROM {table}")
        return sorted((list(json.loads(line).values()) for line in lines.splitlines()), key=lambda row: row[0])

    def run_cql(self, text: str, code: int = 0) -> str:
        done = self.box.attempt("cql", *self.nodes.contacts(), "-e", text)
        self.assertEqual(done.returncode, code, done.stderr)
        return done.stderr

    def load(self, table: str, content: str | bytes, options: str = "", code: int = 0) -> str:
        (self.box.dir / "in.csv").write_bytes(content.encode() if isinstance(content, str) else content)
        return self.run_cql(f"COPY {table} FROM 'in.csv' {options and 'WITH ' + options}", code)

    def filled(self, row_count: int) -> str:
        table = self.table(ALL_TYPES)
        names = ", ".join(f"c{at}" for at in range(len(VALUES)))
        for row in range(row_count):
            values = ", ".join(values[row] if row < len(values) else "null" for values in VALUES.values())
            self.run_cql(f"INSERT INTO {table} (id, {names}) VALUES ({row}, {values})")
        return table

    def test_every_type_comes_back_unchanged(self) -> None:
        source = self.filled(9)
        for options in [
            "",
            "WITH HEADER = true AND DELIMITER = '\\t' AND QUOTE = '''' AND NULL = 'null' AND ENCODING = 'cp1252'",
            "WITH ESCAPEFORMULAS = true AND DECIMALSEP = ',' AND BOOLSTYLE = '0,1' AND ENCODING = 'utf-8-sig'",
            "WITH DATETIMEFORMAT = '%d.%m.%Y %H:%M:%S.%f%z'",
            "WITH DATETIMEFORMAT = 'milliseconds'",
        ]:
            with self.subTest(options):
                copy = self.table(ALL_TYPES)
                self.run_cql(f"COPY {source} TO 'all.csv' {options}; COPY {copy} FROM 'all.csv' {options}")
                self.assertEqual(repr(self.rows(copy)), repr(self.rows(source)))

    def test_files_go_to_and_come_from_cqlsh(self) -> None:
        source, theirs, ours = self.filled(1), self.table(ALL_TYPES), self.table(ALL_TYPES)
        # cqlsh never finishes a load that has a line break in a value.
        unbroken = self.filled(1)
        text = VALUES["text"][0].replace("\n", "")
        self.run_cql(f"UPDATE {unbroken} SET c{list(VALUES).index('text')} = {text} WHERE id = 0")
        self.run_cql(f"COPY {unbroken} TO 'ours.csv'")
        script = f"COPY {theirs} FROM 'ours.csv'; COPY {source} TO 'theirs.csv'"
        self.box.run(HOST, str(self.nodes.client_port(1)), "--request-timeout=60", "-e", script, program=CQLSH)
        self.assertIn("as cqlsh exports them", self.run_cql(f"COPY {ours} FROM 'theirs.csv'"))
        self.assertEqual(self.rows(ours), self.rows(source))
        self.assertEqual(self.rows(theirs), self.rows(unbroken))

    def test_several_files_in_the_form_of_dsbulk_are_loaded(self) -> None:
        table = self.table(
            "id int PRIMARY KEY, a text, b blob, c boolean, d map<int, text>, e frozen<point>, f duration"
        )
        first = r'1,C:\dir,yv4=,1,"{\"1\":\"\\u00e9\"}","{\"x\":2,\"Label\":null}",PT1H'
        for number, row in enumerate([first, '2,"",,0,{},,']):
            (self.box.dir / f"output-{number}.csv").write_text(f"id,a,b,c,d,e,f\n{row}\n")
        self.run_cql(f"COPY {table} FROM 'output-*.csv'")
        wanted = ['1,C:\\dir,0xcafe,true,{1: \'é\'},"{x: 2, ""Label"": null}",1h', '2,"",,false,,,']
        self.assertEqual(self.nodes.cql(f"SELECT * FROM {table}"), wanted)

    def test_a_refusal_counts_the_lines_after_a_stray_quote(self) -> None:
        table = self.table("id int PRIMARY KEY, name text")
        self.assertIn("spans 3 lines", self.load(table, '1,a\n2,"b\n3,c\n4,d\n', code=1))
        self.assertEqual(self.rows(table), [[1, "a"]])

    def test_an_export_to_a_missing_directory_names_only_its_target(self) -> None:
        error = self.run_cql(f"COPY {self.table(GOODS)} TO 'absent/out.csv'", 1)
        self.assertEqual(error, "error: absent/out.csv: No such file or directory (os error 2)\n")

    def test_ordinary_forms_give_the_same_rows(self) -> None:
        for content in SAME_ROWS:
            with self.subTest(content):
                table = self.table(GOODS)
                self.load(table, content)
                self.assertEqual(self.rows(table), ROWS)

    def test_an_ambiguous_file_is_refused_with_its_cause(self) -> None:
        for content, cause, options in AMBIGUOUS:
            with self.subTest(content):
                table = self.table(GOODS)
                self.assertRegex(self.load(table, content, code=1), cause)
                self.assertEqual([row for row in self.rows(table) if row not in ROWS], [])
                if options:
                    self.load(table, content, options)
                    self.assertEqual(self.rows(table), ROWS)

    def test_text_is_not_taken_for_a_header_or_an_escape(self) -> None:
        table = self.table("k text PRIMARY KEY, v text")
        content = 'k,v\r\na,C:\\new\r\nb,"x,\\"\r\n'
        self.assertIn("line 1 may be a header or a row", self.load(table, content, code=1))
        self.load(table, content, "HEADER = false")
        self.load(f"{table} (v, k)", "Wert,Name\n1,z\n", "HEADER = true")
        self.assertEqual(self.rows(table), [["a", "C:\\new"], ["b", "x,\\"], ["k", "v"], ["z", "1"]])
        self.assertIn("line 1 is read as a row", self.load(table, "k,title\n"))
        self.assertIn("1.234 is read as a decimal point", self.load(self.table(GOODS), "1;a;;1.234\n"))

    def test_refused_rows_are_listed_and_the_others_are_loaded(self) -> None:
        table = self.table("id int PRIMARY KEY, name text, stock int CHECK stock >= 0")
        self.run_cql(f"CREATE UNIQUE INDEX ON {table} (name)")
        self.load(table, "1000,taken,1\n")
        bad = {5: "5,a,x", 70: "70,b,-1", 71: "71,taken,1", 90: ",c,1", 200: "200,d"}
        content = "".join(bad.get(line, f"{line},n{line},1") + "\n" for line in range(1, 201))
        said = self.load(table, content, "ERRFILE = 'bad.csv'", code=1)
        self.assertRegex(said, r"195 rows imported.*\n.*5 rows refused; see bad.csv")
        refused = {int(row["line"]): row for row in csv.DictReader(self.box.read("bad.csv").splitlines())}
        self.assertEqual({line: row["row"] for line, row in refused.items()}, bad)
        for line, cause in zip(bad, ["valid int", "stock", "unique", "primary key", "3 fields"], strict=True):
            self.assertIn(cause, refused[line]["reason"])
        self.assertEqual(len(self.rows(table)), 196)
        self.assertIn("incomplete", self.load(table, content, "MAXPARSEERRORS = 1", code=1))
        self.assertIn("overwrite", self.load(table, content, "ERRFILE = './in.csv'", code=1))

    def test_the_last_line_wins_and_a_second_load_changes_nothing(self) -> None:
        lists = self.table("p int, c int, l list<int>, s int static, PRIMARY KEY (p, c)")
        counters = self.table("p int, c int, n counter, s counter static, PRIMARY KEY (p, c)")
        for _ in range(2):
            self.load(lists, "1,1,[9],9\n1,1,[1],9\n1,2,[2],3\n2,,,4\n")
            self.assertEqual(self.rows(lists), [[1, 1, 3, [1]], [1, 2, 3, [2]], [2, None, 4, None]])
            self.load(counters, "1,1,0,3\n1,2,-5,3\n2,,,4\n")
            self.assertEqual(self.rows(counters), [[1, 1, 3, 0], [1, 2, 3, -5], [2, None, 4, None]])

    def test_an_export_keeps_formulas_as_text_and_a_failed_one_keeps_the_old_file(self) -> None:
        table = self.table("id int PRIMARY KEY, v text")
        self.box.run("cql", *self.nodes.contacts(), "-e", f"COPY {table} FROM STDIN WITH TTL = 900", stdin='-1,=Я"\n')
        self.assertIn(int(self.nodes.cql(f"SELECT ttl(v) FROM {table}")[0]), range(1, 901))
        self.run_cql(f"COPY {table} TO 'out.csv' WITH ESCAPEFORMULAS = true")
        self.assertIn("characters", self.run_cql(f"COPY {table} TO 'out.csv' WITH ENCODING = 'latin1'", code=1))
        self.assertEqual(self.box.read("out.csv"), '-1,"\'=Я"""\n')
        self.assertIn("transaction", self.run_cql(f"START TRANSACTION; COPY {table} FROM 'out.csv'", code=1))

    def test_an_export_is_a_snapshot(self) -> None:
        table = self.table("p int, c int, v text, PRIMARY KEY (p, c)")
        content = "".join(f"1,{row},{'x' * 1000}\n" for row in range(500))
        export = f"COPY {table} TO STDOUT WITH PAGESIZE = 20;"
        for script, times in [(export, 1), (f"START TRANSACTION READ ONLY; {export} {export} COMMIT", 2)]:
            self.load(table, content)
            shell = self.box.pipe("cql", *self.nodes.contacts(), "--no-footer", "-e", script)
            assert shell.stdout
            # The full pipe holds the export back.
            first = shell.stdout.readline()
            self.run_cql(f"DELETE FROM {table} WHERE p = 1")
            self.assertTrue(first + shell.stdout.read() == content * times)
            self.assertEqual(shell.wait(), 0)


class ClusterTest(OperationsTest):
    def test_every_kind_of_table_is_loaded_through_overload_and_a_kill(self) -> None:
        nodes = Nodes.with_logins(self.box, "cluster", 4, "sesame-sesame").start()
        columns = "(id int PRIMARY KEY, v text)"
        nodes.cql(
            f"""CREATE KEYSPACE k {replication(3)}; CREATE TABLE k.full_mode {columns};
            CREATE TABLE k.quorum {columns} WITH transactional_mode = 'off'; CREATE TABLE k.viewed {columns};
            CREATE MATERIALIZED VIEW k.by_v AS SELECT * FROM k.viewed
                WHERE v IS NOT NULL AND id IS NOT NULL PRIMARY KEY (v, id)"""
        )
        serial = f"CREATE TABLE h.serial {columns} WITH hardened = true AND hardened_options = {{'serial': 'true'}}"
        hardened = f"CREATE TABLE h.plain {columns} WITH hardened = true"
        self.box.run("hardened", nodes.config, "ddl", f"CREATE KEYSPACE h {replication(4)}", hardened, serial)
        self.box.run("hardened", nodes.config, "add-client", "app", "--out=app.key", "--write=h")
        lines = [f"{row},v{row}" for row in range(9000)]
        (self.box.dir / "in.csv").write_text("\n".join(lines))

        def assert_exports(table: str, wanted: list[str], *options: str) -> None:
            self.assertCountEqual(nodes.cql(f"COPY {table} (id, v) TO STDOUT WITH HEADER = true", *options), wanted)

        for table in ["k.quorum", "k.viewed", "h.plain", "h.serial"]:
            options = ["--key=app.key"] if table.startswith("h") else nodes.login
            nodes.cql(f"COPY {table} FROM 'in.csv' WITH MAXROWS = 100", *options)
            assert_exports(table, lines[:100], *options)
        wait_until("the view is built", lambda: not nodes.total("accordd_view_builds"))
        assert_exports("k.by_v", lines[:100])

        nodes.cql(
            "CREATE ROLE loader WITH LOGIN = true AND PASSWORD = 'p' AND OPTIONS = {'requests_per_second': 10};"
            "GRANT MODIFY ON k.full_mode TO loader"
        )
        shell = ("cql", *nodes.contacts(), "--user=loader", "--password=p", "-e")
        self.assert_fails(1, "Unauthorized.*incomplete", *shell, "COPY k.quorum FROM 'in.csv'")
        load = self.box.spawn("load.log", *shell, "COPY k.full_mode FROM 'in.csv' WITH REPORTFREQUENCY = 0.001")
        self.box.await_output(load, "load.log", "slowing down")
        nodes.kill(2)
        self.assertEqual(load.wait(), 0, self.box.read("load.log"))
        self.assertIn("rows/s) ...", self.box.read("load.log"))
        assert_exports("k.full_mode", lines)
