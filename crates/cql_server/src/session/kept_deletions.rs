//! Turns `keep_deletions` on before a transactional table takes its first value with USING TIMESTAMP.
//!
//! Such a write must lose to a later DELETE if it is sent again, so that DELETE must leave a retained tombstone. A DELETE
//! reads nothing, and cannot tell how its rows were written. The schema tells it, and a table that never gets a timestamp
//! retains nothing. A table that has set the option, also to false, is left as it is.

use super::retry::Deferral;
use super::{Attempt, Halt};
use crate::backend::{Answer, NewTxn};
use crate::error::Error;
use crate::guessing::safe_to_retry;
use crate::limits::reservation::result_of;
use crate::reply::not_applied;
use crate::server::Server;
use cql_txn::{Bound, Ddl, Outcome, Prepared, Schema, decode_result, schema_key};
use protocol::TableId;
use tokio::sync::oneshot;
use tokio::time::timeout;

/// The statement that turns the option on, unless the table has set it or is gone.
fn missing_change(schema: &Schema, table: TableId) -> Option<Ddl> {
    let (keyspace, table) = schema.tables().find(|(_, other)| other.id == table)?;
    (!table.sets_keep_deletions()).then(|| Ddl::keep_deletions(&keyspace.name, &table.name))
}

impl Attempt<'_> {
    /// Defers the request if one of its tables must first begin to keep its deletions.
    pub(super) fn require_kept_deletions(
        &self,
        bound: &Bound,
        prepared: &Prepared,
        schema: &Schema,
    ) -> Result<(), Halt> {
        let written = prepared.accesses().iter().filter_map(|access| schema.table(&access.keyspace, &access.table));
        let mut unset = written.filter(|table| !table.sets_keep_deletions());
        match unset.find(|table| bound.unguarded.iter().any(|(id, _)| *id == table.id)) {
            Some(table) => Err(self.defer(Deferral::KeptDeletions(table.id))),
            None => Ok(()),
        }
    }
}

/// Returns once every node binds its deletions with the option. The client needs no permission to alter the table.
pub(super) async fn turn_on(server: &Server, table: TableId) -> Result<(), Error> {
    let unconfirmed = || safe_to_retry("cannot confirm that the table keeps its deletions, as USING TIMESTAMP needs");
    // A load begins with many such writes at once. They wait here, and find the change made.
    let _turn = timeout(server.config().wait_max, server.altering.lock()).await.map_err(|_| unconfirmed())?;
    let backend = server.backend();
    let schema = backend.ordinary_schema();
    let Some(ddl) = missing_change(&schema, table) else { return Ok(()) };
    let txn = NewTxn::write(vec![schema_key(schema.largest_group)], ddl.encode(&schema)?);
    let (sender, receiver) = oneshot::channel();
    backend.submit(txn, Box::new(move |answer, _| drop(sender.send(answer))));
    let answer = receiver.await.map_err(|_| unconfirmed())?;
    if let Answer::NotApplied { reason, text, .. } = answer {
        return Err(not_applied(reason, text));
    }
    let version = match decode_result(result_of(&answer).ok_or_else(unconfirmed)?)?.outcome {
        Outcome::Schema(_, version) => version,
        Outcome::Rejected(error) => return Err(error.into()),
        _ => return Err(unconfirmed()),
    };
    let (sender, receiver) = oneshot::channel();
    backend.peers().when_schema_agreed(version, None, Box::new(move || _ = sender.send(())));
    match timeout(server.config().schema_agreement_timeout, receiver).await {
        Ok(Ok(())) => Ok(()),
        _ => Err(unconfirmed()),
    }
}
