//! The per-shard watermarks of a store. Each is a clock value that only increases.

use protocol::{
    Cardinality, Command, CommandDiff, Domain, Epoch, Hlc, Key, NodeId, Range, Route, Scope, Status, Timestamp,
    Topology, TxnId, TxnKind, TxnShape, paranoid,
};
use std::sync::Arc;

// The journal stores a watermark as a command delta whose status is only a tag. The tags are part of the journal format.
pub(crate) const ADMISSION_RECORD: Status = Status::PreAccepted;
pub(crate) const GC_RECORD: Status = Status::Applied;
const READ_RECORD: Status = Status::PreApplied;

/// The watermarks of one store. Each vector has one element per shard, in topology order.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Watermarks {
    topology: Arc<Topology>,
    /// The admission watermark (exclusive). A new transaction with a lower id is rejected. One that already has this
    /// store's vote keeps it and may still commit.
    reject_before: Vec<Hlc>,
    /// The GC watermark (exclusive), never above the admission watermark. Every transaction with a lower id is applied at
    /// all replicas of the shard or can never commit, so a dependency on it is satisfied even without a record. Its record
    /// is kept until the watermark also passes its execution time.
    gc_before: Vec<Hlc>,
    /// The read watermark (inclusive), set only by a rebuild. The copied rows may contain writes up to this time, so
    /// the store cannot serve a read that executes at or before it.
    unreadable_through: Vec<Hlc>,
    /// This and the next two fields hold the maximum over all shards, so that recent transactions need no shard lookup.
    max_reject_before: Hlc,
    max_gc_before: Hlc,
    max_unreadable_through: Hlc,
}

impl Watermarks {
    pub(crate) fn new(topology: Arc<Topology>) -> Self {
        let none = vec![Hlc(0); topology.shards().len()];
        Self {
            topology,
            reject_before: none.clone(),
            gc_before: none.clone(),
            unreadable_through: none,
            max_reject_before: Hlc(0),
            max_gc_before: Hlc(0),
            max_unreadable_through: Hlc(0),
        }
    }

    /// The highest admission watermark of `keys`, if `id` is below it and must be rejected.
    pub(crate) fn rejecting_watermark(&self, id: TxnId, keys: &[Key]) -> Option<Hlc> {
        if id.hlc() >= self.max_reject_before {
            return None;
        }
        keys.iter().map(|key| self.at(&self.reject_before, key)).max().filter(|bound| id.hlc() < *bound)
    }

    /// Whether `id` is below the GC watermark of `key`.
    pub(crate) fn is_below_gc(&self, id: TxnId, key: &Key) -> bool {
        id.hlc() < self.max_gc_before && id.hlc() < self.gc_before_at(key)
    }

    /// Whether `id` is below the GC watermark of any shard.
    pub(crate) fn is_below_any_gc(&self, id: TxnId) -> bool {
        id.hlc() < self.max_gc_before
    }

    /// Whether the rows of `keys` may contain writes that execute after `at`.
    pub(crate) fn is_unreadable(&self, at: Timestamp, keys: &[Key]) -> bool {
        at.hlc() <= self.max_unreadable_through
            && keys.iter().any(|key| at.hlc() <= self.at(&self.unreadable_through, key))
    }

    /// The GC watermark of the shard that contains `key`.
    pub(crate) fn gc_before_at(&self, key: &Key) -> Hlc {
        self.at(&self.gc_before, key)
    }

    /// The GC watermark of the shard with index `shard`.
    pub(crate) fn gc_before(&self, shard: usize) -> Hlc {
        self.gc_before[shard]
    }

    fn at(&self, bounds: &[Hlc], key: &Key) -> Hlc {
        self.topology.shard_index(key.routing).map_or(Hlc(0), |shard| bounds[shard])
    }

    /// The lowest GC watermark of `ranges`.
    pub(crate) fn gc_before_in(&self, ranges: &[Range]) -> Hlc {
        self.shards(ranges).map(|shard| self.gc_before[shard]).min().unwrap_or_default()
    }

    /// The lowest GC watermark of the shards that `node` replicates.
    pub(crate) fn min_gc_before(&self, node: NodeId) -> Hlc {
        let shards = self.topology.shards().iter().zip(&self.gc_before);
        shards
            .filter(|(shard, _)| shard.nodes.contains(node))
            .map(|(_, gc_before)| *gc_before)
            .min()
            .unwrap_or_default()
    }

    /// The topology indexes of the shards whose range is in `ranges`.
    pub(crate) fn shards<'a>(&'a self, ranges: &'a [Range]) -> impl Iterator<Item = usize> + 'a {
        let shards = self.topology.shards().iter().enumerate();
        shards.filter(|(_, shard)| ranges.contains(&shard.range)).map(|(at, _)| at)
    }

    /// Raises the admission watermark of `ranges` to `bound`. Returns whether it changed.
    pub(crate) fn raise_reject_before(&mut self, ranges: &[Range], bound: Hlc) -> bool {
        let shards: Vec<usize> = self.shards(ranges).filter(|shard| self.reject_before[*shard] < bound).collect();
        shards.iter().for_each(|shard| self.reject_before[*shard] = bound);
        self.max_reject_before = self.max_reject_before.max(if shards.is_empty() { Hlc(0) } else { bound });
        !shards.is_empty()
    }

    /// Raises the admission and GC watermarks of `ranges` to `bound`. Returns whether a GC watermark changed.
    pub(crate) fn raise_gc_before(&mut self, ranges: &[Range], bound: Hlc) -> bool {
        self.raise_reject_before(ranges, bound);
        let shards: Vec<usize> = self.shards(ranges).filter(|shard| self.gc_before[*shard] < bound).collect();
        shards.iter().for_each(|shard| self.gc_before[*shard] = bound);
        self.max_gc_before = self.max_gc_before.max(if shards.is_empty() { Hlc(0) } else { bound });
        paranoid!(
            self.gc_before.iter().zip(&self.reject_before).all(|(gc_before, reject_before)| gc_before <= reject_before),
            "a shard still admits transactions below its GC watermark"
        );
        !shards.is_empty()
    }

    /// Replays a watermark record from the journal.
    pub(crate) fn fold(&mut self, diff: &CommandDiff) {
        let (Some(Scope::Full(route)), Some(bound)) = (&diff.scope, diff.execute_at) else { return };
        match diff.status {
            Some(GC_RECORD) => drop(self.raise_gc_before(route.ranges(), bound.hlc())),
            Some(READ_RECORD) => {
                let shards: Vec<usize> = self.shards(route.ranges()).collect();
                for shard in shards {
                    self.unreadable_through[shard] = self.unreadable_through[shard].max(bound.hlc());
                }
                self.max_unreadable_through = self.max_unreadable_through.max(bound.hlc());
            }
            _ => drop(self.raise_reject_before(route.ranges(), bound.hlc())),
        }
    }

    /// Encodes each nonzero watermark of each shard as a journal record.
    pub(crate) fn to_diffs(&self) -> Vec<CommandDiff> {
        let shards = self.topology.shards().iter().enumerate();
        let both = shards.flat_map(|(at, shard)| {
            let of = |bound: Hlc, status| (bound > Hlc(0)).then(|| diff(&[shard.range], bound, status));
            [
                of(self.reject_before[at], ADMISSION_RECORD),
                of(self.gc_before[at], GC_RECORD),
                of(self.unreadable_through[at], READ_RECORD),
            ]
        });
        both.flatten().collect()
    }
}

/// The first journal records of a rebuilt store. Its rows contain every transaction below `gc_before`, and may contain
/// writes up to `latest`.
pub fn rebuilt(node: NodeId, ranges: &[Range], gc_before: Hlc, latest: Hlc) -> [(TxnId, CommandDiff); 2] {
    let (domain, kind) = (Domain::Range, TxnKind::ExclusiveSyncPoint);
    let shape = TxnShape { domain, kind, cardinality: Cardinality::Any, ..TxnShape::default() };
    let id = TxnId::new(Epoch(1), gc_before, node, shape);
    [(id, diff(ranges, gc_before, GC_RECORD)), (id, diff(ranges, latest, READ_RECORD))]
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
