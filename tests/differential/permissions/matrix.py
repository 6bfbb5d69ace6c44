"""Runs each statement of `needs` without each permission that it needs, and with them at each level."""

from collections import defaultdict
from collections.abc import Iterable

from ..outcome import Outcome, Row
from ..wire import EXECUTE, QUERY, sized
from .needs import NEEDS, OTHER, A, B, Grant, Need, T, U
from .server import Server, outcome_of

TABLES = [resource.removeprefix("TABLE ") for resource in (T, U, A, B, OTHER)]


def levels(resource: str) -> list[str]:
    """The resource, followed by those whose permissions cover it."""
    match resource.split():
        case ["TABLE", name]:
            return [resource, *levels(f"ALL TABLES IN KEYSPACE {name.partition('.')[0]}")]
        case ["ALL", "TABLES", *_, keyspace]:
            return [resource, *levels(f"KEYSPACE {keyspace}")]
        case ["KEYSPACE", keyspace] if keyspace != "system_auth":
            return [resource, "ALL KEYSPACES"]
        case ["ROLE", _]:
            return [resource, "ALL ROLES"]
    return [resource]


def grantable(resource: str) -> list[str]:
    if "system_auth" in resource:
        return ["ALTER", "SELECT"]
    create = [] if resource.startswith(("TABLE", "ROLE")) else ["CREATE"]
    return [*create, "ALTER", "DROP", "AUTHORIZE", *(["DESCRIBE"] if "ROLE" in resource else ["SELECT", "MODIFY"])]


def all_but(missing: Grant, need: Need) -> list[Grant]:
    """All permissions on the statement's resources and on unrelated ones, except those that imply `missing`."""
    leaves = (T, U, OTHER, "ROLE bob", *(grant.resource for grant in need.grants))
    resources = sorted({level for leaf in leaves for level in levels(leaf)})
    implying = {Grant(missing.permission, level) for level in levels(missing.resource)}
    grants = (Grant(permission, resource) for resource in resources for permission in grantable(resource))
    return [grant for grant in grants if grant not in implying]


async def grant(server: Server, role: str, grants: Iterable[Grant]) -> None:
    permissions = defaultdict(set)
    for permission, resource in grants:
        permissions[resource].add(permission)
    await server.arrange(*(f"GRANT {', '.join(sorted(it))} ON {on} TO {role}" for on, it in permissions.items()))


async def revoke(server: Server, role: str, grants: Iterable[Grant]) -> None:
    for resource in sorted({grant.resource for grant in grants}):
        # Fails if the statement has dropped the resource.
        await outcome_of(server.admin.query(f"REVOKE ALL ON {resource} FROM {role}"))
    left = await server.admin.query("LIST ALL OF ann")
    assert not left.rows, f"{server.name}: permissions remain after REVOKE: {left}"


async def send(server: Server, need: Need, *, prepared: bool) -> Outcome:
    """Runs the statement as `ann`. A superuser prepares it."""
    ann = await server.connection("ann")
    heads = [sized(text.encode()) for text in ([need.cql] if isinstance(need.cql, str) else need.cql)]
    if prepared:
        heads = [(await server.admin.prepare(head))[0] for head in heads]
    if isinstance(need.cql, list):
        return await ann.batch(heads, prepared=prepared)
    opcode = EXECUTE if prepared else QUERY
    state = await server.admin.state_after_first_row(opcode, heads[0]) if need.later_page else None
    return await ann.fetch(opcode, heads[0], (), 5000, state)


async def attempt(server: Server, need: Need, situation: str, expected: str, *, prepared: bool) -> None:
    outcome = await outcome_of(send(server, need, prepared=prepared))
    what = f"{need.cql} ({'prepared' if prepared else 'query'}) {situation}"
    server.expect("denied" if expected == "unauthorized" else "allowed", what, outcome.kind, expected, outcome.message)


async def snapshot(server: Server, tables: Iterable[str]) -> list[tuple[Row, ...]]:
    reads = [f"SELECT * FROM {table} WHERE p IN (1, 2, 3)" for table in tables]
    reads += ["DESCRIBE KEYSPACES", "DESCRIBE KEYSPACE perm", "SELECT * FROM system_auth.roles", "LIST ALL OF bob"]
    return [(await server.admin.query(read)).rows for read in reads]


async def check_denied(server: Server, need: Need, tables: list[str]) -> None:
    before = await snapshot(server, tables)
    for missing in need.grants:
        await grant(server, "ann", grants := all_but(missing, need))
        for prepared in (False, True):
            await attempt(server, need, f"without {missing}", "unauthorized", prepared=prepared)
        await revoke(server, "ann", grants)
    server.expect("unchanged", f"state after denying {need.cql}", await snapshot(server, tables), before)


async def check(server: Server, need: Need) -> None:
    tables = [table for table in TABLES if table in str(need.cql)]
    rows = [f"INSERT INTO {table} (p, v, l) VALUES ({p}, 1, [1])" for table in tables for p in (1, 2)]
    rows += [f"DELETE FROM {table} WHERE p = 3" for table in tables]
    chains = [(permission, levels(resource)) for permission, resource in need.grants]
    # Schema changes are slow, so the grantee and the form of the request vary along with the level.
    for level in range(max([2, *(len(chain) for _, chain in chains)])):
        await server.arrange(*rows, need.before)
        if level == 1 and need.grants:
            # The denials follow a success on the same connection, so a stale cache would allow them.
            await check_denied(server, need, tables)
        grants = [Grant(permission, chain[min(level, len(chain) - 1)]) for permission, chain in chains]
        grantee = ("ann", "staff", "team", "ann")[level]
        await grant(server, grantee, grants)
        await attempt(server, need, f"after granting {grants} to {grantee}", need.kind, prepared=level % 2 == 0)
        await server.arrange(need.after)
        await revoke(server, grantee, grants)


async def check_matrix(server: Server) -> None:
    await server.reset_roles()
    await server.arrange("GRANT staff TO team", "GRANT team TO ann")
    for need in NEEDS:
        await check(server, need)
