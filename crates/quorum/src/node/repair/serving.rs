//! Answers a peer's comparison with the root of a page, or with the entries that differ.

use super::{Repair, scan};
use crate::node::context::{Context, Origin};
use crate::node::{Culprit, Done, Effect};
use hardened_server::{Audit, Audited};
use protocol::message::{EntryPosition, FetchEntries};
use protocol::{Micros, NodeId, Range};
use quorum_protocol::hardened::{Mode, Policy};
use quorum_protocol::merkle::LEAVES;
use quorum_protocol::message::{Digest, Interval, Message, Source};
use std::sync::Arc;

/// The most requests of one peer that are served at once.
const SERVED_MAX: usize = 2;

/// A time at which no write is in the future. The receiver of a page judges the timestamps by its own clock.
const END_OF_TIME: Micros = Micros(i64::MAX.cast_unsigned());

/// A peer's request that waits for a scan or an audit.
#[derive(Debug)]
pub(super) struct Served {
    origin: Origin,
    to: Option<EntryPosition>,
    leaves: Vec<Digest>,
    /// This node's state when it chose the ranges, unless the peer's build cannot decode that.
    source: Source,
}

/// The scan that `peer` asks for. Only a request for a quorum table can name its `ranges`.
fn requested_scan(context: &Context, peer: NodeId, from: &EntryPosition, ranges: Vec<Range>) -> Option<FetchEntries> {
    if ranges.is_empty() {
        return scan(context, peer, from);
    }
    let is_valid = context.serves_plain(from.key.table)
        && from.offset == 0
        && ranges.iter().all(|range| range.group == from.key.routing.group && range.start < Some(range.end))
        && ranges.is_sorted_by(|one, next| Some(one.end) <= next.start);
    is_valid.then(|| FetchEntries { ranges, from: Some(from.clone()) })
}

impl Repair {
    /// Starts to answer a peer. A request beyond the limit is dropped, like a lost message.
    pub(in crate::node) fn serve(
        &mut self,
        context: &mut Context,
        origin: Origin,
        interval: Interval,
        leaves: Vec<Digest>,
        ranges: Vec<Range>,
    ) {
        let has_capacity = self.served.values().filter(|served| served.origin.0 == origin.0).count() < SERVED_MAX;
        let is_new = self.served.values().all(|served| served.origin != origin);
        let is_valid = has_capacity && is_new && matches!(leaves.len(), 0 | LEAVES);
        let source = context.as_source(interval.from.key.table);
        if is_valid
            && context.is_live(origin.0)
            && let Some(fetch) = requested_scan(context, origin.0, &interval.from, ranges)
        {
            let ticket = context.next_id();
            self.served.insert(ticket, Served { origin, to: interval.to, leaves, source });
            context.out.push(Effect::Scan(ticket, interval.from.key.table, fetch));
        }
    }

    pub(super) fn continue_serving(&mut self, context: &mut Context, mut served: Served, done: Done) {
        let mut root = Digest::default();
        let mut entries = Vec::new();
        match done {
            Done::Scanned(mut page) => {
                page.end_at(served.to.as_ref());
                served.to = page.next.clone();
                if served.leaves.is_empty() {
                    root = page.root();
                } else {
                    entries = page.differing(&served.leaves);
                }
                // Stored writes of Full-Sym tables may have signatures that no replica has verified.
                let is_unverified = |policy: &Arc<Policy>| {
                    let rules = entries.first().and_then(|(at, _)| policy.rules(at.key.table));
                    rules.is_some_and(|rules| rules.options.mode == Mode::FullSym)
                };
                if let Some(policy) = context.policy.clone().filter(is_unverified) {
                    let ticket = context.next_id();
                    let audit =
                        Audit { policy, wall: END_OF_TIME, entries, stops_at_forgery: false, takes_frozen: true };
                    self.served.insert(ticket, served);
                    return context.out.push(Effect::Audit(ticket, audit));
                }
            }
            Done::Audited(Audited { valid, forged, verifications, .. }) => {
                context.counts.verifications += verifications;
                if let Some((_, value, client)) = forged {
                    context.accuse(
                        Culprit::Client(client),
                        "sent a write with a valid MAC and a wrong signature",
                        &value,
                    );
                }
                entries = valid;
            }
            _ => return,
        }
        let Served { origin: (peer, id), to, source, .. } = served;
        context.send_to(peer, Message::Compared { id, to, root, entries, source: Some(source) });
    }
}
