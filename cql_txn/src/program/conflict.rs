//! The error for a statement of an interactive transaction whose result has changed.
//!
//! It quotes only the keys that the statement itself has. The client may lack the permission to read one that the
//! execution has derived from a row.

use super::Statement;
use super::unique::abridged_json;
use crate::interactive::CONFLICT;
use crate::plan::{Plan, PlanKey};
use cql_schema::is_index_table_name;
use cql_value::error::{At, Error};
use cql_value::partition_component;
use std::collections::BTreeSet;

/// The most partitions that the message names.
const NAMED_MAX: usize = 3;

pub(super) fn error(statement: &Statement) -> Error {
    let Some(plan) = statement.decode().filter(|_| statement.names_conflict) else {
        return Error::invalid(At::NOWHERE, CONFLICT);
    };
    // The client knows the table of a unique index by no name, and the statement also reads its base.
    let is_shown = |key: &usize| !is_index_table_name(&plan.tables[plan.steps.keys[*key].table].name.to_string());
    let read = BTreeSet::from_iter(plan.steps.reads.iter().map(|read| read.key).filter(is_shown));
    let mut places = Vec::from_iter(read.iter().take(NAMED_MAX).map(|key| place(&plan, &plan.steps.keys[*key])));
    if read.len() > NAMED_MAX {
        places.push(format!("{} more partitions", read.len() - NAMED_MAX));
    }
    if places.is_empty() {
        return Error::invalid(At::NOWHERE, CONFLICT);
    }
    Error::invalid(At::NOWHERE, format!("{CONFLICT} (the changed result is from {})", places.join("; ")))
}

fn place(plan: &Plan<'_>, key: &PlanKey<'_>) -> String {
    let table = &plan.tables[key.table];
    let condition = |position: usize| {
        let column = &table.columns[position];
        let value = partition_component(&key.partition, position, table.partition_count)?;
        Some(format!("{} = {}", column.name, abridged_json(&column.ty, &value)))
    };
    // The plan has only an empty placeholder for a derived key.
    let conditions = (0..table.partition_count).map(condition).collect::<Option<Vec<_>>>();
    match conditions.filter(|_| !key.partition.is_empty()) {
        Some(conditions) => format!("{} where {}", table.name, conditions.join(" and ")),
        None => table.name.to_string(),
    }
}
