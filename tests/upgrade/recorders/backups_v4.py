"""What cluster version 4 adds to backups, and the undo file of an import."""

import json
import re
from pathlib import Path
from signal import SIGKILL

from .. import changes, dataset_v2, dataset_v4
from ..cluster import wait_until
from ..dataset import create_keyspace
from ..dataset_v3 import OFF
from ..fixture import recording, save
from ..release import OLD
from ..rows import assert_same
from .backups import command, erase, start_empty
from .changes import follow
from .unfinished import import_arguments

SECRET_KEY = "--secret-key=backup.secret"
CLOCK = "CREATE TABLE k.clock (k int PRIMARY KEY, v int) WITH keep_deletions = true"


def encrypted_backup(folder: Path) -> None:
    """An encrypted continuous backup with generation 2 in its changes, its key, and a cluster restored from it."""
    with recording(1, is_secure=True) as cluster:
        [public_key] = set(re.findall(r"accordd-public-\w+", cluster.output(OLD, "backup", "keygen", "backup.secret")))
        with cluster.session(1) as session:
            create_keyspace(session, "k", 1)
            session.execute(CLOCK)
            session.execute(f"CREATE TABLE k.loose (k int PRIMARY KEY) WITH {OFF}")
            dataset_v4.create(session, factor=1)
            dataset_v4.write(session, 1)
            follow(cluster, OLD, session, f"--encrypt-for={public_key}")
            session.execute("CREATE ROLE owner")
            session.execute("GRANT ALL ON KEYSPACE four TO owner")
            session.execute("COMMENT ON COLUMN four.users.n IS 'in a segment'")
            # A restore completes the write to the quorum table from the batch's copy in the changes.
            inserts = "INSERT INTO k.loose (k) VALUES (1); INSERT INTO k.clock (k) VALUES (1)"
            session.execute(f"BEGIN BATCH {inserts}; APPLY BATCH")
            dataset_v4.write(session, 2)
            follow(cluster, OLD, session, f"--encrypt-for={public_key}")
            snapshot = dataset_v4.snapshot(session) | dataset_v2.roles(session)
        assert (cluster.directory / "backup/ledger.json").exists() and (cluster.data(1) / "metadata/capture").exists()
        assert all(part.read_bytes()[:9] == b"accordB\n\x02" for part in cluster.directory.glob("backup/**/*.part"))
        source_cursor = changes.read(cluster, OLD, "four.users", "now")[-1]["cursor"]

        erase(cluster)
        start_empty(cluster, OLD)
        cluster.output(OLD, *command(cluster, "restore", SECRET_KEY))
        with cluster.session(1) as session:
            assert_same(dataset_v4.snapshot(session) | dataset_v2.roles(session), snapshot)
        cursor = changes.read(cluster, OLD, "four.users", "now")[-1]["cursor"]
        assert changes.refusal(cluster, OLD, "four.users", source_cursor)
        cluster.shut_down(1)
        save(cluster, folder / "encrypted_backup", {"rows": snapshot, "cursor": cursor, "source cursor": source_cursor})


def partial_backup(folder: Path) -> None:
    """A pruned continuous backup. Some of its segments and full backups lack a keyspace whose replica was down."""
    with recording() as cluster, cluster.session(1) as session:

        def files(pattern: str) -> list[Path]:
            return list(cluster.directory.glob(f"backup/**/{pattern}"))

        def has_omission() -> bool:
            return any(json.loads(file.read_text())["contents"].get("omitted") for file in files("manifest.json"))

        changes.create(session, "k", factor=3, options="")
        changes.create(session, "two", factor=2, options="")
        session.execute(CLOCK)
        often = command(cluster, "continuous", "--period=500ms", "--full-period=3s", "--pace=100")
        following = cluster.spawn(OLD, *often)
        wait_until("there are three full backups", lambda: len(files("manifest.json")) >= 3)
        cluster.output(OLD, "backup", "prune", "backup", "--keep=1s")
        assert files("pruned-*.json")
        changes.write(session, "two.t", 1)
        cluster.stop(SIGKILL, 3)
        wait_until("a keyspace is left out", lambda: files("*-without-*") and has_omission())
        changes.write(session, "k.t", 1)
        session.execute("UPDATE k.clock SET v = 0 WHERE k = 0")
        moment = session.execute("SELECT writetime(v) FROM k.clock WHERE k = 0").one()[0]
        cluster.start_degraded(OLD, 3)
        wait_until("its changes are stored", lambda: files("*-only-*"))
        rows = {table: changes.snapshot(session, table) for table in ("k.t", "two.t")}
        cluster.output(OLD, "backup", "stop", "--config", cluster.config)
        wait_until("the capture ends", lambda: following.poll() is not None)
        assert following.returncode == 0
        erase(cluster)
        cluster.output(OLD, "backup", "verify", "backup")
        save(cluster, folder / "partial_backup", {"moment": moment, "rows": rows})


def finished_import(folder: Path) -> None:
    """The target of a finished import, and the undo file of a repair that has deleted row 2."""
    with recording(1, settings={"cluster.name": "source"}) as source, recording(1) as target:
        with source.session(1) as session:
            create_keyspace(session, "k", 1)
            session.execute(f"CREATE TABLE k.t (p int PRIMARY KEY, v int, l list<int>) WITH {OFF}")
            session.execute("INSERT INTO k.t (p, v) VALUES (1, 1)")
        arguments = import_arguments(source, target)
        target.output(OLD, *arguments)
        with target.session(1) as session:
            session.execute("INSERT INTO k.t (p, v, l) VALUES (2, 2, [3, 4]) USING TIMESTAMP 5")
        assert "Rows deleted: 1." in target.output(OLD, *arguments, "--verify", "--repair", "--yes")
        target.output(OLD, "import", *target.contacts(), "--finish")
        target.shut_down(1)
        [undo] = target.directory.glob("*.undo")
        save(target, folder / "finished_import", {"undo": undo.name})
