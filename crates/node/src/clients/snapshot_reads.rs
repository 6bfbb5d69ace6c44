//! Executes a read of a snapshot on the worker of its client.

use crate::LANGUAGE;
use cql_server::{Answer, Error};
use protocol::{Blob, Hlc, NodeId, Semantics, TxnId, TxnKind, TxnShape, Waits, first_time_at};
use snapshot::Response;
use tokio::task::spawn_blocking;

/// Runs `body` on the data that `node` has read from the snapshot with the time `at`.
pub(super) async fn execute(node: NodeId, at: Hlc, body: Blob, read: Result<Response, Error>) -> Result<Answer, Error> {
    let Response::Data(data) = read? else {
        return Err(Error::Server("internal error: a read of a snapshot has returned no data".into()));
    };
    let time = first_time_at(at);
    let txn_id = TxnId::new(time.epoch(), at, node, TxnShape { kind: TxnKind::EphemeralRead, ..TxnShape::default() });
    let is_costly = LANGUAGE.is_costly(&body, data.iter().map(|(_, bytes)| bytes.len()).sum());
    let run = move || coordinator::outcome_of(&LANGUAGE, &body, txn_id, time, &data).result;
    let result = if is_costly {
        spawn_blocking(run).await.map_err(|_| Error::Stopping("this node is stopping; query another node".into()))?
    } else {
        run()
    };
    Ok(Answer::Applied { result, txn_id, path: "ephemeral", waits: Waits::default() })
}
