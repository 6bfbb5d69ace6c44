//! The ledger: for each account, the net effect of acknowledged transactions and the possible effect of those with
//! unknown outcome.

use std::collections::BTreeSet;
use std::io::Write;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::atomic::{AtomicI64, Ordering};

use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::simplebank::plan::{Account, Transaction};

/// Maximum number of customers in a ledger. Each takes 48 bytes of memory.
const CUSTOMERS_MAX: u64 = 50_000_000;
const SCHEMA: u32 = 1;

/// Expected balances of all accounts, updated concurrently by the clients.
#[derive(Debug)]
pub struct Ledger {
    head: Head,
    entries: Box<[Entry]>,
    /// Whether balances may have changed before this ledger was created.
    begun_late: bool,
}

/// The first line of the ledger file, which identifies the data set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Head {
    schema: u32,
    keyspace: String,
    customers: u64,
    initial_balance: i64,
}

#[derive(Debug, Default)]
struct Entry {
    checking: Cell,
    savings: Cell,
}

/// Changes to one account. `unknown_down` is at most 0 and `unknown_up` at least 0.
#[derive(Debug, Default)]
struct Cell {
    acknowledged: AtomicI64,
    unknown_down: AtomicI64,
    unknown_up: AtomicI64,
}

impl Cell {
    fn numbers(&self) -> [i64; 3] {
        [&self.acknowledged, &self.unknown_down, &self.unknown_up].map(|number| number.load(Ordering::Relaxed))
    }

    fn add(&self, [acknowledged, down, up]: [i64; 3]) {
        self.acknowledged.fetch_add(acknowledged, Ordering::Relaxed);
        self.unknown_down.fetch_add(down, Ordering::Relaxed);
        self.unknown_up.fetch_add(up, Ordering::Relaxed);
    }
}

impl Ledger {
    /// Creates an empty ledger for freshly loaded data.
    ///
    /// *Errors*: [`Error::Usage`] for more than 50,000,000 customers.
    pub fn new(keyspace: &str, customers: u64, initial_balance: i64) -> Result<Self, Error> {
        if customers > CUSTOMERS_MAX {
            return Err(Error::Usage(format!("--customers must be at most {CUSTOMERS_MAX}, got {customers}")));
        }
        let head = Head { schema: SCHEMA, keyspace: keyspace.to_owned(), customers, initial_balance };
        Ok(Self { head, entries: (0..customers).map(|_| Entry::default()).collect(), begun_late: false })
    }

    /// Marks the starting balances as unknown, which disables read verification during a run.
    pub fn begun_late(self) -> Self {
        Self { begun_late: true, ..self }
    }

    /// Number of customers.
    pub fn customers(&self) -> u64 {
        self.head.customers
    }

    /// Whether the ledger was created with these parameters.
    pub fn is_of(&self, keyspace: &str, customers: u64, initial_balance: i64) -> bool {
        let Head { schema: _, keyspace: own, customers: count, initial_balance: initial } = &self.head;
        own == keyspace && *count == customers && *initial == initial_balance
    }

    /// Returns the range of valid balances for an account, or `None` for an unknown customer.
    pub fn bounds(&self, id: u64, account: Account) -> Option<RangeInclusive<i64>> {
        let [acknowledged, down, up] = self.cell(id, account)?.numbers();
        let expected = self.head.initial_balance + acknowledged;
        Some(expected + down..=expected + up)
    }

    /// Whether any write had an unknown outcome.
    pub fn has_unknown(&self) -> bool {
        self.entries.iter().any(|entry| {
            [&entry.checking, &entry.savings].iter().any(|cell| {
                let [_, down, up] = cell.numbers();
                down != 0 || up != 0
            })
        })
    }

    /// Whether each customer's checking and savings balances still have their initial sum.
    pub(crate) fn preserves_customer_sums(&self) -> bool {
        !self.begun_late
            && self.entries.iter().all(|entry| {
                let ([checking, down, up], [savings, savings_down, savings_up]) =
                    (entry.checking.numbers(), entry.savings.numbers());
                checking + savings == 0 && down + savings_up == 0 && up + savings_down == 0
            })
    }

    /// Whether the checking balances of customers 2i and 2i+1 still have their initial sum.
    pub(crate) fn preserves_pair_sums(&self) -> bool {
        !self.begun_late
            && self.entries.as_chunks::<2>().0.iter().all(|pair| {
                let ([first, first_down, first_up], [second, second_down, second_up]) =
                    (pair[0].checking.numbers(), pair[1].checking.numbers());
                first + second == 0 && first_down + second_up == 0 && first_up + second_down == 0
            })
    }

    pub(crate) fn acknowledge(&self, transaction: &Transaction) {
        for (id, account, amount) in transaction.deltas() {
            self.add(id, account, [amount, 0, 0]);
        }
    }

    pub(crate) fn record_unknown(&self, transaction: &Transaction) {
        for (id, account, amount) in transaction.deltas() {
            self.add(id, account, [0, amount.min(0), amount.max(0)]);
        }
    }

    fn add(&self, id: u64, account: Account, numbers: [i64; 3]) {
        if let Some(cell) = self.cell(id, account) {
            cell.add(numbers);
        }
    }

    fn cell(&self, id: u64, account: Account) -> Option<&Cell> {
        let entry = self.entries.get(usize::try_from(id).ok()?)?;
        Some(match account {
            Account::Checking => &entry.checking,
            Account::Savings => &entry.savings,
        })
    }

    /// Atomically replaces the ledger file.
    ///
    /// The file has a JSON header line, one line per changed customer (the id and six numbers), and a final `end COUNT`
    /// line.
    pub fn save(&self, path: &Path) -> Result<(), Error> {
        let written = files::replace(path, |file| self.write(file));
        written.map_err(|error| Error::Ledger { path: path.to_owned(), reason: error.to_string() })
    }

    fn write(&self, file: &mut dyn Write) -> std::io::Result<()> {
        writeln!(file, "{}", serde_json::to_string(&self.head)?)?;
        let mut count = 0u64;
        for (id, entry) in self.entries.iter().enumerate() {
            let ([a, b, c], [d, e, f]) = (entry.checking.numbers(), entry.savings.numbers());
            if [a, b, c, d, e, f] != [0; 6] {
                writeln!(file, "{id} {a} {b} {c} {d} {e} {f}")?;
                count += 1;
            }
        }
        writeln!(file, "end {count}")
    }

    /// Reads a file written by [`Ledger::save`].
    ///
    /// *Errors*: [`Error::Ledger`] if a line is malformed or the file is truncated.
    pub fn load(path: &Path) -> Result<Self, Error> {
        let fail = |reason: String| Error::Ledger { path: path.to_owned(), reason };
        let text = files::read_text(path).map_err(|error| fail(error.to_string()))?;
        let mut lines = text.lines();
        let first = lines.next().unwrap_or_default();
        let head: Head = serde_json::from_str(first).map_err(|error| fail(format!("line 1: {error}")))?;
        if head.schema != SCHEMA {
            return Err(fail(format!("unsupported format version {}; expected {SCHEMA}", head.schema)));
        }
        let ledger = Self::new(&head.keyspace, head.customers, head.initial_balance)?;
        let mut seen = BTreeSet::new();
        for (at, line) in (2..).zip(lines) {
            if let Some(count) = line.strip_prefix("end ") {
                return match count.parse() == Ok(seen.len()) {
                    true => Ok(ledger),
                    false => Err(fail(format!(
                        "line {at}: read {} customers, but the end marker declares {count}",
                        seen.len()
                    ))),
                };
            }
            let id = ledger.read_line(line).ok_or_else(|| {
                fail(format!("line {at}: expected a valid customer id and six integers, got `{line}`"))
            })?;
            if !seen.insert(id) {
                return Err(fail(format!("line {at}: duplicate customer {id}")));
            }
        }
        Err(fail("the file is truncated: the end marker is missing".to_owned()))
    }

    fn read_line(&self, line: &str) -> Option<u64> {
        let (id, numbers) = line.split_once(' ')?;
        let numbers: Vec<i64> = numbers.split(' ').map(str::parse).collect::<Result<_, _>>().ok()?;
        let [a, b, c, d, e, f] = numbers[..].try_into().ok()?;
        let id = id.parse().ok()?;
        self.cell(id, Account::Checking)?.add([a, b, c]);
        self.cell(id, Account::Savings)?.add([d, e, f]);
        Some(id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::RunArgs;
    use crate::mix::{Kind, Mix};
    use crate::simplebank::plan::Plan;

    fn transaction(kind: Kind) -> Transaction {
        let mut args = RunArgs { mix: Mix::only(kind), ..RunArgs::default() };
        args.target.customers = 8;
        Plan::new(&args).expect("valid").transaction(0)
    }

    fn new_ledger() -> Ledger {
        Ledger::new("bank", 8, 1000).expect("create the ledger")
    }

    fn path(name: &str) -> std::path::PathBuf {
        std::env::temp_dir().join(format!("ledger-{name}-{}", std::process::id()))
    }

    #[test]
    fn acknowledged_moves_the_bounds_and_unknown_widens_them() {
        let (ledger, transfer) = (new_ledger(), transaction(Kind::Transfer));
        let id = transfer.ids.as_slice()[0];
        ledger.acknowledge(&transfer);
        assert_eq!(ledger.bounds(id, Account::Savings), Some(1001..=1001));
        ledger.record_unknown(&transfer);
        assert_eq!(ledger.bounds(id, Account::Savings), Some(1001..=1002));
        assert_eq!(ledger.bounds(id, Account::Checking), Some(998..=999));
        assert!(ledger.has_unknown() && ledger.preserves_customer_sums() && !ledger.preserves_pair_sums());
    }

    #[test]
    fn payment_changes_per_customer_sums() {
        let ledger = new_ledger();
        ledger.acknowledge(&transaction(Kind::Payment));
        assert!(!ledger.preserves_customer_sums() && !ledger.has_unknown());
    }

    #[test]
    fn ledger_round_trips_through_a_file() {
        let ledger = new_ledger();
        for kind in [Kind::Transfer, Kind::Payment, Kind::Payroll] {
            ledger.acknowledge(&transaction(kind));
            ledger.record_unknown(&transaction(kind));
        }
        let path = path("round-trip");
        ledger.save(&path).expect("write the output");
        let back = Ledger::load(&path).expect("read");
        assert!(back.is_of("bank", 8, 1000) && !back.is_of("bank", 9, 1000));
        for id in 0..8 {
            for account in [Account::Checking, Account::Savings] {
                assert_eq!(back.bounds(id, account), ledger.bounds(id, account));
            }
        }
        assert_eq!(back.bounds(8, Account::Checking), None);
        std::fs::remove_file(&path).expect("remove test files");
    }

    #[test]
    fn truncated_or_corrupt_file_is_rejected() {
        let path = path("damaged");
        let head = r#"{"schema":1,"keyspace":"bank","customers":4,"initial_balance":0}"#;
        let message = |rest: &str| {
            std::fs::write(&path, format!("{head}\n{rest}")).expect("write the output");
            Ledger::load(&path).expect_err("damaged").to_string()
        };
        assert!(message("0 1 0 0 -1 0 0\n").contains("the file is truncated"));
        assert!(message("0 1 0 0 -1 0\nend 1\n").contains("line 2"));
        assert!(message("4 1 0 0 -1 0 0\nend 1\n").contains("line 2"));
        assert!(message("0 1 0 0 0 0 0\n0 1 0 0 0 0 0\nend 2\n").contains("duplicate customer 0"));
        assert!(message("end 1\n").contains("read 0 customers"));
        std::fs::remove_file(&path).expect("remove test files");
    }
}
