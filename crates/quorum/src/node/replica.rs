//! Serves reads and writes. For a hardened table, it checks each request itself and authenticates its answer.

use super::context::{Budgets, Context, Origin};
use super::fence::PageServer;
use super::{Culprit, Done, Effect, Outgoing, Signing, batch_log};
use cql_txn::Storage;
use hardened_server::{Forgery, Sealed};
use protocol::message::{ListKeys, ReadRange};
use protocol::{Bytes, Key, Micros, NodeId, RowFormat, TableId, invariant, paranoid};
use quorum_protocol::codec::encoded;
use quorum_protocol::format::Format;
use quorum_protocol::hardened::envelope::{envelopes, write_validity};
use quorum_protocol::hardened::screen::{Judge, Verdict, stripped};
use quorum_protocol::hardened::{
    CUSTODIAN, Crypto, ENVELOPES_MAX, Mode, Mutant, Policy, Rules, WriteValidity, is_register,
};
use quorum_protocol::message::{
    Auth, Cause, DATA_MAX, Digest, Form, Message, Read, Response, Statement, Status, Write,
};
use quorum_protocol::query::Query;
use rustc_hash::FxHashMap;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The most requests of one peer that wait for the store, and the most responses that wait for a signature.
pub(super) const PENDING_MAX: usize = 16_384;

/// What a verification costs the budget of a peer that sends a write without a valid MAC: 200 a second.
const UNSEALED_COST: Micros = Micros::from_millis(5);

/// What a failed verification costs the budget of a client: 10 a second.
const FORGERY_COST: Micros = Micros::from_millis(100);

const FORGED: &str = "sent a write with a valid MAC and a wrong signature";

/// The client that a statement is for, and the digest of its request.
#[derive(Clone, Copy, Debug)]
struct Audience {
    client: u32,
    /// The version of the table's rules in the request.
    version: u64,
    request: Digest,
}

impl Audience {
    fn new(auth: &Auth, request: Digest) -> Self {
        Self { client: auth.client, version: auth.version, request }
    }
}

#[derive(Debug)]
pub(super) struct Pending {
    origin: Origin,
    pub(super) table: TableId,
    audience: Option<Audience>,
    /// `None` for a write or a listing.
    form: Option<Form>,
    /// Whether a client has asked this replica itself. The id in `origin` is then that of its submission.
    is_direct: bool,
    is_range_read: bool,
    /// The size of the largest answer that the coordinator takes.
    limit: Option<u32>,
}

impl Pending {
    /// A peer's request that is neither authenticated nor a read of one partition.
    fn new(origin: Origin, table: TableId) -> Self {
        Self { origin, table, audience: None, form: None, is_direct: false, is_range_read: false, limit: None }
    }

    /// A verifying client's request with this digest.
    pub(super) fn of_client(origin: Origin, table: TableId, auth: &Auth, request: Digest) -> Self {
        Self { audience: Some(Audience::new(auth, request)), ..Self::new(origin, table) }
    }
}

#[derive(Debug, Default)]
pub(super) struct Replica {
    pending: FxHashMap<u64, Pending>,
    pending_of: BTreeMap<NodeId, usize>,
    /// The waiting writes whose signatures the host verifies, by ticket.
    sealed: FxHashMap<u64, Sealed>,
    /// The responses that the host is signing.
    signing: usize,
    budgets: Budgets<Culprit>,
    pub(super) pages: PageServer,
}

impl Replica {
    pub(super) fn write(&mut self, context: &mut Context, origin: Origin, write: Write) {
        let audience = |auth: &Auth| Audience::new(auth, context.crypto.write_digest(&write, auth));
        let pending = Pending { audience: write.auth.as_ref().map(audience), ..Pending::new(origin, write.key.table) };
        let is_damaged = |(name, value): &(Bytes, Bytes)| Format.check(write.key.table, name, value).is_err();
        let checked = match Storage::is_hardened(write.key.table) {
            true => self.check_signed(context, &pending, &write),
            // A read repair would otherwise spread one replica's damaged row to the others.
            false if write.entries.iter().any(is_damaged) => Err(Status::Invalid),
            false if write.key.table == batch_log::TABLE => batch_log::admit(context, &write).map(|()| None),
            false => check_plain(context, &write.key, true).map(|()| None),
        };
        let Write { key, entries, .. } = write;
        let entries =
            if checked.is_ok() { Format::reduced(key.table, context.rules(key.table), entries) } else { entries };
        let verdict = checked.as_ref().map(drop).map_err(|status| *status);
        let mut begun = None;
        self.begin(context, pending, verdict, |ticket| Effect::Write(*begun.insert(ticket), key, entries));
        self.sealed.extend(begun.zip(checked.ok().flatten()));
    }

    pub(super) fn sealed(&self, ticket: u64) -> Option<Sealed> {
        self.sealed.get(&ticket).cloned()
    }

    /// A trusted write is acknowledged all the same, because that does not depend on its verification.
    pub(super) fn on_forged(&mut self, context: &mut Context, forgery: &Forgery) {
        let client = Culprit::Client(forgery.client);
        self.budgets.charge(client, context.now, FORGERY_COST);
        context.accuse(client, FORGED, &forgery.body);
        if self.sealed.get(&forgery.ticket).is_some_and(|sealed| !sealed.is_trusted)
            && let Some(pending) = self.end(forgery.ticket)
        {
            refuse(context, &pending, Status::Invalid);
        }
    }

    pub(super) fn on_signed(&mut self, context: &mut Context, outgoing: Outgoing) {
        self.signing -= 1;
        context.counts.signatures += 1;
        outgoing.send(context);
    }

    pub(super) fn limit(&self, ticket: u64) -> Option<u32> {
        self.pending.get(&ticket)?.limit
    }

    pub(super) fn read(&mut self, context: &mut Context, origin: Origin, read: Read, form: Form, limit: Option<u32>) {
        let audience = |auth: &Auth| Audience::new(auth, context.crypto.read_digest(&read, auth));
        let pending = Pending {
            audience: read.auth.as_ref().map(audience),
            form: Some(form),
            limit,
            ..Pending::new(origin, read.key.table)
        };
        let checked = match Storage::is_hardened(read.key.table) {
            true => check_read(context, &pending, &read),
            false => check_plain(context, &read.key, false),
        };
        let checked =
            if checked.is_ok() && context.refuses_reads(read.key.table) { Err(Status::Busy) } else { checked };
        self.begin(context, pending, checked, |ticket| Effect::Read(ticket, read.key, read.query));
    }

    pub(super) fn list(&mut self, context: &mut Context, origin: Origin, list: ListKeys) {
        if !context.serves_plain(list.table) || context.refuses_reads(list.table) || context.fences_off(&list) {
            return;
        }
        let pending = Pending::new(origin, list.table);
        self.begin(context, pending, Ok(()), |ticket| Effect::List(ticket, list));
    }

    pub(super) fn read_range(&mut self, context: &mut Context, origin: Origin, read: Box<ReadRange>) {
        let table = read.list.table;
        let mut shards = read.ranges.iter().flat_map(|range| context.config.topology.shards_in(*range));
        let is_served = context.serves_plain(table)
            && !context.refuses_reads(table)
            && !context.fences_off(&read.list)
            && shards.all(|(_, shard)| shard.nodes().contains(context.config.id));
        drop(shards);
        let pending = Pending { is_range_read: true, ..Pending::new(origin, table) };
        let checked = if is_served { Ok(()) } else { Err(Status::Outdated) };
        self.begin(context, pending, checked, |ticket| Effect::ReadRange(ticket, read));
    }

    /// Lists one shard of a hardened table for the client of the submission `ticket`.
    pub(super) fn list_signed(
        &mut self,
        context: &mut Context,
        ticket: u64,
        list: ListKeys,
        nonce: &[u8],
        auth: &Auth,
    ) {
        let audience = Some(Audience::new(auth, context.crypto.list_digest(&list, nonce, auth)));
        let pending = Pending { audience, is_direct: true, ..Pending::new((context.config.id, ticket), list.table) };
        let checked = check_listing(context, &pending, &list, auth);
        self.begin(context, pending, checked, |ticket| Effect::List(ticket, list));
    }

    fn begin(
        &mut self,
        context: &mut Context,
        pending: Pending,
        checked: Result<(), Status>,
        effect: impl FnOnce(u64) -> Effect,
    ) {
        let count = self.pending_of.entry(pending.origin.0).or_default();
        if let Err(status) = checked {
            return refuse(context, &pending, status);
        }
        if *count >= PENDING_MAX || self.signing >= PENDING_MAX {
            return refuse(context, &pending, Status::Busy);
        }
        *count += 1;
        context.counts.served += 1;
        let ticket = context.next_id();
        let replaced = self.pending.insert(ticket, pending);
        invariant!(replaced.is_none(), "a ticket names one request");
        context.out.push(effect(ticket));
    }

    fn end(&mut self, ticket: u64) -> Option<Pending> {
        let pending = self.pending.remove(&ticket)?;
        self.sealed.remove(&ticket);
        self.pending_of.entry(pending.origin.0).and_modify(|count| *count -= 1);
        paranoid!(
            self.pending_of.values().sum::<usize>() == self.pending.len(),
            "each waiting request counts against its sender's limit"
        );
        Some(pending)
    }

    pub(super) fn on_done(&mut self, context: &mut Context, ticket: u64, done: Done) {
        let Some(pending) = self.end(ticket) else { return };
        let start = context.out.len();
        let statement = Statement::bare(context.config.id, Status::Ok);
        match (done, pending.form) {
            (Done::Stored, _) => respond(context, &pending, statement, None),
            (Done::Listed(keys), _) if pending.is_direct => {
                let data = encoded(&keys);
                let digest = Some(Crypto::answer_digest(&data));
                respond(context, &pending, Statement { digest, ..statement }, Some(data.into()));
            }
            (Done::Listed(keys), _) => {
                context.send_to(pending.origin.0, Message::Listed { id: pending.origin.1, keys })
            }
            (Done::RangeRead(found), _) => {
                context.send_to(pending.origin.0, Message::RangeRead { id: pending.origin.1, found: Some(found) })
            }
            (Done::Read(data), _) if pending.limit.is_some_and(|limit| Format::answer_size(&data) > limit as usize) => {
                let bytes = u32::try_from(Format::answer_size(&data)).unwrap_or(u32::MAX);
                context.send_to(pending.origin.0, Message::Withheld { id: pending.origin.1, bytes });
            }
            (Done::Read(data), Some(form)) if Storage::is_hardened(pending.table) => {
                let bare = stripped(&data);
                let bytes = if form == Form::Full { data.len() } else { bare.len() };
                // The coordinator would discard the answer. Hashing and sending it for each attempt would delay the
                // refusal, and the client would make further attempts meanwhile.
                if bytes > DATA_MAX {
                    let (coordinator, id) = pending.origin;
                    return context.send_to(coordinator, Message::Dropped { id, cause: Cause::TooLarge });
                }
                let digest = Crypto::answer_digest(&bare);
                let full_digest = (form == Form::Full).then(|| Crypto::answer_digest(&data));
                let data = match form {
                    Form::Digest => None,
                    Form::Data => Some(bare.into()),
                    Form::Full => Some(data),
                };
                respond(context, &pending, Statement { digest: Some(digest), full_digest, ..statement }, data);
            }
            (Done::Read(data), Some(form)) => {
                let mut digest = Digest::default();
                digest.0[..16].copy_from_slice(&xxhash_rust::xxh3::xxh3_128(&data).to_be_bytes());
                respond(
                    context,
                    &pending,
                    Statement { digest: Some(digest), ..statement },
                    (form != Form::Digest).then_some(data),
                );
            }
            _ => refuse(context, &pending, Status::Busy),
        }
        self.signing += context.out[start..].iter().filter(|effect| matches!(effect, Effect::Sign(_))).count();
    }

    /// Checks a write to a hardened table, the cheapest checks first. Says if it leaves the signatures to the host.
    fn check_signed(
        &mut self,
        context: &mut Context,
        pending: &Pending,
        write: &Write,
    ) -> Result<Option<Sealed>, Status> {
        let policy = context.policy.clone().ok_or(Status::Outdated)?;
        let rules =
            rules_for(context, &policy, pending.origin.0, &write.key, write.auth.as_ref().map(|of| of.version))?;
        let judge = Judge { policy: &policy, rules, wall: context.now.wall };
        let all = || write.entries.iter().flat_map(|(name, value)| envelopes(value).map(move |of| (name, of)));
        let is_valid = write.entries.iter().all(|(name, value)| Format::is_valid(write.key.table, name, value));
        if !is_valid || all().count() > ENVELOPES_MAX {
            return Err(Status::Invalid);
        }
        let author = if write.is_relayed { None } else { write.auth.as_ref().map(|auth| auth.client) };
        if author.is_some_and(|author| !rules.grant(author).may_write(context.now.wall)) {
            return Err(Status::Denied);
        }
        // A client of an earlier release does not know that the writers of a serial table must agree.
        let is_agreed = || write.entries.iter().any(|(name, _)| is_register(name));
        if rules.options.is_serial && author.is_some_and(|author| author != CUSTODIAN) && !is_agreed() {
            return Err(Status::Invalid);
        }
        for (_, envelope) in all() {
            // The administrator may already have read this partition, and would not countersign the write.
            if write_validity(rules, &envelope) == WriteValidity::Frozen
                && !context.crypto.has(Mutant::FrozenWriteRelayed)
            {
                return Err(Status::Denied);
            }
            match judge.permits(envelope) {
                Verdict::Valid if author.is_none() || author == envelope.open().map(|body| body.client) => {}
                Verdict::Future => return Err(Status::Future),
                Verdict::Unauthorized => return Err(Status::Denied),
                _ => return Err(Status::Invalid),
            }
        }
        let sealer = sealer(context, &policy, pending, write.auth.as_ref());
        // A client writes back only as part of a read. Otherwise a revoked one could pass off new writes as old ones.
        if write.is_relayed && write.auth.is_some() {
            check_reader(context, rules, sealer)?;
        }
        // Without a valid MAC only the peer is known, so the verification is charged to it and not to the named client.
        let payer = sealer.map_or(Culprit::Node(pending.origin.0), Culprit::Client);
        if !self.budgets.allows(&payer, context.now) {
            return Err(Status::Busy);
        }
        // An unsealed write is verified here, so that its sender is charged before it can send more.
        if let Some(client) = sealer.filter(|_| context.offloads) {
            // A MAC proves the author to this replica alone. That suffices to acknowledge the author's own write, but not
            // one that a reader passes on.
            let is_trusted = author.is_some() && rules.options.mode == Mode::FullSym;
            return Ok(Some(Sealed { policy: Arc::clone(&policy), client, is_trusted }));
        }
        context.counts.mac_fallbacks += u64::from(sealer.is_none() && write.auth.is_some());
        let before = context.crypto.verifications;
        let forged =
            all().find(|(name, of)| judge.verdict(&mut context.crypto, (&write.key, name), *of) != Verdict::Valid);
        let verified = context.crypto.verifications - before;
        match (payer, forged) {
            (Culprit::Node(_), _) => self.budgets.charge(payer, context.now, Micros(UNSEALED_COST.0 * verified)),
            (Culprit::Client(_), Some((_, envelope))) => {
                self.budgets.charge(payer, context.now, FORGERY_COST);
                context.accuse(payer, FORGED, envelope.body);
            }
            (Culprit::Client(_), None) => {}
        }
        if forged.is_some() { Err(Status::Invalid) } else { Ok(None) }
    }
}

fn check_plain(context: &Context, key: &Key, is_write: bool) -> Result<(), Status> {
    let topology = &context.config.topology;
    let own = context.config.id;
    let is_holder = || is_write && topology.shard_of(key.routing).is_some_and(|shard| shard.holders().contains(own));
    let is_served = context.serves_plain(key.table) && (topology.replicates(own, key) || is_holder());
    if is_served { context.check_fence(key.table, key.routing.token) } else { Err(Status::Outdated) }
}

/// A member may read without a client's MAC: it serves drivers that trust it.
fn check_read(context: &mut Context, pending: &Pending, read: &Read) -> Result<(), Status> {
    let policy = context.policy.clone().ok_or(Status::Outdated)?;
    let rules = rules_for(context, &policy, pending.origin.0, &read.key, read.auth.as_ref().map(|of| of.version))?;
    Query::decode(&read.query).ok_or(Status::Invalid)?;
    let sealer = sealer(context, &policy, pending, read.auth.as_ref());
    if read.auth.is_some() { check_reader(context, rules, sealer) } else { Ok(()) }
}

fn check_listing(context: &mut Context, pending: &Pending, list: &ListKeys, auth: &Auth) -> Result<(), Status> {
    let policy = context.policy.clone().ok_or(Status::Outdated)?;
    let rules = policy.rules(list.table).filter(|rules| rules.version == auth.version).ok_or(Status::Outdated)?;
    let shard = policy.shards_of(list.table).find(|shard| shard.range == list.range);
    if list.index.is_some() || !shard.is_some_and(|shard| shard.nodes().contains(context.config.id)) {
        return Err(Status::Invalid);
    }
    let last = Key::with_token(list.range.group, list.range.end, list.table, &[]);
    if context.is_receiving(&last) || context.refuses_reads(list.table) {
        return Err(Status::Busy);
    }
    let sealer = sealer(context, &policy, pending, Some(auth));
    check_reader(context, rules, sealer)
}

pub(super) fn check_reader(context: &Context, rules: &Rules, sealer: Option<u32>) -> Result<(), Status> {
    // Not `Invalid`: the proxy may have damaged the MAC, and the client must then try another.
    let client = sealer.ok_or(Status::Busy)?;
    if context.now.wall.0 < rules.grant(client).read_until { Ok(()) } else { Err(Status::Denied) }
}

/// The rules of the key's table, if this node replicates the key and the client has the same rules.
pub(super) fn rules_for<'p>(
    context: &Context,
    policy: &'p Arc<Policy>,
    sender: NodeId,
    key: &Key,
    version: Option<u64>,
) -> Result<&'p Rules, Status> {
    let rules = policy.rules_of(key).filter(|rules| version.is_none_or(|version| version == rules.version));
    let is_placed =
        policy.topology().shard_of(key.routing).is_some_and(|shard| shard.nodes().contains(context.config.id))
            && policy.is_member(sender, context.now.wall);
    match rules {
        Some(_) if !is_placed => Err(Status::Outdated),
        Some(_) if context.is_receiving(key) => Err(Status::Busy),
        Some(rules) => Ok(rules),
        None => Err(Status::Outdated),
    }
}

/// The client whose MAC the request has for this node.
pub(super) fn sealer(context: &mut Context, policy: &Policy, pending: &Pending, auth: Option<&Auth>) -> Option<u32> {
    let (auth, Audience { client, request, .. }) = auth.zip(pending.audience)?;
    context.crypto.is_sealed(policy, auth, context.config.id, &request).then_some(client)
}

pub(super) fn refuse(context: &mut Context, pending: &Pending, status: Status) {
    context.counts.refusals += 1;
    if pending.is_range_read {
        return context.send_to(pending.origin.0, Message::RangeRead { id: pending.origin.1, found: None });
    }
    respond(context, pending, Statement::bare(context.config.id, status), None);
}

pub(super) fn respond(context: &mut Context, pending: &Pending, mut statement: Statement, mut data: Option<Bytes>) {
    let Pending { origin, table, is_direct, .. } = *pending;
    let slice = context.slice;
    let outgoing = |statement, data| Outgoing { slice, origin, is_direct, response: Response { statement, data } };
    if let Some((Audience { client, version, request }, policy)) = pending.audience.zip(context.policy.as_ref()) {
        let rules = policy.rules(pending.table);
        // The rules have changed while the store worked. Writes that the client counts on may have become void, or this
        // node may have new keys, and a proxy with the old policy would take its signature for a forgery.
        if rules.is_none_or(|rules| statement.status == Status::Ok && rules.version != version) {
            statement = Statement::bare(statement.node, Status::Outdated);
            data = None;
        }
        invariant!(statement.status == Status::Ok || data.is_none(), "a refusal discloses no rows");
        if context.offloads && rules.is_some_and(|rules| Crypto::needs_signature(rules, &statement)) {
            let signing = Signing {
                crypto: context.crypto.detached(),
                policy: Arc::clone(policy),
                table,
                client,
                request,
                outgoing: outgoing(statement, data),
            };
            return context.out.push(Effect::Sign(Box::new(signing)));
        }
        statement.proof = context.crypto.prove(policy, rules, client, &request, &statement);
    }
    outgoing(statement, data).send(context);
}
