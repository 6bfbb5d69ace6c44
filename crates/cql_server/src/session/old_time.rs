//! Requests to a node whose time is wrong or in doubt.
//!
//! A node that has started without a majority continues from the time in its journal. Its own system clock is no remedy: if
//! that is fast, rows would expire for good.

use crate::Reason;
use crate::backend::Backend;
use crate::error::Error;
use crate::reply::not_applied;
use crate::statement::{Plan, Statement};
use cql_txn::Storage;
use protocol::TxnKind;

const TIME_IS_BEHIND: &str = "this node has started without a majority of the nodes, and does not know the time yet, so \
     it would see expired values and let new ones expire early; start more nodes";

const TIME_IS_AHEAD: &str = "the cluster's time is ahead of the system clocks, so a write with USING TIMESTAMP could lose to \
     earlier writes without an error; remove the clause, or wait until `accordd status` reports no lead, or set \
     [limits] allow_stale_timestamps = true if all writes have the clause";

/// Refuses a statement to which the time could give a wrong effect.
pub(super) fn check(backend: &dyn Backend, statement: &Statement, kind: TxnKind) -> Result<(), Error> {
    if let Some(text) = backend.clock().clock_refusal() {
        return Err(not_applied(Reason::Unavailable { required: 1, alive: 0 }, text));
    }
    if let Plan::Language(prepared) = statement.plan()
        && kind == TxnKind::Write
        && backend.clock().refuses_timestamps()
        && prepared.sets_timestamp()
        // The cluster time gives no write time to a hardened table.
        && prepared.storage() != Storage::Hardened
    {
        return Err(Error::Invalid(TIME_IS_AHEAD.into()));
    }
    if backend.clock().is_time_behind() && uses_cluster_time(statement, kind) {
        return Err(not_applied(Reason::Unavailable { required: 1, alive: 0 }, TIME_IS_BEHIND.to_owned()));
    }
    Ok(())
}

/// Whether the cluster time decides which values the statement sees, or when its own expire.
fn uses_cluster_time(statement: &Statement, kind: TxnKind) -> bool {
    match statement.plan() {
        // The other kinds of table use the system clock meanwhile.
        Plan::Language(prepared) => prepared.storage() == Storage::Accord && statement.ddl().is_none(),
        // A COMMIT has a request id.
        Plan::Control(_) => kind == TxnKind::Write,
        _ => false,
    }
}
