"""TPC-C on accordd, and on PostgreSQL with stored procedures."""

import json
from abc import ABC, abstractmethod
from collections import Counter
from contextlib import ExitStack
from dataclasses import asdict, dataclass
from pathlib import Path

from .accordd import name_of, start_cluster
from .postgres import Servers
from .subject import WARMUP_S, run

SHARES = {"new_order": 45, "payment": 43, "order_status": 4, "delivery": 4, "stock_level": 4}
LINES_MAX = 15
ISOLATION_LEVELS = ("SERIALIZABLE", "READ COMMITTED")
# pgbench's clock starts before it connects.
CONNECT_S = 1

# The rows of ten warehouses fit in memory. A scan of a small table, or too few predicate locks, would lock a whole
# table and cause needless retries.
SETTINGS = """
shared_buffers = 2GB
maintenance_work_mem = 256MB
max_pred_locks_per_transaction = 1024
max_pred_locks_per_page = 32
enable_seqscan = off
random_page_cost = 1.1
plan_cache_mode = force_generic_plan
jit = off
log_min_messages = fatal
"""


@dataclass(frozen=True)
class Scale:
    warehouses: int
    # Of each district.
    customers: int
    items: int


@dataclass(frozen=True)
class Rates:
    # Successes per second, by the keys of SHARES.
    by_type: dict[str, float]
    p99_ms: float
    # These are per 100 transactions.
    failures: float
    client_retries: float

    @property
    def tpmc(self) -> float:
        return 60 * self.by_type["new_order"]


class Database(ABC):
    """A running cluster with a loaded population."""

    name: str
    # The numbers of clients of which the best counts.
    client_counts: tuple[int, ...]

    @abstractmethod
    def measure(self, clients: int, seconds: int) -> Rates: ...

    @abstractmethod
    def check(self) -> None:
        """Raises an error unless the rows are consistent."""


class AccorddDatabase(Database):
    def __init__(self, stack: ExitStack, spec: str, driver: Path, port: int, nodes: int, scale: Scale) -> None:
        self.name = name_of(spec)
        self.driver = driver
        # With more clients, a short round would end while they still pile up behind a warehouse's deliveries.
        self.client_counts = (8, 16, 32) if scale.warehouses < 5 else (32, 64, 128)
        self.runs = 0
        self.cluster = start_cluster(stack, spec, port, nodes)
        self.tpcc("init", f"--rf={nodes}", *(f"--{name}={value}" for name, value in asdict(scale).items()))

    def tpcc(self, *args: str) -> str:
        options = ("--timestamps", *self.cluster.contacts())
        return run(self.driver, "workload", "tpcc", *args, *options, cwd=self.cluster.box.dir)

    def measure(self, clients: int, seconds: int) -> Rates:
        self.runs += 1
        options = (f"--clients={clients}", f"--warmup={WARMUP_S}s", f"--duration={seconds}s", f"--seed={self.runs}")
        report = json.loads(self.tpcc("run", *options, "--format=json"))
        counts = report["workload"]["counts"]
        return Rates(
            by_type={kind: report["by_type"][kind]["tps"] for kind in SHARES},
            p99_ms=report["totals"]["st"]["p99"],
            failures=report["totals"]["failed_percent"],
            client_retries=100 * counts["client_retries"] / counts["transactions"],
        )

    def check(self) -> None:
        self.tpcc("check")


def nurand(a: int, c: int, least: int, most: int) -> str:
    return f"((random(0, {a}) | random({least}, {most})) + {c}) % {most - least + 1} + {least}"


def pipeline(*statements: str) -> list[str]:
    """Sends the statements in one round trip."""
    return [r"\startpipeline", *statements, r"\endpipeline"]


def scripts(scale: Scale) -> dict[str, list[str]]:
    """The lines of pgbench's scripts. They draw the inputs, so that a retry has the same ones."""
    home = [rf"\set w random(1, {scale.warehouses})", r"\set d random(1, 10)"]
    remote = f"(:w + random(0, {max(scale.warehouses - 2, 0)})) % {scale.warehouses} + 1"
    customer_id = nurand(1023, 613, 1, scale.customers)
    customer = [
        rf"\set c CASE WHEN random(1, 100) <= 60 THEN 0 ELSE {customer_id} END",
        rf"\set name {nurand(255, 184, 0, scale.customers // 3 - 1)}",
    ]
    numbers = range(1, LINES_MAX + 1)
    order = [rf"\set c {customer_id}", rf"\set lines random(5, {LINES_MAX})", r"\set fails random(1, 100) = 1"]
    for n in numbers:
        order += [
            rf"\set i{n} CASE WHEN :fails AND :lines = {n} THEN 0 ELSE {nurand(8191, 4507, 1, scale.items)} END",
            rf"\set s{n} CASE WHEN random(1, 100) = 1 THEN {remote} ELSE :w END",
            rf"\set q{n} random(1, 10)",
        ]
    arrays = ", ".join("ARRAY[" + ", ".join(f":{name}{n}" for n in numbers) + "]::int[]" for name in "isq")
    call = f"SELECT new_order(:w, :d, :c, :lines, {arrays});"
    return {
        "new_order": [*home, *order, r"\if :fails", "BEGIN;", call, "ROLLBACK;", r"\else", call, r"\endif"],
        "payment": [
            *home,
            *customer,
            r"\set is_remote random(1, 100) <= 15",
            rf"\set c_w CASE WHEN :is_remote THEN {remote} ELSE :w END",
            r"\set c_d CASE WHEN :is_remote THEN random(1, 10) ELSE :d END",
            r"\set amount random(100, 500000)",
            "SELECT payment(:w, :d, :c_w, :c_d, :c, :name, :amount);",
        ],
        "order_status": [*home, *customer, "BEGIN READ ONLY;", "SELECT order_status(:w, :d, :c, :name);", "COMMIT;"],
        # As in accordd's driver, a warehouse's deliveries are queued, and Stock-Level reads only committed rows.
        "delivery": [
            *home,
            r"\set carrier random(1, 10)",
            "SELECT pg_advisory_lock(:w);",
            "SELECT delivery(:w, :carrier);",
            "SELECT pg_advisory_unlock_all();",
        ],
        "stock_level": [
            *home,
            r"\set threshold random(10, 20)",
            *pipeline("BEGIN ISOLATION LEVEL READ COMMITTED;", "SELECT stock_level(:w, :d, :threshold);", "COMMIT;"),
        ],
    }


def rates_of(log: str, seconds: int) -> Rates:
    """Evaluates pgbench's log without the warm-up, in which the new connections compile the procedures."""
    kinds = list(SHARES)
    successes = Counter[str]()
    latencies = []
    retries = []
    start = None
    for line in log.splitlines():
        _, _, latency, script, second, microsecond, retry_count = line.split()
        ended = int(second) + int(microsecond) / 1e6
        start = start or ended + WARMUP_S
        if start <= ended < start + seconds:
            retries.append(int(retry_count))
            if latency.isdigit():
                successes[kinds[int(script)]] += 1
                latencies.append(int(latency))
    if not latencies:
        raise RuntimeError(f"pgbench logged no transaction in {seconds} s; raise --seconds")
    return Rates(
        by_type={kind: successes[kind] / seconds for kind in SHARES},
        p99_ms=sorted(latencies)[len(latencies) * 99 // 100] / 1000,
        failures=100 * (len(retries) - len(latencies)) / len(retries),
        client_retries=100 * sum(retries) / len(retries),
    )


def load_postgres(stack: ExitStack, folder: Path, port: int, nodes: int, scale: Scale) -> Servers:
    servers = Servers(stack, folder, port, SETTINGS)
    for name in ("tpcc_load.sql", "tpcc_procedures.sql"):
        # The server's user may be unable to read the repository.
        (folder / name).write_text(Path(__file__).with_name(name).read_text())
        variables = (f"--set={variable}={value}" for variable, value in asdict(scale).items())
        servers.psql("--command=SET enable_seqscan = on", f"--file={name}", *variables)
    servers.replicate(nodes)
    for kind, lines in scripts(scale).items():
        (folder / f"{kind}.sql").write_text("\n".join(lines) + "\n")
    return servers


class PostgresDatabase(Database):
    """One isolation level. All levels take turns on the same servers."""

    def __init__(self, servers: Servers, isolation: str, scale: Scale) -> None:
        self.servers = servers
        self.isolation = isolation
        self.name = f"{servers.name}, {isolation}"
        if scale.warehouses >= 5:
            self.client_counts = (8, 16, 32, 64)
        else:
            # Retries grow with the connections per warehouse.
            self.client_counts = (1, 2, 4, 8)

    def measure(self, clients: int, seconds: int) -> Rates:
        servers = self.servers
        servers.sql(f"ALTER ROLE bank SET default_transaction_isolation = '{self.isolation}'")
        options = ["--no-vacuum", "--protocol=prepared", f"--client={clients}", "--max-tries=0", "--log"]
        options += [f"--file={kind}.sql@{share}" for kind, share in SHARES.items()]
        servers.run("pgbench", *servers.server, *options, f"--time={CONNECT_S + WARMUP_S + seconds}", "postgres")
        return rates_of(servers.take_log(), seconds)

    def check(self) -> None:
        if wrong := self.servers.sql("SELECT * FROM equations WHERE one IS DISTINCT FROM other"):
            raise RuntimeError(f"PostgreSQL violates consistency conditions:\n{wrong}")
