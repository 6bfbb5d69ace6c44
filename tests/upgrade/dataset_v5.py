"""What cluster version 5 adds to views and unique indexes: filters, several columns, decimal keys and drops."""

from cassandra.cluster import Session

from .cluster import wait_until
from .dataset import create_keyspace
from .dataset_v2 import execute
from .dataset_v4 import builds, refusal
from .rows import Rows, Snapshot, as_text

SCHEMA = (
    "CREATE TABLE five.users (g int, c int, team int, rank int, email text, gone int, spare int, PRIMARY KEY (g, c))",
    "CREATE TABLE five.prices (p decimal, g int, v int, spare int, PRIMARY KEY (p, g))",
    # The builds copy these rows, and the writers maintain the later ones. The last one ends with its only column.
    "INSERT INTO five.users (g, c, team, rank, email, spare) VALUES (0, 0, 0, 1, 'First', 1)",
    "UPDATE five.prices SET spare = 1 WHERE p = 2 AND g = 0",
    "CREATE MATERIALIZED VIEW five.ranked AS SELECT email FROM five.users WHERE team IS NOT NULL AND rank > 0"
    " AND g IS NOT NULL AND c IS NOT NULL AND gone IS NULL PRIMARY KEY (team, rank, g, c)",
    "CREATE MATERIALIZED VIEW five.by_g AS SELECT v FROM five.prices"
    " WHERE p IS NOT NULL AND g IS NOT NULL PRIMARY KEY (g, p)",
    "CREATE UNIQUE INDEX one_login ON five.users (team, lower(email)) WHERE gone IS NULL",
)


def named(team: int, email: str) -> str:
    return f"WHERE team = {team} AND email = '{email}' AND gone IS NULL"


def create(session: Session, factor: int) -> None:
    create_keyspace(session, "five", factor)
    for statement in SCHEMA:
        session.execute(statement)
    wait_until("the builds end", lambda: set(builds(session).values()) == {"done"})
    for table in ("users", "prices"):
        session.execute(f"ALTER TABLE five.{table} DROP spare")


def write(session: Session, g: int) -> None:
    """Writes generation `g` of the data, in rows of its own."""
    insert = "INSERT INTO five.users (g, c, team, rank, email) VALUES"
    for statement in (
        *(f"{insert} ({g}, {c}, {g}, {c}, 'User {c}')" for c in range(4)),
        f"UPDATE five.users SET gone = 1 WHERE g = {g} AND c = 2",
        f"UPDATE five.users SET rank = 9 {named(g, 'USER 3')}",
        f"INSERT INTO five.prices (p, g, v) VALUES (1.0, {g}, 1)",
        f"INSERT INTO five.prices (p, g, v) VALUES (1.00, {g}, 2)",
    ):
        session.execute(statement)


def snapshot(session: Session) -> Snapshot:
    """Every row of every table and view, and the definitions of the views."""
    queries = [f"SELECT g, c, team, rank, email, writetime(email) FROM five.{name}" for name in ("users", "ranked")]
    queries += [f"SELECT p, g, v FROM five.{name}" for name in ("prices", "by_g")]
    queries.append("SELECT view_name, where_clause FROM system_schema.views WHERE keyspace_name = 'five'")
    return {query: as_text(execute(session, query)) for query in queries}


def verify(session: Session, g: int) -> None:
    """Checks generation `g` through the views and the index. None of its writes may have an effect."""
    assert "duplicate value" in refusal(session, f"UPDATE five.users SET email = 'user 1' WHERE g = {g} AND c = 0")
    expected: dict[str, Rows] = {
        f"SELECT rank, email FROM five.ranked WHERE team = {g}": [(1, "User 1"), (9, "User 3")],
        f"SELECT c FROM five.users {named(g, 'uSER 0')}": [(0,)],
        f"SELECT c FROM five.users {named(g, 'User 2')}": [],
        f"SELECT g FROM five.users {named(0, 'first')}": [(0,)],
        f"SELECT v FROM five.by_g WHERE g = {g}": [(1,), (2,)],
        "SELECT v FROM five.by_g WHERE g = 0": [],
    }
    for query, rows in expected.items():
        found = execute(session, query)
        assert found == rows, f"{query}: {found}"
