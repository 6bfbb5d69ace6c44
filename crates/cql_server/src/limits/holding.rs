//! Counts the rows that requests hold between their reads and their response.

use crate::server::Server;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;

/// What any request may hold. `in_flight_max` bounds the sum.
const FREE_BYTES: usize = 4 << 10;

/// The rows of one request. Dropping the value frees them.
pub(crate) struct Holding {
    server: Rc<Server>,
    /// The memory that the request has for itself. With `None`, it shares `in_flight_memory_max` with all others.
    reserved: Option<usize>,
    bytes: Cell<usize>,
    was_refused: Cell<bool>,
}

impl Holding {
    pub(crate) fn new(server: &Rc<Server>, reserved: Option<usize>) -> Self {
        Self { server: Rc::clone(server), reserved, bytes: Cell::new(0), was_refused: Cell::new(false) }
    }

    /// Counts `bytes` more. After false, the caller must drop them.
    pub(crate) fn add(&self, bytes: usize) -> bool {
        self.set(self.bytes.get() + bytes)
    }

    /// Like [`Self::add`], with the new total.
    pub(crate) fn set(&self, bytes: usize) -> bool {
        let old = self.bytes.get();
        let group = self.server.group();
        let replace = |total: usize| {
            let total = total - old + bytes;
            (bytes <= old.max(FREE_BYTES) || total <= group.in_flight_bytes_max()).then_some(total)
        };
        let fits = match self.reserved {
            Some(reserved) => bytes <= reserved,
            None => group.held_rows.try_update(Relaxed, Relaxed, replace).is_ok(),
        };
        if fits {
            self.bytes.set(bytes)
        } else {
            self.was_refused.set(true)
        }
        fits
    }

    pub(crate) fn was_refused(&self) -> bool {
        self.was_refused.get()
    }
}

impl Drop for Holding {
    fn drop(&mut self) {
        self.set(0);
    }
}
