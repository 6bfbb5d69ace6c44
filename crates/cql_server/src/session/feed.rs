//! Runs a query of the feed.

use super::{Attempt, Halt};
use crate::backend::lacks;
use crate::limits::load::Weight;
use crate::local_reply::LocalReply;
use crate::requests::Phase;
use crate::system::feed::FeedRead;
use crate::system::{Filter, SystemSelect};
use cql_txn::{Page, Value};

impl Attempt<'_> {
    pub(super) fn read_feed(
        &mut self,
        select: &SystemSelect,
        values: &[Value<'_>],
        page: Page<'_>,
        reply: LocalReply,
    ) -> Result<(), Halt> {
        let Some(shape) = select.feed() else { return Ok(()) };
        let mut read = FeedRead::new(select, shape, &Filter::new(values, self.server.moment()), page)?;
        if let Some(user) = &self.session.user {
            read.query.selection.authorize(user.rights())?;
        }
        let permit = self.admit(Weight { bytes: reply.held_bytes(), returns_rows: true })?;
        let running = self.start_request(Phase::Reading)?;
        let query = read.query.clone();
        let answer = move |page| {
            if running.early_answer().is_none() {
                read.deliver(reply, page);
            }
            drop(permit);
        };
        match self.server.backend().feed() {
            Some(feed) => feed.read(query, Box::new(answer)),
            None => answer(Err(lacks("feed"))),
        }
        Ok(())
    }
}
