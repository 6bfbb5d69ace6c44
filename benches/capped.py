"""Runs one node and PostgreSQL in turn under the same memory cap, on the real disk and on a slow one.

Needs root, and a cgroup of its own with the memory controller. The cap includes the page cache. Bytes are counted
as /proc does, so a write counts whole pages of that cache. A miss is a positioned read that had to wait for the disk.
The node's clients run in Python and PostgreSQL's in pgbench, which favours PostgreSQL where the disk is not the limit.
"""

import argparse
import asyncio
import itertools
import os
import random
import re
import struct
import tempfile
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from statistics import median
from typing import NamedTuple
from unittest.mock import patch

from benches import markdown
from benches.compare.postgres import Servers
from tests.differential.wire import EXECUTE, Connection, ServerError, parameters, sized
from tests.launcher import Cluster, Sandbox, replication
from tests.slow_disk import SlowDisk

BATCH_ROWS = 10
CLIENTS = 64
ROW_BYTES = 1000
STALL_MAX_S = 300
DISKS = {"real": 0.0, "slow": 0.001}

# {p} is a stored partition, {absent} never is, and {new} is yet to be. {v} is a value that does not compress.
LOADS = {
    "read": "SELECT n, v FROM t WHERE p = {p}",
    "read, absent": "SELECT n, v FROM t WHERE p = {absent}",
    "update": "UPDATE t SET n = 1 WHERE p = {p} AND c = 0",
    "insert": "INSERT INTO t (p, c, n, v) VALUES ({new}, 0, 0, {v})",
    "delete": "DELETE FROM t WHERE p = {p} AND c = 0",
}
NEW_FROM = 1 << 40

Run = Callable[[str, int], Awaitable[list[float]]]
"""Takes a load and a number of seconds, and returns the times at which its statements have succeeded."""


class Server(NamedTuple):
    name: str
    pid: int
    disk: SlowDisk
    run: Run


class Turn(NamedTuple):
    """One measurement. The last three figures are for one statement."""

    per_second: float
    # The longest time in which no statement succeeded.
    gap_s: float
    read_kb: float
    written_kb: float
    misses: float


@contextmanager
def started_under_cap(stack: ExitStack, mebibytes: int) -> Iterator[None]:
    """The processes that start meanwhile share that much memory. Their cgroup lies within that of this process."""
    memberships = dict(line.split(":")[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    is_v1 = "memory" in memberships
    parent = Path(f"/sys/fs/cgroup/memory{memberships['memory']}" if is_v1 else f"/sys/fs/cgroup{memberships['']}")
    group = Path(tempfile.mkdtemp(prefix="accordd-bench-", dir=parent))
    stack.callback(group.rmdir)
    (group / ("memory.limit_in_bytes" if is_v1 else "memory.max")).write_text(str(mebibytes << 20))
    (group / "cgroup.procs").write_text("0")
    try:
        yield
    finally:
        (parent / "cgroup.procs").write_text("0")


def disk_bytes(pid: int) -> tuple[int, int]:
    """What a process and its children have read from the disk, and have written to it."""
    read = written = 0
    for process in (pid, *map(int, Path(f"/proc/{pid}/task/{pid}/children").read_text().split())):
        with suppress(OSError):
            counters = dict(line.split(": ") for line in Path(f"/proc/{process}/io").read_text().splitlines())
            read += int(counters["read_bytes"])
            written += int(counters["write_bytes"])
    return read, written


async def insist(connection: Connection, statement: bytes, values: list[bytes]) -> None:
    """Repeats a statement that is refused, so that a stall shows as a gap."""
    deadline = time.monotonic() + STALL_MAX_S
    while True:
        try:
            await connection.request(EXECUTE, statement + parameters(values, 0, None, time.time_ns() // 1000))
            return
        except ServerError:
            if time.monotonic() > deadline:
                raise
            await asyncio.sleep(0.1)


async def run_clients(cluster: Cluster, text: str, keys: dict[str, Iterator[int]], seconds: float) -> list[float]:
    """Runs the statement until the time is over or a marker has no further key."""
    markers = re.findall(r"{(\w+)}", text)
    until = time.time() + seconds
    ends = []

    async def client() -> None:
        connection = await Connection.open(cluster.contact(1))
        await connection.query("USE k")
        statement, _ = await connection.prepare(sized(re.sub(r"{\w+}", "?", text).encode()))
        with suppress(StopIteration):
            while time.time() < until:
                values = [os.urandom(ROW_BYTES) if of == "v" else struct.pack(">q", next(keys[of])) for of in markers]
                await insist(connection, statement, values)
                ends.append(time.time())
        connection.close()

    await asyncio.gather(*(client() for _ in range(CLIENTS)))
    return ends


async def start_node(stack: ExitStack, args: argparse.Namespace, binary: Path, mode: str) -> tuple[Cluster, SlowDisk]:
    cluster = Cluster(Sandbox(stack, binary, timeout=None), args.port)
    disk = SlowDisk(cluster.box.dir / "delays")
    cluster.box.env.update(disk.env)
    cluster.create([1], f'[node]\nmemory_max = "{args.cap}MiB"')
    with started_under_cap(stack, args.cap):
        cluster.start_nodes(1)
    stack.callback(cluster.kill, 1)
    connection = await Connection.open(cluster.contact(1))
    await connection.query(f"CREATE KEYSPACE k {replication(1)}")
    columns = "p bigint, c int, n int, v blob, PRIMARY KEY (p, c)"
    await connection.query(f"CREATE TABLE k.t ({columns}) WITH transactional_mode = '{mode}' AND gc_grace_seconds = 0")
    connection.close()
    return cluster, disk


async def accordd(stack: ExitStack, args: argparse.Namespace, rows: int, binary: Path, mode: str) -> Server:
    cluster, disk = await start_node(stack, args, binary, mode)
    batch = f"BEGIN UNLOGGED BATCH {f'{LOADS["insert"]}; ' * BATCH_ROWS} APPLY BATCH"
    stored = range(0, 2 * (rows + -rows % BATCH_ROWS), 2)
    await run_clients(cluster, batch, {"new": iter(stored)}, float("inf"))
    keys: dict[str, Iterator[int]] = {
        "p": (2 * random.randrange(rows) for _ in itertools.count()),
        "absent": (2 * random.randrange(rows) + 1 for _ in itertools.count()),
        "new": itertools.count(NEW_FROM),
    }
    name = f"{binary.name}, {'quorum' if mode == 'off' else 'transactional'}"
    return Server(name, cluster.running[1].pid, disk, lambda text, seconds: run_clients(cluster, text, keys, seconds))


async def postgres(stack: ExitStack, args: argparse.Namespace, rows: int) -> Server:
    box = Sandbox(stack, args.binary)
    folder = box.dir / "postgres"
    folder.mkdir()
    disk = SlowDisk(box.dir / "delays")
    disk.file.chmod(0o666)
    with started_under_cap(stack, args.cap), patch.dict(os.environ, disk.env):
        servers = Servers(stack, folder, args.port + 50, f"shared_buffers = {args.cap // 4}MB")
    # PostgreSQL compresses no row of this size.
    value = f"repeat('v', {ROW_BYTES})::bytea"
    servers.sql(
        "CREATE TABLE t (p bigint, c int, n int, v bytea, PRIMARY KEY (p, c))",
        f"INSERT INTO t SELECT 2 * p, 0, 0, {value} FROM generate_series(0, {rows - 1}) p",
        "VACUUM ANALYZE t",
    )

    async def run(text: str, seconds: int) -> list[float]:
        keys = f"\\set p 2 * random(0, {rows - 1})\n\\set absent :p + 1\n\\set new random({NEW_FROM}, {1 << 62})\n"
        (folder / "load.sql").write_text(f"{keys}{text.format(p=':p', absent=':absent', new=':new', v=value)};\n")
        options = ("--no-vacuum", "--protocol=prepared", f"--client={CLIENTS}", "--file=load.sql", "--log")
        servers.run("pgbench", *servers.server, *options, f"--time={seconds}", "postgres")
        return [int(fields[4]) + int(fields[5]) / 1e6 for fields in map(str.split, servers.take_log().splitlines())]

    return Server(servers.name, int((folder / "1/postmaster.pid").read_text().split()[0]), disk, run)


async def measure(server: Server, text: str, miss_s: float, seconds: int) -> Turn:
    server.disk.delay(miss_s=miss_s)
    before = disk_bytes(server.pid)
    ends = sorted(await server.run(text, seconds))
    gap = max(later - earlier for earlier, later in itertools.pairwise(ends))
    read, written = ((now - then) / 1000 for then, now in zip(before, disk_bytes(server.pid), strict=True))
    misses = server.disk.delayed_calls()
    server.disk.delay()
    return Turn(len(ends) / (ends[-1] - ends[0]), gap, read / len(ends), written / len(ends), misses / len(ends))


async def capped(_stack: ExitStack, args: argparse.Namespace) -> None:
    """Reads and writes of 1 kB rows under --cap, beside PostgreSQL, with a tenth of --records and with all."""
    print(
        markdown.head("Rows", "Server", "Disk", "Load", "Per second", "Longest gap", "kB read", "kB written", "Misses")
    )
    builds = itertools.product(filter(None, (args.baseline, args.binary)), ("full", "off"))
    starts = [*(partial(accordd, binary=binary, mode=mode) for binary, mode in builds), postgres]
    for rows, start in itertools.product((args.records // 10, args.records), starts):
        with ExitStack() as own:
            server = await start(own, args, rows)
            for (load, text), (disk, miss_s) in itertools.product(LOADS.items(), DISKS.items()):
                turn = await measure(server, text, miss_s, args.seconds)
                pace = (f"{turn.per_second:,.0f}", f"{turn.gap_s:.2f} s")
                costs = (f"{turn.read_kb:.1f}", f"{turn.written_kb:.1f}", f"{turn.misses:.2f}" if miss_s else "")
                print(markdown.row(f"{rows:,}", server.name, disk, load, *pace, *costs), flush=True)


async def turns(stack: ExitStack, args: argparse.Namespace) -> None:
    """Reads and updates of --records rows of 1 kB, in turns with PostgreSQL. Each server has a --cap of its own."""
    servers = [await accordd(stack, args, args.records, args.binary, "full"), await postgres(stack, args, args.records)]
    print(markdown.head(f"{args.records:,} rows in {args.cap:,} MiB", "accordd", servers[1].name))

    def cell(rounds: list[Turn]) -> str:
        return f"{median(it.per_second for it in rounds):,.0f}/s, gap {max(it.gap_s for it in rounds):.2f} s"

    for load, (disk, miss_s) in itertools.product(("read", "update"), DISKS.items()):
        ours: list[Turn] = []
        theirs: list[Turn] = []
        for _ in range(args.rounds):
            for server, rounds in zip(servers, (ours, theirs), strict=True):
                rounds.append(await measure(server, LOADS[load], miss_s, args.seconds))
        ratios = [own.per_second / other.per_second for own, other in zip(ours, theirs, strict=True)]
        print(markdown.row(f"{load}, {disk} disk", cell(ours), f"{cell(theirs)}; {markdown.ratio(ratios)}"), flush=True)


async def steady(_stack: ExitStack, args: argparse.Namespace) -> None:
    """One node on the slow disk takes rows that expire after twice --seconds, under --cap. Prints its size."""
    print(markdown.head("Build", "After", "Inserts/s", "Longest gap", "Stored MB", "MB of files", "Live MB"))
    ttl_s = 2 * args.seconds
    for binary in filter(None, (args.baseline, args.binary)):
        with ExitStack() as own:
            cluster, disk = await start_node(own, args, binary, "full")
            disk.delay(miss_s=DISKS["slow"])
            keys: dict[str, Iterator[int]] = {"new": itertools.count()}
            ends = [time.time()]
            for turn in range(1, args.rounds + 1):
                new = await run_clients(cluster, f"{LOADS['insert']} USING TTL {ttl_s}", keys, args.seconds)
                gap = max(later - earlier for earlier, later in itertools.pairwise([ends[-1], *new, time.time()]))
                ends += new
                sizes = [cluster.metric(1, f"accordd_row_{kind}_bytes") for kind in ("stored", "file")]
                sizes.append(ROW_BYTES * sum(end > ends[-1] - ttl_s for end in ends))
                figures = (f"{len(new) / args.seconds:,.0f}", f"{gap:.2f} s", *(f"{size / 1e6:,.0f}" for size in sizes))
                print(markdown.row(binary.name, f"{turn * args.seconds} s", *figures), flush=True)
