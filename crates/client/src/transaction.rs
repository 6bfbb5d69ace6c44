//! Runs interactive transactions, and repeats them after conflicts.

use std::sync::Arc;
use std::time::Duration;

use cql_txn::ast::{Control, StatementKind};
use tokio::sync::Mutex;
use tokio::time::sleep;

use crate::column::Column;
use crate::error::{Class, Error};
use crate::payload::{ATTEMPT_KEY, CHECK_READS_KEY, Payload, TRANSACTION_KEY};
use crate::request::RequestOptions;
use crate::response::{Answer, Response};
use crate::retry::{COMMIT_RETRY_TIME, CommitRetries, backoff, definite_if_function_failed, is_transient};
use crate::session::{Session, Statement};
use crate::value::Value;

/// The retry limits of [`Session::transaction_with`].
#[derive(Clone, Debug)]
pub struct TransactionOptions {
    attempts: u32,
    commit_retry_time: Duration,
}

impl Default for TransactionOptions {
    fn default() -> Self {
        Self { attempts: 32, commit_retry_time: COMMIT_RETRY_TIME }
    }
}

impl TransactionOptions {
    /// Sets how often the closure may run. The default is 32. There is always a first attempt.
    #[must_use]
    pub fn with_attempts(self, attempts: u32) -> Self {
        Self { attempts, ..self }
    }

    /// Sets for how long COMMIT is repeated. The default is 30 s. See [`CommitRetries::new`] for the upper limit.
    #[must_use]
    pub fn with_commit_retry_time(self, commit_retry_time: Duration) -> Self {
        Self { commit_retry_time, ..self }
    }
}

/// A statement that opens or ends an interactive transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TransactionControl {
    /// `START TRANSACTION`, or `BEGIN` alone; also with `READ ONLY`
    Start,
    /// `COMMIT`
    Commit,
    /// `ROLLBACK`
    Rollback,
}

impl TransactionControl {
    /// Whether `text` starts a read-only transaction.
    pub fn starts_read_only(text: &str) -> bool {
        Self::of(text) == Some(Self::Start)
            && cql_txn::parse(text)
                .is_ok_and(|parsed| matches!(parsed.kind, StatementKind::Control(Control::StartReadOnly)))
    }

    /// Classifies `text` as a node would. Returns `None` for any other statement, and for a syntax error.
    pub fn of(text: &str) -> Option<Self> {
        // Most statements need no parsing. The word is empty if a comment comes first.
        let word = text.trim_start().split(|c: char| !c.is_ascii_alphabetic()).next()?;
        if !["", "begin", "start", "commit", "rollback"].iter().any(|known| word.eq_ignore_ascii_case(known)) {
            return None;
        }
        match cql_txn::parse(text).ok()?.kind {
            StatementKind::Control(Control::Start | Control::StartReadOnly) => Some(Self::Start),
            StatementKind::Control(Control::Commit) => Some(Self::Commit),
            StatementKind::Control(Control::Rollback) => Some(Self::Rollback),
            _ => None,
        }
    }
}

impl Response {
    /// The state of an interactive transaction after this response to a statement that was `sent` with a state.
    ///
    /// Fails if the response lacks one, because COMMIT would then neither check nor apply the statement.
    pub fn transaction_state<'a>(&'a self, sent: &'a [u8]) -> Result<&'a [u8], Error> {
        let is_system = |column: &Column| cql_txn::is_system_keyspace(&column.keyspace);
        match (self.payload.get(TRANSACTION_KEY), &self.answer) {
            (Some(state), _) if !state.is_empty() => Ok(state),
            // These statements run outside the transaction, so they need no new state.
            (None, Answer::SetKeyspace(_)) => Ok(sent),
            (None, Answer::Rows(rows)) if rows.columns().iter().any(is_system) => Ok(sent),
            _ => Err(Error::misuse("the server returned no state; a proxy may drop payloads")),
        }
    }
}

/// One attempt of an interactive transaction; see [`Session::transaction`].
///
/// Its statements run one at a time, even if they are awaited together. Once one has failed or was cancelled, the others
/// fail too, and the attempt cannot commit.
#[derive(Debug)]
pub struct Transaction {
    session: Session,
    attempt: u32,
    progress: Arc<Mutex<Progress>>,
}

#[derive(Debug)]
struct Progress {
    /// The value of [`TRANSACTION_KEY`] in the last response that had one.
    state: Vec<u8>,
    /// Why no further statement may be sent.
    failure: Option<Error>,
}

impl Transaction {
    /// The number of this attempt, from 1.
    pub fn attempt(&self) -> u32 {
        self.attempt
    }

    /// Runs a statement in the transaction, with values for its `?` markers.
    pub async fn query(&self, text: &str, values: &[Value]) -> Result<Response, Error> {
        self.send(text, None, values).await
    }

    /// Runs a statement from [`Session::prepare`] in the transaction.
    pub async fn execute(&self, statement: &Statement, values: &[Value]) -> Result<Response, Error> {
        self.send(statement.text(), Some(statement), values).await
    }

    async fn send(&self, text: &str, prepared: Option<&Statement>, values: &[Value]) -> Result<Response, Error> {
        let mut progress = self.progress.lock().await;
        if let Some(failure) = &progress.failure {
            return Err(failure.clone());
        }
        if TransactionControl::of(text).is_some() {
            let error = Error::misuse("the closure cannot start or end it; return Ok to commit, or Err to roll back");
            return Err(progress.failure.insert(error).clone());
        }
        // This stays if the caller drops the future.
        progress.failure = Some(Error::misuse("one of its statements was cancelled, so it cannot commit"));
        let payload = Payload::branches().with(ATTEMPT_KEY, self.attempt.to_string().into_bytes());
        let options = carrying(progress.state.clone(), payload);
        let outcome = match prepared {
            Some(statement) => self.session.execute(statement, values, &options).await,
            None => self.session.query(text, values, &options).await,
        };
        let outcome = outcome.map_err(before_commit).and_then(|response| {
            progress.state = response.transaction_state(&progress.state)?.to_vec();
            Ok(response)
        });
        progress.failure = outcome.as_ref().err().cloned();
        outcome
    }
}

impl Session {
    /// Runs `body` as a strictly serializable transaction, and commits it if `body` returns `Ok`. Only the statements
    /// that go through the [`Transaction`] belong to it.
    ///
    /// After a conflict or a transient failure, `body` runs again, up to 32 times in all. The pause in between is random,
    /// up to a limit that doubles from 2 ms to 1 s. So `body` should have no effect outside the transaction.
    ///
    /// An attempt that will conflict may read rows that never existed together. An `Err` of `body` is therefore returned
    /// only after a node has confirmed the reads; otherwise it counts as a conflict. A panic is not caught, so return an
    /// error instead of asserting on what was read.
    ///
    /// COMMIT is repeated for 30 s until its outcome is known, and takes effect once. If the outcome stays unknown, the
    /// error has [`Class::Unknown`]. After any other error nothing was written. [`Error::is_conflict`] holds if the
    /// last attempt conflicted too. If the future is dropped, the transaction may still commit.
    pub async fn transaction<T, E, F>(&self, body: impl FnMut(Transaction) -> F) -> Result<T, E>
    where
        F: Future<Output = Result<T, E>>,
        E: From<Error>,
    {
        self.transaction_with(&TransactionOptions::default(), body).await
    }

    /// Like [`Session::transaction`], with other limits.
    pub async fn transaction_with<T, E, F>(
        &self,
        options: &TransactionOptions,
        mut body: impl FnMut(Transaction) -> F,
    ) -> Result<T, E>
    where
        F: Future<Output = Result<T, E>>,
        E: From<Error>,
    {
        let mut attempt = 1;
        loop {
            let error = match self.start().await {
                Ok(progress) => {
                    let result = body(Transaction { session: self.clone(), attempt, progress: progress.clone() }).await;
                    match self.finish(&progress, result.is_ok(), options).await {
                        Ok(()) => return result,
                        Err(error) => error,
                    }
                }
                Err(error) => error,
            };
            if attempt >= options.attempts || !may_run_again(&error) {
                return Err(error.into());
            }
            sleep(backoff(attempt)).await;
            attempt += 1;
        }
    }

    async fn start(&self) -> Result<Arc<Mutex<Progress>>, Error> {
        let options = carrying(Vec::new(), Payload::default());
        let response = self.query("START TRANSACTION", &[], &options).await.map_err(before_commit)?;
        let state = response.transaction_state(&[])?;
        Ok(Arc::new(Mutex::new(Progress { state: state.to_vec(), failure: None })))
    }

    /// Ends an attempt. `Ok` means that the closure's result stands: it is committed, or its reads are confirmed.
    async fn finish(&self, progress: &Mutex<Progress>, is_ok: bool, options: &TransactionOptions) -> Result<(), Error> {
        // The closure may have kept its `Transaction`.
        let ended = Progress { state: Vec::new(), failure: Some(Error::misuse("it has ended")) };
        let Progress { state, failure } = std::mem::replace(&mut *progress.lock().await, ended);
        match failure {
            None if is_ok => self.commit(state, options.commit_retry_time).await,
            Some(error) if is_ok || may_run_again(&error) => Err(error),
            _ => {
                let check = carrying(state, Payload::default().with(CHECK_READS_KEY, Vec::new()));
                self.query("ROLLBACK", &[], &check).await.map(drop).map_err(before_commit)
            }
        }
    }

    async fn commit(&self, state: Vec<u8>, retry_time: Duration) -> Result<(), Error> {
        let options = carrying(state, Payload::default());
        let mut retries = CommitRetries::new(retry_time);
        while let Err(error) = self.query("COMMIT", &[], &options).await {
            retries.pause_after(error).await?;
        }
        Ok(())
    }
}

fn carrying(state: Vec<u8>, payload: Payload) -> RequestOptions {
    RequestOptions { payload: payload.with(TRANSACTION_KEY, state), ..RequestOptions::default() }
}

fn may_run_again(error: &Error) -> bool {
    error.is_conflict() || is_transient(error)
}

/// Only COMMIT writes, so the outcome of every other request is known.
fn before_commit(error: Error) -> Error {
    let error = definite_if_function_failed(error);
    match error.class() {
        Class::DefiniteNo => error,
        Class::Unknown => Error::NotSent { reason: format!("COMMIT, because an earlier request failed ({error})") },
    }
}
