"""Compares the costs of one node with many rows and with a tenth of them, per unit of work. Needs Linux.

Run it from the repository's root: python3 -m benches.scale BINARY --gigabytes 20

TMPDIR must hold the rows, the journal and a merge. The rejoin needs three such nodes, of --rejoin-gigabytes each.
The command fails if a row is wrong, or if the single node exceeds its memory.
"""

import argparse
import asyncio
import json
import os
import random
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path

from benches import rejoin
from benches.rows import Table, integer
from benches.usage import cpu_ticks, kibibytes
from tests.differential.wire import EXECUTE, Connection, ServerError
from tests.launcher import Cluster, Sandbox, replication

GB = 10**9
CLIENTS = 8
BATCH_BYTES = 250_000
# Unavailable, Overloaded and WriteTimeout: a node answers so while its checkpoints wait for merges.
RETRIED_ERRORS = (0x1000, 0x1001, 0x1100)
ATTEMPTS_MAX = 600
# Longer than the time for which the compactor sleeps when it has no work.
QUIET_S = 3
SETTLE_TIMEOUT_S = 3600
STARTS = 5
# Each value is a slice of this. It is so much larger than a block that the rows of one do not repeat each other.
NOISE = random.Random(1).randbytes(64 << 20)

Figures = dict[str, float]


def settings(args: argparse.Namespace) -> str:
    return f'[node]\nmemory_max = "{args.memory_mib}MiB"'


def usage(task: Path) -> Figures:
    """What a process or thread has used so far. The bytes are those of its files, whether or not they were cached."""
    counters = dict(line.split(": ") for line in (task / "io").read_text().splitlines())
    return {
        "CPU s": cpu_ticks(task) / os.sysconf("SC_CLK_TCK"),
        "MB read": int(counters["rchar"]) / 1e6,
        "MB written": int(counters["wchar"]) / 1e6,
    }


class Run:
    """One node, and the figures that have been measured on it."""

    def __init__(self, stack: ExitStack, args: argparse.Namespace, gigabytes: float) -> None:
        self.args = args
        self.gigabytes = gigabytes
        self.rows = int(gigabytes * GB) // args.row_bytes
        self.figures: Figures = {}
        self.peak_mib = 0
        self.cluster = Cluster(Sandbox(stack, args.binary, timeout=None))
        self.cluster.create([1], settings(args))
        self.cluster.start_nodes(1)

    def process(self) -> Path:
        return Path(f"/proc/{self.cluster.running[1].pid}")

    def thread_usage(self, name: str) -> Figures:
        """The sum over the node's threads of that name."""
        threads = []
        for task in (self.process() / "task").iterdir():
            # A thread of a pool may end meanwhile.
            with suppress(FileNotFoundError, ProcessLookupError):
                if (task / "comm").read_text().strip() == name:
                    threads.append(usage(task))
        return {unit: sum(thread[unit] for thread in threads) for unit in threads[0]}

    def record(self, work: str, used: Figures, units: float = 1) -> None:
        figures = {f"{work}: {unit}": value / units for unit, value in used.items()}
        self.figures |= figures
        print(f"{self.gigabytes:g} GB:", json.dumps(figures), file=sys.stderr, flush=True)

    @contextmanager
    def measuring(self, work: str, units: float) -> Iterator[None]:
        def total() -> Figures:
            used = {"s": time.monotonic()} | usage(self.process())
            # The scrub reads at a fixed rate, whatever the node does.
            used["MB read"] -= self.cluster.metric(1, "accordd_row_scrubbed_bytes_total") / 1e6
            return used

        before = total()
        yield
        self.record(work, {unit: value - before[unit] for unit, value in total().items()}, units)

    def value(self, row: int) -> bytes:
        start = row * 2_654_435_761 % (len(NOISE) - self.args.row_bytes)
        return NOISE[start : start + self.args.row_bytes]

    async def connect(self) -> Table:
        return Table(await Connection.open(self.cluster.contact(1)), "k.t")

    async def insert(self, table: Table, rows: range) -> int:
        """Returns the number of retries."""
        for retries in range(ATTEMPTS_MAX):
            try:
                await table.load([(row, 0) for row in rows], partial(next, map(self.value, rows)))
                return retries
            except ServerError as error:
                if error.code not in RETRIED_ERRORS:
                    raise
                await asyncio.sleep(0.1)
        raise RuntimeError(f"the node has refused a batch {ATTEMPTS_MAX} times")

    async def load(self) -> None:
        """Inserts a row into each partition, so that the keys arrive in random order, and waits for the merges."""
        tables = [await self.connect() for _ in range(CLIENTS)]
        await tables[0].connection.query(f"CREATE KEYSPACE k {replication(1)}")
        await tables[0].connection.query("CREATE TABLE k.t (p int, c int, v blob, PRIMARY KEY (p, c))")
        step = max(1, BATCH_BYTES // self.args.row_bytes)
        starts = iter(range(0, self.rows, step))
        delays = {"slowest in s": 0.0, "retries": 0.0}

        async def client(table: Table) -> None:
            for start in starts:
                began = time.monotonic()
                retries = await self.insert(table, range(start, min(start + step, self.rows)))
                delays["retries"] += retries
                delays["slowest in s"] = max(delays["slowest in s"], time.monotonic() - began)
            table.connection.close()

        with self.measuring("load with its merges, per GB", self.gigabytes):
            began = time.monotonic()
            await asyncio.gather(*map(client, tables))
            self.record("inserts, per GB", {"s": time.monotonic() - began}, self.gigabytes)
            self.wait_for_merges()
        self.record("batches", delays)
        self.record("checkpoints, per GB", self.thread_usage("rows-writer"), self.gigabytes)
        merges = self.thread_usage("rows-compactor")
        merges["MB read"] -= self.cluster.metric(1, "accordd_row_scrubbed_bytes_total") / 1e6
        self.record("merges, per GB", merges, self.gigabytes)
        if merges["MB written"] >= 1:
            self.record("merges, per GB that they write", {"CPU s": merges["CPU s"]}, merges["MB written"] / 1e3)

    def wait_for_merges(self) -> None:
        def is_quiet() -> bool:
            before = self.thread_usage("rows-compactor")["MB written"]
            time.sleep(QUIET_S)
            return self.thread_usage("rows-compactor")["MB written"] == before

        self.cluster.wait_for_node(1, "has finished its merges", is_quiet, SETTLE_TIMEOUT_S)

    def evict_files(self) -> None:
        """Drops the rows from the page cache, which would otherwise favour the smaller node."""
        for path in self.cluster.box.dir.rglob("rows/tables/*"):
            with suppress(FileNotFoundError), path.open("rb") as file:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

    def note_peak(self) -> None:
        self.peak_mib = max(self.peak_mib, kibibytes(self.cluster.running[1].pid, "VmHWM") >> 10)

    def restart(self, *, is_killed: bool) -> Figures:
        self.note_peak()
        (self.cluster.kill if is_killed else self.cluster.shut_down)(1)
        self.evict_files()
        began = time.monotonic()
        self.cluster.start_nodes(1)
        used = {"s": time.monotonic() - began} | usage(self.process())
        self.wait_for_merges()
        return used

    def start(self) -> None:
        self.record("start after a kill", self.restart(is_killed=True))
        starts = [self.restart(is_killed=False) for _ in range(STARTS)]
        self.record("start after a shutdown", sorted(starts, key=lambda used: used["s"])[STARTS // 2])

    async def read(self) -> None:
        """Reads distinct rows, so that the row cache has none of them."""
        rows = random.Random(2).sample(range(self.rows), min(self.rows, self.args.reads))

        async def client(nth: int) -> None:
            table = await self.connect()
            select = await table.prepare("SELECT v FROM k.t WHERE p = ? AND c = 0")
            for row in rows[nth::CLIENTS]:
                found = await table.connection.fetch(EXECUTE, select, [integer(row)], 0)
                if found.rows != ((self.value(row),),):
                    raise RuntimeError(f"row {row} is missing or has another value")
            table.connection.close()

        self.evict_files()
        with self.measuring("point reads, per 1,000", len(rows) / 1000):
            await asyncio.gather(*map(client, range(CLIENTS)))

    def back_up(self) -> None:
        """Deletes each part once it is written, so that the disk need not hold the rows twice."""
        box = self.cluster.box
        written = 0
        self.evict_files()
        with self.measuring("backup, per GB", self.gigabytes):
            command = box.spawn("backup.log", "backup", "create", "backup", "--config=cluster.toml", "--pace=100")
            while command.returncode is None:
                time.sleep(0.1)
                command.poll()
                for part in (box.dir / "backup").rglob("*.part"):
                    written += part.stat().st_size
                    part.unlink()
        if command.returncode != 0:
            raise RuntimeError(box.read("backup.log"))
        self.record("parts of the backup, per GB", {"MB": written / 1e6}, self.gigabytes)


def measure_node(args: argparse.Namespace, gigabytes: float) -> Figures:
    with ExitStack() as stack:
        run = Run(stack, args, gigabytes)
        asyncio.run(run.load())
        run.start()
        asyncio.run(run.read())
        run.back_up()
        run.note_peak()
        for name, metric in (("files", "accordd_row_file_bytes"), ("indexes in memory", "accordd_row_index_bytes")):
            run.record(f"{name}, per GB", {"MB": run.cluster.metric(1, metric) / 1e6}, gigabytes)
        run.record("peak memory", {"MiB": run.peak_mib})
        return run.figures


def measure_rejoin(args: argparse.Namespace, gigabytes: float) -> Figures:
    result = rejoin.measure(args.binary, int(gigabytes * GB), args.row_bytes, settings=settings(args))
    used = {"s": result["seconds"], "CPU s": result["cpu_seconds"], "MB received": result["received_bytes"] / 1e6}
    return {f"rejoin, per GB: {unit}": value / gigabytes for unit, value in used.items()}


def print_table(gigabytes: float, small: Figures, large: Figures) -> None:
    print(f"\n| | {gigabytes / 10:g} GB | {gigabytes:g} GB | ratio |\n|---|---|---|---|")
    for name, value in large.items():
        tenth = small.get(name, 0)
        ratio = f"{value / tenth:.2f}" if tenth else ""
        print(f"| {name} | {tenth:,.3f} | {value:,.3f} | {ratio} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--gigabytes", type=float, default=20, help="the larger size; 0 leaves only the rejoin")
    parser.add_argument("--rejoin-gigabytes", type=float, help="the same for the rejoin, if it differs; 0 omits it")
    parser.add_argument("--row-bytes", type=int, default=10_000)
    parser.add_argument("--reads", type=int, default=20_000)
    parser.add_argument("--memory-mib", type=int, default=1024, help="[node] memory_max")
    args = parser.parse_args()
    rejoin_gigabytes = args.gigabytes if args.rejoin_gigabytes is None else args.rejoin_gigabytes
    peak = 0.0
    for measure, gigabytes in ((measure_node, args.gigabytes), (measure_rejoin, rejoin_gigabytes)):
        if gigabytes:
            results = [measure(args, size) for size in (gigabytes / 10, gigabytes)]
            print_table(gigabytes, *results)
            peak = max(peak, *(figures.get("peak memory: MiB", 0) for figures in results))
    if peak > args.memory_mib:
        sys.exit(f"the node took {peak:.0f} MiB, which is more than its limit of {args.memory_mib} MiB")


if __name__ == "__main__":
    main()
