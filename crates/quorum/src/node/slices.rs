//! Divides a node among its workers. Each runs a [`Node`] that coordinates and serves one slice of the ring.
//!
//! The first also keeps the policy, the hints, repair, refills and moves, and passes a [`View`] of them to the others.
//!
//! The host gives each worker one queue, and performs effects in order. A new view is thus in every queue before the node
//! confirms, attests or announces it, and no request that follows one of those is served under an older view. For the
//! same reason, the host must pass a listing, a range read or a scan through the queue of each slice that it reads.

use super::fence::Fences;
use super::handover::Handover;
use super::purging::Floor;
use super::refill::Refills;
use super::shared_replica::Member;
use super::{Effect, Evidence, Input, Node, Submission, batch_log};
use cql_txn::Storage;
use protocol::{Bytes, Key, NodeId, Token, invariant};
use quorum_protocol::hardened::{Mutant, Policy};
use quorum_protocol::message::{Digest, Interval, Message, Request, SharedRead};
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The division of the ring into equal slices. Nothing on disk or in a message depends on it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Slices {
    count: usize,
}

/// What one slice of a node tells another.
#[derive(Debug)]
pub struct Internal(pub(super) Content);

#[derive(Debug)]
pub(super) enum Content {
    View(Arc<View>),
    /// A verifying client's read or write, with the number of its submission.
    Request(u64, Request),
    /// One read of a shared read, with its query, and its result.
    MemberRead(Member, Key, Bytes),
    MemberAnswer(Member, Digest, Bytes),
    Hint(NodeId, Vec<u8>),
    Challenge(NodeId, Interval),
    Evidence(Evidence),
    /// A slice, and the version of the schema before which it has ended its batches.
    BatchesEnded(usize, u64),
    /// A message of the node to itself.
    Message(Message),
}

/// What decides whether a replica serves a request, besides the inputs that all slices get.
#[derive(Debug)]
pub(super) struct View {
    policy: Option<Arc<Policy>>,
    handover: Handover,
    refills: Refills,
    fences: Fences,
    floor: Floor,
}

impl Slices {
    /// At least one.
    pub fn new(count: usize) -> Self {
        Self { count: count.max(1) }
    }

    /// The number of slices.
    pub fn count(self) -> usize {
        self.count
    }

    /// The slice that has `key`.
    pub fn of_key(self, key: &Key) -> usize {
        let offset = key.routing.token.0.cast_unsigned() ^ (1 << 63);
        ((u128::from(offset) * self.count as u128) >> 64) as usize
    }

    fn of_shared(self, read: &SharedRead) -> usize {
        read.queries.first().map_or(0, |(key, _)| self.of_key(key))
    }

    /// The slice that has issued an id or a ticket.
    pub fn of_id(self, id: u64) -> usize {
        (id % self.count as u64) as usize
    }

    /// The id that `slice` issues after `last`.
    pub fn next_id(self, slice: usize, last: u64) -> u64 {
        let count = self.count as u64;
        (last / count + 1).wrapping_mul(count).wrapping_add(slice as u64)
    }

    /// The tokens of `slice`. They ascend with it.
    pub fn tokens(self, slice: usize) -> RangeInclusive<Token> {
        let start = |slice: usize| ((slice as u128) << 64).div_ceil(self.count as u128);
        let token = |offset: u128| Token((offset as u64 ^ (1 << 63)).cast_signed());
        token(start(slice))..=token(start(slice + 1) - 1)
    }

    /// The slice that handles `message`. All requests for a partition go to one, which keeps them in order.
    pub fn of_message(self, message: &Message) -> usize {
        match message {
            Message::Write { write, .. } => self.of_key(&write.key),
            Message::Read { read, .. } | Message::ReadWithin { read, .. } => self.of_key(&read.key),
            Message::SharedRead { read, .. } => self.of_shared(read),
            Message::Response { id, .. } | Message::Dropped { id, .. } | Message::Withheld { id, .. } => {
                self.of_id(*id)
            }
            _ => 0,
        }
    }

    /// Calls `deliver` with each slice that must get `input`, the first slice first.
    pub fn distribute(self, input: Input, mut deliver: impl FnMut(usize, Input)) {
        let mut to_all = |copy: &dyn Fn() -> Input| {
            for slice in 0..self.count {
                deliver(slice, copy());
            }
        };
        let slice = match &input {
            Input::Topology(topology, moving) => return to_all(&|| Input::Topology(Arc::clone(topology), *moving)),
            Input::Schema(schema) => return to_all(&|| Input::Schema(Arc::clone(schema))),
            Input::Live(live) => return to_all(&|| Input::Live(live.clone())),
            Input::Distances(distances) => return to_all(&|| Input::Distances(distances.clone())),
            Input::Suspects(nodes) => return to_all(&|| Input::Suspects(nodes.clone())),
            Input::DataCentres(members) => return to_all(&|| Input::DataCentres(members.clone())),
            Input::Version(version) => return to_all(&|| Input::Version(*version)),
            Input::Tick => return to_all(&|| Input::Tick),
            Input::Submit(number, Submission::Relay { request, .. }) if Request::is_read_or_write(request) => {
                let request = quorum_protocol::decode(request);
                let slice = match &request {
                    Some(Request::Write { write, .. }) => Some(self.of_key(&write.key)),
                    Some(Request::Read { read, .. }) => Some(self.of_key(&read.key)),
                    Some(Request::SharedRead { read, .. }) => Some(self.of_shared(read)),
                    _ => None,
                };
                match slice.zip(request) {
                    Some((slice, request)) => {
                        return deliver(slice, Input::Internal(Internal(Content::Request(*number, request))));
                    }
                    None => 0,
                }
            }
            Input::Submit(
                _,
                Submission::Write(key, ..) | Submission::Read(key, ..) | Submission::ReadWithin(key, ..),
            ) => self.of_key(key),
            Input::Submit(_, Submission::Commit(key, ..) | Submission::CheckCommit(key, _)) => self.of_key(key),
            Input::Submit(_, Submission::Batch(writes, ..)) => writes.first().map_or(0, |(key, _)| self.of_key(key)),
            Input::Message(_, message) => self.of_message(message),
            Input::Done(ticket, _) => self.of_id(*ticket),
            Input::Forged(forgery) => self.of_id(forgery.ticket),
            Input::Signed(signed) => signed.slice,
            Input::Checked(checked) => self.of_id(checked.id),
            _ => 0,
        };
        deliver(slice, input);
    }
}

impl Node {
    /// Passes a changed view on, ahead of the effects from `start` on that could reveal it. A policy is stored first.
    pub(super) fn share_view(&mut self, start: usize) {
        let context = &mut self.context;
        if !std::mem::take(&mut context.has_new_view) || !context.is_first() || context.slices.count == 1 {
            return;
        }
        let view = Arc::new(View {
            policy: context.policy.clone(),
            handover: context.handover.clone(),
            refills: context.refills.clone(),
            fences: context.fences.clone(),
            floor: context.floor,
        });
        let saved = context.out[start..].iter().rposition(|effect| matches!(effect, Effect::SavePolicy(_)));
        let mut at = start + saved.map_or(0, |index| index + 1);
        if context.crypto.has(Mutant::ViewSharedLate) {
            at = context.out.len();
        }
        let pass = |slice| Effect::Pass(slice, Internal(Content::View(Arc::clone(&view))));
        context.out.splice(at..at, (1..context.slices.count).map(pass));
    }

    /// Handles a message of this node to itself. A batch also writes the partitions of other slices. Each of those checks
    /// its own writes, so that none passes a check under one view and reaches the rows after a scan under the next.
    pub(super) fn receive_own(&mut self, message: Message) {
        let context = &mut self.context;
        let may_be_of_batch = match &message {
            Message::Write { write, .. } => {
                write.key.table == batch_log::TABLE || !write.is_relayed && !Storage::is_hardened(write.key.table)
            }
            other => matches!(other, Message::Response { .. }),
        };
        let slice = context.slices.of_message(&message);
        if may_be_of_batch && slice != context.slice {
            return context.out.push(Effect::Pass(slice, Internal(Content::Message(message))));
        }
        self.receive(self.context.config.id, message);
    }

    pub(super) fn on_internal(&mut self, Internal(content): Internal) {
        let Self { context, coordinator, repair, .. } = self;
        match content {
            Content::View(view) => {
                let epoch = view.policy.as_ref().map_or(0, |policy| policy.epoch());
                invariant!(
                    !context.is_first() && epoch >= context.epoch(),
                    "views come in order, from the first slice"
                );
                if epoch != context.epoch() {
                    context.crypto.clear_keys();
                }
                context.policy.clone_from(&view.policy);
                context.follow_own_keys();
                context.handover.clone_from(&view.handover);
                context.refills.clone_from(&view.refills);
                context.add_fences(&view.fences);
                context.floor = view.floor;
            }
            // Reads and writes are not charged to their connection, and need no privilege.
            Content::Request(number, request) => self.relay(number, Some(request), false, super::Sender::Connection(0)),
            Content::MemberRead(member, key, query) => self.shared.start(context, member, key, query),
            Content::MemberAnswer(member, digest, answer) => self.shared.report(context, member, digest, answer),
            Content::Hint(to, hint) => coordinator.hints.store(context, to, hint),
            Content::Challenge(node, interval) => repair.challenge(context, node, interval),
            Content::Message(message) => {
                let own = context.config.id;
                self.take(Input::Message(own, message));
            }
            Content::Evidence(evidence) => context.store_evidence(evidence),
            Content::BatchesEnded(slice, version) => context.on_slice_ended_batches(slice, version),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slices_cover_the_ring_and_issue_distinct_ids() {
        for slices in [1, 2, 3, 7, 64].map(Slices::new) {
            let mut next = Some(i64::MIN);
            for slice in 0..slices.count() {
                let (first, last) = slices.tokens(slice).into_inner();
                assert_eq!(Some(first.0), next);
                next = last.0.checked_add(1);
                for token in [first, last] {
                    assert_eq!(slices.of_key(&Key::with_token(1, token, protocol::TableId(1), &[])), slice);
                }
                let id = slices.next_id(slice, 1000);
                assert!(id > 1000 && slices.of_id(id) == slice && slices.next_id(slice, id) > id);
            }
            assert_eq!(next, None);
        }
    }
}
