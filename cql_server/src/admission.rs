//! Admission control for connections and requests. Work is refused before it starts, never midway.

use crate::outbox::Outbox;
use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::net::IpAddr;
use std::rc::Rc;

/// Counts open connections, in total and per client address.
#[derive(Debug)]
pub(crate) struct ConnectionSlots {
    taken: Cell<usize>,
    by_address: RefCell<HashMap<IpAddr, usize>>,
    slots_max: usize,
    address_max: usize,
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
    slots: Rc<ConnectionSlots>,
    address: IpAddr,
}

impl ConnectionSlot {
    /// The client's address.
    pub(crate) fn address(&self) -> IpAddr {
        self.address
    }
}

impl ConnectionSlots {
    pub(crate) fn new(slots_max: usize, address_max: usize) -> Self {
        Self { taken: Cell::new(0), by_address: RefCell::default(), slots_max, address_max }
    }

    pub(crate) fn enter(self: &Rc<Self>, address: IpAddr) -> Result<ConnectionSlot, Full> {
        if self.taken.get() >= self.slots_max {
            return Err(Full::Port(self.slots_max));
        }
        let mut by_address = self.by_address.borrow_mut();
        // Refused addresses get no entry, so the connection limit also bounds the map.
        if by_address.get(&address).is_some_and(|count| *count >= self.address_max) {
            return Err(Full::Address(self.address_max));
        }
        *by_address.entry(address).or_default() += 1;
        self.taken.set(self.taken.get() + 1);
        Ok(ConnectionSlot { slots: Rc::clone(self), address })
    }

    pub(crate) fn taken(&self) -> usize {
        self.taken.get()
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.slots.taken.set(self.slots.taken.get() - 1);
        let mut by_address = self.slots.by_address.borrow_mut();
        if let Some(count) = by_address.get_mut(&self.address) {
            *count -= 1;
            if *count == 0 {
                by_address.remove(&self.address);
            }
        }
    }
}

/// Counts the requests in flight on all connections.
#[derive(Debug)]
pub(crate) struct Admission {
    in_flight: Rc<Cell<usize>>,
    in_flight_max: usize,
}

/// One admitted request. Dropping the permit ends its count against the in-flight limits.
#[derive(Debug)]
pub(crate) struct Permit {
    in_flight: Rc<Cell<usize>>,
    outbox: Rc<Outbox>,
}

impl Admission {
    pub(crate) fn new(in_flight_max: usize) -> Self {
        Self { in_flight: Rc::default(), in_flight_max }
    }

    /// Admits a request of the connection that owns `outbox`; returns `None` if the port is at its limit.
    pub(crate) fn enter(&self, outbox: &Rc<Outbox>) -> Option<Permit> {
        if self.in_flight.get() >= self.in_flight_max {
            return None;
        }
        self.in_flight.set(self.in_flight.get() + 1);
        outbox.enter();
        Some(Permit { in_flight: Rc::clone(&self.in_flight), outbox: Rc::clone(outbox) })
    }

    pub(crate) fn in_flight(&self) -> usize {
        self.in_flight.get()
    }
}

impl Permit {
    pub(crate) fn outbox(&self) -> &Rc<Outbox> {
        &self.outbox
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.in_flight.set(self.in_flight.get() - 1);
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
        let slots = Rc::new(ConnectionSlots::new(3, 2));
        let first = slots.enter(near).expect("a free slot");
        let _second = slots.enter(near).expect("a free slot");
        assert_eq!(slots.enter(near).err(), Some(Full::Address(2)));
        let third = slots.enter(far).expect("a free slot");
        assert_eq!(slots.enter(far).err(), Some(Full::Port(3)));
        drop((first, third));
        assert_eq!((slots.taken(), slots.by_address.borrow().len()), (1, 1));
        slots.enter(near).expect("a released slot");
    }

    #[test]
    fn dropping_a_permit_releases_it() {
        let admission = Admission::new(1);
        let outbox = Rc::new(Outbox::new(100, &Rc::new(UnsentBytes::new(100))));
        let permit = admission.enter(&outbox).expect("first");
        assert!(admission.enter(&outbox).is_none());
        assert_eq!((admission.in_flight(), outbox.in_flight()), (1, 1));
        drop(permit);
        assert_eq!((admission.in_flight(), outbox.in_flight()), (0, 0));
        assert!(admission.enter(&outbox).is_some());
    }
}
