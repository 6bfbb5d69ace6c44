//! Splits a bundle whose read is late, so that no member waits for a key that only the bundle has linked it to.
//!
//! The readers return each key as soon as it is ready. The coordinator executes the parts that have all their data, answers
//! their members, and sends that data to the replicas, which apply those parts. The bundle ends as any transaction does.
//!
//! A blocked bundle is split when it executes. No rule for forming bundles can exclude a key that is blocked only
//! later, or by a transaction that the coordinator has not seen.
//!
//! Replicas journal the data that a part has read, and not its outcome. The whole bundle then executes on the same
//! data, whichever replicas have applied which keys.
//!
//! A store that has the whole outcome and is blocked applies the ready keys by itself, after a quarter of `[timeouts]
//! progress_blocked_delay`. A node whose client waits for a member executes the member's part even while another node
//! coordinates the bundle. That also serves outcome lookups.

use super::execute::Executing;
use super::slow_keys::Delay;
use super::subject::Subject;
use super::{Env, Transition};
use protocol::bundle::{self, Bundle};
use protocol::message::{Split, SplitRead, Stable, StableKind, Verb};
use protocol::{Bytes, ClientOutcome, Hooks, Key, Mutant, NodeSet, Note, Waits, invariant};

/// The parts of a bundle that a coordination has executed.
#[derive(Debug)]
pub(super) struct Executed {
    data: Vec<(Key, Bytes)>,
    /// A bit for each of their members.
    members: u32,
    /// It has the results of those members.
    outcome: ClientOutcome,
}

impl Executing {
    /// Asks the readers for the keys that are ready, and repeats the executed parts for any replica that missed them.
    pub(super) fn split<H: Hooks>(&self, subject: &Subject, env: &mut Env<'_, H>) {
        if subject.can_split() {
            self.send_split(subject, env, self.readers.clone());
        }
    }

    fn send_split<H: Hooks>(&self, subject: &Subject, env: &mut Env<'_, H>, readers: NodeSet) {
        invariant!(self.can_announce, "a privileged decision is in the local journal before its bundle is split");
        let (to, data) = match &self.executed {
            Some(executed) => (subject.replicas(), executed.data.clone()),
            None => (readers.clone(), Vec::new()),
        };
        let stable = Stable { readers, ..self.stable(StableKind::Full, subject, true) };
        env.send(to, subject.request(Verb::Split(Split { stable, data })));
    }

    pub(super) fn on_split_read<H: Hooks>(
        &mut self,
        subject: &mut Subject,
        env: &mut Env<'_, H>,
        read: SplitRead,
    ) -> Transition {
        self.data.extend(read.data);
        let keys = subject.scope.keys();
        if keys.iter().all(|key| self.data.contains_key(key)) {
            return self.run(subject, env);
        }
        // If most keys wait, the whole shard is slow, and smaller bundles would make it slower.
        if 2 * read.waiting.len() <= keys.len() {
            for key in &read.waiting {
                env.slow_keys.mark(key, Delay::Slow, env.now.mono);
            }
        }
        let Some(txn) = &subject.txn else { return Transition::Stay };
        if !env.out.require_format(env.semantics, txn) {
            return Transition::End;
        }
        let Some(whole) = Bundle::open(&txn.body) else { return Transition::Stay };
        let data = if env.hooks.mutant(Mutant::SplitIgnoresLinks) {
            self.data.clone().into_iter().collect()
        } else {
            whole.complete_parts(keys, &self.data)
        };
        if data.len() <= self.executed.as_ref().map_or(0, |executed| executed.data.len()) {
            return Transition::Stay;
        }
        let has_data = |index: &u8| data.iter().any(|(key, _)| Some(key) == keys.get(usize::from(*index)));
        let complete = (0..u32::BITS).zip(whole.key_indices()).filter(|(_, own)| own.iter().all(has_data));
        let members = complete.fold(0, |members, (index, _)| members | 1 << index);
        let at = self.decision.execute_at;
        let result = bundle::execute_parts(env.semantics, &txn.body, (subject.txn_id, at), keys, &data).result;
        let outcome = ClientOutcome::Applied { result, path: self.decision.path, at, waits: Waits::default() };
        if self.executed.is_none() {
            env.note(Note::BundleSplit);
        }
        match subject.asked_member {
            Some(index) if has_member(members, index) => subject.answer(env, outcome.clone()),
            Some(_) => {}
            None => subject.answer_members(env, &outcome, members),
        }
        self.executed = Some(Box::new(Executed { data, members, outcome }));
        self.send_split(subject, env, NodeSet::new());
        Transition::Stay
    }

    /// An outcome of the bundle that has the result of the member at `index`, if its part has been executed.
    pub(super) fn outcome_with_member(&self, index: usize) -> Option<ClientOutcome> {
        let executed = self.executed.as_ref().filter(|executed| has_member(executed.members, index))?;
        Some(executed.outcome.clone())
    }
}

/// A client may look up any index.
fn has_member(members: u32, index: usize) -> bool {
    index < bundle::MEMBERS_MAX && members >> index & 1 == 1
}
