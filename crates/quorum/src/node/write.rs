//! Sends a write to all replicas, answers once enough have it, and leaves hints for the others.

use super::batches::{Part, Report};
use super::checking::Checking;
use super::context::Context;
use super::coordinator::{Coordinator, Operation, fail, reply};
use super::quorums::{Quorums, Shortfall};
use super::{Effect, Failure, Outcome};
use cql_txn::Storage;
use protocol::{Micros, NodeId, NodeSet, invariant, paranoid};
use quorum_protocol::hardened::Mutant;
use quorum_protocol::message::{Cause, Message, ROW_TOO_LARGE, Reply, Response, Status, Write};

/// The delivery of a hint waits one more timeout for this many bytes. A replica that is slow with a large one would
/// otherwise get it again and again, and so stay slow.
const HINT_BYTES_PER_TIMEOUT: usize = 1 << 20;

/// Who waits for a write.
pub(super) enum Then {
    /// A client of this node, which gets this outcome on success.
    Answer(u64, Outcome),
    /// A verifying client, which gets the responses.
    Relay(u64, Vec<Response>),
    /// The delivery of the hint with this number.
    Hint(NodeId, u64),
    /// A logged batch, which hears of every acknowledgement from the one that reaches the level.
    Batch(Part),
    Nothing,
}

pub(super) struct Writing {
    write: Write,
    quorums: Quorums,
    waiting: NodeSet,
    stored: NodeSet,
    /// The replicas that neither have the write nor have refused it for good.
    missing: NodeSet,
    /// Those of them for which a full queue has dropped the write or its acknowledgement.
    crowded: NodeSet,
    /// Whether it is too large for the link to some replica.
    is_too_large: bool,
    /// Whether the missing replicas get a hint.
    is_hinted: bool,
    further_timeouts: usize,
    then: Then,
}

impl Writing {
    fn is_acknowledged(&self) -> bool {
        self.quorums.shortfall(&self.stored).is_none()
    }

    /// Sends the write again to each replica for which its client still waits. The host may have had one replica
    /// forward it to others, and that one may have failed.
    pub(super) fn repeat_directly(&self, context: &mut Context, id: u64) {
        if !self.is_acknowledged() {
            for node in self.waiting.iter() {
                if context.distances.to(node) > Micros(0) {
                    context.send_to(node, Message::Write { id, write: self.write.clone() });
                }
            }
        }
    }

    /// The verification that `response` needs first, if any.
    pub(super) fn checking(&self, context: &Context, id: u64, response: &Response) -> Option<Box<Checking>> {
        let write = &self.write;
        if !self.waiting.contains(response.statement.node) || !matches!(self.then, Then::Relay(..)) {
            return None;
        }
        Checking::of(context, (&write.key, write.auth.as_ref()), |of, auth| of.write_digest(write, auth), id, response)
    }

    /// Returns whether the write can advance.
    pub(super) fn take(&mut self, response: Response, is_counted: bool) -> bool {
        let statement = &response.statement;
        if !self.waiting.contains(statement.node) {
            return false;
        }
        self.waiting.remove(statement.node);
        if !matches!(statement.status, Status::Busy) {
            self.missing.remove(statement.node);
        }
        if is_counted && statement.status == Status::Ok {
            self.stored.insert(statement.node);
        }
        if is_counted && let Then::Relay(_, responses) = &mut self.then {
            let response = Response { data: None, ..response };
            if response.is_small() {
                responses.push(response);
            }
        }
        self.waiting.is_empty() || !matches!(self.then, Then::Nothing) && self.is_acknowledged()
    }

    /// Like [`Self::take`], for a replica whose response will not come.
    pub(super) fn on_dropped(&mut self, node: NodeId, cause: Cause) -> bool {
        if !self.waiting.remove(node) {
            return false;
        }
        match cause {
            Cause::Crowded => {
                self.crowded.insert(node);
            }
            Cause::TooLarge => {
                // A hint would be as large, and would hold up the later ones.
                self.missing.remove(node);
                self.is_too_large = true;
            }
        }
        self.waiting.is_empty()
    }

    /// The replicas that get a hint once the write is over.
    fn hinted(&self) -> NodeSet {
        if !self.is_hinted {
            NodeSet::new()
        } else if !self.stored.is_empty() {
            self.missing.clone()
        } else if Storage::is_hardened(self.write.key.table) {
            // What no replica has accepted may be an unauthenticated client's junk.
            NodeSet::new()
        } else {
            // The others may be refusing it because its client has to write through Accord instead.
            self.crowded.clone()
        }
    }
}

impl Coordinator {
    pub(super) fn write(&mut self, context: &mut Context, write: Write, quorums: Quorums, then: Then) {
        let id = self.begin(context);
        let waiting: NodeSet = quorums.replicas.iter().filter(|node| context.is_live(*node)).collect();
        context.send(waiting.clone(), Message::Write { id, write: write.clone() });
        if write.is_from_client() && context.distances.farthest_of(&waiting) > Micros(0) {
            self.speculate(context, id, &waiting);
        }
        let is_hinted = !write.is_relayed && !matches!(then, Then::Hint(..));
        let bytes = || write.entries.iter().map(|(_, value)| value.len()).sum::<usize>();
        let writing = Writing {
            further_timeouts: if matches!(then, Then::Hint(..)) { bytes() / HINT_BYTES_PER_TIMEOUT } else { 0 },
            write,
            waiting,
            stored: NodeSet::new(),
            missing: quorums.replicas.clone(),
            crowded: NodeSet::new(),
            is_too_large: false,
            quorums,
            is_hinted,
            then,
        };
        self.advance_write(context, id, writing, false);
    }

    /// Answers a client. A move relies on the write having the quorums of the shard as it is at this moment.
    ///
    /// After a change of the shards the write starts again. A replica that acknowledged it before may have left the
    /// shard, erased its rows and returned, in epochs that this node has skipped.
    fn answer(&mut self, context: &mut Context, writing: &Writing, (ticket, outcome): (u64, Outcome), is_late: bool) {
        let renewed = writing.quorums.renewed(context, &writing.write.key);
        let is_current = renewed.is_none() || context.crypto.has(Mutant::StaleAcknowledgementCounts);
        let stored = if is_current { &writing.stored } else { &NodeSet::new() };
        let Some(Shortfall { required, found }) = renewed.as_ref().unwrap_or(&writing.quorums).shortfall(stored) else {
            return context.out.push(Effect::Answer(ticket, outcome));
        };
        match renewed {
            Some(quorums) if !is_late => {
                self.write(context, writing.write.clone(), quorums, Then::Answer(ticket, outcome))
            }
            // The client of a write must learn that some replicas may have it. That of a read need not.
            None if writing.is_too_large && writing.write.is_relayed => {
                fail(context, ticket, Failure::Invalid(ROW_TOO_LARGE))
            }
            None if writing.quorums.has_majorities(stored) => {
                fail(context, ticket, Failure::BelowLevel { required, received: found })
            }
            _ => fail(context, ticket, Failure::Timeout { required, received: found }),
        }
    }

    /// Like [`Self::answer`], for a write of a logged batch.
    fn report(&mut self, context: &mut Context, writing: &mut Writing, part: Part, is_late: bool) {
        let stored = match writing.quorums.renewed(context, &writing.write.key) {
            Some(quorums) if !is_late => return self.write(context, writing.write.clone(), quorums, Then::Batch(part)),
            Some(_) => NodeSet::new(),
            None => writing.stored.clone(),
        };
        let is_over = is_late || writing.waiting.is_empty();
        self.batches.report(Report { part, shortfall: writing.quorums.shortfall(&stored), stored, is_over });
        if !is_over {
            writing.then = Then::Batch(part);
        }
    }

    pub(super) fn advance_write(&mut self, context: &mut Context, id: u64, mut writing: Writing, is_late: bool) {
        paranoid!(writing.stored.count_in(&writing.waiting) == 0, "a replica counts only once it has answered");
        paranoid!(writing.stored.count_in(&writing.missing) == 0, "a replica that has the write gets no hint");
        if is_late && writing.further_timeouts > 0 && writing.waiting.iter().any(|node| context.is_live(node)) {
            writing.further_timeouts -= 1;
            self.set_deadline(context, id);
            return self.keep(id, Operation::Write(writing));
        }
        let is_over = is_late || writing.waiting.is_empty();
        if is_over || writing.is_acknowledged() {
            match std::mem::replace(&mut writing.then, Then::Nothing) {
                Then::Answer(ticket, outcome) => self.answer(context, &writing, (ticket, outcome), is_late),
                Then::Relay(ticket, responses) => reply(context, ticket, &Reply::Responses(responses)),
                Then::Hint(to, number) => {
                    invariant!(writing.stored.len() <= 1, "a hint goes only to the replica that missed the write");
                    context.counts.hints_delivered += writing.stored.len() as u64;
                    self.hints.finish(context, to, writing.missing.is_empty().then_some(number));
                }
                Then::Batch(part) => self.report(context, &mut writing, part, is_late),
                Then::Nothing => {}
            }
        }
        // The client may have its answer. The write stays, to learn which replicas need a hint.
        if !is_over {
            return self.keep(id, Operation::Write(writing));
        }
        for node in writing.hinted().iter() {
            self.hints.save(context, node, &writing.write);
        }
    }
}
