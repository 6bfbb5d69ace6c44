"""Loads the same files with the same statements through cqlsh and through `accordd cql`, and compares the rows.

If cqlsh loads a file without an error, `accordd cql` must store the same rows, or refuse the file. The only other
result that passes is the rows that the file's writer meant, with a note that names the line where cqlsh differs.
"""

import csv
import io
import json
import os
import re
import unittest
from collections import Counter
from contextlib import ExitStack
from dataclasses import dataclass
from itertools import count, product
from random import Random

from .support import HOST, Nodes, Sandbox, replication
from .test_copy import CQLSH

NOTE = re.compile(r"line \d+ in cqlsh:|line \d+: unlike this shell, cqlsh")
CHARACTERS = [*map(chr, range(128)), "\x85", "é", "\u2028", "銀", "𝄞"]
TEXTS = [
    *["lamp", "é銀", "Smith, John", "a;b", "a|b", "a\tb", " padded", "null", "it's", "=1", "12,50", "a", "NA", ""],
    *['5" nail', '"hi"', "C:\\new", "C:\\dir", "\\\\nas01", "end\\", "x, \\n", "\\N", "\\.", "\\x41", '\\"', "\\,"],
]
# For each type, the text in a file and the value that it means.
SPELLINGS: dict[str, list[tuple[str, object]]] = {
    "text": [(text, text) for text in TEXTS],
    "int": [("7", 7), ("-12", -12), ("+3", 3), ("007", 7), (" 5", 5), ("12.0", 12)],
    "double": [("12.5", 12.5), ("1.234", 1.234), ("1e3", 1000), ("-0.25", -0.25), ("3", 3)],
    "boolean": [("True", True), ("true", True), ("FALSE", False), ("0", False), ("1", True), ("yes", True)],
    "blob": [("0xcafe", "0xcafe"), ("0x", "0x"), ("\\xcafe", "0xcafe"), ("yv4=", "0xcafe"), ("zzAB", "0xcf3001")],
    "date": [("2024-03-05", "2024-03-05"), ("2024-12-25", "2024-12-25")],
    "timestamp": [
        (text, "2024-03-04 05:06:07.000+0000")
        for text in [
            *["2024-03-04 05:06:07.000+0000", "2024-03-04 05:06:07", "2024-03-04T05:06:07Z", "1709528767000"],
            *["2024-03-04 07:06:07+0200", "2024-03-04 07:06:07.000+0200"],
        ]
    ],
    "list<text>": [("['a', 'b,c']", ["a", "b,c"]), ("[a,b]", ["a", "b"]), ('["a"]', ["a"]), ("['\\']", ["\\"])],
    "tuple<int, text>": [("(1, 'a')", [1, "a"]), ("(1, null)", [1, None]), ("(1, '')", [1, ""])],
}
WRITERS = ["rfc", "rfc", "quote all", "accordd", "accordd", "cqlsh", "postgresql", "padded"]


def field(writer: str, text: str | None, delimiter: str, null: str) -> str:
    """A field as another program writes it."""
    if writer == "postgresql":
        return "\\N" if text is None else text.replace("\\", "\\\\").replace("\t", "\\t")
    if writer == "quote all":
        return '"' + (null if text is None else text).replace('"', '""') + '"'
    if text is None:
        return null
    if writer == "cqlsh":
        escaped = text.replace("\\", "\\\\").replace("\t", "\\t").replace("\\", "\\\\").replace('"', '\\"')
        return f'"{escaped}"' if delimiter in escaped else escaped
    needs_quotes = text in ("", null) or delimiter in text or '"' in text
    if writer == "accordd":
        escaped = text.replace("\\", "\\\\").replace('"', '\\"')
        return f'"{escaped}"' if needs_quotes or re.search(r"[,;|\t\\]|^ ", text) else text
    needs_quotes |= writer == "padded" and text != text.strip()
    return '"' + text.replace('"', '""') + '"' if needs_quotes else text


@dataclass
class Case:
    table: str
    definition: str
    content: str
    statement: str
    meant: list[dict[str, object]]


def generate(seed: int) -> Case:
    rng = Random(seed)
    kinds = {"id": rng.choice(["int", "text"])}
    kinds |= {name: rng.choice(["text"] * 6 + list(SPELLINGS)) for name in "abc"[: rng.randint(1, 3)]}
    writer = rng.choice(WRITERS)
    delimiter = "\t" if writer == "postgresql" else rng.choice(",,,,;\t|")
    null = rng.choice(["", "", "", "", "NA", "\\N"])
    order = list(kinds)
    header = rng.choice([None, None, "HEADER = true", "HEADER = true", "SKIPROWS = 1", ""])
    is_listed = rng.random() < 0.3
    if is_listed or header is not None and rng.random() < 0.3:
        rng.shuffle(order)
    rows: list[list[str | None]] = [] if header is None else [list(order)]
    meant = []
    for number in range(1, rng.randint(2, 4)):
        cells = {
            name: rng.choice(SPELLINGS[kind]) if rng.random() < 0.85 else (None, None) for name, kind in kinds.items()
        }
        key = f"{rng.choice(TEXTS)}{number}" if rng.random() < 0.3 else f"k{number}"
        cells["id"] = (str(number), number) if kinds["id"] == "int" else (key, key)
        rows.append([cells[name][0] for name in order])
        meant.append({name: value for name, (_, value) in cells.items()})
    separator = delimiter + " " * (writer == "padded")
    end = rng.choice(["\n", "\n", "\r\n"])
    content = "".join(separator.join(field(writer, text, delimiter, null) for text in row) + end for row in rows)
    options = [header] if header else []
    if delimiter != "," and rng.random() < 0.8:
        options.append(f"DELIMITER = '{delimiter}'")
    if null and writer != "postgresql":
        options.append(f"NULL = '{null}'")
    if rng.random() < 0.3 and writer in ("rfc", "quote all", "accordd", "padded"):
        options.append("ESCAPE = '\\'" if writer == "accordd" else "ESCAPE = '\"'")
    if header is None and rng.random() < 0.15:
        content = rng.choice(["A title", "", '"A title']) + end + content
        options.append("SKIPROWS = 1")
    if rng.random() < 0.15:
        options.append(f"MAXROWS = {1 + ('SKIPROWS = 1' in options)}")
        del meant[1:]
    table = f"k.g{seed}"
    definition = ", ".join(f"{name} {kind}" for name, kind in kinds.items()) + ", PRIMARY KEY (id)"
    columns = f"({', '.join(order)})" if is_listed else ""
    clause = f" WITH {' AND '.join(options)}" if options else ""
    return Case(table, definition, content, f"{columns} FROM '{seed}.csv'{clause}", meant)


def makes_cqlsh_hang(content: str, statement: str) -> bool:
    """cqlsh waits for as many rows as the file has lines."""
    skipped = ("HEADER = true" in statement) + ("SKIPROWS = 1" in statement)
    lines = io.StringIO(content, newline=None).readlines()[skipped:]
    given = re.search(r"DELIMITER = '(.)'", statement)
    delimiter = given[1] if given else ","
    is_doubled = "ESCAPE = '\"'" in statement
    rows = csv.reader(lines, delimiter=delimiter, doublequote=is_doubled, escapechar=None if is_doubled else "\\")
    return len(list(rows)) != len(lines)


class CqlshTest(unittest.TestCase):
    box: Sandbox
    nodes: Nodes
    numbers = count()

    @classmethod
    def setUpClass(cls) -> None:
        cls.box = Sandbox(cls.enterClassContext(ExitStack()), os.environ["ACCORDD_BINARY"], timeout=1800)
        cls.box.env |= {"HOME": str(cls.box.dir), "TZ": "UTC", "PYTHONUTF8": "1", "CQLSH_COPY_TEST_NUM_CORES": "2"}
        cls.nodes = Nodes(cls.box, "cluster", 1).start()
        cls.nodes.cql(f"CREATE KEYSPACE k {replication(1)}")

    def rows(self, table: str) -> list[dict[str, object]]:
        lines = self.box.run("cql", *self.nodes.contacts(), "--format=json", "-e", f"SELECT * FROM {table}")
        return sorted(map(json.loads, lines.split("\n")[:-1]), key=lambda row: row["id"])

    def run_cqlsh(self, statements: list[str]) -> set[int]:
        """The positions of the statements that had an error."""
        (self.box.dir / "theirs.cql").write_text("".join(f"{statement};\n" for statement in statements))
        port = str(self.nodes.client_port(1))
        done = self.box.attempt(HOST, port, "--request-timeout=60", "-f", "theirs.cql", program=CQLSH)
        self.assertEqual(done.stdout.count("rows imported"), len(statements), done.stderr[-3000:])
        # cqlsh names the line after the statement.
        return {int(line) - 2 for line in re.findall(r"theirs\.cql:(\d+):", done.stderr)}

    def compare_backslashes(self, forms: list[str], options: str, delimiter: str = ",") -> None:
        """Each file has one row, with one character in one of the forms."""
        name = f"b{next(self.numbers)}"
        (self.box.dir / name).mkdir()
        contents = [f"{at}{delimiter}{form % c}" for at, (form, c) in enumerate(product(forms, CHARACTERS))]
        # A line break would make two rows of a file, so it may only end one.
        files = {at: content for at, content in enumerate(contents) if not re.search("[\r\n]", content.rstrip("\r\n"))}
        files = {at: content for at, content in files.items() if not makes_cqlsh_hang(content, options)}
        for at, content in files.items():
            (self.box.dir / name / f"{at}.csv").write_text(content, newline="")
        self.nodes.cql("".join(f"CREATE TABLE k.{name}{side} (id int PRIMARY KEY, v text);" for side in "ot"))
        self.run_cqlsh([f"COPY k.{name}t FROM '{name}/*.csv' {options}"])
        (self.box.dir / "ours.cql").write_text(
            "".join(f"COPY k.{name}o FROM '{name}/{at}.csv' {options};" for at in files)
        )
        said = self.box.attempt("cql", *self.nodes.contacts(), "--continue", "-f", "ours.cql").stderr
        ours, theirs = ({row["id"]: row["v"] for row in self.rows(f"k.{name}{side}")} for side in "ot")
        self.assertGreater(len(theirs), len(files) * 0.9)
        for key, value in theirs.items():
            at = int(str(key))
            with self.subTest(content=files[at], options=options):
                if at not in ours:
                    self.assertRegex(said, rf"{name}/{at}\.csv\b.*(ESCAPE|quote|fields)")
                elif ours[at] != value:
                    self.assertRegex(said, rf"{name}/{at}\.csv: line 1: unlike this shell, cqlsh")
                    self.assertEqual([str(at), ours[at]], next(csv.reader([files[at]], delimiter=delimiter)))

    def compare_generated(self, seeds: range) -> None:
        cases = {seed: generate(seed) for seed in seeds}
        cases = {seed: case for seed, case in cases.items() if not makes_cqlsh_hang(case.content, case.statement)}
        for seed, case in cases.items():
            (self.box.dir / f"{seed}.csv").write_text(case.content, newline="")
            self.nodes.cql("".join(f"CREATE TABLE {case.table}{side} ({case.definition});" for side in "ot"))
        failed = self.run_cqlsh([f"COPY {case.table}t {case.statement}" for case in cases.values()])
        outcomes: Counter[str] = Counter()
        for position, case in enumerate(cases.values()):
            with self.subTest(case):
                outcomes[self.judge(case, None if position in failed else self.rows(f"{case.table}t"))] += 1
        print(dict(outcomes))
        self.assertGreater(outcomes["same"], len(cases) / 5)

    def judge(self, case: Case, theirs: list[dict[str, object]] | None) -> str:
        done = self.box.attempt("cql", *self.nodes.contacts(), "-e", f"COPY {case.table}o {case.statement}")
        ours = self.rows(f"{case.table}o")
        if done.returncode != 0:
            self.assertEqual(done.returncode, 1, done.stderr)
            self.assertRegex(done.stderr, r"line \d+")
            if "nothing was loaded" in done.stderr:
                self.assertEqual(ours, [])
            return "refused by both" if theirs is None else "refused"
        if ours == theirs:
            return "same"
        self.assertCountEqual(ours, case.meant, f"cqlsh has {theirs}\n{done.stderr}")
        if theirs is None:
            return "loaded only here"
        self.assertRegex(done.stderr, NOTE, f"cqlsh has {theirs}")
        return "loaded as meant, with a note"

    def test_every_character_after_a_backslash(self) -> None:
        self.compare_backslashes(["a\\%sb\n", '"a\\\\%s"\n'], "")

    def test_generated_files(self) -> None:
        self.compare_generated(range(24))

    def test_every_character_after_a_backslash_in_every_form(self) -> None:
        forms = ["a\\%sb", '"a\\%sb"', "\\%s", "a\\\\%sb", '"a\\\\%sb"']
        forms = [form + end for form in forms for end in ["\n", "\r\n"]]
        for options in ["", "WITH ESCAPE = '\\'", "WITH ESCAPE = '\"'"]:
            self.compare_backslashes(forms, options)
        self.compare_backslashes(forms, "WITH DELIMITER = '\t'", "\t")

    def test_many_generated_files(self) -> None:
        self.compare_generated(range(1000, 1400))
