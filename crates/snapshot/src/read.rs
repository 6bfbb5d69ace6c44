//! One read of a snapshot: replicas name the writes below its time, and then one replica of each shard reads.
//!
//! An index query has the readers list the matching keys in between. A read of a range with an empty body ends there.

use crate::poll::Poll;
use crate::readers::{Part, Readers};
use crate::{Error, Point, Response};
use feed::Env;
use feed::coverage::{self, Keys};
use protocol::message::{
    KeysListed, ListKeys, RangeDeps, RangeRead, ReadRange, Reply, SnapshotLoss, SnapshotRead, SnapshotReply,
    SnapshotScope, SnapshotStep,
};
use protocol::{Blob, Epoch, Hooks, Key, Micros, NodeId, NodeSet, Range, RoutingKey, Shard, Topology};
use std::collections::BTreeSet;

pub(crate) struct Read {
    point: Point,
    scope: SnapshotScope,
    body: Blob,
    /// The replicas that are known to have all writes below the snapshot's time. With them, none need be named.
    pub(crate) holders: NodeSet,
    naming: Poll,
    named: RangeDeps,
    /// Present once the writes are named, with the epoch of the shards.
    readers: Option<(Epoch, Readers)>,
}

/// `None` if a key has no shard, because its keyspace is gone.
fn shards_of<'t>(topology: &'t Topology, keys: &[Key]) -> Option<Vec<&'t Shard>> {
    let indexes: BTreeSet<usize> = keys.iter().map(|key| topology.shard_index(key.routing)).collect::<Option<_>>()?;
    Some(indexes.into_iter().map(|index| &topology.shards()[index]).collect())
}

impl Read {
    pub(crate) fn new(point: Point, scope: SnapshotScope, body: Blob) -> Self {
        let mut named = scope.clone();
        // Few of the recently written keys match an index query, so they must not fill its page.
        if let SnapshotScope::Range(list) = &mut named
            && (list.index.take().is_some() || body.bytes.is_empty())
        {
            list.most = u32::MAX;
        }
        let naming = Poll::new(point.id, SnapshotStep::Name(point.at, named));
        Self { point, scope, body, holders: NodeSet::new(), naming, named: RangeDeps::default(), readers: None }
    }

    pub(crate) fn has_named(&self) -> bool {
        self.readers.is_some()
    }

    pub(crate) fn take(&mut self, from: NodeId, reply: Reply) {
        match &mut self.readers {
            Some((_, readers)) => readers.take(from, reply),
            None => self.naming.take(from, reply),
        }
    }

    pub(crate) fn advance<H: Hooks>(&mut self, env: &mut Env<'_, H>, age: Micros) -> Option<Result<Response, Error>> {
        self.readers.take_if(|(epoch, _)| *epoch < env.topology.reshaped());
        if self.readers.is_none()
            && let Err(error) = self.name(env)
        {
            return Some(Err(error));
        }
        let found = match self.readers.as_mut()?.1.advance(env, age)? {
            Ok(found) => found.into_iter().reduce(SnapshotReply::join),
            Err(_) if !self.holders.is_empty() => {
                self.holders = NodeSet::new();
                self.readers = None;
                return self.advance(env, age);
            }
            Err(loss) => return Some(Err(Error::Lost(loss))),
        };
        let found = match found {
            Some(SnapshotReply::Data(data)) => return Some(Ok(Response::Data(data))),
            Some(SnapshotReply::Listed(listed)) if self.body.bytes.is_empty() => listed.into(),
            Some(SnapshotReply::Listed(listed)) => {
                self.read_listed(env.topology, listed);
                return self.advance(env, age);
            }
            Some(SnapshotReply::Range(found)) => found,
            None => RangeRead::default(),
            Some(_) => return Some(Err(Error::Unavailable)),
        };
        Some(Ok(Response::Range(found.up_to(self.named.through.take()))))
    }

    /// Starts the readers once enough replicas have named their writes.
    fn name<H: Hooks>(&mut self, env: &mut Env<'_, H>) -> Result<(), Error> {
        let topology = env.topology;
        let shards = match &self.scope {
            SnapshotScope::Keys(keys) => shards_of(topology, keys).unwrap_or_default(),
            SnapshotScope::Range(list) => topology.shards_in(list.range).map(|(_, shard)| shard).collect(),
        };
        if shards.is_empty() {
            return Err(Error::Lost(SnapshotLoss::TableChanged));
        }
        self.named = RangeDeps::default();
        self.holders = self.holders.iter().filter(|node| env.nodes.contains(node)).collect();
        if !shards.iter().all(|shard| self.holders.iter().any(|node| shard.has_reader(node))) {
            self.holders = NodeSet::new();
        }
        if !self.holders.is_empty() || self.has_all_names(env, &shards)? {
            let read = match &self.scope {
                SnapshotScope::Keys(keys) => SnapshotRead::Keys(keys.clone(), self.body.clone()),
                SnapshotScope::Range(list) if list.index.is_some() || self.body.bytes.is_empty() => {
                    SnapshotRead::List(Vec::new(), list.clone())
                }
                SnapshotScope::Range(list) => self.range_read(list, Vec::new()),
            };
            self.start_readers(topology, &shards, read);
        }
        Ok(())
    }

    fn has_all_names<H: Hooks>(&mut self, env: &mut Env<'_, H>, shards: &[&Shard]) -> Result<bool, Error> {
        self.naming.ask(env, &shards.iter().fold(NodeSet::new(), |all, shard| all.union(&coverage::deciders(shard))));
        for answer in self.naming.answers.values() {
            if let SnapshotReply::Lost(loss) = answer {
                return Err(Error::Lost(*loss));
            }
        }
        let served = self.naming.served();
        let keys = match &self.scope {
            SnapshotScope::Keys(keys) => Keys::Listed(keys),
            SnapshotScope::Range(list) => Keys::Of(std::slice::from_ref(&list.table)),
        };
        let up = served.union(&env.nodes.iter().copied().collect());
        if shards.iter().any(|shard| coverage::why_stuck(shard, keys, &up, env.hooks).is_some()) {
            return Err(Error::Stuck);
        }
        if !shards.iter().all(|shard| coverage::suffices(shard, keys, &served, env.hooks)) {
            return Ok(false);
        }
        for answer in self.naming.answers.values() {
            if let SnapshotReply::Named(named) = answer {
                self.named = std::mem::take(&mut self.named).join(named.clone());
            }
        }
        Ok(true)
    }

    fn read_listed(&mut self, topology: &Topology, KeysListed { mut keys, is_all }: KeysListed) {
        let SnapshotScope::Range(list) = &self.scope else { unreachable!("only an index query lists keys") };
        let listed_through = keys.last().filter(|_| !is_all).cloned();
        self.named.through = self.named.through.take().into_iter().chain(listed_through).min();
        keys.retain(|key| self.named.through.as_ref().is_none_or(|last| key <= last));
        let shards = shards_of(topology, &keys).expect("the shards of a group cover the ring");
        let read = self.range_read(list, keys);
        self.start_readers(topology, &shards, read);
    }

    fn range_read(&self, list: &ListKeys, keys: Vec<Key>) -> SnapshotRead {
        SnapshotRead::Range(ReadRange {
            list: Box::new(list.clone()),
            ranges: Vec::new(),
            keys,
            named: RangeDeps { through: self.named.through.clone(), ..RangeDeps::default() },
            body: self.body.clone(),
            condition: None,
        })
    }

    fn start_readers(&mut self, topology: &Topology, shards: &[&Shard], read: SnapshotRead) {
        let parts = shards.iter().filter_map(|shard| Some(Part::new(shard, self.wanted_of(shard.range)?)));
        let parts = parts.map(|part| if self.holders.is_empty() { part } else { part.among(&self.holders) }).collect();
        let readers = Readers::new(self.point, self.named.deps.clone(), read, parts, self.naming.served());
        self.readers = Some((topology.epoch(), readers));
    }

    /// The part of a shard's `range` that the read reaches.
    fn wanted_of(&self, range: Range) -> Option<Range> {
        let SnapshotScope::Range(list) = &self.scope else { return Some(range) };
        let start = range.start.map(|token| RoutingKey { group: range.group, token });
        let is_reached = list.after.as_ref().is_none_or(|after| after.routing <= range.last())
            && self.named.through.as_ref().is_none_or(|last| start < Some(last.routing));
        is_reached.then(|| Range {
            start: range.start.max(list.range.start),
            end: range.end.min(list.range.end),
            ..range
        })
    }
}
