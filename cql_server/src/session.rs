//! What one client may ask, in which order, and how it is answered.

use crate::batch::{Batch, Sent};
use crate::client_metadata::ClientMetadata;
use crate::envelope::{Header, Prefix, VERSION_MAX, VERSION_MIN, opcode};
use crate::error::Error;
use crate::line::{Again, Hearing, Line};
use crate::members::{check_data_centres, check_origin};
use crate::payload::Asked;
use crate::reply::{Manner, Reply, not_applied};
use crate::request::{Parameters, Request};
use crate::response::{Metadata, put_prepared, put_rows, put_set_keyspace};
use crate::scan;
use crate::server::Server;
use crate::statement::{Plan, Statement};
use crate::system::{CQL_VERSION, Describe, Source, SystemSelect, View, VirtualRead, is_system_keyspace, outcomes};
use crate::wire::Put;
use crate::wire_type::Cell;
use cql_txn::{Once, Schema, Value};
use std::rc::Rc;
use std::sync::Arc;

/// What the connection does next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Step {
    Continue,
    /// The handshake is done: from now on the full limits hold, and segments in version 5.
    Opened,
    Close,
}

/// The state of one client beyond its bytes.
pub(crate) struct Session {
    server: Rc<Server>,
    line: Rc<Line>,
    is_open: bool,
    throws_on_overload: bool,
    keyspace: Option<Rc<str>>,
    /// The request comes again, after the node has asked the others for their schema, or could not.
    renewed: Option<bool>,
    /// The schema that the request goes by is surely the one in force.
    is_sure: bool,
    metadata: ClientMetadata,
}

const EVENT_TYPES: &[&str] = &["TOPOLOGY_CHANGE", "STATUS_CHANGE", "SCHEMA_CHANGE"];

impl Session {
    pub(crate) fn new(server: Rc<Server>, line: Rc<Line>) -> Self {
        Self {
            server,
            line,
            is_open: false,
            throws_on_overload: false,
            keyspace: None,
            renewed: None,
            is_sure: false,
            metadata: ClientMetadata::new(),
        }
    }

    /// Whether the handshake is done.
    pub(crate) fn is_open(&self) -> bool {
        self.is_open
    }

    /// Whether STARTUP asked to be refused instead of held up.
    pub(crate) fn throws_on_overload(&self) -> bool {
        self.throws_on_overload
    }

    /// Answers one request, at once or when its transaction is done.
    ///
    /// What names something unknown is looked at once more after the node has asked the others: it may have missed a statement.
    pub(crate) fn handle(&mut self, header: &Header, body: &[u8]) -> Step {
        let attempted = match self.attempt(header, body) {
            Err(Error::Missing(_)) => self.renew_schema(header, body),
            attempted => attempted,
        };
        self.conclude(header.stream, attempted)
    }

    /// Answers a request for good.
    pub(crate) fn handle_again(&mut self, again: Again) -> Step {
        let Again { permit, header, body, keyspace, is_sure } = again;
        drop(permit);
        // its names are those of the time when it came
        let current = std::mem::replace(&mut self.keyspace, keyspace.clone());
        self.renewed = Some(is_sure);
        let attempted = self.attempt(&header, &body);
        self.renewed = None;
        if self.keyspace == keyspace {
            self.keyspace = current;
        }
        self.conclude(header.stream, attempted)
    }

    /// Has the request come again with a schema that is surely not older than it.
    fn renew_schema(&self, header: &Header, body: &[u8]) -> Result<Step, Error> {
        let permit = self.server.admit(&self.line)?;
        let keyspace = self.keyspace.clone();
        let (line, header, body) = (Rc::clone(&self.line), *header, body.to_vec());
        let again = move |is_sure| line.serve_again(Again { permit, header, body, keyspace, is_sure });
        self.server.backend().renew_schema(Box::new(again));
        Ok(Step::Continue)
    }

    /// What the node knows now, and whether that is all: asked first, since it may learn of a change meanwhile.
    fn schema(&mut self) -> Arc<Schema> {
        self.is_sure = self.renewed == Some(true) || self.server.backend().knows_schema();
        self.server.backend().schema()
    }

    fn attempt(&mut self, header: &Header, body: &[u8]) -> Result<Step, Error> {
        let (request, asked) = Request::decode(header, body)?;
        self.perform(header.stream, request, asked)
    }

    fn conclude(&mut self, stream: i16, attempted: Result<Step, Error>) -> Step {
        match attempted {
            Ok(step) => step,
            Err(error) => {
                if matches!(error, Error::Unprepared(_)) {
                    self.metadata.record_unprepared();
                }
                self.line.send_error(stream, Prefix::NONE, &error);
                // Before the handshake nothing is worth going on for; afterwards the next envelope is still found.
                if self.is_open { Step::Continue } else { Step::Close }
            }
        }
    }

    fn perform(&mut self, stream: i16, request: Request<'_>, asked: Asked) -> Result<Step, Error> {
        match request {
            Request::Options => self.line.send(stream, opcode::SUPPORTED, Prefix::NONE, put_supported),
            Request::Startup(options) => return self.start(stream, &options),
            _ if !self.is_open => return Err(Error::Protocol("the first request must be STARTUP or OPTIONS".into())),
            Request::Register(types) => self.register(stream, &types)?,
            Request::Query { text, parameters } => self.query(stream, text, &parameters, asked)?,
            Request::Prepare { text, keyspace } => self.prepare(stream, text, keyspace)?,
            Request::Execute { id, result_metadata_id, parameters } => {
                let schema = self.schema();
                let statement = self.server.statements().prepared(id, &schema)?;
                let metadata = self.metadata.for_execute(&statement, result_metadata_id, parameters.skip_metadata)?;
                let manner = Manner { stream, metadata, asked };
                self.run(statement, &schema, &parameters, manner)?;
            }
            Request::Batch(batch) => self.batch(stream, &batch, asked)?,
            Request::AuthResponse => return Err(Error::Protocol("AUTH_RESPONSE, but nobody asked for it".into())),
        }
        Ok(Step::Continue)
    }

    fn start(&mut self, stream: i16, options: &[(&str, &str)]) -> Result<Step, Error> {
        if self.is_open {
            return Err(Error::Protocol("second STARTUP on this connection".into()));
        }
        let option = |name| options.iter().find(|(key, _)| *key == name).map(|(_, value)| *value);
        if option("CQL_VERSION").is_none() {
            return Err(Error::Protocol("STARTUP lacks CQL_VERSION".into()));
        }
        if let Some(name) = option("COMPRESSION").filter(|name| !name.is_empty()) {
            let text = format!("COMPRESSION {name:?} is not supported: connect without compression");
            return Err(Error::Protocol(text));
        }
        self.throws_on_overload = option("THROW_ON_OVERLOAD").is_some_and(|value| matches!(value, "1" | "true"));
        self.is_open = true;
        self.line.send(stream, opcode::READY, Prefix::NONE, |_| {});
        if self.line.version() >= 5 {
            self.line.use_segments();
        }
        Ok(Step::Opened)
    }

    fn register(&self, stream: i16, types: &[&str]) -> Result<(), Error> {
        if let Some(unknown) = types.iter().find(|name| !EVENT_TYPES.contains(*name)) {
            return Err(Error::Protocol(format!("REGISTER: unknown event type {unknown:?}")));
        }
        self.line.hear(Hearing { schema: types.contains(&"SCHEMA_CHANGE"), status: types.contains(&"STATUS_CHANGE") });
        self.line.send(stream, opcode::READY, Prefix::NONE, |_| {});
        Ok(())
    }

    fn query(&mut self, stream: i16, text: &str, parameters: &Parameters<'_>, asked: Asked) -> Result<(), Error> {
        let schema = self.schema();
        let keyspace = parameters.keyspace.or(self.keyspace.as_deref());
        let statement = self.server.statements().text(text, keyspace, &schema)?;
        let metadata = if parameters.skip_metadata { Metadata::Skipped } else { Metadata::Full };
        self.run(statement, &schema, parameters, Manner { stream, metadata, asked })
    }

    fn batch(&mut self, stream: i16, batch: &Batch<'_>, asked: Asked) -> Result<(), Error> {
        let schema = self.schema();
        let keyspace = batch.parameters.keyspace.or(self.keyspace.as_deref());
        let (text, keyspace) = batch.join(self.server.config().txn_max_bytes, |sent| match sent {
            Sent::Text(text) => self.server.statements().text(text, keyspace, &schema),
            Sent::Prepared(id) => {
                let statement = self.server.statements().prepared(id, &schema)?;
                self.metadata.check(&statement).map(|()| statement)
            }
        })?;
        let statement = self.server.statements().text(&text, keyspace.as_deref(), &schema)?;
        self.run(statement, &schema, &batch.parameters, Manner { stream, metadata: Metadata::Full, asked })
    }

    fn prepare(&mut self, stream: i16, text: &str, keyspace: Option<&str>) -> Result<(), Error> {
        let schema = self.server.backend().schema();
        let keyspace = keyspace.or(self.keyspace.as_deref());
        let statement = self.server.statements().prepare(text, keyspace, &schema)?;
        self.metadata.record_prepare(&statement);
        let version = self.line.version();
        let write = |body: &mut Vec<u8>| put_prepared(body, &statement.as_prepared(), version);
        self.line.send(stream, opcode::RESULT, Prefix::NONE, write);
        Ok(())
    }

    fn run(
        &mut self,
        statement: Rc<Statement>,
        schema: &Schema,
        parameters: &Parameters<'_>,
        manner: Manner,
    ) -> Result<(), Error> {
        let reordered;
        let values = match &parameters.names {
            Some(names) => {
                reordered = statement.in_marker_order(names, &parameters.values)?;
                &reordered
            }
            None => &parameters.values,
        };
        match statement.plan() {
            Plan::System(_) | Plan::Describe(_) | Plan::Use(_) if parameters.page.state.is_some() => Err(no_page()),
            Plan::System(select) => self.read_system(select, &statement, values, manner),
            Plan::Describe(describe) => self.describe(describe, &statement, manner),
            Plan::Use(keyspace) => self.use_keyspace(keyspace, schema, manner.stream),
            Plan::Language(_) if !self.is_sure => {
                let text = "this node was away and may have missed a change of the schema: try again".to_owned();
                Err(if self.renewed.is_some() { Error::Overloaded(text) } else { Error::Missing(text) })
            }
            Plan::Language(prepared) => {
                check_data_centres(prepared, || self.server.backend().nodes())?;
                let moment = prepared.needs_moment().then(|| self.server.statements().moment());
                if let Some(scan) = prepared.scan(values, moment.as_ref(), schema, parameters.page)? {
                    let permit = self.server.admit(&self.line)?;
                    scan::begin((Rc::clone(&self.server), permit), &statement, manner, scan);
                    return Ok(());
                }
                if parameters.page.state.is_some() {
                    return Err(no_page());
                }
                let wants_trace = manner.asked.trace || manner.asked.session;
                // who wants to know how it went takes the long way, which tells more; and a node that stops has another reason
                let takes_long_way = wants_trace || self.server.is_stopping();
                if !takes_long_way && let Some((reason, text)) = self.server.backend().refuses_all() {
                    return Err(not_applied(reason, text));
                }
                let mut bound = prepared.bind_at(values, moment.as_ref(), schema)?;
                if let Some(request_id) = manner.asked.request_id {
                    let retention = self.server.config().outcome_retention.as_secs().try_into().unwrap_or(u32::MAX);
                    bound = bound.once(&Once { request_id, statement: statement.id_with(values), retention })?;
                }
                self.server.check_size(&bound)?;
                let permit = self.server.admit(&self.line)?;
                let with = (bound.kind, bound.warnings);
                let reply = Reply::new((Rc::clone(&self.server), permit), Rc::clone(&statement), manner, with);
                if let Some(result) = &bound.settled {
                    reply.deliver_settled(result);
                    return Ok(());
                }
                let txn = crate::backend::NewTxn {
                    kind: bound.kind,
                    ephemeral_candidate: bound.ephemeral_candidate,
                    keys: bound.keys,
                    body: bound.body,
                    wants_trace,
                };
                let deliver = move |answer, journey| reply.deliver(answer, journey);
                self.server.backend().submit(txn, Box::new(deliver));
                Ok(())
            }
        }
    }

    fn read_system(
        &self,
        select: &SystemSelect,
        statement: &Rc<Statement>,
        values: &[Value<'_>],
        manner: Manner,
    ) -> Result<(), Error> {
        let wanted = select.bind(values, self.server.statements().moment())?;
        match select.source() {
            Source::Port(rows) => {
                let rows = select.pick(&wanted, rows(&View::of(self.server.backend())));
                self.send_rows(statement, manner, &rows);
            }
            Source::Traces(rows) => {
                let rows = select.pick(&wanted, rows(self.server.traces()));
                self.send_rows(statement, manner, &rows);
            }
            Source::Node(table) => {
                let permit = self.server.admit(&self.line)?;
                let read = VirtualRead::new(permit, Rc::clone(statement), manner, wanted);
                self.server.backend().look(table, Box::new(move |rows| read.deliver(&rows)));
            }
            Source::Outcomes => {
                let (id, text) = outcomes::asked_for(select, &wanted)?;
                check_origin(id, &self.server.backend().nodes())?;
                let permit = self.server.admit(&self.line)?;
                let read = VirtualRead::new(permit, Rc::clone(statement), manner, wanted);
                let answer = move |ending| read.deliver(&[outcomes::row(text, &ending)]);
                self.server.backend().find_out(id, Box::new(answer));
            }
        }
        Ok(())
    }

    fn describe(&self, describe: &Describe, statement: &Statement, manner: Manner) -> Result<(), Error> {
        let rows = describe.rows(&View::of(self.server.backend()))?;
        self.send_rows(statement, manner, &rows);
        Ok(())
    }

    /// Rows that need nobody else.
    fn send_rows(&self, statement: &Statement, manner: Manner, rows: &[Vec<Cell>]) {
        if let Some(columns) = statement.columns() {
            let write = |body: &mut Vec<u8>| put_rows(body, columns, manner.metadata, rows);
            self.line.send(manner.stream, opcode::RESULT, Prefix::NONE, write);
        }
    }

    fn use_keyspace(&mut self, keyspace: &str, schema: &Schema, stream: i16) -> Result<(), Error> {
        if !schema.keyspaces.contains_key(keyspace) && !is_system_keyspace(keyspace) {
            return Err(Error::Missing(format!("keyspace {keyspace} does not exist")));
        }
        self.keyspace = Some(keyspace.into());
        self.line.send(stream, opcode::RESULT, Prefix::NONE, |body| put_set_keyspace(body, keyspace));
        Ok(())
    }
}

fn no_page() -> Error {
    Error::Protocol("paging state: this server hands none out for this statement".into())
}

fn put_supported(body: &mut Vec<u8>) {
    let versions: Vec<String> = (VERSION_MIN..=VERSION_MAX).map(|version| format!("{version}/v{version}")).collect();
    let versions: Vec<&str> = versions.iter().map(String::as_str).collect();
    // The Python driver indexes COMPRESSION, so it is there, though empty.
    let options: [(&str, &[&str]); 3] =
        [("CQL_VERSION", &[CQL_VERSION]), ("COMPRESSION", &[]), ("PROTOCOL_VERSIONS", &versions)];
    body.put_u16(options.len() as u16);
    for (name, values) in options {
        body.put_string(name);
        body.put_string_list(values.iter().copied());
    }
}
