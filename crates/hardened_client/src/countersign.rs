//! Countersigns the writes of frozen clients, so that the next policy can make all others of theirs void.
//!
//! The administrator reads every partition from a quorum, as the client [`CUSTODIAN`]. Those replicas have the frozen
//! policy, and take no further write of the client. It writes a copy of each frozen write that it finds, with the same
//! timestamp and cells. Like any reader it also writes back what too few replicas have. Every completed write, or one that
//! replaces it, is then on a quorum as a valid write, and no frozen write can displace it; see [`super::PolicyFormat`].
//!
//! Nothing is stored about the progress. A second pass finds less to copy.

use super::rollout::Requests;
use super::{Listing, Operation, Progress, Unsigned, Verifier};
use auth::ClientKey;
use protocol::message::ListKeys;
use protocol::{HEADER, Key, Micros, Now, Span, invariant};
use quorum_protocol::hardened::Mutant;
use quorum_protocol::hardened::crypto::BATCH_MAX;
use quorum_protocol::hardened::{CUSTODIAN, Policy, Refusal};
use quorum_protocol::query::{Query, point};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// The partitions of one listing, the rows of one read, and the most reads and writes at a time.
const PAGE_KEYS: u32 = 4096;
const PAGE_ROWS: u32 = 512;
const CONCURRENT_MAX: usize = 128;

/// The pause after too few replicas have answered.
const PAUSE: Micros = Micros::from_millis(200);

/// A read of the rows from a name on, or a write of copies.
struct Task {
    key: Key,
    operation: Operation,
}

/// One pass over the tables that have frozen clients.
pub(super) struct Countersigning {
    verifier: Verifier,
    /// The next listing of each shard that is not finished.
    shards: VecDeque<ListKeys>,
    /// The listing of the first shard, and its unanswered requests.
    listing: Option<(Listing, BTreeSet<u64>)>,
    list_at: Micros,
    /// The partitions to read, each with the name to start at.
    unread: VecDeque<(Key, Span)>,
    /// Copies wait for others, with which they share a signature.
    unsigned: Vec<(Key, Unsigned)>,
    /// By the id of their requests.
    running: BTreeMap<u64, Task>,
    paused: VecDeque<(Micros, Task)>,
    /// When a listing, read or write last ended, and what one that has not ended lacks.
    pub(super) advanced_at: Micros,
    pub(super) trouble: String,
    /// The writes that were copied.
    pub(super) copied: u64,
}

fn rows_after(name: &[u8]) -> Span {
    Span { start: point(name).end.unwrap_or_default(), end: None }
}

impl Countersigning {
    pub(super) fn new(now: Now, key: &ClientKey, policy: &Arc<Policy>) -> Result<Self, String> {
        invariant!(key.id == CUSTODIAN, "only the administrator countersigns");
        let mut shards = VecDeque::new();
        for (table, _) in policy.body().tables.iter().filter(|(_, rules)| rules.has_frozen()) {
            for shard in policy.shards_of(*table) {
                shards.push_back(ListKeys {
                    range: shard.range,
                    table: *table,
                    after: None,
                    most: PAGE_KEYS,
                    index: None,
                });
            }
        }
        Ok(Self {
            verifier: Verifier::new(key, Arc::clone(policy))?,
            shards,
            listing: None,
            list_at: Micros(0),
            unread: VecDeque::new(),
            unsigned: Vec::new(),
            running: BTreeMap::new(),
            paused: VecDeque::new(),
            advanced_at: now.mono,
            trouble: "no reply".to_owned(),
            copied: 0,
        })
    }

    pub(super) fn set_mutant(&mut self, mutant: Option<Mutant>) {
        self.verifier.crypto.set_mutant(mutant);
    }

    pub(super) fn is_done(&self) -> bool {
        self.shards.is_empty() && self.unread.is_empty() && self.unsigned.is_empty() && self.tasks() == 0
    }

    fn tasks(&self) -> usize {
        self.running.len() + self.paused.len()
    }

    /// Starts what can start.
    pub(super) fn advance(&mut self, now: Now, requests: &mut Requests) -> Result<(), Refusal> {
        while self.paused.front().is_some_and(|(until, _)| *until <= now.mono) {
            let (_, task) = self.paused.pop_front().expect("a paused task");
            self.attempt(now, task, requests);
        }
        let waiting: usize = self.unsigned.iter().map(|(_, change)| change.count()).sum();
        if waiting >= BATCH_MAX || self.running.is_empty() {
            let (keys, changes): (Vec<Key>, Vec<Unsigned>) = std::mem::take(&mut self.unsigned).into_iter().unzip();
            self.copied += waiting as u64;
            for (key, entries) in keys.into_iter().zip(self.verifier.sign(&changes, BATCH_MAX)) {
                let operation = self.verifier.write(now, &key, entries)?;
                self.attempt(now, Task { key, operation }, requests);
            }
        }
        while self.tasks() + self.unsigned.len() < CONCURRENT_MAX
            && let Some((key, span)) = self.unread.pop_front()
        {
            let query = Query::new(vec![span], false, PAGE_ROWS);
            let operation = self.verifier.read(now, &key, query, requests.nonce(), false)?;
            self.attempt(now, Task { key, operation }, requests);
        }
        if self.listing.is_none()
            && self.unread.is_empty()
            && self.list_at <= now.mono
            && let Some(list) = self.shards.front()
        {
            let listing = self.verifier.list(now, list.clone(), requests.nonce())?;
            let asked = listing.replicas.iter().map(|node| requests.ask(node, listing.request.clone())).collect();
            self.listing = Some((listing, asked));
        }
        Ok(())
    }

    fn attempt(&mut self, now: Now, mut task: Task, requests: &mut Requests) {
        let attempt = self.verifier.attempt(now, &mut task.operation);
        self.running.insert(requests.ask(attempt.proxy, attempt.request), task);
    }

    pub(super) fn on_reply(
        &mut self,
        now: Now,
        (id, reply): (u64, Result<&[u8], String>),
        requests: &mut Requests,
    ) -> Result<(), Refusal> {
        let Some(mut task) = self.running.remove(&id) else {
            self.on_page(now, id, reply.ok());
            return Ok(());
        };
        match self.verifier.on_reply(now, &mut task.operation, reply) {
            Progress::Continue => self.attempt(now, task, requests),
            Progress::Pause => {
                self.trouble = task.operation.describe();
                self.paused.push_back((now.mono + PAUSE, task));
            }
            Progress::Written => self.advanced_at = now.mono,
            Progress::Found(answer, _) => {
                self.advanced_at = now.mono;
                let copies = self.verifier.copies(&task.key, &answer);
                self.unsigned.extend(copies.into_iter().map(|change| (task.key.clone(), change)));
                if let Some(cut) = &answer.cut {
                    self.unread.push_front((task.key, rows_after(cut)));
                }
            }
            Progress::Refused(refusal) => return Err(refusal),
        }
        Ok(())
    }

    fn on_page(&mut self, now: Now, id: u64, reply: Option<&[u8]>) {
        let Some((listing, asked)) = &mut self.listing else { return };
        if !asked.remove(&id) {
            return;
        }
        self.verifier.on_page(listing, reply.unwrap_or_default());
        if !asked.is_empty() && !listing.is_decided() {
            return;
        }
        let page = listing.page();
        self.listing = None;
        let Some(page) = page else {
            self.trouble = "too few replicas list their partitions".to_owned();
            self.list_at = now.mono + PAUSE;
            return;
        };
        self.advanced_at = now.mono;
        let list = self.shards.pop_front().expect("the listing is of the first shard");
        if !page.is_all {
            self.shards.push_front(ListKeys { after: page.keys.last().cloned(), ..list });
        }
        self.unread.extend(page.keys.into_iter().map(|key| (key, rows_after(HEADER))));
    }
}
