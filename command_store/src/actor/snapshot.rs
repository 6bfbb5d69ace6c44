//! The actor message that reports a store's status and size.

use super::{CommandStoreActor, Log};
use crate::{HotKey, PinnedSnapshot, StoreSnapshot};
use actix::{Context, Handler, Message, MessageResult};
use protocol::{Hlc, Key, NodeSet, TableId, TxnId};
use row_store::RowsUsage;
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
    /// The memory and counters of the write buffer and the row cache.
    pub rows: RowsUsage,
    /// Number of replies waiting for fsync.
    pub held_count: usize,
    /// Partition reads of each table since the node started.
    pub reads: BTreeMap<TableId, u64>,
}

impl Message for GetSnapshot {
    type Result = ActorSnapshot;
}

impl<L: Log> Handler<GetSnapshot> for CommandStoreActor<L> {
    type Result = MessageResult<GetSnapshot>;

    fn handle(&mut self, GetSnapshot { most }: GetSnapshot, _: &mut Context<Self>) -> Self::Result {
        let runner = &*self.0.borrow();
        MessageResult(ActorSnapshot {
            machine: runner.machine.snapshot(most),
            rows: runner.rows.rows.usage(),
            held_count: runner.held.len(),
            reads: runner.rows.reads.clone(),
        })
    }
}

/// Requests the snapshots of clients that the store holds.
#[derive(Message)]
#[rtype(result = "Vec<PinStatus>")]
pub struct GetPins;

/// A client's snapshot in one store.
pub struct PinStatus {
    /// The public part of its id.
    pub number: u64,
    /// The snapshot's owner, state and times.
    pub pin: PinnedSnapshot,
    /// The memory and the files of its rows; `None` once the rows have evicted it.
    pub rows: Option<(usize, Arc<dyn row_store::Snapshot>)>,
}

impl<L: Log> Handler<GetPins> for CommandStoreActor<L> {
    type Result = MessageResult<GetPins>;

    fn handle(&mut self, _: GetPins, _: &mut Context<Self>) -> Self::Result {
        let runner = &*self.0.borrow();
        let mut pins = Vec::new();
        for (id, pin) in runner.machine.pinned_snapshots() {
            pins.push(PinStatus { number: id.number, pin: pin.clone(), rows: runner.rows.rows.pinned(*id) });
        }
        MessageResult(pins)
    }
}

/// Requests [`crate::CommandStore::hot_keys`].
#[derive(Message)]
#[rtype(result = "Vec<HotKey>")]
pub struct GetHotKeys(pub Hlc, pub usize);

impl<L: Log> Handler<GetHotKeys> for CommandStoreActor<L> {
    type Result = MessageResult<GetHotKeys>;

    fn handle(&mut self, GetHotKeys(since, most): GetHotKeys, _: &mut Context<Self>) -> Self::Result {
        MessageResult(self.0.borrow().machine.hot_keys(since, most))
    }
}

/// Asks for [`crate::CommandStore::find_stuck`].
#[derive(Message)]
#[rtype(result = "Vec<(TxnId, Key)>")]
pub struct FindStuck(pub NodeSet);

impl<L: Log> Handler<FindStuck> for CommandStoreActor<L> {
    type Result = MessageResult<FindStuck>;

    fn handle(&mut self, FindStuck(down): FindStuck, _: &mut Context<Self>) -> Self::Result {
        MessageResult(self.0.borrow().machine.find_stuck(&down))
    }
}
