//! The permitted differences between paths. Each rule is a row of the table in `docs/reference/table-kinds.md`.
//!
//! A rule is decided by the statements alone, and excuses no wrong row: the baseline leaves out the same statement.

use super::path::{Companion, Path, Table};
use super::shape::Shape;
use super::statement::{Kind, Mutation, Statement};
use super::times::Start;
use super::views::views_of;

listed! {
    Rule {
        // See `omission`.
        FutureWriteTime, ExpiredValue, ForgottenDeletion,
        // See `refusals.rs`.
        EmptyViewKey,
        Transactions, HardenedConditions, HardenedTimestamps, HardenedEmptyValues,
        SerialTimestamps, SerialPartitions, SerialArithmetic,
        MixedBatchWithViews,
        // See `excludes_shape`.
        Counters,
        // The write is sent alone, because `Wrap::holds` fails.
        BatchContents,
        // A logged batch that would run in two parts is refused. The error of an unlogged one counts as that of the part
        // which has failed.
        BatchInParts,
        // The order of the write times in a row is not compared.
        BundleWriteTime,
        // See `may_respell`. The scales of decimals in keys are not compared.
        DecimalScale,
    }
}

/// Why the path cannot have a table of this shape, if it cannot.
pub(super) fn excludes_shape(path: &Path, shape: &Shape) -> Option<Rule> {
    let writes_quorum_table = path.wraps.iter().any(|wrap| wrap.companion() == Some(Companion::Quorum));
    (shape.has_counters && (!path.table.is_transactional() || writes_quorum_table)).then_some(Rule::Counters)
}

/// Whether it assigns an empty value to a column that is in the key of a view.
pub(super) fn empties_view_key(shape: &Shape, statement: &Statement) -> bool {
    let is_view_key = |column| views_of(shape).iter().any(|view| view.regular == Some(column));
    let mut parts = statement.mutations().iter().flat_map(|mutation| &mutation.parts);
    parts.any(|part| part.kind == Kind::AssignEmpty && is_view_key(part.column))
}

/// Why the path does not run a statement after the `earlier` writes that it has run.
pub(super) fn omission(
    path: &Path,
    shape: &Shape,
    earlier: &[&Statement],
    statement: &Statement,
    start: Start,
) -> Option<Rule> {
    let table = path.table_in(statement.phase);
    // Such a row would fail the build, which all runs of the shape share. `check_unsent` asserts that.
    if table == Table::Unbuilt && empties_view_key(shape, statement) {
        return Some(Rule::EmptyViewKey);
    }
    for new in statement.mutations() {
        let mut rivals = earlier.iter().flat_map(|earlier| earlier.mutations()).filter(|old| old.overlaps(new));
        if let Some(rule) = rivals.find_map(|old| conflict(table, old, new, start)) {
            return Some(rule);
        }
    }
    None
}

/// Whether timestamps decide which of two equal decimals a key keeps, in a case with these `statements`. Replicas merge
/// in any order, so they cannot keep the spelling that came first.
pub(super) fn may_respell(path: &Path, statements: &[Statement]) -> bool {
    matches!(path.table, Table::Quorum | Table::Hardened) && statements.iter().any(Statement::has_timestamp)
}

/// Why `new` may win against `old` on only one of `table` and the baseline.
fn conflict(table: Table, old: &Mutation, new: &Mutation, start: Start) -> Option<Rule> {
    let old_time = old.timestamp.map_or(start.present(), |(timestamp, _)| timestamp);
    let sets_values = matches!(new.verb, Kind::Insert | Kind::Update);
    let is_backdated = sets_values && new.timestamp.is_some_and(|(timestamp, _)| timestamp <= old_time);
    match table {
        Table::Quorum | Table::Hardened if new.timestamp.is_none() && old_time > start.present() => {
            Some(Rule::FutureWriteTime)
        }
        Table::Quorum | Table::Hardened if is_backdated && old.has(Kind::PastExpiry) => Some(Rule::ExpiredValue),
        Table::Forgetful if is_backdated && old.timestamp.is_none() && deletes(old) => Some(Rule::ForgottenDeletion),
        _ => None,
    }
}

fn deletes(mutation: &Mutation) -> bool {
    let puts_null = mutation.parts.iter().any(|part| part.text.ends_with("= null"));
    !matches!(mutation.verb, Kind::Insert | Kind::Update)
        || puts_null
        || [Kind::AssignNull, Kind::AssignCollection, Kind::RemoveElements].into_iter().any(|kind| mutation.has(kind))
}

#[test]
fn the_manual_has_one_row_for_each_rule() {
    let manual = include_str!("../../docs/reference/table-kinds.md");
    let rows = manual.lines().filter(|line| line.starts_with('|')).skip(2);
    let name_of = |row: &'static str| row.split_once("<!-- rule: ")?.1.split_once(" -->").map(|(name, _)| name);
    let listed = Vec::from_iter(rows.map(|row| name_of(row).unwrap_or(row)));
    assert_eq!(listed, Vec::from_iter(Rule::ALL.iter().map(|rule| format!("{rule:?}"))));
}
