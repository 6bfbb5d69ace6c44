//! Reads a token range of a quorum table in two rounds.
//!
//! 1. In each shard, all but one of the replicas that the level requires send a fingerprint of each partition.
//! 2. The remaining replica runs the plan on the partitions for which it has the same fingerprint as all of them.
//!
//! That equals a read of each partition whose digests agree. Any other partition stays unread, and the client port reads
//! and repairs it alone. An index query lists its keys first. If a replica refuses or is slow, or a shard moves, the
//! coordinator only lists the keys.

use super::context::{Context, Origin};
use super::coordinator::{Coordinator, ReplicaOrder, fail};
use super::levels::Counting;
use super::{Effect, Failure, Outcome};
use protocol::message::{KeysListed, ListKeys, RangeDeps, RangePart, RangeRead, ReadRange};
use protocol::{Blob, Key, Micros, NodeId, NodeSet, Range, Timestamp, invariant};
use quorum_protocol::Consistency;
use quorum_protocol::codec::encoded;
use quorum_protocol::fingerprint::{self, Condition, Fingerprints, Task, UNKNOWN};
use quorum_protocol::hardened::Mutant;
use quorum_protocol::message::Message;
use std::collections::BTreeMap;

/// A round may take this part of the coordinator's timeout.
const TIMEOUT_SHARE: u64 = 2;

/// An index query that finds fewer partitions reads each alone.
const INDEXED_KEYS_MIN: usize = 16;

/// A range read of a client of this node.
#[derive(Clone, PartialEq, Debug)]
pub struct RangeRequest {
    /// The partitions.
    pub list: ListKeys,
    /// The plan of a page, which names one partition.
    pub body: Blob,
    /// The current time.
    pub at: Timestamp,
    /// The level of each partition's read.
    pub level: Consistency,
}

/// The part of one shard that is read, and the replicas that do so.
struct Share {
    range: Range,
    reader: NodeId,
    witnesses: NodeSet,
}

pub(super) struct RangeReading {
    ticket: u64,
    request: RangeRequest,
    /// In token order.
    shares: Vec<Share>,
    /// For an index query, the listed partitions.
    keys: Vec<Key>,
    /// The last key that all replies so far cover; `None` if they cover the range.
    through: Option<Key>,
    /// The fingerprints of all witnesses, and in the second round those on which they agree.
    fingerprints: Fingerprints,
    /// The highest cost of a witness's reply.
    witness_cost: u64,
    /// What the readers have found; `None` in the first round.
    found: Option<RangeRead>,
    waiting: NodeSet,
    deadline: Micros,
}

/// The range reads in flight, by the id of their current round. The client port limits their number.
pub(super) type RangeReadings = BTreeMap<u64, RangeReading>;

impl RangeReading {
    fn share_of(&self, key: &Key) -> Option<&Share> {
        let share = self.shares.get(self.shares.partition_point(|share| share.range.last() < key.routing));
        share.filter(|share| share.range.contains(key.routing))
    }

    fn message(&self, id: u64, takes: impl Fn(&Share) -> bool, task: Task) -> Message {
        let is_taken = |key: &&Key| self.share_of(key).is_some_and(&takes);
        let read = ReadRange {
            list: Box::new(ListKeys { index: None, ..self.request.list.clone() }),
            ranges: self.shares.iter().filter(|share| takes(share)).map(|share| share.range).collect(),
            keys: self.keys.iter().filter(is_taken).cloned().collect(),
            named: RangeDeps { through: self.through.clone(), ..RangeDeps::default() },
            body: if matches!(task, Task::Fingerprint) { Blob::default() } else { self.request.body.clone() },
            condition: Some(encoded(&Condition { at: self.request.at, task }).into()),
        };
        invariant!(self.keys.is_empty() == read.keys.is_empty(), "a replica of an index query reads only listed keys");
        Message::ReadRange { id, read: Box::new(read) }
    }

    /// Keeps one fingerprint of each partition: that of all its witnesses, or else [`UNKNOWN`].
    fn compare_witnesses(&mut self) {
        let mut all = std::mem::take(&mut self.fingerprints);
        all.retain(|(key, _)| self.through.as_ref().is_none_or(|last| key <= last));
        all.sort();
        for reports in all.chunk_by(|one, next| one.0 == next.0) {
            let (key, first) = &reports[0];
            let is_unanimous = self.share_of(key).is_some_and(|share| share.witnesses.len() == reports.len())
                && reports.iter().all(|(_, fingerprint)| fingerprint == first);
            self.fingerprints.push((key.clone(), if is_unanimous { *first } else { UNKNOWN }));
        }
    }

    /// Adds the partitions that the witnesses of `reader` have and that it lacks. See [`Task::ReadEqual`].
    fn with_lacking(&self, reader: NodeId, found: RangeRead) -> RangeRead {
        let is_own = |key: &&Key| self.share_of(key).is_some_and(|share| share.reader == reader);
        let mut expected = self.fingerprints.iter().map(|(key, _)| key).filter(is_own).peekable();
        let mut parts = Vec::with_capacity(found.parts.len());
        for part in found.parts {
            while let Some(key) = expected.next_if(|key| **key <= part.last) {
                if part.data.is_none() && *key != part.last {
                    parts.push(RangePart::unread(key.clone()));
                }
            }
            parts.push(part);
        }
        parts.extend(expected.cloned().map(RangePart::unread));
        RangeRead { parts, through: None }.up_to(found.through)
    }
}

impl Coordinator {
    pub(super) fn read_range(
        &mut self,
        context: &mut Context,
        ticket: u64,
        request: RangeRequest,
    ) -> Result<(), Failure> {
        if request.list.index.is_some() {
            return self.list(context, ticket, request.list.clone(), request.level, Some(Box::new(request)));
        }
        self.begin_range(context, ticket, request, KeysListed { keys: Vec::new(), is_all: true })
    }

    /// Goes on with an index query whose keys are listed.
    pub(super) fn read_listed(
        &mut self,
        context: &mut Context,
        ticket: u64,
        request: RangeRequest,
        listed: KeysListed,
    ) {
        if listed.keys.len() < INDEXED_KEYS_MIN {
            context.out.push(Effect::Answer(ticket, Outcome::Listed(listed)));
        } else if let Err(failure) = self.begin_range(context, ticket, request, listed) {
            fail(context, ticket, failure);
        }
    }

    fn begin_range(
        &mut self,
        context: &mut Context,
        ticket: u64,
        request: RangeRequest,
        KeysListed { keys, is_all }: KeysListed,
    ) -> Result<(), Failure> {
        let Some(mut shares) = self.shares(context, &request)? else {
            return self.list(context, ticket, request.list, request.level, None);
        };
        if !keys.is_empty() {
            shares.retain(|share| keys.iter().any(|key| share.range.contains(key.routing)));
        }
        let mut reading = RangeReading {
            ticket,
            request,
            through: keys.last().filter(|_| !is_all).cloned(),
            keys,
            fingerprints: Vec::new(),
            witness_cost: 0,
            found: None,
            waiting: shares.iter().flat_map(|share| share.witnesses.iter()).collect(),
            shares,
            deadline: Micros(0),
        };
        let id = begin_round(context, &mut reading);
        for node in reading.waiting.iter() {
            context.send_to(node, reading.message(id, |share| share.witnesses.contains(node), Task::Fingerprint));
        }
        self.advance_range(context, id, reading);
        Ok(())
    }

    /// Chooses the replicas of each shard. `None` during a move, when a read may have to write what it returns.
    fn shares(&self, context: &Context, request: &RangeRequest) -> Result<Option<Vec<Share>>, Failure> {
        let asked = request.list.range;
        let mut shares = Vec::new();
        for (_, shard) in context.config.topology.shards_in(asked) {
            if shard.is_moving() || shard.has_moved() {
                return Ok(None);
            }
            let demands = context.read_demands(asked.group, shard.nodes(), request.level)?;
            let required = demands.iter().map(|(_, required)| required).sum();
            let counted = demands.iter().flat_map(|(nodes, _)| nodes.iter());
            let mut live: ReplicaOrder = counted.filter(|node| context.is_live(*node)).collect();
            let own = context.config.id;
            live.sort_by_key(|node| {
                (self.is_avoided(context, *node), *node != own, context.distances.to(*node), !context.is_near(*node))
            });
            Counting::new(request.level, demands).drop_surplus(&mut live);
            let Some((reader, witnesses)) = live.get(..required).and_then(<[_]>::split_first) else {
                return Err(Failure::Unavailable { required, alive: live.len() });
            };
            let range =
                Range { start: shard.range.start.max(asked.start), end: shard.range.end.min(asked.end), ..asked };
            shares.push(Share { range, reader: *reader, witnesses: witnesses.iter().copied().collect() });
        }
        Ok(Some(shares))
    }

    pub(super) fn on_range_read(&mut self, context: &mut Context, (from, id): Origin, found: Option<RangeRead>) {
        let Some(mut reading) = self.ranges.remove(&id) else { return };
        if reading.waiting.contains(from) {
            if take_reply(context, &mut reading, from, found).is_none() {
                self.avoid(context, from);
                return self.list_instead(context, reading);
            }
            reading.waiting.remove(from);
        }
        self.advance_range(context, id, reading);
    }

    fn advance_range(&mut self, context: &mut Context, mut id: u64, mut reading: RangeReading) {
        if reading.waiting.is_empty() && reading.found.is_none() {
            reading.compare_witnesses();
            reading.found = Some(RangeRead { parts: Vec::new(), through: reading.through.clone() });
            reading.waiting = reading.shares.iter().map(|share| share.reader).collect();
            id = begin_round(context, &mut reading);
            for node in reading.waiting.iter() {
                context
                    .send_to(node, reading.message(id, |share| share.reader == node, task_of(context, &reading, node)));
            }
        }
        match reading.found.take_if(|_| reading.waiting.is_empty()) {
            Some(mut found) => {
                // The scan sizes its next ranges by the cost, and they must suit the witnesses too.
                let excess = reading.witness_cost.saturating_sub(cost_of(&found));
                if let Some(last) = found.parts.last_mut() {
                    last.cost += excess;
                }
                context.counts.range_reads += 1;
                context.out.push(Effect::Answer(reading.ticket, Outcome::RangeRead(found)));
            }
            None => drop(self.ranges.insert(id, reading)),
        }
    }

    fn list_instead(&mut self, context: &mut Context, RangeReading { ticket, request, .. }: RangeReading) {
        if let Err(failure) = self.list(context, ticket, request.list, request.level, None) {
            fail(context, ticket, failure);
        }
    }

    /// Stops waiting for replicas that are slow or have disconnected.
    pub(super) fn expire_ranges(&mut self, context: &mut Context) {
        for (id, reading) in std::mem::take(&mut self.ranges) {
            if context.now.mono < reading.deadline && reading.waiting.iter().all(|node| context.is_live(node)) {
                self.ranges.insert(id, reading);
                continue;
            }
            for node in reading.waiting.iter() {
                self.avoid(context, node);
            }
            self.list_instead(context, reading);
        }
    }
}

fn begin_round(context: &mut Context, reading: &mut RangeReading) -> u64 {
    reading.deadline = context.now.mono + Micros(context.config.timeout.0 / TIMEOUT_SHARE);
    context.next_id()
}

fn cost_of(found: &RangeRead) -> u64 {
    found.parts.iter().map(|part| part.cost).sum()
}

fn task_of(context: &Context, reading: &RangeReading, reader: NodeId) -> Task {
    let mut own = reading.shares.iter().filter(|share| share.reader == reader);
    if own.all(|share| share.witnesses.is_empty()) || context.crypto.has(Mutant::RangeReadIgnoresWitnesses) {
        return Task::ReadAll;
    }
    let is_own = |(key, _): &&(Key, u64)| reading.share_of(key).is_some_and(|share| share.reader == reader);
    Task::ReadEqual(reading.fingerprints.iter().filter(is_own).cloned().collect())
}

/// Returns `None` if the replica has refused.
fn take_reply(context: &Context, reading: &mut RangeReading, from: NodeId, found: Option<RangeRead>) -> Option<()> {
    let found = found?;
    match reading.found.take() {
        None => {
            reading.fingerprints.extend(fingerprint::decode(&found)?);
            reading.witness_cost = reading.witness_cost.max(cost_of(&found));
            reading.through = reading.through.take().into_iter().chain(found.through).min();
        }
        Some(others) if context.crypto.has(Mutant::RangeReadSkipsLacking) => reading.found = Some(others.join(found)),
        Some(others) => reading.found = Some(others.join(reading.with_lacking(from, found))),
    }
    Some(())
}
