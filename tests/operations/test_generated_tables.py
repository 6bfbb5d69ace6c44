"""Generates the manual's tables of health conditions and metrics. With UPDATE=1, the tests rewrite a stale table."""

import os
import re
from pathlib import Path

from benches.performance import with_results

from .support import Nodes, OperationsTest, replication

ROOT = Path(__file__).parents[2]
# A variant in the macro `conditions!`, with its comment.
CONDITION = re.compile(r'((?: +///.*\n)+) +\w+ = "(\w+)", \w+;')
# The subjects whose metrics the manual lists.
LISTED = re.compile(r"accordd_(audit|auth|check_|critical|disk|gc_|healthy|key_|logins|move_|problems|ready|tls|vote)")


def conditions_table(scrape: str) -> list[str]:
    """Each condition that the node exports, with the comment of its variant."""
    source = (ROOT / "crates/node/src/health/condition.rs").read_text()
    meanings = {name: " ".join(comment.replace("///", "").split()) for comment, name in CONDITION.findall(source)}
    rows = ["| condition | level | meaning |", "|---|---|---|"]
    for name, level in re.findall(r'accordd_problems\{condition="(\w+)",level="(\w+)"', scrape):
        rows.append(f"| `{name}` | {level.replace('_', ' ')} | {meanings[name]} |")
    return rows


def metrics_table(scrape: str) -> list[str]:
    """Each listed metric, with its labels and its HELP text."""
    rows = ["| metric | value |", "|---|---|"]
    for name, text, sample in re.findall(r"# HELP (\w+) (.*)\n# TYPE .*\n(.*)", scrape):
        if LISTED.match(name):
            labels = ",".join(re.findall(r'(\w+)="', sample))
            selector = f"{name}{{{labels}}}" if labels else name
            rows.append(f"| `{selector}` | {text[0].upper()}{text[1:]} |")
    return rows


class NodesInRacks(Nodes):
    def entry(self, node: int) -> str:
        return f'{super().entry(node)}rack = "r{node}"\n'


class GeneratedTablesTest(OperationsTest):
    maxDiff = None

    def assert_current(self, file: str, name: str, rows: list[str]) -> None:
        page = ROOT / file
        current = with_results(page.read_text(), name, "\n".join(rows))
        if os.environ.get("UPDATE"):
            page.write_text(current)
        self.assertEqual(page.read_text(), current, f"{file} is stale; run this test with UPDATE=1")

    def test_the_tables_match_a_running_node(self) -> None:
        # Some metrics exist only with logins, TLS, a peer, or a node or rack that the writes cannot do without.
        nodes = NodesInRacks.with_logins(self.box, "cluster", 2, "secret", '[tls]\npeers = "required"').start()
        nodes.cql(f"CREATE KEYSPACE k {replication(2)}")
        scrape = nodes.get(1, "/metrics/prometheus")
        self.assert_current("docs/operate/monitoring.md", "conditions", conditions_table(scrape))
        self.assert_current("docs/reference/observability.md", "metrics", metrics_table(scrape))
