"""Fails if the instructions, allocations, messages or bytes per transaction in the coordination benchmark exceed the
recorded counts by more than 5 %. Needs valgrind.

It counts in the tests' build, which is quick to make and includes the debug assertions. Instructions depend on the
compiler and the architecture, so with others they are not compared.

Run it from the repository's root: python3 -m benches.guard [--record]
"""

import argparse
import json
import platform
import re
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

RECORDED = Path(__file__).with_name("guard.json")
RISE_MAX = 1.05
# The benchmark's arguments: the type, the finished transactions per key, how many arrive together, and the nodes.
CASES = ("transfer 2 1", "payment 2 1", "payment 2 16", "payment 2 16 6")
TRANSACTIONS = 1000
# The counts that the benchmark prints.
PRINTED = ("allocations", "messages", "peer bytes", "journal bytes")

Counts = dict[str, dict[str, float]]


def output(*command: str) -> str:
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout


def build() -> str:
    flags = ("--profile=ci", "--locked", "--workspace", "--features=mutants", "--bench=coordination", "--no-run")
    messages = map(json.loads, output("cargo", "test", *flags, "--message-format=json").splitlines())
    return str(next(it["executable"] for it in messages if it.get("target", {}).get("name") == "coordination"))


def instructions_and_output(*command: str) -> tuple[int, str]:
    with tempfile.NamedTemporaryFile("r") as profile:
        flags = ("--quiet", "--tool=cachegrind", "--cache-sim=no", f"--cachegrind-out-file={profile.name}")
        printed = output("valgrind", *flags, *command)
        return int(re.findall(r"^summary: (\d+)", Path(profile.name).read_text(), re.MULTILINE)[0]), printed


def count(benchmark: str, case: str) -> dict[str, float]:
    # Callgrind could count within one function, but takes longer than these two runs.
    total, printed = instructions_and_output(benchmark, "once", *case.split())
    preparation, _ = instructions_and_output(benchmark, "prepare", *case.split())
    instructions = total - preparation
    if instructions < total // 10:
        sys.exit("the benchmark's mode `prepare` did not stop before the measurement")
    counts = {name: float(re.findall(rf"([\d.]+) {name}", printed)[0]) for name in PRINTED}
    return {"instructions": instructions // TRANSACTIONS, **counts}


def compare(counts: Counts, recorded: Counts, names: tuple[str, ...]) -> bool:
    ratios = {(case, name): counts[case][name] / recorded[case][name] for case in CASES for name in names}
    for (case, name), ratio in ratios.items():
        print(f"{case}: {counts[case][name]:,} {name}, {ratio:.3f} of the recorded count")
    return max(ratios.values()) <= RISE_MAX


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--record", action="store_true", help=f"write the counts to {RECORDED.name}")
    args = parser.parse_args()
    benchmark = build()
    toolchain = f"{output('rustc', '--version').split()[1]} {platform.machine()}"
    with ThreadPoolExecutor() as pool:
        counts = dict(zip(CASES, pool.map(lambda case: count(benchmark, case), CASES), strict=True))
    if args.record:
        RECORDED.write_text(json.dumps({"toolchain": toolchain, "counts": counts}, indent=2) + "\n")
        return
    recorded = json.loads(RECORDED.read_text())
    names: tuple[str, ...] = ("instructions", *PRINTED)
    if toolchain != recorded["toolchain"]:
        print(f"SKIPPED: instructions (recorded with Rust {recorded['toolchain']})")
        names = PRINTED
    if not compare(counts, recorded["counts"], names):
        sys.exit("a count has risen by more than 5 %; if that is intended, run python3 -m benches.guard --record")


if __name__ == "__main__":
    main()
