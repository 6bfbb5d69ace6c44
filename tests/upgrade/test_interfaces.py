"""The release's configurations, command lines, metrics and JSON fields still exist."""

import json
import os
import re
import tempfile
import unittest
from pathlib import Path
from signal import SIGTERM

from .cluster import NEW, NODES, OLD, output, released_cluster, run


def command_line(program, *command):
    """Every sub-command, flag and enumerated value in the help texts."""
    text = output(program, *command, "-h")
    words = re.findall(r"^ +(?:(-\w), )?(--[\w-]+|-\w)", text, re.MULTILINE)
    words += [values.split(", ") for values in re.findall(r"\[possible values: ([^]]+)]", text)]
    found = {(*command, word) for group in words for word in group if word}
    commands = text.partition("Commands:\n")[2].partition("\n\n")[0]
    for name in set(re.findall(r"^  ([\w-]+)", commands, re.MULTILINE)) - {"help"}:
        found |= command_line(program, *command, name)
    return found


def fields(value, path):
    """The path of every field of a JSON value, except for counters that appear only when they are not zero."""
    if isinstance(value, dict) and not path.endswith(("failures", "paths")):
        return {path}.union(*(fields(child, f"{path}.{name}") for name, child in value.items()))
    if isinstance(value, list):
        return {path}.union(*(fields(child, path) for child in value[:1]))
    return {path}


def runtime_names(program, cluster):
    bank = ["--contact", cluster.contact(1), "--customers=10", "--format=json"]
    report = json.loads(output(program, "workload", "simplebank", "run", "--type=transfer", "--cycles=50", *bank))
    names = set(report) | fields(report["totals"], "totals") | fields(report["workload"], "workload")
    names |= fields(json.loads(output(program, "workload", "simplebank", "check", *bank)), "check")
    names |= fields(json.loads(run(program, "status", "--json", "--config", cluster.config).stdout), "status")
    # The clock lead is reported only after a peer has coordinated a transaction.
    names |= {name.partition("{")[0] for name in cluster.metrics(1) if "clock_lead" not in name}
    names |= {route for route in ("/health/live", "/health/ready") if cluster.get(1, route)}
    with cluster.session(1) as session:
        columns = session.execute("SELECT keyspace_name, table_name, column_name FROM system_virtual_schema.columns")
        names |= {".".join(column) for column in columns}
    return names


class Interfaces(unittest.TestCase):
    def test_released_configurations_are_accepted(self):
        with tempfile.TemporaryDirectory() as directory:
            for name in ("three-node", "six-node", "reference"):
                text = output("git", "show", f"{os.environ['ACCORDD_RELEASE']}:config/{name}.toml")
                path = Path(directory, name, "config", "cluster.toml")
                path.parent.mkdir(parents=True)
                # The reference comments out the keys that have no default.
                text = re.sub(r"^# (id|nodes|listen) =", r"\1 =", text, flags=re.MULTILINE)
                path.write_text(text.replace("10.0.0.1", "127.0.0.1"))
                output(OLD, "keygen", "--config", path)
                self.assertEqual(run(NEW, "check-config", path).returncode, 0, name)

    def test_released_commands_and_flags_exist(self):
        released = command_line(OLD)
        self.assertIn(("workload", "simplebank", "run", "--clients"), released)
        self.assertEqual(released - command_line(NEW), set())

    def test_exit_codes_are_unchanged(self):
        for line in (
            "config",
            "no-such-command",
            "check-config missing.toml",
            "serve --config missing.toml --node 1",
            "status --config missing.toml",
            "journal verify missing",
            "sim replay 1",
            "workload compare missing.json missing.json",
        ):
            self.assertEqual(run(NEW, *line.split()).returncode, run(OLD, *line.split()).returncode, line)

    def test_released_metrics_routes_tables_and_json_fields_exist(self):
        with released_cluster() as cluster:
            output(OLD, "workload", "simplebank", "init", "--contact", cluster.contact(1), "--customers=10")
            released = runtime_names(OLD, cluster)
            self.assertLessEqual({"accordd_ready", "totals.tps", "accord.outcomes.outcome"}, released)
            cluster.stop(SIGTERM, *NODES)
            cluster.start(NEW, *NODES)
            self.assertEqual(released - runtime_names(NEW, cluster), set())
