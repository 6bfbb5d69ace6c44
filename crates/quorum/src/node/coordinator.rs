//! The requests that this node coordinates for its own clients, or relays for verifying ones.

use super::batches::{Batches, Client};
use super::checking::Checked;
use super::context::{Context, Origin};
use super::hints::Hints;
use super::levels::Counting;
use super::pages::Pages;
use super::quorums::Quorums;
use super::range::{RangeReadings, RangeRequest};
use super::read::Reading;
use super::read_memory::ReadMemory;
use super::shared_proxy::Relaying;
use super::write::{Then, Writing};
use super::{Effect, Failure, Outcome, Submission};
use cql_txn::Storage;
use protocol::message::{KeysListed, ListKeys};
use protocol::{Bytes, Entry, Key, Micros, NodeId, NodeSet, invariant, paranoid};
use quorum_protocol::codec::encoded;
use quorum_protocol::message::{Cause, Message, Read, Reply, Response, Write};
use quorum_protocol::{Consistency, Query};
use rustc_hash::FxHashMap;
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The most requests in flight, including answered writes that still wait for a replica.
const OPERATIONS_MAX: usize = 1 << 18;

/// The most responses that wait for the host to verify them. The node verifies further ones itself, which slows it.
const CHECKING_MAX: usize = 1024;

/// After this long and their round trip, a read stops waiting for the replicas that it chose.
const SPECULATION: Micros = Micros::from_millis(50);

/// How long reads prefer other replicas after one was slow or differed.
const AVOIDANCE: Micros = Micros::from_secs(1);

const DROPPED: &str = "the hardened table was dropped";

/// Replicas, in the order in which they are preferred.
pub(super) type ReplicaOrder = SmallVec<NodeId, 8>;

pub(super) enum Operation {
    Write(Writing),
    Read(Reading),
    SharedRead(Relaying),
    List(Listing),
}

pub(super) struct Listing {
    ticket: u64,
    /// The replicas of each shard, and how many of them must answer.
    shards: Vec<(NodeSet, usize)>,
    answered: NodeSet,
    keys: KeysListed,
    /// The index query that reads the keys next.
    then: Option<Box<RangeRequest>>,
}

impl Listing {
    /// Returns whether too few replicas remain.
    fn on_dropped(&mut self, node: NodeId) -> bool {
        if self.answered.contains(node) {
            return false;
        }
        for (nodes, _) in &mut self.shards {
            nodes.remove(node);
        }
        self.shards.iter().any(|(nodes, required)| nodes.len() < *required)
    }
}

#[derive(Default)]
pub(super) struct Coordinator {
    operations: FxHashMap<u64, Operation>,
    /// Ids in the order of their times. They may name operations that have ended.
    deadlines: VecDeque<(Micros, u64)>,
    /// The same, for each distance that an operation may have to wait for.
    speculations: BTreeMap<Micros, VecDeque<(Micros, u64)>>,
    avoided_until: BTreeMap<NodeId, Micros>,
    pub(super) ranges: RangeReadings,
    /// The operations and replicas whose responses the host is verifying.
    checking: BTreeSet<(u64, NodeId)>,
    pub(super) memory: ReadMemory,
    pub(super) hints: Hints,
    pub(super) pages: Pages,
    pub(super) batches: Batches,
}

/// The replicas that serve reads of `key`, how many of them `consistency` requires, and how they count.
fn readers(context: &Context, key: &Key, consistency: Consistency) -> Result<(ReplicaOrder, usize, Counting), Failure> {
    let (replicas, required, counting) = if Storage::is_hardened(key.table) {
        let (replicas, required) = hardened_placement(context, key).ok_or(Failure::Invalid(DROPPED))?;
        (replicas, required, Counting::default())
    } else {
        let shard = context.config.topology.shard_of(key.routing);
        let nodes = shard.map(|shard| shard.nodes().clone()).unwrap_or_default();
        let demands = context.read_demands(key.routing.group, &nodes, consistency)?;
        let mut replicas: ReplicaOrder = demands.iter().flat_map(|(nodes, _)| nodes.iter()).collect();
        let first = key.routing.token.0.cast_unsigned() >> 8;
        let first = first.checked_rem(replicas.len() as u64).unwrap_or(0) as usize;
        replicas.rotate_left(first);
        replicas.sort_by_key(|node| (context.distances.to(*node), !context.is_near(*node)));
        (replicas, demands.iter().map(|(_, required)| required).sum(), Counting::new(consistency, demands))
    };
    paranoid!(NodeSet::from_iter(replicas.iter().copied()).len() == replicas.len(), "a replica counts once");
    let alive = replicas.iter().filter(|node| context.is_live(**node)).count();
    if alive < required { Err(Failure::Unavailable { required, alive }) } else { Ok((replicas, required, counting)) }
}

fn hardened_placement(context: &Context, key: &Key) -> Option<(ReplicaOrder, usize)> {
    let policy = context.policy.as_ref()?;
    Some((policy.replicas(key, context.now.wall), policy.rules_of(key)?.quorum()))
}

pub(super) fn fail(context: &mut Context, ticket: u64, failure: Failure) {
    context.counts.failures += u64::from(!matches!(failure, Failure::Invalid(_) | Failure::Withheld));
    context.out.push(Effect::Answer(ticket, Outcome::Failed(failure)));
}

pub(super) fn reply(context: &mut Context, ticket: u64, reply: &Reply) {
    context.out.push(Effect::Answer(ticket, Outcome::Relayed(encoded(reply))));
}

impl Coordinator {
    pub(super) fn is_busy(&self) -> bool {
        !self.operations.is_empty() || !self.ranges.is_empty() || self.pages.is_busy() || self.batches.is_busy()
    }

    /// Registers an operation under a new id, with its deadline.
    pub(super) fn begin(&mut self, context: &mut Context) -> u64 {
        let id = context.next_id();
        self.set_deadline(context, id);
        id
    }

    pub(super) fn set_deadline(&mut self, context: &Context, id: u64) {
        self.deadlines.push_back((context.now.mono + context.config.timeout, id));
    }

    /// Sets the time after which the operation stops relying on the `awaited` replicas.
    pub(super) fn speculate(&mut self, context: &Context, id: u64, awaited: &NodeSet) {
        let distance = context.distances.farthest_of(awaited);
        self.speculations.entry(distance).or_default().push_back((context.now.mono + SPECULATION + distance, id));
    }

    /// Keeps an operation that has not ended.
    pub(super) fn keep(&mut self, id: u64, operation: Operation) {
        let replaced = self.operations.insert(id, operation);
        invariant!(replaced.is_none(), "an id names one operation");
    }

    pub(super) fn avoid(&mut self, context: &Context, node: NodeId) {
        self.avoided_until.insert(node, context.now.mono + AVOIDANCE);
    }

    /// Whether `node` is asked last. A replica that refuses or lies may look healthy to the failure detector.
    pub(super) fn is_avoided(&self, context: &Context, node: NodeId) -> bool {
        context.suspects.contains(node) || self.avoided_until.get(&node).is_some_and(|until| context.now.mono < *until)
    }

    pub(super) fn submit(&mut self, context: &mut Context, ticket: u64, submission: Submission) {
        if let Err(failure) = self.try_submit(context, ticket, submission) {
            fail(context, ticket, failure);
        }
    }

    fn try_submit(&mut self, context: &mut Context, ticket: u64, submission: Submission) -> Result<(), Failure> {
        if self.operations.len() + self.memory.waiting() >= OPERATIONS_MAX {
            return Err(Failure::Overloaded);
        }
        match submission {
            Submission::Write(key, ..) if Storage::is_hardened(key.table) => Err(Failure::Invalid(DROPPED)),
            Submission::Write(key, entries, consistency) => {
                let quorums = Quorums::of_write(context, &key, consistency)?;
                quorums.check_available(context)?;
                self.write_for(context, ticket, key, entries, quorums);
                Ok(())
            }
            Submission::Commit(key, entries, consistency) => {
                // The write is decided, so it goes to the replicas that are connected even if they are too few.
                let quorums = Quorums::of_commit(context, &key, consistency)?;
                context.counts.conditional_writes += 1;
                self.write_for(context, ticket, key, entries, quorums);
                Ok(())
            }
            Submission::CheckCommit(key, consistency) => {
                Quorums::of_commit(context, &key, consistency)?.check_available(context)?;
                context.out.push(Effect::Answer(ticket, Outcome::Written));
                Ok(())
            }
            Submission::Batch(writes, consistency, origin) => {
                self.submit_batch(context, Client { ticket, origin }, writes, consistency)
            }
            Submission::Read(key, query, level) => self.read_for(context, ticket, (key, query), level, usize::MAX),
            Submission::ReadWithin(key, query, level, bytes) => {
                self.read_for(context, ticket, (key, query), level, bytes)
            }
            Submission::List(list, consistency) => self.list(context, ticket, list, consistency, None),
            Submission::ReadRange(request) => self.read_range(context, ticket, *request),
            Submission::Relay { .. } => Err(Failure::Invalid("a relayed request has no consistency level")),
            Submission::Pages(replicas, request) => {
                self.pages.collect(context, ticket, replicas, request);
                Ok(())
            }
        }
    }

    fn read_for(
        &mut self,
        context: &mut Context,
        ticket: u64,
        (mut key, query): (Key, Query),
        consistency: Consistency,
        bytes_max: usize,
    ) -> Result<(), Failure> {
        // The keyspace that a direct driver sees may have another replication factor than the policy's.
        if let Some(rules) = context.policy.as_ref().and_then(|policy| policy.rules(key.table)) {
            key.routing.group = rules.group;
        }
        let (replicas, needed, counting) = readers(context, &key, consistency)?;
        let is_monotonic = !Storage::is_hardened(key.table) && !consistency.is_one() && 2 * needed > replicas.len();
        let read = Read { key, query: query.encode(), nonce: Bytes::default(), auth: None };
        let mut reading = Reading::new(ticket, read, replicas, needed, NodeSet::new());
        reading.is_monotonic = is_monotonic;
        reading.counting = counting;
        reading.bytes_max = reading.bytes_max.min(bytes_max);
        self.read(context, reading);
        Ok(())
    }

    fn write_for(&mut self, context: &mut Context, ticket: u64, key: Key, entries: Vec<Entry>, quorums: Quorums) {
        context.counts.writes += 1;
        let write = Write { key, entries, is_relayed: false, auth: None };
        self.write(context, write, quorums, Then::Answer(ticket, Outcome::Written));
    }

    /// The replicas and quorum of a relayed request. Answers the client if there are none.
    pub(super) fn relayed(&self, context: &mut Context, ticket: u64, key: &Key) -> Option<(ReplicaOrder, usize)> {
        let why = match hardened_placement(context, key) {
            Some(placement) if self.operations.len() < OPERATIONS_MAX => return Some(placement),
            Some(_) => "too many requests are in flight at the proxy",
            None => "the proxy's policy has no such table",
        };
        reply(context, ticket, &Reply::Refused(why.to_owned()));
        None
    }

    pub(super) fn relay_write(
        &mut self,
        context: &mut Context,
        ticket: u64,
        write: Write,
        needed: usize,
        avoid: NodeSet,
    ) {
        if let Some((replicas, _)) = self.relayed(context, ticket, &write.key) {
            context.counts.writes += 1;
            let quorums = Quorums::among(replicas.into_iter().collect(), needed, &avoid);
            self.write(context, write, quorums, Then::Relay(ticket, Vec::new()));
        }
    }

    pub(super) fn relay_read(&mut self, context: &mut Context, ticket: u64, read: Read, is_full: bool, avoid: NodeSet) {
        if let Some((replicas, needed)) = self.relayed(context, ticket, &read.key) {
            let mut reading = Reading::new(ticket, read, replicas, needed, avoid);
            reading.starts_full = is_full;
            self.read(context, reading);
        }
    }

    pub(super) fn list(
        &mut self,
        context: &mut Context,
        ticket: u64,
        list: ListKeys,
        level: Consistency,
        then: Option<Box<RangeRequest>>,
    ) -> Result<(), Failure> {
        let mut shards = Vec::new();
        // The shard of the metadata may have more replicas than the others of its group.
        for (_, shard) in context.config.topology.shards_in(list.range) {
            for (nodes, required) in context.read_demands(list.range.group, shard.nodes(), level)? {
                shards.push((nodes.iter().filter(|node| context.is_live(*node)).collect::<NodeSet>(), required));
            }
        }
        let id = self.begin(context);
        context.send(
            shards.iter().flat_map(|(nodes, _)| nodes.iter()).collect(),
            Message::List { id, list, is_fence: false },
        );
        let keys = KeysListed { keys: Vec::new(), is_all: true };
        self.advance_list(context, id, Listing { ticket, shards, answered: NodeSet::new(), keys, then });
        Ok(())
    }

    pub(super) fn on_listed(&mut self, context: &mut Context, (from, id): Origin, keys: KeysListed) {
        match self.operations.remove(&id) {
            Some(Operation::List(mut listing)) => {
                listing.answered.insert(from);
                listing.keys = listing.keys.join(keys);
                self.advance_list(context, id, listing);
            }
            Some(other) => self.keep(id, other),
            None => {}
        }
    }

    fn advance_list(&mut self, context: &mut Context, id: u64, listing: Listing) {
        if listing.shards.iter().any(|(nodes, required)| nodes.count_in(&listing.answered) < *required) {
            self.keep(id, Operation::List(listing));
        } else if let Some(request) = listing.then {
            self.read_listed(context, listing.ticket, *request, listing.keys);
        } else {
            context.out.push(Effect::Answer(listing.ticket, Outcome::Listed(listing.keys)));
        }
    }

    pub(super) fn on_response(&mut self, context: &mut Context, id: u64, response: Response) {
        let node = response.statement.node;
        let checking = match self.operations.get(&id) {
            _ if self.checking.contains(&(id, node)) => return,
            Some(Operation::Write(writing)) => writing.checking(context, id, &response),
            Some(Operation::Read(reading)) => reading.checking(context, id, &response),
            _ => None,
        };
        match checking {
            Some(checking) if context.offloads && self.checking.len() < CHECKING_MAX => {
                self.checking.insert((id, node));
                context.out.push(Effect::Check(checking));
            }
            Some(checking) => self.on_checked(context, checking.verify()),
            None => self.take(context, id, response, true),
        }
    }

    pub(super) fn on_checked(&mut self, context: &mut Context, checked: Checked) {
        self.checking.remove(&(checked.id, checked.response.statement.node));
        checked.record(context);
        self.take(context, checked.id, checked.response, checked.is_proven);
    }

    /// A response that `is_counted` has no signature that the proxy has found wrong.
    fn take(&mut self, context: &mut Context, id: u64, response: Response, is_counted: bool) {
        let is_ready = match self.operations.get_mut(&id) {
            Some(Operation::Write(writing)) => writing.take(response, is_counted),
            Some(Operation::Read(reading)) => reading.take(context, response, is_counted),
            Some(Operation::SharedRead(relaying)) => relaying.take(response),
            _ => false,
        };
        if is_ready {
            self.advance(context, id, false);
        }
    }

    pub(super) fn on_withheld(&mut self, context: &mut Context, (from, id): Origin, bytes: u32) {
        if let Some(Operation::Read(reading)) = self.operations.get_mut(&id)
            && reading.on_withheld(from, bytes as usize)
        {
            self.advance(context, id, false);
        }
    }

    /// Stops waiting for a replica whose reply will not come.
    pub(super) fn on_dropped(&mut self, context: &mut Context, (from, id): Origin, cause: Cause) {
        self.pages.on_dropped(context, (from, id), cause);
        self.on_range_read(context, (from, id), None);
        if self.checking.contains(&(id, from)) {
            return;
        }
        let (is_ready, is_hopeless) = match self.operations.get_mut(&id) {
            Some(Operation::Write(writing)) => (writing.on_dropped(from, cause), false),
            Some(Operation::Read(reading)) => (reading.on_dropped(from, cause), false),
            Some(Operation::SharedRead(relaying)) => (relaying.on_dropped(from), false),
            Some(Operation::List(listing)) => (false, listing.on_dropped(from)),
            None => return,
        };
        self.avoid(context, from);
        if is_ready || is_hopeless {
            self.advance(context, id, is_hopeless);
        }
    }

    fn advance(&mut self, context: &mut Context, id: u64, is_late: bool) {
        match self.operations.remove(&id) {
            Some(Operation::Write(writing)) => self.advance_write(context, id, writing, is_late),
            Some(Operation::Read(reading)) => self.advance_read(context, id, reading, is_late),
            Some(Operation::SharedRead(relaying)) => self.advance_shared(context, id, relaying, is_late),
            Some(Operation::List(Listing { ticket, shards, answered, .. })) => {
                invariant!(is_late, "a listing fails only once it cannot succeed");
                let counts = shards.iter().map(|(nodes, required)| (nodes.count_in(&answered), *required));
                let (received, required) =
                    counts.filter(|(received, required)| received < required).min().unwrap_or_default();
                fail(context, ticket, Failure::Timeout { required, received });
            }
            None => {}
        }
    }

    pub(super) fn tick(&mut self, context: &mut Context) {
        let now = context.now.mono;
        let mut due = Vec::new();
        for queue in self.speculations.values_mut() {
            due.extend(queue.drain(..queue.partition_point(|(at, _)| *at <= now)));
        }
        self.speculations.retain(|distance, queue| *distance == Micros(0) || !queue.is_empty());
        for (_, id) in due {
            match self.operations.get_mut(&id) {
                Some(Operation::Write(writing)) => {
                    writing.repeat_directly(context, id);
                    continue;
                }
                Some(Operation::Read(reading)) => reading.is_speculating = true,
                Some(Operation::SharedRead(_)) => {}
                _ => continue,
            }
            self.advance(context, id, false);
        }
        self.expire_ranges(context);
        self.pages.expire(context);
        self.batches.tick(context);
        self.resume_frozen(context);
        self.expire(context);
    }

    /// Ends the rounds whose deadlines have passed.
    pub(super) fn expire(&mut self, context: &mut Context) {
        let now = context.now.mono;
        while let Some((_, id)) = self.deadlines.front().copied().filter(|(at, _)| *at <= now) {
            self.deadlines.pop_front();
            self.advance(context, id, true);
        }
    }
}
