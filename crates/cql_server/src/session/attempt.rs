//! One attempt to serve a request: its state, and the dispatch to the code for its kind.

use super::handshake::{Stage, put_supported};
use super::retry::{Deferral, History};
use super::{Regime, Session, Step, interactive, no_page, old_time, snapshots};
use crate::backend::SchemaState;
use crate::batch::Batch;
use crate::envelope::{Header, Prefix, opcode};
use crate::error::Error;
use crate::limits::load::Weight;
use crate::local_reply::LocalReply;
use crate::outbox::{Outbox, Subscriptions};
use crate::payload::RequestOptions;
use crate::reply::{Reply, ReplyOptions};
use crate::request::{Parameters, Request};
use crate::requests::Phase;
use crate::response::{Metadata, put_prepared, put_set_keyspace, put_void};
use crate::security::{login, role_statement};
use crate::server::Server;
use crate::statement::{Plan, Statement, Target};
use crate::statistics::Meter;
use crate::system::is_system_keyspace;
use access::Lapse;
use cql_txn::roles::RoleStatement;
use cql_txn::{Once, Schema, Storage, Value};
use protocol::TxnKind;
use std::rc::Rc;
use std::sync::Arc;

/// A statement of this estimated size counts with each request, which may be the last to hold it.
const HEAVY_STATEMENT_BYTES: usize = 16 << 10;

const EVENT_TYPES: &[&str] = &["TOPOLOGY_CHANGE", "STATUS_CHANGE", "SCHEMA_CHANGE"];

const SCHEMA_IS_UNCONFIRMED: &str = "this node reaches no majority of the schema's replicas, and may have missed a \
     change of the table's default TTL, constraints or other settings; use another node if there was one";

/// A request while the worker serves it. An attempt answers it, starts the work that will, or lets it wait for another.
pub(super) struct Attempt<'s> {
    pub(super) session: &'s mut Session,
    pub(super) server: Rc<Server>,
    pub(super) outbox: Rc<Outbox>,
    pub(super) history: History,
    pub(super) meter: Meter,
    /// Whether the schema that the attempt uses is known to be up to date.
    pub(super) is_schema_current: bool,
    /// Whether no quorum has confirmed that schema.
    is_schema_unconfirmed: bool,
    /// Whether the request is an EXECUTE, which a driver sends again after Unprepared.
    pub(super) is_execute: bool,
}

/// Why an attempt has not started its request.
pub(super) enum Halt {
    Failed(Error),
    /// The attempt has had no effect. Another follows once the request has what it needs.
    Waits(Deferral),
}

impl<E> From<E> for Halt
where
    Error: From<E>,
{
    fn from(error: E) -> Self {
        Self::Failed(Error::from(error))
    }
}

impl Halt {
    fn map_error(self, change: impl FnOnce(Error) -> Error) -> Self {
        match self {
            Self::Failed(error) => Self::Failed(change(error)),
            waits @ Self::Waits(_) => waits,
        }
    }
}

impl<'s> Attempt<'s> {
    #[inline]
    pub(super) fn new(session: &'s mut Session, history: History) -> Self {
        Self {
            server: Rc::clone(&session.server),
            outbox: Rc::clone(&session.outbox),
            history,
            meter: Meter::start(&session.server),
            is_schema_current: false,
            is_schema_unconfirmed: false,
            is_execute: false,
            session,
        }
    }

    /// Returns the error for the client, unless the request has been answered, has started or waits.
    pub(super) fn serve(&mut self, header: &Header, body: &[u8]) -> Result<Step, Error> {
        let halt = match self.decode_and_perform(header, body) {
            Ok(step) => return Ok(step),
            Err(halt) => self.doubting_schema(halt),
        };
        match halt {
            Halt::Waits(deferral) => self.wait(header, body, deferral).map(|()| Step::Continue),
            Halt::Failed(Error::Missing(text)) => Err(Error::Missing(self.server.backend().explain_missing(text))),
            Halt::Failed(error) => Err(error),
        }
    }

    /// An unknown name is final only after a refresh of the schema, because the node may have missed a DDL statement.
    pub(super) fn doubting_schema(&self, halt: Halt) -> Halt {
        match halt {
            Halt::Failed(Error::Missing(_)) if self.history.renewed.is_none() => Halt::Waits(Deferral::Schema),
            halt => halt,
        }
    }

    fn decode_and_perform(&mut self, header: &Header, body: &[u8]) -> Result<Step, Halt> {
        if let Some(error) = self.history.progress.as_mut().and_then(|progress| progress.failure.take()) {
            return Err(Halt::Failed(error));
        }
        let (request, asked) = Request::decode(header, body)?;
        self.perform(header.stream, request, asked)
    }

    /// Returns the node's schema and records whether it is current. The flag is read first, because a refresh that
    /// finished between the two reads would otherwise mark a stale schema as current.
    fn schema(&mut self) -> Arc<Schema> {
        let state = if self.history.renewed == Some(true) {
            SchemaState::Current
        } else {
            self.server.backend().schema_state()
        };
        self.is_schema_current = state != SchemaState::Stale;
        self.is_schema_unconfirmed = state == SchemaState::Unconfirmed;
        self.server.backend().schema()
    }

    fn target<'a>(&self, schema: &'a Schema) -> Target<'a> {
        Target { schema, version: self.server.backend().cluster_version() }
    }

    fn perform(&mut self, stream: i16, request: Request<'_>, asked: RequestOptions) -> Result<Step, Halt> {
        if !matches!(request, Request::Options) {
            self.admit_anonymous()?;
        }
        match request {
            Request::Options => self.outbox.send(stream, opcode::SUPPORTED, Prefix::NONE, put_supported),
            Request::Startup(options) => return Ok(self.session.start(stream, &options)?),
            Request::AuthResponse(token) => self.session.begin_login(stream, token)?,
            _ if !self.session.is_open() => return Err(self.session.too_early().into()),
            Request::Extension(request) => self.relay(stream, request)?,
            _ if matches!(self.session.stage, Stage::Keyed(_)) => {
                return Err(
                    Error::Protocol("this connection has not logged in, and serves only a client key".into()).into()
                );
            }
            Request::Register(types) => self.register(stream, &types)?,
            Request::Query { text, parameters } => self.query(stream, text, &parameters, asked)?,
            Request::Prepare { text, keyspace } => self.prepare(stream, text, keyspace, asked)?,
            Request::Execute { id, result_metadata_id, parameters } => {
                self.is_execute = true;
                let schema = self.schema();
                let target = self.target(&schema);
                let statement = match self.ready_statement(target)? {
                    Some(statement) => statement,
                    None => self
                        .prepared_statement(id, target)
                        .map_err(|halt| halt.map_error(|error| self.blame_schema(error, &parameters, &schema)))?,
                };
                let metadata =
                    self.session.metadata.for_execute(&statement, result_metadata_id, parameters.skip_metadata)?;
                let reply_options = ReplyOptions { stream, metadata, asked };
                self.run_measured(&statement, &schema, &parameters, reply_options)?;
            }
            Request::Batch(batch) => self.batch(stream, &batch, asked)?,
        }
        Ok(Step::Continue)
    }

    /// Checks that the client's login is still valid and that it may run `statement`. Every execution passes here,
    /// including each page and statements that another role prepared.
    pub(super) fn authorize(&mut self, statement: &Statement) -> Result<(), Error> {
        self.revalidate()?;
        let Some(user) = &self.session.user else { return Ok(()) };
        statement.needs().iter().try_for_each(|need| user.rights().check(need))?;
        crate::security::hardened::authorize(statement, user.rights(), self.server.backend())
    }

    pub(super) fn revalidate(&mut self) -> Result<(), Error> {
        let (Some(access), Some(user)) = (&self.server.security().access, &mut self.session.user) else {
            return Ok(());
        };
        access.roles.revalidate(user).map_err(|lapse| {
            self.session.is_replaced = lapse == Lapse::Replaced;
            login::lapsed(&self.server, user.rights().actor(), lapse)
        })
    }

    fn register(&self, stream: i16, types: &[&str]) -> Result<(), Error> {
        if let Some(unknown) = types.iter().find(|name| !EVENT_TYPES.contains(*name)) {
            return Err(Error::Protocol(format!("REGISTER: unknown event type {unknown:?}")));
        }
        self.outbox.subscribe(Subscriptions {
            schema: types.contains(&"SCHEMA_CHANGE"),
            status: types.contains(&"STATUS_CHANGE"),
            topology: types.contains(&"TOPOLOGY_CHANGE"),
        });
        self.outbox.send(stream, opcode::READY, Prefix::NONE, |_| {});
        Ok(())
    }

    fn query(
        &mut self,
        stream: i16,
        text: &str,
        parameters: &Parameters<'_>,
        asked: RequestOptions,
    ) -> Result<(), Halt> {
        self.refuse_split_explain(text)?;
        let schema = self.schema();
        let target = self.target(&schema);
        let statement = match self.ready_statement(target)? {
            Some(statement) => statement,
            None => self
                .text_statement(text, parameters.keyspace.or(self.history.keyspace.as_deref()), target)
                .map_err(|halt| halt.map_error(|error| self.note_malformed_start(text, parameters, error)))
                .map_err(|halt| halt.map_error(|error| self.blame_schema(error, parameters, &schema)))?,
        };
        let metadata = if parameters.skip_metadata { Metadata::Skipped } else { Metadata::Full };
        self.run_measured(&statement, &schema, parameters, ReplyOptions { stream, metadata, asked })
    }

    fn batch(&mut self, stream: i16, batch: &Batch<'_>, asked: RequestOptions) -> Result<(), Halt> {
        let schema = self.schema();
        let target = self.target(&schema);
        let statement = match self.ready_statement(target)? {
            Some(statement) => statement,
            None => self.batch_statement(batch, target)?,
        };
        self.run_measured(
            &statement,
            &schema,
            &batch.parameters,
            ReplyOptions { stream, metadata: Metadata::Full, asked },
        )
    }

    fn prepare(&mut self, stream: i16, text: &str, keyspace: Option<&str>, asked: RequestOptions) -> Result<(), Halt> {
        self.revalidate()?;
        let schema = self.server.backend().schema();
        let target = self.target(&schema);
        let statement = self.new_prepared(text, keyspace, target)?;
        self.session.metadata.record_prepare(&statement);
        let version = self.outbox.version();
        let write = |body: &mut Vec<u8>| put_prepared(body, &statement.as_prepared(), version);
        self.local_reply(&statement, ReplyOptions { stream, metadata: Metadata::Full, asked }).send(&[], write);
        Ok(())
    }

    pub(super) fn run(
        &mut self,
        statement: &Arc<Statement>,
        schema: &Schema,
        parameters: &Parameters<'_>,
        reply_options: ReplyOptions,
    ) -> Result<(), Halt> {
        self.authorize(statement)?;
        self.sample_clock(parameters);
        if let Some(regime) = Regime::of(statement) {
            self.begin_request(reply_options.stream, Some(statement), regime)?;
        }
        let reordered;
        let values = match &parameters.names {
            Some(names) => {
                reordered = statement.in_marker_order(names, &parameters.values)?;
                self.server.check_named_values(&reordered)?;
                &reordered
            }
            None => &parameters.values,
        };
        if let Some(state) = parameters.transaction
            && !matches!(statement.plan(), Plan::System(_) | Plan::Describe(_) | Plan::Use(_))
            && !snapshots::reads_in_transaction(statement, state)
        {
            return self.run_in_transaction(statement, state, values, parameters, reply_options);
        }
        self.check_failed_start(statement, parameters)?;
        let echoing = |attempt: &Self| attempt.local_reply(statement, reply_options).echoing(parameters.transaction);
        match statement.plan() {
            Plan::Control(_) => Err(interactive::lacks_state().into()),
            Plan::System(select) if select.feed().is_some() => {
                self.read_feed(select, values, parameters.page, echoing(self))
            }
            Plan::System(_) | Plan::Describe(_) | Plan::Use(_) | Plan::Roles(_) | Plan::Explain(_)
                if parameters.page.state.is_some() =>
            {
                Err(no_page().into())
            }
            Plan::System(select) => Ok(self.read_system(select, values, echoing(self))?),
            Plan::Describe(describe) => Ok(self.describe(describe, &echoing(self))?),
            Plan::Use(keyspace) => Ok(self.use_keyspace(keyspace, schema, &echoing(self))?),
            Plan::ResetStatistics(_, record) => {
                Ok(self.reset_statistics(*record, &self.local_reply(statement, reply_options))?)
            }
            Plan::AlterSystemKeyspace(name) => {
                let warnings = [format!("ALTER KEYSPACE {name} has no effect: the cluster places its own data")];
                self.local_reply(statement, reply_options).send(&warnings, put_void);
                Ok(())
            }
            Plan::CancelSnapshot(number) => self.cancel_snapshot(*number, statement, reply_options),
            Plan::Stop(stop) => Ok(self.run_stop(*stop, self.local_reply(statement, reply_options))?),
            Plan::Roles(parsed) => self.run_on_roles(parsed, statement, values, reply_options),
            Plan::Explain(explain) => self.explain(statement, explain, schema, values, parameters, reply_options),
            Plan::Language(prepared) if !self.is_schema_current && prepared.storage() != Storage::Hardened => {
                Err(self.stale_schema())
            }
            Plan::Language(prepared) => {
                self.run_language(statement, prepared, schema, values, parameters, reply_options)
            }
        }
    }

    /// Ends an attempt that needs a current schema and lacks it.
    pub(super) fn stale_schema(&self) -> Halt {
        if self.history.renewed.is_none() {
            return Halt::Waits(Deferral::Schema);
        }
        let text = "this node was disconnected or paused, and may have missed a schema change; try again";
        Halt::Failed(Error::Overloaded(text.into()))
    }

    pub(super) fn once(&self, request_id: [u8; 16], statement: &Statement, values: &[Value<'_>]) -> Once {
        let retention = self.server.config().outcome_retention.as_secs().try_into().unwrap_or(u32::MAX);
        Once { request_id, statement: statement.id_with(values, self.outbox.actor()), retention }
    }

    /// Admits a request that holds `bytes`, and creates its pending response.
    pub(super) fn reply(
        &mut self,
        statement: &Arc<Statement>,
        reply_options: ReplyOptions,
        kind: TxnKind,
        bytes: usize,
    ) -> Result<Reply, Halt> {
        old_time::check(self.server.backend(), statement, kind)?;
        let own = statement.weight();
        let bytes = if own >= HEAVY_STATEMENT_BYTES { bytes + own } else { bytes };
        let weight = Weight { bytes, returns_rows: statement.columns().is_some() };
        let permit = self.admit(weight)?;
        let running = self.start_request(Phase::Acting)?;
        let mut reply =
            Reply::new((Rc::clone(&self.server), permit), running, Arc::clone(statement), reply_options, kind);
        if self.is_schema_unconfirmed && kind == TxnKind::Write {
            reply.is_schema_unconfirmed = true;
            reply.warn(SCHEMA_IS_UNCONFIRMED.to_owned());
        }
        reply.meter = self.meter;
        if let Some(progress) = &self.history.progress {
            reply.waited = progress.waited;
        }
        Ok(reply)
    }

    fn run_on_roles(
        &mut self,
        parsed: &RoleStatement,
        statement: &Arc<Statement>,
        values: &[Value<'_>],
        reply_options: ReplyOptions,
    ) -> Result<(), Halt> {
        let kind = if matches!(parsed, RoleStatement::List(_)) { TxnKind::Read } else { TxnKind::Write };
        if !values.is_empty() || kind == TxnKind::Write && reply_options.asked.request_id.is_some() {
            return Err(Error::Invalid("a role statement takes neither bound values nor a request id".into()).into());
        }
        let reply = self.reply(statement, reply_options, kind, 0)?;
        tokio::task::spawn_local(role_statement::run(
            Rc::clone(&self.server),
            self.session.user.clone(),
            parsed.clone(),
            reply,
        ));
        Ok(())
    }

    pub(super) fn local_reply(&self, statement: &Arc<Statement>, reply_options: ReplyOptions) -> LocalReply {
        LocalReply::new(&self.server, &self.outbox, statement, reply_options)
    }

    fn use_keyspace(&mut self, keyspace: &str, schema: &Schema, reply: &LocalReply) -> Result<(), Error> {
        if !schema.keyspaces.contains_key(keyspace) && !is_system_keyspace(keyspace) {
            return Err(Error::Missing(format!("keyspace {keyspace} does not exist")));
        }
        self.session.keyspace = Some(keyspace.into());
        self.session.client.state().keyspace = Some(keyspace.to_owned());
        reply.send(&[], |body| put_set_keyspace(body, keyspace));
        Ok(())
    }
}
