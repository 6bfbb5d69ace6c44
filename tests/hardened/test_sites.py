"""Hardened keyspaces in several data centres. The liar needs a binary with the feature `mutants`."""

import json
from collections.abc import Callable
from signal import SIGCONT, SIGSTOP

from ..operations.relay import Relay
from ..operations.support import wait_until
from .sites import HARDENED_ONLY, KEYS, Sites, SitesTest, keyspace, table

FIVE = "east east east east west"
# Far more than a busy host adds to a round trip.
FAR_S = 0.25


class PlacementTest(SitesTest):
    def warnings(self) -> list[str]:
        warnings: list[str] = json.loads(self.box.attempt("status", self.nodes.config, "--json").stdout)["warnings"]
        return [warning for warning in warnings if "hardened" in warning]

    def test_rows_stay_in_their_data_centre_also_after_a_restore(self) -> None:
        nodes = self.nodes = Sites(self.box, FIVE).start()
        self.assert_fails(2, '"south", which has 0 members', *nodes.admin("ddl", keyspace("k", south=4)))
        self.assert_fails(2, '"west", which has 1 members', *nodes.admin("ddl", keyspace("k", east=2, west=2)))
        printed = self.create(keyspace("k", east=4), table("k.t", "{'mode': 'pk'}"))
        self.assertIn("keyspace k  stays available after the loss of any node; with a liar, after no loss", printed)
        self.assertNotIn("warning", printed)
        self.write(1)
        self.assert_rows(1)
        self.box.run(*nodes.shell("SELECT v FROM k.t WHERE p = 1"), "--save-proof=row.proof")
        self.box.run("verify-proof", "row.proof", "--admin-public=cluster/keys/admin.public")
        unverified = ("cql", *nodes.contacts([5]), "--format=csv", "-e", "SELECT v FROM k.t WHERE p = 2")
        self.assertEqual(wait_until("node 5 has the policy", lambda: self.box.attempt(*unverified).stdout), "v\n1\n")
        self.assertNotRegex(nodes.get(5, "/metrics"), r"accordd_quorum_served_total.* [1-9]")

        self.box.run(*nodes.backup("create", "backup", "--pace=100"))
        nodes.refound()
        self.box.run(*nodes.backup("restore", "backup"))
        nodes.kill(4, 5)
        self.assert_rows(1)

    def test_the_client_takes_a_near_proxy_and_needs_one_round(self) -> None:
        nodes = self.nodes = Sites(self.box, "a b b c", HARDENED_ONLY).start()
        file = self.box.dir / "cluster/cluster.toml"
        for far in (1, 2, 3):
            relay = Relay(self.box.stack, nodes.client_port(far), delay_s=FAR_S)
            file.write_text(file.read_text().replace(nodes.contact(far), relay.address))
        self.create(keyspace("k", a=1, b=2, c=1), table("k.t"))
        # A client avoids a proxy that was slow once, as while it creates its store. So a new client may try again.
        writes = "".join(f"INSERT INTO k.t (p, v) VALUES ({p}, 1);" for p in KEYS)
        reads = "".join(f"SELECT v FROM k.t WHERE p = {p};" for p in KEYS)

        def increases(script: str, *names: str) -> list[float]:
            before = [nodes.metric(4, name) for name in names]
            self.box.run(*nodes.shell(script))
            return [nodes.metric(4, name) - count for name, count in zip(names, before, strict=True)]

        def takes_one_round() -> bool:
            near, repeated = increases(reads, "accordd_quorum_reads_total", "accordd_quorum_full_reads_total")
            return near >= most and repeated <= len(KEYS) - most

        most = len(KEYS) * 3 // 4
        wait_until("a client writes nearby", lambda: increases(writes, "accordd_quorum_writes_total")[0] >= most)
        wait_until("a client reads nearby, in one round", takes_one_round)


class LiarTest(SitesTest):
    """Node 1 lies, and the region of node 6 is lost. Six replicas do without both."""

    def setUp(self) -> None:
        super().setUp()
        nodes = self.nodes = Sites(self.box, "a a b b c d", HARDENED_ONLY)
        nodes.serve(1, "--misbehave")
        nodes.start()
        printed = self.create(keyspace("k", a=2, b=2, c=1, d=1), table("k.t"))
        self.assertIn("after the loss of any data centre; with a liar, after the loss of any node", printed)
        self.value = 0

    def work_until(self, is_done: Callable[[], bool]) -> None:
        """Each read returns the last write, and no statement fails."""
        while True:
            self.value += 1
            self.write(self.value)
            self.assert_rows(self.value)
            if is_done():
                return

    def test_a_key_is_replaced_and_a_backup_taken_while_a_region_is_lost(self) -> None:
        nodes = self.nodes
        nodes.kill(6)
        replacement = self.box.spawn("keys.log", "keys", nodes.config, "replace", "1", "--now")
        self.work_until(lambda: replacement.poll() is not None)
        # Node 1 confirms the policy only once it has loaded its new key, and node 6 confirms nothing.
        self.assertEqual(replacement.returncode, 1, self.box.read("keys.log"))
        self.work_until(lambda: "is on 5 of 6 nodes" in self.box.attempt(*nodes.admin("publish")).stdout)
        shown = self.box.attempt("keys", nodes.config, "show")
        self.assertIn("node 1  key 1", shown.stdout)
        self.assertNotIn("older key", shown.stderr)

        first = self.value
        backup = self.box.spawn("backup.log", *nodes.backup("create", "backup", "--pace=100"))
        self.work_until(lambda: backup.poll() is not None)
        self.assertEqual(backup.returncode, 0, self.box.read("backup.log"))
        nodes.refound()
        self.box.run(*nodes.backup("restore", "backup"))
        values = self.box.run(*nodes.shell("SELECT v FROM k.t")).split()[1:]
        self.assertEqual([first <= int(value) <= self.value for value in values], [True] * len(KEYS))

    def test_a_move_waits_for_a_frozen_region_and_no_read_is_wrong(self) -> None:
        nodes = self.nodes
        self.box.run(*nodes.admin("ddl", keyspace("m", a=2, b=2), table("m.t")))
        self.box.run(*nodes.admin("grant", "app", "m"))
        self.write(1, "m.t")
        self.box.run(*nodes.admin("ddl", keyspace("m", "ALTER", a=1, b=1, c=1, d=1)))
        nodes.running[6].send_signal(SIGSTOP)
        move = self.box.spawn("move.log", *nodes.admin("move", "--keyspace=m"))
        self.work_until(lambda: "waiting for nodes" in self.box.read("move.log") or move.poll() is not None)
        self.assertIsNone(move.poll(), self.box.read("move.log"))
        nodes.running[6].send_signal(SIGCONT)
        self.work_until(lambda: move.poll() is not None)
        self.assertEqual(move.returncode, 0, self.box.read("move.log"))
        self.assertIn("keyspace m  stays available after the loss of any data centre", self.box.read("move.log"))
        self.assert_rows(1, "m.t")
