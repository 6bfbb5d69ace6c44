//! Handles Withdraw: closes the window of a transaction that a peer of the previous release has delegated, and
//! searches for its bundle. If a majority finds none, no majority can ever vote inside that window.

use super::{CommandStore, ReplyTo, StoreInput, Turn};
use crate::cfk::{Entry, EntryStatus};
use protocol::bundle::{Bundle, member_id};
use protocol::message::{ReplyVerb, Request, Verb, Withdraw, Withdrawn};
use protocol::{Hooks, Key, Scope, TxnId};

impl<H: Hooks> CommandStore<H> {
    pub(super) fn on_withdraw(&mut self, turn: &mut Turn<'_>, reply_to: ReplyTo, scope: Scope, mut withdraw: Withdraw) {
        let deadline_id = reply_to.txn_id;
        let [key] = scope.keys() else { return self.refuse(turn, reply_to, "a withdrawal must name one key") };
        let floor = self.config.topology.shard_of(key.routing).map(|shard| shard.gc_floor);
        if floor.is_none_or(|floor| deadline_id.hlc() < floor) || self.watermarks.is_below_gc(deadline_id, key) {
            return self.refuse(turn, reply_to, "the transactions of that time are garbage-collected");
        }
        self.hear_within_skew(turn, withdraw.end);
        if !self.votes_above(turn, withdraw.end) {
            return self.refuse(turn, reply_to, "the deadline has not passed by the replica's clock");
        }
        while let Some(id) = self.next_candidate(key, &withdraw) {
            let Some(command) = self.command(id) else {
                // The search goes on from here, because the commands before it may be evicted again meanwhile.
                let request = Request { txn_id: deadline_id, scope, verb: Verb::Withdraw(withdraw) };
                let input = StoreInput::Request { from: reply_to.from, ticket: reply_to.ticket, request };
                return self.hold_until_loaded(turn, id, input);
            };
            // A vote is journalled with the body, so a command without a body has no vote here.
            let bundle = command.txn().and_then(|txn| Bundle::open(&txn.body));
            if let Some(index) = bundle.and_then(|bundle| bundle.position_of_delegated(deadline_id)) {
                let member = Some(member_id(id, index));
                return self.answer(turn, reply_to, ReplyVerb::Withdrawn(Withdrawn { member }), false);
            }
            withdraw.after = id;
        }
        self.answer(turn, reply_to, ReplyVerb::Withdrawn(Withdrawn { member: None }), false);
    }

    /// The first transaction of the delegate at `key` that has not been searched, and whose id is inside the window.
    fn next_candidate(&self, key: &Key, withdraw: &Withdraw) -> Option<TxnId> {
        let entries = self.keys.get(key)?.entries();
        let first = entries.partition_point(|entry| entry.id <= withdraw.after);
        let mut inside = entries[first..].iter().take_while(|entry| entry.id.hlc() < withdraw.end);
        let is_candidate = |entry: &&Entry| {
            entry.id.node() == withdraw.delegate
                && !matches!(entry.status, EntryStatus::Transitive | EntryStatus::Invalidated)
        };
        inside.find(is_candidate).map(|entry| entry.id)
    }
}
