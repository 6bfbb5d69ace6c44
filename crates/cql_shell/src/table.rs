//! Formats rows as an aligned table, or as one block per row.

use cql_value::Type;

use crate::escape::{escape, width};
use crate::grid::Grid;
use crate::literal::cell;

/// The display form of null. The text value "null" is quoted to distinguish it.
const NULL: &str = "null";

/// Writes column names, types and rows. Numbers are right-aligned.
pub(crate) fn write(grid: &Grid<'_>) -> String {
    let columns: Vec<Aligned> = (0..grid.columns.len()).map(|at| Aligned::new(grid, at)).collect();
    let rule: Vec<String> = columns.iter().map(|column| "-".repeat(column.width + 2)).collect();
    let line = |nth: usize| {
        let cells: Vec<String> = columns.iter().map(|column| column.cell(nth)).collect();
        format!("{}\n", cells.join(" |").trim_end())
    };
    let mut out: String = (0..HEAD).map(line).collect();
    out.push_str(&rule.join("+"));
    out.push('\n');
    out.extend((HEAD..HEAD + grid.rows.len()).map(line));
    out
}

/// A block of `name | value` lines for each row.
pub(crate) fn write_expanded(grid: &Grid<'_>) -> String {
    let names: Vec<String> = grid.columns.iter().map(|column| escape(&column.name).into_owned()).collect();
    let widest = names.iter().map(|name| width(name)).max().unwrap_or(0);
    let mut out = String::new();
    for (nth, row) in grid.rows.iter().enumerate() {
        out.push_str(&format!("@ row {}\n{}+{}\n", nth + 1, "-".repeat(widest + 2), "-".repeat(widest + 2)));
        for ((ty, name), raw) in grid.types.iter().zip(&names).zip(row) {
            let gap = " ".repeat(widest - width(name));
            out.push_str(&format!(" {name}{gap} | {}\n", shown(ty, *raw)));
        }
    }
    out
}

/// Number of header lines: column names and types.
const HEAD: usize = 2;

/// The formatted cells of one column and their maximum display width.
struct Aligned {
    width: usize,
    is_right: bool,
    cells: Vec<String>,
}

impl Aligned {
    fn new(grid: &Grid<'_>, at: usize) -> Self {
        let column = &grid.columns[at];
        let ty = &grid.types[at];
        let head = [escape(&column.name).into_owned(), escape(&ty.cql_name()).into_owned()];
        let values = grid.rows.iter().map(|row| shown(ty, row.get(at).copied().flatten()));
        let cells: Vec<String> = head.into_iter().chain(values).collect();
        let width = cells.iter().map(|cell| width(cell)).max().unwrap_or(0);
        Self { width, is_right: cql_value::is_number(ty), cells }
    }

    fn cell(&self, line: usize) -> String {
        let text = self.cells.get(line).map_or("", String::as_str);
        let gap = " ".repeat(self.width - width(text));
        if self.is_right { format!(" {gap}{text}") } else { format!(" {text}{gap}") }
    }
}

fn shown(ty: &Type, raw: Option<&[u8]>) -> String {
    match cell(ty, raw) {
        None => NULL.to_owned(),
        Some(text) if text == NULL => format!("'{NULL}'"),
        Some(text) => escape(&text).into_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grid::tests::{columns, with_sample};

    #[test]
    fn columns_are_aligned_by_display_width() {
        with_sample(|grid| {
            let wanted = [
                "  id | Name         | tags           | balance",
                " int | text         | set<text>      |  bigint",
                "-----+--------------+----------------+---------",
                "   1 | Ann \"銀\",\\nB | {'a', 'it''s'} |      -1",
                " 256 | 'null'       | null           |    null",
                "",
            ];
            assert_eq!(write(grid), wanted.join("\n"));
        });
    }

    #[test]
    fn empty_table_has_a_header() {
        let columns = columns();
        let grid = Grid::of(&columns[..2], Vec::new());
        assert_eq!(write(&grid), "  id | Name\n int | text\n-----+------\n");
    }

    #[test]
    fn expanded_rows_have_a_line_for_each_column() {
        with_sample(|grid| {
            let text = write_expanded(grid);
            assert!(text.starts_with("@ row 1\n---------+---------\n id      | 1\n"), "{text}");
            assert!(text.contains("@ row 2\n") && text.ends_with(" tags    | null\n balance | null\n"), "{text}");
        });
    }
}
