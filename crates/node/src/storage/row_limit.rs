//! Enforces `[limits] row_max`. A coordinator refuses to add to a row that is larger on any replica.
//!
//! A replica must store whatever was decided or acknowledged elsewhere, so it cannot refuse itself. It tells its peers
//! instead. The writes that are in flight by then still add to the row.
//!
//! ```text
//! notice     0xdf 3 | (table u32 | token i64 | hash of the row u128 | flag)*     replaces the last one
//! flag       1 if the stored row alone is too large, else 0
//! ```

use crate::links::Links;
use crate::lock::lock;
use arc_swap::ArcSwap;
use cql_server::{NewTxn, Reason};
use cql_txn::{Growth, Schema, Storage};
use protocol::message::Service;
use protocol::{Key, NodeId, Reader, TableId, Token, TxnKind};
use quorum::hardened::envelope::envelopes;
use quorum::hardened::{faults_tolerated, newly_proposed};
use quorum::message::Request;
use row_store::{Excess, FullRows, LARGE_ROWS_MAX, LargeRows, row_hash};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::time::timeout;
use tracing::warn;

/// The kind and version bytes that start a notice on a peer link.
const OF_ROWS: [u8; 2] = Service::Notice.prefix(3);

/// A node with full rows repeats its notice this often. One that is not repeated is void after its lifetime.
const PERIOD: Duration = Duration::from_secs(1);
const LIFETIME: Duration = Duration::from_secs(15);

/// The number of the tree of transactional tables. Those of quorum and hardened tables have the index of their store.
pub(crate) const TRANSACTIONAL_TREE: u8 = 2;

pub(crate) struct RowLimit {
    own: NodeId,
    pub(crate) rows: Arc<LargeRows>,
    changed: Arc<Notify>,
    /// The full rows of each node that has any, with the time of its notice.
    full: Mutex<BTreeMap<NodeId, (FullRows, Instant)>>,
    /// Saves every write the lock while `full` is empty.
    has_full: AtomicBool,
}

pub(crate) fn is_notice(message: &[u8]) -> bool {
    message.starts_with(&OF_ROWS)
}

fn encode(full: &FullRows) -> Vec<u8> {
    let mut notice = OF_ROWS.to_vec();
    for ((table, token, hash), excess) in full {
        notice.extend(table.0.to_be_bytes());
        notice.extend(token.0.to_be_bytes());
        notice.extend(hash.to_be_bytes());
        notice.push(u8::from(*excess == Excess::Stored));
    }
    notice
}

fn decode(notice: &[u8]) -> FullRows {
    let mut from = Reader(&notice[OF_ROWS.len()..]);
    let next = || {
        let table = TableId(from.u32()?);
        let token = Token(from.u64()?.cast_signed());
        let hash = u128::from(from.u64()?) << 64 | u128::from(from.u64()?);
        Some(((table, token, hash), if from.u8()? == 1 { Excess::Stored } else { Excess::Buffered }))
    };
    std::iter::from_fn(next).take(LARGE_ROWS_MAX).collect()
}

fn explain(schema: &Schema, key: &Key, excess: Excess) -> (Reason, String) {
    let table = match schema.tables().find(|(_, table)| table.id == key.table) {
        Some((keyspace, table)) => format!("{}.{}", keyspace.name, table.name),
        None => format!("table {}", key.table.0),
    };
    let row = format!("a row of {table} in the partition with the token {}", key.routing.token.0);
    match excess {
        Excess::Buffered => (Reason::Overloaded, format!("{row} may be above [limits] row_max; retry shortly")),
        Excess::Stored => (
            Reason::Refused,
            format!(
                "{row} is above [limits] row_max, and the write may add to it; raise the limit, or delete whole \
                 columns, the row or the partition"
            ),
        ),
    }
}

impl RowLimit {
    pub(crate) fn new(own: NodeId, row_max: usize) -> Self {
        let changed = Arc::new(Notify::new());
        let notified = Arc::clone(&changed);
        let rows = LargeRows::new(row_max, Box::new(move || notified.notify_one()));
        Self { own, rows, changed, full: Mutex::default(), has_full: AtomicBool::new(false) }
    }

    fn set(&self, node: NodeId, rows: FullRows, now: Instant) {
        let mut full = lock(&self.full);
        full.insert(node, (rows, now));
        full.retain(|_, (rows, at)| !rows.is_empty() && now.duration_since(*at) < LIFETIME);
        self.has_full.store(!full.is_empty(), Relaxed);
    }

    /// Takes a peer's notice. A node that serves only hardened tables is not trusted with any other.
    pub(crate) fn take(&self, from: NodeId, is_hardened_only: bool, notice: &[u8]) {
        let mut rows = decode(notice);
        rows.retain(|(table, ..), _| !is_hardened_only || Storage::is_hardened(*table));
        self.set(from, rows, Instant::now());
    }

    /// Follows this node's rows and tells the peers, until the task is cancelled.
    pub(crate) async fn announce(self: Arc<Self>, links: Links) {
        let mut last = FullRows::new();
        loop {
            let full = self.rows.full();
            for (row @ (table, token, _), excess) in &full {
                if *excess == Excess::Stored && last.get(row) != Some(excess) {
                    warn!(table = table.0, token = token.0, "a row is above [limits] row_max; it takes only deletions");
                }
            }
            if !full.is_empty() || !last.is_empty() {
                let notice = encode(&full);
                for link in links.all().values() {
                    // The link counts and logs a lost message, and the notice is repeated or expires.
                    let _ = link.send(&notice);
                }
            }
            self.set(self.own, full.clone(), Instant::now());
            last = full;
            // The timeout is the period.
            let _ = timeout(PERIOD, self.changed.notified()).await;
        }
    }

    /// The names of the tables of `schema` in which this node stores a row above the limit.
    pub(crate) fn full_tables(&self, schema: &Schema) -> Vec<String> {
        let full = lock(&self.full);
        let Some((rows, _)) = full.get(&self.own) else { return Vec::new() };
        let stored = rows.iter().filter(|(_, excess)| **excess == Excess::Stored);
        let ids = BTreeSet::from_iter(stored.map(|((table, ..), _)| *table));
        let tables = schema.tables().filter(|(_, table)| ids.contains(&table.id));
        tables.map(|(keyspace, table)| format!("{}.{}", keyspace.name, table.name)).collect()
    }

    /// That of the entry `name`, or without one the worst in the partition.
    fn excess(&self, key: &Key, name: Option<&[u8]>) -> Option<Excess> {
        let id = |hash| (key.table, key.routing.token, hash);
        let ids = match name.map(|name| id(row_hash(key, name))) {
            Some(row) => row..=row,
            None => id(0)..=id(u128::MAX),
        };
        let full = lock(&self.full);
        let report = |(rows, _): &(FullRows, _)| rows.range(ids.clone()).map(|(_, excess)| excess).max().copied();
        // Lying replicas must not be able to stop the writes to a hardened table, whose group is its replication factor.
        let liars = if Storage::is_hardened(key.table) { faults_tolerated(key.routing.group.into()) } else { 0 };
        let mut reports = Vec::from_iter(full.values().filter_map(report));
        reports.sort_unstable();
        reports.into_iter().nth_back(liars).max(full.get(&self.own).and_then(report))
    }

    /// Returns the reason if a client's statement may add to a full row.
    pub(crate) fn refusal(&self, schema: &ArcSwap<Schema>, txn: &NewTxn) -> Option<(Reason, String)> {
        if !self.has_full.load(Relaxed) || txn.kind != TxnKind::Write {
            return None;
        }
        let mut full = txn.keys.iter().filter(|key| self.excess(key, None).is_some()).peekable();
        full.peek()?;
        let growth = Growth::of(&txn.body);
        let worst = |key| growth.entries_of(key).into_iter().filter_map(|name| self.excess(key, name)).max();
        let (key, excess) = full.find_map(|key| Some((key, worst(key)?)))?;
        Some(explain(&schema.load(), key, excess))
    }

    /// Like [`Self::refusal`], for the encoded request of a verifying client. It may delete rows and the partition.
    pub(crate) fn refusal_to_relay(&self, schema: &ArcSwap<Schema>, request: &[u8]) -> Option<String> {
        if !self.has_full.load(Relaxed) {
            return None;
        }
        let Request::Write { write, .. } = quorum::decode(request)? else { return None };
        self.excess(&write.key, None)?;
        let schema = schema.load();
        let is_serial = schema.tables().any(|(_, table)| table.id == write.key.table && table.is_serial());
        let entries = if is_serial { newly_proposed(write.entries) } else { write.entries };
        let only_frees =
            |value| envelopes(value).all(|write| write.open().is_some_and(|body| body.is_whole_deletion()));
        let growing = entries.iter().filter(|(_, value)| !only_frees(value));
        let excess = growing.filter_map(|(name, _)| self.excess(&write.key, Some(name))).max()?;
        Some(explain(&schema, &write.key, excess).1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(is_hardened: bool) -> Key {
        let table = (6..32).map(|bit| TableId(1 << bit)).find(|table| Storage::is_hardened(*table) == is_hardened);
        Key::with_token(4, Token(-2), table.unwrap(), b"k")
    }

    fn notice(key: &Key) -> Vec<u8> {
        encode(&full(key))
    }

    fn full(key: &Key) -> FullRows {
        [((key.table, key.routing.token, row_hash(key, b"\x01a")), Excess::Stored)].into()
    }

    #[test]
    fn a_notice_stops_only_its_rows() {
        let limit = RowLimit::new(NodeId(1), 0);
        let key = key(false);
        limit.take(NodeId(2), false, &notice(&key));
        assert_eq!([b"\x01a", b"\x01b"].map(|name| limit.excess(&key, Some(name))), [Some(Excess::Stored), None]);
        let hash = 0x0960_e5e6_980e_a207_e71d_1e84_4a68_e361_u128.to_be_bytes();
        let pinned = [&b"\xdf\x03\0\0\0\x40\xff\xff\xff\xff\xff\xff\xff\xfe"[..], &hash, &[1]].concat();
        assert_eq!(encode(&full(&key)), pinned);
    }

    #[test]
    fn a_notice_holds_until_it_is_replaced_or_expires() {
        let limit = RowLimit::new(NodeId(1), 0);
        let key = key(false);
        for (node, delay) in [(2, Duration::ZERO), (1, LIFETIME)] {
            limit.take(NodeId(2), false, &notice(&key));
            assert_eq!(limit.excess(&key, None), Some(Excess::Stored));
            limit.set(NodeId(node), FullRows::new(), Instant::now() + delay);
            assert_eq!((limit.excess(&key, None), limit.has_full.load(Relaxed)), (None, false));
        }
    }

    #[test]
    fn one_untrusted_node_stops_no_write() {
        let limit = RowLimit::new(NodeId(1), 0);
        for key in [key(false), key(true)] {
            limit.take(NodeId(2), true, &notice(&key));
            assert_eq!(limit.excess(&key, None), None);
        }
        limit.take(NodeId(3), true, &notice(&key(true)));
        assert_eq!(limit.excess(&key(true), None), Some(Excess::Stored));
    }
}
