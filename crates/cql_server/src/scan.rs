//! Runs one page of a SELECT by reading ranges, listing keys and submitting reads. `cql_txn::Scan` chooses each step.

mod isolated;

pub(crate) use isolated::has_statement_snapshots;

use crate::backend::{Answer, Backend, Listed, NewTxn, QuorumOptions};
use crate::error::Error;
use crate::limits::heavy;
use crate::limits::holding::Holding;
use crate::limits::reservation::{Origin, result_bytes, result_of};
use crate::limits::scan_permits::{permits, step_cost_max};
use crate::reply::{Reply, dropped, not_applied, unknown};
use crate::server::Server;
use crate::statement::{Plan, Statement};
use cql_txn::{Bound, Outcome, Prepared, Row, Scan, ScanStep, Scanned, TxnResult};
use protocol::message::{KeysListed, ListKeys, RangeRead, SnapshotLoss, SnapshotScope};
use protocol::{Blob, TxnKind};
use std::rc::Rc;
use std::sync::Arc;
use tokio::sync::{SemaphorePermit, oneshot};
use tokio::task::{spawn_local, yield_now};
use tokio::time::timeout;

/// A range read counts as one partition read for this many partitions.
const KEYS_PER_PERMIT: usize = 2048;

/// The steps that a scan may still take after its client has closed its side of the connection. A script that does so
/// after its last request still gets the rows of a small table.
const STEPS_AFTER_INPUT_MAX: usize = 16;

/// What a scan with a turn of its own may hold while it reads several partitions at once.
const CONCURRENT_BYTES_MAX: usize = 32 << 20;

/// What it may hold otherwise, in multiples of `result_max`. Small values take far more memory than bytes of a response.
const RESULTS_HELD_MAX: usize = 8;

/// Runs `scan` and answers its client when it is done.
pub(crate) fn begin(server: Rc<Server>, statement: Arc<Statement>, reply: Reply, scan: Scan) {
    resume(server, statement, reply, scan, None);
}

/// Runs `scan` on the latest rows, for a request that needs them before it can be answered with `reply`.
pub(crate) async fn rows(
    server: &Rc<Server>,
    statement: &Statement,
    reply: &mut Reply,
    scan: Scan,
) -> Result<Vec<Row>, Error> {
    let ticket = reply.running.ticket;
    let steps = std::pin::pin!(run_separately(server, statement, reply, scan, None));
    match server.requests().unless_stopped(ticket, steps).await?? {
        Found::Page(page) => Ok(page.rows.decode()),
        Found::Whole(_) => Err(Error::Server("internal error: a scan of a whole table ran as one transaction".into())),
    }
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

pub(crate) enum Found {
    /// One transaction has answered the whole statement.
    Whole(TxnResult),
    Page(Scanned),
}

/// The reads that a scan may take.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reads {
    /// Only the transaction over all named partitions.
    Atomic,
    Separate,
}

/// Submits `bound`, the first [`ScanStep::Attempt`] of `scan`. Starts a task only if its result is not the whole answer.
pub(crate) fn attempt(server: &Rc<Server>, statement: Arc<Statement>, mut reply: Reply, scan: Scan, mut bound: Bound) {
    reply.projection = bound.projection.take();
    let txn = reply.txn(bound);
    let origin = reply.origin();
    let owner = Rc::clone(server);
    let deliver = move |answer, txn_trace| match reply.record(answer, txn_trace) {
        Ok(result) if needs_snapshot(&reply, &scan, &statement, &result) => resume(owner, statement, reply, scan, None),
        Ok(result @ TxnResult { outcome: Outcome::Rows(_), .. }) => {
            reply.next_page = state_after_whole(&scan, &statement, &result);
            reply.deliver_result(result);
        }
        Ok(result) => resume(owner, statement, reply, scan, Some(result.outcome)),
        Err(error) => reply.deliver_error(&error),
    };
    origin.submit(txn, deliver);
}

/// Whether a statement that has tried to do without its snapshot must start again, because `result` is not its last page.
fn needs_snapshot(reply: &Reply, scan: &Scan, statement: &Statement, result: &TxnResult) -> bool {
    reply.snapshot.as_ref().is_some_and(|snapshot| {
        let is_last =
            matches!(result.outcome, Outcome::Rows(_)) && state_after_whole(scan, statement, result).is_none();
        !is_last && snapshot.needs_snapshot()
    })
}

fn state_after_whole(scan: &Scan, statement: &Statement, result: &TxnResult) -> Option<Vec<u8>> {
    let Outcome::Rows(rows) = &result.outcome else { return None };
    scan.state_after_whole(prepared(statement).ok()?, statement.text(), rows.len())
}

/// Runs `work` on `scan`, on another thread if it `is_costly`.
async fn advance(
    server: &Server,
    reply: &Reply,
    mut scan: Scan,
    is_costly: bool,
    work: impl FnOnce(&mut Scan) -> Result<(), cql_txn::Error> + Send + 'static,
) -> Result<Scan, Error> {
    if !is_costly {
        work(&mut scan)?;
        return Ok(scan);
    }
    let interrupt = scan.interrupt();
    let work = move || work(&mut scan).map(|()| scan);
    Ok(heavy::compute_rows(server, || reply.is_abandoned(), interrupt, work).await??)
}

/// Passes `outcome` to `scan` with `accept`.
async fn pass(
    server: &Server,
    reply: &Reply,
    scan: Scan,
    accept: fn(&mut Scan, Outcome) -> Result<(), cql_txn::Error>,
    outcome: Outcome,
) -> Result<Scan, Error> {
    let is_costly = scan.is_costly(&outcome);
    advance(server, reply, scan, is_costly, move |scan| accept(scan, outcome)).await
}

fn origin_of(reply: &Reply) -> Origin {
    Origin { is_of_scan: true, ..reply.origin() }
}

pub(crate) fn prepared(statement: &Statement) -> Result<&Prepared, Error> {
    match statement.plan() {
        Plan::Language(prepared) => Ok(prepared),
        _ => Err(Error::Server("internal error: a scan was started for a statement that reads no user table".into())),
    }
}

/// Replicas work on a scan only one read at a time, so dropping a stopped scan here ends it on all nodes.
pub(crate) async fn run(
    server: &Rc<Server>,
    statement: &Statement,
    reply: &mut Reply,
    scan: Scan,
    attempted: Option<Outcome>,
) -> Result<Found, Error> {
    let ticket = reply.running.ticket;
    let steps = std::pin::pin!(run_on_sources(server, statement, reply, scan, attempted));
    server.requests().unless_stopped(ticket, steps).await?
}

/// Runs `scan`, and starts it again if it was a local read whose moment has failed.
async fn run_on_sources(
    server: &Rc<Server>,
    statement: &Statement,
    reply: &mut Reply,
    mut scan: Scan,
    mut attempted: Option<Outcome>,
) -> Result<Found, Error> {
    loop {
        // The reads of a scan are separate, so it cannot do without the snapshot that it has asked for.
        if reply.snapshot.as_ref().is_some_and(|snapshot| snapshot.needs_snapshot()) {
            attempted = None;
        }
        let again = reply.snapshot.clone().map(|snapshot| (snapshot, scan.clone()));
        match (isolated::run(server, statement, reply, scan, attempted.take()).await, again) {
            (Err(error), Some((snapshot, again))) if snapshot.falls_back(&error) => scan = again,
            (found, _) => return found,
        }
    }
}

/// Runs `scan` with as many reads as it needs, in the snapshot of `reply` if that has one.
async fn run_separately(
    server: &Rc<Server>,
    statement: &Statement,
    reply: &mut Reply,
    scan: Scan,
    attempted: Option<Outcome>,
) -> Result<Found, Error> {
    // The callers would otherwise each hold the large state of a scan.
    let found = Box::pin(run_in_turns(server, statement, reply, scan, attempted, Reads::Separate)).await?;
    Ok(found.expect("a scan that may take separate reads ends with its page"))
}

/// Runs `scan` in the memory that all scans share. If that is full, drops its rows and starts again with a turn of its own,
/// and at last with all turns. Returns `None` if these `reads` do not suffice.
async fn run_in_turns(
    server: &Rc<Server>,
    statement: &Statement,
    reply: &mut Reply,
    mut scan: Scan,
    mut attempted: Option<Outcome>,
    reads: Reads,
) -> Result<Option<Found>, Error> {
    let config = server.config();
    let turns = &server.group().turns;
    let serial = config.result_max_bytes.saturating_mul(RESULTS_HELD_MAX).max(CONCURRENT_BYTES_MAX);
    let most = config.scan_max_bytes.max(serial);
    let alone = (most > serial).then_some((Some(most), turns.pages_max));
    let mut turn: Option<SemaphorePermit<'_>> = None;
    for (reserved, count) in [(None, 0), (Some(CONCURRENT_BYTES_MAX), 1), (Some(serial), 1)].into_iter().chain(alone) {
        if turn.is_some() {
            scan.read_serially();
        }
        if count as usize > turn.as_ref().map_or(0, SemaphorePermit::num_permits) {
            // Two scans that kept their turns would wait for each other.
            drop(turn.take());
            let why = "other scans fill the memory for pages (in_flight_memory_max); try again later";
            let acquired = timeout(config.wait_max, turns.pages.acquire_many(count)).await;
            turn = acquired.map_err(|_| Error::Overloaded(why.into()))?.ok();
        }
        let holding = Rc::new(Holding::new(server, reserved));
        let found = run_within(server, &holding, statement, reply, scan.clone(), attempted.take(), reads).await;
        if !holding.was_refused() {
            return found;
        }
    }
    Err(Error::Invalid(format!(
        "the result needs more than {most} bytes of memory: use LIMIT or smaller pages, or raise [node] memory_max"
    )))
}

/// Performs the steps of `scan`. Fails once `holding` has refused some rows.
async fn run_within(
    server: &Rc<Server>,
    holding: &Rc<Holding>,
    statement: &Statement,
    reply: &mut Reply,
    mut scan: Scan,
    mut attempted: Option<Outcome>,
    reads: Reads,
) -> Result<Option<Found>, Error> {
    let prepared = prepared(statement)?;
    let max = server.config().result_max_bytes;
    let check_size = |scan: &Scan| match scan.size() > max {
        true => Err(Error::Invalid(format!(
            "the result has more than {max} bytes (result_max): use LIMIT or smaller pages, or select fewer columns"
        ))),
        false => Ok(()),
    };
    let mut steps_after_input = 0;
    loop {
        check_size(&scan)?;
        let received = if let Some(Outcome::Partial(partial)) = &attempted { partial.bytes() } else { 0 };
        if !holding.set(scan.memory() + received) {
            return Err(dropped(TxnKind::Read));
        }
        if let Some(outcome) = attempted.take() {
            scan = pass(server, reply, scan, Scan::attempted, outcome).await?;
            continue;
        }
        steps_after_input += usize::from(reply.has_input_ended());
        if reply.is_client_gone() || steps_after_input > STEPS_AFTER_INPUT_MAX {
            return Err(Error::Server("the client disconnected during the scan".into()));
        }
        let schema = server.backend().schema();
        if reply.snapshot.is_some() && prepared.tables_are_still_there(&schema).is_err() {
            return Err(snapshot::Error::Lost(SnapshotLoss::TableChanged).into());
        }
        scan.limit_steps(step_cost_max(server));
        let step = scan.step(prepared, &schema)?;
        if reads == Reads::Atomic && !matches!(step, ScanStep::Attempt(_) | ScanStep::Done) {
            return Ok(None);
        }
        reply.meter.rounds += u32::from(!matches!(step, ScanStep::Take { .. } | ScanStep::Done));
        match step {
            ScanStep::Attempt(mut bound) => {
                reply.projection = bound.projection.take();
                let (sender, receiver) = oneshot::channel();
                let answer = move |answer, txn_trace| drop(sender.send((answer, txn_trace)));
                origin_of(reply).submit(reply.txn(bound), answer);
                let (answer, txn_trace) = receiver.await.map_err(|_| dropped(TxnKind::Read))?;
                let result = reply.record(answer, txn_trace)?;
                if matches!(result.outcome, Outcome::Rows(_)) {
                    reply.next_page = state_after_whole(&scan, statement, &result);
                    return Ok(Some(Found::Whole(result)));
                }
                attempted = Some(result.outcome);
            }
            ScanStep::List(list) => scan.listed(listed(server.backend(), list, reply.quorum).await?)?,
            ScanStep::ReadRanges(lists, body) => {
                read_ranges(server, holding, reply, &mut scan, lists, Some(body)).await?
            }
            ScanStep::ListRanges(lists) => read_ranges(server, holding, reply, &mut scan, lists, None).await?,
            ScanStep::Take { count, is_costly } => {
                scan = advance(server, reply, scan, is_costly, move |scan| scan.take_found(count)).await?;
                yield_now().await;
            }
            ScanStep::Read(reads) => {
                reply.record_separate_reads();
                // Submit all reads before awaiting any, so that they run concurrently.
                let mut answers = Vec::with_capacity(reads.len());
                for bound in reads {
                    answers.push(submit(server, holding, reply, bound).await?);
                }
                for answer in answers {
                    let outcome = outcome(reply, answer).await?;
                    scan = pass(server, reply, scan, Scan::read, outcome).await?;
                    check_size(&scan)?;
                }
            }
            ScanStep::Done => {
                if let Some(accesses) = &mut reply.accesses
                    && scan.has_chosen_access()
                {
                    accesses.insert(scan.explain_access(prepared, &schema));
                }
                return Ok(Some(Found::Page(scan.finish(prepared, statement.text()))));
            }
        }
    }
}

/// Lists partitions, and with a `body` reads them.
fn list_keys(
    backend: &dyn Backend,
    (list, body): (ListKeys, Option<Blob>),
    quorum: Option<QuorumOptions>,
    answer: impl FnOnce(Result<RangeRead, Error>) + 'static,
) {
    let of_accord = |listed: Listed| listed.map_err(|(reason, text)| not_applied(reason, text));
    match (quorum, backend.accord()) {
        (Some(options), _) => backend.list_quorum_keys(list, body, options, Box::new(answer)),
        (None, Some(accord)) => accord.list_keys(list, body, Box::new(move |listed| answer(of_accord(listed)))),
        (None, None) => answer(Err(crate::backend::lacks("transactional tables"))),
    }
}

async fn listed(backend: &dyn Backend, list: ListKeys, quorum: Option<QuorumOptions>) -> Result<KeysListed, Error> {
    let (sender, receiver) = oneshot::channel();
    list_keys(backend, (list, None), quorum, move |listed| drop(sender.send(listed)));
    Ok(receiver.await.map_err(|_| dropped(TxnKind::Read))??.into())
}

/// Lists the ranges concurrently, and with a `body` reads them.
async fn read_ranges(
    server: &Server,
    holding: &Rc<Holding>,
    reply: &mut Reply,
    scan: &mut Scan,
    lists: Vec<ListKeys>,
    body: Option<Blob>,
) -> Result<(), Error> {
    reply.record_separate_reads();
    let mut answers = Vec::with_capacity(lists.len());
    for list in lists {
        answers.push(read_range(server, holding, list, body.clone(), reply).await?);
    }
    for answer in answers {
        let read = answer.await.map_err(|_| dropped(TxnKind::Read))??;
        reply.running.record_step(read.parts.iter().map(|part| part.cost).fold(0, u64::saturating_add));
        scan.range_read(read)?;
        reply.meter.rows_read += scan.take_rows_read();
    }
    Ok(())
}

/// Starts a range read once the limit on concurrent scan reads allows it.
async fn read_range(
    server: &Server,
    holding: &Rc<Holding>,
    list: ListKeys,
    body: Option<Blob>,
    reply: &Reply,
) -> Result<oneshot::Receiver<Result<RangeRead, Error>>, Error> {
    let point = match &reply.snapshot {
        Some(snapshot) => snapshot.point().await?,
        None => None,
    };
    let permits = permits(server, reply, list.keys_max().div_ceil(KEYS_PER_PERMIT)).await?;
    let (sender, receiver) = oneshot::channel();
    let holding = Rc::clone(holding);
    let answer = move |listed: Result<RangeRead, Error>| {
        drop(permits);
        let parts = listed.iter().flat_map(|read| &read.parts);
        if holding.add(parts.map(|part| part.last.partition.len() + part.data.as_deref().map_or(0, <[u8]>::len)).sum())
        {
            drop(sender.send(listed));
        }
    };
    if let Some(point) = point {
        let answer = move |response| match response {
            Ok(snapshot::Response::Range(read)) => answer(Ok(read)),
            Ok(_) => answer(Err(crate::snapshots::unexpected())),
            Err(error) => answer(Err(error)),
        };
        let request = snapshot::Request::Read(point, SnapshotScope::Range(list), body.unwrap_or_default());
        crate::snapshots::send(server, request, answer);
    } else {
        list_keys(server.backend(), (list, body), reply.quorum, answer);
    }
    Ok(receiver)
}

/// Submits a read once the limit on concurrent scan reads allows it.
async fn submit(
    server: &Server,
    holding: &Rc<Holding>,
    reply: &Reply,
    bound: Bound,
) -> Result<oneshot::Receiver<Answer>, Error> {
    let permit = permits(server, reply, 1).await?;
    let (sender, receiver) = oneshot::channel();
    let holding = Rc::clone(holding);
    let answer = move |answer, _| {
        drop(permit);
        if holding.add(result_of(&answer).map_or(0, |result| result.bytes.len())) {
            drop(sender.send(answer));
        }
    };
    origin_of(reply).submit(NewTxn { wants_trace: false, ..reply.txn(bound) }, answer);
    Ok(receiver)
}

async fn outcome(reply: &mut Reply, answer: oneshot::Receiver<Answer>) -> Result<Outcome, Error> {
    let answer = answer.await.map_err(|_| dropped(TxnKind::Read))?;
    reply.running.record_step(result_bytes(&answer));
    match answer {
        Answer::Applied { result, .. } => Ok(reply.decode(&result)?.outcome),
        Answer::Quorum(result) => Ok(reply.decode(&result?)?.outcome),
        Answer::NotApplied { reason, text, .. } => Err(not_applied(reason, text)),
        Answer::Unknown { txn_id } => Err(unknown(TxnKind::Read, txn_id)),
    }
}
