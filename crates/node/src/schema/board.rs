//! The node's current schema, and the requests that wait for a newer one.
//!
//! A DDL statement is a transaction on the schema key. The agent in `topology` decides when the nodes agree on a version.

use super::staleness::Staleness;
use arc_swap::ArcSwap;
use cql_txn::Schema;
use std::cell::{OnceCell, RefCell};
use std::sync::Arc;
use tokio::sync::Notify;
use tracing::info;

/// Callback that learns whether a schema refresh succeeded.
pub(crate) type RefreshCallback = Box<dyn FnOnce(bool)>;

/// The current schema, and the requests that wait for a version or a refresh.
pub(crate) struct SchemaBoard {
    current: Arc<ArcSwap<Schema>>,
    on_change: OnceCell<Box<dyn Fn()>>,
    waiters: VersionWaiters,
    /// Callbacks waiting for the next schema refresh.
    refresh_callbacks: RefCell<Vec<RefreshCallback>>,
    wake: Notify,
    /// Wakes its waiters when a newer schema is published.
    pub(crate) published: Notify,
    staleness: Arc<Staleness>,
}

impl SchemaBoard {
    pub(crate) fn new(schema: Arc<Schema>) -> Self {
        Self {
            current: Arc::new(ArcSwap::new(schema)),
            on_change: OnceCell::new(),
            waiters: VersionWaiters::default(),
            refresh_callbacks: RefCell::default(),
            wake: Notify::new(),
            published: Notify::new(),
            staleness: Arc::default(),
        }
    }

    /// Requests a schema refresh and calls `callback` with whether it succeeded.
    pub(crate) fn request_refresh(&self, callback: RefreshCallback) {
        self.refresh_callbacks.borrow_mut().push(callback);
        self.wake.notify_one();
    }

    /// Marks the local schema as possibly stale and schedules a refresh.
    pub(crate) fn mark_stale(&self) {
        self.staleness.raise();
        self.request_refresh(Box::new(|_| {}));
    }

    /// The staleness flag, readable on any thread.
    pub(crate) fn staleness(&self) -> Arc<Staleness> {
        Arc::clone(&self.staleness)
    }

    /// Waits until a refresh has been requested.
    pub(crate) async fn refresh_requested(&self) {
        while self.refresh_callbacks.borrow().is_empty() {
            self.wake.notified().await;
        }
    }

    /// Removes and returns the pending refresh callbacks.
    pub(crate) fn take_refresh_callbacks(&self) -> Vec<RefreshCallback> {
        self.refresh_callbacks.take()
    }

    /// A handle to the current schema, readable on any thread.
    pub(crate) fn shared(&self) -> Arc<ArcSwap<Schema>> {
        Arc::clone(&self.current)
    }

    pub(crate) fn current(&self) -> Arc<Schema> {
        self.current.load_full()
    }

    /// Sets what to call after each change of the schema.
    pub(crate) fn watch(&self, changed: impl Fn() + 'static) {
        self.on_change.get_or_init(|| Box::new(changed));
    }

    /// Makes clients use `schema`, if it is newer.
    pub(crate) fn publish(&self, schema: Arc<Schema>) {
        let old = self.current();
        if schema.version <= old.version {
            return;
        }
        // A change of mode takes several steps a second, and logs its own progress.
        let changed = schema.changed_tables(&old);
        if !matches!((&changed.old[..], &changed.new[..]), ([(_, was)], [now]) if was.differs_only_in_progress(now)) {
            info!(version = schema.version, "new schema");
        }
        self.current.store(schema);
        self.published.notify_waiters();
        if let Some(changed) = self.on_change.get() {
            changed();
        }
    }

    /// Calls `known` from [`Self::poll`] once this node has `version`, without waiting for peers.
    pub(crate) fn when_known(&self, version: u64, known: Box<dyn FnOnce()>) {
        self.waiters.add(version, known);
    }

    /// Completes the requests that wait for a version. Call it periodically.
    pub(crate) fn poll(&self) {
        self.waiters.complete(self.current().version);
    }
}

/// Callbacks that each wait for a version of the schema.
#[derive(Default)]
pub(crate) struct VersionWaiters(RefCell<Vec<Waiter>>);

struct Waiter {
    version: u64,
    callback: Box<dyn FnOnce()>,
}

impl VersionWaiters {
    pub(crate) fn add(&self, version: u64, callback: Box<dyn FnOnce()>) {
        self.0.borrow_mut().push(Waiter { version, callback });
    }

    /// Calls those that wait for `version` or an earlier one.
    pub(crate) fn complete(&self, version: u64) {
        // A callback may add a waiter, so the borrow must end first.
        let ready: Vec<Waiter> = self.0.borrow_mut().extract_if(.., |waiter| waiter.version <= version).collect();
        for waiter in ready {
            (waiter.callback)();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn board() -> SchemaBoard {
        SchemaBoard::new(schema_of(0))
    }

    fn schema_of(version: u64) -> Arc<Schema> {
        let mut schema = Schema::new(3);
        schema.version = version;
        Arc::new(schema)
    }

    #[test]
    fn an_older_schema_never_replaces_a_newer_one() {
        let board = board();
        board.publish(schema_of(4));
        board.publish(schema_of(3));

        assert_eq!(board.current().version, 4);
    }
}
