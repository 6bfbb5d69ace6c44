//! Opens a snapshot: pins the rows of the replicas, chooses the time, and has them vote above it.

use crate::poll::Poll;
use crate::{Error, Response};
use feed::Env;
use feed::coverage::{self, Keys};
use protocol::message::{SnapshotId, SnapshotReply, SnapshotStep};
use protocol::{Hlc, Hooks, Micros, Mutant, NodeSet, Range, Topology};
use std::collections::BTreeSet;

/// After this time the snapshot opens without the replication groups whose replicas are silent.
const ALL_GROUPS_WAIT: Micros = Micros::from_secs(2);

pub(crate) struct Open {
    id: SnapshotId,
    groups: BTreeSet<u8>,
    /// Chosen after the first round.
    at: Option<Hlc>,
    pub(crate) poll: Poll,
}

impl Open {
    pub(crate) fn new(id: SnapshotId, pin: SnapshotStep, groups: BTreeSet<u8>) -> Self {
        Self { id, groups, at: None, poll: Poll::new(id, pin) }
    }

    pub(crate) fn advance<H: Hooks>(&mut self, env: &mut Env<'_, H>, age: Micros) -> Option<Result<Response, Error>> {
        let nodes = self.replicas(env.topology);
        self.poll.ask(env, &nodes);
        let served = self.poll.served();
        let mut covered = self.covered(env, &served);
        let is_of_statements = self.id.is_of_statements();
        if is_of_statements && !served.is_empty() && env.hooks.mutant(Mutant::StatementSnapshotTrustsOneReplica) {
            covered.clone_from(&self.groups);
        }
        // Each further replica that holds the snapshot lets it survive a failure, but is not worth a longer round trip.
        let distance =
            if covered == self.groups { env.distances.farthest_of(&served) } else { env.distances.farthest() };
        // A statement starts again if it loses its snapshot, so it waits for no further replica at all.
        let is_enough = is_of_statements && covered == self.groups;
        if !is_enough && !self.poll.has_heard_all(env, distance) {
            return None;
        }
        if covered != self.groups {
            if self.poll.answers.values().any(|answer| *answer == SnapshotReply::Full) {
                return Some(Err(Error::Full));
            }
            // A keyspace that has lost its replicas must not keep a transaction from reading the others.
            let reachable = self.covered(env, &served.union(&env.nodes.iter().copied().collect()));
            if covered.is_empty() || (covered != reachable && age < ALL_GROUPS_WAIT) {
                return None;
            }
            self.groups = covered;
        }
        if let Some(at) = self.at {
            return Some(Ok(Response::Opened(at, self.groups.iter().copied().collect())));
        }
        // The snapshot judges expiry by its time, which must therefore not be in the past.
        let mut at = env.clock.read(env.now);
        for answer in self.poll.answers.values() {
            if let SnapshotReply::Pinned(highest) = answer
                && !env.hooks.mutant(Mutant::SnapshotTrustsClock)
            {
                at = at.max(Hlc(highest.0 + 1));
            }
        }
        self.at = Some(at);
        self.poll = Poll::new(self.id, SnapshotStep::Fix(at));
        self.poll.ask(env, &nodes);
        None
    }

    /// The nodes that pin their rows.
    fn replicas(&self, topology: &Topology) -> NodeSet {
        if !self.id.is_of_statements() {
            return topology.voters();
        }
        let shards = self.groups.iter().flat_map(|group| topology.shards_in(Range::whole(*group)));
        // During a move, the new replicas must answer too.
        shards.fold(NodeSet::new(), |all, (_, shard)| all.union(&shard.latest().voters()))
    }

    /// Each read has the writes at its own keys named by sufficient replicas, which have raised their floors.
    fn covered<H: Hooks>(&self, env: &Env<'_, H>, nodes: &NodeSet) -> BTreeSet<u8> {
        self.groups
            .iter()
            .copied()
            .filter(|group| coverage::suffices_in(env.topology, *group, Keys::NONE, nodes, env.hooks))
            .collect()
    }
}
