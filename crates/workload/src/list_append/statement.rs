//! Builds list-append CQL statements and decodes their results.

use std::fmt::Write;

use client::{Error, Response, decode_bigint};

use super::lists::Plan;

pub(super) fn create_table(keyspace: &str) -> String {
    format!(
        "CREATE TABLE IF NOT EXISTS {keyspace}.lists (id int PRIMARY KEY, items list<bigint>) WITH transactional_mode = 'full'"
    )
}

/// Returns the CQL transaction for `plan`, appending `element`.
pub(super) fn text(keyspace: &str, plan: &Plan, element: u32) -> String {
    let mut text = String::from("BEGIN TRANSACTION ");
    for (at, key) in plan.reads.iter().enumerate() {
        let _ = write!(text, "LET r{at} = (SELECT items FROM {keyspace}.lists WHERE id = {key}); ");
    }
    if !plan.reads.is_empty() {
        let columns: Vec<String> = (0..plan.reads.len()).map(|at| format!("r{at}.items")).collect();
        let _ = write!(text, "SELECT {}; ", columns.join(", "));
    }
    for key in &plan.appends {
        let _ = write!(text, "UPDATE {keyspace}.lists SET items += [{element}] WHERE id = {key}; ");
    }
    text + "COMMIT TRANSACTION"
}

/// Decodes the lists that were read, in plan order.
///
/// *Errors*: the response is not a row of lists of transaction ids.
pub(super) fn lists(plan: &Plan, response: &Response) -> Result<Vec<(u32, Vec<u32>)>, Error> {
    if plan.reads.is_empty() {
        return Ok(Vec::new());
    }
    let row = response.rows().and_then(|rows| rows.row(0));
    let row = row.ok_or(Error::Unexpected { wanted: "a row of lists", got: "no row" })?;
    let read = |(at, key): (usize, &u32)| Ok((*key, row.bytes(at).map_or(Ok(Vec::new()), list)?));
    plan.reads.iter().enumerate().map(read).collect()
}

/// Decodes a `list<bigint>`: an element count followed by length-prefixed elements.
pub(super) fn list(bytes: &[u8]) -> Result<Vec<u32>, Error> {
    let malformed = || Error::Value { wanted: "list of transaction numbers", length: bytes.len() };
    let (_count, mut rest) = bytes.split_first_chunk::<4>().ok_or_else(malformed)?;
    let mut elements = Vec::new();
    while let Some((_length, after)) = rest.split_first_chunk::<4>() {
        let (element, after) = after.split_first_chunk::<8>().ok_or_else(malformed)?;
        elements.push(u32::try_from(decode_bigint(element)?).map_err(|_| malformed())?);
        rest = after;
    }
    Ok(elements)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_reads_before_it_appends() {
        let plan = Plan { reads: vec![1, 2], appends: vec![2] };
        assert_eq!(
            text("torture", &plan, 9),
            "BEGIN TRANSACTION LET r0 = (SELECT items FROM torture.lists WHERE id = 1); \
             LET r1 = (SELECT items FROM torture.lists WHERE id = 2); SELECT r0.items, r1.items; \
             UPDATE torture.lists SET items += [9] WHERE id = 2; COMMIT TRANSACTION"
        );
    }

    #[test]
    fn lists_are_read_and_anything_else_is_refused() {
        let element = |value: i64| [&8i32.to_be_bytes()[..], &value.to_be_bytes()].concat();
        let wire = [&2i32.to_be_bytes()[..], &element(5), &element(6)].concat();
        assert_eq!(list(&wire).expect("a list"), [5, 6]);
        assert!(list(&wire[..wire.len() - 1]).is_err());
        assert!(list(&[&1i32.to_be_bytes()[..], &element(-1)].concat()).is_err());
        assert!(list(&[0]).is_err());
    }
}
