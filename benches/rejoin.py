"""Measures the return of a fenced node that has missed changes to a few rows. Needs Linux.

Run it from the repository's root: python3 -m benches.rejoin --help
"""

import argparse
import asyncio
import random
import re
import struct
import sys
import time
import zlib
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path

from benches import markdown
from benches.usage import cpu_seconds
from tests import launcher
from tests.differential.wire import BATCH, QUERY, Connection, ServerError, parameters, sized
from tests.launcher import Sandbox, replication, wait_until

NODES = (1, 2, 3)
TIMEOUT_S = 7200
PARTITION_ROWS = 20
BATCH_BYTES = 250_000
BATCH_ROWS_MAX = 500
CONNECTIONS = 4
ATTEMPTS_MAX = 100
SCAN_BYTES = 20_000_000
# Bytes for each deleted row. Its tombstone takes several times as many.
PURGE_MARGIN = 8
INSERT = "INSERT INTO k.t (p, c, v) VALUES (?, ?, ?)"
DELETE = "DELETE FROM k.t WHERE p = ? AND c = ?"
KEY = struct.Struct(">iiii")


class Cluster(launcher.Cluster):
    """Three nodes with one table. It remembers a checksum of each row, or zero if the row is deleted."""

    def __init__(self, box: Sandbox, port: int | None, settings: str, rows: int, row_bytes: int) -> None:
        super().__init__(box, port)
        self.row_bytes = row_bytes
        self.checksums = memoryview(bytearray(4 * rows)).cast("I")
        self.random = random.Random(1)
        # Only the wait for the fencing is shorter than by default, and it is not measured.
        self.create(NODES, settings, 'fence_after = "3s"')
        self.start_nodes(*NODES)
        self.wait_healthy()
        self.cql(f"CREATE KEYSPACE k {replication(3)}; CREATE TABLE k.t (p int, c int, v blob, PRIMARY KEY (p, c))")

    def cql(self, text: str) -> None:
        self.box.run("cql", *self.contacts([1]), "--timeout=60", "-e", text)

    def values(self, row: int, statement: str) -> bytes:
        key = KEY.pack(4, row // PARTITION_ROWS, 4, row % PARTITION_ROWS)
        if statement == DELETE:
            self.checksums[row] = 0
            return b"\0\2" + key
        value = self.random.randbytes(self.row_bytes)
        self.checksums[row] = zlib.crc32(value) | 1
        return b"\0\3" + key + sized(value)

    async def write_batches(self, statement: str, batches: Iterator[Sequence[int]]) -> None:
        connection = await Connection.open(self.contact(1))
        prepared, _markers = await connection.prepare(sized(statement.encode()))
        for rows in batches:
            entries = b"".join(b"\1" + prepared + self.values(row, statement) for row in rows)
            batch = struct.pack(">BH", 0, len(rows)) + entries + parameters((), 0, None)
            for attempts_left in reversed(range(ATTEMPTS_MAX)):
                try:
                    await connection.request(BATCH, batch)
                    break
                except ServerError:
                    if attempts_left == 0:
                        raise
                    await asyncio.sleep(0.5)
        connection.close()

    async def write(self, statement: str, rows: Sequence[int]) -> None:
        count = max(1, min(BATCH_BYTES // self.row_bytes, BATCH_ROWS_MAX))
        batches = (rows[start : start + count] for start in range(0, len(rows), count))
        await asyncio.gather(*(self.write_batches(statement, batches) for _ in range(CONNECTIONS)))

    async def check_rows(self, node: int) -> None:
        connection = await Connection.open(self.contact(node))
        scans = 1 + len(self.checksums) * self.row_bytes // SCAN_BYTES
        found = 0
        for scan in range(scans):
            first, end = (2**64 * part // scans - 2**63 for part in (scan, scan + 1))
            text = f"SELECT p, c, v FROM k.t WHERE token(p) >= {first} AND token(p) <= {end - 1}"
            for p, c, value in (await connection.fetch(QUERY, sized(text.encode()), (), 2000)).rows:
                row = int.from_bytes(p or b"") * PARTITION_ROWS + int.from_bytes(c or b"")
                assert self.checksums[row] == zlib.crc32(value or b"") | 1, f"row {row} is stale or was deleted"
                found += 1
        assert found == sum(map(bool, self.checksums)), "rows are missing"
        connection.close()

    def fence_third(self) -> None:
        """A move that waits for the node fences it sooner than full journals would."""
        self.cql(f"CREATE KEYSPACE moved {replication(3)}")
        self.shut_down(3)
        self.cql(f"ALTER KEYSPACE moved {replication(2)}")
        wait_until("node 3 is fenced", lambda: self.metric(1, "accordd_cluster_fenced_nodes"), TIMEOUT_S, 1)
        self.cql("DROP KEYSPACE moved")
        self.box.run("node", *self.contacts([1]), "list", "--wait")

    def checkpointed_bytes(self) -> int:
        """The size of a node's rows, once all running nodes have written them to their files."""
        wait_until("the rows are checkpointed", lambda: not self.total("accordd_rows_not_checkpointed"), TIMEOUT_S, 1)
        return max(self.per_node("accordd_row_stored_bytes"))

    def wait_for_purge(self, stored: int, deleted: int) -> None:
        """Waits until nothing is left of the `deleted` rows. All rows have the same size, and took `stored` bytes."""
        purged = stored - deleted * (stored / len(self.checksums) - PURGE_MARGIN)
        wait_until("the deletions are purged", lambda: self.checkpointed_bytes() <= purged, TIMEOUT_S, 1)

    def sent_bytes(self, node: int, peer: int) -> int:
        pattern = rf'(?m)^accordd_link_sent_bytes_total{{.*peer="{peer}".*}} (\d+)$'
        (count,) = re.findall(pattern, self.get(node, "/metrics"))
        return int(count)

    def rejoin_third(self) -> dict[str, float]:
        """From the start of the process until the node is a full replica. The bytes are all that cross its links."""
        received = -sum(self.sent_bytes(node, 3) for node in (1, 2))
        cpu = -cpu_seconds(self)
        logged = len(self.log(1))
        began = time.monotonic()
        self.serve(3)
        self.wait_for_node(3, "is back", lambda: "node 3 is normal" in self.log(1)[logged:], TIMEOUT_S)
        return {
            "seconds": round(time.monotonic() - began, 1),
            "cpu_seconds": round(cpu + cpu_seconds(self), 1),
            "received_bytes": received + sum(self.sent_bytes(node, 3) for node in (1, 2)),
            "sent_bytes": sum(self.sent_bytes(3, node) for node in (1, 2)),
            "stored_bytes": self.metric(1, "accordd_row_stored_bytes"),
        }


def measure(
    binary: Path, size: int, row_bytes: int = 1000, percent: float = 1, settings: str = "", port: int | None = None
) -> dict[str, float]:
    """Loads `size` bytes of values. While node 3 is fenced, half of `percent` of the rows change, and half go."""
    rows = range(size // row_bytes)
    with ExitStack() as stack:
        cluster = Cluster(Sandbox(stack, binary, timeout=None), port, settings, len(rows), row_bytes)
        asyncio.run(cluster.write(INSERT, rows))
        cluster.wait_healthy(TIMEOUT_S)
        print("the rows are loaded", file=sys.stderr)
        cluster.fence_third()
        stored = cluster.checkpointed_bytes()
        changed = cluster.random.sample(rows, round(len(rows) * percent / 100))
        asyncio.run(cluster.write(INSERT, changed[::2]))
        asyncio.run(cluster.write(DELETE, changed[1::2]))
        cluster.wait_for_purge(stored, len(changed[1::2]))
        figures = cluster.rejoin_third()
        print(*(line for line in cluster.log(3).splitlines()[-40:] if "epoch" in line), sep="\n", file=sys.stderr)
        cluster.wait_ready(3)
        # A coordinator reads its own rows.
        asyncio.run(cluster.check_rows(3))
        return figures | {"received_percent": round(100 * figures["received_bytes"] / size, 2)}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--megabytes", type=int, default=2000, help="the size of all values")
    parser.add_argument("--row-bytes", type=int, default=1000, help="the size of one value")
    parser.add_argument("--percent", type=float, default=1, help="of the rows are changed or deleted")
    parser.add_argument("--memory", default="1GiB", help="[rows] memory_max")
    parser.add_argument("--port", type=int, help="uses the next 8 ports, and 3 from 1006 above")
    args = parser.parse_args()
    settings = f'[rows]\nmemory_max = "{args.memory}"'
    figures = measure(args.binary, args.megabytes * 10**6, args.row_bytes, args.percent, settings, args.port)
    times = [f"{figures[name]:.0f} s" for name in ("seconds", "cpu_seconds")]
    sizes = [f"{figures[f'{name}_bytes'] / 1e6:,.1f} MB" for name in ("stored", "received", "sent")]
    print(markdown.table(["Time", "CPU time of all nodes", "Rows", "The node received", "It sent"], [times + sizes]))


if __name__ == "__main__":
    main()
