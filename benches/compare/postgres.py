"""A PostgreSQL primary with synchronous standbys, driven by pgbench."""

import os
import re
import shutil
from contextlib import ExitStack
from pathlib import Path

from tests.launcher import HOST, claim

from .subject import CURVE, INITIAL_BALANCE, SHARES, WARMUP_S, Figures, Load, Subject, run

# With more clients than the first, the better of these numbers of connections counts, except on the curve.
CONNECTIONS = (32, 128)

PAY = (
    "UPDATE accounts SET balance = balance + CASE WHEN id = :a THEN {} ELSE 1 END WHERE kind = 'CHECKING' AND id IN {}"
)
# One statement for each transaction, which saves the round trips of BEGIN and COMMIT.
STATEMENTS = {
    "balance": "SELECT balance FROM accounts WHERE id = :a",
    "audit": "SELECT balance FROM accounts WHERE kind = 'CHECKING' AND id IN (:a, :b)",
    "transfer": "UPDATE accounts SET balance = balance + CASE kind WHEN 'CHECKING' THEN -1 ELSE 1 END WHERE id = :a",
    "payment": PAY.format(-1, "(:a, :b)"),
    "payroll": PAY.format(-3, "(:a, :b, :c, :d)"),
}


def programs() -> Path:
    """The directory of the server's programs, which Debian keeps off the PATH."""
    found = [shutil.which("initdb"), *sorted(Path("/usr/lib/postgresql").glob("*/bin/initdb"), reverse=True)]
    initdb = next((path for path in found if path), None)
    if initdb is None:
        raise RuntimeError("PostgreSQL is not installed")
    return Path(initdb).resolve().parent


class Servers:
    """A primary. After `replicate` it has its standbys, and transactions are serializable."""

    def __init__(self, stack: ExitStack, folder: Path, port: int, settings: str) -> None:
        self.stack, self.folder, self.port = stack, folder, port
        self.programs = programs()
        self.server = ["--host", HOST, "--port", str(port + 1), "--username", "bank"]
        # The server refuses to run as root.
        self.user = "nobody" if os.geteuid() == 0 else None
        if self.user:
            folder.parent.chmod(0o755)
            shutil.chown(folder, self.user)
        self.name = "PostgreSQL " + self.run("postgres", "--version").split()[2]
        self.run("initdb", "--pgdata=1", "--username=bank", "--auth=trust")
        with (folder / "1/postgresql.conf").open("a") as file:
            file.write(f"listen_addresses = '{HOST}'\nunix_socket_directories = ''\nmax_connections = 200\n")
            file.write(f"max_wal_size = 4GB\n{settings}\n")
        self.start(1)

    def replicate(self, nodes: int) -> None:
        for node in range(2, nodes + 1):
            self.run("pg_basebackup", *self.server, f"--pgdata={node}", "--write-recovery-conf", "--checkpoint=fast")
            self.start(node)
        self.sql(
            f"ALTER SYSTEM SET synchronous_standby_names = '{'ANY 1 (*)' * (nodes > 1)}'",
            "SELECT pg_reload_conf()",
            "ALTER ROLE bank SET default_transaction_isolation = serializable",
        )

    def start(self, node: int) -> None:
        self.stack.callback(self.stop, node)
        self.run("pg_ctl", "start", f"--pgdata={node}", f"--log={node}.log", f"--options=-p {claim(self.port + node)}")

    def run(self, program: str, *args: str) -> str:
        return run(self.programs / program, *args, cwd=self.folder, user=self.user)

    def stop(self, node: int) -> None:
        if (self.folder / f"{node}/postmaster.pid").exists():
            self.run("pg_ctl", "stop", f"--pgdata={node}", "--mode=immediate")

    def psql(self, *args: str) -> str:
        return self.run("psql", *self.server, "--dbname=postgres", "-AtX", "--set=ON_ERROR_STOP=1", *args)

    def sql(self, *statements: str) -> str:
        return self.psql(*(f"--command={statement}" for statement in statements))

    def take_log(self) -> str:
        """Removes the log of pgbench's last run, and returns its text."""
        (log,) = self.folder.glob("pgbench_log.*")
        text = log.read_text()
        log.unlink()
        return text


class Postgres(Servers, Subject):
    conditions = (
        "syncs the primary and one standby before it answers, at SERIALIZABLE; reads only from the primary; pgbench "
        f"has one request per connection, and the better of {CONNECTIONS[0]} and {CONNECTIONS[1]} connections counts"
    )

    def __init__(self, stack: ExitStack, folder: Path, port: int, nodes: int, customers: int, is_curve: bool) -> None:
        super().__init__(
            stack, folder, port, f"shared_buffers = 1GB\nmax_connections = {CURVE[-1] + 20 if is_curve else 200}"
        )
        self.customers, self.is_curve = customers, is_curve
        self.replicate(nodes)
        self.sql(
            "CREATE TABLE accounts (id bigint, kind text, balance bigint, PRIMARY KEY (id, kind)) WITH (fillfactor=80)",
            f"INSERT INTO accounts SELECT id, kind, {INITIAL_BALANCE} FROM generate_series(0, {customers - 1}) id, "
            "unnest(ARRAY['CHECKING', 'SAVINGS']) kind",
            "VACUUM ANALYZE accounts",
        )
        # Steps of less than a quarter of the customers give four different ones.
        steps = "".join(
            f"\\set {new} (:{old} + random(1, {customers // 4})) % {customers}\n" for old, new in ("ab", "bc", "cd")
        )
        for kind, statement in STATEMENTS.items():
            (folder / f"{kind}.sql").write_text(f"\\set a random(0, {customers - 1})\n{steps}{statement};\n")

    def options(self, kind: str, connections: int) -> list[str]:
        shares = SHARES if kind == "mix" else {kind: 1}
        options = [*self.server, "--no-vacuum", "--protocol=prepared", f"--client={connections}", "--max-tries=10"]
        return options + [f"--file={name}.sql@{share}" for name, share in shares.items()]

    def steady(self, load: Load, seconds: int) -> Figures:
        """Counts only the end of a longer run, because hundreds of backends take many seconds to start and prepare."""
        length = WARMUP_S + load.clients // 32 + seconds
        self.run("pgbench", *self.options(load.kind, load.clients), f"--time={length}", "--log", "postgres")
        lines = map(str.split, self.take_log().splitlines())
        ends = [(int(second) + int(micros) / 1e6, time) for _, _, time, _, second, micros, *_ in lines]
        # The clients stop one by one during the last moments.
        until = max((end for end, _ in ends), default=0) - WARMUP_S / 2
        times = [time for end, time in ends if until - seconds < end <= until]
        latencies = sorted(int(time) for time in times if time.isdigit())
        if not latencies:
            raise RuntimeError(f"pgbench logged no transaction in {seconds} s; raise --seconds")
        failed = 100 * (1 - len(latencies) / len(times))
        return Figures(len(latencies) / seconds, latencies[len(latencies) * 99 // 100] / 1000, failed)

    def pgbench(self, kind: str, connections: int, seconds: int) -> Figures:
        options = self.options(kind, connections)
        self.run("pgbench", *options, f"--time={WARMUP_S}", "postgres")
        logging = ("--log", f"--sampling-rate={1 if connections == 1 else 0.1}")
        report = self.run("pgbench", *options, f"--time={seconds}", *logging, "postgres")
        times = (line.split()[2] for line in self.take_log().splitlines())
        latencies = sorted(int(time) for time in times if time.isdigit())
        if not latencies:
            raise RuntimeError(f"pgbench logged no transaction in {seconds} s; raise --seconds:\n{report}")
        rate, failed = (float(re.findall(it, report)[0]) for it in (r"tps = ([\d.]+)", r"failed.*: \d+ \(([\d.]+)%"))
        return Figures(rate, latencies[len(latencies) * 99 // 100] / 1000, failed)

    def measure(self, load: Load, seconds: int) -> Figures:
        if self.is_curve:
            return self.steady(load, seconds)
        counts = {min(load.clients, count) for count in CONNECTIONS}
        return max((self.pgbench(load.kind, count, seconds) for count in counts), key=lambda it: it.per_second)

    def check(self) -> None:
        found, rows = self.sql("SELECT count(*), sum(balance) FROM accounts").strip(), 2 * self.customers
        if found != f"{rows}|{rows * INITIAL_BALANCE}":
            raise RuntimeError(f"PostgreSQL has the wrong number of rows or total: {found}")
