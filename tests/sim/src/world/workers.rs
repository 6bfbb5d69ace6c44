//! Routes a node's inputs between its workers, as its switches do.
//!
//! A worker calls its own stores directly unless they have inputs waiting. All else passes through mailboxes, and a
//! worker's thread may be descheduled while the others go on.

use super::real_time::Timed;
use super::{Event, TICK, World};
use crate::node::Held;
use crate::worker::Switch;
use coordinator::{CoordinatorInput, Submission};
use protocol::{NodeId, StoreId};

/// The percentage of a worker's wake-ups that are late during the faults, and by how many ticks at most.
const DESCHEDULED_PERCENT: u32 = 3;
const DESCHEDULED_TICKS: u64 = 40;

impl World<'_> {
    /// The worker that runs `store`.
    pub(super) fn worker_of(&self, node: NodeId, store: StoreId) -> usize {
        self.options.slices().worker_of(store, self.nodes[node.0 as usize - 1].workers.len())
    }

    /// The worker of `node` that reads the connection from `peer`.
    pub(super) fn reader_of(&self, node: NodeId, peer: NodeId) -> usize {
        let count = self.nodes[node.0 as usize - 1].workers.len();
        (peer.0 as usize + count / 2) % count
    }

    pub(super) fn give_coordinator(&mut self, node: NodeId, input: CoordinatorInput) {
        match &input {
            CoordinatorInput::Begin { request, .. } | CoordinatorInput::BeginNear(request, _) => {
                self.note_request(node, Timed::Transaction(*request))
            }
            CoordinatorInput::List { request, .. } => self.note_request(node, Timed::Range(*request)),
            _ => {}
        }
        let count = self.node(node).workers.len();
        let worker = match &input {
            CoordinatorInput::Begin { keys, .. } | CoordinatorInput::BeginNear(_, Submission { keys, .. }) => {
                self.options.slices().home_of(keys, count)
            }
            // The worker of the client's connection lists keys.
            CoordinatorInput::List { request, .. } => request.0 as usize % count,
            other => other.worker(count),
        };
        self.give_worker(node, worker, input);
    }

    pub(super) fn give_worker(&mut self, node: NodeId, worker: usize, input: CoordinatorInput) {
        let incarnation = self.node(node).incarnation;
        let delay = self.wake_delay(node, worker);
        let state = &mut self.node(node).workers[worker];
        state.inbox.push(input);
        if !std::mem::replace(&mut state.is_turn_queued, true) {
            self.after(delay, Event::CoordinatorTurn(node, incarnation, worker));
        }
    }

    /// The ticks until `worker` takes an input from a mailbox.
    pub(super) fn wake_delay(&mut self, node: NodeId, worker: usize) -> u64 {
        let delay = self.turn_delay(node);
        if !self.options.has_workers() {
            return delay;
        }
        let time = self.time;
        let may_be_late = self.is_faulty_between(node, node);
        let rng = &mut self.schedule;
        let draw = || if may_be_late && rng.percent(DESCHEDULED_PERCENT) { rng.below(DESCHEDULED_TICKS) } else { 0 };
        let ticks = self.tape.number(|| format!("deschedule {node}"), 0, draw);
        let until = &mut self.node(node).workers[worker].descheduled_until;
        *until = (*until).max(time + ticks * TICK);
        delay.max((*until - time) / TICK)
    }

    /// Runs `route` on the thread of `worker`, and then that worker's stores on what was routed to them.
    pub(super) fn route_and_run(&mut self, node: NodeId, worker: usize, route: impl FnOnce(&mut Self)) {
        if !self.options.has_workers() {
            return route(self);
        }
        let time = self.time;
        let state = self.node(node);
        // The delays of a slow thread are those of its mailboxes.
        let may_call = state.stall.until.max(state.workers[worker].descheduled_until) <= time;
        let outer = std::mem::replace(&mut state.switch, Switch { worker, calls: may_call.then(Vec::new) });
        route(self);
        let Switch { calls, .. } = std::mem::replace(&mut self.node(node).switch, outer);
        for store in calls.into_iter().flatten().rev() {
            if self.node(node).is_up {
                self.counters.add("store called directly", 1);
                self.store_turn(node, store);
            }
        }
    }

    /// Whether the running worker will call `store` itself with the next input.
    pub(super) fn plans_call(&mut self, node: NodeId, store: StoreId) -> bool {
        let worker = self.worker_of(node, store);
        let state = self.node(node);
        let is_local = state.switch.worker == worker;
        let Some(calls) = state.switch.calls.as_mut().filter(|_| is_local) else { return false };
        if !calls.contains(&store) && state.stores[usize::from(store.0)].inbox.is_empty() {
            calls.push(store);
        }
        calls.contains(&store)
    }

    /// Passes a store's reply to the worker that has spread the request.
    pub(super) fn pass_reply(&mut self, node: NodeId, held: Held) {
        let own = self.worker_of(node, held.store);
        let worker = self.node(node).workers[own].fan_in.worker_of(held.ticket).unwrap_or(own);
        if worker == own {
            return self.reduce(node, worker, held);
        }
        self.counters.add("reply merged by another worker", 1);
        let incarnation = self.node(node).incarnation;
        let delay = self.wake_delay(node, worker);
        self.after(delay, Event::Reduce(node, incarnation, worker, Box::new(held)));
    }

    pub(super) fn reduce(&mut self, node: NodeId, worker: usize, Held { to, ticket, reply, .. }: Held) {
        if let Some(reply) = self.node(node).workers[worker].fan_in.reduce(ticket, reply) {
            self.answer(node, to, reply);
        }
    }
}
