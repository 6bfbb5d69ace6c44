//! `SELECT … FROM accord.outcomes WHERE txn_id = '…'`: what became of a transaction whose client was told "unknown".
//!
//! *Source*: reliability.md P3. The only table of keyspace `accord` that speaks for the cluster and not for one node.

use super::select::{SystemSelect, Wanted};
use super::tables::{SystemColumn, partition, regular};
use crate::backend::{Ending, Field, VirtualRow};
use crate::error::Error;
use crate::wire_type::WireType;
use cql_txn::{Outcome, decode_result};
use protocol::TxnId;

pub(super) const COLUMNS: &[SystemColumn] = &[
    partition("txn_id", WireType::TEXT),
    regular("detail", WireType::TEXT),
    regular("executed_at_us", WireType::BIGINT),
    regular("outcome", WireType::TEXT),
];

/// The transaction that is asked for, and its id as the client wrote it.
///
/// *Errors*: Invalid without a condition on the id, or if it is none.
pub(crate) fn asked_for(select: &SystemSelect, wanted: &Wanted) -> Result<(TxnId, String), Error> {
    let text = select.text_of(wanted, "txn_id").ok_or_else(|| {
        let why = "accord.outcomes is asked for one transaction: add WHERE txn_id = '…', with the id as it was told";
        Error::Invalid(why.into())
    })?;
    let id = text.parse::<TxnId>().map_err(|error| Error::Invalid(error.to_string()))?;
    Ok((id, text))
}

/// The one row of the answer.
pub(crate) fn row(txn_id: String, ending: &Ending) -> VirtualRow {
    let (outcome, detail) = match ending {
        Ending::Applied { result, .. } => match decode_result(result).map(|result| result.outcome) {
            // it executed, and the language let it change nothing
            Ok(Outcome::Rejected(error)) => ("not applied", error.to_string()),
            _ => ("applied", "it took effect, once".to_owned()),
        },
        Ending::NotApplied { text } => ("not applied", text.clone()),
        Ending::Unknown => {
            let why = "not decided, or a node that may know does not answer: ask again shortly, here or elsewhere";
            ("unknown", why.to_owned())
        }
        Ending::Forgotten => {
            let why = "it came to its end so long ago that nobody keeps the outcome; read what it would have written";
            ("no longer known", why.to_owned())
        }
    };
    let mut row = vec![
        ("txn_id", Field::Text(txn_id)),
        ("detail", Field::Text(detail)),
        ("outcome", Field::Text(outcome.to_owned())),
    ];
    if let Ending::Applied { at_us, .. } = ending {
        row.push(("executed_at_us", Field::Bigint(i64::try_from(*at_us).unwrap_or(i64::MAX))));
    }
    row
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::{Epoch, Hlc, NodeId, TxnShape};

    fn asked(statement: &str) -> Result<(TxnId, String), Error> {
        let select = SystemSelect::parse(statement, None).expect("a system table")?;
        asked_for(&select, &select.bind(&[], crate::system::select::tests::MOMENT)?)
    }

    #[test]
    fn the_id_is_taken_as_it_was_told() {
        let id = TxnId::new(Epoch(1), Hlc(99), NodeId(2), TxnShape::default());
        let statement = format!("SELECT outcome FROM accord.outcomes WHERE txn_id = '{id}'");
        assert_eq!(asked(&statement), Ok((id, id.to_string())));
    }

    #[test]
    fn without_an_id_or_with_something_else_it_says_what_to_do() {
        for (statement, word) in [
            ("SELECT * FROM accord.outcomes", "WHERE txn_id"),
            ("SELECT * FROM accord.outcomes WHERE txn_id = 'x'", "is not a transaction id"),
        ] {
            let error = asked(statement).expect_err("refused").to_string();
            assert!(error.contains(word), "{error}");
        }
    }

    #[test]
    fn only_what_executed_has_a_time() {
        let has_time = |ending| row(String::new(), &ending).iter().any(|(name, _)| *name == "executed_at_us");
        assert!(has_time(Ending::Applied { result: protocol::Blob::default(), at_us: 5 }));
        assert!(!has_time(Ending::Forgotten) && !has_time(Ending::Unknown));
    }
}
