"""The current build rebuilds a node among peers that run the release."""

import os
import re
import shutil
import unittest
from concurrent.futures import ThreadPoolExecutor
from signal import SIGKILL, SIGTERM

from cassandra import DriverException
from cassandra.cluster import NoHostAvailable, Session
from cassandra.protocol import ErrorMessage

from . import dataset, wide
from .cluster import released_cluster, wait_until
from .dataset import FULL
from .release import NEW, OLD, RELEASED_VERSION, only_if

KEYS = 30


def try_insert(session: Session, key: int) -> bool:
    try:
        session.execute("INSERT INTO two.t (id) VALUES (%s)", [key])
    except DriverException, ErrorMessage, NoHostAvailable:
        return False
    return True


def count(session: Session, keyspace: str, keys: list[int]) -> int:
    return sum(session.execute(f"SELECT id FROM {keyspace}.t WHERE id = %s", [key]).one() is not None for key in keys)


class Rebuild(unittest.TestCase):
    def test_two_replicas_keep_their_rows_and_the_loss_of_a_single_one_is_reported(self) -> None:
        with released_cluster(settings={"timeouts.client_deadline": "8s"}) as cluster:
            written = list(range(KEYS))
            with cluster.session(1) as session:
                for keyspace, factor in [("one", 1), ("two", 2)]:
                    replication = f"{{'class': 'SimpleStrategy', 'replication_factor': {factor}}}"
                    session.execute(f"CREATE KEYSPACE {keyspace} WITH replication = {replication}")
                    session.execute(f"CREATE TABLE {keyspace}.t (id int PRIMARY KEY) WITH {FULL}")
                    for key in written:
                        session.execute(f"INSERT INTO {keyspace}.t (id) VALUES (%s)", [key])

                cluster.stop(SIGKILL, 3)
                shutil.rmtree(cluster.data(3))
                # The writes that need node 3 stay undecided at their other replica.
                late = range(KEYS, 2 * KEYS)
                with ThreadPoolExecutor(KEYS) as pool:
                    results = list(pool.map(lambda key: try_insert(session, key), late))
                self.assertIn(False, results)
                acknowledged = [key for key, is_applied in zip(late, results, strict=True) if is_applied]

            rebuilt = cluster.run(NEW, "rebuild", "--config", cluster.config, "--node=3")
            self.assertEqual(rebuilt.returncode, 3, rebuilt.stderr)
            self.assertIn("about 33 % of keyspace one, of which", rebuilt.stdout)
            cluster.start(NEW, 3)
            with cluster.session(3) as session:
                self.assertEqual(count(session, "two", written + acknowledged), KEYS + len(acknowledged))
                self.assertIn(count(session, "one", written), range(1, KEYS))
                self.assertTrue(all(try_insert(session, key) for key in late))

    @only_if(RELEASED_VERSION == 1)
    def test_released_peers_rebuild_a_new_node_and_a_killed_migration_continues(self) -> None:
        values = [os.urandom(wide.VALUE_BYTES) for _ in range(wide.ROWS)]
        with released_cluster() as cluster:
            with cluster.session(1) as session:
                dataset.create(session)
                wide.write(session, values)

            cluster.stop(SIGKILL, 3)
            shutil.rmtree(cluster.data(3))
            rebuilt = cluster.run(NEW, "rebuild", "--config", cluster.config, "--node=3")
            self.assertEqual(rebuilt.returncode, 3, rebuilt.stderr)
            self.assertIn("of keyspace one, of which", rebuilt.stdout)
            cluster.start(NEW, 3)

            self.assertEqual(cluster.stop(SIGTERM, 2), [0])
            wide.interrupt_migration(cluster, 2)
            cluster.start(NEW, 2)
            for node in (2, 3):
                wide.verify(cluster, node, values)

    @only_if(RELEASED_VERSION == 2)
    def test_a_rebuild_asks_before_it_drops_the_writes_of_a_node_that_the_release_has_fenced(self) -> None:
        with released_cluster(5, settings={"timeouts.client_deadline": "2s", "cluster.fence_after": "3s"}) as cluster:

            def succeed(statement: str) -> None:
                arguments = ("cql", *cluster.contacts(), "-e", statement)
                wait_until(statement, lambda: cluster.run(NEW, *arguments).returncode == 0)

            replication = "{'class': 'SimpleStrategy', 'replication_factor': 3}"
            succeed(f"CREATE KEYSPACE IF NOT EXISTS k WITH replication = {replication}")
            succeed(f"CREATE TABLE IF NOT EXISTS k.t (id int PRIMARY KEY) WITH {FULL}")
            # The shards that a new cluster closes have fewer replicas, and would keep node 2.
            wait_until("the first shards are gone", lambda: "phase=Stable" in cluster.log(1))
            # Of the partitions on nodes 1 to 3, only node 2 keeps the rows.
            cluster.stop(SIGKILL, 1)
            succeed("".join(f"INSERT INTO k.t (id) VALUES ({key});" for key in range(KEYS)))
            # The release fences a dead node that is being removed. The removal itself waits for node 1.
            cluster.output(OLD, "node", "remove", "2", "--no-wait", "--config", cluster.config)
            cluster.stop(SIGKILL, 2, 3)
            shutil.rmtree(cluster.data(3))
            cluster.launch(OLD, 1)
            # The log shows the fencing of a leaving node only as the next epoch.
            fenced = re.compile(r"(?s)node 2 is leaving(.*new cluster metadata){2}")
            wait_until("node 2 is fenced", lambda: all(fenced.search(cluster.log(n)) for n in (1, 4, 5)))

            rebuild = ("rebuild", "--config", cluster.config, "--node=3")
            asked = cluster.run(NEW, *rebuild)
            self.assertEqual(asked.returncode, 2, asked.stderr)
            self.assertRegex(
                asked.stderr, r"(?s)only the lost disk and the fenced node 2 had.*`accordd backup salvage`"
            )
            rebuilt = cluster.run(NEW, *rebuild, "--yes")
            self.assertEqual((rebuilt.returncode, "WRITES MAY BE LOST" in rebuilt.stdout), (3, True), rebuilt.stderr)
