//! Hinted handoff: writes that a replica missed are stored by their coordinator and sent again.
//!
//! A hint never counts as an acknowledgement, and a replica checks it like any write. Losing one only leaves more to
//! repair.

use super::Effect;
use super::context::Context;
use super::coordinator::Coordinator;
use super::quorums::Quorums;
use super::slices::Content;
use super::write::Then;
use cql_txn::Storage;
use protocol::{Bytes, NodeId, NodeSet, invariant};
use quorum_protocol::codec::encoded;
use quorum_protocol::message::Write;
use std::collections::BTreeMap;

/// The format byte, the time in microseconds since 1970 at which the hint expires, and the write.
type Hint<W> = (u8, u64, W);

const FORMAT: u8 = 1;

#[derive(Debug, Default)]
pub(super) struct Hints {
    targets: BTreeMap<NodeId, Target>,
}

#[derive(Debug, Default)]
struct Target {
    /// Whether no hint was saved since the last load, and that found none.
    is_drained: bool,
    /// The load, or the hints of the current batch, that have not finished.
    in_flight: usize,
    finished: Vec<u64>,
    has_failed: bool,
}

impl Hints {
    pub(super) fn save(&mut self, context: &mut Context, to: NodeId, write: &Write) {
        invariant!(!write.is_relayed, "a write-back leaves no hint, because its entries may be of any age");
        // A hint that outlived a tombstone would bring deleted data back.
        let grace = context.tables.get(&write.key.table).map(|table| table.gc_grace);
        let window = grace.map_or(context.config.hint_window, |grace| grace.min(context.config.hint_window));
        if window.0 > 0 {
            let hint: Hint<&Write> = (FORMAT, (context.now.wall + window).0, write);
            self.store(context, to, encoded(&hint));
        }
    }

    pub(super) fn store(&mut self, context: &mut Context, to: NodeId, hint: Vec<u8>) {
        if !context.is_first() {
            return context.pass_to_first(Content::Hint(to, hint));
        }
        context.out.push(Effect::SaveHint(to, hint));
        context.counts.hints_saved += 1;
        self.targets.entry(to).or_default().is_drained = false;
    }

    /// Asks for the hints of each connected node that may have some.
    pub(super) fn load(&mut self, context: &mut Context) {
        // Quorum tables need the schema, and it is too early to tell which hints are outdated without it.
        if context.schema.is_some() || context.policy.is_some() {
            for node in context.live.clone().iter().chain([context.config.id]) {
                self.load_for(context, node);
            }
        }
    }

    fn load_for(&mut self, context: &mut Context, to: NodeId) {
        let target = self.targets.entry(to).or_default();
        if !target.is_drained && target.in_flight == 0 {
            *target = Target { is_drained: true, in_flight: 1, ..Target::default() };
            context.out.push(Effect::LoadHints(to));
        }
    }

    /// Ends one delivery. `number` is the hint to delete, unless it must be sent again.
    pub(super) fn finish(&mut self, context: &mut Context, to: NodeId, number: Option<u64>) {
        let target = self.targets.entry(to).or_default();
        target.finished.extend(number);
        target.has_failed |= number.is_none();
        target.in_flight = target.in_flight.saturating_sub(1);
        if target.in_flight == 0 {
            context.out.push(Effect::DropHints(to, std::mem::take(&mut target.finished)));
            if !target.has_failed {
                self.load_for(context, to);
            }
        }
    }
}

impl Coordinator {
    pub(super) fn deliver_hints(&mut self, context: &mut Context, to: NodeId, hints: Vec<(u64, Bytes)>) {
        let target = self.hints.targets.entry(to).or_default();
        target.in_flight = hints.len();
        target.is_drained &= hints.is_empty();
        for (number, bytes) in hints {
            match quorum_protocol::decode::<Hint<Write>>(&bytes) {
                Some((FORMAT, expiry, mut write)) if context.now.wall.0 < expiry => {
                    if Storage::is_hardened(write.key.table) {
                        // Under another policy, the replica might refuse a valid write for good.
                        if to != context.config.id && context.epochs.get(&to) != Some(&context.epoch()) {
                            self.hints.finish(context, to, None);
                            continue;
                        }
                        // The client's MACs hold only for the rules that it had, so the replica checks the signatures.
                        write.auth = None;
                        write.is_relayed = true;
                    }
                    self.write(context, write, Quorums::all(NodeSet::from_iter([to])), Then::Hint(to, number));
                }
                _ => self.hints.finish(context, to, Some(number)),
            }
        }
    }
}
