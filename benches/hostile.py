"""Sends generated bursts of hostile requests to four nodes of 1 GiB each. Needs Linux.

A burst is a statement, a kind of table and a crowd of connections. The same nodes take all bursts, so their caches are
full. The run fails if a node or the gateway ends, or if its resident memory has ever passed the limit.

Run it from the repository's root: python3 -m benches.hostile --help
"""

import argparse
import asyncio
import random
import re
import resource
import struct
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import NamedTuple

from benches.abuse import MEGABYTE, numbers, repeated
from benches.usage import kibibytes
from tests.differential.wire import (
    BATCH,
    ERROR,
    HAS_WARNINGS,
    HEADER,
    PREPARE,
    QUERY,
    Body,
    Connection,
    ServerError,
    parameters,
    sized,
)
from tests.hardened.cluster import NODES, FourNodes
from tests.launcher import HOST, replication

LIMIT_MIB = 1024
COLUMNS = "id int PRIMARY KEY, s blob, v int, n set<int>"
# Verified statements go through a gateway. Hardened ones go to a node, which takes only reads of named partitions.
TABLES = {"transactional": "k.t", "quorum": "k.q", "hardened": "h.t", "verified": "h.t"}
# The partitions from 0 have 1 MB each. One more has the largest value, and one fits the smallest allowance.
LARGE_ROWS, HUGE, MEDIUM = 200, -1, -2
# The rows of 4 MB in the only partition of each wide table.
WIDE_ROWS = 30
SERIAL = 8
RECOVERY_S = 600
CHUNK = 1 << 16
# A node expects small results on a connection that has had this many.
SMALL_READS = 50
FAILURES = {0x0000: "server error", 0x1000: "Unavailable", 0x1001: "Overloaded", 0x2200: "Invalid"}
FAILURES |= {0x1100: "timeout", 0x1200: "timeout"}


class Crowd(NamedTuple):
    connections: int
    pipelined: int
    reads_responses: bool = True
    uses_all_nodes: bool = False

    def __str__(self) -> str:
        manner = ("" if self.reads_responses else " unread") + (" on all nodes" if self.uses_all_nodes else "")
        return f"{self.connections} x {self.pipelined}{manner}"


CROWDS = (
    Crowd(10, 1),
    Crowd(4, 2000),
    Crowd(1000, 4),
    Crowd(200, 50, reads_responses=False),
    Crowd(100, 20, uses_all_nodes=True),
)


def envelope(opcode: int, body: bytes) -> bytes:
    return HEADER.pack(4, 0, 0, opcode, len(body)) + body


def query(text: str, *values: bytes) -> bytes:
    return envelope(QUERY, sized(text.encode()) + parameters(values, 5000, None))


def large_rows(table: str) -> Iterator[tuple[str, bytes]]:
    """Statements that make ever more large rows, or one row ever larger, and that read them. No value compresses."""
    noise = random.Random(0).randbytes(15 * len(MEGABYTE))
    lists = {"15 MB": [noise], "1 MB": [noise[: len(MEGABYTE)]], "30 kB": [noise[:30_000]]}
    lists |= {f"{count:,} items": [b"x"] * count for count in (400_000, 3_000_000)}
    for key, (name, items) in enumerate(lists.items()):
        value = struct.pack(">i", len(items)) + b"".join(map(sized, items))
        yield f"large rows, append {name}", query(f"UPDATE {table}_large SET l = l + ? WHERE id = 0x0{key}", value)
    keys = ", ".join(f"0x0{key}" for key in range(len(lists)))
    yield "large rows, insert", query(f"INSERT INTO {table}_large (id, s) VALUES (uuidAsBlob(uuid()), ?)", noise)
    yield "large rows, rewrite", query(f"DELETE v FROM {table}_large WHERE id IN ({keys})")
    yield "large rows, read", query(f"SELECT v FROM {table}_large WHERE id IN ({keys})")
    yield "large rows, scan", query(f"SELECT * FROM {table}_large")


def many_elements(table: str) -> Iterator[tuple[str, bytes]]:
    """Collections of small elements, up to as many as fit a request. The set has an index."""
    update = f"UPDATE {table}_many SET"
    for count in (600_000, 2_200_000):
        value = struct.pack(">i", count) + b"".join(sized(item.to_bytes(3)) for item in range(count))
        for change in ("l = ?", "n = ?", "n = n + ?", "n = n - ?"):
            # In a partition that another burst has filled, the statement would be refused before it runs.
            name = f"many elements, {change} with {count:,}"
            yield name, query(f"{update} {change} WHERE id = ?", value, name.encode())
    items = ", ".join(f"0x{item:04x}" for item in range(65_535))
    yield "many elements, under a long key", query(f"{update} n = {{{items}}} WHERE id = ?", b"k" * 60_000)
    yield "many elements, look up", query(f"SELECT id FROM {table}_many WHERE n CONTAINS 0x000001")
    if table == TABLES["transactional"]:
        yield "many elements, edit a stored list", query(f"{update} l[0] = 0x01 WHERE id = 0x00")
        yield "many elements, write times", query(f"SELECT writetime(l) FROM {table}_many WHERE id = 0x00")
        copy = f"LET a = (SELECT l FROM {table}_many WHERE id = 0x00); {update} l += a.l WHERE id = 0x02;"
        yield "many elements, append a reference", query(f"BEGIN TRANSACTION {copy} COMMIT TRANSACTION")


def requests(kind: str) -> Iterator[tuple[str, bytes]]:
    """The names and envelopes of the statements for this kind of table."""
    table = TABLES[kind]
    yield "read 60 kB", query(f"SELECT s FROM {table} WHERE id = {MEDIUM}")
    yield "read 1 MB", query(f"SELECT s FROM {table} WHERE id = 1")
    yield "read 200 large rows", query(f"SELECT * FROM {table} WHERE id IN ({numbers(LARGE_ROWS)})")
    yield "read 10,000 keys", query(f"SELECT v FROM {table} WHERE id IN ({numbers(10_000)})")
    yield "select 4,000 times", query(f"SELECT {repeated('s', 4000)} FROM {table} WHERE id = 1")
    yield "print 1 MB", query(f"SELECT {repeated('toJson(s)', 7)} FROM {table} WHERE id = 1")
    if kind == "hardened":
        return
    yield "scan", query(f"SELECT * FROM {table}")
    yield "write 1 MB", query(f"UPDATE {table} SET s = ? WHERE id = 2", MEGABYTE)
    if kind == "verified":
        return
    keys = ", ".join(map(str, range(1000, 11_000)))
    yield "read 15 MB", query(f"SELECT s FROM {table} WHERE id = {HUGE}")
    yield "write 15 MB", query(f"UPDATE {table} SET s = ? WHERE id = {HUGE}", 15 * MEGABYTE)
    yield "bind 1 MB 15 times", query(f"UPDATE {table} SET s = ? WHERE id IN ({numbers(15)})", MEGABYTE)
    yield "write 10,000 keys", query(f"UPDATE {table} SET v = 1 WHERE id IN ({keys})")
    yield "write 65,535 items", query(f"UPDATE {table} SET n = {{{numbers(65_535)}}} WHERE id = -3")
    yield "test 1 MB", query(f"UPDATE {table} SET v = 1 WHERE id = 3 IF s = 0x00")
    texts = [f"UPDATE {table} SET v = 1 WHERE id = {key}".encode() for key in range(1000, 6000)]
    members = b"".join(b"\0" + sized(text) + b"\0\0" for text in texts)
    yield "batch 5,000 texts", envelope(BATCH, struct.pack(">BH", 0, len(texts)) + members + parameters((), 0, None))
    yield "edit 200 large rows", query(f"UPDATE {table} SET l = l - [1] WHERE id IN ({numbers(LARGE_ROWS)})")
    yield "read a wide partition", query(f"SELECT c FROM {table}_wide WHERE id = 0")
    yield from large_rows(table)
    yield from many_elements(table)
    nulls = f"SELECT {repeated('n', 4000)} FROM {table}"
    yield "scan nulls without pages", envelope(QUERY, sized(nulls.encode()) + parameters((), 0, None))
    if kind == "quorum":
        for count in (LARGE_ROWS, 10_000):
            serial = sized(f"SELECT s FROM {table} WHERE id IN ({numbers(count)})".encode())
            yield f"read {count:,} keys serially", envelope(QUERY, serial + struct.pack(">HB", SERIAL, 0))
        return
    select = f"SELECT s FROM {table} WHERE id IN ({numbers(15)});"
    yield "store a result of 15 MB", query(f"BEGIN TRANSACTION {select} COMMIT TRANSACTION")
    begin = f"BEGIN TRANSACTION LET a = (SELECT s FROM {table} WHERE id = 20);"
    copy = f"UPDATE {table} SET s = a.s WHERE id IN ({numbers(15)});"
    yield "copy 15 MB", query(f"{begin} {copy} COMMIT TRANSACTION")
    tests = " AND ".join(["a.s = a.s"] * 300)
    yield "compare 600 MB", query(f"{begin} IF {tests} THEN {copy} END IF COMMIT TRANSACTION")
    lists = repeated(f"[{','.join('1' * 4000)}]", 1800)
    yield "parse 15 MB", query(f"UPDATE {table} SET v = [{lists}] WHERE id = 0")
    for count in (20, 4000):
        yield f"select a large type {count} times", query(f"SELECT {repeated('u', count)} FROM k.typed WHERE id = 0")
        text = f"DELETE FROM k.typed WHERE id = 0 IF u IN ({repeated('?', count)})"
        yield f"mark a large type {count} times", envelope(PREPARE, sized(text.encode()))


def bursts(args: argparse.Namespace) -> list[tuple[str, str, bytes, Crowd]]:
    """The name, kind of table, request and crowd of each burst, in a random order."""
    rng = random.Random(args.seed)
    chosen = []
    for kind in TABLES:
        for name, request in requests(kind):
            named = [(f"{kind}: {name}, {crowd}", kind, request, crowd) for crowd in CROWDS]
            named = [burst for burst in named if re.search(args.only, burst[0])]
            chosen += rng.sample(named, min(args.crowds, len(named)))
    rng.shuffle(chosen)
    return chosen


async def insist(connection: Connection, text: str, *values: bytes) -> None:
    """Repeats a statement until it is served, for up to two minutes."""
    deadline = time.monotonic() + 120
    while time.monotonic() < deadline:
        with suppress(ServerError):
            await connection.query(text, values)
            return
        await asyncio.sleep(0.2)
    await connection.query(text, values)


async def connect(contact: str) -> Connection:
    """The connections of earlier bursts count against a node's limit until their requests have ended."""
    deadline = time.monotonic() + 30
    while time.monotonic() < deadline:
        with suppress(ConnectionResetError, asyncio.IncompleteReadError):
            return await Connection.open(contact)
        await asyncio.sleep(0.2)
    return await Connection.open(contact)


async def create(nodes: FourNodes, connection: Connection) -> None:
    await connection.query(f"CREATE KEYSPACE k {replication(3)}")
    for table, mode in (("k.t", "full"), ("k.q", "off")):
        options = f"WITH transactional_mode = '{mode}'"
        await connection.query(f"CREATE TABLE {table} ({COLUMNS}, l list<int>) {options}")
        await connection.query(f"CREATE TABLE {table}_wide (id int, c int, s blob, PRIMARY KEY (id, c)) {options}")
        large = "id blob PRIMARY KEY, s blob, v int, l list<blob>"
        await connection.query(f"CREATE TABLE {table}_large ({large}) {options}")
        await connection.query(f"CREATE TABLE {table}_many (id blob PRIMARY KEY, l list<blob>, n set<blob>) {options}")
        await connection.query(f"CREATE INDEX ON {table}_many (n)")
    empty_items = struct.pack(">i", 3_900_000) + sized(b"") * 3_900_000
    await insist(connection, "UPDATE k.t_many SET l = ? WHERE id = 0x00", empty_items)
    for name, field in (("small", "int"), ("large", "frozen<small>")):
        await connection.query(f"CREATE TYPE k.{name} ({', '.join(f'f{nth} {field}' for nth in range(300))})")
    await connection.query("CREATE TABLE k.typed (id int PRIMARY KEY, u frozen<large>)")
    nodes.admin("ddl", f"CREATE KEYSPACE h {replication(4)}", f"CREATE TABLE h.t ({COLUMNS}) WITH hardened = true")
    nodes.admin("add-client", "app", "--out=app.key", "--write=h")


def start_gateway(stack: ExitStack, nodes: FourNodes) -> str:
    """Returns its address. When `stack` closes, it must still run and must have kept to the limit."""
    options = ("--key=app.key", f"--listen={HOST}:0", f"--memory-max={LIMIT_MIB}MiB")
    gateway = nodes.box.pipe("gateway", *options, *nodes.contacts())

    def check() -> None:
        assert gateway.poll() is None, "the gateway has ended"
        peak = kibibytes(gateway.pid, "VmHWM") >> 10
        print(f"(gateway: {peak} MiB) ", end="")
        assert peak < LIMIT_MIB, f"the gateway has reached {peak} MiB"

    stack.callback(gateway.kill)
    stack.callback(check)
    assert gateway.stdout is not None
    return f"{HOST}:{int(gateway.stdout.readline().rpartition(':')[2])}"


async def fill(nodes: FourNodes, table: str, count: int) -> None:
    is_hardened = table == TABLES["hardened"]
    with ExitStack() as stack:
        connection = await Connection.open(start_gateway(stack, nodes) if is_hardened else nodes.contact(1))
        stack.callback(connection.close)
        rows = dict.fromkeys(range(count), MEGABYTE) | {MEDIUM: MEGABYTE[:60_000]}
        if not is_hardened:
            rows[HUGE] = 15 * MEGABYTE
            for row in range(WIDE_ROWS):
                await insist(connection, f"UPDATE {table}_wide SET s = ? WHERE id = 0 AND c = {row}", 4 * MEGABYTE)
        for key, value in rows.items():
            await insist(connection, f"UPDATE {table} SET s = ? WHERE id = {key}", value)


async def send(connection: Connection, request: bytes, count: int) -> None:
    """Pipelines the requests, without a copy of a large one for each connection."""
    together = min(count, max(1, CHUNK // len(request)))
    data = memoryview(request * together)
    with suppress(ConnectionError):
        for left in range(count, 0, -together):
            part = data[: left * len(request)]
            for start in range(0, len(part), CHUNK):
                connection.writer.write(part[start : start + CHUNK])
                await connection.writer.drain()
                await asyncio.sleep(0)


async def receive(connection: Connection, count: int, ends: Counter[str]) -> None:
    try:
        for _ in range(count):
            _, flags, _, opcode, length = HEADER.unpack(await connection.reader.readexactly(HEADER.size))
            body = Body(await connection.reader.readexactly(length))
            for _ in range(body.short() if flags & HAS_WARNINGS else 0):
                body.string()
            code = body.integer()
            ends[FAILURES.get(code, f"error {code:#06x}") if opcode == ERROR else "served"] += 1
    except ConnectionError, asyncio.IncompleteReadError:
        ends["connections closed"] += 1


async def run_burst(contacts: list[str], table: str, request: bytes, crowd: Crowd, seconds: float) -> Counter[str]:
    """Returns how the requests have ended that were answered in time."""
    ends: Counter[str] = Counter()
    connections = [await connect(contacts[nth % len(contacts)]) for nth in range(crowd.connections)]
    tasks = []
    for connection in connections:
        if crowd.pipelined > SMALL_READS:
            await send(connection, query(f"SELECT v FROM {table} WHERE id = -9"), SMALL_READS)
            await receive(connection, SMALL_READS, Counter())
        tasks.append(send(connection, request, crowd.pipelined))
        tasks.append(receive(connection, crowd.pipelined, ends) if crowd.reads_responses else asyncio.sleep(seconds))
    with suppress(TimeoutError):
        await asyncio.wait_for(asyncio.gather(*tasks), seconds)
    for connection in connections:
        connection.writer.transport.abort()
    return ends


def peaks(nodes: FourNodes) -> list[int]:
    """Each node's highest resident memory since the last reset, in MiB. Fails if one has ended or is too large."""
    ended = {node: process.returncode for node, process in nodes.running.items() if process.poll() is not None}
    assert not ended, f"nodes have ended: {ended}"
    found = [kibibytes(process.pid, "VmHWM") >> 10 for _, process in sorted(nodes.running.items())]
    assert max(found) < LIMIT_MIB, f"the nodes have reached {found} MiB"
    return found


async def watch(nodes: FourNodes, delays: list[float]) -> None:
    """Enforces the limit, and times a request that needs only a worker."""
    connection = await Connection.open(nodes.contact(1))
    while True:
        began = time.perf_counter()
        probe = asyncio.create_task(connection.query("SELECT key FROM system.local"))
        while peaks(nodes) and not probe.done():
            await asyncio.wait([probe], timeout=0.05)
        await probe
        delays.append(time.perf_counter() - began)
        await asyncio.sleep(0.05)


async def run(nodes: FourNodes, args: argparse.Namespace) -> None:
    chosen = bursts(args)
    assert chosen, "no burst matches --only"
    connection = await Connection.open(nodes.contact(1))
    await create(nodes, connection)
    for table in sorted({TABLES[kind] for _, kind, _, _ in chosen}):
        await fill(nodes, table, args.rows)
    if args.outage:
        nodes.kill(NODES[-1])
    print("\n| burst | answers | slowest probe | peak MiB of each node |")
    delays: list[float] = []
    async with asyncio.TaskGroup() as group:
        watching = group.create_task(watch(nodes, delays))
        for name, kind, request, crowd in chosen:
            print(f"| {name} ", end="", flush=True)
            with ExitStack() as stack:
                contacts = [nodes.contact(node) for node in (nodes.running if crowd.uses_all_nodes else NODES[:1])]
                if kind == "verified":
                    contacts = [start_gateway(stack, nodes)]
                ends = await run_burst(contacts, TABLES[kind], request, crowd, args.seconds)
            await insist(connection, "UPDATE k.t SET v = 1 WHERE id = -9")
            print(f"| {dict(ends)} | {max(delays, default=0):.2f} s | {peaks(nodes)} |", flush=True)
            delays.clear()
            for process in nodes.running.values():
                # This resets VmHWM.
                Path(f"/proc/{process.pid}/clear_refs").write_text("5")
        watching.cancel()
    if args.outage:
        nodes.serve(NODES[-1])
    nodes.wait_healthy(RECOVERY_S)
    print(f"all nodes are healthy, with at most {peaks(nodes)} MiB since the last burst")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--seconds", type=float, default=3, help="after which the clients of a burst leave")
    parser.add_argument("--crowds", type=int, default=1, help=f"for each statement and table, up to {len(CROWDS)}")
    parser.add_argument("--rows", type=int, default=LARGE_ROWS, help="of 1 MB in each table, at least 21")
    parser.add_argument("--only", default="", help="a regular expression for the names of the bursts")
    parser.add_argument("--outage", action="store_true", help="one node misses the bursts, and then catches up")
    args = parser.parse_args()
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    with ExitStack() as stack:
        nodes = FourNodes(stack, str(args.binary.resolve()), workers=2, memory_max=f"{LIMIT_MIB}MiB")
        nodes.start(*NODES)
        asyncio.run(run(nodes, args))


if __name__ == "__main__":
    main()
