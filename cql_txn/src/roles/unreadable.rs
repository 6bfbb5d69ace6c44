//! Finds the writes whose failures and warnings depend on rows that their role may not read.
//!
//! The answer depends only on the schema, the statement and its values. It counts every read of stored rows, so a new
//! kind of failure needs no rule of its own.

use super::{Need, Rights};
use crate::program::{Program, Statement};
use crate::{Bound, Prepared};
use protocol::TableId;
use std::collections::BTreeMap;

/// The tables of some statements on which a role has no SELECT permission. A view or index has the name of its base.
#[derive(Clone, Debug, Default)]
pub struct Unreadable(BTreeMap<TableId, String>);

impl Unreadable {
    /// The role must have the permissions that the `statements` need.
    pub fn of(rights: &Rights, statements: &[&Prepared]) -> Self {
        let mut tables = BTreeMap::new();
        for prepared in statements {
            for (table, access) in prepared.template().tables.iter().zip(prepared.accesses()) {
                if !access.is_read && !tables.contains_key(&table.id) && !rights.has(&Need::to_read(access)) {
                    tables.insert(table.id, format!("{}.{}", access.keyspace, access.table));
                }
            }
        }
        Self(tables)
    }

    /// The name of one of these tables whose stored rows `bound`, a binding of `prepared`, may read.
    pub fn read_by(&self, prepared: &Prepared, bound: &Bound) -> Option<&str> {
        self.read_by_program(&prepared.program(bound, Vec::new()))
    }

    /// Like [`Self::read_by`], for a program.
    pub fn read_by_program(&self, program: &Program) -> Option<&str> {
        if self.0.is_empty() {
            return None;
        }
        // Views, unique indexes and row images need the old rows.
        if let Some(name) = program.work.views_and_images.bases().find_map(|table| self.0.get(&table)) {
            return Some(name);
        }
        program.work.statements().filter_map(Statement::decode).find_map(|plan| {
            let mut tables = plan.steps.reads.iter().map(|read| plan.tables[plan.steps.keys[read.key].table].id);
            tables.find_map(|table| self.0.get(&table)).map(String::as_str)
        })
    }
}
