//! Statements that a driver sends together (BATCH): they become the text of one `BEGIN BATCH`, a transaction like any other.
//!
//! *Source*: [CQL 4.3].

use crate::error::Error;
use crate::request::{Parameters, Values};
use crate::statement::Statement;
use crate::wire::Reader;
use std::rc::Rc;

/// What a batch may call itself: logged, unlogged, of counters.
const OPENINGS: [&str; 3] = ["BEGIN BATCH", "BEGIN UNLOGGED BATCH", "BEGIN COUNTER BATCH"];

/// A batch as it comes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Batch<'a> {
    opening: &'static str,
    statements: Vec<(Sent<'a>, usize)>,
    /// With the values of all statements, one after the other.
    pub(crate) parameters: Parameters<'a>,
}

/// One of its statements.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Sent<'a> {
    Text(&'a str),
    Prepared(&'a [u8]),
}

impl<'a> Batch<'a> {
    pub(crate) fn decode(reader: &mut Reader<'a>, version: u8) -> Result<Self, Error> {
        let kind = reader.u8("BATCH type")?;
        let opening = OPENINGS.get(usize::from(kind));
        let opening = opening.ok_or_else(|| Error::Protocol(format!("BATCH type {kind}: only 0 to 2 are known")))?;
        let (mut statements, mut values) = (Vec::new(), Values::new());
        for _ in 0..reader.u16("number of statements")? {
            let sent = match reader.u8("kind of a statement")? {
                0 => Sent::Text(reader.long_string("text of a statement")?),
                1 => Sent::Prepared(reader.short_bytes("id of a statement")?),
                other => return Err(Error::Protocol(format!("kind {other} of a statement: only 0 and 1 are known"))),
            };
            let count = reader.u16("number of values")?;
            for _ in 0..count {
                values.push(crate::wire::bound_value(reader)?);
            }
            statements.push((sent, usize::from(count)));
        }
        let parameters = Parameters::decode(reader, version)?;
        if parameters != (Parameters { keyspace: parameters.keyspace, ..Parameters::default() }) {
            return Err(Error::Protocol("a BATCH has values with its statements, and no pages".into()));
        }
        Ok(Self { opening, statements, parameters: Parameters { values, ..parameters } })
    }

    /// The text of the whole and the keyspace of its unqualified names, from what `find` makes of each statement.
    ///
    /// *Errors*: those of `find`; values that are too many or too few; names of several keyspaces; a text of more than `most` bytes.
    pub(crate) fn join(
        &self,
        most: usize,
        find: impl Fn(Sent<'a>) -> Result<Rc<Statement>, Error>,
    ) -> Result<(String, Option<String>), Error> {
        let (mut text, mut keyspace) = (self.opening.to_owned(), None::<String>);
        for (place, (sent, count)) in self.statements.iter().enumerate() {
            let statement = find(*sent)?;
            let wrong = |what: String| Err(Error::Invalid(format!("statement {} of the batch {what}", place + 1)));
            if statement.marker_count() != *count {
                return wrong(format!("takes {} values, and {count} are given", statement.marker_count()));
            }
            match (&keyspace, statement.keyspace()) {
                (Some(known), Some(own)) if known != own => {
                    return wrong(format!(
                        "is of keyspace {own}, others of {known}: write it before the names of tables"
                    ));
                }
                (None, Some(own)) => keyspace = Some(own.to_owned()),
                _ => {}
            }
            let own = statement.text().trim_end_matches(|end: char| end == ';' || end.is_whitespace());
            if text.len() + own.len() > most {
                return wrong(format!("makes it longer than {most} bytes (txn_max): split it"));
            }
            // a comment may be what the statement ends in
            text.extend(["\n", own, "\n;"]);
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
        batch.join(most, |sent| match sent {
            Sent::Text(text) => Statement::of(text, None, &schema, cql_txn::TransactionalMode::Full).map(Rc::new),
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
        let values = smallvec::smallvec![Value::Null];
        let parameters = Parameters { values, ..Parameters::default() };
        let statements = vec![(Sent::Text("SELECT key FROM system.local WHERE key = ?"), 0), (Sent::Text("USE k"), 1)];
        let batch = Batch { opening: OPENINGS[0], statements, parameters };
        let refused = joined(&batch, 1000).expect_err("one too few").to_string();
        assert!(refused.contains("statement 1 of the batch takes 1 values, and 0 are given"), "{refused}");
    }
}
