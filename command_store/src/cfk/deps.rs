//! Computes a transaction's deps at one key, and the backlog of unapplied ones.

use super::{CommandsForKey, Entry, EntryStatus};
use protocol::message::Backlog;
use protocol::{DepSet, Hlc, Timestamp, TxnId, TxnKind, paranoid};
use smallvec::SmallVec;

/// The conflicts of a transaction at one key.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Conflicts {
    /// The dependencies.
    pub(crate) deps: DepSet,
    /// The unapplied deps, not counting those likely to be invalidated. `None` if all deps are applied.
    pub(crate) backlog: Option<Backlog>,
}

/// The part of the quiet prefix that dependency elision must keep: the last write by execution time, and the entries
/// that it does not cover. It saves scanning the whole prefix.
#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct QuietFrontier {
    frontier: SmallVec<(TxnId, Timestamp), 1>,
    last_write: Option<(TxnId, Timestamp)>,
}

impl QuietFrontier {
    /// Computes the frontier of `entries`, which are quiet and in id order.
    pub(super) fn of(entries: &[Entry]) -> Self {
        let mut frontier = Self::default();
        for entry in entries {
            frontier.pass(entry);
        }
        frontier
    }

    /// Removes the entries whose id and execution time are below `bound`. The entries that they covered are older, so
    /// they are garbage-collected too and none re-enters the frontier.
    pub(super) fn remove_below(&mut self, bound: Hlc) {
        let is_kept = |(id, at): &(TxnId, Timestamp)| id.hlc().max(at.hlc()) >= bound;
        self.frontier.retain(|entry| is_kept(entry));
        self.last_write = self.last_write.filter(is_kept);
    }

    /// See [`protocol::Prefetch::touch`].
    pub(super) fn touch(&self) -> usize {
        self.frontier.capacity() ^ usize::from(self.last_write.is_some())
    }

    /// Adds the next quiet entry. Entries must be added in id order.
    pub(super) fn pass(&mut self, entry: &Entry) {
        paranoid!(
            self.frontier.last().is_none_or(|(last, _)| *last < entry.id),
            "entries join the quiet prefix in id order"
        );
        if entry.status == EntryStatus::Invalidated {
            return;
        }
        let passed = (entry.id, entry.at);
        if entry.id.kind() == TxnKind::Write && self.last_write.is_none_or(|(_, at)| at < entry.at) {
            self.last_write = Some(passed);
            self.frontier.retain(|(id, at)| !(*id < passed.0 && *at < passed.1));
        }
        // A write covers only lower ids, so no earlier write covers this entry.
        // A bundle that is applied early and not durable must stay among the deps, and no write covers the highest time.
        self.frontier.push(if entry.is_durable { passed } else { (entry.id, Timestamp::MAX) });
    }
}

impl CommandsForKey {
    /// The deps of `id` among the transactions with an id below `bound`.
    ///
    /// With `elide`, durably committed transactions that precede the last stable write before `bound` are omitted,
    /// because that write already depends on them.
    pub(crate) fn conflicts(&self, id: TxnId, bound: Timestamp, elide: bool) -> Conflicts {
        let cover = if elide { self.covering_write(bound) } else { None };
        let mut found = Conflicts::default();
        let mut deps: SmallVec<TxnId, 8> = SmallVec::new();
        // A write that is later by both id and execution time waits for `other`, so waiting for that write is enough.
        let is_covered = |other: TxnId, at: Timestamp| {
            cover.is_some_and(|(write, write_at)| other != write && other < write && at < write_at)
        };
        let is_conflict = |other: TxnId| other != id && other.as_timestamp() < bound && id.witnesses(other);
        // The frontier omits what the last quiet write covers, so it is valid only if that write is below the bound.
        let quiet_is_covered = self.quiet_writes.last_write.is_some_and(|(_, at)| at < bound);
        if elide && quiet_is_covered {
            let frontier = self.quiet_writes.frontier.iter();
            deps.extend(
                frontier.filter(|(other, at)| is_conflict(*other) && !is_covered(*other, *at)).map(|(id, _)| *id),
            );
        }
        let visited = if elide && quiet_is_covered { &self.entries[self.quiet..] } else { &self.entries[..] };
        for entry in visited {
            let is_named_only = matches!(entry.status, EntryStatus::Transitive | EntryStatus::Invalidated);
            // A recovery takes a missing dependency as proof against the fast path. It cannot be misled about a
            // transaction whose outcome a quorum stores, because it finds that outcome first.
            let is_elided = entry.is_durable && entry.status.is_committed() && is_covered(entry.id, entry.at);
            if is_named_only || !is_conflict(entry.id) || is_elided {
                continue;
            }
            deps.push(entry.id);
            if !entry.status.is_done() {
                let backlog = found.backlog.get_or_insert_default();
                if !entry.is_likely_invalidated() {
                    count(backlog, id, entry.id);
                }
            }
        }
        deps.sort_unstable();
        found.deps = DepSet::stable(deps);
        paranoid!(
            cover.is_none_or(|(write, _)| !is_conflict(write) || found.deps.contains(write)),
            "the deps of {id} keep the write that stands for the elided ones"
        );
        found
    }

    /// The stable write with the highest execution time below `bound`.
    fn covering_write(&self, bound: Timestamp) -> Option<(TxnId, Timestamp)> {
        let quiet = self.quiet_writes.last_write.filter(|(_, at)| *at < bound);
        let visited = if quiet.is_some() { &self.entries[self.quiet..] } else { &self.entries[..] };
        let is_cover = |entry: &&Entry| {
            entry.id.kind() == TxnKind::Write
                && entry.status >= EntryStatus::Stable
                && entry.status != EntryStatus::Invalidated
                && entry.at < bound
        };
        let recent = visited.iter().filter(is_cover).map(|entry| (entry.id, entry.at));
        recent.chain(quiet).max_by_key(|(_, at)| *at)
    }
}

fn count(backlog: &mut Backlog, id: TxnId, unapplied: TxnId) {
    let age = id.hlc().0.saturating_sub(unapplied.hlc().0);
    backlog.count += 1;
    backlog.max_age = backlog.max_age.max(age);
    backlog.sum_age = backlog.sum_age.saturating_add(age);
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::{Epoch, NodeId, TxnShape};

    fn id(hlc: u64) -> TxnId {
        TxnId::new(Epoch(1), Hlc(hlc), NodeId(1), TxnShape::default())
    }

    #[test]
    fn bundle_that_is_applied_early_stays_a_dependency_until_it_is_durable_and_slows_no_vote() {
        let applied = |hlc| Entry { status: EntryStatus::Applied, is_durable: true, ..Entry::transitive(id(hlc)) };
        let mut cfk = CommandsForKey::default();
        cfk.update(Entry { is_durable: false, is_applied_early: true, ..applied(1) }, |_| false);
        for hlc in 2..100 {
            cfk.update(applied(hlc), |_| false);
        }
        let next = |cfk: &CommandsForKey| cfk.conflicts(id(100), id(100).as_timestamp(), true);
        let with_bundle = Conflicts { deps: DepSet::stable([id(1), id(99)]), backlog: None };
        assert_eq!((next(&cfk), cfk.active_len()), (with_bundle.clone(), 0));
        assert_eq!(cfk.collect_below(Hlc(50)).len(), 48);
        assert_eq!(next(&cfk), with_bundle);
        cfk.update(applied(1), |_| false);
        assert_eq!(next(&cfk).deps, DepSet::stable([id(99)]));
    }
}
