//! Collects read-only status snapshots from the node's components.

use super::exposition::List;
use super::sizes::Surveys;
use super::sources::Sources;
use super::{facts, metrics, sizes, tables};
use crate::clock::Clock;
use crate::counters::Counters;
use crate::health::verdict::Facts;
use crate::storage::durability::Durability;
use crate::workers::Workers;
use command_store::actor::{ActorSnapshot, GetSnapshot as StoreSnapshot};
use coordinator::CoordinatorSnapshot;
use cql_server::{VirtualRow, VirtualTable};
use protocol::{Micros, Now, TableId, TxnId};
use row_store::TableSize;
use row_store::disk::{RowStore, StoreStats};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use tokio::sync::watch;
use transport::ListenerCounters;

/// Maximum number of rows in a virtual table that lists transactions.
pub(crate) const LIST_MAX: usize = 1000;

/// Handles to the components that report status.
pub(crate) struct Observer {
    pub(crate) sources: Rc<Sources>,
    pub(crate) time: Clock,
    pub(crate) workers: Arc<Workers>,
    pub(crate) rows: Arc<RowStore>,
    pub(crate) inbound: Arc<ListenerCounters>,
    pub(crate) durable_rx: watch::Receiver<Durability>,
    pub(crate) surveys: Surveys,
}

/// A snapshot of the node's status. Components are queried one after another, so it is not atomic.
pub(crate) struct Snapshot {
    pub(crate) now: Now,
    pub(crate) sources: Rc<Sources>,
    pub(crate) counters: Counters,
    pub(crate) stores: Vec<ActorSnapshot>,
    pub(crate) coordinator: CoordinatorSnapshot,
    pub(crate) row_files: StoreStats,
    pub(crate) table_sizes: BTreeMap<TableId, TableSize>,
    pub(crate) inbound: Arc<ListenerCounters>,
    pub(crate) durability: Durability,
}

impl Observer {
    /// Takes a snapshot with at most `most` entries per list. Returns `None` during shutdown.
    pub(crate) async fn snapshot(&self, most: usize) -> Option<Snapshot> {
        let mut stores = Vec::with_capacity(self.workers.stores.len());
        for store in &self.workers.stores {
            stores.push(store.send(StoreSnapshot { most }).await.ok()?);
        }
        Some(Snapshot {
            stores,
            coordinator: self.workers.coordinators(most).await?,
            now: self.time.now(),
            sources: Rc::clone(&self.sources),
            counters: self.workers.counters(),
            row_files: self.rows.stats(),
            table_sizes: self.rows.table_sizes(),
            inbound: Arc::clone(&self.inbound),
            durability: self.durable_rx.borrow().clone(),
        })
    }

    /// Returns the rows of a virtual table, or no rows during shutdown.
    pub(crate) async fn rows(&self, table: VirtualTable) -> Vec<VirtualRow> {
        if let VirtualTable::Sizes(table) = table {
            return sizes::rows(self, table).await;
        }
        if table == VirtualTable::IndexBuilds {
            return super::index_builds::rows(self).await;
        }
        if matches!(table, VirtualTable::Snapshots | VirtualTable::RetainedSnapshots) {
            let mut snapshots = crate::snapshots::pins::list(&self.workers, &self.rows).await;
            snapshots.retain(|_, held| held.pin.retained_as().is_none() == (table == VirtualTable::Snapshots));
            return tables::pinned_snapshots(snapshots, self.time.now().mono);
        }
        let is_list = matches!(table, VirtualTable::Transactions | VirtualTable::BlockedBy);
        let snapshot = self.snapshot(if is_list { LIST_MAX } else { 0 }).await;
        snapshot.map_or_else(Vec::new, |snapshot| tables::rows(&snapshot, table))
    }

    pub(super) async fn samples(&self) -> List {
        self.snapshot(0).await.map_or_else(List::new, |snapshot| metrics::samples(&snapshot))
    }
}

impl Snapshot {
    /// Returns the age of `id` by the local wall clock, in microseconds.
    pub(crate) fn age_us(&self, id: TxnId) -> u64 {
        self.now.wall.0.saturating_sub(id.hlc().0)
    }

    /// Everything that the verdict on health depends on.
    pub(crate) fn facts(&self) -> Facts {
        let oldest_blocked = Micros(self.oldest_blocked().map_or(0, |id| self.age_us(id)));
        Facts { oldest_blocked, ..facts::facts(&self.sources) }
    }

    /// Sums a value over all stores.
    pub(crate) fn sum(&self, of: impl Fn(&ActorSnapshot) -> usize) -> u64 {
        self.stores.iter().map(|store| of(store) as u64).sum()
    }

    /// Returns the oldest transaction that is waiting for its dependencies.
    pub(crate) fn oldest_blocked(&self) -> Option<TxnId> {
        self.stores.iter().filter_map(|store| store.machine.oldest_blocked).min()
    }
}
