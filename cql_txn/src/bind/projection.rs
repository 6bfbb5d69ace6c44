//! Binds the parts of a SELECT that the coordinator computes: expressions, JSON, GROUP BY and the sorting of partitions.

use super::expression::{Scope, Typed, is_untyped, unbracketed, unknown_type};
use super::label::selector_label;
use super::select::{column_term, is_fixed, ordered_columns};
use super::{Binder, ColumnSpec};
use crate::caveat::Caveat;
use crate::expr::Expr;
use crate::nearest::NEAREST_MAX;
use crate::projection::{Aggregate, Form, Nearest};
use crate::template::ItemUse;
use cql_schema::ColumnKind;
use cql_syntax::ast::{Function, Name, Select, Selector, Term, TermKind};
use cql_value::error::Error;
use cql_value::{Type, is_number, quote_name};

impl Binder<'_> {
    fn form(&mut self) -> &mut Form {
        &mut self.template.shape.get_or_insert_default().form
    }

    /// Binds a select list with its projection. The values that the plan must return are left in `self.items`.
    pub(super) fn projected(
        &mut self,
        table: usize,
        select: &Select,
        selectors: &[Selector],
        is_sorted: bool,
    ) -> Result<Vec<ColumnSpec>, Error> {
        let place = self.tables[table].spec(self.column_at(table, 0));
        self.form().on_overflow = self.rule_of(table);
        self.form().sum_rule = self.sum_rule_of(table);
        self.form().places = selectors.iter().map(|selector| self.selector_place(table, &selector.term)).collect();
        let mut specs = Vec::with_capacity(selectors.len());
        for Selector { term, alias } in selectors {
            if is_untyped(term) && !term.reads_rows() {
                return Err(unknown_type(term));
            }
            let place = place.with(selector_label(term), &place.ty);
            let Typed { expr, ty } =
                self.in_scope(Scope::Row(table), |binder| binder.expression(&place, term, None))?;
            let name = match (&term.kind, &expr) {
                // A CAST that changes nothing is left out.
                (TermKind::Convert(inner, _), Expr::Input(_)) => selector_label(inner),
                _ => place.name,
            };
            self.form().outputs.push(expr);
            specs.push(ColumnSpec { name: alias.as_ref().map_or(name, |alias| alias.text.clone()), ty, ..place });
        }
        self.group_by(table, select)?;
        for (name, descends) in ordered_columns(select).into_iter().filter(|_| is_sorted) {
            let Typed { expr, ty } = self.row_value(table, &column_term(&name.text, name.at))?;
            self.form().order.push((expr, ty, descends));
            let mut clustering = self.tables[table].table.clustering().iter();
            let is_reversed = clustering.any(|column| column.name == name.text && column.descending) != descends;
            self.form().is_reversed = is_reversed;
        }
        if let Some((column, vector)) = select.clauses.nearest.as_deref() {
            self.nearest(table, select, column, vector)?;
        }
        // A result has at least one column.
        if self.items.is_empty() {
            self.row_value(table, &column_term(&place.name, select.at))?;
        }
        self.form().is_distinct = self.is_local && select.clauses.distinct;
        if select.clauses.json {
            self.form().json = Some(specs.into_iter().map(|spec| (spec.name, spec.ty)).collect());
            return Ok(vec![place.with("[json]".to_owned(), &Type::Text)]);
        }
        Ok(specs)
    }

    /// Binds `ORDER BY name ANN OF vector`.
    fn nearest(&mut self, table: usize, select: &Select, name: &Name, vector: &Term) -> Result<(), Error> {
        let invalid = |message: String| Err(Error::invalid(name.at, message));
        let of = self.tables[table].table;
        let column = self.column(table, name)?;
        let column = self.column_at(table, column);
        if !column.ty.is_float_vector() {
            let found = column.ty.cql_name();
            return invalid(format!("ANN OF needs a vector of floats, but column {} has type {found}", name.text));
        }
        let mut indexes = of.indexes.iter().filter(|index| index.column == column.id);
        let Some(similarity) = indexes.find_map(|index| index.similarity(of)) else {
            let column = quote_name(&name.text);
            return invalid(format!(
                "ANN OF needs a vector of floats with an index; run CREATE INDEX ON {} ({column}) USING 'sai'",
                quote_name(&of.name)
            ));
        };
        if self.form().combines() || select.clauses.distinct || select.clauses.per_partition.is_some() {
            return invalid(
                "ANN OF cannot be combined with aggregates, GROUP BY, DISTINCT or PER PARTITION LIMIT".to_owned(),
            );
        }
        if select.limit.is_none() {
            return invalid(format!("ANN OF needs a LIMIT of at most {NEAREST_MAX}"));
        }
        // Without aggregates, the inputs are the values that the plan returns.
        let Expr::Input(position) = self.row_value(table, &column_term(&name.text, name.at))?.expr else {
            return Err(Error::server("internal error: a column was not bound as an input"));
        };
        let spec = self.tables[table].spec(column);
        let vector = self.source_of(spec, vector)?.into();
        self.form().nearest = Some(Nearest { position, similarity, vector, at: name.at });
        Ok(())
    }

    /// Binds an expression without aggregates.
    fn row_value(&mut self, table: usize, term: &Term) -> Result<Typed, Error> {
        let place = self.tables[table].spec(self.column_at(table, 0));
        self.in_scope(Scope::Argument(table), |binder| binder.expression(&place, term, None))
    }

    /// Binds `term` if it is a column, a part or time of one, or an aggregate.
    pub(super) fn selected_input(&mut self, table: usize, term: &Term) -> Result<Option<Typed>, Error> {
        let aggregate = match &term.kind {
            TermKind::CountRows => Some((Function::Count, None)),
            TermKind::Call(name, arguments) if arguments.len() == 1 => Function::named(&name.text)
                .filter(|function| function.is_aggregate())
                .map(|function| (function, arguments.first())),
            _ => None,
        };
        if let Some((function, argument)) = aggregate {
            return if self.scope == Scope::Row(table) {
                self.aggregate(table, function, argument, term).map(Some)
            } else {
                Ok(None)
            };
        }
        let Some(selector) = term.as_column_selector().filter(|of| of.function != Some(Function::Token)) else {
            return Ok(None);
        };
        let is_time = selector.function.is_some();
        if self.is_local && !is_time && selector.part.is_some() {
            return Ok(None);
        }
        let (item, ColumnSpec { ty, .. }) = self.selected_item(table, &selector)?;
        if self.is_local && is_time {
            return Ok(Some(Typed { expr: Expr::Constant(None), ty }));
        }
        let is_same =
            |known: &ItemUse| (known.function, known.column, &known.part) == (item.function, item.column, &item.part);
        let nth = self.items.iter().position(is_same).unwrap_or_else(|| {
            self.items.push(item.clone());
            self.form().inputs.push(None);
            self.items.len() - 1
        });
        let mut read = self.form().inputs.iter().enumerate().filter(|(_, input)| input.is_none());
        Ok(read.nth(nth).map(|(index, _)| Typed { expr: Expr::Input(index), ty }))
    }

    fn aggregate(
        &mut self,
        table: usize,
        function: Function,
        argument: Option<&Term>,
        term: &Term,
    ) -> Result<Typed, Error> {
        self.refuse_aggregate(term.at)?;
        let Typed { expr, ty } = match argument {
            Some(argument) => self.row_value(table, argument)?,
            None => Typed { expr: Expr::Constant(Some(Vec::new())), ty: Type::Blob },
        };
        if matches!(function, Function::Sum | Function::Avg) && !is_number(&ty) {
            return Err(Error::invalid(
                term.at,
                format!("{}() requires a number, not a value of type {}", function.name(), ty.cql_name()),
            ));
        }
        if function == Function::Avg && ty == Type::Decimal {
            self.template.caveats.add(Caveat::DecimalAverage);
        }
        let ty = if function == Function::Count { Type::BigInt } else { ty };
        let place = self.selector_place(table, argument.unwrap_or(term)).into();
        let inputs = &mut self.form().inputs;
        inputs.push(Some(Aggregate { function, argument: expr, ty: ty.clone(), place }));
        Ok(Typed { expr: Expr::Input(inputs.len() - 1), ty })
    }

    /// GROUP BY names a prefix of the primary key, and may leave out columns that are restricted to one value. Its last
    /// term may be `floor()` of a clustering column.
    fn group_by(&mut self, table: usize, select: &Select) -> Result<(), Error> {
        let of = self.tables[table].table;
        let (partition_count, key) =
            (of.partition_key().len(), &of.columns[..of.partition_key().len() + of.clustering().len()]);
        let mut terms: Vec<Term> = Vec::new();
        for term in &select.clauses.group_by {
            let follows_function = terms.last().is_some_and(|last| last.as_name().is_none());
            let name = grouped_column(term).filter(|_| !follows_function);
            let name = name.ok_or_else(|| {
                Error::invalid(term.at, "GROUP BY takes columns, of which the last may be inside floor()")
            })?;
            self.column(table, name)?;
            let skipped = key[terms.len()..]
                .iter()
                .take_while(|column| column.name != name.text && is_fixed(select, &column.name));
            terms.extend(skipped.map(|column| column_term(&column.name, term.at)));
            match key.get(terms.len()).filter(|column| column.name == name.text).map(|column| column.kind) {
                Some(ColumnKind::Clustering) if select.clauses.distinct => {
                    return Err(Error::invalid(term.at, "SELECT DISTINCT cannot be grouped by a clustering column"));
                }
                Some(ColumnKind::PartitionKey) if term.as_name().is_none() => {
                    return Err(Error::invalid(term.at, "GROUP BY cannot apply a function to the partition key"));
                }
                Some(_) => terms.push(term.clone()),
                None => {
                    return Err(Error::invalid(
                        term.at,
                        "GROUP BY must name primary key columns in their order, from the first",
                    ));
                }
            }
        }
        if (1..partition_count).contains(&terms.len()) {
            return Err(Error::invalid(select.clauses.group_by[0].at, "GROUP BY must name the whole partition key"));
        }
        // There is no read that could count the rows of a local table, so each row is a group.
        if self.is_local && terms.is_empty() && select.clauses.per_partition.is_some() && !self.form().combines() {
            terms.extend(key.iter().map(|column| column_term(&column.name, select.at)));
        }
        for term in &terms {
            let Typed { expr, ty } = self.row_value(table, term)?;
            self.form().group_key.push((expr, ty));
        }
        self.form().partition_count = partition_count;
        Ok(())
    }
}

fn grouped_column(term: &Term) -> Option<&Name> {
    match &unbracketed(term).kind {
        TermKind::Call(name, arguments) if name.text == "floor" => {
            arguments.split_first().filter(|(_, others)| !others.iter().any(Term::reads_rows))?.0.as_name()
        }
        _ => term.as_name(),
    }
}
