//! Rebuilds a node that lost its disk. The node has lost its votes, so it must not vote until the rebuild ends.
//!
//! 1. The other nodes report a bound above every id that the node may have issued or voted on (`survey.rs`).
//! 2. The other replicas finish every transaction below the bound, and advance their GC watermark to it. Each of those
//!    is then applied or can never commit. The rebuild recovers those that have no quorum without the node
//!    (`recovery.rs`).
//! 3. The node copies the rows (`refill.rs`) and starts its journal with that watermark, which makes it equivalent to a
//!    replica that garbage-collected the same history.
//!
//! The bound may fall before rows have been copied, but never below a sync point that the rebuild has started. The other
//! replicas may have collected everything below that without the node, whose rows then include it too. A node with a lower
//! watermark would report such a transaction as unknown, and a recovery would conclude that it never committed.
//!
//! No step reads this node's wall clock. A peer's wrong clock can delay the rebuild, but cannot lower the bound.
//!
//! A shard that had no other replica starts empty. Its watermark tells other shards that the transactions below it are
//! applied there or can never commit, and nothing is left to make that true. So the rebuild of such a node also waits
//! until all other shards that have a quorum have finished those transactions; `machine/lost.rs` covers the rest.
//! It also records a gap in the shard's changes, so that the feed
//! refuses every cursor from before the loss. Those are below the bound, because a peer has resolved their time.
//!
//! Step 1 asks every member that is not fenced, because any of them may have issued an id that the node voted on. While
//! a fenced member has not answered, `max_clock_skew` is added, because that member may still coordinate. The copy of
//! step 3 may include later writes, so the node serves reads only above the latest execution time in it.

mod recovery;
mod refill;
mod survey;
mod transfer;
mod waiting;

pub use transfer::{Copied, Transfer};
pub use waiting::Waiting;

use crate::CoordinatorConfig;
use protocol::message::Message;
use protocol::{
    Effects, Entry, Hlc, Hooks, Micros, Mutant, NodeClock, NodeId, NodeSet, Now, Range, Semantics, Shard, Topology,
    gap_key,
};
use refill::Refill;
use std::sync::Arc;
use survey::Survey;

/// Interval between the rounds of the survey, and between sync points.
const PAUSE: Micros = Micros::from_millis(500);

/// The initial watermarks of some rebuilt shards. `command_store::rebuilt` turns them into journal records.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Restored {
    /// The shards.
    pub ranges: Vec<Range>,
    /// The GC watermark. The copied rows include every transaction below it.
    pub gc_before: Hlc,
    /// No write in the copied rows executed later than this.
    pub latest: Hlc,
}

/// What the new journal of a rebuilt node starts with.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Rebuilt {
    /// The initial watermarks.
    pub restored: Vec<Restored>,
    /// The first clock reservation. It covers the ids of the lost journal, and those of the rebuild's requests.
    pub reserved: Hlc,
    /// The admission watermark of all restored shards. The rebuild may have invalidated a transaction below it.
    pub reject_before: Hlc,
    /// The shards that start empty, because no other replica had their rows.
    pub lost: Vec<Range>,
    /// The bound of the rebuild, to journal with such shards.
    pub lost_before: Option<Hlc>,
    /// The gaps in the changes of those shards. They are the last entries to store with the copied rows.
    pub gaps: Vec<Copied>,
}

/// The state machine that rebuilds one node.
pub struct Rebuild<H> {
    config: CoordinatorConfig,
    semantics: Arc<dyn Semantics>,
    hooks: H,
    nonce: u32,
    /// Issues the ballots of all attempts.
    ballots: NodeClock,
    /// The peers that have admitted this node.
    peers: NodeSet,
    survey: Survey,
    /// Present once the bound is known.
    refill: Option<Refill<H>>,
    /// The highest request id that an earlier attempt has used.
    issued: Hlc,
    /// The highest bound of the sync points so far. It trails the peers' clocks.
    synced: Hlc,
    /// The admission watermark that the refills with earlier bounds need.
    reject_before: Hlc,
    copied: Vec<Copied>,
}

impl<H: Hooks> Rebuild<H> {
    /// Starts a rebuild. `nonce` is a random number, which keeps its requests and ballots apart from those of earlier
    /// processes.
    pub fn new(config: CoordinatorConfig, semantics: Arc<dyn Semantics>, hooks: H, nonce: u32) -> Self {
        let survey = Survey::new(config.clone(), nonce);
        Self {
            ballots: NodeClock::for_rebuild(config.node, nonce),
            config,
            semantics,
            hooks,
            nonce,
            peers: NodeSet::new(),
            survey,
            refill: None,
            issued: Hlc(0),
            synced: Hlc(0),
            reject_before: Hlc(0),
            copied: Vec::new(),
        }
    }

    /// The topology in use.
    pub fn topology(&self) -> &Topology {
        &self.config.topology
    }

    /// Follows a newer topology. The transfers of unchanged shards continue.
    pub fn set_topology(&mut self, topology: Arc<Topology>) {
        self.survey.set_topology(Arc::clone(&topology));
        if let Some(refill) = &mut self.refill {
            refill.set_topology(&topology);
        }
        self.config.topology = topology;
    }

    /// Records that `peer` has admitted this node. Only such peers are asked for the bound and for rows.
    pub fn add_peer(&mut self, peer: NodeId) {
        self.peers.insert(peer);
    }

    /// What [`Self::add_peer`] has recorded.
    pub fn peers(&self) -> &NodeSet {
        &self.peers
    }

    /// Processes messages and sends the next requests. The host must also call this periodically, to trigger retries.
    /// The effects are `Send` and `Fatal`.
    pub fn turn(&mut self, now: Now, messages: Vec<(NodeId, Message)>, out: &mut Effects) {
        for (from, message) in messages {
            match (message, &mut self.refill) {
                (Message::Reply(reply), _) if self.survey.has_asked(reply.txn_id) => {
                    self.survey.on_reply(now.mono, from, reply.verb);
                }
                (message, Some(refill)) => refill.on_message(from, message, &mut self.copied),
                (_, None) => {}
            }
        }
        self.follow_bound(now);
        let is_syncing = !self.is_only_copying();
        if is_syncing {
            self.survey.ask(now.mono, &self.peers, out);
        }
        let Some(refill) = &mut self.refill else { return };
        if is_syncing {
            self.synced = self.synced.max(refill.sync(now.mono, self.survey.slowest().1).unwrap_or_default());
        }
        refill.turn(now.mono, &self.ballots, &self.peers, out);
    }

    /// Whether the other nodes have done their part. The copy may take hours, in which their counts keep growing.
    fn is_only_copying(&self) -> bool {
        let Some(refill) = &self.refill else { return false };
        // Only a shard that starts empty depends on the watermarks of shards that this node lacks.
        let shards = self.config.topology.shards();
        let ignores_others = shards.iter().any(|shard| shard.is_stalled) && self.lost().is_empty();
        refill.has_started_all() && (ignores_others || self.survey.watermarks_below(refill.bound()).is_empty())
    }

    /// Starts again whenever the bound changes, until rows have been copied under it. It falls, for example, when the
    /// replicas invalidate a transaction that the node began with a fast clock, or when a peer leaves the cluster.
    fn follow_bound(&mut self, now: Now) {
        let bound = if self.hooks.mutant(Mutant::RebuiltAtOnce) {
            Some(Hlc(0))
        } else if self.hooks.mutant(Mutant::RebuildTrustsOwnClock) {
            self.refill.as_ref().map(Refill::bound).or(Some(Hlc(now.wall.0 + protocol::RESERVATION.0)))
        } else {
            self.survey.bound().map(|(_, bound)| bound.max(self.synced))
        };
        let bound = bound.map(|bound| Hlc(bound.0.next_multiple_of(self.config.period.0)));
        if self.refill.as_ref().is_some_and(|refill| refill.has_rows() || Some(refill.bound()) == bound) {
            return;
        }
        if let Some(old) = &self.refill {
            self.reject_before = self.reject_before.max(old.reject_before());
            self.issued = self.issued.max(old.reserved());
        }
        self.refill = bound.map(|bound| Refill::new(&self.config, &self.semantics, &self.hooks, bound, self.nonce));
        if let Some(refill) = &self.refill {
            refill.resume_above(self.issued);
        }
    }

    /// Takes the data received since the last call. An entry may arrive more than once.
    pub fn take_copied(&mut self) -> Vec<Copied> {
        std::mem::take(&mut self.copied)
    }

    /// The shards whose rows only this node had.
    pub fn lost(&self) -> Vec<Range> {
        let shards = self.config.topology.shards().iter();
        shards.filter(|shard| is_lost(shard, self.config.node)).map(|shard| shard.range).collect()
    }

    /// The result, once all rows have arrived.
    pub fn result(&self) -> Option<Rebuilt> {
        let refill = self.refill.as_ref()?;
        let restored = refill.restored()?;
        let lost = self.lost();
        if !lost.is_empty() && !self.survey.watermarks_below(refill.bound()).is_empty() {
            return None;
        }
        let reject_before = self.reject_before.max(refill.reject_before()).max(refill.bound());
        let recorded = lost.iter().filter(|_| !self.hooks.mutant(Mutant::FeedHidesGap));
        let gaps = recorded.map(|shard| (gap_key(*shard, Hlc(refill.bound().0 + 1)), Entry::default())).collect();
        let is_marked = !lost.is_empty() && !self.hooks.mutant(Mutant::LossUnmarked);
        let lost_before = is_marked.then(|| refill.bound());
        Some(Rebuilt { restored, reserved: refill.reserved(), reject_before, lost, lost_before, gaps })
    }

    /// What the rebuild waits for while it has no result.
    pub fn waiting(&self, now: Micros) -> Waiting {
        let silent = self.survey.silent(now);
        let Some(refill) = &self.refill else { return Waiting::Answers(silent) };
        let bound = refill.bound();
        let behind = self.survey.watermarks_below(bound);
        if !silent.is_empty() && !self.is_only_copying() {
            return Waiting::Answers(silent);
        }
        if behind.is_empty() || self.is_only_copying() {
            return Waiting::Rows(refill.sources());
        }
        let (slow, time) = self.survey.slowest();
        let ahead = Micros(bound.0) - Micros(time.0);
        // A fenced node that does not answer adds one skew to the bound, and the clocks may differ by another.
        let usual = self.config.max_clock_skew + self.config.max_clock_skew + survey::LEAD + survey::LEAD;
        if let Some((fast, _)) = self.survey.bound().filter(|_| ahead > usual) {
            return Waiting::Clocks { fast, slow, ahead };
        }
        let left = Micros(bound.0) + self.config.sync_point_lag - Micros(time.0);
        if left > Micros(0) {
            return Waiting::Time(left);
        }
        let topology = &self.config.topology;
        let mut fenced = topology.map().fenced.clone();
        fenced.remove(self.config.node);
        let is_stalled = !fenced.is_empty() && topology.shards().iter().any(|shard| shard.is_stalled);
        match self.survey.most_unfinished(bound) {
            Some(_) if is_stalled => Waiting::Fenced(fenced),
            Some((node, count)) => Waiting::Transactions { node, count },
            None => Waiting::Watermarks(behind),
        }
    }
}

/// The replicas of `shard` that have its rows, other than `node`.
fn sources(shard: &Shard, node: NodeId) -> NodeSet {
    let mut sources = shard.latest().current.voters();
    sources.remove(node);
    sources
}

/// Whether only `node` had the rows of `shard`.
fn is_lost(shard: &Shard, node: NodeId) -> bool {
    sources(shard, node).is_empty()
}

/// The time that the rebuild's own clocks are given. They count up from their start, whatever the wall clock says.
const fn without_wall(mono: Micros) -> Now {
    Now { mono, wall: Micros(0) }
}
