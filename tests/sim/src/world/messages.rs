//! Sends and delivers simulated messages.

use super::{Event, World, name_of, shown};
use crate::links::LinkFault;
use crate::options::TICK;
use crate::script::Sent;
use command_store::StoreInput;
use coordinator::CoordinatorInput;
use protocol::message::{CheckStatusReply, Message, Reply, ReplyVerb, Request, Verb};
use protocol::{Key, NodeId, StoreId};

impl World<'_> {
    pub(super) fn send(&mut self, from: NodeId, to: NodeId, message: &Message) {
        if let Some(sent) = &mut self.sent {
            sent.push(Sent { at: self.time / TICK, from, to, message: message.clone() });
        }
        self.count_effort(message);
        if self.options.has_encodings && from != to {
            self.check_encoding(message);
        }
        if from == to && self.options.has_workers() && self.node(from).is_up {
            return self.deliver(from, to, message.clone());
        }
        let is_faulty = self.is_faulty_between(from, to);
        let tick = self.time / TICK;
        let deliveries = match self.link_fault(from, to) {
            Some(LinkFault::Cut) => Vec::new(),
            Some(LinkFault::Held { release, copies }) => vec![release + 1 - tick; copies as usize],
            None => {
                let name = name_of(&self.ids, from, Some(to), message);
                let (network, options, counters) = (&mut self.network, &self.options, &mut self.counters);
                self.tape.decide(name, &[1], || network.deliveries(options, is_faulty, from, to, message, counters))
            }
        };
        if deliveries.is_empty() {
            self.counters.add("message lost", 1);
            self.trace.say(self.time, || format!("   lost {from}->{to} {}", shown(message)));
        }
        let epoch = self.node(from).topology.epoch();
        for delay in deliveries {
            self.after(delay, Event::Deliver { from, to, epoch, message: Box::new(message.clone()) });
        }
    }

    pub(super) fn deliver(&mut self, from: NodeId, to: NodeId, message: Message) {
        if !self.node(to).is_up {
            return;
        }
        let (subject, kind) = (message.subject().unwrap_or_default(), message.kind());
        self.trace.mix(self.time, &[u64::from(from.0) << 8 | u64::from(to.0), u64::from(kind), subject.hlc().0]);
        self.trace.say(self.time, || format!("{from}->{to} {}", shown(&message)));
        match message {
            Message::Request(request) => {
                if !self.dies_receiving(to, &request) {
                    self.spread(from, to, request);
                }
            }
            Message::Reply(reply @ Reply { verb: ReplyVerb::EntriesFetched(_), .. }) if !self.hosts.is_empty() => {
                self.step_agent(to, Some(cluster::Input::Reply(from, reply)));
            }
            Message::Reply(reply) if cluster::Input::is_comparison(&reply) => {
                self.step_agent(to, Some(cluster::Input::Reply(from, reply)));
            }
            Message::Reply(reply) if self.take_for_check(from, to, &reply) => {}
            Message::Reply(reply) if protocol::message::ReadResolved::is_answered_by(&reply) => {
                // A local reply may arrive while the consumer is still sending.
                self.after(0, Event::Feed(super::feed::FeedEvent::Reply(from, to, Box::new(reply))));
            }
            Message::Reply(reply) => self.give_coordinator(to, CoordinatorInput::Reply { from, reply }),
            Message::InformDurable(inform) => {
                for store in 0..self.options.store_count {
                    self.give_store(to, StoreId(store), StoreInput::InformDurable(inform.clone()));
                }
            }
            // Simulated clients do not create tracing sessions, and no simulated node delegates.
            Message::InformTraced(_) | Message::Delegate(_) | Message::InformDelegated(_) => {}
        }
    }

    pub(super) fn spread(&mut self, from: NodeId, to: NodeId, request: Request) {
        let mut inputs: Vec<(StoreId, StoreInput)> = Vec::new();
        let topology = std::sync::Arc::clone(&self.node(to).topology);
        let asks_coordinator = matches!(request.verb, Verb::CheckStatus(_));
        let asks_for_vote = matches!(request.verb, Verb::PreAccept(_));
        let (id, ballot) = (request.txn_id, request.verb.ballot());
        let owns = |key: &Key| topology.handles(to, id, key);
        let state = self.node(to);
        state.workers[state.switch.worker]
            .fan_in
            .spread(from, request, owns, |store, input| inputs.push((store, input)));
        if asks_for_vote {
            self.ghost.votes.on_request(to, id, inputs.iter().map(|(store, _)| *store));
        }
        if inputs.is_empty() && asks_coordinator {
            let verb = ReplyVerb::CheckStatusReply(CheckStatusReply { is_coordinating: false, slices: Vec::new() });
            return self.answer(to, from, Reply { txn_id: id, ballot, verb });
        }
        for (store, input) in inputs {
            self.give_store(to, store, input);
        }
    }

    /// Sends a node's reply and records it in the ghost state.
    pub(super) fn answer(&mut self, node: NodeId, to: NodeId, mut reply: Reply) {
        if let ReplyVerb::CheckStatusReply(status) = &mut reply.verb {
            self.node(node).worker_for(reply.txn_id).coordinator.complete_status(reply.txn_id, to, status);
        }
        if self.outlives_until_sent(node, &reply) {
            self.ghost.on_reply(node, &reply);
            self.send(node, to, &Message::Reply(reply));
        }
    }

    pub(super) fn release(&mut self, node: NodeId) {
        let mut free = std::mem::take(&mut self.released);
        self.node(node).release(&mut free);
        for held in free.drain(..) {
            if !self.node(node).is_up {
                break;
            }
            self.ghost.on_store_reply((node, held.store), &held.reply);
            self.pass_reply(node, held);
        }
        self.released = free;
    }
}
