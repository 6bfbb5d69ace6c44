//! The watermarks of a store, by token range. Each is a clock value that only increases.

use protocol::{
    Cardinality, Command, CommandDiff, Domain, Epoch, Hlc, Key, NodeId, Range, Route, RoutingKey, Scope, Shard, Status,
    Timestamp, Token, Topology, TxnId, TxnKind, TxnShape, invariant, paranoid,
};
use std::collections::BTreeMap;

// The journal stores a watermark as a command delta whose status is only a tag. The tags are part of the journal format.
pub(crate) const ADMISSION_RECORD: Status = Status::PreAccepted;
pub(crate) const GC_RECORD: Status = Status::Applied;
const READ_RECORD: Status = Status::PreApplied;
/// Tags the journal record of the vote floor, which covers all ranges.
pub(crate) const VOTE_RECORD: Status = Status::Committed;
/// Tags the record of shards that a rebuild has started empty.
const LOSS_RECORD: Status = Status::Invalidated;

/// The watermarks of one range.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct Marks {
    /// The admission watermark (exclusive). A new transaction with a lower id is rejected. One that already has this
    /// store's vote keeps it and may still commit.
    reject_before: Hlc,
    /// The GC watermark (exclusive), never above the admission watermark. Every transaction with a lower id is applied at
    /// all replicas of the shard or can never commit, so a dependency on it is satisfied even without a record. Its record
    /// is kept until the watermark also passes its execution time.
    gc_before: Hlc,
    /// The read watermark (inclusive), set only by a rebuild. The copied rows may contain writes up to this time, so
    /// the store cannot serve a read that executes at or before it.
    unreadable_through: Hlc,
    /// The bound (exclusive) of a rebuild that had no other replica to copy from. Below it, the GC watermark says
    /// nothing about a transaction.
    lost_before: Hlc,
}

impl Marks {
    fn join(self, other: Self) -> Self {
        Self {
            reject_before: self.reject_before.max(other.reject_before),
            gc_before: self.gc_before.max(other.gc_before),
            unreadable_through: self.unreadable_through.max(other.unreadable_through),
            lost_before: self.lost_before.max(other.lost_before),
        }
    }
}

/// The watermarks of one store. Their ranges are independent of the topology, which splits and merges shards.
#[derive(Default)]
pub(crate) struct Watermarks {
    /// Sorted. They cover each group that they have a part of.
    cells: Vec<(Range, Marks)>,
    /// The maximum over all ranges, so that recent transactions need no lookup.
    max: Marks,
    /// An admission watermark of all keys: the highest of any range when the store adopted its topology.
    ///
    /// A node purges all its rows at one horizon, which a shard that it gains later has not held back. No transaction
    /// below that horizon may commit in such a shard. Before the node could reach it, the other nodes had closed it in
    /// some shard and in an earlier epoch (see `cluster::Agent::purge_limit`), so they all reject those transactions.
    inherited: Hlc,
    /// The store votes for no earlier execution time, because the feed may have passed it. Unlike the admission
    /// watermark it rejects nothing: a late transaction takes the slow path.
    vote_floor: Hlc,
}

impl Watermarks {
    pub(crate) fn vote_floor(&self) -> Hlc {
        self.vote_floor
    }

    /// Returns whether it changed.
    pub(crate) fn raise_vote_floor(&mut self, to: Hlc) -> bool {
        let is_new = to > self.vote_floor;
        self.vote_floor = self.vote_floor.max(to);
        is_new
    }

    /// The highest admission watermark of `keys`, if `id` is below it and must be rejected.
    pub(crate) fn rejecting_watermark(&self, id: TxnId, keys: &[Key]) -> Option<Hlc> {
        if id.hlc() >= self.max.reject_before {
            return None;
        }
        let highest = keys.iter().map(|key| self.at(key).reject_before).fold(self.inherited, Hlc::max);
        (id.hlc() < highest).then_some(highest)
    }

    /// Whether `id` is below the GC watermark of `key`.
    pub(crate) fn is_below_gc(&self, id: TxnId, key: &Key) -> bool {
        id.hlc() < self.max.gc_before && id.hlc() < self.gc_before_at(key)
    }

    /// The highest GC watermark of any range.
    pub(crate) fn max_gc_before(&self) -> Hlc {
        self.max.gc_before
    }

    /// An upper bound on the execution times in the rows of which the store has no record.
    pub(crate) fn max_in_rows(&self) -> Hlc {
        self.max.gc_before.max(self.max.unreadable_through)
    }

    /// An upper bound on the execution times in the rows that a rebuild has fetched.
    pub(crate) fn max_rebuilt(&self) -> Hlc {
        self.max.unreadable_through
    }

    /// Whether the rows of `keys` may contain writes that execute after `at`.
    pub(crate) fn is_unreadable(&self, at: Timestamp, keys: &[Key]) -> bool {
        self.may_be_unreadable(at) && keys.iter().any(|key| at.hlc() <= self.at(key).unreadable_through)
    }

    /// Like [`Self::is_unreadable`], for any key.
    pub(crate) fn may_be_unreadable(&self, at: Timestamp) -> bool {
        at.hlc() <= self.max.unreadable_through
    }

    pub(crate) fn max_lost_before(&self) -> Hlc {
        self.max.lost_before
    }

    pub(crate) fn lost_before_at(&self, key: &Key) -> Hlc {
        self.at(key).lost_before
    }

    pub(crate) fn gc_before_at(&self, key: &Key) -> Hlc {
        self.at(key).gc_before
    }

    fn at(&self, key: &Key) -> Marks {
        let cell = self.cells.get(self.cells.partition_point(|(range, _)| range.last() < key.routing));
        cell.filter(|(range, _)| range.group == key.routing.group).map(|(_, marks)| *marks).unwrap_or_default()
    }

    /// The indexes of the cells that overlap `range`.
    fn overlapping(&self, range: &Range) -> std::ops::Range<usize> {
        let first = self.cells.partition_point(|(cell, _)| (cell.group, Some(cell.end)) <= (range.group, range.start));
        first..first + self.cells[first..].iter().take_while(|(cell, _)| cell.meets(range)).count()
    }

    /// The lowest GC watermark of `range`.
    pub(crate) fn gc_before(&self, range: &Range) -> Hlc {
        self.cells[self.overlapping(range)].iter().map(|(_, marks)| marks.gc_before).min().unwrap_or_default()
    }

    /// The lowest GC watermark of `ranges`.
    pub(crate) fn gc_before_in(&self, ranges: &[Range]) -> Hlc {
        ranges.iter().map(|range| self.gc_before(range)).min().unwrap_or_default()
    }

    /// The parts of `range` whose GC watermark is above `bound`, with that watermark.
    pub(crate) fn gc_above(&self, range: Range, bound: Hlc) -> impl Iterator<Item = (Range, Hlc)> {
        let above = self.cells[self.overlapping(&range)].iter().filter(move |(_, marks)| marks.gc_before > bound);
        above.map(move |(cell, marks)| {
            (Range { start: cell.start.max(range.start), end: cell.end.min(range.end), ..range }, marks.gc_before)
        })
    }

    /// Whether all parts of `range` have the same GC watermark.
    pub(crate) fn is_even(&self, range: Range) -> bool {
        self.gc_above(range, self.gc_before(&range)).next().is_none()
    }

    /// Makes a cell of `group` end at `token`.
    fn split(&mut self, group: u8, token: Token) {
        let at = self.cells.partition_point(|(cell, _)| cell.last() < RoutingKey { group, token });
        if self.cells.get(at).is_none_or(|(cell, _)| cell.group != group) {
            self.cells.insert(at, (Range::whole(group), Marks::default()));
        }
        let (cell, marks) = self.cells[at];
        if cell.end != token {
            self.cells[at].0.start = Some(token);
            self.cells.insert(at, (Range { end: token, ..cell }, marks));
        }
    }

    /// Returns whether a watermark changed.
    fn raise(&mut self, ranges: &[Range], to: Marks) -> bool {
        if to == Marks::default() {
            return false;
        }
        let mut has_changed = false;
        for range in ranges {
            if let Some(start) = range.start {
                self.split(range.group, start);
            }
            self.split(range.group, range.end);
            for at in self.overlapping(range) {
                let marks = &mut self.cells[at].1;
                let raised = marks.join(to);
                has_changed |= raised != *marks;
                *marks = raised;
                invariant!(
                    marks.gc_before <= marks.reject_before,
                    "no new transaction is admitted below the GC watermark"
                );
            }
            self.max = self.max.join(to);
        }
        has_changed
    }

    /// Raises the admission watermark of `ranges` to `bound`. Returns whether it changed.
    pub(crate) fn raise_reject_before(&mut self, ranges: &[Range], bound: Hlc) -> bool {
        self.raise(ranges, Marks { reject_before: bound, ..Marks::default() })
    }

    /// Raises the admission and GC watermarks of `ranges` to `bound`. Returns whether they changed.
    pub(crate) fn raise_gc_before(&mut self, ranges: &[Range], bound: Hlc) -> bool {
        self.raise(ranges, Marks { reject_before: bound, gc_before: bound, ..Marks::default() })
    }

    /// Applies the floors of a new topology, and merges neighbouring cells that have become equal.
    pub(crate) fn adopt(&mut self, topology: &Topology) {
        // No node has gained a shard in the first epoch.
        if topology.epoch() > Epoch(1) {
            self.inherited = self.max.reject_before;
        }
        for shard in topology.shards() {
            self.raise_gc_before(&[shard.range], shard.gc_floor);
        }
        self.cells.dedup_by(|next, kept| {
            let is_same = (next.0.group, next.1) == (kept.0.group, kept.1);
            if is_same {
                kept.0.end = next.0.end;
            }
            is_same
        });
        paranoid!(
            self.cells.is_sorted_by(|(one, _), (next, _)| one.group < next.group
                || (one.group == next.group && Some(one.end) == next.start)),
            "the cells of a group are in order and leave no gap"
        );
        paranoid!(
            self.cells.iter().all(|(_, marks)| self.max.join(*marks) == self.max),
            "no watermark is above the maximum that spares its lookup"
        );
        paranoid!(
            topology.shards().iter().all(|shard| self.gc_before(&shard.range) >= shard.gc_floor),
            "no GC watermark is below the floor of its shard"
        );
    }

    /// Replays a watermark record from the journal.
    pub(crate) fn fold(&mut self, diff: &CommandDiff) {
        let (Some(Scope::Full(route)), Some(bound)) = (&diff.scope, diff.execute_at) else { return };
        match diff.status {
            Some(GC_RECORD) => self.raise_gc_before(route.ranges(), bound.hlc()),
            Some(VOTE_RECORD) => self.raise_vote_floor(bound.hlc()),
            Some(READ_RECORD) => {
                self.raise(route.ranges(), Marks { unreadable_through: bound.hlc(), ..Marks::default() })
            }
            Some(LOSS_RECORD) => self.raise(route.ranges(), Marks { lost_before: bound.hlc(), ..Marks::default() }),
            _ => self.raise_reject_before(route.ranges(), bound.hlc()),
        };
    }

    /// Encodes the nonzero watermarks as journal records. The first release reads only ranges that are shards, so
    /// `topology` splits them.
    pub(crate) fn to_diffs(&self, topology: &Topology) -> Vec<CommandDiff> {
        let mut records: BTreeMap<(Status, Hlc), Vec<Range>> = BTreeMap::new();
        for Shard { range, .. } in topology.shards() {
            for (cell, marks) in &self.cells[self.overlapping(range)] {
                let part = Range { start: cell.start.max(range.start), end: cell.end.min(range.end), ..*range };
                let Marks { reject_before, gc_before, unreadable_through, lost_before } = *marks;
                let all = [
                    (ADMISSION_RECORD, reject_before),
                    (GC_RECORD, gc_before),
                    (READ_RECORD, unreadable_through),
                    (LOSS_RECORD, lost_before),
                ];
                for (tag, bound) in all {
                    if bound.0 > 0 {
                        records.entry((tag, bound)).or_default().push(part);
                    }
                }
            }
        }
        if let Some(shard) = topology.shards().first().filter(|_| self.vote_floor > Hlc(0)) {
            records.insert((VOTE_RECORD, self.vote_floor), vec![shard.range]);
        }
        records.into_iter().map(|((status, bound), ranges)| diff(&ranges, bound, status)).collect()
    }
}

/// The first journal records of a rebuilt store. Its rows contain every transaction below `gc_before`, and may contain
/// writes up to `latest`.
pub fn rebuilt(node: NodeId, ranges: &[Range], gc_before: Hlc, latest: Hlc) -> [(TxnId, CommandDiff); 2] {
    let id = record_id(node, gc_before);
    [(id, diff(ranges, gc_before, GC_RECORD)), (id, diff(ranges, latest, READ_RECORD))]
}

/// The journal record that makes a rebuilt store reject the new transactions below `bound`.
pub fn rejecting(node: NodeId, ranges: &[Range], bound: Hlc) -> (TxnId, CommandDiff) {
    (record_id(node, bound), diff(ranges, bound, ADMISSION_RECORD))
}

/// The journal record of the `ranges` that a rebuild with `bound` has started empty.
pub fn lost(node: NodeId, ranges: &[Range], bound: Hlc) -> (TxnId, CommandDiff) {
    (record_id(node, bound), diff(ranges, bound, LOSS_RECORD))
}

pub(crate) fn record_id(node: NodeId, bound: Hlc) -> TxnId {
    let domain = Domain::Range;
    let kind = TxnKind::ExclusiveSyncPoint;
    let shape = TxnShape { domain, kind, cardinality: Cardinality::Any, ..TxnShape::default() };
    TxnId::new(Epoch(1), bound, node, shape)
}

/// Encodes a watermark as a journal record. `status` is one of the `*_RECORD` tags.
pub(crate) fn diff(ranges: &[Range], bound: Hlc, status: Status) -> CommandDiff {
    CommandDiff {
        status: Some(status),
        scope: Some(Scope::Full(Route::of_ranges(ranges))),
        execute_at: Some(Timestamp::new(Epoch(0), bound, 0, NodeId(0))),
        ..CommandDiff::default()
    }
}

/// Whether both the id and the execution time of `command` are below `bound`.
pub(crate) fn is_below(id: TxnId, command: &Command, bound: Hlc) -> bool {
    id.hlc() < bound && command.execute_at().is_none_or(|at| at.hlc() < bound)
}
