//! Gives the arithmetic of a statement the [rules](crate::overflow) of its tables.

use super::label::label;
use super::{Binder, ColumnSpec};
use crate::expr::Expr;
use crate::overflow::OnOverflow;
use crate::plan::Op;
use cql_schema::Table;
use cql_syntax::ast::Term;
use cql_value::error::{At, Error};
use protocol::ClusterVersion;

/// A longer name is cut off in a message. A prepared statement keeps one for each of its expressions.
const NAME_CHARS_MAX: usize = 128;

/// The rule for an expression that the client's node evaluates, and its name in a message.
#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Site {
    pub(super) rule: OnOverflow,
    pub(super) place: String,
}

impl Binder<'_> {
    /// The rule of a table in `keyspace`. A view or unique index has that of its base.
    fn rule_in(&self, keyspace: &str, table: Option<&Table>) -> OnOverflow {
        let base = table.and_then(Table::view).and_then(|view| self.schema.table(keyspace, view.base));
        if self.ignores_overflow {
            OnOverflow::Wrap
        } else if base.or(table).is_some_and(Table::is_strict) {
            // A table becomes strict only at cluster version 6, even if this node has yet to learn of that version.
            OnOverflow::Fail
        } else if self.version >= ClusterVersion::V6 {
            OnOverflow::Warn
        } else {
            OnOverflow::Wrap
        }
    }

    pub(super) fn rule_of(&self, table: usize) -> OnOverflow {
        let used = &self.tables[table];
        self.rule_in(&used.keyspace.name, Some(used.table))
    }

    /// The site of a constant that is given to `spec`, or compared with it.
    pub(super) fn site_of(&self, spec: &ColumnSpec) -> Site {
        let ColumnSpec { keyspace, table, name, .. } = spec;
        Site {
            rule: self.rule_in(keyspace, self.schema.table(keyspace, table)),
            place: format!("{keyspace}.{table}.{name:.NAME_CHARS_MAX$}"),
        }
    }

    /// The site of the constants in an expression on references, whose value may go to `target`.
    pub(super) fn site_within(&self, expr: &Expr, target: Option<&ColumnSpec>) -> Site {
        let mut site = match target {
            Some(spec) => self.site_of(spec),
            None => Site { rule: self.rule_in("", None), place: "an expression".to_owned() },
        };
        let reads_strict = |expr: &Expr| {
            let Expr::Input(index) = expr else { return false };
            let (read, _) = self.template.logic.inputs[*index];
            self.rule_of(self.template.partitions[self.template.reads[read].partition].table) == OnOverflow::Fail
        };
        if expr.has(&reads_strict) {
            site.rule = OnOverflow::Fail;
        }
        site
    }

    /// Names a selector of `table`, or the argument of an aggregate.
    pub(super) fn selector_place(&self, table: usize, term: &Term) -> String {
        let used = &self.tables[table];
        match term.as_name() {
            Some(column) => format!("{}.{}.{}", used.keyspace.name, used.table.name, column.text),
            None => format!("{:.NAME_CHARS_MAX$} of {}.{}", label(term), used.keyspace.name, used.table.name),
        }
    }

    /// Whether the execution of the plan computes a number. Any other plan carries no rule, and so keeps its old bytes.
    pub(super) fn plan_computes(&self) -> bool {
        let template = &self.template;
        let has_increment = template.writes.iter().any(|write| {
            let table = template.partitions[write.partition].table;
            let mut edits = write.assignments.iter().filter(|of| matches!(of.op, Op::Add | Op::Subtract));
            edits.any(|of| !self.column_at(table, of.column).ty.is_open())
        });
        let derived = template.derived.iter().flat_map(|key| key.plan.expressions());
        let computes = |expr: &Expr| matches!(expr, Expr::Call(function, _) if function.operation().is_some());
        has_increment
            || !template.summed.is_empty()
            || template.logic.plan.values.iter().chain(derived).any(|expr| expr.has(&computes))
    }

    /// Refuses a transaction that writes, and whose `SELECT … FROM` a strict table may overflow. The client's node
    /// computes those selectors after the commit, when their failure could no longer undo the writes.
    pub(super) fn refuse_late_overflow(&self) -> Result<(), Error> {
        let Some(shape) = self.template.shape.as_ref().filter(|_| !self.template.writes.is_empty()) else {
            return Ok(());
        };
        let may_overflow = |expr: &Expr| matches!(expr, Expr::Call(function, _) if function.may_overflow());
        if shape.form.on_overflow == OnOverflow::Fail && shape.form.outputs.iter().any(|expr| expr.has(&may_overflow)) {
            let message = "a transaction that writes cannot use arithmetic that may overflow in a SELECT … FROM a strict \
                           table; read the row with LET, and select expressions on its references";
            return Err(Error::invalid(At::NOWHERE, message));
        }
        Ok(())
    }
}
