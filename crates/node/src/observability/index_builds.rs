//! The secondary indexes that this node has yet to build from its stored rows.

use super::observer::Observer;
use super::sizes::read_store;
use super::tables::text;
use cql_server::{Field, VirtualRow};
use cql_txn::Storage;
use row_store::disk::RowStore;
use std::collections::BTreeSet;

pub(super) async fn rows(observer: &Observer) -> Vec<VirtualRow> {
    let schema = observer.sources.schema.current();
    let mut rows = Vec::new();
    for storage in [Storage::Accord, Storage::Quorum] {
        let Some(progress) = read_store(observer, storage, RowStore::index_progress).await else { continue };
        // A vector index stores nothing.
        let stored = BTreeSet::from_iter(schema.index_definitions(storage).into_iter().map(|(id, ..)| id));
        for (keyspace, table) in schema.tables() {
            for index in table.indexes.iter().filter(|index| stored.contains(&index.id)) {
                let percent = progress.get(&index.id).copied().unwrap_or(0);
                if percent < 100 {
                    rows.push(vec![
                        ("keyspace_name", text(&keyspace.name)),
                        ("name", text(&index.name)),
                        ("base_table", text(&table.name)),
                        ("percent", Field::Int(percent.into())),
                    ]);
                }
            }
        }
    }
    rows
}
