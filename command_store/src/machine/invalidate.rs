//! Handles BeginInvalidation and CommitInvalidate, which decide that a transaction never executes.

use super::{CommandStore, ReplyTo, Turn};
use protocol::message::{BeginInvalidation, InvalidateReply, ReplyVerb};
use protocol::{CommandDiff, Hooks, Scope, Status, TxnId};

impl<H: Hooks> CommandStore<H> {
    pub(super) fn on_commit_invalidate(&mut self, turn: &mut Turn<'_>, id: TxnId, scope: &Scope) {
        let command = self.record(id);
        if command.status() == Status::Invalidated {
            // The first invalidation may have covered only some of the keys.
            for key in self.own_keys(id, scope.keys()) {
                self.index_at(turn, id, &key);
            }
            return self.progress.done(id);
        }
        if command.status().is_decided() {
            return self.violation(turn, id, "received an invalidation, but the transaction is committed locally");
        }
        self.update(turn, id, scope, CommandDiff { status: Some(Status::Invalidated), ..CommandDiff::default() });
    }

    pub(super) fn on_begin_invalidation(
        &mut self,
        turn: &mut Turn<'_>,
        reply_to: ReplyTo,
        scope: Scope,
        begin: BeginInvalidation,
    ) {
        let id = reply_to.txn_id;
        let command = self.record(id);
        let is_promised = command.status() < Status::Committed && command.promised() <= begin.ballot;
        let reply = ReplyVerb::InvalidateReply(InvalidateReply {
            is_promised,
            promised: command.promised(),
            status: command.status(),
            accepted: command.accepted(),
            accepts_fast_path: command.accepts_fast_path(id),
            route: command.route().cloned(),
            txn: command.txn().cloned(),
        });
        if is_promised {
            self.update(turn, id, &scope, CommandDiff { promised: Some(begin.ballot), ..CommandDiff::default() });
        }
        self.answer(turn, reply_to, reply, !is_promised);
    }
}
