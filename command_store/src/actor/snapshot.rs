//! Actor messages that report a store's status and size, and that remove the rows of dropped tables.

use super::{CommandStoreActor, Log};
use crate::StoreSnapshot;
use actix::{Context, Handler, Message, MessageResult};
use protocol::{Hlc, TableId};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Requests a status snapshot for monitoring. No protocol decision may depend on it.
#[derive(Clone, Copy, Debug)]
pub struct GetSnapshot {
    /// Maximum length of each list in the snapshot.
    pub most: usize,
}

/// A snapshot of a store and its actor.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ActorSnapshot {
    /// The snapshot of the state machine.
    pub machine: StoreSnapshot,
    /// Number of partitions in memory.
    pub row_count: usize,
    /// Total size of the partitions, in bytes.
    pub row_bytes: usize,
    /// Number of partitions changed since the last checkpoint.
    pub dirty_count: usize,
    /// Number of replies waiting for fsync.
    pub held_count: usize,
    /// Partition reads of each table since the node started.
    pub reads: BTreeMap<TableId, u64>,
}

/// Requests the number and estimated bytes of the partitions changed since the last checkpoint. Takes constant time.
#[derive(Clone, Copy, Debug)]
pub struct CountDirty;

impl Message for CountDirty {
    type Result = (usize, usize);
}

impl<L: Log> Handler<CountDirty> for CommandStoreActor<L> {
    type Result = MessageResult<CountDirty>;

    fn handle(&mut self, _: CountDirty, _: &mut Context<Self>) -> Self::Result {
        MessageResult((self.rows.dirty_count(), self.rows.dirty_bytes()))
    }
}

/// Requests the total size of all partitions in bytes. Takes constant time.
#[derive(Clone, Copy, Debug)]
pub struct GetRowBytes;

impl Message for GetRowBytes {
    type Result = usize;
}

impl<L: Log> Handler<GetRowBytes> for CommandStoreActor<L> {
    type Result = usize;

    fn handle(&mut self, _: GetRowBytes, _: &mut Context<Self>) -> usize {
        self.rows.bytes()
    }
}

/// Removes the rows of dropped tables.
#[derive(Clone)]
pub struct Sweep {
    /// A time at or after the drop. Earlier transactions may still read the tables.
    pub since: Hlc,
    /// Whether a table has been dropped.
    pub is_gone: Arc<dyn Fn(TableId) -> bool + Send + Sync>,
}

impl Message for Sweep {
    /// The number of removed partitions, or `None` if the GC watermark has not reached `since`.
    type Result = Option<usize>;
}

impl<L: Log> Handler<Sweep> for CommandStoreActor<L> {
    type Result = Option<usize>;

    fn handle(&mut self, Sweep { since, is_gone }: Sweep, _: &mut Context<Self>) -> Option<usize> {
        self.reads.retain(|table, _| !is_gone(*table));
        (self.machine.min_gc_before() >= since).then(|| self.rows.sweep(&*is_gone))
    }
}

impl Message for GetSnapshot {
    type Result = ActorSnapshot;
}

impl<L: Log> Handler<GetSnapshot> for CommandStoreActor<L> {
    type Result = MessageResult<GetSnapshot>;

    fn handle(&mut self, GetSnapshot { most }: GetSnapshot, _: &mut Context<Self>) -> Self::Result {
        MessageResult(ActorSnapshot {
            machine: self.machine.snapshot(most),
            row_count: self.rows.len(),
            row_bytes: self.rows.bytes(),
            dirty_count: self.rows.dirty_count(),
            held_count: self.held.len(),
            reads: self.reads.clone(),
        })
    }
}
