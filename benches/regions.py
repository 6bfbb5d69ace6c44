"""Measures what statements cost between three regions, in round trips to the nearest majority. Needs Linux and `cc`.

Run it from the repository's root: python3 -m benches.regions --help
"""

import argparse
import asyncio
import itertools
import os
import statistics
import sys
import time
import uuid
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import ExitStack
from pathlib import Path

from benches import figures, markdown
from benches.compare.cli import integer, report_errors
from benches.figures import Bar, Panel
from tests.clock import Clock
from tests.differential.wire import EXECUTE, LENGTH, Connection, parameters, sized
from tests.launcher import Sandbox
from tests.regions import REGIONS, Regions

ROUND_TRIPS = {"a:b": 60, "a:c": 180, "b:c": 240}
LAYOUTS = {"1+1+1": (1, 1, 1), "2+2+1": (2, 2, 1), "3+3+3": (3, 3, 3)}
VALUE_BYTES = 1500
ROWS = 2048
STATE = "accord.transaction"
AGE = "accord.snapshot_age_ms"
TABLES = (
    "CREATE TABLE k.t (p int PRIMARY KEY, v int, b blob)",
    "CREATE TABLE k.q (p int PRIMARY KEY, v int, b blob) WITH transactional_mode = 'off'",
    "CREATE TABLE k.u (p int PRIMARY KEY, v int)",
    "CREATE MATERIALIZED VIEW k.by_v AS SELECT * FROM k.u WHERE v IS NOT NULL AND p IS NOT NULL PRIMARY KEY (v, p)",
)
WRITE = "UPDATE k.t SET v = ? WHERE p = ?"
READ = "SELECT v FROM k.t WHERE p = ?"
READ_TWO = "SELECT v FROM k.t WHERE p IN (?, ?)"
LOCAL_READ = f"{READ} USING SNAPSHOT WITHIN 5s"
HOT_CLIENTS = 16
VALUES = itertools.count(ROWS)

# The round trips of each region, by layout, clock skew and statement, for each number of clients.
Results = dict[tuple[str, int, str], list[list[float]]]


class Client:
    """A connection without a driver, whose CPU time would be most of the latency of many clients."""

    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self.prepared: dict[str, bytes] = {}

    async def execute(self, text: str, *values: int | bytes, custom: Mapping[str, bytes | None] | None = None) -> None:
        """Runs a statement at QUORUM, with a timestamp as the drivers attach it."""
        if text not in self.prepared:
            self.prepared[text], _ = await self.connection.prepare(sized(text.encode()))
        bound = [LENGTH.pack(value) if isinstance(value, int) else value for value in values]
        body = self.prepared[text] + parameters(bound, 0, None, time.time_ns() // 1000)
        await self.connection.request(EXECUTE, body, custom)

    async def read_and_write(self, key: int) -> None:
        state: bytes | None = b""
        steps = {"START TRANSACTION": [], READ: [key], WRITE: [next(VALUES), key], "COMMIT": []}
        for text, values in steps.items():
            await self.execute(text, *values, custom={STATE: state, "accord.attempt": b"1"})
            state = self.connection.custom_payload.get(STATE)

    async def local_age_ms(self) -> float:
        await self.execute(LOCAL_READ, 0, custom={AGE: b""})
        return float(self.connection.custom_payload.get(AGE) or "inf")


# Each takes a key.
Request = Callable[[Client, int], Awaitable[None]]
REQUESTS: dict[str, Request] = {
    "write": lambda client, key: client.execute(WRITE, next(VALUES), key),
    "strict read": lambda client, key: client.execute(READ, key),
    "local read": lambda client, key: client.execute(LOCAL_READ, key),
    "snapshot of one key": lambda client, key: client.execute(f"{READ} USING SNAPSHOT", key),
    "snapshot of two keys": lambda client, key: client.execute(f"{READ_TWO} USING SNAPSHOT", key, key + 1),
    "update of a view's key": lambda client, key: client.execute("UPDATE k.u SET v = ? WHERE p = ?", next(VALUES), key),
    "interactive read, write, commit": Client.read_and_write,
    "quorum table: write": lambda client, key: client.execute("UPDATE k.q SET v = ? WHERE p = ?", next(VALUES), key),
    "quorum table: read": lambda client, key: client.execute("SELECT v FROM k.q WHERE p = ?", key),
}


async def median_ms(request: Request, clients: list[Client], seconds: float, keys: Iterator[int]) -> float:
    """Runs closed loops, which start evenly spread over the first fifth of the time."""
    began = time.monotonic()
    times = list[float]()

    async def run(nth: int, client: Client) -> None:
        await asyncio.sleep(seconds / 5 * nth / len(clients))
        while not times or time.monotonic() < began + seconds:
            sent = time.monotonic()
            await request(client, next(keys))
            times.append(time.monotonic() - sent)

    await asyncio.gather(*itertools.starmap(run, enumerate(clients)))
    return 1000 * statistics.median(times)


class Trial:
    def __init__(self, box: Sandbox, sizes: tuple[int, ...], skew_ms: int, seconds: int) -> None:
        self.nodes = nodes = Regions(box, sizes, ROUND_TRIPS)
        self.seconds = seconds
        self.keys = itertools.cycle(range(ROWS))
        for region, sign in zip(REGIONS, (-1, 1, 0), strict=True):
            clock = Clock(box.dir / f"clock-{region}", sign * skew_ms / 2000)
            nodes.envs |= dict.fromkeys(nodes.nodes_in(region), clock.env)
        nodes.start()
        nodes.await_distances()
        # The clients of each region, by the node that coordinates for them.
        self.clients: dict[int, list[Client]] = {nodes.nodes_in(region)[0]: [] for region in REGIONS}

    async def load(self, client_count: int) -> None:
        for node, clients in self.clients.items():
            for _ in range(client_count):
                clients.append(Client(await Connection.open(self.nodes.contact(node), client_id=str(uuid.uuid4()))))
        for text in (f"CREATE KEYSPACE k {self.nodes.replication()}", *TABLES):
            await self.clients[1][0].connection.query(text)
        for table in "tqu":
            await self.write_all(f"UPDATE k.{table} SET v = ? WHERE p = ?", lambda key: key)
        # The electorates follow the distances in a few steps.
        epoch = None
        while epoch != (epoch := self.nodes.total("accordd_cluster_epoch")):
            await asyncio.sleep(15)

    async def write_all(self, text: str, value_of: Callable[[int], int | bytes]) -> None:
        keys = iter(range(ROWS))

        async def write(client: Client) -> None:
            for key in keys:
                await client.execute(text, value_of(key), key)

        await asyncio.gather(*map(write, self.clients[1]))

    def unit_ms(self, node: int) -> int:
        return sorted(self.nodes.round_trip(node, peer) for peer in self.nodes.ids)[len(self.nodes.ids) // 2]

    async def round_trips(self, name: str, count: int) -> list[float]:
        found = []
        for node, clients in self.clients.items():
            if name == "local read":
                await self.median_age_ms(node)
            # The cluster has a limited number of snapshots.
            used = clients[: min(count, 16) if name == "snapshot of two keys" else count]
            found.append(await median_ms(REQUESTS[name], used, self.seconds, self.keys) / self.unit_ms(node))
        return found

    async def median_age_ms(self, node: int) -> float:
        ages = []
        for _ in range(40):
            ages.append(await self.clients[node][0].local_age_ms())
            await asyncio.sleep(0.1)
        return statistics.median(ages[20:])

    def fast_and_all(self) -> tuple[int, int]:
        paths = [self.nodes.paths(node) for node in self.clients]
        return sum(of["fast"] for of in paths), sum(sum(of.values()) for of in paths)

    async def hot_key(self) -> tuple[float, float]:
        """The share of the fast path while all regions write one key, and the round trips of a write beside them."""

        def contend(seconds: int) -> list[Awaitable[float]]:
            crowds = (clients[1 : 1 + HOT_CLIENTS] for clients in self.clients.values())
            return [median_ms(REQUESTS["write"], crowd, seconds, itertools.repeat(-1)) for crowd in crowds]

        other = median_ms(REQUESTS["write"], self.clients[1][:1], 3, self.keys)
        other_ms, *_ = await asyncio.gather(other, *contend(3))
        fast_before, all_before = self.fast_and_all()
        await asyncio.gather(*contend(5))
        fast, count = self.fast_and_all()
        return (fast - fast_before) / (count - all_before), other_ms / self.unit_ms(1)

    async def copies(self, table: str) -> float:
        """All bytes between the regions, divided by those of the values that are written meanwhile."""
        before = self.nodes.bytes_between_regions()
        await self.write_all(f"UPDATE k.{table} SET b = ? WHERE p = ?", lambda _: os.urandom(VALUE_BYTES))
        await asyncio.sleep(1)
        return (self.nodes.bytes_between_regions() - before) / (ROWS * VALUE_BYTES)


def plot(results: Results) -> str:
    """For each statement and layout, a bar of the round trips of one client in region a, and marks for the skews."""
    layouts = list(dict.fromkeys(layout for layout, _, _ in results))
    skews = list(dict.fromkeys(skew for _, skew, _ in results))
    names = list(dict.fromkeys(name for _, _, name in results))

    def bar(layout: str, name: str) -> Bar:
        first, *others = (results[layout, skew, name][0][0] for skew in skews)
        return Bar(name, first, f"{first:.1f}", marks=others)

    marks = " and ".join(map(str, skews[1:]))
    title = "Round trips to the nearest majority" + (f"; marks: clock skew of {marks} ms" if marks else "")
    return figures.bars(title, [[Panel(layout, [bar(layout, name) for name in names]) for layout in layouts]])


def brief(results: Results) -> str:
    """For the first skew and number of clients, the round trips in region a and in region c."""
    layouts = list(dict.fromkeys(layout for layout, _, _ in results))
    names = list(dict.fromkeys(name for _, _, name in results))
    _, first_skew, _ = next(iter(results))

    def cell(layout: str, name: str) -> str:
        near, _, third = results[layout, first_skew, name][0]
        return f"{near:.2f}/{third:.2f}"

    rows = ([name, *(cell(layout, name) for layout in layouts)] for name in names)
    return markdown.table(["Round trips", *layouts], rows)


async def measure(args: argparse.Namespace) -> None:
    results: Results = {}
    others = []
    details = sys.stderr if args.brief else sys.stdout
    head = markdown.head("Layout", "Skew", "Statement", *(f"{count} in a; b; c" for count in args.clients))
    print(head, file=details)
    for layout, skew in itertools.product(args.layouts, args.skews):
        with ExitStack() as stack:
            trial = Trial(Sandbox(stack, args.binary), LAYOUTS[layout], skew, args.seconds)
            await trial.load(max(1 + HOT_CLIENTS, *args.clients))
            copies = [f"{await trial.copies(table):.1f}" for table in "tq"]
            fast, other = await trial.hot_key()
            for name in REQUESTS:
                found = results[layout, skew, name] = [await trial.round_trips(name, count) for count in args.clients]
                cells = ("; ".join(f"{trips:.2f}" for trips in of_regions) for of_regions in found)
                print(markdown.row(layout, f"{skew} ms", name, *cells), file=details, flush=True)
            age = await trial.median_age_ms(1)
            others.append([layout, f"{skew} ms", f"{age:.0f} ms", f"{fast:.0%}", f"{other:.2f}", *copies])
    heads = ("Age of a local read", "Fast path of a hot key", "Write beside it", "Copies", "Copies, quorum table")
    print(f"\n{markdown.table(('Layout', 'Skew', *heads), others)}", file=details)
    if args.brief:
        print(brief(results))
    args.plot.parent.mkdir(exist_ok=True)
    args.plot.write_text(plot(results))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--layouts", nargs="+", choices=LAYOUTS, default=list(LAYOUTS), help="nodes in a, b and c")
    parser.add_argument("--skews", nargs="+", type=integer(0), default=[0, 10, 100], help="of b ahead of a, in ms")
    parser.add_argument("--clients", nargs="+", type=integer(1), default=[1, 64], help="in one region at a time")
    parser.add_argument("--seconds", type=integer(1), default=2, help="of each run")
    parser.add_argument("--plot", type=Path, default=Path("target/regions.svg"), help="where the figure goes")
    parser.add_argument("--brief", action="store_true", help="print one small table, and the others to stderr")
    asyncio.run(measure(parser.parse_args()))


if __name__ == "__main__":
    report_errors(main)
