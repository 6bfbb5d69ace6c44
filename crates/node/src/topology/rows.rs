//! Moves rows into and out of the node's stores.

use crate::storage::buffers::{Buffers, Fill};
use crate::storage::checkpoint::Checkpointer;
use crate::storage::log::StoreLog;
use actix::Addr;
use cluster::Outdated;
use command_store::Slices;
use command_store::actor::{CommandStoreActor, GetReport, Ingest, Outdate};
use protocol::{Entry, Key, StoreReport};
use row_store::disk::RowStore;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Interval between checks of a full write buffer.
const FULL_PAUSE: Duration = Duration::from_millis(20);

/// Each method returns `None` if it has failed, or if the node is stopping.
#[derive(Clone)]
pub(crate) struct RowMover {
    pub(crate) stores: Vec<Addr<CommandStoreActor<StoreLog>>>,
    pub(crate) rows: Arc<RowStore>,
    pub(crate) buffers: Arc<Buffers>,
    pub(crate) checkpointer: Rc<Checkpointer>,
}

impl RowMover {
    pub(super) async fn report(&self) -> Option<StoreReport> {
        let mut reports = Vec::with_capacity(self.stores.len());
        for store in &self.stores {
            reports.push(store.send(GetReport).await.ok()?);
        }
        reports.into_iter().reduce(StoreReport::join)
    }

    pub(crate) async fn ingest(&self, entries: Vec<(Key, Entry)>) -> Option<()> {
        while self.buffers.fill() != Fill::Normal {
            tokio::time::sleep(FULL_PAUSE).await;
        }
        for (store, batch) in self.stores.iter().zip(self.by_store(entries)) {
            store.send(Ingest(batch)).await.ok()?;
        }
        Some(())
    }

    pub(super) async fn outdate(&self, Outdated { floor, entries }: Outdated) -> Option<()> {
        for (store, batch) in self.stores.iter().zip(self.by_store(entries)).filter(|(_, batch)| !batch.is_empty()) {
            store.send(Outdate(batch, floor)).await.ok()?;
        }
        Some(())
    }

    fn by_store<T: Clone>(&self, items: Vec<(Key, T)>) -> Vec<Vec<(Key, T)>> {
        let slices = Slices::new(self.stores.len() as u16);
        let mut batches = vec![Vec::new(); self.stores.len()];
        for (key, item) in items {
            let store = slices.store_of(key.routing);
            batches[usize::from(store.0)].push((key, item));
        }
        batches
    }
}
