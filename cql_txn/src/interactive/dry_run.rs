//! The rules for a *dry run*, which executes a transaction's writes before COMMIT and then discards them.
//!
//! Its result must be one that COMMIT can reproduce at a later time, and it must not tell a role what that may not read.

use super::{Part, Partitions, refuse};
use crate::expr::Expr;
use crate::plan::{Derived, Item, Plan, ReadMode, Returning, Value};
use crate::program::{Program, Statement};
use crate::roles::{Need, Permission, Resource};
use cql_schema::Schema;
use cql_syntax::ast::Function;
use cql_value::error::Error;
use std::collections::BTreeSet;

/// How a statement depends on the time at which it runs.
pub(super) struct Times {
    /// The partitions whose write times it uses, in its result, values, conditions or keys.
    write_times: Partitions,
    pub(super) returns_ttl: bool,
    /// Whether a value or a key comes from `ttl()`. USING TTL does not count, because no result can show it.
    copies_ttl: bool,
}

fn is_ttl(item: &Item<'_>) -> bool {
    item.function == Some(Function::Ttl)
}

fn is_write_time(item: &Item<'_>) -> bool {
    matches!(item.function, Some(Function::WriteTime | Function::MaxWriteTime))
}

fn uses_ttl(expr: &Expr, inputs: &[(usize, Item<'_>)]) -> bool {
    match expr {
        Expr::Input(index) => inputs.get(*index).is_some_and(|(_, item)| is_ttl(item)),
        Expr::Call(_, arguments) => arguments.iter().any(|argument| uses_ttl(argument, inputs)),
        Expr::Constant(_) | Expr::Marker(..) => false,
    }
}

impl Times {
    pub(super) fn of(plan: &Plan<'_>, derived: &[Derived]) -> Self {
        let mut inputs = Vec::from_iter(derived.iter().flat_map(|key| &key.inputs));
        let mut copies_ttl = inputs.iter().any(|(_, item)| is_ttl(item));
        let mut returns_ttl = false;
        if let Some(logic) = &plan.steps.logic {
            inputs.extend(&logic.inputs);
            let has_ttl = |value: usize| uses_ttl(&logic.values[value], &logic.inputs);
            returns_ttl = !logic.returned.is_empty() && logic.inputs.iter().any(|(_, item)| is_ttl(item));
            let mut assignments = plan.steps.writes.iter().flat_map(|write| &write.assignments);
            copies_ttl |=
                assignments.any(|assigned| matches!(assigned.value, Value::Computed(value) if has_ttl(value)));
        }
        let mut timed = Vec::from_iter(inputs.iter().filter(|(_, item)| is_write_time(item)).map(|(read, _)| *read));
        if let Returning::Rows { first, reads, items, .. } = &plan.steps.returning {
            returns_ttl |= items.iter().any(is_ttl);
            if items.iter().any(is_write_time) {
                timed.extend(*first..first + reads);
            }
        }
        let write_times = Partitions::of(plan, timed.into_iter().map(|read| plan.steps.reads[read].key));
        Self { write_times, returns_ttl, copies_ttl }
    }
}

/// Refuses a dry run whose result may differ at COMMIT although nothing else has run.
pub(super) fn check_times(parts: &[Part]) -> Result<(), Error> {
    let mut written = Partitions::default();
    for part in parts {
        if written.meet(&part.times.write_times) {
            return refuse(
                "cannot return rows that depend on writetime() in a partition that it has written, because it has no \
                 time yet; read them after COMMIT",
            );
        }
        if part.times.copies_ttl {
            return refuse(
                "cannot return rows that depend on a copy of ttl(), which would change before it commits; read them \
                 after COMMIT",
            );
        }
        written.0.extend(part.written.0.iter().cloned());
    }
    Ok(())
}

/// The permissions for a dry run of `program`, besides those of its statements: SELECT on each table whose rows can make
/// it fail or warn. A role could otherwise find a value by trying `-=` against a CHECK, or by inserting duplicates.
pub fn needs_of_dry_run(program: &Program, schema: &Schema) -> Vec<Need> {
    let unique_indexes = program.work.views_and_images.views().filter(|(_, is_unique)| *is_unique);
    let mut read = BTreeSet::from_iter(unique_indexes.map(|(index, _)| index));
    for plan in program.work.statements().filter_map(Statement::decode) {
        let of_rows = plan.steps.reads.iter().filter(|read| read.mode != ReadMode::Retained);
        read.extend(of_rows.map(|read| plan.tables[plan.steps.keys[read.key].table].id));
    }
    needs_on(Permission::Select, &read, schema)
}

/// The permissions for holding back the writes to what `program` reads: MODIFY on all its tables. A client may report any
/// number of conflicts, and may cause real ones, so those cannot entitle it.
pub fn needs_of_turn(program: &Program, schema: &Schema) -> Vec<Need> {
    let mut tables = BTreeSet::new();
    for plan in program.work.statements().filter_map(Statement::decode) {
        tables.extend(plan.tables.iter().map(|table| table.id));
    }
    needs_on(Permission::Modify, &tables, schema)
}

/// A view or index has the permissions of its base.
fn needs_on(permission: Permission, tables: &BTreeSet<protocol::TableId>, schema: &Schema) -> Vec<Need> {
    let mut needs = Vec::new();
    for (keyspace, table) in schema.tables().filter(|(_, table)| tables.contains(&table.id)) {
        let base = table.view().map_or(&*table.name, |view| view.base);
        needs.push(Need::new(permission, &Resource::Table(keyspace.name.clone(), base.to_owned())));
    }
    needs
}
