//! Requests to a node that has started without a majority, and so continues from the time in its journal.
//!
//! Its own system clock is no remedy: if that is fast, rows would expire for good.

use crate::Reason;
use crate::error::Error;
use crate::reply::{ReplyOptions, not_applied};
use crate::statement::{Plan, Statement};
use cql_txn::Storage;
use protocol::TxnKind;

const CAUSE: &str = "this node has started without a majority of the nodes, and does not know the time yet";

/// Refuses a write that would expire early, by the length of the downtime. Returns the warning for other statements.
pub(super) fn check(
    statement: &Statement,
    reply_options: ReplyOptions,
    kind: TxnKind,
) -> Result<Option<String>, Error> {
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
