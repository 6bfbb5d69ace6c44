"""Measures the row store on clusters that it starts. Needs Linux.

Run it from the repository's root: python3 -m benches.rows --help
"""

import argparse
import asyncio
import itertools
import json
import os
import random
import signal
import statistics
import struct
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from benches import markdown
from benches.capped import capped, steady, turns
from benches.usage import cpu_seconds, kibibytes
from tests import launcher
from tests.differential.wire import BATCH, EXECUTE, Connection, ServerError, parameters, sized
from tests.launcher import Sandbox, replication
from tests.slow_disk import SlowDisk

NODES = (1, 2, 3)
RESTART_TIMEOUT_S = 600
BATCH_ROWS = 500
KEYSPACE = f"CREATE KEYSPACE k {replication(3)}"
SCANS = {
    "`SELECT sum(balance)`": "SELECT sum(balance) FROM bank.accounts",
    "a scan with a filter that no row passes": "SELECT id FROM bank.accounts WHERE balance < 0 ALLOW FILTERING",
}


class Cluster(launcher.Cluster):
    def __init__(self, stack: ExitStack, binary: Path, port: int, memory_max: str, section: str = "rows") -> None:
        """`memory_max` is set in `section` of the configuration."""
        super().__init__(Sandbox(stack, binary, timeout=None), port)
        self.create(NODES, f'[{section}]\nmemory_max = "{memory_max}"')
        self.start_nodes(*NODES)

    def workload(self, *args: str) -> str:
        return self.box.run("workload", *args, f"--contact={self.contact(1)}", "--format=json")

    def peak_memory(self) -> list[int]:
        """Each node's highest resident memory, in MiB."""
        return [kibibytes(self.running[node].pid, "VmHWM") >> 10 for node in NODES]


def integer(value: int) -> bytes:
    return struct.pack(">i", value)


class Table:
    """A table of rows with 100-byte values, and a connection with its statements prepared."""

    def __init__(self, connection: Connection, name: str) -> None:
        self.connection, self.name = connection, name
        self.prepared: dict[str, bytes] = {}
        self.insert = f"INSERT INTO {name} (p, c, v) VALUES (?, ?, ?)"

    @classmethod
    async def create(cls, cluster: launcher.Cluster, name: str, factor: int = 3, mode: str = "full") -> Table:
        connection = await Connection.open(cluster.contact(1))
        await connection.query(f"CREATE KEYSPACE IF NOT EXISTS k {replication(factor)}")
        columns = "p int, c int, v blob, PRIMARY KEY (p, c)"
        await connection.query(f"CREATE TABLE {name} ({columns}) WITH transactional_mode = '{mode}'")
        return cls(connection, name)

    async def prepare(self, text: str) -> bytes:
        if text not in self.prepared:
            self.prepared[text], _markers = await self.connection.prepare(sized(text.encode()))
        return self.prepared[text]

    async def execute(self, text: str, *values: bytes) -> int:
        """Returns the number of rows."""
        return len((await self.connection.fetch(EXECUTE, await self.prepare(text), values, 5000)).rows)

    async def load(self, keys: list[tuple[int, int]], value: Callable[[], bytes] = lambda: os.urandom(100)) -> None:
        head = b"\1" + await self.prepare(self.insert) + b"\0\3"
        for start in range(0, len(keys), BATCH_ROWS):
            rows = [(integer(p), integer(c), value()) for p, c in keys[start : start + BATCH_ROWS]]
            entries = b"".join(head + b"".join(map(sized, row)) for row in rows)
            await self.connection.request(BATCH, struct.pack(">BH", 0, len(rows)) + entries + parameters((), 0, None))


async def median_latency(count: int, operation: Callable[[], Awaitable[object]]) -> float:
    """In microseconds."""
    times = []
    for _ in range(count):
        began = time.perf_counter()
        await operation()
        times.append(time.perf_counter() - began)
    return statistics.median(times) * 1e6


def print_cases(small: str, large: str) -> None:
    """Begins a table for `print_ratio`."""
    print(markdown.head("", small, large, "Ratio"))


def print_ratio(what: str, unit: str, small: list[float], large: list[float]) -> None:
    ratio = statistics.median(second / first for first, second in zip(small, large, strict=True))
    print(markdown.row(what, *(f"{statistics.median(side):,.1f} {unit}" for side in (small, large)), f"{ratio:.2f}"))


async def wide(stack: ExitStack, args: argparse.Namespace) -> None:
    """One client's insert, point read and "newest 10" in partitions of 1,000 and of 1,000,000 rows."""
    cluster = Cluster(stack, args.binary, args.port, args.memory_max)
    table = await Table.create(cluster, "k.wide")
    # Each round has its own narrow partition, because the inserts widen it.
    widths = {0: 1_000_000} | dict.fromkeys(range(1, args.rounds + 1), 1000)
    await table.load([(p, c) for p, width in widths.items() for c in range(width)])

    async def insert(p: int) -> None:
        await table.execute(table.insert, integer(p), integer(widths[p]), os.urandom(100))
        widths[p] += 1

    async def point_read(p: int) -> None:
        row = random.randrange(widths[p])
        assert await table.execute("SELECT v FROM k.wide WHERE p = ? AND c = ?", integer(p), integer(row)) == 1

    async def newest_10(p: int) -> None:
        assert await table.execute("SELECT v FROM k.wide WHERE p = ? ORDER BY c DESC LIMIT 10", integer(p)) == 10

    print_cases("1,000 rows", "1,000,000 rows")
    for operation, count in ((insert, 200), (point_read, 3000), (newest_10, 3000)):
        times: dict[bool, list[float]] = defaultdict(list)
        for narrow in range(1, args.rounds + 1):
            for p in (narrow, 0):
                times[p == 0].append(await median_latency(count, partial(operation, p)))
        print_ratio(operation.__name__.replace("_", " "), "µs", times[False], times[True])


async def queue(stack: ExitStack, args: argparse.Namespace) -> None:
    """One client inserts at the tail, reads the head and deletes up to it. Compares the last steps with the first."""
    cluster = Cluster(stack, args.binary, args.port, args.memory_max)

    async def step(table: Table, heads: Iterator[int]) -> None:
        head = next(heads)
        await table.execute(table.insert, integer(0), integer(head + 1000), os.urandom(100))
        assert await table.execute(f"SELECT v FROM {table.name} WHERE p = 0 LIMIT 1") == 1
        await table.execute(f"DELETE FROM {table.name} WHERE p = 0 AND c <= ?", integer(head))

    for kind, mode in (("transactional", "full"), ("quorum", "off")):
        table = await Table.create(cluster, f"k.{kind}_queue", mode=mode)
        await table.load([(0, c) for c in range(1000)])
        next_step = partial(step, table, itertools.count())
        times = [await median_latency(4000, next_step) for _ in range(args.rounds)]
        print(f"{kind} table, µs per step, for each 4,000 steps:", *(f"{value:.0f}" for value in times))


async def scan(stack: ExitStack, args: argparse.Namespace) -> None:
    """Paged scans of 20,000 and of 200,000 partitions."""
    cluster = Cluster(stack, args.binary, args.port, args.memory_max)
    tables = {count: await Table.create(cluster, f"k.t{count}") for count in (20_000, 200_000)}
    times: dict[int, list[float]] = defaultdict(list)
    for count, table in tables.items():
        await table.load([(p, 0) for p in range(count)])
    for _ in range(args.rounds):
        for count, table in tables.items():
            began = time.perf_counter()
            assert await table.execute(f"SELECT * FROM {table.name}") == count
            times[count].append((time.perf_counter() - began) * 1e3)
    print_cases("20,000 partitions", "200,000 partitions")
    print_ratio("scan", "ms", *times.values())


async def index(stack: ExitStack, args: argparse.Namespace) -> None:
    """An indexed value that 100,000 and 1,000,000 rows share: inserts with and without the index, and paged reads."""
    cluster = Cluster(stack, args.binary, args.port, args.memory_max)
    shared, clients, inserts = b"shared", 32, 100
    small, big, plain = [await Table.create(cluster, f"k.{name}") for name in ("small", "big", "plain")]
    for table, count in ((small, 100_000), (big, 1_000_000)):
        await table.connection.query(f"CREATE INDEX ON {table.name} (v)")
        await table.load([divmod(row, args.width) for row in range(count)], lambda: shared)
        began = time.perf_counter()
        assert await table.execute(f"SELECT p, c FROM {table.name} WHERE v = ?", shared) == count
        print(f"{count:,} rows in pages of 5,000: {time.perf_counter() - began:.1f} s", flush=True)
    connections = [await Connection.open(cluster.contact(1)) for _ in range(clients)]
    partitions = itertools.count(-1, -1)

    async def insert(table: Table) -> None:
        for _ in range(inserts):
            await table.execute(table.insert, integer(next(partitions)), integer(0), shared)

    rates: dict[str, list[float]] = defaultdict(list)
    for _ in range(args.rounds):
        for table in (plain, big):
            began = time.perf_counter()
            await asyncio.gather(*(insert(Table(connection, table.name)) for connection in connections))
            rates[table.name].append(clients * inserts / (time.perf_counter() - began))
    print_cases("Without the index", "With it")
    print_ratio(f"{clients} clients", "inserts/s", *rates.values())
    print("peak memory in MiB:", cluster.peak_memory())


async def vectors(stack: ExitStack, args: argparse.Namespace) -> None:
    """The nodes' CPU time for the ten nearest of 10,000 and of 100,000 vectors with 384 dimensions."""
    cluster = Cluster(stack, args.binary, args.port, args.memory_max)
    connection = await Connection.open(cluster.contact(1))
    await connection.query(KEYSPACE)
    await connection.query("CREATE TABLE k.notes (p int, c int, v vector<float, 384>, PRIMARY KEY (p, c))")
    await connection.query("CREATE INDEX ON k.notes (v) USING 'sai'")
    table = Table(connection, "k.notes")
    rng = random.Random(1)
    numbers = [struct.pack(">f", rng.gauss()) for _ in range(1000)]

    def vector() -> bytes:
        return b"".join(rng.choices(numbers, k=384))

    print(markdown.head("Vectors", "Median CPU time", "Lowest", "Highest"))
    for loaded, count in ((0, 10_000), (10_000, 100_000)):
        await table.load([(p, 0) for p in range(loaded, count)], vector)
        times = []
        # The median leaves out the queries that share the CPU with a checkpoint or merge.
        for _ in range(args.rounds):
            before = cpu_seconds(cluster)
            assert await table.execute("SELECT p FROM k.notes ORDER BY v ANN OF ? LIMIT 10", vector()) == 10
            times.append((cpu_seconds(cluster) - before) * 1e3)
        spread = (statistics.median(times), min(times), max(times))
        print(markdown.row(f"{count:,}", *(f"{millis:,.0f} ms" for millis in spread)))


async def large(stack: ExitStack, args: argparse.Namespace) -> None:
    """Loads YCSB records of 1 kB, runs workloads A and C, and restarts a node after SIGKILL and after SIGTERM."""
    cluster = Cluster(stack, args.binary, args.port, args.memory_max)
    records = f"--records={args.records}"
    seconds = json.loads(cluster.workload("ycsb", "init", records))["total_s"]
    print(markdown.table(["Measure", "Result"], [["load", f"{args.records / seconds:,.0f} records/s"]]), flush=True)
    for name in "ac":
        run = cluster.workload("ycsb", "run", records, f"--workload={name}", "--clients=128", "--duration=20s")
        totals = json.loads(run)["totals"]
        result = f"{totals['tps']:,.0f}/s, p99 {totals['st']['p99']:.0f} ms, {totals['failed_percent']:.2g} % failed"
        print(markdown.row(f"YCSB {name.upper()}", result), flush=True)
    for what, name in (("rows", "accordd_row_stored_bytes"), ("files", "accordd_row_file_bytes")):
        print(markdown.row(f"{what} of a node", f"{max(cluster.per_node(name)) / 1e9:.2f} GB"))
    print(markdown.row("peak memory of a node", f"{max(cluster.peak_memory())} MiB"))
    for node, how in ((2, signal.SIGKILL), (3, signal.SIGTERM)):
        cluster.stop(how, node)
        began = time.perf_counter()
        cluster.serve(node)
        cluster.wait_ready(node, timeout=RESTART_TIMEOUT_S)
        print(markdown.row(f"start after {how.name}", f"{time.perf_counter() - began:.1f} s"), flush=True)


def single_node(stack: ExitStack, binary: Path, port: int, settings: str) -> tuple[launcher.Cluster, SlowDisk]:
    """A running node, and its disk, which has no delay yet."""
    cluster = launcher.Cluster(Sandbox(stack, binary, timeout=None), port)
    disk = SlowDisk(cluster.box.dir / "delays")
    cluster.box.env.update(disk.env)
    cluster.create([1], settings)
    cluster.start_nodes(1)
    return cluster, disk


async def updates(_stack: ExitStack, args: argparse.Namespace) -> None:
    """64 clients update random rows of one node for 40 s. Each read that misses the block cache takes 2 ms."""
    count, seconds = 200_000, 40

    async def update(table: Table, until: float, ended: list[float]) -> None:
        while time.perf_counter() < until:
            key = integer(random.randrange(count))
            try:
                await table.execute(f"UPDATE {table.name} SET v = ? WHERE p = ? AND c = 0", os.urandom(8), key)
                ended.append(time.perf_counter())
            except ServerError:
                await asyncio.sleep(0.1)

    print(markdown.head("Build", "Updates/s in the last 30 s", "Longest gap"))
    for binary in filter(None, (args.baseline, args.binary)):
        with ExitStack() as own:
            cluster, disk = single_node(own, binary, args.port, '[rows]\nmemory_max = "64MiB"\npending_max = "4MiB"')
            table = await Table.create(cluster, "k.t", factor=1)
            await table.load([(p, 0) for p in range(count)], lambda: os.urandom(1000))
            tables = [Table(await Connection.open(cluster.contact(1)), table.name) for _ in range(64)]
            disk.delay(read_s=0.001)
            ended = [time.perf_counter()]
            until = ended[0] + seconds
            await asyncio.gather(*(update(table, until, ended) for table in tables))
            disk.delay()
            gap = max(later - earlier for earlier, later in itertools.pairwise(sorted([*ended, until])))
            rate = sum(until - 30 <= end < until for end in ended) / 30
            print(markdown.row(binary.name, f"{rate:,.0f}", f"{gap:.2f} s"), flush=True)


async def expiry(_stack: ExitStack, args: argparse.Namespace) -> None:
    """100,000 rows of one node expire. Each read that misses the block cache takes 2 ms."""
    print(markdown.head("Build", "Rows purged in a second, over at most 60 s"))
    for binary in filter(None, (args.baseline, args.binary)):
        with ExitStack() as own:
            settings = '[rows]\nmemory_max = "64MiB"\ncheckpoint_period = "1s"'
            cluster, disk = single_node(own, binary, args.port, settings)
            table = await Table.create(cluster, "k.t", factor=1)
            table.insert += " USING TTL 15"
            await table.load([(p, 0) for p in range(100_000)], lambda: os.urandom(1000))
            await asyncio.sleep(2)
            disk.delay(read_s=0.001)
            stored = partial(cluster.metric, 1, "accordd_row_stored_bytes")
            loaded = stored()
            while (first := stored()) > 0.95 * loaded:
                await asyncio.sleep(0.1)
            began = time.perf_counter()
            while (left := stored()) > 0.05 * loaded and time.perf_counter() < began + 60:
                await asyncio.sleep(0.1)
            rate = (first - left) / loaded * 100_000 / (time.perf_counter() - began)
            disk.delay()
            print(markdown.row(binary.name, f"{rate:,.0f}"), flush=True)


async def restart(_stack: ExitStack, args: argparse.Namespace) -> None:
    """The peak memory of one node that takes 640,000 small rows in a minute, and of its next start."""
    print(markdown.head("Build", "To serve", "To start", "Start"))
    for binary in filter(None, (args.baseline, args.binary)):
        with ExitStack() as own:
            cluster, _ = single_node(own, binary, args.port, '[rows]\nmemory_max = "128MiB"')
            table = await Table.create(cluster, "k.t", factor=1)
            began = time.perf_counter()
            for second, first in enumerate(range(0, 640_000, 10_000)):
                await table.load([(p, 0) for p in range(first, first + 10_000)], lambda: b"v")
                await asyncio.sleep(began + second + 1 - time.perf_counter())
            peaks = [kibibytes(cluster.running[1].pid, "VmHWM") >> 10]
            cluster.shut_down(1)
            began = time.perf_counter()
            cluster.start_nodes(1, timeout=RESTART_TIMEOUT_S)
            took = f"{time.perf_counter() - began:.1f} s"
            peaks.append(kibibytes(cluster.running[1].pid, "VmHWM") >> 10)
            print(markdown.row(binary.name, *(f"{peak} MiB" for peak in peaks), took), flush=True)


async def cached(_stack: ExitStack, args: argparse.Namespace) -> None:
    """The resident memory that one node gains as its cache fills with 200,000 rows of 50 bytes."""
    count = 200_000

    async def read(cluster: launcher.Cluster, keys: Iterator[int]) -> None:
        # A read of several partitions is a transaction, whose state would count too.
        table = Table(await Connection.open(cluster.contact(1)), "k.t")
        for p in keys:
            assert await table.execute("SELECT v FROM k.t WHERE p = ? AND c = 0", integer(p)) == 1

    print(markdown.head("Build", "Resident bytes for a row", "Counted bytes for a row"))
    for binary in filter(None, (args.baseline, args.binary)):
        with ExitStack() as own:
            settings = '[rows]\nmemory_max = "1GiB"\ncheckpoint_period = "1s"'
            cluster, _ = single_node(own, binary, args.port, settings)
            table = await Table.create(cluster, "k.t", factor=1)
            await table.load([(p, 0) for p in range(count)], lambda: os.urandom(42))
            await asyncio.sleep(15)
            # A new process has no free memory of the load to use again. The scan fills the cache of file blocks.
            cluster.shut_down(1)
            cluster.start_nodes(1, timeout=RESTART_TIMEOUT_S)
            table = Table(await Connection.open(cluster.contact(1)), table.name)
            await table.execute("SELECT count(*) FROM k.t")
            before = kibibytes(cluster.running[1].pid, "RssAnon")
            keys = iter(range(count))
            await asyncio.gather(*(read(cluster, keys) for _ in range(32)))
            sizes = (
                (kibibytes(cluster.running[1].pid, "RssAnon") - before) << 10,
                cluster.metric(1, "accordd_row_bytes"),
            )
            print(markdown.row(binary.name, *(f"{size / count:.0f}" for size in sizes)), flush=True)


async def bank(stack: ExitStack, args: argparse.Namespace) -> None:
    """The SimpleBank mix with cached data on --baseline and on the binary, in turns."""
    builds = enumerate((args.baseline or args.binary, args.binary))
    clusters = [Cluster(stack, binary, args.port + 10 * nth, args.memory_max) for nth, binary in builds]
    rates: list[list[float]] = [[], []]
    for cluster in clusters:
        cluster.workload("simplebank", "init")
        cluster.workload("simplebank", "run", "--type=balance", "--clients=128", "--warmup=0s", "--cycles=1500000")
    for turn in range(args.rounds):
        for cluster, results in zip(clusters, rates, strict=True):
            options = ("--clients=128", "--warmup=1s", "--duration=5s", f"--seed={turn}")
            results.append(json.loads(cluster.workload("simplebank", "run", *options))["totals"]["tps"])
    print_cases("Baseline", "Binary")
    print_ratio("mix", "transactions/s", *rates)


async def customers(stack: ExitStack, args: argparse.Namespace) -> None:
    """Loading --records SimpleBank customers, their sum and a filtered scan, on --baseline and the binary in turns."""
    times: dict[str, list[list[float]]] = defaultdict(lambda: [[], []])
    clusters = []
    for nth, binary in enumerate((args.baseline or args.binary, args.binary)):
        clusters.append(Cluster(stack, binary, args.port + 10 * nth, args.memory_max))
        began = time.perf_counter()
        clusters[nth].workload("simplebank", "init", f"--customers={args.records}")
        times["load"][nth].append(time.perf_counter() - began)
    for _, (name, text), (nth, cluster) in itertools.product(range(args.rounds), SCANS.items(), enumerate(clusters)):
        began = time.perf_counter()
        cluster.box.run("cql", f"--contact={cluster.contact(1)}", "--timeout=600", f"--execute={text}")
        times[name][nth].append(time.perf_counter() - began)
    print_cases("Binary", "Baseline")
    for name, (baseline, ours) in times.items():
        print_ratio(name, "s", ours, baseline)
    print("peak memory in MiB:", clusters[1].peak_memory())


Experiment = Callable[[ExitStack, argparse.Namespace], Coroutine[None, None, None]]


def run_experiment(parser: argparse.ArgumentParser, *choices: Experiment) -> None:
    """Adds the common arguments to `parser`, and runs the experiment that the command line names."""
    experiments = {run.__name__: run for run in choices}
    parser.description = "\n".join(f"{name}: {run.__doc__}" for name, run in experiments.items())
    parser.add_argument("binary", type=Path)
    parser.add_argument("experiment", choices=experiments)
    parser.add_argument("--port", type=int, default=13700, help="the first port")
    args = parser.parse_args()
    with ExitStack() as stack:
        asyncio.run(experiments[args.experiment](stack, args))


def main() -> None:
    parser = argparse.ArgumentParser(formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--baseline", type=Path, help="the build to compare with, from `updates` on")
    parser.add_argument("--memory-max", default="2GiB", help="[rows] memory_max")
    parser.add_argument("--records", type=int, default=5_000_000, help="for `large`, `customers`, `capped`, `turns`")
    parser.add_argument(
        "--cap", type=int, default=1024, help="the memory of a server in MiB, for `capped`, `turns` and `steady`"
    )
    parser.add_argument("--seconds", type=int, default=60, help="for each measurement of those three")
    parser.add_argument("--width", type=int, default=1, help="rows per partition, for `index`")
    parser.add_argument("--rounds", type=int, default=7)
    comparisons = (updates, expiry, restart, cached, bank, customers, capped, turns, steady)
    run_experiment(parser, wide, queue, scan, index, vectors, large, *comparisons)


if __name__ == "__main__":
    main()
