"""A server under test, with its tables and one connection for each role."""

from collections import Counter
from collections.abc import AsyncIterator, Awaitable
from contextlib import asynccontextmanager

from ..outcome import Outcome
from ..wire import Connection, Login, ServerError
from .answer import answer

PASSWORD = "p"
# Cassandra's hash of PASSWORD at the lowest cost, which keeps logins fast.
CAN_LOG_IN = "LOGIN = true AND HASHED PASSWORD = '$2a$04$NTjkDziqXDcjdk06tYCwWO.5.ELXpheYb0sYG3wpOqG.Z4JHFess2'"
REPLICATION = "replication = {'class': 'SimpleStrategy', 'replication_factor': 1}"
COLUMNS = "(p int PRIMARY KEY, v int, l list<int>)"

USERS = ("ann", "bob")
GROUPS = ("team", "staff")
# Roles that only some tests create.
EXTRA_ROLES = ("boss", "extra", "Extra", "a/b")

SCHEMA = (
    "DROP KEYSPACE IF EXISTS perm_new",
    f"CREATE KEYSPACE IF NOT EXISTS perm WITH {REPLICATION}",
    f"CREATE KEYSPACE IF NOT EXISTS perm_other WITH {REPLICATION}",
    *(f"CREATE TABLE IF NOT EXISTS {table} {COLUMNS}" for table in ("perm.t", "perm.u", "perm_other.t")),
    *(f"CREATE TABLE IF NOT EXISTS perm.{table} {COLUMNS} WITH transactional_mode = 'full'" for table in "ab"),
)


async def outcome_of(request: Awaitable[Outcome]) -> Outcome:
    try:
        return await request
    except ServerError as error:
        return error.outcome


class Server:
    def __init__(self, name: str, contact: str, admin: Connection) -> None:
        self.name = name
        self.contact = contact
        self.admin = admin
        self.connections: dict[str, Connection] = {}
        self.checks: Counter[str] = Counter()
        self.failures = 0

    async def arrange(self, *statements: str) -> None:
        """Runs statements that must succeed, as the first superuser."""
        for statement in filter(None, statements):
            await self.admin.query(statement)

    async def drop_roles(self) -> None:
        for role in ("root", *USERS, *GROUPS, *EXTRA_ROLES):
            self.disconnect(role)
            await self.arrange(f"DROP ROLE IF EXISTS '{role}'")

    async def reset_roles(self) -> None:
        """Leaves the superuser `root`, and the users and groups without any grants."""
        await self.drop_roles()
        await self.arrange(
            f"CREATE ROLE root WITH SUPERUSER = true AND {CAN_LOG_IN}",
            *(f"CREATE ROLE {user} WITH {CAN_LOG_IN}" for user in USERS),
            *(f"CREATE ROLE {group}" for group in GROUPS),
        )

    async def connection(self, role: str) -> Connection:
        if role not in self.connections:
            self.connections[role] = await Connection.open(self.contact, Login(role, PASSWORD))
        return self.connections[role]

    def disconnect(self, role: str) -> None:
        if connection := self.connections.pop(role, None):
            connection.close()

    async def ask(self, role: str, statement: str) -> tuple[list[str], str]:
        """Returns the answer and any error message. `LOGIN password` tries a login on a new connection."""
        try:
            if statement.startswith("LOGIN "):
                (await Connection.open(self.contact, Login(role, statement.removeprefix("LOGIN ")))).close()
                return ["ok"], ""
            connection = await self.connection(role)
            outcome = await connection.query(statement)
        except ServerError as error:
            return answer(error.outcome), str(error)
        return answer(outcome, warned=statement.startswith(("GRANT", "REVOKE")) and bool(connection.warnings)), ""

    def expect(self, part: str, what: str, got: object, expected: object, message: str = "") -> bool:
        self.checks[part] += 1
        if got != expected:
            self.failures += 1
            print(f"{self.name}: {what}\n  expected {expected}\n  got      {got} {message}", flush=True)
        return got == expected


@asynccontextmanager
async def open_server(name: str, contact: str, login: Login) -> AsyncIterator[Server]:
    server = Server(name, contact, await Connection.open(contact, login))
    try:
        await server.arrange(*SCHEMA)
        yield server
    finally:
        await server.drop_roles()
        server.admin.close()
