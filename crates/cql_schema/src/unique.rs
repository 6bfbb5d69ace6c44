//! The definition of a unique index, and its text for clients and operators.

use crate::{Column, Keyspace, Table, View, ViewKind};
use cql_value::encoding::Reader;
use cql_value::{Analyzer, quote_name};

/// The option that means the same as `lower()`.
const LOWER_CASE: (&str, &str) = ("case_sensitive", "false");
/// The options that change how an index compares text.
const OPTIONS: [(&str, &str); 3] = [("ascii", "true"), LOWER_CASE, ("normalize", "true")];

/// The option with which a unique value may expire before its row, and how the index stores it.
pub(crate) const EXPIRY_OPTION: &str = "allow_expiry";
pub(crate) const ALLOWS_EXPIRY: &str = "view:expires";
/// Marks an index that was created without that option, from cluster version 7 on.
pub(crate) const LASTS: &str = "view:lasts";

fn analyzer_of((name, value): (&str, &str)) -> Analyzer {
    Analyzer::of(&[(name.to_owned(), value.to_owned())].into())
}

pub(crate) fn lower_case() -> Analyzer {
    analyzer_of(LOWER_CASE)
}

/// What a unique index compares, and in which rows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct UniqueIndex<'t> {
    /// Column ids, separated by spaces. A colon and the flags of an [`Analyzer`] may follow each.
    pub(crate) columns: &'t str,
    /// The text after WHERE. It is empty if the index has all rows.
    pub filter: &'t str,
}

impl<'t> UniqueIndex<'t> {
    /// The ids of the indexed columns, each with the form in which its text is compared.
    pub fn columns(self) -> impl Iterator<Item = (u16, Analyzer)> {
        self.columns.split(' ').filter_map(|column| {
            let (id, flags) = column.split_once(':').unwrap_or((column, "0"));
            Some((id.parse().ok()?, Analyzer(flags.parse().ok()?)))
        })
    }

    /// Like [`Self::columns`], with the columns of `base`.
    pub fn columns_in(self, base: &'t Table) -> impl Iterator<Item = (&'t Column, Analyzer)> {
        self.columns()
            .filter_map(|(id, analyzer)| Some((base.columns.iter().find(|column| column.id == id)?, analyzer)))
    }

    /// Whether the column with this id is one of the indexed ones.
    pub fn has_column(self, id: u16) -> bool {
        self.columns().any(|(own, _)| own == id)
    }

    /// The text between the parentheses of its CREATE statement.
    pub fn target_text(self, base: &'t Table) -> String {
        let columns = self.columns_in(base).map(|(column, analyzer)| {
            let name = quote_name(&column.name);
            if analyzer == lower_case() { format!("lower({name})") } else { name.to_string() }
        });
        Vec::from_iter(columns).join(", ")
    }

    /// The OPTIONS that this statement needs beside [`Self::target_text`].
    pub fn options(self) -> Vec<(&'static str, &'static str)> {
        let Some((_, analyzer)) = self.columns().next().filter(|(_, analyzer)| *analyzer != lower_case()) else {
            return Vec::new();
        };
        OPTIONS.into_iter().filter(|option| analyzer.0 & analyzer_of(*option).0 != 0).collect()
    }
}

impl Table {
    /// Whether it holds a unique index whose values must last as long as their rows.
    pub fn has_lasting_values(&self) -> bool {
        self.options.contains_key(LASTS)
    }

    /// The option about expiry that the statement of this unique index had, if any.
    pub fn expiry_option(&self) -> Option<(&'static str, &'static str)> {
        self.options.contains_key(ALLOWS_EXPIRY).then_some((EXPIRY_OPTION, "true"))
    }
}

impl Keyspace {
    /// Like [`Table::partition_text`], but for a unique index it has the indexed columns and their values.
    pub fn partition_text(&self, table: &Table, partition: &[u8]) -> String {
        if let Some(View { base, kind: ViewKind::Unique(index), .. }) = table.view()
            && let Some(base) = self.tables.get(base)
        {
            let ascending = |(column, _): (&Column, _)| Column { descending: false, ..column.clone() };
            let columns = Vec::from_iter(index.columns_in(base).map(ascending));
            let mut rest = Reader(partition);
            // The key of a very long value is its hash.
            if columns.iter().all(|column| column.ty.skip_ordered(&mut rest, false).is_some()) && rest.is_empty() {
                return crate::ordered_text(&columns, partition);
            }
        }
        table.partition_text(partition)
    }
}
