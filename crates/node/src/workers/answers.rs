//! Converts the coordinator's outcomes for the client port.

use cql_server::{Answer, Reason, TxnOutcome};
use protocol::{ClientOutcome, NotApplied, TxnId};

/// Converts the coordinator's outcome to the client port's answer.
pub(crate) fn to_answer(txn_id: Option<TxnId>, outcome: ClientOutcome) -> Answer {
    match (outcome, txn_id) {
        (ClientOutcome::Applied { result, path, waits, .. }, Some(txn_id)) => {
            Answer::Applied { result, txn_id, path: path.name(), waits }
        }
        (ClientOutcome::Unknown | ClientOutcome::Forgotten, Some(txn_id)) => Answer::Unknown { txn_id },
        (ClientOutcome::NotApplied(why), txn_id) => {
            Answer::NotApplied { reason: reason(&why), text: why.to_string(), txn_id }
        }
        (_, None) => Answer::NotApplied {
            reason: Reason::Internal,
            text: "internal error: the transaction finished without an id".to_owned(),
            txn_id: None,
        },
    }
}

/// Converts the coordinator's outcome to the result of an outcome lookup.
pub(crate) fn txn_outcome(outcome: ClientOutcome) -> TxnOutcome {
    match outcome {
        ClientOutcome::Applied { result, at, .. } => TxnOutcome::Applied { result, at_us: at.hlc().0 },
        ClientOutcome::NotApplied(why) => TxnOutcome::NotApplied { text: why.to_string() },
        ClientOutcome::Unknown => TxnOutcome::Unknown,
        ClientOutcome::Forgotten => TxnOutcome::Forgotten,
    }
}

/// Converts the coordinator's reason for not applying a transaction to the client port's.
pub(crate) fn reason(why: &NotApplied) -> Reason {
    match why {
        NotApplied::Overloaded => Reason::Overloaded,
        NotApplied::Invalidated | NotApplied::Rejected | NotApplied::Unheard => Reason::Invalidated,
        NotApplied::Objected(objection) => Reason::Objected(*objection),
        NotApplied::Shed(shed) => Reason::Shed {
            waiting: shed.backlog.count,
            oldest_us: shed.backlog.max_age,
            retry_after_us: shed.retry_after().0,
        },
        NotApplied::Unavailable => Reason::Unavailable { required: 1, alive: 0 },
        NotApplied::Misplaced => Reason::Refused,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::{Blob, Epoch, Hlc, NodeId, Path, TxnShape};

    #[test]
    fn an_unknown_outcome_is_never_reported_as_a_failure() {
        let id = TxnId::new(Epoch(1), Hlc(9), NodeId(1), TxnShape::default());
        assert_eq!(to_answer(Some(id), ClientOutcome::Unknown), Answer::Unknown { txn_id: id });
        let applied = ClientOutcome::Applied {
            result: Blob::default(),
            path: Path::Medium,
            at: id.as_timestamp(),
            waits: protocol::Waits::default(),
        };
        let answer = to_answer(Some(id), applied);
        assert!(matches!(answer, Answer::Applied { path: "medium", .. }), "{answer:?}");
    }
}
