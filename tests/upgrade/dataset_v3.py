"""What cluster version 3 adds to transactional and quorum tables."""

from cassandra import ConsistencyLevel, InvalidRequest
from cassandra.cluster import Session

from .cluster import wait_until
from .dataset import DAY, FULL, create_keyspace
from .dataset_v2 import execute
from .rows import Rows, Snapshot, as_text

OFF = "transactional_mode = 'off'"
# Cluster version 2 allows 8 levels.
DEPTH = 10
# In 2033. USING EXPIRY names a second, so it does not depend on the time of the recording.
EXPIRY = 2_000_000_000
INCREMENTS = 64
TABLES = {
    "checked": "(g int PRIMARY KEY, n int CHECK n >= 0, code text CHECK LENGTH() <= 8 AND REGEXP() = '[A-Z]+',"
    " doc text CHECK JSON, must int NOT NULL)",
    "notes": "(g int, c int, topic text, x vector<float, 2>, PRIMARY KEY (g, c))",
    "odd": f"(g int PRIMARY KEY, deep frozen<{'list<' * DEPTH}int{'>' * DEPTH}>, hollow int, fixed int, gone text)",
    "kept": "(g int, c int, v int, PRIMARY KEY (g, c)) WITH keep_deletions = true",
    "hot": "(g int PRIMARY KEY, n int, branch int)",
    "locks": f"(g int PRIMARY KEY, holder text) WITH {OFF}",
    "converted": f"(g int, c int, v int, e set<int>, PRIMARY KEY (g, c)) WITH {OFF}",
}
VIOLATIONS = ("n = -1, must = 1", "code = 'lower', must = 1", "doc = '{', must = 1", "must = null")


def create(session: Session, factor: int) -> None:
    create_keyspace(session, "three", factor)
    for name, definition in TABLES.items():
        session.execute(f"CREATE TABLE three.{name} {definition}")
    for statement in (
        "CREATE INDEX ON three.notes (x) USING 'sai' WITH OPTIONS = {'similarity_function': 'euclidean'}",
        "CREATE INDEX ON three.notes (topic) USING 'sai' WITH OPTIONS = {'case_sensitive': 'false', 'ascii': 'true'}",
        "ALTER TABLE three.odd DROP gone",
        f"INSERT INTO three.converted (g, c, v, e) VALUES (0, 0, 1, {{1, 2}}) USING TTL {DAY}",
        "DELETE FROM three.converted WHERE g = 0 AND c > 0",
        f"ALTER TABLE three.converted WITH {FULL}",
    ):
        execute(session, statement)
    wait_for_mode_changes(session)


def wait_for_mode_changes(session: Session) -> None:
    wait_until("the mode has changed", lambda: not session.execute("SELECT * FROM accord.mode_changes").all())


def write(session: Session, g: int) -> None:
    """Writes generation `g` of the data, in partitions of its own."""
    for statement in (
        f"INSERT INTO three.checked (g, n, code, doc, must) VALUES ({g}, 1, 'ABC', '[]', 0)",
        f"INSERT INTO three.notes (g, c, topic, x) VALUES ({g}, 0, 'Café {g}', [{g}, 0])",
        f"INSERT INTO three.notes (g, c, topic, x) VALUES ({g}, 1, 'other', [{g}, 9])",
        f"INSERT INTO three.odd (g, deep, hollow) VALUES ({g}, {'[' * DEPTH}{g}{']' * DEPTH}, blobAsInt(0x))",
        f"UPDATE three.odd USING EXPIRY {EXPIRY} SET fixed = 1 WHERE g = {g}",
        f"DELETE FROM three.kept WHERE g = {g} AND c < 5",
        # The write to the transactional table has a format of its own in such a batch.
        f"BEGIN BATCH INSERT INTO three.locks (g, holder) VALUES ({g + 100}, 'batch');"
        f" INSERT INTO three.kept (g, c, v) VALUES ({g}, 5, 1); APPLY BATCH",
        f"INSERT INTO three.locks (g, holder) VALUES ({g}, 'ann') IF NOT EXISTS",
        f"INSERT INTO three.converted (g, c, v) VALUES ({g}, 0, 1)",
        f"INSERT INTO three.hot (g, n, branch) VALUES ({g}, 0, 0)",
    ):
        execute(session, statement)
    # Transactions that wait for one key form bundles.
    increment = f"BEGIN TRANSACTION UPDATE three.hot SET n += 1 WHERE g = {g}; COMMIT TRANSACTION"
    for pending in [session.execute_async(increment) for _ in range(INCREMENTS)]:
        pending.result()
    assert branch_once(session, g) == b"2"


def branch_once(session: Session, g: int) -> bytes:
    """Returns the branch of a transaction with a fixed request id. A second execution would take the other one."""
    # More than 32 uses of stored values make it a metered plan.
    total = " + ".join(["r.branch"] * 20)
    text = (
        f"BEGIN TRANSACTION LET r = (SELECT branch FROM three.hot WHERE g = {g});"
        f" IF {total} > 0 THEN UPDATE three.hot SET branch = -1 WHERE g = {g};"
        f" ELSE UPDATE three.hot SET branch = {total} + 2 WHERE g = {g}; END IF COMMIT TRANSACTION"
    )
    payload = {"accord.request_id": bytes([g + 100]) * 16, "accord.branches": b""}
    return bytes(session.execute(text, custom_payload=payload).response_future.custom_payload["accord.branches"])


def snapshot(session: Session) -> Snapshot:
    """Every row of every table, and the schema."""
    queries = [f"SELECT * FROM three.{name}" for name in TABLES if name != "odd"]
    queries.append("SELECT g, deep, intAsBlob(hollow), fixed FROM three.odd")
    queries.append("SELECT g, c, writetime(v) FROM three.converted")
    for table in ("tables", "columns", "indexes", "dropped_columns"):
        queries.append(f"SELECT * FROM system_schema.{table} WHERE keyspace_name = 'three'")
    return {query: as_text(execute(session, query)) for query in queries}


def verify(session: Session, g: int) -> None:
    """Checks what a snapshot cannot show. None of its writes may have an effect."""
    assert branch_once(session, g) == b"2"
    execute(session, f"INSERT INTO three.kept (g, c, v) VALUES ({g}, 1, 1) USING TIMESTAMP 1")
    execute(session, "INSERT INTO three.converted (g, c, v) VALUES (0, 1, 1) USING TIMESTAMP 1")
    expected: dict[str, Rows] = {
        f"SELECT n, branch FROM three.hot WHERE g = {g}": [(INCREMENTS, 2)],
        f"SELECT g, c FROM three.notes WHERE topic = 'CAFE {g}'": [(g, 0)],
        f"SELECT g, c FROM three.notes ORDER BY x ANN OF [{g}, 8] LIMIT 1": [(g, 1)],
        f"SELECT c FROM three.kept WHERE g = {g}": [(5,)],
        "BEGIN TRANSACTION SELECT c FROM three.converted WHERE g = 0; COMMIT TRANSACTION": [(0,)],
        f"INSERT INTO three.locks (g, holder) VALUES ({g}, 'bob') IF NOT EXISTS": [(False, g, "ann")],
    }
    for query, rows in expected.items():
        found = execute(session, query)
        assert found == rows, f"{query}: {found}"
    assert execute(session, f"SELECT holder FROM three.locks WHERE g = {g}", ConsistencyLevel.SERIAL) == [("ann",)]
    ttl, now = session.execute(f"SELECT ttl(fixed), toUnixTimestamp(now()) FROM three.odd WHERE g = {g}").one()
    assert abs(now // 1000 + ttl - EXPIRY) < 60, f"the value expires at {now // 1000 + ttl}"
    for assignments in VIOLATIONS:
        try:
            session.execute(f"UPDATE three.checked SET {assignments} WHERE g = {g}")
        except InvalidRequest:
            continue
        raise AssertionError(f"no constraint refuses {assignments}")
