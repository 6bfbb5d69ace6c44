//! A consumer of the feed, which reads through any node while the faults go on (T-FEED).
//!
//! The history is every write that any replica applies. Below the consumer's cursor, the feed must have returned exactly
//! that history, now and for ever. Once the faults are over, it must reach the end of it. After the loss of a
//! shard's only replica it must report a gap, and the consumer starts again after that.

mod snapshots;

use super::{Event, World, stream};
use crate::checker::Rng;
use crate::hooks::SimHooks;
use crate::options::TICK;
use ::feed::{Batch, Env, Error, Tail};
use protocol::message::Reply;
use protocol::{
    Bytes, ChangeKey, ChangeKind, ChangeLog, Hlc, Key, NodeId, Range, Shard, TableId, Timestamp, first_time_at,
};
use snapshots::{SnapshotEvent, Snapshots};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The reads without progress after which the feed counts as stuck, once the faults are over.
const FUTILE_READS_MAX: u32 = 30;

/// The reads after which the consumer waits for the end of the faults. A rebuild gets as many again.
const READS_MAX: u64 = 200;

pub(super) enum FeedEvent {
    /// Start a read, and plan the next.
    Poll,
    /// The timer of the read with this number.
    Due(u64),
    /// With its sender and its recipient.
    Reply(NodeId, NodeId, Box<Reply>),
    Snapshot(SnapshotEvent),
}

impl FeedEvent {
    pub(super) fn is_planned(&self) -> bool {
        matches!(
            self,
            Self::Poll | Self::Snapshot(SnapshotEvent::Open | SnapshotEvent::Next(_) | SnapshotEvent::Survey(_))
        )
    }
}

struct Reading {
    node: NodeId,
    incarnation: u32,
    tail: Tail,
    is_armed: bool,
}

pub(super) struct Consumer {
    rng: Rng,
    cursor: Timestamp,
    /// The history by encoded key.
    applied: BTreeMap<Bytes, Bytes>,
    reading: Option<Reading>,
    reads: u64,
    /// The shards that have lost their only replica, until the feed has reported that.
    lost: Vec<Range>,
    /// The changes that those had.
    lost_changes: Vec<Bytes>,
    /// A table that the consumer does not read.
    left_out: Option<TableId>,
    /// As in a node, their requests travel with those of the feed.
    snapshots: Snapshots,
}

impl Consumer {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            rng: stream(seed, 110),
            cursor: first_time_at(Hlc(0)),
            applied: BTreeMap::new(),
            reading: None,
            reads: 0,
            lost: Vec::new(),
            lost_changes: Vec::new(),
            left_out: None,
            snapshots: Snapshots::new(seed),
        }
    }
}

fn position(at: Timestamp) -> Bytes {
    ChangeLog::Rows.position(at).key.partition
}

impl World<'_> {
    pub(super) fn plan_feed(&mut self) {
        self.plan_snapshots();
        if self.options.has_feed && self.options.txn_count > 0 {
            self.after(0, Event::Feed(FeedEvent::Poll));
        }
    }

    pub(super) fn on_feed_event(&mut self, event: FeedEvent) {
        if let FeedEvent::Reply(from, to, reply) = &event {
            self.on_snapshot_reply(*from, *to, reply);
        }
        match event {
            FeedEvent::Snapshot(event) => self.on_snapshot_event(event),
            FeedEvent::Poll => {
                let up = Vec::from_iter(self.nodes.iter().filter(|node| node.is_up).map(|node| node.id));
                // A consumer also gives a slow read up, and turns to another node.
                if (self.consumer.reading.is_none() || self.consumer.rng.percent(20)) && !up.is_empty() {
                    let node = up[self.consumer.rng.index(up.len())];
                    self.read_feed(node);
                }
                // Long pauses let the consumer fall behind a move or a rebuild.
                let span = self.options.fault_end.max(200);
                let longest = if self.consumer.rng.percent(3) { span / 2 } else { span / 20 };
                let pause = 1 + self.consumer.rng.below(longest);
                if self.rebuilding.is_some() && self.consumer.reads < 2 * READS_MAX {
                    self.after(pause * 10, Event::Feed(FeedEvent::Poll));
                } else if self.fault_time() < 2 * span * TICK && self.consumer.reads < READS_MAX {
                    self.after(pause, Event::Feed(FeedEvent::Poll));
                }
            }
            FeedEvent::Reply(from, to, reply) if self.capture.is_some() => self.on_resolved_page(from, to, &reply),
            FeedEvent::Reply(from, to, reply) => self.on_feed_reply(from, to, *reply),
            FeedEvent::Due(number) => {
                if let Some(reading) = self.consumer.reading.as_mut().filter(|_| number == self.consumer.reads) {
                    reading.is_armed = false;
                    self.advance_feed();
                }
            }
        }
    }

    /// Runs `step` with what `node` knows, and sends its requests. Half of the time it takes every node for up.
    fn with_env<T>(&mut self, node: NodeId, step: impl FnOnce(&mut Env<'_, SimHooks>) -> T) -> T {
        let mut nodes = self.options.node_ids();
        let first = self.consumer.rng.index(nodes.len());
        nodes.rotate_left(first);
        let is_scripted = self.options.txn_count == 0;
        if !is_scripted && self.consumer.rng.percent(50) {
            nodes.retain(|other| self.nodes[other.0 as usize - 1].is_up);
        }
        if !self.changes.lost_region.is_empty() {
            // As on a real node. The bound on an outage has no time for requests to nodes that are known to be down.
            let now = self.nodes[node.0 as usize - 1].now(self.time);
            let statuses = self.host(node).agent.statuses(now);
            nodes.retain(|other| statuses.get(other).is_some_and(|status| status.is_able));
        }
        let hooks = SimHooks::with_mutant(self.options.mutant);
        let time = self.time;
        let distances = &self.detectors.distances(node).clone();
        let state = self.node(node);
        let topology = Arc::clone(&state.topology);
        let clock = &state.workers[0].clock;
        let mut env = Env {
            now: state.now(time),
            clock,
            topology: &topology,
            nodes: &nodes,
            distances,
            hooks: &hooks,
            out: Vec::new(),
        };
        let result = step(&mut env);
        for (to, message) in env.out {
            self.send(node, to, &message);
        }
        result
    }

    /// Starts to read up to the clock of `node`. There is no delay, so that transactions race with the read.
    pub(crate) fn read_feed(&mut self, node: NodeId) {
        let groups = std::iter::once(self.options.group()).chain(self.tables_group());
        let scope = (groups.map(Range::whole).collect(), self.tables_of_feed());
        let from = self.consumer.cursor;
        let bytes = [1, 200, 1 << 20][self.consumer.rng.index(3)];
        let start = |env: &mut Env<'_, SimHooks>| {
            Tail::start(ChangeLog::Rows, scope, (from, env.clock.read(env.now)), bytes, env)
        };
        let Ok(tail) = self.with_env(node, start) else { return };
        self.consumer.reads += 1;
        self.consumer.reading = Some(Reading { node, incarnation: self.node(node).incarnation, tail, is_armed: false });
        self.advance_feed();
    }

    /// From now on the consumer names its tables, and this is not among them. It must have no change yet.
    pub(super) fn leave_out_of_feed(&mut self, table: TableId) {
        self.consumer.left_out = Some(table);
        self.consumer.reading = None;
    }

    /// See [`protocol::message::ReadResolved::tables`].
    fn tables_of_feed(&self) -> Vec<TableId> {
        let Some(left_out) = self.consumer.left_out else { return Vec::new() };
        let written = self.consumer.applied.keys().filter_map(|key| Some(ChangeKey::decode(key)?.table));
        let mut tables = BTreeSet::from_iter(self.newest_schema().tables().map(|(_, table)| table.id).chain(written));
        tables.extend([crate::list_append::table(), cql_txn::REQUESTS_TABLE]);
        tables.remove(&left_out);
        Vec::from_iter(tables)
    }

    fn on_feed_reply(&mut self, from: NodeId, to: NodeId, reply: Reply) {
        if let Some(reading) = self.consumer.reading.as_mut().filter(|reading| reading.node == to) {
            reading.tail.take(from, reply);
            self.advance_feed();
        }
    }

    fn advance_feed(&mut self) {
        let Some(mut reading) = self.consumer.reading.take() else { return };
        if !self.is_alive(reading.node, reading.incarnation) {
            return;
        }
        let step =
            |env: &mut Env<'_, SimHooks>| (reading.tail.advance(env), reading.tail.due(env.now.mono) - env.now.mono);
        match self.with_env(reading.node, step) {
            (Some(Ok(batch)), _) => self.check_batch(batch),
            (Some(Err(Error::Gap(end))), _) => self.start_after_gap(end),
            (Some(Err(_)), _) => self.counters.add("feed read failed", 1),
            (None, wait) => {
                if !std::mem::replace(&mut reading.is_armed, true) {
                    self.at(self.time + wait.0.max(TICK), Event::Feed(FeedEvent::Due(self.consumer.reads)));
                }
                self.consumer.reading = Some(reading);
            }
        }
    }

    fn check_batch(&mut self, Batch { changes, through }: Batch) {
        let from = std::mem::replace(&mut self.consumer.cursor, through);
        let history = self.consumer.applied.range(position(from)..position(through));
        let history = Vec::from_iter(history.map(|(key, write)| (key.clone(), write.clone())));
        self.counters.add("feed change", changes.len() as u64);
        if self.is_faulty() || self.nodes.iter().any(|node| node.is_lost) {
            self.counters.add("feed change during faults", changes.len() as u64);
        }
        if self.rebuilding.is_some() {
            self.counters.add("feed change during a rebuild", changes.len() as u64);
        }
        if history != changes {
            let times = |all: &[(Bytes, Bytes)]| {
                Vec::from_iter(all.iter().map(|(key, _)| ChangeKey::decode(key).map(|key| key.at)))
            };
            let verdict = format!(
                "from {from} to {through} the feed has {:?}, and the history {:?}",
                times(&changes),
                times(&history)
            );
            self.ghost.violate("T-FEED", verdict);
        }
    }

    pub(super) fn record_for_feed(&mut self, at: Timestamp, writes: &[(Key, Bytes)]) {
        self.consumer.snapshots.record(at, writes);
        let is_of_batch = |key: &Key, write: &Bytes| self.options.has_feed && crate::rows::is_of_batch(key, write);
        let read = writes.iter().filter(|(key, _)| Some(key.table) != self.consumer.left_out);
        for (key, write) in read.filter(|(key, write)| self.options.captures(key) || is_of_batch(key, write)) {
            let change = ChangeKey::new(ChangeKind::Rows, at, key).encode();
            if self.consumer.applied.insert(change, write.clone()).is_none() && at < self.consumer.cursor {
                self.ghost.violate("T-FEED", format!("{key:?} is written at {at}, which the feed has passed"));
            }
        }
    }

    /// The only replica of `ranges` has lost its rows, and its changes with them.
    pub(super) fn expect_gap(&mut self, ranges: &[Range]) {
        self.consumer.snapshots.lost.extend(ranges);
        if !self.options.has_feed {
            return;
        }
        let is_lost = |key: ChangeKey<'_>| ranges.iter().any(|range| range.contains(key.routing));
        let changes = self.consumer.applied.keys().filter(|key| ChangeKey::decode(key).is_some_and(is_lost));
        self.consumer.lost_changes.extend(changes.cloned());
        self.consumer.lost.extend(ranges);
    }

    /// Continues like a consumer with a new snapshot, which has none of the lost writes.
    fn start_after_gap(&mut self, end: Hlc) {
        self.counters.add("feed gap", 1);
        if std::mem::take(&mut self.consumer.lost).is_empty() {
            self.ghost.violate("T-FEED", format!("the feed reports a gap up to {end:?}, and nothing is lost"));
        }
        for change in std::mem::take(&mut self.consumer.lost_changes) {
            self.consumer.applied.remove(&change);
        }
        self.consumer.cursor = first_time_at(end);
    }

    /// Whether the consumer has had all changes below `time`. If not, it reads through `node`.
    pub(super) fn has_feed_reached(&mut self, time: Hlc, node: NodeId) -> bool {
        let has_reached = self.consumer.cursor.hlc() >= time;
        if !has_reached && self.consumer.reading.as_ref().is_none_or(|of| self.changes.lost_region.contains(of.node)) {
            self.read_feed(node);
        }
        has_reached
    }

    /// Whether the consumer has the whole history, and knows of every loss.
    fn has_whole_feed(&self) -> bool {
        self.consumer.lost.is_empty() && self.consumer.applied.range(position(self.consumer.cursor)..).next().is_none()
    }

    /// Whether a shard lacks more replicas for good than the manual allows the feed. It then waits until they are fenced,
    /// which only runs with a changing topology do.
    fn lacks_feed_replicas(&self) -> bool {
        let lacks = |shard: &Shard| {
            let missing = shard.nodes().iter().filter(|node| !self.nodes[node.0 as usize - 1].is_up).count();
            missing > if shard.nodes().len() <= 5 { 1 } else { 2 }
        };
        self.hosts.is_empty() && self.options.topology.shards().iter().any(lacks)
    }

    pub(super) fn finish_feed(&mut self) {
        self.finish_snapshots();
        let mut futile = 0;
        while !self.has_whole_feed() && self.ghost.violation.is_none() {
            let up = Vec::from_iter(self.nodes.iter().filter(|node| node.is_up).map(|node| node.id));
            let before = self.consumer.applied.range(position(self.consumer.cursor)..).count();
            // A slow clock gets past the last write in time.
            self.run_until(self.time + (futile as u64 * futile as u64 * 20) * TICK);
            self.read_feed(up[futile as usize % up.len()]);
            self.run();
            futile += u32::from(self.consumer.applied.range(position(self.consumer.cursor)..).count() == before);
            if futile >= FUTILE_READS_MAX {
                if self.lacks_feed_replicas() {
                    self.counters.add("feed waits for lost replicas", 1);
                } else if !self.options.recovery_can_starve() {
                    self.ghost.violate(
                        "T-FEED",
                        format!("the feed stays at {} when all faults are over", self.consumer.cursor),
                    );
                }
                return;
            }
        }
    }
}
