"""The functions that record the fixtures. Each runs only the released build, and asserts what its fixture holds."""

from ..fixture import Recorder
from ..release import RELEASED_VERSION
from . import backups, backups_v4, changes, programs, stored, stored_v5, stored_v6, unfinished

RECORDERS: list[Recorder] = [unfinished.transactions]
if RELEASED_VERSION == 1:
    RECORDERS += [stored.rows, stored.wide_rows]
if RELEASED_VERSION >= 2:
    RECORDERS += [stored.tables, stored.hints, unfinished.move, unfinished.fenced_node, unfinished.hardened_move]
    RECORDERS += [backups.backup, backups.unfinished_backup, backups.unfinished_restore]
if RELEASED_VERSION >= 3:
    RECORDERS += [unfinished.mode_change, unfinished.batch_log, unfinished.revocation, unfinished.import_target]
    RECORDERS += [changes.feed, changes.continuous_backup, backups.salvaged_backup]
if RELEASED_VERSION >= 4:
    RECORDERS += [programs.view_builds, programs.programs, stored.large_values, unfinished.mixed_batch]
    RECORDERS += [backups_v4.encrypted_backup, backups_v4.partial_backup, backups_v4.finished_import]
if RELEASED_VERSION >= 5:
    RECORDERS += [stored_v5.copysets, stored_v5.replaced_keys, stored_v5.held_upgrade, stored_v5.views_and_limits]
if RELEASED_VERSION >= 6:
    RECORDERS += [stored_v6.strict_changes, stored_v6.lost_region, stored_v6.hardened_only]
