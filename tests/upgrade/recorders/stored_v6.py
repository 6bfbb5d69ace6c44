"""What cluster version 6 adds to a cluster's metadata, to the policy of hardened tables and to backups."""

import json
import shutil
from pathlib import Path
from signal import SIGKILL

from .. import dataset_v6, vault
from ..cluster import SETTINGS, TIMEOUT, Cluster, stopped_cluster, wait_until
from ..dataset import create_keyspace
from ..dataset_v2 import execute
from ..fixture import RECORDING_SHIFT, recording, save
from ..release import OLD
from .backups import command
from .backups_v4 import CLOCK
from .changes import follow

LOGGED = "SELECT k FROM world.log WHERE k IN (1, 2, 3) USING SNAPSHOT"


def strict_changes(folder: Path) -> None:
    """A node and its continuous backup, in which only the changes have the strict tables."""
    with recording(1) as cluster, cluster.session(1) as session:
        create_keyspace(session, "k", 1)
        session.execute(CLOCK)
        follow(cluster, OLD, session)
        dataset_v6.create(session, factor=1)
        dataset_v6.write(session, 1)
        follow(cluster, OLD, session)
        snapshot = dataset_v6.snapshot(session)
        cluster.stop(SIGKILL, 1)
        segments = cluster.directory.glob("backup/changes/*.part")
        assert any(segment.read_bytes().startswith(b"accordB\n\x04") for segment in segments)
        save(cluster, folder / "strict_changes", {"rows": snapshot})


def placed(keyspace: str, **counts: int) -> str:
    return f"CREATE KEYSPACE {keyspace} WITH replication = { {'class': 'NetworkTopologyStrategy', **counts} }"


def has_snapshots(cluster: Cluster, program: str) -> bool:
    """With two of five replicas down, a snapshot needs the smaller electorate."""
    return cluster.run(program, "cql", *cluster.contacts([3]), "-e", LOGGED).returncode == 0


def lost_region(folder: Path) -> None:
    """Three data centres, of which the first is down and has left the electorate.

    The metadata is spread over them. It has the mark of a shard whose only replica was rebuilt, and that no check has
    verified the rebuild. The hardened tables follow the data centres.
    """
    with recording(5, settings={"cluster.fence_after": "8s"}, data_centres=list("aabbc")) as cluster:
        vault.create(cluster, placed("vault", a=2, b=1, c=1))
        vault.write(cluster, OLD, 1)
        with cluster.session(3) as session:
            for name, counts in (("world", {"a": 2, "b": 2, "c": 1}), ("home", {"c": 1})):
                session.execute(placed(name, **counts))
                session.execute(f"CREATE TABLE {name}.log (k int PRIMARY KEY)")
                session.execute(f"INSERT INTO {name}.log (k) VALUES (1)")
        cluster.stop(SIGKILL, 5)
        shutil.rmtree(cluster.data(5))
        rebuilt = cluster.run(OLD, "rebuild", "--config", cluster.config, "--node=5")
        assert rebuilt.returncode == 3, rebuilt
        cluster.start(OLD, 5)
        wait_until(
            "node 5 has its hardened rows",
            lambda: cluster.run(OLD, "repair", "--config", cluster.config, "vault").returncode == 0,
        )
        policy = vault.admin(cluster, OLD, "show").splitlines()

        cluster.stop(SIGKILL, 1, 2)
        wait_until("the electorate has shrunk", lambda: has_snapshots(cluster, OLD))
        with cluster.session(3) as session:
            for name in ("world", "home"):
                session.execute(f"INSERT INTO {name}.log (k) VALUES (2)")
            assert execute(session, "SELECT k FROM home.log") == [(2,)]
        cluster.stop(SIGKILL, *cluster.running)
        save(cluster, folder / "lost_region", {"policy": policy})


def start_hardened_only(cluster: Cluster, program: str) -> None:
    """Such nodes have no metric of their links, for which `Cluster.start` waits."""
    cluster.launch(program, *cluster.nodes)
    for node in cluster.nodes:
        cluster.wait_ready(node, 0, TIMEOUT)
    cluster.wait_healthy(timeout=TIMEOUT)


def hardened_only(folder: Path) -> None:
    """Four killed nodes that serve only hardened tables, and their backup."""
    with stopped_cluster([1, 2, 3, 4], SETTINGS | {"quorum.hardened_only": True}, RECORDING_SHIFT) as cluster:
        cluster.create_keys(OLD)
        start_hardened_only(cluster, OLD)
        vault.create(cluster)
        vault.write(cluster, OLD, 1)
        cluster.output(OLD, *command(cluster, "create", "--pace=100"))
        assert json.loads((cluster.directory / "backup/manifest.json").read_text())["contents"]["policy"]
        vault.write(cluster, OLD, 2)
        cluster.stop(SIGKILL, *cluster.nodes)
        save(cluster, folder / "hardened_only", {})
