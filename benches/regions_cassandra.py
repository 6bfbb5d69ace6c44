"""Measures Cassandra 6 with one node in each region, over the delays of `benches.regions`. Needs Maven and micromamba.

Run it from the repository's root: python3 -m benches.regions_cassandra --help
"""

import argparse
import asyncio
import itertools
import os
import subprocess
import tempfile
from contextlib import suppress
from functools import partial

from benches import markdown
from benches.compare.cassandra import TOOL
from benches.compare.cli import integer, report_errors
from benches.distant import pass_on
from benches.regions import REQUESTS, ROUND_TRIPS, ROWS, Client, median_ms
from tests.differential.wire import Connection
from tests.regions import REGIONS

NODES = (1, 2, 3)
PEER_PORT = 7000
# A peer's handshake has a magic number, flags, a length, and then the peer's IPv4 address.
HANDSHAKE_BYTES = 13
SCHEMA = (
    "CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}",
    "CREATE TABLE k.t (p int PRIMARY KEY, v int) WITH transactional_mode = 'full'",
    "CREATE TABLE k.q (p int PRIMARY KEY, v int)",
)
STATEMENTS = ("write", "strict read", "quorum table: write", "quorum table: read")


def round_trip_ms(one: int, other: int) -> int:
    return ROUND_TRIPS.get(":".join(sorted([REGIONS[one - 1], REGIONS[other - 1]])), 0)


async def relay(net: int, node: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    # The end of the benchmark cancels the relays.
    with suppress(OSError, asyncio.IncompleteReadError, asyncio.CancelledError):
        handshake = await reader.readexactly(HANDSHAKE_BYTES)
        delay = round_trip_ms(handshake[-1], node) / 2000
        node_reader, node_writer = await asyncio.open_connection(f"127.0.{net}.{node}", PEER_PORT)
        node_writer.write(handshake)
        await asyncio.gather(pass_on(reader, node_writer, delay), pass_on(node_reader, writer, delay))
    writer.close()


async def measure(args: argparse.Namespace, folder: str) -> None:
    for node in NODES:
        await asyncio.start_server(partial(relay, args.net, node), f"127.0.{args.net + 1}.{node}", PEER_PORT)
    env = os.environ | {"RELAY_NET": str(args.net + 1), "HEAP": "2g", "JIT_LEVEL": "1"}
    await asyncio.to_thread(lambda: subprocess.run([TOOL, "up", folder, str(args.net)], env=env, check=True))
    clients = {node: Client(await Connection.open(f"127.0.{args.net}.{node}:9042")) for node in NODES}
    for text in SCHEMA:
        await clients[1].connection.query(text)
    keys = itertools.cycle(range(ROWS))
    print(markdown.head("Statement", "One client in a; b; c"))
    for name in STATEMENTS:
        cells = []
        for node, client in clients.items():
            # The first run warms the node up, and lets it learn which replica is near.
            await median_ms(REQUESTS[name], [client], args.seconds, keys)
            unit_ms = min(round_trip_ms(node, peer) for peer in NODES if peer != node)
            cells.append(f"{await median_ms(REQUESTS[name], [client], args.seconds, keys) / unit_ms:.2f}")
        print(markdown.row(name, "; ".join(cells)), flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("--net", type=integer(1, 253), default=90, help="it uses 127.0.NET.* and the next network")
    parser.add_argument("--seconds", type=integer(1), default=5, help="of each run")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        try:
            asyncio.run(measure(args, folder))
        finally:
            subprocess.run([TOOL, "down", folder], check=True)


if __name__ == "__main__":
    report_errors(main)
