//! The reorder buffer. It holds each PreAccept until its id is `reorder_window` old, so that a replica votes in the order
//! of the ids, whatever the clock skew and the distance of their coordinators. Delaying a message is always safe.
//!
//! Without that setting it holds only the requests that their coordinators have marked as contended, for as long as a
//! request from the farthest peer takes.

use super::{CommandStore, Turn};
use protocol::message::{Request, Verb};
use protocol::{Distances, Hooks, Micros, NodeId, Suspicions, Ticket, TxnId, invariant};
use std::collections::BTreeMap;

/// With more held requests, the lowest is served early.
const HELD_MAX: usize = 16_384;

struct HeldPreAccept {
    due: Micros,
    from: NodeId,
    ticket: Ticket,
    request: Request,
}

#[derive(Default)]
pub(super) struct ReorderBuffer {
    held: BTreeMap<TxnId, HeldPreAccept>,
    contended_window: Micros,
}

impl ReorderBuffer {
    pub(super) fn next_due(&self) -> Option<Micros> {
        self.held.first_key_value().map(|(_, held)| held.due)
    }

    pub(super) fn follow(&mut self, suspicions: &Suspicions) {
        let Suspicions { distances, unreachable, .. } = suspicions;
        let one_way = distances.farthest_of(&distances.beyond(Micros(0)).without(unreachable)).0 / 2;
        // A request also waits in queues, and the distances are rounded down.
        self.contended_window = if one_way == 0 { Micros(0) } else { Micros(one_way + one_way / 4) + Distances::MIN };
    }
}

impl<H: Hooks> CommandStore<H> {
    /// Holds or serves a request that has just arrived.
    pub(super) fn on_arrival(&mut self, turn: &mut Turn<'_>, from: NodeId, ticket: Ticket, request: Request) {
        let id = request.txn_id;
        let is_contended = matches!(&request.verb, Verb::PreAccept(pre_accept) if pre_accept.is_contended);
        let window = self.config.reorder_window.0.max(if is_contended { self.reorder.contended_window.0 } else { 0 });
        if self.reorder.held.contains_key(&id) {
            // The coordinator has gone on without this vote, and its next request needs the body.
            self.serve_held(turn, |other, _| other <= id);
            invariant!(!self.reorder.held.contains_key(&id), "no request overtakes the held PreAccept of {id}");
        } else if window > 0 && matches!(request.verb, Verb::PreAccept(_)) {
            // A privileged coordinator asks the other replicas only after its own vote.
            let is_awaited = id.node() == self.config.node && id.shape().fast_path.is_privileged();
            let wait = (id.hlc().0 + window).saturating_sub(turn.now.wall.0).min(2 * window);
            if wait > 0 && !is_awaited {
                self.reorder
                    .held
                    .insert(id, HeldPreAccept { due: turn.now.mono + Micros(wait), from, ticket, request });
                return;
            }
        }
        self.on_request(turn, from, ticket, request);
    }

    /// Serves the held requests that are due.
    pub(super) fn serve_due(&mut self, turn: &mut Turn<'_>) {
        let now = turn.now.mono;
        self.serve_held(turn, |_, due| due <= now);
    }

    fn serve_held(&mut self, turn: &mut Turn<'_>, is_ready: impl Fn(TxnId, Micros) -> bool) {
        while let Some((id, held)) = self.reorder.held.first_key_value()
            && (is_ready(*id, held.due) || self.reorder.held.len() > HELD_MAX)
            && let Some((_, HeldPreAccept { from, ticket, request, .. })) = self.reorder.held.pop_first()
        {
            self.on_request(turn, from, ticket, request);
        }
    }
}
