//! How far back time is closed, and how far back it is settled, shard by shard.
//!
//! *Source*: [SPEC 12.4]. Both bounds are clock readings and only grow. Nothing new is voted for below the closed one; below the settled
//! one everything is over at every replica, and whatever is not on record here can be taken for done.

use protocol::{
    Cardinality, Command, CommandDiff, Domain, Epoch, Hlc, Key, NodeId, Range, Route, Scope, Status, Timestamp,
    Topology, TxnId, TxnKind, TxnShape, paranoid,
};
use std::sync::Arc;

/// The bounds of one store.
///
/// *Shape*: one pair per shard of the topology, in its order.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Bounds {
    topology: Arc<Topology>,
    closed: Vec<Hlc>,
    settled: Vec<Hlc>,
    /// The rows came from another replica, and may show writes up to this time to whoever reads earlier.
    unreadable: Vec<Hlc>,
    /// The highest of each, so that young transactions need no look at their shards.
    highest_closed: Hlc,
    highest_settled: Hlc,
    highest_unreadable: Hlc,
}

impl Bounds {
    pub(crate) fn new(topology: Arc<Topology>) -> Self {
        let none = vec![Hlc(0); topology.shards().len()];
        Self {
            topology,
            closed: none.clone(),
            settled: none.clone(),
            unreadable: none,
            highest_closed: Hlc(0),
            highest_settled: Hlc(0),
            highest_unreadable: Hlc(0),
        }
    }

    /// The highest bound of `keys` below which `id` comes too late to begin.
    pub(crate) fn closed_above(&self, id: TxnId, keys: &[Key]) -> Option<Hlc> {
        if id.hlc() >= self.highest_closed {
            return None;
        }
        keys.iter().map(|key| self.at(&self.closed, key)).max().filter(|bound| id.hlc() < *bound)
    }

    /// Whether everything as old as `id` is over at `key`.
    pub(crate) fn is_settled(&self, id: TxnId, key: &Key) -> bool {
        id.hlc() < self.highest_settled && id.hlc() < self.settled_at(key)
    }

    /// Whether everything as old as `id` is over in some shard.
    pub(crate) fn is_settled_somewhere(&self, id: TxnId) -> bool {
        id.hlc() < self.highest_settled
    }

    /// Whether the rows of `keys` may show what executes after `at`.
    pub(crate) fn is_unreadable(&self, at: Timestamp, keys: &[Key]) -> bool {
        at.hlc() <= self.highest_unreadable && keys.iter().any(|key| at.hlc() <= self.at(&self.unreadable, key))
    }

    /// Everything at `key` below this is over.
    pub(crate) fn settled_at(&self, key: &Key) -> Hlc {
        self.at(&self.settled, key)
    }

    /// Everything in the shard at place `shard` below this is over.
    pub(crate) fn settled(&self, shard: usize) -> Hlc {
        self.settled[shard]
    }

    fn at(&self, bounds: &[Hlc], key: &Key) -> Hlc {
        self.topology.shard_index(key.routing).map_or(Hlc(0), |shard| bounds[shard])
    }

    /// The lowest settled bound of `ranges`.
    pub(crate) fn settled_in(&self, ranges: &[Range]) -> Hlc {
        self.shards(ranges).map(|shard| self.settled[shard]).min().unwrap_or_default()
    }

    /// The lowest settled bound of the shards that `node` replicates.
    pub(crate) fn lowest_settled(&self, node: NodeId) -> Hlc {
        let shards = self.topology.shards().iter().zip(&self.settled);
        shards.filter(|(shard, _)| shard.nodes.contains(node)).map(|(_, settled)| *settled).min().unwrap_or_default()
    }

    /// The shards of `ranges`, by their place in the topology.
    pub(crate) fn shards<'a>(&'a self, ranges: &'a [Range]) -> impl Iterator<Item = usize> + 'a {
        let shards = self.topology.shards().iter().enumerate();
        shards.filter(|(_, shard)| ranges.contains(&shard.range)).map(|(at, _)| at)
    }

    /// Closes `ranges` below `bound`; false if they were.
    pub(crate) fn close(&mut self, ranges: &[Range], bound: Hlc) -> bool {
        let shards: Vec<usize> = self.shards(ranges).filter(|shard| self.closed[*shard] < bound).collect();
        shards.iter().for_each(|shard| self.closed[*shard] = bound);
        self.highest_closed = self.highest_closed.max(if shards.is_empty() { Hlc(0) } else { bound });
        !shards.is_empty()
    }

    /// Settles `ranges` below `bound`; false if they were.
    pub(crate) fn settle(&mut self, ranges: &[Range], bound: Hlc) -> bool {
        self.close(ranges, bound);
        let shards: Vec<usize> = self.shards(ranges).filter(|shard| self.settled[*shard] < bound).collect();
        shards.iter().for_each(|shard| self.settled[*shard] = bound);
        self.highest_settled = self.highest_settled.max(if shards.is_empty() { Hlc(0) } else { bound });
        paranoid!(
            self.settled.iter().zip(&self.closed).all(|(settled, closed)| settled <= closed),
            "a shard still admits transactions below its GC watermark"
        );
        !shards.is_empty()
    }

    /// Takes in what a sync point once changed, as the log has it.
    pub(crate) fn fold(&mut self, diff: &CommandDiff) {
        let (Some(Scope::Full(route)), Some(bound)) = (&diff.scope, diff.execute_at) else { return };
        match diff.status {
            Some(Status::Applied) => drop(self.settle(route.ranges(), bound.hlc())),
            Some(Status::PreApplied) => {
                let shards: Vec<usize> = self.shards(route.ranges()).collect();
                for shard in shards {
                    self.unreadable[shard] = self.unreadable[shard].max(bound.hlc());
                }
                self.highest_unreadable = self.highest_unreadable.max(bound.hlc());
            }
            _ => drop(self.close(route.ranges(), bound.hlc())),
        }
    }

    /// Everything there is to say, one delta for each pair of bounds.
    pub(crate) fn to_diffs(&self) -> Vec<CommandDiff> {
        let shards = self.topology.shards().iter().enumerate();
        let both = shards.flat_map(|(at, shard)| {
            let of = |bound: Hlc, status| (bound > Hlc(0)).then(|| diff(&[shard.range], bound, status));
            [
                of(self.closed[at], Status::PreAccepted),
                of(self.settled[at], Status::Applied),
                of(self.unreadable[at], Status::PreApplied),
            ]
        });
        both.flatten().collect()
    }
}

/// The log of a store that is rebuilt from the others begins with these: everything below `settled` is in its rows, and so may be
/// what executed up to `latest`.
pub fn rebuilt(node: NodeId, ranges: &[Range], settled: Hlc, latest: Hlc) -> [(TxnId, CommandDiff); 2] {
    let (domain, kind) = (Domain::Range, TxnKind::ExclusiveSyncPoint);
    let shape = TxnShape { domain, kind, cardinality: Cardinality::Any, ..TxnShape::default() };
    let id = TxnId::new(Epoch(1), settled, node, shape);
    [(id, diff(ranges, settled, Status::Applied)), (id, diff(ranges, latest, Status::PreApplied))]
}

/// What the log keeps of a sync point.
pub(crate) fn diff(ranges: &[Range], bound: Hlc, status: Status) -> CommandDiff {
    CommandDiff {
        status: Some(status),
        scope: Some(Scope::Full(Route::of_ranges(ranges))),
        execute_at: Some(Timestamp::new(Epoch(0), bound, 0, NodeId(0))),
        ..CommandDiff::default()
    }
}

/// Whether nothing that `command` could still say matters below `bound`.
pub(crate) fn is_below(id: TxnId, command: &Command, bound: Hlc) -> bool {
    id.hlc() < bound && command.execute_at().is_none_or(|at| at.hlc() < bound)
}
