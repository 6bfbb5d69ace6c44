//! Fetches the outcomes of a batch of missed transactions and passes them to the local stores in id order.

use super::CatchUpEnv;
use super::listing::Missing;
use crate::machine::inquire::learned;
use protocol::message::{CheckStatus, CheckStatusReply, Settle, SliceReport, Verb};
use protocol::{
    Ballot, Durability, Effect, Hlc, NodeId, NodeSet, Participants, Propagate, Scope, Size, TxnId, paranoid,
};
use std::collections::VecDeque;

/// Transactions in the first batch, when their size is still unknown.
pub(super) const LEN_MIN: usize = 2;

/// Maximum transactions in a batch.
const LEN_MAX: Size = Size::new("batch of a catch-up", 2048, LEN_MIN);

/// A batch is at most this many times as long as the previous one.
const GROWTH: usize = 4;

/// Target size of the bodies and outcomes in a batch. It leaves space on the peer links for other traffic.
const BYTES_TARGET: usize = 2 << 20;

/// A batch whose replies exceed this is dropped. That happens where large transactions follow small ones.
const BYTES_MAX: Size = Size::new("replies of a catch-up", 48 << 20, 200);

/// The transactions of a dropped batch are fetched in at least this many batches.
const PARTS: usize = 16;

#[derive(Debug)]
struct Requested {
    id: TxnId,
    scope: Scope,
    sources: NodeSet,
    /// The peers that have not replied.
    silent: NodeSet,
    slices: Vec<SliceReport>,
}

/// The `CheckStatus` requests of one batch.
#[derive(Debug)]
pub(super) struct Batch {
    /// In id order.
    requested: Vec<Requested>,
    replies_left: usize,
    bytes: usize,
    /// An unanswered empty `Settle` request to the local stores. They reply after fsync, so catch-up cannot outrun the
    /// local journal.
    pub(super) barrier: Option<TxnId>,
}

impl Batch {
    /// Sends the requests. Returns `None` while the clock cannot issue a request id.
    pub(super) fn start(cx: &mut CatchUpEnv<'_>, missing: impl Iterator<Item = Missing>) -> Option<Self> {
        let barrier = cx.request_id()?;
        let mut batch = Self { requested: Vec::new(), replies_left: 0, bytes: 0, barrier: Some(barrier) };
        for Missing { id, keys, sources } in missing {
            let scope = Scope::Part(Participants::of_keys(keys));
            batch.replies_left += sources.len();
            batch.requested.push(Requested { id, scope, silent: sources.clone(), sources, slices: Vec::new() });
        }
        paranoid!(batch.requested.is_sorted_by(|a, b| a.id < b.id), "a catch-up batch is not in id order");
        batch.send(cx);
        Some(batch)
    }

    /// Sends the requests that have no reply yet.
    pub(super) fn send(&self, cx: &mut CatchUpEnv<'_>) {
        paranoid!(
            self.replies_left == self.requested.iter().map(|requested| requested.silent.len()).sum::<usize>(),
            "a batch waits for exactly the peers that have not replied"
        );
        for Requested { id, scope, silent, .. } in &self.requested {
            // `CheckStatus` only echoes its ballot. No coordination uses this one, so it identifies the replies.
            cx.send(silent.iter(), *id, scope.clone(), Verb::CheckStatus(CheckStatus { ballot: Ballot::MAX }));
        }
        if let Some(barrier) = self.barrier {
            let empty = Verb::Settle(Settle::new(Vec::new(), Hlc(0)));
            cx.send([cx.config.node], barrier, Scope::nowhere(), empty);
        }
    }

    pub(super) fn on_status(&mut self, from: NodeId, id: TxnId, mut status: CheckStatusReply) {
        let Ok(index) = self.requested.binary_search_by_key(&id, |requested| requested.id) else { return };
        let requested = &mut self.requested[index];
        if !requested.silent.contains(from) {
            return;
        }
        requested.silent.remove(from);
        self.replies_left -= 1;
        for slice in &status.slices {
            self.bytes += slice.txn.as_ref().map_or(0, |txn| txn.body.bytes.len());
            self.bytes += slice.outcome.as_ref().map_or(0, |outcome| outcome.len_bytes());
        }
        status.slices.append(&mut requested.slices);
        requested.slices = status.slices;
    }

    pub(super) fn is_complete(&self) -> bool {
        self.replies_left == 0 && self.barrier.is_none()
    }

    /// Whether the batch holds too much, and a shorter one is possible.
    pub(super) fn is_too_large(&self) -> bool {
        self.bytes > BYTES_MAX.get() && self.requested.len() > LEN_MIN
    }

    /// Drops the replies and puts the transactions back at the front of `queue`. Returns the last one's id, and the length
    /// limit for the batches up to it.
    pub(super) fn requeue(self, queue: &mut VecDeque<Missing>) -> Option<(TxnId, usize)> {
        let limit = (self.requested.last()?.id, self.requested.len() / PARTS);
        for Requested { id, scope, sources, .. } in self.requested.into_iter().rev() {
            queue.push_front(Missing { id, keys: scope.keys().to_vec(), sources });
        }
        Some(limit)
    }

    /// The length limit for the next batch, from the `current` limit and the size of this batch's transactions.
    pub(super) fn next_len(&self, current: usize) -> usize {
        let len = self.requested.len();
        (BYTES_TARGET * len / self.bytes.max(1)).min(current.max(len * GROWTH)).min(LEN_MAX.get())
    }

    /// Passes the replies to the local stores. The next survey finds any transaction that they could not apply.
    pub(super) fn propagate(self, cx: &mut CatchUpEnv<'_>) {
        for Requested { id, slices, .. } in self.requested {
            let route = slices.iter().find_map(|slice| slice.route.clone());
            let txn = slices.iter().find_map(|slice| slice.txn.clone());
            let (Some(route), Some(learned)) = (route, learned(&slices, txn)) else { continue };
            let durability = slices.iter().map(|slice| slice.durability).fold(Durability::NotDurable, Durability::max);
            let propagate = Propagate { txn_id: id, scope: Scope::Full(route), learned, durability };
            cx.out.push(Effect::Propagate(Box::new(propagate)));
        }
    }
}
