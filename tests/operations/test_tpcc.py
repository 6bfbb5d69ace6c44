"""`accordd workload tpcc`. TPCC_SECONDS, TPCC_CLIENTS and TPCC_SCALE (options of `init`) size the long test."""

import csv
import json
import os
import subprocess
import time
from collections.abc import Iterable
from typing import Any

from .support import TIMEOUT_S, Nodes, OperationsTest, wait_until

# The orders 1 to 7 of each district are delivered, and 8 to 10 are new.
TINY = ("--warehouses=2", "--customers=10", "--items=100")
# In the long test, the nodes run this many while one is down.
OUTAGE_TRANSACTIONS = 5000
# The long test kills these nodes in turn.
VICTIMS = [(1,), (2,), (3,), (1, 2, 3)]
NOTICE = "not an audited result"
DISTRICT = "w_id = 2 AND d_id = 3"
CUSTOMER = f"{DISTRICT} AND c_id = 4"
DELIVERED = f"{DISTRICT} AND o_id = 2"
NEW = f"{DISTRICT} AND o_id = 9"

# A row, an assignment or else its deletion, and all the conditions that this breaks.
DAMAGE = [
    ("warehouse", "w_id = 2", "w_ytd = 1", "1 8"),
    ("district", DISTRICT, "d_ytd = 1", "1 9"),
    ("district", DISTRICT, "d_next_o_id = 12", "2"),
    ("new_order", f"{DISTRICT} AND o_id = 10", None, "2 5 11"),
    ("new_order", NEW, None, "3 5 11"),
    ("order_line", f"{DELIVERED} AND ol_number = 1", None, "4 6"),
    ("orders", NEW, "o_carrier_id = 1", "5 7"),
    ("orders", NEW, None, "4 5 6 11 copies"),
    ("order_line", f"{DELIVERED} AND ol_number = 1", "ol_delivery_d = null", "7"),
    ("history", f"{DISTRICT} AND h_id = 4", None, "8 9 10"),
    ("history", f"{DISTRICT} AND h_id = 4", "h_c_w_id = 1", "10"),
    ("customer", CUSTOMER, "c_balance = null", "10 12"),
    ("customer", CUSTOMER, "c_delivery_cnt = 1", "11"),
    ("customer", CUSTOMER, "c_ytd_payment = 1", "12"),
    ("stock", "w_id = 2 AND i_id = 5", None, "population"),
    ("stock", "w_id = 2 AND i_id = 5", "s_ytd = 1", "stock"),
    ("new_order", NEW, "no_amount = 1", "copies"),
]


class TpccTest(OperationsTest):
    def load(self, count: int, scale: Iterable[str]) -> None:
        self.nodes = Nodes(self.box, "nodes", count).start()
        self.assertIn(NOTICE, self.box.run(*self.tpcc("init", f"--rf={count}", *scale)))

    def tpcc(self, *args: str) -> tuple[str, ...]:
        return ("workload", "tpcc", *args, *self.nodes.contacts(self.nodes.ids))

    def check(self, broken: str = "") -> dict[str, Any]:
        done = self.box.attempt(*self.tpcc("check", "--format=json"))
        self.assertEqual(done.returncode, 3 if broken else 0, done.stdout + done.stderr)
        report: dict[str, Any] = json.loads(done.stdout)
        failed = [line["name"].removeprefix("condition_") for line in report["checks"] if not line["ok"]]
        self.assertEqual(failed, broken.split())
        self.assertIn(NOTICE, report["notice"])
        return report

    def await_transactions(self, count: int, run: subprocess.Popen[bytes]) -> None:
        target = self.nodes.total("accordd_transactions_total") + count
        wait_until(
            f"{count} more transactions have run",
            lambda: run.poll() is not None or self.nodes.total("accordd_transactions_total") >= target,
        )

    def start_run(self, *options: str) -> subprocess.Popen[bytes]:
        return self.box.spawn("run.json", *self.tpcc("run", "--format=json", "--warmup=0s", *options))

    def verify(self, run: subprocess.Popen[bytes], before: dict[str, int]) -> dict[str, Any]:
        """Checks the conditions, and that each acknowledged order and payment is there once."""
        self.assertEqual(run.wait(TIMEOUT_S), 0, self.box.read("run.json")[-3000:])
        report: dict[str, Any] = json.loads(self.box.read("run.json"))
        self.assertIn(NOTICE, report["workload"]["notice"])
        counts = report["workload"]["counts"]
        self.assertTrue(all(result["ok"] for result in report["by_type"].values()), report["notes"])
        self.assertTrue(counts["rollbacks"] and counts["interactive"], counts)
        after = self.check()["rows"]
        for kind, table, undone in (("new_order", "orders", counts["rollbacks"]), ("payment", "history", 0)):
            least = before[table] + report["by_type"][kind]["ok"] - undone
            self.assertIn(after[table], range(least, least + report["by_type"][kind]["unknown"] + 1), table)
        return report

    def test_the_conditions_hold_after_a_kill(self) -> None:
        self.load(3, TINY)
        before = self.check()["rows"]
        # The rate keeps a fast machine from finishing before the kill.
        run = self.start_run("--cycles=800", "--rate=100", "--clients=8")
        self.await_transactions(200, run)
        busiest = max(self.nodes.ids, key=lambda node: self.nodes.metric(node, "accordd_transactions_total"))
        self.nodes.kill(busiest)
        self.assertIsNone(run.poll(), self.box.read("run.json")[-3000:])
        self.await_transactions(200, run)
        self.nodes.start()
        self.verify(run, before)

    def test_the_conditions_hold_after_many_kills(self) -> None:
        seconds = int(os.environ.get("TPCC_SECONDS", "600"))
        self.box.timeout = TIMEOUT_S + seconds
        self.load(3, os.environ.get("TPCC_SCALE", "--warehouses=2").split())
        kills = 0
        # On a slow machine, one run ends before the last of the victims.
        while kills < len(VICTIMS):
            kills += self.run_through_kills(seconds, kills)

    def run_through_kills(self, seconds: int, earlier_kills: int) -> int:
        """Verifies one run of the workload, and returns the number of its kills."""
        before = self.check()["rows"]
        run = self.start_run(f"--duration={seconds}s", f"--clients={os.environ.get('TPCC_CLIENTS', '32')}")
        end = time.monotonic() + seconds
        kills = 0
        self.await_transactions(OUTAGE_TRANSACTIONS, run)
        while run.poll() is None and time.monotonic() < end:
            self.nodes.kill(*VICTIMS[(earlier_kills + kills) % len(VICTIMS)])
            kills += 1
            if self.nodes.running:
                self.await_transactions(OUTAGE_TRANSACTIONS, run)
            self.nodes.start()
            # Each wait has its own timeout, which a stalled cluster reaches and a slow one does not.
            for _ in range(4):
                self.await_transactions(OUTAGE_TRANSACTIONS, run)
        report = self.verify(run, before)
        self.assertGreater(kills, 0, "raise TPCC_SECONDS")
        totals = report["totals"]
        print(f"{kills} kills, {totals['ok']} successes, {totals['unknown']} unknown, {report['workload']['counts']}")
        return kills

    def test_check_fails_for_each_broken_condition(self) -> None:
        self.load(1, TINY)
        names = {line["name"].removeprefix("condition_") for line in self.check()["checks"]}
        self.assertEqual(names, {name for *_, broken in DAMAGE for name in broken.split()})
        for table, key, assignment, broken in DAMAGE:
            change = f"UPDATE tpcc.{table} SET {assignment}" if assignment else f"DELETE FROM tpcc.{table}"
            ((row,),) = csv.reader(self.nodes.cql(f"SELECT JSON * FROM tpcc.{table} WHERE {key}; {change} WHERE {key}"))
            with self.subTest(change):
                self.check(broken)
            self.nodes.cql(f"INSERT INTO tpcc.{table} JSON '{row}'")
        self.check()

    def test_a_used_damaged_or_incomplete_keyspace_is_reported(self) -> None:
        self.load(1, TINY)
        self.assert_fails(2, "already has tables", *self.tpcc("init", "--keyspace=TPCC"))
        self.nodes.cql("DELETE FROM tpcc.order_line WHERE w_id IN (1, 2)")
        done = self.box.attempt(*self.tpcc("run", "--cycles=500", "--clients=1"))
        self.assertEqual(done.returncode, 3, done.stdout + done.stderr)
        self.assertIn(NOTICE, done.stdout)
        self.assertIn("line 1 does not match the last order", done.stdout)
        self.nodes.cql("DELETE FROM tpcc.population WHERE id = 0")
        for action in ("run", "check"):
            self.assert_fails(2, "no complete population", *self.tpcc(action))
