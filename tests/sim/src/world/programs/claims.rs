//! Performs the effects of each node's [`Claims`]. Their messages and timers meet the faults of the run.

use super::super::World;
use super::{ProgramEvent, Waiter};
use crate::cql::programs::Attempt;
use crate::links::LinkFault;
use crate::options::TICK;
use cql_txn::Bound;
use cql_txn::program::contention::{ClaimEffect, ClaimMessage, Claims, Owner, SharedClaims, Summary, WriteId};
use protocol::{Micros, NodeId, TxnKind};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

#[derive(Clone, Copy)]
pub(in crate::world) enum ClaimEvent {
    Timer,
    /// The message with this number arrives.
    Deliver(u64),
    /// Ends a wait, if that is due at this time.
    Timeout(Owner, u64),
}

#[derive(Clone)]
pub(in crate::world) struct Handle(Rc<RefCell<Claims>>);

impl SharedClaims for Handle {
    fn with<T>(&self, action: impl FnOnce(&mut Claims) -> T) -> T {
        action(&mut self.0.borrow_mut())
    }

    fn summary(&self) -> Summary {
        self.0.borrow().summary()
    }
}

/// Sessions are named by their numbers.
struct Process {
    incarnation: u32,
    claims: Handle,
    timer_at: Option<u64>,
    /// With the time of the timeout.
    waiting: BTreeMap<Owner, (u32, u64)>,
    held: BTreeMap<WriteId, (u32, Bound, Attempt)>,
    started: BTreeMap<u32, WriteId>,
}

#[derive(Default)]
pub(super) struct ClaimHosts {
    processes: BTreeMap<NodeId, Process>,
    messages: BTreeMap<u64, (NodeId, Vec<u8>)>,
    message_count: u64,
    /// Whether no transaction takes a claim.
    pub(super) is_off: bool,
}

impl World<'_> {
    /// The process of `node` at the present time. A crash loses its state, and its clients try again.
    fn claim_process(&mut self, node: NodeId) -> &mut Process {
        let incarnation = self.node(node).incarnation;
        if self.programs.claims.processes.get(&node).is_some_and(|process| process.incarnation != incarnation) {
            self.end_claim_process(node);
        }
        let process = self.programs.claims.processes.entry(node).or_insert_with(|| {
            let mut claims = Claims::new(node);
            claims.set_peers(self.options.node_ids().into_iter().filter(|peer| *peer != node).collect());
            Process {
                incarnation,
                claims: Handle(Rc::new(RefCell::new(claims))),
                timer_at: None,
                waiting: BTreeMap::new(),
                held: BTreeMap::new(),
                started: BTreeMap::new(),
            }
        });
        process.claims.with(|claims| claims.tick(Micros(self.time)));
        process
    }

    fn end_claim_process(&mut self, node: NodeId) {
        let Some(Process { waiting, held, .. }) = self.programs.claims.processes.remove(&node) else { return };
        for session in waiting.values().map(|(session, _)| session).chain(held.values().map(|(session, ..)| session)) {
            self.programs_after(0, ProgramEvent::Resume(*session));
        }
    }

    /// [`Self::perform_claims`] must follow its use.
    pub(super) fn claims_of(&mut self, node: NodeId) -> Option<Handle> {
        (!self.programs.claims.is_off).then(|| self.claim_process(node).claims.clone())
    }

    pub(super) fn await_claim(&mut self, node: NodeId, session: u32, owner: Owner, most: Micros) {
        self.counters.add("programs: wait for a claim", 1);
        let ticks = most.0.div_ceil(TICK);
        let until = self.time + ticks * TICK;
        self.claim_process(node).waiting.insert(owner, (session, until));
        self.programs_after(ticks, ProgramEvent::Claims(node, ClaimEvent::Timeout(owner, until)));
    }

    /// Starts the attempt of a session once the claims let it.
    pub(super) fn submit_attempt(
        &mut self,
        node: NodeId,
        session: u32,
        owner: Option<Owner>,
        bound: Bound,
        attempt: Attempt,
    ) {
        let process = self.claim_process(node);
        if bound.kind == TxnKind::Write
            && process.claims.summary().may_contain(&bound.keys)
            && let Some(id) = process.claims.with(|claims| claims.enter(&bound.keys, owner))
        {
            process.held.insert(id, (session, bound, attempt));
        } else {
            self.start_attempt(node, bound, attempt, Waiter::Session(session));
        }
    }

    pub(super) fn end_tracked_write(&mut self, node: NodeId, session: u32) {
        let process = self.claim_process(node);
        if let Some(id) = process.started.remove(&session) {
            process.claims.with(|claims| claims.on_answered(id));
        }
    }

    /// For how many more ticks the process of `node` is stopped.
    pub(super) fn frozen_ticks(&mut self, node: NodeId) -> Option<u64> {
        let stall = self.node(node).stall;
        // A node that is frozen until further notice may thaw at any time.
        let until = if stall.until >= super::super::FROZEN { self.time + 200 * TICK } else { stall.until };
        (stall.step.is_none() && until > self.time).then(|| (until - self.time).div_ceil(TICK))
    }

    pub(super) fn on_claim_event(&mut self, node: NodeId, event: ClaimEvent) {
        if let Some(ticks) = self.frozen_ticks(node) {
            return self.programs_after(ticks, ProgramEvent::Claims(node, event));
        }
        let time = self.time;
        let process = self.claim_process(node);
        match event {
            ClaimEvent::Timer => process.timer_at = process.timer_at.filter(|at| *at > time),
            ClaimEvent::Timeout(owner, until) => {
                if process.waiting.get(&owner).is_some_and(|(_, due)| *due == until) {
                    self.wake_session(node, owner);
                }
            }
            ClaimEvent::Deliver(number) => {
                let (from, bytes) = self.programs.claims.messages.remove(&number).expect("each copy arrives once");
                let message = ClaimMessage::decode(&bytes).expect("a node has encoded it");
                self.claim_process(node).claims.with(|claims| claims.on_message(from, message));
            }
        }
        self.perform_claims(node);
    }

    fn wake_session(&mut self, node: NodeId, owner: Owner) {
        if let Some((session, _)) = self.claim_process(node).waiting.remove(&owner) {
            self.programs_after(0, ProgramEvent::Resume(session));
        }
    }

    pub(super) fn perform_claims(&mut self, node: NodeId) {
        if !self.node(node).is_up {
            return self.end_claim_process(node);
        }
        for effect in self.claim_process(node).claims.with(Claims::take_effects) {
            self.trace.say(self.time, || format!("   claims of {node}: {effect:?}"));
            match effect {
                ClaimEffect::Send(peers, message) => {
                    for peer in peers.iter() {
                        self.send_claim(node, peer, message.encode());
                    }
                }
                ClaimEffect::Wake(owner) => self.wake_session(node, owner),
                ClaimEffect::Start(ids) => {
                    self.counters.add("programs: claim group", (ids.len() > 1).into());
                    for id in ids {
                        let process = self.claim_process(node);
                        let (session, bound, attempt) = process.held.remove(&id).expect("a write starts once");
                        process.started.insert(session, id);
                        self.start_attempt(node, bound, attempt, Waiter::Session(session));
                    }
                }
            }
        }
        let time = self.time;
        let process = self.claim_process(node);
        let due = process.claims.with(|claims| claims.next_wakeup());
        if let Some(Micros(due)) = due.filter(|due| process.timer_at.is_none_or(|at| due.0 < at)) {
            process.timer_at = Some(due);
            self.programs_after((due - time).div_ceil(TICK), ProgramEvent::Claims(node, ClaimEvent::Timer));
        }
    }

    fn send_claim(&mut self, from: NodeId, to: NodeId, bytes: Vec<u8>) {
        let is_faulty = self.is_faulty_between(from, to);
        let fault = self.link_fault(from, to);
        let rng = &mut self.programs.rng;
        let delays = match fault {
            Some(LinkFault::Cut) => return,
            Some(LinkFault::Held { release, copies }) => vec![release + 1 - self.time / TICK; copies as usize],
            None if is_faulty && rng.percent(self.options.drop_percent) => return,
            None if is_faulty && rng.percent(self.options.slow_percent) => vec![1 + rng.below(self.options.slow)],
            None => vec![1 + rng.below(self.options.base)],
        };
        for delay in delays {
            self.programs.claims.message_count += 1;
            let number = self.programs.claims.message_count;
            self.programs.claims.messages.insert(number, (from, bytes.clone()));
            self.programs_after(delay, ProgramEvent::Claims(to, ClaimEvent::Deliver(number)));
        }
    }
}
