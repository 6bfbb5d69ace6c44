//! The batches that this node holds for their coordinators.
//!
//! Each is a partition of a reserved table in the store of quorum tables, with one cell. Those partitions are outside
//! the ring: no move, repair or refill copies them. The cell's value is a format byte, the batch's writes and in
//! format 2 its [`Terms`], in MessagePack. A tombstone removes it.
//!
//! The batch log is not in Accord. A logged batch must stay available to a data centre that has no majority.
//!
//! A batch's write to a transactional partition stores a receipt. Write times cannot tell a replay whether the batch
//! was applied: clocks differ, a later value may have expired, and a list element takes its place from its transaction.

use super::context::Context;
use cql_txn::by_timestamp::{self, CellChange, Grace, Receipt, Replay, RowChange, Undecodable};
use protocol::{Bytes, Entry, Key, Micros, NodeSet, Range, SOLE_ENTRY, TableId, Timestamp};
use quorum_protocol::codec::encoded;
use quorum_protocol::message::{Status, Write};
use quorum_protocol::query::{Answer, Query};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

pub(crate) const TABLE: TableId = TableId(3);

/// No keyspace has this replication group.
pub(crate) const RANGE: Range = Range::whole(0);

const FORMAT: u8 = 1;

/// The format with [`Terms`].
const FORMAT_2: u8 = 2;

/// The most batches in a node's log, and their size. Each slice has an equal part, but takes one batch of any size.
const BATCHES_MAX: usize = 1 << 18;
const BYTES_MAX: usize = 512 << 20;

/// A batch expires with the first tombstone that could hide one of its writes, but is kept at least this long.
const KEEP_MIN: Micros = Micros::from_secs(3600);

/// The pause between two replays of a batch doubles up to this.
const PAUSE_MAX: Micros = Micros::from_secs(60);

/// A batch that waits for replicas is still replayed this often, because it may have expired or got other replicas.
const WAITING_PAUSE: Micros = Micros::from_secs(1800);

/// A batch counts as stalled once this many replays in a row have failed while all members were connected.
const FAILURES_STALLED: u32 = 3;

pub(crate) type Writes = Vec<(Key, Vec<Entry>)>;

/// What all attempts at a batch agree on, so that only one of them writes a partition that Accord serves.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Terms {
    /// See [`Replay`].
    pub(crate) began: Timestamp,
    pub(crate) timestamp: i64,
    /// How long the receipts are kept, in seconds.
    pub(super) retention: u32,
    /// For each write, whether Accord served its partition when the batch was logged.
    pub(crate) is_transactional: Vec<bool>,
}

impl Terms {
    /// The receipt for the write with this `index` of the batch that is logged under `key`.
    pub(super) fn receipt(&self, key: &Key, index: usize) -> Receipt {
        Receipt { id: (name_of(key) << 32 | index as u128).to_be_bytes(), retention: self.retention }
    }

    pub(super) fn replay(&self, index: usize) -> Replay {
        Replay { began: self.began, timestamp: self.timestamp, was_transactional: self.is_transactional[index] }
    }
}

/// The 96 bits that identify the batch which is logged under `key`.
pub(crate) fn name_of(key: &Key) -> u128 {
    key.partition.iter().fold(0, |name, byte| name << 8 | u128::from(*byte))
}

/// A batch, and the write that logs it.
#[derive(Debug)]
pub(super) struct Logged {
    pub(super) record: Write,
    pub(super) writes: Writes,
    /// A stored batch may lack them.
    pub(super) terms: Option<Terms>,
}

#[derive(Debug)]
struct Held {
    bytes: usize,
    tables: BTreeSet<TableId>,
    replay_at: Micros,
    pause: Micros,
    /// The replicas that it waits for; see [`await_replicas`].
    awaited: NodeSet,
    /// The replays that have begun since a member was last down.
    replays: u32,
}

/// The index of one slice's batches.
#[derive(Debug, Default)]
pub(super) struct BatchLog {
    held: BTreeMap<Key, Held>,
    bytes: usize,
    /// The number of stalled batches at the last review; see [`FAILURES_STALLED`].
    stalled: usize,
}

impl BatchLog {
    pub(super) fn len(&self) -> usize {
        self.held.len()
    }

    pub(super) fn stalled(&self) -> usize {
        self.stalled
    }

    /// The tables that the batches write, with repetitions.
    pub(super) fn tables(&self) -> impl Iterator<Item = TableId> {
        self.held.values().flat_map(|held| &held.tables).copied()
    }

    pub(super) fn remove(&mut self, key: &Key) {
        self.bytes -= self.held.remove(key).map_or(0, |held| held.bytes);
    }

    /// The batches that are due for a replay. Each is due again after a pause. `down` has the members that are not
    /// connected.
    pub(super) fn take_due(&mut self, now: Micros, down: &NodeSet) -> Vec<Key> {
        let mut due = Vec::new();
        self.stalled = 0;
        for (key, held) in &mut self.held {
            if held.replay_at <= now || held.awaited.iter().any(|node| !down.contains(node)) {
                held.awaited = NodeSet::new();
                held.replay_at = now + held.pause;
                held.pause = (held.pause + held.pause).min(PAUSE_MAX);
                held.replays = held.replays.saturating_add(1);
                due.push(key.clone());
            }
            // An outage explains a failed replay, and has its own report.
            if !down.is_empty() {
                held.replays = 0;
            }
            // The last replay may still succeed.
            self.stalled += usize::from(held.replays > FAILURES_STALLED);
        }
        due
    }
}

/// No node replays a batch sooner than this after it has begun. Its coordinator has then had the time to log and write it.
pub(super) fn replay_delay(context: &Context) -> Micros {
    context.config.timeout + context.config.timeout
}

/// Adds a row that an earlier process has stored to the index.
pub(super) fn hold_stored(context: &mut Context, key: &Key, row: &[u8]) {
    let value = by_timestamp::first_value(row).ok().flatten();
    hold(context, key, row.len(), value.unwrap_or_default());
}

/// The tables of the batch that is stored as `value`. It copies none of the entries.
fn tables_in(value: &[u8]) -> BTreeSet<TableId> {
    type Keys = Vec<(Key, IgnoredAny)>;
    let with_terms = quorum_protocol::decode::<(u8, Keys, IgnoredAny)>(value).map(|(_, keys, _)| keys);
    let keys = with_terms.or_else(|| quorum_protocol::decode::<(u8, Keys)>(value).map(|(_, keys)| keys));
    keys.into_iter().flatten().map(|(key, _)| key.table).collect()
}

fn hold(context: &mut Context, key: &Key, bytes: usize, value: &[u8]) {
    let pause = replay_delay(context);
    let log = &mut context.batch_log;
    if !log.held.contains_key(key) {
        log.bytes += bytes;
        let replay_at = context.now.mono + pause;
        let held = Held { bytes, tables: tables_in(value), replay_at, pause, awaited: NodeSet::new(), replays: 0 };
        log.held.insert(key.clone(), held);
    }
}

/// Keeps a batch that is written until one of the `awaited` replicas returns. Returns false if the log is half full: it
/// must go on taking batches through an outage of any length.
pub(super) fn await_replicas(context: &mut Context, key: &Key, awaited: NodeSet) -> bool {
    let parts = 2 * context.slices.count();
    let log = &mut context.batch_log;
    if log.held.len() > BATCHES_MAX / parts || log.held.len() > 1 && log.bytes > BYTES_MAX / parts {
        return false;
    }
    if let Some(held) = log.held.get_mut(key) {
        held.replay_at = context.now.mono + WAITING_PAUSE;
        held.awaited = awaited;
    }
    true
}

/// Whether the tables keep their tombstones for as long as the batch is logged. If not, a late replay could bring deleted
/// data back.
pub(super) fn may_wait(context: &Context, writes: &Writes) -> bool {
    writes.iter().filter_map(|(key, _)| context.tables.get(&key.table)).all(|table| table.gc_grace >= KEEP_MIN)
}

/// Follows a write to the log in the index. Fails if the log is full.
pub(super) fn admit(context: &mut Context, write: &Write) -> Result<(), Status> {
    // A node that serves only hardened tables could not replay the batch.
    if context.schema.is_none() {
        return Err(Status::Outdated);
    }
    let Some(value) = value_in(&write.entries).map_err(|Undecodable| Status::Invalid)? else {
        context.batch_log.remove(&write.key);
        return Ok(());
    };
    let BatchLog { held, bytes, .. } = &context.batch_log;
    let slices = context.slices.count();
    let is_full = held.len() >= BATCHES_MAX / slices || bytes + value.len() > BYTES_MAX / slices;
    // A replay logs its batch again, and must not be refused by the log that it empties.
    if is_full && !held.is_empty() && !held.contains_key(&write.key) {
        return Err(Status::Busy);
    }
    hold(context, &write.key, value.len(), value);
    Ok(())
}

/// The value of a batch's cell; `None` if it is absent or removed.
fn value_in(entries: &[Entry]) -> Result<Option<&[u8]>, Undecodable> {
    entries.first().map_or(Ok(None), |(_, row)| by_timestamp::first_value(row))
}

fn row(now: Micros, cell: CellChange<'_>) -> Vec<Entry> {
    let grace = Grace { now: now.0 / 1_000_000, seconds: 0 };
    vec![(Bytes::copy_of(SOLE_ENTRY), RowChange { deleted: None, cells: vec![cell] }.encode(grace))]
}

/// How long a batch stays in the log if no replay succeeds.
fn lifetime(context: &Context, writes: &Writes) -> Micros {
    let graces = writes.iter().filter_map(|(key, _)| Some(context.tables.get(&key.table)?.gc_grace));
    graces.min().unwrap_or(KEEP_MIN).max(KEEP_MIN)
}

/// The [`Terms::retention`] of a new batch. The margin is for a replay in flight, and for clocks that differ.
pub(super) fn retention(context: &Context, writes: &Writes) -> u32 {
    u32::try_from((lifetime(context, writes) + KEEP_MIN).0 / 1_000_000).unwrap_or(u32::MAX)
}

fn encode(writes: &Writes, terms: Option<&Terms>) -> Vec<u8> {
    match terms {
        Some(terms) => encoded(&(FORMAT_2, writes, terms)),
        None => encoded(&(FORMAT, writes)),
    }
}

fn decode(value: &[u8]) -> Option<(Writes, Option<Terms>)> {
    let (writes, terms) = match quorum_protocol::decode::<(u8, Writes, Terms)>(value) {
        Some((FORMAT_2, writes, terms)) if terms.is_transactional.len() == writes.len() => (writes, Some(terms)),
        Some(_) => return None,
        None => (quorum_protocol::decode::<(u8, Writes)>(value).filter(|(format, _)| *format == FORMAT)?.1, None),
    };
    Some((writes, terms))
}

/// The write that logs a new batch. It leaves no hint, because the batch is finished before one would arrive.
pub(super) fn record(context: &mut Context, writes: &Writes, terms: Option<&Terms>) -> Write {
    let expiry = context.now.wall + lifetime(context, writes);
    let value = Some(encode(writes, terms).into());
    let cell = CellChange { column: 0, path: None, timestamp: 0, expiry: Some(expiry.0 / 1_000_000), value };
    let name = [&context.config.id.0.to_be_bytes()[..], &context.next_id().to_be_bytes()].concat();
    let key = Key::new(RANGE.group, TABLE, &name);
    Write { key, entries: row(context.now.wall, cell), is_relayed: true, auth: None }
}

/// The write that removes a batch from the log.
pub(super) fn removal(context: &Context, key: Key) -> Write {
    let cell = CellChange { column: 0, path: None, timestamp: 1, expiry: None, value: None };
    Write { key, entries: row(context.now.wall, cell), is_relayed: false, auth: None }
}

/// The query of a stored batch.
pub(super) fn query() -> Query {
    Query::of_name(SOLE_ENTRY)
}

/// The batch in the answer to [`query`]; `None` if it was removed or has expired.
pub(super) fn open(key: &Key, answer: &[u8]) -> Result<Option<Logged>, Undecodable> {
    let entries = Answer::decode(TABLE, &query(), answer).ok_or(Undecodable)?.entries;
    let Some((_, row)) = entries.first() else { return Ok(None) };
    let Some((writes, terms)) = open_row(row)? else { return Ok(None) };
    let record = Write { key: key.clone(), entries, is_relayed: true, auth: None };
    Ok(Some(Logged { record, writes, terms }))
}

/// The batch in a row of the log; `None` if it was removed.
pub(crate) fn open_row(row: &[u8]) -> Result<Option<(Writes, Option<Terms>)>, Undecodable> {
    let Some(value) = by_timestamp::first_value(row)? else { return Ok(None) };
    let (writes, terms) = decode(value).ok_or(Undecodable)?;
    for (name, value) in writes.iter().flat_map(|(_, entries)| entries) {
        by_timestamp::check_entry(name, value)?;
    }
    Ok(Some((writes, terms)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Config, Effect, Failure, Input, Node, Outcome, Slices, Submission};
    use cql_txn::Schema;
    use protocol::{Epoch, NodeId, Now, Token, Topology};
    use quorum_protocol::Consistency;
    use std::sync::Arc;

    const ONLY: NodeId = NodeId(1);

    fn node() -> Node {
        let config = Config {
            id: ONLY,
            topology: Arc::new(Topology::ring(Epoch(1), &[(ONLY, Token(0))]).unwrap()),
            stream_rate: 1,
            keys: None,
            timeout: Micros::from_secs(1),
            hint_window: Micros(0),
            repair_period: Micros(0),
            first_id: 0,
            is_incomplete: [false; 2],
        };
        let mut node = Node::new(config, None).unwrap();
        for input in [Input::Schema(Arc::new(Schema::new(1))), Input::SchemaConfirmed] {
            node.step(Now::default(), input, &mut Vec::new());
        }
        node
    }

    fn writes(bytes: usize) -> Writes {
        vec![(Key::new(1, TableId(64), b"k"), vec![(Bytes::copy_of(b"n"), vec![0; bytes].into())])]
    }

    /// Submits a batch. Returns its failure, or `None` if the node has begun to store it in the log.
    fn failure_of(node: &mut Node, bytes: usize) -> Option<Failure> {
        let mut effects = Vec::new();
        node.step(
            Now::default(),
            Input::Submit(1, Submission::Batch(writes(bytes), Consistency::ONE, by_timestamp::WriteOrigin::default())),
            &mut effects,
        );
        match effects.pop() {
            Some(Effect::Answer(_, Outcome::Failed(failure))) if effects.is_empty() => Some(failure),
            Some(Effect::Write(_, key, _)) if key.table == TABLE && effects.is_empty() => None,
            other => panic!("{effects:?}, {other:?}"),
        }
    }

    fn key(number: usize) -> Key {
        Key::new(RANGE.group, TABLE, &number.to_be_bytes())
    }

    #[test]
    fn a_batch_above_32_mib_is_refused_before_anything_is_written() {
        let node = &mut node();
        assert!(matches!(failure_of(node, 32 << 20), Some(Failure::Invalid(why)) if why.contains("32 MiB")));
        assert_eq!(node.counts().batches_held, 0);
        assert_eq!(failure_of(node, (32 << 20) - 100), None);
    }

    #[test]
    fn a_log_of_512_mib_refuses_batches_until_one_has_left() {
        let node = &mut node();
        hold(&mut node.context, &key(0), (512 << 20) - 1000, &[]);
        assert_eq!(failure_of(node, 500), None);
        assert_eq!(failure_of(node, 500), Some(Failure::Unlogged { required: 1, received: 0 }));
        let removal = removal(&node.context, key(0));
        assert_eq!(admit(&mut node.context, &removal), Ok(()));
        assert_eq!(failure_of(node, 500), None);
    }

    #[test]
    fn a_slice_holds_its_part_of_the_batches_and_still_takes_their_replays() {
        let mut context = node().context;
        context.slices = Slices::new(64);
        let large = record(&mut context, &writes(9 << 20), None);
        assert_eq!(admit(&mut context, &large), Ok(()), "an empty slice takes a batch of any size");
        context.batch_log.remove(&large.key);
        let records = Vec::from_iter((0..=262_144 / 64).map(|_| record(&mut context, &writes(1), None)));
        let (last, others) = records.split_last().unwrap();
        assert!(others.iter().all(|write| admit(&mut context, write).is_ok()));
        assert_eq!(admit(&mut context, last), Err(Status::Busy));
        assert_eq!(admit(&mut context, &others[0]), Ok(()));
    }

    #[test]
    fn batches_wait_for_replicas_only_in_half_of_the_log() {
        let context = &mut node().context;
        let awaited = || NodeSet::from_iter([NodeId(2), NodeId(3)]);
        hold(context, &key(0), 256 << 20, &[]);
        assert!(await_replicas(context, &key(0), awaited()));
        assert!(context.batch_log.take_due(PAUSE_MAX, &awaited()).is_empty());
        assert_eq!(context.batch_log.take_due(PAUSE_MAX, &NodeSet::from_iter([NodeId(2)])), [key(0)]);
        hold(context, &key(1), 1, &[]);
        assert!(!await_replicas(context, &key(1), awaited()));
    }

    #[test]
    fn the_value_of_a_batch_is_pinned() {
        let entries = vec![(Bytes::copy_of(b"n"), Bytes::copy_of(b"v"))];
        let writes: Writes = vec![(Key::with_token(3, Token(7), TableId(64), b"k"), entries)];
        let pinned = b"\x91\x92\x93\x92\x03\x07\x40\xc4\x01k\x91\x92\xc4\x01n\xc4\x01v";
        assert_eq!(encode(&writes, None), [b"\x92\x01", &pinned[..]].concat());
        let terms = Terms { began: Timestamp::NONE, timestamp: 5, retention: 6, is_transactional: vec![true] };
        let with_terms = [b"\x93\x02", &pinned[..], b"\x94\xc4\x14", &[0; 20], b"\x05\x06\x91\xc3"].concat();
        assert_eq!(encode(&writes, Some(&terms)), with_terms);
        assert_eq!(terms.receipt(&key(0x0102), 3).id, 0x0102_0000_0003_u128.to_be_bytes());
        for terms in [None, Some(terms)] {
            assert_eq!(tables_in(&encode(&writes, terms.as_ref())), [TableId(64)].into());
            assert_eq!(decode(&encode(&writes, terms.as_ref())), Some((writes.clone(), terms)));
        }
    }

    #[test]
    fn a_batch_that_cannot_be_decoded_is_not_taken_for_removed() {
        let mut context = node().context;
        let opened = |entries| open(&key(0), &Answer { entries, cut: None }.encode()).map(|logged| logged.is_some());
        let removed = removal(&context, key(0)).entries;
        let intact = record(&mut context, &vec![(key(1), removed.clone())], None).entries;
        assert_eq!(opened(intact.clone()), Ok(true));
        assert_eq!(opened(removed), Ok(false));
        let (name, row) = &intact[0];
        assert_eq!(opened(vec![(name.clone(), Bytes::copy_of(&row[..row.len() - 1]))]), Err(Undecodable));
        assert_eq!(opened(record(&mut context, &writes(1), None).entries), Err(Undecodable));
    }
}
