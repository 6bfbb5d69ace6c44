//! Compares responses with the expectations of a case.

use super::format::{Expected, Order, Outcome};
use super::value::{encode, show};
use super::{cql_type, order};
use client::{Answer, Bind, Column, ColumnType, Prepared, Response, Row, Rows, ServerError};
use toml::Value;

/// Marks the error for an unimplemented feature, which must not pass as the validation error that a case expects.
const UNIMPLEMENTED: &str = "supported yet";
/// How far a remaining TTL may be from its `@ttl:` value, in seconds.
const TTL_TOLERANCE: i128 = 600;

/// Checks a response, and the result of PREPARE if the case sets `prepare`. The error describes the mismatch.
pub(crate) fn check_response(
    expected: &Expected,
    answer: &Result<Response, ServerError>,
    prepared: Option<&Prepared>,
) -> Result<(), String> {
    let outcome = expected.outcome()?;
    let response = match (answer, outcome) {
        (Err(error), Outcome::Error(class))
            if error.code.number() == class as i32 && !error.message.contains(UNIMPLEMENTED) =>
        {
            return mentions("error text", &error.message, &expected.mentions);
        }
        (Err(error), outcome) => return Err(format!("expected {}, got {error}", name(outcome))),
        (Ok(response), Outcome::Error(_)) => {
            return Err(format!("expected {}, got {}", name(outcome), describe(&response.answer)));
        }
        (Ok(response), _) => response,
    };
    match (&response.answer, outcome) {
        (Answer::Rows(rows), Outcome::Rows(wanted)) => check_rows(expected, wanted, rows)?,
        (Answer::Void, Outcome::Void) | (_, Outcome::Good) => {}
        (answer, outcome) => return Err(format!("expected {}, got {}", name(outcome), describe(answer))),
    }
    if let Some(prepared) = prepared {
        check_prepared(expected, outcome, prepared)?;
    }
    mentions("warnings", &response.warnings.join("\n"), &expected.warns)
}

fn name(outcome: Outcome<'_>) -> String {
    match outcome {
        Outcome::Rows(rows) => format!("{} rows", rows.len()),
        Outcome::Void => "Void".to_owned(),
        Outcome::Good => "no error".to_owned(),
        Outcome::Error(class) => format!("error {class:?}"),
    }
}

fn describe(answer: &Answer) -> String {
    match answer {
        Answer::Rows(rows) => format!("rows {}", show_rows(rows)),
        Answer::Void => "Void".to_owned(),
        other => format!("{other:?}"),
    }
}

fn mentions(what: &str, text: &str, words: &[String]) -> Result<(), String> {
    match words.iter().find(|word| !text.contains(word.as_str())) {
        Some(word) => Err(format!("{what} should mention {word:?}: {text:?}")),
        None => Ok(()),
    }
}

/// PREPARE must report the result columns, or none if the statement returns no rows. Conditional statements are exempt,
/// because their columns depend on the outcome.
fn check_prepared(expected: &Expected, outcome: Outcome<'_>, prepared: &Prepared) -> Result<(), String> {
    if matches!(outcome, Outcome::Void) && !prepared.columns.is_empty() {
        return Err(format!("PREPARE announced columns {:?} of a statement without rows", names(&prepared.columns)));
    }
    match &expected.columns {
        Some(columns) if columns.first().is_none_or(|first| first != "[applied]") => {
            check_names("PREPARE announced columns", columns, &prepared.columns)
        }
        _ => Ok(()),
    }
}

fn check_rows(expected: &Expected, wanted: &[Vec<Value>], rows: &Rows) -> Result<(), String> {
    let columns = rows.columns();
    if let Some(names) = &expected.columns {
        check_names("columns", names, columns)?;
    }
    if let Some(types) = &expected.types {
        cql_type::check("column types", types, columns)?;
    }
    let wanted_cells = wanted.iter().map(|row| encode_row(row, columns)).collect::<Result<Vec<_>, _>>()?;
    let found: Vec<Row<'_>> = rows.iter().collect();
    let is_good = found.len() == wanted_cells.len()
        && match expected.order {
            Order::AsWritten => wanted_cells.iter().zip(&found).all(|(cells, row)| is_row(cells, row, columns)),
            Order::Any => is_permutation(&wanted_cells, found.clone(), columns),
        };
    let wanted: Vec<String> = wanted.iter().map(|row| Value::Array(row.clone()).to_string()).collect();
    if is_good { Ok(()) } else { Err(format!("rows {}, expected [{}]", show_rows(rows), wanted.join(", "))) }
}

fn names(columns: &[Column]) -> Vec<&str> {
    columns.iter().map(|column| column.name.as_str()).collect()
}

pub(crate) fn check_names(what: &str, wanted: &[String], columns: &[Column]) -> Result<(), String> {
    let got = names(columns);
    if got == *wanted { Ok(()) } else { Err(format!("{what} {got:?}, expected {wanted:?}")) }
}

/// An expected cell.
enum Cell {
    Exact(Bind),
    Ttl(i128),
}

fn encode_row(row: &[Value], columns: &[Column]) -> Result<Vec<Cell>, String> {
    if row.len() != columns.len() {
        return Err(format!("columns {:?}, expected {} cells", names(columns), row.len()));
    }
    let cell = |(value, column): (&Value, &Column)| match value.as_str().and_then(|text| text.strip_prefix("@ttl:")) {
        Some(seconds) => seconds.parse().map(Cell::Ttl).map_err(|_| format!("{value} is not a valid TTL")),
        None => encode(value, &column.kind).map(Cell::Exact),
    };
    row.iter().zip(columns).map(cell).collect()
}

fn is_row(cells: &[Cell], row: &Row<'_>, columns: &[Column]) -> bool {
    let mut cells = cells.iter().zip(columns).enumerate();
    cells.all(|(at, (cell, column))| match cell {
        Cell::Exact(value) => is_cell(value, row.bytes(at), &column.kind),
        Cell::Ttl(seconds) => {
            row.bytes(at).and_then(order::integer).is_some_and(|got| (got - seconds).abs() <= TTL_TOLERANCE)
        }
    })
}

fn is_permutation(wanted: &[Vec<Cell>], mut left: Vec<Row<'_>>, columns: &[Column]) -> bool {
    wanted.iter().all(|cells| {
        let place = left.iter().position(|row| is_row(cells, row, columns));
        place.map(|place| left.swap_remove(place)).is_some()
    })
}

/// Compares floats numerically and all other values by their bytes.
fn is_cell(wanted: &Bind, got: Option<&[u8]>, kind: &ColumnType) -> bool {
    let (wanted, got) = match (wanted, got) {
        (Bind::Null, None) => return true,
        (Bind::Bytes(wanted), Some(got)) => (wanted.as_slice(), got),
        _ => return false,
    };
    let wide = |raw: &[u8]| match kind {
        ColumnType::Double => order::float64(raw),
        ColumnType::Float => order::float32(raw).map(f64::from),
        _ => None,
    };
    match (wide(wanted), wide(got)) {
        (Some(wanted), Some(got)) => wanted == got || wanted.is_nan() && got.is_nan(),
        _ => wanted == got,
    }
}

fn show_rows(rows: &Rows) -> String {
    let row = |row: Row<'_>| {
        let cells = rows.columns().iter().enumerate().map(|(at, column)| show(&column.kind, row.bytes(at)));
        format!("[{}]", cells.collect::<Vec<_>>().join(", "))
    };
    format!("[{}]", rows.iter().map(row).collect::<Vec<_>>().join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signed_zeros_are_equal_and_nan_equals_itself() {
        let cell = |number: f64| Bind::Bytes(number.to_be_bytes().to_vec());
        assert!(is_cell(&cell(0.0), Some(&(-0.0f64).to_be_bytes()), &ColumnType::Double));
        assert!(is_cell(&cell(f64::NAN), Some(&f64::NAN.to_be_bytes()), &ColumnType::Double));
        assert!(!is_cell(&cell(1.0), Some(&2f64.to_be_bytes()), &ColumnType::Double));
    }

    #[test]
    fn null_is_not_empty() {
        assert!(!is_cell(&Bind::Null, Some(&[]), &ColumnType::Text));
        assert!(!is_cell(&Bind::Bytes(Vec::new()), None, &ColumnType::Text));
    }
}
