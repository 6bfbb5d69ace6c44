//! Ordered execution: a transaction is read and applied only after every earlier conflict is applied or invalidated.

use super::{CommandStore, ReadRequest, Turn};
use protocol::message::{ReadOk, ReadSuperseded, Reply, ReplyVerb};
use protocol::{
    Bytes, Command, CommandDiff, DepSet, Deps, DepsKnown, Effect, Hooks, Key, Micros, Mutant, Outcome, Participants,
    ReadId, RowQuery, Scope, Status, Timestamp, TxnId, invariant,
};
use smallvec::SmallVec;
use std::collections::BTreeSet;

impl<H: Hooks> CommandStore<H> {
    /// Determines the local keys at which the stable transaction `id` is blocked, and queues it to run if there are
    /// none.
    pub(super) fn schedule(&mut self, now: Micros, id: TxnId) {
        let own = self.keys_of(id);
        let Some(tracked) = self.commands.get_mut(&id) else { return };
        if tracked.is_scheduled {
            return;
        }
        let Some(at) = tracked.command.execute_at() else { return };
        invariant!(tracked.command.status() >= Status::Stable, "{id} waits for its deps only once they are final");
        tracked.is_scheduled = true;
        let mut waiting_on = BTreeSet::new();
        let mut deps_at = tracked.command.deps().cursor();
        let mut own = own.into_iter();
        while let Some(key) = own.next() {
            protocol::prefetch_rest(&self.keys, own.as_slice().iter());
            let deps = deps_at(&key).cloned().unwrap_or_default();
            let Some(cfk) = self.keys.get_mut(&key) else { continue };
            if tracked.command.is_applied_early(&key)
                || cfk.is_ready(id, at, &deps)
                || self.hooks.mutant(Mutant::ApplyBeforeDependencies)
            {
                continue;
            }
            cfk.wait(id, at);
            let scope = Scope::Part(Participants::of_keys(vec![key.clone()]));
            for blocker in cfk.undecided_before(id, at, &deps) {
                self.progress.watch_blocker(blocker, &scope, now);
            }
            waiting_on.insert(key);
        }
        if waiting_on.is_empty() || tracked.is_split() {
            self.runnable.push_back(id);
        }
        tracked.waiting_on = waiting_on;
    }

    /// Runs up to `most` unblocked transactions.
    pub(super) fn run(&mut self, turn: &mut Turn<'_>, most: usize) {
        for _ in 0..most {
            let Some(id) = self.runnable.pop_front() else { return };
            self.run_one(turn, id);
        }
    }

    /// Runs `id` immediately if it is unblocked, so that the Apply reply can report it as applied.
    pub(super) fn run_now(&mut self, turn: &mut Turn<'_>, id: TxnId) {
        if self.is_free(id) {
            self.run_one(turn, id);
        }
    }

    /// Whether `id` can be applied immediately, given its execution time and deps.
    pub(super) fn is_free_with(&self, id: TxnId, at: Timestamp, deps: &Deps) -> bool {
        if let Some(tracked) = self.commands.get(&id).filter(|tracked| tracked.is_scheduled) {
            return tracked.waiting_on.is_empty();
        }
        let is_ready = |(key, set): &(Key, DepSet)| match self.keys.get(key) {
            Some(cfk) => cfk.knows_all(set, |dep| self.skips(dep, key)) && cfk.is_ready(id, at, set),
            None => set.iter().all(|dep| self.skips(dep.id, key)),
        };
        self.hooks.mutant(Mutant::ApplyBeforeDependencies) || deps.sets().iter().all(is_ready)
    }

    fn is_free(&self, id: TxnId) -> bool {
        self.commands.get(&id).is_some_and(|tracked| tracked.is_scheduled && tracked.waiting_on.is_empty())
    }

    fn run_one(&mut self, turn: &mut Turn<'_>, id: TxnId) {
        let Some(tracked) = self.commands.get(&id).filter(|tracked| tracked.is_scheduled) else { return };
        let is_free = tracked.waiting_on.is_empty();
        let is_split = tracked.is_split();
        match tracked.command.status() {
            Status::PreApplied if is_free => self.apply_now(turn, id),
            Status::PreApplied if is_split => self.apply_ready_keys(turn, id),
            Status::Stable => {
                if is_split {
                    self.apply_ready_keys(turn, id);
                    self.read_ready_keys(turn, id);
                }
                if is_free {
                    self.ask_rows(turn, id);
                }
            }
            _ => {}
        }
    }

    fn apply_now(&mut self, turn: &mut Turn<'_>, id: TxnId) {
        let Some(tracked) = self.commands.get(&id) else { return };
        let (Some(at), Some(scope)) = (tracked.command.execute_at(), tracked.command.scope().cloned()) else { return };
        invariant!(tracked.is_scheduled && tracked.waiting_on.is_empty(), "{id} is being applied before its deps");
        let trimmed = self.trim_to_floor(id, tracked.command.deps());
        if let Some(outcome) = tracked.command.outcome() {
            let deps = trimmed.as_ref().unwrap_or_else(|| tracked.command.deps());
            self.write_rows(turn, (id, &tracked.command), at, outcome, deps);
        }
        self.refuse_readers(turn, id);
        let deps = trimmed.map(|deps| (DepsKnown::Known, deps));
        self.update(turn, id, &scope, CommandDiff { status: Some(Status::Applied), deps, ..CommandDiff::default() });
    }

    /// Those of `writes` to the keys that this store owns. A store also owns the transactions of a retired placement,
    /// but has received their writes as streamed rows; it has no `deps` for those keys.
    pub(super) fn own_writes(&self, id: TxnId, writes: &[(Key, Bytes)], deps: &Deps) -> SmallVec<(Key, Bytes), 2> {
        let mut deps_at = deps.cursor();
        writes.iter().filter(|(key, _)| self.owns(id, key) && deps_at(key).is_some()).cloned().collect()
    }

    /// The store's own writes of `outcome`, without those that `command` has applied early.
    pub(super) fn remaining_writes(
        &self,
        (id, command): (TxnId, &Command),
        outcome: &Outcome,
        deps: &Deps,
    ) -> SmallVec<(Key, Bytes), 2> {
        let mut writes = self.own_writes(id, &outcome.writes, deps);
        if command.parts().is_some() {
            writes.retain(|(key, _)| !command.is_applied_early(key));
        }
        writes
    }

    pub(super) fn write_rows(
        &self,
        turn: &mut Turn<'_>,
        command: (TxnId, &Command),
        at: Timestamp,
        outcome: &Outcome,
        deps: &Deps,
    ) {
        let writes = self.remaining_writes(command, outcome, deps);
        if !writes.is_empty() {
            turn.out.push(Effect::WriteRows { at, writes });
        }
    }

    /// Registers a read of `id`, which must be at least stable.
    pub(super) fn add_reader(&mut self, turn: &mut Turn<'_>, id: TxnId, reader: ReadRequest) {
        let Some(tracked) = self.commands.get_mut(&id) else { return };
        invariant!(tracked.command.status() >= Status::Stable, "{id} is read only once its deps are final");
        tracked.readers.retain(|other| (other.from, other.ballot) != (reader.from, reader.ballot));
        tracked.readers.push(reader);
        let at = tracked.command.execute_at().unwrap_or_default();
        let is_past = tracked.command.status() >= Status::PreApplied;
        if is_past || self.watermarks.is_unreadable(at, &self.keys_of(id)) {
            self.refuse_readers(turn, id);
        } else if self.is_free(id) {
            self.runnable.push_back(id);
        }
    }

    /// The reply leaves out the keys whose rows the store lacks, and the coordinator asks another replica for them.
    fn ask_rows(&mut self, turn: &mut Turn<'_>, id: TxnId) {
        let mut keys = self.keys_of(id);
        keys.retain(|key| self.can_read(key) && !self.is_below_floor(id, key));
        let Some(tracked) = self.commands.get_mut(&id) else { return };
        let (Some(txn), Some(at)) = (tracked.command.txn(), tracked.command.execute_at()) else { return };
        if !tracked.readers.is_empty() && !tracked.rows_asked && turn.out.require_format(&*self.semantics, txn) {
            invariant!(tracked.is_scheduled && tracked.waiting_on.is_empty(), "{id} reads only after its deps");
            tracked.rows_asked = true;
            let id = ReadId { txn_id: id, serial: 0 };
            let body = txn.body.clone();
            turn.out.push(Effect::QueryRows(RowQuery::Read { id, body, at, keys }));
        }
    }

    pub(super) fn on_data(&mut self, turn: &mut Turn<'_>, id: TxnId, mut data: Vec<(Key, Bytes)>) {
        let Some(tracked) = self.commands.get_mut(&id) else { return };
        tracked.rows_asked = false;
        if tracked.command.status() != Status::Stable {
            return self.refuse_readers(turn, id);
        }
        if let Some(parts) = tracked.command.parts().filter(|_| !self.hooks.mutant(Mutant::SplitKeyReadAgain)) {
            // The rows of these keys may have the bundle's own writes by now, and later ones.
            for (key, read) in &mut data {
                if let Some(stored) = parts.data_at(key) {
                    *read = stored.clone();
                }
            }
        }
        let read = ReadOk::of(data);
        // A privileged coordinator treats the data as proof that the decision is durable in its own journal.
        let is_decided_here = id.node() == self.config.node && id.shape().fast_path.is_privileged();
        let reads = std::iter::repeat_n(read, tracked.readers.len());
        for (reader, read) in std::mem::take(&mut tracked.readers).into_iter().zip(reads) {
            let verb = ReplyVerb::ReadOk(read);
            let reply = Reply { txn_id: id, ballot: reader.ballot, verb };
            if is_decided_here {
                turn.out.reply_durable(reader.from, reader.ticket, reply);
            } else {
                turn.out.reply(reader.from, reader.ticket, reply);
            }
        }
    }

    /// Redirects the pending readers of `id` to other replicas, because the rows will no longer show the state before
    /// `id`.
    pub(super) fn refuse_readers(&mut self, turn: &mut Turn<'_>, id: TxnId) {
        let Some(tracked) = self.commands.get_mut(&id) else { return };
        for reader in std::mem::take(&mut tracked.readers) {
            let verb = ReplyVerb::ReadSuperseded(ReadSuperseded {});
            let reply = Reply { txn_id: id, ballot: reader.ballot, verb };
            turn.out.reply(reader.from, reader.ticket, reply);
        }
    }
}
