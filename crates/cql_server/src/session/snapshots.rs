//! Serves USING SNAPSHOT, read-only transactions and CANCEL SNAPSHOT.

use super::Session;
use crate::error::Error;
use crate::reply::{Reply, ReplyOptions};
use crate::request::Parameters;
use crate::snapshots::{self, SnapshotUse};
use crate::statement::{Plan, Statement};
use cql_txn::ast::Control;
use cql_txn::{Action, Outcome, Prepared};
use protocol::{ClusterVersion, TxnKind};
use snapshot::{Request, Response, Token};
use std::rc::Rc;
use std::sync::Arc;
use tokio::task::spawn_local;

/// Whether `state` is that of a read-only transaction, in which `statement` runs as it would outside.
pub(super) fn reads_in_transaction(statement: &Statement, state: &[u8]) -> bool {
    Token::starts(state) && matches!(statement.plan(), Plan::Language(_))
}

fn only_reads() -> Error {
    Error::Invalid("a READ ONLY transaction can only read; end it with COMMIT first".into())
}

fn token_of(state: &[u8]) -> Result<Token, Error> {
    let why = "the state of the snapshot is damaged; send the paging state and accord.transaction as the last response had them";
    Token::decode(state).map(|(token, _)| token).ok_or_else(|| Error::Invalid(why.into()))
}

fn conclude(reply: Reply, result: Result<(), Error>) {
    match result {
        Ok(()) => reply.deliver_outcome(Outcome::Void),
        Err(error) => reply.deliver_error(&error),
    }
}

impl Session {
    /// The snapshot of a statement with USING SNAPSHOT, or of one in a read-only transaction.
    #[cold]
    pub(super) fn snapshot_for(
        &self,
        prepared: &Prepared,
        parameters: &Parameters<'_>,
    ) -> Result<Rc<SnapshotUse>, Error> {
        if *prepared.action() != Action::Txn || prepared.accesses().iter().any(|access| access.is_written) {
            return Err(only_reads());
        }
        let tables = prepared.snapshot_tables()?;
        let server = Rc::clone(&self.server);
        let of_transaction = parameters.transaction.map(token_of).transpose()?;
        let of_page = parameters.page.state.map(token_of).transpose()?;
        if of_transaction.is_some() && of_page.is_some() && of_transaction != of_page {
            return Err(Error::Invalid("the paging state belongs to the snapshot of another transaction".into()));
        }
        self.check_snapshot_version()?;
        let Some(token) = of_transaction.or(of_page) else {
            return Ok(Rc::new(SnapshotUse::new(server, tables, self.role_name(), false)));
        };
        let checked = tables.into_iter().try_for_each(|(table, group)| token.check(table, group));
        let held = SnapshotUse::held(server, token, parameters.transaction.is_some());
        checked.map_err(Error::from).inspect_err(|error| held.on_error(error))?;
        Ok(Rc::new(held))
    }

    fn role_name(&self) -> Option<String> {
        self.user.as_ref().map(|user| user.rights().actor().name.clone())
    }

    fn check_snapshot_version(&self) -> Result<(), Error> {
        if self.server.backend().cluster_version() < ClusterVersion::V5 {
            return Err(Error::Invalid(format!(
                "a snapshot requires cluster version 5; {}",
                ClusterVersion::HOW_TO_RAISE
            )));
        }
        Ok(())
    }

    pub(super) fn start_read_only(&self, statement: &Arc<Statement>, manner: ReplyOptions) -> Result<(), Error> {
        self.check_snapshot_version()?;
        if !self.is_schema_current {
            return Err(self.stale_schema());
        }
        let tables = Token::readable_tables(&self.server.backend().schema());
        let snapshot = Rc::new(SnapshotUse::new(Rc::clone(&self.server), tables, self.role_name(), true));
        let mut reply = self.reply(statement, manner, TxnKind::Read, 0)?;
        reply.snapshot = Some(Rc::clone(&snapshot));
        drop(spawn_local(async move { conclude(reply, snapshot.point().await.map(drop)) }));
        Ok(())
    }

    /// Runs a statement that has come with the `state` of a read-only transaction, and reads no table.
    pub(super) fn end_read_only(
        &self,
        statement: &Arc<Statement>,
        state: &[u8],
        manner: ReplyOptions,
    ) -> Result<(), Error> {
        match statement.plan() {
            Plan::Control(Control::Commit | Control::Rollback) => {}
            Plan::Control(Control::Start | Control::StartReadOnly) => return Err(super::interactive::already_open()),
            _ => return Err(only_reads()),
        }
        self.check_snapshot_version()?;
        let request = Request::Release(token_of(state)?.point.id);
        let reply = self.reply(statement, manner, TxnKind::Read, 0)?;
        let server = Rc::clone(&self.server);
        drop(spawn_local(async move {
            // What the client has read is right in any case, and a snapshot that is not released expires.
            let _ = snapshots::ask(&server, request).await;
            reply.deliver_outcome(Outcome::Void);
        }));
        Ok(())
    }

    pub(super) fn cancel_snapshot(
        &self,
        number: u64,
        statement: &Arc<Statement>,
        manner: ReplyOptions,
    ) -> Result<(), Error> {
        self.check_snapshot_version()?;
        let is_superuser = self.user.as_ref().is_none_or(|user| user.rights().is_superuser());
        let request = Request::Cancel(number, self.role_name().filter(|_| !is_superuser));
        let reply = self.reply(statement, manner, TxnKind::Read, 0)?;
        let server = Rc::clone(&self.server);
        drop(spawn_local(async move {
            let owner = if is_superuser { "" } else { " of this role" };
            let result = snapshots::ask(&server, request).await.and_then(|response| match response {
                Response::Ended(true) => Ok(()),
                _ => Err(Error::Invalid(format!(
                    "no open snapshot{owner} has the id '{number:016x}'; accord.snapshots lists them"
                ))),
            });
            conclude(reply, result);
        }));
        Ok(())
    }
}
