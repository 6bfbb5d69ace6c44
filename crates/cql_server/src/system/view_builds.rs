//! The tables that show the builds of views: `accord.view_builds`, and Cassandra's three, which lack unique indexes.
//!
//! The cluster builds a view once and stores the progress in the schema, so every node reports the same.

use super::rows::View;
use super::tables::{SystemColumn, clustering, partition, regular};
use crate::wire_type::{Cell, WireType, bigint, boolean, int, text};
use cql_txn::{Build, Schema};
use protocol::TableId;
use std::collections::BTreeMap;

const T: WireType = WireType::TEXT;

pub(super) const COLUMNS: &[SystemColumn] = &[
    partition("keyspace_name", T),
    clustering("name", T),
    // A view and an index may have the same name.
    clustering("kind", T),
    regular("base_table", T),
    regular("detail", T),
    regular("percent", WireType::INT),
    regular("rows", WireType::BIGINT),
    regular("state", T),
];

pub(super) const BUILT: &[SystemColumn] =
    &[partition("keyspace_name", T), clustering("view_name", T), regular("status_replicated", WireType::BOOLEAN)];

pub(super) const IN_PROGRESS: &[SystemColumn] = &[
    partition("keyspace_name", T),
    clustering("view_name", T),
    clustering("start_token", T),
    clustering("end_token", T),
    regular("keys_built", WireType::BIGINT),
    regular("last_token", T),
];

pub(super) const STATUS: &[SystemColumn] = &[
    partition("keyspace_name", T),
    partition("view_name", T),
    clustering("host_id", WireType::UUID),
    regular("status", T),
];

/// The rows of `accord.view_builds`. `reasons` has those of the failed builds whose bases the client may read.
pub(crate) fn rows(schema: &Schema, reasons: &BTreeMap<TableId, String>) -> Vec<Vec<Cell>> {
    let mut all = Vec::new();
    for (keyspace, table, view) in schema.views() {
        let build = table.build();
        let (state, copied, detail) = match &build {
            Build::Announced => ("starting", bigint(0), text("it waits until the replicas know of it")),
            Build::Copying { rows, .. } => ("copying", bigint(rows.cast_signed()), None),
            Build::Failed(_) if reasons.contains_key(&table.id) => ("failed", None, text(&reasons[&table.id])),
            Build::Failed(_) => ("failed", None, text("only a role with SELECT on the base table sees the reason")),
            Build::Done => ("done", None, None),
        };
        all.push(vec![
            text(&keyspace.name),
            text(view.name),
            text(if view.is_unique() { "unique index" } else { "materialized view" }),
            text(view.base),
            detail,
            int(build.percent().into()),
            copied,
            text(state),
        ]);
    }
    all
}

/// The keyspace, name and build of each materialized view.
fn materialized(schema: &Schema) -> impl Iterator<Item = (&str, &str, Build)> {
    let views = schema.views().filter(|(.., view)| !view.is_unique());
    views.map(|(keyspace, table, view)| (keyspace.name.as_str(), view.name, table.build()))
}

pub(super) fn built(cluster: &View<'_>) -> Vec<Vec<Cell>> {
    let done = materialized(cluster.schema()).filter(|(.., build)| *build == Build::Done);
    done.map(|(keyspace, name, _)| vec![text(keyspace), text(name), boolean(true)]).collect()
}

/// A build has one range, the whole ring.
pub(super) fn in_progress(cluster: &View<'_>) -> Vec<Vec<Cell>> {
    let token = |token: i64| text(token.to_string());
    let mut all = Vec::new();
    for (keyspace, name, build) in materialized(cluster.schema()) {
        let (last, copied) = match build {
            Build::Announced => (None, 0),
            Build::Copying { through, rows } => (through.and_then(|last| token(last.0)), rows.cast_signed()),
            Build::Failed(_) | Build::Done => continue,
        };
        all.push(vec![text(keyspace), text(name), token(i64::MIN), token(i64::MAX), bigint(copied), last]);
    }
    all
}

/// Cassandra has no status for a failed build.
pub(super) fn status(cluster: &View<'_>) -> Vec<Vec<Cell>> {
    let mut all = Vec::new();
    for (keyspace, name, build) in materialized(cluster.schema()) {
        let status = if build == Build::Done { "SUCCESS" } else { "STARTED" };
        all.extend(cluster.host_ids().map(|host| vec![text(keyspace), text(name), host, text(status)]));
    }
    all
}

#[cfg(test)]
pub(crate) mod tests {
    use super::super::rows::index_info;
    use super::super::rows::tests::with_schema;
    use super::*;
    use cql_txn::{Ddl, ViewChange};
    use protocol::Token;

    pub(crate) fn run(schema: &Schema, statement: &str) -> Schema {
        let parsed = cql_txn::parse(statement).expect(statement);
        let prepared = cql_txn::prepare(&parsed, schema, None).expect(statement);
        let cql_txn::Action::Ddl(ddl) = prepared.action() else { panic!("not DDL") };
        cql_txn::apply_ddl(schema, ddl).expect(statement).0
    }

    /// The table `k.t` with the view `by_v` and the unique index `one_v`.
    pub(crate) fn announced() -> Schema {
        let statements = [
            "CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy'}",
            "CREATE TABLE k.t (p int, c int, v text, PRIMARY KEY (p, c)) WITH transactional_mode = 'full'",
            "CREATE MATERIALIZED VIEW k.by_v AS SELECT * FROM k.t WHERE v IS NOT NULL AND p IS NOT NULL AND c > 0 \
             PRIMARY KEY (v, p, c)",
            "CREATE UNIQUE INDEX one_v ON k.t (v)",
        ];
        statements.iter().fold(Schema::new(1), |schema, statement| run(&schema, statement))
    }

    /// [`announced`] after both builds have reached `build`.
    pub(crate) fn advanced(build: &Build) -> Schema {
        announced().views().fold(announced(), |schema, (keyspace, table, _)| {
            let change = ViewChange::Advance(table.id, build.clone());
            let ddl = Ddl::View { keyspace: keyspace.name.clone(), base: None, name: table.name.clone(), change };
            cql_txn::apply_ddl(&schema, &ddl).expect("advances").0
        })
    }

    #[test]
    fn every_table_follows_the_state_of_a_build() {
        for (build, state, percent, counts, word) in [
            (Build::Announced, "starting", 0, [1, 0, 0], "STARTED"),
            (Build::Copying { through: Some(Token(1 << 50)), rows: 7 }, "copying", 50, [1, 0, 0], "STARTED"),
            (Build::Failed(String::new()), "failed", 0, [0, 0, 0], "STARTED"),
            (Build::Done, "done", 100, [0, 1, 1], "SUCCESS"),
        ] {
            with_schema(advanced(&build), |cluster| {
                let shown = rows(cluster.schema(), &BTreeMap::new());
                assert_eq!(shown[1][..4], ["k", "one_v", "unique index", "t"].map(text));
                assert!(shown.iter().all(|row| row[5] == int(percent) && row[7] == text(state)), "{state}");
                assert_eq!([in_progress(cluster).len(), built(cluster).len(), index_info(cluster).len()], counts);
                assert_eq!(Vec::from_iter(status(cluster).iter().map(|row| &row[3])), [&text(word); 3]);
            });
        }
    }

    #[test]
    fn only_a_reader_of_the_base_sees_why_a_build_failed() {
        let schema = advanced(&Build::Failed("secret".to_owned()));
        let reasons = schema.views().map(|(_, table, _)| (table.id, "secret".to_owned())).collect();
        assert!(rows(&schema, &reasons).concat().contains(&text("secret")));
        assert!(!rows(&schema, &BTreeMap::new()).concat().contains(&text("secret")));
    }
}
