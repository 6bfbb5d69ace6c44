//! Simulated journal syncs, crashes that lose unsynced records, and restarts.

use super::{Event, World, applied_ids};
use crate::faults::Tail;
use crate::node::{Record, SimStore};
use protocol::{NodeId, StoreId, TxnId};
use std::collections::BTreeSet;

impl World<'_> {
    pub(super) fn sync_soon(&mut self, node: NodeId) {
        if !self.node(node).is_up {
            return;
        }
        let time = self.time;
        let delay =
            if self.tape.is_playing() { 0 } else { self.schedule.below(self.options.sync + 1) + self.step_delay(node) };
        let delay = self.tape.number(|| format!("sync {node}"), 0, || delay);
        let state = self.node(node);
        if let Some(upto) = state.clock.reservation_due(state.now(time))
            && !state.log[state.synced..].iter().any(|record| matches!(record, Record::Reserved(_)))
        {
            let steers = state.keeper.as_ref().is_some_and(|keeper| keeper.steers(state.system(time), &state.clock));
            if steers && !state.is_steered() {
                state.log.push(Record::Steered);
            }
            state.log.push(Record::Reserved(upto));
        }
        if state.synced < state.log.len() && !state.is_syncing {
            state.is_syncing = true;
            let (incarnation, upto) = (state.incarnation, state.log.len());
            let delay = self.detectors.start_sync(node, time, delay);
            self.after(delay, Event::Synced(node, incarnation, upto));
        }
    }

    pub(super) fn synced(&mut self, node: NodeId, upto: usize) {
        self.node(node).has_stalled_sync = self.node(node).is_stalled;
        if self.node(node).is_stalled || self.has_failed_sync(node) {
            return;
        }
        let state = self.node(node);
        state.sync_upto(upto);
        state.is_syncing = false;
        self.detectors.end_sync(node, self.time);
        self.release(node);
        self.sync_soon(node);
    }

    pub(super) fn crash(&mut self, node: NodeId, is_permanent: bool) {
        if !self.node(node).is_up {
            return;
        }
        if is_permanent && self.is_too_many_down() {
            return;
        }
        self.counters.add("crash", 1);
        self.trace.say(self.time, || format!("!! {node} crashes{}", if is_permanent { " permanently" } else { "" }));
        self.unnamed.forget_node(node);
        self.node(node).crash(Tail::Torn(0));
        self.node(node).is_lost = is_permanent;
        self.notify_peers(node);
        if !is_permanent {
            let delay = self.tape.number(|| format!("restart {node}"), 5, || 5 + self.schedule.below(300));
            self.after(delay, Event::Restart(node));
        }
    }

    pub(crate) fn restart(&mut self, node: NodeId) {
        self.trace.say(self.time, || format!("^^ {node} restarts"));
        let restarted = self.nodes[node.0 as usize - 1].restarted(&self.options, self.time);
        let applied = |store: &SimStore| -> BTreeSet<TxnId> { applied_ids(store) };
        let applied: Vec<(StoreId, BTreeSet<TxnId>)> =
            restarted.stores.iter().enumerate().map(|(at, store)| (StoreId(at as u16), applied(store))).collect();
        let deltas = restarted.log.iter().filter_map(|record| match record {
            Record::Delta(store, _, id, diff) if !id.kind().is_sync_point() => Some((*store, *id, &**diff)),
            _ => None,
        });
        let has_truncated =
            |store: StoreId, id, keys: &[_]| restarted.stores[usize::from(store.0)].machine.has_truncated(id, keys);
        self.ghost.on_restart(node, applied.into_iter(), has_truncated, deltas);
        *self.node(node) = restarted;
        self.keep_time();
        self.start_agent(node);
        self.notify_peers(node);
        for store in 0..self.options.store_count {
            self.store_turn(node, StoreId(store));
        }
        for worker in 0..self.node(node).workers.len() {
            self.coordinator_turn(node, worker);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_that_ends_within_a_sync_starts_no_second_one() {
        let node = NodeId(1);
        let mut world = World::new(7, crate::Setting::default().options(), None);
        world.node(node).log.push(Record::Steered);
        world.sync_soon(node);
        let queued = world.queue.len();
        world.stall_syncs(node, true);
        world.stall_syncs(node, false);
        assert!(world.node(node).is_syncing);
        assert_eq!(world.queue.len(), queued);
    }
}
