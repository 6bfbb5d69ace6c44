//! Fetches the rows of the shards that this node is becoming a replica of, one page at a time. Of a shard in
//! which it was fenced, it fetches only what differs.

use super::difference::Difference;
use super::interface::{Config, Effect, Job, Outbox, Outdated, Progress};
use crate::{Cluster, Rejoin};
use coordinator::Transfer;
use protocol::message::{EntriesCompared, EntriesFetched, EntryPosition, Message, Reply, ReplyVerb, Verb};
use protocol::{
    Blames, Distances, Effects, Hlc, Hooks, Micros, Mutant, NodeClock, NodeId, Now, Shard, StreamPace, invariant,
};

/// Comparing rows again after a restart is about this many times cheaper than receiving them again.
const COMPARISON_GAIN: u64 = 16;

/// The heartbeats for which a source may compare a page. It reads far more for that than for a plain one.
const COMPARISON_BEATS: u64 = 4;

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
    /// Set if the transfer fetches only what differs.
    difference: Option<Difference>,
    /// How much of that transfer is done, from 0 to 1, once a source has said so.
    share: Option<f64>,
    /// The first estimate of how much of all transfers is done, with its time.
    first_estimate: Option<(Micros, f64)>,
    /// The highest [`EntriesCompared::latest_below_floor`]; `None` if some rows came without it, or before a restart.
    latest_below_floor: Option<Hlc>,
    /// Whether the rows must be flushed before the next page.
    is_flush_due: bool,
    wait: Option<Wait>,
    /// The bytes received for this move. The other nodes take them for its progress, so a repeated page does not count.
    bytes: u64,
    /// The furthest that the move has come: its complete shards, and the position in the next ones.
    furthest: (usize, Option<EntryPosition>),
    /// The received bytes that are not flushed.
    unflushed: u64,
    pace: StreamPace,
    /// The nearest source is asked first.
    pub(super) distances: Distances,
}

impl Stream {
    pub(super) fn new(progress: Progress) -> Self {
        let is_fresh = progress.done.is_empty() && progress.partial.is_none();
        Self {
            latest_below_floor: is_fresh.then_some(Hlc(0)),
            saved: progress.clone(),
            progress,
            is_saved: true,
            transfer: None,
            difference: None,
            share: None,
            first_estimate: None,
            is_flush_due: false,
            wait: None,
            bytes: 0,
            furthest: (0, None),
            unflushed: 0,
            pace: StreamPace::default(),
            distances: Distances::default(),
        }
    }

    /// Stops unless the same move goes on.
    pub(super) fn adopt(&mut self, cluster: &Cluster) {
        let since = cluster.metadata.moving.as_ref().map(|moving| moving.since).unwrap_or_default();
        if since != self.progress.since {
            // A page of the last move must not arrive among those of the next.
            let wait = self.wait.filter(|wait| matches!(wait, Wait::Ingest(_)));
            let distances = std::mem::take(&mut self.distances);
            *self = Self { wait, distances, ..Self::new(Progress { since, ..Progress::default() }) };
        }
    }

    pub(super) fn shards(cluster: &Cluster, node: NodeId) -> impl Iterator<Item = &Shard> {
        cluster.topology.shards().iter().filter(move |shard| shard.latest().has_voter(node) && !shard.has_reader(node))
    }

    fn missing<'c>(&self, cluster: &'c Cluster, node: NodeId) -> impl Iterator<Item = &'c Shard> {
        Self::shards(cluster, node).filter(|shard| !self.progress.done.contains(&shard.range))
    }

    /// Whether the last move has brought this node the rows of some shard.
    pub(super) fn has_received(&self) -> bool {
        !self.progress.done.is_empty()
    }

    /// See [`crate::Status::streaming`].
    pub(super) fn counts(&self, cluster: &Cluster, node: NodeId) -> (u32, u32, u64) {
        let total = Self::shards(cluster, node).count();
        ((total - self.missing(cluster, node).count()) as u32, total as u32, self.bytes)
    }

    /// How much of all transfers is done, from 0 to 1. Shards count by their tokens.
    fn estimate(&self, cluster: &Cluster, node: NodeId) -> Option<f64> {
        let width = |range: &protocol::Range| range.end.0.abs_diff(range.start.map_or(i64::MIN, |at| at.0)) as f64;
        let current: f64 = self.transfer.as_ref()?.ranges().iter().map(width).sum();
        let missing: f64 = self.missing(cluster, node).map(|shard| width(&shard.range)).sum();
        let all: f64 = Self::shards(cluster, node).map(|shard| width(&shard.range)).sum();
        Some(1.0 - (missing - current * self.share?) / all.max(1.0))
    }

    /// See [`crate::Status::rejoin`].
    pub(super) fn rejoin(&self, now: Now, cluster: &Cluster, node: NodeId) -> Option<Rejoin> {
        let (began, first) = self.first_estimate?;
        let done = self.estimate(cluster, node)?;
        let seconds = (now.mono - began).0 as f64 / 1e6;
        let seconds_left = (done > first).then(|| (seconds * (1.0 - done) / (done - first)).ceil() as u64);
        Some(Rejoin { percent: (done * 100.0) as u8, seconds_left })
    }

    /// The durable progress, once all rows have arrived.
    pub(super) fn result(&self, cluster: &Cluster, node: NodeId) -> Option<&Progress> {
        invariant!(!self.is_saved || self.unflushed == 0, "saved progress covers only flushed rows");
        (self.is_saved && self.missing(cluster, node).next().is_none()).then_some(&self.progress)
    }

    pub(super) fn latest_below_floor(&self) -> Option<Hlc> {
        self.latest_below_floor
    }

    pub(super) fn advance(
        &mut self,
        (now, clock): (Now, &NodeClock),
        config: &Config,
        cluster: &Cluster,
        hooks: &impl Hooks,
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
            self.difference = self.next_difference(now, config, cluster);
            // The hashes do not show the pruning that an earlier attempt has left for the next flush. And no write from
            // below the floor may come from the buffer or the journal once its entry has been pruned.
            if self.difference.is_some() && !hooks.mutant(Mutant::ComparedBeforeFlush) {
                self.is_flush_due = true;
            }
        }
        if self.first_estimate.is_none() && self.share.is_some() {
            self.first_estimate = self.estimate(cluster, config.node).map(|done| (now.mono, done));
        }
        // The rows are flushed before the progress is saved, so that a restart never skips a page that it has lost.
        if self.is_flush_due || (!self.is_saved && (self.transfer.is_none() || self.unflushed >= config.stream_flush)) {
            self.wait = Some(Wait::Flush(out.start(Effect::Flush)));
        } else {
            self.ask((now, clock), config, cluster, out);
        }
    }

    fn ask(&mut self, (now, clock): (Now, &NodeClock), config: &Config, cluster: &Cluster, out: &mut Outbox) {
        let Some(transfer) = &mut self.transfer else { return };
        if let Some(difference) = &mut self.difference {
            transfer.set_timeout(Micros(config.heartbeat.0 * COMPARISON_BEATS));
            difference.hash_ahead((now, clock), config, out);
            if difference.hash_count().is_none() {
                return;
            }
        }
        if !self.pace.allows(now.mono + config.heartbeat) {
            return;
        }
        let mut effects = Effects::default();
        let peers = cluster.metadata.nodes().map(|(node, _)| node);
        transfer.ask(now, clock, &peers.collect(), &mut effects);
        for effect in effects.drain() {
            let protocol::Effect::Send { to, message: Message::Request(mut request) } = effect else { continue };
            if let (Some(difference), Verb::FetchEntries(fetch)) = (&self.difference, &request.verb) {
                request.verb = difference.narrow(fetch.clone());
            }
            out.push(Effect::Request(to, Message::Request(request)));
        }
    }

    /// The comparison for a new transfer, if the node may have stale rows of one of its shards.
    fn next_difference(&self, now: Now, config: &Config, cluster: &Cluster) -> Option<Difference> {
        let transfer = self.transfer.as_ref()?;
        let shards = || Self::shards(cluster, config.node).filter(|shard| transfer.ranges().contains(&shard.range));
        // The step that has retired their earlier placements has raised all these floors above every purge horizon.
        let floor = shards().map(|shard| shard.gc_floor).min()?;
        shards().any(|shard| shard.has_fenced(config.node)).then(|| Difference::new(transfer, floor, config, now))
    }

    /// The transfer of the first missing shard, and of all others that have the same sources.
    fn next_transfer(&self, cluster: &Cluster, node: NodeId) -> Option<Transfer> {
        let sources_of =
            |shard: &Shard| cluster.topology.blames().sources(shard.range, shard.latest().current.voters());
        let sources = sources_of(self.missing(cluster, node).next()?);
        invariant!(!sources.contains(node), "a new replica never streams from itself");
        let alike = self.missing(cluster, node).filter(|shard| sources_of(shard) == sources);
        let ranges: Vec<_> = alike.map(|shard| shard.range).collect();
        let resumed = self.progress.partial.clone().filter(|(known, _)| *known == ranges).map(|(_, key)| key);
        let mut sources: Vec<NodeId> = sources.iter().collect();
        // Receivers and successive transfers start at different sources, which spreads the reads.
        let first = (node.0 as usize + self.progress.done.len()) % sources.len();
        sources.rotate_left(first);
        sources.sort_by_key(|source| self.distances.to(*source));
        Some(Transfer::new(ranges, sources, self.progress.latest).resume_at(resumed))
    }

    pub(super) fn on_reply(
        &mut self,
        now: Now,
        (config, blames): (&Config, &Blames),
        (from, reply): (NodeId, Reply),
        hooks: &impl Hooks,
        out: &mut Outbox,
    ) {
        let Some(transfer) = &mut self.transfer else { return };
        let is_awaited = self.wait.is_none() && transfer.has_asked(reply.txn_id);
        let mut copied = Vec::new();
        let mut outdated = Outdated::default();
        let bytes = match (reply.verb, &mut self.difference) {
            (ReplyVerb::EntriesHashed(page), Some(difference)) => return difference.on_hashed(reply.txn_id, page),
            (ReplyVerb::EntriesFetched(page), None) if is_awaited => {
                let bytes = size_of_page(&page);
                transfer.take_entries(from, page, &mut copied);
                self.latest_below_floor = None;
                bytes
            }
            (ReplyVerb::EntriesCompared(mut compared), Some(difference)) if is_awaited => {
                let sent = difference.hash_count().unwrap_or(0) * size_of::<u64>();
                self.pace.charge(now.mono, sent as u64, config.stream_rate);
                // Even an empty page counts, because the other nodes take these bytes for the move's progress.
                let bytes = size_of_page(&compared.missing) + compared.found.len().max(1) as u64;
                transfer.take_purged_alike(from, std::mem::take(&mut compared.missing), &mut copied);
                outdated = difference.on_compared(&compared, transfer.next());
                // A blamed source may have lost a row of which this node has the last copy. The next check shows the row.
                outdated.entries.retain(|(key, _)| !blames.covers(from, key));
                self.latest_below_floor = self.latest_below_floor.map(|known| known.max(compared.latest_below_floor));
                self.unflushed += compared.bytes / COMPARISON_GAIN;
                let share = f64::from(compared.share) / f64::from(EntriesCompared::WHOLE);
                self.share = Some(share.max(self.share.unwrap_or(0.0)));
                bytes
            }
            _ => return,
        };
        if hooks.mutant(Mutant::StaleRowsKept) {
            outdated.entries.clear();
        } else if hooks.mutant(Mutant::OutdatedEntryLosesNewWrites) {
            outdated.floor = Hlc(u64::MAX);
        }
        let (position, latest) = transfer.position();
        self.progress.partial = position.map(|key| (transfer.ranges().to_vec(), key.clone()));
        self.progress.latest = latest;
        self.is_saved = false;
        if let Some((ranges, _)) = transfer.result() {
            self.progress.done.extend_from_slice(ranges);
            self.transfer = None;
            self.share = None;
        }
        let reached = (self.progress.done.len(), self.transfer.as_ref().and_then(Transfer::next).cloned());
        if reached > self.furthest {
            self.furthest = reached;
            self.bytes += bytes;
        }
        self.unflushed += bytes;
        self.pace.charge(now.mono, bytes, config.stream_rate);
        self.wait = Some(Wait::Ingest(out.start(|job| Effect::Ingest(job, outdated, copied))));
    }

    /// A flush or a save that fails is repeated. After a failed ingest the stream resumes from its durable progress.
    pub(super) fn on_done(&mut self, done: Job, has_succeeded: bool, out: &mut Outbox) {
        self.wait = match self.wait {
            Some(Wait::Ingest(job)) if job == done && has_succeeded => None,
            Some(Wait::Ingest(job)) if job == done => {
                let furthest = std::mem::take(&mut self.furthest);
                let distances = std::mem::take(&mut self.distances);
                *self =
                    Self { bytes: self.bytes, distances, furthest, pace: self.pace, ..Self::new(self.saved.clone()) };
                None
            }
            Some(Wait::Flush(job)) if job == done && has_succeeded => {
                self.is_flush_due = false;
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

fn size_of_page(page: &EntriesFetched) -> u64 {
    page.pieces
        .iter()
        .map(|piece| (piece.at.key.partition.len() + piece.at.name.len() + piece.bytes.len()) as u64)
        .sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::message::Piece;
    use protocol::{Ballot, Bytes, Epoch, Key, NoHooks, TableId};

    /// `move_stalled` is reported once the bytes of all nodes stand still.
    #[test]
    fn a_row_that_starts_again_is_no_progress() {
        let second = Micros::from_secs(1);
        let config = Config {
            node: NodeId(1),
            heartbeat: second,
            fence_after: second,
            stream_rate: 1,
            stream_flush: 1,
            copysets: None,
            sync_point: (second, second),
        };
        let now = Now { mono: second, wall: second };
        let clock = NodeClock::new(NodeId(1), Epoch(1), Hlc(1));
        clock.reserved(Hlc(u64::MAX / 4));
        let start = EntryPosition::start_of(Key::new(3, TableId(64), b"k"));
        let mut stream = Stream::new(Progress::default());
        stream.transfer = Some(Transfer::new(Vec::new(), vec![NodeId(2)], Hlc(1)));
        let bytes = [1, 2, 3, 4, 5, 5].map(|version| {
            let transfer = stream.transfer.as_mut().unwrap();
            let mut effects = Effects::default();
            transfer.ask(now, &clock, &[NodeId(2)].into_iter().collect(), &mut effects);
            let Some(protocol::Effect::Send { message: Message::Request(request), .. }) = effects.drain().next() else {
                panic!("no request");
            };
            let piece = Piece::of(transfer.next().unwrap_or(&start).clone(), &Bytes::copy_of(&[version; 30]), 9);
            let page = EntriesFetched { next: piece.rest(), pieces: vec![piece], ..EntriesFetched::default() };
            let reply = Reply { txn_id: request.txn_id, ballot: Ballot::ZERO, verb: ReplyVerb::EntriesFetched(page) };
            stream.wait = None;
            stream.on_reply(now, (&config, &Blames::default()), (NodeId(2), reply), &NoHooks, &mut Outbox::default());
            stream.bytes
        });
        assert_eq!(bytes, [10, 10, 10, 10, 10, 20]);
    }
}
