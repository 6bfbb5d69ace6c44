//! Listings, range reads and pages of entries, which need the rows of several slices.

use super::inbox::Inboxes;
use crate::storage::durability::wait_for;
use protocol::message::{EntriesFetched, FetchEntries, KeysListed, ListKeys, RangeRead, ReadRange, ReplyVerb};
use protocol::{Hlc, NodeId, Requester, RowAnswer, RowQuery, Ticket, TxnId};
use row_store::{Error, JobResult, JobRunner, Started};
use tokio::sync::oneshot;

/// Reads a page. It blocks on the disk.
pub(crate) type Pager = Box<dyn FnOnce() -> Result<EntriesFetched, Error> + Send>;

/// The reply goes to the task that waits for it, so it needs no address.
const REQUESTER: Requester = Requester { node: NodeId(0), ticket: Ticket(0), txn_id: TxnId::NONE };

impl Inboxes {
    /// Captures a page of the open store with this `index`, purged at `horizon`. `None` if the node is stopping.
    pub(super) async fn pager(&self, index: usize, fetch: FetchEntries, horizon: Hlc) -> Option<Pager> {
        let capture = |slice| {
            let fetch = fetch.clone();
            self.visit_part(slice, index, move |part| part.rows.page_source(&fetch, part.store.files.snapshot()))
        };
        let mut sources = Vec::new();
        for source in Vec::from_iter((0..self.slices.count()).map(capture)) {
            sources.push(source.await?);
        }
        Some(Box::new(move || row_store::page_of(sources, &fetch, horizon)))
    }

    /// The slices that may have partitions of `list`, in the order of their tokens.
    fn slices_of(&self, list: &ListKeys) -> Vec<usize> {
        let first = list.after.as_ref().map(|after| after.routing.token).max(list.range.start);
        let is_wanted = |slice: &usize| {
            let tokens = self.slices.tokens(*slice);
            Some(*tokens.end()) >= first && *tokens.start() <= list.range.end
        };
        (0..self.slices.count()).filter(is_wanted).collect()
    }

    /// Lists one slice after another until the page is full. `None` if the node is stopping.
    pub(super) async fn list(&self, index: usize, list: &ListKeys) -> Option<Result<KeysListed, Error>> {
        let mut keys = Vec::new();
        for slice in self.slices_of(list) {
            let known = KeysListed { keys: Vec::new(), is_all: true };
            let listed = match self
                .query(
                    slice,
                    index,
                    RowQuery::List { requester: REQUESTER, list: list.clone(), known, names_deps: false },
                )
                .await?
            {
                Ok(ReplyVerb::KeysListed(listed)) => listed,
                Ok(_) => unreachable!("a listing is answered with keys"),
                Err(error) => return Some(Err(error)),
            };
            keys.extend(listed.keys);
            let page = KeysListed::of(keys.iter(), list);
            if !listed.is_all || !page.is_all {
                return Some(Ok(KeysListed { is_all: false, ..page }));
            }
        }
        Some(Ok(KeysListed { keys, is_all: true }))
    }

    /// Reads one slice after another until one ends early. `None` if the node is stopping.
    pub(super) async fn read_range(&self, index: usize, mut read: Box<ReadRange>) -> Option<Result<RangeRead, Error>> {
        let mut found = RangeRead::default();
        for slice in self.slices_of(&read.list) {
            quorum::continue_range_read(&mut read, &found);
            let query = RowQuery::Range { requester: REQUESTER, read: read.clone(), unread: Vec::new() };
            match self.query(slice, index, query).await? {
                Ok(ReplyVerb::RangeRead(own)) => found = found.join(own),
                Ok(_) => unreachable!("a range read is answered with its parts"),
                Err(error) => return Some(Err(error)),
            }
            if found.through.is_some() {
                break;
            }
        }
        Some(Ok(found))
    }

    /// Runs a query of many partitions on one slice. A range read returns once all that it has seen is durable.
    async fn query(&self, slice: usize, index: usize, query: RowQuery) -> Option<Result<ReplyVerb, Error>> {
        let needs_sync = matches!(query, RowQuery::Range { .. });
        let (sender, receiver) = oneshot::channel();
        let started = self.visit_part(slice, index, move |part| {
            let Started::Job(mut job) = part.rows.start(query, || part.store.files.snapshot()) else {
                unreachable!("the cache serves only single partitions")
            };
            job.skip_after(part.timeout);
            // The waiting task may have been cancelled.
            let done = |results: Vec<JobResult>| drop(sender.send(results));
            match job.run_cached() {
                Some(result) => done(vec![result]),
                None => part.store.files.run(vec![*job], Box::new(done)),
            }
            (part.store.durable_rx.clone(), part.store.log.appended())
        });
        let (mut durable_rx, end) = started.await?;
        if needs_sync {
            wait_for(&mut durable_rx, end).await.ok()?;
        }
        let reply = |answer| match answer {
            RowAnswer::Reply { verb, .. } => verb,
            RowAnswer::Data { .. } | RowAnswer::Done => unreachable!("a query of a range is answered with a reply"),
        };
        Some(receiver.await.ok()?.pop()?.into_answer().map(reply))
    }
}
