//! The BATCH request. Its statements are joined into one `BEGIN BATCH` text, which runs as a single transaction.

use crate::error::Error;
use crate::request::{Parameters, Values};
use crate::statement::{Plan, Statement};
use crate::wire::Reader;
use std::sync::Arc;

/// The opening words for each batch type code: logged, unlogged, counter.
const OPENINGS: [&str; 3] = ["BEGIN BATCH", "BEGIN UNLOGGED BATCH", "BEGIN COUNTER BATCH"];

/// The joined text may have this many times `txn_max`, because it repeats the names that a plan has once.
pub(crate) const TEXT_FACTOR: usize = 4;

/// A decoded BATCH request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Batch<'a> {
    opening: &'static str,
    statements: Vec<(Sent<'a>, usize)>,
    /// The request's parameters, with the values of all statements concatenated.
    pub(crate) parameters: Parameters<'a>,
}

/// One statement of a batch: a text or a prepared id.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Sent<'a> {
    Text(&'a str),
    Prepared(&'a [u8]),
}

impl<'a> Batch<'a> {
    pub(crate) fn decode(reader: &mut Reader<'a>, version: u8) -> Result<Self, Error> {
        let kind = reader.u8("BATCH type")?;
        let opening = OPENINGS.get(usize::from(kind));
        let opening = opening.ok_or_else(|| Error::Protocol(format!("invalid BATCH type {kind}: expected 0 to 2")))?;
        let (mut statements, mut values) = (Vec::new(), Values::new());
        for _ in 0..reader.u16("number of statements")? {
            let sent = match reader.u8("kind of a statement")? {
                0 => Sent::Text(reader.long_string("text of a statement")?),
                1 => Sent::Prepared(reader.short_bytes("id of a statement")?),
                other => return Err(Error::Protocol(format!("invalid BATCH statement kind {other}: expected 0 or 1"))),
            };
            let count = reader.u16("number of values")?;
            for _ in 0..count {
                values.push(crate::wire::bound_value(reader)?);
            }
            statements.push((sent, usize::from(count)));
        }
        let parameters = Parameters::decode(reader, version)?;
        let Parameters { keyspace, quorum, sets_now, .. } = parameters;
        if parameters != (Parameters { keyspace, quorum, sets_now, ..Parameters::default() }) {
            return Err(Error::Protocol("BATCH flags must not request values, paging or skipped metadata".into()));
        }
        Ok(Self { opening, statements, parameters: Parameters { values, ..parameters } })
    }

    pub(crate) fn members(&self) -> impl Iterator<Item = Sent<'a>> {
        self.statements.iter().map(|(sent, _)| *sent)
    }

    /// Returns the `BEGIN BATCH` text and the keyspace of its unqualified names. `find` resolves each statement.
    ///
    /// Fails if `find` does, a statement has the wrong number of values, or the text exceeds `most` bytes.
    pub(crate) fn join(
        &self,
        most: usize,
        mut find: impl FnMut(Sent<'a>) -> Result<Arc<Statement>, Error>,
    ) -> Result<(String, Option<String>), Error> {
        let (mut text, mut keyspace) = (self.opening.to_owned(), None::<String>);
        for (place, (sent, count)) in self.statements.iter().enumerate() {
            let statement = find(*sent)?;
            let wrong = |what: String| Err(Error::Invalid(format!("statement {} of the batch {what}", place + 1)));
            if matches!(statement.plan(), Plan::Roles(_)) {
                return wrong("is a role statement; a batch takes only INSERT, UPDATE and DELETE".to_owned());
            }
            if statement.marker_count() != *count {
                return wrong(format!("takes {} values, and {count} are given", statement.marker_count()));
            }
            if keyspace.is_none() {
                keyspace = statement.keyspace().map(str::to_owned);
            }
            // The joined text has one keyspace, so a statement that was prepared under another names that itself.
            let other = statement.keyspace().filter(|own| keyspace.as_deref() != Some(own));
            let own = cql_txn::batch_member(statement.text(), other);
            if text.len() + own.len() > most {
                return wrong(format!(
                    "makes it longer than {most} bytes of text ({TEXT_FACTOR} times txn_max): split it"
                ));
            }
            // The newline ends any trailing comment before the semicolon.
            text.extend(["\n", &own, "\n;"]);
        }
        text.push_str("\nAPPLY BATCH");
        Ok((text, keyspace))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cql_txn::{Schema, Value};

    fn joined(batch: &Batch<'_>, most: usize) -> Result<(String, Option<String>), Error> {
        let schema = Schema::new(3);
        let target = crate::statement::Target { schema: &schema, version: protocol::ClusterVersion::LATEST };
        batch.join(most, |sent| match sent {
            Sent::Text(text) => {
                Statement::of(text, None, target, crate::statement::Dialect::of(&crate::PortConfig::default()))
                    .map(Arc::new)
            }
            Sent::Prepared(id) => Err(Error::Unprepared(id.to_vec())),
        })
    }

    #[test]
    fn statements_become_one_text_and_their_values_one_list() {
        let text = |text: &str| [&[0][..], &(text.len() as u32).to_be_bytes(), text.as_bytes()].concat();
        let first = "SELECT key FROM system.local WHERE key = ? ; ";
        let body =
            [&[1, 0, 2][..], &text(first), &[0, 1, 0, 0, 0, 1, 7], &text("USE k -- last"), &[0, 0, 0, 1, 0]].concat();
        let mut reader = Reader::new(&body);
        let batch = Batch::decode(&mut reader, 4).expect("a batch");
        assert!(reader.is_empty() && batch.parameters.values[..] == [Value::Bytes(&[7])]);
        let whole =
            "BEGIN UNLOGGED BATCH\nSELECT key FROM system.local WHERE key = ?\n;\nUSE k -- last\n;\nAPPLY BATCH";
        assert_eq!(joined(&batch, 1000).expect("joined"), (whole.to_owned(), None));
        assert!(joined(&batch, 50).expect_err("long").to_string().contains("statement 1 of the batch makes it longer"));
        for end in 0..body.len() {
            assert!(Batch::decode(&mut Reader::new(&body[..end]), 4).is_err(), "{end}");
        }
    }

    #[test]
    fn each_statement_has_its_own_values() {
        let values = [Value::Null].into();
        let parameters = Parameters { values, ..Parameters::default() };
        let statements = vec![(Sent::Text("SELECT key FROM system.local WHERE key = ?"), 0), (Sent::Text("USE k"), 1)];
        let batch = Batch { opening: OPENINGS[0], statements, parameters };
        let refused = joined(&batch, 1000).expect_err("one too few").to_string();
        assert!(refused.contains("statement 1 of the batch takes 1 values, and 0 are given"), "{refused}");
    }
}
