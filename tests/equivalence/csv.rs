//! Takes all rows that the baseline has written through `COPY TO` and `COPY FROM`. A file has no write times or TTLs, so
//! this compares whole tables at the end of a round, and is no path.

use super::cluster::{Cluster, Request, UNBUNDLED_NODE, command};
use super::path::{BASELINE_KEYSPACE, Table};
use super::shape::Shape;
use client::Rows;
use std::collections::BTreeSet;

const OPTIONS: [&str; 3] =
    ["", "WITH HEADER = true AND DELIMITER = ';' AND DECIMALSEP = ','", "WITH ESCAPEFORMULAS = true AND NULL = 'a'"];

/// Describes each table whose copy differs.
pub(super) async fn round_trip(cluster: &Cluster, shapes: &[Shape]) -> Vec<String> {
    let kind = |shape: &Shape| {
        if shape.number % 4 == 1 && !shape.has_counters && !shape.tests_arithmetic {
            Table::Quorum
        } else {
            Table::Forgetful
        }
    };
    let names = |shape: &Shape| [Table::Baseline, kind(shape)].map(|table| table.name(BASELINE_KEYSPACE, shape));
    let tables = shapes.iter().flat_map(|shape| [(Table::Baseline, shape), (kind(shape), shape)]);
    cluster.create_tables(BASELINE_KEYSPACE, tables).await;
    let mut script = String::new();
    for (shape, options) in shapes.iter().zip(OPTIONS.iter().cycle()) {
        let [source, copy] = names(shape);
        script += &format!("COPY {source} TO '{source}.csv' {options};");
        // The second load must change nothing.
        script += &format!("COPY {copy} FROM '{source}.csv' {options};").repeat(2);
    }
    command(&cluster.processes, &["cql", "--config=cluster.toml", "-e", &script]);
    let mut differences = Vec::new();
    let mut compared = 0;
    for [source, copy] in shapes.iter().map(names) {
        let exported = rows_of(cluster, &format!("SELECT * FROM {source}")).await;
        let loaded = rows_of(cluster, &format!("SELECT * FROM {copy}")).await;
        compared += exported.len();
        if exported != loaded {
            let lost = exported.difference(&loaded).next();
            differences.push(format!("{source} has {lost:?}\n{copy} has {:?}", loaded.difference(&exported).next()));
        }
    }
    assert!(compared > 0, "the baseline has written rows");
    println!("{compared} rows went through CSV");
    differences
}

/// The bytes of each cell, in hexadecimal.
pub(super) async fn rows_of(cluster: &Cluster, text: &str) -> BTreeSet<Vec<Option<String>>> {
    let request = Request { page_size: Some(1000), ..Request::new(text, Some(UNBUNDLED_NODE)) };
    let pages = cluster.send(&request).await.expect("rows").pages;
    let width = pages[0].columns().len();
    pages.iter().flat_map(Rows::iter).map(|row| (0..width).map(|at| row.bytes(at).map(hex::encode)).collect()).collect()
}
