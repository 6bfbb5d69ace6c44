//! A read-only status snapshot of a store, for monitoring.

use super::memory::{COMMAND_BYTES, KEY_BYTES};
use super::{CommandStore, Tracked};
use crate::cfk::EntryStatus;
use protocol::{Hooks, Status, TxnId};

/// Maximum unfinished transactions examined. If there are more, the blocked count is a lower bound.
const VISITS_MAX: usize = 10_000;

/// Maximum blockers listed per transaction.
const BLOCKERS_MAX: usize = 16;

/// A snapshot of one store.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct StoreSnapshot {
    /// Number of commands in memory.
    pub command_count: usize,
    /// Number of keys with a CommandsForKey.
    pub key_count: usize,
    /// Number of transactions in the progress log.
    pub watched_count: usize,
    /// Number of stable transactions that are waiting for their deps.
    pub blocked_count: usize,
    /// The lowest id among the blocked transactions.
    pub oldest_blocked: Option<TxnId>,
    /// The unfinished transactions in id order, up to the requested limit.
    pub unfinished: Vec<Unfinished>,
    /// The wait-for edges in order of the blocked id, up to the requested limit.
    pub blocked: Vec<Blocked>,
}

impl StoreSnapshot {
    /// An estimate of the bytes that the commands and the indexes of their keys take, without bodies and outcomes.
    pub fn estimated_memory(&self) -> usize {
        COMMAND_BYTES * self.command_count + KEY_BYTES * self.key_count
    }
}

/// A transaction that is unfinished at a store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Unfinished {
    /// The transaction.
    pub txn_id: TxnId,
    /// The local status, or `None` if the transaction is known only by id.
    pub status: Option<Status>,
    /// Number of the transaction's keys known to this store.
    pub key_count: usize,
}

/// A wait-for edge between two transactions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Blocked {
    /// The blocked transaction.
    pub txn_id: TxnId,
    /// The blocking transaction.
    pub by: TxnId,
    /// The local status of the blocking transaction.
    pub by_status: EntryStatus,
}

impl<H: Hooks> CommandStore<H> {
    /// Takes a snapshot with at most `most` items in each list.
    pub fn snapshot(&self, most: usize) -> StoreSnapshot {
        let mut snapshot = StoreSnapshot {
            command_count: self.commands.len(),
            key_count: self.keys.len(),
            watched_count: self.progress.len(),
            ..StoreSnapshot::default()
        };
        for id in self.progress.lowest(VISITS_MAX) {
            let tracked = self.commands.get(&id);
            if snapshot.unfinished.len() < most {
                let scope = tracked.and_then(|tracked| tracked.command.scope());
                let status = tracked.map(|tracked| tracked.command.status());
                let key_count = scope.map_or(0, |scope| scope.keys().len());
                snapshot.unfinished.push(Unfinished { txn_id: id, status, key_count });
            }
            if let Some(tracked) = tracked.filter(|tracked| tracked.is_scheduled && !tracked.waiting_on.is_empty()) {
                snapshot.blocked_count += 1;
                snapshot.oldest_blocked.get_or_insert(id);
                self.add_blockers(id, tracked, most, &mut snapshot.blocked);
            }
        }
        snapshot
    }

    fn add_blockers(&self, id: TxnId, tracked: &Tracked, most: usize, blocked: &mut Vec<Blocked>) {
        let Some(at) = tracked.command.execute_at() else { return };
        let mut found: Vec<Blocked> = Vec::new();
        for key in &tracked.waiting_on {
            let Some(cfk) = self.keys.get(key) else { continue };
            let deps = tracked.command.deps().at(key).cloned().unwrap_or_default();
            for (by, by_status) in cfk.blockers_of(id, at, &deps) {
                if found.len() < BLOCKERS_MAX && found.iter().all(|known| known.by != by) {
                    found.push(Blocked { txn_id: id, by, by_status });
                }
            }
        }
        found.truncate(most.saturating_sub(blocked.len()));
        blocked.append(&mut found);
    }
}
