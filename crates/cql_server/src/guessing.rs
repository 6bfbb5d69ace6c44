//! Runs the transactions that a [`Guesser`] chooses, until its program is done or the client's time is up.

use crate::backend::{Answer, Reason};
use crate::error::Error;
use crate::heavy;
use crate::holding::Holding;
use crate::reply::{Reply, dropped};
use crate::server::Server;
use cql_txn::program::{Guesser, Program, Verdict};
use cql_txn::{TxnResult, decode_result};
use protocol::{Blob, Micros};
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep};

/// How long a refused attempt waits for the schema that may explain the refusal.
const SCHEMA_WAIT: Duration = Duration::from_millis(50);
/// How often a paused write looks for a newer schema.
const PAUSE_POLL: Duration = Duration::from_millis(10);

/// Runs `program`, which was bound for the schema of this version, and answers its client.
pub(crate) fn begin(server: Rc<Server>, mut reply: Reply, program: Program, schema_version: u64) {
    drop(spawn_local(async move {
        match run(&server, &mut reply, program, schema_version).await {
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
) -> Result<(Blob, TxnResult), Error> {
    // The last transaction needs time too.
    let deadline = Instant::now() + server.config().wait_max.saturating_sub(reply.waited) * 3 / 4;
    let mut guesser = Guesser::new(program, schema_version, server.config().txn_keys_max);
    let mut scouts = 0;
    loop {
        guesser.follow(&server.backend().schema())?;
        if let Some(pause) = guesser.pause() {
            if Instant::now() >= deadline {
                return Err(safe_to_retry(pause.reason()));
            }
            sleep(PAUSE_POLL).await;
            continue;
        }
        let bound;
        (bound, guesser) = next_txn(server, reply, guesser).await?;
        if let Some(result) = bound.immediate_result {
            return Ok((result.clone(), decode_result(&result)?));
        }
        server.check_size(&bound)?;
        let kind = bound.kind;
        let is_scouting = guesser.is_scouting();
        scouts += u32::from(is_scouting);
        let (sender, receiver) = oneshot::channel();
        reply.origin().submit(reply.txn(bound), move |answer, txn_trace| drop(sender.send((answer, txn_trace))));
        let (answer, txn_trace) = receiver.await.map_err(|_| dropped(kind))?;
        let verdict = match &answer {
            Answer::Applied { result, .. } => guesser.on_result(result)?,
            Answer::Unknown { .. } if is_scouting => {
                return Err(safe_to_retry("the read of the transaction's keys timed out"));
            }
            Answer::NotApplied {
                reason: Reason::Invalidated | Reason::Unavailable { .. }, txn_id: Some(_), ..
            } => {
                // Replicas refuse the keys of a view that they know to be dropped.
                sleep(SCHEMA_WAIT).await;
                if guesser.follow(&server.backend().schema())? { Verdict::Again(Micros(0)) } else { Verdict::Done }
            }
            _ => Verdict::Done,
        };
        let Verdict::Again(pause) = verdict else {
            let encoded = crate::reservation::result_of(&answer).cloned().unwrap_or_default();
            let result = reply.record(answer, txn_trace);
            reply.record_guesses(scouts, guesser.misses());
            return Ok((encoded, result?));
        };
        if pause > Micros(0) {
            sleep(Duration::from_micros(u128::from_be_bytes(server.moment().random) as u64 % pause.0)).await;
        }
        if Instant::now() >= deadline {
            let misses = guesser.misses();
            return Err(safe_to_retry(&format!(
                "the time ran out while looking for the transaction's keys (wrong guesses: {misses})"
            )));
        }
    }
}

async fn next_txn(
    server: &Rc<Server>,
    reply: &Reply,
    mut guesser: Guesser,
) -> Result<(cql_txn::Bound, Guesser), Error> {
    // Rows that have no memory to wait in are used here, which slows the reads that would bring more.
    let holding =
        guesser.is_costly().then(|| Holding::new(server, None)).filter(|holding| holding.add(guesser.held_bytes()));
    let next = move || guesser.next_txn().map(|bound| (bound, guesser));
    Ok(if holding.is_some() { heavy::compute(server, || reply.is_client_gone(), next).await?? } else { next()? })
}
