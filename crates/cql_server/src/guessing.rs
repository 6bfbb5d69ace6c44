//! Performs the actions of a program's [`Driver`] for a client.

use crate::backend::{Answer, NewTxn, Reason};
use crate::claims::NodeClaims;
use crate::error::Error;
use crate::limits::heavy;
use crate::limits::holding::Holding;
use crate::reply::{Reply, dropped};
use crate::server::Server;
use crate::session::stamps;
use cql_txn::program::{Aborted, Driver, DriverAction, DriverOptions, Interactive, Program, TxnAnswer};
use cql_txn::{TxnResult, decode_result};
use protocol::{Blob, Micros, TxnKind};
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep};

impl Answer {
    /// What a [`Driver`] needs to know of it.
    pub fn for_driver(&self) -> TxnAnswer<'_> {
        match self {
            Self::Applied { result, .. } => TxnAnswer::Applied(result),
            Self::NotApplied { reason: Reason::Invalidated | Reason::Unavailable { .. }, txn_id: Some(_), .. } => {
                TxnAnswer::Refused
            }
            Self::NotApplied { .. } | Self::Quorum(_) => TxnAnswer::Failed,
            Self::Unknown { .. } => TxnAnswer::Unknown,
        }
    }
}

impl From<Aborted> for Error {
    fn from(aborted: Aborted) -> Self {
        match aborted {
            Aborted::Invalid(error) => error.into(),
            Aborted::Paused(_) | Aborted::ScoutLost | Aborted::Crowded | Aborted::OutOfTime(_) => {
                safe_to_retry(&aborted.to_string())
            }
        }
    }
}

/// Runs `program`, which was bound for the schema of this version, and answers its client.
pub(crate) fn begin(server: Rc<Server>, mut reply: Reply, program: Program, schema_version: u64) {
    drop(spawn_local(async move {
        match run(&server, &mut reply, program, schema_version, None).await {
            Ok((_, result)) => reply.deliver_result(result),
            Err(error) => reply.deliver_error(&error),
        }
    }));
}

/// The error for a statement that has had no effect. Drivers may retry it on another node.
pub(crate) fn safe_to_retry(why: &str) -> Error {
    Error::Unavailable {
        message: format!("{why}; nothing was written, and the statement is safe to retry"),
        required: 1,
        alive: 0,
    }
}

/// Returns the result of `program`, both encoded and decoded.
pub(crate) async fn run(
    server: &Rc<Server>,
    reply: &mut Reply,
    program: Program,
    schema_version: u64,
    transaction: Option<Interactive>,
) -> Result<(Blob, TxnResult), Error> {
    let began = Instant::now();
    let options = DriverOptions {
        schema_version,
        keys_max: server.config().txn_keys_max,
        timeout: micros(server.config().wait_max.saturating_sub(reply.waited)),
        seed: server.backend().clock().now_us(),
        transaction,
    };
    let mut driver = Driver::new(program, options, server.claims());
    // A driver submits, waits and sleeps only while none of its transactions has had an effect, so it may stop there.
    let requests = server.requests();
    let ticket = reply.running.ticket;
    let mut last = None;
    loop {
        let action;
        (action, driver) = next_action(server, reply, driver, began).await?;
        match action {
            DriverAction::Submit(bound) => {
                requests.check(ticket)?;
                server.check_size(&bound)?;
                let kind = bound.kind;
                let stamp = reply
                    .stamp
                    .as_ref()
                    .filter(|_| kind == TxnKind::Write)
                    .map(|stamp| stamps::completed(stamp.clone(), &bound.keys));
                let may_read_near = driver.may_read_near();
                let txn = NewTxn { owner: driver.owner(), may_read_near, stamp, ..reply.txn(bound) };
                let (sender, receiver) = oneshot::channel();
                // It may hold many rows.
                drop(last.take());
                reply.origin().submit(txn, move |answer, txn_trace| drop(sender.send((answer, txn_trace))));
                let (answer, txn_trace) = receiver.await.map_err(|_| dropped(kind))?;
                reply.running.record_step(crate::limits::reservation::result_bytes(&answer));
                reply.meter.rounds += 1;
                driver.on_answer(answer.for_driver())?;
                last = Some((answer, txn_trace));
            }
            DriverAction::Wait(owner, most) => {
                let claims = driver.claims().expect("it waits for them");
                requests.unless_stopped(ticket, claims.wait(owner, most)).await?;
            }
            DriverAction::Sleep(Micros(0)) => {}
            DriverAction::Sleep(time) => requests.unless_stopped(ticket, sleep(Duration::from_micros(time.0))).await?,
            DriverAction::Return(result) => return Ok((result.clone(), decode_result(&result)?)),
            DriverAction::Report => {
                let (answer, txn_trace) = last.expect("a report follows an answer");
                let encoded = crate::limits::reservation::result_of(&answer).cloned().unwrap_or_default();
                let result = reply.record(answer, txn_trace);
                reply.record_guesses(driver.scouts(), driver.guesser().misses());
                return Ok((encoded, result?));
            }
        }
    }
}

pub(crate) fn micros(time: Duration) -> Micros {
    Micros(time.as_micros().try_into().unwrap_or(u64::MAX))
}

async fn next_action(
    server: &Rc<Server>,
    reply: &Reply,
    mut driver: Driver<NodeClaims>,
    began: Instant,
) -> Result<(DriverAction, Driver<NodeClaims>), Error> {
    // Rows that have no memory to wait in are used here, which slows the reads that would bring more.
    let holding = driver.is_costly().then(|| Holding::new(server, None));
    let holding = holding.filter(|holding| holding.add(driver.guesser().held_bytes()));
    let schema = server.backend().schema();
    let now = micros(began.elapsed());
    let next = move || driver.next_action(now, &schema).map(|action| (action, driver));
    Ok(if holding.is_some() { heavy::compute(server, || reply.is_client_gone(), next).await?? } else { next()? })
}
