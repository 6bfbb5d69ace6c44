//! Reads from the nearest replicas alone, for a caller that checks the result in a later transaction.
//!
//! A replica returns a key only if it has applied all writes that it knows there. It may not know the latest ones, and
//! the keys are read at different times. If a key is missing, the read runs again as an ordinary one.

use super::queues::Arrival;
use super::stopwatch::Stopwatch;
use super::subject::Subject;
use super::{Coordinator, Env, Phase, Transition, ephemeral, reshape};
use protocol::message::{GetEphemeralReadDeps, ReplyVerb, Verb};
use protocol::{
    Bytes, Cardinality, Effects, Hooks, Key, Micros, NodeClock, NodeId, NodeSet, Note, Now, Route, Txn, TxnKind,
    TxnShape, VotingGroup, bundle, invariant,
};
use std::collections::BTreeMap;

/// The phase that waits for the data.
#[derive(Debug)]
pub(super) struct NearRead {
    /// The ordinary read that takes its place if it fails.
    fallback: Option<Arrival>,
    awaited: NodeSet,
    data: BTreeMap<Key, Bytes>,
    pub(super) due: Micros,
}

impl<H: Hooks> Coordinator<H> {
    /// Starts a near read if that saves time, and otherwise an ordinary one.
    pub(super) fn arrive_near(&mut self, turn: (Now, &NodeClock), out: &mut Effects, mut arrival: Arrival) {
        invariant!(arrival.kind != TxnKind::Write, "a near read has no effect");
        arrival.keys.sort_unstable();
        arrival.keys.dedup();
        let cardinality = if arrival.keys.len() == 1 { Cardinality::One } else { Cardinality::Any };
        let shape = TxnShape { kind: TxnKind::EphemeralRead, cardinality, ..TxnShape::default() };
        let id = if self.is_nearer_than_quorum(&arrival.keys) { self.config.current_id(turn, shape) } else { None };
        let Some(id) = id else { return self.arrive(turn, out, arrival) };
        let groups = reshape::groups(&self.config, &self.hooks, id.epoch(), &arrival.keys);
        let route = Route::of_keys(arrival.keys.clone(), &arrival.keys[0]);
        let txn = Txn { body: arrival.body.clone() };
        let mut subject = Subject::live(id, route, txn, groups, arrival.request, arrival.deadline);
        subject.txn_trace.clone_from(&arrival.txn_trace);
        subject.stopwatch = Stopwatch::start(arrival.arrived_at, turn.0.mono);
        self.live_count += 1;
        self.open(turn, out, subject, |subject, env| Phase::NearRead(Box::new(NearRead::start(subject, env, arrival))));
    }

    fn is_nearer_than_quorum(&self, keys: &[Key]) -> bool {
        let distances = self.laggards.distances();
        let topology = &self.config.topology;
        // A store reads several keys without a record only as many as a bundle has.
        if distances.is_empty()
            || !(1..=bundle::KEYS_MAX).contains(&keys.len())
            || self.live_count >= self.config.active_max
            || !self.is_placed(keys)
            || !topology.blames().at(keys).is_empty()
        {
            return false;
        }
        let groups = topology.voting_groups(topology.epoch(), keys);
        let slow = &self.laggards.suspicions().slow_readers;
        let to_reader = |group: &VotingGroup| distances.to_nearest(&group.readers.without(slow), 1);
        let to_quorum = |group: &VotingGroup| distances.to_nearest(&group.nodes, group.slow_quorum());
        groups.iter().map(to_reader).max() < groups.iter().map(to_quorum).max()
    }
}

impl NearRead {
    fn start<H: Hooks>(subject: &Subject, env: &mut Env<'_, H>, arrival: Arrival) -> Self {
        let nearest = |group: &VotingGroup| env.by_preference(&group.readers, &[], subject.txn_id).first().copied();
        let awaited: NodeSet = subject.groups.iter().filter_map(nearest).collect();
        for reader in awaited.iter() {
            let get = GetEphemeralReadDeps { txn: Txn { body: arrival.body.clone() }, reader };
            env.send(NodeSet::from_iter([reader]), subject.request(Verb::GetEphemeralReadDeps(get)));
        }
        let wait =
            env.laggards.late_threshold(env.config.slow_pre_accept) + env.laggards.distances().farthest_of(&awaited);
        Self { fallback: Some(arrival), awaited, data: BTreeMap::new(), due: env.now.mono + wait }
    }

    pub(super) fn on_reply<H: Hooks>(
        &mut self,
        subject: &mut Subject,
        env: &mut Env<'_, H>,
        from: NodeId,
        verb: ReplyVerb,
    ) -> Transition {
        if !self.awaited.remove(from) {
            return Transition::Stay;
        }
        if let ReplyVerb::EphemeralReadDeps(named) = verb {
            self.data.extend(named.data.unwrap_or_default());
        }
        if self.data.keys().eq(subject.scope.keys()) {
            env.note(Note::NearRead);
            return ephemeral::finish(subject, env, std::mem::take(&mut self.data).into_iter().collect(), None);
        }
        if self.awaited.is_empty() { self.fall_back(subject, env) } else { Transition::Stay }
    }

    pub(super) fn fall_back<H>(&mut self, subject: &Subject, env: &mut Env<'_, H>) -> Transition {
        if subject.client.is_some() {
            env.retries.extend(self.fallback.take());
        }
        Transition::End
    }
}
