//! The running requests of one thread.
//!
//! Stopping a request only records an error for it. A read gets that error at once. Any other request checks for it at the
//! points where it has had no effect, and otherwise runs to its true outcome.

use crate::envelope::Prefix;
use crate::error::Error;
use crate::limits::shares::Usage;
use crate::outbox::Outbox;
use crate::statement::Statement;
use slab::Slab;
use std::cell::{Cell, RefCell};
use std::num::NonZeroU32;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::Notify;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Phase {
    /// The request has not started, and checks for a stop before it does.
    Waiting,
    /// The request has no effect, so its client can be answered while replicas still work on it.
    Reading,
    /// The request may have an effect.
    Acting,
}

pub(super) struct Entry {
    pub(super) number: u64,
    pub(super) outbox: Rc<Outbox>,
    stream: i16,
    /// `None` for a request outside CQL.
    pub(super) statement: Option<Arc<Statement>>,
    pub(super) began: Instant,
    pub(super) timeout_ms: Option<NonZeroU32>,
    pub(super) phase: Phase,
    pub(super) steps: u64,
    pub(super) work_bytes: u64,
    pub(super) stop: Option<Box<Error>>,
}

/// `in_flight_max` bounds the entries.
pub(crate) struct Requests {
    pub(super) entries: RefCell<Slab<Entry>>,
    next_number: Cell<u64>,
    /// The number of threads. Each issues the numbers of one remainder.
    stride: u64,
    stopped: Notify,
}

/// Names an entry, which may have ended.
#[derive(Clone, Copy)]
pub(crate) struct Ticket {
    index: usize,
    number: u64,
}

/// A listed request. Dropping the value removes it.
pub(crate) struct Running {
    requests: Rc<Requests>,
    pub(crate) ticket: Ticket,
    /// Present if the request counts for its role.
    pub(crate) usage: Option<Usage>,
}

impl Requests {
    /// The numbers start from the time, so that an id from before a restart names no new request.
    pub(crate) fn new(now_us: u64, member: usize, threads: usize) -> Self {
        let stride = threads as u64;
        let next_number = Cell::new(now_us.wrapping_mul(stride).wrapping_add(member as u64));
        Self { entries: RefCell::default(), next_number, stride, stopped: Notify::new() }
    }

    #[inline]
    pub(crate) fn add(
        self: &Rc<Self>,
        outbox: &Rc<Outbox>,
        stream: i16,
        statement: Option<&Arc<Statement>>,
        began: Instant,
        timeout_ms: Option<NonZeroU32>,
    ) -> Running {
        let number = self.next_number.get();
        self.next_number.set(number.wrapping_add(self.stride));
        let index = self.entries.borrow_mut().insert(Entry {
            number,
            outbox: Rc::clone(outbox),
            stream,
            statement: statement.cloned(),
            began,
            timeout_ms,
            phase: Phase::Waiting,
            steps: 0,
            work_bytes: 0,
            stop: None,
        });
        Running { requests: Rc::clone(self), ticket: Ticket { index, number }, usage: None }
    }

    /// Stops the requests for which `reason` gives an error, and returns their number.
    pub(super) fn stop(&self, reason: impl Fn(&Entry) -> Option<Error>) -> u64 {
        let mut count = 0;
        for (_, entry) in self.entries.borrow_mut().iter_mut().filter(|(_, entry)| entry.stop.is_none()) {
            let Some(error) = reason(entry) else { continue };
            if entry.phase == Phase::Reading {
                entry.outbox.send_error(entry.stream, Prefix::NONE, &error);
            }
            entry.stop = Some(Box::new(error));
            count += 1;
        }
        if count > 0 {
            self.stopped.notify_waiters();
        }
        count
    }

    /// Fails if the request has been stopped or has ended.
    pub(crate) fn check(&self, ticket: Ticket) -> Result<(), Error> {
        match self.entries.borrow().get(ticket.index).filter(|entry| entry.number == ticket.number) {
            Some(Entry { stop: None, .. }) => Ok(()),
            Some(Entry { stop: Some(error), .. }) => Err(Error::clone(error)),
            None => Err(Error::Server("the request has ended".into())),
        }
    }

    /// Runs `work`, and drops it if the request is stopped. So it must have no effect.
    pub(crate) async fn unless_stopped<T>(&self, ticket: Ticket, work: impl Future<Output = T>) -> Result<T, Error> {
        let mut work = std::pin::pin!(work);
        loop {
            self.check(ticket)?;
            tokio::select! {
                biased;
                () = self.stopped.notified() => {}
                output = &mut work => return Ok(output),
            }
        }
    }
}

impl Running {
    fn with_entry<T>(&self, action: impl FnOnce(&mut Entry) -> T) -> T {
        action(&mut self.requests.entries.borrow_mut()[self.ticket.index])
    }

    pub(crate) fn began(&self) -> Instant {
        self.with_entry(|entry| entry.began)
    }

    pub(crate) fn enter(&self, phase: Phase) {
        self.with_entry(|entry| {
            protocol::invariant!(entry.stop.is_none(), "a stopped request does not start");
            entry.phase = phase;
        });
    }

    /// Makes the next attempt of a waiting request fail.
    pub(crate) fn refuse(&self, error: Error) {
        self.with_entry(|entry| entry.stop = Some(Box::new(error)));
    }

    /// Counts one answer of the replicas to a scan or a program.
    pub(crate) fn record_step(&self, work_bytes: u64) {
        self.with_entry(|entry| {
            entry.steps += 1;
            entry.work_bytes = entry.work_bytes.saturating_add(work_bytes);
        });
    }

    /// The error that the client has already got. It may have reused the stream, so nothing more may be sent.
    #[inline]
    pub(crate) fn early_answer(&self) -> Option<Box<Error>> {
        self.with_entry(|entry| if entry.phase == Phase::Reading { entry.stop.clone() } else { None })
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.requests.entries.borrow_mut().remove(self.ticket.index);
    }
}
