"""Views, unique indexes, row images, keys from references and interactive transactions wait for cluster version 4."""

import unittest

from cassandra import InvalidRequest
from cassandra.cluster import Session

from ..launcher import replication
from .cluster import released_cluster, wait_until
from .release import CURRENT_VERSION, NEW, OLD, RELEASED_VERSION, only_if

STATEMENTS = (
    "CREATE MATERIALIZED VIEW k.by_v AS SELECT * FROM k.t WHERE v IS NOT NULL AND p IS NOT NULL PRIMARY KEY (v, p)",
    "CREATE UNIQUE INDEX ON k.t (v)",
    "ALTER TABLE k.t WITH cdc = true AND cdc_row_images = true",
    "CREATE TABLE k.u (p int PRIMARY KEY) WITH cdc = true AND cdc_row_images = true",
    """BEGIN TRANSACTION LET a = (SELECT v FROM k.t WHERE p = 1); UPDATE k.t SET v = 3 WHERE p = a.v;
       COMMIT TRANSACTION""",
    """BEGIN TRANSACTION LET a = (SELECT v FROM k.t WHERE p = 1); INSERT INTO k.wide (p, c) VALUES (1, a.v);
       COMMIT TRANSACTION""",
    "START TRANSACTION",
)


def execute(session: Session, text: str) -> None:
    start = {"accord.transaction": b"", "accord.no_speculation": b"1"}
    session.execute(text, custom_payload=start if text.startswith("START") else None)


@only_if(RELEASED_VERSION == 3)
class Programs(unittest.TestCase):
    def test_they_and_their_backups_are_refused_until_the_last_node_is_upgraded(self) -> None:
        with released_cluster(2) as cluster:
            cluster.shut_down(1)
            cluster.start(NEW, 1)
            with cluster.session(1) as session:
                session.execute(f"CREATE KEYSPACE k {replication(1)}")
                session.execute("CREATE TABLE k.t (p int PRIMARY KEY, v int)")
                session.execute("CREATE TABLE k.wide (p int, c int, PRIMARY KEY (p, c))")
                session.execute("INSERT INTO k.t (p, v) VALUES (1, 2)")
                for text in STATEMENTS:
                    with self.subTest(text), self.assertRaisesRegex(InvalidRequest, "version 4; finish the upgrade"):
                        execute(session, text)
            cluster.shut_down(2)
            cluster.start(NEW, 2)
            cluster.wait_for_version(CURRENT_VERSION)
            with cluster.session(1) as session:
                for text in STATEMENTS:
                    execute(session, text)
                builds = "SELECT state FROM accord.view_builds"
                wait_until("the builds end", lambda: {row[0] for row in session.execute(builds)} == {"done"})
                self.assertEqual(sorted(map(tuple, session.execute("SELECT p, v FROM k.by_v"))), [(1, 2), (2, 3)])

            backup = cluster.directory / "backup"
            cluster.output(NEW, "backup", "create", backup, "--config", cluster.config)
            with released_cluster(1) as older:
                for program, options, why in (
                    (NEW, [], "nothing was changed: materialized view k.by_v requires cluster version 4"),
                    (NEW, ["--table=k.u"], "cdc_row_images of table k.u requires cluster version 4"),
                    (NEW, ["--keyspace=k", "--as=other"], "k.by_v requires cluster version 4"),
                    (OLD, [], "has format 3"),
                ):
                    result = older.run(program, "backup", "restore", backup, "--config", older.config, *options)
                    self.assertEqual(result.returncode, 1, result.stderr)
                    self.assertIn(why, result.stderr)
                older.output(NEW, "backup", "restore", backup, "--config", older.config, "--table=k.wide")
