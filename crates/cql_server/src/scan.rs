//! Runs one page of a SELECT by listing keys and submitting reads. `cql_txn::Scan` chooses each step.

use crate::backend::{Answer, Backend, NewTxn, QuorumOptions};
use crate::error::Error;
use crate::heavy;
use crate::reply::{Reply, dropped, not_applied, unknown};
use crate::server::Server;
use crate::statement::{Plan, Statement};
use cql_txn::{Bound, Outcome, Prepared, Scan, ScanStep, Scanned, TxnResult, decode_result};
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

/// The steps that a scan may still take after its client has closed its side of the connection. A script that does so
/// after its last request still gets the rows of a small table.
const STEPS_AFTER_INPUT_MAX: usize = 16;

/// Runs `scan` and answers its client when it is done.
pub(crate) fn begin(server: Rc<Server>, statement: Arc<Statement>, reply: Reply, scan: Scan) {
    resume(server, statement, reply, scan, None);
}

/// Like [`begin`], with the outcome of an attempt that was not the whole answer.
fn resume(server: Rc<Server>, statement: Arc<Statement>, mut reply: Reply, scan: Scan, attempted: Option<Outcome>) {
    drop(spawn_local(async move {
        match run(&server, &statement, &mut reply, scan, attempted).await {
            Ok(Found::Whole(result)) => reply.deliver_result(result),
            Ok(Found::Page(page)) => reply.deliver_page(page),
            Err(error) => reply.deliver_error(&error),
        }
    }));
}

enum Found {
    /// One transaction has answered the whole statement.
    Whole(TxnResult),
    Page(Scanned),
}

/// Submits `bound`, the first [`ScanStep::Attempt`] of `scan`. Starts a task only if its result is not the whole answer.
pub(crate) fn attempt(server: &Rc<Server>, statement: Arc<Statement>, mut reply: Reply, scan: Scan, mut bound: Bound) {
    reply.projection = bound.projection.take();
    let (txn, owner) = (reply.txn(bound), Rc::clone(server));
    let deliver = move |answer, txn_trace| match reply.record(answer, txn_trace) {
        Ok(result @ TxnResult { outcome: Outcome::Rows(_), .. }) => reply.deliver_result(result),
        Ok(result) => resume(owner, statement, reply, scan, Some(result.outcome)),
        Err(error) => reply.deliver_error(&error),
    };
    heavy::submit(server, txn, Box::new(deliver));
}

/// Passes `outcome` to `scan` with `accept`, on another thread if that is costly.
async fn pass(
    server: &Server,
    reply: &Reply,
    mut scan: Scan,
    accept: fn(&mut Scan, Outcome) -> Result<(), cql_txn::Error>,
    outcome: Outcome,
) -> Result<Scan, Error> {
    let is_costly = scan.is_costly(&outcome);
    let work = move || accept(&mut scan, outcome).map(|()| scan);
    Ok(if is_costly { heavy::compute(server, || reply.is_client_gone(), work).await?? } else { work()? })
}

fn prepared(statement: &Statement) -> Result<&Prepared, Error> {
    match statement.plan() {
        Plan::Language(prepared) => Ok(prepared),
        _ => Err(Error::Server("internal error: a scan was started for a statement that reads no user table".into())),
    }
}

/// Performs the steps of `scan`.
async fn run(
    server: &Rc<Server>,
    statement: &Statement,
    reply: &mut Reply,
    mut scan: Scan,
    mut attempted: Option<Outcome>,
) -> Result<Found, Error> {
    let prepared = prepared(statement)?;
    let max = server.config().result_max_bytes;
    let check_size = |scan: &Scan| match scan.size() > max {
        true => Err(Error::Invalid(format!(
            "the result has more than {max} bytes (result_max): use LIMIT or smaller pages"
        ))),
        false => Ok(()),
    };
    let mut steps_after_input = 0;
    loop {
        if let Some(outcome) = attempted.take() {
            scan = pass(server, reply, scan, Scan::attempted, outcome).await?;
        }
        check_size(&scan)?;
        steps_after_input += usize::from(reply.has_input_ended());
        if reply.is_client_gone() || steps_after_input > STEPS_AFTER_INPUT_MAX {
            return Err(Error::Server("the client disconnected during the scan".into()));
        }
        match scan.step(prepared, &server.backend().schema())? {
            ScanStep::Attempt(mut bound) => {
                reply.projection = bound.projection.take();
                let (sender, receiver) = oneshot::channel();
                let answer = move |answer, txn_trace| drop(sender.send((answer, txn_trace)));
                heavy::submit(server, reply.txn(bound), Box::new(answer));
                let (answer, txn_trace) = receiver.await.map_err(|_| dropped(TxnKind::Read))?;
                let result = reply.record(answer, txn_trace)?;
                if matches!(result.outcome, Outcome::Rows(_)) {
                    return Ok(Found::Whole(result));
                }
                attempted = Some(result.outcome);
            }
            ScanStep::List(list) => scan.listed(listed(server.backend(), list, reply.quorum).await?)?,
            ScanStep::Read(reads) => {
                reply.record_separate_reads();
                // Submit all reads before awaiting any, so that they run concurrently.
                let mut answers = Vec::with_capacity(reads.len());
                for bound in reads {
                    answers.push(submit(server, NewTxn { wants_trace: false, ..reply.txn(bound) }).await?);
                }
                for answer in answers {
                    scan = pass(server, reply, scan, Scan::read, outcome(answer).await?).await?;
                    check_size(&scan)?;
                }
            }
            ScanStep::Done => return Ok(Found::Page(scan.finish(prepared, statement.text()))),
        }
    }
}

async fn listed(backend: &dyn Backend, list: ListKeys, quorum: Option<QuorumOptions>) -> Result<KeysListed, Error> {
    let (sender, receiver) = oneshot::channel();
    let answer = move |listed| drop(sender.send(listed));
    match quorum {
        Some(options) => backend.list_quorum_keys(list, options, Box::new(answer)),
        None => backend
            .list_keys(list, Box::new(|listed| answer(listed.map_err(|(reason, text)| not_applied(reason, text))))),
    }
    receiver.await.map_err(|_| dropped(TxnKind::Read))?
}

/// Submits a read once the limit on concurrent scan reads allows it.
///
/// *Errors*: Overloaded if no permit becomes free within [`PERMIT_TIMEOUT`].
async fn submit(server: &Server, txn: NewTxn) -> Result<oneshot::Receiver<Answer>, Error> {
    let acquired = timeout(PERMIT_TIMEOUT, Arc::clone(server.scan_reads()).acquire_owned()).await;
    let permit = acquired.map_err(|_| {
        Error::Overloaded("too many partitions are being read for scans and paged queries; try again later".into())
    })?;
    let (sender, receiver) = oneshot::channel();
    let answer = move |answer, _| {
        drop(permit);
        drop(sender.send(answer));
    };
    server.backend().submit(txn, Box::new(answer));
    Ok(receiver)
}

async fn outcome(answer: oneshot::Receiver<Answer>) -> Result<Outcome, Error> {
    match answer.await.map_err(|_| dropped(TxnKind::Read))? {
        Answer::Applied { result, .. } => Ok(decode_result(&result)?.outcome),
        Answer::Quorum(result) => Ok(decode_result(&result?)?.outcome),
        Answer::NotApplied { reason, text, .. } => Err(not_applied(reason, text)),
        Answer::Unknown { txn_id } => Err(unknown(TxnKind::Read, txn_id)),
    }
}
