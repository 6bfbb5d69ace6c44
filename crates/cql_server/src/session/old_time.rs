//! Requests to a node whose time is wrong or in doubt.
//!
//! A node that has started without a majority continues from the time in its journal. Its own system clock is no remedy: if
//! that is fast, rows would expire for good.

use crate::Reason;
use crate::backend::Backend;
use crate::error::Error;
use crate::reply::{ReplyOptions, not_applied};
use crate::statement::{Plan, Statement};
use cql_txn::Storage;
use protocol::TxnKind;

const CAUSE: &str = "this node has started without a majority of the nodes, and does not know the time yet";

const TIME_IS_AHEAD: &str = "the cluster's time is ahead of the system clocks, so a write with USING TIMESTAMP could lose to \
     earlier writes without an error; remove the clause, or wait until `accordd status` reports no lead, or set \
     [limits] allow_stale_timestamps = true if all writes have the clause";

/// Refuses a statement to which the time could give a wrong effect. Returns a warning for one that may run.
pub(super) fn check(
    backend: &dyn Backend,
    statement: &Statement,
    reply_options: ReplyOptions,
    kind: TxnKind,
) -> Result<Option<String>, Error> {
    if let Some(text) = backend.clock_refusal() {
        return Err(not_applied(Reason::Unavailable { required: 1, alive: 0 }, text));
    }
    if let Plan::Language(prepared) = statement.plan()
        && kind == TxnKind::Write
        && backend.refuses_timestamps()
        && prepared.sets_timestamp()
        // The cluster time gives no write time to a hardened table.
        && prepared.storage() != Storage::Hardened
    {
        return Err(Error::Invalid(TIME_IS_AHEAD.into()));
    }
    if backend.is_time_behind() { check_behind(statement, reply_options, kind) } else { Ok(None) }
}

/// Refuses a write that would expire early, by the length of the downtime. Returns the warning for other statements.
fn check_behind(statement: &Statement, reply_options: ReplyOptions, kind: TxnKind) -> Result<Option<String>, Error> {
    let is_write = kind == TxnKind::Write;
    let would_expire = match statement.plan() {
        // The other kinds of table use the system clock meanwhile.
        Plan::Language(prepared) if prepared.storage() == Storage::Accord => {
            prepared.may_set_ttl() || (is_write && reply_options.asked.request_id.is_some())
        }
        // A COMMIT has a request id.
        Plan::Control(_) => is_write,
        _ => return Ok(None),
    };
    if would_expire {
        let text = format!("{CAUSE}, so it cannot start a TTL or retain a request id; start more nodes");
        return Err(not_applied(Reason::Unavailable { required: 1, alive: 0 }, text));
    }
    Ok(Some(format!("{CAUSE}; it still sees values that have expired since it stopped")))
}
