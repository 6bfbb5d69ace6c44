//! Adopts a newer topology while coordinations are active.
//!
//! A transaction keeps the voters of its id's epoch, with one exception: a node that is fenced, or whose move is
//! cancelled, ceases to vote in all epochs. The others may already have collected garbage without it, so even its
//! earlier replies must not count.

use super::inquire::Inquiring;
use super::subject::Subject;
use super::{Coordinator, CoordinatorConfig, Env, Phase, Transition};
use crate::tracker::Groups;
use protocol::{ClientOutcome, Effects, Epoch, Hooks, Key, Mutant, NodeClock, NodeSet, NotApplied, Now, Topology};
use std::sync::Arc;

/// The voting groups of a transaction on `keys` that began in `epoch`.
pub(super) fn groups<H: Hooks>(config: &CoordinatorConfig, hooks: &H, epoch: Epoch, keys: &[Key]) -> Groups {
    let mut groups = config.topology.voting_groups(epoch, keys);
    if hooks.mutant(Mutant::OneQuorumWhileMoving) {
        groups.retain(|group| !group.readers.is_empty());
    }
    match groups.into_inner() {
        Ok(one) => Arc::new(one),
        Err(several) => several.into_vec().into(),
    }
}

impl<H: Hooks> Coordinator<H> {
    pub(super) fn adopt(&mut self, turn: (Now, &NodeClock), out: &mut Effects, topology: Arc<Topology>) {
        let old = std::mem::replace(&mut self.config.topology, topology);
        if old.reshaped() == self.config.topology.reshaped() {
            return;
        }
        self.catch_up.start_over();
        let mut ids: Vec<_> = self.coordinations.iter().map(|(id, work)| (*id, work.subject.ballot)).collect();
        ids.sort_unstable();
        let mut listings = Vec::new();
        for id in ids {
            self.step(turn, out, id, |phase, subject, env| match phase {
                Phase::Locate(_) => Transition::Stay,
                // This read had its data before the change.
                Phase::Compute(read) if read.decision.is_none() => Transition::Stay,
                Phase::SyncPoint(_) => Transition::End,
                Phase::List(listing) => {
                    listings.extend(
                        subject.client.take().map(|request| (request, listing.list.clone(), listing.body.take())),
                    );
                    Transition::End
                }
                Phase::Range(read) => {
                    listings.extend(
                        subject.client.take().map(|request| (request, read.list.clone(), Some(read.body.clone()))),
                    );
                    Transition::End
                }
                Phase::NearRead(read) => read.fall_back(subject, env),
                Phase::Read(_) => {
                    if let Some(retry) = subject.arrive_again(env) {
                        env.retries.push(retry);
                    }
                    // The members of a bundle begin again apart.
                    subject.answer(env, ClientOutcome::NotApplied(NotApplied::Unavailable));
                    Transition::End
                }
                _ => regroup(phase, subject, env, &old),
            });
        }
        for (request, list, body) in listings {
            self.list(turn, out, request, list, body, false);
        }
    }
}

fn regroup<H: Hooks>(phase: &Phase, subject: &mut Subject, env: &mut Env<'_, H>, before: &Topology) -> Transition {
    let topology = &env.config.topology;
    let epoch = subject.txn_id.epoch();
    let old = std::mem::replace(&mut subject.groups, groups(env.config, env.hooks, epoch, subject.scope.keys()));
    let is_abandoned = topology.has_abandoned(subject.txn_id, subject.scope.keys());
    let is_newly_abandoned = is_abandoned && !before.has_abandoned(subject.txn_id, subject.scope.keys());
    if is_abandoned {
        // The new replica may also have another key of the transaction, and its reply would count for both.
        subject.drop_lost_groups(env, &subject.marked_keys(env));
    }
    let lost = old.iter().flat_map(|group| {
        group.nodes.iter().filter(|node| !group.keys.iter().all(|key| topology.votes(*node, epoch, key)))
    });
    subject.distrusted = subject.distrusted.union(&lost.collect::<NodeSet>());
    for key in subject.scope.keys() {
        let learners = before.learners(epoch, std::slice::from_ref(key));
        for node in learners.iter().filter(|node| !topology.votes(*node, epoch, key)) {
            subject.distrusted.insert(node);
        }
    }
    // The phase's tracker still has the old groups, so it may wait for a set of replicas that no longer exists.
    let is_stuck = old.iter().any(|group| subject.distrusted.count_in(&group.nodes) > group.max_failures());
    if subject.heard.count_in(&subject.distrusted) == 0 && !is_stuck && !is_newly_abandoned {
        return Transition::Stay;
    }
    match phase {
        Phase::Persist(_) => Transition::End,
        Phase::Inquire(_) => Transition::Enter(Phase::Inquire(Inquiring::start(subject, env))),
        _ => subject.recover(env),
    }
}
