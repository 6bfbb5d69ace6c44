//! Admission control for connections and requests. Work is refused before it starts, never midway.
//!
//! A node at its limit refuses a request before it parses it. Refusing must be cheap. A traced request takes the longer
//! path, so that its error has more detail.

use crate::limits::load::Weight;
use crate::outbox::Outbox;
use protocol::invariant;
use std::cell::Cell;
use std::collections::HashMap;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::Notify;

/// Counts open connections: in total, per client address and per thread.
#[derive(Debug)]
pub(crate) struct ConnectionSlots {
    taken: Mutex<Taken>,
    /// Notified whenever a slot is freed.
    freed: Notify,
}

#[derive(Debug)]
struct Taken {
    slots_max: usize,
    address_max: usize,
    by_member: Vec<usize>,
    by_address: HashMap<IpAddr, usize>,
}

/// The limit that caused a connection to be refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum Full {
    #[error("connections_max = {0} is reached")]
    Port(usize),
    #[error("connections_per_address_max = {0} is reached")]
    Address(usize),
}

/// One admitted connection. Dropping the value frees the slot.
#[derive(Debug)]
pub(crate) struct ConnectionSlot {
    slots: Arc<ConnectionSlots>,
    address: IpAddr,
    /// The thread that serves the connection.
    pub(crate) member: usize,
}

impl ConnectionSlot {
    /// The client's address.
    pub(crate) fn address(&self) -> IpAddr {
        self.address
    }
}

impl ConnectionSlots {
    pub(crate) fn new(slots_max: usize, address_max: usize, members: usize) -> Self {
        let taken =
            Mutex::new(Taken { slots_max, address_max, by_member: vec![0; members], by_address: HashMap::new() });
        Self { taken, freed: Notify::new() }
    }

    /// Connections above the new limits stay open.
    pub(crate) fn set_limits(&self, slots_max: usize, address_max: usize) {
        let mut taken = self.lock();
        taken.slots_max = slots_max;
        taken.address_max = address_max;
    }

    /// Admits a connection for the thread that has the fewest. A tie goes to the last, as the first has other duties.
    pub(crate) fn enter(self: &Arc<Self>, address: IpAddr) -> Result<ConnectionSlot, Full> {
        let Taken { slots_max, address_max, by_member, by_address } = &mut *self.lock();
        if by_member.iter().sum::<usize>() >= *slots_max {
            return Err(Full::Port(*slots_max));
        }
        // Refused addresses get no entry, so the connection limit also bounds the map.
        if by_address.get(&address).is_some_and(|count| *count >= *address_max) {
            return Err(Full::Address(*address_max));
        }
        let member = (0..by_member.len()).rev().min_by_key(|member| by_member[*member]).unwrap_or(0);
        *by_address.entry(address).or_default() += 1;
        by_member[member] += 1;
        Ok(ConnectionSlot { slots: Arc::clone(self), address, member })
    }

    pub(crate) fn taken(&self) -> usize {
        self.lock().by_member.iter().sum()
    }

    /// Returns once `member` has no connection.
    pub(crate) async fn drained(&self, member: usize) {
        loop {
            let freed = self.freed.notified();
            if self.lock().by_member[member] == 0 {
                return;
            }
            freed.await;
        }
    }

    fn lock(&self) -> MutexGuard<'_, Taken> {
        self.taken.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let Taken { by_member, by_address, .. } = &mut *self.slots.lock();
        by_member[self.member] -= 1;
        if let Some(count) = by_address.get_mut(&self.address) {
            *count -= 1;
            if *count == 0 {
                by_address.remove(&self.address);
            }
        }
        self.slots.freed.notify_waiters();
    }
}

/// A smaller transaction is not counted in bytes for the node. `in_flight_max` bounds their total.
pub(crate) const COUNTED_BYTES_MIN: usize = 4 << 10;

/// The counts that all threads share.
#[derive(Debug, Default)]
pub(crate) struct InFlight {
    requests: AtomicUsize,
    bytes: AtomicUsize,
    /// Of the requests that have been received and wait to be attempted again.
    waiting_bytes: AtomicUsize,
}

impl InFlight {
    pub(crate) fn waiting_bytes(&self) -> usize {
        self.waiting_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }
}

/// Permits clone a thread's `Rc` of the counts, which needs no atomic operation.
type Shared = Rc<Arc<InFlight>>;

/// Counts the requests in flight on all connections.
#[derive(Debug)]
pub(crate) struct Admission {
    in_flight: Shared,
    pub(crate) in_flight_max: Cell<usize>,
}

/// One admitted request. Dropping the permit ends its count against the in-flight limits.
#[derive(Debug)]
pub(crate) struct Permit {
    in_flight: Shared,
    outbox: Rc<Outbox>,
    /// What the request counts for besides itself.
    weight: Weight,
    is_waiting: bool,
}

impl Admission {
    pub(crate) fn new(in_flight_max: usize, in_flight: Arc<InFlight>) -> Self {
        Self { in_flight: Rc::new(in_flight), in_flight_max: Cell::new(in_flight_max) }
    }

    /// Admits a request of the connection that owns `outbox`; returns `None` if the port is at its limit.
    pub(crate) fn enter(&self, outbox: &Rc<Outbox>) -> Option<Permit> {
        let enter = |count| (count < self.in_flight_max.get()).then_some(count + 1);
        self.in_flight.requests.try_update(Ordering::Relaxed, Ordering::Relaxed, enter).ok()?;
        outbox.enter();
        Some(Permit {
            in_flight: Rc::clone(&self.in_flight),
            outbox: Rc::clone(outbox),
            weight: Weight::default(),
            is_waiting: false,
        })
    }

    pub(crate) fn in_flight(&self) -> usize {
        self.in_flight.requests.load(Ordering::Relaxed)
    }
}

impl Permit {
    pub(crate) fn outbox(&self) -> &Rc<Outbox> {
        &self.outbox
    }

    /// Counts the bytes of a request that waits. They leave those in flight free for the requests that it waits for.
    pub(crate) fn weigh_waiting(&mut self, bytes: usize) {
        invariant!(self.weight == Weight::default(), "a request is weighed once");
        self.in_flight.waiting_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.weight = Weight { bytes, returns_rows: false };
        self.is_waiting = true;
        self.outbox.load().add(self.weight);
    }

    /// Counts the request's bytes. Returns false if they would bring those of the node above `bytes_max`.
    pub(crate) fn weigh(&mut self, weight: Weight, bytes_max: usize) -> bool {
        invariant!(self.weight == Weight::default(), "a request is weighed once");
        // The first request is admitted whatever its size, or it could never run.
        let add = |held: usize| (held == 0 || held + weight.bytes <= bytes_max).then_some(held + weight.bytes);
        let is_counted = weight.bytes >= COUNTED_BYTES_MIN;
        if is_counted && self.in_flight.bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, add).is_err() {
            return false;
        }
        self.weight = weight;
        self.outbox.load().add(weight);
        true
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.in_flight.requests.fetch_sub(1, Ordering::Relaxed);
        if self.is_waiting {
            self.in_flight.waiting_bytes.fetch_sub(self.weight.bytes, Ordering::Relaxed);
        } else if self.weight.bytes >= COUNTED_BYTES_MIN {
            self.in_flight.bytes.fetch_sub(self.weight.bytes, Ordering::Relaxed);
        }
        self.outbox.load().remove(self.weight);
        self.outbox.leave();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outbox::UnsentBytes;

    #[test]
    fn connections_are_limited_in_total_and_per_address() {
        let [near, far] = [[127, 0, 0, 1], [10, 0, 0, 1]].map(IpAddr::from);
        let slots = Arc::new(ConnectionSlots::new(3, 2, 2));
        let first = slots.enter(near).expect("a free slot");
        let _second = slots.enter(near).expect("a free slot");
        assert_eq!(slots.enter(near).err(), Some(Full::Address(2)));
        let third = slots.enter(far).expect("a free slot");
        assert_eq!(slots.enter(far).err(), Some(Full::Port(3)));
        drop((first, third));
        assert_eq!((slots.taken(), slots.lock().by_address.len()), (1, 1));
        slots.enter(near).expect("a released slot");
    }

    #[test]
    fn dropping_a_permit_releases_it() {
        let admission = Admission::new(1, Arc::default());
        let outbox = Rc::new(Outbox::new(100, &Arc::new(UnsentBytes::new(100))));
        let permit = admission.enter(&outbox).expect("first");
        assert!(admission.enter(&outbox).is_none());
        assert_eq!((admission.in_flight(), outbox.in_flight()), (1, 1));
        drop(permit);
        assert_eq!((admission.in_flight(), outbox.in_flight()), (0, 0));
        assert!(admission.enter(&outbox).is_some());
    }
}
