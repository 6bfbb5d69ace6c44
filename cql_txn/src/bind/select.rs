//! Binds SELECT, LET, and references to the rows of a LET.

use super::part::Usage;
use super::scan::Split;
use super::{Binder, ColumnSpec, UsedLet};
use crate::ast::{Comparison, Function, Let, Name, Reference, RelationTest, Select, Selection, Selector, Term};
use crate::error::{At, Error};
use crate::plan::{CELLS, Columns, TIME_TO_LIVE, WRITE_TIME};
use crate::template::{
    Choices, Fetch, ItemUse, KeyPart, LimitUse, PartUse, ReadUse, ReferenceUse, ReturningUse, Source,
};
use crate::value::{Type, is_number};
use protocol::ClusterVersion;

impl<'a> Binder<'a> {
    /// Binds a SELECT that returns rows to the client, and returns its result columns.
    pub(super) fn returning_select(&mut self, select: &Select) -> Result<Vec<ColumnSpec>, Error> {
        if self.in_transaction {
            let first = select.clauses.order_by.first().map(|(name, _)| name.at);
            if let Some(at) = first.or(select.clauses.group_by.first().map(|name| name.at)) {
                return Err(Error::invalid(at, "ORDER BY and GROUP BY are not allowed inside a transaction"));
            }
        }
        if let Some(name) = select.clauses.group_by.first() {
            return Err(Error::invalid(name.at, "GROUP BY is not supported yet"));
        }
        let table = self.table(&select.table)?;
        self.tables[table].is_read = true;
        let (mut items, specs) = self.selected(table, &select.selection)?;
        let split = self.split(table, select)?;
        if split.is_scan && items.iter().any(ItemUse::is_aggregate) {
            // A hidden row count lets the scan skip empty partitions: non-aggregate columns come from the first row
            // found.
            items.push(ItemUse { function: Some(Function::Count), column: None, part: PartUse::Whole, at: select.at });
        }
        let (read, limit) = self.read(table, select, &items, false, &split)?;
        self.template.returning = ReturningUse::Rows { read, items, filters: split.filters, limit };
        Ok(specs)
    }

    /// Binds the select list. Returns its items and their result columns.
    fn selected(&mut self, table: usize, selection: &Selection) -> Result<(Vec<ItemUse>, Vec<ColumnSpec>), Error> {
        let (mut items, mut specs) = (Vec::new(), Vec::new());
        match selection {
            Selection::All => {
                let used = &mut self.tables[table];
                for column in &used.table.columns {
                    let column_index = Some(used.index_of(column));
                    items.push(ItemUse { function: None, column: column_index, part: PartUse::Whole, at: At::NOWHERE });
                    specs.push(used.spec(column));
                }
            }
            Selection::Columns(selectors) => {
                for selector in selectors {
                    let (item, mut spec) = self.selected_item(table, selector)?;
                    if let Some(alias) = &selector.alias {
                        spec.name = alias.text.clone();
                    }
                    items.push(item);
                    specs.push(spec);
                }
            }
        }
        Ok((items, specs))
    }

    fn selected_item(&mut self, table: usize, selector: &Selector) -> Result<(ItemUse, ColumnSpec), Error> {
        let at = selector.column.at;
        if let (Some(Function::Count), "*") = (selector.function, &*selector.column.text) {
            self.refuse_aggregate(at)?;
            let key = self.tables[table].spec(self.column_at(table, 0));
            let spec = ColumnSpec { name: "count".to_owned(), ty: Type::BigInt, ..key };
            return Ok((ItemUse { function: selector.function, column: None, part: PartUse::Whole, at }, spec));
        }
        if selector.function == Some(Function::Token) {
            return self.selected_token(table, selector);
        }
        let column = self.column(table, &selector.column)?;
        let spec = self.tables[table].spec(self.column_at(table, column));
        let (part, mut spec) = self.part_of(&spec, selector.part.as_ref(), Usage::Selector)?;
        let Some(function) = selector.function else {
            return Ok((ItemUse { function: None, column: Some(column), part, at }, spec));
        };
        if function.is_time() {
            let word = function.name();
            if self.tables[table].is_key(column) {
                return Err(Error::invalid(at, format!("{word}() cannot be used on primary key column {}", spec.name)));
            }
            let mut ty = if function == Function::Ttl { Type::Int } else { Type::BigInt };
            if function == Function::MaxWriteTime {
                self.require_v2(at, "maxwritetime()");
            } else if part != PartUse::Whole {
                self.require_v2(at, &format!("{word}() of an element or field"));
            } else if self.has_element_times(table, column) {
                self.require_v2(at, &format!("{word}() of a non-frozen collection or user type"));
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
            self.prefers_v2 |=
                function == Function::Sum && matches!(spec.ty, Type::Decimal | Type::Float | Type::Double);
            spec.name = format!("system.{}({})", function.name(), spec.name);
            if function == Function::Count {
                spec.ty = Type::BigInt;
            }
        }
        Ok((ItemUse { function: Some(function), column: Some(column), part, at }, spec))
    }

    /// Whether `ttl()` and `writetime()` of the column are lists. At cluster version 1, a column has one of each.
    fn has_element_times(&self, table: usize, column: usize) -> bool {
        self.version >= ClusterVersion::V2 && self.column_at(table, column).ty.is_open()
    }

    /// Binds `token(…)`, which must name all partition key columns in order.
    fn selected_token(&self, table: usize, selector: &Selector) -> Result<(ItemUse, ColumnSpec), Error> {
        let at = selector.column.at;
        let key = self.tables[table].table.partition_key();
        let names: Vec<&str> = key.iter().map(|column| &*column.name).collect();
        let given = std::iter::once(&selector.column).chain(&selector.others);
        if !given.map(|name| &*name.text).eq(names.iter().copied()) {
            let message = format!("token() requires the partition key columns in order: {}", names.join(", "));
            return Err(Error::invalid(at, message));
        }
        let spec = self.tables[table].spec(self.column_at(table, 0));
        let spec = ColumnSpec { name: format!("system.token({})", names.join(", ")), ty: Type::BigInt, ..spec };
        Ok((ItemUse { function: selector.function, column: Some(0), part: PartUse::Whole, at }, spec))
    }

    fn refuse_aggregate(&self, at: At) -> Result<(), Error> {
        match self.in_transaction {
            true => Err(Error::invalid(at, "aggregates such as count() are not allowed inside a transaction")),
            false => Ok(()),
        }
    }

    /// Adds the read for `items` and the filters. Returns its index, and the LIMIT if that applies after filters or
    /// aggregates.
    fn read(
        &mut self,
        table: usize,
        select: &Select,
        items: &[ItemUse],
        is_let: bool,
        split: &Split,
    ) -> Result<(usize, Option<LimitUse>), Error> {
        let restricted = match split.is_scan {
            true => self.found_partitions(table),
            false => self.restrict(table, &split.keyed, select.at)?,
        };
        if self.in_transaction && !restricted.is_one_partition && (is_let || select.limit.is_some()) {
            let message = "in a transaction, IN on the partition key cannot be used with LET or LIMIT";
            return Err(Error::invalid(select.at, message));
        }
        let must_be_one = is_let && !restricted.is_one_row;
        if must_be_one && select.limit.is_none() {
            let message = "LET must read one row: restrict every primary key column with '=' or add LIMIT 1";
            return Err(Error::invalid(select.at, message));
        }
        let limit = match &select.limit {
            Some(term) => Some(self.limit("[limit]", term, must_be_one)?),
            None => None,
        };
        let per_partition = match &select.clauses.per_partition {
            Some(term) => Some(self.limit("[per_partition_limit]", term, false)?),
            None => None,
        };
        let key = &self.template.partitions[restricted.partition].parts;
        let is_at_most_one = |part: &KeyPart| part.is_one() || part.choices == Choices::Each(Vec::new());
        let backwards = self.backwards(table, select, !split.is_scan && key.iter().all(is_at_most_one))?;
        let mut wanted: Vec<usize> = Vec::with_capacity(items.len());
        for item in items {
            let has_elements = |column| match item.function {
                Some(Function::MaxWriteTime) => self.column_at(table, column).ty.is_open(),
                _ => self.has_element_times(table, column),
            };
            let is_open = item.column.is_some_and(has_elements);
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
        if let Some(limit) = per_partition.as_ref().filter(|_| !split.filters.is_empty()) {
            self.require_v2(limit.at, "PER PARTITION LIMIT with ALLOW FILTERING");
        }
        let average = items.iter().find(|item| split.is_scan && item.function == Some(Function::Avg));
        if let Some(item) = average {
            let message = "avg() needs the partition key; across all partitions select sum() and count() instead";
            return Err(Error::invalid(item.at, message));
        }
        self.template.reads.push(ReadUse { partition, rows, by_row: false, limit, per_partition, backwards, columns });
        Ok((self.template.reads.len() - 1, limit_of_passing))
    }

    /// Whether ORDER BY reverses the table's clustering order.
    fn backwards(&mut self, table: usize, select: &Select, is_one_partition: bool) -> Result<bool, Error> {
        let Some((first, _)) = select.clauses.order_by.first() else { return Ok(false) };
        if !is_one_partition {
            return Err(Error::invalid(first.at, "ORDER BY needs one partition: restrict its key by '='"));
        }
        let mut clustering = self.tables[table].table.clustering().iter();
        // A column that is restricted to one value may be left out.
        let is_fixed = |name: &str| {
            select.relations.iter().filter(|relation| relation.column.text == name).any(|relation| {
                match &relation.test {
                    RelationTest::In(terms) => terms.len() == 1,
                    test => matches!(test, RelationTest::Compare(Comparison::Eq, _)),
                }
            })
        };
        let mut reversed = Vec::new();
        for (name, descends) in &select.clauses.order_by {
            let next = clustering.find(|column| column.name == name.text || !is_fixed(&column.name));
            match next.filter(|column| column.name == name.text) {
                Some(column) => reversed.push(column.descending != *descends),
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

    pub(super) fn let_clause(&mut self, of: &'a Let) -> Result<(), Error> {
        if self.lets.iter().any(|known| known.name == of.name.text) {
            return Err(Error::invalid(of.name.at, format!("LET {} is given twice", of.name.text)));
        }
        let table = self.table(&of.select.table)?;
        self.tables[table].is_read = true;
        let (items, _) = self.selected(table, &of.select.selection)?;
        let split = self.split(table, &of.select)?;
        let (read, _) = self.read(table, &of.select, &items, true, &split)?;
        let columns = match of.select.selection {
            Selection::All => None,
            Selection::Columns(_) => {
                let plain = items.iter().filter(|item| item.function.is_none() && item.part == PartUse::Whole);
                Some(plain.filter_map(|item| item.column).collect())
            }
        };
        self.lets.push(UsedLet { name: &of.name.text, read, table, columns });
        Ok(())
    }

    /// Resolves a reference and returns it with its table's index. The caller resolves any element or field.
    pub(super) fn reference(&mut self, reference: &Reference) -> Result<(ReferenceUse, usize), Error> {
        let name = &reference.name;
        let Some(place) = self.lets.iter().position(|known| known.name == name.text) else {
            return Err(Error::invalid(name.at, format!("unknown reference {}; no LET has this name", name.text)));
        };
        let UsedLet { read, table, .. } = self.lets[place];
        let of = |column| ReferenceUse { read, column, part: PartUse::Whole, at: name.at };
        let Some(column_name) = &reference.column else { return Ok((of(None), table)) };
        let column = self.column(table, column_name)?;
        if self.lets[place].columns.as_ref().is_some_and(|selected| !selected.contains(&column)) {
            let message = format!("column {} is not among those that LET {} selects", column_name.text, name.text);
            return Err(Error::invalid(column_name.at, message));
        }
        Ok((of(Some(column)), table))
    }

    /// Resolves a reference to a column, element or field, and returns it with its name and type.
    pub(super) fn column_reference(
        &mut self,
        reference: &Reference,
        role: &str,
    ) -> Result<(ReferenceUse, ColumnSpec), Error> {
        let (mut of, table) = self.reference(reference)?;
        let Some(column) = of.column else {
            let Name { text, at } = &reference.name;
            return Err(Error::invalid(*at, format!("{role} needs a column: write {text}.column, not the row {text}")));
        };
        let spec = self.tables[table].spec(self.column_at(table, column));
        let (part, mut spec) = self.part_of(&spec, reference.part.as_ref(), Usage::Reference)?;
        spec.name = format!("{}.{}", reference.name.text, spec.name);
        of.part = part;
        Ok((of, spec))
    }

    pub(super) fn returning_references(&mut self, references: &[Reference]) -> Result<Vec<ColumnSpec>, Error> {
        let (mut columns, mut specs) = (Vec::new(), Vec::new());
        for reference in references {
            let (at, spec) = self.column_reference(reference, "SELECT")?;
            columns.push(at);
            specs.push(spec);
        }
        self.template.returning = ReturningUse::References(columns);
        Ok(specs)
    }
}
