"""Tests on processes that a restore leaves each logged batch whole or absent."""

import itertools
import threading
import unittest
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

from cassandra.cluster import Cluster, Session

from .support import HOST, TIMEOUT_S, Nodes, OperationsTest, replication, wait_until

PARTITIONS = 4
LOAD_MAX = 2000


def batch(number: int, *tables: str) -> str:
    """Appends `number` to the list of every partition of `tables`, so that a repeated write shows."""
    writes = [
        f"UPDATE {table} SET l = l + [{number}] WHERE p = {p} AND c = {number};"
        for table in tables
        for p in range(PARTITIONS)
    ]
    return f"BEGIN BATCH {' '.join(writes)} APPLY BATCH"


class BatchBackupTest(OperationsTest):
    def start(self, count: int) -> Nodes:
        """No batch is replayed for two minutes. Each partition of the transactional table has one replica."""
        nodes = Nodes(self.box, "old", count, '[quorum]\ntimeout = "60s"').start()
        columns = "(p int, c int, l list<int>, PRIMARY KEY (p, c))"
        nodes.cql(f"""CREATE KEYSPACE k {replication(count)}; CREATE KEYSPACE one {replication(1)};
            CREATE TABLE k.q {columns} WITH transactional_mode = 'off';
            CREATE TABLE one.t {columns} WITH keep_deletions = true""")
        return nodes

    def connect(self, nodes: Nodes) -> Session:
        cluster = Cluster([HOST], port=nodes.port + 1, connect_timeout=TIMEOUT_S)
        self.addCleanup(cluster.shutdown)
        session = cluster.connect()
        session.default_timeout = TIMEOUT_S
        return session

    def writes(self, nodes: Nodes, table: str) -> Counter[int]:
        """How many writes of each batch a table has."""
        lists = nodes.cql(f"SELECT l FROM {table}")
        return Counter(int(number) for text in lists for number in text.strip('"[]').split(","))

    def restored(self, name: str, *options: str) -> Nodes:
        new = Nodes(self.box, name, 1).start()
        self.box.run(*new.backup("restore", "b", "--replication-factor=1", *options))
        return new

    def test_a_batch_that_waits_in_the_logs_is_completed(self) -> None:
        nodes = self.start(3)
        nodes.kill(3)
        wait_until("node 3 is down", lambda: all(nodes.metric(n, "accordd_link_connected") == 1 for n in (1, 2)))
        self.box.attempt("cql", *nodes.contacts(), "--timeout=60", "-e", batch(7, "k.q", "one.t"))
        nodes.start()
        self.box.run(*nodes.backup("create", "b", "--pace=100"))
        self.assertIn(self.writes(nodes, "one.t")[7], range(1, PARTITIONS), "the batch is applied in part")

        self.box.run(*nodes.backup("restore", "b", "--table=one.t", "--as=k.again"))
        self.assertEqual(self.writes(nodes, "k.again"), {7: PARTITIONS})
        nodes.kill(1, 2, 3)
        new = self.restored("new")
        self.assertEqual([self.writes(new, table) for table in ("k.q", "one.t")], [{7: PARTITIONS}] * 2)

    def test_a_batch_is_whole_without_the_only_replica_that_was_up(self) -> None:
        nodes = Nodes(self.box, "old", 4, '[quorum]\nhint_window = "0s"\ntimeout = "60s"').start()
        table = "(p int, c int, l list<int>, PRIMARY KEY (p, c)) WITH transactional_mode = 'off'"
        nodes.cql(f"CREATE KEYSPACE k {replication(3)}; CREATE TABLE k.q {table}")
        session = self.connect(nodes)
        metadata = session.cluster.metadata

        def is_on_first(p: int) -> bool:
            return any(host.endpoint.port == nodes.client_port(1) for host in metadata.get_replicas("k", p.to_bytes(4)))

        keys = [next(filter(is_on_first, range(100))), next(itertools.filterfalse(is_on_first, range(100)))]
        # Its shutdown would later wait for reconnections to the killed nodes.
        session.cluster.shutdown()
        nodes.kill(3, 4)
        wait_until("two nodes are down", lambda: all(nodes.metric(n, "accordd_link_connected") == 1 for n in (1, 2)))
        writes = " ".join(f"UPDATE k.q SET l = [7] WHERE p = {p} AND c = 0;" for p in keys)
        self.box.run("cql", *nodes.contacts([1]), "-e", f"CONSISTENCY ONE; BEGIN BATCH {writes} APPLY BATCH")
        nodes.kill(2)
        for node in (3, 4):
            nodes.serve(node)
        wait_until("they are back", lambda: all(nodes.metric(n, "accordd_ready") == 1 for n in (1, 3, 4)))
        created = self.box.attempt(*nodes.backup("create", "b", "--pace=100"))
        nodes.kill(1, 3, 4)
        self.assertEqual(self.writes(self.restored("new"), "k.q"), {7: 2})
        self.assertIn("the quorum tables of node 2 are not read", created.stderr)

    def test_batches_during_and_after_a_full_backup_are_whole(self) -> None:
        nodes = self.start(1)
        session = self.connect(nodes)
        is_over = threading.Event()

        def load() -> None:
            for number in itertools.takewhile(lambda _: not is_over.is_set(), range(LOAD_MAX)):
                session.execute(batch(number, "k.q", "one.t"))

        with ThreadPoolExecutor() as pool:
            loading = pool.submit(load)
            try:
                capture = self.box.spawn("b.log", *nodes.backup("continuous", "b", "--period=200ms", "--pace=100"))
                self.box.await_output(capture, "b.log", "is complete")
            finally:
                is_over.set()
            loading.result()
        session.execute(batch(LOAD_MAX, "k.q", "one.t"))
        expected = self.writes(nodes, "one.t")
        session.execute(batch(LOAD_MAX + 1, "k.q", "one.t"))
        times = nodes.cql(f"SELECT maxwritetime(l) FROM one.t WHERE c = {LOAD_MAX} ALLOW FILTERING")
        self.box.run("backup", "stop", nodes.config)
        self.assertEqual(capture.wait(), 0, self.box.read("b.log"))
        nodes.kill(1)

        # The moment follows the first transaction of a batch.
        new = self.restored("moment", f"--until={min(times)}", "--accept-loss")
        self.assertEqual([self.writes(new, table) for table in ("k.q", "one.t")], [expected] * 2)

        new = Nodes(self.box, "full", 1).start()
        self.box.run(*new.backup("restore", str(min((self.box.dir / "b").glob("full-*")))))
        found = self.writes(new, "k.q")
        self.assertEqual(found, dict.fromkeys(range(len(found)), PARTITIONS))
        self.assertEqual(self.writes(new, "one.t"), found)
        self.assertNotIn(LOAD_MAX, found)

    def test_a_backup_without_two_batch_logs_is_restored_only_if_the_loss_is_accepted(self) -> None:
        nodes = Nodes(self.box, "old", 5).start()
        nodes.cql(f"""CREATE KEYSPACE k {replication(5)};
            CREATE TABLE k.q (p int, c int, l list<int>, PRIMARY KEY (p, c)) WITH transactional_mode = 'off'""")
        nodes.cql(batch(7, "k.q"))
        nodes.kill(4, 5)
        self.assert_fails(1, "a logged batch in part. It is stored", *nodes.backup("create", "b", "--pace=100"))
        self.box.run(*nodes.backup("create", "accepted", "--pace=100", "--skip-unavailable"))
        nodes.kill(1, 2, 3)
        new = Nodes(self.box, "new", 1).start()
        restore = new.backup("restore", "b", "--replication-factor=1")
        self.assert_fails(1, r"(?s)nothing was changed.*batch logs of the nodes \[4, 5\].*--accept-loss", *restore)
        self.box.run(*restore, "--accept-loss")
        self.assertEqual(self.writes(new, "k.q"), {7: PARTITIONS})


if __name__ == "__main__":
    unittest.main()
