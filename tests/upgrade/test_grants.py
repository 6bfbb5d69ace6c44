"""A grant of cluster version 3 on a name that is both an ordinary and a hardened keyspace."""

import unittest

from cassandra import Unauthorized

from . import vault
from .cluster import released_cluster
from .dataset import create_keyspace
from .dataset_v2 import READER, execute
from .release import CURRENT_VERSION, NEW, OLD, RELEASED_VERSION, only_if

QUERY = "SELECT v FROM vault.sym WHERE g = 1"


@only_if(RELEASED_VERSION == 3)
class Grants(unittest.TestCase):
    def test_the_refusal_after_the_upgrade_gives_the_statement_that_restores_the_access(self):
        with released_cluster(4, is_secure=True) as cluster:
            with cluster.session(1) as session:
                create_keyspace(session, "vault", 4)
                vault.create(cluster)
                vault.cql(cluster, OLD, "INSERT INTO vault.sym (g, c, v) VALUES (1, 1, 'v')")
                session.execute(f"CREATE ROLE {READER[0]} WITH LOGIN = true AND PASSWORD = '{READER[1]}'")
                session.execute(f"GRANT ALL ON KEYSPACE vault TO {READER[0]}")
            with cluster.session(1, READER) as reader:
                self.assertEqual(execute(reader, QUERY), [("v",)])

            cluster.restart(NEW, {})
            cluster.wait_for_version(CURRENT_VERSION)
            statement = f"GRANT SELECT ON KEYSPACE vault TO {READER[0]}"
            with cluster.session(1) as session, cluster.session(1, READER) as reader:
                with self.assertRaisesRegex(Unauthorized, f"a superuser can run: {statement}"):
                    execute(reader, QUERY)
                session.execute(statement)
                self.assertEqual(execute(reader, QUERY), [("v",)])
