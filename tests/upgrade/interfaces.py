"""Lists the names that scripts and dashboards use: flags, configuration keys, exit codes, metrics and JSON fields."""

import json
import re
import tempfile
import tomllib
from pathlib import Path
from typing import Any

from .cluster import Cluster, output, run
from .release import RELEASED_VERSION

CONSOLE_PAGES = ("overview", "statements", "slow", "clients", "tables")
FAILING_COMMANDS = [
    "no-such-command",
    "check-config missing.toml",
    "serve --config missing.toml --node 1",
    "status --config missing.toml",
    "journal verify missing",
    "workload compare missing.json missing.json",
    "backup verify missing",
    "backup restore missing --config missing.toml",
    "cql --file missing.cql",
    "gateway --key missing.key",
    "hardened --config missing.toml show",
    "node list --config missing.toml",
    "probe-rows missing",
    "rebuild --config missing.toml --node 1",
    "repair --config missing.toml",
    "verify-proof missing --admin-public missing",
    "backup continuous missing --config missing.toml",
    "backup list missing",
    "backup prune missing --keep 7d",
    "backup salvage missing --config missing.toml --data-dir missing",
    "backup stop --config missing.toml",
    "feed k.t --config missing.toml",
    "import --from missing --password visible",
    "backup keygen missing/backup.secret",
    "backup verify missing --secret-key missing",
    "node cancel --config missing.toml",
    "backup retire 0000000000000000 --config missing.toml",
    "check --config missing.toml",
    "keys --config missing.toml show",
]


def exit_codes(program: str) -> set[str]:
    lines = ("config", *FAILING_COMMANDS)
    with tempfile.TemporaryDirectory() as empty:
        return {f"{line}: {run(program, *line.split(), cwd=Path(empty)).returncode}" for line in lines}


def command_line(program: str, *command: str) -> set[str]:
    """Every sub-command, flag, environment variable and enumerated value in the help texts."""
    text = output(program, *command, "-h")
    words = re.findall(r"^ +(?:(-\w), )?(--[\w-]+|-\w)", text, re.MULTILINE)
    words += [values.split(", ") for values in re.findall(r"\[possible values: ([^]]+)]", text)]
    words += [re.findall(r"ACCORDD_\w+", text)]
    found = {" ".join([*command, word]) for group in words for word in group if word}
    commands = text.partition("Commands:\n")[2].partition("\n\n")[0]
    for name in set(re.findall(r"^  ([\w-]+)", commands, re.MULTILINE)) - {"help"}:
        found |= command_line(program, *command, name)
    return found


def fields(value: object, path: str) -> set[str]:
    """The path of every field of a JSON value, except for counters that appear only when they are not zero."""
    if isinstance(value, dict) and not path.endswith(("failures", "paths")):
        return {path}.union(*(fields(child, f"{path}.{name}") for name, child in value.items()))
    if isinstance(value, list):
        return {path}.union(*(fields(child, path) for child in value[:1]))
    return {path}


def configuration_keys(program: str) -> set[str]:
    """The keys of the reference configuration, which comments out those that have no default."""
    sections = tomllib.loads(re.sub(r"^# (\w+ = )", r"\1", output(program, "config"), flags=re.MULTILINE))
    return {f"{section}.{key}" for section, keys in sections.items() for key in keys}


def metric_names(cluster: Cluster, path: str) -> set[str]:
    """The name of each metric, and the names of its labels."""
    names: set[str] = set()
    for sample in cluster.metrics(1, path):
        name = sample.partition("{")[0]
        # The clock lead is reported only after a peer has coordinated a transaction.
        if "clock_lead" not in name:
            names |= {f"{path} {name}"} | {f"{path} {name} {label}" for label in re.findall(r'(\w+)="', sample)}
    return names


def runtime_names(program: str, cluster: Cluster) -> set[str]:
    """The JSON fields, metrics, routes and columns of system tables. Leaves a workload report in the directory."""

    def json_of(*args: str | Path) -> Any:
        return json.loads(cluster.output(program, *args))

    bank = ["--contact", cluster.contact(1), "--customers=10", "--format=json"]
    report = json_of("workload", "simplebank", "run", "--type=transfer", "--cycles=50", *bank)
    (cluster.directory / "report.json").write_text(json.dumps(report))
    names = set(report) | fields(report["totals"], "totals") | fields(report["workload"], "workload")
    names |= fields(json_of("workload", "simplebank", "check", *bank), "check")
    names |= fields(json.loads(cluster.run(program, "status", "--json", "--config", cluster.config).stdout), "status")
    names |= metric_names(cluster, "/metrics")
    routes = ["/health/live", "/health/ready"]
    queries = ["SELECT keyspace_name, table_name, column_name FROM system_virtual_schema.columns"]
    if RELEASED_VERSION >= 2:
        names |= metric_names(cluster, "/metrics/prometheus")
        names |= fields(json_of("node", "list", "--json", "--config", cluster.config), "members")
        # The lists of the console's state are empty unless the node has been busy in the last seconds.
        state = json.loads(cluster.get(1, "/console/state"))
        names |= fields(state | {"hot": [], "waits": [], "history": []}, "console")
        routes += ["/console", "/console/page.css", "/console/page.js"]
        for keyspace in ("system_virtual_schema", "system_schema"):
            queries.append(f"SELECT keyspace_name, table_name, column_name, type FROM {keyspace}.columns")
    if RELEASED_VERSION >= 3:
        routes += [f"/console/cluster/{page}" for page in CONSOLE_PAGES]
    if RELEASED_VERSION >= 5:
        routes.append("/console/cluster/requests")
        names |= fields(json_of("check", "--json", "--config", cluster.config), "replica check")
    names |= {route for route in routes if cluster.get(1, route)}
    with cluster.session(1) as session:
        for query in queries:
            names |= {".".join(column) for column in session.execute(query)}
    return names


def install_configuration(cluster: Cluster, file: Path) -> Path:
    """Copies a shipped configuration into a folder of its own, so that it has its own keys. Returns the copy."""
    copy = cluster.directory / file.stem / "config/cluster.toml"
    copy.parent.mkdir(parents=True, exist_ok=True)
    # The reference comments out the keys that have no default.
    text = re.sub(r"^# (id|nodes|listen) =", r"\1 =", file.read_text(), flags=re.MULTILINE)
    copy.write_text(text.replace("10.0.0.1", "127.0.0.1"))
    return copy
