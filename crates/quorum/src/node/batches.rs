//! Coordinates logged batches, and replays those that their coordinators have not finished.
//!
//! 1. The coordinator sends the batch to the [`batch_log`] of itself and two other nodes, and waits until two have it.
//! 2. It writes each partition, and answers the client once each has reached the level.
//! 3. It removes the batch from the logs once no partition depends on the coordinator any more. If only one replica of a
//!    partition is up, the batch waits in the logs for a second, because a backup may do without any one node.
//!
//! A node that still holds the batch after that time takes the same three steps. So no partition is written before two
//! nodes hold the batch, and the loss of any one node leaves all of the batch or none. Writes carry their timestamps, so
//! a repeated one changes nothing.
//!
//! A partition that Accord serves gets its write by a transaction. A [`by_timestamp::Receipt`] makes a repeated one change
//! nothing. During a continuous backup, those transactions wait for one that captures the batch; see [`crate::backups`].

use super::batch_log::{self, Logged, Terms, Writes};
use super::context::Context;
use super::coordinator::{Coordinator, ReplicaOrder, fail};
use super::quorums::{Quorums, Shortfall};
use super::write::Then;
use super::{Done, Effect, Failure, Outcome, PERIOD};
use cql_txn::by_timestamp::{self, Undecodable, WriteOrigin};
use cql_txn::{Storage, Table};
use protocol::message::{EntryPosition, FetchEntries};
use protocol::{Blob, Bytes, Entry, Key, Micros, NodeSet, Size, TableId, Token, invariant};
use quorum_protocol::Consistency;
use quorum_protocol::hardened::Mutant;
use quorum_protocol::message::Write;
use std::collections::{BTreeMap, VecDeque};

/// The most bytes of a batch in the log. With the cells' timestamps it may be larger than its statement.
const BATCH_BYTES_MAX: usize = 32 << 20;
const TOO_LARGE: &str = "the writes of a logged batch may have 32 MiB; split it, or use BEGIN UNLOGGED BATCH";

/// The most batches that a slice replays at once.
const REPLAYS_MAX: Size = Size::new("replayed batches", 16, 1);

/// The most transactions of one batch in flight, so that a large batch does not overload Accord.
const TRANSACTIONS_MAX: Size = Size::new("transactions of a batch", 64, 1);

/// The most partitions of one batch whose plans wait in memory. Making them decodes the plan of the whole batch once.
const PLANS_MAX: Size = Size::new("plans of a batch", 1024, 1);

/// The largest batch that is captured, and the largest that fails if its capture does. Accord may never admit a larger one.
/// A restore notices that a batch was not captured.
const CAPTURED_BYTES_MAX: usize = 16 << 20;
const CAPTURE_REQUIRED_BYTES_MAX: usize = 1 << 20;

/// Takes the place of a partition's index in the id of a captured batch.
const CAPTURE_INDEX: usize = u32::MAX as usize;

/// The request for a new batch.
#[derive(Debug)]
pub(super) struct Client {
    pub(super) ticket: u64,
    pub(super) origin: WriteOrigin,
}

/// The write to one partition of a batch that is logged.
#[derive(Debug)]
struct Unsent {
    index: usize,
    key: Key,
    entries: Vec<Entry>,
    /// The batch's statements for this partition alone, once its first attempt through Accord is near.
    plan: Option<Blob>,
}

/// A write of a batch.
#[derive(Clone, Copy, Debug)]
pub(super) struct Part {
    batch: u64,
    /// The index of the partition; `None` for the write to the log.
    index: Option<usize>,
}

/// How far a write has come.
#[derive(Debug)]
pub(super) struct Report {
    pub(super) part: Part,
    /// `None` if the write has reached its level.
    pub(super) shortfall: Option<Shortfall>,
    pub(super) stored: NodeSet,
    /// Whether it is the write's last report.
    pub(super) is_over: bool,
}

#[derive(Debug)]
struct Partition {
    key: Key,
    is_acknowledged: bool,
    /// Whether the write no longer depends on this node, nor on the log.
    is_safe: bool,
}

#[derive(Debug)]
struct Batch {
    /// The client that has no answer yet.
    ticket: Option<u64>,
    /// A replay has none, because it must lose to the writes that have followed the batch.
    origin: Option<WriteOrigin>,
    terms: Option<Terms>,
    /// No other node replays the batch before this time.
    replayed_from: Micros,
    level: Consistency,
    /// The batch's key in the logs of the `holders`.
    key: Key,
    holders: NodeSet,
    /// Present until the batch is logged.
    writes: Option<Writes>,
    partitions: Vec<Partition>,
    /// The numbers of partitions that have not reached the level, that are not safe, and whose writes go on.
    unacknowledged: usize,
    at_risk: usize,
    running: usize,
    /// The replicas that are down, of the partitions that have only one copy. `None` if the batch must not wait for them.
    awaited: Option<NodeSet>,
    /// The partitions that wait for a transaction, and the number of those in flight.
    converted: Vec<Unsent>,
    transactions: usize,
    /// The batch's row in the log, while a continuous backup needs it and has not got it.
    uncaptured: Option<Bytes>,
}

impl Batch {
    /// Whether the first attempt must leave a converted partition to a replay. Another replay may have written it while it
    /// was still served by quorums, which leaves no receipt.
    fn may_be_overtaken(&self, index: usize, now: Micros) -> bool {
        let was_converted_since = self.terms.as_ref().is_some_and(|terms| !terms.is_transactional[index]);
        self.origin.is_some() && was_converted_since && now >= self.replayed_from
    }

    fn await_second_copy(&mut self, context: &Context, index: usize, stored: &NodeSet) {
        if let Some(awaited) = &mut self.awaited
            && let Ok(quorums) = Quorums::of_write(context, &self.partitions[index].key, Consistency::ONE)
        {
            *awaited = awaited.union(&quorums.beside_sole_copy(stored));
        }
    }

    /// Takes the next partition that waits for a transaction.
    fn next_converted(&mut self) -> Option<Unsent> {
        if let Some(origin) = self.origin.as_ref().filter(|_| self.terms.is_some())
            && self.converted.last()?.plan.is_none()
        {
            let first = self.converted.len().saturating_sub(PLANS_MAX.get());
            let next = &mut self.converted[first..];
            let plans = by_timestamp::partition_plans(&origin.plan, &Vec::from_iter(next.iter().map(|of| &of.key)));
            for (unsent, plan) in next.iter_mut().zip(plans.unwrap_or_default()) {
                unsent.plan = Some(plan);
            }
        }
        self.converted.pop()
    }

    /// The keys and the body of the transaction that writes a partition of `table`.
    fn transaction(&self, table: &Table, Unsent { index, key, entries, plan }: Unsent) -> (Vec<Key>, Blob) {
        let Some(terms) = &self.terms else {
            let default_timestamp = self.origin.as_ref().filter(|of| !of.has_own_timestamps).map(|of| of.timestamp);
            return (vec![key], by_timestamp::late_write(table, &entries, default_timestamp));
        };
        let receipt = terms.receipt(&self.key, index);
        match plan {
            Some(plan) => receipt.first_attempt(key, &plan),
            None => receipt.replay(key, table, &entries, terms.replay(index)),
        }
    }
}

/// What a ticket of the host is for.
#[derive(Debug)]
enum Awaited {
    /// A page of the stored log from this position on.
    Page(EntryPosition),
    Record(Key),
    Transaction(Part),
    /// The transaction that captures this batch.
    Capture(u64),
}

#[derive(Debug, Default)]
pub(super) struct Batches {
    active: BTreeMap<u64, Batch>,
    /// Handled at the end of the step, because a write may report while its batch is starting it.
    reports: VecDeque<Report>,
    awaited: BTreeMap<u64, Awaited>,
    /// The frozen partitions of each batch, and until when they wait.
    frozen: Vec<(u64, Vec<Unsent>, Micros)>,
    due: Vec<Key>,
    /// The batches that are being read for a replay, or replayed.
    replays: usize,
    /// Where the scan of the stored log goes on at the next review.
    unscanned: Option<EntryPosition>,
    review_at: Micros,
}

impl Batches {
    pub(super) fn report(&mut self, report: Report) {
        self.reports.push_back(report);
    }

    pub(super) fn is_busy(&self) -> bool {
        !self.frozen.is_empty()
    }

    pub(super) fn waits_for(&self, ticket: u64) -> bool {
        self.awaited.contains_key(&ticket)
    }

    /// Whether a batch that this slice coordinates, or has yet to find in the stored log, may write a wanted table.
    pub(super) fn may_write(&self, is_wanted: impl Fn(TableId) -> bool) -> bool {
        let is_scanning = self.unscanned.is_some() || self.awaited.values().any(|of| matches!(of, Awaited::Page(_)));
        let unlogged = self.active.values().flat_map(|batch| batch.writes.iter().flatten()).map(|(key, _)| key);
        let logged = self.active.values().flat_map(|batch| &batch.partitions).map(|partition| &partition.key);
        is_scanning || unlogged.chain(logged).any(|key| is_wanted(key.table))
    }

    /// Finds the batches that an earlier process has logged.
    pub(super) fn recover(&mut self) {
        let first = Key::with_token(batch_log::RANGE.group, Token(i64::MIN), batch_log::TABLE, &[]);
        self.unscanned = Some(EntryPosition::start_of(first));
    }

    pub(super) fn tick(&mut self, context: &mut Context) {
        // Without the schema, a replay cannot tell how a table is stored.
        if context.now.mono < self.review_at || context.schema.is_none() {
            return;
        }
        self.review_at = context.now.mono + PERIOD;
        if let Some(from) = self.unscanned.take() {
            self.scan(context, from);
        }
        if self.due.is_empty() {
            let down: NodeSet = context.members().iter().filter(|node| !context.is_live(*node)).collect();
            self.due = context.batch_log.take_due(context.now.mono, &down);
        }
    }

    fn ticket_for(&mut self, context: &mut Context, awaited: Awaited) -> u64 {
        let ticket = context.next_id();
        self.awaited.insert(ticket, awaited);
        ticket
    }

    fn scan(&mut self, context: &mut Context, from: EntryPosition) {
        let fetch = FetchEntries { ranges: vec![batch_log::RANGE], from: Some(from.clone()) };
        let ticket = self.ticket_for(context, Awaited::Page(from));
        context.out.push(Effect::Scan(ticket, batch_log::TABLE, fetch));
    }

    fn read_due(&mut self, context: &mut Context) {
        while self.replays < REPLAYS_MAX.get()
            && let Some(key) = self.due.pop()
        {
            self.replays += 1;
            let ticket = self.ticket_for(context, Awaited::Record(key.clone()));
            context.out.push(Effect::Read(ticket, key, batch_log::query().encode()));
        }
    }
}

/// How the partition `key` is stored now; `None` if its table was dropped or truncated.
fn storage_of(context: &Context, key: &Key) -> Option<Storage> {
    match context.tables.get(&key.table) {
        Some(table) if table.change.is_some_and(|change| Some(key.routing.token) <= change.converted) => {
            Some(Storage::Accord)
        }
        Some(table) if table.is_quorum => Some(Storage::Quorum),
        Some(_) => Some(Storage::Accord),
        None if context.schema.as_ref().is_some_and(|schema| schema.has_dropped(key.table)) => None,
        None => Some(Storage::Quorum),
    }
}

fn is_frozen(context: &Context, key: &Key) -> bool {
    let frozen = context.tables.get(&key.table).and_then(|table| table.change?.frozen);
    frozen.is_some_and(|frozen| key.routing.token <= frozen.through)
}

/// `None` only under a mutant.
fn terms_of(context: &Context, origin: &WriteOrigin, writes: &Writes) -> Option<Terms> {
    let is_mutated = context.crypto.has(Mutant::BatchWritesByTimestamp);
    (!is_mutated).then(|| Terms {
        began: origin.at,
        timestamp: origin.timestamp,
        retention: batch_log::retention(context, writes),
        is_transactional: writes.iter().map(|(key, _)| storage_of(context, key) == Some(Storage::Accord)).collect(),
    })
}

/// See [`Batch::uncaptured`].
fn row_to_capture(context: &Context, record: &Write) -> Option<Bytes> {
    let (_, row) = record.entries.first()?;
    let is_wanted = context.schema.as_ref()?.feed.captures_all && !context.crypto.has(Mutant::BatchNotCaptured);
    (is_wanted && row.len() <= CAPTURED_BYTES_MAX).then(|| row.clone())
}

fn check_available(context: &Context, writes: &Writes, level: Consistency) -> Result<(), Failure> {
    for (key, _) in writes.iter().filter(|(key, _)| storage_of(context, key) == Some(Storage::Quorum)) {
        Quorums::of_write(context, key, level)?.check_available(context)?;
    }
    Ok(())
}

/// Whether a write needs no replay, even if this node is lost.
///
/// Less than a majority suffices only if the other replicas are down; they get hints. A replica that is connected and
/// has not stored the write may be refusing it because the table is becoming transactional. During a move, both the old
/// and the new replicas need a copy, because either may erase the partition without handing it over.
fn is_safe(context: &Context, key: &Key, Report { stored, is_over, .. }: &Report, holders: &NodeSet) -> bool {
    let Ok(majority) = Quorums::of_write(context, key, Consistency::QUORUM) else { return false };
    let is_on_all_connected = majority.replicas.iter().all(|node| stored.contains(node) || !context.is_live(node));
    // If no other node holds the batch, its log protects the write no better than this node's hints.
    let outlives_coordinator = || {
        let lasting = stored.iter().filter(|node| *node != context.config.id || holders.len() == 1).collect();
        Quorums::of_write(context, key, Consistency::ONE).is_ok_and(|one| one.shortfall(&lasting).is_none())
    };
    majority.shortfall(stored).is_none() || *is_over && is_on_all_connected && outlives_coordinator()
}

impl Coordinator {
    pub(super) fn submit_batch(
        &mut self,
        context: &mut Context,
        client: Client,
        writes: Writes,
        level: Consistency,
    ) -> Result<(), Failure> {
        invariant!(!writes.is_empty(), "a batch without writes needs no log");
        context.refuse_views(&writes)?;
        check_available(context, &writes, level)?;
        let terms = terms_of(context, &client.origin, &writes);
        let record = batch_log::record(context, &writes, terms.as_ref());
        if record.entries.iter().any(|(_, value)| value.len() > BATCH_BYTES_MAX) {
            return Err(Failure::Invalid(TOO_LARGE));
        }
        context.counts.batches_logged += 1;
        self.log(context, Some(client), level, Logged { record, writes, terms });
        Ok(())
    }

    /// This node and up to two others: the healthy ones first, and then those of its data centre.
    fn holders(&self, context: &Context, key: &Key) -> NodeSet {
        let own = context.config.id;
        let live = |node: &_| context.live.contains(*node);
        let mut others: ReplicaOrder = context.members().iter().filter(|node| *node != own).filter(live).collect();
        let first = key.routing.token.0.cast_unsigned().checked_rem(others.len() as u64).unwrap_or(0);
        others.rotate_left(first as usize);
        others.sort_by_key(|node| {
            (context.suspects.contains(*node), context.distances.to(*node), !context.is_near(*node))
        });
        others.into_iter().take(2).chain([own]).collect()
    }

    fn log(
        &mut self,
        context: &mut Context,
        client: Option<Client>,
        level: Consistency,
        Logged { record, writes, terms }: Logged,
    ) {
        let id = context.next_id();
        let holders = self.holders(context, &record.key);
        let needed = if context.crypto.has(Mutant::BatchLoggedAlone) { 1 } else { holders.len().min(2) };
        let quorums = Quorums::among(holders.clone(), needed, &NodeSet::new());
        // Without terms, no backup completes the batch.
        let may_wait = terms.is_some()
            && batch_log::may_wait(context, &writes)
            && !context.crypto.has(Mutant::BatchLeftOnOneReplica);
        let batch = Batch {
            ticket: client.as_ref().map(|client| client.ticket),
            origin: client.map(|client| client.origin),
            terms,
            replayed_from: context.now.mono + batch_log::replay_delay(context),
            level,
            key: record.key.clone(),
            holders,
            partitions: Vec::with_capacity(writes.len()),
            unacknowledged: writes.len(),
            at_risk: writes.len(),
            running: writes.len(),
            awaited: may_wait.then(NodeSet::new),
            converted: Vec::new(),
            transactions: 0,
            uncaptured: row_to_capture(context, &record),
            writes: Some(writes),
        };
        self.batches.active.insert(id, batch);
        self.write(context, record, quorums, Then::Batch(Part { batch: id, index: None }));
    }

    pub(super) fn on_batch_done(&mut self, context: &mut Context, ticket: u64, done: Done) {
        match (self.batches.awaited.remove(&ticket), done) {
            (Some(Awaited::Page(_)), Done::Scanned(page)) => {
                for (at, value) in &page.entries {
                    batch_log::hold_stored(context, &at.key, value);
                }
                if let Some(next) = page.next {
                    self.batches.scan(context, next);
                }
            }
            (Some(Awaited::Page(from)), _) => self.batches.unscanned = Some(from),
            (Some(Awaited::Record(key)), Done::Read(answer)) => self.replay(context, &key, &answer),
            (Some(Awaited::Record(_)), _) => self.batches.replays -= 1,
            (Some(Awaited::Transaction(part)), done) => self.on_transacted(context, part, matches!(done, Done::Stored)),
            (Some(Awaited::Capture(id)), done) => self.on_captured(context, id, matches!(done, Done::Stored)),
            (None, _) => {}
        }
    }

    fn replay(&mut self, context: &mut Context, key: &Key, answer: &[u8]) {
        // A node that is cut off waits, because it may be the only one that holds the batch.
        let has_holders = self.holders(context, key).len() >= context.members().len().min(2);
        match batch_log::open(key, answer) {
            Ok(Some(logged)) if has_holders && check_available(context, &logged.writes, Consistency::ONE).is_ok() => {
                return self.log(context, None, Consistency::ONE, logged);
            }
            // A damaged batch stays in the count of those that this node holds. Its other holders replay it.
            Ok(Some(_)) | Err(Undecodable) => {}
            Ok(None) => context.batch_log.remove(key),
        }
        self.batches.replays -= 1;
    }

    /// Handles the reports of the step so far, and starts the replays that are due.
    pub(super) fn advance_batches(&mut self, context: &mut Context) {
        while let Some(report) = self.batches.reports.pop_front() {
            let Some(batch) = self.batches.active.get_mut(&report.part.batch) else { continue };
            match report.part.index {
                None => self.on_logged(context, &report),
                Some(index) => {
                    let is_safe = is_safe(context, &batch.partitions[index].key, &report, &batch.holders)
                        || report.shortfall.is_none() && context.crypto.has(Mutant::BatchRemovedEarly);
                    if is_safe && report.is_over {
                        batch.await_second_copy(context, index, &report.stored);
                    }
                    self.on_written(context, &report, is_safe);
                }
            }
        }
        self.batches.read_due(context);
    }

    fn on_logged(&mut self, context: &mut Context, report: &Report) {
        let id = report.part.batch;
        let Some(batch) = self.batches.active.get_mut(&id) else { return };
        // The last holder reports too.
        let Some(writes) = batch.writes.take() else { return };
        if let Some(Shortfall { required, found }) = report.shortfall {
            if let Some(ticket) = batch.ticket.take() {
                fail(context, ticket, Failure::Unlogged { required, received: found });
            }
            return self.end_batch(context, id);
        }
        let partition = |(key, _): &(Key, _)| Partition { key: key.clone(), is_acknowledged: false, is_safe: false };
        batch.partitions.extend(writes.iter().map(partition));
        let deadline = context.now.mono + context.config.timeout;
        let unsent =
            writes.into_iter().enumerate().map(|(index, (key, entries))| Unsent { index, key, entries, plan: None });
        self.send_parts(context, id, unsent.collect(), deadline);
    }

    /// Writes each partition by its route. A frozen one waits, because its replicas would refuse it.
    fn send_parts(&mut self, context: &mut Context, id: u64, unsent: Vec<Unsent>, deadline: Micros) {
        let mut frozen = Vec::new();
        for write in unsent {
            let part = Part { batch: id, index: Some(write.index) };
            let Some(batch) = self.batches.active.get_mut(&id) else { return };
            let level = batch.level;
            match storage_of(context, &write.key) {
                None => self.end_part(context, part, true),
                Some(Storage::Accord) if context.crypto.has(Mutant::LateWriteSkipped) => {
                    self.end_part(context, part, true)
                }
                Some(Storage::Accord) if batch.may_be_overtaken(write.index, context.now.mono) => {
                    self.end_part(context, part, false)
                }
                Some(Storage::Accord) => batch.converted.push(write),
                Some(_) if is_frozen(context, &write.key) && context.now.mono < deadline => frozen.push(write),
                Some(_) => match Quorums::of_write(context, &write.key, level) {
                    Ok(quorums) if !is_frozen(context, &write.key) => {
                        context.counts.writes += 1;
                        let write = Write { key: write.key, entries: write.entries, is_relayed: false, auth: None };
                        self.write(context, write, quorums, Then::Batch(part));
                    }
                    _ => self.end_part(context, part, false),
                },
            }
        }
        if !frozen.is_empty() {
            self.batches.frozen.push((id, frozen, deadline));
        }
        self.send_converted(context, id);
    }

    /// Looks again at the routes of the partitions that were frozen.
    pub(super) fn resume_frozen(&mut self, context: &mut Context) {
        for (id, unsent, deadline) in std::mem::take(&mut self.batches.frozen) {
            self.send_parts(context, id, unsent, deadline);
        }
    }

    /// Starts the transactions of converted partitions, up to [`TRANSACTIONS_MAX`].
    fn send_converted(&mut self, context: &mut Context, id: u64) {
        let Some(schema) = context.schema.clone() else { return };
        if let Some(batch) = self.batches.active.get_mut(&id)
            && let (Some(row), Some(terms), Some(next)) = (&batch.uncaptured, &batch.terms, batch.converted.last())
        {
            if batch.transactions == 0 {
                batch.transactions = 1;
                let (keys, body) = terms.receipt(&batch.key, CAPTURE_INDEX).copy(&next.key, row);
                let ticket = self.batches.ticket_for(context, Awaited::Capture(id));
                context.out.push(Effect::Transact(ticket, keys, body));
            }
            return;
        }
        while let Some(batch) = self.batches.active.get_mut(&id)
            && batch.transactions < TRANSACTIONS_MAX.get()
            && let Some(unsent) = batch.next_converted()
        {
            let part = Part { batch: id, index: Some(unsent.index) };
            let Some((_, table)) = schema.tables().find(|(_, table)| table.id == unsent.key.table) else {
                // It was dropped or truncated meanwhile.
                self.end_part(context, part, true);
                continue;
            };
            batch.transactions += 1;
            let (keys, body) = batch.transaction(table, unsent);
            let ticket = self.batches.ticket_for(context, Awaited::Transaction(part));
            context.out.push(Effect::Transact(ticket, keys, body));
        }
    }

    fn on_captured(&mut self, context: &mut Context, id: u64, is_captured: bool) {
        let Some(batch) = self.batches.active.get_mut(&id) else { return };
        batch.transactions -= 1;
        if batch.uncaptured.take_if(|row| is_captured || row.len() > CAPTURE_REQUIRED_BYTES_MAX).is_some() {
            return self.send_converted(context, id);
        }
        for Unsent { index, .. } in std::mem::take(&mut batch.converted) {
            self.end_part(context, Part { batch: id, index: Some(index) }, false);
        }
    }

    fn on_transacted(&mut self, context: &mut Context, part: Part, is_applied: bool) {
        let Some(batch) = self.batches.active.get_mut(&part.batch) else { return };
        batch.transactions -= 1;
        // The batch needs a replay anyway, and its other transactions might each take as long to fail.
        let abandoned = if is_applied { Vec::new() } else { std::mem::take(&mut batch.converted) };
        self.end_part(context, part, is_applied);
        for Unsent { index, .. } in abandoned {
            self.end_part(context, Part { index: Some(index), ..part }, false);
        }
        self.send_converted(context, part.batch);
    }

    /// Ends a partition that is not written to replicas of a quorum table.
    fn end_part(&mut self, context: &mut Context, part: Part, is_applied: bool) {
        let shortfall = (!is_applied).then_some(Shortfall { required: 1, found: 0 });
        self.on_written(context, &Report { part, shortfall, stored: NodeSet::new(), is_over: true }, is_applied);
    }

    fn on_written(&mut self, context: &mut Context, report: &Report, is_safe: bool) {
        let Part { batch: id, index: Some(index) } = report.part else { return };
        let Some(batch) = self.batches.active.get_mut(&id) else { return };
        let partition = &mut batch.partitions[index];
        if report.shortfall.is_none() && !std::mem::replace(&mut partition.is_acknowledged, true) {
            batch.unacknowledged -= 1;
        }
        if is_safe && !std::mem::replace(&mut partition.is_safe, true) {
            batch.at_risk -= 1;
        }
        batch.running -= usize::from(report.is_over);
        if let Some(Shortfall { required, found }) = report.shortfall.filter(|_| !partition.is_acknowledged)
            && let Some(ticket) = batch.ticket.take()
        {
            fail(context, ticket, Failure::Timeout { required, received: found });
        }
        if let Some(ticket) = batch.ticket.take_if(|_| batch.unacknowledged == 0) {
            context.out.push(Effect::Answer(ticket, Outcome::Written));
        }
        if batch.running == 0 || batch.at_risk == 0 && batch.ticket.is_none() {
            self.end_batch(context, id);
        }
    }

    /// Removes the batch from the logs if it is safe. Otherwise its holders replay it.
    fn end_batch(&mut self, context: &mut Context, id: u64) {
        let Some(batch) = self.batches.active.remove(&id) else { return };
        invariant!(batch.ticket.is_none(), "a batch ends only after its client has an answer");
        let is_replay = batch.origin.is_none();
        self.batches.replays -= usize::from(is_replay);
        let awaited = batch.awaited.filter(|awaited| !awaited.is_empty());
        if batch.at_risk == 0 && !awaited.is_some_and(|awaited| batch_log::await_replicas(context, &batch.key, awaited))
        {
            context.counts.batches_replayed += u64::from(is_replay);
            let removal = batch_log::removal(context, batch.key);
            self.write(context, removal, Quorums::all(batch.holders), Then::Nothing);
        }
    }
}
