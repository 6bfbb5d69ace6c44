//! Has one replica of each shard read its pinned rows, and turns to another if that one cannot.

use crate::Point;
use crate::poll::{message, request_id, retry_pause};
use feed::Env;
use protocol::message::{ReadRange, Reply, ReplyVerb, SnapshotLoss, SnapshotRead, SnapshotReply, SnapshotStep};
use protocol::{Deps, Key, Micros, NodeId, NodeSet, Range, Shard, TxnId};
use std::collections::BTreeMap;

/// After this time a shard is read again. The first answer counts.
const READ_TIMEOUT: Micros = Micros::from_secs(1);

/// A replica that a check has blamed reads only after this time, unless no other can.
const BLAMED_WAIT: Micros = Micros::from_secs(3);

/// The wanted range of one shard.
pub(crate) struct Part {
    range: Range,
    /// The replicas that may hold the snapshot, each with the time at which it was last asked.
    readers: BTreeMap<NodeId, Option<Micros>>,
    /// The last request, until it is answered: its id, its recipient and its time.
    awaited: Option<(TxnId, NodeId, Micros)>,
    is_read: bool,
}

impl Part {
    pub(crate) fn new(shard: &Shard, range: Range) -> Self {
        let readers = shard.nodes().iter().filter(|node| shard.has_reader(*node)).map(|node| (node, None)).collect();
        Self { range, readers, awaited: None, is_read: false }
    }

    /// The part with only those of its readers that are among `nodes`.
    pub(crate) fn among(mut self, nodes: &NodeSet) -> Self {
        self.readers.retain(|node, _| nodes.contains(*node));
        self
    }
}

pub(crate) struct Readers {
    point: Point,
    named: Deps,
    /// The read of all parts.
    read: SnapshotRead,
    /// Sorted.
    parts: Vec<Part>,
    /// The indexes of the parts of each request that has no reply.
    requests: BTreeMap<TxnId, Vec<usize>>,
    /// The nodes that have just named writes. They are asked first.
    responsive: NodeSet,
    found: Vec<SnapshotReply>,
    loss: SnapshotLoss,
}

impl Readers {
    pub(crate) fn new(point: Point, named: Deps, read: SnapshotRead, parts: Vec<Part>, responsive: NodeSet) -> Self {
        Self {
            point,
            named,
            read,
            parts,
            requests: BTreeMap::new(),
            responsive,
            found: Vec::new(),
            loss: SnapshotLoss::Unknown,
        }
    }

    pub(crate) fn take(&mut self, from: NodeId, reply: Reply) {
        let Some(indexes) = self.requests.remove(&reply.txn_id) else { return };
        for index in &indexes {
            self.parts[*index].awaited.take_if(|(id, ..)| *id == reply.txn_id);
        }
        let ReplyVerb::SnapshotReply(answer) = reply.verb else { return };
        match answer {
            SnapshotReply::Lost(loss) => {
                self.loss = self.loss.max(loss);
                // After a move the replica may still hold some of the parts, which are now asked for one by one.
                if loss != SnapshotLoss::Moved || indexes.len() == 1 {
                    for index in indexes {
                        self.parts[index].readers.remove(&from);
                    }
                }
            }
            // An answer cannot be divided, and a part that counted twice would double a sum.
            SnapshotReply::Data(_) | SnapshotReply::Listed(_) | SnapshotReply::Range(_)
                if indexes.iter().all(|index| !self.parts[*index].is_read) =>
            {
                for index in indexes {
                    self.parts[index].is_read = true;
                }
                self.found.push(answer);
            }
            _ => {}
        }
    }

    /// Returns the answers once they cover all parts.
    pub(crate) fn advance<H>(
        &mut self,
        env: &mut Env<'_, H>,
        age: Micros,
    ) -> Option<Result<Vec<SnapshotReply>, SnapshotLoss>> {
        if self.parts.iter().all(|part| part.is_read) {
            return Some(Ok(std::mem::take(&mut self.found)));
        }
        let now = env.now.mono;
        let position = |node: NodeId| env.nodes.iter().position(|other| *other == node);
        let is_up = |node: NodeId| self.responsive.contains(node) || position(node).is_some();
        let mut assigned: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
        for (index, part) in self.parts.iter().enumerate().filter(|(_, part)| !part.is_read) {
            // A replica that is down has most likely lost its pins too.
            if part.readers.is_empty() || (age > READ_TIMEOUT && !part.readers.keys().any(|node| is_up(*node))) {
                return Some(Err(self.loss));
            }
            if part
                .awaited
                .is_some_and(|(_, node, sent)| now < sent + READ_TIMEOUT + env.distances.to(node) && is_up(node))
            {
                continue;
            }
            let able = part.readers.keys().copied().filter(|node| is_up(*node)).collect();
            let sources = if age < BLAMED_WAIT { env.topology.blames().sources(part.range, able) } else { able };
            // A near replica that is behind gets the time for a distant write to arrive.
            let farthest = env.distances.to_nearest(&sources, 1).max(Micros(age.0 / 6));
            let sources = sources.without(&env.distances.beyond(farthest));
            let due = part.readers.iter().filter(|(node, asked)| {
                sources.contains(**node) && asked.is_none_or(|asked| asked + retry_pause(age) <= now)
            });
            let best = due.min_by_key(|(node, asked)| {
                (
                    **asked,
                    env.distances.to(**node),
                    !self.responsive.contains(**node),
                    position(**node).unwrap_or(usize::MAX),
                )
            });
            if let Some((node, _)) = best {
                assigned.entry(*node).or_default().push(index);
            }
        }
        let parts_max = if self.loss >= SnapshotLoss::Moved { 1 } else { usize::MAX };
        for (node, indexes) in assigned {
            for indexes in indexes.chunks(parts_max) {
                self.ask(env, node, indexes);
            }
        }
        None
    }

    fn ask<H>(&mut self, env: &mut Env<'_, H>, node: NodeId, indexes: &[usize]) {
        let Some(id) = request_id(env) else { return };
        let ranges = Range::coalesce(indexes.iter().map(|index| self.parts[*index].range));
        let is_asked = |key: &Key| ranges.iter().any(|range| range.contains(key.routing));
        let asked_of = |keys: &[Key]| Vec::from_iter(keys.iter().filter(|key| is_asked(key)).cloned());
        let read = match &self.read {
            SnapshotRead::Keys(keys, body) => SnapshotRead::Keys(asked_of(keys), body.clone()),
            SnapshotRead::List(_, list) => SnapshotRead::List(ranges.clone(), list.clone()),
            SnapshotRead::Range(read) => {
                SnapshotRead::Range(ReadRange { ranges: ranges.clone(), keys: asked_of(&read.keys), ..read.clone() })
            }
        };
        let step = SnapshotStep::Read(self.point.at, self.named.slice(is_asked), read);
        env.out.push((node, message(id, self.point.id, step)));
        for index in indexes {
            self.parts[*index].awaited = Some((id, node, env.now.mono));
            self.parts[*index].readers.insert(node, Some(env.now.mono));
        }
        self.requests.insert(id, indexes.to_vec());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::message::SnapshotId;
    use protocol::{Blame, Blob, Epoch, Hlc, NoHooks, NodeClock, Now, Replicas, TableId, Topology};

    #[test]
    fn a_blamed_replica_reads_only_if_no_other_is_up_or_answers() {
        let all = [1, 2, 3].map(NodeId);
        let shard = Shard::new(Range::whole(3), Replicas::of(NodeSet::from_iter(all)));
        let mut map = Topology::of_shards(Epoch(1), vec![shard.clone()]).unwrap().map().clone();
        map.trust.blames.add(NodeId(1), TableId(64), Blame { group: 3, rows: None, since: Epoch(1) });
        let topology = Topology::new(map).unwrap();
        let clock = NodeClock::new(NodeId(1), Epoch(1), Hlc(0));
        clock.reserved(Hlc(u64::MAX / 4));
        for (up, age, reader) in [(3, Micros(0), 2), (1, Micros(0), 1), (3, BLAMED_WAIT, 1)] {
            let now = Now { mono: age, wall: age };
            let nodes = &all[..up];
            let mut env = Env {
                now,
                clock: &clock,
                topology: &topology,
                nodes,
                distances: protocol::Distances::NONE,
                hooks: &NoHooks,
                out: Vec::new(),
            };
            let point = Point { id: SnapshotId { number: 1, secret: 2 }, at: Hlc(1) };
            let read = SnapshotRead::Keys(Vec::new(), Blob::default());
            let parts = vec![Part::new(&shard, shard.range)];
            assert!(Readers::new(point, Deps::NONE, read, parts, NodeSet::new()).advance(&mut env, age).is_none());
            assert_eq!(Vec::from_iter(env.out.iter().map(|(node, _)| node.0)), [reader]);
        }
    }
}
