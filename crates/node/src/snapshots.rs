//! Performs the effects of the `snapshot` crate, through the rounds of the feed.

use crate::LANGUAGE;
use crate::feeds::{self, Feeds};
use cql_server::{Answer, Error};
use protocol::{Blob, Hlc, NodeId, Semantics, TxnId, TxnKind, TxnShape, Waits, first_time_at};
use snapshot::{Operation, Renewals, Request, Response};
use std::cell::RefCell;
use std::rc::Rc;
use tokio::task::spawn_blocking;

/// Coordinates the snapshots of this node's clients. The client port limits the number of requests.
pub(crate) struct Snapshots {
    feeds: Rc<Feeds>,
    renewals: RefCell<Renewals>,
}

impl Snapshots {
    pub(crate) fn new(feeds: Rc<Feeds>) -> Self {
        Self { feeds, renewals: RefCell::default() }
    }

    pub(crate) async fn serve(&self, request: Request) -> Result<Response, Error> {
        if let Some((_, text)) = self.feeds.view.detection.refusal() {
            return Err(Error::Stopping(text));
        }
        let operation = Operation::new(request, self.feeds.view.time.now().mono, &mut self.renewals.borrow_mut());
        Ok(feeds::run(&self.feeds, operation).await??)
    }
}

/// Runs `body` on the data that `node` has read from the snapshot with the time `at`.
pub(crate) async fn execute(node: NodeId, at: Hlc, body: Blob, read: Result<Response, Error>) -> Result<Answer, Error> {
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
