//! Sends Stable and executes. One replica of each shard waits for the deps to apply and returns its data, and the
//! coordinator then runs the transaction.
//!
//! The client is not answered earlier, because every conflicting predecessor must first be decided at the replicas that
//! serve the read. A valid [early read](super::early_read) shows that they were, and takes the place of Stable.

use super::compute::Computing;
use super::early_read::EarlyReads;
use super::persist::Persisting;
use super::slow_keys::Delay;
use super::split::Executed;
use super::subject::Subject;
use super::suspects::BlamedAnswer;
use super::{Env, Phase, Transition};
use protocol::message::{
    CommitOutcome, EarlyRead, ReadOk, ReplyVerb, SplitRead, Stable, StableKind, StableReply, Verb,
};
use protocol::{
    Blob, Bytes, Deps, Execution, Hooks, Key, Micros, NodeId, NodeSet, Note, Outcome, Path, Semantics, SizeLimits,
    Timestamp, TxnId, VotingGroup, invariant,
};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The decided execution time and deps, and the path that decided them.
#[derive(Clone, Debug)]
pub(super) struct Decision {
    pub(super) kind: StableKind,
    pub(super) execute_at: Timestamp,
    pub(super) deps: Deps,
    pub(super) path: Path,
}

/// The phase that waits for read data.
#[derive(Debug)]
pub(super) struct Executing {
    pub(super) decision: Decision,
    pub(super) readers: NodeSet,
    pub(super) data: BTreeMap<Key, Bytes>,
    /// Set once a bundle has been split.
    pub(super) executed: Option<Box<Executed>>,
    /// Whether another node drives the bundle, and this one executes it only to answer its own clients.
    pub(super) is_observing: bool,
    /// Whether the decision may be sent to other nodes. A privileged fast-path decision must first be in the local
    /// journal.
    pub(super) can_announce: bool,
    early_reads: Option<Box<EarlyReads>>,
    has_sent_stable: bool,
    blamed: BlamedAnswer,
    attempt: u32,
    pub(super) due: Micros,
}

impl Executing {
    pub(super) fn start<H: Hooks>(subject: &mut Subject, env: &mut Env<'_, H>, decision: Decision) -> Transition {
        Transition::Enter(Phase::Execute(Self::begin(subject, env, decision)))
    }

    /// Executes a stable bundle beside its coordinator. That needs no promise, because the outcome is not distributed.
    pub(super) fn observe<H: Hooks>(subject: &mut Subject, env: &mut Env<'_, H>, decision: Decision) -> Transition {
        Transition::Enter(Phase::Execute(Self { is_observing: true, ..Self::begin(subject, env, decision) }))
    }

    /// Continues a fast-path decision with the valid `data` of its early reads. Only the groups that have no such data
    /// and expect none get Stable.
    pub(super) fn start_with<H: Hooks>(
        subject: &mut Subject,
        env: &mut Env<'_, H>,
        decision: Decision,
        reads: Box<EarlyReads>,
        data: Vec<(Key, Bytes)>,
    ) -> Transition {
        let mut phase = Self::new(subject, env, decision);
        invariant!(phase.can_announce, "a privileged coordinator reads all its keys locally");
        if data.iter().map(|(key, _)| key).eq(subject.scope.keys()) {
            return phase.conclude(subject, env, &data);
        }
        phase.data = data.into_iter().collect();
        let mut asked = NodeSet::new();
        for group in phase.lacking(subject) {
            if let Some(node) = group.readers.iter().find(|node| reads.readers.contains(*node)) {
                phase.readers.insert(node);
            } else if let Some(node) = env.by_preference(&group.readers, &group.keys, subject.txn_id).first() {
                phase.readers.insert(*node);
                asked.insert(*node);
            }
        }
        phase.early_reads = Some(reads);
        phase.send_stable(subject, env, asked);
        Transition::Enter(Phase::Execute(phase))
    }

    fn begin<H: Hooks>(subject: &mut Subject, env: &mut Env<'_, H>, decision: Decision) -> Self {
        let mut phase = Self::new(subject, env, decision);
        if subject.has_lost_keys {
            phase.data = subject.lost_data(env, phase.decision.execute_at);
        }
        let first =
            |group: &VotingGroup| env.by_preference(&group.readers, &group.keys, subject.txn_id).first().copied();
        phase.readers = match phase.can_announce {
            true => subject.groups.iter().filter_map(first).collect(),
            false => [env.config.node].into_iter().collect(),
        };
        let is_thrifty = env.config.thrifty_stable || !phase.can_announce;
        let to = if is_thrifty { phase.readers.clone() } else { subject.replicas() };
        phase.send_stable(subject, env, to);
        phase
    }

    fn new<H>(subject: &mut Subject, env: &Env<'_, H>, decision: Decision) -> Self {
        invariant!(
            decision.kind != StableKind::Fast
                || (subject.ballot.is_zero() && decision.execute_at == subject.txn_id.as_timestamp()),
            "the fast path of {} must execute at its id and at ballot zero",
            subject.txn_id
        );
        invariant!(
            decision.kind == StableKind::Full || subject.ballot.is_zero(),
            "a recovery sends Stable in full, because a replica may have missed every earlier round"
        );
        if let Some(txn_trace) = &mut subject.txn_trace {
            txn_trace.follows(&decision.deps);
            txn_trace.execute_at = Some(decision.execute_at);
        }
        subject.stopwatch.ask_for_data(env.now.mono);
        let due = env.now.mono + subject.scope.stretch(env.laggards.read_threshold(env.config));
        let can_announce = decision.kind != StableKind::Fast || !subject.txn_id.shape().fast_path.is_privileged();
        Self {
            decision,
            readers: NodeSet::new(),
            data: BTreeMap::new(),
            executed: None,
            is_observing: false,
            can_announce,
            early_reads: None,
            has_sent_stable: false,
            blamed: BlamedAnswer::default(),
            attempt: 0,
            due,
        }
    }

    fn send_stable<H>(&mut self, subject: &Subject, env: &mut Env<'_, H>, to: NodeSet) {
        self.has_sent_stable |= !to.is_empty();
        let verb = Verb::Stable(self.stable(self.decision.kind, subject, !subject.ballot.is_zero()));
        env.send(to, subject.request(verb));
    }

    /// Executes a blind write without a read round. Every voter must already have applied all its deps.
    pub(super) fn run_blind<H: Hooks>(subject: &mut Subject, env: &mut Env<'_, H>, decision: &Decision) -> Transition {
        invariant!(
            decision.kind == StableKind::Fast && !subject.txn_id.shape().fast_path.is_privileged(),
            "only a decision that needs no local journal record skips Stable"
        );
        env.note(Note::BlindWrite);
        if let Some(txn_trace) = &mut subject.txn_trace {
            txn_trace.follows(&decision.deps);
            txn_trace.execute_at = Some(decision.execute_at);
        }
        let data: Vec<(Key, Bytes)> = subject.scope.keys().iter().map(|key| (key.clone(), Bytes::default())).collect();
        env.slow_keys.executed(subject.scope.keys(), false);
        decision.conclude(subject, env, &data, true)
    }

    pub(super) fn stable(&self, kind: StableKind, subject: &Subject, with_txn: bool) -> Stable {
        let is_slow = kind == StableKind::Slow;
        Stable {
            kind,
            ballot: subject.ballot,
            execute_at: self.decision.execute_at,
            deps: if is_slow { Deps::NONE } else { self.decision.deps.clone() },
            txn: if with_txn { subject.txn.clone() } else { None },
            readers: self.readers.clone(),
        }
    }

    pub(super) fn on_reply<H: Hooks>(
        &mut self,
        subject: &mut Subject,
        env: &mut Env<'_, H>,
        from: NodeId,
        mut verb: ReplyVerb,
    ) -> Transition {
        if !env.config.topology.blames().is_empty()
            && let ReplyVerb::ReadOk(ReadOk { data, .. }) | ReplyVerb::SplitRead(SplitRead { data, .. }) = &mut verb
        {
            self.blamed.drop_withheld(env, &subject.groups, from, self.attempt, data);
        }
        match verb {
            ReplyVerb::ReadOk(read) if read.data.iter().map(|(key, _)| key).eq(subject.scope.keys()) => {
                return self.conclude(subject, env, &read.data);
            }
            ReplyVerb::EarlyRead(read) => return self.on_early_read(subject, env, from, read),
            ReplyVerb::SplitRead(read) if self.can_announce => return self.on_split_read(subject, env, read),
            ReplyVerb::ReadOk(read) => {
                self.data.extend(read.data);
                if subject.scope.keys().iter().all(|key| self.data.contains_key(key)) {
                    return self.run(subject, env);
                }
                // The replica may have ceased to serve some keys, or be blamed for them. The local one replies only after it
                // has stored the decision.
                self.can_announce = true;
                self.ask_another(subject, env, Some(from));
            }
            // The local replica may have stored this decision, or may have garbage-collected a different one.
            ReplyVerb::ReadSuperseded(_) if !self.can_announce => self.ask_whether_stored(subject, env),
            ReplyVerb::StableReply(StableReply { outcome: CommitOutcome::Superseded, .. }) if !self.can_announce => {
                return subject.preempted(env);
            }
            ReplyVerb::ReadSuperseded(_) => {
                let is_left = self.ask_another(subject, env, Some(from));
                // Every replica has applied the transaction, so another coordinator executed it.
                if !is_left {
                    return subject.preempted(env);
                }
            }
            ReplyVerb::StableReply(StableReply { outcome: CommitOutcome::Insufficient, .. }) => {
                self.send_full(subject, env, from);
            }
            ReplyVerb::StableReply(StableReply { outcome: CommitOutcome::Rejected, promised }) => {
                subject.heard_promise(promised);
                return subject.preempted(env);
            }
            ReplyVerb::StableReply(StableReply { outcome: CommitOutcome::Ok | CommitOutcome::AlreadyDone, .. })
                if !self.can_announce =>
            {
                self.can_announce = true;
                self.ask_another(subject, env, None);
                if self.attempt > 0 {
                    self.split(subject, env);
                }
            }
            _ => {}
        }
        Transition::Stay
    }

    /// Takes an early read that has been slower than the votes.
    fn on_early_read<H: Hooks>(
        &mut self,
        subject: &mut Subject,
        env: &mut Env<'_, H>,
        from: NodeId,
        read: EarlyRead,
    ) -> Transition {
        let Some(reads) = &mut self.early_reads else { return Transition::Stay };
        if !reads.is_valid(&read, env.hooks) {
            if reads.readers.remove(from) && self.readers.contains(from) {
                self.send_stable(subject, env, [from].into_iter().collect());
            }
            return Transition::Stay;
        }
        self.data.extend(read.data);
        let is_complete = subject.scope.keys().iter().all(|key| self.data.contains_key(key));
        if is_complete { self.run(subject, env) } else { Transition::Stay }
    }

    /// Asks the local replica to confirm that it stored the decision, without waiting for the read.
    fn ask_whether_stored<H: Hooks>(&self, subject: &Subject, env: &mut Env<'_, H>) {
        let stable = Stable { readers: NodeSet::new(), ..self.stable(self.decision.kind, subject, true) };
        env.send(self.readers.clone(), subject.request(Verb::Stable(stable)));
    }

    /// Sends Stable with the body and deps. On the fast path the local replica still gets the fast form, which it
    /// rejects if it has promised a recovery ballot.
    fn send_full<H: Hooks>(&mut self, subject: &Subject, env: &mut Env<'_, H>, to: NodeId) {
        self.has_sent_stable = true;
        let is_own_fast = self.decision.kind == StableKind::Fast && to == env.config.node;
        let kind = if is_own_fast { StableKind::Fast } else { StableKind::Full };
        let verb = Verb::Stable(self.stable(kind, subject, true));
        env.send([to].into_iter().collect(), subject.request(verb));
    }

    /// Adds a reader in each group that waits only for suspects.
    pub(super) fn on_suspicions<H: Hooks>(&mut self, subject: &Subject, env: &mut Env<'_, H>) -> Transition {
        for group in self.lacking(subject) {
            let Some(node) = env.better_reader(group, &self.readers) else { continue };
            if !self.can_announce {
                self.ask_whether_stored(subject, env);
                break;
            }
            self.add_reader(subject, env, node);
        }
        Transition::Stay
    }

    pub(super) fn on_timer<H: Hooks>(&mut self, subject: &mut Subject, env: &mut Env<'_, H>) -> Transition {
        if self.is_observing && subject.client.is_none() {
            return Transition::End;
        }
        if self.attempt > 0 {
            for key in subject.scope.keys().iter().filter(|key| !self.data.contains_key(key)) {
                env.slow_keys.mark(key, Delay::Blocked, env.now.mono);
            }
        }
        // A read may wait long for its deps, so retry for longer while a client is waiting.
        let attempts_max = env.config.attempts_max * if subject.client.is_some() { 8 } else { 2 };
        if self.attempt >= attempts_max {
            return subject.preempted(env);
        }
        self.attempt += 1;
        self.due = env.now.mono + subject.timeout(env, self.attempt.min(8));
        if !self.can_announce {
            self.ask_whether_stored(subject, env);
            return Transition::Stay;
        }
        self.ask_another(subject, env, None);
        for node in self.readers.iter().collect::<Vec<_>>() {
            self.send_full(subject, env, node);
        }
        self.split(subject, env);
        Transition::Stay
    }

    /// The voting groups that still lack data for some key.
    fn lacking<'a>(&self, subject: &'a Subject) -> Vec<&'a VotingGroup> {
        let lacks = |group: &&VotingGroup| group.keys.iter().any(|key| !self.data.contains_key(key));
        subject.groups.iter().filter(|group| !group.readers.is_empty()).filter(lacks).collect()
    }

    /// Adds a reader in each group that lacks data and, if given, contains `instead_of`. Returns false if a group has
    /// no replica left.
    fn ask_another<H: Hooks>(&mut self, subject: &Subject, env: &mut Env<'_, H>, instead_of: Option<NodeId>) -> bool {
        invariant!(self.can_announce, "a privileged decision is in the local journal before another node learns it");
        let mut has_another = true;
        for group in self.lacking(subject) {
            let has_reader = group.readers.count_in(&self.readers) > 0;
            if instead_of.is_some_and(|node| !group.readers.contains(node) && has_reader) {
                continue;
            }
            match env.next_reader(group, &self.readers, self.attempt) {
                Some(node) => self.add_reader(subject, env, node),
                // A blamed replica may be left for a later attempt.
                None => has_another &= !group.readers.without(&self.readers).is_empty(),
            }
        }
        has_another
    }

    fn add_reader<H: Hooks>(&mut self, subject: &Subject, env: &mut Env<'_, H>, node: NodeId) {
        env.note(Note::AnotherReader);
        self.readers.insert(node);
        self.send_full(subject, env, node);
    }

    pub(super) fn run<H: Hooks>(&mut self, subject: &mut Subject, env: &mut Env<'_, H>) -> Transition {
        let data: Vec<(Key, Bytes)> = std::mem::take(&mut self.data).into_iter().collect();
        self.conclude(subject, env, &data)
    }

    fn conclude<H: Hooks>(&self, subject: &mut Subject, env: &mut Env<'_, H>, data: &[(Key, Bytes)]) -> Transition {
        if !self.has_sent_stable {
            for _ in 0..subject.client_count() {
                env.note(Note::EarlyRead);
            }
        }
        env.slow_keys.executed(subject.scope.keys(), self.attempt > 0);
        self.decision.conclude(subject, env, data, !self.is_observing)
    }
}

impl Decision {
    /// Executes the transaction on `data`, answers the client, and if it `persists` sends the outcome to the replicas.
    fn conclude<H: Hooks>(
        &self,
        subject: &mut Subject,
        env: &mut Env<'_, H>,
        data: &[(Key, Bytes)],
        persists: bool,
    ) -> Transition {
        invariant!(data.len() >= subject.scope.keys().len(), "{} executes on the data of all its keys", subject.txn_id);
        let Some(txn) = &subject.txn else { return Transition::End };
        if !env.out.require_format(env.semantics, txn) {
            return Transition::End;
        }
        if persists && Computing::queue(subject, env, &txn.body, data) {
            return Computing::enter(env, Some(self.clone()), self.execute_at, data.to_vec());
        }
        let outcome = Arc::new(outcome_of(env.semantics, &txn.body, subject.txn_id, self.execute_at, data));
        self.announce(subject, env, outcome, persists)
    }

    /// The part of [`Self::conclude`] that follows the execution.
    pub(super) fn announce<H: Hooks>(
        &self,
        subject: &mut Subject,
        env: &mut Env<'_, H>,
        outcome: Arc<Outcome>,
        persists: bool,
    ) -> Transition {
        subject.applied(env, self.execute_at, &outcome, self.path);
        if !persists {
            return Transition::End;
        }
        Persisting::start(subject, env, self.execute_at, self.deps.clone(), outcome)
    }
}

/// Executes the transaction, or rejects it if its reads exceed the message size limit. The limit also applies to local
/// reads, so that a recovery on any node computes the same outcome.
pub fn outcome_of(semantics: &dyn Semantics, body: &Blob, id: TxnId, at: Timestamp, data: &[(Key, Bytes)]) -> Outcome {
    let read: usize = data.iter().map(|(_, bytes)| bytes.len()).sum();
    let limits = semantics.size_limits(body);
    if read > limits.read {
        let most = limits.read;
        // The text is part of the outcome, so a body that a release can execute keeps that release's.
        let why = if most == SizeLimits::STANDARD.read {
            format!("it reads more than {most} bytes; read fewer rows at a time")
        } else {
            format!("the transaction reads more than {most} bytes; read fewer rows or columns at a time")
        };
        return refusal(semantics, &why);
    }
    within_bounds(semantics, semantics.execute(body, id, at, data), limits.outcome)
}

fn refusal(semantics: &dyn Semantics, why: &str) -> Outcome {
    let Execution { writes, result } = semantics.refuse(why);
    Outcome { writes, result }
}

/// Replaces an outcome that is too large for the journal with a rejection. It would otherwise stop every node that
/// stores it.
fn within_bounds(semantics: &dyn Semantics, execution: Execution, most: usize) -> Outcome {
    let outcome = Outcome { writes: execution.writes, result: execution.result };
    let bytes = outcome.len_bytes();
    if bytes <= most {
        return outcome;
    }
    let why = format!(
        "its result and writes come to {bytes} bytes, more than the {most} one transaction may have; read or write less"
    );
    refusal(semantics, &why)
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::{PartitionReader, TableId};

    /// Test semantics whose rejections have result kind 7.
    struct Rejecting;

    impl Semantics for Rejecting {
        fn read(&self, _: &Blob, _: &Key, _: &mut dyn PartitionReader, _: Timestamp) -> Vec<u8> {
            Vec::new()
        }

        fn execute(&self, _: &Blob, _: TxnId, _: Timestamp, _: &[(Key, Bytes)]) -> Execution {
            Execution::default()
        }

        fn refuse(&self, why: &str) -> Execution {
            let result = Blob { kind: 7, version: 1, bytes: why.as_bytes().to_vec().into() };
            Execution { writes: Vec::new(), result }
        }
    }

    fn of_bytes(count: usize) -> Execution {
        Execution { writes: Vec::new(), result: Blob { kind: 1, version: 1, bytes: vec![0; count].into() } }
    }

    #[test]
    fn outcome_is_rejected_only_above_the_size_limit() {
        assert_eq!(within_bounds(&Rejecting, of_bytes(5000), 5000).len_bytes(), 5000);
        let refused = within_bounds(&Rejecting, of_bytes(5001), 5000);
        assert_eq!((refused.result.kind, refused.writes.len()), (7, 0));
        assert!(refused.len_bytes() < 1000);
    }

    #[test]
    fn read_data_is_rejected_only_above_the_size_limit() {
        let run = |size| {
            let data = [(Key::new(1, TableId(1), b"k"), vec![0; size].into())];
            outcome_of(&Rejecting, &Blob::default(), TxnId::default(), Timestamp::default(), &data).result.kind
        };
        assert_eq!((run(SizeLimits::STANDARD.read), run(SizeLimits::STANDARD.read + 1)), (0, 7));
    }
}
