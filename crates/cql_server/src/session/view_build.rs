//! Makes a statement on views, unique indexes or row images wait for its build or fence, so that a script can go on.

use super::Session;
use crate::backend::NewTxn;
use crate::error::Error;
use crate::guessing::safe_to_retry;
use crate::reply::Reply;
use crate::server::Server;
use cql_txn::roles::{Need, Permission, Resource};
use cql_txn::{Build, Ddl, Outcome, Pause, Schema, TxnResult, ViewChange};
use std::rc::Rc;
use std::time::Duration;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep};

/// Most drivers give up after ten seconds.
const WAIT_MAX: Duration = Duration::from_secs(6);
const POLL_PERIOD: Duration = Duration::from_millis(10);
const BUILD_GOES_ON: &str = "the build goes on in the background and may still fail; do not rely on the view or index \
                             until accord.view_builds shows that it is done";

impl Session {
    /// Whether the client may see the values of a table.
    pub(super) fn may_read(&self, keyspace: &str, table: &str) -> bool {
        let need = Need::new(Permission::Select, &Resource::Table(keyspace.to_owned(), table.to_owned()));
        self.user.as_ref().is_none_or(|user| user.rights().check(&need).is_ok())
    }

    /// Present if `ddl` may start a build or a fence.
    pub(super) fn follower_change(&self, ddl: &Ddl, schema: &Schema) -> Result<Option<Box<FollowerChange>>, Error> {
        let Some((keyspace, base)) = ddl.awaited_base(schema) else { return Ok(None) };
        if ddl.pauses_writes(schema) && !self.server.backend().can_fence(keyspace.group_of(base)) {
            return Err(safe_to_retry(
                "too many replicas are down to drop a view or unique index without blocking writes",
            ));
        }
        Ok(Some(Box::new(FollowerChange {
            server: Rc::clone(&self.server),
            ddl: ddl.clone(),
            keyspace: keyspace.name.clone(),
            base: base.name.clone(),
            may_read: self.may_read(&keyspace.name, &base.name),
        })))
    }
}

pub(super) struct FollowerChange {
    server: Rc<Server>,
    ddl: Ddl,
    keyspace: String,
    base: String,
    may_read: bool,
}

impl FollowerChange {
    pub(super) fn submit(self: Box<Self>, mut reply: Reply, txn: NewTxn) {
        reply.origin().submit(txn, move |answer, txn_trace| match reply.record(answer, txn_trace) {
            Ok(result) => drop(spawn_local(self.answer(reply, result))),
            Err(error) => reply.deliver_error(&error),
        });
    }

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
                _ if schema.table(&self.keyspace, &self.base).is_some_and(|base| base.fence().is_some()) => {}
                _ => {
                    // The other nodes must know that it is complete.
                    *version = schema.version;
                    return reply.deliver_result(result);
                }
            }
            sleep(POLL_PERIOD).await;
        }
        let warning = match self.ddl {
            Ddl::View { change: ViewChange::Create { .. }, .. } => BUILD_GOES_ON,
            Ddl::AlterTable { .. } => {
                "writes may lack row images until enough replicas are up; repeat the statement to wait"
            }
            _ => Pause::Drop.reason(),
        };
        reply.warn(warning.to_owned());
        reply.deliver_result(result);
    }
}
