//! Fuzzes paging states: any bytes must give an error or the first reads of a page.
//!
//! The first input byte chooses the statement, and whether the rest gets a valid checksum.

use super::InputReader;
use super::operations::schema;
use crate::{Outcome, Target};
use cql_txn::{Page, Paging, ScanStep, parse, prepare};
use protocol::{ClusterVersion, murmur3};

/// The fuzz target described in the module documentation.
pub const TARGET: Target = Target { name: "paging", run, seeds, dictionary: DICTIONARY, input_max: 200 };

const DICTIONARY: &[&[u8]] = &[b"\x01", b"\x02", b"\xff\xff\xff\xff", b"\0\0\0\0", b"\x08\0\0\0\0\0\0\0\x01"];

const TEXTS: [&str; 4] = [
    "SELECT * FROM accounts",
    "SELECT * FROM accounts WHERE token(id) > 0 AND balance > 0 PER PARTITION LIMIT 2 LIMIT 9 ALLOW FILTERING",
    "SELECT * FROM accounts WHERE id IN (1, 2) AND kind IN ('a', 'b') LIMIT 9",
    "SELECT * FROM accounts WHERE id = 1 AND kind < 'x' ORDER BY kind DESC",
];

const IS_SEALED: u8 = 0x80;

fn run(input: &[u8]) -> Outcome {
    let mut input = InputReader::new(input);
    let (choice, mut state) = (input.byte(), input.rest().to_vec());
    if choice & IS_SEALED != 0 {
        state.extend(murmur3(&state).to_be_bytes());
    }
    let (index, schema) = (usize::from(choice) % TEXTS.len(), schema());
    let text = TEXTS[index];
    let prepared = prepare(&parse(text).expect(text), &schema, Some("bank")).expect(text);
    let paging = Paging { page: Page { size: Some(3), state: Some(&state) }, text, bytes_max: usize::MAX };
    let what = match prepared.scan(&[], None, &schema, paging, ClusterVersion::LATEST) {
        Err(error) => error.message.to_string(),
        Ok(scan) => match scan.expect("a paged statement").step(&prepared, &schema).expect("an accepted state") {
            ScanStep::Attempt(_) => panic!("a later page must not start over"),
            ScanStep::Take { .. } => panic!("nothing was read yet"),
            ScanStep::List(_) | ScanStep::ReadRanges(..) | ScanStep::ListRanges(_) => "list".to_owned(),
            ScanStep::Read(_) => "read".to_owned(),
            ScanStep::Done => "done".to_owned(),
        },
    };
    Outcome::of(&format!("{} {what:.32}", Outcome::letter(1 << index)))
}

/// For each statement, a state of version 1 and states of version 2 after and inside a partition.
fn seeds() -> Vec<Vec<u8>> {
    let table = schema().table("bank", "accounts").expect("the test table").id.0.to_be_bytes();
    let states = |(index, text): (u8, &str)| {
        let fingerprint = murmur3(&[&table[..], &[text.len() as u8], text.as_bytes()].concat()).to_be_bytes();
        let head = [&[index | IS_SEALED, 2][..], &fingerprint, b"\0\0\0\x05\x08\0\0\0\0\0\0\0\x01"].concat();
        [vec![index, 1, 0, 0, 0, 5, 7], [&head[..], b"\0"].concat(), [&head[..], b"\x04a\0\0\0\0\0\x01"].concat()]
    };
    (0..).zip(TEXTS).flat_map(states).collect()
}
