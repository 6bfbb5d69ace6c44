"""The permissions that each kind of statement needs."""

from dataclasses import dataclass
from typing import NamedTuple

from .server import COLUMNS, REPLICATION


class Grant(NamedTuple):
    permission: str
    resource: str


@dataclass(frozen=True)
class Need:
    """`grants` are necessary and sufficient for `cql` to give a result of `kind`."""

    # A list is sent as a BATCH message.
    cql: str | list[str]
    grants: list[Grant]
    kind: str = "void"
    # Run by a superuser. `before`, `cql` and `after` together leave the schema and the roles unchanged.
    before: str = ""
    after: str = ""
    # Continues after a page that a superuser has read.
    later_page: bool = False


def on(resource: str, *permissions: str) -> list[Grant]:
    return [Grant(permission, resource) for permission in permissions]


def transaction(body: str) -> str:
    return f"BEGIN TRANSACTION {body} COMMIT TRANSACTION"


T, U, A, B, OTHER = "TABLE perm.t", "TABLE perm.u", "TABLE perm.a", "TABLE perm.b", "TABLE perm_other.t"
TABLES = "ALL TABLES IN KEYSPACE perm"
READ, WRITE = on(T, "SELECT"), on(T, "MODIFY")
SET_T, SET_U, SET_A, SET_B = (f"UPDATE perm.{table} SET v = 7 WHERE p = 1" for table in "tuab")
SET_OTHER = "UPDATE perm_other.t SET v = 7 WHERE p = 1"
DELETE_L = "DELETE l FROM perm.t WHERE p = 1"
LET_A, LET_B = (f"LET {table} = (SELECT * FROM perm.{table} WHERE p = 1);" for table in "ab")

DATA = (
    Need("SELECT * FROM perm.t WHERE p = 1", READ, "rows"),
    Need("SELECT ttl(v) FROM perm.t WHERE p IN (1, 2)", READ, "rows"),
    Need("SELECT * FROM perm.t WHERE p IN ()", READ, "rows"),
    Need("SELECT * FROM perm.t", READ, "rows"),
    Need("SELECT * FROM perm.t", READ, "rows", later_page=True),
    Need("SELECT count(*) FROM perm.t WHERE token(p) > 0", READ, "rows"),
    Need("SELECT p FROM perm.t WHERE v = 1 ALLOW FILTERING", READ, "rows"),
    Need("INSERT INTO perm.t (p, v) VALUES (1, 7)", WRITE),
    Need("""INSERT INTO perm.t JSON '{"p": 1, "v": 7}'""", WRITE),
    Need(SET_T, WRITE),
    Need("UPDATE perm.t SET v = 7 WHERE p IN ()", WRITE),
    Need("UPDATE perm.t SET l = l - [1] WHERE p = 1", WRITE),
    Need("UPDATE perm.t SET l[0] = 7 WHERE p = 1", WRITE),
    Need(DELETE_L, WRITE),
    Need("DELETE FROM perm.t WHERE p = 1", WRITE),
    Need("TRUNCATE perm.t", WRITE),
    Need("INSERT INTO perm.t (p) VALUES (3) IF NOT EXISTS", READ + WRITE, "rows"),
    Need("""INSERT INTO perm.t JSON '{"p": 1}' IF NOT EXISTS""", READ + WRITE, "rows"),
    Need(f"{SET_T} IF v = 1", READ + WRITE, "rows"),
    Need(f"{SET_T} IF EXISTS", READ + WRITE, "rows"),
    Need(f"{DELETE_L} IF v = 0", READ + WRITE, "rows"),
    Need("DELETE FROM perm.t WHERE p = 1 IF EXISTS", READ + WRITE, "rows"),
    Need(f"BEGIN BATCH {SET_T}; {SET_U} APPLY BATCH", WRITE + on(U, "MODIFY")),
    Need(f"BEGIN UNLOGGED BATCH {SET_T}; {SET_OTHER} APPLY BATCH", WRITE + on(OTHER, "MODIFY")),
    Need(f"BEGIN BATCH {DELETE_L}; {SET_T} IF v = 1 APPLY BATCH", READ + WRITE, "rows"),
    Need([SET_T, SET_U, SET_OTHER], WRITE + on(U, "MODIFY") + on(OTHER, "MODIFY")),
    Need([DELETE_L, f"{SET_T} IF v = 1"], READ + WRITE, "rows"),
    Need(transaction("SELECT * FROM perm.a WHERE p = 1;"), on(A, "SELECT"), "rows"),
    Need(transaction(f"{LET_A} {LET_B} SELECT a.v, b.v;"), on(A, "SELECT") + on(B, "SELECT"), "rows"),
    Need(transaction(f"{SET_A}; DELETE FROM perm.b WHERE p = 2;"), on(A, "MODIFY") + on(B, "MODIFY")),
    Need(transaction("UPDATE perm.a SET v += 1 WHERE p = 1;"), on(A, "MODIFY")),
    Need(transaction(f"{LET_A} {SET_A};"), on(A, "SELECT", "MODIFY")),
    Need(transaction(f"{LET_A} IF a.v = 0 THEN {SET_B}; END IF"), on(A, "SELECT") + on(B, "MODIFY")),
    Need(transaction(f"{LET_A} UPDATE perm.b SET v += a.v WHERE p = 1;"), on(A, "SELECT") + on(B, "MODIFY")),
    Need(transaction(f"SELECT v FROM perm.a WHERE p = 1; {SET_B};"), on(A, "SELECT") + on(B, "MODIFY"), "rows"),
)

CREATE_KEYSPACE, DROP_KEYSPACE = f"CREATE KEYSPACE perm_new WITH {REPLICATION}", "DROP KEYSPACE perm_new"
CREATE_TABLE, DROP_TABLE = f"CREATE TABLE perm.fresh {COLUMNS}", "DROP TABLE perm.fresh"
CREATE_TYPE, DROP_TYPE = "CREATE TYPE perm.point (x int)", "DROP TYPE perm.point"
ADD_COLUMN, DROP_COLUMN = "ALTER TABLE perm.u ADD w int", "ALTER TABLE perm.u DROP w"
NO_COMMENT = "ALTER TABLE perm.u WITH comment = ''"

SCHEMA = (
    Need(CREATE_KEYSPACE, on("ALL KEYSPACES", "CREATE"), "ok", after=DROP_KEYSPACE),
    Need(DROP_KEYSPACE, on("KEYSPACE perm_new", "DROP"), "ok", before=CREATE_KEYSPACE),
    Need(CREATE_TABLE, on(TABLES, "CREATE"), "ok", after=DROP_TABLE),
    Need(f"CREATE TABLE IF NOT EXISTS perm.t {COLUMNS}", on(TABLES, "CREATE")),
    Need(DROP_TABLE, on("TABLE perm.fresh", "DROP"), "ok", before=CREATE_TABLE),
    Need("DROP TABLE IF EXISTS perm.missing", on(TABLES, "DROP")),
    Need(CREATE_TYPE, on(TABLES, "CREATE"), "ok", after=DROP_TYPE),
    Need(DROP_TYPE, on(TABLES, "DROP"), "ok", before=CREATE_TYPE),
    Need(ADD_COLUMN, on(U, "ALTER"), "ok", after=DROP_COLUMN),
    Need(DROP_COLUMN, on(U, "ALTER"), "ok", before=ADD_COLUMN),
    Need("ALTER TABLE perm.u RENAME p TO q", on(U, "ALTER"), "ok", after="ALTER TABLE perm.u RENAME q TO p"),
    Need("ALTER TABLE perm.u WITH comment = 'new'", on(U, "ALTER"), "ok", after=NO_COMMENT),
    Need("COMMENT ON TABLE perm.u IS 'new'", on(U, "ALTER"), "ok", after=NO_COMMENT),
)

AUTH_TABLES = ("roles", "role_members", "role_permissions", "resource_role_permissons_index")
PUBLIC_TABLES = (
    *(f"system.{table}" for table in ("local", "peers", "peers_v2")),
    *(f"system_schema.{table}" for table in ("keyspaces", "tables", "columns", "types", "indexes", "views")),
    *(f"system_virtual_schema.{table}" for table in ("keyspaces", "tables", "columns")),
)

METADATA = (
    Need("USE perm", [], "ok"),
    *(Need(f"DESCRIBE {what}", [], "rows") for what in ("CLUSTER", "KEYSPACES", "KEYSPACE perm", T)),
    *(Need(f"SELECT * FROM {table} LIMIT 1", [], "rows") for table in PUBLIC_TABLES),
    *(Need(f"SELECT * FROM system_auth.{it}", on(f"TABLE system_auth.{it}", "SELECT"), "rows") for it in AUTH_TABLES),
)

CREATE_ROLE, DROP_ROLE, EXTRA = "CREATE ROLE extra", "DROP ROLE extra", "ROLE extra"


def grant_and_revoke(what: str, grants: list[Grant]) -> tuple[Need, Need]:
    grant, revoke = f"GRANT {what} TO bob", f"REVOKE {what} FROM bob"
    return Need(grant, grants, after=revoke), Need(revoke, grants, before=grant)


ROLES = (
    Need(CREATE_ROLE, on("ALL ROLES", "CREATE"), after=DROP_ROLE),
    Need("CREATE USER extra NOSUPERUSER", on("ALL ROLES", "CREATE"), after=DROP_ROLE),
    Need("CREATE ROLE IF NOT EXISTS bob", on("ALL ROLES", "CREATE")),
    Need("ALTER ROLE extra WITH LOGIN = true", on(EXTRA, "ALTER"), before=CREATE_ROLE, after=DROP_ROLE),
    Need("ALTER USER extra WITH PASSWORD 'q'", on(EXTRA, "ALTER"), before=CREATE_ROLE, after=DROP_ROLE),
    Need(DROP_ROLE, on(EXTRA, "DROP"), before=CREATE_ROLE),
    Need("DROP USER extra", on(EXTRA, "DROP"), before=CREATE_ROLE),
    Need("DROP ROLE IF EXISTS missing", on("ALL ROLES", "DROP")),
    *grant_and_revoke("staff", on("ROLE staff", "AUTHORIZE")),
    *grant_and_revoke(f"SELECT, MODIFY ON {T}", on(T, "AUTHORIZE", "SELECT", "MODIFY")),
    *grant_and_revoke(f"DROP ON {TABLES}", on(TABLES, "AUTHORIZE", "DROP")),
    *grant_and_revoke("CREATE ON KEYSPACE perm", on("KEYSPACE perm", "AUTHORIZE", "CREATE")),
    *grant_and_revoke("AUTHORIZE ON ALL KEYSPACES", on("ALL KEYSPACES", "AUTHORIZE")),
    *grant_and_revoke("ALTER ON ROLE staff", on("ROLE staff", "AUTHORIZE", "ALTER")),
    *grant_and_revoke("DESCRIBE ON ALL ROLES", on("ALL ROLES", "AUTHORIZE", "DESCRIBE")),
    Need("LIST ROLES", [], "rows"),
    Need("LIST USERS", [], "rows"),
    Need("LIST ROLES OF staff", [], "rows"),
    Need("LIST ROLES OF bob", on("ALL ROLES", "DESCRIBE"), "rows"),
    Need("LIST SUPERUSERS", on("ALL ROLES", "DESCRIBE"), "rows"),
    Need("LIST ALL PERMISSIONS OF ann", []),
    Need("LIST ALL PERMISSIONS OF bob", on("ROLE bob", "DESCRIBE")),
    Need("LIST ALL PERMISSIONS", on("ALL ROLES", "DESCRIBE"), "rows"),
)

NEEDS = DATA + SCHEMA + ROLES + METADATA
