//! Runs read-only transactions, whose statements share one snapshot.

use crate::error::Error;
use crate::payload::{Payload, TRANSACTION_KEY};
use crate::request::{Page, RequestOptions};
use crate::response::Response;
use crate::session::{Session, Statement};
use crate::value::Value;

/// A read-only transaction; see [`Session::start_read_only`].
///
/// Its statements may scan, be paged and run at the same time. One that has failed may be repeated, unless
/// [`Error::is_snapshot_lost`] holds. Call [`Self::close`], or the replicas keep the snapshot until it expires.
#[derive(Debug)]
pub struct Snapshot {
    session: Session,
    options: RequestOptions,
}

fn carrying(state: &[u8]) -> RequestOptions {
    RequestOptions { payload: Payload::default().with(TRANSACTION_KEY, state.to_vec()), ..RequestOptions::default() }
}

impl Session {
    /// Opens a snapshot of all transactional tables. It has every transaction that was acknowledged before this call,
    /// and none that begins after it.
    pub async fn start_read_only(&self) -> Result<Snapshot, Error> {
        let response = self.query("START TRANSACTION READ ONLY", &[], &carrying(&[])).await?;
        Ok(Snapshot { session: self.clone(), options: carrying(response.transaction_state(&[])?) })
    }
}

impl Snapshot {
    /// Like [`Session::query`].
    pub async fn query(&self, text: &str, values: &[Value]) -> Result<Response, Error> {
        self.query_page(text, values, Page::default()).await
    }

    /// Like [`Session::query_page`].
    pub async fn query_page(&self, text: &str, values: &[Value], page: Page<'_>) -> Result<Response, Error> {
        confirmed(self.session.query_page(text, values, &self.options, page).await?)
    }

    /// Like [`Session::execute`].
    pub async fn execute(&self, statement: &Statement, values: &[Value]) -> Result<Response, Error> {
        self.execute_page(statement, values, Page::default()).await
    }

    /// Like [`Session::execute_page`].
    pub async fn execute_page(
        &self,
        statement: &Statement,
        values: &[Value],
        page: Page<'_>,
    ) -> Result<Response, Error> {
        confirmed(self.session.execute_page(statement, values, &self.options, page).await?)
    }

    /// Ends the transaction. What it has read is right even if this fails.
    pub async fn close(self) -> Result<(), Error> {
        self.session.query("COMMIT", &[], &self.options).await.map(drop)
    }
}

/// A response without a state was not read in the snapshot.
fn confirmed(response: Response) -> Result<Response, Error> {
    response.transaction_state(&[])?;
    Ok(response)
}
