"""What cluster version 4 adds to transactional tables: views, unique indexes, programs and comments."""

from cassandra import InvalidRequest
from cassandra.cluster import Session

from .cluster import wait_until
from .dataset import DAY, create_keyspace
from .dataset_v2 import execute
from .rows import Rows, Snapshot, as_text

STATE = "accord.transaction"
SCHEMA = (
    "CREATE TYPE four.point (x int, y int)",
    "CREATE TABLE four.users (g int, c int, email text, team int, n int, PRIMARY KEY (g, c))"
    " WITH cdc = true AND cdc_row_images = true",
    "CREATE TABLE four.kept (g int PRIMARY KEY, e set<int>, hollow set<int>) WITH keep_deletions = true",
    "CREATE INDEX ON four.kept (e)",
    "COMMENT ON KEYSPACE four IS 'a keyspace'",
    "COMMENT ON TYPE four.point IS 'a type'",
    "COMMENT ON FIELD four.point.x IS 'a field'",
    "COMMENT ON COLUMN four.kept.e IS 'a column'",
    "CREATE TABLE four.alike LIKE four.kept WITH INDEXES AND COMMENTS",
    # The builds copy this row, and the writers maintain the later ones.
    "INSERT INTO four.users (g, c, email, team) VALUES (0, 1, 'first', 0)",
    "CREATE MATERIALIZED VIEW four.by_team AS SELECT * FROM four.users"
    " WHERE team IS NOT NULL AND g IS NOT NULL AND c > 0 PRIMARY KEY (team, g, c)",
    "CREATE UNIQUE INDEX one_email ON four.users (email)",
)


def builds(session: Session) -> dict[str, str]:
    return {row.name: row.state for row in session.execute("SELECT name, state FROM accord.view_builds")}


def create(session: Session, factor: int) -> None:
    create_keyspace(session, "four", factor)
    for statement in SCHEMA:
        session.execute(statement)
    wait_until("the builds end", lambda: set(builds(session).values()) == {"done"})


def interact(session: Session, state: bytes, *statements: str) -> bytes:
    """Runs statements of an interactive transaction, and returns its last state."""
    for statement in statements:
        payload = {STATE: state, "accord.no_speculation": b"1"}
        response = session.execute(statement, custom_payload=payload).response_future
        state = (response.custom_payload or {}).get(STATE, state)
    return state


def refusal(session: Session, statement: str) -> str:
    try:
        session.execute(statement)
    except InvalidRequest as error:
        return str(error)
    raise AssertionError(f"not refused: {statement}")


def write(session: Session, g: int) -> None:
    """Writes generation `g` of the data, in partitions of its own."""
    insert = "INSERT INTO four.users (g, c, email, team, n) VALUES"
    for statement in (
        *(f"{insert} ({g}, {c}, '{g}-{c}', {g}, 0)" for c in range(4)),
        f"{insert} ({g}, 4, '{g}-4', {g}, 0) USING TTL {DAY}",
        f"UPDATE four.users SET team = {-g}, email = '{g}-moved' WHERE g = {g} AND c = 2",
        f"DELETE FROM four.users WHERE g = {g} AND c = 3",
        f"BEGIN TRANSACTION LET u = (SELECT * FROM four.users WHERE email = '{g}-1');"
        " UPDATE four.users SET n += 1 WHERE g = u.g AND c = u.c; COMMIT TRANSACTION",
        f"UPDATE four.kept USING TTL {DAY} SET e = {{{g}}}, hollow = {{blobAsInt(0x)}} WHERE g = {g}",
        f"INSERT INTO four.alike (g, e) VALUES ({g}, {{{g}}})",
    ):
        session.execute(statement)
    row = f"WHERE g = {g} AND c = 1"
    read = f"SELECT n FROM four.users {row}"
    interact(session, b"", "START TRANSACTION", read, f"UPDATE four.users SET n += 10 {row}", "COMMIT")


def snapshot(session: Session) -> Snapshot:
    """Every row of every table and view, and the comments."""
    queries = [f"SELECT g, c, email, team, n, writetime(n) FROM four.{name}" for name in ("users", "by_team")]
    queries += [f"SELECT g, e, toJson(hollow) FROM four.{name}" for name in ("kept", "alike")]
    queries.append("SELECT view_name, where_clause FROM system_schema.views WHERE keyspace_name = 'four'")
    queries.append("SELECT * FROM system_views.schema_comments")
    return {query: as_text(execute(session, query)) for query in queries}


def verify(session: Session, g: int) -> None:
    """Checks generation `g` through the view and the indexes. None of its writes may have an effect."""
    assert "duplicate value" in refusal(session, f"UPDATE four.users SET email = '{g}-1' WHERE g = {g} AND c = 0")
    expected: dict[str, Rows] = {
        f"SELECT c, n FROM four.by_team WHERE team = {g}": [(1, 11), (4, 0)],
        f"SELECT c FROM four.by_team WHERE team = {-g}": [(2,)],
        f"SELECT g, c FROM four.users WHERE email = '{g}-moved'": [(g, 2)],
        f"SELECT g, c FROM four.users WHERE email = '{g}-2'": [],
        "SELECT g, c FROM four.users WHERE email = 'first'": [(0, 1)],
        f"SELECT g FROM four.alike WHERE e CONTAINS {g}": [(g,)],
    }
    for query, rows in expected.items():
        found = execute(session, query)
        assert found == rows, f"{query}: {found}"
    [(ttl,)] = execute(session, f"SELECT ttl(n) FROM four.by_team WHERE team = {g} AND g = {g} AND c = 4")
    assert ttl in range(DAY - 3600, DAY + 1), ttl
