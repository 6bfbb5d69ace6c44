"""Tests what `accordd import` copies, reports and compares, on a Cassandra whose rows do not change."""

import time

from ..differential.wire import Login, ServerError
from .application import Link, number
from .support import ONE_COPY, MigrationTest

# A name with a quote, a marker, the end of a statement and a comment.
ODD = '"a""? ; -- é"'
ROWS = [
    f'CREATE TYPE "Odd"."Ty pe" ("select" int, {ODD} text, last int)',
    f"""CREATE TABLE "Odd"."Table" ("Key" text, "from" int, c text, s set<int> STATIC, {ODD} text, l list<text>,
        m map<text, frozen<list<int>>>, u "Ty pe", f frozen<"Ty pe">, PRIMARY KEY (("Key", "from"), c))
        WITH CLUSTERING ORDER BY (c DESC) AND comment = 'it''s; here' AND default_time_to_live = 500000""",
    """CREATE TABLE "Odd".scalars (k timeuuid, c decimal, a ascii, b blob, d date, du duration, fl float, i inet,
       t time, tu tuple<int, text>, vi varint, ve vector<float, 2>, PRIMARY KEY (k, c))""",
    'CREATE TABLE "Odd".empty (p int PRIMARY KEY, i int, t timestamp, u uuid, n int)',
    'CREATE TABLE "Odd".keys (p int, c int, PRIMARY KEY (p, c))',
    'CREATE TABLE "Odd".counts (p int, c int, s counter STATIC, old counter, n counter, PRIMARY KEY (p, c))',
    'CREATE TABLE "Odd".checked (p int PRIMARY KEY, a int CHECK NOT NULL, b int)',
    f"""INSERT INTO "Odd"."Table" ("Key", "from", c, {ODD}, l, m, f) VALUES ('', 1, '', '', ['b', '', 'b'], {{'': []}},
        {{last: 1}}) USING TIMESTAMP -5 AND TTL 0""",
    *(
        f"""UPDATE "Odd"."Table" USING TIMESTAMP {at} AND TTL {ttl} SET {change}
            WHERE "Key" = '' AND "from" = 1 AND c = ''"""
        for at, ttl, change in [
            (20, 7000, "l = ['first'] + l, m['x'] = [1], u.last = 3, s = s + {1}"),
            (10, 0, "l = l + ['last'], m['y'] = [2], u.\"select\" = 1, s = s + {2}"),
        ]
    ),
    """INSERT INTO "Odd"."Table" ("Key", "from", c) VALUES ('', 1, 'only a key')""",
    """UPDATE "Odd"."Table" SET s = {7} WHERE "Key" = 'only static' AND "from" = 2""",
    """INSERT INTO "Odd".scalars (k, c, a, b, d, du, fl, i, t, tu, vi, ve) VALUES (now(), 1.50, '', 0x,
       '2020-02-29', 1mo2d, NaN, '::1', '12:00:00', (null, 'x'), -12345678901234567890, [1.5, 2])""",
    'INSERT INTO "Odd".empty (p, i, t, u) VALUES (1, blobAsInt(0x), blobAsTimestamp(0x), blobAsUuid(0x))',
    'INSERT INTO "Odd".keys (p, c) VALUES (1, 1)',
    'UPDATE "Odd".counts SET s = s + 5, old = old - 7, n = n + 0 WHERE p = 1 AND c = 1',
    'UPDATE "Odd".counts SET s = s + 1 WHERE p = 2',
    'INSERT INTO "Odd".checked (p, a, b) VALUES (1, 1, -1)',
    'UPDATE "Odd".checked SET a = 2 WHERE p = 1',
    'ALTER TABLE "Odd".checked ALTER b CHECK b > 0',
]
DUMPS = [
    f"""SELECT "Key", "from", c, s, {ODD}, l, m, u, f, writetime(s), writetime({ODD}), writetime(l), writetime(m),
        writetime(u), writetime(f), ttl({ODD}), ttl(f) FROM "Odd"."Table" """,
    *(f'SELECT * FROM "Odd".{table}' for table in ("scalars", "empty", "keys", "counts")),
    'SELECT p, a, b, writetime(a), writetime(b) FROM "Odd".checked',
]


async def expiry(link: Link) -> int:
    """The second at which one element expires, by a read that is well within one second."""
    while True:
        before = time.time()
        outcome = await link.run("""SELECT ttl(m['x']) FROM "Odd"."Table" WHERE "Key" = '' AND "from" = 1 AND c = ''""")
        if int(before - 0.2) == int(time.time() + 0.2):
            return int(before) + number(outcome.rows[0][0])


class ImportTest(MigrationTest):
    async def test_odd_names_and_values_keep_their_times_in_either_mode_however_often_they_are_copied(self) -> None:
        await self.start(1)
        await self.source.run(f'CREATE KEYSPACE "Odd" {ONE_COPY}', *ROWS)
        odd = ("--only=Odd", "--no-roles")
        for mode in ("off", "full"):
            await self.target.run('DROP KEYSPACE IF EXISTS "Odd"')
            self.assertIn("copied Odd.Table: 3 rows; 1 have only a key", await self.command(0, *odd, f"--mode={mode}"))
            await self.command(0, *odd, "--exclude=Odd.checked", "--page-rows=1")
            await self.assert_same(*DUMPS)
            self.assertEqual(await expiry(self.target), await expiry(self.source))
            await self.command(0, *odd, "--verify")
            with self.assertRaisesRegex(ServerError, "CHECK b > 0"):
                await self.target.run('INSERT INTO "Odd".checked (p, a, b) VALUES (2, 1, 0)')

    async def test_the_report_comes_first_and_roles_keep_their_passwords_and_grants(self) -> None:
        await self.start(1)
        await self.source.run(
            "CREATE KEYSPACE lossy WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 2}",
            "CREATE TABLE lossy.t (p int PRIMARY KEY, v int, secret text MASKED WITH DEFAULT) WITH cdc = true",
            "CREATE TABLE lossy.custom (p int PRIMARY KEY, v 'LexicalUUIDType')",
            "CREATE TABLE lossy.base (p int PRIMARY KEY, v int)",
            """CREATE MATERIALIZED VIEW lossy.by_v AS SELECT * FROM lossy.base WHERE v IS NOT NULL AND p IS NOT NULL
               PRIMARY KEY (v, p)""",
            "COMMENT ON COLUMN lossy.base.v IS 'a; comment'",
            "SECURITY LABEL ON COLUMN lossy.base.v IS 'private'",
            "CREATE ROLE 'O/\"; x' WITH LOGIN = true AND PASSWORD = 'secret'",
            "GRANT SELECT ON lossy.t TO 'O/\"; x'",
        )
        lossy = ("--only=lossy", "--from-consistency=one")
        for options in (["--dry-run"], []):
            report = await self.command(3, *lossy, *options)
            for loss in (
                "keyspace lossy: the replication .* does not fit",
                "table lossy.custom: neither it nor its rows",
                "table lossy.t: it gets neither masks",
                "table lossy.t: cdc",
                "materialized view lossy.by_v: .*--mode full",
            ):
                self.assertRegex(report, f"(?m)^loss: {loss}")
            self.assertIn("note: keyspace lossy: security labels are left out", report)
        self.assertFalse(
            (await self.target.run("SELECT * FROM system_schema.keyspaces WHERE keyspace_name = 'lossy'")).rows
        )
        self.assertEqual(len((await self.target.run("LIST ROLES")).rows), 1)

        self.assertNotIn("$2a$", await self.command(0, *lossy, "--accept-losses"))
        described = (await self.target.run("DESCRIBE TABLE lossy.base")).rows[0][-1] or b""
        self.assertIn(b"COMMENT ON COLUMN lossy.base.v IS 'a; comment';", described)
        reader = self.target_link(Login('O/"; x', "secret"))
        await reader.run("SELECT * FROM lossy.t")
        with self.assertRaisesRegex(ServerError, "MODIFY"):
            await reader.run("DELETE FROM lossy.t WHERE p = 1")
        await self.command(3, *lossy, "--verify")
        await self.command(0, *lossy, "--verify", "--accept-losses")
        await self.target.run("REVOKE SELECT ON lossy.t FROM 'O/\"; x'")
        self.assertIn(
            "lacks the grant of SELECT on data/lossy/t", await self.command(3, *lossy, "--verify", "--accept-losses")
        )

    async def test_views_are_built_on_transactional_tables(self) -> None:
        await self.start(1)
        await self.source.run(
            f"CREATE KEYSPACE viewed {ONE_COPY}",
            'CREATE TABLE viewed.t (p int, "C" text, v int, l list<int>, PRIMARY KEY (p, "C"))',
            """CREATE MATERIALIZED VIEW viewed.whole AS SELECT * FROM viewed.t
               WHERE v IS NOT NULL AND p IS NOT NULL AND "C" IS NOT NULL PRIMARY KEY ((v, "C"), p)""",
            """CREATE MATERIALIZED VIEW viewed."Some" AS SELECT p, "C", l FROM viewed.t
               WHERE p > 0 AND "C" IN ('a; b', 'b') PRIMARY KEY ("C", p) WITH CLUSTERING ORDER BY (p DESC)""",
            """UPDATE viewed.t SET v = 1, l = [2, 1] WHERE p IN (0, 1, 2) AND "C" IN ('a; b', 'c')""",
        )
        viewed = ("--only=viewed", "--no-roles")
        self.assertIn("\nbuilt materialized view viewed.Some", await self.command(0, *viewed, "--mode=full"))
        await self.assert_same("SELECT * FROM viewed.whole", 'SELECT * FROM viewed."Some"')
        await self.command(0, *viewed, "--verify")

    async def test_differences_and_refused_rows_are_listed_and_repaired_as_far_as_timestamps_allow(self) -> None:
        await self.start(1)
        insert = "INSERT INTO d.t (p, c, v, l, e) VALUES (0, {}, {}, [1, 2], {{1}}) USING TIMESTAMP 5"
        await self.source.run(
            f"CREATE KEYSPACE d {ONE_COPY}",
            "CREATE TABLE d.t (p int, c int, v varint, l list<int>, e set<int>, PRIMARY KEY (p, c))",
            "CREATE TABLE d.n (p int PRIMARY KEY, n counter)",
            "UPDATE d.n SET n = n + 3 WHERE p = 1",
            *(insert.format(row, row) for row in range(8)),
            # Cassandra has no limit on a varint.
            insert.format(8, f"blobAsVarint(0x{'11' * 9000})"),
        )
        only = ("--only=d", "--no-roles")
        self.assertRegex(
            await self.command(3, *only), r"not copied: d.t \(p = 0, c = 8\): .*8192 bytes[^$]*copied d.t: 8 rows"
        )
        await self.source.run(
            "DELETE FROM d.t USING TIMESTAMP 6 WHERE p = 0 AND c IN (0, 8)",
            insert.format(9, 9),
            "UPDATE d.t USING TIMESTAMP 6 SET v = 11 WHERE p = 0 AND c = 1",
            "UPDATE d.t USING TIMESTAMP 6 SET v = 2 WHERE p = 0 AND c = 2",
            "UPDATE d.t USING TIMESTAMP 5 AND TTL 9000 SET v = 3 WHERE p = 0 AND c = 3",
            "UPDATE d.t USING TIMESTAMP 6 SET l = l - [1], e = e - {1} WHERE p = 0 AND c = 4",
        )
        await self.target.run(
            "UPDATE d.t USING TIMESTAMP 5 SET l = l + [2] WHERE p = 0 AND c = 5",
            "UPDATE d.t USING TIMESTAMP 7 SET v = 66 WHERE p = 0 AND c = 6",
            "INSERT INTO d.t (p, c) VALUES (1, 1) USING TIMESTAMP 7",
            "UPDATE d.n SET n = n + 1 WHERE p IN (1, 2)",
        )
        listed = await self.command(3, *only, "--verify")
        for difference in (
            "c = 0): only the target has the row",
            "c = 1): v: the source has 11 (written at 6), the target 1 (written at 5)",
            "c = 2): v: write time 6 at the source, 5 at the target",
            " s at the source, none at the target",
            "c = 4): e[1]: the source has nothing",
            "c = 5): l[2]: the source has nothing",
            "c = 9): the target lacks the row",
            "d.n (p = 1): n: the source has 3, the target 4",
            "Rows that differ: 11.",
        ):
            self.assertIn(difference, listed)
        refused = await self.command(3, *only, "--verify", "--repair", "--yes", "--expiry-tolerance=0s")
        self.assertIn("newer: d.t (p = 0, c = 6): the target has a write from 7, and the source's last write", refused)
        self.assertIn("newer: d.n (p = ", refused)
        repaired = await self.command(3, *only, "--verify", "--repair", "--yes", "--overwrite-newer")
        self.assertRegex(repaired, r"Rows deleted: 3\..*\n.*Repaired: 7. Rows that differ: 1\.")
        self.assertIn("differs: d.t (p = 0, c = 6): v: the source has 6 (written at 5), the target 66", repaired)
        await self.source.run("UPDATE d.t USING TIMESTAMP 7 SET v = 66 WHERE p = 0 AND c = 6")
        await self.assert_same("SELECT p, c, v, l, e, writetime(v), writetime(l) FROM d.t", "SELECT * FROM d.n")
