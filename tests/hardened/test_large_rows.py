"""Rows of hardened tables above [limits] row_max."""

from cassandra import WriteTimeout
from cassandra.cluster import Session

from ..launcher import wait_until
from .base import FourNodesTest
from .cluster import NODES

CREATE = (
    "CREATE TABLE k.{} (p int, c int, m map<int, blob>, PRIMARY KEY (p, c)) "
    "WITH hardened = true AND hardened_options = {}"
)
TABLES = {"plain": "{}", "agreed": "{'serial': 'true'}"}


class LargeRowsTest(FourNodesTest):
    def status(self) -> str:
        return self.nodes.attempt("status", *self.nodes.contacts()).stdout

    def check(self, session: Session, table: str) -> None:
        put = session.prepare(f"UPDATE {table} SET m[?] = ? WHERE p = 0 AND c = ?")

        def refusal(row: int, element: int = 9, size: int = 1) -> str:
            try:
                session.execute(put, (element, bytes(size), row))
            except WriteTimeout as error:
                return str(error)
            return ""

        for element in range(5):
            wait_until("the row grows", lambda at=element: not refusal(0, at, 220_000))
        wait_until("all nodes name the table", lambda: self.status().count(f"data in {table}") == len(NODES))

        def answer(row: int) -> str:
            """On a busy host, a write may also time out for lack of a response."""
            while "no response within" in (text := refusal(row)):
                pass
            return text

        self.assertRegex(answer(0), f"a row of {table} .* row_max")
        self.assertEqual([answer(row) for row in (1, 2)], ["", ""])
        session.execute(f"DELETE FROM {table} WHERE p = 0 AND c = 0")
        wait_until("the row takes data again", lambda: "row_max" not in self.status() and not refusal(0))
        self.assertEqual([row.c for row in session.execute(f"SELECT c FROM {table} WHERE p = 0")], [0, 1, 2])

    def test_only_the_full_row_takes_no_data(self) -> None:
        nodes = self.begin('[limits]\nrow_max = "1MiB"\n[rows]\ncheckpoint_period = "1s"')
        nodes.admin("ddl", *(CREATE.format(name, options) for name, options in TABLES.items()))
        nodes.admin("grant", "app", "k")
        _, session = self.gateway()
        for name in TABLES:
            self.check(session, f"k.{name}")
