//! Names the keyspaces whose rows a rebuild cannot restore.
//!
//! A cluster also has shards with one replica that no keyspace uses, so only the schema tells whether rows are lost. It
//! is read at the start, to warn early, and again at the end, when its replicas have caught up.

use crate::abandon::shares_of_keyspaces;
use crate::layout::metadata_range;
use coordinator::{Copied, Rebuild, Transfer};
use cql_txn::Schema;
use protocol::message::{Reply, ReplyVerb};
use protocol::{Effects, Epoch, Hlc, Hooks, Key, Micros, NodeClock, NodeId, NodeSet, Now, Range, TxnId};
use std::fmt;

/// Rows that only the lost disk had.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Loss {
    /// The keyspaces, each with the percentage of its partitions.
    Keyspaces(Vec<(String, u8)>),
    /// The schema is lost too, or this build cannot read it.
    Unnamed,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self::Keyspaces(keyspaces) = self else {
            return f.write_str("every row that only this node stored, as no other node has a schema that names them");
        };
        let named = keyspaces.iter().map(|(name, percent)| format!("about {percent} % of keyspace {name}"));
        write!(f, "{}, of which this node had the only replica", Vec::from_iter(named).join(" and "))
    }
}

/// One read of the schema.
struct Read {
    transfer: Transfer,
    /// The schema's stored value, once it has arrived.
    found: Option<Copied>,
    /// Whether the read began after the rows had been copied.
    is_last: bool,
    is_done: bool,
}

pub(super) struct LossCheck {
    node: NodeId,
    key: Key,
    /// Its values only identify requests.
    clock: NodeClock,
    read: Option<Read>,
    loss: Option<Loss>,
    is_final: bool,
}

impl LossCheck {
    pub(super) fn new(node: NodeId, key: Key, nonce: u32) -> Self {
        let clock = NodeClock::new(node, Epoch(1), Hlc(nonce.into()));
        clock.reserved(Hlc(u64::MAX / 4));
        Self { node, key, clock, read: None, loss: None, is_final: false }
    }

    /// Reads the schema again, because the topology has changed.
    pub(super) fn start_over(&mut self) {
        self.read = None;
        self.is_final = false;
    }

    pub(super) fn has_asked(&self, id: TxnId) -> bool {
        self.read.as_ref().is_some_and(|read| read.transfer.has_asked(id))
    }

    pub(super) fn on_reply(&mut self, from: NodeId, reply: Reply) {
        let Some(read) = &mut self.read else { return };
        let mut page = Vec::new();
        if let ReplyVerb::EntriesFetched(entries) = reply.verb {
            read.transfer.take_entries(from, entries, &mut page);
        }
        if let Some(found) = page.into_iter().rfind(|(key, _)| *key == self.key) {
            read.found = Some(found);
        }
    }

    pub(super) fn turn<H: Hooks>(&mut self, now: Micros, rebuild: &Rebuild<H>, out: &mut Effects) {
        let lost = rebuild.lost();
        if lost.is_empty() {
            self.loss = None;
            self.is_final = true;
            return;
        }
        let is_last = rebuild.result().is_some();
        if self.read.as_ref().is_some_and(|read| is_last && !read.is_last) {
            self.read = None;
        }
        let read = self.read.get_or_insert_with(|| {
            let shard = rebuild.topology().shard_of(self.key.routing);
            let readers = shard.map(|shard| shard.latest().current.voters()).unwrap_or_default();
            let sources = readers.iter().filter(|node| *node != self.node).collect();
            let transfer = Transfer::new(vec![metadata_range(self.key.routing.group)], sources, Hlc(0));
            Read { transfer, found: None, is_last, is_done: false }
        });
        read.transfer.ask(Now { mono: now, wall: Micros(0) }, &self.clock, rebuild.peers(), out);
        if read.is_done || read.transfer.result().is_none() {
            return;
        }
        read.is_done = true;
        self.is_final = read.is_last;
        self.loss = match read.found.take().map(|(_, (_, stored))| Schema::decode(&stored).ok()) {
            Some(Some(schema)) => lost_keyspaces(&schema, &lost),
            // No DDL statement has stored a schema yet.
            None if !read.transfer.sources().is_empty() => None,
            Some(None) | None => Some(Loss::Unnamed),
        };
    }

    pub(super) fn loss(&self) -> Option<&Loss> {
        self.loss.as_ref()
    }

    /// Whether [`Self::loss`] rests on a schema that was read after the rows.
    pub(super) fn is_final(&self) -> bool {
        self.is_final
    }

    /// The nodes that are asked for the schema.
    pub(super) fn sources(&self) -> NodeSet {
        self.read.iter().flat_map(|read| read.transfer.sources()).copied().collect()
    }
}

fn lost_keyspaces(schema: &Schema, lost: &[Range]) -> Option<Loss> {
    let keyspaces = shares_of_keyspaces(schema, lost);
    (!keyspaces.is_empty()).then_some(Loss::Keyspaces(keyspaces))
}
