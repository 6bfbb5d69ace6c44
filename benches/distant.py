"""Measures whether filling bundles costs throughput when the replicas are far apart. Needs Linux.

Run it from the repository's root: python3 -m benches.distant --help
"""

import argparse
import asyncio
import threading
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path

from benches import markdown
from benches.compare.cli import PORT_MAX, integer, report_errors
from benches.compare.report import cell
from benches.compare.subject import CqlSubject, Figures, Load
from tests.launcher import HOST, Cluster, Sandbox

NODES = (1, 2, 3)
CUSTOMERS = 10_000
# A relay has the listed peer port, and its node listens this far above.
LISTEN_OFFSET = 100
LOADS = (Load("mix", 128), Load("payment", 128), Load("payment", 1024))


async def pass_on(source: asyncio.StreamReader, sink: asyncio.StreamWriter, delay: float) -> None:
    loop = asyncio.get_running_loop()
    with suppress(OSError):
        while data := await source.read(1 << 16):
            loop.call_later(delay, sink.write, data)
    loop.call_later(delay, sink.close)


async def relay(port: int, delay: float, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    try:
        node_reader, node_writer = await asyncio.open_connection(HOST, port)
    except OSError:
        writer.close()
        return
    await asyncio.gather(pass_on(reader, node_writer, delay), pass_on(node_reader, writer, delay))


class Distant(Cluster):
    def config_file(self, node: int) -> str:
        return f"node-{node}.toml"

    def start(self, loop: asyncio.AbstractEventLoop, delay: float, settings: str) -> None:
        self.create(NODES)
        for node in NODES:
            port = self.address(node).peer_port
            listen = f'[peer_port]\nlisten = "{HOST}:{port + LISTEN_OFFSET}"\n'
            (self.box.dir / self.config_file(node)).write_text(self.config_text(NODES, listen + settings))
            server = asyncio.start_server(partial(relay, port + LISTEN_OFFSET, delay), HOST, port)
            asyncio.run_coroutine_threadsafe(server, loop).result()
        self.start_nodes(*NODES)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--delay-ms", type=integer(1), default=10, help="between any two nodes, one way")
    parser.add_argument("--rounds", type=integer(1), default=3, help="of each load")
    parser.add_argument("--seconds", type=integer(1), default=3, help="of each run")
    parser.add_argument("--port", type=integer(1, PORT_MAX), default=27_400, help="the first port")
    args = parser.parse_args()
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()
    with ExitStack() as stack:
        banks = []
        for index, settings in enumerate(("", '[timeouts]\nbundle_wait = "0s"')):
            cluster = Distant(Sandbox(stack, args.binary), args.port + 10 * index)
            cluster.start(loop, args.delay_ms / 1000, settings)
            contacts = [cluster.contact(node) for node in NODES]
            banks.append(CqlSubject(args.binary.resolve(), cluster.box.dir, contacts, CUSTOMERS))
        print(markdown.head("Load", "Default", '`bundle_wait = "0s"`'))
        for load in LOADS:
            rounds: list[list[Figures]] = [[], []]
            for number in range(args.rounds):
                for side in (number % 2, 1 - number % 2):
                    rounds[side].append(banks[side].measure(load, args.seconds))
            print(markdown.row(load, *(cell(side, rounds[0]) for side in rounds)), flush=True)


if __name__ == "__main__":
    report_errors(main)
