//! Collects a page from each replica of a range for the copier of a change of mode, and merges them.

use super::context::{Context, Origin};
use super::coordinator::fail;
use super::{Effect, Failure, Outcome};
use protocol::{Micros, NodeSet, TableId};
use quorum_protocol::format::Format;
use quorum_protocol::merkle::Page;
use quorum_protocol::message::{Cause, Message, PageRequest, ROW_TOO_LARGE};
use std::collections::BTreeMap;

/// A page with an entry of this size may be late although its replica is well.
const LARGE_ENTRY_BYTES: usize = 4 << 20;

/// The longest wait for the pages of a table with such entries.
const LARGE_TIMEOUT_MAX: Micros = Micros::from_secs(60);

struct Collecting {
    ticket: u64,
    required: usize,
    waiting: NodeSet,
    merged: Page,
    table: TableId,
    began: Micros,
    deadline: Micros,
}

#[derive(Default)]
pub(super) struct Pages {
    /// By the id of their request. The copier has one at a time.
    collections: BTreeMap<u64, Collecting>,
    /// The id, the table and the start of the collections that have timed out within [`LARGE_TIMEOUT_MAX`].
    expired: Vec<(u64, TableId, Micros)>,
    /// The last table of which a large page has come too late, and how long its pages may take since.
    large_timeout: Option<(TableId, Micros)>,
}

impl Collecting {
    fn fail(self, context: &mut Context) {
        let received = self.required - self.waiting.len();
        fail(context, self.ticket, Failure::Timeout { required: self.required, received });
    }
}

/// Merges the pages of two replicas, as far as both reach.
fn merge(mut one: Page, mut other: Page) -> Page {
    one.end_at(other.next.as_ref());
    other.end_at(one.next.as_ref());
    one.entries.append(&mut other.entries);
    one.entries.sort_by(|first, second| first.0.cmp(&second.0));
    one.entries.dedup_by(|next, kept| {
        if next.0 == kept.0 && next.1 != kept.1 {
            kept.1 = Format::merged(kept.0.key.table, &kept.0.name, &kept.1, &next.1);
        }
        next.0 == kept.0
    });
    one
}

impl Pages {
    pub(super) fn is_busy(&self) -> bool {
        !self.collections.is_empty()
    }

    pub(super) fn collect(&mut self, context: &mut Context, ticket: u64, replicas: NodeSet, request: PageRequest) {
        let required = replicas.len();
        let alive = replicas.iter().filter(|node| context.is_live(*node)).count();
        if alive < required {
            return fail(context, ticket, Failure::Unavailable { required, alive });
        }
        let id = context.next_id();
        let table = request.from.key.table;
        let began = context.now.mono;
        let large_timeout = self.large_timeout.filter(|(of, _)| *of == table).map(|(_, timeout)| timeout);
        let deadline = began + context.config.timeout.max(large_timeout.unwrap_or_default());
        context.send(replicas.clone(), Message::FetchPage { id, request });
        let merged = Page::default();
        self.collections.insert(id, Collecting { ticket, required, waiting: replicas, merged, table, began, deadline });
    }

    /// Allows more time for a table whose rows take longer to send than a client may wait. No copy would succeed otherwise.
    fn on_late_page(&mut self, context: &Context, id: u64, page: Option<Page>) {
        let is_large = page.is_some_and(|page| page.entries.iter().any(|(_, value)| value.len() >= LARGE_ENTRY_BYTES));
        if is_large && let Some((_, table, began)) = self.expired.iter().find(|(of, ..)| *of == id) {
            let taken = context.now.mono - *began;
            self.large_timeout = Some((*table, LARGE_TIMEOUT_MAX.min(taken + taken)));
        }
    }

    pub(super) fn on_dropped(&mut self, context: &mut Context, (from, id): Origin, cause: Cause) {
        let is_awaited = self.collections.get(&id).is_some_and(|collecting| collecting.waiting.contains(from));
        if is_awaited && let Some(collecting) = self.collections.remove(&id) {
            match cause {
                Cause::Crowded => collecting.fail(context),
                Cause::TooLarge => fail(context, collecting.ticket, Failure::Invalid(ROW_TOO_LARGE)),
            }
        }
    }

    pub(super) fn on_page(&mut self, context: &mut Context, (from, id): Origin, page: Option<Page>) {
        let Some(mut collecting) = self.collections.remove(&id) else { return self.on_late_page(context, id, page) };
        if collecting.waiting.contains(from) {
            let Some(page) = page else { return collecting.fail(context) };
            collecting.waiting.remove(from);
            collecting.merged = merge(collecting.merged, page);
        }
        if collecting.waiting.is_empty() {
            context.out.push(Effect::Answer(collecting.ticket, Outcome::Page(collecting.merged)));
        } else {
            self.collections.insert(id, collecting);
        }
    }

    /// Stops waiting for replicas that are slow or have disconnected.
    pub(super) fn expire(&mut self, context: &mut Context) {
        self.expired.retain(|(.., began)| context.now.mono < *began + LARGE_TIMEOUT_MAX);
        for (id, collecting) in std::mem::take(&mut self.collections) {
            if context.now.mono < collecting.deadline && collecting.waiting.iter().all(|node| context.is_live(node)) {
                self.collections.insert(id, collecting);
            } else {
                self.expired.push((id, collecting.table, collecting.began));
                collecting.fail(context);
            }
        }
    }
}
