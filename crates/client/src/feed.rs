//! Follows the feed of committed changes.

use crate::error::{Error, ErrorCode};
use crate::request::{Page, RequestOptions};
use crate::session::Session;
use crate::value::text;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const QUERY: &str = "SELECT cursor, event FROM accord.feed WHERE tables = ? AND after = ?";

/// The most events of one request.
const PAGE_EVENTS: u32 = 10_000;

const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Where a [`Feed`] starts.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum FeedStart {
    /// At the oldest retained change.
    #[default]
    Oldest,
    /// After every transaction that has been acknowledged. The first event is a heartbeat with that cursor.
    Now,
    /// With the rows of the tables. They are consistent once the first event with a cursor has arrived.
    Snapshot,
    /// After the event with this cursor.
    After(String),
}

/// A transaction, a heartbeat, or a part of a snapshot.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct FeedEvent {
    /// Store it with the effects of the event, and resume from it. Later cursors are greater as text. It is `None` inside a
    /// snapshot.
    pub cursor: Option<String>,
    /// One JSON object on one line.
    pub json: String,
}

/// An endless stream of events in serial order, without gaps or repeats, also when nodes fail.
#[derive(Debug)]
pub struct Feed {
    session: Session,
    tables: String,
    after: String,
    state: Option<Vec<u8>>,
    ready: VecDeque<FeedEvent>,
    retry_for: Duration,
}

impl Session {
    /// Follows `tables`, a list such as `bank.accounts, shop`. The first [`Feed::next`] reports an invalid one.
    pub fn feed(&self, tables: &str, start: FeedStart) -> Feed {
        let after = match start {
            FeedStart::Oldest => "oldest".to_owned(),
            FeedStart::Now => "now".to_owned(),
            FeedStart::Snapshot => "snapshot".to_owned(),
            FeedStart::After(cursor) => cursor,
        };
        let retry_for = Duration::from_secs(30);
        Feed { session: self.clone(), tables: tables.to_owned(), after, state: None, ready: VecDeque::new(), retry_for }
    }
}

impl Feed {
    /// Whether `error` may pass without a change to the request, because a node or too many replicas were down.
    pub fn is_transient(error: &Error) -> bool {
        match error.server() {
            Some(error) => {
                matches!(error.code, ErrorCode::Unavailable | ErrorCode::Overloaded | ErrorCode::IsBootstrapping)
            }
            None => matches!(
                error,
                Error::NoConnection { .. }
                    | Error::NotSent { .. }
                    | Error::ConnectionLost { .. }
                    | Error::Timeout { .. }
            ),
        }
    }

    /// Sets for how long [`Self::next`] retries after transient errors. The default is 30 s.
    #[must_use]
    pub fn retrying_for(self, retry_for: Duration) -> Self {
        Self { retry_for, ..self }
    }

    /// Whether [`Self::next`] returns without a request.
    pub fn is_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Waits for the next event. A heartbeat comes about once a second. After an error or a cancellation, another call
    /// goes on from the same place.
    pub async fn next(&mut self) -> Result<FeedEvent, Error> {
        let mut failing_since = None;
        loop {
            if let Some(event) = self.ready.pop_front() {
                return Ok(event);
            }
            match self.fetch().await {
                Ok(()) => failing_since = None,
                Err(error) => {
                    let since = *failing_since.get_or_insert_with(Instant::now);
                    if !Self::is_transient(&error) || since.elapsed() >= self.retry_for {
                        return Err(error);
                    }
                    sleep(RETRY_PAUSE).await;
                }
            }
        }
    }

    async fn fetch(&mut self) -> Result<(), Error> {
        let values = [text(&self.tables), text(&self.after)];
        let page = Page { size: Some(PAGE_EVENTS), state: self.state.as_deref() };
        let response = self.session.query_page(QUERY, &values, &RequestOptions::default(), page).await?;
        let rows = response.rows().ok_or(Error::Unexpected { wanted: "rows", got: "another result" })?;
        let mut events = Vec::with_capacity(rows.len());
        for row in rows.iter() {
            let cursor = row.text(0)?.map(str::to_owned);
            // A node repeats the cursor in a heartbeat if the feed has not advanced.
            if cursor.as_ref() != Some(&self.after) {
                events.push(FeedEvent { cursor, json: row.text(1)?.unwrap_or_default().to_owned() });
            }
        }
        if let Some(cursor) = events.iter().rev().find_map(|event| event.cursor.clone()) {
            self.after = cursor;
        }
        self.ready.extend(events);
        self.state = rows.paging_state().map(<[u8]>::to_vec);
        Ok(())
    }
}
