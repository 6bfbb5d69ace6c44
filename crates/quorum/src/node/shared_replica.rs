//! Serves a [`SharedRead`].
//!
//! One slice checks the client's MAC and authenticates the response. Each read is checked and run by the slice of its
//! partition, because only that knows the policy under which its rows were read.

use super::context::{Context, Origin};
use super::replica::{PENDING_MAX, Pending, check_reader, refuse, respond, rules_for, sealer};
use super::slices::{Content, Internal};
use super::{Done, Effect};
use protocol::message::ReadOk;
use protocol::{Bytes, Key, NodeId, TableId, invariant};
use quorum_protocol::hardened::screen::stripped;
use quorum_protocol::hardened::{Crypto, Mode, SHARED_READS_MAX, SharedAnswers};
use quorum_protocol::message::{Digest, Form, SharedRead, Statement, Status};
use quorum_protocol::query::Query;
use rustc_hash::FxHashMap;
use std::collections::BTreeMap;

/// The most bytes of answers in one response. The client reads the others again.
const ANSWER_BYTES_MAX: usize = 4 << 20;

/// One read of a request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Member {
    /// The ticket of the request, which also names its slice.
    request: u64,
    index: usize,
    proxy: NodeId,
    table: TableId,
    /// The version of the table's rules in the request.
    version: u64,
    wants_answer: bool,
}

/// A request whose reads have not all ended.
#[derive(Debug)]
struct Gathering {
    pending: Pending,
    parts: Vec<(Digest, Bytes)>,
    missing: usize,
    bytes: usize,
}

#[derive(Debug, Default)]
pub(super) struct SharedReplica {
    requests: FxHashMap<u64, Gathering>,
    /// The number of reads in those requests, by proxy.
    reads_of: BTreeMap<NodeId, usize>,
    /// The reads that wait for this slice's store, by ticket.
    members: FxHashMap<u64, Member>,
}

impl SharedReplica {
    pub(super) fn read(&mut self, context: &mut Context, origin: Origin, read: SharedRead, form: Form) {
        let count = read.queries.len();
        let Some(table) = read.queries.first().filter(|_| count <= SHARED_READS_MAX).map(|(key, _)| key.table) else {
            return;
        };
        let pending = Pending::of_client(origin, table, &read.auth, context.crypto.shared_read_digest(&read));
        if let Err(status) = check(context, &pending, &read) {
            return refuse(context, &pending, status);
        }
        let waiting = self.reads_of.entry(origin.0).or_default();
        if *waiting + count > PENDING_MAX {
            return refuse(context, &pending, Status::Busy);
        }
        *waiting += count;
        let request = context.next_id();
        let parts = vec![Default::default(); count];
        self.requests.insert(request, Gathering { pending, parts, missing: count, bytes: 0 });
        for (index, (key, query)) in read.queries.into_iter().enumerate() {
            let wants_answer = form != Form::Digest;
            let member = Member { request, index, proxy: origin.0, table, version: read.auth.version, wants_answer };
            let slice = context.slices.of_key(&key);
            if slice == context.slice {
                self.start(context, member, key, query);
            } else {
                context.out.push(Effect::Pass(slice, Internal(Content::MemberRead(member, key, query))));
            }
        }
    }

    /// Starts a read of a partition of this slice.
    pub(super) fn start(&mut self, context: &mut Context, member: Member, key: Key, query: Bytes) {
        let is_served = context.policy.as_ref().is_some_and(|policy| {
            key.table == member.table && rules_for(context, policy, member.proxy, &key, Some(member.version)).is_ok()
        });
        if !is_served || context.refuses_reads(key.table) || Query::decode(&query).is_none() {
            context.counts.refusals += 1;
            return self.report(context, member, Digest::default(), Bytes::default());
        }
        context.counts.served += 1;
        let ticket = context.next_id();
        self.members.insert(ticket, member);
        context.out.push(Effect::Read(ticket, key, query));
    }

    pub(super) fn waits_for(&self, ticket: u64) -> bool {
        self.members.contains_key(&ticket)
    }

    /// The largest answer that the store keeps for the read that has just started with `ticket`. It falls with the
    /// number of reads, which bounds their sum. The client repeats a larger read by itself.
    pub(super) fn limit(&self, ticket: u64) -> Option<u32> {
        self.waits_for(ticket).then(|| (ANSWER_BYTES_MAX / self.members.len()) as u32)
    }

    pub(super) fn on_done(&mut self, context: &mut Context, ticket: u64, done: Done) {
        let Some(member) = self.members.remove(&ticket) else { return };
        // Under other rules, writes that the client counts on may have become void while the store worked.
        let is_current = context.rules(member.table).is_some_and(|rules| rules.version == member.version);
        match done {
            Done::Read(data) if is_current && !data.starts_with(ReadOk::WITHHELD) => {
                let bare = stripped(&data);
                let digest = Crypto::answer_digest(&bare);
                self.report(context, member, digest, if member.wants_answer { bare.into() } else { Bytes::default() });
            }
            _ => self.report(context, member, Digest::default(), Bytes::default()),
        }
    }

    /// Takes the result of a read to the slice of its request, which responds after the last one.
    pub(super) fn report(&mut self, context: &mut Context, member: Member, digest: Digest, answer: Bytes) {
        let slice = context.slices.of_id(member.request);
        if slice != context.slice {
            return context.out.push(Effect::Pass(slice, Internal(Content::MemberAnswer(member, digest, answer))));
        }
        let Some(gathering) = self.requests.get_mut(&member.request) else { return };
        invariant!(gathering.missing > 0, "each read of a request ends once");
        let answer = if gathering.bytes + answer.len() <= ANSWER_BYTES_MAX { answer } else { Bytes::default() };
        gathering.bytes += answer.len();
        gathering.parts[member.index] = (digest, answer);
        gathering.missing -= 1;
        if gathering.missing == 0
            && let Some(Gathering { pending, parts, .. }) = self.requests.remove(&member.request)
        {
            self.reads_of.entry(member.proxy).and_modify(|waiting| *waiting -= parts.len());
            let (digest, data) = SharedAnswers::encode(&parts, member.wants_answer);
            let statement = Statement { digest: Some(digest), ..Statement::bare(context.config.id, Status::Ok) };
            respond(context, &pending, statement, Some(data));
        }
    }
}

/// The checks that concern the client, and so all its reads.
fn check(context: &mut Context, pending: &Pending, read: &SharedRead) -> Result<(), Status> {
    let policy = context.policy.clone().ok_or(Status::Outdated)?;
    let rules = policy.rules(pending.table).filter(|rules| rules.version == read.auth.version);
    let rules = rules.ok_or(Status::Outdated)?;
    if rules.options.mode == Mode::PublicKey {
        return Err(Status::Invalid);
    }
    let sealer = sealer(context, &policy, pending, Some(&read.auth));
    check_reader(context, rules, sealer)
}
