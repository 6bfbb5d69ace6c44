//! Withholds the cause of a failure from a role that may write a table but not read it.
//!
//! A client can add a statement that always fails to a transaction. If the error showed which statement has failed, the
//! client could test any stored value without writing anything.

use crate::error::Error;
use cql_txn::Rejection;

/// What a request that reads rows of an unreadable table reports in place of its errors and warnings.
#[derive(Clone, Debug)]
pub(crate) struct Concealment {
    /// The name of that table.
    pub(crate) table: String,
    /// Whether those rows can decide if the request gets as far as a conflict. Every failure is then reported as one, so
    /// that the client still retries a real conflict.
    pub(crate) hides_conflicts: bool,
}

impl Concealment {
    /// The error for the client. Those of other classes are about the cluster, and not about rows.
    pub(crate) fn error(&self, error: &Error) -> Error {
        let is_conflict = match error {
            Error::Invalid(message) => Rejection::of_invalid(message) == Some(Rejection::Conflict),
            Error::FunctionFailure { .. } => false,
            _ => return error.clone(),
        };
        if is_conflict && !self.hides_conflicts {
            return error.clone();
        }
        let outcome = if self.hides_conflicts {
            format!("{} either a result has changed or a write has failed", Rejection::Conflict.prefix())
        } else {
            "a write has failed".to_owned()
        };
        Error::Invalid(format!(
            "{outcome}, and the request had no effect; the cause is withheld because it may depend on the rows of {}; \
             a role with SELECT permission on that table gets it",
            self.table
        ))
    }

    /// Keeps only the warnings about the conditions of a transaction, which test no unreadable row.
    pub(crate) fn filter(warnings: &mut Vec<String>) {
        warnings.retain(|warning| warning.starts_with("a branch was chosen because"));
    }
}
