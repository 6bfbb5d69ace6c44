//! The materialized views and the unique index that a table gets for its shape.

use super::cluster::{Cluster, NODES, Request, UNBUNDLED_NODE};
use super::shape::{Holds, Shape};
use client::{Error, ErrorCode};
use futures_util::future::join_all;
use std::time::Duration;

/// The column with the unique index. Each INSERT of a row sets it, so it lives exactly as long as the row's marker.
pub(super) const UNIQUE: &str = "u";
const POLL_PERIOD: Duration = Duration::from_millis(200);

pub(super) struct View {
    suffix: &'static str,
    /// The names of the columns of its primary key, which starts with `id`.
    pub(super) key: Vec<String>,
    /// The one of them that is not in the base's key. Only the first column is in the partition key.
    pub(super) regular: Option<usize>,
    /// The other columns that it selects.
    pub(super) columns: Vec<usize>,
}

impl View {
    fn new(shape: &Shape, suffix: &'static str, regular: Option<usize>) -> Self {
        let mut key = vec!["id".to_owned()];
        key.extend(regular.map(|column| shape.columns[column].name.clone()));
        key.extend(shape.clustering.iter().rev().map(|column| column.name.clone()));
        key.extend(shape.key.map(|_| "k".to_owned()));
        // Without a new key column, a value that the view leaves out must still keep its row alive.
        let is_selected =
            |column: &usize| regular.map_or(!(column + shape.number).is_multiple_of(3), |key| key != *column);
        let columns = (0..shape.columns.len()).filter(|column| !shape.columns[*column].is_static);
        Self { suffix, key, regular, columns: columns.filter(is_selected).collect() }
    }

    pub(super) fn name(&self, table: &str) -> String {
        format!("{table}_{}", self.suffix)
    }

    /// Whether `v0` is in its partition key, so that a write must guess the view's partitions.
    pub(super) fn is_spread(&self) -> bool {
        self.regular == Some(0)
    }

    fn definition(&self, table: &str, shape: &Shape) -> String {
        let mut selected = self.key.clone();
        selected.extend(self.columns.iter().map(|column| shape.columns[*column].name.clone()));
        let (partition, clustering) = self.key.split_at(1 + usize::from(self.is_spread()));
        format!(
            "CREATE MATERIALIZED VIEW IF NOT EXISTS {} AS SELECT {} FROM {table} WHERE {} IS NOT NULL PRIMARY KEY (({}), {})",
            self.name(table),
            selected.join(", "),
            self.key.join(" IS NOT NULL AND "),
            partition.join(", "),
            clustering.join(", ")
        )
    }
}

pub(super) fn views_of(shape: &Shape) -> Vec<View> {
    if shape.has_counters {
        return Vec::new();
    }
    let can_be_key = |index: &usize| {
        let column = &shape.columns[*index];
        !column.is_static && matches!(column.holds, Holds::Whole(domain) if domain.is_ordered())
    };
    let value = (1..shape.columns.len()).find(can_be_key);
    vec![View::new(shape, "by_key", None), View::new(shape, "by_number", Some(0)), View::new(shape, "by_value", value)]
}

pub(super) fn definitions(table: &str, shape: &Shape) -> Vec<String> {
    let mut statements = Vec::from_iter(views_of(shape).iter().map(|view| view.definition(table, shape)));
    if !shape.has_counters {
        statements.push(format!("CREATE UNIQUE INDEX IF NOT EXISTS ON {table} ({UNIQUE})"));
    }
    statements
}

/// Runs the [`definitions`], and waits until every node reads through them. CREATE itself waits only a few seconds.
pub(super) async fn build(cluster: &Cluster, table: &str, shape: &Shape) {
    let statements = definitions(table, shape);
    let create = async |text: &String| {
        // So many changes of the schema at once may time out on a busy machine.
        let has_timed_out = async || match cluster.send(&Request::new(text, Some(UNBUNDLED_NODE))).await {
            Err(Error::Server(error)) if matches!(error.code, ErrorCode::WriteTimeout | ErrorCode::Overloaded) => true,
            Err(error) => panic!("{text}: {error}"),
            Ok(_) => false,
        };
        cluster.wait_while(POLL_PERIOD, has_timed_out).await
    };
    join_all(statements.iter().map(create)).await;
    let mut reads = Vec::from_iter(views_of(shape).iter().map(|view| {
        format!("SELECT id FROM {} WHERE id = 0{}", view.name(table), if view.is_spread() { " AND v0 = 0" } else { "" })
    }));
    reads.push(format!("SELECT id FROM {table} WHERE {UNIQUE} = 0"));
    for text in &reads[..statements.len()] {
        for node in 0..NODES {
            let is_refused = async || cluster.send(&Request::new(text, Some(node))).await.is_err();
            cluster.wait_while(POLL_PERIOD, is_refused).await;
        }
    }
}
