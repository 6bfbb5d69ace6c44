//! Handles RecoverAwait, with which a recovery waits for a conflicting transaction to be decided.

use super::{CommandStore, ReplyTo, Turn};
use crate::cfk::EntryStatus;
use protocol::message::{AwaitUntil, AwaitVerdict, RecoverAwait, RecoverAwaitReply, ReplyVerb};
use protocol::{Ballot, DepSet, Hooks, Key, Mutant, Participants, Scope, Timestamp, TxnId};
use smallvec::SmallVec;

/// Maximum waiting recoveries per transaction. Beyond it the oldest is dropped, and its coordinator asks again.
const WAITERS_MAX: usize = 128;

/// A pending RecoverAwait request.
#[derive(Clone)]
pub(super) struct Waiter {
    reply_to: ReplyTo,
    pub(super) keys: SmallVec<Key, 2>,
    until: AwaitUntil,
}

/// The local state of the awaited transaction.
struct Awaited {
    status: EntryStatus,
    at: Timestamp,
    /// Its deps at each requested key at which it has an entry.
    deps: Vec<(Key, Option<DepSet>)>,
}

impl<H: Hooks> CommandStore<H> {
    pub(super) fn on_recover_await(
        &mut self,
        turn: &mut Turn<'_>,
        reply_to: ReplyTo,
        scope: &Scope,
        wait: RecoverAwait,
    ) {
        // Only a replica of both transactions has evidence on their order.
        let mut keys = self.own_keys(wait.awaited, scope.keys());
        keys.retain(|key| self.owns(reply_to.txn_id, key));
        if keys.is_empty() {
            return;
        }
        let waiter = Waiter { reply_to, keys, until: wait.until };
        if let Some(verdict) = self.verdict(wait.awaited, &waiter) {
            return self.answer_waiter(turn, wait.awaited, &waiter, verdict);
        }
        let keys = Scope::Part(Participants::of_keys(waiter.keys.to_vec()));
        self.progress.watch_blocker(wait.awaited, &keys, turn.now.mono);
        let waiters = self.waiters.entry(wait.awaited).or_default();
        waiters.retain(|other| {
            (other.reply_to.txn_id, other.reply_to.ballot, other.reply_to.from)
                != (reply_to.txn_id, reply_to.ballot, reply_to.from)
        });
        if waiters.len() >= WAITERS_MAX {
            waiters.remove(0);
        }
        waiters.push(waiter);
    }

    /// Answers the recoveries whose wait condition on `id` now holds.
    pub(super) fn answer_waiters(&mut self, turn: &mut Turn<'_>, id: TxnId) {
        let Some(waiters) = self.waiters.remove(&id) else { return };
        let mut left = Vec::new();
        for waiter in waiters {
            match self.verdict(id, &waiter) {
                Some(verdict) => self.answer_waiter(turn, id, &waiter, verdict),
                None => left.push(waiter),
            }
        }
        if !left.is_empty() {
            self.waiters.insert(id, left);
        }
    }

    fn answer_waiter(&self, turn: &mut Turn<'_>, awaited: TxnId, waiter: &Waiter, verdict: AwaitVerdict) {
        let covering = Participants::of_keys(waiter.keys.to_vec());
        self.answer(
            turn,
            waiter.reply_to,
            ReplyVerb::RecoverAwaitReply(RecoverAwaitReply { awaited, verdict, covering }),
            true,
        );
    }

    /// What `awaited` proves about the recovered transaction, or `None` if the wait must continue.
    fn verdict(&self, awaited: TxnId, waiter: &Waiter) -> Option<AwaitVerdict> {
        let Some(known) = self.awaited(awaited, &waiter.keys) else {
            // A garbage-collected transaction finished before the recovered one started.
            let is_below_gc = waiter.keys.iter().any(|key| self.watermarks.is_below_gc(awaited, key));
            return is_below_gc.then_some(AwaitVerdict::Accept);
        };
        let promised = self.commands.get(&awaited).map_or(Ballot::ZERO, |tracked| tracked.command.promised());
        let is_coordinator = awaited.node() == self.config.node && awaited.shape().fast_path.is_privileged();
        let is_reached = match waiter.until {
            AwaitUntil::HasStableDeps => known.status >= EntryStatus::Stable,
            AwaitUntil::HasDecidedExecuteAt => known.status.is_decided(),
            AwaitUntil::CommittedOrNotFastPathCommit => {
                known.status.is_decided() || (is_coordinator && !promised.is_zero())
            }
        };
        if !is_reached {
            return None;
        }
        Some(self.judge(awaited, &known, waiter, is_coordinator && promised.is_zero()))
    }

    fn judge(&self, awaited: TxnId, known: &Awaited, waiter: &Waiter, may_still_be_fast: bool) -> AwaitVerdict {
        let id = waiter.reply_to.txn_id;
        // The recovered transaction is now committed locally. It may have been elided from deps, so its absence proves
        // nothing.
        if self
            .awaited(id, &waiter.keys)
            .is_some_and(|own| own.status.is_decided() && own.status != EntryStatus::Invalidated)
        {
            return AwaitVerdict::Unknown;
        }
        let is_committed = known.status.is_decided() && known.status != EntryStatus::Invalidated;
        if known.status < EntryStatus::Accepted || known.status == EntryStatus::Invalidated {
            let is_open = waiter.until == AwaitUntil::CommittedOrNotFastPathCommit && may_still_be_fast;
            let is_open = is_open && known.status != EntryStatus::Invalidated;
            return if is_open { AwaitVerdict::Unknown } else { AwaitVerdict::Accept };
        }
        let bound = if is_committed { known.at } else { awaited.as_timestamp() };
        // A transaction that is ordered before the recovered one need not witness it.
        if bound < id.as_timestamp() {
            return AwaitVerdict::Accept;
        }
        let count_unstable = self.hooks.mutant(Mutant::UnstableCounts);
        let names = |deps: &Option<DepSet>| {
            deps.as_ref().is_some_and(|deps| if count_unstable { deps.contains(id) } else { deps.contains_stable(id) })
        };
        if known.deps.iter().all(|(_, deps)| names(deps)) { AwaitVerdict::Accept } else { AwaitVerdict::Reject }
    }

    /// The state of `id` according to its entries at `keys`, or `None` if it has none.
    fn awaited(&self, id: TxnId, keys: &[Key]) -> Option<Awaited> {
        let entry = |key: &Key| self.keys.get(key).and_then(|cfk| cfk.get(id)).map(|entry| (key.clone(), entry));
        let entries: Vec<_> = keys.iter().filter_map(entry).collect();
        let (_, first) = entries.iter().max_by_key(|(_, entry)| entry.status)?;
        let deps = entries.iter().map(|(key, entry)| (key.clone(), entry.deps.clone())).collect();
        Some(Awaited { status: first.status, at: first.at, deps })
    }
}
