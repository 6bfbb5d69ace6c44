//! The handle through which any thread reaches the node's [`Claims`].

use cql_txn::program::contention::{Claims, Owner, SharedClaims, Summary};
use protocol::Micros;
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

impl NodeClaims {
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
