"""Times loads, exports, builds, backups and jobs, beside their counterparts in PostgreSQL.

Run it from the repository's root: python3 -m benches.bulk --help
"""

import argparse
import re
import statistics
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import NamedTuple

from benches import markdown
from benches.compare.cli import integer, report_errors
from benches.queries.servers import Postgres
from tests.launcher import Cluster, Sandbox, replication, wait_until

COLUMNS = "id bigint PRIMARY KEY, added timestamp, name text, price decimal, stock int"
HOUR_S = 3600


class Task(NamedTuple):
    """`{t}` stands for the table, and `{dir}` for the directory of the files."""

    name: str
    # A statement, or the arguments of a command.
    cql: str | tuple[str, ...]
    sql: str | tuple[str, ...]
    # If the statement returns before the work has ended: a query, and a pattern for its output once it has.
    probe: tuple[str, str] | None = None


TASKS = [
    Task("`COPY FROM`", "COPY {t} FROM '{dir}/in.csv'", "\\copy {t} FROM '{dir}/in.csv' CSV HEADER"),
    Task("`COPY TO`", "COPY {t} TO '{dir}/out.csv'", "\\copy {t} TO '{dir}/postgres/out.csv' CSV HEADER"),
    Task(
        "backup without pauses, against `pg_dump`",
        ("backup", "create", "--pace=100", "{dir}/{t}.backup"),
        ("pg_dump", "--format=custom", "--file={t}.dump", "postgres"),
    ),
    Task(
        "restore of a table, against `pg_restore`",
        ("backup", "restore", "{dir}/{t}.backup", "--table=k.{t}", "--as=k.restored"),
        ("pg_restore", "--clean", "--dbname=postgres", "{t}.dump"),
    ),
    Task(
        "job that deletes a quarter of them",
        "CREATE JOB {t}_job AS DELETE FROM restored WHERE stock < 2493",
        "BEGIN; DELETE FROM {t} WHERE stock < 2493; ROLLBACK",
        ("SELECT name, state FROM accord.jobs", "{t}_job,done"),
    ),
    Task(
        "unique index",
        "CREATE UNIQUE INDEX IF NOT EXISTS {t}_name ON {t} (name)",
        "CREATE UNIQUE INDEX ON {t} (name)",
        ("CREATE UNIQUE INDEX IF NOT EXISTS {t}_name ON {t} (name)", ""),
    ),
    Task(
        "view, against an index",
        "CREATE MATERIALIZED VIEW {t}_stock AS SELECT * FROM {t} WHERE stock IS NOT NULL AND id IS NOT NULL "
        "PRIMARY KEY (stock, id)",
        "CREATE INDEX ON {t} (stock)",
        ("SELECT id FROM {t}_stock WHERE stock = 1 LIMIT 1", ""),
    ),
    Task(
        "secondary index",
        "CREATE INDEX ON {t} (added)",
        "CREATE INDEX ON {t} (added)",
        ("SELECT count(*) FROM accord.index_builds", r"(?m)^0$"),
    ),
]


def write_file(path: Path, rows: int) -> None:
    with path.open("w") as file:
        file.write("id,added,name,price,stock\n")
        for row in range(rows):
            added = f"2024-03-{1 + row % 28:02} 10:{row % 60:02}:00.000+0000"
            file.write(f'{row},{added},"lamp {row}, brass",{row % 500}.99,{row % 9973}\n')


def seconds_of(work: Callable[[], object]) -> float:
    began = time.monotonic()
    work()
    return time.monotonic() - began


class Accordd:
    def __init__(self, stack: ExitStack, binary: Path, nodes: int) -> None:
        self.cluster = Cluster(Sandbox(stack, binary, timeout=None))
        self.cluster.create(range(1, nodes + 1))
        self.cluster.start_nodes(*range(1, nodes + 1))
        self.cluster.wait_healthy()
        self.shell = ("cql", *self.cluster.contacts(), "--no-footer", f"--timeout={HOUR_S}")
        self.cluster.box.run(*self.shell, "-e", f"CREATE KEYSPACE k {replication(nodes)}")

    def cql(self, text: str) -> str:
        return self.cluster.box.run(*self.shell, "--keyspace=k", "-e", text)

    def prints(self, text: str, pattern: str) -> bool:
        done = self.cluster.box.attempt(*self.shell, "--keyspace=k", "--format=csv", "-e", text)
        return done.returncode == 0 and re.search(pattern, done.stdout) is not None

    def run(self, task: Task, **names: object) -> None:
        if isinstance(task.cql, tuple):
            self.cluster.box.run(*(word.format(**names) for word in task.cql), *self.cluster.contacts())
        elif task.probe is None:
            self.cql(task.cql.format(**names))
        else:
            # The statement may time out after a few seconds, while its work goes on.
            self.prints(task.cql.format(**names), "")
            probe = partial(self.prints, *(text.format(**names) for text in task.probe))
            wait_until(f"the {task.name} has ended", probe, timeout=HOUR_S, pause=0.2)


def run_on_postgres(postgres: Postgres, task: Task, **names: object) -> None:
    if isinstance(task.sql, tuple):
        program, *words = (word.format(**names) for word in task.sql)
        postgres.run(program, *postgres.server, *words)
    else:
        postgres.sql(task.sql.format(**names))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--rows", type=integer(2), default=1_000_000)
    parser.add_argument("--nodes", type=integer(1, 5), default=1, help="each with all rows; PostgreSQL has one")
    parser.add_argument("--rounds", type=integer(1), default=3)
    parser.add_argument("--only", default="", help="a pattern for the tasks after the load; the job needs the restore")
    args = parser.parse_args()
    tasks = [TASKS[0], *(task for task in TASKS[1:] if re.search(args.only, task.name))]
    times: dict[str, list[tuple[float, float]]] = {task.name: [] for task in tasks}
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="accordd-bulk-")))
        write_file(folder / "in.csv", args.rows)
        accordd = Accordd(stack, args.binary, args.nodes)
        (folder / "postgres").mkdir()
        postgres = Postgres(stack, folder / "postgres", Sandbox(stack, args.binary).reserve_ports())
        for table in (f"t{number}" for number in range(args.rounds)):
            accordd.cql(f"CREATE TABLE {table} ({COLUMNS}) WITH allow_auto_snapshot = false")
            postgres.sql(f"CREATE TABLE {table} ({COLUMNS})")
            # The nodes' checkpoints outlast a task, so PostgreSQL runs all of its tasks first.
            theirs = [seconds_of(partial(run_on_postgres, postgres, task, t=table, dir=folder)) for task in tasks]
            postgres.sql(f"DROP TABLE {table}")
            for task, seconds in zip(tasks, theirs, strict=True):
                times[task.name].append((seconds_of(partial(accordd.run, task, t=table, dir=folder)), seconds))
            if str(args.rows) not in accordd.cql(f"SELECT count(*) FROM {table}").split():
                raise RuntimeError("the table lacks rows of the file")
            # The next backup must have only the next table.
            accordd.cql(f"DROP KEYSPACE k; CREATE KEYSPACE k {replication(args.nodes)}")
    print(markdown.head(f"{args.rows:,} rows", "accordd", "PostgreSQL", "Ratio"))
    for name, pairs in times.items():
        medians = (f"{statistics.median(of):.1f} s" for of in zip(*pairs, strict=True))
        print(markdown.row(name, *medians, f"{statistics.median(ours / other for ours, other in pairs):.1f}"))


if __name__ == "__main__":
    report_errors(main)
