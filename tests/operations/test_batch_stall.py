"""Tests on processes of a logged batch whose table gets a view or a unique index before the batch is replayed."""

import unittest

from .support import Nodes, OperationsTest, replication, wait_until

PARTITIONS = 8


class BatchStallTest(OperationsTest):
    def interrupt_a_batch(self) -> int:
        """Leaves a batch partly applied for two minutes. Returns a value that the transactional table still lacks."""
        self.nodes = nodes = Nodes(self.box, "c", 3, '[quorum]\ntimeout = "60s"').start()
        nodes.cql(f"""CREATE KEYSPACE k {replication(3)}; CREATE KEYSPACE one {replication(1)};
            CREATE TABLE k.q (p int PRIMARY KEY, v int) WITH transactional_mode = 'off';
            CREATE TABLE one.t (p int PRIMARY KEY, v int) WITH keep_deletions = true""")
        nodes.kill(3)
        wait_until("node 3 is down", lambda: all(nodes.metric(n, "accordd_link_connected") == 1 for n in (1, 2)))
        writes = [f"UPDATE {table} SET v = {p} WHERE p = {p};" for table in ("k.q", "one.t") for p in range(PARTITIONS)]
        self.box.attempt("cql", *nodes.contacts(), "--timeout=60", "-e", f"BEGIN BATCH {' '.join(writes)} APPLY BATCH")
        nodes.start()
        return min(set(range(PARTITIONS)) - set(self.values("one.t")))

    def values(self, table: str) -> list[int]:
        return sorted(int(value) for value in self.nodes.cql(f"SELECT v FROM {table}"))

    def begin_replays(self) -> None:
        self.nodes.shut_down(*self.nodes.ids)
        for node in self.nodes.ids:
            file = self.box.dir / self.nodes.config_file(node)
            file.write_text(file.read_text().replace('timeout = "60s"', 'timeout = "500ms"'))
        self.nodes.start()

    def assert_completed(self, table: str) -> None:
        wait_until("the table has the whole batch", lambda: self.values(table) == list(range(PARTITIONS)))
        wait_until("the logs are empty", lambda: self.nodes.total("accordd_batch_log_entries") == 0)

    def build_state(self) -> str:
        return self.nodes.cql("SELECT state FROM accord.view_builds")[0]

    def test_a_replay_maintains_a_new_view(self) -> None:
        self.interrupt_a_batch()
        query = "SELECT * FROM one.t WHERE v IS NOT NULL AND p IS NOT NULL PRIMARY KEY (v, p)"
        self.nodes.cql(f"CREATE MATERIALIZED VIEW one.by_v AS {query}")
        wait_until("the build is done", lambda: self.build_state() == "done")
        self.begin_replays()
        self.assert_completed("one.by_v")

    def test_a_unique_index_waits_for_the_batch_and_finds_its_duplicate(self) -> None:
        missing = self.interrupt_a_batch()
        nodes = self.nodes
        nodes.cql(f"INSERT INTO one.t (p, v) VALUES (100, {missing})")
        create = "CREATE UNIQUE INDEX u ON one.t (v)"
        self.box.attempt("cql", *nodes.contacts(), "--timeout=1", "-e", create)
        wait_until("the build waits", lambda: "waits for the logged batches" in nodes.log(1))
        self.begin_replays()
        wait_until("the build has failed", lambda: self.build_state() == "failed")

        nodes.cql("DELETE FROM one.t WHERE p = 100")
        self.assert_completed("one.t")
        nodes.cql(create)
        self.assertEqual(self.build_state(), "done")


if __name__ == "__main__":
    unittest.main()
