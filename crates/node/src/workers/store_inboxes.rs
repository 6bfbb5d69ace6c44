//! Delivers a switch's batches to the stores: by a call if the store is on the same thread, otherwise by its mailbox.

use super::Workers;
use crate::storage::log::StoreLog;
use command_store::StoreInput;
use command_store::actor::DirectStore;
use protocol::{Inbox, StoreId};
use std::cell::RefCell;
use std::rc::Rc;

/// The most inputs whose memory an empty batch keeps.
const SPARE_MAX: usize = 256;

/// A store of this worker, and the batch for its next call.
pub(super) struct LocalStore {
    store: DirectStore<StoreLog>,
    batch: RefCell<Inbox<StoreInput>>,
}

impl LocalStore {
    pub(super) fn call(&self) {
        let batch = &mut *self.batch.borrow_mut();
        self.store.call(batch);
        batch.shrink_to(SPARE_MAX);
    }
}

pub(super) struct StoreInboxes {
    /// By store id.
    pub(super) inputs: Vec<Inbox<StoreInput>>,
    local: Vec<Option<Rc<LocalStore>>>,
    /// Whether the switch's caller will run [`Self::calls`].
    pub(super) may_call: bool,
    pub(super) calls: Vec<Rc<LocalStore>>,
}

impl StoreInboxes {
    pub(super) fn new(count: usize) -> Self {
        Self { inputs: vec![Vec::new(); count], local: vec![None; count], may_call: false, calls: Vec::new() }
    }

    pub(super) fn add_local(&mut self, id: StoreId, store: DirectStore<StoreLog>) {
        self.local[usize::from(id.0)] = Some(Rc::new(LocalStore { store, batch: RefCell::default() }));
    }

    pub(super) fn push_to_all(&mut self, input: impl Fn() -> StoreInput) {
        for inbox in &mut self.inputs {
            inbox.push(input());
        }
    }

    /// Sends each store's inputs, or sets them aside for a call.
    pub(super) fn flush(&mut self, Workers { stores, queued, .. }: &Workers) {
        for (index, inbox) in self.inputs.iter_mut().enumerate().filter(|(_, inbox)| !inbox.is_empty()) {
            match &self.local[index] {
                Some(local) if self.may_call && queued[index].is_empty() => {
                    std::mem::swap(inbox, &mut local.batch.borrow_mut());
                    self.calls.push(Rc::clone(local));
                }
                _ => queued[index].send(&stores[index], take_batch(inbox)),
            }
        }
        self.may_call = false;
    }
}

/// The next batch is likely to be as long, and would otherwise grow in several steps.
pub(super) fn take_batch<T>(batch: &mut Vec<T>) -> Vec<T> {
    let next = Vec::with_capacity(batch.len().next_power_of_two().clamp(8, SPARE_MAX));
    std::mem::replace(batch, next)
}
