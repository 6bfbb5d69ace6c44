//! Serves the statements of interactive transactions. Their state travels in the custom payload, and is not trusted.

use super::old_helpers::{COMMITTED_STATE, refuse_marker, starts_with_comment};
use super::{Attempt, Halt};
use crate::error::Error;
use crate::guessing;
use crate::limits::heavy;
use crate::payload::TRANSACTION_KEY;
use crate::reply::{Reply, ReplyOptions};
use crate::request::Parameters;
use crate::security::Concealment;
use crate::server::Server;
use crate::statement::{Dialect, Plan, Statement, Target};
use crate::statistics::Label;
use access::User;
use cql_txn::ast::Control;
use cql_txn::interactive::{Context, Transaction, Trial, needs_of_dry_run, needs_of_turn};
use cql_txn::program::Interactive;
use cql_txn::program::contention::SharedClaims;
use cql_txn::roles::{Rights, Unreadable};
use cql_txn::{Once, Outcome, Schema, TxnResult, Value};
use protocol::{Blob, TxnKind};
use std::rc::Rc;
use std::sync::Arc;
use tokio::task::spawn_local;

/// A larger state is bound on another thread.
const INLINE_STATE_BYTES: usize = 16 << 10;
/// The most memory, by [`Statement::weight`], of the compiled statements of one transaction.
const COMPILED_BYTES_MAX: usize = 64 << 20;

const ID_BELONGS_TO_COMMIT: &str = "the request id is ignored: in an interactive transaction, only COMMIT takes accord.request_id, because no other \
     statement has an effect";

/// The error for START TRANSACTION, COMMIT or ROLLBACK from a client that carries no state. It would otherwise take its
/// next statements for a part of a transaction.
pub(super) fn lacks_state() -> Error {
    Error::Invalid(format!(
        "no transaction is open: an interactive transaction needs the \
         custom payload {TRANSACTION_KEY}, \
         which `accordd cql` and the helpers for drivers send; or send BEGIN TRANSACTION … COMMIT TRANSACTION as one statement"
    ))
}

pub(super) fn already_open() -> Error {
    Error::Invalid("a transaction is open already; send COMMIT or ROLLBACK first".into())
}

fn only_rows() -> Error {
    Error::Invalid("an interactive transaction can only read and write the rows of transactional tables".into())
}

fn end_claims(server: &Server, id: [u8; 16]) {
    if let Some(claims) = server.claims() {
        claims.finish_transaction(id);
    }
}

/// One request of a transaction.
struct Request {
    server: Rc<Server>,
    user: Option<User>,
    statement: Arc<Statement>,
    schema: Arc<Schema>,
    purpose: Purpose,
    interactive: Interactive,
}

/// The result of a request, and its encoding if a program has run.
type Answer = (Option<Blob>, TxnResult);

#[derive(Clone, Copy)]
enum Purpose {
    Statement,
    Commit(Once),
    /// A ROLLBACK whose client wants to know whether it has seen a consistent state.
    Check,
}

impl Purpose {
    /// The program that serves the request of a role with these `rights`; `None` if nothing needs to run.
    fn program(
        self,
        transaction: &Transaction,
        context: Context<'_>,
        rights: Option<&Rights>,
    ) -> Result<Option<(Trial, Option<Concealment>)>, cql_txn::Error> {
        let unreadable = rights.map(|rights| Unreadable::of(rights, context.prepared)).unwrap_or_default();
        let without_rows = |program| Trial { program, projection: None };
        let (trial, hides_conflicts) = match self {
            Self::Statement => (transaction.trial(context)?, false),
            Self::Check => (transaction.check(context)?.map(without_rows), false),
            Self::Commit(_) => match transaction.commit_for(context, &unreadable)? {
                Some(commit) => (Some(without_rows(commit.program)), commit.has_late_result),
                None => (None, false),
            },
        };
        let Some(trial) = trial else { return Ok(None) };
        if let Some(rights) = rights.filter(|_| !matches!(self, Self::Commit(_))) {
            needs_of_dry_run(&trial.program, context.schema).iter().try_for_each(|need| rights.check(need))?;
        }
        let table = unreadable.read_by_program(&trial.program);
        Ok(Some((trial, table.map(|table| Concealment { table: table.to_owned(), hides_conflicts }))))
    }
}

impl Attempt<'_> {
    /// Runs a statement that has come with the `state` of a transaction.
    pub(super) fn run_in_transaction(
        &mut self,
        statement: &Arc<Statement>,
        state: &[u8],
        values: &[Value<'_>],
        parameters: &Parameters<'_>,
        reply_options: ReplyOptions,
    ) -> Result<(), Halt> {
        if self.server.backend().accord().is_none() {
            return Err(only_rows().into());
        }
        if parameters.page.state.is_some() {
            return Err(super::no_page().into());
        }
        if snapshot::Token::starts(state) {
            return self.end_read_only(statement, state, parameters.quorum.timestamp, reply_options);
        }
        if statement.uses_snapshot {
            let why = "a transaction that may write cannot read a snapshot; use START TRANSACTION READ ONLY";
            return Err(Error::Invalid(why.into()).into());
        }
        match statement.plan() {
            Plan::Control(Control::Start | Control::StartReadOnly) => {
                return self.start_transaction(statement, state, parameters.quorum.timestamp, reply_options);
            }
            Plan::Control(Control::Commit) if state == COMMITTED_STATE => {
                return self.confirm(statement, reply_options);
            }
            Plan::Control(Control::Rollback) if !reply_options.asked.checks_reads && state != COMMITTED_STATE => {
                if let Ok(transaction) = Transaction::decode(state) {
                    end_claims(&self.server, transaction.id());
                }
                return self.confirm(statement, reply_options);
            }
            _ => refuse_marker(state)?,
        }
        if !self.is_schema_current {
            return Err(self.stale_schema());
        }
        let mut transaction = Transaction::decode(state)?;
        let purpose = match statement.plan() {
            Plan::Control(Control::Rollback) => Purpose::Check,
            Plan::Control(_) => Purpose::Commit(self.once(
                reply_options.asked.request_id.unwrap_or(transaction.id()),
                statement,
                &[Value::Bytes(state)],
            )),
            Plan::Language(prepared) => {
                let moment = prepared.needs_moment().then(|| self.server.moment());
                transaction.push(statement.text(), statement.keyspace(), values, moment);
                Purpose::Statement
            }
            Plan::Explain(_) => return Err(Error::Invalid("run EXPLAIN outside the transaction".into()).into()),
            _ => return Err(only_rows().into()),
        };
        let bytes = state.len() + statement.text().len() + super::size_of_values(values);
        let kind = if matches!(purpose, Purpose::Commit(_)) { TxnKind::Write } else { TxnKind::Read };
        // The request holds the state, its plans and the body made of them.
        let mut reply = self.reply(statement, reply_options, kind, 4 * bytes)?;
        reply.marks_errors = self.session.may_mix_responses(reply_options.asked);
        if parameters.sets_now {
            reply.warn(super::NOW_IS_IGNORED.to_owned());
        }
        match purpose {
            Purpose::Commit(_) if starts_with_comment(statement.text()) => reply.carry_state(COMMITTED_STATE.to_vec()),
            Purpose::Statement if reply_options.asked.request_id.is_some() => {
                reply.warn(ID_BELONGS_TO_COMMIT.to_owned())
            }
            _ => {}
        }
        let backend = self.server.backend();
        let may_read_near = reply_options.asked.is_first_attempt
            && matches!(purpose, Purpose::Statement)
            && backend.peers().has_distant_peers();
        let losses = reply_options.asked.losses.into();
        let request = Request {
            server: Rc::clone(&self.server),
            user: self.session.user.clone(),
            statement: Arc::clone(statement),
            schema: self.server.backend().schema(),
            purpose,
            interactive: Interactive { id: transaction.id(), losses, may_hold: false, may_read_near },
        };
        drop(spawn_local(async move {
            let result = request.run(&mut reply, transaction).await;
            // After an error most clients drop the state without a word.
            let has_succeeded = result.as_ref().is_ok_and(|result| !matches!(result.outcome, Outcome::Rejected(_)));
            if !has_succeeded || !matches!(purpose, Purpose::Statement) {
                end_claims(&request.server, request.interactive.id);
            }
            match result {
                Ok(result) => reply.deliver_result(result),
                Err(error) => reply.deliver_error(&error),
            }
        }));
        Ok(())
    }

    fn start_transaction(
        &mut self,
        statement: &Arc<Statement>,
        state: &[u8],
        sent: Option<i64>,
        reply_options: ReplyOptions,
    ) -> Result<(), Halt> {
        if Transaction::decode(state).is_ok() {
            return Err(already_open().into());
        }
        if matches!(statement.plan(), Plan::Control(Control::StartReadOnly)) {
            return self.start_read_only(statement, sent, reply_options);
        }
        self.session.refuse_speculation(reply_options.asked)?;
        let state = Transaction::start(self.server.moment().random).encode()?;
        let mut reply = self.reply(statement, reply_options, TxnKind::Read, 0)?;
        reply.carry_state(state);
        if reply_options.asked.request_id.is_some() {
            reply.warn(ID_BELONGS_TO_COMMIT.to_owned());
        }
        reply.deliver_outcome(Outcome::Void);
        Ok(())
    }

    /// Answers a request that leaves nothing to do.
    fn confirm(&mut self, statement: &Arc<Statement>, reply_options: ReplyOptions) -> Result<(), Halt> {
        self.reply(statement, reply_options, TxnKind::Read, 0)?.deliver_outcome(Outcome::Void);
        Ok(())
    }
}

impl Request {
    async fn run(&self, reply: &mut Reply, mut transaction: Transaction) -> Result<TxnResult, Error> {
        let is_statement = matches!(self.purpose, Purpose::Statement);
        let mut answer = None;
        if is_statement {
            answer = self.run_excerpt(reply, &mut transaction).await?;
        }
        let (mut transaction, (encoded, result)) = match answer {
            Some(answer) => (transaction, answer),
            None => self.run_whole(reply, transaction).await?,
        };
        if is_statement {
            if let Some(encoded) = encoded {
                transaction.record(&encoded);
                if self.interactive.may_read_near {
                    transaction.mark_near_read();
                }
            }
            reply.carry_state(transaction.encode()?);
        }
        Ok(result)
    }

    /// Answers the last statement without compiling those that it cannot see. `None` if it needs them all.
    async fn run_excerpt(&self, reply: &mut Reply, transaction: &mut Transaction) -> Result<Option<Answer>, Error> {
        let Some(unindexed) = transaction.unindexed(self.schema.version) else { return Ok(None) };
        transaction.extend_index(self.bind(reply, unindexed, Transaction::index).await?.1);
        if matches!(self.statement.plan(), Plan::Language(prepared) if prepared.result_columns().is_none()) {
            return Ok(Some((None, Outcome::Void.into())));
        }
        let excerpt = transaction.excerpt();
        let (_, (encoded, result)) = self.run_whole(reply, excerpt.transaction).await?;
        let is_doubtful = excerpt.may_fail_falsely && matches!(result.outcome, Outcome::Rejected(_));
        Ok((!is_doubtful).then_some((encoded, result)))
    }

    async fn run_whole(&self, reply: &mut Reply, transaction: Transaction) -> Result<(Transaction, Answer), Error> {
        let purpose = self.purpose;
        let rights = self.user.as_ref().map(|user| Arc::clone(user.rights()));
        let program_of = move |transaction: &Transaction, context: Context<'_>| {
            purpose.program(transaction, context, rights.as_deref())
        };
        // An excerpt may have run before, and the errors of binding depend on no row.
        reply.concealment = None;
        let (transaction, trial) = self.bind(reply, transaction, program_of).await?;
        let Some((Trial { mut program, projection }, concealment)) = trial else {
            return Ok((transaction, (None, Outcome::Void.into())));
        };
        if let Purpose::Commit(once) = self.purpose {
            program.set_once(once);
        }
        reply.projection = projection;
        reply.warn_of_all(std::mem::take(&mut program.warnings));
        reply.concealment = concealment.map(Box::new);
        let may_write =
            |user: &User| needs_of_turn(&program, &self.schema).iter().all(|need| user.rights().check(need).is_ok());
        let may_hold = matches!(self.purpose, Purpose::Statement) && self.user.as_ref().is_none_or(may_write);
        let interactive = Some(Interactive { may_hold, ..self.interactive });
        let (encoded, result) = guessing::run(&self.server, reply, program, self.schema.version, interactive).await?;
        Ok((transaction, (Some(encoded), result)))
    }

    async fn compile(&self, reply: &Reply, transaction: &Transaction) -> Result<Vec<Arc<Statement>>, Error> {
        let schema = &self.schema;
        let version = self.server.backend().cluster_version();
        let texts = transaction.texts();
        if let [(text, keyspace)] = texts
            && self.statement.is_of(text, keyspace.as_deref())
            && self.statement.generation() == (version, schema.version)
        {
            return Ok(vec![Arc::clone(&self.statement)]);
        }
        let cache = self.server.statements();
        if !cache.is_long(texts.iter().map(|(text, _)| text.len()).sum(), schema) {
            return texts
                .iter()
                .map(|(text, keyspace)| cache.text(text, keyspace.as_deref(), Target { schema, version }))
                .collect();
        }
        let texts = texts.to_vec();
        let schema = Arc::clone(schema);
        let dialect = Dialect::of(self.server.config());
        let compile = move || {
            let mut statements = Vec::new();
            let mut bytes = 0;
            for (text, keyspace) in texts {
                let statement =
                    Statement::of(&text, keyspace.as_deref(), Target { schema: &schema, version }, dialect)?;
                bytes += statement.weight();
                if bytes > COMPILED_BYTES_MAX {
                    return Err(Error::Invalid(format!(
                        "the statements of the transaction need more than {COMPILED_BYTES_MAX} bytes; split it"
                    )));
                }
                statements.push(Arc::new(statement));
            }
            Ok(statements)
        };
        heavy::compute(&self.server, || reply.is_client_gone(), compile).await?
    }

    /// Compiles the statements of `transaction`, checks their permissions, and passes them to `bind`.
    async fn bind<T: Send + 'static>(
        &self,
        reply: &mut Reply,
        transaction: Transaction,
        bind: impl Fn(&Transaction, Context<'_>) -> Result<T, cql_txn::Error> + Send + 'static,
    ) -> Result<(Transaction, T), Error> {
        let statements = self.compile(reply, &transaction).await?;
        if let Some(user) = &self.user {
            statements.iter().flat_map(|statement| statement.needs()).try_for_each(|need| user.rights().check(need))?;
        }
        if matches!(self.purpose, Purpose::Commit(_))
            && self.server.config().statistics.is_enabled
            && !statements.is_empty()
        {
            let labels = statements.iter().filter_map(|statement| statement.label());
            reply.label = Some(Arc::new(Label::of_commit(labels.map(|label| &**label))));
        }
        let own = statements.iter().find(|other| other.is_of(self.statement.text(), self.statement.keyspace()));
        if own.is_some_and(|own| own.result_metadata_id() != self.statement.result_metadata_id()) {
            return Err(Error::Overloaded("the schema has just changed; send the statement again".into()));
        }
        let bytes = transaction.bytes();
        let is_costly = |statement: &Arc<Statement>| matches!(statement.plan(), Plan::Language(prepared) if prepared.is_costly(bytes));
        let is_inline = bytes <= INLINE_STATE_BYTES && !statements.iter().any(is_costly);
        let schema = Arc::clone(&self.schema);
        let bind = move |transaction: &Transaction, bytes_max| {
            let prepared = statements.iter().map(|statement| match statement.plan() {
                Plan::Language(prepared) => Ok(&**prepared),
                _ => Err(cql_txn::Error::invalid(cql_txn::At::NOWHERE, only_rows().to_string())),
            });
            bind(
                transaction,
                Context { prepared: &prepared.collect::<Result<Vec<_>, _>>()?, schema: &schema, bytes_max },
            )
        };
        let txn_max = self.server.txn_max();
        if is_inline {
            match bind(&transaction, txn_max.min(super::INLINE_PLAN_BYTES)) {
                Err(error) if cql_txn::is_plan_too_large(&error) => {}
                trial => return Ok((transaction, trial?)),
            }
        }
        let bind = move || bind(&transaction, txn_max).map(|trial| (transaction, trial));
        Ok(heavy::compute(&self.server, || reply.is_client_gone(), bind).await??)
    }
}
