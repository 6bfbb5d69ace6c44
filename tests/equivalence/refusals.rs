//! The statements that a path refuses although the baseline runs them, and the errors that it must give.

use super::cluster::{Cluster, Request, UNBUNDLED_NODE};
use super::outcome::Outcome;
use super::path::{Companion, KEYSPACE, Path, Table, Wrap};
use super::rules::{Rule, empties_view_key};
use super::shape::Shape;
use super::statement::{Body, Kind, Mutation, Partitions, Phase, Statement};
use super::times::Start;
use client::{Error, ErrorCode};
use std::time::Duration;

const UNFIT_KEY: &str = "a value cannot be in the key of";

/// When a statement must be refused. Otherwise it may also succeed, and is then compared.
#[derive(Clone, Copy)]
enum Due {
    Always,
    /// Only the written value is refused, so a statement passes if its condition is false.
    IfApplied,
    /// The table is just changing, or the statement may have nothing to write.
    Perhaps,
}

impl Due {
    fn only_if(self, is_certain: bool) -> Self {
        if is_certain { self } else { Self::Perhaps }
    }
}

pub(super) struct Refusal {
    pub(super) rule: Rule,
    /// A part of the message. An error with another cause is compared with that of the baseline.
    words: &'static str,
    due: Due,
}

impl Refusal {
    pub(super) fn explains(&self, outcome: &Outcome) -> bool {
        matches!(outcome, Outcome::Refused(ErrorCode::Invalid, message) if message.contains(self.words))
    }

    pub(super) fn forbids(&self, outcome: &Outcome) -> bool {
        match self.due {
            Due::Always => !outcome.is_refused(),
            Due::IfApplied => matches!(outcome, Outcome::Done) || outcome.is_applied(),
            Due::Perhaps => false,
        }
    }
}

/// False for one that may name an empty range of rows, or add no elements.
pub(super) fn has_effect(mutation: &Mutation) -> bool {
    matches!(mutation.verb, Kind::DeleteRow | Kind::DeletePartition) || mutation.has(Kind::Assign)
}

/// The reasons for which `path` refuses `statement`.
pub(super) fn refusals(path: &Path, shape: &Shape, statement: &Statement, start: Start) -> Vec<Refusal> {
    let table = path.table_in(statement.phase);
    let mutations = statement.mutations();
    let is_changing = statement.phase == Phase::During && table != path.table_in(Phase::After);
    let mut all = Vec::new();
    let mut add = |applies: bool, rule, words, due| all.extend(applies.then_some(Refusal { rule, words, due }));

    let is_transaction = matches!(statement.body, Body::Transaction(..));
    let unless_changing = Due::Always.only_if(!is_changing);
    add(
        is_transaction && !table.is_transactional(),
        Rule::Transactions,
        "not support BEGIN TRANSACTION",
        unless_changing,
    );
    if table.has_views() || table == Table::Unbuilt && is_changing {
        let wrap = path.wrap_of(statement);
        let is_mixed = wrap.companion() == Some(Companion::Quorum) && wrap.holds(statement, shape);
        add(is_mixed, Rule::MixedBatchWithViews, "which has a view, a unique index", unless_changing);
        // A value that loses to another, or has expired, never gets into the row.
        let is_stored = mutations.len() == 1 && !statement.has_timestamp() && !statement.has(Kind::PastExpiry);
        let due = Due::IfApplied.only_if(is_stored);
        add(empties_view_key(shape, statement), Rule::EmptyViewKey, UNFIT_KEY, due);
    }
    let edits = [Kind::PutByIndex, Kind::RemoveElements, Kind::DeletePart];
    let reads_first = edits.into_iter().any(|kind| statement.has(kind))
        || shape.clustering.iter().any(|column| column.domain.name.contains("decimal"));
    let is_beside_quorum = table.is_transactional() && path.wrap_of(statement) == Wrap::Logged(Companion::Quorum);
    // The edits include those of sets and maps, which read nothing.
    add(reads_first && (is_changing || is_beside_quorum), Rule::BatchInParts, "use BEGIN UNLOGGED BATCH", Due::Perhaps);
    for words in ["bytes, got 0", "malformed value of type"] {
        add(table.is_hardened() && statement.has(Kind::AssignEmpty), Rule::HardenedEmptyValues, words, Due::Always);
    }
    if table == Table::Hardened {
        add(statement.is_conditional(), Rule::HardenedConditions, "does not support IF", Due::Always);
        for mutation in mutations {
            let Some((timestamp, _)) = mutation.timestamp else { continue };
            let due = Due::Always.only_if(mutations.len() == 1 && has_effect(mutation));
            add(timestamp < 0, Rule::HardenedTimestamps, "no negative timestamp", due);
            add(timestamp >= start.hardened_limit(), Rule::HardenedTimestamps, "max_future_skew_ms", due);
        }
    }
    if table == Table::Serial && !statement.is_read() {
        add(statement.has_timestamp(), Rule::SerialTimestamps, "sets the time of each write", Due::Always);
        let due = Due::Always.only_if(mutations.iter().all(has_effect));
        add(statement.partitions() == Partitions::Both, Rule::SerialPartitions, "within one partition", due);
        add(statement.has(Kind::Arithmetic), Rule::SerialArithmetic, "arithmetic needs", Due::IfApplied);
    }
    all
}

/// Asserts the refusals because of which a path takes no counters, or sends a write outside its batch or transaction.
pub(super) async fn check_unsent(cluster: &Cluster) {
    let counts = format!("{KEYSPACE}.counts");
    cluster.run_all(&[format!("CREATE TABLE {counts} (id int, c int, n counter, PRIMARY KEY (id, c))")]).await;
    let count = format!("UPDATE {counts} SET n = n + 1 WHERE id = 0 AND c = 0");
    let view = format!("SELECT id, c FROM {counts} WHERE id IS NOT NULL AND c IS NOT NULL PRIMARY KEY (c, id)");
    let [delete, beside] =
        [Companion::Transactional, Companion::Quorum].map(|of| format!("DELETE FROM {}", of.table()));
    let conditional = format!("{delete} WHERE id = 0 IF EXISTS");
    let stamped = format!("{delete} USING TIMESTAMP 1 WHERE id = 0");
    let cases = [
        (format!("BEGIN UNLOGGED BATCH {count}; {beside} WHERE id = 0; APPLY BATCH"), "cannot mix counters"),
        (format!("BEGIN COUNTER BATCH {count}; {beside} WHERE id = 0; APPLY BATCH"), "only to tables with counters"),
        (format!("CREATE MATERIALIZED VIEW {counts}_by_c AS {view}"), "it has counters"),
        (format!("CREATE UNIQUE INDEX ON {counts} (c)"), "it has counters"),
        (format!("{count} IF n = 0"), "cannot have an IF"),
        (format!("BEGIN BATCH {conditional}; {delete} WHERE id = 1; APPLY BATCH"), "within one partition"),
        (format!("BEGIN BATCH {conditional}; {delete} WHERE id IN (0, 1); APPLY BATCH"), "a batch with IF"),
        (format!("BEGIN BATCH USING TIMESTAMP 1 {conditional}; APPLY BATCH"), "cannot be combined with IF"),
        (format!("BEGIN TRANSACTION {conditional}; COMMIT TRANSACTION"), "cannot have its own IF"),
        (format!("BEGIN TRANSACTION {stamped}; COMMIT TRANSACTION"), "not allowed inside a transaction"),
    ];
    for (text, words) in cases {
        assert_refused(cluster, &text, words).await;
    }
    check_empty_key_before_build(cluster).await;
}

async fn assert_refused(cluster: &Cluster, text: &str, words: &str) {
    match cluster.send(&Request::new(text, Some(UNBUNDLED_NODE))).await.err() {
        Some(Error::Server(error)) if error.code == ErrorCode::Invalid && error.message.contains(words) => {}
        other => panic!("{text} must be refused with {words:?}, and its error is {other:?}"),
    }
}

/// An empty key fails the build of its view. The runs of a shape share their builds, so this has a table of its own.
async fn check_empty_key_before_build(cluster: &Cluster) {
    let table = format!("{KEYSPACE}.unfit");
    let write = format!("UPDATE {table} SET v = blob_as_int(0x) WHERE id = 0");
    let create = format!("CREATE TABLE {table} (id int PRIMARY KEY, v int) WITH transactional_mode = 'full'");
    cluster.run_all(&[create, write.clone()]).await;
    let view = format!(
        "CREATE MATERIALIZED VIEW {table}_by_v AS SELECT * FROM {table} WHERE v IS NOT NULL AND id IS NOT NULL \
         PRIMARY KEY (v, id)"
    );
    let read = format!("SELECT id FROM {table}_by_v WHERE v = 1");
    let is_building = async || {
        let error = cluster.send(&Request::new(&read, Some(UNBUNDLED_NODE))).await.err();
        error.is_some_and(|error| error.to_string().contains("still being built"))
    };
    // On a busy machine, CREATE returns before the build has ended.
    if let Err(error) = cluster.send(&Request::new(&view, Some(UNBUNDLED_NODE))).await {
        assert!(error.to_string().contains(UNFIT_KEY), "{error}");
    }
    cluster.wait_while(Duration::from_millis(50), &is_building).await;
    assert_refused(cluster, &read, "could not be built").await;

    cluster.run_all(&[format!("UPDATE {table} SET v = 1 WHERE id = 0"), view]).await;
    cluster.wait_while(Duration::from_millis(50), &is_building).await;
    assert_refused(cluster, &write, UNFIT_KEY).await;
}
