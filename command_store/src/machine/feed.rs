//! A store's part in the feed: it resolves times, and refuses writes that would leave no change. `feed::coverage` has
//! the argument.

use super::{CommandStore, ReplyTo, Turn};
use crate::watermarks;
use protocol::message::{PreAccept, ReadResolved, ResolvedPage};
use protocol::{
    ChangeLog, DroppedTables, Effect, Hlc, Hooks, Key, Micros, Mutant, Range, RowQuery, TableId, TxnId, TxnKind,
    first_time_at,
};
use std::sync::Arc;

/// How long writes without a change may still start on a table that has become captured. Coordinators learn of the
/// schema meanwhile, so that clients see no refusals.
const GRACE: Micros = Micros::from_secs(1);

/// The tables whose writes must be captured.
#[derive(Default)]
pub(super) struct Capture {
    /// Sorted.
    tables: Vec<TableId>,
    /// The version of the schema that has them; `None` until the store has learned of any.
    pub(super) version: Option<u64>,
    /// No write that evades the capture and has the store's support has a higher id.
    evaded_through: Hlc,
    /// A newer version with further tables, and when it takes effect.
    pending: Option<(Micros, u64, Vec<TableId>)>,
}

impl Capture {
    fn has(&self, table: TableId) -> bool {
        self.tables.binary_search(&table).is_ok()
    }
}

impl<H: Hooks> CommandStore<H> {
    pub(super) fn learn_captured(&mut self, now: Micros, schema: &DroppedTables) {
        let capture = &mut self.capture;
        capture.tables.retain(|table| schema.captured.binary_search(table).is_ok());
        if capture.tables.len() == schema.captured.len() {
            capture.version = Some(schema.version);
            capture.pending = None;
            return;
        }
        // A store that has just started may have enforced these tables before.
        let due = if capture.version.is_none() { now } else { now + GRACE };
        let due = capture.pending.as_ref().map_or(due, |(earlier, ..)| *earlier);
        capture.pending = Some((due, schema.version, schema.captured.clone()));
        self.enforce_captured(now);
    }

    pub(super) fn enforce_captured(&mut self, now: Micros) {
        if let Some((_, version, tables)) = self.capture.pending.take_if(|(due, ..)| *due <= now) {
            self.capture.tables = tables;
            self.capture.version = Some(version);
            self.capture.evaded_through = self.drain.highest;
        }
    }

    /// Whether the coordinator has bound this write before it knew that one of its tables is captured.
    pub(super) fn evades_capture(&self, id: TxnId, keys: &[Key], pre_accept: &PreAccept) -> bool {
        !self.capture.tables.is_empty()
            && id.kind() == TxnKind::Write
            && self.semantics.evades_capture(&pre_accept.txn.body, keys, &|table| self.capture.has(table))
    }

    /// The floor covers all ranges, but its journal record must name a `range`.
    pub(super) fn raise_vote_floor(&mut self, turn: &mut Turn<'_>, range: Range, floor: Hlc) {
        if self.watermarks.raise_vote_floor(floor) {
            let id = watermarks::record_id(self.config.node, floor);
            turn.out.append(id, watermarks::diff(&[range], floor, watermarks::VOTE_RECORD));
        }
    }

    /// No execution time that the store has voted for, accepted or has in its rows is later.
    pub(super) fn highest_time(&self) -> Hlc {
        self.latest_write.max(self.drain.highest_time).max(self.watermarks.max_in_rows())
    }

    pub(super) fn on_read_resolved(&mut self, turn: &mut Turn<'_>, reply_to: ReplyTo, mut read: ReadResolved) {
        // The requester's clock may be ahead, and votes would carry its time to the other nodes.
        let close = read.close.min(turn.hlc.read(turn.now));
        let ranges = &read.fetch.ranges;
        self.raise_vote_floor(turn, ranges[0], close);
        let topology = Arc::clone(&self.config.topology);
        let shards = || ranges.iter().flat_map(|range| topology.shards_in(*range));
        let now = turn.hlc.read(turn.now);
        let first_open = shards().filter_map(|(index, _)| self.first_open(index, &read.tables, now)).min();
        let first_open = first_open.filter(|_| !self.hooks.mutant(Mutant::FeedPassesUnfinished));
        let resolved = self.watermarks.vote_floor().min(first_open.unwrap_or(Hlc(u64::MAX)));
        let is_drained = first_open.is_none_or(|first| first > self.capture.evaded_through);
        let state = ResolvedPage {
            resolved,
            highest: self.highest_time(),
            enforced: self.capture.version.filter(|_| is_drained).unwrap_or(0),
            ..ResolvedPage::default()
        };
        let is_moving = shards().any(|(_, shard)| shard.is_moving());
        let horizon = if is_moving { Hlc(0) } else { self.watermarks.gc_before_in(ranges) };
        if let Some((log, _)) = ChangeLog::of(&read.until) {
            read.until = read.until.min(log.position(first_time_at(resolved)));
        } else if !self.hooks.mutant(Mutant::SnapshotReadsStaleRows) {
            // A returning replica may have rows whose deletion it has missed. The current replicas have all writes.
            let node = self.config.node;
            read.fetch.ranges.retain(|range| !topology.shards_in(*range).any(|(_, shard)| shard.has_fenced(node)));
        }
        // Each store of the node fills its share of the page.
        read.bytes = read.bytes.div_ceil(self.config.slices.count().into());
        let query = RowQuery::Resolved {
            requester: reply_to.requester(),
            read: Box::new(read),
            state: Box::new(state),
            horizon,
        };
        turn.out.push(Effect::QueryRows(query));
    }
}
