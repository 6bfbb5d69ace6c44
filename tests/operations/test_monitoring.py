"""Checks the metrics, the alert rules and the dashboard with Prometheus's own tool, which ACCORDD_PROMTOOL names."""

import json
import os
import re
import subprocess
import unittest
from pathlib import Path

from .support import Nodes, OperationsTest, get, replication

MONITORING = Path(__file__).resolve().parents[2] / "packaging/monitoring"


@unittest.skipUnless(os.environ.get("ACCORDD_PROMTOOL"), "needs promtool")
class MonitoringTest(OperationsTest):
    def promtool(self, *args: str | Path, text: str = "") -> None:
        command = [os.environ["ACCORDD_PROMTOOL"], *args]
        result = subprocess.run(command, input=text, capture_output=True, text=True, check=False)
        self.assertEqual(result.returncode, 0, result.stdout + result.stderr)

    def test_each_alert_fires_only_for_the_node_in_trouble(self) -> None:
        self.promtool("check", "rules", MONITORING / "alerts.yml")
        self.promtool("test", "rules", MONITORING / "alerts.test.yml")
        alerts = re.findall(r"alert: (\w+)", (MONITORING / "alerts.yml").read_text())
        self.assertEqual(re.findall(r'alertname="(\w+)"', (MONITORING / "alerts.test.yml").read_text()), alerts)

    def test_the_queries_of_the_dashboard_parse(self) -> None:
        panels = json.loads((MONITORING / "dashboard.json").read_text())["panels"]
        queries = [target["expr"].replace("$__rate_interval", "1m") for panel in panels for target in panel["targets"]]
        rules = [{"record": f"query_{number}", "expr": query} for number, query in enumerate(queries)]
        (self.box.dir / "rules.yml").write_text(json.dumps({"groups": [{"name": "dashboard", "rules": rules}]}))
        self.promtool("check", "rules", self.box.dir / "rules.yml")

    def test_a_node_follows_the_conventions_and_has_the_metrics_that_are_queried(self) -> None:
        nodes = Nodes(self.box, "cluster", 2, '[tls]\npeers = "required"').start()
        nodes.cql(f"CREATE KEYSPACE k {replication(2)}")
        text = get(nodes.metrics_port(1), "/metrics/prometheus")[1]
        self.promtool("check", "metrics", text=text)
        files = "".join((MONITORING / name).read_text() for name in ("alerts.yml", "dashboard.json"))
        missing = set(re.findall(r"accordd_\w+", files)) - set(re.findall(r"(?m)^\w+", text))
        self.assertLessEqual(missing, {"accordd_caught_lying", "accordd_sick_node"}, "these appear with their cause")
