"""Runs SimpleBank in turns on accordd, Apache Cassandra and PostgreSQL, checks the balances, and writes a table and a
plot. With --curve, it runs the mix from 1 to 1,024 clients, and PostgreSQL gets as many connections.
It starts all servers on this machine, and needs Linux and PostgreSQL 15 or later, and for Cassandra Maven and
micromamba. With --tpcc, it runs TPC-C on accordd and PostgreSQL instead, and writes only tables.
"""

import argparse
import tempfile
from contextlib import ExitStack
from pathlib import Path

from . import tpcc
from .accordd import Accordd, build
from .cassandra import Cassandra
from .cli import CUSTOMERS_MIN, PORT_MAX, PORTS_PER_SUBJECT, build_spec, integer, report_errors
from .postgres import Postgres
from .report import Results, cell, curve_plot, curve_table, plot, table
from .subject import CURVE, SHARES, Load, Subject

LOADS = ("mix", "balance", "transfer", "payment", "payment:1", "balance:1")
OTHERS = ("cassandra", "postgres")


def load(text: str) -> Load:
    kind, clients, theta = [*text.split(":", 2), "", ""][:3]
    if kind not in ("mix", *SHARES):
        raise argparse.ArgumentTypeError(f"choose mix or one of {', '.join(SHARES)}")
    return Load(kind, integer(1)(clients or "128"), float(theta or 0))


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python3 -m benches.compare", description=__doc__)
    add = parser.add_argument
    add(
        "builds",
        nargs="*",
        type=build_spec,
        default=["HEAD"],
        metavar="BUILD[,workers=N]",
        help="a binary or a commit (default: HEAD)",
    )
    add("--others", nargs="*", choices=OTHERS, help="the other databases (default: all that can run the load)")
    add("--tpcc", nargs="+", type=integer(1, 1000), metavar="WAREHOUSES", help="run TPC-C at each of these sizes")
    add("--scale-down", type=integer(1, 300), default=1, metavar="N", help="divide TPC-C's customers and items by N")
    add(
        "--loads",
        nargs="+",
        type=load,
        default=list(map(load, LOADS)),
        metavar="TYPE[:CLIENTS[:ZIPF]]",
        help=f"mix, {', '.join(SHARES)}; 128 clients unless given (default: {' '.join(LOADS)})",
    )
    add("--curve", action="store_true", help="in place of --loads: the mix with 1 to 1,024 clients")
    add("--nodes", type=int, choices=(1, 3), default=3, help="of each database (default: %(default)s)")
    add("--customers", type=integer(CUSTOMERS_MIN), default=100_000, help="(default: %(default)s)")
    add("--rounds", type=integer(1), default=3, help="of each load on each database (default: %(default)s)")
    add("--seconds", type=integer(1), default=8, help="of each run (default: %(default)s)")
    add(
        "--warm-minutes",
        type=integer(0),
        default=40,
        help="the most that Cassandra gets to warm up (default: %(default)s)",
    )
    add(
        "--port",
        type=integer(1, PORT_MAX),
        default=27_400,
        help="uses 10 ports for each database, and accordd 10 more from 1000 above",
    )
    add("--out", type=Path, default=Path("target/compare"), help="writes OUT.md and OUT.svg (default: %(default)s)")
    args = parser.parse_args()
    if args.others is None:
        args.others = ["postgres"] if args.tpcc or args.curve else OTHERS
    if args.curve:
        if args.tpcc or args.loads != parser.get_default("loads"):
            parser.error("--curve has its own loads")
        args.loads = [Load("mix", clients) for clients in CURVE]
    if args.tpcc and "cassandra" in args.others:
        parser.error("Cassandra cannot run --tpcc, whose transactions take keys from references")
    if args.tpcc and any(getattr(args, name) != parser.get_default(name) for name in ("loads", "customers")):
        parser.error("--loads and --customers are options of SimpleBank, not of --tpcc")
    if args.scale_down > 1 and not args.tpcc:
        parser.error("--scale-down needs --tpcc")
    if "postgres" in args.others and any(it.theta for it in args.loads):
        parser.error("PostgreSQL gets only uniform keys; leave it out with --others")
    return args


def start(stack: ExitStack, args: argparse.Namespace) -> list[Subject]:
    top = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="accordd-compare-")))
    # The first build also drives the load.
    driver, *_ = [build(spec.partition(",workers=")[0]) for spec in args.builds]
    subjects = list[Subject]()
    for index, spec in enumerate([*args.builds, *args.others]):
        folder, port = top / str(index), args.port + index * PORTS_PER_SUBJECT
        folder.mkdir()
        if index < len(args.builds):
            subjects.append(Accordd(stack, spec, driver, folder, port, args.nodes, args.customers))
        elif spec == "cassandra":
            subjects.append(Cassandra(stack, driver, folder, args.nodes, args.customers, args.warm_minutes))
        else:
            subjects.append(Postgres(stack, folder, port, args.nodes, args.customers, args.curve))
    return subjects


def main() -> None:
    args = parse_arguments()
    args.out.parent.mkdir(parents=True, exist_ok=True)
    if args.tpcc:
        tpcc.compare(args)
        return
    with ExitStack() as stack:
        subjects = start(stack, args)
        results: Results = {load: [[] for _ in subjects] for load in args.loads}
        for load, each in results.items():
            for number in range(args.rounds):
                for subject, rounds in list(zip(subjects, each, strict=True))[:: -1 if number % 2 else 1]:
                    rounds.append(subject.measure(load, args.seconds))
                    print(f"{load}: {subject.name}: {cell(rounds[-1:])}", flush=True)
        for subject in subjects:
            subject.check()
    text = (curve_table if args.curve else table)(subjects, results)
    print(f"all balances are right\n\n{text}")
    Path(f"{args.out}.md").write_text(text)
    Path(f"{args.out}.svg").write_text((curve_plot if args.curve else plot)(subjects, results))


if __name__ == "__main__":
    report_errors(main)
