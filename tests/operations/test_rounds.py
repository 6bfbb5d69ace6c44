"""The rounds of a transaction across shards, and the journal of a node with several stores."""

import random

from .support import Nodes, OperationsTest, replication, wait_until

KEYS = range(16)
VALUE_BYTES = 500_000
SMALL_SEGMENTS = """
[client_port]
envelope_max = "2MiB"
[journal]
segment_size = "14MiB"
[rows]
checkpoint_period = "1s"
"""


def increment_all(more: str = "") -> str:
    updates = "".join(f"UPDATE k.t SET n += 1 WHERE id = {key}; " for key in KEYS)
    return f"BEGIN TRANSACTION {updates}{more} COMMIT TRANSACTION;"


class RoundsTest(OperationsTest):
    def start(self, count: int, settings: str, deadline: str | None = None) -> None:
        self.nodes = Nodes(self.box, "cluster", count, settings, deadline=deadline).start()
        self.nodes.cql(f"CREATE KEYSPACE k {replication(3)}; CREATE TABLE k.t (id int PRIMARY KEY, n int, v blob)")
        self.nodes.cql("".join(f"INSERT INTO k.t (id, n) VALUES ({key}, 0);" for key in KEYS))
        self.count = 0

    def assert_counts(self) -> None:
        for node in self.nodes.running:
            rows = self.box.run("cql", *self.nodes.contacts([node]), "--format=csv", "-e", "SELECT n FROM k.t")
            self.assertEqual(rows.split()[1:], [str(self.count)] * len(KEYS))

    def write_large_value(self) -> None:
        value = random.Random(self.count).randbytes(VALUE_BYTES).hex()
        statement = increment_all(f"UPDATE k.t SET v = 0x{value} WHERE id = 0;")
        self.box.run("cql", *self.nodes.contacts([1]), stdin=statement)
        self.count += 1

    def test_a_transaction_reads_remote_keys_with_its_votes(self) -> None:
        self.start(4, '[timeouts]\nslow_pre_accept = "400ms"\nslow_read = "400ms"')
        before = self.nodes.total("accordd_early_reads_total")

        def has_read_early() -> bool:
            self.nodes.cql(increment_all())
            self.count += 1
            return self.nodes.total("accordd_early_reads_total") >= before + 5

        wait_until("five transactions have taken one round trip", has_read_early)
        self.assert_counts()

    def test_a_body_is_journalled_once_and_serves_replay_catching_up_and_compaction(self) -> None:
        self.start(3, SMALL_SEGMENTS, deadline="5s")
        nodes = self.nodes
        nodes.kill(3)
        before = nodes.metric(2, "accordd_journal_live_bytes")
        for _ in range(10):
            self.write_large_value()
        self.assertLess(nodes.metric(2, "accordd_journal_live_bytes") - before, 11 * VALUE_BYTES)

        # The other nodes replay these transactions, and then load them for node 3.
        nodes.kill(1, 2)
        nodes.start()
        self.assert_counts()

        first_segments = [min(journal.glob("segment-*")) for journal in self.box.dir.glob("cluster/data/*/journal")]
        self.assertEqual(len(first_segments), 3)
        for _ in range(22):
            self.write_large_value()
        wait_until("the first segments are deleted", lambda: not any(file.exists() for file in first_segments))
        self.write_large_value()
        nodes.kill(1, 2, 3)
        nodes.start()
        self.assert_counts()
