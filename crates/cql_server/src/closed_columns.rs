//! Keeps the node from acknowledging a value for a column that `DROP … USING TIMESTAMP` has closed.
//!
//! The statement's scan may have passed the row already, and the value would then be dropped in silence.

use crate::backend::{Answer, Reason};
use crate::error::Error;
use crate::limits::reservation::result_of;
use cql_txn::Schema;
use protocol::{Blob, TableId};
use std::collections::BTreeSet;

/// The closed columns in one version of the schema.
#[derive(Default)]
pub(crate) struct ClosedColumns {
    pub(crate) version: u64,
    columns: BTreeSet<(TableId, u16)>,
    /// Whether a statement for this version can still name some of them.
    can_be_named: bool,
}

impl ClosedColumns {
    pub(crate) fn of(schema: &Schema) -> Self {
        let mut closed = Self { version: schema.version, ..Self::default() };
        for (_, table) in schema.tables() {
            closed.columns.extend(table.closed_columns().map(|column| (table.id, column)));
            closed.can_be_named |= table.is_dropping_columns();
        }
        closed
    }

    /// `bound_at` is the version of the schema for which `body` was bound, or an older one.
    fn assigned_by(&self, body: &Blob, bound_at: u64) -> Option<String> {
        if self.columns.is_empty() || bound_at == self.version && !self.can_be_named {
            return None;
        }
        cql_txn::assigned_column(body, &self.columns)
    }

    /// The answer to a write that must not start.
    pub(crate) fn refusal(&self, body: &Blob, bound_at: u64) -> Option<Answer> {
        let column = self.assigned_by(body, bound_at)?;
        let text = format!(
            "column {column} is being dropped and takes no values, so this request wrote nothing; if the ALTER TABLE \
             was interrupted, repeat it"
        );
        Some(Answer::NotApplied { reason: Reason::Invalidated, text, txn_id: None })
    }

    /// What replaces the `answer` to a write whose column was closed while it ran.
    pub(crate) fn correction(&self, body: &Blob, bound_at: u64, answer: &Answer) -> Option<Answer> {
        let column = result_of(answer).and_then(|_| self.assigned_by(body, bound_at))?;
        Some(Answer::Quorum(Err(Error::WriteTimeout(format!(
            "outcome unknown: the write may be applied, but a concurrent ALTER TABLE may drop its value of {column}"
        )))))
    }
}
