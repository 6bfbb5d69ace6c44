//! Reads a partition from a quorum.
//!
//! The first round asks one replica for the entries and the others for a digest. If they differ or one is slow, the
//! second asks all replicas for their entries, merges those, and writes back what a replica lacks.

use super::checking::Checking;
use super::context::Context;
use super::coordinator::{Coordinator, Operation, ReplicaOrder, fail, reply};
use super::levels::Counting;
use super::quorums::Quorums;
use super::read_memory::Reservation;
use super::write::Then;
use super::{Culprit, Effect, Failure, Outcome};
use cql_txn::Storage;
use protocol::message::EntryPosition;
use protocol::{Bytes, Entry, HEADER, NodeId, NodeSet, Span, invariant};
use quorum_protocol::hardened::screen::{Judge, Merger, Screened, agreed, answer_of};
use quorum_protocol::hardened::{Mode, Resolver, faults_tolerated};
use quorum_protocol::message::{ANSWER_TOO_LARGE, Cause, ROW_TOO_LARGE};
use quorum_protocol::message::{Digest, Form, Interval, Message, Read, Reply, Response, Status, Write};
use quorum_protocol::query::{Answer, Query, point};

/// How often a read starts again for a larger answer. It then goes on without the replicas that withhold theirs.
const ENLARGEMENTS_MAX: u8 = 4;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Round {
    Digests,
    Full,
    /// A proxy has written back, and hopes that the replicas now agree.
    Resolved,
}

pub(super) struct Reading {
    ticket: u64,
    read: Read,
    replicas: ReplicaOrder,
    needed: usize,
    /// These replicas do not count.
    avoid: NodeSet,
    round: Round,
    waiting: NodeSet,
    responses: Vec<Response>,
    /// The replicas whose answers are too large to be passed on.
    oversized: NodeSet,
    /// The digests of the first round, if they differed.
    differing: Vec<(NodeId, Digest)>,
    /// Whether the round has taken so long that it does not wait for replicas beyond those needed.
    pub(super) is_speculating: bool,
    /// Whether it reads a majority of a quorum table's replicas, so that no later such read may return older data.
    pub(super) is_monotonic: bool,
    pub(super) counting: Counting,
    /// Whether it starts by asking all replicas for their entries.
    pub(super) starts_full: bool,
    /// The largest answer that the client takes.
    pub(super) bytes_max: usize,
    pub(super) reservation: Option<Reservation>,
    /// The sizes of the answers of this round that exceed the reservation.
    withheld: Vec<usize>,
    enlargements: u8,
}

impl Reading {
    pub(super) fn new(ticket: u64, read: Read, replicas: ReplicaOrder, needed: usize, avoid: NodeSet) -> Self {
        Self {
            ticket,
            read,
            replicas,
            needed,
            avoid,
            round: Round::Digests,
            waiting: NodeSet::new(),
            responses: Vec::new(),
            oversized: NodeSet::new(),
            differing: Vec::new(),
            is_speculating: false,
            is_monotonic: false,
            counting: Counting::default(),
            starts_full: false,
            bytes_max: u32::MAX as usize,
            reservation: None,
            withheld: Vec::new(),
            enlargements: 0,
        }
    }

    fn is_hardened(&self) -> bool {
        Storage::is_hardened(self.read.key.table)
    }

    /// The answers that count.
    fn served(&self) -> impl Iterator<Item = &Response> + Clone {
        self.responses.iter().filter(|of| of.statement.status == Status::Ok && !self.avoid.contains(of.statement.node))
    }

    fn answer_in(&self, query: &Query, response: &Response) -> Option<Answer> {
        match self.is_hardened() {
            true => answer_of(self.read.key.table, query, response),
            false => Answer::decode(self.read.key.table, query, response.data.as_ref()?),
        }
    }

    /// The verification that `response` needs first, if any.
    pub(super) fn checking(&self, context: &Context, id: u64, response: &Response) -> Option<Box<Checking>> {
        let read = &self.read;
        if !self.waiting.contains(response.statement.node) || !response.is_small() {
            return None;
        }
        Checking::of(context, (&read.key, read.auth.as_ref()), |of, auth| of.read_digest(read, auth), id, response)
    }

    /// Returns whether the read may be able to advance.
    pub(super) fn take(&mut self, context: &mut Context, response: Response, is_counted: bool) -> bool {
        let node = response.statement.node;
        let statement = &response.statement;
        if !self.waiting.remove(node) {
            return false;
        }
        let is_counted = is_counted && self.counting.admits(node, self.served().map(|of| of.statement.node));
        let read = &self.read;
        let is_checked = self.is_hardened() && node != context.config.id && statement.status == Status::Ok;
        let is_full = self.round != Round::Digests;
        let is_intact = || Query::decode(&read.query).is_none_or(|query| self.answer_in(&query, &response).is_some());
        if is_checked
            && (is_full != statement.full_digest.is_some() || (is_full || response.data.is_some()) && !is_intact())
        {
            let sample = response.data.as_deref().unwrap_or_default();
            context.accuse(
                Culprit::Node(node),
                "sent an answer that is malformed or does not match its digest",
                sample,
            );
        } else if (!self.is_hardened() || response.is_small()) && is_counted {
            self.responses.push(response);
        } else if self.is_hardened() && response.has_too_much_data() {
            self.oversized.insert(node);
        }
        invariant!(self.responses.len() + self.waiting.len() <= self.replicas.len(), "a replica answers a round once");
        self.waiting.is_empty() || self.responses.len() >= self.needed
    }

    /// Like [`Self::take`], for a replica whose response will not come.
    pub(super) fn on_dropped(&mut self, node: NodeId, cause: Cause) -> bool {
        if !self.waiting.remove(node) {
            return false;
        }
        if cause == Cause::TooLarge {
            self.oversized.insert(node);
        }
        self.waiting.is_empty()
    }

    /// Like [`Self::take`], for a replica that has sent only the size of its answer.
    pub(super) fn on_withheld(&mut self, node: NodeId, bytes: usize) -> bool {
        let is_awaited = self.waiting.remove(node);
        if is_awaited && self.reservation.as_ref().is_some_and(|reserved| bytes > reserved.bytes) {
            self.withheld.push(bytes);
        }
        is_awaited
    }

    /// The size of the answer for which the read must start again, if it must. A replica that may be lying is believed
    /// only once the others have failed to agree.
    fn needed_bytes(&self, is_over: bool) -> Option<usize> {
        let is_stuck = self.round != Round::Digests && (is_over || self.is_speculating);
        let least = self.withheld.iter().copied().min()?;
        (self.enlargements < ENLARGEMENTS_MAX && (self.withheld.len() > self.liars() || is_stuck)).then_some(least)
    }

    /// Ends a read for lack of memory.
    pub(super) fn refuse(&self, context: &mut Context, failure: Failure) {
        if self.read.auth.is_some() {
            return reply(
                context,
                self.ticket,
                &Reply::Refused("the proxy has no memory for the answer now".to_owned()),
            );
        }
        fail(context, self.ticket, failure);
    }

    fn request(&self, id: u64, form: Form) -> Message {
        let read = self.read.clone();
        match &self.reservation {
            Some(reserved) => Message::ReadWithin { id, read, form, limit: reserved.bytes as u32 },
            None => Message::Read { id, read, form },
        }
    }

    fn liars(&self) -> usize {
        if self.is_hardened() { faults_tolerated(self.replicas.len()) } else { 0 }
    }

    /// Whether a read that has too few answers fails because of their size. Some replicas of a hardened table may lie.
    fn is_too_large(&self) -> bool {
        self.oversized.len() > self.liars()
    }

    /// The quorums that must still get `answer` if only `holders` have it. During a move, later reads may ask other
    /// replicas than this one did.
    fn unmet_quorums(&self, context: &Context, answer: &Answer, holders: &NodeSet) -> Option<Quorums> {
        if !self.is_monotonic || answer.entries.is_empty() {
            return None;
        }
        let quorums = Quorums::of_write(context, &self.read.key, self.counting.majority()).ok()?;
        quorums.shortfall(holders).is_some().then_some(quorums)
    }

    /// The entry `name`, or else all entries from the first to the last that the query asks for.
    fn interval(&self, name: Option<&Bytes>) -> Interval {
        let asked = || {
            let spans = Query::decode(&self.read.query)?.spans;
            Some(Span { start: spans.first()?.start.clone(), end: spans.last()?.end.clone() })
        };
        let Span { start, end } = name.map(|name| point(name)).or_else(asked).unwrap_or_else(|| point(HEADER));
        let at = |name| EntryPosition { key: self.read.key.clone(), name, offset: 0 };
        // No position marks the end of a partition, but hardly any name is above this one.
        Interval { from: at(start), to: Some(at(end.unwrap_or_else(|| Bytes::copy_of(&[0xff; 32])))) }
    }
}

impl Coordinator {
    pub(super) fn ask_first(&mut self, context: &mut Context, mut reading: Reading) {
        let own = context.config.id;
        let mut chosen = reading.replicas.clone();
        chosen.retain(|node| context.is_live(*node) && !reading.avoid.contains(*node));
        if reading.starts_full || chosen.len() < reading.needed {
            return self.ask_all(context, reading, Round::Full);
        }
        chosen.sort_by_key(|node| (self.is_avoided(context, *node), *node != own, context.distances.to(*node)));
        reading.counting.drop_surplus(&mut chosen);
        chosen.truncate(reading.needed);
        let id = self.begin(context);
        if let [first, others @ ..] = &chosen[..] {
            context.send_to(*first, reading.request(id, Form::Data));
            context.send(others.iter().copied().collect(), reading.request(id, Form::Digest));
        }
        reading.waiting = chosen.into_iter().collect();
        self.speculate(context, id, &reading.waiting);
        self.keep(id, Operation::Read(reading));
    }

    fn ask_all(&mut self, context: &mut Context, reading: Reading, round: Round) {
        invariant!(round != Round::Resolved || reading.read.auth.is_some(), "only a proxy reads after a write-back");
        context.counts.full_reads += u64::from(round == Round::Full);
        let id = self.begin(context);
        let waiting: NodeSet = reading.replicas.iter().copied().filter(|node| context.is_live(*node)).collect();
        self.speculate(context, id, &waiting);
        context.send(waiting.clone(), reading.request(id, Form::Full));
        self.keep(
            id,
            Operation::Read(Reading {
                round,
                waiting,
                responses: Vec::new(),
                withheld: Vec::new(),
                is_speculating: false,
                ..reading
            }),
        );
    }

    pub(super) fn advance_read(&mut self, context: &mut Context, id: u64, mut reading: Reading, is_late: bool) {
        let has_data =
            |digest: &Digest| reading.served().any(|of| of.statement.digest == Some(*digest) && of.data.is_some());
        if let Some(digest) = agreed(reading.served(), reading.needed).filter(has_data) {
            return self.finish_agreed(context, reading, digest);
        }
        let is_over = is_late || reading.waiting.is_empty();
        if let Some(bytes) = reading.needed_bytes(is_over) {
            return self.enlarge(context, reading, bytes);
        }
        // On a hardened table the remaining replicas may still make a quorum agree, which saves verifying signatures.
        let has_enough =
            reading.served().count() >= reading.needed && (reading.is_speculating || !reading.is_hardened());
        match reading.round {
            Round::Digests if is_over || reading.is_speculating => {
                let answered: NodeSet = reading.served().map(|of| of.statement.node).collect();
                let asked = reading.responses.iter().map(|of| of.statement.node).chain(reading.waiting.iter());
                for node in asked.filter(|node| !answered.contains(*node)) {
                    self.avoid(context, node);
                }
                if is_over {
                    let digests = reading.served().filter_map(|of| Some((of.statement.node, of.statement.digest?)));
                    reading.differing = digests.collect();
                }
                self.ask_all(context, reading, Round::Full);
            }
            Round::Full | Round::Resolved if is_over || has_enough => self.resolve(context, id, reading, is_over),
            _ => self.keep(id, Operation::Read(reading)),
        }
    }

    /// Starts `reading` again once there is memory for an answer of `bytes`.
    fn enlarge(&mut self, context: &mut Context, reading: Reading, bytes: usize) {
        if bytes > reading.bytes_max {
            return reading.refuse(context, Failure::Withheld);
        }
        let Reading { ticket, read, replicas, needed, avoid, is_monotonic, counting, starts_full, bytes_max, .. } =
            reading;
        let enlargements = reading.enlargements + 1;
        let new = Reading::new(ticket, read, replicas, needed, avoid);
        let again = Reading { is_monotonic, counting, starts_full, bytes_max, enlargements, ..new };
        // The partition may grow meanwhile, and other replicas may have more of it.
        self.memory.queue(context, again, ((bytes + bytes / 4) * usize::from(enlargements)).min(bytes_max));
    }

    fn finish_agreed(&mut self, context: &mut Context, mut reading: Reading, digest: Digest) {
        let odd = reading.differing.iter().filter(|(_, first)| *first != digest).map(|(node, _)| *node);
        let odd: Vec<NodeId> = odd.collect();
        // If most differ, the partition was written between the rounds.
        if 2 * odd.len() < reading.differing.len() && reading.is_hardened() {
            for node in odd {
                self.avoid(context, node);
                context.to_challenge.push((node, reading.interval(None)));
            }
        }
        let mut responses = std::mem::take(&mut reading.responses);
        responses.retain(|of| of.statement.digest == Some(digest));
        invariant!(responses.len() >= reading.needed, "an agreed answer has the statements of enough replicas");
        if reading.read.auth.is_some() {
            // If a statement proves invalid, the client asks for all entries again.
            let mut has_data = false;
            responses.sort_by_key(|of| reading.avoid.contains(of.statement.node));
            for response in responses.iter_mut().filter(|of| of.data.is_some()) {
                if has_data {
                    response.data = None;
                }
                has_data = true;
            }
            return reply(context, reading.ticket, &Reply::Responses(responses));
        }
        let query = Query::decode(&reading.read.query);
        let Some(answer) = query.and_then(|query| responses.iter().find_map(|of| reading.answer_in(&query, of))) else {
            return fail(context, reading.ticket, Failure::Timeout { required: reading.needed, received: 0 });
        };
        let holders = responses.iter().map(|of| of.statement.node).collect();
        if let Some(quorums) = reading.unmet_quorums(context, &answer, &holders) {
            return self.spread(context, reading, answer, quorums);
        }
        if reading.round != Round::Digests && !reading.is_hardened() {
            // The replicas that differed in the first round are repaired without delaying the client.
            let stale = reading.differing.iter().filter(|(_, first)| *first != digest).map(|(node, _)| *node);
            self.write_back(context, &reading, answer.entries.clone(), &stale.collect::<Vec<_>>(), Then::Nothing);
        }
        context.out.push(Effect::Answer(reading.ticket, Outcome::Found(answer)));
    }

    /// Returns `answer` to the client once `quorums` have all of it.
    fn spread(&mut self, context: &mut Context, reading: Reading, answer: Answer, quorums: Quorums) {
        context.counts.read_repairs += 1;
        let write = Write { key: reading.read.key, entries: answer.entries.clone(), is_relayed: true, auth: None };
        self.write(context, write, quorums, Then::Answer(reading.ticket, Outcome::Found(answer)));
    }

    /// Writes `entries` to the `stale` replicas. `then` waits for all of them.
    fn write_back(
        &mut self,
        context: &mut Context,
        reading: &Reading,
        entries: Vec<Entry>,
        stale: &[NodeId],
        then: Then,
    ) {
        let stale = if entries.is_empty() { &[] } else { stale };
        context.counts.read_repairs += u64::from(!stale.is_empty());
        let write = Write { key: reading.read.key.clone(), entries, is_relayed: true, auth: None };
        self.write(context, write, Quorums::all(stale.iter().copied().collect()), then);
    }

    /// Returns the merged `answer` to a narrowed query once its header is repaired. The client reads the differing rows
    /// again, but perhaps from other replicas, so that would not spread a deletion that it has seen here.
    fn finish_narrowed(
        &mut self,
        context: &mut Context,
        reading: &Reading,
        mut answer: Answer,
        answers: &[(NodeId, Answer)],
    ) {
        let header = Vec::from_iter(answer.entries.first().filter(|(name, _)| **name == *HEADER).cloned());
        let holders = answers.iter().map(|(node, _)| *node).collect();
        let unmet = reading.unmet_quorums(context, &answer, &holders);
        // During a move, even the rows on which these replicas agree may have to be written to others.
        if unmet.is_some() {
            for (_, value) in &mut answer.entries[header.len()..] {
                *value = Bytes::default();
            }
        }
        let then = Then::Answer(reading.ticket, Outcome::Found(answer));
        if let Some(quorums) = unmet.filter(|_| !header.is_empty()) {
            let write = Write { key: reading.read.key.clone(), entries: header, is_relayed: true, auth: None };
            return self.write(context, write, quorums, then);
        }
        let lacking = answers.iter().filter(|(_, own)| own.entries.first() != header.first());
        self.write_back(context, reading, header.clone(), &Vec::from_iter(lacking.map(|(node, _)| *node)), then);
    }

    /// Merges the differing answers of a full round.
    fn resolve(&mut self, context: &mut Context, id: u64, mut reading: Reading, is_over: bool) {
        let table = reading.read.key.table;
        let ticket = reading.ticket;
        let rules = context.policy.as_ref().and_then(|policy| policy.rules(table));
        let resolves =
            reading.round == Round::Full && rules.is_some_and(|rules| rules.options.resolver == Resolver::Proxy);
        // Without a query this node merges nothing, and passes the responses on to its verifying client.
        let query = if reading.read.auth.is_none() || resolves { Query::decode(&reading.read.query) } else { None };
        let decoded = |of: &Response| Some((of.statement.node, reading.answer_in(query.as_ref()?, of)?));
        let answers: Vec<(NodeId, Answer)> = reading.served().filter_map(decoded).collect();
        let query = if answers.len() >= reading.needed { query } else { None };
        if !reading.is_hardened()
            && let Some(query) = &query
        {
            if query.narrowing.is_some() {
                let answer = Answer::merge_narrowed(table, query, answers.iter().map(|(_, answer)| answer));
                return self.finish_narrowed(context, &reading, answer, &answers);
            }
            let answer = Answer::merge(table, query, answers.iter().map(|(_, answer)| answer));
            let holders = answers.iter().map(|(node, _)| *node).collect();
            if let Some(quorums) = reading.unmet_quorums(context, &answer, &holders) {
                return self.spread(context, reading, answer, quorums);
            }
            let lacking: Vec<(NodeId, Vec<Entry>)> =
                answers.iter().map(|(node, own)| (*node, answer.missing_in(own))).collect();
            let stale: Vec<NodeId> = lacking.iter().filter(|(_, of)| !of.is_empty()).map(|(node, _)| *node).collect();
            let mut entries: Vec<Entry> = lacking.into_iter().flat_map(|(_, entries)| entries).collect();
            entries.sort_unstable();
            entries.dedup();
            // The client waits for the repair, so that a later quorum read cannot return older data.
            return self.write_back(context, &reading, entries, &stale, Then::Answer(ticket, Outcome::Found(answer)));
        }
        let screened = query.and_then(|query| screen(context, &reading, &query, &answers));
        let usable = answers.len() - screened.as_ref().map_or(0, |screened| screened.discarded.len());
        let screened = if usable >= reading.needed { screened } else { None };
        match screened {
            Some(Screened { answer, unconfirmed, .. }) if reading.read.auth.is_none() => {
                self.write_back(context, &reading, unconfirmed, &reading.replicas, Then::Nothing);
                context.out.push(Effect::Answer(ticket, Outcome::Found(answer)));
            }
            // Links keep their order, so the replicas answer the next round with the write-back.
            Some(Screened { unconfirmed, .. }) if !unconfirmed.is_empty() => {
                self.write_back(context, &reading, unconfirmed, &reading.replicas, Then::Nothing);
                reading.differing.clear();
                self.ask_all(context, reading, Round::Resolved);
            }
            _ if reading.read.auth.is_some() && reading.is_too_large() => {
                reply(context, ticket, &Reply::Refused(ANSWER_TOO_LARGE.to_owned()))
            }
            _ if reading.read.auth.is_some() => reply(context, ticket, &Reply::Responses(reading.responses)),
            _ if !is_over => self.keep(id, Operation::Read(reading)),
            _ if reading.is_too_large() => {
                let why = if reading.is_hardened() { ANSWER_TOO_LARGE } else { ROW_TOO_LARGE };
                fail(context, ticket, Failure::Invalid(why))
            }
            _ => fail(context, ticket, Failure::Timeout { required: reading.needed, received: usable }),
        }
    }
}

/// Screens the answers from a hardened table, and follows up on forged writes.
fn screen(context: &mut Context, reading: &Reading, query: &Query, answers: &[(NodeId, Answer)]) -> Option<Screened> {
    let policy = context.policy.clone()?;
    let judge = Judge { policy: &policy, rules: policy.rules(reading.read.key.table)?, wall: context.now.wall };
    let merger = if reading.read.auth.is_some() { Merger::Verifying } else { Merger::Trusting };
    let screened = judge.screen(&mut context.crypto, (&reading.read.key, query), answers, judge.rules.quorum(), merger);
    for (node, name) in
        screened.forged.iter().filter(|(node, _)| *node != context.config.id).cloned().collect::<Vec<_>>()
    {
        // In Full-Sym mode a correct replica may hold a wrong signature in files from before replicas verified them.
        if judge.rules.options.mode == Mode::FullSym {
            context.to_challenge.push((node, reading.interval(Some(&name))));
        } else {
            context.accuse(Culprit::Node(node), "answered a read with a forged write", &name);
        }
    }
    Some(screened)
}
