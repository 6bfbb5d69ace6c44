//! Catch-up: a replica pulls the transactions that its peers have applied and it has not.
//!
//! 1. [`survey`] compares per-period counts with the peers to find the periods with missing transactions.
//! 2. [`listing`] lists the missing transactions of the oldest such periods.
//! 3. [`batch`] fetches their outcomes and passes them to the local stores in id order.
//!
//! Dependencies therefore mostly arrive before their dependents, so each transaction is applied and evicted at once.
//! Memory holds one listing of ids and one batch of outcomes. All requests are read-only, so peers answer them even with
//! a full journal. Only decisions are adopted, so safety does not depend on this module.
//!
//! Replies drive the work. There are no timers: the host's periodic tick starts surveys and detects lost replies.
//!
//! A batch has at most 2,048 transactions and aims at 2 MiB. A batch whose replies pass 48 MiB is fetched again in
//! shorter ones, down to two transactions. On the sending node, 16 MiB and one transaction may wait for each command
//! store. The next batch is fetched once the last one is synced.
//!
//! A node that is more than 5 s behind runs at most 16 other progress checks. Once one of its stores holds 256 MiB or
//! 1/32 of `[node] memory_max`, with at least 1 KiB for each command, that store ignores new transactions, but only in
//! shards that have a quorum without this node. In the other shards it votes to reject them, while the store's
//! unfinished transactions take twice that memory.

mod batch;
mod listing;
mod survey;
#[cfg(test)]
mod tests;

use super::CoordinatorConfig;
use batch::Batch;
use listing::{Listing, Missing};
use protocol::message::{Message, Reply, ReplyVerb, Request, Verb};
use protocol::{
    Ballot, Behind, Cardinality, Domain, Durability, Effect, Effects, Hlc, Learned, Micros, NodeClock, NodeId, NodeSet,
    Now, Propagate, Range, Scope, Size, TxnId, TxnKind, TxnShape, invariant, paranoid,
};
use std::collections::VecDeque;
use survey::{Gap, Survey};

/// The newest periods differ between replicas because of in-flight transactions. This many are not compared.
const RECENT_PERIODS: u64 = 3;

/// A node that has caught up leaves its large idle replica sets out of this many surveys in a row. A transaction that it
/// misses there meanwhile is still among the recent periods afterwards.
const IDLE_SKIPS: u64 = RECENT_PERIODS;

/// The stores limit other work while catch-up is more than this many periods behind the newest one.
const FAR_PERIODS: u64 = 5;

/// A node that has caught up reports that it is behind again once it lacks this many entries.
const BEHIND_MIN: u64 = 1000;

/// A listing takes no further period beyond this many batches of entries.
const LISTED_BATCHES: u64 = 4;

/// A listing takes no further period beyond this many gaps.
const LISTED_GAPS_MAX: Size = Size::new("listed gaps", 64, 1);

/// A fetch counts as stalled, and the limits at the stores expire, after this many RPC timeouts without a reply.
const STALL_TIMEOUTS: u64 = 4;

/// Each stall doubles that timeout, at most this many times, so that an overloaded cluster still makes progress.
const STALL_DOUBLINGS_MAX: u32 = 3;

/// Whether this node has applied what its peers have applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum CatchUpStatus {
    /// The node has not compared its state with a quorum since it started.
    #[default]
    Unknown,
    /// The node is fetching missed transactions.
    Behind {
        /// Lower bound on the transactions still to apply, counted once for each key that they touch.
        missing: u64,
    },
    /// The node has applied what it missed.
    CaughtUp,
}

/// The clocks, settings and effect list of one turn.
pub(super) struct CatchUpEnv<'a> {
    pub(super) now: Now,
    pub(super) hlc: &'a NodeClock,
    pub(super) config: &'a CoordinatorConfig,
    pub(super) out: &'a mut Effects,
}

impl CatchUpEnv<'_> {
    /// Returns an id for matching replies to a request, or `None` while the clock waits for a reservation.
    fn request_id(&self) -> Option<TxnId> {
        let domain = Domain::Range;
        let kind = TxnKind::EphemeralRead;
        self.config.new_id(
            (self.now, self.hlc),
            TxnShape { domain, kind, cardinality: Cardinality::Any, ..TxnShape::default() },
        )
    }

    fn send(&mut self, to: impl IntoIterator<Item = NodeId>, txn_id: TxnId, scope: Scope, verb: Verb) {
        let to: NodeSet = to.into_iter().collect();
        if !to.is_empty() {
            self.out.push(Effect::Send { to, message: Message::Request(Request { txn_id, scope, verb }) });
        }
    }
}

/// The listing or batch in flight.
#[derive(Debug, Default)]
enum Fetch {
    #[default]
    Idle,
    Listing(Listing),
    Batch(Batch),
}

/// The catch-up state of one node.
#[derive(Debug, Default)]
pub(super) struct CatchUp {
    status: CatchUpStatus,
    survey: Option<Survey>,
    /// See [`Survey::large_idle_sets`].
    idle_sets: Vec<NodeSet>,
    /// The surveys that have left those out.
    idle_skips: u64,
    /// The peers' newest period in the first survey. The node has not caught up until it has all of this period.
    startup_period: Option<u64>,
    /// The peers' newest period in the latest survey, capped by the local wall clock.
    newest_period: u64,
    /// Shards that had a quorum without this node in the latest survey.
    optional_ranges: Vec<Range>,
    /// The gaps that have not been listed yet, in period order.
    plan: VecDeque<Gap>,
    /// The first period of the current listing.
    first_period: u64,
    /// The last period of the current listing.
    last_period: u64,
    /// The listed transactions that have not been requested yet, in id order.
    queue: VecDeque<Missing>,
    fetch: Fetch,
    /// Whether a reply has arrived since the last stall.
    has_reply: bool,
    /// When `fetch` counts as stalled unless another reply arrives.
    deadline: Micros,
    /// Stalls since the plan was last completed, up to `STALL_DOUBLINGS_MAX`.
    stalls: u32,
    /// Whether the stores were last told to limit their work.
    is_limiting: bool,
    batch_len: usize,
    /// After a batch that was too large: its last transaction, and the length limit up to that.
    shortened: Option<(TxnId, usize)>,
}

impl CatchUp {
    pub(super) fn status(&self) -> CatchUpStatus {
        self.status
    }

    pub(super) fn is_far_behind(&self) -> bool {
        self.is_limiting
    }

    /// Drops the survey and the plan, whose shards belong to an earlier topology.
    pub(super) fn start_over(&mut self) {
        self.survey = None;
        self.idle_sets = Vec::new();
        self.plan = VecDeque::new();
        self.optional_ranges = Vec::new();
    }

    /// Retries a stalled fetch, and starts or repeats the survey.
    pub(super) fn tick(&mut self, cx: &mut CatchUpEnv<'_>) {
        if !matches!(self.fetch, Fetch::Idle) && self.deadline <= cx.now.mono {
            self.on_stall(cx);
        }
        // A peer that has been silent for a whole tick is left out.
        self.finish_survey_if(cx, Survey::has_quorum);
        if self.survey.is_none() {
            if self.idle_skips == IDLE_SKIPS || self.status != CatchUpStatus::CaughtUp {
                self.idle_sets = Vec::new();
            }
            self.idle_skips = if self.idle_sets.is_empty() { 0 } else { self.idle_skips + 1 };
            self.survey = Survey::new(cx, &self.idle_sets);
        }
        if let Some(survey) = &self.survey {
            survey.send(cx);
        }
        self.finish_survey_if(cx, Survey::is_complete);
        self.notify_stores(cx);
    }

    fn stall_deadline(&self, cx: &CatchUpEnv<'_>) -> Micros {
        cx.now.mono + Micros((cx.config.rpc_timeout.0 * STALL_TIMEOUTS) << self.stalls)
    }

    /// Resends the unanswered requests. If the last attempt got no reply at all, abandons the fetch instead, so that the
    /// next survey can choose other peers.
    fn on_stall(&mut self, cx: &mut CatchUpEnv<'_>) {
        self.stalls = (self.stalls + 1).min(STALL_DOUBLINGS_MAX);
        self.deadline = self.stall_deadline(cx);
        if std::mem::take(&mut self.has_reply) {
            match &mut self.fetch {
                Fetch::Listing(listing) => listing.resend(cx),
                Fetch::Batch(batch) => batch.send(cx),
                Fetch::Idle => {}
            }
        } else if let Fetch::Batch(batch) = std::mem::take(&mut self.fetch) {
            batch.propagate(cx);
        }
    }

    /// Whether `reply` answers a catch-up request rather than a coordination.
    pub(super) fn expects(reply: &Reply) -> bool {
        match reply.verb {
            ReplyVerb::Settled(_) | ReplyVerb::Recounted(_) => reply.txn_id.kind() == TxnKind::EphemeralRead,
            ReplyVerb::CheckStatusReply(_) => reply.ballot == Ballot::MAX,
            _ => false,
        }
    }

    pub(super) fn on_reply(&mut self, cx: &mut CatchUpEnv<'_>, from: NodeId, reply: Reply) {
        let id = reply.txn_id;
        match (&mut self.fetch, reply.verb) {
            (Fetch::Listing(listing), ReplyVerb::Recounted(page)) => listing.on_page(cx, id, page),
            (Fetch::Batch(batch), ReplyVerb::CheckStatusReply(status)) => batch.on_status(from, id, status),
            (Fetch::Batch(batch), ReplyVerb::Settled(_)) if batch.barrier == Some(id) => batch.barrier = None,
            (_, ReplyVerb::Settled(counts)) => {
                if let Some(survey) = &mut self.survey {
                    survey.on_counts(from, id, counts);
                }
                return self.finish_survey_if(cx, Survey::is_complete);
            }
            _ => return,
        }
        self.has_reply = true;
        self.deadline = self.stall_deadline(cx);
        match std::mem::take(&mut self.fetch) {
            Fetch::Listing(listing) if listing.is_complete() => self.queue = listing.into_missing(cx.config),
            Fetch::Batch(batch) if batch.is_complete() => {
                self.batch_len = batch.next_len(self.batch_len);
                batch.propagate(cx);
            }
            Fetch::Batch(batch) if batch.is_too_large() => self.shortened = batch.requeue(&mut self.queue),
            incomplete => {
                self.fetch = incomplete;
                return;
            }
        }
        self.fetch_next(cx);
    }

    /// Updates the status and the plan from the survey, if it has enough replies.
    fn finish_survey_if(&mut self, cx: &mut CatchUpEnv<'_>, is_enough: fn(&Survey) -> bool) {
        let Some(survey) = self.survey.take_if(|survey| is_enough(survey)) else { return };
        if self.idle_sets.is_empty() {
            self.idle_sets = survey.large_idle_sets();
        }
        let newest = survey.newest_period();
        let length = cx.config.period.0;
        self.newest_period = newest.min(cx.now.wall.0 / length);
        // An idle cluster starts no new period, so a period also stops being recent by age.
        let aged = cx.now.wall.0.saturating_sub(cx.config.sync_point_lag.0) / length;
        let startup = *self.startup_period.get_or_insert(newest);
        let last = self.newest_period.saturating_sub(RECENT_PERIODS).max(aged).max(startup);
        self.plan = survey.gaps(last);
        self.optional_ranges = survey.optional_ranges(last);

        let missing = self.plan.iter().map(|gap| gap.missing).fold(0, u64::saturating_add);
        let threshold = if self.status == CatchUpStatus::CaughtUp { BEHIND_MIN } else { 1 };
        self.status = if missing < threshold { CatchUpStatus::CaughtUp } else { CatchUpStatus::Behind { missing } };

        if matches!(self.fetch, Fetch::Idle) {
            // The size of the next transactions is unknown, so start with small batches.
            self.queue = VecDeque::new();
            self.batch_len = 0;
            self.fetch_next(cx);
        } else {
            // Earlier periods that are still incomplete are retried once the plan runs out.
            self.plan.retain(|gap| gap.period > self.last_period);
        }
    }

    /// Requests the next batch, or the next listing if the queue is empty.
    fn fetch_next(&mut self, cx: &mut CatchUpEnv<'_>) {
        invariant!(matches!(self.fetch, Fetch::Idle), "catch-up holds one listing or batch at a time");
        if self.queue.is_empty() {
            let gaps = self.take_gaps();
            let (Some(first), Some(last)) = (gaps.first(), gaps.last()) else {
                self.stalls = 0;
                return self.notify_stores(cx);
            };
            self.first_period = first.period;
            self.last_period = last.period;
            self.fetch = Fetch::Listing(Listing::start(cx, gaps));
        } else {
            if let Some((_, len_max)) = self.shortened.filter(|(last, _)| self.queue[0].id <= *last) {
                self.batch_len = self.batch_len.min(len_max);
            }
            let len = self.batch_len.max(batch::LEN_MIN).min(self.queue.len());
            self.fetch = Batch::start(cx, self.queue.drain(..len)).map_or(Fetch::Idle, Fetch::Batch);
        }
        self.deadline = self.stall_deadline(cx);
        self.notify_stores(cx);
    }

    /// Takes the gaps of the next period, and of further small periods so that they share round trips. A period is never
    /// split, because a transaction may span several replica sets.
    fn take_gaps(&mut self) -> Vec<Gap> {
        paranoid!(self.plan.iter().is_sorted_by_key(|gap| gap.period), "catch-up fetches the oldest period first");
        let mut gaps = Vec::<Gap>::new();
        let mut listed = 0u64;
        while let Some(gap) = self.plan.pop_front() {
            listed = listed.saturating_add(gap.listed);
            let is_full = listed > self.batch_len as u64 * LISTED_BATCHES || gaps.len() >= LISTED_GAPS_MAX.get();
            if is_full && gaps.last().is_some_and(|last| last.period != gap.period) {
                self.plan.push_front(gap);
                break;
            }
            gaps.push(gap);
        }
        gaps
    }

    /// Renews the limits at the stores while the node is far behind, and lifts them afterwards.
    fn notify_stores(&mut self, cx: &mut CatchUpEnv<'_>) {
        // A fetch that was abandoned keeps the limits in place until the next survey restarts it.
        let is_running = !matches!(self.fetch, Fetch::Idle) || (self.stalls > 0 && cx.now.mono < self.deadline);
        let is_far = is_running && self.first_period < self.newest_period.saturating_sub(FAR_PERIODS);
        if !self.is_limiting && !is_far {
            return;
        }
        self.is_limiting = is_far;
        let learned = Learned::Behind(Behind {
            fetched_below: Hlc(self.first_period * cx.config.period.0),
            optional_ranges: self.optional_ranges.clone(),
            expires: if is_far { self.stall_deadline(cx) } else { cx.now.mono },
        });
        let scope = Scope::nowhere();
        let durability = Durability::NotDurable;
        cx.out.push(Effect::Propagate(Box::new(Propagate { txn_id: TxnId::NONE, scope, learned, durability })));
    }
}
