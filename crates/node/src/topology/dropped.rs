//! Removes the rows of dropped or truncated tables once no transaction can read them, and no UNDROP can return them.
//!
//! The GC watermark of a blocked replication group stands still. Its tables stay, and delay those of no other group.

use super::TopologyService;
use crate::peers::ClusterView;
use crate::storage::log::StoreLog;
use actix::Addr;
use command_store::actor::{CommandStoreActor, DropTables};
use protocol::{GroupSet, TableId};
use row_store::disk::RowStore;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const POLL_PERIOD: Duration = Duration::from_millis(500);

type Store = Addr<CommandStoreActor<StoreLog>>;
type IsGone = Arc<dyn Fn(TableId) -> bool + Send + Sync>;

/// The replication groups of the tables and indexes that the node has seen since its last removal in all groups. The
/// schema does not keep those of dropped ones.
#[derive(Default)]
struct SeenTables {
    version: Option<u64>,
    groups: BTreeMap<TableId, u8>,
}

impl SeenTables {
    fn learn(&mut self, schema: &cql_txn::Schema) {
        if self.version.replace(schema.version) == Some(schema.version) {
            return;
        }
        for (keyspace, table) in schema.tables().chain(schema.retention.tables()) {
            let ids = table.indexes.iter().map(|index| index.id).chain([table.id]);
            self.groups.extend(ids.map(|id| (id, keyspace.group_of(table))));
        }
    }
}

/// Runs until the task is cancelled.
pub(crate) async fn drop_tables(
    view: Arc<ClusterView>,
    topology: Rc<TopologyService>,
    stores: Vec<Store>,
    rows: Arc<RowStore>,
) {
    let blocked_groups = || view.cluster.load().topology.blocked_groups();
    let mut seen = SeenTables::default();
    let mut removed = None;
    'removal: loop {
        let schema = view.schema.load_full();
        let version = schema.version;
        let blocked = blocked_groups();
        seen.learn(&schema);
        if removed == Some((version, blocked)) {
            sleep(POLL_PERIOD).await;
            continue;
        }
        let dropped = schema.dropped_tables();
        let groups = if blocked.is_empty() { BTreeMap::new() } else { seen.groups.clone() };
        let is_gone: IsGone = Arc::new(move |table| {
            let is_covered = blocked.is_empty() || groups.get(&table).is_some_and(|group| !blocked.contains(*group));
            is_covered && schema.has_discarded(table)
        });
        let mut unread =
            std::pin::pin!(await_last_read(&view, &topology, &stores, version, blocked, Arc::clone(&is_gone)));
        while timeout(POLL_PERIOD, &mut unread).await.is_err() {
            seen.learn(&view.schema.load_full());
            if blocked_groups() != blocked {
                continue 'removal;
            }
        }
        rows.drop_tables(is_gone);
        removed = Some((version, blocked));
        if blocked.is_empty() {
            // This also removes the ids of indexes that exist, so the schema is read again.
            seen.groups.retain(|id, _| !dropped.contains(*id));
            seen.version = None;
        }
    }
}

/// Returns once no transaction outside the `skipped` groups reads a table that `version` of the schema has dropped.
async fn await_last_read(
    view: &ClusterView,
    topology: &TopologyService,
    stores: &[Store],
    version: u64,
    skipped: GroupSet,
    is_gone: IsGone,
) {
    let since = topology.drop_bound(view, version, skipped).await;
    for store in stores {
        while !matches!(store.send(DropTables { since, skipped, is_gone: Arc::clone(&is_gone) }).await, Ok(true)) {
            sleep(POLL_PERIOD).await;
        }
    }
}
