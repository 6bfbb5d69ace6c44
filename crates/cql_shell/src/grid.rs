//! Result rows in the form that the output formatters use.

use client::{Column, Rows};
use cql_value::Type;

use crate::literal::value_type;

/// Column specs and each row's serialized cells; `None` is null.
#[derive(Clone, Debug)]
pub(crate) struct Grid<'a> {
    pub(crate) columns: &'a [Column],
    /// That of each column. An unknown type is shown as a blob.
    pub(crate) types: Vec<Type>,
    pub(crate) rows: Vec<Vec<Option<&'a [u8]>>>,
}

impl<'a> Grid<'a> {
    pub(crate) fn new(rows: &'a Rows) -> Self {
        let columns = rows.columns();
        let cells = rows.iter().map(|row| (0..columns.len()).map(|at| row.bytes(at)).collect());
        Self::of(columns, cells.collect())
    }

    pub(crate) fn of(columns: &'a [Column], rows: Vec<Vec<Option<&'a [u8]>>>) -> Self {
        let types = columns.iter().map(|column| value_type(&column.kind).unwrap_or(Type::Blob)).collect();
        Self { columns, types, rows }
    }

    /// Joins the pages of one result; `None` if there are none.
    pub(crate) fn of_pages(pages: impl Iterator<Item = &'a Rows>) -> Option<Self> {
        pages.map(Self::new).reduce(|mut all, page| {
            all.rows.extend(page.rows);
            all
        })
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use client::ColumnType as Type;

    pub(crate) fn column(name: &str, kind: Type) -> Column {
        Column { keyspace: "k".to_owned(), table: "t".to_owned(), name: name.to_owned(), kind }
    }

    /// Columns of the sample that every formatter's test prints: numbers, text that needs escaping, and a collection.
    pub(crate) fn columns() -> Vec<Column> {
        vec![
            column("id", Type::Int),
            column("Name", Type::Text),
            column("tags", Type::Set(Box::new(Type::Text))),
            column("balance", Type::Bigint),
        ]
    }

    pub(crate) fn with_sample(check: impl Fn(&Grid<'_>)) {
        let columns = columns();
        let tags = crate::literal::tests::counted(2, &[b"a", b"it's"]);
        let first: Vec<Option<&[u8]>> =
            vec![Some(&[0, 0, 0, 1]), Some("Ann \"銀\",\nB".as_bytes()), Some(&tags), Some(&[255; 8])];
        let second: Vec<Option<&[u8]>> = vec![Some(&[0, 0, 1, 0]), Some(b"null"), None, None];
        check(&Grid::of(&columns, vec![first, second]));
    }
}
