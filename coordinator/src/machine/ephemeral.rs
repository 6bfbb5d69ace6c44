//! Coordinates an ephemeral read: a single-key read that replicas do not record. A quorum supplies deps, and one
//! replica reads.
//!
//! One round usually suffices. Only a minimal quorum is asked, and its first member reads immediately. That data is the
//! result unless another member reports a write that the reader had not applied, or may have garbage-collected one.
//!
//! A bundle of such reads has several keys and no second round. It defers the members whose keys would need one.

use super::compute::Computing;
use super::execute::outcome_of;
use super::subject::Subject;
use super::suspects::BlamedAnswer;
use super::{Env, Transition};
use crate::tracker::QuorumTracker;
use protocol::message::{EphemeralReadDeps, GetEphemeralReadDeps, ReadEphemeral, ReplyVerb, Verb};
use protocol::{
    Blob, Bytes, ClientOutcome, Deps, Hlc, Hooks, Key, Micros, Mutant, NodeId, NodeSet, NotApplied, Note, Path,
    Timestamp, Txn, VotingGroup, bundle, invariant, paranoid,
};
use smallvec::SmallVec;

type Data = Vec<(Key, Bytes)>;

/// The reader's reply in the first round.
#[derive(Debug)]
struct Early {
    data: Data,
    /// When it read, the reader had applied these deps and every write below its GC watermark.
    applied: Deps,
    gc_before: Hlc,
}

/// The phase that collects deps and then data.
#[derive(Debug)]
pub(super) struct Reading {
    tracker: QuorumTracker,
    /// The minimal quorum that was asked first.
    asked: NodeSet,
    /// The replica that reads in the first round.
    reader: NodeId,
    deps: Deps,
    /// The GC watermarks of the other members that have replied. `deps` may omit the writes below them.
    omitted_before: SmallVec<Hlc, 2>,
    early: Option<Early>,
    /// The replicas asked for data in the second round.
    readers: NodeSet,
    blamed: BlamedAnswer,
    attempt: u32,
    pub(super) due: Micros,
}

impl Reading {
    pub(super) fn start<H: Hooks>(subject: &Subject, env: &mut Env<'_, H>) -> Self {
        invariant!(
            subject.scope.keys().len() == 1 || !subject.members.is_empty(),
            "a read without a record is linearizable only on one key"
        );
        let quorum = |group: &VotingGroup| {
            env.by_preference(&group.nodes, &group.keys, subject.txn_id).into_iter().take(group.slow_quorum())
        };
        let reader = subject.groups.first().and_then(|group| quorum(group).next());
        let mut phase = Self {
            tracker: QuorumTracker::new(subject.groups.clone()),
            asked: subject.groups.iter().flat_map(quorum).collect(),
            reader: reader.unwrap_or(env.config.node),
            deps: Deps::NONE,
            omitted_before: SmallVec::new(),
            early: None,
            readers: NodeSet::new(),
            blamed: BlamedAnswer::default(),
            attempt: 0,
            due: env.now.mono + env.laggards.late_threshold(env.config.slow_pre_accept),
        };
        phase.due = phase.due + env.laggards.distances().farthest_of(&phase.asked);
        phase.ask(subject, env, &phase.asked);
        phase
    }

    /// Requests deps from `nodes`. Only the reader is sent the transaction body.
    fn ask<H: Hooks>(&self, subject: &Subject, env: &mut Env<'_, H>, nodes: &NodeSet) {
        let Some(txn) = subject.txn.clone() else { return };
        let asked = |is_reader: bool| nodes.iter().filter(|node| (*node == self.reader) == is_reader).collect();
        for (to, txn) in [(asked(true), txn), (asked(false), Txn::default())] {
            let verb = Verb::GetEphemeralReadDeps(GetEphemeralReadDeps { txn, reader: self.reader });
            env.send(to, subject.request(verb));
        }
    }

    pub(super) fn on_reply<H: Hooks>(
        &mut self,
        subject: &mut Subject,
        env: &mut Env<'_, H>,
        from: NodeId,
        verb: ReplyVerb,
    ) -> Transition {
        let is_first_round = self.readers.is_empty();
        match verb {
            ReplyVerb::EphemeralReadDeps(named) if is_first_round => return self.on_named(subject, env, from, named),
            ReplyVerb::ReadOk(mut read) if !is_first_round => {
                let count = read.data.len();
                self.blamed.drop_withheld(env, &subject.groups, from, self.attempt, &mut read.data);
                if read.data.len() == count {
                    return finish(subject, env, read.data, read.moved_to);
                }
            }
            ReplyVerb::Unavailable(_) if is_first_round => {
                self.tracker.fail(from);
                if self.tracker.is_impossible() {
                    return refuse(subject, env);
                }
                self.ask(subject, env, &self.tracker.silent());
            }
            ReplyVerb::ReadSuperseded(_) | ReplyVerb::Unavailable(_) if !is_first_round => {
                self.ask_another(subject, env)
            }
            _ => {}
        }
        Transition::Stay
    }

    fn on_named<H: Hooks>(
        &mut self,
        subject: &mut Subject,
        env: &mut Env<'_, H>,
        from: NodeId,
        named: EphemeralReadDeps,
    ) -> Transition {
        self.tracker.succeed(from);
        self.deps = std::mem::take(&mut self.deps).union(&named.deps);
        // A collected write is applied at the reader by now, but the reader may have read before it applied the write.
        if from != self.reader && !env.hooks.mutant(Mutant::EarlyReadMissesCollected) {
            self.omitted_before.push(named.gc_before.unwrap_or(Hlc(u64::MAX)));
        }
        if let Some(data) = named.data {
            self.early = Some(Early { data, applied: named.deps, gc_before: named.gc_before.unwrap_or_default() });
        }
        if !self.tracker.is_reached() {
            return Transition::Stay;
        }
        if subject.scope.keys().len() > 1 {
            // Each replica may be blamed for another key. A member that runs alone finds one that is not.
            if env.config.topology.blames().at(subject.scope.keys()).contains(self.reader) {
                self.early = None;
            }
            let data = self.current_data(subject.scope.keys(), env.hooks);
            return finish(subject, env, data, None);
        }
        match self.early.take() {
            // The quorum has reported or collected every acknowledged write, and the reader had applied them all.
            Some(early)
                if early.applied == self.deps && self.omitted_before.iter().all(|other| early.gc_before >= *other) =>
            {
                finish(subject, env, early.data, None)
            }
            _ => {
                self.attempt = 0;
                self.due = env.now.mono + env.laggards.read_threshold(env.config);
                subject.stopwatch.has_conflict = true;
                subject.stopwatch.ask_for_data(env.now.mono);
                self.read_at(subject, env, self.reader);
                // The reader may have become suspect during the first round.
                self.on_suspicions(subject, env)
            }
        }
    }

    /// The data of a bundle. It defers the members at each key where the reader may have missed a write.
    fn current_data(&mut self, keys: &[Key], hooks: &impl Hooks) -> Data {
        let early = self.early.take().filter(|early| self.omitted_before.iter().all(|other| early.gc_before == *other));
        let data_of = |key: &Key| {
            let early = early.as_ref()?;
            let is_current = early.applied.at(key) == self.deps.at(key) || hooks.mutant(Mutant::BundledReadIgnoresDeps);
            let index = early.data.binary_search_by(|(read, _)| read.cmp(key)).ok().filter(|_| is_current)?;
            Some(early.data[index].1.clone())
        };
        keys.iter()
            .map(|key| (key.clone(), data_of(key).unwrap_or_else(|| Bytes::copy_of(bundle::DEFERRING))))
            .collect()
    }

    fn read_at<H: Hooks>(&mut self, subject: &Subject, env: &mut Env<'_, H>, node: NodeId) {
        let Some(txn) = subject.txn.clone() else { return };
        paranoid!(self.tracker.is_reached(), "the second round of a read has the deps of a quorum");
        self.readers.insert(node);
        let verb = Verb::ReadEphemeral(ReadEphemeral { txn, deps: self.deps.clone() });
        env.send([node].into_iter().collect(), subject.request(verb));
    }

    /// Sends the read to one more replica, if any is left.
    fn ask_another<H: Hooks>(&mut self, subject: &Subject, env: &mut Env<'_, H>) {
        if let Some(node) = subject.groups.iter().find_map(|group| env.next_reader(group, &self.readers, self.attempt))
        {
            env.note(Note::AnotherReader);
            self.read_at(subject, env, node);
        }
    }

    /// Adds a reader if the second round waits only for suspects.
    pub(super) fn on_suspicions<H: Hooks>(&mut self, subject: &Subject, env: &mut Env<'_, H>) -> Transition {
        if let Some(node) = subject.groups.iter().find_map(|group| env.better_reader(group, &self.readers)) {
            env.note(Note::AnotherReader);
            self.read_at(subject, env, node);
        }
        Transition::Stay
    }

    pub(super) fn on_timer<H: Hooks>(&mut self, subject: &mut Subject, env: &mut Env<'_, H>) -> Transition {
        if subject.client.is_none() {
            return Transition::End;
        }
        self.attempt += 1;
        self.due = env.now.mono + Micros(env.config.rpc_timeout.0 * u64::from(self.attempt.min(4)));
        if self.readers.is_empty() {
            if self.attempt == 1 && env.config.spares_laggards {
                env.laggards.missed(&self.asked.iter().filter(|node| !self.tracker.has(*node)).collect());
            }
            self.ask(subject, env, &self.tracker.silent());
        } else {
            // The earlier requests may have been lost.
            for node in self.readers.iter().collect::<Vec<_>>() {
                self.read_at(subject, env, node);
            }
            self.ask_another(subject, env);
        }
        Transition::Stay
    }
}

pub(super) fn finish<H: Hooks>(
    subject: &mut Subject,
    env: &mut Env<'_, H>,
    data: Data,
    moved_to: Option<Hlc>,
) -> Transition {
    let Some(txn) = &subject.txn else { return Transition::End };
    if !env.out.require_format(env.semantics, txn) {
        return Transition::End;
    }
    let at = subject.txn_id.read_time(moved_to);
    if Computing::queue(subject, env, &txn.body, &data) {
        return Computing::enter(env, None, at, data);
    }
    let result = outcome_of(env.semantics, &txn.body, subject.txn_id, at, &data).result;
    answer(subject, env, result, at)
}

pub(super) fn answer<H: Hooks>(subject: &mut Subject, env: &mut Env<'_, H>, result: Blob, at: Timestamp) -> Transition {
    env.note(Note::PathTaken(Path::Ephemeral));
    let waits = subject.stopwatch.waits(env.now.mono);
    subject.answer(env, ClientOutcome::Applied { result, path: Path::Ephemeral, at, waits });
    Transition::End
}

/// Fails the read. It has no effects, so the client can safely retry.
fn refuse<H: Hooks>(subject: &mut Subject, env: &mut Env<'_, H>) -> Transition {
    subject.answer(env, ClientOutcome::NotApplied(NotApplied::Unavailable));
    Transition::End
}
