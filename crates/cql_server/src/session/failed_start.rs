//! Refuses the writes of a client that believes itself in a transaction, because it has gone on after a failed START
//! TRANSACTION. cqlsh does that. Each write would commit by itself, and ROLLBACK could not undo it.
//!
//! A driver spreads its statements over the nodes, so all its connections must learn of the start and of its end. In a
//! cluster those statements therefore get the one error on which drivers try every other node.

use super::{Attempt, interactive};
use crate::error::Error;
use crate::request::Parameters;
use crate::statement::{Plan, Statement};
use cql_txn::ast::Control;
use cql_txn::roles::RoleStatement;

const NOT_RUN: &str = "not run: this connection has failed to start a transaction, so the statement would commit by itself; \
     send ROLLBACK to write again, or use `accordd cql` for interactive transactions";

/// Whether `text` starts a transaction in some dialect of SQL, as `BEGIN ISOLATION LEVEL SERIALIZABLE` does.
fn is_meant_to_start(text: &str) -> bool {
    let words = text.split(|c: char| !c.is_ascii_alphabetic()).filter(|word| !word.is_empty());
    let words = Vec::from_iter(words.take(3).map(str::to_ascii_lowercase));
    matches!(
        Vec::from_iter(words.iter().map(String::as_str))[..],
        ["start", "transaction", ..]
            | ["begin", "isolation" | "read" | "work", ..]
            | ["begin", "transaction", "isolation" | "read"]
    )
}

fn writes(statement: &Statement) -> bool {
    match statement.plan() {
        Plan::Language(prepared) => {
            statement.ddl().is_some() || prepared.accesses().iter().any(|access| access.is_written)
        }
        Plan::Roles(parsed) => matches!(parsed, RoleStatement::Change { .. }),
        _ => false,
    }
}

impl Attempt<'_> {
    /// Passes the `error` for a `text` that cannot be prepared. A client that sends a state watches its transaction itself.
    pub(super) fn note_malformed_start(&mut self, text: &str, parameters: &Parameters<'_>, error: Error) -> Error {
        if parameters.transaction.is_some() || !is_meant_to_start(text) {
            return error;
        }
        self.set_failed_start(true, error)
    }

    /// Returns the `error` to send. Only a change makes the driver try the next node, because a request that is pinned to
    /// this node would come back until it times out.
    fn set_failed_start(&mut self, has_failed: bool, error: Error) -> Error {
        let is_change = std::mem::replace(&mut self.session.has_failed_start, has_failed) != has_failed;
        if is_change && self.server.backend().nodes().len() > 1 { Error::Stopping(error.to_string()) } else { error }
    }

    /// Call it before a statement runs outside a transaction that may write.
    pub(super) fn check_failed_start(
        &mut self,
        statement: &Statement,
        parameters: &Parameters<'_>,
    ) -> Result<(), Error> {
        if let Plan::Control(control) = statement.plan() {
            let is_start = matches!(control, Control::Start | Control::StartReadOnly);
            return Err(self.set_failed_start(is_start, interactive::lacks_state()));
        }
        if self.session.has_failed_start && parameters.transaction.is_none() && writes(statement) {
            return Err(Error::Invalid(NOT_RUN.into()));
        }
        Ok(())
    }
}
