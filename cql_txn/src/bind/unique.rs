//! Binds a lookup in a unique index: a read of the entry, and a key that is derived from it.

use super::derived::expr_of;
use super::names::{Given, GivenValues, Restricted};
use super::scan::Split;
use super::select::SelectKind;
use super::{Binder, UsedTable};
use crate::expr::Expr;
use crate::plan::Derived;
use crate::template::{ItemUse, PartUse, ReadUse};
use cql_schema::{Build, ColumnKind, Table, UniqueIndex};
use cql_syntax::ast::{Comparison, Name, Relation, RelationTest, Select, Term};
use cql_syntax::parser::parse_view_where;
use cql_syntax::print::Where;
use cql_value::Analyzer;
use cql_value::error::Error;
use std::slice::from_ref;

/// How a unique index serves a WHERE clause.
struct Lookup<'a, 'r> {
    index: &'a Table,
    /// One for each indexed column.
    values: Vec<(&'r Name, &'r Term, Analyzer)>,
    /// The restrictions that repeat the filter of the index.
    repeated: Vec<&'r Relation>,
    /// The restrictions that the row may not satisfy.
    others: Vec<&'r Relation>,
}

fn is_same(one: &Relation, other: &Relation) -> bool {
    one.column.text == other.column.text
        && one.null_test() == other.null_test()
        && (one.null_test().is_some() || Where(from_ref(one)).to_string() == Where(from_ref(other)).to_string())
}

/// The restrictions that a lookup in a unique index of `base` needs.
pub(super) fn lookup_clause<'a>(base: &'a Table, definition: UniqueIndex<'a>) -> String {
    let mut needed = Vec::new();
    for (column, _) in definition.columns_in(base) {
        needed.push(format!("{} = ?", cql_value::quote_name(&column.name)));
    }
    if !definition.filter.is_empty() {
        needed.push(definition.filter.to_owned());
    }
    needed.join(" AND ")
}

impl<'a, 'r> Lookup<'a, 'r> {
    /// `None` if a row that the index lacks could satisfy the `relations`.
    fn of(base: &'a Table, index: &'a Table, definition: UniqueIndex<'a>, relations: &'r [Relation]) -> Option<Self> {
        let mut others = Vec::from_iter(relations);
        let mut values = Vec::new();
        for (column, analyzer) in definition.columns_in(base) {
            let (position, term) =
                others.iter().copied().enumerate().find_map(|(position, relation)| match &relation.test {
                    RelationTest::Compare(Comparison::Eq, term) if relation.column.text == column.name => {
                        Some((position, term))
                    }
                    _ => None,
                })?;
            values.push((&others.remove(position).column, term, analyzer));
        }
        let filter = parse_view_where(definition.filter).ok()?;
        for wanted in &filter {
            let is_implied =
                wanted.null_test() == Some(false) && values.iter().any(|(name, ..)| name.text == wanted.column.text);
            if !is_implied && !relations.iter().any(|relation| is_same(relation, wanted)) {
                return None;
            }
        }
        let (repeated, others) =
            others.into_iter().partition(|relation| filter.iter().any(|wanted| is_same(relation, wanted)));
        Some(Self { index, values, repeated, others })
    }

    /// Whether it is better than a read of the partitions that the statement names, and stays within them.
    fn beats_primary_key(&self, base: &Table) -> bool {
        let is_regular = |name: &Name| base.column(&name.text).is_some_and(|column| column.kind == ColumnKind::Regular);
        self.values.iter().any(|(name, ..)| is_regular(name))
            && self.values.iter().all(|(name, _, analyzer)| is_regular(name) || analyzer.is_exact())
    }

    /// Whether a secondary index makes one of its columns compare text in another way.
    fn is_overruled(&self, base: &Table) -> bool {
        let filtered = self.repeated.iter().filter(|relation| relation.null_test().is_none());
        let filtered = filtered.map(|relation| (&relation.column, Analyzer::default()));
        self.values.iter().map(|(name, _, analyzer)| (*name, *analyzer)).chain(filtered).any(|(name, own)| {
            let id = base.column(&name.text).map(|column| column.id);
            let mut analyzers =
                base.indexes.iter().filter(|index| Some(index.column) == id).map(|index| index.analyzer());
            analyzers.any(|other| !other.is_exact() && other != own)
        })
    }
}

impl<'a> Binder<'a> {
    /// The unique index that serves the most `relations`. Of equal ones it is the loosest, so that the meaning of `=` does
    /// not depend on which was created first. A statement that `needs_one_row` has no use for a secondary index.
    fn lookup<'r>(&self, table: usize, relations: &'r [Relation], needs_one_row: bool) -> Option<Lookup<'a, 'r>> {
        let UsedTable { keyspace, table: base, .. } = self.tables[table];
        keyspace
            .unique_indexes_of(base)
            .filter(|(index, ..)| index.build() == Build::Done)
            .filter_map(|(index, _, definition)| Lookup::of(base, index, definition, relations))
            .filter(|lookup| !self.names_partitions(table, relations) || lookup.beats_primary_key(base))
            .filter(|lookup| needs_one_row || !lookup.is_overruled(base))
            .min_by_key(|lookup| (lookup.others.len(), lookup.values.iter().all(|(.., analyzer)| analyzer.is_exact())))
    }

    /// The restrictions of `select`, if a unique index finds its row better than its primary key does.
    pub(super) fn by_unique_index(
        &mut self,
        table: usize,
        select: &Select,
        kind: SelectKind,
    ) -> Result<Option<Split>, Error> {
        let needs_one_row = kind == SelectKind::Let;
        let Some(lookup) = self.lookup(table, &select.relations, needs_one_row) else { return Ok(None) };
        let has_token = select.relations.iter().any(|relation| matches!(relation.test, RelationTest::Token(_)));
        if has_token || select.clauses.nearest.is_some() {
            return Ok(None);
        }
        let own = select.relations.iter().filter(|relation| !lookup.repeated.contains(relation));
        self.check_relations(&Vec::from_iter(own.cloned()));
        let mut filters = Vec::new();
        for other in &lookup.others {
            if kind == SelectKind::Let {
                let message = "in a LET, a lookup by a unique index takes no other restriction; test the row with IF";
                return Err(Error::invalid(other.column.at, message));
            }
            let column = self.restricted_column(table, other)?;
            let filter = self.filter(table, column, other)?;
            filters.push(self.analyzed(table, filter));
        }
        let indexed = Some(self.indexed_row(table, &lookup)?);
        Ok(Some(Split { is_scan: false, keyed: Vec::new(), filters, indexed }))
    }

    /// The row that `relations` name, if they are exactly the values and the filter of a unique index.
    pub(super) fn unique_row(&mut self, table: usize, relations: &[Relation]) -> Result<Option<Restricted>, Error> {
        let lookup = self.lookup(table, relations, true).filter(|lookup| lookup.others.is_empty());
        lookup.map(|lookup| self.indexed_row(table, &lookup)).transpose()
    }

    /// Adds to the `error` of a write what each unique index on one of its restricted columns needs.
    pub(super) fn with_index_advice(&self, table: usize, relations: &[Relation], mut error: Error) -> Error {
        let UsedTable { keyspace, table: base, .. } = self.tables[table];
        for (index, name, definition) in keyspace.unique_indexes_of(base) {
            let is_restricted = |name: &str| relations.iter().any(|relation| relation.column.text == name);
            if !definition.columns_in(base).any(|(column, _)| is_restricted(&column.name)) {
                continue;
            }
            let advice = if index.build() == Build::Done {
                format!(
                    "; unique index {name} needs exactly WHERE {}, and further tests in IF",
                    lookup_clause(base, definition)
                )
            } else {
                format!("; unique index {name} is not built (see accord.view_builds)")
            };
            error.message.push_str(&advice);
        }
        error
    }

    /// Adds a read of the index, and the key of the row that its entry names.
    fn indexed_row(&mut self, table: usize, lookup: &Lookup<'a, '_>) -> Result<Restricted, Error> {
        let at = lookup.values.first().map(|(_, term, _)| term.at).unwrap_or_default();
        let other_inputs = std::mem::take(&mut self.template.logic.inputs);
        let mut plan = Derived::default();
        for (name, term, analyzer) in &lookup.values {
            let column = self.column(table, name)?;
            let value = self.key_part(table, &Given { column, tuple: None, values: GivenValues::One(term) })?;
            plan.index_columns.push((value.ty.clone(), *analyzer));
            plan.partition.push(expr_of(value)?);
        }
        let inputs = std::mem::replace(&mut self.template.logic.inputs, other_inputs);
        let index = self.use_table(self.tables[table].keyspace, lookup.index, at);
        let entry = self.add_derived(index, plan, inputs, at)?;
        let columns = self.tables[index].all_columns().split_off(1);
        let read = self.add_read(ReadUse::of_rows(entry.partition, entry.rows, self.fetched(index, &columns)));
        let input =
            |column: &usize| (read, ItemUse { function: None, column: Some(*column), part: PartUse::Whole, at });
        let mut partition = Vec::from_iter((0..columns.len()).map(Expr::Input));
        let prefix = partition.split_off(self.tables[table].table.partition_key().len());
        self.add_derived(
            table,
            Derived { partition, prefix, ..Derived::default() },
            columns.iter().map(input).collect(),
            at,
        )
    }
}
