//! Runs the statements that were bound for a quorum table whose mode is changing, or has changed since, and the batches
//! that also name a transactional table.
//!
//! Only the batch log also passes such writes to Accord. The client port bounds how many statements wait here.

use super::Worker;
use cql_server::{Answer, Error, Form, NewTxn, QuorumOptions, Reason};
use cql_txn::{Outcome, TxnResult, decode_result};
use protocol::message::{ListKeys, RangeRead};
use protocol::{Blob, TableId, TxnKind, TxnTrace};
use quorum::mode_change::{Leg, ListLeg, Routed, RoutedList, Routes};
use std::cell::RefMut;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

/// The interval at which a held statement looks at the schema.
const HOLD_POLL: Duration = Duration::from_millis(5);

const FROZEN: &str =
    "the table is changing its mode, and this token range is being copied; nothing was done, try again";

type Listed = Result<RangeRead, Error>;

/// The error on which drivers try another node.
fn unavailable(message: String) -> Error {
    Error::Unavailable { message, required: 1, alive: 0 }
}

async fn listed(receiver: oneshot::Receiver<Listed>) -> Listed {
    receiver.await.unwrap_or_else(|_| Err(Error::Stopping("the node is stopping; use another node".to_owned())))
}

/// Why a leg has failed, if it has.
fn failure_of(answer: &Answer) -> Option<String> {
    match answer {
        Answer::Applied { result, .. } | Answer::Quorum(Ok(result)) => match decode_result(result) {
            Ok(TxnResult { outcome: Outcome::Rejected(error), .. }) | Err(error) => Some(error.to_string()),
            Ok(_) => None,
        },
        Answer::NotApplied { text, .. } => Some(text.clone()),
        Answer::Quorum(Err(error)) => Some(error.to_string()),
        Answer::Unknown { txn_id } => Some(format!("transaction {txn_id} has timed out")),
    }
}

impl Worker {
    fn routes(&self) -> RefMut<'_, Routes> {
        let mut routes = self.routes.borrow_mut();
        routes.follow(&self.view.schema.load());
        routes
    }

    /// Whether quorums alone cannot serve a statement on these tables.
    pub(crate) fn needs_routing(&self, mut tables: impl Iterator<Item = TableId>) -> bool {
        let routes = self.routes();
        tables.any(|table| routes.has_left_quorums(table))
    }

    /// Waits a moment for a frozen range. Returns false if the statement must be refused instead.
    async fn hold(&self, since: Instant) -> bool {
        let has_time = since.elapsed() < self.view.config.quorum.timeout && !self.is_stopping();
        if has_time {
            sleep(HOLD_POLL).await;
        }
        has_time
    }

    /// Runs a statement on named partitions. Returns `None` if the node stops first.
    pub(crate) async fn route(&self, txn: NewTxn, options: QuorumOptions) -> Option<(Answer, Option<Box<TxnTrace>>)> {
        let began = Instant::now();
        let mut routed = match options.form {
            Form::Logged => Routed::logged(txn.keys.clone(), txn.body.clone()),
            _ => Routed::new(txn.keys.clone(), txn.body.clone(), txn.kind == TxnKind::Write),
        };
        let mut has_written = false;
        loop {
            let leg = routed.next_leg(&self.routes());
            let (answer, txn_trace) = match leg {
                Leg::Wait if self.hold(began).await => continue,
                Leg::Wait => (Answer::Quorum(Err(unavailable(FROZEN.to_owned()))), None),
                Leg::Answer(result) => (Answer::Quorum(Ok(result)), None),
                Leg::Accord(body) => {
                    self.handle().capacity.take();
                    self.transact_with_views(NewTxn { body, quorum: None, ..txn.clone() }).await?
                }
                Leg::Quorum(body) => {
                    let (sender, receiver) = oneshot::channel();
                    self.quorum.run(NewTxn { body, ..txn.clone() }, options, |result| drop(sender.send(result)));
                    match receiver.await.ok()? {
                        Ok(_) if !routed.is_done() => {
                            has_written = true;
                            continue;
                        }
                        Err(_) if routed.retries(&self.routes()) => continue,
                        result => (Answer::Quorum(result), None),
                    }
                }
            };
            // Every other error would tell the client that nothing was written.
            if has_written && let Some(why) = failure_of(&answer) {
                let text = format!("outcome unknown: the statement is applied to only some of its partitions: {why}");
                return Some((Answer::Quorum(Err(Error::WriteTimeout(text))), None));
            }
            return Some((answer, txn_trace));
        }
    }

    /// Lists partitions, and with a `body` reads them.
    pub(crate) async fn route_list(&self, list: ListKeys, body: Option<Blob>, options: QuorumOptions) -> Listed {
        let began = Instant::now();
        let mut routed = RoutedList::new(list);
        loop {
            let leg = routed.next_leg(&self.routes());
            match leg {
                ListLeg::Done(found) => return Ok(found),
                ListLeg::Wait if self.hold(began).await => {}
                ListLeg::Wait => return Err(unavailable(FROZEN.to_owned())),
                ListLeg::Accord(part) => routed.on_read(self.list_converted(part, body.clone()).await?),
                ListLeg::Quorum(part) => {
                    let (sender, receiver) = oneshot::channel();
                    self.quorum.list(part, body.clone(), options, Box::new(|read| drop(sender.send(read))));
                    match listed(receiver).await {
                        // A replica does not answer a listing that it refuses, so the first failure takes one timeout.
                        Err(_)
                            if began.elapsed() < 2 * self.view.config.quorum.timeout
                                && routed.retries(&self.routes()) => {}
                        read => routed.on_read(read?),
                    }
                }
            }
        }
    }

    async fn list_converted(&self, list: ListKeys, body: Option<Blob>) -> Listed {
        let error_of = |(reason, text)| match reason {
            Reason::Overloaded => Error::Overloaded(text),
            Reason::Stopping => Error::Stopping(text),
            _ => unavailable(text),
        };
        let (sender, receiver) = oneshot::channel();
        self.list_keys(list, body, Box::new(move |read: cql_server::Listed| drop(sender.send(read.map_err(error_of)))));
        listed(receiver).await
    }
}
