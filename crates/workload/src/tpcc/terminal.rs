//! What the five transactions share: building and sending statements, and finding customers.

use std::fmt::{Arguments, Write};
use std::sync::{Mutex, PoisonError};

use client::{RequestOptions, Response, Row, Rows, Session, Value, bigint, int, text};
use jiff::Timestamp;

use super::input::{Customer, District};
use super::report::Counts;
use super::schema::Scale;

/// Why a transaction has no result.
pub(super) enum Stop {
    Failed(client::Error),
    /// The transaction has read rows that no consistent database has.
    Violation(String),
}

impl From<client::Error> for Stop {
    fn from(error: client::Error) -> Self {
        Self::Failed(error)
    }
}

/// A statement that is built together with the values of its markers.
#[derive(Default)]
pub(super) struct Cql {
    pub(super) text: String,
    pub(super) values: Vec<Value>,
}

impl Cql {
    pub(super) fn new(text: Arguments<'_>, values: impl IntoIterator<Item = Value>) -> Self {
        let mut cql = Self::default();
        cql.add(text, values);
        cql
    }

    pub(super) fn begin() -> Self {
        Self::new(format_args!("BEGIN TRANSACTION"), [])
    }

    pub(super) fn add(&mut self, text: Arguments<'_>, values: impl IntoIterator<Item = Value>) {
        writeln!(self.text, "{text}").expect("a string takes any text");
        self.values.extend(values);
    }

    pub(super) fn end_if(&mut self) {
        self.text += "END IF\n";
    }

    pub(super) fn commit(mut self) -> Self {
        self.text += "COMMIT TRANSACTION";
        self
    }
}

/// The context of one transaction.
pub(super) struct Terminal<'a> {
    pub(super) session: &'a Session,
    pub(super) options: &'a RequestOptions,
    pub(super) keyspace: &'a str,
    pub(super) scale: Scale,
    pub(super) counts: &'a Mutex<Counts>,
}

impl Terminal<'_> {
    /// Prepares each text once.
    pub(super) async fn send(&self, cql: Cql) -> Result<Response, client::Error> {
        let statement = self.session.prepare(&cql.text).await?;
        let response = self.session.execute(&statement, &cql.values, self.options).await?;
        if let Some(Ok(wrong)) = response.payload.text("accord.wrong_guesses").map(str::parse::<u64>) {
            self.count(|counts| counts.wrong_guesses += wrong);
        }
        Ok(response)
    }

    pub(super) fn count(&self, change: impl FnOnce(&mut Counts)) {
        change(&mut self.counts.lock().unwrap_or_else(PoisonError::into_inner));
    }

    /// A last name selects the middle one of its customers by first name. Names never change, so this read need not be
    /// part of the transaction.
    pub(super) async fn customer_id(&self, district: District, customer: &Customer) -> Result<i32, Stop> {
        let name = match customer {
            Customer::Id(c_id) => return Ok(*c_id),
            Customer::LastName(name) => name,
        };
        let ks = self.keyspace;
        let select = Cql::new(
            format_args!("SELECT c_id FROM {ks}.customer_by_name WHERE w_id = ? AND d_id = ? AND c_last = ?"),
            [int(district.w_id), int(district.d_id), text(name)],
        );
        let response = self.send(select).await?;
        let found = rows(&response)?;
        let middle = required(found.row(found.len().saturating_sub(1) / 2), "a customer of the last name")?;
        required(middle.int(0)?, "the customer's id")
    }
}

pub(super) fn now() -> Value {
    bigint(Timestamp::now().as_millisecond())
}

pub(super) fn required<T>(value: Option<T>, what: &str) -> Result<T, Stop> {
    value.ok_or_else(|| Stop::Violation(format!("{what} is missing")))
}

pub(super) fn rows(response: &Response) -> Result<&Rows, client::Error> {
    response.rows().ok_or(client::Error::Unexpected { wanted: "rows", got: "another result" })
}

pub(super) fn first_row(response: &Response) -> Result<Row<'_>, Stop> {
    required(rows(response)?.row(0), "the selected row")
}

/// The first row, in which no column may be null.
pub(super) fn complete_row(response: &Response) -> Result<Row<'_>, Stop> {
    let row = first_row(response)?;
    for (position, column) in rows(response)?.columns().iter().enumerate() {
        required(row.bytes(position), &column.name)?;
    }
    Ok(row)
}
