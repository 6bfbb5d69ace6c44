//! YCSB in CQL: schema, texts and bound values.

use client::{RequestOptions, Response, Session, Statement, Value, text};

use crate::error::Error;
use crate::load::TxnType;
use crate::random::Random;
use crate::ycsb::args::RecordArgs;
use crate::ycsb::hash::name;
use crate::ycsb::operation::Operation;

pub(crate) fn create_table(table: &RecordArgs) -> String {
    let fields: String = (0..table.fields).map(|field| format!(", field{field} text")).collect();
    let mode = if table.quorum { "off" } else { "full" };
    format!(
        "CREATE TABLE IF NOT EXISTS {}.usertable (y_id text PRIMARY KEY{fields}) WITH transactional_mode = '{mode}'",
        table.keyspace
    )
}

/// The text of a request; `field` is the one that an update or a read-modify-write changes.
fn request_text(operation: Operation, table: &RecordArgs, field: u16) -> String {
    let name = format!("{}.usertable", table.keyspace);
    let read = format!("SELECT * FROM {name} WHERE y_id = ?");
    let update = format!("UPDATE {name} SET field{field} = ? WHERE y_id = ?");
    match operation {
        Operation::Read => read,
        Operation::Update => update,
        Operation::Insert => {
            let fields: String = (0..table.fields).map(|field| format!(", field{field}")).collect();
            format!("INSERT INTO {name} (y_id{fields}) VALUES (?{})", ", ?".repeat(usize::from(table.fields)))
        }
        Operation::ReadModifyWrite => format!("BEGIN TRANSACTION {read}; {update}; COMMIT TRANSACTION"),
    }
}

/// Prepared requests.
#[derive(Debug)]
pub(crate) struct Statements {
    /// Statements indexed by operation: one per field for single-field writes, one otherwise, and none for operations
    /// outside the mix.
    by_operation: [Vec<Statement>; 4],
    fields: u16,
    field_length: u32,
    is_transactional: bool,
}

impl Statements {
    /// Prepares the statements for `operations`, or returns [`Error::Statement`].
    pub(crate) async fn prepare(
        session: &Session,
        table: &RecordArgs,
        operations: impl Iterator<Item = Operation>,
    ) -> Result<Self, Error> {
        if let Some(hardened) = session.hardened()
            && hardened.policy().definitions().table(&table.keyspace.to_lowercase(), "usertable").is_none()
        {
            let create = create_table(table).replace("transactional_mode = 'full'", "hardened = true");
            return Err(Error::Usage(format!(
                "--key needs a hardened table; run `accordd hardened ddl` with: {create}"
            )));
        }
        let mut by_operation = [(); 4].map(|()| Vec::new());
        let is_transactional = table.is_transactional();
        let parts = |operation| match operation {
            Operation::ReadModifyWrite if !is_transactional => vec![Operation::Read, Operation::Update],
            whole => vec![whole],
        };
        for operation in operations.flat_map(parts) {
            by_operation[operation.index()].clear();
            let writes_one = matches!(operation, Operation::Update | Operation::ReadModifyWrite);
            for field in 0..if writes_one { table.fields } else { 1 } {
                let prepared = session.prepare(&request_text(operation, table, field)).await;
                let what = || format!("prepare the {}", operation.name());
                by_operation[operation.index()]
                    .push(prepared.map_err(|source| Error::Statement { what: what(), source })?);
            }
        }
        Ok(Self { by_operation, fields: table.fields, field_length: table.field_length, is_transactional })
    }

    /// Returns the statement and values for a request. `random` chooses the contents and the field to write. Fails if
    /// the operation was not prepared.
    pub(crate) fn bind(
        &self,
        operation: Operation,
        record: u64,
        random: &mut Random,
    ) -> Result<(&Statement, Vec<Value>), client::Error> {
        let choices = &self.by_operation[operation.index()];
        let choice = random.below(choices.len() as u64) as usize;
        let statement = choices.get(choice).ok_or_else(|| {
            let reason = format!("no statement was prepared for {}", operation.name());
            client::Error::Options { reason }
        })?;
        let key = text(&name(record));
        let mut content = || text(&letters(self.field_length, random));
        let values = match operation {
            Operation::Read => vec![key],
            Operation::Update => vec![content(), key],
            Operation::Insert => std::iter::once(key).chain((0..self.fields).map(|_| content())).collect(),
            Operation::ReadModifyWrite => vec![key.clone(), content(), key],
        };
        Ok((statement, values))
    }

    /// Sends a request without retrying.
    pub(crate) async fn send(
        &self,
        session: &Session,
        operation: Operation,
        record: u64,
        random: &mut Random,
        options: &RequestOptions,
    ) -> Result<Response, client::Error> {
        let is_split = operation == Operation::ReadModifyWrite && !self.is_transactional;
        let (statement, values) = self.bind(if is_split { Operation::Read } else { operation }, record, random)?;
        let response = session.execute(statement, &values, options).await?;
        if is_split {
            let (statement, values) = self.bind(Operation::Update, record, random)?;
            session.execute(statement, &values, options).await?;
        }
        Ok(response)
    }
}

const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

/// Generates random text that compresses poorly.
fn letters(length: u32, random: &mut Random) -> String {
    let mut text = String::with_capacity(length as usize);
    let mut bits = 0;
    for at in 0..length {
        // Each 64-bit random number supplies ten 6-bit characters.
        if at % 10 == 0 {
            bits = random.bits();
        }
        text.push(char::from(LETTERS[(bits & 63) as usize]));
        bits >>= 6;
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::Purpose;

    #[test]
    fn contents_are_as_long_as_asked_and_differ() {
        let text = |cycle, length| letters(length, &mut Random::new(1, cycle, Purpose::Values));
        assert_eq!([0, 1, 10, 99].map(|length| text(1, length).len()), [0, 1, 10, 99]);
        assert_eq!(text(1, 100), text(1, 100));
        assert_ne!(text(1, 100), text(2, 100));
    }
}
