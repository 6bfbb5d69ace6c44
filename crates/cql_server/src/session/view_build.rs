//! Makes CREATE MATERIALIZED VIEW and CREATE UNIQUE INDEX wait for a short build, so that a script can go on.

use super::Session;
use crate::backend::NewTxn;
use crate::error::Error;
use crate::reply::Reply;
use crate::server::Server;
use cql_txn::roles::{Need, Permission, Resource};
use cql_txn::{Build, Ddl, Outcome, TxnResult};
use std::rc::Rc;
use std::time::Duration;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep};

/// Most drivers give up after ten seconds.
const WAIT_MAX: Duration = Duration::from_secs(6);
const POLL_PERIOD: Duration = Duration::from_millis(10);

impl Session {
    /// Whether the client may see the values of a table.
    pub(super) fn may_read(&self, keyspace: &str, table: &str) -> bool {
        let need = Need::new(Permission::Select, &Resource::Table(keyspace.to_owned(), table.to_owned()));
        self.user.as_ref().is_none_or(|user| user.rights().check(&need).is_ok())
    }

    /// Submits `txn`, which creates a view of the table `base`.
    pub(super) fn create_view(&self, ddl: &Ddl, keyspace: &str, base: &str, mut reply: Reply, txn: NewTxn) {
        let waiting = Waiting {
            server: Rc::clone(&self.server),
            ddl: ddl.clone(),
            keyspace: keyspace.to_owned(),
            may_read: self.may_read(keyspace, base),
        };
        reply.origin().submit(txn, move |answer, txn_trace| match reply.record(answer, txn_trace) {
            Ok(result) => drop(spawn_local(waiting.answer(reply, result))),
            Err(error) => reply.deliver_error(&error),
        });
    }
}

struct Waiting {
    server: Rc<Server>,
    ddl: Ddl,
    keyspace: String,
    may_read: bool,
}

impl Waiting {
    async fn answer(self, mut reply: Reply, mut result: TxnResult) {
        let Outcome::Schema(_, version) = &mut result.outcome else { return reply.deliver_result(result) };
        let deadline = Instant::now() + WAIT_MAX;
        while Instant::now() < deadline && !self.server.is_stopping() {
            let schema = self.server.backend().ordinary_schema();
            match self.ddl.created_view(&schema).and_then(|table| Some((table.view()?, table.build()))) {
                _ if schema.version < *version => {}
                Some((view, Build::Failed(why))) => {
                    let why = if self.may_read {
                        &why
                    } else {
                        "a role that may read the table finds the reason in accord.view_builds"
                    };
                    let title = view.title(&self.keyspace);
                    let message =
                        format!("{title} could not be built: {why}; correct the rows and create it again, or drop it");
                    return reply.deliver_error(&Error::Invalid(message));
                }
                Some((_, build)) if build.is_active() => {}
                _ => {
                    // The other nodes must know that it is built.
                    *version = schema.version;
                    return reply.deliver_result(result);
                }
            }
            sleep(POLL_PERIOD).await;
        }
        reply.warn(
            "the build goes on in the background and may still fail; do not rely on the view or index until \
                    accord.view_builds shows that it is done"
                .to_owned(),
        );
        reply.deliver_result(result);
    }
}
