//! Logins, authorisation and auditing at the client port.

mod caller;
mod concealment;
pub(crate) mod hardened;
pub(crate) mod lease;
pub(crate) mod login;
pub(crate) mod role_statement;

pub use caller::Caller;
pub(crate) use concealment::Concealment;

use crate::error::Error;
use crate::outbox::Outbox;
use crate::statement::Statement;
use access::{Access, AnonymousGate, AuditLog, Event, Record};
use std::sync::Arc;

/// The access control of a node. By default it has none.
#[derive(Clone, Default)]
pub struct Security {
    /// Set if clients must log in.
    pub access: Option<Arc<Access>>,
    /// Without `access`: whether the cluster has no logins either.
    pub anonymous: Arc<AnonymousGate>,
    /// Set if the node keeps an audit log.
    pub audit: Option<Arc<AuditLog>>,
}

/// Statements and errors in the audit log are truncated to this many bytes.
const AUDIT_TEXT_MAX: usize = 4 << 10;

impl Security {
    pub(crate) fn record(&self, record: &Record<'_>) {
        if let Some(audit) = &self.audit {
            audit.record(record);
        }
    }

    /// Records the outcome of a request if it was denied or changes roles or the schema.
    pub(crate) fn audit_request(&self, outbox: &Outbox, statement: Option<&Statement>, error: Option<&Error>) {
        let Some(audit) = &self.audit else { return };
        let change = statement.and_then(Statement::audit_event);
        let denial = matches!(error, Some(Error::Unauthorized(_))).then_some(Event::Denied);
        let Some(event) = denial.or(change) else { return };
        // The text of other statements may contain the values of rows.
        let statement = statement.filter(|_| change.is_some());
        let (text, error) = (statement.map(Statement::redacted_text), error.map(Error::to_string));
        let short = |text| crate::wire::truncate(text, AUDIT_TEXT_MAX);
        audit.record(&Record {
            keyspace: statement.and_then(Statement::keyspace),
            statement: text.as_deref().map(short),
            error: error.as_deref().map(short),
            ..Record::new(event, outbox.actor().map(|actor| actor.name.as_str()), Some(outbox.client()))
        });
    }
}

/// The error for a statement on roles at a node without logins, whose anonymous clients must not see or change them.
pub(crate) fn logins_are_off() -> Error {
    Error::Unauthorized("roles require a login, and logins are off on this node; set [auth] enabled = true".into())
}
