//! Schema agreement at cluster version 1, which has no metadata and no agents.
//!
//! A version is agreed once this node has it and every connected replica of the schema key has replied to Apply that it
//! applied it. Apply is resent to a replica that lacks an earlier transaction.

use crate::lock::lock;
use crate::schema::board::VersionWaiters;
use protocol::message::{ApplyOutcome, Message, Reply, ReplyVerb, Request, Verb};
use protocol::{Key, NodeId, NodeSet, TxnId};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

/// Limit on tracked schema transactions. The oldest is dropped beyond it.
const PENDING_MAX: usize = 64;

/// Number of polls after which agreement stops waiting for a silent peer. That peer's progress log fetches the outcome.
const POLLS_MAX: u32 = 200;

/// The clients that wait for agreement, and the schema transactions that they wait for.
pub(crate) struct SchemaAgreement {
    pub(crate) applies: Arc<SchemaApplies>,
    waiters: VersionWaiters,
}

impl SchemaAgreement {
    pub(crate) fn new(node: NodeId, schema_key: Key) -> Self {
        Self { applies: Arc::new(SchemaApplies::new(node, schema_key)), waiters: VersionWaiters::default() }
    }

    /// Calls `agreed` from [`Self::poll`] once all live nodes have `version`.
    pub(crate) fn when_agreed(&self, version: u64, agreed: Box<dyn FnOnce()>) {
        self.waiters.add(version, agreed);
    }

    /// Completes the waiters for `own_version` and earlier ones, if the peers for which `is_live` holds have applied
    /// every schema transaction. Returns the Apply requests to resend.
    pub(crate) fn poll(&self, own_version: u64, is_live: impl Fn(NodeId) -> bool) -> Vec<(NodeSet, Message)> {
        let (is_agreed, resends) = self.applies.poll(is_live);
        if is_agreed {
            self.waiters.complete(own_version);
        }
        resends
    }
}

/// A schema transaction that some peers have not applied yet.
struct Pending {
    /// The Apply request, kept for resending.
    apply: Request,
    /// Peers that have not confirmed that they applied it.
    silent: NodeSet,
    /// The subset of `silent` that has stored it but lacks an earlier transaction.
    behind: NodeSet,
    /// Number of polls so far.
    polls: u32,
}

/// The schema transactions in flight. Every worker's switch reports to it.
pub(crate) struct SchemaApplies {
    key: Key,
    node: NodeId,
    pending: Mutex<BTreeMap<TxnId, Pending>>,
    is_empty: AtomicBool,
}

impl SchemaApplies {
    fn new(node: NodeId, key: Key) -> Self {
        Self { key, node, pending: Mutex::default(), is_empty: AtomicBool::new(true) }
    }

    /// Tracks an outgoing request if it is an Apply on the schema key.
    pub(crate) fn on_request(&self, to: &NodeSet, request: &Request) {
        if matches!(request.verb, Verb::Apply(_)) && request.scope.keys().first() == Some(&self.key) {
            let mut pending = lock(&self.pending);
            self.is_empty.store(false, Ordering::Release);
            pending.entry(request.txn_id).or_insert_with(|| Pending {
                apply: request.clone(),
                silent: to.iter().filter(|node| *node != self.node).collect(),
                behind: NodeSet::new(),
                polls: 0,
            });
            if pending.len() > PENDING_MAX {
                pending.pop_first();
            }
        }
    }

    /// Records a peer's reply to a tracked Apply.
    pub(crate) fn on_reply(&self, from: NodeId, reply: &Reply) {
        if self.is_empty.load(Ordering::Acquire) {
            return;
        }
        let mut pending = lock(&self.pending);
        let Some(outcome) = pending.get_mut(&reply.txn_id) else { return };
        match &reply.verb {
            ReplyVerb::ApplyReply(apply) => match apply.outcome {
                ApplyOutcome::Applied | ApplyOutcome::AlreadyDone => outcome.silent.remove(from),
                ApplyOutcome::Stored => outcome.behind.insert(from),
                ApplyOutcome::Insufficient => false,
            },
            // Treat an unavailable peer as disconnected: it catches up later.
            ReplyVerb::Unavailable(_) => outcome.silent.remove(from),
            _ => false,
        };
    }

    /// Returns whether all peers for which `is_live` holds have applied everything, and the Apply requests to resend.
    fn poll(&self, is_live: impl Fn(NodeId) -> bool) -> (bool, Vec<(NodeSet, Message)>) {
        let mut pending = lock(&self.pending);
        pending.retain(|_, outcome| {
            outcome.polls += 1;
            outcome.silent = outcome.silent.iter().filter(|node| is_live(*node)).collect();
            !outcome.silent.is_empty() && outcome.polls < POLLS_MAX
        });
        self.is_empty.store(pending.is_empty(), Ordering::Release);
        let again =
            |outcome: &mut Pending| (std::mem::take(&mut outcome.behind), Message::Request(outcome.apply.clone()));
        (pending.is_empty(), pending.values_mut().filter(|outcome| !outcome.behind.is_empty()).map(again).collect())
    }
}
