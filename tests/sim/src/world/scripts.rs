//! Simulator operations for scripted tests.

#[cfg(test)]
mod false_alarms;

use super::{Event, World};
use crate::faults::Tail;
use crate::workload::Begun;
use coordinator::CoordinatorInput;
use protocol::message::Message;
use protocol::{Blob, Key, NodeId, TxnKind};

/// Draws sizes among which the one called `name` has its least value.
#[cfg(test)]
pub(super) fn with_tiny(name: &'static str) -> protocol::TinySizes {
    let size = protocol::Size::new(name, usize::MAX, 1);
    (1..1000).map(protocol::TinySizes::draw).find(|_| size.get() == 1).expect("one seed in eight gives that")
}

impl World<'_> {
    pub(crate) fn begin_scripted(&mut self, node: NodeId, reads: u8, appends: u8) -> u32 {
        let event = self.events;
        self.events += 1;
        let begun = self.workload.scripted(&self.options, event, reads, appends);
        self.begin_numbered(node, begun)
    }

    pub(crate) fn begin_ephemeral_read(&mut self, node: NodeId, key: u32) -> u32 {
        let event = self.events;
        self.events += 1;
        let begun = self.workload.scripted(&self.options, event, 1 << key, 0);
        self.begin_numbered(node, Begun { kind: TxnKind::EphemeralRead, ..begun })
    }

    /// Starts a transaction of any language, which the history takes for one without keys. Returns its number.
    pub(crate) fn begin_body(&mut self, node: NodeId, (kind, keys, body): (TxnKind, Vec<Key>, Blob)) -> u32 {
        let begun = self.workload.scripted(&self.options, self.events, 0, 0);
        self.begin_numbered(node, Begun { kind, keys, body, ..begun })
    }

    fn begin_numbered(&mut self, node: NodeId, begun: Begun) -> u32 {
        let number = begun.request.0 as u32;
        self.begin(node, begun);
        number
    }

    pub(crate) fn release_held(&mut self, which: impl Fn(NodeId, NodeId, &Message) -> bool) {
        let held = std::mem::take(&mut self.network.held);
        let (free, held): (Vec<_>, Vec<_>) =
            held.into_iter().partition(|(from, to, message)| which(*from, *to, message));
        self.network.held = held;
        for (from, to, message) in free {
            self.after(1, Event::Deliver { from, to, epoch: protocol::Epoch(1), message: Box::new(message) });
        }
    }

    pub(crate) fn cut_power(&mut self, node: NodeId, written: u64) {
        self.spoil_log(node, Tail::Torn(written));
        self.node(node).crash(Tail::Torn(written));
    }

    pub(crate) fn stall_syncs(&mut self, node: NodeId, is_stalled: bool) {
        self.node(node).is_stalled = is_stalled;
        if !is_stalled {
            self.node(node).delayed_until = self.time.max(self.node(node).delayed_until);
            if std::mem::take(&mut self.node(node).has_stalled_sync) {
                self.node(node).is_syncing = false;
            }
            self.sync_soon(node);
        }
    }

    pub(crate) fn shift_clock(&mut self, node: NodeId, micros: i64) {
        self.note_clock_lag();
        let node = self.node(node);
        node.clock_error.offset += micros;
    }

    pub(crate) fn deliver_soon(&mut self, from: NodeId, to: NodeId, message: Message) {
        self.after(1, Event::Deliver { from, to, epoch: protocol::Epoch(1), message: Box::new(message) });
    }

    pub(crate) fn input_scripted(&mut self, node: NodeId, input: CoordinatorInput) {
        self.give_coordinator(node, input);
    }
}
