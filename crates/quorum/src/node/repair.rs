//! Anti-entropy. A node compares each table with each peer, a page at a time, and fetches what it lacks.
//!
//! A node only ever fetches. It compares with every peer, so one that hides entries does no harm. Entries of hardened
//! tables are verified by both sides; a peer that sends a forged one has therefore lied.

mod serving;

use super::context::{Budgets, Context, Origin};
use super::peer_times::PeerTimes;
use super::sources::{Comparison, Fill};
use super::{Culprit, Done, Effect};
use cql_txn::Storage;
use hardened_server::{Audit, Audited};
use protocol::message::{EntryPosition, FetchEntries};
use protocol::{Key, Micros, NodeId, Range, RowFormat, StreamPace, TableId, Token, invariant, paranoid};
use quorum_protocol::format::Format;
use quorum_protocol::hardened::{faults_tolerated, is_in_scope};
use quorum_protocol::merkle::{Page, PageEntry};
use quorum_protocol::message::{Cause, Digest, Interval, Message, RepairProgress, Source};
use serving::Served;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// How long one step may take, including the peer's verification of a page.
const STEP_TIMEOUT: Micros = Micros::from_secs(30);

/// A step that has had no answer for this long makes way for a move or a refill with another peer.
const YIELD_AFTER: Micros = Micros::from_secs(3);

/// A request is repeated after pauses that double, up to this many times the coordinator's timeout.
const RESEND_TIMEOUTS_MAX: u64 = 2;

/// The first scheduled repair starts this long after the node, or after one period if that is shorter.
pub(super) const FIRST_DELAY: Micros = Micros::from_secs(600);

/// A comparison ends once this many more of its steps were useless than useful.
const USELESS_MAX: i64 = 64;

/// What a challenge costs the budget for its peer.
const CHALLENGE_COST: Micros = Micros::from_secs(5);

const FAILURES_MAX: usize = 100;

/// A comparison of one table with one peer.
#[derive(Debug)]
struct Session {
    peer: NodeId,
    /// `keyspace.table`. Empty for a challenge, which compares one page.
    name: String,
    interval: Interval,
    /// The local entries from the start of `interval`.
    page: Page,
    /// Whether the session waits for the peer.
    is_asking: bool,
    has_sent_leaves: bool,
    /// The tickets of the writes that are not durable yet.
    writes: Vec<u64>,
    useless: i64,
    deadline: Micros,
    /// When the request to the peer is sent again, and how long it has been waiting then.
    resend: (Micros, Micros),
    /// Present if the session is for a move or a refill.
    fill: Option<Fill>,
    /// The ranges that the request names, if any; see [`Context::names_ranges`].
    ranges: Vec<Range>,
}

impl Session {
    fn table(&self) -> TableId {
        self.interval.from.key.table
    }

    /// Whether it is for a placement that has changed since.
    fn is_void(&self, context: &Context) -> bool {
        self.fill.is_some_and(|fill| !context.merges.is_current(self.table(), fill))
    }

    /// A node runs one comparison at a time, so a frozen peer would hold up the others. Of two slow peers, one keeps its turn.
    fn must_yield(&self, context: &mut Context) -> bool {
        let is_silent = self.is_asking && context.now.mono + STEP_TIMEOUT >= self.deadline + YIELD_AFTER;
        if !is_silent || self.name.is_empty() {
            return false;
        }
        context.review().iter().any(|other| other.peer != self.peer && !context.merges.is_unanswered(other.peer))
    }

    fn request(&self, id: u64, leaves: Vec<Digest>) -> Message {
        let interval = Interval { from: self.interval.from.clone(), to: self.page.next.clone() };
        Message::Compare { id, interval, leaves, ranges: self.ranges.clone() }
    }
}

#[derive(Debug)]
pub(super) struct Repair {
    /// By the id of the request or ticket that each waits for.
    sessions: BTreeMap<u64, Session>,
    served: BTreeMap<u64, Served>,
    queue: VecDeque<(NodeId, String, Key)>,
    progress: RepairProgress,
    challenges: Budgets<NodeId>,
    period: Micros,
    due_at: Option<Micros>,
    /// A session that waits for `stream_rate`.
    paused: Option<Session>,
    pace: StreamPace,
    /// The number of comparisons started for moves and refills.
    turn: usize,
    peer_times: PeerTimes,
}

/// The scan of the ranges that this node shares with `peer`; `None` if there are none or the table is not served.
fn scan(context: &Context, peer: NodeId, from: &EntryPosition) -> Option<FetchEntries> {
    let table = from.key.table;
    let group = from.key.routing.group;
    let is_known = match &context.policy {
        Some(policy) if Storage::is_hardened(table) => {
            policy.rules(table).is_some() && policy.is_member(peer, context.now.wall)
        }
        _ => context.serves_plain(table),
    };
    let shards = context.topology(table).shards().iter().filter(|shard| shard.range.group == group);
    let shared = shards.filter(|shard| [peer, context.config.id].iter().all(|node| shard.holders().contains(*node)));
    let ranges: Vec<Range> = shared.map(|shard| shard.range).collect();
    (is_known && !ranges.is_empty() && from.offset == 0).then(|| FetchEntries { ranges, from: Some(from.clone()) })
}

impl Repair {
    pub(super) fn new(period: Micros) -> Self {
        Self {
            sessions: BTreeMap::new(),
            served: BTreeMap::new(),
            queue: VecDeque::new(),
            progress: RepairProgress::default(),
            challenges: Budgets::default(),
            period,
            due_at: None,
            paused: None,
            pace: StreamPace::default(),
            turn: 0,
            peer_times: PeerTimes::default(),
        }
    }

    fn is_running(&self) -> bool {
        self.paused.is_some() || self.sessions.values().any(|session| !session.name.is_empty())
    }

    pub(super) fn is_busy(&self) -> bool {
        self.paused.is_some() || self.sessions.values().any(|session| session.fill.is_some())
    }

    /// Ends a pause that is over, and repeats the requests that may have been lost.
    pub(super) fn resume(&mut self, context: &mut Context) {
        let now = context.now.mono;
        for (id, session) in &mut self.sessions {
            let (due_at, waited) = session.resend;
            if session.is_asking && due_at <= now {
                let pause = waited.min(Micros(context.config.timeout.0.saturating_mul(RESEND_TIMEOUTS_MAX)));
                session.resend = (now + pause, waited + pause);
                let leaves = if session.has_sent_leaves { session.page.leaves() } else { Vec::new() };
                context.send_to(session.peer, session.request(*id, leaves));
            }
        }
        if self.pace.allows(now)
            && let Some(session) = self.paused.take()
        {
            self.scan(context, session);
        }
    }

    pub(super) fn progress(&self) -> RepairProgress {
        RepairProgress {
            remaining: (self.queue.len() + usize::from(self.is_running())) as u64,
            ..self.progress.clone()
        }
    }

    /// Queues the comparisons of the tables in `scopes`, or of all tables.
    pub(super) fn begin(&mut self, context: &mut Context, scopes: &[String]) -> Result<RepairProgress, String> {
        let schemas = context.schema.iter().chain(context.policy.as_ref().map(|policy| policy.definitions()));
        let tables: Vec<_> =
            schemas.flat_map(|schema| schema.tables()).filter(|(_, of)| of.storage() != Storage::Accord).collect();
        let names =
            |scope: &str| tables.iter().any(|(keyspace, table)| is_in_scope(scope, &keyspace.name, &table.name));
        if let Some(scope) = scopes.iter().find(|scope| !names(scope)) {
            return Err(format!("{scope:?} names no quorum or hardened table; transactional tables need no repair"));
        }
        if self.progress().remaining == 0 {
            self.progress = RepairProgress::default();
            if scopes.is_empty() && context.schema.is_some() {
                context.purging.on_full_repair_begun(context.now);
            }
        }
        for (keyspace, table) in tables {
            let is_named =
                scopes.is_empty() || scopes.iter().any(|scope| is_in_scope(scope, &keyspace.name, &table.name));
            let first = Key::with_token(keyspace.group_of(table), Token(i64::MIN), table.id, &[]);
            let peers = context.topology(table.id).nodes().iter().map(|(node, _)| *node);
            for peer in peers.filter(|peer| is_named && *peer != context.config.id) {
                self.queue.push_back((peer, format!("{}.{}", keyspace.name, table.name), first.clone()));
            }
        }
        let mut queued = BTreeSet::new();
        self.queue.retain(|(peer, _, key)| queued.insert((*peer, key.table)));
        self.start_next(context);
        Ok(self.progress())
    }

    pub(super) fn begin_all(&mut self, context: &mut Context) {
        self.begin(context, &[]).expect("only a name can be refused");
    }

    /// Follows a change of this node's view of the cluster.
    pub(super) fn review(&mut self, context: &mut Context) {
        self.sessions.retain(|_, session| !session.is_void(context));
        if self.is_running() {
            context.review();
        } else {
            self.start_next(context);
        }
    }

    fn start_next(&mut self, context: &mut Context) {
        let mut work = if self.is_running() { Vec::new() } else { context.review() };
        // The peers' clocks may be corrected before the next move.
        if context.refill_wait.is_none() && context.move_wait.is_none() {
            self.peer_times = PeerTimes::default();
        }
        if !work.is_empty() {
            // Peers take turns, so that one which stalls does not hold up the others.
            let Comparison { peer, name, from, fill } = work.swap_remove(self.turn % work.len());
            self.turn += 1;
            context.merges.on_started(from.key.table, peer, context.now.mono);
            self.start(context, (peer, name), Interval { from, to: None }, Some(fill));
        }
        while !self.is_running()
            && let Some((peer, name, first)) = self.queue.pop_front()
        {
            self.start(context, (peer, name), Interval { from: EntryPosition::start_of(first), to: None }, None);
        }
    }

    fn start(&mut self, context: &mut Context, (peer, name): (NodeId, String), interval: Interval, fill: Option<Fill>) {
        let session = Session {
            peer,
            name,
            interval,
            page: Page::default(),
            is_asking: false,
            has_sent_leaves: false,
            writes: Vec::new(),
            useless: 0,
            deadline: Micros(0),
            resend: (Micros(0), Micros(0)),
            fill,
            ranges: Vec::new(),
        };
        self.scan(context, session);
    }

    /// Fetches and verifies the first page of an interval on which `peer` differs.
    pub(super) fn challenge(&mut self, context: &mut Context, peer: NodeId, interval: Interval) {
        let is_empty = interval.to.as_ref().is_some_and(|to| *to <= interval.from);
        if peer != context.config.id && !is_empty && self.challenges.allows(&peer, context.now) {
            self.challenges.charge(peer, context.now, CHALLENGE_COST);
            self.start(context, (peer, String::new()), interval, None);
        }
    }

    /// Registers the next step of a session, and returns its id.
    fn wait(&mut self, context: &mut Context, session: Session) -> u64 {
        paranoid!(session.name.is_empty() || !self.is_running(), "a node compares one table with one peer at a time");
        let id = context.next_id();
        self.sessions.insert(id, Session { deadline: context.now.mono + STEP_TIMEOUT, ..session });
        id
    }

    fn scan(&mut self, context: &mut Context, session: Session) {
        let Some(fetch) = scan(context, session.peer, &session.interval.from) else { return };
        if session.is_void(context) {
            return;
        }
        if !context.is_live(session.peer) {
            return self.note_failure(context, &session, "the node is not connected");
        }
        let table = session.interval.from.key.table;
        let names_ranges = session.fill.is_some() && context.names_ranges(table, session.peer);
        let ranges = if names_ranges { fetch.ranges.clone() } else { Vec::new() };
        let ticket = self.wait(context, Session { has_sent_leaves: false, ranges, ..session });
        context.out.push(Effect::Scan(ticket, table, fetch));
    }

    fn note_failure(&mut self, context: &mut Context, session: &Session, why: &'static str) {
        if session.fill.is_none() && !session.name.is_empty() && !Storage::is_hardened(session.table()) {
            context.purging.on_comparison_failed();
        }
        if session.fill.is_some() {
            context.merges.on_failed(session.table(), session.peer, why, context.now.mono);
        } else if !session.name.is_empty() && self.progress.failures.len() < FAILURES_MAX {
            self.progress.failures.push(format!("{} with node {}: {why}", session.name, session.peer.0));
        }
    }

    pub(super) fn tick(&mut self, context: &mut Context) {
        let now = context.now.mono;
        for (id, session) in std::mem::take(&mut self.sessions) {
            if session.deadline <= now || !context.is_live(session.peer) {
                self.note_failure(context, &session, "the node did not answer");
            } else if session.must_yield(context) {
                match session.fill {
                    Some(_) => self.note_failure(context, &session, "the node did not answer"),
                    None => self.queue.push_back((session.peer, session.name, session.interval.from.key)),
                }
            } else {
                self.sessions.insert(id, session);
            }
        }
        if self.period.0 > 0 && now >= *self.due_at.get_or_insert(now + self.period.min(FIRST_DELAY)) {
            self.due_at = Some(now + self.period);
            self.begin_all(context);
        }
        self.review(context);
    }

    pub(super) fn waits_for(&self, ticket: u64) -> bool {
        self.served.contains_key(&ticket) || self.session_of(ticket).is_some()
    }

    fn session_of(&self, ticket: u64) -> Option<u64> {
        let waits = |(id, session): &(&u64, &Session)| **id == ticket || session.writes.binary_search(&ticket).is_ok();
        self.sessions.iter().find(waits).map(|(id, _)| *id)
    }

    pub(super) fn on_done(&mut self, context: &mut Context, ticket: u64, done: Done) {
        if let Some(served) = self.served.remove(&ticket) {
            return self.continue_serving(context, served, done);
        }
        let Some((id, mut session)) = self.session_of(ticket).and_then(|id| self.sessions.remove_entry(&id)) else {
            return;
        };
        match done {
            Done::Scanned(page) => {
                session.page = page;
                session.page.end_at(session.interval.to.as_ref());
                self.compare(context, session, Vec::new());
            }
            Done::Audited(Audited { forged: Some((_, value, _)), verifications, .. }) => {
                context.counts.verifications += verifications;
                context.accuse(Culprit::Node(session.peer), "sent a forged write in a repair", &value);
                self.note_failure(context, &session, "the node sent a forged write");
            }
            // Such a write may have completed, if it is this node's clock that is wrong.
            Done::Audited(Audited { future: Some(timestamp), verifications, .. }) if session.fill.is_some() => {
                self.peer_times.record(session.peer, timestamp, context.now);
                context.counts.verifications += verifications;
                self.note_failure(context, &session, "the node has writes that are ahead of this node's clock");
            }
            // A client may have been frozen during the audit, and the replica has then promised to take no more of its writes.
            Done::Audited(Audited { epoch, .. }) if session.fill.is_none() && epoch != context.epoch() => {
                self.scan(context, session);
            }
            Done::Audited(Audited { valid, verifications, .. }) => {
                context.counts.verifications += verifications;
                self.store(context, session, valid);
            }
            // Writes become durable in order.
            Done::Stored if session.writes.last() == Some(&ticket) => self.advance(context, session),
            Done::Stored => {
                self.sessions.insert(id, session);
            }
            _ => self.note_failure(context, &session, "this node is overloaded or has no disk space"),
        }
        self.start_next(context);
    }

    fn compare(&mut self, context: &mut Context, session: Session, leaves: Vec<Digest>) {
        let peer = session.peer;
        let resend = (context.now.mono + context.config.timeout, context.config.timeout);
        let id =
            self.wait(context, Session { has_sent_leaves: !leaves.is_empty(), is_asking: true, resend, ..session });
        context.send_to(peer, self.sessions[&id].request(id, leaves));
    }

    /// Whether a session waits for this page and can use its `source`. A page without one comes from an older build.
    pub(super) fn takes_page(&mut self, context: &mut Context, (from, id): Origin, source: Option<Source>) -> bool {
        let Some(session) = self.sessions.get_mut(&id).filter(|of| of.peer == from && of.is_asking) else {
            return false;
        };
        let table = session.table();
        // The page may cover other ranges. One of the nodes will soon catch up, and the request is then repeated.
        let epoch = context.as_source(table).epoch;
        if source.is_some_and(|source| source.epoch > epoch || (source.epoch < epoch && session.ranges.is_empty())) {
            return false;
        }
        let Some(fill) = &mut session.fill else { return true };
        let is_complete = source.is_none_or(|source| source.is_complete);
        context.merges.on_page(table, from, is_complete);
        fill.is_partial |= !is_complete;
        if is_complete || fill.takes_incomplete {
            return true;
        }
        self.sessions.remove(&id);
        self.start_next(context);
        false
    }

    /// Ends a comparison whose page is too large. After any other loss, the request is repeated.
    pub(super) fn on_dropped(&mut self, context: &mut Context, (from, id): Origin, cause: Cause) {
        let is_awaited = self.sessions.get(&id).is_some_and(|session| session.peer == from && session.is_asking);
        if cause == Cause::TooLarge
            && is_awaited
            && let Some(session) = self.sessions.remove(&id)
        {
            self.note_failure(context, &session, "the node has a row that is too large to send; its log names the row");
            self.start_next(context);
        }
    }

    /// Handles a page that [`Self::takes_page`] has accepted.
    pub(super) fn on_compared(
        &mut self,
        context: &mut Context,
        (from, id): Origin,
        to: Option<EntryPosition>,
        root: Digest,
        entries: Vec<PageEntry>,
    ) {
        let Some(mut session) = self.sessions.remove(&id) else { return };
        let start = session.interval.from.clone();
        let before = session.page.entries.len();
        session.is_asking = false;
        session.page.end_at(to.as_ref());
        // A lying peer could keep the comparison going for ever by covering only a little of each page.
        session.useless +=
            i64::from(session.page.next == to && to.is_some() && 2 * session.page.entries.len() <= before);
        let is_inside = |at: &EntryPosition| (at.key.table, at.offset) == (start.key.table, 0) && *at >= start;
        let fetch = scan(context, from, &start).unwrap_or(FetchEntries { ranges: Vec::new(), from: None });
        let is_valid = |(at, value): &PageEntry| {
            let is_placed =
                fetch.covers(at.key.routing) && at.key.routing.token.0 == protocol::murmur3(&at.key.partition);
            is_inside(at)
                && (!Storage::is_hardened(at.key.table) || is_placed && Format::is_valid(at.key.table, &at.name, value))
        };
        if !to.as_ref().is_none_or(|to| is_inside(to) && *to > start)
            || !fetch.ranges.is_empty() && !entries.iter().all(is_valid)
        {
            context.accuse(Culprit::Node(from), "sent a malformed page in a repair", &[]);
            self.note_failure(context, &session, "the node sent a malformed page");
        } else if !Storage::is_hardened(start.key.table)
            && entries.iter().any(|(at, value)| Format.check(at.key.table, &at.name, value).is_err())
        {
            self.note_failure(context, &session, "the node has a row that cannot be decoded");
        } else if session.has_sent_leaves {
            let rules = context.rules(start.key.table);
            let entries = Vec::from_iter(entries.into_iter().filter_map(|entry| session.page.news(rules, entry)));
            match context.policy.clone() {
                Some(policy) if Storage::is_hardened(start.key.table) && !entries.is_empty() => {
                    let wall = match policy.rules(start.key.table).filter(|_| session.fill.is_some()) {
                        Some(rules) => {
                            let skew = Micros::from_millis(rules.options.skew_ms.into());
                            self.peer_times.wall(context.now, faults_tolerated(policy.members().len()), skew)
                        }
                        None => context.now.wall,
                    };
                    let audit =
                        Audit { policy, wall, entries, stops_at_forgery: true, takes_frozen: session.fill.is_some() };
                    let ticket = self.wait(context, session);
                    context.out.push(Effect::Audit(ticket, audit));
                }
                _ => self.store(context, session, entries),
            }
        } else if root == session.page.root() {
            self.advance(context, session);
        } else {
            let leaves = session.page.leaves();
            self.compare(context, session, leaves);
        }
        self.start_next(context);
    }

    fn store(&mut self, context: &mut Context, mut session: Session, entries: Vec<PageEntry>) {
        if entries.is_empty() {
            return self.advance(context, session);
        }
        invariant!(session.writes.is_empty(), "a page is stored only after the previous one is durable");
        context.counts.entries_repaired += entries.len() as u64;
        if !session.name.is_empty() {
            self.progress.fetched += entries.len() as u64;
        }
        session.useless -= 2;
        let bytes: usize = entries.iter().map(|(at, value)| at.key.partition.len() + at.name.len() + value.len()).sum();
        self.pace.charge(context.now.mono, bytes as u64, context.config.stream_rate);
        for partition in entries.chunk_by(|(one, _), (next, _)| one.key == next.key) {
            let ticket = context.next_id();
            session.writes.push(ticket);
            let entries = partition.iter().map(|(at, value)| (at.name.clone(), value.clone())).collect();
            let key = partition[0].0.key.clone();
            let entries = Format::reduced(key.table, context.rules(key.table), entries);
            context.out.push(Effect::Write(ticket, key, entries));
        }
        self.wait(context, session);
    }

    /// Goes on after the current page.
    fn advance(&mut self, context: &mut Context, mut session: Session) {
        let page = std::mem::take(&mut session.page);
        if !session.name.is_empty() {
            self.progress.compared += page.entries.len() as u64;
        }
        if page.next.is_none()
            && let Some(fill) = session.fill
        {
            context.merges.on_merged(session.table(), session.peer, fill);
        }
        // A challenge compares only one page.
        if session.name.is_empty() {
            return;
        }
        let Some(from) = page.next else { return };
        if session.useless > USELESS_MAX && Storage::is_hardened(from.key.table) {
            return self.note_failure(context, &session, "the node sends short pages without new entries");
        }
        if let Some(fill) = session.fill {
            context.merges.on_advanced(session.peer, &from, fill);
        }
        session.interval.from = from;
        session.writes.clear();
        if session.fill.is_some() && !self.pace.allows(context.now.mono) {
            invariant!(self.paused.is_none(), "a pause never displaces another comparison");
            self.paused = Some(session);
        } else {
            self.scan(context, session);
        }
    }
}
