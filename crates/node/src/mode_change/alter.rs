//! Runs the ALTER that makes a quorum table transactional.

use super::ModeChanges;
use cql_server::{Answer, NewTxn};
use cql_txn::mode_change::with_warning;
use cql_txn::{Outcome, TxnResult, decode_result};
use protocol::{Blob, TableId, TxnTrace};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout_at};

/// How long an ALTER waits for the first range of its table.
const WAIT_MAX: Duration = Duration::from_secs(5);

const POLL_PERIOD: Duration = Duration::from_millis(10);

const GOES_ON: &str = "the table is changing its mode in the background, and takes transactions once that has ended; \
                       accord.mode_changes shows the progress";

/// Runs `txn`, which alters `table`. Returns `None` if the node stops first.
pub(crate) async fn alter_mode(
    service: &ModeChanges,
    table: TableId,
    txn: NewTxn,
) -> Option<(Answer, Option<Box<TxnTrace>>)> {
    let (mut answer, txn_trace) = service.worker.transact(txn).await?;
    if let Answer::Applied { result, .. } = &mut answer
        && goes_on(service, table, result).await
    {
        *result = with_warning(result, GOES_ON.to_owned());
    }
    Some((answer, txn_trace))
}

/// Whether the change outlasts the statement. One of a single range does not, so that a script can go on with transactions.
async fn goes_on(service: &ModeChanges, table: TableId, result: &Blob) -> bool {
    let Ok(TxnResult { outcome: Outcome::Schema(_, version), .. }) = decode_result(result) else { return false };
    let deadline = Instant::now() + WAIT_MAX;
    while Instant::now() < deadline {
        let schema = service.schema.current();
        let change = schema.mode_changes().find(|(_, of, _)| of.id == table).map(|(.., change)| change);
        match change {
            _ if schema.version < version => {}
            Some(change) if change.converted.is_some() => return true,
            Some(_) => {}
            None => {
                // The client port waits only for the version that has begun the change.
                let (agreed, agreement) = oneshot::channel();
                service
                    .topology
                    .when_agreed(schema.version, cluster::AwaitedDrops::NONE, move || agreed.send(()).unwrap_or(()));
                return timeout_at(deadline, agreement).await.is_err();
            }
        }
        sleep(POLL_PERIOD).await;
    }
    true
}
