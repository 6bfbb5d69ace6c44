//! The client of hardened tables. It signs writes, and trusts only what a quorum of replicas has authenticated.
//!
//! A proxy only carries messages. If its reply does not complete an operation, the client asks it again without the
//! replicas whose statements were invalid, and then asks the next proxy. Valid statements from all rounds add up.

mod listing;
mod sharing;
mod signing;

pub use listing::{Listing, ProvenListing};
pub use sharing::{Grouped, Sharing};
pub use signing::Unsigned;

use super::ProvenRead;
use auth::ClientKey;
use cql_txn::by_timestamp::PartitionChange;
use protocol::{Bytes, Entry, Key, Micros, NodeId, NodeSet, Now, invariant};
use quorum_protocol::codec::encoded;
use quorum_protocol::hardened::screen::{Judge, Merger, agreed, answer_of};
use quorum_protocol::hardened::{CUSTODIAN, Crypto, Mutant, Policy, Refusal, Rules, faults_tolerated};
use quorum_protocol::message::{
    ANSWER_TOO_LARGE, Auth, Digest, Read, RefusedFor, Reply, Request, Response, Status, Write,
};
use quorum_protocol::query::{Answer, Query};
use smallvec::SmallVec;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Suspicions end after this long without a new one.
const SUSPICION: Micros = Micros::from_secs(30);

/// Timestamps follow a clock that has stepped back by more than this.
const STEP_BACK_MIN: Micros = Micros::from_secs(5);

/// A request to send.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Attempt {
    /// The node to send it to.
    pub proxy: NodeId,
    /// An encoded [`Request`].
    pub request: Vec<u8>,
}

/// The state of an operation after a reply.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Progress {
    /// Make the next attempt.
    Continue,
    /// No proxy helped. Wait, refresh the policy, and make the next attempt unless the table's version has changed.
    Pause,
    /// A quorum has the write.
    Written,
    /// A quorum has at least this answer, which includes every write that completed before the read began.
    Found(Answer, Option<Box<ProvenRead>>),
    /// The operation has failed. A write may still be stored on some replicas.
    Refused(Refusal),
}

/// One read or write of a partition.
#[derive(Clone, Debug)]
pub struct Operation {
    policy: Arc<Policy>,
    key: Key,
    replicas: SmallVec<NodeId, 8>,
    reading: Option<ReadPhase>,
    /// For a read, the write-back.
    writing: Option<WritePhase>,
    /// The valid statements of the current phase, the latest of each replica.
    responses: Vec<Response>,
    /// The replicas whose statements were unusable through the current proxy.
    invalid: NodeSet,
    proxy: Option<NodeId>,
    /// The proxies that have failed since the last pause.
    tried: NodeSet,
    /// The requests to the current proxy.
    rounds: usize,
    /// Whether all proxies have failed once.
    has_paused: bool,
    /// The proxies that have said that the answers are too large.
    oversized: NodeSet,
    /// What proxies said about their failures. It is not verified.
    unverified_reason: Option<String>,
}

#[derive(Clone, Debug)]
struct ReadPhase {
    read: Read,
    query: Query,
    digest: Digest,
    is_full: bool,
    wants_proof: bool,
}

#[derive(Clone, Debug)]
struct WritePhase {
    write: Write,
    digest: Digest,
    /// The answer that is final once the write-back is.
    answer: Option<Answer>,
}

impl Operation {
    fn rules(&self) -> &Rules {
        self.policy.rules(self.key.table).expect("an operation starts only on a known table")
    }

    /// Whether `policy` has other rules for the table, so that the statement must start again.
    pub fn is_outdated(&self, policy: &Policy) -> bool {
        policy.rules(self.key.table).is_none_or(|rules| rules.version != self.rules().version)
    }

    /// How far the operation has come, for the error after a timeout.
    pub fn describe(&self) -> String {
        let valid = self.responses.iter().filter(|of| of.statement.status == Status::Ok).count();
        let unverified_reason =
            self.unverified_reason.as_ref().map_or(String::new(), |text| format!("; unverified: {text}"));
        format!("{valid} valid answers of the {} that must agree{unverified_reason}", self.rules().quorum())
    }

    /// Whether the last reply has made the operation leave its proxy.
    pub fn is_between_proxies(&self) -> bool {
        self.proxy.is_none()
    }

    fn with_status(&self, status: Status) -> impl Iterator<Item = &Response> + Clone {
        self.responses.iter().filter(move |of| of.statement.status == status)
    }
}

/// The keys, policy and suspicions of one client.
pub struct Verifier {
    id: u32,
    policy: Arc<Policy>,
    /// The client's keys and counters.
    pub crypto: Crypto,
    /// How often each node was involved in a failed round. This only steers requests; it proves nothing.
    suspicion: BTreeMap<NodeId, u64>,
    /// The suspects whose own answers were unusable. The others have only failed as proxies, as a restart does.
    liars: NodeSet,
    suspected_at: Micros,
    last_timestamp: u64,
    /// The shortest round trip to any member of each data centre.
    round_trips: BTreeMap<String, Micros>,
}

impl Verifier {
    /// Fails if the policy does not have the client's public keys.
    pub fn new(key: &ClientKey, policy: Arc<Policy>) -> Result<Self, &'static str> {
        if policy.client_keys(key.id) != Some(&key.secrets.public_keys()) {
            return Err("the cluster's policy does not have this client key");
        }
        let crypto = Crypto::new(key.cluster, Some(key.secrets.clone()));
        Ok(Self {
            id: key.id,
            policy,
            crypto,
            suspicion: BTreeMap::new(),
            liars: NodeSet::new(),
            suspected_at: Micros(0),
            last_timestamp: 0,
            round_trips: BTreeMap::new(),
        })
    }

    /// The newest policy that the client has seen.
    pub fn policy(&self) -> &Arc<Policy> {
        &self.policy
    }

    /// Uses `policy` from now on if it is newer.
    pub fn update(&mut self, policy: Arc<Policy>) {
        if policy.epoch() > self.policy.epoch() {
            self.policy = policy;
            self.crypto.clear_keys();
        }
    }

    /// A timestamp above all that this client has used, unless its clock was far ahead then.
    pub fn timestamp(&mut self, wall: Micros) -> u64 {
        if self.last_timestamp > (wall + STEP_BACK_MIN).0 {
            self.last_timestamp = 0;
        }
        self.last_timestamp = wall.0.max(self.last_timestamp + 1);
        self.last_timestamp
    }

    /// The nodes that were involved in failed rounds recently, with how often.
    pub fn suspects(&self) -> &BTreeMap<NodeId, u64> {
        &self.suspicion
    }

    /// Takes the time in which a member has answered a request by itself.
    pub fn on_round_trip(&mut self, node: NodeId, time: Micros) {
        if let Some(data_centre) = self.policy.data_centre(node) {
            let shortest = self.round_trips.entry(data_centre.to_owned()).or_insert(time);
            *shortest = time.min(*shortest);
        }
    }

    /// The replicas of `key` in the order in which they serve as proxies. The nearest data centre is first, and the clients
    /// near it agree on one proxy for each partition.
    fn proxies(&self, now: Now, key: &Key) -> SmallVec<NodeId, 8> {
        let mut replicas = self.policy.replicas(key, now.wall);
        if !self.round_trips.is_empty() {
            let round_trip = |node| self.round_trips.get(self.policy.data_centre(node)?).copied();
            replicas.sort_by_key(|node| round_trip(*node).unwrap_or(Micros(u64::MAX)));
        }
        replicas
    }

    fn begin(&self, now: Now, key: &Key) -> Result<Operation, Refusal> {
        let rules = self.policy.rules(key.table).ok_or(Refusal::UnknownTable)?;
        let key = Key::with_token(rules.group, key.routing.token, key.table, &key.partition);
        let replicas = self.proxies(now, &key);
        if replicas.len() < rules.quorum() {
            return Err(Refusal::Invalid("too many members of the policy have expired or are revoked"));
        }
        Ok(Operation {
            policy: Arc::clone(&self.policy),
            key,
            replicas,
            reading: None,
            writing: None,
            responses: Vec::new(),
            invalid: NodeSet::new(),
            proxy: None,
            tried: NodeSet::new(),
            rounds: 0,
            has_paused: false,
            oversized: NodeSet::new(),
            unverified_reason: None,
        })
    }

    fn auth(&mut self, op: &Operation, digest: impl FnOnce(&Crypto, &Auth) -> Digest) -> (Option<Auth>, Digest) {
        let mut auth = Auth { client: self.id, version: op.rules().version, seals: Vec::new() };
        let digest = digest(&self.crypto, &auth);
        auth.seals =
            op.replicas.iter().map(|node| (*node, self.crypto.seal(&op.policy, self.id, *node, &digest))).collect();
        (Some(auth), digest)
    }

    fn writing(&mut self, op: &Operation, entries: Vec<Entry>, answer: Option<Answer>) -> WritePhase {
        let write = Write { key: op.key.clone(), entries, is_relayed: op.reading.is_some(), auth: None };
        let (auth, digest) = self.auth(op, |crypto, auth| crypto.write_digest(&write, auth));
        WritePhase { write: Write { auth, ..write }, digest, answer }
    }

    /// Fails if the replicas would refuse `change`. A signed write cannot be taken back once a proxy has it.
    pub fn check_write(&self, now: Now, key: &Key, change: &PartitionChange) -> Result<(), Refusal> {
        let rules = self.policy.rules(key.table).ok_or(Refusal::UnknownTable)?;
        let of_rows =
            change.rows.values().flat_map(|row| row.cells.iter().map(|cell| cell.timestamp).chain(row.deleted));
        let newest =
            of_rows.chain(change.ranges.iter().map(|range| range.timestamp)).max().unwrap_or(0).max(0).cast_unsigned();
        if rules.is_future(newest, now.wall) {
            return Err(Refusal::Invalid("the timestamp is further in the future than the table's max_future_skew_ms"));
        }
        if rules.grant(self.id).may_write(Micros(newest).max(now.wall)) {
            Ok(())
        } else {
            Err(Refusal::Denied("write"))
        }
    }

    /// Starts a write of entries from [`Self::sign`].
    pub fn write(&mut self, now: Now, key: &Key, entries: Vec<Entry>) -> Result<Operation, Refusal> {
        let mut op = self.begin(now, key)?;
        op.writing = Some(self.writing(&op, entries, None));
        Ok(op)
    }

    /// Starts a read. `nonce` must be unpredictable. With `wants_proof`, it repeats until a quorum agrees.
    pub fn read(
        &mut self,
        now: Now,
        key: &Key,
        query: Query,
        nonce: [u8; 16],
        wants_proof: bool,
    ) -> Result<Operation, Refusal> {
        let mut op = self.begin(now, key)?;
        let read = Read { key: op.key.clone(), query: query.encode(), nonce: Bytes::copy_of(&nonce), auth: None };
        let (auth, digest) = self.auth(&op, |crypto, auth| crypto.read_digest(&read, auth));
        op.reading = Some(ReadPhase { read: Read { auth, ..read }, query, digest, is_full: false, wants_proof });
        Ok(op)
    }

    fn quorum(&self, rules: &Rules) -> usize {
        let replicas = usize::from(rules.replicas);
        if self.crypto.has(Mutant::MajorityQuorum) {
            return replicas / 2 + 1;
        }
        let quorum = rules.quorum();
        invariant!(2 * quorum > replicas + faults_tolerated(replicas), "two quorums share a correct replica");
        quorum
    }

    /// The most suspect replicas, as many as a quorum can do without.
    fn avoided(&mut self, now: Now, replicas: &[NodeId], quorum: usize) -> NodeSet {
        if now.mono > self.suspected_at + SUSPICION {
            self.suspicion.clear();
            self.liars = NodeSet::new();
        }
        let mut suspects: SmallVec<(u64, NodeId), 8> =
            replicas.iter().filter_map(|node| Some((*self.suspicion.get(node)?, *node))).collect();
        suspects.sort_unstable();
        suspects.iter().rev().take(replicas.len() - quorum).map(|(_, node)| *node).collect()
    }

    fn suspect(&mut self, now: Now, node: NodeId, weight: u64) {
        *self.suspicion.entry(node).or_default() += weight;
        self.suspected_at = now.mono;
    }

    fn suspect_of_lying(&mut self, now: Now, node: NodeId) {
        self.suspect(now, node, 2);
        self.liars.insert(node);
    }

    /// The next request of an operation. Pass its reply to [`Self::on_reply`].
    pub fn attempt(&mut self, now: Now, op: &mut Operation) -> Attempt {
        let suspects = self.avoided(now, &op.replicas, op.rules().quorum());
        let untried = op.replicas.iter().filter(|node| !op.tried.contains(**node));
        let proxy = *op
            .proxy
            .get_or_insert(untried.min_by_key(|node| suspects.contains(**node)).map_or(op.replicas[0], |node| *node));
        invariant!(!op.tried.contains(proxy), "a proxy that has failed is asked again only after all others");
        // The proxy counts no answer of an avoided replica. Suspicions may be wrong, so only the first request has any.
        let liars = suspects.iter().filter(|node| self.liars.contains(*node));
        let avoid = if op.rounds == 0 && op.tried.is_empty() { liars.collect() } else { op.invalid.clone() };
        op.rounds += 1;
        let request = match (&op.writing, &op.reading) {
            (Some(WritePhase { write, .. }), _) => {
                let stored: NodeSet = op.with_status(Status::Ok).map(|of| of.statement.node).collect();
                let needed = self.quorum(op.rules()).saturating_sub(stored.len()) as u8;
                Request::Write { write: write.clone(), needed, avoid: avoid.union(&stored) }
            }
            (None, Some(ReadPhase { read, is_full, .. })) => {
                Request::Read { read: read.clone(), is_full: *is_full, avoid }
            }
            (None, None) => Request::GetPolicy(0),
        };
        Attempt { proxy, request: encoded(&request) }
    }

    /// A copy of `op` for the next proxy, to run beside an attempt whose reply is late. `None` if no proxy is left.
    pub fn hedge(op: &Operation) -> Option<Operation> {
        let mut hedge = op.clone();
        (next_proxy(&mut hedge, false) == Progress::Continue).then_some(hedge)
    }

    /// Records that the hedge of `op` has overtaken it, so that later operations prefer another proxy.
    pub fn on_overtaken(&mut self, now: Now, op: &Operation) {
        if let Some(proxy) = op.proxy {
            self.suspect(now, proxy, 1);
        }
    }

    /// Takes the reply to the last attempt, or the reason why there is none.
    pub fn on_reply(&mut self, now: Now, op: &mut Operation, reply: Result<&[u8], String>) -> Progress {
        let invalid_before = op.invalid.len();
        let responses = match reply.map(quorum_protocol::decode) {
            Ok(Some(Reply::Responses(responses))) if responses.len() <= op.replicas.len() => responses,
            Ok(Some(Reply::Refused(why))) | Err(why) => {
                if let Some(proxy) = op.proxy.filter(|_| RefusedFor::of(&why) == Some(RefusedFor::AnswerTooLarge)) {
                    op.oversized.insert(proxy);
                }
                op.unverified_reason = Some(why.chars().take(300).collect());
                Vec::new()
            }
            _ => Vec::new(),
        };
        let is_answered = !responses.is_empty();
        for response in responses {
            self.take(now, op, response);
        }
        if let Some(progress) = self.conclude(now, op) {
            return progress;
        }
        let faults = faults_tolerated(op.rules().replicas.into());
        // The same proxy gets another round only if the request will differ: it avoids a further replica, or it asks
        // for all entries. More invalid statements than there may be liars show that the proxy itself damages them.
        let mut is_new = op.invalid.len() > invalid_before;
        if !is_new
            && let Some(reading) = &mut op.reading
            && !reading.is_full
        {
            reading.is_full = true;
            is_new = true;
        }
        let is_useless = !is_answered || !is_new || op.invalid.len() > faults;
        let is_outdated = op.with_status(Status::Outdated).count() > faults;
        if !is_outdated && let Some(proxy) = op.proxy {
            self.suspect(now, proxy, if is_useless { 2 } else { 1 });
        }
        if is_useless || is_outdated { next_proxy(op, is_outdated) } else { Progress::Continue }
    }

    /// Keeps a response if a replica has authenticated it.
    fn take(&mut self, now: Now, op: &mut Operation, mut response: Response) {
        let node = response.statement.node;
        let status = response.statement.status;
        let digest = op.writing.as_ref().map(|of| of.digest).or(op.reading.as_ref().map(|of| of.digest));
        let Some(digest) = digest else { return };
        if !op.replicas.contains(&node) {
            return;
        }
        if !self.crypto.is_proven((&op.policy, op.rules()), self.id, &digest, &response.statement) {
            op.unverified_reason
                .get_or_insert_with(|| format!("node {} answered {status:?} without a valid proof", node.0));
            if op.invalid.insert(node) {
                self.suspect_of_lying(now, node);
            }
            return;
        }
        let is_same = |known: &Response| known.statement.node == node && !self.crypto.has(Mutant::SignerCountedTwice);
        if let Some(index) = op.responses.iter().position(is_same) {
            let known = op.responses.swap_remove(index);
            // A replica that has served the request once still counts if it refuses a repetition.
            if known.statement.status == Status::Ok && status != Status::Ok {
                response = known;
            }
        }
        op.responses.push(response);
        invariant!(
            op.responses.len() <= op.replicas.len() || self.crypto.has(Mutant::SignerCountedTwice),
            "an operation keeps one statement of each replica"
        );
    }

    /// The progress that the valid statements allow, if any.
    fn conclude(&mut self, now: Now, op: &mut Operation) -> Option<Progress> {
        let faults = faults_tolerated(op.rules().replicas.into());
        // A refusal is final only if more replicas state it than may lie.
        let is_refused = |status| op.with_status(status).count() > faults;
        let verb = if op.reading.is_some() { "read" } else { "write" };
        // A write-back may be refused for now: its timestamps need not be the reader's.
        let is_own = op.reading.is_none() || op.writing.is_none();
        if is_own && is_refused(Status::Denied) {
            return Some(Progress::Refused(Refusal::Denied(verb)));
        } else if is_own && is_refused(Status::Future) {
            return Some(Progress::Refused(Refusal::Future));
        } else if is_own && is_refused(Status::Invalid) {
            return Some(Progress::Refused(Refusal::Invalid("the replicas refuse the request as invalid")));
        } else if op.oversized.len() > faults {
            return Some(Progress::Refused(Refusal::Invalid(ANSWER_TOO_LARGE)));
        } else if op.with_status(Status::Ok).count() < self.quorum(op.rules()) {
            return None;
        }
        let signers: NodeSet = op.with_status(Status::Ok).map(|of| of.statement.node).collect();
        invariant!(
            signers.len() >= self.quorum(op.rules()) || self.crypto.has(Mutant::SignerCountedTwice),
            "an operation succeeds only on the statements of a quorum of distinct replicas"
        );
        let Some(writing) = op.writing.take() else { return self.conclude_read(now, op) };
        op.responses.clear();
        Some(match (&op.reading, writing.answer) {
            (None, _) => Progress::Written,
            (Some(_), Some(answer)) => Progress::Found(answer, None),
            // A lying proxy could replay the answers from before the write-back for ever.
            (Some(_), None) if op.rounds > 2 * (faults + 2) => next_proxy(op, false),
            (Some(_), None) => Progress::Continue,
        })
    }

    fn conclude_read(&mut self, now: Now, op: &mut Operation) -> Option<Progress> {
        let ReadPhase { read, query, wants_proof, .. } = op.reading.as_ref()?;
        // An answer on which a quorum agrees needs no signature check. The quorum shares a correct replica with that of
        // every completed write, and the nonce shows that this replica answered after the read began.
        if let Some(digest) = agreed(op.responses.iter(), self.quorum(op.rules())) {
            let agreeing = op.with_status(Status::Ok).filter(|of| of.statement.digest == Some(digest));
            if let Some(answer) = agreeing.clone().find_map(|of| answer_of(op.key.table, query, of)) {
                let proof = wants_proof.then(|| {
                    let auth = read.auth.clone().map(|auth| Auth { seals: Vec::new(), ..auth });
                    Box::new(ProvenRead { read: Read { auth, ..read.clone() }, responses: agreeing.cloned().collect() })
                });
                return Some(Progress::Found(answer, proof));
            }
        }
        // Otherwise the client merges the whole answers of a quorum. A liar can leave writes out, which the correct
        // replica supplies, but it cannot add one without a client's signature.
        let mut answers = Vec::new();
        for response in op.responses.iter().filter(|of| of.statement.full_digest.is_some()) {
            match answer_of(op.key.table, query, response) {
                Some(answer) => answers.push((response.statement.node, answer)),
                None => {
                    op.invalid.insert(response.statement.node);
                }
            }
        }
        if answers.len() < self.quorum(op.rules()) {
            return None;
        }
        let judge = Judge { policy: &op.policy, rules: op.rules(), wall: now.wall };
        // A proof needs a quorum of equal answers. A liar that completes the quorum of one write and alters another
        // would prevent that for good, so such a read writes back whatever any replica lacks.
        let confirming = op.rules().quorum().max(if *wants_proof { answers.len() } else { 0 });
        let merger =
            if self.id == CUSTODIAN { Merger::Custodian { is_lenient: op.has_paused } } else { Merger::Verifying };
        let screened = judge.screen(&mut self.crypto, (&op.key, query), &answers, confirming, merger);
        for (node, _) in screened.forged.iter() {
            self.suspect_of_lying(now, *node);
        }
        if answers.len() - screened.discarded.len() < self.quorum(op.rules()) {
            op.invalid = op.invalid.union(&screened.discarded);
            return None;
        }
        if screened.unconfirmed.is_empty() {
            return (!wants_proof).then_some(Progress::Found(screened.answer, None));
        }
        // The client returns a write only once a quorum has it, so that no later read returns older data.
        let answer = (screened.is_complete && !wants_proof).then_some(screened.answer);
        op.writing = Some(self.writing(op, screened.unconfirmed, answer));
        op.responses.clear();
        Some(Progress::Continue)
    }
}

/// Moves on from the current proxy. Pauses if it was the last one, or if `must_pause`.
fn next_proxy(op: &mut Operation, must_pause: bool) -> Progress {
    if let Some(proxy) = op.proxy.take() {
        op.tried.insert(proxy);
    }
    op.invalid = NodeSet::new();
    op.rounds = 0;
    if op.tried.len() == op.replicas.len() {
        op.tried = NodeSet::new();
    } else if !must_pause {
        return Progress::Continue;
    }
    op.responses.retain(|of| of.statement.status == Status::Ok);
    op.has_paused = true;
    Progress::Pause
}
