//! Runs a SELECT without a partition key by alternately listing keys and reading them. `cql_txn::Scan` chooses each
//! step.

use crate::admission::Permit;
use crate::backend::{Answer, Backend, NewTxn};
use crate::error::Error;
use crate::reply::{Reply, ReplyOptions, dropped, not_applied, unknown};
use crate::server::Server;
use crate::statement::{Plan, Statement};
use cql_txn::{Bound, Outcome, Row, Scan, ScanStep, Scanned, decode_result};
use protocol::TxnKind;
use protocol::message::{KeysListed, ListKeys};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::spawn_local;
use tokio::time::timeout;

/// How long a partition read waits for a permit. Without a limit, scans whose clients have timed out would delay newer
/// ones.
const PERMIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs `scan` and answers its client when it is done.
pub(crate) fn begin(
    (server, permit): (Rc<Server>, Permit),
    statement: &Rc<Statement>,
    manner: ReplyOptions,
    scan: Scan,
) {
    let reply = Reply::new((Rc::clone(&server), permit), Rc::clone(statement), manner, (TxnKind::Read, Vec::new()));
    let statement = Rc::clone(statement);
    drop(spawn_local(async move {
        match run(&server, &statement, &reply, scan).await {
            Ok(page) => reply.deliver_page(page),
            Err(error) => reply.deliver_error(&error),
        }
    }));
}

async fn run(server: &Server, statement: &Statement, reply: &Reply, mut scan: Scan) -> Result<Scanned, Error> {
    let Plan::Language(prepared) = statement.plan() else {
        return Err(Error::Server(
            "internal error: a scan was started for a statement that reads no user table".into(),
        ));
    };
    let max = server.config().result_max_bytes;
    let check_size = |scan: &Scan| match scan.size() > max {
        true => Err(Error::Invalid(format!(
            "the result has more than {max} bytes (result_max): use LIMIT or smaller pages"
        ))),
        false => Ok(()),
    };
    loop {
        if reply.is_client_gone() {
            return Err(Error::Server("the client disconnected during the scan".into()));
        }
        match scan.step(prepared, &server.backend().schema())? {
            ScanStep::List(list) => scan.listed(listed(server.backend(), list).await?)?,
            ScanStep::Read(reads) => {
                // Submit all reads before awaiting any, so that they run concurrently.
                let mut answers = Vec::with_capacity(reads.len());
                for bound in reads {
                    answers.push(submit(server, bound).await?);
                }
                for answer in answers {
                    scan.read(rows(answer).await?)?;
                    check_size(&scan)?;
                }
            }
            ScanStep::Done => return Ok(scan.finish()),
        }
    }
}

async fn listed(backend: &dyn Backend, list: ListKeys) -> Result<KeysListed, Error> {
    let (sender, receiver) = oneshot::channel();
    backend.list_keys(list, Box::new(move |listed| drop(sender.send(listed))));
    let listed = receiver.await.map_err(|_| dropped(TxnKind::Read))?;
    listed.map_err(|(reason, text)| not_applied(reason, text))
}

/// Submits a read once the limit on concurrent scan reads allows it.
///
/// *Errors*: Overloaded if no permit becomes free within [`PERMIT_TIMEOUT`].
async fn submit(server: &Server, bound: Bound) -> Result<oneshot::Receiver<Answer>, Error> {
    let acquired = timeout(PERMIT_TIMEOUT, Arc::clone(server.scan_reads()).acquire_owned()).await;
    let permit = acquired.map_err(|_| {
        Error::Overloaded(
            "too many partitions are being read for queries without a partition key; try again later".into(),
        )
    })?;
    let (sender, receiver) = oneshot::channel();
    let txn = NewTxn::of(bound, false);
    let answer = move |answer, _| {
        drop(permit);
        drop(sender.send(answer));
    };
    server.backend().submit(txn, Box::new(answer));
    Ok(receiver)
}

async fn rows(answer: oneshot::Receiver<Answer>) -> Result<Vec<Row>, Error> {
    match answer.await.map_err(|_| dropped(TxnKind::Read))? {
        Answer::Applied { result, .. } => match decode_result(&result)?.outcome {
            Outcome::Rows(rows) => Ok(rows),
            Outcome::Rejected(error) => Err(error.into()),
            _ => Err(Error::Server("internal error: a partition read of a scan returned no row set".into())),
        },
        Answer::NotApplied { reason, text, .. } => Err(not_applied(reason, text)),
        Answer::Unknown { txn_id } => Err(unknown(TxnKind::Read, txn_id)),
    }
}
