//! Relays a [`SharedRead`] to a quorum, and passes the responses on. The client reads again what they do not decide.

use super::context::Context;
use super::coordinator::{Coordinator, Operation, reply};
use protocol::{NodeId, NodeSet};
use quorum_protocol::hardened::SHARED_READS_MAX;
use quorum_protocol::message::{Form, MALFORMED, Message, Reply, Response, SharedRead, Status};

pub(super) struct Relaying {
    ticket: u64,
    read: SharedRead,
    needed: usize,
    waiting: NodeSet,
    /// The connected replicas that have not been asked.
    spare: NodeSet,
    /// The replicas that were asked for the answers, and those that have served the request.
    readers: NodeSet,
    served: NodeSet,
    responses: Vec<Response>,
}

impl Relaying {
    /// Returns whether the request can advance.
    pub(super) fn take(&mut self, response: Response) -> bool {
        let node = response.statement.node;
        if !self.waiting.remove(node) {
            return false;
        }
        if response.is_small() {
            if response.statement.status == Status::Ok {
                self.served.insert(node);
            }
            self.responses.push(response);
        }
        self.waiting.is_empty() || self.is_served()
    }

    /// Like [`Self::take`], for a replica whose response will not come.
    pub(super) fn on_dropped(&mut self, node: NodeId) -> bool {
        self.waiting.remove(node) && self.waiting.is_empty()
    }

    fn is_served(&self) -> bool {
        self.served.len() >= self.needed && self.readers.count_in(&self.served) > 0
    }

    fn ask(&mut self, context: &mut Context, id: u64, nodes: NodeSet, form: Form) {
        if nodes.is_empty() {
            return;
        }
        self.waiting = self.waiting.union(&nodes);
        self.spare = self.spare.without(&nodes);
        if form == Form::Data {
            self.readers = self.readers.union(&nodes);
        }
        context.send(nodes, Message::SharedRead { id, read: self.read.clone(), form });
    }
}

impl Coordinator {
    pub(super) fn relay_shared(&mut self, context: &mut Context, ticket: u64, read: SharedRead, avoid: &NodeSet) {
        let Some((key, _)) = read.queries.first().filter(|_| read.queries.len() <= SHARED_READS_MAX) else {
            return reply(context, ticket, &Reply::Refused(MALFORMED.to_owned()));
        };
        let Some((mut replicas, needed)) = self.relayed(context, ticket, key) else { return };
        context.counts.reads += read.queries.len() as u64;
        replicas.retain(|node| context.is_live(*node));
        let own = context.config.id;
        replicas.sort_by_key(|node| {
            (avoid.contains(*node), self.is_avoided(context, *node), *node != own, context.distances.to(*node))
        });
        let mut relaying = Relaying {
            ticket,
            read,
            needed,
            waiting: NodeSet::new(),
            spare: replicas.iter().copied().collect(),
            readers: NodeSet::new(),
            served: NodeSet::new(),
            responses: Vec::with_capacity(needed),
        };
        let id = self.begin(context);
        self.speculate(context, id, &context.live);
        relaying.ask(context, id, replicas.iter().copied().take(1).collect(), Form::Data);
        relaying.ask(context, id, replicas.iter().copied().take(needed).skip(1).collect(), Form::Digest);
        self.keep(id, Operation::SharedRead(relaying));
    }

    /// Answers the client, or asks the other replicas because one has refused or is slow.
    pub(super) fn advance_shared(&mut self, context: &mut Context, id: u64, mut relaying: Relaying, is_late: bool) {
        if is_late || relaying.is_served() || (relaying.waiting.is_empty() && relaying.spare.is_empty()) {
            return reply(context, relaying.ticket, &Reply::Responses(relaying.responses));
        }
        let answered = relaying.responses.iter().map(|of| of.statement.node);
        for node in answered.chain(relaying.waiting.iter()).filter(|node| !relaying.served.contains(*node)) {
            self.avoid(context, node);
        }
        relaying.ask(context, id, relaying.spare.clone(), Form::Data);
        self.keep(id, Operation::SharedRead(relaying));
    }
}
