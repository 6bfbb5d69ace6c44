"""The feed, and a continuous backup."""

import json
import shutil
from datetime import datetime
from pathlib import Path
from signal import SIGKILL

from cassandra.cluster import Session

from .. import changes
from ..cluster import Cluster, wait_until
from ..fixture import recording, save
from ..release import OLD
from .backups import command
from .stored import restart_without_checkpoints

TOO_OLD = "the cursor is too old"
LOST = "a node has lost the only replica"


def feed(folder: Path) -> None:
    """Changes in checkpoints and in killed journals, a floor in the metadata, and the gap that a rebuild has left."""
    with recording(settings={"feed.retention": "2s"}) as cluster:
        with cluster.session(1) as session:
            changes.create(session, "k", factor=3)
            changes.create(session, "one", factor=1)
            expired = changes.read(cluster, OLD, "k.t", "now")[-1]["cursor"]
            changes.write(session, "k.t", 0)
        wait_until("the floor has risen", lambda: TOO_OLD in changes.refusal(cluster, OLD, "k.t", expired))
        cluster.restart(OLD, {"feed.retention": "24h"})

        with cluster.session(1) as session:
            # Just after a restart, the cursor of `now` can be ahead of the next writes. That of an event is not.
            session.execute("INSERT INTO k.t (g, c) VALUES (-1, 0)")
            cursor = changes.transactions(changes.read(cluster, OLD, "k.t", "oldest"))[-1]["cursor"]
            count = changes.write(session, "k.t", 1)
            session.execute("ALTER TABLE k.t ADD added int")
        cluster.stop(SIGKILL, 3)
        shutil.rmtree(cluster.data(3))
        rebuilt = cluster.run(OLD, "rebuild", "--config", cluster.config, "--node=3")
        assert rebuilt.returncode == 3, rebuilt
        cluster.start(OLD, 3)
        assert LOST in changes.refusal(cluster, OLD, "one.t", cursor)

        restart_without_checkpoints(cluster)
        assert cluster.metric(1, "accordd_feed_stored_bytes") > 0
        with cluster.session(2) as session:
            count += changes.write(session, "k.t", 2)
        events = changes.transactions(changes.read(cluster, OLD, "k.t", cursor))
        assert len(events) == count + 1, events
        with cluster.session(1) as session:
            result = changes.query(session, "k.t", cursor)
        first_page = changes.transactions([json.loads(row[0]) for row in result.current_rows])
        assert first_page and first_page == events[: len(first_page)], first_page
        assert cluster.metric(1, "accordd_rows_not_checkpointed") > 0
        cluster.stop(SIGKILL, *cluster.nodes)
        lines = [json.dumps(event) for event in events]
        paging = {"state": result.paging_state.hex(), "events before": len(first_page)}
        save(cluster, folder / "feed", {"expired": expired, "cursor": cursor, "paging": paging, "events": lines})


def follow(cluster: Cluster, program: str, session: Session, *options: str) -> int:
    """Runs the continuous backup until it covers all acknowledged transactions, and kills it. Returns their time."""
    following = cluster.spawn(program, *command(cluster, "continuous", "--period=200ms", "--pace=100", *options))
    # A full backup that began later would cover that time too, but the command continues only from stored changes.
    wait_until("changes are stored", lambda: any(cluster.directory.glob("backup/changes/*.part")))

    def is_covered() -> bool:
        assert following.poll() is None, "the continuous backup has ended"
        listed = cluster.run(program, "backup", "list", "backup", "--json").stdout
        spans = json.loads(listed)["restorable"] if listed else []
        # Just after a start, the capture may leave out a keyspace for a while. A restore refuses such an end.
        partial_ends = [int(path.name.split("-")[1]) for path in cluster.directory.glob("backup/changes/*-without-*")]
        needed = max([now, *partial_ends])
        return any(datetime.fromisoformat(span["to"]).timestamp() * 1e6 > needed for span in spans)

    # Roles count from the time at which the command has read them, which may follow the end of its first segment.
    for _ in range(2 if cluster.is_secure else 1):
        session.execute("UPDATE k.clock SET v = 0 WHERE k = 0")
        now = int(session.execute("SELECT writetime(v) FROM k.clock WHERE k = 0").one()[0])
        wait_until("the backup has caught up", is_covered)
    following.kill()
    following.wait()
    return now


def continuous_backup(folder: Path) -> None:
    """A full backup with generation 1, changes with generation 2, and a node that has captured generation 3 since."""
    with recording(1) as cluster, cluster.session(1) as session:
        changes.create(session, "k", factor=1, options="")
        session.execute("CREATE TABLE k.clock (k int PRIMARY KEY, v int)")
        changes.write(session, "k.t", 1)
        follow(cluster, OLD, session)
        session.execute("ALTER TABLE k.t ADD added int")
        changes.write(session, "k.t", 2)
        moment = follow(cluster, OLD, session)
        at_moment = changes.snapshot(session, "k.t")
        changes.write(session, "k.t", 3)
        latest = changes.snapshot(session, "k.t")
        cluster.stop(SIGKILL, 1)
        listed = json.loads(cluster.output(OLD, "backup", "list", "backup", "--json"))
        assert len(listed["full"]) == 1 and any(cluster.directory.glob("backup/changes/*.part")), listed
        expected = {"list": listed, "moment": moment, "rows at the moment": at_moment, "latest rows": latest}
        save(cluster, folder / "continuous_backup", expected)
