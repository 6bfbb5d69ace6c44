"""Times `balance += 1` as a job beside PostgreSQL's UPDATE, and checks the sum of the balances afterwards.

With --kills, transfers run meanwhile, and the nodes are killed in turn.

Run it from the repository's root: python3 -m benches.jobs --help
"""

import argparse
import asyncio
import itertools
import random
import re
import statistics
import tempfile
import time
from contextlib import ExitStack, suppress
from pathlib import Path

from benches import markdown
from benches.compare.cli import integer, report_errors
from benches.queries.cases import Table
from benches.queries.servers import CqlServer, Postgres
from tests.differential.wire import Connection
from tests.launcher import Cluster, Sandbox, wait_until

COLUMNS = "id int, name text, balance int"
BALANCE = 100
SECONDS_BETWEEN_KILLS = 5
TRANSFERS_PER_CALL = 500


class Accounts:
    """A cluster with the table k.accounts."""

    def __init__(self, stack: ExitStack, args: argparse.Namespace, table: Table) -> None:
        self.cluster, self.rows = Cluster(Sandbox(stack, args.binary, timeout=None)), args.rows
        self.nodes = range(1, args.nodes + 1)
        self.cluster.create(self.nodes, f'[node]\nmemory_max = "{args.memory_max}"')
        self.cluster.start_nodes(*self.nodes)
        self.cluster.wait_healthy()
        asyncio.run(self.load(table))

    async def load(self, table: Table) -> None:
        pids = [node.pid for node in self.cluster.running.values()]
        server = CqlServer("accordd", await Connection.open(self.cluster.contact(1)), pids, "", 1)
        await server.load(table)
        server.settle()

    def cql(self, text: str) -> str:
        return self.cluster.box.run("cql", *self.cluster.contacts(), "--no-footer", "--timeout=600", stdin=text)

    def start(self, job: str) -> None:
        self.cql(f"CREATE JOB {job} AS UPDATE k.accounts SET balance += 1;")

    def is_done(self, job: str) -> bool:
        return "done" in self.cql(f"SELECT state FROM accord.jobs WHERE keyspace_name = 'k' AND name = '{job}';")

    def time_job(self, job: str) -> float:
        began = time.monotonic()
        self.start(job)
        wait_until("the job is done", lambda: self.is_done(job), timeout=3600, pause=0.25)
        return time.monotonic() - began

    def transfer(self) -> None:
        pairs = (random.sample(range(self.rows), 2) for _ in range(TRANSFERS_PER_CALL))
        update = "UPDATE k.accounts SET balance {}= 1 WHERE id = {};"
        blocks = (f"{update.format('-', one)} {update.format('+', other)}" for one, other in pairs)
        with suppress(AssertionError):
            self.cql("".join(f"BEGIN TRANSACTION {block} COMMIT TRANSACTION;\n" for block in blocks))

    def run_through_kills(self, job: str) -> int:
        """Returns the number of kills."""
        self.start(job)
        for kills, node in enumerate(itertools.cycle(self.nodes)):
            if self.is_done(job):
                return kills
            self.cluster.kill(node)
            self.transfer()
            self.cluster.start_nodes(node)
            until = time.monotonic() + SECONDS_BETWEEN_KILLS
            while time.monotonic() < until:
                self.transfer()
        raise AssertionError("a cluster has nodes")

    def check(self, jobs: int) -> None:
        expected = self.rows * (BALANCE + jobs)
        found = self.cql("SELECT sum(CAST(balance AS bigint)) FROM k.accounts;")
        if str(expected) not in found.split():
            raise RuntimeError(f"the balances should add up to {expected}: {found}")

    def resident_mib(self) -> int:
        statuses = (Path(f"/proc/{node.pid}/status").read_text() for node in self.cluster.running.values())
        return max(int(re.findall(r"VmHWM:\s+(\d+)", status)[0]) for status in statuses) >> 10


def time_update(postgres: Postgres) -> float:
    postgres.settle()
    began = time.monotonic()
    postgres.sql("UPDATE accounts SET balance = balance + 1")
    return time.monotonic() - began


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--rows", type=integer(2), default=1_000_000)
    parser.add_argument("--nodes", type=integer(1, 5), default=1, help="each with all rows; PostgreSQL has one")
    parser.add_argument("--memory-max", default="4GiB", help="of each node")
    parser.add_argument("--rounds", type=integer(1), default=3)
    parser.add_argument("--kills", action="store_true", help="needs --nodes 3")
    args = parser.parse_args()
    table = Table(
        "accounts", COLUMNS, "id", lambda: ((row, f"user {row}", BALANCE) for row in range(args.rows)), COLUMNS
    )
    with ExitStack() as stack:
        accounts = Accounts(stack, args, table)
        if args.kills:
            kills = accounts.run_through_kills("killed")
            accounts.check(1)
            print(f"The job has added {args.rows:,} through {kills} kills, in at most {accounts.resident_mib()} MiB.")
            return
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="accordd-jobs-"))) / "postgres"
        folder.mkdir()
        postgres = Postgres(stack, folder, Sandbox(stack, args.binary).reserve_ports())
        asyncio.run(postgres.load(table))
        loaded_mib = accounts.resident_mib()
        times = [(accounts.time_job(f"round{number}"), time_update(postgres)) for number in range(args.rounds)]
        peak_mib = accounts.resident_mib()
        accounts.check(args.rounds)
        seconds = (f"{statistics.median(of):.1f} s" for of in zip(*times, strict=True))
        ratio = statistics.median(job / update for job, update in times)
        print(markdown.head("Rows", "Job", "PostgreSQL", "Ratio", "Peak memory after the load, and after the jobs"))
        print(markdown.row(f"{args.rows:,}", *seconds, f"{ratio:.1f}", f"{loaded_mib} and {peak_mib} MiB"))


if __name__ == "__main__":
    report_errors(main)
