//! Formats rows as CSV with a header line (RFC 4180, but with LF line endings).

use cql_value::Type;

use crate::grid::Grid;
use crate::literal::cell;

/// Writes null as an empty field and the empty string as `""`.
///
/// With `escape_formulas`, prefixes `'` to column names and text values that a spreadsheet would evaluate.
pub(crate) fn write(grid: &Grid<'_>, escape_formulas: bool) -> String {
    line(grid.columns.iter().map(|column| text_field(&column.name, escape_formulas)))
        + &write_rows(grid, escape_formulas)
}

/// Like [`write`], without the header line.
pub(crate) fn write_rows(grid: &Grid<'_>, escape_formulas: bool) -> String {
    let mut out = String::new();
    for row in &grid.rows {
        let fields = grid.types.iter().zip(row).map(|(ty, raw)| match (ty, cell(ty, *raw)) {
            (Type::Text | Type::Ascii, Some(text)) => text_field(&text, escape_formulas),
            (_, other) => field(other.as_deref()),
        });
        out.push_str(&line(fields));
    }
    out
}

fn text_field(text: &str, escape_formulas: bool) -> String {
    if escape_formulas && is_formula(text) { field(Some(&format!("'{text}"))) } else { field(Some(text)) }
}

pub(crate) fn is_formula(text: &str) -> bool {
    text.trim_start().starts_with(['=', '+', '-', '@'])
}

pub(crate) fn line(fields: impl Iterator<Item = String>) -> String {
    fields.collect::<Vec<_>>().join(",") + "\n"
}

pub(crate) fn field(text: Option<&str>) -> String {
    match text {
        None => String::new(),
        Some(text) if text.is_empty() || text.contains([',', '"', '\n', '\r']) => {
            format!("\"{}\"", text.replace('"', "\"\""))
        }
        Some(text) => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_follow_a_header_line() {
        crate::grid::tests::with_sample(|grid| {
            let wanted = "id,Name,tags,balance\n1,\"Ann \"\"銀\"\",\nB\",\"{'a', 'it''s'}\",-1\n256,null,,\n";
            assert_eq!(write(grid, false), wanted);
        });
    }

    #[test]
    fn formulas_are_escaped_on_request_and_negative_numbers_never() {
        use crate::grid::tests::column;
        use client::ColumnType;
        let columns = [column("@t", ColumnType::Text), column("n", ColumnType::Tinyint)];
        let rows = ["=1+1", "\t-a,b", "a=b"].map(|text| vec![Some(text.as_bytes()), Some(&[0xff][..])]).to_vec();
        let grid = Grid::of(&columns, rows);
        assert_eq!(write(&grid, false), "@t,n\n=1+1,-1\n\"\t-a,b\",-1\na=b,-1\n");
        assert_eq!(write(&grid, true), "'@t,n\n'=1+1,-1\n\"'\t-a,b\",-1\na=b,-1\n");
    }

    #[test]
    fn null_and_empty_text_differ() {
        assert_eq!(
            [field(None), field(Some("")), field(Some("a")), field(Some("a,\"b"))],
            ["", "\"\"", "a", "\"a,\"\"b\""]
        );
    }
}
