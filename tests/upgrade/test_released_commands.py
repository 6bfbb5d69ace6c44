"""The commands of a release against a cluster at the current version."""

import unittest

from . import changes, dataset_v2
from .cluster import SETTINGS, stopped_cluster
from .recorders import backups
from .recorders.changes import follow
from .release import CURRENT_VERSION, NEW, OLD, RELEASED_VERSION, only_if
from .rows import assert_same

# Each with the cluster version that a backup command must support afterwards.
STATEMENTS = (
    ("ALTER TABLE k.t ADD added int", 3),
    ("COMMENT ON COLUMN k.t.v IS 'a column'", 4),
    ("CREATE UNIQUE INDEX ON k.t (added)", 4),
    # DDL of version 5 writes a snapshot, which the releases can read.
    ("ALTER TABLE k.wide_0 DROP column_0 USING TIMESTAMP 5", 3),
    ("DROP TABLE k.wide_1", 7),
)
# The nodes of each of these cluster versions would open the schema after its statement, but not obey it.
UNENFORCED = {
    4: "CREATE UNIQUE INDEX ON k.clock (v) WHERE v > 0",
    5: "ALTER TABLE k.clock WITH strict = true",
    6: "ALTER TABLE k.clock ALTER v SET DEFAULT 1",
}


@only_if(RELEASED_VERSION >= 3)
class ReleasedCommands(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(stopped_cluster([1], SETTINGS))
        self.cluster.create_keys(NEW)
        self.cluster.start(NEW, 1)
        self.cluster.wait_for_version(CURRENT_VERSION)
        self.session = self.enterContext(self.cluster.session(1))
        changes.create(self.session, "k", factor=1)
        self.transactions = changes.write(self.session, "k.t", 1)

    def test_they_list_repair_follow_capture_and_restore(self):
        cluster = self.cluster
        for command in (("status",), ("node", "list"), ("repair",)):
            cluster.output(OLD, *command, "--config", cluster.config)
        # The first event has the table's definition.
        self.assertEqual(len(changes.transactions(changes.read(cluster, OLD, "k.t", "oldest"))), 1 + self.transactions)
        self.session.execute("CREATE TABLE k.clock (k int PRIMARY KEY, v int)")
        follow(cluster, OLD, self.session)
        changes.write(self.session, "k.t", 2)
        follow(cluster, OLD, self.session)
        cluster.output(OLD, *backups.command(cluster, "restore", "--table=k.t", "--as=k.restored"))
        assert_same(changes.snapshot(self.session, "k.restored"), changes.snapshot(self.session, "k.t"))

    def test_the_current_command_completes_their_backup(self):
        cluster = self.cluster
        rows = backups.write_both_modes(cluster)
        backups.interrupt_backup(cluster)
        done = cluster.run(NEW, *backups.command(cluster, "create", "--pace=100", "--resume"))
        # Release 0.3.0 takes no snapshot of the quorum tables.
        self.assertRegex(
            done.stderr, r"continuing backup \S+ after [1-9]" if RELEASED_VERSION >= 4 else "starting again"
        )
        backups.erase(cluster)
        backups.start_empty(cluster, NEW)
        cluster.output(NEW, *backups.command(cluster, "restore"))
        with cluster.session(1) as session:
            assert_same(dataset_v2.snapshot(session), rows)

    def test_a_backup_succeeds_or_says_to_upgrade_the_command(self):
        cluster = self.cluster
        for number, (statement, needed) in enumerate(STATEMENTS):
            # This makes a new snapshot of the schema, which is so large that the next statement is only logged.
            columns = ", ".join(f"column_{column} int" for column in range(min(100 << number, 999)))
            self.session.execute(f"CREATE TABLE k.wide_{number} (p int PRIMARY KEY, {columns})")
            self.session.execute(statement)
            options = ("--pace=100", "--config", cluster.config)
            done = cluster.run(OLD, "backup", "create", f"backup-{number}", *options)
            if needed > RELEASED_VERSION:
                self.assertEqual(done.returncode, 1, statement)
                self.assertIn("upgrade the command", done.stderr.splitlines()[-1])
                done = cluster.run(NEW, "backup", "create", f"backup-{number}", *options)
            self.assertEqual(done.returncode, 0, done.stderr)
            cluster.output(NEW, "backup", "verify", f"backup-{number}")

    @only_if(RELEASED_VERSION in UNENFORCED)
    def test_they_neither_store_nor_restore_a_schema_that_their_nodes_cannot_enforce(self):
        cluster = self.cluster
        self.session.execute("CREATE TABLE k.clock (k int PRIMARY KEY, v int)")
        follow(cluster, OLD, self.session)
        self.session.execute(UNENFORCED[RELEASED_VERSION])
        done = cluster.run(OLD, "backup", "create", "full", "--pace=100", "--config", cluster.config)
        self.assertEqual(done.returncode, 1)
        self.assertIn("upgrade the command", done.stderr)
        following = cluster.box.spawn("old.log", *backups.command(cluster, "continuous"), program=OLD)
        cluster.box.await_output(following, "old.log", "upgrade the command")
        following.kill()
        following.wait()

        # The full backup is still theirs, and only a segment has the change.
        follow(cluster, NEW, self.session)
        if RELEASED_VERSION >= 6:
            # The node would refuse their command before that reads a file.
            self.session.execute("ALTER TABLE k.clock ALTER v DROP DEFAULT")
        restore = backups.command(cluster, "restore", "--table=k.clock", "--as=k.restored")
        done = cluster.run(OLD, *restore)
        self.assertEqual(done.returncode, 1)
        self.assertIn("unknown format", done.stderr)
        cluster.output(NEW, *restore)
