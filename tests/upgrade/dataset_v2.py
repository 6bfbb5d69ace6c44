"""What cluster version 2 adds to `dataset`, apart from hardened tables: quorum tables, indexes, counters and roles."""

from cassandra import ConsistencyLevel, Unauthorized
from cassandra.cluster import NoHostAvailable, Session
from cassandra.query import SimpleStatement

from .cluster import Cluster
from .dataset import DAY
from .rows import Rows, Snapshot, as_text

# The same columns and indexes in both modes.
TABLES = {"two.txn": "full", "two.quorum": "off"}
INDEXES = {"v": "v", "e": "e", "keys": "KEYS(m)"}
READER = ("reader", "only reads")


def execute(session: Session, text: str, level: int = ConsistencyLevel.ALL) -> Rows:
    return [tuple(row) for row in session.execute(SimpleStatement(text, consistency_level=level))]


def create(session: Session, factor: int) -> None:
    replication = f"{{'class': 'NetworkTopologyStrategy', 'datacenter1': {factor}}}"
    session.execute(f"CREATE KEYSPACE two WITH replication = {replication}")
    for table, mode in TABLES.items():
        session.execute(
            f"CREATE TABLE {table} (g int, c int, s int STATIC, v text, e set<int>, m map<text, int>, l list<int>,"
            f" d duration, x vector<float, 2>, PRIMARY KEY (g, c)) WITH transactional_mode = '{mode}'"
        )
        for name, target in INDEXES.items():
            session.execute(f"CREATE INDEX {mode}_{name} ON {table} ({target})")
    session.execute("CREATE TABLE two.counts (g int PRIMARY KEY, n counter)")
    session.execute("CREATE TABLE two.expiring (g int PRIMARY KEY, v int) WITH default_time_to_live = 86400")


def write(session: Session, g: int, level: int = ConsistencyLevel.ALL) -> None:
    """Writes generation `g` of the data, in partitions of its own."""
    for table in TABLES:
        for c in range(5):
            values = f"{g}, {c}, 5, 'v{g}', {{{g}, -1}}, {{'k{g}': 1}}, [1], 1mo2d3s, [0.5, 2]"
            execute(session, f"INSERT INTO {table} (g, c, s, v, e, m, l, d, x) VALUES ({values})", level)
        for statement in (
            f"DELETE FROM {table} WHERE g = {g} AND c = 0",
            f"DELETE FROM {table} WHERE g = {g} AND c > 3",
            f"UPDATE {table} SET v = 'other', l = l + [2] WHERE g = {g} AND c = 1",
            f"DELETE e, m['k{g}'] FROM {table} WHERE g = {g} AND c = 2",
            f"INSERT INTO {table} (g, c, v) VALUES ({g}, 10, 'expires') USING TTL {DAY}",
            f"INSERT INTO {table} (g, c) VALUES ({g + 100}, 0)",
            f"DELETE FROM {table} WHERE g = {g + 100}",
        ):
            execute(session, statement, level)
    for change in ("+ 9", "- 2"):
        session.execute(f"UPDATE two.counts SET n = n {change} WHERE g = {g}")
    session.execute(f"INSERT INTO two.expiring (g, v) VALUES ({g}, 1)")


def snapshot(session: Session, level: int = ConsistencyLevel.ALL) -> Snapshot:
    """Every row of every table, and the schema."""
    queries = [f"SELECT g, c, s, v, e, m, l, toJson(d), toJson(x), writetime(v) FROM {table}" for table in TABLES]
    queries += ["SELECT * FROM two.counts", "SELECT * FROM two.expiring"]
    for table in ("keyspaces", "tables", "columns", "indexes"):
        queries.append(f"SELECT * FROM system_schema.{table} WHERE keyspace_name = 'two'")
    return {query: as_text(execute(session, query, level)) for query in queries}


def verify(session: Session, g: int, level: int = ConsistencyLevel.ALL) -> None:
    """Checks generation `g` by key, through each index, and for its remaining TTLs."""
    expected: dict[str, Rows] = {f"SELECT n FROM two.counts WHERE g = {g}": [(7,)]}
    for table in TABLES:
        expected |= {
            f"SELECT c, s, v, l FROM {table} WHERE g IN ({g}, {g + 100})": [
                (1, 5, "other", [1, 2]),
                (2, 5, f"v{g}", [1]),
                (3, 5, f"v{g}", [1]),
                (10, 5, "expires", None),
            ],
            f"SELECT g, c FROM {table} WHERE v = 'v{g}'": [(g, 2), (g, 3)],
            f"SELECT g, c FROM {table} WHERE e CONTAINS {g}": [(g, 1), (g, 3)],
            f"SELECT g, c FROM {table} WHERE m CONTAINS KEY 'k{g}'": [(g, 1), (g, 3)],
        }
    for query, rows in expected.items():
        found = execute(session, query, level)
        assert found == rows, f"{query}: {found}"
    for source in (*(f"{table} WHERE c = 10 AND" for table in TABLES), "two.expiring WHERE"):
        [(ttl,)] = execute(session, f"SELECT ttl(v) FROM {source} g = {g}", level)
        assert ttl in range(DAY - 3600, DAY + 1), f"{source}: {ttl}"


def create_roles(session: Session) -> None:
    for statement in (
        "CREATE ROLE readers",
        f"CREATE ROLE {READER[0]} WITH LOGIN = true AND PASSWORD = '{READER[1]}'",
        "CREATE ROLE dropped WITH LOGIN = true AND PASSWORD = 'gone'",
        f"GRANT readers TO {READER[0]}",
        "GRANT SELECT ON two.txn TO readers",
        "GRANT MODIFY ON KEYSPACE two TO readers",
        "REVOKE MODIFY ON KEYSPACE two FROM readers",
        "DROP ROLE dropped",
    ):
        session.execute(statement)


def roles(session: Session) -> Snapshot:
    queries = ("SELECT role, salted_hash, member_of FROM system_auth.roles", "LIST ROLES", "LIST ALL PERMISSIONS")
    return {query: as_text(execute(session, query)) for query in queries}


def verify_roles(cluster: Cluster, node: int) -> None:
    """Checks that the stored password and grants admit the reader, and nothing more."""
    with cluster.session(node, READER) as session:
        assert execute(session, "SELECT v FROM two.txn WHERE g = 1 AND c = 1") == [("other",)]
        for statement in ("SELECT * FROM two.counts", "DELETE FROM two.txn WHERE g = 1"):
            try:
                session.execute(statement)
            except Unauthorized:
                continue
            raise AssertionError(f"the reader may run {statement}")
    for login in ((READER[0], "wrong"), ("dropped", "gone")):
        try:
            with cluster.session(node, login):
                raise AssertionError(f"{login} can log in")
        except NoHostAvailable as error:
            assert "incorrect" in str(error), error
