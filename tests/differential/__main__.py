"""Sends generated CQL to accordd and to Apache Cassandra and compares the results.

Exit code: 0 if all differences are listed as deliberate, 1 if some are not, 2 if the run could not be completed.
"""

import argparse
import asyncio
import sys
import traceback
from contextlib import ExitStack
from pathlib import Path

from . import recording
from .draw.scenarios import PROFILES
from .node import temporary_node
from .runner import Options, Runner
from .wire import address

# A run in which Cassandra fails on a larger share of the statements does not count as passed.
NOT_COMPARABLE_MAX = 0.1


def positive(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return int(text)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python3 -m tests.differential", description=__doc__)
    target = parser.add_mutually_exclusive_group(required=True)
    target.add_argument("--binary", type=Path, help="accordd executable to start as a temporary node")
    target.add_argument("--contact", type=address, help="HOST[:PORT] of a running accordd node")
    reference = parser.add_mutually_exclusive_group(required=True)
    reference.add_argument("--cassandra", type=address, help="HOST[:PORT] of a Cassandra 6 node with Accord enabled")
    reference.add_argument("--replay", type=Path, help="file of Cassandra's answers in a run with the same options")
    add = parser.add_argument
    add("--record", type=Path, help="file to write Cassandra's answers to, if the run passes")
    add("--seed", type=int, default=1, help="determines all tables and statements (default: %(default)s)")
    add("--statements", type=positive, default=10_000, help="number to draw; some never run (default: %(default)s)")
    add("--workers", type=positive, default=8, help="tables tested concurrently (default: %(default)s)")
    add("--profile", action="append", choices=[it.name for it in PROFILES], help="may be repeated (see --views)")
    add("--views", action="store_true", help="run the profiles with materialized views instead of the others")
    add("--tables", type=int, nargs="+", default=[], metavar="N", help="repeat only these tables of a run")
    add("--mode", choices=("full", "off"), default="full", help="accordd's transactional_mode (default: %(default)s)")
    add("--shrink", type=int, default=1, help="cases to write per kind of difference (default: %(default)s)")
    add("--out", type=Path, default=Path("target/differences.toml"), help="file for the cases (default: %(default)s)")
    args = parser.parse_args()
    if args.record and args.replay:
        parser.error("--record needs --cassandra")
    if args.views and (args.profile or args.mode != "full"):
        parser.error("--views needs --mode full, and no --profile")
    for profile in PROFILES:
        if profile.name in (args.profile or ()) and args.mode not in profile.modes:
            parser.error(f"profile {profile.name} does not run with --mode {args.mode}")
    return args


def main() -> int:
    args = parse_arguments()
    chosen = args.profile or [it.name for it in PROFILES if it.has_views == args.views]
    profiles = [it for it in PROFILES if args.mode in it.modes and it.name in chosen]
    args.out.parent.mkdir(parents=True, exist_ok=True)
    answers: recording.Recording = recording.load(args.replay) if args.replay else {}
    with ExitStack() as stack:
        contact = args.contact or stack.enter_context(temporary_node(args.binary.resolve()))
        options = Options(
            contact,
            args.cassandra,
            answers if args.record or args.replay else None,
            args.seed,
            args.statements,
            args.workers,
            profiles,
            args.shrink,
            args.mode == "full",
            args.tables,
        )
        runner = Runner(options, stack.enter_context(args.out.open("w", encoding="utf-8")))
        try:
            asyncio.run(runner.run())
        finally:
            print(runner.report)
    if runner.report.unlisted:
        print(f"Conformance cases for seed {args.seed} are in {args.out}")
        print("To repeat their tables, add --tables", *sorted(runner.report.differing_tables))
        if args.replay:
            print("Repeat them with --cassandra. If that run passes, record the answers again with --record.")
        return 1
    if runner.report.not_comparable.total() > NOT_COMPARABLE_MAX * runner.report.kinds.total():
        print("Cassandra failed on too many statements; check its log", file=sys.stderr)
        return 2
    if args.replay and not args.tables and runner.report.tables != len(answers):
        print(f"only {runner.report.tables} of the {len(answers)} recorded tables were tested", file=sys.stderr)
        return 2
    if args.record:
        recording.save(answers, args.record)
    return 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except Exception:
        traceback.print_exc()
        sys.exit(2)
