"""Tests of the tester itself. They need no server: `python3 -m unittest tests.differential.test_differential`."""

import asyncio
import re
import tomllib
import unittest
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from random import Random

from .case import FILE_HEAD, conformance_case
from .compare import Difference, Step, compare
from .draw.context import Context
from .draw.datatypes import INT, Type, compose, draw_user_types
from .draw.scalars import SCALARS, Value
from .draw.scenarios import PROFILES, Profile, cut
from .draw.tables import Column, Table
from .draw.transactions import condition
from .listed import COMPATIBILITY, REASONS, RULES, STATIC_LIST_WARNING, follows_unchecked_in, listed_as
from .outcome import Outcome, Spec
from .permissions.scripts import LISTED
from .pieces import split_read
from .shrink import Shrinker
from .statement import (
    MUTATION,
    BaseRead,
    Comparison,
    Computed,
    Element,
    Items,
    Marker,
    Names,
    Node,
    Operand,
    Statement,
    Tag,
    Unset,
    Values,
    flatten,
)
from .sums import SUM_OVERFLOW, wrap

TABLE = Table((Column("p", INT),), (Column("c", INT),), (Column("s", INT, static=True), Column("v", INT)))
VOID = Outcome("void")


def rows(*values: int | None, name: str = "v", ty: str = "int") -> Outcome:
    cells = (None if value is None else value.to_bytes(4, "big") for value in values)
    return Outcome("rows", (Spec(name, ty),), tuple((cell,) for cell in cells))


def warned(text: str) -> Outcome:
    return replace(VOID, warnings=(text,))


def texts(*cells: bytes) -> Outcome:
    return Outcome("rows", (Spec("[json]", "text"),), tuple((cell,) for cell in cells))


def difference(text: str, ours: Outcome, theirs: Outcome) -> Difference:
    return Difference(TABLE, [Step(Statement("test", text), ours, theirs)], str(compare(ours, theirs)))


class CompareTest(unittest.TestCase):
    def test_each_aspect_is_detected(self) -> None:
        for theirs, aspect in [
            (rows(1, 2), None),
            (VOID, "rows instead of void"),
            (rows(1), "row count"),
            (rows(2, 1), "values"),
            (rows(1, None), "values"),
            (rows(1, 2, name="w"), "column names"),
            (rows(1, 2, ty="date"), "column types"),
            (replace(rows(1, 2), markers=(Spec("p", "int"),)), "marker names"),
        ]:
            self.assertEqual(compare(rows(1, 2), theirs), aspect)

    def test_null_differs_from_an_empty_value(self) -> None:
        self.assertEqual(compare(rows(None), replace(rows(), rows=((b"",),))), "values")

    def test_errors_are_compared_by_class(self) -> None:
        self.assertIsNone(compare(Outcome("invalid", message="a"), Outcome("invalid", message="b")))
        self.assertEqual(compare(Outcome("invalid"), Outcome("syntax")), "invalid instead of syntax")

    def test_ttls_may_differ_slightly(self) -> None:
        for theirs, aspect in [(99_999, None), (200_000, "values"), (None, "values")]:
            self.assertEqual(compare(rows(100_000, name="ttl(v)"), rows(theirs, name="ttl(v)")), aspect)

    def test_a_failure_of_accordd_is_never_excused(self) -> None:
        statement, failure = Statement("test", ""), Outcome("failure")
        self.assertFalse(Step(statement, VOID, failure).comparable)
        self.assertTrue(Step(statement, failure, failure).comparable)
        self.assertIsNotNone(compare(failure, failure))


class ViewTest(unittest.TestCase):
    def test_a_view_is_excused_only_if_it_equals_the_base_in_cassandra(self) -> None:
        columns = (Spec("k", "text"), Spec("v", "text"), Spec("ttl(v)", "int"))
        ttl = (9000).to_bytes(4, "big")
        empty, first, second = ((key, b"x", None) for key in (b"", b"a", b"b"))
        right = (empty, first, second)
        capped = (empty, first, (b"b", b"x", ttl))
        for ours, theirs, key_ttl, rule in [
            (capped, right, ttl, "view-ttl"),
            (capped, right, None, None),
            (right, right[:2], None, "view-drift"),
            (right[:2], right, None, None),
            (right[:2], right[:1], None, None),
            ((empty, first, (b"b", b"y", ttl)), right, ttl, None),
            ((first, empty, second), right, None, "view-empty-key"),
            ((empty, second, first), right, None, None),
        ]:
            base = Outcome("rows", rows=((*second, key_ttl), (*first, None), (*empty, None), (None, b"x", None, None)))
            statement = Statement("view", (BaseRead("", 1, 1, has_key_ttl=True), "SELECT"))
            step = Step(statement, Outcome("rows", columns, ours), Outcome("rows", columns, theirs), base=base)
            self.assertEqual(listed_as(Difference(TABLE, [step], str(compare(step.ours, step.theirs)))), rule, ours)


class ListedTest(unittest.TestCase):
    def test_exactly_the_rules_have_reasons(self) -> None:
        self.assertEqual(set(REASONS), {rule.name for rule in RULES} | LISTED)
        self.assertEqual([name for name, reason in REASONS.items() if not reason.strip()], [])

    def test_the_manual_describes_each_rule_once(self) -> None:
        manual = (Path(__file__).parents[2] / "docs/reference/differences.md").read_text(encoding="utf-8")
        # A name counts only at the end of a list item that has text of its own.
        names = re.findall(r"^- [^<\s].*(?:\n  .*)* <!-- rule: (\S+) -->$", manual, re.MULTILINE)
        self.assertCountEqual(names, {rule.name for rule in RULES} | LISTED)
        self.assertEqual(manual.count("<!-- rule:"), len(names))

    def test_a_listed_column_type_does_not_hide_a_wrong_value(self) -> None:
        theirs = rows(1, ty="org.apache.cassandra.db.marshal.LegacyTimeUUIDType")
        self.assertEqual(listed_as(difference("SELECT", rows(1), theirs)), "java-name")
        self.assertIsNone(listed_as(difference("SELECT", rows(2), theirs)))

    def test_each_differing_column_needs_a_rule(self) -> None:
        def two(first: str, second: str, value: int) -> Outcome:
            return Outcome("rows", (Spec(first, "int"), Spec(second, "int")), ((b"1", bytes([value])),))

        ours = two("system.tojson(v)", "m[1e1]", 1)
        self.assertIsNotNone(listed_as(difference("SELECT", ours, two("system.to_json(v)", "m[10.0]", 1))))
        self.assertIsNone(listed_as(difference("SELECT", ours, two("system.to_json(v)", "other", 1))))
        self.assertIsNone(listed_as(difference("SELECT", ours, two("system.to_json(v)", "m[10.0]", 2))))

    def test_a_respelled_set_excuses_nothing_else_about_a_marker(self) -> None:
        ours = replace(VOID, markers=(Spec("w[{2, 1, 1}].b", "int"),))
        for theirs, name in [
            (Spec("w[{1, 2}].b", "int"), "literal-in-name"),
            (Spec("w[{1, 2}]", "int"), None),
            (Spec("v[{1, 2}].b", "int"), None),
            (Spec("w[{1, 2}].b", "text"), None),
        ]:
            self.assertEqual(listed_as(difference("SELECT", ours, replace(VOID, markers=(theirs,)))), name)

    def test_a_missing_row_is_listed_only_if_cassandra_contradicts_itself(self) -> None:
        for plain, name in [(rows(1, 2), "index-or-paging"), (rows(1), None), (Outcome("failure"), None), (None, None)]:
            step = Step(Statement("indexed", "SELECT"), rows(1, 2), rows(1), plain)
            self.assertEqual(listed_as(Difference(TABLE, [step], "row count")), name)

    def test_a_wrong_compare_and_set_is_not_listed(self) -> None:
        applied, refused = (Outcome("rows", (Spec("[applied]", "boolean"),), ((flag,),)) for flag in (b"\1", b"\0"))
        for text in ("UPDATE t SET s = 9 WHERE p = 1 IF s = null", "INSERT INTO t (p, s) VALUES (1, 1) IF NOT EXISTS"):
            self.assertIsNone(listed_as(difference(text, applied, refused)))

    def test_compatibility_excuses_other_rows_or_values_only_with_a_warning(self) -> None:
        for rule in RULES:
            is_about_data = any(re.fullmatch(rule.aspect, it) for it in ("values", "row count", "column count"))
            if is_about_data and REASONS[rule.name] == COMPATIBILITY:
                # That function looks for the warning in earlier steps.
                self.assertTrue(rule.warns or rule.when is follows_unchecked_in, rule)

    def test_a_rule_with_a_warning_does_not_excuse_a_silent_answer(self) -> None:
        update = Statement("update", "UPDATE t SET s += [1] WHERE p = 0 AND c IN (1, 2)")
        table = replace(TABLE, cells=(Column("s", Type("list", (INT,)), static=True),))
        check = Step(Statement("check", "SELECT"), rows(1, name="s"), rows(2, name="s"))
        for between in ([], [Step(Statement("delete", "DELETE"), VOID, VOID)]):
            for ours, name in [(warned(STATIC_LIST_WARNING), "static-list-with-in"), (warned("?"), None), (VOID, None)]:
                steps = [Step(update, ours, VOID), *between, check]
                self.assertEqual(listed_as(Difference(table, steps, "values")), name)

    def test_a_refused_sum_is_excused_only_if_it_overflows_and_wraps_to_cassandras(self) -> None:
        refused = Outcome("invalid", message=f"overflow in k.t.v: {SUM_OVERFLOW} type int")
        for total, theirs, name in [(2**32 + 5, 5, "sum-overflow"), (2**32 + 5, 6, None), (5, 5, None)]:
            wrapped = wrap(replace(rows(), rows=((total.to_bytes(5),),)), {0: 4})
            step = Step(Statement("select", "SELECT sum(v) FROM t"), refused, rows(theirs), wrapped=wrapped)
            self.assertEqual(listed_as(Difference(TABLE, [step], "invalid instead of rows")), name)

    def test_a_refused_float_is_excused_only_beyond_its_range(self) -> None:
        for ty, number, name in [("float", "1e39", "float-range"), ("float", "1e38", None), ("double", "1e39", None)]:
            refused = Outcome("invalid", message=f"column v_{ty}: {number} does not fit type {ty}")
            self.assertEqual(listed_as(difference(f"INSERT INTO t VALUES ({number})", refused, VOID)), name)

    def test_only_a_constant_selector_may_fail_without_rows(self) -> None:
        def listed(selector: str, ours: Outcome) -> str | None:
            theirs = Outcome("function_failure", message="the operation 'int / int' failed: / by zero")
            return listed_as(difference(f"SELECT {selector} FROM t", ours, theirs))

        for selector in ("v + 1 / 0", "v * (-3 % 0)", "p, v - (smallint) 7 / 0 AS e"):
            self.assertEqual(listed(selector, rows()), "no-rows")
            self.assertIsNone(listed(selector, rows(1)))
        # These fail only on a row, so Cassandra has found one that accordd lacks.
        for selector in ("v / 0", "v * 1 / 0", "v + s2 / 0", "v + 1 / s", "v / (1 / 0.5)"):
            self.assertIsNone(listed(selector, rows()))
        self.assertIsNone(listed("sum(v + 1 / 0)", rows(0)))

    def test_a_refused_comparison_of_a_set_element_is_excused_only_on_a_key_column(self) -> None:
        sets = Type("set", (INT,))
        table = Table((Column("p", INT),), (Column("c", sets),), (Column("v", sets),))
        refused = Outcome("invalid", message="a set element can only be tested with IS NULL or IS NOT NULL")
        for column, name in [("r0.c", "part-of-key"), ("r0.v", None)]:
            tree = "BEGIN TRANSACTION IF ", Element(column, b""), f"{column}[1] > {{}}"
            step = Step(Statement("transaction", tree), refused, VOID)
            self.assertEqual(listed_as(Difference(table, [step], "invalid instead of void")), name)

    def test_another_branch_is_excused_only_behind_a_frozen_map_with_two_types(self) -> None:
        def contents(v: bytes | None) -> Outcome:
            return Outcome("rows", tuple(Spec(name, "") for name in "pmv"), ((b"1", b"map", v),))

        def listed(value: Type, test: str, *, frozen: bool = True) -> str | None:
            cells = Column("m", Type("map", (INT, value), frozen=frozen)), Column("v", INT)
            tree = f"BEGIN TRANSACTION IF {test} THEN ", MUTATION, "UPDATE t SET v = 7"
            check = Statement("check", "SELECT")
            steps = [
                Step(check, contents(None), contents(None)),
                Step(Statement("transaction", tree), VOID, VOID),
                Step(check, contents(None), contents(b"7")),
            ]
            return listed_as(Difference(Table((Column("p", INT),), (), cells), steps, "values"))

        self.assertEqual(listed(Type("tinyint"), "r0.m[0] = 7"), "frozen-map-condition")
        self.assertIsNone(listed(Type("tinyint"), "r0.m[0] = 7", frozen=False))
        self.assertIsNone(listed(Type("tinyint"), "r0.m[0] IS NULL"))
        self.assertIsNone(listed(Type("tinyint"), "r0.v = 7"))
        self.assertIsNone(listed(INT, "r0.m[0] = 7"))

    def test_a_missing_list_element_is_excused_only_behind_a_condition_that_can_differ(self) -> None:
        ours = Outcome("invalid", message="ks.t.w: list index 4 is out of range")
        theirs = Outcome("invalid", message="List index 4 out of bound, list has size 1")
        cells = Column("m", Type("map", (INT, Type("text")), frozen=True)), Column("s", INT, static=True)
        table = Table((Column("p", INT),), (Column("c", INT),), cells)
        stored = Outcome("rows", tuple(Spec(name, "") for name in "pcms"), ((b"1", b"2", b"map", b"3"),))

        def listed(tree: Node, ours: Outcome, theirs: Outcome) -> str | None:
            steps = [Step(Statement("check", "SELECT"), stored, stored), Step(Statement("test", tree), ours, theirs)]
            return listed_as(Difference(table, steps, str(compare(ours, theirs))))

        def transaction(before: Node, test: Node) -> Node:
            return "BEGIN TRANSACTION ", before, "IF ", test, " THEN DELETE w[4] FROM t"

        part = Tag("part-of-key"), "r0.p[1]"
        let = "LET r0 = (SELECT * FROM t WHERE c IN ", Tag("empty-in"), "() LIMIT 1); "
        for tree, name in [
            (transaction("", (part, " IS NULL")), "part-of-key"),
            (transaction(("SELECT ", part, "; "), "r0 IS NULL"), None),
            (transaction("", "r0.m[1] = 'b'"), "frozen-map-condition"),
            (transaction("", "r0.m[1] IS NULL"), None),
            (transaction(let, "r0.s IS NULL"), "in-in-transaction"),
            (transaction("", "r0.s IS NULL"), None),
        ]:
            self.assertEqual(listed(tree, ours, VOID), name, tree)
            self.assertIsNone(listed(tree, Outcome("invalid", message="another error"), VOID))
        self.assertEqual(listed(transaction(let, "r0.s IS NOT NULL"), VOID, theirs), "in-in-transaction")
        for flag, name in [(b"\0", "frozen-map-condition"), (b"\1", None)]:
            answer = Outcome("rows", (Spec("[applied]", "boolean"),), ((flag,),))
            self.assertEqual(listed("DELETE w[4] FROM t IF m[1] = 'b'", ours, answer), name)
            self.assertEqual(listed("DELETE w[4] FROM t IF m[1] != 'b'", answer, theirs), name)
            self.assertIsNone(listed("DELETE w[4] FROM t IF s = 1", ours, answer))

    def test_rows_lost_to_a_limit_are_excused_only_by_a_filter_on_a_written_static_collection(self) -> None:
        sets = Type("set", (INT,))
        table = Table((Column("p", INT),), (Column("c", INT),), (Column("s", sets, static=True), Column("w", sets)))

        def listed(write: str, where: str, ours: Outcome, theirs: Outcome) -> str | None:
            read = Step(Statement("scan", f"SELECT v FROM t WHERE {where}"), ours, theirs)
            steps = [Step(Statement("update", f"UPDATE t SET {write} = null"), VOID, VOID), read]
            return listed_as(Difference(table, steps, "row count"))

        self.assertEqual(listed("s", "s NOT CONTAINS 5 LIMIT 1", rows(1), rows()), "deleted-static-collection")
        self.assertIsNone(listed("s", "s NOT CONTAINS 5 LIMIT 1", rows(), rows(1)))
        self.assertIsNone(listed("s", "s NOT CONTAINS 5 LIMIT 2", rows(1, 2), rows(3)))
        self.assertIsNone(listed("s", "s NOT CONTAINS 5 PER PARTITION LIMIT 1", rows(1), rows()))
        self.assertIsNone(listed("w", "s NOT CONTAINS 5 LIMIT 1", rows(1), rows()))
        self.assertIsNone(listed("w", "w NOT CONTAINS 5 LIMIT 1", rows(1), rows()))

    def test_a_mistyped_subscript_is_excused_only_on_a_descending_key_column(self) -> None:
        maps = Type("map", (INT, INT), frozen=True)
        table = Table((Column("p", INT),), (Column("c", maps, descending=True), Column("d", maps)), ())
        statement = Statement("transaction", ("BEGIN TRANSACTION SELECT ", Tag("part-of-key"), "r0.c[1.25]"))
        for place, name in [("key(c)", "part-of-key"), ("key(d)", None), ("c", None)]:
            step = Step(statement, Outcome("invalid", message=f"column {place}: expected a value"), rows(None))
            self.assertEqual(listed_as(Difference(table, [step], "invalid instead of rows")), name)

    def test_an_expired_insert_excuses_a_static_row_only_in_a_partition_without_other_rows(self) -> None:
        def listed(*stored: tuple[bytes | None, ...]) -> str | None:
            contents = Outcome("rows", tuple(Spec(name, "") for name in "pcsv"), stored)
            steps = [
                Step(Statement("insert", "INSERT INTO t (p, c) VALUES (1, 1) USING TTL 1"), VOID, VOID),
                Step(Statement("check", "SELECT"), contents, contents),
                Step(Statement("scan", "SELECT c FROM t"), rows(1), rows(None)),
            ]
            return listed_as(Difference(TABLE, steps, "values"))

        self.assertEqual(listed((b"1", b"1", b"s", b"v")), "expired-insert")
        self.assertIsNone(listed((b"1", b"1", None, b"v")))
        self.assertIsNone(listed((b"1", b"1", b"s", b"v"), (b"1", b"2", b"s", None)))

    def test_an_expired_insert_excuses_a_missing_row_only_if_a_surviving_cell_may_be_unread(self) -> None:
        def listed(selector: str, *, frozen: bool = False) -> str | None:
            table = Table((Column("p", INT),), (), (Column("y", Type("set", (INT,), frozen=frozen)),))
            contents = Outcome("rows", (Spec("p", ""), Spec("y", "")), ((b"1", b"set"),))
            steps = [
                Step(Statement("insert", "INSERT INTO t (p) VALUES (1) USING TTL 1"), VOID, VOID),
                Step(Statement("check", "SELECT"), contents, contents),
                Step(Statement("scan", f"SELECT {selector} FROM t"), rows(None), rows()),
            ]
            return listed_as(Difference(table, steps, "row count"))

        self.assertEqual(listed("y[1]"), "expired-insert")
        self.assertIsNone(listed("y[1]", frozen=True))
        self.assertIsNone(listed("y[1], y"))
        for namesake in ("u.y", "m['y']", "m[$$y$$]", "m[{y: 1}]"):
            self.assertEqual(listed(namesake), "expired-insert")
            self.assertIsNone(listed(f"{namesake}, y"))

    def test_a_decimal_may_be_far_off_only_if_wide_integers_cancel(self) -> None:
        def listed(stored: int, error: int, operator: str = "-") -> str | None:
            contents = Outcome("rows", (Spec("v", "counter"),), ((stored.to_bytes(8),),))
            tree = "SELECT ", Tag("arithmetic"), Operand("v"), f"(decimal) 1 * v {operator} v FROM t"
            ours, theirs = (replace(rows(name="e", ty="decimal"), rows=((it.to_bytes(8),),)) for it in (0, error))
            steps = [
                Step(Statement("check", "SELECT"), contents, contents),
                Step(Statement("scan", tree), ours, theirs),
            ]
            return listed_as(Difference(TABLE, steps, "values"))

        self.assertEqual(listed(2**63 - 1, 193), "integer-as-decimal")
        self.assertIsNone(listed(2**63 - 1, 10_000))
        self.assertIsNone(listed(2**53, 1))
        self.assertIsNone(listed(2**63 - 1, 193, "/"))

    def test_a_refused_subscript_in_a_condition_is_excused_only_if_it_is_unset(self) -> None:
        refused = Outcome("invalid", message="the index or key of an element may not be null or unset")
        applied = Outcome("rows", (Spec("[applied]", "boolean"),), ((b"\1",),))
        unset: Node = Tag("unset"), Marker(Unset.UNSET)
        for key, name in [(unset, "unset-value"), (Marker(None), None)]:
            tree = "UPDATE t SET v = ", unset, " IF w", "[", key, "] != 1"
            step = Step(Statement("conditional", tree), refused, applied)
            self.assertEqual(listed_as(Difference(TABLE, [step], "invalid instead of rows")), name)

    def test_a_malformed_value_beside_an_empty_range_is_excused_only_as_a_token(self) -> None:
        refused = Outcome("invalid", message="bound value 1: a value of type bigint must have 8 bytes, got 3")
        for bound, theirs, name in [("token(p)", rows(), "no-rows"), ("token(p)", rows(1), None), ("v", rows(), None)]:
            text = f"SELECT v FROM t WHERE {bound} <= ? AND c BETWEEN 2 AND 1"
            self.assertEqual(listed_as(difference(text, refused, theirs)), name)

    def test_an_unset_append_excuses_only_the_ttl_of_its_column(self) -> None:
        table = Table((Column("p", INT),), (), (Column("v", Type("text")), Column("w", Type("text"))))

        def listed(operand: Marker, differing: str) -> str | None:
            update = MUTATION, "UPDATE t USING TTL 9000 SET w = ", Tag("unset"), Marker(Unset.UNSET), ", v += ", operand
            check = Step(Statement("check", "SELECT"), rows(None, name=differing), rows(9000, name=differing))
            return listed_as(Difference(table, [Step(Statement("conditional", update), VOID, VOID), check], "values"))

        self.assertEqual(listed(Marker(Unset.UNSET), "ttl(v)"), "unset-value")
        self.assertIsNone(listed(Marker(Unset.UNSET), "v"))
        self.assertIsNone(listed(Marker(Unset.UNSET), "ttl(w)"))
        self.assertIsNone(listed(Marker(b"a", "'a'"), "ttl(v)"))

    def test_in_with_a_limit_is_excused_only_for_the_greatest_limit(self) -> None:
        refused = Outcome("invalid", message="IN on the partition key cannot be used with LET or LIMIT")
        for limit, name in [(2**31 - 1, "in-in-transaction"), (2, None)]:
            for term in (str(limit), Marker(limit.to_bytes(4), str(limit))):
                tree = "BEGIN TRANSACTION SELECT v FROM t WHERE p IN (1, 2) LIMIT ", term, "; COMMIT TRANSACTION"
                step = Step(Statement("transaction", tree), refused, rows())
                self.assertEqual(listed_as(Difference(TABLE, [step], "invalid instead of rows")), name)

    def test_cassandra_may_skip_the_check_of_a_key_outside_the_token_range(self) -> None:
        refused = Outcome("invalid", message="key column p may not be empty")
        for bound, theirs, name in [(">=", rows(), "no-rows"), (">=", rows(1), None), ("<=", rows(), None)]:
            text = f"SELECT v FROM t WHERE p = '' AND token(p) {bound} 5"
            self.assertEqual(listed_as(difference(text, refused, theirs)), name)

    def test_an_increment_with_in_is_excused_only_where_cassandra_has_skipped_it(self) -> None:
        def listed(update: str, theirs: int) -> str | None:
            check = Statement("check", "SELECT")
            write = Statement("transaction", ("BEGIN TRANSACTION ", MUTATION, f"UPDATE t SET {update};"))
            ours = warned("every row that IN names")
            steps = [Step(check, rows(1), rows(1)), Step(write, ours, VOID), Step(check, rows(2), rows(theirs))]
            return listed_as(Difference(TABLE, steps, "values"))

        self.assertEqual(listed("v += 1 WHERE p = 0 AND c IN (1, 2)", 1), "increment-with-in")
        self.assertIsNone(listed("v += 1 WHERE p = 0 AND c IN (1, 2)", 3))
        self.assertIsNone(listed("v += 1 WHERE p = 0 AND c = 1", 1))
        self.assertIsNone(listed("v = 2 WHERE p = 0 AND c IN (1, 2)", 1))

    def test_a_static_list_may_have_been_added(self) -> None:
        text = "UPDATE t SET b = [1] + b WHERE p = 0 AND c IN (1, 2)"
        update = Step(Statement("update", text), warned(STATIC_LIST_WARNING), VOID)
        check = Step(Statement("check", "SELECT"), rows(1, name="b"), rows(2, name="b"))
        for ty, name in [("list<int> STATIC", "static-list-with-in"), ("list<int>", None), ("set<int> STATIC", None)]:
            alter = Step(Statement("alter", f"ALTER TABLE t ADD b {ty}"), VOID, VOID)
            self.assertEqual(listed_as(Difference(TABLE, [alter, update, check], "values")), name)

    def test_a_rule_about_transactions_does_not_apply_to_a_quorum_table(self) -> None:
        found = difference("UPDATE", Outcome("invalid", message="null cannot be added"), VOID)
        self.assertEqual(listed_as(found), "null-operand")
        self.assertIsNone(listed_as(replace(found, table=replace(TABLE, transactional=False))))


class PiecesTest(unittest.TestCase):
    FAILED = Outcome("function_failure", message="division by zero")
    REFUSED = Outcome("invalid", message="Cannot restrict clustering columns when selecting only static columns")

    def read(self, *selectors: Node) -> Statement:
        return Statement("select", (("SELECT ", Computed(selectors), " FROM t"), " WHERE p = ", Marker(b"1")))

    def listed(self, whole: tuple[Outcome, Outcome], *outcomes: tuple[Outcome, Outcome]) -> str | None:
        """The outcome of the rules for `v / 0`, given the answers for the operand and for the whole table."""
        read = self.read((Operand("v"), "v / 0"))
        pieces = tuple(Step(piece, *pair) for piece, pair in zip(split_read(read), outcomes, strict=True))
        return listed_as(Difference(TABLE, [Step(read, *whole, pieces=pieces)], str(compare(*whole))))

    def test_a_read_is_split_into_selectors_and_a_selector_from_its_rows(self) -> None:
        read = self.read((Operand("v"), "v / ", Operand("s"), "s"), (Operand("m"), "m[", Marker(b"2"), " .. ]"))
        pieces = split_read(read)
        self.assertEqual(
            [(it.text(), it.values) for it in [*pieces, *split_read(pieces[0])]],
            [
                ("SELECT v / s, v, s, m FROM t WHERE p = ?", [b"1"]),
                ("SELECT m[? .. ], v, s, m FROM t WHERE p = ?", [b"2", b"1"]),
                ("SELECT v, s, v, s, m FROM t WHERE p = ?", [b"1"]),
                ("SELECT v / s, v, s, m FROM t", []),
            ],
        )
        self.assertEqual([split_read(it) for it in split_read(pieces[0])], [[], []])

    def test_an_error_is_listed_if_the_rows_differ_by_a_rule_and_the_selector_agrees(self) -> None:
        whole = self.FAILED, self.REFUSED
        name = self.listed(whole, (rows(1), self.REFUSED), (self.FAILED, self.FAILED))
        self.assertEqual(name, "static-with-clustering")

    def test_an_unlisted_difference_in_any_piece_is_reported(self) -> None:
        whole = self.FAILED, self.REFUSED
        self.assertIsNone(self.listed(whole, (rows(1), self.REFUSED), (self.FAILED, rows(1))))
        self.assertIsNone(self.listed(whole, (rows(1), Outcome("invalid")), (self.FAILED, self.FAILED)))

    def test_an_error_that_no_piece_has_is_reported(self) -> None:
        self.assertIsNone(self.listed((self.FAILED, self.REFUSED), (rows(1), self.REFUSED), (rows(1), rows(1))))

    def test_a_listed_difference_that_cannot_change_the_error_excuses_nothing(self) -> None:
        renamed = rows(1, ty="org.apache.cassandra.db.marshal.LegacyTimeUUIDType")
        self.assertIsNone(self.listed((self.FAILED, rows(1)), (rows(1), renamed), (self.FAILED, self.FAILED)))

    def test_a_truncated_read_is_split_like_a_whole_one(self) -> None:
        tree = ("SELECT ", Computed(((Operand("v"), "v / 0"),)), " FROM t"), " WHERE p = ", "1", " LIMIT 1"
        leaves = flatten([tree], [])
        for end in range(1, len(leaves)):
            self.assertEqual(flatten([cut(tree, end)], []), leaves[:end])
        read = Statement("truncated", cut(tree, len(leaves) - 1))
        self.assertTrue(read.is_read)
        self.assertEqual([it.text() for it in split_read(read)], ["SELECT v FROM t WHERE p = 1", "SELECT v / 0 FROM t"])
        self.assertFalse(Statement("truncated", "DELETE FROM t").is_read)

    def test_a_failing_constant_may_hide_only_a_mistake_that_both_servers_see(self) -> None:
        refused = Outcome("invalid", message="the index or key of an element may not be null")
        failed = Outcome("function_failure", message="the operation 'int / int' failed: / by zero")

        def listed(selector: str, slice_in_cassandra: Outcome) -> str | None:
            read = self.read((Operand("v"), selector), (Operand("m"), "m[ .. null]"))
            first, second = split_read(read)
            pieces = Step(first, failed, failed), Step(second, refused, slice_in_cassandra)
            step = Step(read, refused, failed, pieces=pieces)
            return listed_as(Difference(TABLE, [step], "invalid instead of function_failure"))

        self.assertEqual(listed("v - 1 / 0", refused), "two-errors")
        self.assertIsNone(listed("v - 1 / 0", rows(1)))
        self.assertIsNone(listed("v / 0", refused))

    def test_cassandra_may_fail_on_a_row_beyond_the_limit_of_a_sorted_read(self) -> None:
        def listed(tail: str, *outcomes: tuple[Outcome, Outcome]) -> str | None:
            read = Statement("select", (("SELECT ", Computed(((Operand("v"), "1 / v"),)), " FROM t"), tail))
            pieces = tuple(Step(piece, *pair) for piece, pair in zip(split_read(read), outcomes, strict=True))
            step = Step(read, rows(1), self.FAILED, pieces=pieces)
            return listed_as(Difference(TABLE, [step], "rows instead of function_failure"))

        tail = " WHERE p IN (1, 2) ORDER BY c DESC LIMIT 1"
        same, failed = (rows(1), rows(1)), (self.FAILED, self.FAILED)
        self.assertEqual(listed(tail, same, failed), "order-across-partitions")
        self.assertIsNone(listed(tail, (rows(1), rows(0)), failed))
        self.assertIsNone(listed(tail, same, (rows(1, 0), self.FAILED)))
        self.assertIsNone(listed(tail.replace("IN (1, 2)", "= 1"), same, failed))
        self.assertIsNone(listed(tail.replace("LIMIT", "PER PARTITION LIMIT"), same, failed))

    def test_missing_json_rows_are_listed_only_if_the_same_rows_are_missing_by_a_rule(self) -> None:
        read = Statement("scan", (("SELECT JSON ", "*", " FROM t"), " WHERE v = 1"))
        columns, json = split_read(read)
        self.assertEqual([columns.text(), json.text()], ["SELECT * FROM t WHERE v = 1", "SELECT JSON * FROM t"])
        respelled = Step(json, texts(b"-292275055-05-16"), texts(b"+292275056-05-16"))
        for found, name in [
            (Step(columns, rows(1, 2), rows(1), plain=rows(1, 2)), "index-or-paging"),
            (Step(columns, rows(1, 2), rows(), plain=rows(1, 2)), None),
            (Step(columns, rows(1, 2), rows(1)), None),
            (Step(columns, rows(1, 2), rows(1, 2)), None),
        ]:
            step = Step(read, texts(b"a", b"b"), texts(b"c"), pieces=(found, respelled))
            self.assertEqual(listed_as(Difference(TABLE, [step], "row count")), name)

    def test_respelled_json_does_not_excuse_an_error(self) -> None:
        read = Statement("scan", (("SELECT JSON ", "*", " FROM t"), " WHERE v = 1"))
        columns, json = split_read(read)
        respelled = Step(json, texts(b"-292275055-05-16"), texts(b"+292275056-05-16"))
        self.assertIsNotNone(listed_as(Difference(TABLE, [respelled], "values")))
        step = Step(read, self.FAILED, texts(), pieces=(Step(columns, self.FAILED, self.FAILED), respelled))
        self.assertIsNone(listed_as(Difference(TABLE, [step], "function_failure instead of rows")))


class EmptyElementTest(unittest.TestCase):
    """Row 0 has the list ['', 'a'] and the map {0: '', 1: 'a'}. Row 1 has ['a'] and {0: 'a'}."""

    LIST = Column("l", Type("list", (Type("text"),)))
    MAP = Column("m", Type("map", (INT, Type("text"))))
    TABLE = Table((Column("p", INT),), (), (LIST, MAP, Column("v", INT)))

    def contents(self, v: bytes | None) -> Outcome:
        def row(p: int, *texts: bytes) -> tuple[bytes | None, ...]:
            values = [Value("", text, "") for text in texts]
            entries = [part for at, it in enumerate(values) for part in (Value("", at.to_bytes(4), "", (at,)), it)]
            return p.to_bytes(4), compose(self.LIST.type, values).data, compose(self.MAP.type, entries).data, v

        return Outcome("rows", tuple(Spec(name, "") for name in "plmv"), (row(0, b"", b"a"), row(1, b"a")))

    def listed(self, p: int, test: Comparison, ours: bytes | None = b"7", theirs: bytes | None = None) -> str | None:
        """The outcome of the rules if a transaction tests row `p`, and the servers then have these values of v."""
        other = "LET r0 = (SELECT * FROM t WHERE ", Names("p", (1 - p).to_bytes(4)), "); "
        let = "LET r1 = (SELECT * FROM t WHERE ", Names("p", p.to_bytes(4)), "); "
        tree = "BEGIN TRANSACTION ", other, let, "IF ", test, " THEN ", MUTATION, "UPDATE t SET v = 7"
        check = Statement("check", "SELECT")
        steps = [
            Step(check, self.contents(None), self.contents(None)),
            Step(Statement("transaction", tree), VOID, VOID),
            Step(check, self.contents(ours), self.contents(theirs)),
        ]
        return listed_as(Difference(self.TABLE, steps, "values"))

    def test_a_comparison_is_excused_only_if_it_is_true_and_one_side_is_empty(self) -> None:
        for p, key, operator, operand, name in [
            (0, 0, "=", b"", "empty-element"),
            (0, 0, "<", b"a", "empty-element"),
            (1, 0, "!=", b"", "empty-element"),
            # The empty string is another element, or in another row.
            (0, 1, "=", b"a", None),
            (1, 0, "<", b"b", None),
            # The comparison is false in accordd too.
            (0, 0, ">", b"a", None),
            (1, 0, "=", b"", None),
            (0, 2, "!=", b"", None),
        ]:
            for column in ("r1.l", "r1.m"):
                test = Comparison(column, key.to_bytes(4), operator, operand)
                self.assertEqual(self.listed(p, test), name, (p, test))

    def test_a_write_by_cassandra_is_not_excused(self) -> None:
        test = Comparison("r1.l", bytes(4), "=", b"")
        self.assertIsNone(self.listed(0, test, ours=None, theirs=b"7"))
        self.assertIsNone(self.listed(0, test, ours=b"8", theirs=b"7"))

    def test_a_drawn_comparison_is_described_with_the_element_on_the_left(self) -> None:
        cx = Context(Random(1), self.TABLE)
        literals = {value.data: value.literal for value in SCALARS["text"]}
        sides = set()
        for _ in range(300):
            node = condition(cx, [replace(self.LIST, name="r0.l")])
            text = Statement("test", node).text().split(" AND ")[-1]
            for test in (leaf for leaf in flatten([node], []) if isinstance(leaf, Comparison)):
                element, operand = f"r0.l[{int.from_bytes(test.key)}]", literals[test.operand]
                mirrored = {"<": ">", "<=": ">=", ">": "<", ">=": "<="}.get(test.operator, test.operator)
                sides.add([f"{element} {test.operator} {operand}", f"{operand} {mirrored} {element}"].index(text))
        self.assertEqual(sides, {0, 1})


class ShrinkTest(unittest.TestCase):
    replays = 0

    async def replay(self, statements: Sequence[Statement]) -> Difference | None:
        """Models a fault: reading v is wrong after a write of 7, and fails in another way without that write."""
        self.replays += 1
        *writes, read = statements
        if "v" not in read.text():
            return None
        written = any("7" in write.text() or b"\7" in write.values for write in writes)
        return Difference(TABLE, [Step(it, VOID, VOID) for it in statements], "values" if written else "row count")

    def shrink(self, replays_max: int) -> list[Statement]:
        noise = [Statement("delete", "DELETE")] * 9
        write = Statement("insert", ("INSERT ", Values(("s", "v"), ("1", Marker(b"\7", "7")))), prepared=True)
        read = Statement("select", ("SELECT ", Items(("p", "v", "s"))), page_size=2)
        found = Difference(TABLE, [Step(it, VOID, VOID) for it in [*noise, write, *noise, read]], "values")
        return [step.statement for step in asyncio.run(Shrinker(found, self.replay, replays_max).shrink()).steps]

    def test_only_what_causes_the_same_difference_remains(self) -> None:
        shrunk = [(it.text(), it.prepared, it.page_size) for it in self.shrink(100)]
        self.assertEqual(shrunk, [("INSERT (v) VALUES (7)", False, 0), ("SELECT v", False, 0)])

    def test_replays_are_limited(self) -> None:
        self.assertEqual((len(self.shrink(2)), self.replays), (20, 2))


class CaseTest(unittest.TestCase):
    def test_a_case_expects_cassandras_outcome(self) -> None:
        statement = Statement("select", ("'\0\n\"\U0001f600' ", Marker(b"\1"), Marker(Unset.UNSET)), prepared=True)
        found = Difference(TABLE, [Step(statement, rows(1), rows(2, None))], "row count")
        [case] = tomllib.loads(FILE_HEAD + conformance_case("name", found, []))["case"]
        expected = {"binds": ["@blob:01", "@unset"], "prepare": True, "columns": ["v"], "rows": [[2], ["@null"]]}
        self.assertEqual(case["run"], [[statement.text(), expected]])


class DrawTest(unittest.TestCase):
    def test_the_seed_determines_the_statements(self) -> None:
        def draw(profile: Profile, seed: int) -> list[Statement]:
            rng = Random(seed)
            return list(profile.scenario(Context(rng, profile.table(rng, draw_user_types(rng)))))

        for profile in PROFILES:
            self.assertEqual(draw(profile, 1), draw(profile, 1))
            self.assertNotEqual(draw(profile, 1), draw(profile, 2))

    def test_a_quarter_of_the_statements_are_transactions(self) -> None:
        counts = {}
        for profile in (it for it in PROFILES if "full" in it.modes and not it.has_views):
            rng = Random(1)
            drawn = profile.scenario(Context(rng, profile.table(rng, draw_user_types(rng))))
            counts[profile.name] = (
                sum(it.kind != "check" for it in drawn) * profile.weight * profile.scenarios_per_table
            )
        self.assertGreaterEqual(counts["transactions"] / sum(counts.values()), 0.25)

    def test_a_bound_set_is_sorted_and_its_literal_is_not(self) -> None:
        lowest, *_, highest = SCALARS["tinyint"]
        value = compose(Type("set", (Type("tinyint"),)), [highest, lowest, highest])
        self.assertEqual(value.literal, "{127, -128, 127}")
        self.assertEqual(value.data, bytes.fromhex("00000002 0000000180 000000017f"))
