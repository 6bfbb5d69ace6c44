"""Compares the two servers on sequences of role statements that are drawn from a seed."""

import re
from random import Random

from .matrix import grantable, levels
from .needs import OTHER, SET_OTHER, SET_T, T, U
from .server import CAN_LOG_IN, GROUPS, USERS, Server

STATEMENTS_PER_SEQUENCE = 100
ROLES = (*USERS, *GROUPS, "extra")
DATA = (*levels(T), U, OTHER, "KEYSPACE perm_other", "TABLE perm.missing")
PERMISSIONS = ("CREATE", "ALTER", "DROP", "SELECT", "MODIFY", "AUTHORIZE", "DESCRIBE")
USES = ("SELECT v FROM perm.t WHERE p = 0", SET_T, SET_OTHER, "DELETE FROM perm.u WHERE p = 0 IF EXISTS")
FINAL_STATE = ("LIST ROLES", "LIST ALL", *(f"LIST ROLES OF {role} NORECURSIVE" for role in ROLES))


def draw_statement(rng: Random) -> str:
    def maybe(text: str) -> str:
        return rng.choice(("", text))

    role, other = rng.choices(ROLES, k=2)
    resource = rng.choice((*DATA, *["ALL ROLES", f"ROLE {other}"] * 3))
    choices = PERMISSIONS if rng.random() < 0.2 else grantable(resource)
    permissions = "ALL" if rng.random() < 0.15 else ", ".join(rng.sample(choices, rng.randint(1, 4)))
    superuser = f"SUPERUSER = {rng.random() < 0.3}"
    weights = {
        f"CREATE ROLE{maybe(' IF NOT EXISTS')} {role} WITH {CAN_LOG_IN}{maybe(f' AND {superuser}')}": 3,
        f"ALTER ROLE{maybe(' IF EXISTS')} {role} WITH {rng.choice((superuser, f'LOGIN = {rng.random() < 0.8}'))}": 2,
        f"DROP {rng.choice(('ROLE', 'USER'))}{maybe(' IF EXISTS')} {role}": 1,
        f"GRANT {other} TO {role}": 4,
        f"REVOKE {other} FROM {role}": 2,
        f"GRANT {permissions} ON {resource} TO {role}": 10,
        f"REVOKE {permissions} ON {resource} FROM {role}": 3,
        f"LIST ROLES{maybe(f' OF {role}')}{maybe(' NORECURSIVE')}": 2,
        f"LIST {maybe(permissions) or 'ALL'}{maybe(f' ON {resource}')}{maybe(f' OF {role}')}{maybe(' NORECURSIVE')}": 4,
        f"LIST {maybe('SUPER')}USERS": 1,
        rng.choice(USES): 4,
    }
    return rng.choices(list(weights), list(weights.values()))[0]


async def differs_deliberately(cassandra: Server, role: str, statement: str) -> bool:
    """Whether `disabled-role` or `superuser-role` of listed.py applies. The scripts test those."""

    async def names(listing: str) -> list[str]:
        return [(row[0] or b"").decode() for row in (await cassandra.admin.query(listing)).rows]

    if role == "root":
        return False
    if target := re.match(r"(?:ALTER ROLE(?: IF EXISTS)?|GRANT|REVOKE) ([a-z]+) ", statement):
        superusers = await names("LIST SUPERUSERS")
        if target[1] in superusers and role not in superusers:
            return True
    return role not in await names("LIST USERS")


async def compare_sequence(ours: Server, theirs: Server, seed: str) -> None:
    """Stops at the first difference, and prints the changes that led to it."""
    rng = Random(seed)
    steps = [(rng.choice(("root", "root", *USERS)), draw_statement(rng)) for _ in range(STATEMENTS_PER_SEQUENCE)]
    for server in (ours, theirs):
        await server.reset_roles()
    changes = ""
    for drawn_role, statement in [*steps, *(("root", read) for read in FINAL_STATE)]:
        role = "root" if await differs_deliberately(theirs, drawn_role, statement) else drawn_role
        (got, message), (expected, _) = await ours.ask(role, statement), await theirs.ask(role, statement)
        line = f"\n    {role}: {statement}"
        if not ours.expect("drawn", f"sequence {seed}{changes}{line}", got, expected, message):
            return
        if not message and not statement.startswith(("LIST", *USES)):
            changes += line
        if not message and statement.startswith("DROP"):
            for server in (ours, theirs):
                server.disconnect(statement.split()[-1])
