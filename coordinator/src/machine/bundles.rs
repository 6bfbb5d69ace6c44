//! Runs the client transactions that one turn has admitted as few bundles, and answers their members.
//!
//! A bundle waits for more members only on a busy worker; see [`super::filling`].
//! A member that is deferred, or whose bundle has no effect, runs again alone.
//!
//! A member of a bundle reads as if it ran alone. Its data is then patched with the writes of the earlier members.
//! Replicas have purged different amounts, so their stored rows differ. A size limit on the stored rows would not give
//! the same result on every replica.
//!
//! The members of a bundle are compressed together, and have no templates. LZ4 finds a statement's shape whatever the
//! lengths of its values, and a body stays self-contained. Plans are cheap to decode, so they are not cached.
//!
//! A member's id is its bundle's id with another epoch. The id keeps its form, so programs that take an id from an
//! error message keep working.

use super::failure_domain::FailureDomain;
use super::queues::Arrival;
use super::slow_keys::Delay;
use super::subject::Subject;
use super::{Coordinator, Env};
use protocol::bundle::{self, Bundling};
use protocol::{
    ClientOutcome, Effect, Effects, Epoch, Hooks, Key, Micros, Mutant, NodeClock, NotApplied, Note, Now, RequestId,
    Shard, TxnId, TxnKind, TxnTrace,
};
use rustc_hash::FxBuildHasher;
use smallvec::SmallVec;
use std::hash::BuildHasher;

/// A larger transaction gains little from a bundle.
const MEMBER_BODY_MAX: usize = 12 << 10;
const MEMBER_KEYS_MAX: usize = 8;

/// One thread reads the uncached partitions of a bundle, one after another.
const READS_MAX: usize = 16;

/// How many of the newest bundles a transaction tries to join.
const SEARCHED_MAX: usize = 32;

/// Which transactions may be in a bundle with one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct BundleClass {
    /// A hash of its kind, its [`FailureDomain`] and its first slow key.
    pub(super) hash: u64,
    /// The epoch in which it has those replicas. It is part of the hash.
    pub(super) epoch: Epoch,
    /// See [`Bundling::Shared`].
    pub(super) shares_keys: bool,
    /// Whether its keys have different replicas.
    pub(super) spans_sets: bool,
    /// Whether it begins together with other classes. An ephemeral read is much faster than they, and a slow key slower.
    pub(super) joins_waves: bool,
}

/// The members of a bundle that has not begun.
#[derive(Debug)]
pub(super) struct Forming {
    class: u64,
    members: Vec<Arrival>,
    /// The token of each of their keys, with its member.
    tokens: Vec<(i64, usize)>,
    /// When its first member joined.
    since: Micros,
    /// When it begins at the latest, once it has outlasted a turn.
    due: Option<Micros>,
}

impl Forming {
    fn takes(&self, arrival: &Arrival, class: BundleClass, members_max: usize) -> bool {
        let fits_beside = |key: &Key, other: &Arrival| {
            // A replica takes the stamps of a bundle for all that it writes to their partitions.
            let are_writes = arrival.kind == TxnKind::Write && other.kind == TxnKind::Write;
            let hides_write = are_writes && arrival.stamp.is_some() != other.stamp.is_some();
            let both_share = class.shares_keys && other.class.is_some_and(|other| other.shares_keys) && !hides_write;
            other.keys.iter().all(|known| !bundle::collide(known, key) && (both_share || known != key))
        };
        let fits = |key: &Key| {
            let mut same = self.tokens.iter().filter(|(token, _)| *token == key.routing.token.0);
            same.all(|(_, member)| fits_beside(key, &self.members[*member]))
        };
        self.class == class.hash
            && self.members.len() < members_max
            && self.tokens.len() + arrival.keys.len() <= bundle::KEYS_MAX
            && arrival.keys.iter().all(fits)
    }

    fn add(&mut self, arrival: Arrival) {
        self.tokens.extend(arrival.keys.iter().map(|key| (key.routing.token.0, self.members.len())));
        self.members.push(arrival);
    }
}

impl<H: Hooks> Coordinator<H> {
    /// For simulation: the client request that waits for the transaction or member `id`.
    pub fn request_of(&self, id: TxnId) -> Option<RequestId> {
        let (whole, index) = bundle::split_id(id);
        let subject = &self.coordinations.get(&whole)?.subject;
        index.map_or(subject.client, |index| subject.members.get(index).map(|member| member.request))
    }

    /// `None` if `arrival` must run alone.
    pub(super) fn class_of(&self, arrival: &Arrival) -> Option<BundleClass> {
        let is_small = arrival.body.bytes.len() <= MEMBER_BODY_MAX && arrival.keys.len() <= MEMBER_KEYS_MAX;
        if self.config.bundle_max < 2
            || arrival.is_retry
            || arrival.was_bundled
            || !is_small
            || (arrival.kind == TxnKind::EphemeralRead && !arrival.is_ephemeral)
        {
            return None;
        }
        let (domain, spans_sets) = self.failure_domain_of(&arrival.keys)?;
        let contended = self.slow_keys.contended.first_of(arrival.counted(), arrival.arrived_at);
        let mut slow_token = contended.map(|key| key.routing.token.0);
        // A bundle of ephemeral reads waits for no key.
        if !self.slow_keys.is_empty() && !arrival.is_ephemeral && !self.hooks.mutant(Mutant::BundleWaitsWhole) {
            for key in &arrival.keys {
                match self.slow_keys.delay_at(key) {
                    Some(Delay::Blocked) => return None,
                    Some(Delay::Slow) => slow_token = slow_token.or(Some(key.routing.token.0)),
                    None => {}
                }
            }
        }
        let shares_keys = match self.semantics.bundling(&arrival.body) {
            Bundling::Never => return None,
            // It may read many rows, which would delay the other members.
            Bundling::Apart if arrival.is_ephemeral => return None,
            bundling => bundling == Bundling::Shared,
        };
        let kind = if shares_keys && self.joins_writes(arrival) { TxnKind::Write } else { arrival.kind };
        let epoch = self.config.topology.epoch();
        let hash = FxBuildHasher.hash_one((domain, kind as u8, epoch.0, slow_token));
        let joins_waves = !arrival.is_ephemeral && slow_token.is_none();
        Some(BundleClass { hash, epoch, shares_keys, spans_sets, joins_waves })
    }

    /// The hash of the [`FailureDomain`] of a transaction on `keys`, and whether it has several replica sets. `None` if it
    /// must run alone.
    fn failure_domain_of(&self, keys: &[Key]) -> Option<(u64, bool)> {
        let mut shards = SmallVec::<&Shard, MEMBER_KEYS_MAX>::new();
        let mut domain = FailureDomain::default();
        for (index, key) in keys.iter().enumerate() {
            let shard = self.config.topology.shard_of(key.routing)?;
            if shard.is_closed || keys[..index].iter().any(|other| bundle::collide(other, key)) {
                return None;
            }
            domain.add(shard.range.group.into(), &shard.latest().current);
            shards.push(shard);
        }
        // A move may be cancelled, so the members must also have one failure domain without the new replicas.
        let mut hash = domain.hash();
        if shards.iter().any(|shard| shard.latest().deciding_sets().count() > 1)
            && !self.hooks.mutant(Mutant::BundleIgnoresNewReplicas)
        {
            for shard in &shards {
                // No round waits for a learner, so shards with different learners still have one failure domain.
                for set in shard.latest().deciding_sets() {
                    domain.add(shard.range.group.into(), set);
                }
            }
            hash = FxBuildHasher.hash_one((hash, domain.hash()));
        }
        // After the loss of that replica, a recovery reads its keys as empty. The outcome would then contradict a part
        // that the other shards have applied.
        let differs = |shard: &&Shard| {
            shard.range.group != shards[0].range.group
                || shard.latest().deciding_sets().ne(shards[0].latest().deciding_sets())
        };
        if domain.has_sole_replica() && shards.iter().any(differs) {
            return None;
        }
        Some((hash, domain.spans_sets()))
    }

    /// Whether a read may be in a bundle of writes, which saves a busy worker the rounds of a second bundle. Its keys then
    /// conflict as if they were written, so the reads of a popular key stay among themselves.
    fn joins_writes(&self, read: &Arrival) -> bool {
        read.kind == TxnKind::Read && self.filling.is_busy() && !read.keys.iter().any(|key| self.queues.is_in_use(key))
    }

    /// Starts a transaction that holds its slots, at once or in a bundle at the end of the turn.
    pub(super) fn begin_or_join(&mut self, turn: (Now, &NodeClock), out: &mut Effects, arrival: Arrival) {
        let Some(class) = arrival.class else { return self.begin(turn, out, arrival, Vec::new()) };
        let members_max = self.members_max(&arrival);
        match self
            .forming
            .iter_mut()
            .rev()
            .take(SEARCHED_MAX)
            .find(|forming| forming.takes(&arrival, class, members_max))
        {
            Some(forming) => forming.add(arrival),
            None => {
                let mut forming = Forming {
                    class: class.hash,
                    members: Vec::new(),
                    tokens: Vec::new(),
                    since: turn.0.mono,
                    due: None,
                };
                forming.add(arrival);
                self.forming.push(forming);
            }
        }
    }

    fn members_max(&self, member: &Arrival) -> usize {
        self.config.bundle_max.min(if member.is_ephemeral { READS_MAX } else { bundle::MEMBERS_MAX })
    }

    /// Reports that the worker's thread was awake for `busy` of the time that has `elapsed` since the last report.
    pub fn observe_load(&mut self, busy: Micros, elapsed: Micros) {
        self.filling.observe(busy, elapsed);
    }

    /// The members of the bundles that wait.
    pub fn forming_count(&self) -> usize {
        self.forming.iter().map(|forming| forming.members.len()).sum()
    }

    pub(super) fn forming_due(&self) -> Option<Micros> {
        self.forming.iter().filter_map(|forming| forming.due).min()
    }

    /// Until when a bundle waits; `None` if it begins now.
    fn wait_of(&mut self, (now, hlc): (Now, &NodeClock), forming: &Forming) -> Option<Micros> {
        let first = &forming.members[0];
        let is_full = forming.members.len() >= self.members_max(first)
            || forming.tokens.len() + first.keys.len() > bundle::KEYS_MAX;
        let latest = forming.since + self.config.queue_timeout();
        let mut due = match first.class {
            Some(class) if !is_full => self.filling.due(class, forming.since, self.config.bundle_wait).min(latest),
            _ => forming.since,
        };

        // The clock had a reservation when the members were admitted.
        if forming.due.is_some() && !hlc.can_issue(now) {
            self.arrivals.wait_for_clock(now.mono);
            due = latest;
        }
        (now.mono < due).then_some(due)
    }

    /// Starts the bundles that have formed, except those that wait for more members.
    pub(super) fn begin_bundles(&mut self, turn: (Now, &NodeClock), out: &mut Effects) {
        let is_awaited = |id| self.coordinations.get(&id).is_some_and(|ahead| ahead.subject.client.is_some());
        self.filling.retain(turn.0.mono, is_awaited);
        if self.forming.is_empty() {
            return self.queues.end_sharing();
        }
        let mut forming = std::mem::take(&mut self.forming);
        for one in &mut forming {
            one.due = self.wait_of(turn, one);
        }
        // Transactions may still follow others into the keys of a bundle that waits.
        if forming.iter().all(|one| one.due.is_none() || one.members[0].is_ephemeral) {
            self.queues.end_sharing();
        } else {
            for member in forming.iter().filter(|one| one.due.is_none()).flat_map(|one| &one.members) {
                self.queues.end_sharing_at(member.counted());
            }
        }
        for Forming { mut members, .. } in forming.extract_if(.., |one| one.due.is_none()) {
            if members.len() == 1 {
                self.begin(turn, out, members.remove(0), Vec::new());
                continue;
            }

            // The replicas refuse a bundle in which a client's older write follows its newer one.
            members.sort_by_key(|member| member.stamp.as_ref().map(|stamp| stamp.timestamp));
            let joined = members.iter().map(|member| (&member.keys[..], &member.body));
            let can_split = self.config.splits_bundles && !self.hooks.mutant(Mutant::BundleWaitsWhole);
            let (keys, body) = bundle::join(can_split, joined);
            let is_traced = members.iter().any(|member| member.txn_trace.is_some());
            let has_write = members.iter().any(|member| member.kind == TxnKind::Write);
            let whole = Arrival {
                request: members[0].request,
                kind: if has_write { TxnKind::Write } else { members[0].kind },
                txn_trace: is_traced.then(|| Box::new(TxnTrace::begin(turn.0.mono, keys.len()))),
                held: if members[0].is_ephemeral { 0 } else { keys.len() },
                keys,
                body,
                stamp: None,
                arrived_at: turn.0.mono,
                deadline: members.iter().map(|member| member.deadline).max().unwrap_or_default(),
                is_retry: false,
                was_bundled: false,
                is_ephemeral: members[0].is_ephemeral,
                class: None,
            };
            self.begin(turn, out, whole, members);
        }
        self.forming = forming;
    }
}

impl Subject {
    /// Answers each waiting member that has a bit in `chosen` with its result in `outcome`, or runs it again if it had no
    /// effect.
    pub(super) fn answer_members<H: Hooks>(&mut self, env: &mut Env<'_, H>, outcome: &ClientOutcome, chosen: u32) {
        if self.members.is_empty() {
            return;
        }
        let chosen = chosen & !self.answered;
        self.answered |= chosen;
        match self.waiting_members().map(|(_, member)| member.deadline).min() {
            Some(deadline) => self.first_deadline = deadline,
            None => self.client = None,
        }
        // If the bundle has failed for lack of replicas, a member alone takes as long to fail, and would time out.
        let needed = env.config.rerun_time() + (env.now.mono - self.stopwatch.began_at);
        let mut results = match outcome {
            ClientOutcome::Applied { result, .. } => bundle::results(result),
            _ => Vec::new(),
        };
        if env.hooks.mutant(Mutant::BundleRetriedWhole) && results.contains(&None) {
            results.clear();
        }
        let mut results = results.into_iter();
        let shared = &self.txn_trace;
        for (index, member) in self.members.iter_mut().enumerate() {
            let result = results.next().flatten();
            if chosen >> index & 1 == 0 {
                continue;
            }
            let txn_id = bundle::member_id(self.txn_id, index);
            let mut txn_trace =
                member.txn_trace.take().zip(shared.as_ref()).map(|(own, shared)| Box::new(own.within(shared)));
            let has_time = env.now.mono + needed < member.deadline;
            let outcome = match (outcome, result) {
                (&ClientOutcome::Applied { path, at, .. }, Some(result)) => {
                    let waits = self.stopwatch.waits_of_member(member.arrived_at, env.now.mono);
                    ClientOutcome::Applied { result, path, at, waits }
                }
                (ClientOutcome::Unknown | ClientOutcome::Forgotten, _) => ClientOutcome::Unknown,
                (ClientOutcome::NotApplied(_), _) if !has_time => outcome.clone(),
                (ClientOutcome::Applied { .. } | ClientOutcome::NotApplied(_), _) => {
                    env.note(Note::Unbundled);
                    env.out.push(Effect::Again { request: member.request, txn_id, body: member.body.clone() });
                    env.retries.push(Arrival {
                        keys: member.keys.clone(),
                        body: member.body.clone(),
                        stamp: member.stamp.take(),
                        txn_trace: txn_trace.map(|txn_trace| Box::new(txn_trace.begin_again())),
                        arrived_at: env.now.mono,
                        was_bundled: true,
                        held: 0,
                        ..*member
                    });
                    continue;
                }
            };
            if let Some(txn_trace) = &mut txn_trace {
                txn_trace.end(env.now.mono);
            }
            env.out.push(Effect::Answer { request: member.request, txn_id: Some(txn_id), outcome, txn_trace });
        }
    }
}

/// What a lookup of the member at `index` reports if its bundle has `outcome`.
pub(super) fn outcome_of_member(outcome: ClientOutcome, index: usize) -> ClientOutcome {
    let ClientOutcome::Applied { result, path, at, waits } = outcome else { return outcome };
    match bundle::results(&result).into_iter().nth(index).flatten() {
        Some(result) => ClientOutcome::Applied { result, path, at, waits },
        None => ClientOutcome::NotApplied(NotApplied::Invalidated),
    }
}
