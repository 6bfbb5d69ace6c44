//! Starts the progress checks that are due, and ends those that can no longer learn anything.

use super::{CommandStore, Turn};
use protocol::{Effect, Hooks, Micros, Mutant, Participants, ProgressCheck, Scope, Size, TxnId};

/// Maximum progress checks started in one turn.
const CHECKS_MAX: Size = Size::new("checks of a turn", 64, 1);

impl<H: Hooks> CommandStore<H> {
    pub(super) fn start_progress_checks(&mut self, turn: &mut Turn<'_>) {
        let now = turn.now.mono;
        for (txn_id, scope, attempt) in self.progress.fire(now, CHECKS_MAX.get()) {
            if self.is_truncated(txn_id, &scope) || self.has_no_key(txn_id, &scope) {
                self.unwatch_truncated(txn_id, now);
            } else if !self.defers_to_catch_up(txn_id, now) {
                let txn = self.command(txn_id).and_then(|command| command.txn().cloned());
                turn.out.push(Effect::ProgressCheck(ProgressCheck {
                    txn_id,
                    scope,
                    txn,
                    attempt,
                    is_early: false,
                    is_for_peers: false,
                }));
                self.progress.postpone_for(txn_id, super::memory::bytes_of(self.known(txn_id)));
                if self.hooks.mutant(Mutant::ChasedOnce) {
                    self.progress.done(txn_id);
                }
            }
        }
        for _ in 0..CHECKS_MAX.get() {
            let Some((txn_id, scope)) = self.progress.fire_early(now) else { break };
            if self.needs_early_check(txn_id, &scope, now) {
                let txn = self.known(txn_id).txn().cloned();
                turn.out.push(Effect::ProgressCheck(ProgressCheck {
                    txn_id,
                    scope,
                    txn,
                    attempt: 0,
                    is_early: true,
                    is_for_peers: false,
                }));
            }
        }
    }

    /// Ends the watch on a transaction that the GC watermark has passed at one of its local keys.
    ///
    /// A watch without an open entry, such as one started by `RecoverAwait`, does not hold the watermark back. The store
    /// ignores all messages about a truncated transaction, so no update would ever end that watch.
    pub(super) fn unwatch_truncated(&mut self, id: TxnId, now: Micros) {
        self.progress.done(id);
        // A recovery that is still waiting repeats its request.
        self.waiters.remove(&id);
        // The transaction may still be an open dependency at a key outside the truncated scope.
        let mut keys = self.transitive_keys.remove(&id).unwrap_or_default();
        keys.retain(|key| self.keys.get(key).and_then(|cfk| cfk.get(id)).is_some_and(|entry| !entry.status.is_done()));
        if !keys.is_empty() {
            self.progress.watch_blocker(id, &Scope::Part(Participants::of_keys(keys.to_vec())), now);
            self.transitive_keys.insert(id, keys);
        }
    }
}
