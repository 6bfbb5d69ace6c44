"""Full backups: finished, unfinished, partly restored and salvaged."""

import json
import shutil
from pathlib import Path
from signal import SIGKILL

from .. import dataset_v2, everything
from ..cluster import Cluster, wait_until
from ..fixture import recording, save
from ..load import bank
from ..release import OLD, RELEASED_VERSION
from ..rows import Snapshot, as_text
from .unfinished import kill_under_load

SALVAGED_ROWS = "SELECT id, kind, balance, writetime(balance) FROM bank.accounts"


def command(cluster: Cluster, verb: str, *args: str) -> list[str]:
    return ["backup", verb, "backup", f"--config={cluster.config.name}", *args]


def erase(cluster: Cluster) -> None:
    """Kills the nodes, and deletes their data."""
    cluster.stop(SIGKILL, *cluster.running)
    shutil.rmtree(cluster.directory / "data")


def start_empty(cluster: Cluster, program: str) -> None:
    cluster.start(program, *cluster.nodes)
    cluster.wait_for_version(RELEASED_VERSION)


def backup(folder: Path) -> None:
    """A backup of everything, with the keys of its cluster."""
    with recording(4, is_secure=True) as cluster:
        everything.create(cluster)
        everything.write(cluster, 1, g=1)
        with cluster.session(1) as session:
            snapshot = everything.snapshot(session)
        cluster.output(OLD, *command(cluster, "create", "--pace=100"))
        erase(cluster)
        # Hardened tables need the same cluster id and administrator. Nothing else of the policy remains.
        (cluster.directory / "keys/admin.policy").unlink()
        report = cluster.output(OLD, "backup", "verify", "backup")
        save(cluster, folder / "backup", {"report": report.splitlines(), "rows": snapshot})


def write_both_modes(cluster: Cluster) -> Snapshot:
    with cluster.session(1) as session:
        dataset_v2.create(session, factor=1)
        dataset_v2.write(session, 1)
        return dataset_v2.snapshot(session)


def interrupt_backup(cluster: Cluster) -> None:
    """Kills the release's `backup create` while it copies the quorum tables."""
    progress = cluster.directory / "backup/progress.json"

    def stage() -> str:
        return str(json.loads(progress.read_text())["contents"]["stage"]).lower()

    before = ("batches", "transactional")
    copying = cluster.spawn(OLD, *command(cluster, "create", "--pace=1"))
    wait_until("the transactional tables are copied", lambda: stage() not in before, pause=0.001)
    copying.kill()
    copying.wait()
    assert stage() == "quorum" and not (cluster.directory / "backup/manifest.json").exists()


def unfinished_backup(folder: Path) -> None:
    """A backup that has copied only the transactional tables, and its node."""
    with recording(1) as cluster:
        snapshot = write_both_modes(cluster)
        interrupt_backup(cluster)
        cluster.shut_down(1)
        save(cluster, folder / "unfinished_backup", {"rows": snapshot})


def unfinished_restore(folder: Path) -> None:
    """A backup, and a node whose keyspaces still have their temporary names."""
    with recording(1) as cluster:
        snapshot = write_both_modes(cluster)
        cluster.output(OLD, *command(cluster, "create", "--pace=100"))
        erase(cluster)
        start_empty(cluster, OLD)
        with cluster.session(1) as session:

            def keyspaces() -> str:
                return " ".join(row[0] for row in session.execute("SELECT keyspace_name FROM system_schema.keyspaces"))

            restoring = cluster.spawn(OLD, *command(cluster, "restore"))
            wait_until("the keyspace is created", lambda: "restoring_" in keyspaces(), pause=0.001)
            restoring.kill()
            restoring.wait()
            assert "restoring_" in keyspaces() and (cluster.data(1) / "metadata/restore").exists()
        cluster.stop(SIGKILL, 1)
        save(cluster, folder / "unfinished_restore", {"rows": snapshot})


def salvaged_backup(folder: Path) -> None:
    """What one node of three had when all were killed under load, and the keys of a new cluster to restore it."""
    with recording() as lost, recording(1, settings={"cluster.id": "cd" * 16}) as new:
        bank(lost, "init")
        kill_under_load(lost)
        lost.output(OLD, *command(lost, "salvage", "--data-dir=data/node-1", "--yes"))
        shutil.copytree(lost.directory / "backup", new.directory / "backup")
        assert json.loads((new.directory / "backup/manifest.json").read_text())["format"] == 2
        assert (new.directory / "backup/losses.txt").read_text().count("omitted") > 0
        report = new.output(OLD, "backup", "verify", "backup")
        new.output(OLD, *command(new, "restore", "--replication-factor=1"))
        with new.session(1) as session:
            snapshot = {SALVAGED_ROWS: as_text(session.execute(SALVAGED_ROWS))}
        assert snapshot[SALVAGED_ROWS]
        erase(new)
        save(new, folder / "salvaged_backup", {"report": report.splitlines(), "rows": snapshot})
