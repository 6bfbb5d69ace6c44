//! The handle through which any thread reaches the node's [`Claims`].

use crate::backend::NewTxn;
use cql_txn::program::contention::{Claims, Owner, SharedClaims, Summary, WriteId};
use protocol::{Micros, TxnKind};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::timeout;

/// Performs the effects of the claims.
pub trait ClaimsHost: Send + Sync {
    /// See [`SharedClaims::with`]. It calls `action` once.
    fn run(&self, action: &mut dyn FnMut(&mut Claims));

    /// See [`SharedClaims::summary`].
    fn summary(&self) -> Summary;

    /// Drops `sender` once the request of `owner` no longer waits.
    fn subscribe(&self, owner: Owner, sender: oneshot::Sender<()>);
}

/// The claims of a running node.
#[derive(Clone)]
pub struct NodeClaims(pub Arc<dyn ClaimsHost>);

/// A write that has waited for earlier claims. Later ones wait until this is dropped.
pub(crate) struct Passed(NodeClaims, WriteId);

impl Drop for Passed {
    fn drop(&mut self) {
        self.0.with(|claims| claims.on_answered(self.1));
    }
}

impl NodeClaims {
    /// Waits for the claims on the keys of a write, so that it is not held back once it has permits.
    pub(crate) async fn pass(self, txn: &mut NewTxn, most: Micros) -> Option<Passed> {
        if txn.kind != TxnKind::Write || txn.quorum.is_some() || txn.owner == Some(Owner::PASSED) {
            return None;
        }
        if !self.summary().may_contain(&txn.keys) {
            txn.owner = Some(Owner::PASSED);
            return None;
        }
        let (id, waiter) = self.with(|claims| {
            if claims.is_in_claim_group(txn.owner) {
                return None;
            }
            let owner = txn.owner.replace(Owner::PASSED);
            claims.enter_early(&txn.keys, owner)
        })?;
        let passed = Passed(self, id);
        passed.0.wait(waiter, most).await;
        Some(passed)
    }

    /// Performs a [`cql_txn::program::DriverAction::Wait`].
    pub async fn wait(&self, owner: Owner, most: Micros) {
        let (sender, receiver) = oneshot::channel();
        self.0.subscribe(owner, sender);
        // The driver finds out what has ended the wait.
        let _ = timeout(Duration::from_micros(most.0), receiver).await;
    }
}

impl SharedClaims for NodeClaims {
    fn with<T>(&self, action: impl FnOnce(&mut Claims) -> T) -> T {
        let mut action = Some(action);
        let mut result = None;
        self.0.run(&mut |claims| result = action.take().map(|action| action(claims)));
        result.expect("the host calls the action once")
    }

    fn summary(&self) -> Summary {
        self.0.summary()
    }
}
