"""Views, unique indexes, row images and interactive transactions."""

import json
from pathlib import Path
from signal import SIGKILL, SIGSTOP

from .. import changes, dataset_v4
from ..cluster import wait_until
from ..dataset import create_keyspace
from ..dataset_v4 import STATE, interact
from ..fixture import recording, save
from ..release import OLD
from .backups import command

BUILT_ROWS = 200
DUPLICATE = "ann@example.org"
FAILING_INDEX = "CREATE UNIQUE INDEX one_email ON k.users (email)"
IN_FLIGHT = range(100, 164)


def view_builds(folder: Path) -> None:
    """A failed unique index whose reason quotes a row, a view and an index in mid-build, and a backup of all three."""
    with recording(1, settings={"cluster.stream_rate": "64KiB"}) as cluster, cluster.session(1) as session:
        create_keyspace(session, "k", 1)
        session.execute("CREATE TABLE k.users (p int PRIMARY KEY, email text)")
        session.execute(f"UPDATE k.users SET email = '{DUPLICATE}' WHERE p IN (1, 2)")
        # The statement fails only if the build ends while it waits.
        session.execute_async(FAILING_INDEX)
        wait_until("the build fails", lambda: dataset_v4.builds(session) == {"one_email": "failed"})
        assert DUPLICATE in session.execute("SELECT detail FROM accord.view_builds").one()[0]

        session.execute("CREATE TABLE k.t (p int PRIMARY KEY, v int, filler blob)")
        insert = session.prepare("INSERT INTO k.t (p, v, filler) VALUES (?, ?, ?)")
        for p in range(BUILT_ROWS):
            session.execute(insert, [p, -p, bytes(32 << 10)])
        key = "WHERE v IS NOT NULL AND p IS NOT NULL PRIMARY KEY (v, p)"
        session.execute(f"CREATE MATERIALIZED VIEW k.by_v AS SELECT * FROM k.t {key}")
        session.execute("CREATE UNIQUE INDEX one_v ON k.t (v)")
        progress = "SELECT rows FROM accord.view_builds"
        wait_until("a build has stored its progress", lambda: any(row[0] for row in session.execute(progress)))
        cluster.output(OLD, *command(cluster, "create", "--pace=100"))
        states = dataset_v4.builds(session)
        cluster.stop(SIGKILL, 1)
        assert states["by_v"] == "copying" and states["one_v"] in ("starting", "copying"), states
        save(cluster, folder / "view_builds", {"states": states})


def programs(folder: Path) -> None:
    """Row images, the states of three interactive transactions, and writes to a view's base at every stage."""
    with recording(settings={"rows.checkpoint_period": "1h"}) as cluster, cluster.session(1) as session:
        dataset_v4.create(session, factor=3)
        dataset_v4.write(session, 1)

        def increment(c: int) -> bytes:
            row = f"WHERE g = 1 AND c = {c}"
            state = interact(session, b"", "START TRANSACTION", f"SELECT n FROM four.users {row}")
            update = session.prepare(f"UPDATE four.users SET n += ? {row}")
            response = session.execute(update, [5], custom_payload={STATE: state}).response_future
            return bytes(response.custom_payload[STATE])

        states = {"open": increment(0), "overtaken": increment(2), "committed": increment(2)}
        interact(session, states["committed"], "COMMIT")
        events = changes.transactions(changes.read(cluster, OLD, "four.users", "oldest"))
        assert any(change.get("before") and change["after"] for event in events for change in event["changes"]), events

        acknowledged: list[int] = []
        insert = session.prepare("INSERT INTO four.users (g, c, email, team) VALUES (?, 1, ?, ?)")
        for g in IN_FLIGHT:
            pending = session.execute_async(insert, [g, str(g), 100 + g % 8])
            pending.add_callback(lambda _, g=g: acknowledged.append(g))
        wait_until("some writes are acknowledged", lambda: len(acknowledged) >= 8, pause=0.001)
        for process in cluster.running.values():
            process.send_signal(SIGSTOP)
        cluster.stop(SIGKILL, *cluster.nodes)
        assert len(acknowledged) < len(IN_FLIGHT), "the writes have ended too early"
        expected = {
            "states": {name: state.hex() for name, state in states.items()},
            "events": [json.dumps(event) for event in events],
            "acknowledged": sorted(acknowledged),
        }
        save(cluster, folder / "programs", expected)
