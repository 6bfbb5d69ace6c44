//! Enforces `[limits] row_max`. A coordinator refuses to add to a partition in which any replica has a larger row.
//!
//! A replica must store whatever was decided or acknowledged elsewhere, so it cannot refuse itself. From cluster version 4
//! it tells its peers instead. The writes that are in flight by then still add to the row.
//!
//! ```text
//! notice   0xdf 2 | (table u32 | token i64 | 1 if the stored row alone is too large, else 0)*     replaces the last one
//! ```

use crate::lock::lock;
use crate::peers::links::Links;
use arc_swap::ArcSwap;
use cql_server::{NewTxn, Reason};
use cql_txn::{Schema, Storage};
use protocol::{ClusterVersion, Key, NodeId, Reader, TableId, Token, TxnKind};
use quorum::hardened::envelope::envelopes;
use quorum::hardened::faults_tolerated;
use quorum::message::Request;
use row_store::{Excess, FullPartitions, LARGE_ROWS_MAX, LargeRows};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;
use tracing::warn;

/// The kind and version bytes that start a notice on a peer link.
pub(crate) const NOTICE_PREFIX: [u8; 2] = [0xdf, 2];

/// A node with full partitions repeats its notice this often. One that is not repeated is void after its lifetime.
const PERIOD: Duration = Duration::from_secs(1);
const LIFETIME: Duration = Duration::from_secs(15);

/// The number of the tree of transactional tables. Those of quorum and hardened tables have the index of their store.
pub(crate) const TRANSACTIONAL_TREE: u8 = 2;

pub(crate) struct RowLimit {
    own: NodeId,
    pub(crate) rows: Arc<LargeRows>,
    changed: Arc<Notify>,
    /// The full partitions of each node that has any, with the time of its notice.
    full: Mutex<BTreeMap<NodeId, (FullPartitions, Instant)>>,
    /// Saves every write the lock while `full` is empty.
    has_full: AtomicBool,
}

fn encode(full: &FullPartitions) -> Vec<u8> {
    let mut notice = NOTICE_PREFIX.to_vec();
    for ((table, token), excess) in full {
        notice.extend(table.0.to_be_bytes());
        notice.extend(token.0.to_be_bytes());
        notice.push(u8::from(*excess == Excess::Stored));
    }
    notice
}

fn decode(notice: &[u8]) -> FullPartitions {
    let mut from = Reader(&notice[NOTICE_PREFIX.len()..]);
    let next = || {
        let partition = (TableId(from.u32()?), Token(from.u64()?.cast_signed()));
        Some((partition, if from.u8()? == 1 { Excess::Stored } else { Excess::Buffered }))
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
                "{row} is above [limits] row_max; raise the limit, or delete whole columns, rows or the partition, \
                 but no element or range"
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

    fn set(&self, node: NodeId, partitions: FullPartitions, now: Instant) {
        let mut full = lock(&self.full);
        full.insert(node, (partitions, now));
        full.retain(|_, (partitions, at)| !partitions.is_empty() && now.duration_since(*at) < LIFETIME);
        self.has_full.store(!full.is_empty(), Relaxed);
    }

    /// Takes a peer's notice. A node that serves only hardened tables is not trusted with any other.
    pub(crate) fn take(&self, from: NodeId, is_hardened_only: bool, notice: &[u8]) {
        let mut partitions = decode(notice);
        partitions.retain(|(table, _), _| !is_hardened_only || Storage::is_hardened(*table));
        self.set(from, partitions, Instant::now());
    }

    /// Follows this node's rows and tells the peers, until the task is cancelled.
    pub(crate) async fn announce(self: Arc<Self>, links: Links) {
        let mut last = FullPartitions::new();
        loop {
            let full = self.rows.full();
            for ((table, token), excess) in &full {
                if *excess == Excess::Stored && last.get(&(*table, *token)) != Some(excess) {
                    warn!(
                        table = table.0,
                        token = token.0,
                        "a row is above [limits] row_max; its partition takes only deletions"
                    );
                }
            }
            if !full.is_empty() || !last.is_empty() {
                let notice = encode(&full);
                for link in links.all().values().filter(|link| link.has_version_4()) {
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

    /// Lets the row files take large values in pieces, once no older build can open them.
    pub(crate) async fn allow_pieces(self: Arc<Self>, mut version: watch::Receiver<ClusterVersion>) {
        if version.wait_for(|version| *version >= ClusterVersion::V4).await.is_ok() {
            self.rows.allow_pieces();
        }
    }

    fn excess(&self, key: &Key) -> Option<Excess> {
        let full = lock(&self.full);
        let report = |(partitions, _): &(FullPartitions, _)| partitions.get(&(key.table, key.routing.token)).copied();
        // Lying replicas must not be able to stop the writes to a hardened table, whose group is its replication factor.
        let liars = if Storage::is_hardened(key.table) { faults_tolerated(key.routing.group.into()) } else { 0 };
        let mut reports = Vec::from_iter(full.values().filter_map(report));
        reports.sort_unstable();
        reports.into_iter().nth_back(liars).max(full.get(&self.own).and_then(report))
    }

    /// Returns the reason if a client's statement may add to a full partition.
    pub(crate) fn refusal(&self, schema: &ArcSwap<Schema>, txn: &NewTxn) -> Option<(Reason, String)> {
        if !self.has_full.load(Relaxed) || txn.kind != TxnKind::Write {
            return None;
        }
        let mut full = txn.keys.iter().filter_map(|key| Some((key, self.excess(key)?))).peekable();
        full.peek()?;
        let growing = cql_txn::growing_partitions(&txn.body);
        let may_grow = |key: &Key| {
            [key.partition.to_vec(), Vec::new()].into_iter().any(|partition| growing.contains(&(key.table, partition)))
        };
        let (key, excess) = full.find(|(key, _)| may_grow(key))?;
        Some(explain(&schema.load(), key, excess))
    }

    /// Like [`Self::refusal`], for the encoded request of a verifying client. It may delete rows and the partition.
    pub(crate) fn refusal_to_relay(&self, schema: &ArcSwap<Schema>, request: &[u8]) -> Option<String> {
        if !self.has_full.load(Relaxed) {
            return None;
        }
        let Request::Write { write, .. } = quorum::decode(request)? else { return None };
        let excess = self.excess(&write.key)?;
        let mut writes = write.entries.iter().flat_map(|(_, value)| envelopes(value));
        let only_frees = writes.all(|write| write.open().is_some_and(|body| body.is_whole_deletion()));
        (!only_frees).then(|| explain(&schema.load(), &write.key, excess).1)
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
        encode(&[((key.table, key.routing.token), Excess::Stored)].into())
    }

    #[test]
    fn a_notice_holds_until_it_is_replaced_or_expires() {
        let limit = RowLimit::new(NodeId(1), 0);
        let key = key(false);
        assert_eq!(notice(&key), b"\xdf\x02\0\0\0\x40\xff\xff\xff\xff\xff\xff\xff\xfe\x01");
        for (node, delay) in [(2, Duration::ZERO), (1, LIFETIME)] {
            limit.take(NodeId(2), false, &notice(&key));
            assert_eq!(limit.excess(&key), Some(Excess::Stored));
            limit.set(NodeId(node), FullPartitions::new(), Instant::now() + delay);
            assert_eq!((limit.excess(&key), limit.has_full.load(Relaxed)), (None, false));
        }
    }

    #[test]
    fn one_untrusted_node_stops_no_write() {
        let limit = RowLimit::new(NodeId(1), 0);
        for key in [key(false), key(true)] {
            limit.take(NodeId(2), true, &notice(&key));
            assert_eq!(limit.excess(&key), None);
        }
        limit.take(NodeId(3), true, &notice(&key(true)));
        assert_eq!(limit.excess(&key(true)), Some(Excess::Stored));
    }
}
