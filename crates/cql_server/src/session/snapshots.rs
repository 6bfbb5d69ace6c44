//! Serves USING SNAPSHOT, read-only transactions and CANCEL SNAPSHOT.

use super::{Attempt, Halt};
use crate::error::Error;
use crate::reply::{Reply, ReplyOptions};
use crate::request::Parameters;
use crate::snapshots::{self, Opening, SnapshotUse, Source};
use crate::statement::{Plan, Statement};
use cql_txn::ast::Control;
use cql_txn::roles::Rights;
use cql_txn::{Action, Keyspace, Outcome, Prepared, Schema, Table, Value};
use protocol::message::{SnapshotLoss, SnapshotOrigin};
use protocol::{TableId, TxnKind};
use snapshot::{Draft, Recent, Request, Response, Token};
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

/// Fails unless the statement gives the answer that it would have given when the snapshot began.
fn check_tables(
    token: &Token,
    statement: &Statement,
    prepared: &Prepared,
    schema: &Schema,
    used: impl Fn(TableId) -> bool,
) -> Result<(), snapshot::Error> {
    let mut earlier: Option<Schema> = None;
    for (keyspace, table) in schema.tables().filter(|(_, table)| used(table.id)) {
        let added = token.check(keyspace, table)?;
        if !added.is_empty() {
            let keyspaces = &mut earlier.get_or_insert_with(|| schema.clone()).keyspaces;
            keyspaces[&keyspace.name].tables[&table.name].columns.retain(|column| !added.contains(&column.id));
        }
    }
    match earlier {
        Some(earlier) if reads_added_column(statement, prepared, &earlier) => {
            Err(snapshot::Error::Lost(SnapshotLoss::TableChanged))
        }
        _ => Ok(()),
    }
}

/// Whether the statement names a column that the `earlier` schema lacks, or selects it with `*`.
fn reads_added_column(statement: &Statement, prepared: &Prepared, earlier: &Schema) -> bool {
    let names = |prepared: &Prepared| {
        Vec::from_iter(prepared.result_columns().unwrap_or_default().iter().map(|column| column.name.clone()))
    };
    let parsed = cql_txn::parse(statement.text());
    let Ok(before) = parsed.and_then(|parsed| cql_txn::prepare(&parsed, earlier, statement.keyspace())) else {
        return true;
    };
    // The one column of SELECT JSON does not show what it contains.
    let now = names(prepared);
    names(&before) != now || (statement.selects_wildcard() && now == ["[json]"])
}

impl Attempt<'_> {
    /// The snapshot of a statement with USING SNAPSHOT, or of one in a read-only transaction.
    #[cold]
    pub(super) fn snapshot_for(
        &self,
        statement: &Statement,
        prepared: &Prepared,
        schema: &Schema,
        parameters: &Parameters<'_>,
    ) -> Result<Rc<SnapshotUse>, Halt> {
        if *prepared.action() != Action::Txn || prepared.accesses().iter().any(|access| access.is_written) {
            return Err(only_reads().into());
        }
        let tables = prepared.snapshot_tables()?;
        let is_used = |id| tables.iter().any(|(table, _)| *table == id);
        let sent = parameters.quorum.timestamp;
        let server = Rc::clone(&self.server);
        let of_transaction = parameters.transaction.map(token_of).transpose()?;
        let of_page = parameters.page.state.map(token_of).transpose()?;
        if of_transaction.is_some() && of_page.is_some() && of_transaction != of_page {
            return Err(Error::Invalid("the paging state belongs to the snapshot of another transaction".into()).into());
        }
        let recent = if of_transaction.is_none() { self.recent_moment(statement, parameters) } else { None };
        let Some(token) = of_transaction.or(of_page) else {
            let named = parameters.names.as_ref().map(|names| statement.in_marker_order(names, &parameters.values));
            let named = named.transpose()?;
            let values = named.as_ref().unwrap_or(&parameters.values);
            let opening = self.opening(statement, values, sent, schema, |_, table| is_used(table.id));
            let new = SnapshotUse::new(server, opening, false);
            if statement.local_read.is_some() {
                return Ok(Rc::new(new.preferring(recent, Source::Transaction)));
            }
            // Between regions, the two rounds that open a snapshot cost more than a read that may be wasted.
            let is_distant = self.server.backend().peers().has_distant_peers();
            return Ok(Rc::new(if is_distant { new.preferring(None, Source::Partition) } else { new }));
        };
        token.check_role(self.snapshot_rights())?;
        let checked = check_tables(&token, statement, prepared, schema, is_used);
        if checked.is_err() && token.schema_version() > Some(schema.version) {
            return Err(self.stale_schema());
        }
        snapshots::resume(&server, &token, sent);
        let held = SnapshotUse::held(server, token, parameters.transaction.is_some());
        checked.map_err(Error::from).inspect_err(|error| held.on_error(error))?;
        Ok(Rc::new(held))
    }

    fn recent_moment(&self, statement: &Statement, parameters: &Parameters<'_>) -> Option<Recent> {
        let local_read = statement.local_read.as_ref()?;
        self.server
            .backend()
            .snapshots()?
            .recent_moment(&local_read.wanted, local_read.within(parameters.quorum.consistency)?)
    }

    /// The moment of a SELECT without USING SNAPSHOT, which its table's option allows. Such a statement promises no
    /// snapshot, so it reads the latest rows whenever a moment fails.
    pub(super) fn moment_for(
        &self,
        statement: &Statement,
        prepared: &Prepared,
        schema: &Schema,
        parameters: &Parameters<'_>,
    ) -> Result<Option<Rc<SnapshotUse>>, Error> {
        let recent = self.recent_moment(statement, parameters);
        let token = parameters.page.state.and_then(Token::decode).map(|(token, _)| token);
        let token = token.filter(|token| token.point.id.is_moment());
        if token.is_none() && (recent.is_none() || parameters.page.state.is_some()) {
            return Ok(None);
        }
        let tables = prepared.snapshot_tables()?;
        let is_used = |id| tables.iter().any(|(table, _)| *table == id);
        let server = Rc::clone(&self.server);
        let Some(token) = token else {
            let opening = self.opening(statement, &[], None, schema, |_, table| is_used(table.id));
            return Ok(Some(Rc::new(SnapshotUse::new(server, opening, false).preferring(recent, Source::Latest))));
        };
        let checked = check_tables(&token, statement, prepared, schema, is_used);
        let held = SnapshotUse::held(server, token, false).or_latest();
        if let Err(error) = checked {
            held.falls_back(&error.into());
        }
        Ok(Some(Rc::new(held)))
    }

    /// Turns the `error` of a statement that cannot be prepared into the loss of its snapshot, if the schema has changed
    /// since that began. The statement may have been valid then.
    #[cold]
    pub(super) fn blame_schema(&self, error: Error, parameters: &Parameters<'_>, schema: &Schema) -> Error {
        let cause = match &error {
            Error::Invalid(cause) => cause,
            // The first attempt goes on to refresh the schema.
            Error::Missing(cause) if self.history.renewed.is_some() => cause,
            _ => return error,
        };
        let Some((token, _)) = parameters.transaction.or(parameters.page.state).and_then(Token::decode) else {
            return error;
        };
        let is_own = token.check_role(self.snapshot_rights()).is_ok();
        if !is_own || token.schema_version().is_none_or(|version| version >= schema.version) {
            return error;
        }
        let lost = Error::from(snapshot::Error::NoLongerValid(cause.clone()));
        SnapshotUse::held(Rc::clone(&self.server), token, parameters.transaction.is_some()).on_error(&lost);
        lost
    }

    /// A new snapshot of the wanted tables, for a request with the timestamp `sent`.
    fn opening(
        &self,
        statement: &Statement,
        values: &[Value<'_>],
        sent: Option<i64>,
        schema: &Schema,
        is_wanted: impl Fn(&Keyspace, &Table) -> bool,
    ) -> Opening {
        let rights = self.snapshot_rights();
        let actor = rights.map(Rights::actor);
        let digest = u128::from_be_bytes(statement.id_with(values, actor)) as u64;
        let origin = SnapshotOrigin { role_id: actor.map(|actor| actor.id), digest, sent };
        Opening {
            draft: Draft::new(schema, rights, is_wanted, u128::from_be_bytes(self.server.moment().random)),
            role: self.role_name(),
            origin: Some(origin),
        }
    }

    fn snapshot_rights(&self) -> Option<&Rights> {
        self.session.user.as_ref().map(|user| &**user.rights())
    }

    fn role_name(&self) -> Option<String> {
        self.session.user.as_ref().map(|user| user.rights().actor().name.clone())
    }

    pub(super) fn start_read_only(
        &mut self,
        statement: &Arc<Statement>,
        sent: Option<i64>,
        reply_options: ReplyOptions,
    ) -> Result<(), Halt> {
        if !self.is_schema_current {
            return Err(self.stale_schema());
        }
        let is_readable =
            |keyspace: &Keyspace, table: &Table| Draft::is_readable(self.snapshot_rights(), keyspace, table);
        let opening = self.opening(statement, &[], sent, &self.server.backend().schema(), is_readable);
        let snapshot = Rc::new(SnapshotUse::new(Rc::clone(&self.server), opening, true));
        let mut reply = self.reply(statement, reply_options, TxnKind::Read, 0)?;
        reply.snapshot = Some(Rc::clone(&snapshot));
        drop(spawn_local(async move { conclude(reply, snapshot.point().await.map(drop)) }));
        Ok(())
    }

    /// Runs a statement that has come with the `state` of a read-only transaction, and reads no table.
    pub(super) fn end_read_only(
        &mut self,
        statement: &Arc<Statement>,
        state: &[u8],
        sent: Option<i64>,
        reply_options: ReplyOptions,
    ) -> Result<(), Halt> {
        match statement.plan() {
            Plan::Control(Control::Commit | Control::Rollback) => {}
            Plan::Control(Control::Start | Control::StartReadOnly) => {
                return Err(super::interactive::already_open().into());
            }
            _ => return Err(only_reads().into()),
        }
        let token = token_of(state)?;
        let request = Request::Release(token.point.id);
        let reply = self.reply(statement, reply_options, TxnKind::Read, 0)?;
        // The transaction may have had no statement.
        snapshots::resume(&self.server, &token, sent);
        let server = Rc::clone(&self.server);
        drop(spawn_local(async move {
            // What the client has read is right in any case, and a snapshot that is not released expires.
            let _ = snapshots::ask(&server, request).await;
            reply.deliver_outcome(Outcome::Void);
        }));
        Ok(())
    }

    pub(super) fn cancel_snapshot(
        &mut self,
        number: u64,
        statement: &Arc<Statement>,
        reply_options: ReplyOptions,
    ) -> Result<(), Halt> {
        let is_superuser = self.session.user.as_ref().is_none_or(|user| user.rights().is_superuser());
        let request = Request::Cancel(number, self.role_name().filter(|_| !is_superuser));
        let reply = self.reply(statement, reply_options, TxnKind::Read, 0)?;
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
