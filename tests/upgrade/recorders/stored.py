"""Rows in checkpoints, journals and hints."""

from pathlib import Path
from signal import SIGKILL, SIGTERM

from cassandra import ConsistencyLevel

from .. import dataset, dataset_v2, everything, vault, vault_v3, wide
from ..cluster import Cluster, wait_until
from ..fixture import recording, save
from ..release import OLD, RELEASED_VERSION

# A row above 1 MiB is stored in pieces.
LARGE_MAP = {key: bytes([key]) * (300 << 10) for key in range(4)}
TERMS = 1200


def restart_without_checkpoints(cluster: Cluster) -> None:
    """Afterwards all earlier writes are in the row checkpoints, and later ones will be only in the journals."""
    cluster.restart(OLD, {"rows.checkpoint_period": "1h"})
    wait_until(
        "the checkpoint at startup is over",
        lambda: all(cluster.metric(node, "accordd_uptime_seconds") > 3 for node in cluster.nodes),
    )


def rows(folder: Path) -> None:
    """Generation 1 is only in the row checkpoints, and generation 2 only in the journals, of which two are killed."""
    with recording() as cluster:
        with cluster.session(1) as session:
            dataset.create(session)
            dataset.write(session, 1)
            session.execute("INSERT INTO up.once (g, v) VALUES (99, 1) USING TTL 1")
            dataset.compact_journals(cluster, session, "up", replicas=3)
            wait_until("the TTL expires", lambda: not session.execute("SELECT v FROM up.once WHERE g = 99").all())
        restart_without_checkpoints(cluster)
        with cluster.session(2) as session:
            dataset.write(session, 2)
            snapshot = dataset.snapshot(session)
        assert len(snapshot["SELECT * FROM up.cells"]) == 17
        assert any(value for name, value in cluster.metrics(1).items() if "not_checkpointed" in name)
        cluster.stop(SIGKILL, 1, 2)
        cluster.stop(SIGTERM, 3)
        save(cluster, folder / "rows", {"rows": snapshot})


def wide_rows(folder: Path) -> None:
    with recording(1) as cluster:
        with cluster.session(1) as session:
            dataset.create_keyspace(session, "up", 1)
            wide.write(session, wide.compressible_values())
        cluster.shut_down(1)
        save(cluster, folder / "wide_rows", {})


def tables(folder: Path) -> None:
    """Like `rows`, with all kinds of table, indexes, roles, keys, certificates, a policy and proofs."""
    # Neither hints nor read repair may make up for rows that a node fails to open.
    with recording(4, is_secure=True, settings={"quorum.hint_window": "0s"}) as cluster:
        everything.create(cluster)
        everything.write(cluster, 1, g=1)
        vault.save_proof(cluster, OLD, "old.proof")
        if RELEASED_VERSION >= 3:
            vault_v3.save_proof(cluster, OLD, "scan.proof")
        with cluster.session(1) as session:
            # One compacted journal is enough, and each costs an unoptimised build seconds.
            compacted = dataset.compact_journals(cluster, session, "one", replicas=1)[0]
        restart_without_checkpoints(cluster)
        everything.write(cluster, 2, g=2)
        with cluster.session(2) as session:
            snapshot = everything.snapshot(session)
        assert len(snapshot["SELECT * FROM up.cells"]) == 17
        policy = vault.admin(cluster, OLD, "show")
        assert cluster.metric(1, "accordd_quorum_file_bytes") > 0
        assert cluster.metric(1, "accordd_rows_not_checkpointed") > 0
        if RELEASED_VERSION >= 3:
            assert_version_3_is_used(cluster)
        orderly = max(set(cluster.nodes) - {compacted})
        cluster.stop(SIGKILL, *set(cluster.nodes) - {orderly})
        cluster.shut_down(orderly)
        expected = {"compacted": compacted, "orderly": orderly, "policy": policy.splitlines(), "rows": snapshot}
        save(cluster, folder / "tables", expected)


def assert_version_3_is_used(cluster: Cluster) -> None:
    """The counters began after the last checkpoint, so what they count is in the journals."""
    for name in ("bundles_total", "quorum_conditional_writes_total", "batches_logged_total"):
        assert cluster.metric(2, f"accordd_{name}") > 0, name
    assert any(cluster.directory.glob("data/*/metadata/schema-*")), "no node has a schema log"
    # A record of kind 4 and version 1, in store 0, whose id is that of the node metadata of type 9.
    cluster_time = bytes([4, 1, 0, 0, 9]) + bytes(19)
    assert any(cluster_time in file.read_bytes() for file in cluster.directory.glob("data/*/journal/segment-*"))


def hints(folder: Path) -> None:
    """Nodes 1 to 3 have hints of both kinds of table for node 4."""
    others = (1, 2, 3)
    with recording(4) as cluster:
        vault.create(cluster)
        with cluster.session(1) as session:
            dataset_v2.create(session, factor=4)
            cluster.shut_down(4)
            wait_until(
                "node 4 is known to be down",
                lambda: all(cluster.metric(node, "accordd_link_connected") == 2 for node in others),
            )
            dataset_v2.write(session, 1, ConsistencyLevel.THREE)
        vault.write(cluster, OLD, 1)
        # Each write to the quorum table and each batch of a hardened table leaves a hint, and so does a retry.
        least = 12 + len(vault.VARIANTS)
        wait_until("the hints are saved", lambda: cluster.total("accordd_hints_saved_total") >= least)
        count = int(cluster.total("accordd_hints_saved_total"))
        cluster.shut_down(*others)
        save(cluster, folder / "hints", {"hints": count})


def large_values(folder: Path) -> None:
    """Checkpoints with values in pieces and a row with too many index terms, and a hint in a file for node 2."""
    with recording(2) as cluster:
        with cluster.session(1) as session:
            dataset.create_keyspace(session, "k", 2)
            for mode in ("full", "off"):
                columns = "(p int PRIMARY KEY, m map<int, blob>)"
                session.execute(f"CREATE TABLE k.mode_{mode} {columns} WITH transactional_mode = '{mode}'")
                update = session.prepare(f"UPDATE k.mode_{mode} SET m[?] = ? WHERE p = 0")
                update.consistency_level = ConsistencyLevel.ALL
                for element in LARGE_MAP.items():
                    session.execute(update, element)
            session.execute("CREATE TABLE k.terms (p blob PRIMARY KEY, e set<int>)")
            session.execute("CREATE INDEX ON k.terms (e)")
            # Each term counts for the length of the key, and together they may have 32 MiB.
            insert = session.prepare("INSERT INTO k.terms (p, e) VALUES (?, ?)")
            session.execute(insert, [b"k" * 30_000, set(range(TERMS))])
            cluster.shut_down(2)
            wait_until("node 2 is known to be down", lambda: cluster.metric(1, "accordd_link_connected") == 0)
            session.execute(session.prepare("UPDATE k.mode_off SET m[1] = ? WHERE p = 1"), [LARGE_MAP[1]])
        wait_until("the hint has a file", lambda: any(cluster.data(1).glob("hints/large/*")))
        cluster.shut_down(1)
        for store in ("rows", "quorum/rows"):
            # Compression leaves only the end of the mark as it is.
            assert any(b" in pieces" in file.read_bytes() for file in cluster.data(1).glob(f"{store}/tables/*"))
        save(cluster, folder / "large_values", {})
