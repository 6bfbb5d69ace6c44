"""COPY TO and COPY FROM of `accordd cql`, with the files of cqlsh, dsbulk and spreadsheets."""

import csv
import json
import os
import re
import sys
import unittest
from contextlib import ExitStack
from itertools import count
from pathlib import Path
from string import ascii_lowercase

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
    separated(";").replace("1234.5", "1.234,5"),
    separated(";").replace("1234.5", "1234,50").partition("\n")[2],
    *(PLAIN.replace("1234.5", price) for price in ["1\u202f234.5", '"1,234.50"', '"1234,5"']),
    *(
        PLAIN.replace("2024-03-04", first).replace("2024-12-25", second)
        for first, second in [
            ("2024/03/04", "2024/12/25"),
            ("4 Mar 2024", "25 Dec 2024"),
            ("04.03.2024", "25.12.2024"),
            ("3/4/2024", "12/25/2024"),
            ("04/03/2024", "25/12/2024"),
            ('"March 4, 2024"', '"December 25, 2024"'),
        ]
    ),
    "," + PLAIN.replace("\n1,", "\n0,1,").replace("\n2,", "\n1,2,"),
    '1\tCafé\t2024-03-04\t1234.5\n2\ta "b", c\t2024-12-25\t\\N\n',
    'Unit Price ,SOLD,note,Name,ID\n"1.2345E3", 2024-03-04,x,Café,1.0\n"",2024-12-25,y,"a ""b"", c",2\n',
]
# A file, what the error names, and the options with which the file gives ROWS.
AMBIGUOUS: list[tuple[str | bytes, str, str | None]] = [
    (PLAIN.encode("cp1252"), "invalid UTF-8.*ENCODING", "ENCODING = 'latin-1'"),
    (PLAIN.encode("utf-16-le"), "ENCODING", "ENCODING = 'utf-16le'"),
    (PLAIN.replace("1234.5", '"1,234"'), "line 2.*DECIMALSEP", None),
    (PLAIN.replace("2024-03-04", "13/3/2024").replace("2024-12-25", "12/25/2024"), "DATETIMEFORMAT", None),
    (PLAIN.replace("\n1,", '\n"1,000",'), "THOUSANDSSEP", None),
    (PLAIN.replace("2024-03-04", "4/3/2024"), "DATETIMEFORMAT", "DATETIMEFORMAT = '%d/%m/%Y %H:%M'"),
    (PLAIN.replace("2024-03-04", "20240304"), "serial number", "DATETIMEFORMAT = '%Y%m%d'"),
    (PLAIN.replace(",\n", ",\\N\n"), "line 3.*NULL", "NULL = '\\N'"),
    (PLAIN + "Total,,,1234.5\n", "line 4.*'Total'", "MAXROWS = 2"),
    (PLAIN.replace("\n", "\n,,,EUR\n", 1), "line 2.*'EUR'", "HEADER = true AND SKIPROWS = 1"),
    (PLAIN.replace("\n1,", "\n1.000,"), "THOUSANDSSEP", None),
    (PLAIN.replace("1234.5", "1e999"), "out of range", None),
    (PLAIN.replace("name", "title"), "has 'title' and lacks name", None),
    (PLAIN.replace("sold", "NAME"), "names column name twice", None),
    (PLAIN.replace(' c"', " c"), "line 3.*never closed", None),
    ("1,\\\\server,,\n", "set ESCAPE", None),
    (b"PK\x03\x04", "workbook", None),
]

PRICES = "sku text PRIMARY KEY, price double"
PAIRS = "k text PRIMARY KEY, v text"
NOTES = "id int PRIMARY KEY, v text"
USERS = "email text PRIMARY KEY, name text"
PEOPLE = "id int PRIMARY KEY, name text, note text"
PRODUCTS = "sku text PRIMARY KEY, name text, price decimal, stock int"
POSTGRES = '1\t\\N\n2\t\n3\ta\\nb\\\\\n4\t"q\n5\t\\\\N\n\\.\n'
OF_CQLSH = '1,a\\\\nb\r\n2,"x,\\\\\\\\y"\r\n'
# A table, a file with several readings, its options, the option that the error names, a value for it, and the rows.
READINGS: list[tuple[str, str, str, str, str, list[list[object]]]] = [
    (PRICES, "lamp;12,50\ndesk;199,00\n", "DECIMALSEP = ','", "DELIMITER", "';'", [["desk", 199], ["lamp", 12.5]]),
    (PRICES, "lamp;12,50\n", "", "DELIMITER", "';' AND DECIMALSEP = ','", [["lamp", 12.5]]),
    (PRICES, "desk;1.199,00\n", "DECIMALSEP = ','", "DELIMITER", "';' AND THOUSANDSSEP = '.'", [["desk", 1199]]),
    (PRICES, "desk;1 199,00\n", "DECIMALSEP = ','", "DELIMITER", "';' AND THOUSANDSSEP = ' '", [["desk", 1199]]),
    (PRICES, "lamp;1.250\n", "", "DECIMALSEP", "',' AND THOUSANDSSEP = '.'", [["lamp", 1250]]),
    (PAIRS, "Smith, John\tLeeds\n", "", "DELIMITER", "'\\t'", [["Smith, John", "Leeds"]]),
    (NOTES, '1,"a,\\\\n"\n', "", "ESCAPE", "'\"'", [[1, "a,\\\\n"]]),
    (NOTES, '1\t"a"\n2\tb\n', "", "ESCAPE", "'postgresql'", [[1, '"a"'], [2, "b"]]),
    (NOTES, '1\t"a"\n2\tb\n', "", "ESCAPE", "'\"'", [[1, "a"], [2, "b"]]),
    (NOTES, "1\t\\N\n", "DELIMITER = '\\t'", "ESCAPE", "'postgresql'", [[1, None]]),
    *((NOTES, "1,\\\\nas01" + end, "", "ESCAPE", "'\"'", [[1, "\\\\nas01"]]) for end in ["\n", "\r\n"]),
    *(
        (NOTES, OF_CQLSH.replace("\r\n", end), "", "ESCAPE", "'cqlsh'", [[1, "a\nb"], [2, "x,\\y"]])
        for end in ["\n", "\r\n"]
    ),
    (NOTES, "1,C:\\dir\n", "", "ESCAPE", "'\"'", [[1, "C:\\dir"]]),
    (NOTES, '"1",""\n', "", "QUOTEDNULL", "true", [[1, None]]),
    (NOTES, '"1";""\n', "", "QUOTEDNULL", "false", [[1, ""]]),
    (NOTES, "1, a\n", "", "TRIM", "true", [[1, "a"]]),
]
# A table, a file with one reading, its options, and the rows.
ONE_READING: list[tuple[str, str, str, list[list[object]]]] = [
    (NOTES, "id,v\n1,a\n2,b\n3,c\n", "SKIPROWS = 1", [[1, "a"], [2, "b"], [3, "c"]]),
    (NOTES, "Title\n\n1,a\n2,b\n", "SKIPROWS = 2", [[1, "a"], [2, "b"]]),
    (PAIRS, "k,v\na,b\n", "SKIPROWS = 1", [["a", "b"]]),
    (PAIRS, "Key,Value\na,b\nk,v\nz,y\n", "HEADER = true", [["a", "b"], ["k", "v"], ["z", "y"]]),
    (NOTES, '1,"a\nb"\n2,c\n3,d\n', "SKIPROWS = 1", [[2, "c"], [3, "d"]]),
    (PAIRS, "Title\nk,v\na,b\n", "HEADER = true", [["a", "b"]]),
    (NOTES, "1,a\n\\.\n2,b\n", "", [[1, "a"]]),
    ("k text PRIMARY KEY", "a\r\n\\.\r\n", "", [["a"]]),
    ("id int PRIMARY KEY, b blob", "1,\\xdeadbeef\n", "", [[1, "0xdeadbeef"]]),
    (NOTES, 'id\tv\n1\t"a"\n', "", [[1, "a"]]),
    (NOTES, '1\t"a,b"\n', "", [[1, "a,b"]]),
    (NOTES, "1;C:\\dir\n", "", [[1, "C:\\dir"]]),
    (NOTES, '1,"5"" nail"\n', "", [[1, '5" nail']]),
    (NOTES, "1,a;b|c\n", "", [[1, "a;b|c"]]),
    (NOTES, POSTGRES, "", [[1, None], [2, ""], [3, "a\nb\\"], [4, '"q'], [5, "\\N"]]),
    (NOTES, "1\t\\N", "", [[1, None]]),
    (NOTES, '1,"The Baker\\\'s Dog"\n', "ESCAPE = '\\'", [[1, "The Baker's Dog"]]),
    (USERS, "name,email\r\nAnn,a@x.org\r\n", "", [["a@x.org", "Ann"]]),
    ("id int PRIMARY KEY, name text, age int", "1,Ann,30\n", "", [[1, 30, "Ann"]]),
    ("id int PRIMARY KEY, at timestamp", "1,12/31/2024 1:05 PM\n", "", [[1, "2024-12-31 13:05:00.000+0000"]]),
    (NOTES, "1,café\n", "ENCODING = 'ascii'", [[1, "café"]]),
    # COPY TO of every release writes these.
    ("id int PRIMARY KEY, a text, b text", "1,a,b\n", "", [[1, "a", "b"]]),
    (NOTES, '1,""\n2,\n3,"\\\\\\\\nas01"\n4,"a,\\\\n"\n', "", [[1, ""], [2, None], [3, "\\\\nas01"], [4, "a,\\n"]]),
    (NOTES, '1,\\N\n2,"\\\\N"\n', "NULL = '\\N'", [[1, None], [2, "\\N"]]),
    (PRICES, "lamp;1.250\n", "DELIMITER = ';'", [["lamp", 1.25]]),
    ("k text PRIMARY KEY", "\\.\na\n", "ESCAPE = '\"'", [["\\."], ["a"]]),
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
        self.run_cql(f"COPY {unbroken} TO 'ours.csv' WITH HEADER = false AND ESCAPE = '\\'")
        script = f"COPY {theirs} FROM 'ours.csv'; COPY {source} TO 'theirs.csv'"
        self.box.run(HOST, str(self.nodes.client_port(1)), "--request-timeout=60", "-e", script, program=CQLSH)
        self.assertIn("ESCAPE = 'cqlsh'", self.run_cql(f"COPY {ours} FROM 'theirs.csv'", code=1))
        self.run_cql(f"COPY {ours} FROM 'theirs.csv' WITH ESCAPE = 'cqlsh'")
        self.assertEqual(self.rows(ours), self.rows(source))
        self.assertEqual(self.rows(theirs), self.rows(unbroken))

    def test_the_default_export_is_standard_csv_and_needs_no_option_to_load(self) -> None:
        texts = ['12" vinyl', "C:\\new", "\\\\nas01", "a,\\\\n", '\\"', "\\N", "\\.", "", "a\nb", "name", "x\t\\N\n"]
        columns = "id int PRIMARY KEY, name text, email text"
        for chosen in [texts, *([text] for text in texts)]:
            with self.subTest(chosen):
                source, copy = self.table(columns), self.table(columns)
                insert = f"INSERT INTO {source} (id, name, email) VALUES"
                self.run_cql("".join(f"{insert} ({at}, '{text}', 'e');" for at, text in enumerate(chosen)))
                self.run_cql(f"COPY {source} TO 'own.csv'; COPY {copy} FROM 'own.csv'")
                self.assertEqual(self.rows(copy), self.rows(source))
                with open(self.box.dir / "own.csv", newline="") as file:
                    read = {int(row["id"]): row["name"] for row in csv.DictReader(file)}
                self.assertEqual(read, dict(enumerate(chosen)))

    def test_a_query_is_exported(self) -> None:
        table = self.table(GOODS)
        self.load(table, PLAIN)
        for query, lines in [
            (f"SELECT name AS title, unit_price FROM {table} WHERE id = 1", ['"title","unit_price"', "Café,1234.5"]),
            (f"SELECT count(*) FROM {table} USING SNAPSHOT", ['"count"', "2"]),
            (f"SELECT id FROM {table} WHERE name = ')' ALLOW FILTERING -- none\n", ['"id"']),
        ]:
            said = self.box.run("cql", *self.nodes.contacts(), "-e", f"COPY ({query}) TO STDOUT")
            self.assertEqual(said.splitlines(), lines)

    def test_a_file_without_a_header_needs_a_list_if_the_declared_order_fits_too(self) -> None:
        table = self.table("id int PRIMARY KEY, name text, email text")
        said = self.load(table, "1,Ann,a@x.org\n", code=1)
        self.assertRegex(said, r"(?s)nothing was loaded.*set the list of columns to .*with columns \(id, name, email\)")
        self.load(f"{table} (id, name, email)", "1,Ann,a@x.org\n")
        self.assertEqual(self.rows(table), [[1, "a@x.org", "Ann"]])

    def test_a_stray_decimal_comma_does_not_turn_fractions_into_thousands(self) -> None:
        for fraction in ["0.750", "-0.750", "1234.567"]:
            with self.subTest(fraction):
                table = self.table(PRICES)
                self.assertIn("DECIMALSEP", self.load(table, f"sku;price\nlamp;{fraction}\ndesk;12,50\n", code=1))
                self.assertEqual(self.rows(table), [])

    def test_a_number_may_have_a_typographic_minus_brackets_or_full_width_digits(self) -> None:
        table = self.table(PRICES)
        self.load(table, 'sku,price\na,\u22120.75\nb,(0.75)\nc,\uff11\uff12\uff0e\uff15\nd,"(1,999.25)"\n')
        self.assertEqual(self.rows(table), [["a", -0.75], ["b", -0.75], ["c", 12.5], ["d", -1999.25]])
        for text in ["10\u00b2", "(-1)", "(1"]:
            self.assertIn("is not a valid", self.load(table, f"sku,price\ne,{text}\n", code=1))
        said = self.load(table, "sku,price\ne,\u2212\u22125\n", code=1)
        self.assertIn("'--5' is not a valid", said)
        self.assertIn("the file has '\u2212\u22125'", said)
        self.assertNotIn("out of range", said)

    def test_different_keys_that_would_become_equal_load_nothing(self) -> None:
        for kind, other, keys in [
            (
                "timestamp",
                "2024-03-04 05:06:08.123456+00",
                ["2024-03-04 05:06:07.123456+00", "2024-03-04 05:06:07.123"],
            ),
            ("float", "1.2345678", ["16777216", "16777217"]),
        ]:
            with self.subTest(kind):
                table = self.table(f"p int, c {kind}, v int, PRIMARY KEY (p, c)")
                said = self.load(table, f"1,{other},0\n1,{keys[0]},1\n1,{keys[1]},2\n", code=1)
                self.assertRegex(said, "nothing was loaded: line . of in.csv and line 3 of in.csv .* become equal")
                self.assertEqual(self.rows(table), [])
                self.load(table, f"1,{keys[0]},0\n1,{keys[0]},1\n2,{keys[1]},2\n")
                self.assertEqual([row[2] for row in self.rows(table)], [1, 2])

    def test_a_line_of_a_script_with_a_hash_is_named_and_costs_no_statement(self) -> None:
        table = self.table(NOTES)
        (self.box.dir / "hash.cql").write_text(f"\n# don't forget\nINSERT INTO {table} (id, v) VALUES (1, 'a');\n")
        done = self.box.attempt("cql", *self.nodes.contacts(), "--continue", "-f", "hash.cql")
        self.assertRegex(done.stderr, "(?s)(line 2|:2).*a comment starts with --")
        self.assertEqual((done.returncode, self.rows(table)), (1, [[1, "a"]]))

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
        self.load(table, content, "HEADER = false")
        self.load(f"{table} (v, k)", "Wert,Name\n1,z\n", "HEADER = true")
        self.assertEqual(self.rows(table), [["a", "C:\\new"], ["b", "x,\\"], ["k", "v"], ["z", "1"]])
        self.assertIn("line 1 is read as a row", self.load(table, "k,title\n"))

    def test_a_file_with_several_readings_needs_the_option_that_the_error_names(self) -> None:
        for columns, content, options, name, value, rows in READINGS:
            with self.subTest(content):
                table = self.table(columns)
                self.assertRegex(self.load(table, content, options, code=1), f"several readings; set .*{name}")
                self.assertEqual(self.rows(table), [])
                self.load(table, content, " AND ".join(filter(None, [options, f"{name} = {value}"])))
                self.assertEqual(self.rows(table), rows)

    def test_a_file_with_one_reading_needs_no_further_option(self) -> None:
        for columns, content, options, rows in ONE_READING:
            with self.subTest(content):
                table = self.table(columns)
                self.load(table, content, options)
                self.assertEqual(self.rows(table), rows)

    def test_titles_totals_and_spaces_are_not_taken_for_data_in_silence(self) -> None:
        table = self.table(PRICES)
        titled = "Report,\n,\nlamp,1\n"
        self.assertIn("may be a title or a row; set SKIPROWS = 1", self.load(table, titled, code=1))
        self.assertIn("open quote in line 1", self.load(table, '"Report\nlamp,1\n', "SKIPROWS = 1", code=1))
        self.assertEqual(self.rows(table), [])
        self.load(table, titled, "SKIPROWS = 1")
        self.assertEqual(self.rows(table), [["lamp", 1]])
        self.assertRegex(self.load(table, " desk ,2\nTotal,2\n"), "line 1: the spaces.*\n.*line 2: .*may be a total")

    def test_a_header_that_cqlsh_would_ignore_needs_the_list_of_columns(self) -> None:
        table = self.table(PAIRS)
        for listed in ["", "(k, v)"]:
            said = self.load(f"{table} {listed}", "v,k\n1,a\n", "HEADER = true", code=1)
            self.assertIn("set the list of columns (v, k)", said)
        self.load(f"{table} (v, k)", "v,k\n1,a\n", "HEADER = true")
        self.assertEqual(self.rows(table), [["a", "1"]])

    def test_the_advice_for_a_header_below_a_title_gives_the_rows(self) -> None:
        users = "\r\nname,email\r\nAnn,a@x.org\r\n"
        ann = ["a@x.org", "Ann"]
        for columns, content, options, row in [
            *((USERS, "User list," + users, options, ann) for options in ["", "HEADER = true", "SKIPROWS = 1"]),
            *((USERS, "User list,March" + users, options, ann) for options in ["", "HEADER = true", "SKIPROWS = 1"]),
            (USERS, '"User\nlist",March' + users, "", ann),
            (USERS, "User list,March\nname,email\nAnn,a@x.org\n", "", ann),
            (USERS, "User list,March\nemail,name\na@x.org,Ann\n", "HEADER = true", ann),
            (USERS, "User list,March\nby,Bob\nname,age,email\nAnn,30,a@x.org\n", "HEADER = true", ann),
            (PEOPLE, "Exported by,Ann,2024\r\nid,note,name\r\n9,z,Cy\r\n", "HEADER = true", [9, "Cy", "z"]),
        ]:
            with self.subTest(content=content, options=options):
                table = self.table(columns)
                said = self.load(table, content, options, code=1)
                self.assertEqual(self.rows(table), [])
                [(listed, advised)] = re.findall(r"write COPY table (\(.*\)) FROM \.\.\. WITH (\w+ = \w+)", said)
                self.load(f"{table} {listed}", content, advised)
                self.assertEqual(self.rows(table), [row])

    def test_a_header_with_other_names_does_not_settle_the_order(self) -> None:
        table = self.table(PRODUCTS)
        for header in ["sku,name,qty,cost", "sku,product name,qty,unit price", "Code,Title,Qty,Cost"]:
            content = f"{header}\na,Lamp,3,20\n"
            for options in ["HEADER = true", "", "SKIPROWS = 1"] if "sku" in header else ["HEADER = true"]:
                with self.subTest(header=header, options=options):
                    said = self.load(table, content, options, code=1)
                    self.assertRegex(said, "nothing was loaded.*list the file's columns in their order")
                    said = self.load(f"{table} (sku, name, stock, price)", content, options)
                    self.assertIn("line 1 is skipped as the header", said)
                    self.assertEqual(self.rows(table), [["a", "Lamp", 20, 3]])
        prices, content = f"{table} (sku, price)", "sku,stock\na,7\n"
        said = self.load(prices, content, "HEADER = true", code=1)
        self.assertRegex(said, "nothing was loaded.*stock where the statement lists price.*false AND SKIPROWS = 1")
        self.load(prices, content, "HEADER = false AND SKIPROWS = 1")
        self.assertEqual(self.rows(table), [["a", "Lamp", 7, 3]])

    def test_a_header_with_other_names_needs_no_list_if_the_types_settle_the_order(self) -> None:
        table = self.table("id int PRIMARY KEY, name text")
        self.assertIn("line 1 is skipped as the header", self.load(table, "Nr,Text\n1,Ann\n", "HEADER = true"))
        self.load(table, "Text,Nr\nBob,2\n", "HEADER = true", code=1)
        self.assertEqual(self.rows(table), [[1, "Ann"]])

    def test_a_first_line_that_may_be_a_row_or_a_header_gets_a_note(self) -> None:
        table = self.table(USERS)
        content = "Full Name,E-mail Address\r\nAnn,a@x.org\r\n"
        self.assertIn("line 1 is read as a row", self.load(table, content))
        self.assertIn("if it is a row, set HEADER = false", self.load(table, content, "HEADER = true", code=1))
        self.assertIn("line 1 is skipped", self.load(f"{table} (name, email)", content, "HEADER = true"))

    def test_an_export_with_the_names_of_its_columns_as_values_needs_no_option(self) -> None:
        letters = "".join(f"{letter}\n" for letter in ascii_lowercase)
        for columns, content in [
            ("k text PRIMARY KEY", letters),
            (PAIRS, letters.replace("\n", ",\n")),
            ("k text, v text, PRIMARY KEY (k, v)", 'k,"5\\" nail"\nk,v\n'),
        ]:
            with self.subTest(content):
                source, copy = self.table(columns), self.table(columns)
                self.load(source, content, "HEADER = false")
                self.run_cql(f"COPY {source} TO 'own.csv'; COPY {copy} FROM 'own.csv'")
                self.assertEqual(len(self.rows(copy)), content.count("\n"))
                self.assertEqual(self.rows(copy), self.rows(source))

    def test_a_field_without_a_name_can_be_skipped(self) -> None:
        content = "id,,name,note\n1,0,Ann,n\n"
        self.assertIn("SKIPCOLS = '2'", self.load(self.table(PEOPLE), content, code=1))
        for listed, options in [("", "SKIPCOLS = '2'"), ("(id, n, name, note)", "SKIPCOLS = 'n' AND HEADER = true")]:
            table = self.table(PEOPLE)
            self.assertNotIn("SKIPCOLS", self.load(f"{table} {listed}", content, options))
            self.assertEqual(self.rows(table), [[1, "Ann", "n"]])

    def test_a_misspelled_name_in_skipcols_gets_a_note(self) -> None:
        said = self.load(self.table(PEOPLE), "id,name,note\n1,Ann,n\n", "SKIPCOLS = 'nte'")
        self.assertIn("SKIPCOLS matches no field", said)

    def test_a_given_format_of_times_has_one_unit_and_is_not_advised_again(self) -> None:
        table = self.table("id int PRIMARY KEY, at timestamp")
        said = self.load(table, "1,1709546400\n2,1709546400000\n", "DATETIMEFORMAT = '%s'", code=1)
        self.assertRegex(said, "line 2.*%s counts seconds")
        said = self.load(table, "3,4/3/24 9:00\n", "DATETIMEFORMAT = '%d/%m/%Y %H:%M'", code=1)
        self.assertRegex(said, "does not match.*%y one of two")
        self.load(table, "3,4/3/24 9:00\n", "DATETIMEFORMAT = '%d/%m/%y %H:%M'")
        self.assertEqual(self.rows(table), [[1, "2024-03-04 10:00:00.000+0000"], [3, "2024-03-04 09:00:00.000+0000"]])

    def test_an_export_refuses_the_escapes_that_are_only_for_loading(self) -> None:
        said = self.run_cql(f"COPY {self.table(NOTES)} TO STDOUT WITH ESCAPE = 'postgresql'", code=1)
        self.assertIn("only for COPY FROM", said)

    def test_a_difference_at_the_end_of_a_pipe_or_in_a_later_file_loads_nothing(self) -> None:
        table = self.table(NOTES)
        content = "".join(f"{row},text {row}\n" for row in range(20_000)) + "0,\\\\nas01\n"
        done = self.box.attempt("cql", *self.nodes.contacts(), "-e", f"COPY {table} FROM STDIN", stdin=content)
        self.assertEqual(done.returncode, 1)
        self.assertRegex(done.stderr, "nothing was loaded.*set ESCAPE.*\n  line 20001 ")
        (self.box.dir / "part-1.csv").write_text("1,a\n")
        (self.box.dir / "part-2.csv").write_text("2,\\\\nas01\n")
        self.assertIn("part-2.csv", self.run_cql(f"COPY {table} FROM 'part-*.csv'", code=1))
        self.assertEqual(self.rows(table), [])

    def test_a_dry_run_shows_the_reading_and_the_first_rows_and_writes_nothing(self) -> None:
        table = self.table(PRICES)
        (self.box.dir / "dry.csv").write_text("Price;SKU\n" + "".join(f"{row},5;é{row}\n" for row in range(30)) + "x;y")
        statement = f"COPY {table} FROM 'dry.csv' WITH DRYRUN = true AND DECIMALSEP = ',' AND ERRFILE = 'dry.err'"
        done = self.box.attempt("cql", *self.nodes.contacts(), "-e", statement)
        self.assertEqual(
            done.stdout, "".join(f"line {row + 2}: price = {row}.5, sku = 'é{row}'\n" for row in range(10))
        )
        reading = "columns (price, sku), DELIMITER = ';', HEADER = true, ESCAPE = '\"', DECIMALSEP = ','"
        self.assertEqual(done.stderr.splitlines()[0], f"reading dry.csv with {reading}")
        self.assertRegex(done.stderr, "line 32: .*\n30 rows checked.*\nerror: 1 row refused\n")
        self.assertEqual((done.returncode, self.rows(table), (self.box.dir / "dry.err").exists()), (1, [], False))

    def test_dates_zones_and_encodings_keep_the_value_or_fail(self) -> None:
        columns = "id int PRIMARY KEY, d date, s set<date>"
        source, copy = self.table(columns), self.table(columns)
        self.run_cql(f"INSERT INTO {source} (id, d, s) VALUES (1, '2024-03-05', {{'2024-01-02'}})")
        swapped = "DATETIMEFORMAT = '%Y-%d-%m %H:%M'"
        self.run_cql(f"COPY {source} TO 'd.csv' WITH {swapped}; COPY {copy} FROM 'd.csv' WITH {swapped}")
        self.assertEqual(self.rows(copy), self.rows(source))
        self.load(copy, "1,2024-05-03,\n2,2024-25-12,\n", swapped)
        self.assertEqual(self.rows(copy), [[1, "2024-03-05", None], [2, "2024-12-25", None]])
        self.assertIn("set DATEFORMAT", self.load(copy, "1,2024-05-03,\r\n", swapped, code=1))

        times = self.table("id int PRIMARY KEY, at timestamp")
        content = "1,05.03.2024 09:00 Asia/Tokyo\n2,05.03.2024 09:00 No/Where\n3,27.10.2024 02:30 Europe/Berlin\n"
        self.assertIn("2 rows refused", self.load(times, content, "DATETIMEFORMAT = '%d.%m.%Y %H:%M %Q'", code=1))
        self.assertEqual(self.rows(times), [[1, "2024-03-05 00:00:00.000+0000"]])

        texts = self.table(NOTES)
        self.assertIn("the file is UTF-8", self.load(texts, "1,café\n", "ENCODING = 'latin1'", code=1))
        self.assertIn("ENCODING", self.load(texts, b"1,caf\xe9\n", "ENCODING = 'ascii'", code=1))
        self.load(texts, "1,¥\n")
        for encoding in ["shift_jis", "ascii"]:
            self.assertIn("lacks", self.run_cql(f"COPY {texts} TO 'yen.csv' WITH ENCODING = '{encoding}'", code=1))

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
        self.assertEqual(self.box.read("out.csv"), '"id","v"\n-1,"\'=Я"""\n')
        self.assertIn("transaction", self.run_cql(f"START TRANSACTION; COPY {table} FROM 'out.csv'", code=1))

    def test_an_export_is_a_snapshot(self) -> None:
        table = self.table("p int, c int, v text, PRIMARY KEY (p, c)")
        content = "".join(f"1,{row},{'x' * 1000}\n" for row in range(500))
        export = f"COPY {table} TO STDOUT WITH PAGESIZE = 20 AND HEADER = false;"
        for script, times in [(export, 1), (f"START TRANSACTION READ ONLY; {export} {export} COMMIT", 2)]:
            self.load(table, content)
            shell = self.box.pipe("cql", *self.nodes.contacts(), "--no-footer", "-e", script)
            assert shell.stdout
            # The full pipe holds the export back.
            first = shell.stdout.readline()
            self.run_cql(f"DELETE FROM {table} WHERE p = 1")
            self.assertTrue(first + shell.stdout.read() == content * times)
            self.assertEqual(shell.wait(), 0)


class SettingsTest(OperationsTest):
    def test_a_limited_role_sends_fewer_batches_and_no_smaller_ones(self) -> None:
        nodes = Nodes.with_logins(self.box, "cluster", 1, "sesame-sesame").start()
        nodes.cql(
            f"""CREATE KEYSPACE k {replication(1)}; CREATE TABLE k.t ({NOTES});
            CREATE ROLE loader WITH LOGIN = true AND PASSWORD = 'p' AND OPTIONS = {{'requests_per_second': 10}};
            GRANT MODIFY ON k.t TO loader"""
        )
        (self.box.dir / "in.csv").write_text("".join(f"{row},v\n" for row in range(64 * 48)))
        done = self.box.attempt(
            "cql", *nodes.contacts(), "--user=loader", "--password=p", "-e", "COPY k.t FROM 'in.csv'"
        )
        self.assertRegex(done.stderr, "(?s)slowing down.*3072 rows imported")
        statements = csv.reader(nodes.cql("SELECT role, statement, calls, errors FROM accord.statements"))
        writes = [
            int(calls) - int(errors)
            for role, text, calls, errors in statements
            if role == "loader" and "INSERT" in text
        ]
        self.assertEqual(writes, [48])

    def test_a_table_is_exported_without_a_snapshot_on_request(self) -> None:
        nodes = Nodes(self.box, "cluster", 1).start()
        nodes.cql(
            f"CREATE KEYSPACE k {replication(1)}; CREATE TABLE k.t ({NOTES}); INSERT INTO k.t (id, v) VALUES (1, 'a')"
        )
        done = self.box.attempt("cql", nodes.config, "-e", "COPY k.t TO STDOUT WITH SNAPSHOT = false")
        self.assertEqual((done.returncode, done.stdout), (0, '"id","v"\n1,a\n'))
        self.assertIn("this is no snapshot", done.stderr)

    def test_an_export_says_that_it_waits_for_a_snapshot(self) -> None:
        nodes = Nodes(self.box, "cluster", 1, '[snapshots]\ncount_max = 1\nidle_max = "1h"').start()
        (self.box.dir / "in.csv").write_text("".join(f"{row},{'x' * 1000}\n" for row in range(500)))
        nodes.cql(f"CREATE KEYSPACE k {replication(1)}; CREATE TABLE k.t ({NOTES}); COPY k.t FROM 'in.csv'")
        # The full pipe keeps the only snapshot open.
        holder = self.box.pipe("cql", *nodes.contacts(), "-e", "COPY k.t TO STDOUT WITH PAGESIZE = 20")
        assert holder.stdout
        holder.stdout.readline()
        export = self.box.spawn("export.log", "cql", *nodes.contacts(), "-e", "COPY k.t TO 'out.csv'")
        self.box.await_output(export, "export.log", "too many snapshots")
        holder.stdout.read()
        self.assertEqual(export.wait(), 0)
        self.assertEqual(self.box.read("export.log").count("the export waits"), 1)

    def test_a_script_of_the_first_start_finds_the_files_beside_it(self) -> None:
        (self.box.dir / "scripts").mkdir()
        script = f"""CREATE KEYSPACE k {replication(1)}; CREATE TABLE k.t ({NOTES});
            COPY k.t FROM 'rows.csv, more-*.csv'; SOURCE 'last.txt';"""
        last = "INSERT INTO k.t (id, v) VALUES (3, 'c');"
        for name, content in {"1.cql": script, "rows.csv": "1,a\n", "more-1.csv": "2,b\n", "last.txt": last}.items():
            (self.box.dir / "scripts" / name).write_text(content)
        port = self.box.reserve_ports(offsets=(-2000, -1000, 0)) - 2000
        dev = self.box.spawn("dev.log", "dev", f"--port={port}", "--init=scripts")
        self.box.await_output(dev, "dev.log", "ready; press Ctrl-C to stop")
        rows = self.box.run("cql", f"--contact={HOST}:{port}", "-e", "COPY k.t TO STDOUT WITH HEADER = false")
        self.assertCountEqual(rows.splitlines(), ["1,a", "2,b", "3,c"])
        self.assertNotIn("rows.csv is not run", self.box.read("dev.log"))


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
