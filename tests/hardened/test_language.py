"""Runs scans, range deletions, collections and user types on hardened tables, with an unmodified driver."""

import shutil
from collections.abc import Callable, Iterable
from typing import Any

from cassandra import ConsistencyLevel, InvalidRequest, Unauthorized
from cassandra.cluster import Session
from cassandra.query import BatchStatement, SimpleStatement

from ..launcher import TIMEOUT_S, with_long_quorum_timeout
from .base import FourNodesTest
from .cluster import NODES, REPLICATION, FourNodes

COLUMNS = """(p int, c int, d int, v int, z set<int> STATIC, s set<text>, l list<int>, m map<text, int>, u point,
    PRIMARY KEY (p, c, d)) WITH CLUSTERING ORDER BY (c ASC, d DESC)"""
SCHEMA = [f"CREATE KEYSPACE w {REPLICATION}", "CREATE TYPE w.point (x int, y int)"]
VARIANTS = {"t": "{}", "cells": "{'sign': 'column', 'resolve': 'client'}", "pk": "{'mode': 'pk'}"}
PATIENT = with_long_quorum_timeout("")
NO_HINTS = with_long_quorum_timeout('[quorum]\nhint_window = "0s"')
PARTITIONS = 12

ROW = "WHERE p = 1 AND c = 1 AND d = 1"
FILL = [
    "BEGIN BATCH "
    + "".join(
        f"INSERT INTO {{t}} (p, c, d, v) VALUES ({p}, {c}, {d}, {p + c + d});" for c in range(4) for d in range(2)
    )
    + "APPLY BATCH"
    for p in range(PARTITIONS)
]
EDITS = [
    "INSERT INTO {t} (p, c, d, s, l, m, u) VALUES (1, 1, 1, {{'a', 'b'}}, [1, 2], {{'k': 1}}, {{x: 1, y: 2}})",
    f"UPDATE {{t}} SET s = s + {{{{'c'}}}}, l = l + [3, 2], m['n'] = 2, u.y = 5 {ROW}",
    f"UPDATE {{t}} SET s = s - {{{{'a'}}}}, l = [0] + l {ROW}",
    f"UPDATE {{t}} SET l[1] = 9 {ROW}",
    f"UPDATE {{t}} SET l = l - [2] {ROW}",
    f"DELETE l[0], m['k'], u.x FROM {{t}} {ROW}",
    "INSERT INTO {t} (p, c, d, s, l) VALUES (2, 0, 0, {{'old'}}, [1])",
    "UPDATE {t} SET s = {{'new'}}, l = [] WHERE p = 2 AND c = 0 AND d = 0",
    "INSERT INTO {t} (p, c, d, m) VALUES (2, 9, 9, {{'first': 0}}) USING TIMESTAMP 0",
    "UPDATE {t} SET z = z + {{7}} WHERE p = 3",
    "DELETE FROM {t} WHERE p = 3 AND c >= 0",
    "DELETE FROM {t} WHERE p = 4 AND c > 0 AND c < 3",
    "INSERT INTO {t} (p, c, d, v) VALUES (4, 2, 5, 100)",
    "DELETE FROM {t} WHERE p = 5 AND c = 1",
    "DELETE FROM {t} WHERE p IN (5, 6) AND c = 2 AND d < 1",
    "DELETE FROM {t} WHERE p = 7 AND (c, d) > (1, 0)",
    "DELETE FROM {t} USING TIMESTAMP 1 WHERE p = 8 AND c < 9",
    "DELETE FROM {t} WHERE p = 8 AND c > 5 AND c < 2",
    "DELETE FROM {t} WHERE p = 9",
]
QUERIES = [
    "SELECT * FROM {t}",
    "SELECT p, c, d FROM {t} WHERE token(p) > token(4)",
    "SELECT p, c, d FROM {t} WHERE token(p) >= -4000000000000000000 AND token(p) < 4000000000000000000 LIMIT 11",
    "SELECT DISTINCT p, z FROM {t}",
    "SELECT count(*), sum(v), max(v) FROM {t}",
    "SELECT p, count(*) FROM {t} GROUP BY p",
    "SELECT p, c, d FROM {t} PER PARTITION LIMIT 1",
    "SELECT p, c, d FROM {t} WHERE v > 11 ALLOW FILTERING",
    "SELECT p FROM {t} WHERE s CONTAINS 'c' ALLOW FILTERING",
    "SELECT c, d FROM {t} WHERE p = 4 ORDER BY c DESC LIMIT 3",
    "SELECT p, c, d FROM {t} WHERE token(p) > 0 AND token(p) <= -9223372036854775808",
]

Rows = list[tuple[Any, ...]]


def rows(session: Session, text: str, page: int = 5000) -> Rows:
    statement = SimpleStatement(text, fetch_size=page, consistency_level=ConsistencyLevel.ALL)
    return [tuple(row) for row in session.execute(statement, timeout=TIMEOUT_S)]


def change(session: Session, table: str, statements: Iterable[str]) -> None:
    for text in statements:
        rows(session, text.format(t=table))


def results(session: Session, table: str, page: int = 5000) -> list[Rows]:
    return [rows(session, query.format(t=table), page) for query in QUERIES]


class LanguageTest(FourNodesTest):
    def begin_wide(self, settings: str = PATIENT) -> FourNodes:
        nodes = self.begin(settings)
        for node in NODES:
            nodes.wait_for(node, "/metrics", "accordd_cluster_version 7")
        create = "CREATE TABLE w.{} {} AND hardened = true AND hardened_options = {}"
        nodes.admin("ddl", *SCHEMA, *(create.format(name, COLUMNS, options) for name, options in VARIANTS.items()))
        nodes.admin("grant", "app", "w")
        return nodes

    def expected(self) -> list[Rows]:
        """The results of a quorum table. Needs all nodes."""
        direct = self.driver(self.nodes.client_port(1))
        for text in SCHEMA:
            rows(direct, text.replace(" w", " plain"))
        rows(direct, f"CREATE TABLE plain.t {COLUMNS} AND transactional_mode = 'off'")
        change(direct, "plain.t", FILL + EDITS)
        self.assertEqual(
            rows(direct, f"SELECT s, l, m, u.x, u.y FROM plain.t {ROW}"), [({"b", "c"}, [9, 3], {"n": 2}, None, 5)]
        )
        found = results(direct, "plain.t")
        direct.cluster.shutdown()
        return found

    def assert_refused(self, pattern: str, work: Callable[[], object]) -> None:
        with self.assertRaisesRegex(InvalidRequest, pattern):
            work()

    def test_every_variant_gives_the_results_of_a_quorum_table(self) -> None:
        nodes = self.begin_wide()
        expected = self.expected()
        _, session = self.gateway()
        for name in VARIANTS:
            change(session, f"w.{name}", FILL + EDITS)
            self.assertEqual(results(session, f"w.{name}"), expected, name)
        self.assertEqual(results(session, "w.t", page=3), expected)
        self.assertEqual(self.cql("SELECT DISTINCT p FROM w.t"), [str(p) for p, _ in expected[3]])

        direct = self.driver(nodes.client_port(1))
        self.assert_refused("only a verifying client can scan", lambda: rows(direct, "SELECT * FROM w.t"))
        nodes.admin("add-client", "other", "--out=other.key", "--read=k")
        self.assert_fails("may not read", *self.shell("SELECT * FROM w.t", "other.key"))
        self.assert_fails("w.t is a hardened table", *self.shell("SELECT * FROM w.t USING SNAPSHOT"))

        query = "SELECT p, c, d, s, l FROM w.pk"
        proven = nodes.run(*self.shell(query), "--save-proof=proof")
        self.assertEqual(len(proven.splitlines()), 1 + len(expected[0]))
        nodes.admin("revoke", "app", "w")
        with self.assertRaises(Unauthorized):
            rows(session, "SELECT * FROM w.t")
        nodes.kill(*NODES)
        verify = ("verify-proof", "proof", "--format=csv", "--admin-public=keys/admin.public")
        self.assertEqual(nodes.run(*verify), proven)
        proof = (nodes.dir / "proof").read_bytes()
        (nodes.dir / "proof").write_bytes(proof[:-1] + bytes([proof[-1] ^ 1]))
        self.assert_fails("not valid", *verify)

    def test_a_lying_node_hides_and_invents_nothing(self) -> None:
        nodes = self.begin_wide(NO_HINTS)
        expected = self.expected()
        nodes.kill(4)
        nodes.serve(4, "--misbehave")
        nodes.start()
        _, session = self.gateway()
        for name in ("t", "cells"):
            change(session, f"w.{name}", FILL + EDITS)
            self.assertEqual(results(session, f"w.{name}", page=20), expected, name)

    def test_a_node_that_goes_back_in_time_brings_nothing_back(self) -> None:
        nodes = self.begin_wide(NO_HINTS)
        expected = self.expected()
        _, session = self.gateway()
        change(session, "w.t", FILL[:10])
        nodes.kill(4)
        shutil.copytree(nodes.dir / "node-4", nodes.dir / "copy")
        nodes.start(4)
        nodes.kill(3)
        change(session, "w.t", FILL[10:] + EDITS)
        nodes.kill(1, 4)
        # Without its position, the node takes the old rows for current ones. Only node 2 then has the later writes.
        shutil.rmtree(nodes.dir / "node-4/hardened")
        shutil.copytree(nodes.dir / "copy/hardened", nodes.dir / "node-4/hardened")
        (nodes.dir / "node-4/hardened.position").unlink(missing_ok=True)
        nodes.start(3, 4)
        self.assertEqual(results(session, "w.t", page=20), expected)

    def test_the_rows_survive_a_repair_a_revocation_and_a_move(self) -> None:
        nodes = self.begin_wide(NO_HINTS)
        expected = self.expected()
        gateway, session = self.gateway()
        change(session, "w.t", FILL)
        nodes.kill(3)
        change(session, "w.t", EDITS)
        gateway.kill()
        nodes.start(3)
        nodes.run("repair", "--config=cluster.toml")
        self.assertEqual(nodes.run("repair", "--config=cluster.toml").count("fetched 0"), 4)
        self.assertRegex(nodes.admin("grant", "app", "w", "--read-only"), "countersigned [1-9]")
        nodes.prepare_joiner(5)
        nodes.run("node", "--config=cluster.toml", "add", "5", "--no-wait")
        nodes.serve(5)
        nodes.wait_for(5, "/metrics", r"accordd_hardened_policy_epoch [1-9]")
        nodes.admin("move", "--from=1", "--to=5")
        nodes.kill(1, 2)
        self.assertEqual(results(self.gateway()[1], "w.t"), expected)

    def test_a_limit_refuses_further_writes_and_loses_none(self) -> None:
        self.begin_wide()
        _, session = self.gateway()

        def run_batch(text: str, values: Iterable[int]) -> None:
            batch = BatchStatement()
            prepared = session.prepare(text)
            for value in values:
                batch.add(prepared, (value,) * text.count("?"))
            session.execute(batch, timeout=TIMEOUT_S)

        delete = "DELETE FROM w.t WHERE p = 1 AND c = ?"
        run_batch("INSERT INTO w.t (p, c, d) VALUES (1, ?, 0)", range(514))
        run_batch(delete, range(512))
        self.assert_refused("at most 512 range deletions", lambda: run_batch(delete, [512]))
        self.assertEqual(rows(session, "SELECT c FROM w.t"), [(512,), (513,)])
        rows(session, "DELETE FROM w.t WHERE p = 1 AND c < 512")
        run_batch(delete, [512])
        self.assertEqual(rows(session, "SELECT c FROM w.t"), [(513,)])

        add = f"UPDATE w.t USING TIMESTAMP ? SET z = z + {{?}} WHERE p = {PARTITIONS}"
        for first in range(0, 4096, 1024):
            run_batch(add, range(first, first + 1024))
        self.assert_refused("at most 4,096 signed writes", lambda: run_batch(add, [4096]))
        select = f"SELECT z FROM w.t WHERE p = {PARTITIONS}"
        self.assertEqual(rows(session, select), [(set(range(4096)),)])
        rows(session, f"UPDATE w.t SET z = {{1}} WHERE p = {PARTITIONS}")
        rows(session, f"UPDATE w.t SET z = z + {{2}} WHERE p = {PARTITIONS}")
        self.assertEqual(rows(session, select), [({1, 2},)])
