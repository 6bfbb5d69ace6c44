"""Data that uses every type and every kind of stored cell of cluster version 1."""

from cassandra.cluster import Session

from .cluster import Cluster, wait_until
from .rows import Snapshot, as_text

KEY_TYPES = {
    "ascii": ["'a'", "'z z'"],
    "bigint": ["-9223372036854775808", "9223372036854775807"],
    "blob": ["0x00", "0xff00ff"],
    "boolean": ["false", "true"],
    "date": ["'1969-12-31'", "'2024-02-29'"],
    "decimal": ["-0.001", "1.50", "100"],
    "double": ["-1.5e300", "0.25"],
    "float": ["-2.5", "1e30"],
    "inet": ["'127.0.0.1'", "'::1'"],
    "int": ["-2147483648", "7"],
    "smallint": ["-32768", "7"],
    "text": ["'é''s'", "'日本語'"],
    "time": ["'00:00:00'", "'23:59:59.999999999'"],
    "timestamp": ["-1", "'2024-03-05 04:05:06+0000'"],
    "timeuuid": ["50554d6e-29bb-11e5-b345-7eff819cdc9f", "50554d6e-29bb-11e5-b345-feff819cdc9f"],
    "tinyint": ["-128", "127"],
    "uuid": ["00000000-0000-4000-8000-000000000000", "50554d6e-29bb-11e5-b345-feff819cdc9f"],
    "varint": ["-123456789012345678901234567890", "128"],
    "frozen<list<int>>": ["[1]", "[2, 1]"],
    "frozen<set<timeuuid>>": ["{50554d6e-29bb-11e5-b345-7eff819cdc9f, 50554d6e-29bb-11e5-b345-feff819cdc9f}"],
    "frozen<map<text, int>>": ["{'a': 1}", "{'b': 2, 'a': 1}"],
    "tuple<int, text>": ["(1, 'a')", "(2, null)"],
    "frozen<point>": ["{x: 1, label: 'a'}", "{x: 2}"],
}
FULL = "transactional_mode = 'full'"
DAY = 86400


def create_keyspace(session: Session, name: str, factor: int) -> None:
    replication = f"{{'class': 'SimpleStrategy', 'replication_factor': {factor}}}"
    session.execute(f"CREATE KEYSPACE {name} WITH replication = {replication}")


def create(session: Session) -> None:
    create_keyspace(session, "up", 3)
    session.execute("CREATE KEYSPACE one WITH replication = {'class': 'NetworkTopologyStrategy', 'datacenter1': 1}")
    session.execute("CREATE TYPE up.point (x int, label text)")
    for index, kind in enumerate(KEY_TYPES):
        session.execute(
            f"CREATE TABLE up.t{index} (g int, p {kind}, c {kind}, v {kind}, PRIMARY KEY ((g, p), c))"
            f" WITH CLUSTERING ORDER BY (c {'DESC' if index % 2 else 'ASC'}) AND {FULL}"
        )
    session.execute(
        "CREATE TABLE up.cells (g int, c int, s int STATIC, v int, gone int, l list<int>, e set<text>,"
        f" m map<text, frozen<point>>, u point, PRIMARY KEY (g, c)) WITH {FULL} AND comment = 'kept'"
    )
    for table in ("up.once", "up.truncated", "one.t"):
        session.execute(f"CREATE TABLE {table} (g int PRIMARY KEY, v int) WITH {FULL}")
    session.execute("CREATE TABLE up.off (g int PRIMARY KEY, v int) WITH transactional_mode = 'off'")
    session.execute("CREATE TABLE up.plain (g int PRIMARY KEY, v int)")
    session.execute("INSERT INTO up.cells (g, c, gone) VALUES (-1, 0, 1)")
    session.execute("ALTER TABLE up.cells DROP gone")
    session.execute("ALTER TABLE up.cells ADD gone int")
    session.execute("INSERT INTO up.truncated (g, v) VALUES (0, 0)")
    session.execute("TRUNCATE up.truncated")


def write_types(session: Session, g: int) -> None:
    for index, values in enumerate(KEY_TYPES.values()):
        for value in values:
            session.execute(f"INSERT INTO up.t{index} (g, p, c, v) VALUES ({g}, {values[0]}, {value}, {value})")


def write(session: Session, g: int) -> None:
    """Writes generation `g` of the data, in partitions of its own."""
    write_types(session, g)
    for c in range(8):
        session.execute(
            "INSERT INTO up.cells (g, c, s, v, l, e, m, u)"
            f" VALUES ({g}, {c}, 5, {c}, [1, 2], {{'a', 'b'}}, {{'k': {{x: 1}}}}, {{x: 2, label: 'u'}})"
        )
    for statement in (
        f"DELETE FROM up.cells WHERE g = {g} AND c = 0",
        f"DELETE FROM up.cells WHERE g = {g} AND c > 5",
        f"DELETE v, m['k'] FROM up.cells WHERE g = {g} AND c = 1",
        f"UPDATE up.cells SET l = l + [3], e = e - {{'a'}}, u.x = 9 WHERE g = {g} AND c = 2",
        f"UPDATE up.cells SET v = 33 WHERE g = {g} AND c = 3 IF v = 3",
        f"BEGIN BATCH UPDATE up.cells SET v = 44 WHERE g = {g} AND c = 4 IF s = 5 APPLY BATCH",
        f"INSERT INTO up.cells (g, c, v) VALUES ({g}, 10, 1) USING TTL {DAY}",
        f"INSERT INTO up.cells (g, c, v) VALUES ({g}, 11, 1) USING TIMESTAMP 1234",
        f"INSERT INTO up.cells (g, c) VALUES ({g}, 12) IF NOT EXISTS",
        f"INSERT INTO up.cells (g, c) VALUES ({g + 100}, 0)",
        f"DELETE FROM up.cells WHERE g = {g + 100}",
        f"INSERT INTO one.t (g, v) VALUES ({g}, {g})",
        f"INSERT INTO up.once (g, v) VALUES ({g}, 0)",
    ):
        session.execute(statement)
    assert increment_once(session, g) == 0


def increment_once(session: Session, g: int) -> int:
    """Increments a value under a fixed request id and returns the value before the increment."""
    text = (
        f"BEGIN TRANSACTION LET r = (SELECT v FROM up.once WHERE g = {g}); SELECT r.v;"
        f" UPDATE up.once SET v += 1 WHERE g = {g}; COMMIT TRANSACTION"
    )
    return int(session.execute(text, custom_payload={"accord.request_id": bytes([g]) * 16}).one()[0])


def snapshot(session: Session) -> Snapshot:
    """Every row of every table."""
    tables = [f"up.t{index}" for index in range(len(KEY_TYPES))] + ["up.cells", "up.once", "up.truncated", "one.t"]
    queries = [f"SELECT * FROM {table}" for table in tables] + ["SELECT g, c, writetime(v) FROM up.cells"]
    return {query: as_text(session.execute(query)) for query in queries}


def verify(session: Session, g: int) -> None:
    """Checks what a snapshot cannot show: lookups by key, the remaining TTL and the request id."""
    for index, values in enumerate(KEY_TYPES.values()):
        for value in values:
            query = f"SELECT v FROM up.t{index} WHERE g = {g} AND p = {values[0]} AND c = {value}"
            assert len(session.execute(query).all()) == 1, query
    assert DAY - 3600 < session.execute(f"SELECT ttl(v) FROM up.cells WHERE g = {g} AND c = 10").one()[0] <= DAY
    assert increment_once(session, g) == 0
    assert session.execute(f"SELECT v FROM up.once WHERE g = {g}").one()[0] == 1


def compact_journals(cluster: Cluster, session: Session, keyspace: str, replicas: int) -> list[int]:
    """Writes to one partition of `keyspace` until its replicas have deleted their first journal segment; lists them."""
    first = {node: min(cluster.data(node).glob("journal/segment-*.log")) for node in cluster.nodes}

    def compacted() -> list[int]:
        return [node for node, path in first.items() if not path.exists()]

    session.execute(f"CREATE TABLE {keyspace}.filler (k int PRIMARY KEY, v blob) WITH {FULL}")
    insert = session.prepare(f"INSERT INTO {keyspace}.filler (k, v) VALUES (0, ?)")
    for _ in range(60):
        session.execute(insert, [bytes(256 << 10)])
    wait_until("the first segments are deleted", lambda: len(compacted()) >= replicas)
    return compacted()
