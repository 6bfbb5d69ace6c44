//! Collects a page from each replica of a range for the copier of a change of mode, and merges them.

use super::context::{Context, Origin};
use super::coordinator::fail;
use super::{Effect, Failure, Outcome};
use protocol::{Micros, NodeSet};
use quorum_protocol::format::Format;
use quorum_protocol::merkle::Page;
use quorum_protocol::message::{Message, PageRequest};
use std::collections::BTreeMap;

struct Collecting {
    ticket: u64,
    required: usize,
    waiting: NodeSet,
    merged: Page,
    deadline: Micros,
}

/// The collections in flight, by the id of their request. The copier has one at a time.
#[derive(Default)]
pub(super) struct Pages(BTreeMap<u64, Collecting>);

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
        !self.0.is_empty()
    }

    pub(super) fn collect(&mut self, context: &mut Context, ticket: u64, replicas: NodeSet, request: PageRequest) {
        let required = replicas.len();
        let alive = replicas.iter().filter(|node| context.is_live(*node)).count();
        if alive < required {
            return fail(context, ticket, Failure::Unavailable { required, alive });
        }
        let id = context.next_id();
        let deadline = context.now.mono + context.config.timeout;
        context.send(replicas.clone(), Message::FetchPage { id, request });
        self.0.insert(id, Collecting { ticket, required, waiting: replicas, merged: Page::default(), deadline });
    }

    pub(super) fn on_page(&mut self, context: &mut Context, (from, id): Origin, page: Option<Page>) {
        let Some(mut collecting) = self.0.remove(&id) else { return };
        if collecting.waiting.contains(from) {
            let Some(page) = page else { return collecting.fail(context) };
            collecting.waiting.remove(from);
            collecting.merged = merge(collecting.merged, page);
        }
        if collecting.waiting.is_empty() {
            context.out.push(Effect::Answer(collecting.ticket, Outcome::Page(collecting.merged)));
        } else {
            self.0.insert(id, collecting);
        }
    }

    /// Stops waiting for replicas that are slow or have disconnected.
    pub(super) fn expire(&mut self, context: &mut Context) {
        for (id, collecting) in std::mem::take(&mut self.0) {
            if context.now.mono < collecting.deadline && collecting.waiting.iter().all(|node| context.is_live(node)) {
                self.0.insert(id, collecting);
            } else {
                collecting.fail(context);
            }
        }
    }
}
