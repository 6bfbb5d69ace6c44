//! Calls a store from its own thread without its mailbox.
//!
//! A call must not overtake a batch in the mailbox, which may hold the topology that the call's requests need.

use super::{Address, CommandStoreActor, Log, Runner};
use crate::StoreInput;
use actix::{Context, Handler};
use protocol::{Inbox, Tell};
use std::cell::RefCell;
use std::rc::{Rc, Weak};
use std::sync::Arc;

/// Counts the batches that any thread has sent through it, and that the store has not processed.
#[derive(Default)]
pub struct QueuedBatches(Arc<()>);

struct Queued(Inbox<StoreInput>, Arc<()>);

impl QueuedBatches {
    /// Puts a batch into the mailbox of `store`.
    pub fn send<L: Log>(&self, store: &Address<L>, inbox: Inbox<StoreInput>) {
        store.do_send(Tell(Queued(inbox, Arc::clone(&self.0))));
    }

    /// Whether the store has processed all batches, so that it may be called directly.
    pub fn is_empty(&self) -> bool {
        Arc::strong_count(&self.0) == 1
    }
}

impl<L: Log> Handler<Tell<Queued>> for CommandStoreActor<L> {
    type Result = ();

    fn handle(&mut self, Tell(Queued(inbox, _counted)): Tell<Queued>, ctx: &mut Context<Self>) {
        self.process(inbox, ctx);
    }
}

/// A store on this thread.
pub struct DirectStore<L: Log> {
    /// Weak, because the store's callbacks may own the caller.
    runner: Weak<RefCell<Runner<L>>>,
    address: Address<L>,
}

impl<L: Log> CommandStoreActor<L> {
    /// Starts the actor in `context`.
    pub fn run_direct(self, context: Context<Self>) -> DirectStore<L> {
        DirectStore { runner: Rc::downgrade(&self.0), address: context.run(self) }
    }
}

impl<L: Log> DirectStore<L> {
    /// The actor's address.
    pub fn address(&self) -> &Address<L> {
        &self.address
    }

    /// Processes and empties `inbox`. The store's callbacks run before this returns, and must not call the store.
    pub fn call(&self, inbox: &mut Inbox<StoreInput>) {
        let Some(runner) = self.runner.upgrade() else { return inbox.clear() };
        let runner = &mut *runner.borrow_mut();
        runner.process(inbox, || self.address.clone());
        // Only the actor can set timers. An empty batch makes it do the remaining work.
        if !runner.loads.is_empty() || !runner.answers.is_empty() || runner.unarmed_wakeup().is_some() {
            self.address.do_send(Tell(Inbox::<StoreInput>::new()));
        }
    }
}
