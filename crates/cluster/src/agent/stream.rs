//! Fetches the rows of the shards that this node is becoming a replica of, one page at a time.

use super::interface::{Config, Effect, Job, Outbox, Progress};
use crate::Cluster;
use coordinator::{Copied, Transfer};
use protocol::message::{Reply, ReplyVerb};
use protocol::{ClusterVersion, Effects, NodeClock, NodeId, Now, Shard, StreamPace, invariant};

/// What the stream waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Wait {
    Ingest(Job),
    Flush(Job),
    Save(Job),
}

pub(super) struct Stream {
    /// What has been ingested.
    progress: Progress,
    /// What is durable.
    saved: Progress,
    /// Whether `progress` is durable.
    is_saved: bool,
    transfer: Option<Transfer>,
    wait: Option<Wait>,
    /// The bytes received for this move, and how many of them are not flushed.
    bytes: u64,
    unflushed: u64,
    pace: StreamPace,
}

impl Stream {
    pub(super) fn new(progress: Progress) -> Self {
        Self {
            saved: progress.clone(),
            progress,
            is_saved: true,
            transfer: None,
            wait: None,
            bytes: 0,
            unflushed: 0,
            pace: StreamPace::default(),
        }
    }

    /// Stops unless the same move goes on.
    pub(super) fn adopt(&mut self, cluster: &Cluster) {
        let since = cluster.metadata.moving.as_ref().map(|moving| moving.since).unwrap_or_default();
        if since != self.progress.since {
            *self = Self::new(Progress { since, ..Progress::default() });
        }
    }

    fn shards(cluster: &Cluster, node: NodeId) -> impl Iterator<Item = &Shard> {
        cluster.topology.shards().iter().filter(move |shard| shard.latest().has_voter(node) && !shard.has_reader(node))
    }

    fn missing<'c>(&self, cluster: &'c Cluster, node: NodeId) -> impl Iterator<Item = &'c Shard> {
        Self::shards(cluster, node).filter(|shard| !self.progress.done.contains(&shard.range))
    }

    /// See [`crate::Status::streaming`].
    pub(super) fn counts(&self, cluster: &Cluster, node: NodeId) -> (u32, u32, u64) {
        let total = Self::shards(cluster, node).count();
        ((total - self.missing(cluster, node).count()) as u32, total as u32, self.bytes)
    }

    /// The durable progress, once all rows have arrived.
    pub(super) fn result(&self, cluster: &Cluster, node: NodeId) -> Option<&Progress> {
        invariant!(!self.is_saved || self.unflushed == 0, "saved progress covers only flushed rows");
        (self.is_saved && self.missing(cluster, node).next().is_none()).then_some(&self.progress)
    }

    pub(super) fn advance(
        &mut self,
        (now, clock): (Now, &NodeClock),
        config: &Config,
        cluster: &Cluster,
        out: &mut Outbox,
    ) {
        // The sources have applied every transaction that this node has no part in only once the older placements are gone.
        if self.wait.is_some()
            || cluster.metadata.moving.is_none()
            || Self::shards(cluster, config.node).any(|shard| shard.placements.len() > 1)
        {
            return;
        }
        if self.transfer.is_none() {
            self.transfer = self.next_transfer(cluster, config.node);
        }
        // The rows are flushed before the progress is saved, so that a restart never skips a page that it has lost.
        if !self.is_saved && (self.transfer.is_none() || self.unflushed >= config.stream_flush) {
            self.wait = Some(Wait::Flush(out.start(Effect::Flush)));
        } else if let Some(transfer) = &mut self.transfer
            && self.pace.allows(now.mono + config.heartbeat)
        {
            let mut effects = Effects::default();
            let peers = cluster.metadata.nodes().map(|(node, _)| (node, ClusterVersion::LATEST));
            transfer.ask(now, clock, &peers.collect(), &mut effects);
            for effect in effects.drain() {
                if let protocol::Effect::Send { to, message } = effect {
                    out.push(Effect::Request(to, message));
                }
            }
        }
    }

    /// The transfer of the first missing shard, and of all others that have the same sources.
    fn next_transfer(&self, cluster: &Cluster, node: NodeId) -> Option<Transfer> {
        let sources = self.missing(cluster, node).next()?.latest().current.voters();
        invariant!(!sources.contains(node), "a new replica never streams from itself");
        let alike = self.missing(cluster, node).filter(|shard| shard.latest().current.voters() == sources);
        let ranges: Vec<_> = alike.map(|shard| shard.range).collect();
        let resumed = self.progress.partial.clone().filter(|(known, _)| *known == ranges).map(|(_, key)| key);
        let mut sources: Vec<NodeId> = sources.iter().collect();
        // Receivers and successive transfers start at different sources, which spreads the reads.
        let first = (node.0 as usize + self.progress.done.len()) % sources.len();
        sources.rotate_left(first);
        Some(Transfer::new(ranges, sources, self.progress.latest).resume_at(resumed))
    }

    pub(super) fn on_reply(&mut self, now: Now, config: &Config, (from, reply): (NodeId, Reply), out: &mut Outbox) {
        let transfer = self.transfer.as_mut().filter(|transfer| transfer.has_asked(reply.txn_id));
        let Some(transfer) = transfer else { return };
        let ReplyVerb::EntriesFetched(page) = reply.verb else { return };
        if self.wait.is_some() {
            return;
        }
        let bytes =
            page.pieces.iter().map(|piece| piece.at.key.partition.len() + piece.at.name.len() + piece.bytes.len());
        let bytes = bytes.sum::<usize>() as u64;
        let mut copied = Vec::new();
        transfer.take_entries(from, page, &mut copied);
        let (position, latest) = transfer.position();
        self.progress.partial = position.map(|key| (transfer.ranges().to_vec(), key.clone()));
        self.progress.latest = latest;
        self.is_saved = false;
        if let Some((ranges, _)) = transfer.result() {
            self.progress.done.extend_from_slice(ranges);
            self.transfer = None;
        }
        self.bytes += bytes;
        self.unflushed += bytes;
        self.pace.charge(now.mono, bytes, config.stream_rate);
        let entries = copied.into_iter().filter_map(|copied| match copied {
            Copied::Entry(key, entry) => Some((key, entry)),
            Copied::Partition(..) => None,
        });
        self.wait = Some(Wait::Ingest(out.start(|job| Effect::Ingest(job, entries.collect()))));
    }

    /// A flush or a save that fails is repeated. After a failed ingest the stream resumes from its durable progress.
    pub(super) fn on_done(&mut self, done: Job, has_succeeded: bool, out: &mut Outbox) {
        self.wait = match self.wait {
            Some(Wait::Ingest(job)) if job == done && has_succeeded => None,
            Some(Wait::Ingest(job)) if job == done => {
                *self = Self { bytes: self.bytes, pace: self.pace, ..Self::new(self.saved.clone()) };
                None
            }
            Some(Wait::Flush(job)) if job == done && has_succeeded => {
                Some(Wait::Save(out.start(|job| Effect::SaveProgress(job, self.progress.clone()))))
            }
            Some(Wait::Flush(job)) if job == done => None,
            Some(Wait::Save(job)) if job == done => {
                if has_succeeded {
                    self.saved = self.progress.clone();
                }
                self.is_saved = has_succeeded;
                self.unflushed = 0;
                None
            }
            other => other,
        };
    }
}
