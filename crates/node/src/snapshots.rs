//! Performs the effects of the `snapshot` crate, through the rounds of the feed.

pub(crate) mod pins;

use crate::feeds::{self, Feeds};
use crate::lock::lock;
use cql_server::Error;
use protocol::message::SnapshotScope;
use protocol::{Hlc, NodeSet};
use snapshot::{Operation, Renewals, Request, Response};
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::mpsc::unbounded_channel;
use tokio::time::timeout;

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
        let view = &self.feeds.view;
        if let Some((_, text)) = view.detection.refusal() {
            return Err(Error::Stopping(text));
        }
        let now = view.time.now().mono;
        let mut holders = NodeSet::new();
        match &request {
            Request::Read(point, scope, _) if point.id.is_moment() => {
                let group = match scope {
                    SnapshotScope::Keys(keys) => keys.first().map_or(0, |key| key.routing.group),
                    SnapshotScope::Range(list) => list.range.group,
                };
                holders = lock(&view.moments).holders(group, point.at);
            }
            Request::Resume(id, _) if id.is_moment() => {
                let idle_max = feeds::micros(view.reloaded.load().snapshots.idle_max);
                lock(&view.moments).keep(Hlc(id.number), now + idle_max);
            }
            _ => {}
        }
        let operation = Operation::new(request, now, &mut self.renewals.borrow_mut()).at_holders(holders);
        Ok(feeds::run(&self.feeds, operation).await??)
    }
}

/// Prepares the moments of local reads, until the task is cancelled.
pub(crate) async fn keep_moments(feeds: Rc<Feeds>) {
    let moments = &feeds.view.moments;
    let interval = Duration::from_micros(lock(moments).interval().0);
    let (mailbox, mut replies) = unbounded_channel();
    let mut schema_version = 0;
    loop {
        let reply = timeout(interval, replies.recv()).await;
        let mut moments = lock(moments);
        if let Ok(Some((from, reply))) = reply {
            moments.take(from, reply);
        }
        let schema = feeds.schema.current();
        if std::mem::replace(&mut schema_version, schema.version) != schema.version {
            moments.retain_tables(|table| schema.is_transactional(table));
        }
        if moments.is_idle() {
            continue;
        }
        let sends = feeds.with_env(|env, _| moments.advance(env)).1;
        feeds.close_rounds(&mailbox, |id| !moments.awaits(id));
        drop(moments);
        feeds.send(sends, &mailbox);
    }
}
