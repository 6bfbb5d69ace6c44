"""All datasets that a release of cluster version 2 or later supports, on a secure cluster of four nodes."""

from cassandra.cluster import Session

from . import dataset, dataset_v2, dataset_v3, dataset_v4, dataset_v5, dataset_v6, vault, vault_v3
from .cluster import Cluster
from .release import NEW, OLD, RELEASED_VERSION
from .rows import Snapshot


def create(cluster: Cluster) -> None:
    """Creates all tables and roles, and a revoked key."""
    vault.create(cluster)
    vault.write_with_revoked_key(cluster)
    with cluster.session(1) as session:
        dataset.create(session)
        dataset_v2.create(session, factor=4)
        dataset_v2.create_roles(session)
        if RELEASED_VERSION >= 3:
            dataset_v3.create(session, factor=4)
            vault_v3.create(cluster)
            session.execute("GRANT SELECT ON vault.sym TO readers")
        if RELEASED_VERSION >= 4:
            dataset_v4.create(session, factor=4)
            # The role records that this grant is not that of a creator.
            session.execute("GRANT ALL ON KEYSPACE four TO readers")
        if RELEASED_VERSION >= 5:
            dataset_v5.create(session, factor=4)
            session.execute("ALTER ROLE readers WITH OPTIONS = {'requests_in_flight': 8, 'statement_timeout': '1m'}")
        if RELEASED_VERSION >= 6:
            dataset_v6.create(session, factor=4)


def write(cluster: Cluster, node: int, g: int) -> None:
    vault.write(cluster, OLD, g)
    with cluster.session(node) as session:
        dataset.write(session, g)
        dataset_v2.write(session, g)
        if RELEASED_VERSION >= 3:
            dataset_v3.write(session, g)
            vault_v3.write(cluster, OLD, g)
        if RELEASED_VERSION >= 4:
            dataset_v4.write(session, g)
        if RELEASED_VERSION >= 5:
            dataset_v5.write(session, g)
        if RELEASED_VERSION >= 6:
            dataset_v6.write(session, g)


def snapshot(session: Session) -> Snapshot:
    found = dataset.snapshot(session) | dataset_v2.snapshot(session) | dataset_v2.roles(session)
    if RELEASED_VERSION >= 3:
        found |= dataset_v3.snapshot(session)
    if RELEASED_VERSION >= 4:
        found |= dataset_v4.snapshot(session)
    if RELEASED_VERSION >= 5:
        found |= dataset_v5.snapshot(session)
    if RELEASED_VERSION >= 6:
        found |= dataset_v6.snapshot(session)
    return found


def verify_tables(session: Session, g: int) -> None:
    dataset.verify(session, g)
    dataset_v2.verify(session, g)
    if RELEASED_VERSION >= 3:
        dataset_v3.verify(session, g)
    if RELEASED_VERSION >= 4:
        dataset_v4.verify(session, g)
    if RELEASED_VERSION >= 5:
        dataset_v5.verify(session, g)
    if RELEASED_VERSION >= 6:
        dataset_v6.verify(session, g)


def verify_vault(cluster: Cluster, *generations: int) -> None:
    vault.verify(cluster, NEW, *generations)
    vault.verify_revoked_key(cluster)
    if RELEASED_VERSION >= 3:
        vault_v3.verify(cluster, NEW, *generations)
