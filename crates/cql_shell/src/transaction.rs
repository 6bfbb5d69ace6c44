//! Carries an interactive transaction from one statement to the next. No connection holds it, so it survives a reconnect.

use client::{
    Answer, CommitRetries, Error, Hardened, Page, Payload, RequestOptions, Response, TRANSACTION_KEY,
    TransactionControl,
};

use crate::link::Link;
use crate::splitter::is_block;

/// The shell's transaction.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) enum Transaction {
    #[default]
    Closed,
    /// With the state for the next statement.
    Open(Vec<u8>),
    /// Statements are refused up to the next COMMIT or ROLLBACK. The rest of a script or of pasted text would otherwise
    /// commit a part of the transaction, or run outside it.
    Failed,
    /// With its state, which never changes. It has nothing to commit, so it goes on after an error.
    ReadOnly(Vec<u8>),
}

impl Transaction {
    /// Its mark in the prompt, as in psql.
    pub(crate) fn mark(&self) -> &'static str {
        match self {
            Self::Closed => "",
            Self::Open(_) | Self::ReadOnly(_) => "*",
            Self::Failed => "!",
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        *self == Self::Closed
    }

    /// Records an error of any statement or command.
    pub(crate) fn fail(&mut self) {
        if matches!(self, Self::Open(_)) {
            *self = Self::Failed;
        }
    }

    /// Runs a statement, in the transaction if there is one. After an error or a cancellation, call [`Self::fail`].
    pub(crate) async fn run(
        &mut self,
        link: &mut Link,
        text: &str,
        options: RequestOptions,
        page: Page<'_>,
    ) -> Result<Response, Error> {
        let state = match (TransactionControl::of(text), &*self) {
            (Some(TransactionControl::Rollback), Self::ReadOnly(_)) | (Some(TransactionControl::Commit), _) => {
                return std::mem::take(self).commit(link, options).await;
            }
            (Some(TransactionControl::Rollback), _) => {
                link.has_verified = false;
                return std::mem::take(self).roll_back();
            }
            (_, Self::Open(state) | Self::ReadOnly(state)) => state.clone(),
            (_, Self::Closed) if is_meant_to_start(text) => {
                // It stays so unless the response has a state.
                *self = Self::Failed;
                Vec::new()
            }
            // USE still runs, because the statements after the transaction depend on it.
            (_, Self::Failed) if Hardened::keyspace_of_use(text).is_none() => {
                return Err(refusal("it has failed, so this statement was not run; end it with ROLLBACK"));
            }
            _ => return link.query_page(text, &options, page).await,
        };
        let response = link.query_page(text, &carrying(options, state.clone()), page).await?;
        let state = response.transaction_state(&state)?.to_vec();
        let is_read_only = matches!(self, Self::ReadOnly(_)) || TransactionControl::starts_read_only(text);
        *self = if is_read_only { Self::ReadOnly(state) } else { Self::Open(state) };
        Ok(response)
    }

    async fn commit(self, link: &mut Link, options: RequestOptions) -> Result<Response, Error> {
        let options = match self {
            Self::Open(state) => carrying(options, state),
            Self::ReadOnly(state) => return link.query("COMMIT", &carrying(options, state)).await,
            Self::Failed => return Err(refusal("it has failed, so it was rolled back; nothing was written")),
            Self::Closed => return Err(not_open()),
        };
        let mut retries = CommitRetries::default();
        loop {
            match link.query("COMMIT", &options).await {
                Ok(response) => return Ok(response),
                Err(error) => retries.pause_after(error).await?,
            }
        }
    }

    fn roll_back(self) -> Result<Response, Error> {
        if self.is_closed() {
            return Err(not_open());
        }
        Ok(Response { answer: Answer::Void, payload: Payload::default(), warnings: Vec::new() })
    }
}

/// Also holds for a START or BEGIN that the server will refuse, such as one that lacks its `;`.
fn is_meant_to_start(text: &str) -> bool {
    let word = text.split(|c: char| !c.is_ascii_alphabetic()).next().unwrap_or_default();
    word.eq_ignore_ascii_case("START") || word.eq_ignore_ascii_case("BEGIN") && !is_block(text)
}

fn carrying(options: RequestOptions, state: Vec<u8>) -> RequestOptions {
    RequestOptions { payload: options.payload.with(TRANSACTION_KEY, state), ..options }
}

fn refusal(reason: &str) -> Error {
    Error::Transaction { reason: reason.to_owned() }
}

fn not_open() -> Error {
    refusal("none is open; each statement commits by itself unless it follows START TRANSACTION")
}
