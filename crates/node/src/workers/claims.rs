//! Performs the effects of the node's [`Claims`], on whichever thread has caused them.

use super::{Requester, ToWorker, Workers};
use crate::lock::lock;
use crate::peers::ClusterView;
use crate::peers::admission::Admission;
use cql_server::{ClaimsHost, NewTxn, NodeClaims};
use cql_txn::program::contention::{ClaimEffect, ClaimMessage, Claims, Owner, Summary, WriteId};
use protocol::{Micros, NodeId, TxnKind};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use tokio::time::timeout;

/// How long the list of connected peers is used.
const PEERS_AGE_MAX: Micros = Micros::from_millis(20);

/// The claims that all workers share.
pub(crate) struct ClaimService {
    view: Arc<ClusterView>,
    workers: Arc<Workers>,
    admission: Arc<Admission>,
    summary: AtomicU64,
    /// Notified when the next wakeup has become earlier.
    timer: Notify,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    claims: Claims,
    peers_until: Micros,
    held: BTreeMap<WriteId, (Requester, NewTxn)>,
    waiting: BTreeMap<Owner, oneshot::Sender<()>>,
}

/// A write that the claims know. Dropping this reports its end.
pub(crate) struct TrackedWrite(Arc<ClaimService>, WriteId);

impl Drop for TrackedWrite {
    fn drop(&mut self) {
        self.0.step(|state| state.claims.on_answered(self.1));
    }
}

impl ClaimService {
    pub(crate) fn new(view: Arc<ClusterView>, workers: Arc<Workers>, admission: Arc<Admission>) -> Arc<Self> {
        let state = Mutex::new(State { claims: Claims::new(view.node), ..State::default() });
        Arc::new(Self { view, workers, admission, summary: AtomicU64::new(0), timer: Notify::new(), state })
    }

    pub(crate) fn handle(self: &Arc<Self>) -> Option<NodeClaims> {
        Some(NodeClaims(Arc::clone(self) as _))
    }

    /// Whether `txn` must go through [`Self::submit`].
    #[inline]
    pub(crate) fn may_hold(&self, txn: &NewTxn) -> bool {
        self.summary().may_contain(&txn.keys)
            && txn.kind == TxnKind::Write
            && txn.quorum.is_none()
            && txn.leaves_quorum.is_none()
    }

    /// Passes `txn` to its coordinator once no earlier claim has one of its keys.
    pub(crate) fn submit(self: &Arc<Self>, requester: Requester, txn: NewTxn) -> Option<TrackedWrite> {
        let id = self.step(|state| {
            let id = state.claims.enter(&txn.keys, txn.owner);
            match id {
                Some(id) => drop(state.held.insert(id, (requester, txn))),
                None => self.start(vec![(requester, txn)]),
            }
            id
        });
        id.map(|id| TrackedWrite(Arc::clone(self), id))
    }

    /// Takes a message of a peer. Ignoring a malformed one is as harmless as losing it.
    pub(crate) fn take(&self, from: NodeId, bytes: &[u8]) {
        if let Some(message) = ClaimMessage::decode(bytes) {
            self.step(|state| state.claims.on_message(from, message));
        }
    }

    /// Runs until the task is cancelled.
    pub(crate) async fn run_timers(self: Arc<Self>) {
        loop {
            let due = self.step(|state| {
                state.waiting.retain(|_, sender| !sender.is_closed());
                state.claims.next_wakeup()
            });
            match due.map(|due| due - self.view.time.now().mono) {
                Some(wait) => drop(timeout(Duration::from_micros(wait.0), self.timer.notified()).await),
                None => self.timer.notified().await,
            }
        }
    }

    /// The effects happen under the lock, so that messages leave in their order. None of them waits.
    fn step<T>(&self, action: impl FnOnce(&mut State) -> T) -> T {
        let mut state = lock(&self.state);
        let now = self.view.time.now().mono;
        if now >= state.peers_until {
            state.peers_until = now + PEERS_AGE_MAX;
            let ClusterView { links, presence, .. } = &*self.view;
            let coordinates = |peer: &NodeId| presence.counts_on(*peer) && !self.admission.is_hardened_only(*peer);
            state.claims.set_peers(links.all().keys().copied().filter(coordinates).collect());
            state.claims.set_distance(self.view.suspicions.load().distances.farthest());
        }
        let due = state.claims.next_wakeup();
        state.claims.tick(now);
        let result = action(&mut state);
        // It must cover a claim before the consent to that leaves.
        self.summary.store(state.claims.summary().0, Relaxed);
        for effect in state.claims.take_effects() {
            match effect {
                ClaimEffect::Send(peers, message) => {
                    let bytes = message.encode();
                    for peer in peers.iter() {
                        self.view.links.with(peer, |link| link.try_send(&bytes).is_ok());
                    }
                }
                ClaimEffect::Wake(owner) => drop(state.waiting.remove(&owner)),
                ClaimEffect::Start(ids) => self.start(ids.iter().filter_map(|id| state.held.remove(id)).collect()),
            }
        }
        if state.claims.next_wakeup().is_some_and(|next| due.is_none_or(|due| next < due)) {
            self.timer.notify_one();
        }
        result
    }

    fn start(&self, writes: Vec<(Requester, NewTxn)>) {
        let Some((_, first)) = writes.first() else { return };
        let home = &self.workers.handles[self.workers.home_of(&first.keys)];
        let mut batch = Vec::with_capacity(writes.len());
        for (requester, txn) in writes {
            home.capacity.take();
            batch.push(ToWorker::Submit(requester, txn));
        }
        // Sending fails if the node is stopping.
        let _ = home.to_worker.send(batch);
    }
}

impl ClaimsHost for ClaimService {
    fn run(&self, action: &mut dyn FnMut(&mut Claims)) {
        self.step(|state| action(&mut state.claims));
    }

    fn summary(&self) -> Summary {
        Summary(self.summary.load(Relaxed))
    }

    fn subscribe(&self, owner: Owner, sender: oneshot::Sender<()>) {
        let mut state = lock(&self.state);
        if state.claims.is_waiting(owner) {
            state.waiting.insert(owner, sender);
        }
    }
}
