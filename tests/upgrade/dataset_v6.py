"""Strict tables, local reads and an approximate vector index, which need cluster version 6."""

from cassandra.cluster import Session

from .dataset import create_keyspace
from .dataset_v2 import execute
from .dataset_v4 import refusal
from .rows import Rows, Snapshot, as_text

INT_MAX = 2**31 - 1
COUNTER_MAX = 2**63 - 1

SCHEMA = (
    "CREATE TABLE six.accounts (g int, c int, n int, PRIMARY KEY (g, c)) WITH strict = true",
    "CREATE TABLE six.counts (g int PRIMARY KEY, n counter)",
    "ALTER TABLE six.counts WITH strict = true",
    "CREATE TABLE six.places (g int, c int, at vector<float, 2>, PRIMARY KEY (g, c)) WITH local_reads = '1h'",
    "CREATE INDEX near ON six.places (at) USING 'sai' WITH OPTIONS = {'approximate': 'true'}",
)


def create(session: Session, factor: int) -> None:
    create_keyspace(session, "six", factor)
    for statement in SCHEMA:
        session.execute(statement)


def transfer(g: int, payee: int, amount: int) -> str:
    return (
        f"BEGIN TRANSACTION UPDATE six.accounts SET n -= {amount} WHERE g = {g} AND c = 0;"
        f" UPDATE six.accounts SET n += {amount} WHERE g = {g} AND c = {payee}; COMMIT TRANSACTION"
    )


def write(session: Session, g: int) -> None:
    """Writes generation `g` of the data, in partitions of its own."""
    for statement in (
        f"INSERT INTO six.accounts (g, c, n) VALUES ({g}, 0, 10)",
        f"INSERT INTO six.accounts (g, c, n) VALUES ({g}, 1, {INT_MAX - 3})",
        transfer(g, payee=1, amount=3),
        f"UPDATE six.counts SET n += {COUNTER_MAX} WHERE g = {g}",
        *(f"INSERT INTO six.places (g, c, at) VALUES ({g}, {c}, [{g}, {c}])" for c in range(3)),
    ):
        session.execute(statement)


def snapshot(session: Session) -> Snapshot:
    queries = ("SELECT * FROM six.accounts", "SELECT * FROM six.counts", "SELECT g, c, toJson(at) FROM six.places")
    return {query: as_text(execute(session, query)) for query in queries}


def verify(session: Session, g: int) -> None:
    """Checks generation `g`, and that the options hold. None of its writes may have an effect."""
    assert "overflow" in refusal(session, transfer(g, payee=1, amount=1))
    assert "finds no row" in refusal(session, transfer(g, payee=2, amount=1))
    assert "overflow" in refusal(session, f"UPDATE six.counts SET n += 1 WHERE g = {g}")
    expected: dict[str, Rows] = {
        f"SELECT n FROM six.accounts WHERE g = {g}": [(7,), (INT_MAX,)],
        f"SELECT n FROM six.counts WHERE g = {g}": [(COUNTER_MAX,)],
        f"SELECT g, c FROM six.places ORDER BY at ANN OF [{g}, 1] LIMIT 1": [(g, 1)],
    }
    for query, rows in expected.items():
        found = execute(session, query)
        assert found == rows, f"{query}: {found}"
    assert "local_reads = '1h'" in session.execute("DESCRIBE TABLE six.places").one().create_statement
