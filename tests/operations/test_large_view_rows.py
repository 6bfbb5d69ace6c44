"""A row that is too large for one transaction, beside a view, a unique index or row images on a real node."""

import json
from typing import Any

from cassandra import InvalidRequest
from cassandra.cluster import Cluster, NoHostAvailable, Session

from ..launcher import wait_until
from .support import HOST, TIMEOUT_S, Nodes, OperationsTest, replication

SCHEMA = f"""CREATE KEYSPACE k {replication(1)}; USE k;
    CREATE TABLE t (p int PRIMARY KEY, g int, u int, a blob, b blob); CREATE UNIQUE INDEX ON t (u)"""
VIEW = "CREATE MATERIALIZED VIEW by_g AS SELECT * FROM t WHERE g IS NOT NULL AND p IS NOT NULL PRIMARY KEY (g, p)"


def write(session: Session, statement: Any, *values: object) -> None:
    """Repeats a write that a node with a busy disk has refused."""

    def is_admitted() -> bool:
        try:
            session.execute(statement, values)
        except NoHostAvailable:
            return False
        return True

    wait_until("the write is admitted", is_admitted)


class LargeViewRowsTest(OperationsTest):
    def start(self) -> tuple[Nodes, Session]:
        nodes = Nodes(self.box, "cluster", 1).start()
        nodes.cql(SCHEMA)
        cluster = Cluster(
            [HOST], port=nodes.client_port(1), connect_timeout=TIMEOUT_S, control_connection_timeout=TIMEOUT_S
        )
        session = self.enterContext(cluster).connect("k")
        session.default_timeout = TIMEOUT_S
        return nodes, session

    def test_the_row_is_built_checked_changed_and_deleted(self) -> None:
        nodes, session = self.start()
        value = bytes(11 << 20)
        for column in "ab":
            session.execute(session.prepare(f"UPDATE t SET g = 7, u = 1, {column} = ? WHERE p = 1"), [value])
        session.execute(VIEW)
        builds = "SELECT state FROM accord.view_builds"
        wait_until("the builds end", lambda: all(row.state in ("done", "failed") for row in session.execute(builds)))
        session.execute("UPDATE t SET u = 2 WHERE u = 1")
        self.assertTrue(session.execute("SELECT u, b FROM by_g WHERE g = 7").one() == (2, value))
        self.box.run("check", *nodes.contacts())
        self.assertRaisesRegex(InvalidRequest, "copied whole", session.execute, "UPDATE t SET g = 8 WHERE p = 1")
        session.execute("DELETE FROM t WHERE p = 1")
        self.assertEqual(list(session.execute("SELECT p FROM by_g WHERE g IN (7, 8)")), [])

    def test_a_deletion_omits_only_the_images_that_do_not_fit(self) -> None:
        nodes, session = self.start()
        session.execute("CREATE TABLE i (p int, c int, v int, a text, b text, PRIMARY KEY (p, c))")

        def grow(c: int, size: int) -> None:
            for column in "ab":
                update = session.prepare(f"UPDATE i SET {column} = ? WHERE p = 1 AND c = {c}")
                write(session, update, "x" * (size // 2))

        session.execute("UPDATE i SET v = 1 WHERE p = 1 AND c = 0")
        grow(1, 22 << 20)
        # This one can be read, but does not fit an outcome.
        grow(2, (20 << 20) - 44)
        write(session, "ALTER TABLE i WITH cdc = true AND cdc_row_images = true")
        grow(3, (20 << 20) - 1000)
        update = "UPDATE i SET v = 1 WHERE p = 1 AND c = 1"
        self.assertRaisesRegex(InvalidRequest, "delete the row or its largest columns", write, session, update)
        write(session, "DELETE FROM i WHERE p = 1 AND c = 3")
        write(session, "DELETE a FROM i WHERE p = 1 AND c = 2")
        write(session, "DELETE FROM i WHERE p = 1 AND c < 2")
        self.assertEqual(list(session.execute("SELECT c, a FROM i WHERE p = 1")), [(2, None)])

        images = []
        for line in self.box.run("feed", "k.i", "--from=oldest", "--until=now", *nodes.contacts()).splitlines():
            for change in json.loads(line).get("changes", []):
                if change["op"] == "row":
                    names = [None if change[side] is None else "".join(change[side]) for side in ("before", "after")]
                    images.append((change["key"]["c"], *names, change.get("values_omitted")))
        whole = [(3, None, "a", None), (3, "a", "ab", None), (3, "ab", None, None)]
        self.assertEqual(images, [*whole, (2, "", "", True), (0, "v", None, None), (1, "", None, True)])
