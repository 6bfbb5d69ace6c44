"""An upgrade is held with all nodes on the current build, rolled back, repeated and finalised."""

import json
import shutil
import unittest
from contextlib import ExitStack
from signal import SIGKILL, SIGTERM

from . import changes, dataset_v3, dataset_v4, everything
from .cluster import HOLD, TIMEOUT, released_cluster, wait_until
from .load import Writer, bank, gateway_session, repeating
from .release import CURRENT_VERSION, NEW, OLD, RELEASED_VERSION, only_if
from .test_rolling_v3 import COLUMNS, assert_no_node_complains

# Release 0.4.0 refuses these, but can read what they store.
NEWLY_ACCEPTED = (
    "CREATE TABLE held.spans (g int PRIMARY KEY, s set<frozen<tuple<duration>>>)"
    " WITH compression = {'enabled': 'false', 'chunk_length_in_kb': 4}",
    "INSERT INTO held.spans (g, s) VALUES (1, {(2h), (1d)})",
    "CREATE MATERIALIZED VIEW four.ordered AS SELECT g, c, team FROM four.users WHERE team IS NOT NULL"
    " AND g IS NOT NULL AND c IS NOT NULL PRIMARY KEY (team, g, c) WITH CLUSTERING ORDER BY (g DESC)",
)
NEWLY_STORED = ("SELECT toJson(s) FROM held.spans", "SELECT * FROM four.ordered WHERE team = 1")
# By the cluster version that they need.
REFUSED = {
    5: (
        "CREATE UNIQUE INDEX ON four.users (lower(email))",
        "UPDATE four.users SET n = 1 WHERE email = 'first'",
        "SELECT * FROM four.users USING SNAPSHOT",
        "ALTER ROLE readers WITH OPTIONS = {'statement_timeout': '1s'}",
    ),
    6: (
        "CREATE TABLE held.exact (g int PRIMARY KEY, n int) WITH strict = true",
        "ALTER TABLE four.users WITH strict = true",
    ),
}


def configure(cluster, holds):
    """Release 0.4.0 refuses the key, so the current build asks for the status."""
    cluster.box.binary = NEW
    cluster.settings.pop(HOLD, None)
    cluster.configure({HOLD: RELEASED_VERSION} if holds else {})


def start_saturated(cluster, program, node):
    """Under a load that takes all CPU time, `status` may rightly say that nodes pause, but nothing else."""

    def only_pauses():
        report = cluster.run(NEW, "status", "--json", "--timeout=20", "--config", cluster.config).stdout
        return report and all("pauses repeatedly" in problem for problem in json.loads(report)["problems"])

    cluster.start_degraded(program, node)
    wait_until("status reports nothing but pauses", only_pauses, timeout=TIMEOUT)


def roll(cluster, program, writers, nodes=None, is_saturated=False):
    configure(cluster, holds=program == NEW)
    for node in nodes or cluster.nodes:
        assert_no_node_complains(cluster)
        cluster.stop(SIGKILL if node % 2 else SIGTERM, node)
        if is_saturated:
            start_saturated(cluster, program, node)
        else:
            cluster.start(program, node)
        for writer in writers:
            writer.wait_for_progress()
    # The running nodes keep their hold, and the release's commands can read the file.
    configure(cluster, holds=False)


def rebuild(cluster, node):
    configure(cluster, holds=True)
    cluster.stop(SIGKILL, node)
    shutil.rmtree(cluster.data(node))
    cluster.output(NEW, "rebuild", "--config", cluster.config, f"--node={node}")
    cluster.start(NEW, node)
    configure(cluster, holds=False)


def snapshot(session):
    return everything.snapshot(session) | {query: list(session.execute(query)) for query in NEWLY_STORED}


def create_writers(cluster, stack):
    """Writers of a table with a feed, one with a view and a unique index, and quorum tables."""
    sessions = [stack.enter_context(cluster.session(node)) for node in cluster.nodes]
    changes.create(sessions[0], "held", factor=3)
    for statement in (
        f"CREATE TABLE held.base {COLUMNS}",
        "CREATE UNIQUE INDEX ON held.base (v)",
        "CREATE MATERIALIZED VIEW held.mirror AS SELECT * FROM held.base"
        " WHERE g IS NOT NULL AND c IS NOT NULL AND v IS NOT NULL PRIMARY KEY (g, v, c)",
        f"CREATE TABLE held.plain {COLUMNS} WITH {dataset_v3.OFF}",
        f"CREATE TABLE held.conditional {COLUMNS} WITH {dataset_v3.OFF}",
    ):
        sessions[0].execute(statement)
    writers = [Writer(f"held.{name}", sessions) for name in ("t", "base", "plain")]
    return [*writers, Writer("held.conditional", sessions, "IF NOT EXISTS")]


@only_if(RELEASED_VERSION >= 4)
class HeldUpgrade(unittest.TestCase):
    def test_no_acknowledged_write_is_lost(self):
        with released_cluster() as cluster, ExitStack() as stack:
            writers = create_writers(cluster, stack)
            with ExitStack() as load:
                for writer in writers:
                    load.enter_context(repeating(writer, pause=0.1))
                roll(cluster, NEW, writers)
                self.assert_held(cluster)
                roll(cluster, OLD, writers)
                roll(cluster, NEW, writers)
                self.finalise(cluster, writers)
            self.assert_nothing_lost(cluster, writers)

    @only_if(RELEASED_VERSION == 6)
    def test_transactions_that_the_release_delegates_are_applied_once(self):
        # A node delegates only if it is busy, and only transactions whose keys have different replicas.
        load = ("--clients=64", "--warmup=0s", "--pairing=closed", "--duration=2s")
        with released_cluster(4) as cluster:

            def await_more(metric, nodes):
                def count():
                    return sum(cluster.metric(node, metric) for node in nodes)

                before = count()
                wait_until(f"{metric} rises", lambda: count() > before, pause=0.2)

            bank(cluster, "init", "--rf=3")
            with repeating(lambda seed: bank(cluster, "run", *load, f"--seed={seed}")):
                await_more("accordd_delegated_total", cluster.nodes)
                roll(cluster, NEW, [], nodes=[1, 2], is_saturated=True)
                # The new nodes decline, and the released ones then run those transactions themselves.
                await_more("accordd_undelegated_total", [3, 4])
                roll(cluster, NEW, [], nodes=[3, 4], is_saturated=True)
                self.assert_held(cluster)
                roll(cluster, OLD, [], is_saturated=True)
                await_more("accordd_delegated_total", cluster.nodes)
                roll(cluster, NEW, [], is_saturated=True)
                self.finalise(cluster, [])
            cluster.wait_healthy(timeout=TIMEOUT)
            for node in cluster.nodes:
                bank(cluster, "check", nodes=[node])
            assert_no_node_complains(cluster)

    def test_the_release_reads_all_that_a_held_cluster_has_stored(self):
        with released_cluster(4, is_secure=True) as cluster, ExitStack() as stack:
            roll(cluster, NEW, [])
            writers = create_writers(cluster, stack)
            for writer in writers:
                writer(0)
            # The datasets have a keyspace with one replica, which a rebuild would lose.
            rebuild(cluster, 4)
            everything.create(cluster)
            signing = gateway_session(cluster, stack)
            hardened = Writer("vault.sym", [signing])
            with ExitStack() as load:
                for writer in (*writers, hardened):
                    load.enter_context(repeating(writer, pause=0.3))
                everything.write(cluster, 1, 1)
                cluster.output(NEW, "backup", "create", "copy", "--config", cluster.config)
                self.assert_held(cluster)
                with cluster.session(1) as session:
                    for statement in NEWLY_ACCEPTED:
                        session.execute(statement)
                    for version in range(RELEASED_VERSION + 1, CURRENT_VERSION + 1):
                        for statement in REFUSED.get(version, ()):
                            self.assertIn(f"cluster version {version}", dataset_v4.refusal(session, statement))
                    wait_until("the builds end", lambda: set(dataset_v4.builds(session).values()) == {"done"})
                    before = snapshot(session)
                roll(cluster, OLD, [*writers, hardened])
            cluster.output(OLD, "backup", "verify", "copy")
            for node in (1, 4):
                with cluster.session(node) as session:
                    self.assertEqual(snapshot(session), before)
                    everything.verify_tables(session, 1)
            everything.write(cluster, 2, 2)
            roll(cluster, NEW, [])
            self.finalise(cluster, [])
            with cluster.session(3) as session:
                everything.verify_tables(session, 2)
            everything.verify_vault(cluster, 1, 2)
            self.assertEqual(hardened.lost(signing), set())
            self.assert_nothing_lost(cluster, writers)

    def assert_held(self, cluster):
        self.assertEqual(set(cluster.per_node("accordd_required_cluster_version")), {RELEASED_VERSION})
        status = cluster.run(NEW, "status", "--config", cluster.config, "--timeout=20").stdout
        self.assertIn(f"the cluster version is held at {RELEASED_VERSION}", status)

    def finalise(self, cluster, writers):
        for node in cluster.nodes:
            self.assert_held(cluster)
            self.assertIn("applied: [cluster] hold_version unset", cluster.reload(node))
        cluster.wait_for_version(CURRENT_VERSION)
        for writer in writers:
            writer.wait_for_progress()

    def assert_nothing_lost(self, cluster, writers):
        with cluster.session(3) as session:
            for writer in writers:
                self.assertEqual(writer.lost(session), set(), writer.table)
        # This also compares the view and the index with their table.
        cluster.output(NEW, "check", "--config", cluster.config)
        assert_no_node_complains(cluster)
