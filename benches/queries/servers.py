"""Loads the tables into each kind of server, and measures the CPU time of its statements."""

import itertools
import os
import struct
import subprocess
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Protocol

from benches.compare import cassandra, postgres
from benches.usage import cpu_ticks
from tests.differential.wire import BATCH, EXECUTE, Connection, parameters, sized
from tests.launcher import Cluster, Sandbox, claim, replication

from .cases import Case, Table, Value

BATCH_ROWS = 200
UNLOGGED = 1
TICKS_PER_SECOND = os.sysconf("SC_CLK_TCK")
# A server has ended its checkpoints, merges and index builds once it takes less than this share of a core.
IDLE_SHARE = 0.15
# Numbers are compared as floats, rounded to this many digits.
DIGITS = 6
CASSANDRA_SETTINGS = "batch_size_warn_threshold: 4MiB\nbatch_size_fail_threshold: 4MiB\nrange_request_timeout: 120s"

Rows = set[tuple[float | str, ...]]


class Server(Protocol):
    name: str

    def supports(self, table: Table) -> bool: ...

    async def load(self, table: Table) -> None: ...

    def settle(self) -> None:
        """Waits until the work that follows the load has ended."""

    async def rows(self, case: Case) -> list[Rows]:
        """The result of each text of `case`."""

    async def cpu_ms(self, case: Case, seconds: float) -> float:
        """The mean for one statement, over about this time."""


def encoded(value: Value) -> bytes:
    match value:
        case bool():
            return bytes([value])
        case int():
            return struct.pack(">i", value)
        case float():
            return struct.pack(">d", value)
        case str():
            return value.encode()
        case tuple():
            return struct.pack(">i", len(value)) + b"".join(sized(encoded(item)) for item in value)
    return value


DECODERS: dict[str, Callable[[bytes], float | str]] = {
    "int": lambda value: int.from_bytes(value, signed=True),
    "bigint": lambda value: int.from_bytes(value, signed=True),
    "double": lambda value: round(struct.unpack(">d", value)[0], DIGITS),
    "text": bytes.decode,
}


class CqlServer:
    """Runs prepared statements at QUORUM, through one connection."""

    def __init__(self, name: str, connection: Connection, pids: list[int], table_options: str, page_size: int) -> None:
        self.name, self.connection, self.pids = name, connection, pids
        self.table_options, self.page_size = table_options, page_size

    def supports(self, table: Table) -> bool:
        return True

    async def prepare(self, text: str, table: str) -> bytes:
        head, _ = await self.connection.prepare(sized(text.replace("{}", f"k.{table}", 1).encode()))
        return head

    async def load(self, table: Table) -> None:
        query, name = self.connection.query, f"k.{table.name}"
        await query(f"CREATE KEYSPACE IF NOT EXISTS k {replication(len(self.pids))}")
        await query(f"CREATE TABLE {name} ({table.columns}, PRIMARY KEY ({table.key})) {self.table_options}")
        for column in table.indexes:
            await query(f"CREATE INDEX ON {name} ({column}) USING 'sai'")
        width = len(next(table.rows()))
        names = [column.split()[0] for column in table.columns.split(", ")][:width]
        insert = await self.prepare(
            f"INSERT INTO {{}} ({', '.join(names)}) VALUES ({', '.join('?' * width)})", table.name
        )
        head, rows = b"\1" + insert + struct.pack(">H", width), table.rows()
        while batch := list(itertools.islice(rows, BATCH_ROWS)):
            entries = b"".join(head + b"".join(sized(encoded(value)) for value in row) for row in batch)
            await self.connection.request(
                BATCH, struct.pack(">BH", UNLOGGED, len(batch)) + entries + parameters((), 0, None)
            )
        for change in table.changes:
            await query(change.replace("{}", name, 1))

    def cpu_seconds(self) -> float:
        return sum(cpu_ticks(Path(f"/proc/{pid}")) for pid in self.pids) / TICKS_PER_SECOND

    def settle(self) -> None:
        seconds, before = 4, 0.0
        while (now := self.cpu_seconds()) - before > IDLE_SHARE * seconds * len(self.pids):
            before = now
            time.sleep(seconds)

    async def rows(self, case: Case) -> list[Rows]:
        results = []
        for text in case.texts:
            found = await self.connection.fetch(EXECUTE, await self.prepare(text, case.table), (), self.page_size)
            decoders = [DECODERS[column.type] for column in found.columns]
            results.append(
                {tuple(decode(value or b"") for decode, value in zip(decoders, row, strict=True)) for row in found.rows}
            )
        return results

    async def cpu_ms(self, case: Case, seconds: float) -> float:
        heads = itertools.cycle([await self.prepare(text, case.table) for text in case.texts])
        count, before, deadline = 0, self.cpu_seconds(), time.monotonic() + seconds
        while count == 0 or time.monotonic() < deadline:
            await self.connection.fetch(EXECUTE, next(heads), (), self.page_size)
            count += 1
        return 1000 * (self.cpu_seconds() - before) / count


async def start_accordd(stack: ExitStack, binary: Path, nodes: int, mode: str, page_size: int) -> CqlServer:
    cluster = Cluster(Sandbox(stack, binary, timeout=None))
    cluster.create(range(1, nodes + 1), '[rows]\ncheckpoint_period = "2s"')
    cluster.start_nodes(*range(1, nodes + 1))
    cluster.wait_healthy()
    pids = [node.pid for node in cluster.running.values()]
    connection = await Connection.open(cluster.contact(1))
    return CqlServer(str(binary), connection, pids, f"WITH transactional_mode = '{mode}'", page_size)


async def start_cassandra(stack: ExitStack, folder: Path, nodes: int, page_size: int) -> CqlServer:
    hosts = [f"127.0.{cassandra.NET}.{node}" for node in range(1, nodes + 1)]
    contacts = [f"{host}:{claim(9042, host)}" for host in hosts]
    stack.callback(subprocess.check_call, [cassandra.TOOL, "down", folder])
    env = os.environ | {"REQUEST_TIMEOUT": "120s", "EXTRA": CASSANDRA_SETTINGS}
    subprocess.run([cassandra.TOOL, "up", folder, str(cassandra.NET), str(nodes)], env=env, check=True)
    pids = [int(file.read_text()) for file in folder.glob("*.pid")]
    return CqlServer(cassandra.Cassandra.name, await Connection.open(contacts[0]), pids, "", page_size)


def sql_text(value: Value) -> str:
    return f"{{{','.join(map(str, value))}}}" if isinstance(value, tuple) else str(value)


def sql_value(text: str) -> float | str:
    try:
        return round(float(text), DIGITS)
    except ValueError:
        return text


class Postgres(postgres.Servers):
    """One server without parallel workers, which runs prepared statements."""

    def __init__(self, stack: ExitStack, folder: Path, port: int) -> None:
        super().__init__(stack, folder, port, "shared_buffers = 1GB\nmax_parallel_workers_per_gather = 0")

    def supports(self, table: Table) -> bool:
        return table.sql_columns is not None

    async def load(self, table: Table) -> None:
        file = self.folder / "rows.tsv"
        with file.open("w") as out:
            out.writelines("\t".join(map(sql_text, row)) + "\n" for row in table.rows())
        self.sql(
            f"CREATE TABLE {table.name} ({table.sql_columns}, PRIMARY KEY ({table.key}))",
            f"COPY {table.name} FROM '{file}'",
            *(f"CREATE INDEX ON {table.name} {'USING gin' * (name == 'tags')} ({name})" for name in table.indexes),
            *(change.format(table.name) for change in table.sql_changes),
        )

    def settle(self) -> None:
        self.sql("VACUUM ANALYZE")

    async def rows(self, case: Case) -> list[Rows]:
        lines = self.sql((case.sql or "").format(case.table)).splitlines()
        return [{tuple(map(sql_value, line.split("|"))) for line in lines}]

    async def cpu_ms(self, case: Case, seconds: float) -> float:
        # The server process of the connection reads its own times.
        times = "\\o\nSELECT pg_read_file('/proc/self/schedstat');\n\\o /dev/null\n"
        script, count = self.folder / "run.sql", 1
        while True:
            prepare = f"\\o /dev/null\nPREPARE q AS {(case.sql or '').format(case.table)};\n"
            script.write_text(prepare + times + "EXECUTE q;\n" * count + times)
            before, after = (int(line.split()[0]) for line in self.psql(f"--file={script}").splitlines() if line)
            if after - before >= seconds * 1e9 / 10:
                return (after - before) / 1e6 / count
            count *= 8
