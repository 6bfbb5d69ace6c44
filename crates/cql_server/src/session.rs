//! The protocol state of one connection, and the dispatch of each request.

mod aside;
mod explain;
mod failed_start;
mod feed;
mod handshake;
mod interactive;
mod kept_deletions;
mod language;
mod limits;
mod old_helpers;
mod old_time;
mod quorum;
mod requests;
mod retry;
mod snapshots;
pub(crate) mod stamps;
mod statistics;
mod system;
mod timed_drop;
mod view_build;

pub(crate) use old_helpers::LOST_STATE;
pub(crate) use retry::Progress;

use crate::backend::SchemaState;
use crate::batch::Batch;
use crate::client_metadata::ClientMetadata;
use crate::clients::Client;
use crate::envelope::{Header, Prefix, opcode};
use crate::error::Error;
use crate::limits::heavy;
use crate::limits::load::Weight;
use crate::limits::shares::LocalLoad;
use crate::local_reply::LocalReply;
use crate::outbox::{Outbox, Subscriptions};
use crate::payload::RequestOptions;
use crate::reply::{Reply, ReplyOptions};
use crate::request::{Parameters, Request};
use crate::requests::{Phase, Running};
use crate::response::{Metadata, put_prepared, put_set_keyspace, put_void};
use crate::security::{login, role_statement};
use crate::server::{Server, size_of_values};
use crate::statement::{Plan, Statement, Target};
use crate::statistics::Meter;
use crate::system::is_system_keyspace;
use access::{Lapse, User};
use cql_txn::roles::RoleStatement;
use cql_txn::{Once, Schema, Storage, Value};
use cql_wire::compression::Compression;
use handshake::{Stage, put_supported};
use limits::Regime;
use protocol::TxnKind;
use std::cell::{OnceCell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

/// The number of sessions that this process has had.
static SESSIONS: AtomicU64 = AtomicU64::new(0);

/// What the connection does next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Step {
    Continue,
    /// The client was asked to log in, and version 5 starts to use segments.
    Challenged,
    /// The handshake is complete: the normal size limits now apply, and version 5 starts to use segments.
    Opened,
    Close,
}

/// The protocol state of one client connection.
pub(crate) struct Session {
    server: Rc<Server>,
    outbox: Rc<Outbox>,
    /// See [`crate::Caller::connection`].
    number: u64,
    client: Arc<Client>,
    stage: Stage,
    /// The logged-in role; `None` if logins are off.
    user: Option<User>,
    /// Whether the role was dropped and created again. The connection is then closed, so that the driver logs in again.
    is_replaced: bool,
    throws_on_overload: bool,
    /// What STARTUP has asked for.
    compression: Option<Compression>,
    /// Present after STARTUP.
    stamper: Option<stamps::Stamper>,
    keyspace: Option<Rc<str>>,
    /// Set while a request is retried after a schema refresh: whether the refresh succeeded.
    renewed: Option<bool>,
    /// Set while a request is retried after it was deferred.
    progress: Option<Box<Progress>>,
    deferred: RefCell<Option<retry::Deferral>>,
    /// The entry of the current request, until its reply or its retry takes it.
    running: RefCell<Option<Running>>,
    role_load: OnceCell<LocalLoad>,
    /// Whether the schema used for the current request is known to be up to date.
    is_schema_current: bool,
    /// Whether the request runs with a schema that no quorum has confirmed.
    is_schema_unconfirmed: bool,
    metadata: ClientMetadata,
    /// Started with the current request.
    meter: Meter,
    /// When a block after EXPLAIN arrived without its end, so that its other statements may follow singly.
    split_explain: Option<Instant>,
    /// Whether the client has failed to start a transaction, and has not ended it since.
    has_failed_start: bool,
}

/// The worker leaves the binding of a larger plan to another thread.
const INLINE_PLAN_BYTES: usize = 512 << 10;

/// A statement of this estimated size counts with each request, which may be the last to hold it.
const HEAVY_STATEMENT_BYTES: usize = 16 << 10;

const EVENT_TYPES: &[&str] = &["TOPOLOGY_CHANGE", "STATUS_CHANGE", "SCHEMA_CHANGE"];

/// A client cannot choose the time of a statement, because replicas purge expired values by the cluster's time.
const NOW_IS_IGNORED: &str = "now_in_seconds is ignored: TTLs start and expire by the time of the cluster";

const SCHEMA_IS_UNCONFIRMED: &str = "this node reaches no majority of the schema's replicas, and may have missed a \
     change of the table's default TTL, constraints or other settings; use another node if there was one";

impl Session {
    pub(crate) fn new(server: Rc<Server>, outbox: Rc<Outbox>, address: SocketAddr, is_tls: bool) -> Self {
        let number = SESSIONS.fetch_add(1, Ordering::Relaxed);
        let client = server.clients().add(number, address, is_tls);
        Self {
            client: Arc::clone(&client),
            server,
            outbox,
            number,
            stage: Stage::AwaitingStartup,
            user: None,
            is_replaced: false,
            throws_on_overload: false,
            compression: None,
            stamper: None,
            keyspace: None,
            renewed: None,
            progress: None,
            deferred: RefCell::default(),
            running: RefCell::default(),
            role_load: OnceCell::new(),
            is_schema_current: false,
            is_schema_unconfirmed: false,
            metadata: ClientMetadata::new(client),
            meter: Meter::default(),
            split_explain: None,
            has_failed_start: false,
        }
    }

    /// Whether STARTUP asked for Overloaded errors instead of back-pressure.
    pub(crate) fn throws_on_overload(&self) -> bool {
        self.throws_on_overload
    }

    pub(crate) fn compression(&self) -> Option<Compression> {
        self.compression
    }

    /// Answers one request, at once or when its transaction finishes.
    ///
    /// A request that names an unknown object is retried once after a schema refresh, because the node may have missed
    /// a DDL statement.
    pub(crate) fn handle(&mut self, header: &Header, body: &[u8]) -> Step {
        if self.renewed.is_none() && self.progress.is_none() && self.running.get_mut().is_none() {
            self.client.count_request();
        }
        self.meter = Meter::start(&self.server);
        let attempted = match self.attempt(header, body) {
            Err(_) if self.is_deferred() => self.wait(header, body),
            Err(Error::Missing(_)) if self.renewed.is_none() => self.refresh_schema(header, body),
            Err(Error::Missing(text)) if self.server.backend().verifies() => {
                Err(Error::Missing(format!("{text}; the gateway knows only hardened tables")))
            }
            attempted => attempted,
        };
        *self.running.get_mut() = None;
        self.conclude(header.stream, body.len(), attempted, |session, error| session.error_prefix(header, body, error))
    }

    /// Returns the node's schema and records whether it is current. The flag is read first, because a refresh that
    /// finished between the two reads would otherwise mark a stale schema as current.
    fn schema(&mut self) -> Arc<Schema> {
        let state =
            if self.renewed == Some(true) { SchemaState::Current } else { self.server.backend().schema_state() };
        self.is_schema_current = state != SchemaState::Stale;
        self.is_schema_unconfirmed = state == SchemaState::Unconfirmed;
        self.server.backend().schema()
    }

    fn target<'a>(&self, schema: &'a Schema) -> Target<'a> {
        Target { schema, version: self.server.backend().cluster_version() }
    }

    fn attempt(&mut self, header: &Header, body: &[u8]) -> Result<Step, Error> {
        if let Some(error) = self.progress.as_mut().and_then(|progress| progress.failure.take()) {
            return Err(error);
        }
        let (request, asked) = Request::decode(header, body)?;
        self.perform(header.stream, request, asked)
    }

    fn conclude(
        &mut self,
        stream: i16,
        bytes: usize,
        attempted: Result<Step, Error>,
        error_prefix: impl FnOnce(&Self, &Error) -> Prefix<'static>,
    ) -> Step {
        match attempted {
            Ok(step) => step,
            Err(error) => {
                if matches!(error, Error::Unprepared(_)) {
                    self.metadata.record_unprepared();
                }
                self.server.security().audit_request(&self.outbox, None, Some(&error));
                heavy::refuse(&self.server, &self.outbox, stream, bytes, error_prefix(self, &error), error);
                // An error during the handshake closes the connection. Later errors leave the framing intact.
                let must_close = !self.is_open() || self.is_replaced && self.outbox.in_flight() == 0;
                if must_close { Step::Close } else { Step::Continue }
            }
        }
    }

    fn perform(&mut self, stream: i16, request: Request<'_>, asked: RequestOptions) -> Result<Step, Error> {
        if !matches!(request, Request::Options) {
            self.admit_anonymous()?;
        }
        match request {
            Request::Options => self.outbox.send(stream, opcode::SUPPORTED, Prefix::NONE, put_supported),
            Request::Startup(options) => return self.start(stream, &options),
            Request::AuthResponse(token) => self.begin_login(stream, token)?,
            _ if !self.is_open() => return Err(self.too_early()),
            Request::Extension(request) => self.relay(stream, request)?,
            _ if matches!(self.stage, Stage::Keyed(_)) => {
                return Err(Error::Protocol("this connection has not logged in, and serves only a client key".into()));
            }
            Request::Register(types) => self.register(stream, &types)?,
            Request::Query { text, parameters } => self.query(stream, text, &parameters, asked)?,
            Request::Prepare { text, keyspace } => self.prepare(stream, text, keyspace, asked)?,
            Request::Execute { id, result_metadata_id, parameters } => {
                let schema = self.schema();
                let target = self.target(&schema);
                let statement = match self.ready_statement(target)? {
                    Some(statement) => statement,
                    None => self
                        .prepared_statement(id, target)
                        .map_err(|error| self.blame_schema(error, &parameters, &schema))?,
                };
                let metadata = self.metadata.for_execute(&statement, result_metadata_id, parameters.skip_metadata)?;
                let reply_options = ReplyOptions { stream, metadata, asked };
                self.run_measured(&statement, &schema, &parameters, reply_options)?;
            }
            Request::Batch(batch) => self.batch(stream, &batch, asked)?,
        }
        Ok(Step::Continue)
    }

    /// Checks that the client's login is still valid and that it may run `statement`. Every execution passes here,
    /// including each page and statements that another role prepared.
    fn authorize(&mut self, statement: &Statement) -> Result<(), Error> {
        self.revalidate()?;
        let Some(user) = &self.user else { return Ok(()) };
        statement.needs().iter().try_for_each(|need| user.rights().check(need))?;
        crate::security::hardened::authorize(statement, user.rights(), self.server.backend())
    }

    fn revalidate(&mut self) -> Result<(), Error> {
        let (Some(access), Some(user)) = (&self.server.security().access, &mut self.user) else { return Ok(()) };
        access.roles.revalidate(user).map_err(|lapse| {
            self.is_replaced = lapse == Lapse::Replaced;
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
    ) -> Result<(), Error> {
        self.refuse_split_explain(text)?;
        let schema = self.schema();
        let target = self.target(&schema);
        let statement = match self.ready_statement(target)? {
            Some(statement) => statement,
            None => self
                .text_statement(text, parameters.keyspace.or(self.keyspace.as_deref()), target)
                .map_err(|error| self.note_malformed_start(text, parameters, error))
                .map_err(|error| self.blame_schema(error, parameters, &schema))?,
        };
        let metadata = if parameters.skip_metadata { Metadata::Skipped } else { Metadata::Full };
        self.run_measured(&statement, &schema, parameters, ReplyOptions { stream, metadata, asked })
    }

    fn batch(&mut self, stream: i16, batch: &Batch<'_>, asked: RequestOptions) -> Result<(), Error> {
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

    fn prepare(&mut self, stream: i16, text: &str, keyspace: Option<&str>, asked: RequestOptions) -> Result<(), Error> {
        self.revalidate()?;
        let schema = self.server.backend().schema();
        let target = self.target(&schema);
        let statement = self.new_prepared(text, keyspace, target)?;
        if let Plan::Language(prepared) = statement.plan() {
            prepared.check_version(self.server.backend().cluster_version())?;
        }
        self.metadata.record_prepare(&statement);
        let version = self.outbox.version();
        let write = |body: &mut Vec<u8>| put_prepared(body, &statement.as_prepared(), version);
        self.local_reply(&statement, ReplyOptions { stream, metadata: Metadata::Full, asked }).send(&[], write);
        Ok(())
    }

    fn run(
        &mut self,
        statement: &Arc<Statement>,
        schema: &Schema,
        parameters: &Parameters<'_>,
        reply_options: ReplyOptions,
    ) -> Result<(), Error> {
        self.authorize(statement)?;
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
        let echoing = |session: &Self| session.local_reply(statement, reply_options).echoing(parameters.transaction);
        match statement.plan() {
            Plan::Control(_) => Err(interactive::lacks_state()),
            Plan::System(select) if select.feed().is_some() => {
                self.read_feed(select, values, parameters.page, echoing(self))
            }
            Plan::System(_) | Plan::Describe(_) | Plan::Use(_) | Plan::Roles(_) | Plan::Explain(_)
                if parameters.page.state.is_some() =>
            {
                Err(no_page())
            }
            Plan::System(select) => self.read_system(select, values, echoing(self)),
            Plan::Describe(describe) => self.describe(describe, &echoing(self)),
            Plan::Use(keyspace) => self.use_keyspace(keyspace, schema, &echoing(self)),
            Plan::ResetStatistics(_, record) => {
                self.reset_statistics(*record, &self.local_reply(statement, reply_options))
            }
            Plan::AlterSystemKeyspace(name) => {
                let warnings = [format!("ALTER KEYSPACE {name} has no effect: the cluster places its own data")];
                self.local_reply(statement, reply_options).send(&warnings, put_void);
                Ok(())
            }
            Plan::CancelSnapshot(number) => self.cancel_snapshot(*number, statement, reply_options),
            Plan::Stop(stop) => self.run_stop(*stop, self.local_reply(statement, reply_options)),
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

    fn stale_schema(&self) -> Error {
        let text = "this node was disconnected or paused, and may have missed a schema change; try again".to_owned();
        if self.renewed.is_some() { Error::Overloaded(text) } else { Error::Missing(text) }
    }

    fn once(&self, request_id: [u8; 16], statement: &Statement, values: &[Value<'_>]) -> Once {
        let retention = self.server.config().outcome_retention.as_secs().try_into().unwrap_or(u32::MAX);
        Once { request_id, statement: statement.id_with(values, self.outbox.actor()), retention }
    }

    /// Admits a request that holds `bytes`, and creates its pending response.
    fn reply(
        &self,
        statement: &Arc<Statement>,
        reply_options: ReplyOptions,
        kind: TxnKind,
        bytes: usize,
    ) -> Result<Reply, Error> {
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
        if let Some(progress) = &self.progress {
            reply.waited = progress.waited;
        }
        Ok(reply)
    }

    fn run_on_roles(
        &self,
        parsed: &RoleStatement,
        statement: &Arc<Statement>,
        values: &[Value<'_>],
        reply_options: ReplyOptions,
    ) -> Result<(), Error> {
        let kind = if matches!(parsed, RoleStatement::List(_)) { TxnKind::Read } else { TxnKind::Write };
        if !values.is_empty() || kind == TxnKind::Write && reply_options.asked.request_id.is_some() {
            return Err(Error::Invalid("a role statement takes neither bound values nor a request id".into()));
        }
        let reply = self.reply(statement, reply_options, kind, 0)?;
        tokio::task::spawn_local(role_statement::run(
            Rc::clone(&self.server),
            self.user.clone(),
            parsed.clone(),
            reply,
        ));
        Ok(())
    }

    fn local_reply(&self, statement: &Arc<Statement>, reply_options: ReplyOptions) -> LocalReply {
        LocalReply::new(&self.server, &self.outbox, statement, reply_options)
    }

    fn use_keyspace(&mut self, keyspace: &str, schema: &Schema, reply: &LocalReply) -> Result<(), Error> {
        if !schema.keyspaces.contains_key(keyspace) && !is_system_keyspace(keyspace) {
            return Err(Error::Missing(format!("keyspace {keyspace} does not exist")));
        }
        self.keyspace = Some(keyspace.into());
        self.client.state().keyspace = Some(keyspace.to_owned());
        reply.send(&[], |body| put_set_keyspace(body, keyspace));
        Ok(())
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.server.clients().remove(self.number);
    }
}

fn no_page() -> Error {
    Error::Protocol("the request has a paging state, but this statement is never paged".into())
}
