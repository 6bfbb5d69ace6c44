"""Runs SimpleBank through the Python driver and prints "ok" on success. Arguments: HOST PORT PROTOCOL_VERSION."""

import sys
from typing import Any

from cassandra import AlreadyExists, InvalidRequest
from cassandra.cluster import EXEC_PROFILE_DEFAULT, Cluster, ExecutionProfile, ResultSet
from cassandra.policies import RoundRobinPolicy, TokenAwarePolicy
from cassandra.protocol import SyntaxException
from cassandra.query import dict_factory

# A customer id, or "?" for a bind marker.
Customer = int | str

host, port, version = sys.argv[1], int(sys.argv[2]), int(sys.argv[3])
profile = ExecutionProfile(
    load_balancing_policy=TokenAwarePolicy(RoundRobinPolicy()), row_factory=dict_factory, request_timeout=60
)
# Long timeouts allow for slow machines. The test refreshes schema metadata explicitly before it checks it.
cluster = Cluster(
    [host],
    port=port,
    protocol_version=version,
    execution_profiles={EXEC_PROFILE_DEFAULT: profile},
    connect_timeout=60,
    control_connection_timeout=60,
    schema_event_refresh_window=-1,
)
session = cluster.connect()
assert cluster.metadata.cluster_name == "one", cluster.metadata.cluster_name
assert cluster.metadata.token_map is not None
assert session.cluster.protocol_version == version

session.execute("CREATE KEYSPACE bank WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}")
session.set_keyspace("bank")
create = (
    "CREATE TABLE accounts (id bigint, kind text, balance bigint, PRIMARY KEY (id, kind))"
    " WITH transactional_mode = 'full'"
)
session.execute(create)
try:
    session.execute(create)
    raise SystemExit("the duplicate CREATE TABLE succeeded")
except AlreadyExists as error:
    assert (error.keyspace, error.table) == ("bank", "accounts"), error
cluster.refresh_schema_metadata()
table = cluster.metadata.keyspaces["bank"].tables["accounts"]
assert [c.name for c in table.partition_key] == ["id"], table.partition_key
assert [c.name for c in table.clustering_key] == ["kind"], table.clustering_key
assert table.columns["balance"].cql_type == "bigint"
assert not table.is_compact_storage
assert "local" in cluster.metadata.keyspaces["system"].tables

insert = session.prepare("INSERT INTO accounts (id, kind, balance) VALUES (?, ?, ?)")
assert insert.routing_key_indexes == [0], insert.routing_key_indexes
for customer in range(1, 5):
    for kind in ("CHECKING", "SAVINGS"):
        session.execute(insert, (customer, kind, 1000))


def let(name: str, id: Customer) -> str:
    return f"LET {name} = (SELECT balance FROM accounts WHERE id={id} AND kind='CHECKING');"


def update(sign: str, amount: int, id: Customer, kind: str = "CHECKING") -> str:
    return f"UPDATE accounts SET balance {sign}= {amount} WHERE id={id} AND kind='{kind}';"


def txn(*parts: str) -> str:
    return "BEGIN TRANSACTION\n  " + "\n  ".join(parts) + "\nCOMMIT TRANSACTION;"


def balance(a: Customer) -> str:
    savings = f"LET sav = (SELECT balance FROM accounts WHERE id={a} AND kind='SAVINGS');"
    return txn(let("chk", a), savings, "SELECT chk.balance, sav.balance;")


def transfer(a: Customer) -> str:
    return txn(update("-", 1, a), update("+", 1, a, "SAVINGS"))


def audit(a1: Customer, a2: Customer) -> str:
    return txn(let("a1", a1), let("a2", a2), "SELECT a1.balance, a2.balance;")


def payment(a1: Customer, a2: Customer) -> str:
    return txn(update("-", 1, a1), update("+", 1, a2))


def payroll(a1: Customer, a2: Customer, a3: Customer, a4: Customer) -> str:
    return txn(update("-", 3, a1), *(update("+", 1, a) for a in (a2, a3, a4)))


def rows(result: ResultSet) -> list[tuple[Any, ...]]:
    return [tuple(row.values()) for row in result]


# With literals.
assert rows(session.execute(balance(1))) == [(1000, 1000)]
assert rows(session.execute(transfer(1))) == []
assert rows(session.execute(payment(1, 2))) == []
assert rows(session.execute(payroll(1, 2, 3, 4))) == []
assert rows(session.execute(audit(1, 2))) == [(995, 1002)]

# With markers.
prepared = {
    "balance": session.prepare(balance("?")),
    "transfer": session.prepare(transfer("?")),
    "audit": session.prepare(audit("?", "?")),
    "payment": session.prepare(payment("?", "?")),
    "payroll": session.prepare(payroll("?", "?", "?", "?")),
}
session.execute(prepared["transfer"], (2, 2))
session.execute(prepared["payment"], (2, 3))
session.execute(prepared["payroll"], (3, 4, 1, 2))
result = session.execute(prepared["balance"], (2, 2))
assert rows(result) == [(1001, 1001)], rows(result)
assert result.column_names == ["chk.balance", "sav.balance"], result.column_names
assert rows(session.execute(prepared["audit"], (3, 4))) == [(999, 1002)]

# The transactions only move money, so the total is unchanged.
total = sum(sum(rows(session.execute(prepared["balance"], (a, a)))[0]) for a in range(1, 5))
assert total == 8000, total

# Concurrent requests on one connection.
futures = [session.execute_async(prepared["payment"], (1 + i % 4, 1 + (i + 1) % 4)) for i in range(500)]
for future in futures:
    future.result()
total = sum(sum(rows(session.execute(prepared["balance"], (a, a)))[0]) for a in range(1, 5))
assert total == 8000, total

# A response has a trace payload only if the request asked for one.
future = session.execute_async(payment(1, 2), custom_payload={"accord.trace": b"1"})
future.result()
assert future.custom_payload["accord.path"] == b"fast", future.custom_payload
assert future.custom_payload["accord.txn_id"].startswith(b"["), future.custom_payload
future = session.execute_async(payment(1, 2))
future.result()
assert future.custom_payload is None

# Protocol-level tracing, as cqlsh's TRACING ON uses.
trace = session.execute(payment(1, 2), trace=True).get_query_trace()
assert trace.duration is not None and trace.events[-1].description == "answered", trace
assert trace.parameters["path"] == "fast", trace.parameters

# Incrementing a missing row fails, or returns a warning if the table is not strict.
try:
    session.execute(payment(1, 99))
except InvalidRequest as error:
    assert "finds no row" in str(error), error
else:
    raise SystemExit("the payment to a missing account succeeded")
session.execute("ALTER TABLE accounts WITH strict = false")
future = session.execute_async(payment(1, 99))
future.result()
assert future.warnings and "accounts" in future.warnings[0], future.warnings

# Nulls, plain reads, named values.
session.execute(insert, (9, "CHECKING", None))
assert rows(session.execute("SELECT balance FROM accounts WHERE id = 9 AND kind = 'CHECKING'")) == [(None,)]
assert len(rows(session.execute("SELECT * FROM accounts WHERE id = %s", (1,)))) == 2

for text, expected in [
    ("SELEC", SyntaxException),
    ("SELECT * FROM nowhere WHERE id = 1", InvalidRequest),
    ("SELECT * FROM system.nothing", InvalidRequest),
]:
    try:
        session.execute(text)
        raise SystemExit(f"accepted: {text}")
    except expected:
        pass

# A large value crosses segments.
session.execute("CREATE TABLE texts (k int PRIMARY KEY, v text) WITH transactional_mode = 'full'")
put = session.prepare("INSERT INTO texts (k, v) VALUES (?, ?)")
get = session.prepare("SELECT v FROM texts WHERE k = ?")
for size in (0, 131_000, 131_071, 131_072, 400_000):
    session.execute(put, (size, "x" * size))
    assert rows(session.execute(get, (size,))) == [("x" * size,)], size

session.execute("DROP TABLE texts")
cluster.refresh_schema_metadata()
assert "texts" not in cluster.metadata.keyspaces["bank"].tables
session.execute("DROP KEYSPACE bank")
cluster.shutdown()
print("ok")
