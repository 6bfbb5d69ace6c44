//! Binds SELECT.

use super::part::Usage;
use super::scan::Split;
use super::{Binder, ColumnSpec};
use crate::caveat::Caveat;
use crate::plan::{CELLS, Columns, TIME_TO_LIVE, WRITE_TIME};
use crate::scan::Summed;
use crate::template::{Fetch, ItemUse, LimitUse, PartUse, ReadUse, ReturningUse, Source};
use cql_schema::ColumnKind;
use cql_syntax::ast::{
    ColumnSelector, Comparison, Function, Name, RelationTest, Select, Selection, Selector, Term, TermKind,
};
use cql_value::error::{At, Error};
use cql_value::overflow::integer_width;
use cql_value::{FloatTotal, Type, is_number};
use std::borrow::Cow;

/// Where a SELECT appears.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum SelectKind {
    /// A SELECT statement, whose rows go to the client.
    Statement,
    /// The SELECT of a LET, which names at most one row.
    Let,
}

impl Binder<'_> {
    /// Binds a SELECT that returns rows to the client, and returns its result columns.
    pub(super) fn returning_select(&mut self, select: &Select) -> Result<Vec<ColumnSpec>, Error> {
        if self.in_transaction {
            let nearest = select.clauses.nearest.as_ref().map(|nearest| nearest.0.at);
            let first = select.clauses.order_by.first().map(|(name, _)| name.at).or(nearest);
            if let Some(at) = first.or(select.clauses.group_by.first().map(|name| name.at)) {
                return Err(Error::invalid(at, "ORDER BY and GROUP BY are not allowed inside a transaction"));
            }
        }
        let table = self.table(&select.table)?;
        self.tables[table].is_read = true;
        let selectors = self.selectors(table, select);
        let is_sorted = self.is_sorted(table, select);
        let simple = selectors.iter().map(|selector| self.as_simple(table, &selector.term)).collect::<Option<Vec<_>>>();
        let has_aggregate = simple.iter().flatten().any(|of| of.function.is_some_and(Function::is_aggregate));
        // Aggregates take the partitions in the order in which they are named.
        let is_sorted = is_sorted && (!has_aggregate || !select.clauses.group_by.is_empty());
        let is_plain = !(select.clauses.json || is_sorted || self.is_local)
            && select.clauses.group_by.is_empty()
            && select.clauses.nearest.is_none()
            && !simple.iter().flatten().any(|selector| self.adds_floats(table, selector));
        let (mut items, specs) = match simple.filter(|_| is_plain) {
            Some(simple) => self.selected(table, &selectors, &simple)?,
            None => {
                self.prefers_v2 = true;
                let specs = self.projected(table, select, &selectors, is_sorted)?;
                (std::mem::take(&mut self.items), specs)
            }
        };
        let split = self.split(table, select, SelectKind::Statement)?;
        if select.clauses.distinct && !self.is_local {
            self.check_distinct(table, select, &items, split.is_scan)?;
        }
        if split.is_scan && items.iter().any(ItemUse::is_aggregate) {
            // A hidden row count lets the scan skip empty partitions: non-aggregate columns come from the first row
            // found.
            items.push(ItemUse { function: Some(Function::Count), column: None, part: PartUse::Whole, at: select.at });
        }
        let (read, limit) = self.read(table, select, &items, SelectKind::Statement, &split)?;
        self.template.returning = ReturningUse::Rows { read, items, filters: split.filters, limit };
        Ok(specs)
    }

    /// Whether the selector is a sum or average that the coordinator must compute, because a plan would add its floats
    /// without compensation.
    fn adds_floats(&self, table: usize, selector: &ColumnSelector) -> bool {
        matches!(selector.function, Some(Function::Sum | Function::Avg))
            && self.tables[table].table.column(&selector.column.text).is_some_and(|of| FloatTotal::serves(&of.ty))
    }

    /// The select list, with `*` spelled out.
    pub(super) fn selectors<'s>(&self, table: usize, select: &'s Select) -> Cow<'s, [Selector]> {
        match &select.selection {
            Selection::Columns(selectors) => Cow::Borrowed(selectors),
            Selection::All => {
                let columns = self.tables[table].table.visible_columns();
                columns.map(|column| Selector { term: column_term(&column.name, At::NOWHERE), alias: None }).collect()
            }
        }
    }

    /// The term as a value that a plan can return without a projection.
    pub(super) fn as_simple(&self, table: usize, term: &Term) -> Option<ColumnSelector> {
        let key = self.tables[table].table.partition_key().iter().map(|column| &column.name);
        let names_key =
            |of: &ColumnSelector| std::iter::once(&of.column).chain(&of.others).map(|name| &name.text).eq(key);
        term.as_column_selector().filter(|of| of.function != Some(Function::Token) || names_key(of))
    }

    /// Whether ORDER BY applies to rows that are not read in that order.
    fn is_sorted(&self, table: usize, select: &Select) -> bool {
        let is_empty = |name: &str| {
            select.relations.iter().any(|of| of.column.text == name && of.test == RelationTest::In(Vec::new()))
        };
        let is_one = self.tables[table]
            .table
            .partition_key()
            .iter()
            .all(|column| is_fixed(select, &column.name) || is_empty(&column.name));
        !select.clauses.order_by.is_empty() && (self.is_local || !is_one)
    }

    /// Binds a select list that needs no projection. Returns its items and their result columns.
    pub(super) fn selected(
        &mut self,
        table: usize,
        selectors: &[Selector],
        simple: &[ColumnSelector],
    ) -> Result<(Vec<ItemUse>, Vec<ColumnSpec>), Error> {
        let bind = |(selector, simple): (&Selector, _)| {
            let (item, spec) = self.selected_item(table, simple)?;
            Ok((
                item,
                ColumnSpec { name: selector.alias.as_ref().map_or(spec.name, |alias| alias.text.clone()), ..spec },
            ))
        };
        selectors.iter().zip(simple).map(bind).collect()
    }

    /// DISTINCT returns one row per partition, so it can select and restrict only what all its rows share.
    fn check_distinct(&self, table: usize, select: &Select, items: &[ItemUse], is_scan: bool) -> Result<(), Error> {
        let of = self.tables[table].table;
        let is_shared = |kind| matches!(kind, ColumnKind::PartitionKey | ColumnKind::Static);
        let selected = items.iter().filter_map(|item| Some(self.column_at(table, item.column?)));
        let restricted = select.relations.iter().filter_map(|relation| of.column(&relation.column.text));
        let is_selected =
            |index| items.iter().any(|item| item.column == Some(index) || item.function == Some(Function::Token));
        let problem = match selected.chain(restricted).find(|column| !is_shared(column.kind)) {
            Some(column) => {
                format!("can select and restrict only partition key and static columns, not {}", column.name)
            }
            None if select.clauses.per_partition.is_some() => "cannot have a PER PARTITION LIMIT".to_owned(),
            None if is_scan && !(0..of.partition_key().len()).all(is_selected) => {
                "must select all partition key columns".to_owned()
            }
            None => return Ok(()),
        };
        Err(Error::invalid(select.at, format!("SELECT DISTINCT {problem}")))
    }

    pub(super) fn selected_item(
        &mut self,
        table: usize,
        selector: &ColumnSelector,
    ) -> Result<(ItemUse, ColumnSpec), Error> {
        let at = selector.column.at;
        if let (Some(Function::Count), "*") = (selector.function, &*selector.column.text) {
            self.refuse_aggregate(at)?;
            let key = self.tables[table].spec(self.column_at(table, 0));
            let spec = ColumnSpec { name: "count".to_owned(), ty: Type::BigInt, ..key };
            return Ok((ItemUse { function: selector.function, column: None, part: PartUse::Whole, at }, spec));
        }
        if selector.function == Some(Function::Token) {
            return Ok(self.selected_token(table, at));
        }
        let column = self.column(table, &selector.column)?;
        let spec = self.tables[table].spec(self.column_at(table, column));
        let (part, mut spec) = self.part_of(&spec, selector.part.as_ref(), Usage::Selector)?;
        self.count_result_type(&spec.ty, at)?;
        let Some(function) = selector.function else {
            return Ok((ItemUse { function: None, column: Some(column), part, at }, spec));
        };
        if function.is_time() {
            let word = function.name();
            if self.tables[table].is_key(column) {
                return Err(Error::invalid(at, format!("{word}() cannot be used on primary key column {}", spec.name)));
            }
            let mut ty = if function == Function::Ttl { Type::Int } else { Type::BigInt };
            if function == Function::MaxWriteTime || part != PartUse::Whole {
                self.prefers_v2 = true;
            } else if self.column_at(table, column).ty.is_open() {
                self.prefers_v2 = true;
                ty = Type::List(Box::new(ty));
            }
            spec = ColumnSpec { name: format!("{word}({})", spec.name), ty, ..spec };
        } else {
            self.refuse_aggregate(at)?;
            if matches!(function, Function::Sum | Function::Avg) && !is_number(&spec.ty) {
                let (word, ty) = (function.name(), spec.ty.cql_name());
                return Err(Error::invalid(
                    at,
                    format!("{word}() requires a number, but column {} has type {ty}", spec.name),
                ));
            }
            if function == Function::Avg && spec.ty == Type::Decimal {
                self.template.caveats.add(Caveat::DecimalAverage);
            }
            if function == Function::Sum && integer_width(&spec.ty).is_some() {
                let place = format!("{}.{}.{}", spec.keyspace, spec.table, spec.name).into();
                let summed = Summed { rule: self.sum_rule_of(table), place };
                self.template.summed.push((column, summed));
            }
            self.prefers_v2 |=
                function == Function::Sum && matches!(spec.ty, Type::Decimal | Type::Float | Type::Double);
            spec.name = format!("system.{}({})", function.name(), spec.name);
            if function == Function::Count {
                spec.ty = Type::BigInt;
            }
        }
        Ok((ItemUse { function: Some(function), column: Some(column), part, at }, spec))
    }

    /// Binds `token()` of the partition key.
    fn selected_token(&self, table: usize, at: At) -> (ItemUse, ColumnSpec) {
        let names: Vec<&str> = self.tables[table].table.partition_key().iter().map(|column| &*column.name).collect();
        let spec = self.tables[table].spec(self.column_at(table, 0));
        let spec = ColumnSpec { name: format!("system.token({})", names.join(", ")), ty: Type::BigInt, ..spec };
        (ItemUse { function: Some(Function::Token), column: Some(0), part: PartUse::Whole, at }, spec)
    }

    pub(super) fn refuse_aggregate(&self, at: At) -> Result<(), Error> {
        match self.in_transaction {
            true => Err(Error::invalid(at, "aggregates such as count() are not allowed inside a transaction")),
            false => Ok(()),
        }
    }

    /// Adds the read for `items` and the filters. Returns its index, and the LIMIT if that applies after filters or
    /// aggregates.
    pub(super) fn read(
        &mut self,
        table: usize,
        select: &Select,
        items: &[ItemUse],
        kind: SelectKind,
        split: &Split,
    ) -> Result<(usize, Option<LimitUse>), Error> {
        let restricted = match &split.indexed {
            Some(row) => row.clone(),
            None if split.is_scan => self.found_partitions(table),
            None => self.restrict(table, &split.keyed, select.at)?,
        };
        if self.in_transaction && !restricted.is_one_partition && (kind == SelectKind::Let || select.limit.is_some()) {
            let message = "in a transaction, IN on the partition key cannot be used with LET or LIMIT";
            return Err(Error::invalid(select.at, message));
        }
        let must_be_one = kind == SelectKind::Let && !restricted.is_one_row;
        if must_be_one && select.limit.is_none() && !restricted.lacks_only_tie_breaker(self.tables[table].table) {
            let message = "LET must read one row: restrict every primary key column with '=' or add LIMIT 1";
            return Err(Error::invalid(select.at, message));
        }
        let mut limit = match &select.limit {
            Some(term) => Some(self.limit("[limit]", term, must_be_one)?),
            None => must_be_one.then(LimitUse::one),
        };
        let mut per_partition = match &select.clauses.per_partition {
            Some(term) => Some(self.limit("[per_partition_limit]", term, false)?),
            None => None,
        };
        if let Some(shape) = self.template.shape.as_mut().filter(|_| kind == SelectKind::Statement) {
            if shape.form.combines() || shape.form.needs_all_rows() || self.is_local {
                shape.limit = limit.take();
            }
            if !shape.form.group_key.is_empty() {
                shape.per_partition = per_partition.take();
            }
        }
        if select.clauses.distinct {
            per_partition = Some(LimitUse::one());
        }
        let backwards = !self.is_local && self.backwards(table, select, split.is_scan)?;
        let mut wanted: Vec<usize> = Vec::with_capacity(items.len());
        for item in items {
            let is_open = item.column.is_some_and(|column| self.column_at(table, column).ty.is_open());
            let what = match item.function {
                Some(function) if function.is_time() && (is_open || item.part != PartUse::Whole) => CELLS,
                Some(Function::WriteTime | Function::MaxWriteTime) => WRITE_TIME,
                Some(Function::Ttl) => TIME_TO_LIVE,
                _ => 0,
            };
            wanted.extend(item.column.map(|column| column | usize::from(what)));
        }
        wanted.extend(split.filters.iter().map(|filter| filter.column));
        let limits_read = split.filters.is_empty() && !items.iter().any(ItemUse::is_aggregate);
        let (limit, limit_of_passing) = if limits_read { (limit, None) } else { (None, limit) };
        let (partition, rows) = (restricted.partition, restricted.rows);
        let columns = self.fetched(table, &wanted);
        self.prefers_v2 |= per_partition.is_some() && !split.filters.is_empty();
        self.prefers_v2 |= split.is_scan && items.iter().any(|item| item.function == Some(Function::Avg));
        self.template.reads.push(ReadUse { partition, rows, by_row: false, limit, per_partition, backwards, columns });
        Ok((self.template.reads.len() - 1, limit_of_passing))
    }

    /// Whether ORDER BY reverses the table's clustering order.
    fn backwards(&mut self, table: usize, select: &Select, is_scan: bool) -> Result<bool, Error> {
        let Some((first, _)) = select.clauses.order_by.first() else { return Ok(false) };
        if is_scan {
            return Err(Error::invalid(first.at, "ORDER BY needs the partition key: restrict it with '=' or IN"));
        }
        let mut clustering = self.tables[table].table.clustering().iter();
        // A column that is restricted to one value may be left out.
        let mut reversed = Vec::new();
        for (name, descends) in ordered_columns(select) {
            let next = clustering.find(|column| column.name == name.text || !is_fixed(select, &column.name));
            match next.filter(|column| column.name == name.text) {
                Some(column) => reversed.push(column.descending != descends),
                None => {
                    let message = "ORDER BY must name clustering columns in primary key order";
                    return Err(Error::invalid(name.at, message));
                }
            }
        }
        if reversed.iter().any(|is_reversed| *is_reversed != reversed[0]) {
            let message = "ORDER BY must follow the table's clustering order or reverse it for all columns";
            return Err(Error::invalid(first.at, message));
        }
        Ok(reversed[0])
    }

    /// What a read must fetch to return `columns`: all but those that can be decoded from the primary key.
    pub(super) fn fetched(&self, table: usize, columns: &[usize]) -> Fetch {
        let used = &self.tables[table];
        let is_stored = |column: &&usize| !used.is_key(**column) || used.is_kept_as_written(**column);
        let mut fetched: Vec<u16> = columns.iter().filter(is_stored).map(|column| *column as u16).collect();
        fetched.sort_unstable();
        fetched.dedup();
        let clustering = fetched.partition_point(|column| used.is_key(usize::from(*column)));
        Fetch { columns: Columns::of(&fetched), clustering }
    }

    fn limit(&mut self, marker: &str, term: &Term, must_be_one: bool) -> Result<LimitUse, Error> {
        let spec = ColumnSpec { name: marker.to_owned(), ty: Type::Int, ..self.tables[0].spec(self.column_at(0, 0)) };
        let source = self.source_of(spec, term)?;
        let limit = LimitUse { source, must_be_one, at: term.at };
        if !matches!(limit.source, Source::Marker { .. }) {
            limit.check()?;
        }
        Ok(limit)
    }
}

pub(super) fn column_term(name: &str, at: At) -> Term {
    Term { kind: TermKind::Column(Name { text: name.to_owned(), at }), at }
}

/// The columns of ORDER BY, each with whether it descends. As in Cassandra, a column that is named twice has its first
/// place and its last direction.
pub(super) fn ordered_columns(select: &Select) -> Vec<(&Name, bool)> {
    let mut columns: Vec<(&Name, bool)> = Vec::new();
    for (name, descends) in &select.clauses.order_by {
        match columns.iter_mut().find(|(known, _)| known.text == name.text) {
            Some((_, direction)) => *direction = *descends,
            None => columns.push((name, *descends)),
        }
    }
    columns
}

/// Whether the column is restricted to one value.
pub(super) fn is_fixed(select: &Select, name: &str) -> bool {
    select.relations.iter().any(|relation| match &relation.test {
        RelationTest::Tuple(columns, test) => columns.iter().any(|column| column.text == name) && is_one(test),
        test => relation.column.text == name && is_one(test),
    })
}

fn is_one(test: &RelationTest) -> bool {
    match test {
        RelationTest::In(terms) => terms.len() == 1,
        test => matches!(test, RelationTest::Compare(Comparison::Eq, _)),
    }
}
