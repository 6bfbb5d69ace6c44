"""Clusters that were killed in the middle of some work."""

import json
import subprocess
import time
from pathlib import Path
from signal import SIGKILL, SIGSTOP
from typing import Any

from cassandra import ConsistencyLevel, Unavailable
from cassandra.protocol import OverloadedErrorMessage
from cassandra.query import SimpleStatement

from .. import dataset_v2, vault
from ..cluster import TIMEOUT, Cluster, Settings, wait_until
from ..dataset import DAY, FULL, create_keyspace
from ..dataset_v3 import OFF
from ..fixture import recording, save
from ..load import bank, bank_arguments, transactions_from_now
from ..release import OLD, RELEASED_VERSION
from ..rows import as_text

# One partition of several pages, so that a slow stream is far from its end after the first.
MOVED_ROWS = [(key, bytes(range(256)) * 512) for key in range(32)]
HARDENED_KEYS = [str(g) for g in range(16)]
BATCH_KEYS = range(16)
DELETED = tuple(range(0, 100, 10))
IMPORTED_ROWS = 200
# The outcome of a plan that is not large has at most 8 MiB.
LARGE_BYTES = 9 << 20


def listing(cluster: Cluster, program: str, node: int) -> dict[str, Any]:
    return dict(json.loads(cluster.output(program, "node", "list", "--json", f"--contact={cluster.contact(node)}")))


def states(cluster: Cluster, program: str) -> list[str]:
    return [node["state"] for node in listing(cluster, program, 1)["nodes"]]


def running_load(cluster: Cluster, seconds: int = 4) -> subprocess.Popen[str]:
    """Returns a run of SimpleBank that every node has served, and that still starts transactions.

    A released driver cannot be told to end early. So the first run is short, and a slow cluster gets longer ones.
    """
    assert seconds < TIMEOUT, "a node has coordinated too few transactions in every run"
    is_served = transactions_from_now(cluster)
    options = ("--clients=32", "--warmup=0s", f"--duration={seconds}s", "--pairing=closed", f"--seed={seconds}")
    earliest_end = time.monotonic() + seconds
    load = cluster.spawn(OLD, *bank_arguments(cluster, "run"), *options)
    wait_until("the load is served or has ended", lambda: is_served() or load.poll() is not None, pause=0.2)
    if load.poll() is None and time.monotonic() < earliest_end:
        return load
    output, _ = load.communicate(timeout=TIMEOUT)
    assert load.returncode == 0, output
    return running_load(cluster, 2 * seconds)


def kill_under_load(cluster: Cluster) -> None:
    """Kills all nodes at once, while they coordinate transactions of SimpleBank. Its ledger has those that ended."""
    load = running_load(cluster)
    for process in cluster.running.values():
        process.send_signal(SIGSTOP)
    assert load.poll() is None, "the load has ended too early"
    cluster.stop(SIGKILL, *cluster.nodes)
    load.communicate(timeout=TIMEOUT)


def transactions(folder: Path) -> None:
    """Transactions at every stage of the protocol, which the next build must recover and execute."""
    settings: Settings = {"rows.checkpoint_period": "1h"}
    if RELEASED_VERSION >= 3:
        settings |= {"client_port.envelope_max": "10MiB", "journal.segment_size": "32MiB", "limits.txn_max": "16MiB"}
    with recording(settings=settings) as cluster:
        bank(cluster, "init")
        if RELEASED_VERSION >= 3:
            with cluster.session(1) as session:
                create_keyspace(session, "one", 1)
                session.execute("CREATE TABLE one.large (k int PRIMARY KEY, v blob)")
                session.execute(session.prepare("INSERT INTO one.large (k, v) VALUES (0, ?)"), [bytes(LARGE_BYTES)])
        kill_under_load(cluster)
        save(cluster, folder / "transactions", {})


def move(folder: Path) -> None:
    """Node 4 replaces node 3, and has streamed a part of its rows. From cluster version 3 on, it is a learner."""
    # A move waits three times for garbage collection, which lags by the deadline.
    with recording(3, settings={"timeouts.client_deadline": "8s", "cluster.stream_rate": "64KiB"}) as cluster:
        with cluster.session(1) as session:
            dataset_v2.create(session, factor=3)
            dataset_v2.write(session, 1)
            for name, mode in (("bulk", FULL), ("loose", OFF)):
                session.execute(f"CREATE TABLE two.{name} (p int, k int, v blob, PRIMARY KEY (p, k)) WITH {mode}")
                insert = session.prepare(f"INSERT INTO two.{name} (p, k, v) VALUES (0, ?, ?)")
                insert.consistency_level = ConsistencyLevel.ALL
                for row in MOVED_ROWS:
                    session.execute(insert, row)
            snapshot = dataset_v2.snapshot(session)

        # The replacement gets every range, so that it must end up with all rows.
        cluster.nodes.append(4)
        cluster.configure({})
        cluster.output(OLD, "keygen", "--config", cluster.config, "--add=4")
        cluster.launch(OLD, 4)
        cluster.output(OLD, "node", "--config", cluster.config, "replace", "3", "4", "--no-wait")
        wait_until("node 4 has received rows", lambda: cluster.metric(4, "accordd_streamed_bytes") > 0)
        before = listing(cluster, OLD, 4)
        cluster.stop(SIGKILL, *cluster.nodes)
        assert before["phase"] == "streaming", before
        joiner = before["nodes"][3]
        assert joiner["state"] == "replacing" and joiner["streamed_shards"] < joiner["streaming_shards"], joiner
        # In MessagePack, a placement with learners ends with an empty set of fenced nodes and `true`.
        assert RELEASED_VERSION < 3 or b"\x90\xc3" in (cluster.data(4) / "metadata/cluster").read_bytes()
        save(cluster, folder / "move", {"rows": snapshot})


def fenced_node(folder: Path) -> None:
    """Node 3 was killed after generation 1. The others have fenced it, and have generation 2."""
    settings: Settings = {"journal.max_bytes": "52MiB", "cluster.fence_after": "3s", "timeouts.client_deadline": "8s"}
    with recording(settings=settings) as cluster, cluster.session(1) as session:
        dataset_v2.create(session, factor=3)
        session.execute(f"CREATE TABLE two.filler (k int PRIMARY KEY, v blob) WITH {FULL}")
        dataset_v2.write(session, 1)
        cluster.stop(SIGKILL, 3)
        # A node is fenced once the journal of another is half full.
        insert = session.prepare("INSERT INTO two.filler (k, v) VALUES (0, ?)")

        def is_written() -> bool:
            try:
                session.execute(insert, [bytes(256 << 10)])
            # The fencing can also invalidate a transaction, which has no effect then.
            except OverloadedErrorMessage, Unavailable:
                return False
            return True

        def has_reclaimed(node: int) -> bool:
            return not any(path.exists() for path in first_segments[node])

        first_segments = {node: sorted(cluster.data(node).glob("journal/segment-*.log")) for node in (1, 2)}
        # Before cluster version 4, a journal has each value twice.
        for _ in range(60 if RELEASED_VERSION < 4 else 120):
            wait_until("a filler is written", is_written)
        wait_until("node 3 is fenced", lambda: states(cluster, OLD) == ["normal", "normal", "fenced"])
        wait_until("the first segments are deleted", lambda: has_reclaimed(1) and has_reclaimed(2))
        # The last fillers can keep a journal at its limit, where it accepts one write and refuses the next. With node 3
        # fenced, a write needs both other nodes.
        cluster.shut_down(1, 2)
        cluster.configure({"journal.max_bytes": "8GiB"})
        cluster.start(OLD, 1, 2)
        with cluster.session(1) as restarted:
            dataset_v2.write(restarted, 2, ConsistencyLevel.QUORUM)
        cluster.stop(SIGKILL, 1, 2)
        save(cluster, folder / "fenced_node", {})


def hardened_move(folder: Path) -> None:
    """The hardened tables are moving off node 5."""
    with recording(5) as cluster:
        vault.create(cluster)
        inserts = "".join(f"INSERT INTO vault.sym (g, c, v) VALUES ({g}, 0, '{g}');" for g in HARDENED_KEYS)
        vault.cql(cluster, OLD, f"BEGIN BATCH {inserts} APPLY BATCH")
        # Node 4 may be outside the batch's quorums, and must lack only the rows that the move gives it.
        cluster.output(OLD, "repair", f"--contact={cluster.contact(4)}", "vault")
        # The move cannot end while a member is down.
        cluster.shut_down(4)
        moving = cluster.spawn(OLD, "hardened", "--config", cluster.config, "move", "--from=5")
        assert moving.stdout and "is on 4 of 5 nodes" in moving.stdout.readline()
        moving.kill()
        cluster.stop(SIGKILL, 1, 2, 3, 5)
        save(cluster, folder / "hardened_move", {})


def mode_change(folder: Path) -> None:
    """Some ranges of a quorum table are transactional."""
    with recording(settings={"cluster.stream_rate": "64KiB"}) as cluster, cluster.session(1) as session:
        create_keyspace(session, "k", 3)
        session.execute(f"CREATE TABLE k.t (p int, c int, v text, filler blob, PRIMARY KEY (p, c)) WITH {OFF}")
        insert = session.prepare(f"INSERT INTO k.t (p, c, v, filler) VALUES (?, 0, ?, ?) USING TTL {DAY}")
        insert.consistency_level = ConsistencyLevel.ALL
        for p in range(100):
            session.execute(insert, [p, f"v{p}", bytes(16 << 10)])
        dataset_v2.execute(session, f"DELETE FROM k.t WHERE p IN {DELETED}")
        query = "SELECT p, v, writetime(v) FROM k.t"
        snapshot = {query: as_text(dataset_v2.execute(session, query))}

        def copied_rows() -> int:
            return int(session.execute("SELECT * FROM accord.mode_changes").one().rows)

        session.execute(f"ALTER TABLE k.t WITH {FULL}")
        wait_until("some rows are copied", copied_rows)
        assert copied_rows() < 50, "the change may end before the nodes are killed"
        cluster.stop(SIGKILL, *cluster.nodes)
        save(cluster, folder / "mode_change", {"rows": snapshot})


def batch_log(folder: Path) -> None:
    """Only the batch log has the writes of a batch to the partitions of node 3."""
    with recording(settings={"quorum.hint_window": "0s"}) as cluster, cluster.session(1) as session:
        create_keyspace(session, "k", 1)
        session.execute(f"CREATE TABLE k.t (p int PRIMARY KEY, v int) WITH {OFF}")
        cluster.running[3].send_signal(SIGSTOP)
        inserts = "".join(f"INSERT INTO k.t (p, v) VALUES ({p}, {p});" for p in BATCH_KEYS)
        session.execute_async(SimpleStatement(f"BEGIN BATCH {inserts} APPLY BATCH"))
        wait_until("the batch is logged", lambda: cluster.metric(1, "accordd_batches_logged_total") == 1)
        assert cluster.metric(1, "accordd_batch_log_entries") == 1
        cluster.stop(SIGKILL, *cluster.nodes)
        save(cluster, folder / "batch_log", {})


def mixed_batch(folder: Path) -> None:
    """Like `batch_log`, with the receipt of a write to a transactional table. A later statement has undone that."""
    with recording(settings={"quorum.hint_window": "0s"}) as cluster, cluster.session(1) as session:
        create_keyspace(session, "k", 3)
        create_keyspace(session, "one", 1)
        session.execute("CREATE TABLE k.lists (p int PRIMARY KEY, l list<int>) WITH keep_deletions = true")
        session.execute(f"CREATE TABLE one.t (p int PRIMARY KEY) WITH {OFF}")
        cluster.running[3].send_signal(SIGSTOP)
        inserts = "".join(f"INSERT INTO one.t (p) VALUES ({p});" for p in BATCH_KEYS)
        session.execute_async(f"BEGIN BATCH UPDATE k.lists SET l = l + [1, 2] WHERE p = 0; {inserts} APPLY BATCH")
        wait_until("the list is written", lambda: session.execute("SELECT l FROM k.lists WHERE p = 0").all())
        session.execute("UPDATE k.lists SET l = l - [1] WHERE p = 0")
        assert cluster.metric(1, "accordd_batch_log_entries") == 1
        cluster.stop(SIGKILL, *cluster.nodes)
        save(cluster, folder / "mixed_batch", {})


def revocation(folder: Path) -> None:
    """The policy has frozen the key of a client, whose writes are not countersigned yet."""
    with recording(4) as cluster:
        vault.create(cluster)
        vault.admin(cluster, OLD, "add-client", "former", "--out=former.key", "--write=vault.sym")
        inserts = "".join(f"INSERT INTO vault.sym (g, c, v) VALUES ({g}, 0, '{g}');" for g in HARDENED_KEYS)
        vault.cql(cluster, OLD, f"BEGIN BATCH {inserts} APPLY BATCH", "--key=former.key")
        signed = cluster.directory / "keys/admin.policy"
        stored = [cluster.data(node) / "hardened/policy" for node in cluster.nodes]
        before = signed.read_bytes()
        wait_until("all nodes have the policy", lambda: all(file.read_bytes() == before for file in stored))
        revoking = cluster.spawn(OLD, "hardened", "--config", cluster.config, "revoke", "former")
        wait_until("a node has the next policy", lambda: any(f.read_bytes() != before for f in stored), pause=0.001)
        revoking.kill()
        wait_until("the key is frozen", lambda: "client_frozen" in cluster.problems(OLD))
        cluster.stop(SIGKILL, *cluster.nodes)
        save(cluster, folder / "revocation", {})


def import_arguments(source: Cluster, target: Cluster) -> list[str]:
    return ["import", f"--from={source.contact(1)}", *target.contacts(), "--no-roles", "--accept-losses", "--splits=4"]


def import_target(folder: Path) -> None:
    """The state file of an import, with its target. `import_source` is an accordd that stands in for Cassandra."""
    with recording(1, settings={"cluster.name": "source"}) as source, recording(1) as target:
        with source.session(1) as session:
            create_keyspace(session, "k", 1)
            session.execute(f"CREATE TABLE k.t (p int PRIMARY KEY, v int) WITH {OFF}")
            session.execute(f"UPDATE k.t SET v = 1 WHERE p IN {tuple(range(IMPORTED_ROWS))}")
        state = target.directory / "accordd-import.json"

        def progress() -> dict[str, Any]:
            return dict(json.loads(state.read_text())["tables"].get("k.t", {"cursors": {}}))

        importing = target.spawn(OLD, *import_arguments(source, target), "--rate=20", "--page-rows=10")
        wait_until("a paging state is saved", lambda: any(it["state"] for it in progress()["cursors"].values()))
        importing.kill()
        importing.wait()
        copied = progress()["counts"]["rows"]
        assert 0 < copied < IMPORTED_ROWS
        source.shut_down(1)
        target.shut_down(1)
        save(source, folder / "import_source", {})
        save(target, folder / "import_target", {"copied": copied})
