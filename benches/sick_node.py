"""Measures what one sick node costs the clients, beside etcd, and whether `accordd status` names it.

Run it from the repository's root: .venv/bin/python -m benches.sick_node BINARY [CASE ...]
It needs Linux, a C compiler, and Debian's iproute2, nftables and etcd-server. It has its own network namespace.
"""

import argparse
import logging
import os
import shutil
import sys
from contextlib import ExitStack, redirect_stdout
from pathlib import Path
from signal import SIGKILL
from statistics import median

from benches.compare.cli import integer, report_errors
from benches.sickness import report
from benches.sickness.accordd import Accordd
from benches.sickness.etcd import Etcd
from benches.sickness.faults import FAULTS
from benches.sickness.strain import STRAINS, mix_ratios
from benches.sickness.subject import NODES, Subject
from benches.sickness.trial import ONSET_S, run_trial
from tests.containers.network import OUTER_NAMESPACE, Network, is_isolated
from tests.launcher import Sandbox

CASES = [*FAULTS, *STRAINS]


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("cases", nargs="*", default=CASES, help=f"by default all: {', '.join(CASES)}")
    parser.add_argument("--seconds", type=integer(ONSET_S + 1), default=5, help="that a fault lasts at least")
    parser.add_argument("--no-etcd", action="store_true")
    parser.add_argument("--baseline", type=Path, help="another program, to compare the throughput of the mix with")
    parser.add_argument("--figure", type=Path, help="the SVG file to write")
    parser.add_argument("--brief", action="store_true", help="print one row for each fault, and the rest to stderr")
    parser.add_argument("--verbose", action="store_true", help="print each second's latencies, errors and problems")
    args = parser.parse_intermixed_args()
    if unknown := [name for name in args.cases if name not in CASES]:
        parser.error(f"no case is named {unknown[0]}; choose from {', '.join(CASES)}")
    args.faults = [name for name in args.cases if name in FAULTS]
    args.etcd_faults = [name for name in args.faults if not FAULTS[name].is_of_disk and not args.no_etcd]
    if args.figure and not args.faults:
        parser.error("--figure needs at least one fault")
    for program in ["unshare", "nsenter", "ip", "nft", "cc"] + ["etcd"] * bool(args.etcd_faults):
        if not shutil.which(program):
            parser.error(f"{program} is not installed; --help lists the packages")
    return args


def run_faults(subject: Subject, names: list[str], args: argparse.Namespace) -> report.Trials:
    trials = {}
    for name in names:
        trials[name] = run_trial(subject, FAULTS[name], args.seconds, args.verbose)
        print(report.trial_row(name, subject.name, trials[name]), flush=True)
    for node in NODES:
        subject.stop(node, SIGKILL)
    return trials


def compare(network: Network, args: argparse.Namespace) -> None:
    accordd = Accordd(network)
    if "slow-read" in args.faults:
        accordd.load_cold_rows()
    with redirect_stdout(sys.stderr if args.brief else sys.stdout):
        print(f"The healthy phase before each fault is in brackets.\n\n{report.TRIAL_HEAD}")
        ours = run_faults(accordd, args.faults, args)
        etcd = run_faults(Etcd(network), args.etcd_faults, args) if args.etcd_faults else {}
        print(f"\n{report.target_table(ours, etcd)}\n")
    if args.brief:
        print(report.brief_table(ours, etcd))
    if args.figure:
        args.figure.write_text(report.plot({Accordd.name: ours, Etcd.name: etcd}))


def main() -> None:
    args = parse_arguments()
    if not is_isolated():
        as_root = [] if os.geteuid() == 0 else ["--map-root-user"]
        command = ["unshare", "--net", "--mount", *as_root, sys.executable, "-m", "benches.sick_node", *sys.argv[1:]]
        os.execvpe("unshare", command, os.environ | {OUTER_NAMESPACE: os.readlink("/proc/self/ns/net")})
    logging.getLogger("cassandra").setLevel(logging.CRITICAL)
    with ExitStack() as stack:
        network = Network(Sandbox(stack, args.binary))
        if args.faults:
            compare(network, args)
        if strains := [name for name in args.cases if name in STRAINS]:
            print(report.STRAIN_HEAD)
        for name in strains:
            with ExitStack() as case:
                outcome = STRAINS[name][1](Sandbox(case, args.binary), 2 * args.seconds)
            print(report.strain_row(name, outcome), flush=True)
            if args.verbose:
                print(*dict.fromkeys(outcome.alarms), sep="\n", file=sys.stderr)
        if args.baseline:
            ratios = mix_ratios(args.binary, args.baseline, args.seconds)
            spread = f"{min(ratios):.2f} to {max(ratios):.2f}"
            print(f"\nThe mix has {median(ratios):.2f} ({spread}) of the baseline's throughput; the target is 0.97.")


if __name__ == "__main__":
    report_errors(main)
