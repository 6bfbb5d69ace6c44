//! Makes a statement on views, unique indexes or row images wait for its build or fence, so that a script can go on.
//! Tells a client why a build has failed.
//!
//! A unique index and row images promise something about later writes, so their statements succeed only once that holds.
//! A view that is not built refuses every read, so its statement may end before the build, as in Cassandra.

use super::Attempt;
use crate::backend::NewTxn;
use crate::error::Error;
use crate::limits::reservation::result_of;
use crate::local_reply::LocalReply;
use crate::reply::Reply;
use crate::server::Server;
use crate::system::{Filter, VirtualRead, view_builds};
use cql_txn::program::{duplicates_in, read_duplicates};
use cql_txn::roles::{Need, Permission, Resource};
use cql_txn::{Bound, Build, Change, ChangeKind, Ddl, Keyspace, Outcome, Pause, Schema, Table, TxnResult, ViewChange};
use protocol::Blob;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep, timeout_at};

/// Most drivers time out after ten seconds.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(6);
pub(super) const POLL_PERIOD: Duration = Duration::from_millis(10);
const BUILD_GOES_ON: &str = "the build goes on in the background and may still fail; the view can be read once \
                             accord.view_builds shows that it is done";
const INDEX_IS_NOT_BUILT: &str = "the unique index is not built yet, so values may still repeat; its build goes on and may \
     fail: repeat the statement with IF NOT EXISTS to wait on, or follow it in accord.view_builds";
const INDEX_IS_DROPPED: &str = "the unique index was dropped before it was built; create it again";
const IMAGES_ARE_MISSING: &str =
    "writes may lack row images until enough replicas are up; repeat the statement to wait on";

/// `accord.view_builds` must answer although the replicas of an index are down.
pub(super) const REASON_WAIT: Duration = Duration::from_secs(2);

/// The result of `read`, unless it fails or takes too long.
pub(super) async fn read_until(server: &Server, read: Option<Bound>, deadline: Instant) -> Option<Blob> {
    let read = read.filter(|_| Instant::now() < deadline)?;
    let (sender, receiver) = oneshot::channel();
    server.backend().submit(NewTxn::of(read, false), Box::new(move |answer, _| drop(sender.send(answer))));
    result_of(&timeout_at(deadline, receiver).await.ok()?.ok()?).cloned()
}

/// Why the build of `view` has failed, with the values that the schema leaves out. Returns `None` if it has not.
async fn whole_reason(
    server: &Server,
    schema: &Schema,
    keyspace: &Keyspace,
    view: &Table,
    deadline: Instant,
) -> Option<String> {
    let build = view.build();
    let Build::Failed(why) = &build else { return None };
    if !build.is_redacted() {
        return Some(why.clone());
    }
    let result = read_until(server, read_duplicates(schema, keyspace, view).ok(), deadline).await;
    let duplicates = result.as_ref().and_then(duplicates_in);
    Some(duplicates.unwrap_or_else(|| format!("{why}, which a new build will name")))
}

/// The name of the unique index that `ddl` creates, and whether the statement lets it have another.
fn created_index(ddl: &Ddl) -> Option<(&str, bool)> {
    let Ddl::View { change: ViewChange::Create { view, may_rename, .. }, .. } = ddl else { return None };
    view.view().filter(|view| view.is_unique()).map(|index| (index.name, *may_rename))
}

/// Whether `ddl` creates a unique index that is being built in `schema`.
fn repeats_build(ddl: &Ddl, schema: &Schema) -> bool {
    let Some((name, may_rename)) = created_index(ddl) else { return false };
    let building = ddl.created_view(schema).filter(|twin| twin.build().is_active()).and_then(Table::view);
    building.is_some_and(|twin| may_rename || twin.name == name)
}

impl Attempt<'_> {
    /// Answers a read of `accord.view_builds`.
    pub(super) fn read_view_builds(&self, reply: LocalReply, wanted: Filter) -> Result<(), Error> {
        let server = Rc::clone(&self.server);
        let read = VirtualRead::new(server.admit(&self.outbox)?, reply, wanted);
        let schema = server.backend().schema();
        let may_read =
            Vec::from_iter(schema.views().map(|(keyspace, _, view)| self.may_read(&keyspace.name, view.base)));
        drop(spawn_local(async move {
            let deadline = Instant::now() + REASON_WAIT;
            let mut reasons = BTreeMap::new();
            for ((keyspace, table, _), may_read) in schema.views().zip(may_read) {
                if may_read && let Some(why) = whole_reason(&server, &schema, keyspace, table, deadline).await {
                    reasons.insert(table.id, why);
                }
            }
            read.deliver_cells(&view_builds::rows(&schema, &reasons));
        }));
        Ok(())
    }

    /// Whether the client may see the values of a table.
    pub(super) fn may_read(&self, keyspace: &str, table: &str) -> bool {
        let need = Need::new(Permission::Select, &Resource::Table(keyspace.to_owned(), table.to_owned()));
        self.session.user.as_ref().is_none_or(|user| user.rights().check(&need).is_ok())
    }

    /// Present if `ddl` may start a build or a fence.
    pub(super) fn follower_change(&self, ddl: &Ddl, schema: &Schema) -> Result<Option<Box<FollowerChange>>, Error> {
        let Some((keyspace, base)) = ddl.awaited_base(schema) else { return Ok(None) };
        if ddl.pauses_writes(schema)
            && let Some((required, alive)) = self.server.backend().peers().fence_shortfall(keyspace.group_of(base))
        {
            let message = format!(
                "too many replicas are down to drop a view or unique index without blocking writes: {required} are \
                 needed, and {alive} are up; nothing was written, and the statement is safe to retry"
            );
            return Err(Error::Unavailable { message, required: required as i32, alive: alive as i32 });
        }
        Ok(Some(Box::new(FollowerChange {
            server: Rc::clone(&self.server),
            ddl: ddl.clone(),
            keyspace: keyspace.name.clone(),
            base: base.name.clone(),
            may_read: self.may_read(&keyspace.name, &base.name),
            repeats_build: repeats_build(ddl, schema),
        })))
    }
}

pub(super) struct FollowerChange {
    server: Rc<Server>,
    ddl: Ddl,
    keyspace: String,
    base: String,
    may_read: bool,
    repeats_build: bool,
}

impl FollowerChange {
    pub(super) fn submit(self: Box<Self>, mut reply: Reply, txn: NewTxn) {
        reply.origin().submit(txn, move |answer, txn_trace| match reply.record(answer, txn_trace) {
            Ok(result) => drop(spawn_local(self.answer(reply, result))),
            Err(error) => reply.deliver_error(&error),
        });
    }

    async fn report_failure(&self, reply: Reply, schema: &Schema, table: &Table) {
        let title = table.view().map(|view| view.title(&self.keyspace)).unwrap_or_default();
        let error = |why: &str| {
            Error::Invalid(format!(
                "{title} could not be built: {why}; correct the rows and create it again, or drop it"
            ))
        };
        let redacted = error("a role that may read the table finds the reason in accord.view_builds");
        let keyspace = &schema.keyspaces[&self.keyspace];
        let deadline = Instant::now() + REASON_WAIT;
        if self.may_read
            && let Some(why) = whole_reason(&self.server, schema, keyspace, table, deadline).await
        {
            return reply.deliver_confidential_error(&error(&why), &redacted);
        }
        reply.deliver_error(&redacted);
    }

    async fn answer(self, mut reply: Reply, mut result: TxnResult) {
        let is_index = created_index(&self.ddl).is_some();
        // The statement has found its own index. It ends as the first one would have, also without IF NOT EXISTS.
        let found_at = match &result.outcome {
            Outcome::Schema(change, version) if change.kind == ChangeKind::Nothing => Some(*version),
            Outcome::Rejected(error) if error.message.ends_with("covers the same column already") => Some(0),
            _ => None,
        };
        if let Some(version) = found_at.filter(|_| self.repeats_build) {
            let change =
                Change { kind: ChangeKind::Updated, keyspace: self.keyspace.clone(), table: self.base.clone() };
            result.outcome = Outcome::Schema(change, version);
        }
        let Outcome::Schema(_, version) = &mut result.outcome else { return reply.deliver_result(result) };
        let deadline = Instant::now() + WAIT_MAX;
        while Instant::now() < deadline && !self.server.is_stopping() {
            let schema = self.server.backend().ordinary_schema();
            match self.ddl.created_view(&schema).map(|table| (table, table.build())) {
                _ if schema.version < *version => {}
                Some((table, Build::Failed(_))) => return self.report_failure(reply, &schema, table).await,
                Some((_, build)) if build.is_active() => {}
                None if is_index => return reply.deliver_error(&Error::Invalid(INDEX_IS_DROPPED.into())),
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
            _ if is_index => return reply.deliver_error(&Error::WriteTimeout(INDEX_IS_NOT_BUILT.into())),
            Ddl::AlterTable { .. } => return reply.deliver_error(&Error::WriteTimeout(IMAGES_ARE_MISSING.into())),
            Ddl::View { change: ViewChange::Create { .. }, .. } => BUILD_GOES_ON,
            _ => Pause::Drop.reason(),
        };
        reply.warn(warning.to_owned());
        reply.deliver_result(result);
    }
}
