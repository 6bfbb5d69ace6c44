//! Performs the effects of the `snapshot` crate.

pub(crate) mod pins;

use crate::clock::micros;
use crate::lock::lock;
use crate::rounds::{Exchange, Rounds};
use crate::schema::board::SchemaBoard;
use cluster::Metadata;
use cql_server::Error;
use feed::Env;
use protocol::message::{Reply, SnapshotScope};
use protocol::{Hlc, Micros, NoHooks, NodeId, NodeSet};
use snapshot::{Operation, Renewals, Request, Response};
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::mpsc::unbounded_channel;
use tokio::time::timeout;

/// Coordinates the snapshots of this node's clients. The client port limits the number of requests.
pub(crate) struct Snapshots {
    rounds: Rc<Rounds>,
    renewals: RefCell<Renewals>,
}

impl Snapshots {
    pub(crate) fn new(rounds: Rc<Rounds>) -> Self {
        Self { rounds, renewals: RefCell::default() }
    }

    pub(crate) async fn serve(&self, request: Request) -> Result<Response, Error> {
        let view = &self.rounds.view;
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
                let idle_max = micros(view.reloaded.load().snapshots.idle_max);
                lock(&view.moments).keep(Hlc(id.number), now + idle_max);
            }
            _ => {}
        }
        let operation = Operation::new(request, now, &mut self.renewals.borrow_mut()).at_holders(holders);
        Ok(self.rounds.run(operation).await?)
    }
}

impl Exchange for Operation {
    type Output = Result<Response, snapshot::Error>;

    fn take(&mut self, from: NodeId, reply: Reply) {
        Self::take(self, from, reply);
    }

    fn due(&self, now: Micros) -> Micros {
        Self::due(self, now)
    }

    fn advance(&mut self, env: &mut Env<'_, NoHooks>, _: &Metadata) -> Option<Self::Output> {
        Self::advance(self, env)
    }
}

/// Prepares the moments of local reads, until the task is cancelled.
pub(crate) async fn keep_moments(rounds: Rc<Rounds>, schema: Rc<SchemaBoard>) {
    let moments = &rounds.view.moments;
    let interval = Duration::from_micros(lock(moments).interval().0);
    let (mailbox, mut replies) = unbounded_channel();
    let mut schema_version = 0;
    loop {
        let reply = timeout(interval, replies.recv()).await;
        let mut moments = lock(moments);
        if let Ok(Some((from, reply))) = reply {
            moments.take(from, reply);
        }
        let schema = schema.current();
        if std::mem::replace(&mut schema_version, schema.version) != schema.version {
            moments.retain_tables(|table| schema.is_transactional(table));
        }
        if moments.is_idle() {
            continue;
        }
        let sends = rounds.with_env(|env, _| moments.advance(env)).1;
        rounds.close_rounds(&mailbox, |id| !moments.awaits(id));
        drop(moments);
        rounds.send(sends, &mailbox);
    }
}
