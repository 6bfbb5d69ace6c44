"""The release's configurations, command lines, metrics and JSON fields still exist."""

import unittest

from .fixture import recorded, unpacked
from .interfaces import command_line, configuration_keys, exit_codes, install_configuration, runtime_names
from .recorders.interfaces import interfaces
from .release import NEW


class Interfaces(unittest.TestCase):
    maxDiff = None

    @classmethod
    def setUpClass(cls):
        cls.folder = cls.enterClassContext(recorded(interfaces))

    def released(self, name):
        return set((self.folder / f"{name}.txt").read_text().splitlines())

    def test_released_configurations_are_accepted(self):
        files = list((self.folder / "config").iterdir())
        self.assertLessEqual({"three-node.toml", "six-node.toml", "reference.toml"}, {file.name for file in files})
        with unpacked(self.folder / "interfaces") as (cluster, _):
            for file in files:
                copy = install_configuration(cluster, file)
                if file.name == "reference.toml":
                    # It listens on a network without logins, so it needs the upgrade step of 0.7.0.
                    self.assertIn("allow_anonymous", cluster.run(NEW, "check-config", copy).stderr)
                    before, _, after = copy.read_text().partition("\n[auth]\n")
                    copy.write_text(f"{before}\n[auth]\nallow_anonymous = true\n{after}")
                cluster.output(NEW, "check-config", copy)

    def test_released_configuration_keys_exist(self):
        released = self.released("configuration-keys")
        self.assertIn("journal.segment_size", released)
        self.assertLessEqual({"quorum.hint_window", "tls.client_ca_file"}, released)
        # These have no effect any more. The released reference files have them, and must still be accepted.
        retired = {"cluster.default_strict", "cluster.null_inequality", "limits.delegate_max"}
        self.assertEqual(released - configuration_keys(NEW) - retired, set())

    def test_released_commands_and_flags_exist(self):
        released = self.released("commands")
        self.assertIn("workload simplebank run --clients", released)
        # The changelog names these.
        removed = {line for line in released if line.startswith("sim ") or line.endswith(" --allow-unsigned")}
        self.assertEqual(released - command_line(NEW) - removed, set())

    def test_exit_codes_are_unchanged(self):
        self.assertEqual(exit_codes(NEW), self.released("exit-codes"))

    def test_released_metrics_routes_tables_and_json_fields_exist(self):
        released = self.released("runtime-names")
        self.assertLessEqual({"/metrics accordd_ready", "totals.tps", "accord.outcomes.outcome"}, released)
        samples = {"/metrics/prometheus accordd_tls_connections port", "members.nodes.owns", "console.repair"}
        self.assertLessEqual(samples, released)
        removed = {line for line in released if "delegated_total" in line or "accordd_withdrawals_total" in line}
        with unpacked(self.folder / "interfaces") as (cluster, _):
            cluster.output(NEW, "workload", "compare", "report.json", "report.json")
            cluster.start(NEW, *cluster.nodes)
            self.assertEqual(released - runtime_names(NEW, cluster) - removed, set())
