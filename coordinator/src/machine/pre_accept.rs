//! The PreAccept round and the choice between the fast, medium and slow paths.
//!
//! A privileged coordinator votes first and includes its vote in the request; see [`super::privileged`]. A stamped
//! write may have [`super::first_voters`] instead.

use super::early_read::EarlyReads;
use super::invalidate::NotAccepting;
use super::privileged::FirstVotes;
use super::propose::{After, Proposal, Proposing};
use super::slow_keys::Delay;
use super::subject::Subject;
use super::{Env, Transition, first_voters};
use crate::machine::execute::{Decision, Executing};
use crate::tracker::{FastPathTracker, Reached};
use protocol::message::{AcceptKind, PreAccept, PreAcceptOk, ReplyVerb, StableKind, Verb};
use protocol::stamp::{Doubts, Objection, Stamp};
use protocol::{
    Deps, FastPathKind, Hooks, Micros, Mutant, NodeId, NodeSet, NotApplied, Note, Path, Shed, Timestamp, invariant,
    paranoid,
};
use smallvec::SmallVec;

/// The phase that collects PreAccept votes.
#[derive(Debug)]
pub(super) struct PreAccepting {
    tracker: FastPathTracker,
    first_votes: FirstVotes,
    /// Those of a stamped write.
    first_voters: NodeSet,
    oks: SmallVec<(NodeId, PreAcceptOk), 3>,
    early_reads: Option<Box<EarlyReads>>,
    /// The subject forgets its members once their clients have timed out, but each repeat must carry their stamps.
    stamps: Vec<(u8, Stamp)>,
    /// The greatest objection of a replica to a stamp.
    objection: Option<Objection>,
    attempt: u32,
    pub(super) due: Micros,
}

impl PreAccepting {
    pub(super) fn start<H: Hooks>(subject: &mut Subject, env: &mut Env<'_, H>) -> Self {
        invariant!(subject.ballot.is_zero(), "PreAccept of {} started at a recovery ballot", subject.txn_id);
        let kind = subject.txn_id.shape().fast_path;
        let spared = usize::from(env.hooks.mutant(Mutant::FastQuorumMinusOne));
        let mut tracker = FastPathTracker::new(subject.groups.clone(), kind, env.config.fast_path).sparing(spared);
        let first_voters = first_voters::choose(subject, env);
        if subject.needs_all_votes() && !env.hooks.mutant(Mutant::BundleTakesFastQuorum) {
            let needs_replicas = subject.is_unanimous() && first_voters.is_empty();
            tracker = tracker.needing(if needs_replicas { subject.replicas() } else { subject.electors() });
        }
        tracker.delay(&not_awaited(subject, env));
        let first_votes = if !kind.is_privileged() && first_voters.is_empty() {
            FirstVotes::Plain
        } else if kind.is_privileged() && env.hooks.mutant(Mutant::PrivilegedTellsFirst) {
            FirstVotes::Given
        } else {
            FirstVotes::Awaited
        };
        let distance = match first_votes {
            FirstVotes::Awaited => env.laggards.distances().farthest_of(&first_voters),
            _ => awaited_distance(subject, env),
        };
        let due = env.now.mono + env.laggards.late_threshold(env.config.slow_pre_accept) + distance;
        let early_reads = if first_voters.is_empty() { EarlyReads::plan(subject, env) } else { None };
        let oks = SmallVec::new();
        let stamps = subject.stamps();
        let phase =
            Self { tracker, first_votes, first_voters, oks, early_reads, stamps, objection: None, attempt: 0, due };
        phase.send(subject, env);
        phase
    }

    fn send<H: Hooks>(&self, subject: &Subject, env: &mut Env<'_, H>) {
        let Some(txn) = subject.txn.clone() else { return };
        let own = env.config.node;
        let kind = subject.txn_id.shape().fast_path;
        // A privileged coordinator's replica stores its own vote like the others.
        let coordinator_vote =
            self.first_votes == FirstVotes::Given || (self.first_votes == FirstVotes::Awaited && kind.is_privileged());
        let tells_deps = self.first_votes == FirstVotes::Given && kind == FastPathKind::PrivilegedWithDeps;
        let own_vote = if tells_deps { self.oks.iter().find(|(node, _)| *node == own) } else { None };
        let coordinator_deps = own_vote.map(|(_, ok)| ok.deps.clone());
        let readers = self.early_reads.as_ref().map(|reads| reads.readers.clone()).unwrap_or_default();
        let is_contended = subject.is_contended;
        let stamps = self.stamps.clone();
        let verb =
            Verb::PreAccept(PreAccept { txn, coordinator_vote, coordinator_deps, readers, is_contended, stamps });
        let is_first = |node: NodeId| if kind.is_privileged() { node == own } else { self.first_voters.contains(node) };
        let is_asked = |node: &NodeId| self.first_votes != FirstVotes::Awaited || is_first(*node);
        env.send(self.tracker.silent().iter().filter(is_asked).collect(), subject.request(verb));
    }

    /// Sends PreAccept to the other replicas, after the first votes have arrived or timed out.
    fn ask_others<H: Hooks>(&mut self, subject: &Subject, env: &mut Env<'_, H>, is_for_id: bool) {
        self.first_votes = if is_for_id { FirstVotes::Given } else { FirstVotes::Missed };
        if !is_for_id {
            self.tracker.disable_fast();
        }
        self.due =
            env.now.mono + env.laggards.late_threshold(env.config.slow_pre_accept) + awaited_distance(subject, env);
        self.send(subject, env);
    }

    pub(super) fn on_reply<H: Hooks>(
        &mut self,
        subject: &mut Subject,
        env: &mut Env<'_, H>,
        from: NodeId,
        verb: ReplyVerb,
    ) -> Transition {
        let mut is_for_id = false;
        match verb {
            ReplyVerb::PreAcceptOk(ok) if is_far_ahead(ok.witnessed_at, env) => {
                env.note(Note::ClockSkew);
                self.tracker.fail(from);
            }
            ReplyVerb::PreAcceptOk(ok) => {
                is_for_id = ok.witnessed_at == subject.txn_id.as_timestamp();
                if ok.rejected {
                    // The id was too old for this replica. Advance the local clock, or the next id would be rejected
                    // too.
                    env.hlc.hear(ok.witnessed_at.hlc());
                }
                if self.tracker.vote(from, is_for_id) {
                    paranoid!(self.oks.iter().all(|(voter, _)| *voter != from), "the vote of {from} counts once");
                    self.oks.push((from, ok));
                } else if env.hooks.mutant(Mutant::DoubleCount) {
                    self.tracker = self.tracker.clone().sparing(1);
                    self.tracker.delay_silent();
                }
            }
            ReplyVerb::EarlyRead(read) => {
                if let Some(reads) = &mut self.early_reads {
                    reads.keep(from, read);
                }
                return Transition::Stay;
            }
            ReplyVerb::PreAcceptNack(nack) => {
                subject.heard_promise(nack.promised);
                return subject.preempted(env);
            }
            ReplyVerb::Objection(objection) => {
                self.objection = self.objection.max(Some(objection));
                self.tracker.fail(from);
            }
            ReplyVerb::Unavailable(_) => {
                self.tracker.fail(from);
                if env.config.spares_laggards {
                    env.laggards.missed(&[from].into_iter().collect());
                }
            }
            _ => return Transition::Stay,
        }
        if self.first_votes == FirstVotes::Awaited
            && (!is_for_id || self.first_voters.count_in(&self.tracker.silent()) == 0)
        {
            self.ask_others(subject, env, is_for_id);
        }
        self.decide(subject, env)
    }

    /// Stops waiting for a fast quorum that needs a slow voter.
    pub(super) fn on_suspicions<H: Hooks>(&mut self, subject: &mut Subject, env: &mut Env<'_, H>) -> Transition {
        // After the first timer, every silent replica counts as slow already.
        if self.attempt > 0 || self.first_votes == FirstVotes::Awaited {
            return Transition::Stay;
        }
        self.tracker.delay(&not_awaited(subject, env));
        self.decide(subject, env)
    }

    pub(super) fn on_timer<H: Hooks>(&mut self, subject: &mut Subject, env: &mut Env<'_, H>) -> Transition {
        if self.first_votes == FirstVotes::Awaited {
            self.ask_others(subject, env, false);
            return Transition::Stay;
        }
        if self.attempt == 0 && env.config.spares_laggards {
            let too_distant = env.laggards.distances().beyond(awaited_distance(subject, env));
            env.laggards.missed(&self.tracker.silent().without(&too_distant));
        }
        self.tracker.delay_silent();
        if self.tracker.reached() != Reached::Waiting {
            return self.decide(subject, env);
        }
        if self.attempt >= env.config.attempts_max || self.has_rival() {
            return self.abort(subject, env);
        }
        if self.attempt > 0 {
            self.send(subject, env);
        }
        self.attempt += 1;
        self.due = env.now.mono + subject.timeout(env, self.attempt);
        Transition::Stay
    }

    fn decide<H: Hooks>(&mut self, subject: &mut Subject, env: &mut Env<'_, H>) -> Transition {
        let reached = self.tracker.reached();
        if reached == Reached::Waiting {
            let is_hopeless = self.objection > Some(Objection::Unfinished) || (self.attempt > 0 && self.has_rival());
            return if is_hopeless { self.abort(subject, env) } else { Transition::Stay };
        }
        self.trace_votes(subject, reached);
        let id = subject.txn_id.as_timestamp();
        subject.stopwatch.has_conflict = self.oks.iter().any(|(_, ok)| !ok.deps_applied || ok.witnessed_at != id);
        if subject.stopwatch.has_conflict {
            let deps = self.oks.iter().map(|(_, ok)| &ok.deps);
            env.slow_keys.contended.observe(env.now.mono, subject.txn_id, deps, env.laggards.distances());
        }
        // A quorum of votes outweighs an unfinished rival, which the voters hold back. It does not outweigh an applied one.
        if reached == Reached::Failed || (reached != Reached::Fast && self.objection > Some(Objection::Unfinished)) {
            return self.abort(subject, env);
        }
        invariant!(!self.oks.is_empty() || env.hooks.has_mutant(), "no path is chosen without a vote");
        if let Some(shed) = self.shed(env) {
            env.note(Note::Shed);
            // The votes do not say which key of a bundle has the backlog. Its members run again alone, and show it.
            for key in subject.scope.keys().iter().filter(|_| subject.members.is_empty()) {
                env.slow_keys.mark(key, Delay::Blocked, env.now.mono);
            }
            if env.hooks.mutant(Mutant::ShedUnsettled) {
                subject.not_applied(env, NotApplied::Shed(shed));
                return Transition::End;
            }
            // The votes stand, so a recovery could still commit the transaction until its invalidation is accepted.
            return NotAccepting::start(subject, env, NotApplied::Shed(shed));
        }
        // The other paths have a quorum of votes for the id, none of which is a rejection.
        if reached == Reached::Slow && self.oks.iter().any(|(_, ok)| ok.rejected) {
            env.note(Note::Rejected);
            return NotAccepting::start(subject, env, NotApplied::Rejected);
        }
        match reached {
            Reached::Fast if !self.first_voters.is_empty() => self.confirm_fast(subject, env),
            Reached::Fast => self.go_fast(subject, env),
            Reached::Medium if subject.txn_id.shape().medium_path => self.go_medium(subject, env),
            _ => match self.objection_to_slow_path(subject) {
                Some(objection) if !env.hooks.mutant(Mutant::DoubtedAttemptExecutesLater) => {
                    self.objection = Some(objection);
                    self.abort(subject, env)
                }
                _ => self.go_slow(subject, env),
            },
        }
    }

    /// Why a write that may be an abandoned attempt must not execute after its id. See [`Doubts`].
    fn objection_to_slow_path(&self, subject: &Subject) -> Option<Objection> {
        let doubts = self.oks.iter().fold(Doubts::default(), |all, (_, ok)| all.join(ok.doubts));
        if !doubts.may_be_attempt || self.oks.iter().all(|(_, ok)| ok.witnessed_at == subject.txn_id.as_timestamp()) {
            return None;
        }
        if doubts.is_overtaken && self.stamps.iter().all(|(_, stamp)| stamp.flags & Stamp::CONFIRMABLE != 0) {
            return Some(Objection::Unconfirmed);
        }
        (doubts.is_overtaken || !subject.is_retry).then_some(Objection::Unfinished)
    }

    /// Whether a replica knows a rival of the write. The silent replicas may then hold the request for that rival, which may
    /// in turn be held where this transaction has a vote, so the coordinator does not wait long for them.
    fn has_rival(&self) -> bool {
        self.objection >= Some(Objection::Unfinished)
    }

    fn abort<H: Hooks>(&self, subject: &mut Subject, env: &mut Env<'_, H>) -> Transition {
        let why = match self.objection {
            // The objection does not name the member of a bundle. Each runs again alone, if it has the time.
            Some(_) if !subject.members.is_empty() => NotApplied::Objected(Objection::Unfinished),
            Some(objection) => NotApplied::Objected(objection),
            None => NotApplied::Invalidated,
        };
        NotAccepting::start(subject, env, why)
    }

    /// Records the votes in the trace, if the client requested one.
    fn trace_votes(&self, subject: &mut Subject, reached: Reached) {
        let id = subject.txn_id.as_timestamp();
        let replicas = subject.replicas();
        let Some(txn_trace) = &mut subject.txn_trace else { return };
        txn_trace.is_blocked = self.oks.iter().any(|(_, ok)| !ok.deps_applied);
        if reached != Reached::Fast {
            txn_trace.against =
                self.oks.iter().filter(|(_, ok)| ok.witnessed_at != id).map(|(node, _)| *node).collect();
            let has_voted = |node: &NodeId| self.oks.iter().any(|(voter, _)| voter == node);
            txn_trace.silent = replicas.iter().filter(|node| !has_voted(node)).collect();
        }
    }

    /// Returns the reason to shed the transaction if enough votes are soft rejects.
    fn shed<H>(&self, env: &Env<'_, H>) -> Option<Shed> {
        let asking = || self.oks.iter().filter_map(|(node, ok)| Some((*node, ok.soft_reject?)));
        let backlog = asking().map(|(_, backlog)| backlog).max_by_key(|backlog| (backlog.count, backlog.sum_age))?;
        let is_enough = asking().count() * 1000 >= self.oks.len() * env.config.shed_permille as usize;
        is_enough.then(|| Shed { backlog, nodes: asking().map(|(node, _)| node).collect(), is_of_worker: false })
    }

    fn go_fast<H: Hooks>(&mut self, subject: &mut Subject, env: &mut Env<'_, H>) -> Transition {
        invariant!(
            matches!(self.first_votes, FirstVotes::Plain | FirstVotes::Given) || env.hooks.has_mutant(),
            "a privileged fast quorum includes the coordinator's own vote"
        );
        note_path(subject, env, Path::Fast);
        let execute_at = subject.txn_id.as_timestamp();
        let deps = self.voters_deps(subject, false);
        let decision = Decision { kind: StableKind::Fast, execute_at, deps, path: Path::Fast };
        if let Some(mut reads) = self.early_reads.take() {
            let data = reads.decide(&mut self.oks, env.hooks);
            return Executing::start_with(subject, env, decision, reads, data);
        }
        if self.needs_no_read(subject, env, &decision.deps) {
            return Executing::run_blind(subject, env, &decision);
        }
        Executing::start(subject, env, decision)
    }

    /// Proposes the fast path's decision as on the medium path, and waits only for the first voters to accept it.
    fn confirm_fast<H: Hooks>(&mut self, subject: &mut Subject, env: &mut Env<'_, H>) -> Transition {
        invariant!(self.first_votes == FirstVotes::Given, "the other electors were told of the first votes");
        if env.hooks.mutant(Mutant::FirstVotersUnconfirmed) {
            return self.go_fast(subject, env);
        }
        note_path(subject, env, Path::Fast);
        let deps = self.voters_deps(subject, false);
        let proposal = Proposal::live(subject, AcceptKind::Medium, subject.txn_id.as_timestamp(), deps);
        Proposing::start_with(subject, env, proposal, self.first_voters.clone())
    }

    /// Whether the transaction is a blind write whose deps every voter has applied. A voter reports only on its own
    /// deps, so all voters of a key must have reported the same set.
    fn needs_no_read<H: Hooks>(&self, subject: &Subject, env: &Env<'_, H>, deps: &Deps) -> bool {
        let agrees = |own: &Deps| {
            let mut deps_at = deps.cursor();
            own.sets().iter().all(|(key, set)| deps_at(key) == Some(set))
        };
        let is_ready = || self.oks.iter().all(|(_, ok)| ok.deps_applied && agrees(&ok.deps));
        env.config.thrifty_stable
            && !subject.txn_id.shape().fast_path.is_privileged()
            && (is_ready() || env.hooks.mutant(Mutant::BlindWriteSkipsWait))
            && subject.txn.as_ref().is_some_and(|txn| env.semantics.is_blind(&txn.body))
    }

    fn go_medium<H: Hooks>(&self, subject: &mut Subject, env: &mut Env<'_, H>) -> Transition {
        note_path(subject, env, Path::Medium);
        let deps = self.voters_deps(subject, env.hooks.mutant(Mutant::MediumDepsNotMerged));
        let execute_at = subject.txn_id.as_timestamp();
        Proposing::start(subject, env, Proposal::live(subject, AcceptKind::Medium, execute_at, deps))
    }

    fn go_slow<H: Hooks>(&self, subject: &mut Subject, env: &mut Env<'_, H>) -> Transition {
        note_path(subject, env, Path::Slow);
        let witnessed = self.oks.iter().map(|(_, ok)| ok.witnessed_at);
        let takes_first = env.hooks.mutant(Mutant::SlowProposesFirst);
        let witnessed = witnessed.take(if takes_first { 1 } else { usize::MAX });
        let execute_at = witnessed.fold(subject.txn_id.as_timestamp(), Timestamp::merge_max);
        invariant!(execute_at >= subject.txn_id.as_timestamp(), "{} does not execute before its id", subject.txn_id);
        paranoid!(
            takes_first || self.oks.iter().all(|(_, ok)| ok.witnessed_at <= execute_at),
            "the slow path proposes a time that is before no vote"
        );
        let deps = self.oks.iter().fold(Deps::NONE, |all, (_, ok)| all.union(&ok.deps));
        Proposing::start(subject, env, Proposal::live(subject, AcceptKind::Slow, execute_at, deps))
    }

    /// The union of the deps from the replicas that voted to execute at the id.
    fn voters_deps(&self, subject: &Subject, first_only: bool) -> Deps {
        let voters = self.oks.iter().filter(|(_, ok)| ok.witnessed_at == subject.txn_id.as_timestamp());
        let voters = voters.take(if first_only { 1 } else { usize::MAX });
        voters.fold(Deps::NONE, |all, (_, ok)| all.union(&ok.deps))
    }
}

/// The nodes whose votes the fast path does not wait for.
fn not_awaited<H>(subject: &Subject, env: &Env<'_, H>) -> NodeSet {
    // Held requests are late everywhere, and a further round would delay all that follow at the key.
    if subject.is_contended { env.laggards.nodes().clone() } else { env.laggards.not_awaited(&subject.groups) }
}

/// The time that distance adds to the last vote for which the fast path waits.
fn awaited_distance<H>(subject: &Subject, env: &Env<'_, H>) -> Micros {
    let distances = env.laggards.distances();
    if distances.is_empty() {
        return Micros(0);
    }
    let distance = distances.farthest_of(&subject.replicas().without(&not_awaited(subject, env)));
    // A replica holds the request for the way from its own farthest peer, which is at most twice as far as this node's.
    if subject.is_contended { distance + distances.farthest() } else { distance }
}

/// Whether a vote is further ahead of the local clock than the allowed skew.
fn is_far_ahead<H>(witnessed_at: Timestamp, env: &Env<'_, H>) -> bool {
    witnessed_at.hlc().0 > env.hlc.read(env.now).0 + env.config.max_clock_skew.0
}

impl Proposal {
    /// The original coordinator's proposal, covering all keys.
    fn live(subject: &Subject, kind: AcceptKind, execute_at: Timestamp, deps: Deps) -> Self {
        Self {
            kind,
            execute_at,
            deps,
            groups: subject.groups.clone(),
            keys: None,
            commit_groups: subject.groups.clone(),
            after: After::Execute,
        }
    }
}

/// The metrics count the clients' transactions, so a bundle counts once for each member.
fn note_path<H>(subject: &Subject, env: &mut Env<'_, H>, path: Path) {
    for _ in 0..subject.client_count() {
        env.note(Note::PathTaken(path));
    }
}
