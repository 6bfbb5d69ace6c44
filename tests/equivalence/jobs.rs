//! Copies all rows that the baseline has written with a job, changes the copy in place, and deletes from it with another
//! job. Like [`super::csv`], this compares whole tables at the end of a round.

use super::cluster::{Cluster, UNBUNDLED_NODE};
use super::csv::rows_of;
use super::path::{BASELINE_KEYSPACE, Table};
use super::shape::Shape;
use std::collections::BTreeSet;
use std::time::Duration;

const POLL_PERIOD: Duration = Duration::from_millis(50);

/// Describes each table whose copy differs.
pub(super) async fn compare(cluster: &Cluster, shapes: &[Shape]) -> Vec<String> {
    let mut differences = Vec::new();
    let mut compared = 0;
    for shape in shapes.iter().filter(|shape| !shape.has_counters) {
        match compare_table(cluster, shape).await {
            Ok(rows) => compared += rows,
            Err(difference) => differences.push(difference),
        }
    }
    assert!(compared > 0 || !differences.is_empty(), "the baseline has written rows");
    println!("{compared} rows went through jobs");
    differences
}

/// Returns the number of rows.
async fn compare_table(cluster: &Cluster, shape: &Shape) -> Result<usize, String> {
    let source = Table::Baseline.name(BASELINE_KEYSPACE, shape);
    let copy = format!("{source}_by_job");
    let regular = Vec::from_iter(shape.columns.iter().filter(|column| !column.is_static).map(|column| &*column.name));
    let mut names = Vec::from_iter(shape.partition_key().trim_matches(['(', ')']).split(", "));
    names.extend(shape.clustering.iter().map(|column| &*column.name));
    let keys = names.len();
    names.extend(&regular);
    let columns = names.join(", ");
    let mut expected = rows_of(cluster, &format!("SELECT {columns} FROM {source}")).await;
    // A partition with only static values has no row.
    expected.retain(|row| row[keys - 1].is_some());
    let count = expected.len();
    let mut expected = BTreeSet::from_iter(expected);

    cluster.run(UNBUNDLED_NODE, &format!("CREATE TABLE {copy}_old LIKE {source}")).await;
    run_job(
        cluster,
        &format!("{copy}_in"),
        &format!("INSERT INTO {copy}_old SELECT {columns} FROM {source} USING TTL 0"),
    )
    .await;
    let unqualified = copy.rsplit('.').next().expect("a name");
    for text in [
        format!("ALTER TABLE {copy}_old RENAME COLUMN {} TO renamed", regular[0]),
        format!("DROP TABLE {copy}_old"),
        format!("UNDROP TABLE {copy}_old"),
        format!("ALTER TABLE {copy}_old RENAME TO {unqualified}"),
        format!("ALTER TABLE {copy} RENAME COLUMN renamed TO {}", regular[0]),
    ] {
        cluster.run(UNBUNDLED_NODE, &text).await;
    }
    let check = async |filter: &str, expected: &BTreeSet<_>| {
        let text = format!("SELECT {columns} FROM {copy} {filter}");
        match rows_of(cluster, &text).await.symmetric_difference(expected).next() {
            Some(row) => Err(format!("`{text}` and {source} differ in {row:?}")),
            None => Ok(()),
        }
    };
    check("", &expected).await?;
    for (index, name) in names.iter().enumerate().skip(keys) {
        let without = expected.iter().filter(|row| row[index].is_none()).cloned().collect();
        check(&format!("WHERE {name} IS NULL ALLOW FILTERING"), &without).await?;
    }
    run_job(cluster, &format!("{copy}_out"), &format!("DELETE FROM {copy} WHERE {} IS NOT NULL", regular[0])).await;
    expected.retain(|row| row[keys].is_none());
    check("", &expected).await.map(|()| count)
}

async fn run_job(cluster: &Cluster, name: &str, statement: &str) {
    cluster.run(UNBUNDLED_NODE, &format!("CREATE JOB {name} AS {statement}")).await;
    let is_running = async || {
        let states = rows_of(cluster, "SELECT state FROM accord.jobs").await;
        states.contains(&vec![Some(hex::encode("running"))])
    };
    cluster.wait_while(POLL_PERIOD, is_running).await;
}
