//! Detects leaks by bounding the size of each node's queues and maps.

use super::World;

/// Number of events between checks.
pub(super) const PERIOD: u64 = 512;

/// Maximum number of queued inputs or held replies per state machine.
const WAITING_MAX: usize = 20_000;

/// Allowance for active or retained sync points per node.
const SYNC_POINTS_MAX: usize = 64;

impl World<'_> {
    /// Checks that no client is starved and that per-transaction state does not outnumber the transactions.
    pub(super) fn check_bounds(&mut self) {
        if let Some(number) = self.unanswered() {
            self.ghost.violate("T-LIVE", format!("op {number} was never answered although its coordinator is up"));
        }
        let begun_again = self.counters.get("BegunAgain") as usize;
        let txns = self.workload.ops.len()
            + begun_again
            + self.listings.count()
            + self.changes.count()
            + SYNC_POINTS_MAX * if self.hosts.is_empty() { 1 } else { 16 };
        let mut found = None;
        for node in self.nodes.iter().filter(|node| node.is_up) {
            let mut check = |what: &str, count: usize, most: usize| {
                if count > most {
                    found = Some(format!("{} has too many {}: {count}, limit {most}", node.id, what));
                }
            };
            check("coordinations", node.coordination_count(), txns);
            check("held replies", node.held.len(), WAITING_MAX);
            for worker in &node.workers {
                check("queued coordinator inputs", worker.inbox.len(), WAITING_MAX);
            }
            for store in &node.stores {
                check("commands in one store", store.machine.command_count(), txns);
                check("progress log entries in one store", store.machine.watched_count(), txns);
                check("queued inputs for one store", store.inbox.len(), WAITING_MAX);
            }
        }
        if let Some(found) = found {
            self.ghost.violate("T-MEM", found);
        }
    }
}
