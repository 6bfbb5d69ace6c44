//! Handles CheckStatus, and adopts decisions learned from other replicas.

use super::sync_point::truncated;
use super::{CommandStore, ReplyTo, StoreInput, Turn};
use protocol::message::{CheckStatusReply, ReplyVerb, SliceReport};
use protocol::{Command, Hooks, Learned, Participants, Propagate, Scope};

impl<H: Hooks> CommandStore<H> {
    pub(super) fn on_check_status(&mut self, turn: &mut Turn<'_>, reply_to: ReplyTo, scope: &Scope) {
        if reply_to.from < self.config.node && !self.progress.is_suspect(reply_to.from) {
            // When several nodes check a transaction, the lowest node id proceeds. The coordinator uses the same rule.
            self.progress.leave_to_other(reply_to.txn_id, turn.now.mono);
        }
        let command = self.record(reply_to.txn_id);
        if scope.is_nowhere()
            && command == Command::default()
            && reply_to.txn_id.hlc() < self.watermarks.max_gc_before()
        {
            // Compaction may have deleted the transaction's records.
            return self.report_truncated(turn, reply_to, Participants::of_keys(Vec::new()));
        }
        let slice = SliceReport {
            keys: Participants::of_keys(self.own_keys(reply_to.txn_id, scope.keys()).into_vec()),
            status: command.status(),
            promised: command.promised(),
            accepted: command.accepted(),
            durability: command.durability(),
            route: command.route().cloned(),
            txn: command.txn().cloned(),
            execute_at: command.execute_at(),
            deps_known: command.deps_known(),
            deps: command.deps().clone(),
            outcome: command.outcome().cloned(),
        };
        let mut slices = vec![slice];
        let below_floor = self.unfinished_below_floor(reply_to.txn_id, scope);
        if !below_floor.is_empty() {
            slices.push(truncated(Participants::of_keys(below_floor)));
        }
        let reply = CheckStatusReply { is_coordinating: false, slices };
        self.answer(turn, reply_to, ReplyVerb::CheckStatusReply(reply), true);
    }

    /// Adopts a decision learned from other replicas, preserving the local recovery evidence. Also receives catch-up
    /// notices.
    pub(super) fn on_propagate(&mut self, turn: &mut Turn<'_>, propagate: Propagate) {
        if let Learned::Behind(behind) = propagate.learned {
            return self.lag.renew(behind, turn.now.mono);
        }
        let id = propagate.txn_id;
        if self.has_no_key(id, &propagate.scope) {
            return;
        }
        if self.is_truncated(id, &propagate.scope) {
            // The watch may cover only a shard with a lower GC watermark, so its own timer would not end it.
            return self.unwatch_truncated(id, turn.now.mono);
        }
        if self.must_load(id, &propagate.scope) {
            return self.load_first(turn, StoreInput::Propagate(Box::new(propagate)));
        }
        let Propagate { scope, learned, durability, .. } = propagate;
        match learned {
            Learned::Behind(_) => {}
            Learned::Invalidated => self.on_commit_invalidate(turn, id, &scope),
            Learned::Stable(stable) => {
                // If the information is insufficient, the progress log asks again.
                let _ = self.take_stable(turn, id, &scope, stable);
            }
            Learned::Applied(apply) => {
                self.take_apply(turn, id, &scope, apply);
            }
        }
        self.learn_durable(turn, &[id], durability);
    }
}
