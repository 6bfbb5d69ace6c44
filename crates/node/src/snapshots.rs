//! Performs the effects of the `snapshot` crate, through the rounds of the feed.

pub(crate) mod pins;

use crate::feeds::{self, Feeds};
use cql_server::Error;
use snapshot::{Operation, Renewals, Request, Response};
use std::cell::RefCell;
use std::rc::Rc;

/// Coordinates the snapshots of this node's clients. The client port limits the number of requests.
pub(crate) struct Snapshots {
    feeds: Rc<Feeds>,
    renewals: RefCell<Renewals>,
}

impl Snapshots {
    pub(crate) fn new(feeds: Rc<Feeds>) -> Self {
        Self { feeds, renewals: RefCell::default() }
    }

    pub(crate) async fn serve(&self, request: Request) -> Result<Response, Error> {
        if let Some((_, text)) = self.feeds.view.detection.refusal() {
            return Err(Error::Stopping(text));
        }
        let operation = Operation::new(request, self.feeds.view.time.now().mono, &mut self.renewals.borrow_mut());
        Ok(feeds::run(&self.feeds, operation).await??)
    }
}
