//! Decides which statements the client verifies itself, and checks its policy and its clock against the members.
//!
//! A statement goes to a node only if the members have attested that no policy makes its tables hardened.

use std::sync::Arc;
use std::time::Duration;

use cql_txn::ast::{Mutation, Statement, StatementKind, TableName};
use hardened_client::{Survey, Trust};
use quorum_protocol::hardened::Policy;
use tokio::time::Instant;

use super::{Hardened, refused};
use crate::error::{Error, ErrorCode};

/// How long a table that the policy lacks is taken for an ordinary one before the client asks again.
const POLICY_AGE_MAX: Duration = Duration::from_secs(1);

/// After a failed survey, statements use the unchecked clock for this long.
const CLOCK_RETRY_PAUSE: Duration = Duration::from_secs(10);

/// A survey is repeated this often if it brings a policy whose members were not asked.
const SURVEYS_MAX: usize = 3;

const NOT_HARDENED: &str = "verified-only allows only SELECT, INSERT, UPDATE, DELETE and batches on hardened tables";

/// The last survey that has ended.
pub(super) struct Surveyed {
    /// When it began if it has succeeded, and otherwise when it ended.
    at: Option<Instant>,
    outcome: Result<(), String>,
}

impl Default for Surveyed {
    fn default() -> Self {
        Self { at: None, outcome: Ok(()) }
    }
}

/// The tables that a statement reads or writes.
#[derive(Debug, Default)]
pub(crate) struct Route {
    /// With their keyspaces. System tables are left out.
    tables: Vec<(String, String)>,
    /// Whether the statement returns and changes no data of users, so that a verified-only client may send it.
    is_harmless: bool,
}

impl Route {
    /// Fails if `text` is not a statement.
    fn of(text: &str, keyspace: Option<&str>) -> Result<Self, cql_txn::Error> {
        let parsed = cql_txn::parse(text)?;
        let mut route = Self { tables: Vec::new(), is_harmless: matches!(parsed.kind, StatementKind::Use(_)) };
        for table in tables_of(&parsed) {
            match table.keyspace.as_ref().map(|name| &*name.text).or(keyspace) {
                Some(keyspace) if cql_txn::is_system_keyspace(keyspace) => {
                    route.is_harmless = matches!(parsed.kind, StatementKind::Select(_));
                }
                Some(keyspace) => route.tables.push((keyspace.to_owned(), table.name.text.to_string())),
                None => {}
            }
        }
        Ok(route)
    }

    fn is_hardened(&self, policy: &Policy) -> bool {
        self.tables.iter().any(|(keyspace, table)| policy.definitions().table(keyspace, table).is_some())
    }
}

impl Hardened {
    /// The keyspace that `text` selects, if it is a USE statement. Pass that to [`Self::prepare`], and not the name in a
    /// node's answer, which may be forged.
    pub fn keyspace_of_use(text: &str) -> Option<String> {
        match cql_txn::parse(text).ok()?.kind {
            StatementKind::Use(keyspace) => Some(keyspace.text.to_string()),
            _ => None,
        }
    }

    /// The route of a statement. One that does not parse is left to a node, unless the client is verified-only.
    pub(crate) fn route(&self, text: &str, keyspace: Option<&str>) -> Result<Route, Error> {
        match Route::of(text, keyspace) {
            Ok(route) => Ok(route),
            Err(error) if self.inner.options.verified_only => {
                Err(refused(ErrorCode::SyntaxError, format!("{error}; {NOT_HARDENED}")))
            }
            Err(_) => Ok(Route::default()),
        }
    }

    /// Whether the client must run the statement itself. Fails if that is in doubt.
    pub(crate) async fn takes(&self, route: &Route) -> Result<bool, Error> {
        if route.is_hardened(&self.policy()) {
            return Ok(true);
        }
        let surveyed = if route.tables.is_empty() { Ok(()) } else { self.survey_if_older(POLICY_AGE_MAX).await };
        if route.is_hardened(&self.policy()) {
            return Ok(true);
        }
        surveyed.map_err(|why| {
            let why = why.replace("\n  ", "; ");
            Error::NotSent { reason: format!("too few nodes confirm that the table is not a hardened one: {why}") }
        })?;
        if self.inner.options.verified_only && !route.is_harmless {
            return Err(refused(ErrorCode::Invalid, NOT_HARDENED.to_owned()));
        }
        Ok(false)
    }

    /// Call it before a statement takes its time. If too few members answer, the local clock counts.
    pub(super) async fn check_clock(&self) {
        if !self.clock().needs_check(self.local_now()) {
            return;
        }
        let last = self.inner.surveyed.lock().await;
        let has_just_failed = last.outcome.is_err() && last.at.is_some_and(|at| at.elapsed() < CLOCK_RETRY_PAUSE);
        drop(last);
        if !has_just_failed {
            // The statement's partitions may have a quorum nevertheless.
            let _ = Box::pin(self.survey_if_older(POLICY_AGE_MAX)).await;
        }
    }

    /// Concurrent callers share one survey.
    pub(super) async fn survey_if_older(&self, age: Duration) -> Result<(), String> {
        let asked = Instant::now();
        let mut last = self.inner.surveyed.lock().await;
        let is_recent = match last.outcome {
            Ok(()) => last.at.is_some_and(|at| at + age > asked) && !self.clock().is_in_doubt(self.local_now()),
            Err(_) => last.at.is_some_and(|at| at > asked),
        };
        if !is_recent {
            let began = Instant::now();
            last.outcome = Box::pin(self.survey()).await;
            last.at = Some(if last.outcome.is_ok() { began } else { Instant::now() });
        }
        last.outcome.clone()
    }

    async fn survey(&self) -> Result<(), String> {
        let key = &self.inner.key;
        let mut outcome = Ok(());
        for _ in 0..SURVEYS_MAX {
            let trust = Trust { cluster: key.cluster, admin: key.admin, mutant: None };
            let known = self.policy();
            let nonce = self.inner.random.next().map_err(|error| error.to_string())?;
            let mut survey = Survey::after(trust, nonce, Arc::clone(&known));
            let asked = self.local_now();
            self.inner.members.survey(&mut survey, &known).await;
            if let Some(newest) = survey.newest() {
                self.verifier().update(Arc::clone(newest));
            }
            self.inner.members.report_round_trips(&mut self.verifier());
            outcome = survey.check_current();
            if outcome.is_ok() {
                self.clock().check((asked, self.local_now()), survey.time());
                return outcome;
            }
            if survey.time().is_none() && self.policy().members() == known.members() {
                // Most members are silent, and may have left.
                self.recover(POLICY_AGE_MAX).await;
            }
            if self.policy().members() == known.members() {
                break;
            }
        }
        if self.clock().is_in_doubt(self.local_now()) {
            self.clock().reset();
        }
        outcome
    }
}

/// The tables of a SELECT, a mutation or a batch.
fn tables_of(statement: &Statement) -> Vec<&TableName> {
    fn written(mutation: &Mutation) -> &TableName {
        match mutation {
            Mutation::Insert(insert) => &insert.table,
            Mutation::Update(update) => &update.table,
            Mutation::Delete(delete) => &delete.table,
        }
    }
    match &statement.kind {
        StatementKind::Select(select) => vec![&select.table],
        StatementKind::Mutation(mutation) => vec![written(mutation)],
        StatementKind::Batch(batch) => batch.mutations.iter().map(written).collect(),
        StatementKind::Transaction(transaction) => {
            let reads = transaction.lets.iter().map(|binding| &binding.select).chain(match &transaction.returning {
                Some(cql_txn::ast::Returning::Select(select)) => Some(&**select),
                _ => None,
            });
            let writes = cql_txn::ast::BodyStatement::mutations(&transaction.body);
            reads.map(|select| &select.table).chain(writes.into_iter().map(written)).collect()
        }
        _ => Vec::new(),
    }
}
