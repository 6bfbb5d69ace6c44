//! Gives the arithmetic of a statement the [rules](crate::overflow) of its tables.

use super::label::label;
use super::{Binder, ColumnSpec};
use crate::expr::Expr;
use crate::overflow::OnOverflow;
use crate::plan::Op;
use cql_schema::Table;
use cql_syntax::ast::Term;
use cql_value::error::{At, Error};
use cql_value::overflow::check_literal;
use cql_value::{ScalarText, Type, from_text};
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
        } else if base.or(table).is_some_and(|table| table.is_strict_at(self.version)) {
            OnOverflow::Fail
        } else {
            OnOverflow::Warn
        }
    }

    pub(super) fn rule_of(&self, table: usize) -> OnOverflow {
        let used = &self.tables[table];
        self.rule_in(&used.keyspace.name, Some(used.table))
    }

    /// The rule for `sum()` over a table. A wrapped total is of no use, so from cluster version 7 no table allows one.
    pub(super) fn sum_rule_of(&self, table: usize) -> OnOverflow {
        if self.version >= ClusterVersion::V7 { OnOverflow::Fail } else { self.rule_of(table) }
    }

    /// Converts a literal. A number beyond the range of a float is refused, except in the stored text of a view.
    pub(super) fn literal_value(&self, ty: &Type, literal: ScalarText<'_>) -> Result<Vec<u8>, String> {
        if !self.ignores_overflow {
            check_literal(ty, literal)?;
        }
        from_text(ty, literal)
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

    /// The rule that the plan states for each table. A plan that computes no number states none, and so keeps its old bytes.
    pub(super) fn plan_rules(&self) -> Vec<OnOverflow> {
        // Only a SELECT has sums, and its plan computes nothing else.
        let has_sums = !self.template.summed.is_empty();
        let computes = self.plan_computes();
        let rule_of = |table| match (has_sums, computes) {
            (true, _) => self.sum_rule_of(table),
            (false, true) => self.rule_of(table),
            (false, false) => OnOverflow::Wrap,
        };
        (0..self.tables.len()).map(rule_of).collect()
    }

    fn plan_computes(&self) -> bool {
        let template = &self.template;
        let has_increment = template.writes.iter().any(|write| {
            let table = template.partitions[write.partition].table;
            let mut edits = write.assignments.iter().filter(|of| matches!(of.op, Op::Add | Op::Subtract));
            edits.any(|of| !self.column_at(table, of.column).ty.is_open())
        });
        let derived = template.derived.iter().flat_map(|key| key.plan.expressions());
        let computes = |expr: &Expr| matches!(expr, Expr::Call(function, _) if function.operation().is_some());
        has_increment || template.logic.plan.values.iter().chain(derived).any(|expr| expr.has(&computes))
    }

    /// Refuses a transaction that writes, and whose `SELECT … FROM` a strict table has a selector that may fail. The
    /// client's node computes those selectors after the commit, when their failure could no longer undo the writes.
    pub(super) fn refuse_late_failure(&self) -> Result<(), Error> {
        let Some(shape) = self.template.shape.as_ref().filter(|_| !self.template.writes.is_empty()) else {
            return Ok(());
        };
        if shape.form.on_overflow != OnOverflow::Fail {
            return Ok(());
        }
        let may_fail = |expr: &Expr| matches!(expr, Expr::Call(function, _) if function.may_fail());
        match shape.form.outputs.iter().zip(&*shape.form.places).find(|(expr, _)| expr.has(&may_fail)) {
            Some((_, place)) => {
                let message = format!(
                    "a transaction that writes cannot select {place}, which might fail after the commit; \
                     read the row with LET, and select expressions on its references"
                );
                Err(Error::invalid(At::NOWHERE, message))
            }
            None => Ok(()),
        }
    }
}
