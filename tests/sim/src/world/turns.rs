//! Steps the state machines and performs their effects.

use super::real_time::Timed;
use super::{Event, TICK, World, effects_position, name_of, shown_diff};
use crate::faults::FaultClass;
use crate::node::{Held, Record};
use command_store::StoreInput;
use coordinator::CoordinatorInput;
use protocol::bundle::{Bundle, member_id};
use protocol::message::{Message, Verb};
use protocol::{BatchNumber, ClientOutcome, Effect, Machine, Micros, Mutant, NodeId, NodeSet, NotApplied, StoreId};

impl World<'_> {
    pub(super) fn give_store(&mut self, node: NodeId, store: StoreId, input: StoreInput) {
        if self.plans_call(node, store) {
            return self.node(node).stores[usize::from(store.0)].inbox.push(input);
        }
        let incarnation = self.node(node).incarnation;
        let delay = self.wake_delay(node, self.worker_of(node, store));
        let state = &mut self.node(node).stores[usize::from(store.0)];
        state.inbox.push(input);
        if !std::mem::replace(&mut state.is_turn_queued, true) {
            self.after(delay, Event::StoreTurn(node, incarnation, store));
        }
    }

    pub(super) fn store_turn(&mut self, node: NodeId, store: StoreId) {
        let time = self.time;
        let mut effects = std::mem::take(&mut self.effects);
        let mut inbox = self.take_store_inputs(node, store);
        let worker = self.worker_of(node, store);
        let state = self.node(node);
        let now = state.now(time);
        let target = &mut state.stores[usize::from(store.0)];
        effects.restart(target.machine.appended());
        target.machine.drain_inbox(now, &state.workers[worker].clock, &mut inbox, &mut effects);
        if target.inbox.is_empty() {
            // The next inputs reuse the memory.
            target.inbox = inbox;
        }
        let before = BatchNumber(effects.appended().0 - u64::from(effects.has_batch()));
        let mut appended = before;
        for effect in effects.drain() {
            if !self.node(node).is_up {
                break;
            }
            if let Effect::Append { .. } = effect {
                appended = effects_position(before);
            }
            self.perform_store(node, store, appended, effect);
        }
        self.effects = effects;
        self.die_appended(node);
        self.evict_some(node, store);
        self.advance_checkpoint(node, store);
        self.sync_soon(node);
        self.release(node);
        self.arm_store(node, store);
    }

    pub(super) fn perform_store(&mut self, node: NodeId, store: StoreId, appended: BatchNumber, effect: Effect) {
        let at = (node, store);
        match effect {
            Effect::Append { txn_id, diff } => {
                self.trace.say(self.time, || format!("   {node} {store} {txn_id} {}", shown_diff(&diff)));
                if !txn_id.kind().is_sync_point() {
                    self.ghost.on_append(at, txn_id, &diff);
                }
                if diff.parts.as_ref().is_some_and(|parts| !parts.applied.is_empty()) {
                    self.counters.add("bundle applied early", 1);
                }
                let diff = if self.options.has_encodings { self.journalled(node, store, txn_id, &diff) } else { diff };
                self.node(node).log.push(Record::Delta(store, appended, txn_id, Box::new(diff)));
            }
            Effect::Reply { to, ticket, reply, after } => {
                if reply.verb.requires_fsync() && after != appended {
                    let verdict = format!(
                        "{node} holds {} for {} only until {after:?} is durable; expected {appended:?}",
                        reply.verb.name(),
                        reply.txn_id
                    );
                    self.ghost.violate("I6", verdict);
                }
                if matches!(&reply.verb, protocol::message::ReplyVerb::Unavailable(refused) if refused.why.ends_with("has a view"))
                {
                    self.counters.add("programs: stale writer refused", 1);
                }
                self.node(node).held.push(Held { store, after, to, ticket, reply });
            }
            Effect::Load { txn_id } => {
                let incarnation = self.node(node).incarnation;
                let delay = self.tape.number(|| format!("load {node}"), 0, || self.schedule.below(5));
                self.counters.add("eviction reload", 1);
                self.after(delay, Event::Loaded(node, incarnation, store, txn_id));
            }
            Effect::QueryRows(query) => self.query_rows(node, store, query),
            Effect::WriteRows { at: time, writes } => {
                for (key, _) in &writes {
                    self.ghost.on_write(at, key, time);
                }
                self.node(node).stores[usize::from(store.0)].rows.apply(time, &writes);
                self.record_for_backup(node, store, time, &writes);
                self.record_for_capture(at, time, &writes);
                self.record_for_feed(time, &writes);
                self.watch_registers(node, &writes);
            }
            Effect::ProgressCheck(progress_check) => {
                self.give_coordinator(node, CoordinatorInput::ProgressCheck(progress_check))
            }
            Effect::Fatal { why } => self.ghost.violate("I1", why),
            Effect::Note(note) => self.counters.note(note),
            Effect::Send { .. }
            | Effect::Answer { .. }
            | Effect::Again { .. }
            | Effect::Listed { .. }
            | Effect::Propagate(_) => {
                self.ghost.violate("I12", format!("a store of {node} emitted a coordinator effect"));
            }
        }
    }

    pub(super) fn coordinator_turn(&mut self, node: NodeId, worker: usize) {
        let time = self.time;
        let mut effects = std::mem::take(&mut self.effects);
        effects.restart(BatchNumber::default());
        let inbox = self.take_coordinator_inputs(node, worker);
        let mut now = self.node(node).now(time);
        if self.options.mutant == Some(Mutant::IdFromStaleReservation) {
            now.wall = now.wall.min(Micros(self.node(node).clock.highest().0));
        }
        // Such a worker is idle for a quarter of the time.
        let is_busy = self.options.has_wide_bundles || (self.options.has_busy_workers && time / TICK % 200 < 150);
        let state = &mut self.node(node).workers[worker];
        state.coordinator.observe_load(Micros(is_busy.into()), Micros(1));
        state.coordinator.turn(now, &state.clock, inbox, &mut effects);
        if is_busy && state.coordinator.forming_count() > 0 {
            self.counters.add("bundle waits for members", 1);
        }
        self.route_and_run(node, worker, |world| {
            for effect in effects.drain() {
                // The previous effect may have crashed the node.
                if world.node(node).is_up {
                    world.perform_coordinator(node, effect);
                }
            }
            world.effects = effects;
        });
        self.sync_soon(node);
        self.arm_coordinator(node, worker);
    }

    pub(super) fn perform_coordinator(&mut self, node: NodeId, effect: Effect) {
        let time = self.time;
        match effect {
            Effect::Send { to, message } => self.send_all(node, &to, &message),
            Effect::Answer { request, txn_id, outcome, txn_trace } => {
                if let Some(txn_trace) = txn_trace {
                    self.ghost.on_trace(&outcome, &txn_trace);
                }
                if let ClientOutcome::Applied { at, .. } = &outcome {
                    self.check_request_time(node, Timed::Transaction(request), at.hlc());
                    self.note_acknowledged(*at);
                }
                // Simulated load is far below the admission limit, so only a recent pause or stall of the disk
                // justifies Overloaded.
                let delay_end = self.node(node).delay_end();
                let was_delayed = delay_end > 0 && delay_end + self.options.deadline * TICK > time;
                let is_excused = self.node(node).is_stalled || was_delayed;
                if outcome == ClientOutcome::NotApplied(NotApplied::Overloaded) && !is_excused {
                    self.ghost
                        .violate("T-LIVE", format!("{node} rejected op {} as overloaded under light load", request.0));
                }
                if super::changes::is_change(request) {
                    self.on_change_answered(node, request, &outcome);
                } else if self.dies_answering(node, txn_id) {
                    self.waiting.remove(&(request.0 as u32));
                } else {
                    self.client_answer(request, txn_id, &outcome);
                }
            }
            Effect::Again { request, txn_id, body } => {
                self.ghost.on_failure(txn_id);
                // Only the requests of the workload have no flag.
                if u32::try_from(request.0).is_ok() {
                    self.unnamed.add(node, request.0 as u32, txn_id.kind(), body);
                }
            }
            Effect::Listed { request, listed } if super::changes::is_change(request) => {
                self.on_change_listed(request, listed)
            }
            Effect::Listed { request, listed } => self.listed(request, listed),
            Effect::Propagate(propagate) => {
                for store in 0..self.options.store_count {
                    self.give_store(node, StoreId(store), StoreInput::Propagate(propagate.clone()));
                }
            }
            Effect::Note(note) => self.counters.note(note),
            other => {
                self.ghost.violate("I12", format!("the coordinator of {node} emitted the unexpected effect {other:?}"))
            }
        }
    }

    /// Sends to the recipients in a random rotation. The coordination may be killed between any two sends.
    pub(super) fn send_all(&mut self, node: NodeId, to: &NodeSet, message: &Message) {
        if let Message::Request(request) = message {
            if matches!(request.verb, Verb::Apply(_)) && request.verb.ballot().is_zero() {
                self.counters.add("executed live", 1);
            }
            if let Verb::PreAccept(pre_accept) = &request.verb {
                self.match_id(node, request.txn_id, &pre_accept.txn.body);
            }
            if matches!(request.verb, Verb::ReadRange(_))
                && let Some(client) = self.node(node).worker_for(request.txn_id).coordinator.request_of(request.txn_id)
            {
                self.check_request_time(node, Timed::Range(client), request.txn_id.hlc());
            }
            if let Verb::GetEphemeralReadDeps(get) = &request.verb {
                self.claim(node, request.txn_id, &get.txn.body);
                for (index, body) in Bundle::open(&get.txn.body).iter().flat_map(Bundle::bodies).enumerate() {
                    self.counters.add("ephemeral read in a bundle", 1);
                    self.claim(node, member_id(request.txn_id, index), body);
                }
            }
            let incarnation = self.node(node).incarnation;
            let state = self.node(node);
            let topology = &state.workers[state.switch.worker].topology;
            let groups = topology.voting_groups(request.txn_id.epoch(), request.scope.keys());
            self.ghost.on_request((node, incarnation), to, request, &groups);
        }
        if let Some(reached) = self.reached_before_death(node, message) {
            let reached = to.iter().filter(|to| reached >> (to.0 - 1) & 1 == 1);
            return reached.for_each(|to| self.send(node, to, message));
        }
        let mut order: Vec<NodeId> = to.iter().collect();
        let usual = [0, order.len() as u64, 0];
        let drawn = if self.tape.is_playing() { usual } else { self.draw_sending(node, message, order.len()) };
        let decided = self.tape.decide(name_of(&self.ids, node, None, message), &usual, || drawn.to_vec());
        let [turn, reached, is_killed] = <[u64; 3]>::try_from(decided).unwrap_or(usual);
        let first = turn as usize % order.len().max(1);
        order.rotate_left(first);
        for to in order.iter().take(reached as usize) {
            self.send(node, *to, message);
        }
        if is_killed == 1 {
            self.kill_sender(node, message);
        }
    }

    /// Chooses the first recipient, the number of recipients reached, and whether the coordination is then killed.
    fn draw_sending(&mut self, node: NodeId, message: &Message, count: usize) -> [u64; 3] {
        let turn = self.schedule.index(count) as u64;
        let is_faulty = self.is_faulty_between(node, node);
        let doomed = self.network.islands.is_doomed(&self.options, &mut self.schedule, message).filter(|_| is_faulty);
        let reached = if doomed.is_some() { self.schedule.index(count + 1) } else { count };
        for sent in 0..reached {
            if is_faulty && self.schedule.below(1000) < self.options.death_permille {
                return [turn, sent as u64, 1];
            }
        }
        let Some(id) = doomed else { return [turn, reached as u64, 0] };
        // Half of the time, let the coordination survive and act on the replies to its partial broadcast.
        let is_killed = self.schedule.percent(50);
        if !is_killed {
            self.network.islands.spare(id);
        }
        [turn, reached as u64, is_killed.into()]
    }

    pub(super) fn kill_sender(&mut self, node: NodeId, message: &Message) {
        if let Message::Request(request) = message {
            self.counters.add(&FaultClass::DeadCoordinations.counter(), 1);
            self.trace.say(self.time, || format!("!! {node} drops {} at {:?}", request.txn_id, request.verb.ballot()));
            self.kill_coordination(node, request.txn_id, request.verb.ballot());
        }
    }

    pub(super) fn arm_store(&mut self, node: NodeId, store: StoreId) {
        let (time, incarnation) = (self.time, self.node(node).incarnation);
        let state = &mut self.node(node).stores[usize::from(store.0)];
        let due = state.machine.next_wakeup().map(|due| due.0.max(time));
        if due.is_some_and(|due| state.wake_at.is_none_or(|armed| armed.0 > due || armed.0 <= time)) {
            state.wake_at = due.map(Micros);
            self.at(due.unwrap_or(time), Event::StoreTurn(node, incarnation, store));
        }
    }

    fn arm_coordinator(&mut self, node: NodeId, worker: usize) {
        let (time, incarnation) = (self.time, self.node(node).incarnation);
        let state = &mut self.node(node).workers[worker];
        let due = state.coordinator.next_wakeup().map(|due| due.0.max(time));
        if due.is_some_and(|due| state.wake_at.is_none_or(|armed| armed.0 > due || armed.0 <= time)) {
            state.wake_at = due.map(Micros);
            self.at(due.unwrap_or(time), Event::CoordinatorTurn(node, incarnation, worker));
        }
    }
}
