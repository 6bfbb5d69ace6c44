//! Describes how a statement would run with some values, for EXPLAIN. It reads no row.

use crate::bind::Prepared;
use crate::expr::Moment;
use crate::plan::{Filter, FilterKind, Plan, PlanTable, Returning};
use crate::scan::{Access, Page, Paging, Scan};
use crate::template::{ReturningUse, TableUse, Template, Value};
use cql_schema::{Schema, Table};
use cql_syntax::ast::{Comparison, IndexTarget};
use cql_value::error::Error;
use cql_value::quote_name;
use protocol::{ClusterVersion, Key, TableId};
use std::collections::BTreeSet;

/// The name and the value of one line of an explanation.
pub type Property = (&'static str, String);

impl Prepared {
    /// How a read or write finds its rows, and what it touches. Fails like [`Self::bind_within`].
    pub fn explain(
        &self,
        values: &[Value<'_>],
        moment: &Moment,
        schema: &Schema,
        version: ClusterVersion,
        bytes_max: usize,
    ) -> Result<Vec<Property>, Error> {
        let template = self.template();
        let paging = Paging { page: Page::default(), text: "", bytes_max };
        let scan = self.scan(values, Some(moment), schema, paging, version)?.filter(|_| self.lists_partitions());
        let bound = if scan.is_some() {
            let computed = self.computed();
            let (values, _) = self.all_values(values, &computed, Some(moment), schema)?;
            let any = Key::new(template.tables[0].group, template.tables[0].id, &[0]);
            self.bind_found(&values, &[any], version, bytes_max)?
        } else {
            self.bind_within(values, Some(moment), schema, version, bytes_max)?
        };
        let plan = Plan::decode(&bound.body.bytes, bound.body.version);
        let plan = plan.ok_or_else(|| crate::semantics::unreadable(&bound.body))?;
        let explainer = Explainer { template, schema, plan };
        let mut properties = Vec::new();
        match &scan {
            Some(scan) => properties.push(("access", scan.explain_access(self, schema))),
            None => properties.extend(explainer.accesses()),
        }
        properties.extend(explainer.selection());
        if scan.is_none() {
            properties.extend(explainer.partitions());
        }
        properties.extend(explainer.views_and_indexes());
        Ok(properties)
    }
}

impl Scan {
    /// Whether the page has listed partitions in one way. One that stays inside a partition has not.
    pub fn has_chosen_access(&self) -> bool {
        !matches!(self.access(), Access::Partitions | Access::Candidates(_))
    }

    /// How the page finds its partitions, as far as it has chosen. `prepared` must have started it.
    pub fn explain_access(&self, prepared: &Prepared, schema: &Schema) -> String {
        let template = prepared.template();
        let used = &template.tables[0];
        let table = full_name(used);
        let names = |lookups: &[protocol::message::IndexLookup]| {
            index_names(schema, used, lookups.iter().map(|lookup| lookup.id))
        };
        let has_bounds = template.scan.as_ref().is_some_and(|scan| !scan.bounds.is_empty());
        let within = if has_bounds { ", within a token range" } else { "" };
        match self.access() {
            Access::Partitions => format!("primary key of {table}"),
            Access::TokenRange => format!("scan of {table}{within}"),
            Access::Candidates(all) => format!("the most selective of the indexes {} of {table}{within}", names(all)),
            Access::Index(one) => format!("index {} of {table}{within}", names(std::slice::from_ref(one))),
            Access::Intersection(both) => format!("intersection of the indexes {} of {table}{within}", names(both)),
        }
    }
}

struct Explainer<'a> {
    template: &'a Template,
    schema: &'a Schema,
    /// Its tables are those of the template, in the same order.
    plan: Plan<'a>,
}

impl Explainer<'_> {
    /// The ways in which a statement that names its partitions finds them, for each table.
    fn accesses(&self) -> Vec<Property> {
        let Template { tables, partitions, derived, .. } = self.template;
        let derived = BTreeSet::from_iter(derived.iter().map(|key| key.partition));
        let mut accesses = Vec::new();
        for (index, partition) in partitions.iter().enumerate() {
            let used = &tables[partition.table];
            let access = match table_of(self.schema, used).and_then(Table::view).filter(|view| view.is_unique()) {
                Some(view) => format!("unique index {} of {}", quote_name(view.name), qualified(used, view.base)),
                None if derived.contains(&index) => format!("primary key of {}, from an earlier read", full_name(used)),
                None => format!("primary key of {}", full_name(used)),
            };
            let access = ("access", access);
            if !accesses.contains(&access) {
                accesses.push(access);
            }
        }
        accesses
    }

    /// What a SELECT does within and after its partitions.
    fn selection(&self) -> Vec<Property> {
        let template = self.template;
        let (ReturningUse::Rows { read, limit, .. }, Returning::Rows { filters, .. }) =
            (&template.returning, &self.plan.steps.returning)
        else {
            return Vec::new();
        };
        let read = &template.reads[*read];
        let index = template.partitions[read.partition].table;
        let table = &self.plan.tables[index];
        let mut properties = Vec::new();
        if table.clustering_count > 0 {
            // Only a page uses the filters to narrow its reads.
            let is_paged = template.page_header.is_some();
            let rows = template.filtered_rows.as_ref().filter(|_| is_paged).unwrap_or(&read.rows);
            let mut found = if rows.width() == table.clustering_count {
                "by the whole clustering key".to_owned()
            } else if rows.prefix.is_empty() && rows.bounds.is_empty() {
                "from the start of each partition".to_owned()
            } else {
                "a range of the clustering key".to_owned()
            };
            if is_paged && !template.row_indexes.is_empty() {
                let ids = template.row_indexes.iter().map(|index| index.id);
                found += &format!(", narrowed by index {}", index_names(self.schema, &template.tables[index], ids));
            }
            properties.push(("rows", found));
        }
        if !filters.is_empty() {
            properties
                .push(("filter", Vec::from_iter(filters.iter().map(|filter| test_of(table, filter))).join(" AND ")));
        }
        let shape = template.shape.as_ref();
        let form = shape.map(|shape| &shape.form);
        if let Some(form) = form.filter(|form| !form.group_key.is_empty()) {
            let is_whole = form.group_key.len() == form.partition_count;
            let by = if is_whole { "partition" } else { "partition and leading clustering columns" };
            properties.push(("groups", format!("by {by}")));
        }
        if form.is_some_and(|form| form.nearest.is_some()) {
            let search = match template.scan {
                None => "exact vector search of all rows",
                Some(_) => "exact vector search, which skips rows by the codes of the vector index",
            };
            properties.push(("order", search.to_owned()));
        } else if form.is_some_and(|form| !form.order.is_empty()) {
            properties.push(("order", "sorted after all rows are read".to_owned()));
        }
        if shape.is_some_and(|shape| shape.per_partition.is_some()) || read.per_partition.is_some() {
            properties.push(("limit", "for each partition".to_owned()));
        }
        if shape.is_some_and(|shape| shape.limit.is_some()) || limit.is_some() || read.limit.is_some() {
            properties.push(("limit", "for the result".to_owned()));
        }
        properties
    }

    /// How many partitions of each table the plan reads and writes.
    fn partitions(&self) -> Vec<Property> {
        let steps = &self.plan.steps;
        let read = BTreeSet::from_iter(steps.reads.iter().map(|read| read.key));
        let written = BTreeSet::from_iter(steps.writes.iter().map(|write| write.key));
        let mut properties = Vec::new();
        for (name, keys) in [("reads", read), ("writes", written)] {
            for (index, used) in self.template.tables.iter().enumerate() {
                let count = keys.iter().filter(|key| steps.keys[**key].table == index).count();
                if count > 0 && !table_of(self.schema, used).is_some_and(Table::is_hidden) {
                    let noun = if count == 1 { "partition" } else { "partitions" };
                    properties.push((name, format!("{count} {noun} of {}", full_name(used))));
                }
            }
        }
        properties
    }

    /// The views and indexes of the written tables.
    fn views_and_indexes(&self) -> Vec<Property> {
        let steps = &self.plan.steps;
        let mut properties = Vec::new();
        for index in BTreeSet::from_iter(steps.writes.iter().map(|write| steps.keys[write.key].table)) {
            let used = &self.template.tables[index];
            let keyspace = self.schema.keyspaces.get(&used.keyspace);
            let Some((keyspace, table)) = keyspace.zip(table_of(self.schema, used)) else { continue };
            for (_, view) in keyspace.views_of(table) {
                let kind = if view.is_unique() { "unique index" } else { "view" };
                properties.push(("maintains", format!("{kind} {}", qualified(used, view.name))));
            }
            for index in &table.indexes {
                properties.push(("maintains", format!("index {}", qualified(used, &index.name))));
            }
        }
        properties
    }
}

fn table_of<'s>(schema: &'s Schema, used: &TableUse) -> Option<&'s Table> {
    schema.keyspaces.get(&used.keyspace)?.tables.get(&used.name)
}

/// A `name` in the keyspace of `used`.
fn qualified(used: &TableUse, name: &str) -> String {
    format!("{}.{}", quote_name(&used.keyspace), quote_name(name))
}

fn full_name(used: &TableUse) -> String {
    qualified(used, &used.name)
}

/// The sorted names of the indexes with these `ids`.
fn index_names(schema: &Schema, used: &TableUse, ids: impl Iterator<Item = TableId>) -> String {
    let ids = BTreeSet::from_iter(ids);
    let indexes = table_of(schema, used).into_iter().flat_map(|table| &table.indexes);
    let names = indexes.filter(|index| ids.contains(&index.id)).map(|index| quote_name(&index.name).to_string());
    Vec::from_iter(BTreeSet::from_iter(names)).join(", ")
}

/// A filter without its values.
fn test_of(table: &PlanTable<'_>, filter: &Filter<'_>) -> String {
    let width = filter.width();
    let columns = table.columns.iter().skip(filter.column).take(width);
    let mut subject = Vec::from_iter(columns.map(|column| quote_name(&column.name.to_string()).to_string())).join(", ");
    if width > 1 {
        subject = format!("({subject})");
    }
    let not = if filter.is_negated { "NOT " } else { "" };
    let equality = if filter.is_negated { "!=" } else { "=" };
    match filter.kind {
        FilterKind::Contains | FilterKind::Analyzed(IndexTarget::Values, _) => format!("{subject} {not}CONTAINS ?"),
        FilterKind::ContainsKey | FilterKind::Analyzed(IndexTarget::Keys, _) => {
            format!("{subject} {not}CONTAINS KEY ?")
        }
        FilterKind::Entry => format!("{subject}[?] {equality} ?"),
        FilterKind::IsNull => format!("{subject} IS {not}NULL"),
        FilterKind::Like => format!("{subject} LIKE ?"),
        FilterKind::Compare(comparison) | FilterKind::Tuple(comparison, _) if comparison != Comparison::Eq => {
            format!("{subject} {} ?", comparison.symbol())
        }
        _ if filter.values.len() == 1 => format!("{subject} {equality} ?"),
        _ => format!("{subject} {not}IN ?"),
    }
}
