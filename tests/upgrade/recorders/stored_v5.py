"""What cluster version 5 adds to a cluster's own state, to its roles and to its backups."""

import shutil
from pathlib import Path
from signal import SIGKILL

from .. import dataset_v2, dataset_v4, dataset_v5, vault
from ..cluster import HOLD, Cluster, wait_until
from ..dataset import DAY, create_keyspace
from ..fixture import recording, save
from ..release import OLD, RELEASED_VERSION
from .backups_v4 import CLOCK
from .changes import follow
from .unfinished import listing

COPYSET_MARK = 0xC0B5E700
SPREAD_KEYS = range(48)
LIMITED = ("limited", "one request a second")


def tokens(cluster: Cluster) -> list[list[int]]:
    """The tokens of each node."""
    with cluster.session(1) as session:
        rows = [
            *session.execute("SELECT tokens FROM system.local"),
            *session.execute("SELECT tokens FROM system.peers_v2"),
        ]
    return sorted(sorted(map(int, row.tokens)) for row in rows)


def copysets(folder: Path) -> None:
    """Six killed nodes in two copysets, with rows of both modes on each, and the result of a check."""
    with recording(6) as cluster:
        with cluster.session(1) as session:
            dataset_v2.create(session, factor=3)
            for table in dataset_v2.TABLES:
                for g in SPREAD_KEYS:
                    dataset_v2.execute(session, f"INSERT INTO {table} (g, c, v) VALUES ({g}, 0, 'v{g}')")
            snapshot = dataset_v2.snapshot(session)
        cluster.output(OLD, "check", "--config", cluster.config)
        wait_until("the first shards are gone", lambda: listing(cluster, OLD, 1)["phase"] == "stable")
        ring = tokens(cluster)
        assert len(ring) == 6 and all(token & 0xFFFFFF00 == COPYSET_MARK for own in ring for token in own), ring
        cluster.stop(SIGKILL, *cluster.nodes)
        save(cluster, folder / "copysets", {"rows": snapshot, "tokens": [" ".join(map(str, own)) for own in ring]})


def expiries(cluster: Cluster) -> list[list[float]]:
    return [sorted(cluster.samples(node, "accordd_key_expiry_seconds")) for node in cluster.nodes]


def replaced_keys(folder: Path) -> None:
    """Node 3 has a new key. The others have renewed identities, which only the data directories hold.

    The folder `original` has the files from before.
    """
    with recording(4) as cluster:
        vault.create(cluster)
        vault.write(cluster, OLD, 1)
        vault.save_proof(cluster, OLD, "old.proof")
        keys = cluster.directory / "keys"
        original = shutil.copytree(keys, cluster.directory / "original")
        cluster.output(OLD, "keys", "--config", cluster.config, "renew", "--valid-for=100d")
        cluster.output(OLD, "keys", "--config", cluster.config, "replace", "3")
        vault.write(cluster, OLD, 2)
        renewed = cluster.now() + 100 * DAY
        wait_until("the metrics follow", lambda: all(abs(own[0] - renewed) < DAY for own in expiries(cluster)))
        expected = {"expiries": expiries(cluster)}
        cluster.stop(SIGKILL, *cluster.nodes)
        for node in (1, 2, 4):
            shutil.copy(original / f"node-{node}.identity", keys)
        assert (keys / "node-3.key").read_bytes() != (original / "node-3.key").read_bytes()
        assert all((cluster.data(node) / "identities").stat().st_size for node in cluster.nodes)
        save(cluster, folder / "replaced_keys", expected)


def held_upgrade(folder: Path) -> None:
    """Nodes that the release has held at the cluster version before its own, of which two are killed."""
    with recording(settings={HOLD: RELEASED_VERSION - 1, "rows.checkpoint_period": "1h"}) as cluster:
        with cluster.session(1) as session:
            dataset_v4.create(session, factor=3)
            dataset_v4.write(session, 1)
            snapshot = dataset_v4.snapshot(session)
        assert set(cluster.per_node("accordd_required_cluster_version")) == {RELEASED_VERSION - 1}
        cluster.shut_down(3)
        cluster.stop(SIGKILL, 1, 2)
        save(cluster, folder / "held_upgrade", {"rows": snapshot})


def views_and_limits(folder: Path) -> None:
    """A node and its continuous backup, in which only the changes have the new views and a role with a limit."""
    with recording(1, is_secure=True) as cluster, cluster.session(1) as session:
        create_keyspace(session, "k", 1)
        session.execute(CLOCK)
        follow(cluster, OLD, session)
        dataset_v5.create(session, factor=1)
        dataset_v5.write(session, 1)
        for statement in (
            "CREATE ROLE slow WITH OPTIONS = {'requests_per_second': 1}",
            f"CREATE ROLE {LIMITED[0]} WITH LOGIN = true AND PASSWORD = '{LIMITED[1]}'",
            "GRANT SELECT ON k.clock TO slow",
            f"GRANT slow TO {LIMITED[0]}",
        ):
            session.execute(statement)
        follow(cluster, OLD, session)
        snapshot = dataset_v5.snapshot(session) | dataset_v2.roles(session)
        cluster.output(OLD, "check", "--config", cluster.config)
        cluster.stop(SIGKILL, 1)
        segments = cluster.directory.glob("backup/changes/*.part")
        assert any(segment.read_bytes().startswith(b"accordB\n\x03") for segment in segments)
        assert (cluster.directory / "backup/owner.json").exists()
        save(cluster, folder / "views_and_limits", {"rows": snapshot})
