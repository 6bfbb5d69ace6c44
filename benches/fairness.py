"""Measures the latency of a light role beside a role that floods three nodes with scans or with writes.

No role has limits. Run it from the repository's root: python3 -m benches.fairness --help
"""

import argparse
import asyncio
import json
import statistics
import time
from contextlib import ExitStack, closing, suppress
from typing import NamedTuple

from benches import markdown
from tests.differential.wire import Connection, Login, ServerError
from tests.launcher import LOGINS, Cluster, Sandbox

NODES = (1, 2, 3)
PASSWORD = "benchmark"
ROWS = 50_000
WARMUP_S = 1
LIGHT_CONNECTIONS = 120
LIGHT_PAUSE_S = 0.005
SCAN = 'SELECT count(*), max("C0") FROM keyspace1.standard1'


class Round(NamedTuple):
    p50_ms: float
    p99_ms: float
    failures: int
    flood_per_second: float


def write_rows(cluster: Cluster, role: str, *options: str) -> list[str]:
    login = (f"--user={role}", f"--password={PASSWORD}")
    return ["workload", "stress", "write", *cluster.contacts(), *login, f"--keys={ROWS}", "--format=json", *options]


async def connect(stack: ExitStack, cluster: Cluster, role: str, count: int) -> list[Connection]:
    """Spreads the connections over the nodes."""
    contacts = [cluster.contact(NODES[nth % len(NODES)]) for nth in range(count)]
    return [stack.enter_context(closing(await Connection.open(one, Login(role, PASSWORD)))) for one in contacts]


async def start(stack: ExitStack, binary: str, mode: str) -> Cluster:
    cluster = Cluster(Sandbox(stack, binary))
    cluster.write_password(PASSWORD)
    cluster.create(NODES, f"{LOGINS}\n[node]\nworkers = 1", f'default_transactional_mode = "{mode}"')
    cluster.start_nodes(*NODES)
    cluster.box.run(*write_rows(cluster, "admin", f"--ops={ROWS}", "--clients=512"))
    [admin] = await connect(stack, cluster, "admin", 1)
    await admin.query("CREATE TABLE keyspace1.light (id int PRIMARY KEY, v int)")
    for role in ("light", "flood"):
        await admin.query(f"CREATE ROLE {role} WITH LOGIN = true AND PASSWORD = '{PASSWORD}'")
        await admin.query(f"GRANT ALL ON ALL KEYSPACES TO {role}")
    return cluster


async def light(connections: list[Connection], seconds: int) -> tuple[list[float], int]:
    """Writes and reads rows in turn, on schedule even if earlier requests are late. Returns times and failures."""
    began = time.perf_counter()
    times: list[float] = []
    failures: list[ServerError] = []

    async def run(client: int) -> None:
        verb = "UPDATE keyspace1.light SET v = 1" if client % 2 else "SELECT v FROM keyspace1.light"
        for step in range(client, int((WARMUP_S + seconds) / LIGHT_PAUSE_S), len(connections)):
            due = began + step * LIGHT_PAUSE_S
            await asyncio.sleep(due - time.perf_counter())
            try:
                await connections[client].query(f"{verb} WHERE id = {client}")
            except ServerError as error:
                failures.append(error)
            if due >= began + WARMUP_S:
                times.append(time.perf_counter() - due)

    await asyncio.gather(*map(run, range(len(connections))))
    return times, len(failures)


async def scans(cluster: Cluster, args: argparse.Namespace) -> float:
    """Returns the completed scans per second."""
    ends: list[float] = []

    async def repeat(connection: Connection) -> None:
        while time.perf_counter() < began + WARMUP_S + args.seconds:
            with suppress(ServerError):
                await connection.query(SCAN)
                ends.append(time.perf_counter())

    with ExitStack() as stack:
        connections = await connect(stack, cluster, "flood", args.scans)
        began = time.perf_counter()
        await asyncio.gather(*map(repeat, connections))
    return len(ends) / (time.perf_counter() - began)


async def writes(cluster: Cluster, args: argparse.Namespace) -> float:
    """Returns the applied writes per second."""
    options = (f"--clients={args.writes}", f"--warmup={WARMUP_S}s", f"--duration={args.seconds}s", "--errors-max=100")
    report = await asyncio.to_thread(cluster.box.run, *write_rows(cluster, "flood", *options))
    return float(json.loads(report)["totals"]["tps"])


FLOODS = {"scans": scans, "writes": writes}


async def measure(cluster: Cluster, flood: str, args: argparse.Namespace) -> Round:
    with ExitStack() as stack:
        connections = await connect(stack, cluster, "light", LIGHT_CONNECTIONS)
        (times, failures), rate = await asyncio.gather(light(connections, args.seconds), FLOODS[flood](cluster, args))
    percentiles = statistics.quantiles(times, n=100, method="inclusive")
    return Round(percentiles[49] * 1e3, percentiles[98] * 1e3, failures, rate)


def print_rounds(flood: str, build: str, rounds: list[Round]) -> None:
    p50s, p99s, failures, rates = zip(*rounds, strict=True)
    p99 = f"{statistics.median(p99s):.0f} ms ({min(p99s):.0f} to {max(p99s):.0f})"
    cells = (f"{statistics.median(p50s):.1f} ms", p99, sum(failures), f"{statistics.median(rates):,.0f}/s")
    print(markdown.row(flood, build, *cells), flush=True)


async def compare(args: argparse.Namespace) -> None:
    binaries = {"baseline": args.baseline, "this": args.binary}
    with ExitStack() as stack:
        clusters = {build: await start(stack, binary, args.mode) for build, binary in binaries.items() if binary}
        print(markdown.head("Flood", "Build", "Light role's p50", "Its p99", "Its failures", "Flood's throughput"))
        for flood in args.flood or FLOODS:
            rounds: dict[str, list[Round]] = {build: [] for build in clusters}
            # The builds take turns, so that a change in the host's speed affects both.
            for _ in range(args.rounds):
                for build, cluster in clusters.items():
                    rounds[build].append(await measure(cluster, flood, args))
            for build, measured in rounds.items():
                print_rounds(flood, build, measured)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", help="the accordd to measure")
    parser.add_argument("--baseline", help="another accordd to compare it with")
    parser.add_argument("--flood", choices=FLOODS, action="append", help="by default, both")
    parser.add_argument("--mode", choices=("full", "off"), default="full", help="the tables' transactional_mode")
    parser.add_argument("--scans", type=int, default=48, help="the scans in flight")
    parser.add_argument("--writes", type=int, default=8192, help="the writes in flight")
    parser.add_argument("--seconds", type=int, default=4, help="the length of each round")
    parser.add_argument("--rounds", type=int, default=3)
    asyncio.run(compare(parser.parse_args()))


if __name__ == "__main__":
    main()
