"""Runs the commands of the README and of the manual's first pages in Bash, and compares their output with the pages.

A `sh` block holds commands. A `text` block after it holds their whole output, in which `...` stands for any text.
"""

import os
import re
import signal
import subprocess
import sys
import unittest
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from benches import headlines, markdown, performance
from benches.compare import aging

from .support import HOST, OperationsTest

ROOT = Path(__file__).parents[2]
PAGE_TIMEOUT_S = 100
# The timeout of the unknown outcome and the rebuild both wait for these.
SHORT_WAITS = '[timeouts]\nclient_deadline = "4s"\ngc_margin = "500ms"\n'
SHORT_DEMO = "--duration=300ms --customers=20 --clients=2"
# As `wc -w` counts them.
PERFORMANCE_WORDS_MAX = 3000
MANUAL_WORDS_MAX = 85_000
MARKDOWN_WORDS_MAX = 100_000


def manual_text() -> str:
    return "\n".join(page.read_text() for page in (ROOT / "docs").rglob("*.md"))


def markdown_files() -> Iterator[Path]:
    """The project's own Markdown files. A copy of the tree may lack `.git`, so this does not ask git."""
    for folder, subfolders, names in os.walk(ROOT):
        subfolders[:] = [name for name in subfolders if not is_generated(name)]
        yield from (Path(folder, name) for name in names if name.endswith(".md"))


def is_generated(folder: str) -> bool:
    return folder in {"target", "node_modules", "venv"} or (folder.startswith(".") and folder != ".github")


def steps_of(page: str) -> list[tuple[str, str | None]]:
    """Each block of commands, and the output that the page shows for it."""
    steps: list[tuple[str, str | None]] = []
    for language, text in re.findall(r"(?ms)^```(\w*)\n(.*?)^```$", page):
        if language == "sh":
            steps.append((text, None))
        elif language == "text" and steps[-1][1] is None:
            steps[-1] = (steps[-1][0], text)
        else:
            raise ValueError(f"this block is neither run nor compared:\n{text}")
    return steps


def adapt(commands: str, port: int) -> str:
    """Uses the binary under test instead of installing one, and the ports from `port` on instead of fixed ones."""
    replacements = {
        r"^(cargo install|\./test|python3 -m venv) .*": ":",
        r"^cargo run --release -- demo": f"accordd demo {SHORT_DEMO}",
        r"^python3 ": f'"{sys.executable}" ',
        r"^\[cluster\]$": f"{SHORT_WAITS}[cluster]",
        # The reader leaves this one running in another terminal.
        r"^accordd dev(?!.*&$).*": r"\g<0> --port 9042 >dev.log 2>&1 & until grep -qs ^ready dev.log; do sleep 1; done",
        r"^accordd cql(?!.*--(config|contact))": f"accordd cql --contact {HOST}:9042",
        r"sleep 1;": "sleep 0.2;",
    }
    for pattern, replacement in replacements.items():
        commands = re.sub(pattern, replacement, commands, flags=re.MULTILINE)
    # Client ports count from 9042, and peer ports from 7401. `dev` also has its peer ports 2000 above.
    moved = {"90": port - 9042, "74": port + 2000 - 7401}
    return re.sub(r"\b(90|74)\d\d\b", lambda fixed: str(int(fixed[0]) + moved[fixed[1]]), commands)


def without_timings(output: str) -> str:
    """Removes what differs between runs: consensus paths, latencies, and Bash's notices of killed jobs."""
    output = re.sub(r"(?m)^.*: line \d+: +\d+ Killed .*\n", "", output)
    return re.sub(r"\w+ path, [\d.]+ ms", "PATH, TIME", output)


class ManualTest(OperationsTest):
    def follow(self, page: str) -> list[str]:
        """Runs the page's commands in one shell, and returns the output of each block. Every command must succeed."""
        port = self.box.reserve_ports(offsets=(-2000, -1000, 0)) - 2000
        steps = steps_of(page)
        logs = [self.box.dir / f"step-{number}.out" for number in range(len(steps))]
        script = "".join(
            f"exec >{log.name} 2>&1\n{adapt(commands, port)}" for log, (commands, _) in zip(logs, steps, strict=True)
        )
        (self.box.dir / "page.sh").write_text(script)
        (self.box.dir / "bin").mkdir()
        (self.box.dir / "bin/accordd").symlink_to(self.box.binary)
        env = self.box.env | {"PATH": f"{self.box.dir / 'bin'}:{os.environ['PATH']}"}

        command = ["bash", "-e", "-o", "pipefail", "page.sh"]
        with subprocess.Popen(command, cwd=self.box.dir, env=env, stdin=subprocess.DEVNULL, process_group=0) as shell:
            try:
                with suppress(subprocess.TimeoutExpired):
                    shell.wait(PAGE_TIMEOUT_S)
            finally:
                # The nodes are in the shell's process group.
                with suppress(ProcessLookupError):
                    os.killpg(shell.pid, signal.SIGKILL)

        outputs = [log.read_text() for log in logs if log.exists()]
        self.assertEqual(shell.returncode, 0, f"\n{steps[len(outputs) - 1][0]}failed or hung:\n{outputs[-1]}")
        for (commands, shown), output in zip(steps, outputs, strict=True):
            if shown is not None:
                pattern = re.escape(without_timings(shown)).replace(re.escape("..."), ".*")
                matches = re.fullmatch(pattern, without_timings(output), re.DOTALL)
                self.assertTrue(matches, f"\n{commands}printed:\n{output}but the page shows:\n{shown}")
        return outputs

    def follow_and_transfer_to_a_missing_account(self, file: str, keyspace: str) -> list[str]:
        """Follows the page, then repeats its transfer without account 2. Account 1 must keep its money."""
        page = (ROOT / file).read_text()
        [transfer] = re.findall(r"(?ms)^BEGIN TRANSACTION$.*?^COMMIT TRANSACTION;$", page)
        script = f"USE {keyspace}; DELETE FROM accounts WHERE id = 2;\n{transfer}\nSELECT * FROM accounts;"
        check = f"```sh\naccordd cql --format csv <<'CQL'\n{script}\nCQL\n```\n```text\nid,balance\n1,90\n```\n"
        return self.follow(page + check)

    def test_the_readme(self) -> None:
        outputs = self.follow_and_transfer_to_a_missing_account("README.md", "bank")
        self.assertIn("no money was made or lost", outputs[0])

    def test_getting_started(self) -> None:
        self.follow_and_transfer_to_a_missing_account("docs/learn/getting-started.md", "shop")

    def test_the_tutorial(self) -> None:
        outputs = self.follow((ROOT / "docs/learn/tutorial.md").read_text())
        # The page shows no output for the lookup, because each of these outcomes is possible.
        self.assertRegex("".join(outputs), r"(?m)^ (applied|not applied|unknown) *$")


class PerformancePageTest(unittest.TestCase):
    def test_every_result_has_commands_and_is_replaced_in_place(self) -> None:
        page = performance.PAGE.read_text()
        results = dict(re.findall(r"(?s)<!-- results: (\S+) -->(.*?)<!-- end -->", page))
        self.assertEqual(list(results), list(performance.sections(page)))
        for name, old in results.items():
            self.assertIn("|", old, name)
            self.assertEqual(performance.with_results(page, name, "new"), page.replace(old, "\n\nnew\n\n"))

    def test_the_readme_has_the_figures_of_the_page(self) -> None:
        self.assertEqual(performance.README.read_text(), performance.updated_readme())

    def test_the_page_and_the_manual_are_within_their_word_limits(self) -> None:
        self.assertLessEqual(len(performance.PAGE.read_text().split()), PERFORMANCE_WORDS_MAX)
        self.assertLessEqual(len(manual_text().split()), MANUAL_WORDS_MAX)

    def test_all_markdown_together_is_below_its_word_limit(self) -> None:
        words = {file: len(file.read_text().split()) for file in markdown_files()}
        self.assertIn(ROOT / "tests/sim/README.md", words)
        self.assertLess(sum(words.values()), MARKDOWN_WORDS_MAX)

    def test_the_manual_uses_every_figure(self) -> None:
        linked = set(re.findall(r"]\([./]*figures/([^)]+)\)", manual_text()))
        self.assertEqual({figure.name for figure in (ROOT / "docs/figures").iterdir()}, linked)

    def test_the_headlines_name_each_load_on_which_another_database_is_faster(self) -> None:
        won, lost = "5/s; **1.20** (0.90 to 1.30)", "8/s; **0.75** (0.70 to 1.10)"
        bank = markdown.table(["Load", "accordd", "A", "B"], [["mix", "6/s", won, won], ["audit", "6/s", won, lost]])
        tpcc = markdown.table(["1 warehouse; not audited", "accordd", "C"], [["tpmC", "6", lost]])
        rows = headlines.losses(bank, tpcc).splitlines()[2:]
        self.assertEqual(rows, ["| audit | B | 0.75 |", "| TPC-C (not audited), 1 warehouse | C | 0.75 |"])

    def test_the_headlines_have_the_ratios_of_few_clients(self) -> None:
        rows = [[count, "6/s", f"8/s; **0.{count}** (0.01 to 1.10)", "300"] for count in (1, 4, 16, 32)]
        text = headlines.curve(markdown.table(["Clients of the mix", "accordd", "X", "CPU"], rows))
        self.assertIn("With 4, 16 and 32 clients, the mix has 0.4, 0.16 and 0.32 times the throughput of X", text)

    def test_the_headlines_count_the_queries_that_cost_more_than_elsewhere(self) -> None:
        rows = [["a", 1, "50", "1,000 (recall 0.90)", ""], ["b", 1, "3.00", "1.00", "6.00"]]
        text = headlines.queries(markdown.table(["CPU time in ms", "Rows", "accordd", "X", "Y"], rows))
        self.assertIn("Against X, accordd takes 0.05 to 3 times the CPU time, and loses 1 of 2 queries", text)
        self.assertIn("Against Y, accordd takes 0.5 to 0.5 times the CPU time, and loses 0 of 1 queries", text)

    def test_the_headlines_keep_the_loads_and_disks_of_large_data_apart(self) -> None:
        ratios = {"read, real": 1, "read, slow": 2, "update, real": 3, "update, slow": 4}
        rows = [[f"{name} disk", "6/s", f"8/s; **0.{ratio}** (0.01 to 1.10)"] for name, ratio in ratios.items()]
        text = headlines.memory(markdown.table(["9 rows in 1 MiB", "accordd", "X"], rows))
        self.assertRegex(
            text, "9 rows in 1 MiB, reads have 0.1 and 0.2 times the throughput of X .*updates 0.3 and 0.4"
        )

    def test_the_headlines_count_the_bulk_tasks_that_take_longer_than_elsewhere(self) -> None:
        rows = [[name, "1 s", "1 s", ratio] for name, ratio in (("a", "10.0"), ("b", "0.5"), ("c", "2.0"))]
        text = headlines.bulk(markdown.table(["9 rows", "accordd", "PostgreSQL", "Ratio"], rows))
        self.assertIn("take 0.5 to 10 times as long as in PostgreSQL, and accordd loses 2 of 3", text)

    def test_the_change_with_age_ignores_the_speed_of_the_machine_but_not_a_stall(self) -> None:
        self.assertEqual(aging.change([90, 180, 45], [100, 200, 50]), "-10.0 ± 0.0 %")
        self.assertEqual(aging.change([100, 100, 100, 0], [100] * 4), "-25.0 ± 50.0 %")

    def test_a_missing_marker_loses_no_text(self) -> None:
        page = performance.PAGE.read_text().replace("<!-- end -->", "", 1)
        self.assertRaises(RuntimeError, performance.with_results, page, "compare", "new")

    def test_only_the_tables_of_a_successful_command_count(self) -> None:
        tables = performance.tables_of("printf 'a\\n|b|\\n|---|\\nc\\n|1|\\n|d|\\n| --- |\\n'", ROOT)
        self.assertEqual(tables, "|b|\n|---|\n|1|\n\n|d|\n| --- |")
        for command in ("echo text", "sh -c 'echo \"|a|\"; exit 1'"):
            self.assertRaises(RuntimeError, performance.tables_of, command, ROOT)
