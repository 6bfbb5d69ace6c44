//! Submits client transactions and handles their outcomes.

use super::{Event, TICK, World};
use crate::workload::Begun;
use coordinator::{CoordinatorInput, Submission};
use protocol::bundle::{Bundle, member_id, split_id};
use protocol::stamp::Stamp;
use protocol::{Ballot, Blob, ClientOutcome, NodeId, RequestId, TxnId};

/// In a run with wide bundles, one of this many requests has a trace.
const TRACED_SHARE: u64 = 16;

/// A transaction that was submitted to a node and is not yet answered.
pub(super) struct Waiting {
    pub(super) node: NodeId,
    pub(super) incarnation: u32,
    pub(super) since: u64,
}

/// Returns the tape entry name for a client's n-th transaction.
fn turn_name(client: u32, nth: u32) -> String {
    format!("client {client} begins {nth}")
}

impl World<'_> {
    pub(super) fn client(&mut self, client: u32, generation: u32) {
        if !self.workload.is_current(client, generation) {
            return;
        }
        let up: Vec<NodeId> = self.nodes.iter().filter(|node| node.is_up).map(|node| node.id).collect();
        if up.is_empty() {
            return self.after(50, Event::Client(client, generation));
        }
        if self.tape.is_playing() {
            return self.client_again(client, generation, &up);
        }
        let generation = self.workload.advance(client);
        let node = self.options.node_of(client, self.time / TICK, &up, self.workload.pick(&up));
        let drawn_from = self.workload.rng_state();
        let begun = self.workload.begin(&self.options, client, self.events, &mut self.counters);
        let timeout = self.workload.timeout();
        let nth = self.begun.entry(client).or_default();
        *nth += 1;
        self.tape.put(
            || turn_name(client, *nth),
            || {
                let when = [self.time, node.0.into(), timeout];
                when.into_iter().chain(self.workload.last(drawn_from)).collect()
            },
        );
        self.after(timeout, Event::Client(client, generation));
        match begun {
            Ok(begun) => self.begin(node, begun),
            Err(verdict) => self.ghost.violate("T-REPLAY", verdict),
        }
    }

    /// Replays the client's next transaction from the tape, no earlier than its recorded time.
    fn client_again(&mut self, client: u32, generation: u32, up: &[NodeId]) {
        let next = self.begun.get(&client).map_or(1, |nth| nth + 1);
        let left = (next..=self.options.txn_count).find_map(|nth| Some((nth, self.tape.get(&turn_name(client, nth))?)));
        let Some((nth, [time, node, timeout, what @ ..])) = left else { return };
        let (time, node, timeout, what) = (*time, NodeId(*node as u32), *timeout, what.to_vec());
        if time > self.time {
            return self.at(time, Event::Client(client, generation));
        }
        self.begun.insert(client, nth);
        let generation = self.workload.advance(client);
        let begun = self.workload.begin_again(&self.options, client, self.events, &what, &mut self.counters);
        self.after(timeout, Event::Client(client, generation));
        match begun {
            Ok(begun) => self.begin(if up.contains(&node) { node } else { up[0] }, begun),
            Err(verdict) => self.ghost.violate("T-REPLAY", verdict),
        }
    }

    pub(super) fn begin(&mut self, node: NodeId, begun: Begun) {
        self.begin_stamped(node, begun, None);
    }

    pub(super) fn begin_stamped(&mut self, node: NodeId, begun: Begun, stamp: Option<Box<Stamp>>) {
        let Begun { request, kind, keys, body } = begun;
        self.unnamed.add(node, request.0 as u32, kind, body.clone());
        let waiting = Waiting { node, incarnation: self.node(node).incarnation, since: self.time };
        self.waiting.insert(request.0 as u32, waiting);
        self.trace.say(self.time, || format!("** op {} {kind:?} at {node}", request.0));
        let is_traced = !self.options.has_wide_bundles || request.0 % TRACED_SHARE == TRACED_SHARE - 1;
        let input = match std::mem::take(&mut self.is_next_near) {
            true => {
                self.unnamed.allow_near_read();
                CoordinatorInput::BeginNear(request, Submission { kind, keys, body, is_traced, stamp })
            }
            false => CoordinatorInput::Begin { request, kind, keys, body, is_traced, stamp },
        };
        self.give_coordinator(node, input);
    }

    /// Kills a coordination. Its client is no longer expected to get a response.
    pub(crate) fn kill_coordination(&mut self, node: NodeId, id: TxnId, ballot: Ballot) {
        for request in self.node(node).worker_for(id).coordinator.kill(id, ballot) {
            self.waiting.remove(&(request.0 as u32));
        }
    }

    /// Returns an operation that a running node has left unanswered for twice the client deadline, if any.
    pub(super) fn unanswered(&self) -> Option<u32> {
        let timeout = 2 * self.options.deadline * TICK;
        let is_late = |waiting: &Waiting| {
            let node = &self.nodes[waiting.node.0 as usize - 1];
            let is_same = node.is_up && node.incarnation == waiting.incarnation;
            is_same && waiting.since.max(node.stall.until).max(node.paused_until).saturating_add(timeout) < self.time
        };
        self.waiting.iter().find(|(_, waiting)| is_late(waiting)).map(|(number, _)| *number)
    }

    /// Associates a newly assigned transaction id with the operation that has this body.
    pub(super) fn match_id(&mut self, node: NodeId, id: TxnId, body: &Blob) {
        if let Some(bundle) = Bundle::open(body) {
            for (index, body) in bundle.bodies().enumerate() {
                self.match_id(node, member_id(id, index), body);
            }
        } else if let Some(number) = self.claim(node, id, body) {
            self.ids.insert(number, id);
        }
    }

    /// Returns the operation behind `id`, the first time that `node` sends it.
    pub(super) fn claim(&mut self, node: NodeId, id: TxnId, body: &Blob) -> Option<u32> {
        let request = self.node(node).worker_for(split_id(id).0).coordinator.request_of(id);
        self.unnamed.claim(node, id, body, request.map(|request| request.0 as u32))
    }

    pub(super) fn client_answer(&mut self, request: RequestId, id: Option<TxnId>, outcome: &ClientOutcome) {
        if self.take_listed_read(request, outcome) || self.take_outcome(request, id, outcome) {
            return;
        }
        self.waiting.remove(&(request.0 as u32));
        if self.has_definite_outcome(request.0 as u32) {
            // The client already has a definite outcome from an earlier response or outcome query.
            return self.check_same_outcome(request.0 as u32, outcome);
        }
        self.trace.say(self.time, || format!("** op {} is {outcome:?}", request.0));
        if *outcome == ClientOutcome::Unknown {
            self.ask_later(request.0 as u32);
        }
        self.answers.insert(request.0 as u32, outcome.clone());
        self.unnamed.forget(request.0 as u32);
        match (id, outcome) {
            (Some(id), ClientOutcome::Applied { .. }) => self.ghost.on_success(split_id(id).0),
            (Some(id), ClientOutcome::NotApplied(_)) => self.ghost.on_failure(id),
            _ => {}
        }
        if let Some(client) = self.workload.answered(request, outcome, self.events) {
            let generation = self.workload.advance(client);
            let draw = || self.options.pause_of(client, self.time / TICK, self.workload.pause(&self.options));
            let pause = self.tape.number(|| format!("pause {client}"), 1, draw);
            self.after(pause, Event::Client(client, generation));
        }
        self.notify_programs(request.0 as u32);
        self.notify_drivers(request.0 as u32, outcome);
    }
}
