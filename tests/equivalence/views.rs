//! The materialized views and the unique indexes that a table gets for its shape.

use super::cluster::{Cluster, NODES, Request, UNBUNDLED_NODE};
use super::shape::{Holds, Shape};
use client::{Error, ErrorCode};
use futures_util::future::join_all;
use std::time::Duration;

/// The column with the unique index. Each INSERT of a row sets it, so it lives exactly as long as the row's marker.
pub(super) const UNIQUE: &str = "u";
/// The columns of a filtered index that ignores case, which every second shape has. They are set with [`UNIQUE`].
pub(super) const TENANT: &str = "u_tenant";
pub(super) const LOGIN: &str = "u_login";
const POLL_PERIOD: Duration = Duration::from_millis(200);

pub(super) struct View {
    suffix: &'static str,
    /// The names of the columns of its primary key, which starts with `id`.
    pub(super) key: Vec<String>,
    /// The first of them that is not in the base's key. Only the first column is in the partition key.
    pub(super) regular: Option<usize>,
    /// The other columns that it selects.
    pub(super) columns: Vec<usize>,
    /// Further restrictions, each after AND.
    pub(super) filter: String,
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
        Self { suffix, key, regular, columns: columns.filter(is_selected).collect(), filter: String::new() }
    }

    /// The shapes take turns at a second new key column, a filter outside the key, and one on the elements of a list.
    fn filtered(shape: &Shape, value: Option<usize>) -> Self {
        let mut view = Self::new(shape, "filtered", shape.number.is_multiple_of(3).then_some(0));
        if let Some(second) = value.filter(|_| view.is_spread()) {
            view.key.insert(2, shape.columns[second].name.clone());
            view.columns.retain(|column| *column != second);
        }
        let list = shape.columns.iter().find_map(|column| match column.holds {
            Holds::List(domain) if !column.is_static => {
                Some(format!(" AND {} CONTAINS {}", column.name, domain.literals[0]))
            }
            _ => None,
        });
        view.filter =
            list.filter(|_| shape.number % 3 == 2).unwrap_or_else(|| " AND v0 >= -1 AND v0 != 255".to_owned());
        view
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
            "CREATE MATERIALIZED VIEW IF NOT EXISTS {} AS SELECT {} FROM {table} WHERE {} IS NOT NULL{} PRIMARY KEY (({}), {})",
            self.name(table),
            selected.join(", "),
            self.key.join(" IS NOT NULL AND "),
            self.filter,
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
    vec![
        View::new(shape, "by_key", None),
        View::new(shape, "by_number", Some(0)),
        View::new(shape, "by_value", value),
        View::filtered(shape, value),
    ]
}

pub(super) fn has_login_index(shape: &Shape) -> bool {
    !shape.has_counters && shape.number % 2 == 1
}

/// Finds a row by that index. It was written in another case.
pub(super) fn by_login(value: i64) -> String {
    format!("{TENANT} = 7 AND {LOGIN} = 'ÄNN{value:016x}' AND {TENANT} > 0")
}

pub(super) fn definitions(table: &str, shape: &Shape) -> Vec<String> {
    let mut statements = Vec::from_iter(views_of(shape).iter().map(|view| view.definition(table, shape)));
    if !shape.has_counters {
        statements.push(format!(
            "CREATE UNIQUE INDEX IF NOT EXISTS ON {table} ({UNIQUE}) WITH OPTIONS = {{'allow_expiry': 'true'}}"
        ));
    }
    if has_login_index(shape) {
        statements.push(format!(
            "CREATE UNIQUE INDEX IF NOT EXISTS ON {table} ({TENANT}, lower({LOGIN})) WHERE {TENANT} > 0 \
             WITH OPTIONS = {{'allow_expiry': 'true'}}"
        ));
    }
    statements
}

/// So many changes of the schema at once may time out on a busy machine, so `text` must be idempotent.
async fn change_schema(cluster: &Cluster, text: &str) {
    let has_timed_out = async || match cluster.send(&Request::new(text, Some(UNBUNDLED_NODE))).await {
        Err(Error::Server(error)) if matches!(error.code, ErrorCode::WriteTimeout | ErrorCode::Overloaded) => true,
        Err(error) => panic!("{text}: {error}"),
        Ok(_) => false,
    };
    cluster.wait_while(POLL_PERIOD, has_timed_out).await;
}

/// Gives every second shape a column that was dropped beside its views.
pub(super) async fn drop_unused_column(cluster: &Cluster, table: &str, shape: &Shape) {
    if !shape.has_counters && shape.number.is_multiple_of(2) {
        change_schema(cluster, &format!("ALTER TABLE {table} ADD IF NOT EXISTS gone int")).await;
        change_schema(cluster, &format!("ALTER TABLE {table} DROP IF EXISTS gone")).await;
    }
}

/// Runs the [`definitions`], and waits until every node reads through them. CREATE itself waits only a few seconds.
pub(super) async fn build(cluster: &Cluster, table: &str, shape: &Shape) {
    let statements = definitions(table, shape);
    join_all(statements.iter().map(|text| change_schema(cluster, text))).await;
    let mut reads = Vec::from_iter(views_of(shape).iter().map(|view| {
        format!("SELECT id FROM {} WHERE id = 0{}", view.name(table), if view.is_spread() { " AND v0 = 0" } else { "" })
    }));
    reads.push(format!("SELECT id FROM {table} WHERE {UNIQUE} = 0"));
    reads.push(format!("SELECT id FROM {table} WHERE {}", by_login(0)));
    for text in &reads[..statements.len()] {
        for node in 0..NODES {
            let is_refused = async || cluster.send(&Request::new(text, Some(node))).await.is_err();
            cluster.wait_while(POLL_PERIOD, is_refused).await;
        }
    }
}
