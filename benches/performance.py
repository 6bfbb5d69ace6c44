"""Measures docs/reference/performance.md again, and rewrites its tables, its plots and the README's headlines.

It runs the commands that the page shows. That takes about three hours, and needs an idle machine with the programs that
benches/README.md lists.
"""

import argparse
import os
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

from benches import headlines, markdown
from benches.compare.accordd import build
from benches.compare.cli import report_errors
from benches.compare.subject import run
from tests.launcher import ROOT

PAGE = ROOT / "docs/reference/performance.md"
README = ROOT / "README.md"
COMPARED = ROOT / "target/compare"
# A block of commands, and the marker that opens their results.
SECTION = re.compile(r"```sh\n([^`]+)```\n\n<!-- results: ([a-z-]+) -->")


def sections(page: str) -> dict[str, list[str]]:
    return {name: commands.replace("\\\n", "").splitlines() for commands, name in SECTION.findall(page)}


def with_results(page: str, name: str, results: str) -> str:
    before, start, rest = page.partition(f"<!-- results: {name} -->\n")
    old, end, after = rest.partition("<!-- end -->\n")
    if not end or "<!--" in old:
        raise RuntimeError(f"the markers around the results of {name} are incomplete")
    return f"{before}{start}\n{results.strip()}\n\n{end}{after}"


def results_of(page: str) -> dict[str, str]:
    return {name: text.strip() for name, text in re.findall(r"(?s)<!-- results: (\S+) -->(.*?)<!-- end -->", page)}


def updated_readme() -> str:
    return with_results(README.read_text(), "headlines", headlines.summary(results_of(PAGE.read_text())))


def tables_of(command: str, binary: Path) -> str:
    """Runs a command of the page, shows its output, and returns the tables in it."""
    known = {"$accordd": str(binary), "python3": sys.executable}
    words = [known.get(word, word) for word in shlex.split(command)]
    print(f"== {command}", flush=True)
    output = ""
    unbuffered = os.environ | {"PYTHONUNBUFFERED": "1"}
    with subprocess.Popen(words, cwd=ROOT, env=unbuffered, stdout=subprocess.PIPE, text=True) as process:
        try:
            for line in process.stdout or ():
                print(line, end="", flush=True)
                output += line
        except KeyboardInterrupt:
            # Let the benchmark stop its servers.
            process.wait()
            raise
    if process.returncode != 0:
        raise RuntimeError(f"'{command}' failed with code {process.returncode}")
    if not (tables := markdown.tables_in(output)):
        raise RuntimeError(f"'{command}' printed no table")
    return tables


def measure(name: str, commands: list[str], binary: Path) -> None:
    results = "\n\n".join(tables_of(command, binary) for command in commands)
    if name == "compare":
        # This report also has the conditions, such as whether Cassandra was warm.
        table, _legend, conditions, _costs = COMPARED.with_suffix(".md").read_text().split("\n\n")
        results = f"{table}\n\n{conditions}"
    if name in ("compare", "curve"):
        shutil.copy(ROOT / f"target/{name}.svg", ROOT / "docs/figures")
    PAGE.write_text(with_results(PAGE.read_text(), name, results))


def main() -> None:
    known = sections(PAGE.read_text())
    parser = argparse.ArgumentParser(
        prog="python3 -m benches.performance", usage="%(prog)s build [--only SECTION ...]", description=__doc__
    )
    parser.add_argument("build", help="a dist binary, or a commit to build, such as HEAD")
    choices = f"{', '.join(known)}; with none, it only updates the README from the page"
    parser.add_argument("--only", nargs="*", choices=known, default=known, metavar="SECTION", help=choices)
    args = parser.parse_args()
    binary = build(args.build)
    print(run(binary, "--version", cwd=ROOT), end="")
    failed = []
    for name in args.only:
        try:
            measure(name, known[name], binary)
        except (RuntimeError, OSError) as error:
            print(f"error: {error}", file=sys.stderr)
            failed.append(name)
    README.write_text(updated_readme())
    if failed:
        raise RuntimeError(f"some sections still have their old tables; repeat them with --only {' '.join(failed)}")


if __name__ == "__main__":
    report_errors(main)
