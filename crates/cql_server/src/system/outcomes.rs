//! `accord.outcomes`: looks up a transaction by id after its client received an unknown outcome.
//!
//! Unlike the other tables of keyspace `accord`, it queries the whole cluster.

use super::select::{Filter, SystemSelect};
use super::tables::{SystemColumn, partition, regular};
use crate::backend::{Field, TxnOutcome, VirtualRow};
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

/// The requested transaction id, both parsed and as the client wrote it.
///
/// *Errors*: Invalid unless the statement restricts `txn_id` to one valid id.
pub(crate) fn asked_for(select: &SystemSelect, wanted: &Filter) -> Result<(TxnId, String), Error> {
    let text = select.key_text(0, wanted)?.ok_or_else(|| {
        let why =
            "accord.outcomes requires one transaction id: add WHERE txn_id = '…' with the id from the error message";
        Error::Invalid(why.into())
    })?;
    let id = text.parse::<TxnId>().map_err(|error| Error::Invalid(error.to_string()))?;
    Ok((id, text))
}

const CAUSE_WITHHELD: &str = "the transaction has failed and wrote nothing; the cause may depend on stored rows, so only a \
                              role with SELECT permission on ALL KEYSPACES gets it";

/// The result row for a transaction's outcome. The error of a rejected one is there only if it `shows_cause`.
pub(crate) fn row(txn_id: String, txn_outcome: &TxnOutcome, shows_cause: bool) -> VirtualRow {
    let (outcome, detail) = match txn_outcome {
        TxnOutcome::Applied { result, .. } => match decode_result(result).map(|result| result.outcome) {
            // The transaction was rejected during execution and wrote nothing.
            Ok(Outcome::Rejected(error)) if shows_cause => ("not applied", error.to_string()),
            Ok(Outcome::Rejected(_)) => ("not applied", CAUSE_WITHHELD.to_owned()),
            _ => ("applied", "the transaction was applied exactly once".to_owned()),
        },
        TxnOutcome::NotApplied { text } => ("not applied", text.clone()),
        TxnOutcome::Unknown => {
            let why = "the transaction is undecided or a replica is unreachable; query any node again shortly";
            ("unknown", why.to_owned())
        }
        TxnOutcome::Forgotten => {
            let why =
                "the outcome is no longer retained; read the affected rows to check whether the transaction committed";
            ("no longer known", why.to_owned())
        }
    };
    let mut row = vec![
        ("txn_id", Field::Text(txn_id)),
        ("detail", Field::Text(detail)),
        ("outcome", Field::Text(outcome.to_owned())),
    ];
    if let TxnOutcome::Applied { at_us, .. } = txn_outcome {
        row.push(("executed_at_us", Field::Bigint(i64::try_from(*at_us).unwrap_or(i64::MAX))));
    }
    row
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::{Epoch, Hlc, NodeId, TxnShape};

    fn asked(statement: &str) -> Result<(TxnId, String), Error> {
        let select = crate::system::select::tests::parse(statement, None).expect("a system table")?;
        asked_for(&select, &Filter::new(&[], crate::system::select::tests::MOMENT))
    }

    #[test]
    fn a_printed_transaction_id_is_accepted() {
        let id = TxnId::new(Epoch(1), Hlc(99), NodeId(2), TxnShape::default());
        let statement = format!("SELECT outcome FROM accord.outcomes WHERE txn_id = '{id}'");
        assert_eq!(asked(&statement), Ok((id, id.to_string())));
    }

    #[test]
    fn a_missing_or_malformed_id_gets_advice() {
        for (statement, word) in [
            ("SELECT * FROM accord.outcomes", "WHERE txn_id"),
            ("SELECT * FROM accord.outcomes WHERE txn_id = 'x'", "is not a transaction id"),
        ] {
            let error = asked(statement).expect_err("refused").to_string();
            assert!(error.contains(word), "{error}");
        }
    }

    #[test]
    fn only_an_executed_transaction_has_an_execution_time() {
        let has_time =
            |txn_outcome| row(String::new(), &txn_outcome, true).iter().any(|(name, _)| *name == "executed_at_us");
        assert!(has_time(TxnOutcome::Applied { result: protocol::Blob::default(), at_us: 5 }));
        assert!(!has_time(TxnOutcome::Forgotten) && !has_time(TxnOutcome::Unknown));
    }
}
