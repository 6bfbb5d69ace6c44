//! A replica's part in a table's change of mode: it refuses the converted and the fenced tokens, and serves pages.
//!
//! The checks do not depend on what the coordinator knows or on its consistency level. A frozen range is fenced only once
//! the copier asks for it, so that the writes that were in flight at the freeze still succeed. The fence is in memory, so a
//! replica also fences every frozen range whenever it may have missed or forgotten that request.

use super::context::{Context, Origin};
use super::{Done, Effect};
use protocol::message::{FetchEntries, ListKeys};
use protocol::{Range, TableId, Token};
use quorum_protocol::hardened::Mutant;
use quorum_protocol::message::{Message, PageRequest, Status};
use std::collections::BTreeMap;

/// The most pages that a replica reads at once. A cluster usually has one copier, which asks for one.
const PAGES_MAX: usize = 4;

/// For each table, the last step that has fenced a range, and the end of that.
pub(super) type Fences = BTreeMap<TableId, (u64, Token)>;

/// The requests for pages that wait for the store, by ticket.
#[derive(Debug, Default)]
pub(super) struct PageServer(BTreeMap<u64, Origin>);

impl Context {
    /// Fails if a request for the tokens of `table` from `first` on must be refused.
    pub(super) fn check_fence(&self, table: TableId, first: Token) -> Result<(), Status> {
        let known = self.tables.get(&table);
        let change = known.and_then(|known| known.change);
        if change.is_some_and(|change| Some(first) <= change.converted) {
            return Err(Status::Outdated);
        }
        let is_fenced =
            |(step, through): &(u64, Token)| first <= *through && change.is_none_or(|change| change.step <= *step);
        // A node that has lost its disk may have lost a fence and the schema with it.
        let may_have_forgotten = known.is_none() && self.refills.is_unconfirmed(false);
        // A range may thaw, so a hint is worth sending again.
        if may_have_forgotten || self.fences.get(&table).is_some_and(is_fenced) { Err(Status::Busy) } else { Ok(()) }
    }

    /// Whether `list` must be refused for any of its tokens.
    pub(super) fn fences_off(&self, list: &ListKeys) -> bool {
        let start = list.range.start.map_or(i64::MIN, |start| start.0.saturating_add(1));
        let after = list.after.as_ref().map_or(i64::MIN, |after| after.routing.token.0);
        self.check_fence(list.table, Token(start.max(after))).is_err()
    }

    /// Fences every range that the schema has frozen. Call it after a start, and when the placement changes.
    pub(super) fn fence_frozen_ranges(&mut self) {
        if self.crypto.has(Mutant::FenceForgotten) {
            return;
        }
        let frozen = self.tables.iter().filter_map(|(id, table)| {
            let change = table.change?;
            Some((*id, (change.step, change.frozen?.through)))
        });
        let frozen = Fences::from_iter(frozen);
        self.add_fences(&frozen);
    }

    /// Keeps the later fence of each table that is still a quorum table.
    pub(super) fn add_fences(&mut self, others: &Fences) {
        self.fences.retain(|table, _| self.tables.get(table).is_some_and(|known| known.is_quorum));
        for (table, other) in others {
            let own = self.fences.entry(*table).or_insert(*other);
            *own = (*own).max(*other);
        }
    }
}

impl PageServer {
    pub(super) fn serve(&mut self, context: &mut Context, origin: Origin, request: PageRequest) {
        let PageRequest { from, range, reshaped, step } = request;
        let table = from.key.table;
        let change = context.tables.get(&table).and_then(|table| table.change);
        let frozen = change.and_then(|change| Some((change.step, change.frozen?.through)));
        let is_frozen = |step| frozen.is_some_and(|(of, through)| of == step && range.end <= through);
        let topology = &context.config.topology;
        let own = topology.shards_in(range).filter(|(_, shard)| shard.nodes().contains(context.config.id));
        let ranges = Vec::from_iter(own.map(|(_, shard)| Range {
            start: shard.range.start.max(range.start),
            end: shard.range.end.min(range.end),
            ..range
        }));
        let is_placed = topology.reshaped() == reshaped && !ranges.is_empty();
        if !is_placed || !context.serves_plain(table) || !step.is_none_or(is_frozen) || self.0.len() >= PAGES_MAX {
            return context.send_to(origin.0, Message::Page { id: origin.1, page: None });
        }
        if let Some(fence) = frozen.filter(|_| step.is_some() && !context.crypto.has(Mutant::PageNotFenced)) {
            // Every slice has the fence before the scan passes through its queue.
            context.add_fences(&Fences::from([(table, fence)]));
            context.has_new_view = true;
        }
        let ticket = context.next_id();
        self.0.insert(ticket, origin);
        context.out.push(Effect::Scan(ticket, table, FetchEntries { ranges, from: Some(from) }));
    }

    pub(super) fn waits_for(&self, ticket: u64) -> bool {
        self.0.contains_key(&ticket)
    }

    pub(super) fn on_done(&mut self, context: &mut Context, ticket: u64, done: Done) {
        let Some((copier, id)) = self.0.remove(&ticket) else { return };
        let page = if let Done::Scanned(page) = done { Some(page) } else { None };
        context.send_to(copier, Message::Page { id, page });
    }
}
