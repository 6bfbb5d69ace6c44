"""Measures how three nodes of 1 GiB each cope with large and abusive requests. Needs Linux.

Run it from the repository's root: python3 -m benches.abuse --help
"""

import argparse
import asyncio
import json
import multiprocessing
import statistics
import time
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import ExitStack, suppress
from functools import partial

from benches import markdown
from benches.rows import KEYSPACE, Cluster, Table, integer, median_latency, print_cases, print_ratio, run_experiment
from tests.differential.wire import HEADER, QUERY, Connection, ServerError, parameters, sized

MEGABYTE = b"x" * 1_000_000
# The partitions of k.t that `start` fills, and the highest of the light client, which no other load touches.
LARGE, DECIMAL, LIGHT = -7, -8, -9
LIGHT_CONNECTIONS, LIGHT_PAUSE_S = 100, 0.005

ERRORS = {0x1001: "Overloaded", 0x2000: "refused", 0x2200: "refused"}

Request = Callable[[Connection, int], Awaitable[object]]


def repeated(piece: str, count: int) -> str:
    return ", ".join([piece] * count)


def numbers(count: int) -> str:
    return ", ".join(map(str, range(count)))


def statement(text: str, *values: bytes) -> Request:
    return lambda connection, _client: connection.query(text, values)


async def small_write(connection: Connection, client: int) -> None:
    await connection.query("UPDATE k.t SET v = 1 WHERE id = ?", [integer(client)])


async def large_write(connection: Connection, client: int) -> None:
    await connection.query("UPDATE k.t SET s = ? WHERE id = ?", [MEGABYTE, integer(client)])


async def unread_reads(connection: Connection, _client: int) -> None:
    body = sized(f"SELECT s FROM k.t WHERE id = {LARGE}".encode()) + parameters((), 0, None)
    for stream in range(2000):
        connection.writer.write(HEADER.pack(4, 0, stream, QUERY, len(body)) + body)
    await asyncio.Event().wait()


def loads() -> dict[str, tuple[int, Request]]:
    """The number of connections of each load, and what each of them repeats. The first load is the ordinary one."""
    selects = f"LET a = (SELECT s FROM k.t WHERE id = {LARGE}); SELECT {repeated('a.s', 4000)};"
    update = f"UPDATE k.t SET v = 1 WHERE id = {LARGE};"
    lists = repeated(f"[{','.join('1' * 4000)}]", 1800)
    return {
        "small writes": (64, small_write),
        "a value selected 4,000 times": (1, statement(f"BEGIN TRANSACTION {selects} {update} COMMIT TRANSACTION")),
        "1 MB bound for 1,000 keys": (1, statement(f"UPDATE k.t SET s = ? WHERE id IN ({numbers(1000)})", MEGABYTE)),
        "a 15 MB literal": (1, statement(f"UPDATE k.t SET v = [{lists}] WHERE id = 0")),
        "writes of 1 MB": (64, large_write),
        "2,000 unread results": (1, unread_reads),
        "1,000 logarithms": (1, statement(f"SELECT {repeated('log(d)', 1000)} FROM k.t WHERE id = {DECIMAL}")),
        "writes to 10,000 keys": (1, statement(f"UPDATE k.t SET v = 1 WHERE id IN ({numbers(10_000)})")),
        "a set of 65,535 items": (1, statement(f"UPDATE k.t SET n = {{{numbers(65_535)}}} WHERE id = 0")),
    }


async def start(stack: ExitStack, args: argparse.Namespace) -> tuple[Cluster, Connection]:
    cluster = Cluster(stack, args.binary, args.port, "1GiB", section="node")
    connection = await Connection.open(cluster.contact(1))
    await connection.query(KEYSPACE)
    await connection.query("CREATE TABLE k.t (id int PRIMARY KEY, s text, v int, d decimal, n set<int>)")
    await connection.query(f"UPDATE k.t SET s = ? WHERE id = {LARGE}", [b"x" * 1_500_000])
    await connection.query(f"UPDATE k.t SET d = {'7' * 199} WHERE id = {DECIMAL}")
    return cluster, connection


async def repeat_for(contact: str, name: str, seconds: float) -> tuple[Counter[str], float]:
    """Runs a load. Returns how its requests ended, and the seconds that the slowest answer took."""
    clients, request = loads()[name]
    ends: Counter[str] = Counter()
    times = [0.0]

    async def repeat(client: int) -> None:
        connection = await Connection.open(contact)
        while True:
            began = time.perf_counter()
            try:
                await request(connection, client)
                ends["served"] += 1
            except ServerError as error:
                ends[ERRORS.get(error.code, f"error {error.code:#06x}")] += 1
            times.append(time.perf_counter() - began)

    with suppress(TimeoutError):
        await asyncio.wait_for(asyncio.gather(*map(repeat, range(clients))), seconds)
    return ends, max(times)


def run_load(contact: str, name: str, seconds: float) -> tuple[Counter[str], float]:
    return asyncio.run(repeat_for(contact, name, seconds))


async def light_p99(contact: str, seconds: float) -> tuple[float, int]:
    """Writes a small row every 5 ms, even if earlier writes are late. Returns the p99 in ms and the failures."""
    connections = [await Connection.open(contact) for _ in range(LIGHT_CONNECTIONS)]
    began = time.perf_counter()
    times: list[float] = []
    failures: list[ServerError] = []

    async def write(client: int) -> None:
        for step in range(client, int(seconds / LIGHT_PAUSE_S), LIGHT_CONNECTIONS):
            due = began + step * LIGHT_PAUSE_S
            await asyncio.sleep(due - time.perf_counter())
            try:
                await small_write(connections[client], LIGHT - client)
            except ServerError as error:
                failures.append(error)
            times.append(time.perf_counter() - due)

    await asyncio.gather(*map(write, range(LIGHT_CONNECTIONS)))
    return statistics.quantiles(times, n=100, method="inclusive")[98] * 1e3, len(failures)


async def neighbour(stack: ExitStack, args: argparse.Namespace) -> None:
    """A light client beside each abusive load, and beside an ordinary heavy load just before. All use one node."""
    ordinary, *abusive = loads()
    # The loads run in another process, so that they do not delay the light client's event loop.
    pool = stack.enter_context(multiprocessing.get_context("spawn").Pool(1))
    light = ("Light client's p99", "Beside small writes", "Light client's failures")
    print(markdown.head("Heavy load", "Its answers", "Slowest", *light, "Peak memory"))
    for name in abusive:
        with ExitStack() as own:
            cluster, _connection = await start(own, args)
            p99s = []
            for load in (ordinary, name):
                running = pool.apply_async(run_load, (cluster.contact(1), load, args.seconds + 1))
                await asyncio.sleep(0.5)
                p99, failures = await light_p99(cluster.contact(1), args.seconds)
                ends, slowest = running.get()
                p99s.append(p99)
            answers = ", ".join(f"{count:,} {end}" for end, count in ends.items()) or "none read"
            times = (f"{slowest:.2f} s" if ends else "", f"{p99:.0f} ms", f"{p99s[0]:.0f} ms")
            print(markdown.row(name, answers, *times, failures, f"{max(cluster.peak_memory())} MiB"), flush=True)


def peer_bytes(cluster: Cluster) -> int:
    return cluster.total("accordd_link_sent_bytes_total")


async def traffic(stack: ExitStack, args: argparse.Namespace) -> None:
    """Peer traffic per applied write of 1 MB: one at a time, and 64 at once."""
    cluster, _connection = await start(stack, args)
    connections = [await Connection.open(cluster.contact(1)) for _ in range(64)]

    async def write(client: int) -> int:
        with suppress(ServerError):
            await large_write(connections[client], client)
            return 1
        return 0

    async def per_write(*, at_once: bool) -> float:
        before = peer_bytes(cluster)
        clients = range(len(connections))
        applied = await asyncio.gather(*map(write, clients)) if at_once else [await write(one) for one in clients]
        # The last outcomes reach the replicas after the clients have their answers.
        await asyncio.sleep(1)
        return (peer_bytes(cluster) - before) / sum(applied) / 1e6

    rounds = [(await per_write(at_once=False), await per_write(at_once=True)) for _ in range(args.rounds)]
    print_cases("One write of 1 MB at a time", "64 at once")
    print_ratio("peer traffic per write", "MB", [one for one, _ in rounds], [many for _, many in rounds])


async def tables(stack: ExitStack, args: argparse.Namespace) -> None:
    """The CPU time and peer traffic of creating 100 and 1,000 tables."""
    costs = []
    for count in (100, 1000):
        with ExitStack() as own:
            cluster, connection = await start(own, args)
            cpu, sent = cluster.total("accordd_cpu_microseconds_total"), peer_bytes(cluster)
            for number in range(count):
                await connection.query(f"CREATE TABLE k.t{number} (id int PRIMARY KEY, a text, b int, c blob)")
            costs.append((cluster.total("accordd_cpu_microseconds_total") - cpu, peer_bytes(cluster) - sent))
    (few_cpu, few_sent), (many_cpu, many_sent) = costs
    print_cases("Creating 100 tables", "1,000 tables")
    print_ratio("CPU time", "s", [few_cpu / 1e6], [many_cpu / 1e6])
    print_ratio("peer traffic", "MB", [few_sent / 1e6], [many_sent / 1e6])


async def lookup(stack: ExitStack, args: argparse.Namespace) -> None:
    """An index lookup of one row, with an empty write buffer and with 50,000 rows in it."""
    clusters = [Cluster(stack, args.binary, args.port + 10 * nth, "8GiB", section="node") for nth in range(2)]
    lookups = []
    for cluster, rows in zip(clusters, (0, 50_000), strict=True):
        table = await Table.create(cluster, "k.indexed")
        await table.connection.query("CREATE INDEX ON k.indexed (v)")
        # Building the index begins with a checkpoint, which would empty the buffer.
        await asyncio.sleep(5)
        await table.load([(p, 0) for p in range(rows)])
        await table.load([(-1, 0)], lambda: b"wanted")
        lookups.append(partial(table.execute, "SELECT p FROM k.indexed WHERE v = ?", b"wanted"))
        assert await lookups[-1]() == 1
    rounds = [[await median_latency(200, one) for one in lookups] for _ in range(args.rounds)]
    print_cases("1 row in the write buffer", "50,000 rows")
    print_ratio("index lookup of one row", "µs", [empty for empty, _ in rounds], [full for _, full in rounds])
    assert min(clusters[1].per_node("accordd_row_bytes")) > 10_000_000, "a checkpoint has emptied the buffer"


async def overload(stack: ExitStack, args: argparse.Namespace) -> None:
    """Payments with Zipf 1, at their peak rate and offered at five times that rate."""
    cluster = Cluster(stack, args.binary, args.port, "1GiB", section="node")
    cluster.workload("simplebank", "init", "--customers=10000")
    run = ("simplebank", "run", "--customers=10000", "--type=payment", "--theta=1", f"--duration={args.seconds}s")
    peak = json.loads(cluster.workload(*run, "--warmup=1s", "--clients=128"))["totals"]["tps"]
    print(markdown.head("Offered", "Completed", "Of the peak rate", "Memory of the coordinator"))
    for _ in range(args.rounds):
        report = cluster.workload(*run, "--warmup=0s", "--clients=8192", f"--rate={5 * peak:.0f}")
        goodput = json.loads(report)["totals"]["tps"]
        memory = f"{cluster.per_node('accordd_memory_bytes')[0] >> 20} MiB"
        print(markdown.row(f"{5 * peak:,.0f}/s", f"{goodput:,.0f}/s", f"{goodput / peak:.2f}", memory), flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=int, default=5, help="the length of each load")
    parser.add_argument("--rounds", type=int, default=3)
    run_experiment(parser, neighbour, traffic, tables, lookup, overload)


if __name__ == "__main__":
    main()
