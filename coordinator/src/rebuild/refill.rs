//! The part of a rebuild that depends on its bound: sync points up to the bound, and the copy of the rows.

use super::recovery::Recovery;
use super::survey::{END, LEAD};
use super::{Copied, PAUSE, Restored, Transfer, sources, without_wall};
use crate::{Coordinator, CoordinatorConfig, CoordinatorInput};
use protocol::message::{Message, Reply, ReplyVerb};
use protocol::{
    Effect, Effects, Epoch, Hlc, Hooks, Inbox, Machine, Micros, Mutant, NodeClock, NodeId, NodeSet, Range, Semantics,
    Topology, invariant,
};
use std::sync::Arc;

/// The clock starts up to this many microseconds above the bound, so that two attempts use different ids.
const OFFSET_MAX: u32 = 100_000;

pub(super) struct Refill<H> {
    node: NodeId,
    hooks: H,
    bound: Hlc,
    /// See [`CoordinatorConfig::sync_point_lag`].
    lag: Micros,
    max_clock_skew: Micros,
    /// It needs no durable reservation, because its ids only identify requests.
    clock: NodeClock,
    /// Runs the sync points.
    coordinator: Coordinator<H>,
    inbox: Inbox<CoordinatorInput>,
    next_sync_point: Micros,
    recovery: Recovery<H>,
    transfers: Vec<Transfer>,
    has_rows: bool,
}

impl<H: Hooks> Refill<H> {
    /// `bound` must be a multiple of the period.
    pub(super) fn new(
        config: &CoordinatorConfig,
        semantics: &Arc<dyn Semantics>,
        hooks: &H,
        bound: Hlc,
        nonce: u32,
    ) -> Self {
        let clock = NodeClock::new(config.node, Epoch(1), Hlc(bound.0 + u64::from(nonce % OFFSET_MAX)));
        clock.reserved(END);
        let mut this = Self {
            node: config.node,
            hooks: hooks.clone(),
            bound,
            lag: config.sync_point_lag,
            max_clock_skew: config.max_clock_skew,
            clock,
            coordinator: Coordinator::new(config.clone(), Arc::clone(semantics), hooks.clone()),
            inbox: Vec::new(),
            next_sync_point: Micros(0),
            recovery: Recovery::new(config, Arc::clone(semantics), hooks.clone(), bound),
            transfers: Vec::new(),
            has_rows: false,
        };
        this.plan_transfers(&config.topology);
        this
    }

    pub(super) fn set_topology(&mut self, topology: &Arc<Topology>) {
        self.plan_transfers(topology);
        self.recovery.set_topology(Arc::clone(topology));
        self.inbox.push(CoordinatorInput::Topology(Arc::clone(topology)));
    }

    /// Keeps one transfer for each set of sources.
    fn plan_transfers(&mut self, topology: &Topology) {
        let mut old = std::mem::take(&mut self.transfers);
        let mut by_sources: Vec<(NodeSet, Vec<Range>)> = Vec::new();
        for shard in topology.shards().iter().filter(|shard| shard.has_voter(self.node)) {
            let mut sources = sources(shard, self.node);
            if !self.hooks.mutant(Mutant::RebuildCopiesFromBlamed) {
                sources = topology.blames().sources(shard.range, sources);
            }
            match by_sources.iter_mut().find(|(known, _)| *known == sources) {
                Some((_, ranges)) => ranges.push(shard.range),
                None => by_sources.push((sources, vec![shard.range])),
            }
        }
        for (sources, ranges) in by_sources {
            let others: Vec<NodeId> = sources.iter().collect();
            let transfer = match old.iter().position(|transfer| transfer.is_of(&ranges, &others)) {
                Some(at) => old.swap_remove(at),
                None => Transfer::new(ranges, others, self.bound),
            };
            self.transfers.push(transfer);
        }
    }

    pub(super) fn on_message(&mut self, from: NodeId, message: Message, copied: &mut Vec<Copied>) {
        match message {
            Message::Request(request) => self.recovery.on_request(request),
            Message::Reply(reply) => self.on_reply(from, reply, copied),
            Message::InformDurable(_)
            | Message::InformTraced(_)
            | Message::Delegate(_)
            | Message::InformDelegated(_) => {}
        }
    }

    fn on_reply(&mut self, from: NodeId, reply: Reply, copied: &mut Vec<Copied>) {
        if reply.txn_id.kind().is_sync_point() {
            return self.inbox.push(CoordinatorInput::Reply { from, reply });
        }
        let Some(transfer) = self.transfers.iter_mut().find(|transfer| transfer.has_asked(reply.txn_id)) else {
            return self.recovery.on_reply(from, reply);
        };
        // A page counts only if the sender's GC watermark has reached the bound.
        match reply.verb {
            ReplyVerb::EntriesFetched(page) if page.gc_before >= self.bound => {
                transfer.take_entries(from, page, copied);
            }
            _ => return,
        }
        self.has_rows = true;
    }

    /// Starts sync points if they are due, and returns their bound. `time` is the reading of the slowest peer's clock.
    pub(super) fn sync(&mut self, now: Micros, time: Hlc) -> Option<Hlc> {
        if now < self.next_sync_point {
            return None;
        }
        self.next_sync_point = now + PAUSE;
        self.recovery.raise_limit(Hlc(time.0.saturating_add((self.max_clock_skew + LEAD).0)));
        // Like any sync point, they trail the clocks, so that replicas reject no transaction of a waiting client.
        let bound = self.bound.min(Hlc(time.0.saturating_sub(self.lag.0)));
        let ranges = self.transfers.iter().flat_map(|transfer| transfer.ranges()).copied().collect();
        self.inbox.push(CoordinatorInput::SyncPointWithout { bound, ranges });
        Some(bound)
    }

    /// Sends the next requests.
    pub(super) fn turn(&mut self, now: Micros, ballots: &NodeClock, peers: &NodeSet, out: &mut Effects) {
        let now = without_wall(now);
        let mut effects = Effects::default();
        self.coordinator.turn(now, &self.clock, std::mem::take(&mut self.inbox), &mut effects);
        self.recovery.turn(now, ballots, &mut effects);
        for effect in effects.drain() {
            match effect {
                Effect::Send { mut to, message } => {
                    to.remove(self.node);
                    out.push(Effect::Send { to, message });
                }
                Effect::Fatal { .. } => out.push(effect),
                // The node has neither stores nor clients.
                _ => {}
            }
        }
        for transfer in &mut self.transfers {
            transfer.ask(now, &self.clock, peers, out);
        }
    }

    pub(super) fn bound(&self) -> Hlc {
        self.bound
    }

    /// Skips the request ids of earlier attempts, unless they are too far ahead for this attempt to reach them.
    pub(super) fn resume_above(&self, issued: Hlc) {
        if issued.0 <= self.bound.0 + self.max_clock_skew.0 {
            self.clock.hear(issued);
        }
    }

    /// The highest id that the rebuild has used.
    pub(super) fn reserved(&self) -> Hlc {
        let reserved = self.clock.last();
        invariant!(reserved >= self.bound, "a rebuilt node never issues an id of its lost journal again");
        reserved
    }

    /// See [`Recovery::reject_before`].
    pub(super) fn reject_before(&self) -> Hlc {
        self.recovery.reject_before()
    }

    /// Whether a page has been accepted under this bound.
    pub(super) fn has_rows(&self) -> bool {
        self.has_rows
    }

    /// Whether every shard has begun to arrive.
    pub(super) fn has_started_all(&self) -> bool {
        self.transfers.iter().all(Transfer::has_started)
    }

    /// The replicas of the incomplete shards.
    pub(super) fn sources(&self) -> NodeSet {
        let incomplete = self.transfers.iter().filter(|transfer| transfer.result().is_none());
        incomplete.flat_map(|transfer| transfer.sources()).copied().collect()
    }

    /// Returns the initial watermarks once all rows have arrived.
    pub(super) fn restored(&self) -> Option<Vec<Restored>> {
        let restored = |transfer: &Transfer| {
            let (ranges, latest) = transfer.result()?;
            invariant!(latest >= self.bound, "the read watermark of a rebuilt shard is not below its GC watermark");
            Some(Restored { ranges: ranges.to_vec(), gc_before: self.bound, latest })
        };
        self.transfers.iter().map(restored).collect()
    }
}
