//! Runs one case along one path.

mod by_unique_value;
mod interactive;
mod snapshots;
mod views_and_indexes;

use super::cluster::{Cluster, NODES, ORDERED_NODE, Reply, Request, UNBUNDLED_NODE};
use super::coverage::{Fact, Proof};
use super::event::{Event, Pace};
use super::outcome::{Context, Outcome};
use super::path::{Companion, Path, Wrap};
use super::references;
use super::refusals::refusals;
use super::render::Place;
use super::rules::{self, Rule};
use super::statement::{Access, Body, Case, Partitions, Phase, Select, Statement};
use super::times::{Start, now};
use client::{Consistency, Error, ErrorCode, PATH_KEY, Payload, TXN_ID_KEY};
use futures_util::future::join_all;
use protocol::bundle::split_id;
use protocol::{Epoch, Hlc, NodeId, Timestamp, TxnId};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use tokio::time::Instant;

/// A request and its answer.
pub(super) struct Exchange {
    /// The index of the statement in its case.
    pub(super) index: usize,
    pub(super) text: String,
    pub(super) outcome: Outcome,
    /// Whether it was sent without waiting for the others of its burst.
    pub(super) is_concurrent: bool,
    /// Whether it was a part of an interactive transaction, whose reads show no times.
    pub(super) is_interactive: bool,
    wrap: Wrap,
    page_count: usize,
    /// The id of its transaction or bundle, and its position in the bundle.
    id: Option<(TxnId, Option<usize>)>,
    /// Unknown if another node has recovered its transaction.
    execute_at: Option<Timestamp>,
    is_in_parts: bool,
    is_by_unique_value: bool,
    answered_at: Instant,
}

pub(super) struct Run<'a> {
    pub(super) path: &'static Path,
    pub(super) place: Place<'a>,
    start: Start,
    /// The indexes of the statements that have not been sent.
    pending: VecDeque<usize>,
    /// The state of the open interactive transaction.
    transaction: RefCell<Option<Vec<u8>>>,
    /// In the order of execution, without the statements that a rule has excepted.
    pub(super) exchanges: Vec<Exchange>,
    pub(super) facts: Vec<Fact>,
    /// Why the run has stopped without a verdict, such as a timeout. It is then repeated.
    pub(super) obstacle: Option<String>,
    /// A fault that needs no comparison.
    pub(super) fault: Option<String>,
}

/// Whether a bundled path sends both in one burst. The first writes of a case have bursts of their own, because a member
/// of a bundle runs alone if an earlier member has created its row.
fn go_together(one: &Statement, other: &Statement) -> bool {
    let is_alike = one.is_read() && other.is_read() || one.always_writes() && other.always_writes();
    is_alike && (one.phase == Phase::Before) == (other.phase == Phase::Before)
}

fn execute_at(id: TxnId, payload: &Payload) -> Option<Timestamp> {
    if matches!(payload.text(PATH_KEY), None | Some("fast" | "medium")) {
        return Some(id.as_timestamp());
    }
    let fields = payload.text("accord.execute_at")?.trim_matches(['[', ']']).split(',');
    let fields = Vec::from_iter(fields.map(|field| field.parse::<u64>().expect("a number")));
    let [epoch, hlc, flags, node] = fields[..] else { panic!("{fields:?} is no timestamp") };
    Some(Timestamp::new(Epoch(epoch), Hlc(hlc), flags as u8, NodeId(node as u32)))
}

impl<'a> Run<'a> {
    /// A run of the statements with these indexes, in this order.
    pub(super) fn new(path: &'static Path, place: Place<'a>, start: Start, pending: VecDeque<usize>) -> Self {
        Self {
            path,
            place,
            start,
            pending,
            transaction: RefCell::default(),
            exchanges: Vec::new(),
            facts: Vec::new(),
            obstacle: None,
            fault: None,
        }
    }

    pub(super) fn case(&self) -> &'a Case<'a> {
        self.place.case
    }

    fn statement(&self, index: usize) -> &'a Statement {
        &self.case().statements[index]
    }

    /// The indexes of the statements that the baseline must run.
    pub(super) fn order(&self) -> Vec<usize> {
        self.exchanges.iter().map(|exchange| exchange.index).collect()
    }

    pub(super) fn prove(&mut self, proof: Proof) {
        self.facts.push(Fact::Proof(proof));
    }

    /// Runs the statements up to the end of a phase.
    pub(super) async fn advance(&mut self, cluster: &Cluster, phase: Phase, pace: Option<&Pace>) {
        let is_due = |run: &Self| run.pending.front().is_some_and(|index| run.statement(*index).phase <= phase);
        let count = self.pending.iter().filter(|index| self.statement(**index).phase <= phase).count();
        let mut taken = 0;
        while self.obstacle.is_none() && is_due(self) {
            if let Some(pace) = pace {
                pace.wait(self.case().number, taken, count).await;
            }
            let first = self.statement(self.pending[0]);
            let mut burst = Vec::from_iter(self.pending.pop_front());
            while self.path.is_bundled && is_due(self) && go_together(first, self.statement(self.pending[0])) {
                burst.extend(self.pending.pop_front());
            }
            let is_interactive = self.path.is_interactive && interactive::can_hold(first);
            let most = if is_interactive { 2 + first.choice % 7 } else { 0 };
            while burst.len() < most && is_due(self) && interactive::can_hold(self.statement(self.pending[0])) {
                burst.extend(self.pending.pop_front());
            }
            taken += burst.len();
            burst.retain(|index| !self.omits(*index));
            if let Err(obstacle) = self.run_burst(cluster, &burst, is_interactive).await {
                self.obstacle = Some(obstacle);
            }
        }
        if phase == Phase::Final && self.obstacle.is_none() {
            self.obstacle = self.check_views_and_indexes(cluster).await.err();
            self.check_companions(cluster).await;
        }
    }

    async fn run_burst(&mut self, cluster: &Cluster, burst: &[usize], is_interactive: bool) -> Result<(), String> {
        let Some(last) = burst.last() else { return Ok(()) };
        if is_interactive {
            Box::pin(self.run_interactively(cluster, burst)).await?;
        } else if self.path.reads_snapshots {
            Box::pin(self.run_beside_snapshot(cluster, *last)).await?;
        } else if self.path.is_interactive && burst.len() == 1 && self.statement(*last).has_timestamp() {
            Box::pin(self.run_stamped(cluster, *last)).await?;
        } else {
            let exchanges = join_all(burst.iter().map(|index| self.exchange(cluster, *index, burst.len() > 1))).await;
            self.record_burst(exchanges.into_iter().collect::<Result<_, _>>()?);
        }
        self.check_view_after(cluster, *last).await
    }

    fn omits(&mut self, index: usize) -> bool {
        let earlier = Vec::from_iter(self.exchanges.iter().map(|exchange| self.statement(exchange.index)));
        let Some(rule) = rules::omission(self.path, self.case().shape, &earlier, self.statement(index), self.start)
        else {
            return false;
        };
        self.except(index, rule);
        true
    }

    fn except(&mut self, index: usize, rule: Rule) {
        self.facts.push(Fact::Rule(rule));
        self.facts.extend(self.statement(index).kinds(self.case().shape).into_iter().map(Fact::Excepted));
    }

    /// The coordinator of all its statements, so that one clock gives their timestamps.
    fn node(&self) -> Option<usize> {
        match self.path {
            path if path.table.is_hardened() => None,
            path if path.is_baseline() => Some(UNBUNDLED_NODE),
            path if path.is_bundled => Some(ORDERED_NODE),
            _ => Some(1 + self.case().number % (NODES - 1)),
        }
    }

    async fn exchange(&self, cluster: &Cluster, index: usize, is_concurrent: bool) -> Result<Exchange, String> {
        let statement = self.statement(index);
        let select = if let Body::Read(select) = &statement.body { Some(select) } else { None };

        let wanted = self.path.wrap_of(statement);
        let wrap = if wanted.holds(statement, self.case().shape) { wanted } else { Wrap::Alone };
        let is_interactive = self.is_in_transaction();
        let access = select.map(|select| match wrap {
            Wrap::References => Access::Transaction,
            _ if is_interactive => Access::Point,
            _ => self.path.access(select.access, statement.phase),
        });
        let mut text = match select.zip(access) {
            Some((select, access)) => self.place.read(select, access, !is_interactive),
            None => self.place.write(statement, index, wrap),
        };
        if self.path.reads_snapshots && text.starts_with("SELECT") {
            text += " USING SNAPSHOT";
        }
        let mut is_by_unique_value = false;
        // A concurrent write could remove the value.
        if !is_concurrent
            && !index.is_multiple_of(3)
            && let Some(rewritten) = Box::pin(self.by_unique_value(cluster, statement, wrap, &text)).await
        {
            text = rewritten;
            is_by_unique_value = true;
        }
        let mut preparation = String::new();
        if wrap == Wrap::References {
            (preparation, text) = references::rewrite(&self.place, index, &text);
            self.query(cluster, &preparation).await?;
            preparation += ";\n";
        }
        let mut request = Request::new(&text, self.node());
        if access == Some(Access::Serial) {
            request.options.consistency = Consistency::Serial;
        }
        if !self.path.is_baseline() && access != Some(Access::Transaction) {
            request.page_size = select.and_then(|select| select.page_size);
        }
        if select.is_none() && (self.path.is_bundled || self.path.event.is_some()) {
            request.options.payload = Payload::trace();
        }
        let context = Context { start: self.start, sent: now(), id: self.place.id };
        let mut is_in_parts = false;
        let (mut outcome, Reply { pages, payload }) = match self.send(cluster, request).await {
            Ok(reply) => (Outcome::of_pages(&reply.pages, context), reply),
            Err(Error::Server(error)) => {
                is_in_parts = self.has_failed_in_parts(statement, wrap, &error.message);
                let code = if is_in_parts { ErrorCode::Invalid } else { error.code };
                let is_verdict = matches!(
                    code,
                    ErrorCode::Invalid | ErrorCode::SyntaxError | ErrorCode::FunctionFailure | ErrorCode::ServerError
                );
                if !is_verdict {
                    return Err(format!("{text}: {error}"));
                }
                (Outcome::Refused(code, error.message), Reply { pages: Vec::new(), payload: error.payload })
            }
            Err(error) => return Err(format!("{text}: {error}")),
        };
        if wrap == Wrap::Conditional && outcome.is_applied() {
            outcome = Outcome::Done;
        }
        if select.is_some_and(|select| select.is_unbounded) {
            outcome.keep_first_partition();
        }
        let id = payload.text(TXN_ID_KEY).map(|id| split_id(id.parse().expect("an id")));
        Ok(Exchange {
            index,
            text: preparation + &text,
            outcome,
            is_concurrent,
            is_interactive,
            wrap,
            page_count: pages.len(),
            id,
            execute_at: id.and_then(|(id, _)| execute_at(id, &payload)),
            is_in_parts,
            is_by_unique_value,
            answered_at: Instant::now(),
        })
    }

    /// Whether a list index has failed the transactional part of a batch, after it has written only its companion.
    fn has_failed_in_parts(&self, statement: &Statement, wrap: Wrap, message: &str) -> bool {
        let is_changing = self.path.event == Some(Event::ModeChange) && statement.phase == Phase::During;
        wrap.companion() == Some(Companion::Quorum)
            && !(is_changing && statement.partitions() == Partitions::Both)
            && message.contains("applied to only some of its partitions")
            && message.contains("out of range")
    }

    /// Takes the answers to statements that were sent together. A write without an id has not run, and so fits anywhere.
    fn record_burst(&mut self, mut exchanges: Vec<Exchange>) {
        exchanges.sort_by_key(|exchange| (exchange.execute_at, exchange.id));
        let ids = BTreeSet::from_iter(exchanges.iter().filter_map(|exchange| Some(exchange.id?.0)));
        if ids.len() > 1 && exchanges.iter().any(|exchange| exchange.id.is_some() && exchange.execute_at.is_none()) {
            self.obstacle =
                Some("the order of concurrent writes is unknown, because one has no execution time".to_owned());
            return;
        }
        for pair in exchanges.windows(2) {
            let [one, other] = [0, 1].map(|nth| self.statement(pair[nth].index).partitions());
            if pair[0].id.zip(pair[1].id).is_some_and(|(one, other)| one.0 == other.0) && one.overlaps(other) {
                self.prove(Proof::KeySharedInBundle);
            }
        }
        for exchange in exchanges {
            self.record(exchange);
        }
    }

    fn record(&mut self, exchange: Exchange) {
        let statement = self.statement(exchange.index);
        for refusal in refusals(self.path, self.case().shape, statement, self.start) {
            if refusal.explains(&exchange.outcome) {
                return self.except(exchange.index, refusal.rule);
            }
            if refusal.forbids(&exchange.outcome) {
                self.fault
                    .get_or_insert(format!("statement {} is accepted against {:?}", exchange.index, refusal.rule));
            }
        }
        if exchange.is_in_parts {
            self.facts.push(Fact::Rule(Rule::BatchInParts));
        }
        if !statement.is_read() && exchange.wrap != self.path.wrap_of(statement) {
            self.facts.push(Fact::Rule(Rule::BatchContents));
        }
        if let Some(proof) = exchange.outcome.strict_failure() {
            self.prove(proof);
        } else if exchange.outcome.is_refused() {
            self.facts.push(Fact::Error);
        } else {
            self.facts.push(Fact::Success);
            self.facts.extend(statement.kinds(self.case().shape).into_iter().map(Fact::Ran));
            if exchange.is_by_unique_value {
                self.prove(Proof::WriteByUniqueValue);
            }
            match &statement.body {
                Body::Read(select) => self.prove_read(select, statement.phase, &exchange),
                _ => self.prove_wrap(exchange.wrap),
            }
        }
        self.exchanges.push(exchange);
    }

    /// A read that finds nothing proves little.
    fn prove_read(&mut self, select: &Select, phase: Phase, exchange: &Exchange) {
        if !exchange.outcome.has_rows() {
            return;
        }
        match self.path.access(select.access, phase) {
            _ if exchange.wrap == Wrap::References => self.prove(Proof::ReadThroughReferences),
            _ if exchange.is_interactive => {}
            Access::Point => {}
            Access::Serial => self.prove(Proof::SerialRead),
            Access::Transaction => self.prove(Proof::ReadInTransaction),
            Access::Scan if select.is_unbounded => self.prove(Proof::TableScan),
            Access::Scan => self.prove(Proof::Scan),
            Access::Index => self.prove(Proof::IndexRead),
        }
        if exchange.page_count > 1 {
            self.prove(Proof::SeveralPages);
        }
    }

    fn prove_wrap(&mut self, wrap: Wrap) {
        match wrap {
            Wrap::Alone => {}
            Wrap::Logged(_) if self.case().shape.has_counters => self.prove(Proof::CounterBatch),
            Wrap::Logged(_) => self.prove(Proof::LoggedBatch),
            Wrap::Unlogged(_) => self.prove(Proof::UnloggedBatch),
            Wrap::Conditional => self.prove(Proof::ConditionalBatch),
            Wrap::Transaction => self.prove(Proof::WriteInTransaction),
            Wrap::References => self.prove(Proof::WriteThroughReferences),
        }
    }

    /// Counts the plain writes around an event that had begun before [`Phase::During`], and went on until `active_at`.
    pub(super) fn prove_event(&mut self, active_at: Option<Instant>) {
        let mut proofs = Vec::new();
        for exchange in self.exchanges.iter().filter(|exchange| exchange.wrap == Wrap::Alone) {
            let statement = self.statement(exchange.index);
            if statement.mutations().len() != 1 || statement.is_conditional() || exchange.outcome.is_refused() {
                continue;
            }
            let is_during = statement.phase == Phase::During && Some(exchange.answered_at) < active_at;
            match exchange.id {
                Some(_) if is_during => proofs.push(Proof::TransactionDuringEvent),
                None if is_during => proofs.push(Proof::QuorumWriteDuringEvent),
                Some(_) if statement.phase == Phase::After => proofs.push(Proof::TransactionAfterEvent),
                _ => {}
            }
        }
        self.facts.extend(proofs.into_iter().map(Fact::Proof));
    }

    /// Every batch that has succeeded must also have written its companion.
    async fn check_companions(&mut self, cluster: &Cluster) {
        let mut written = BTreeMap::<Companion, Vec<usize>>::new();
        for exchange in self.exchanges.iter().filter(|exchange| !exchange.outcome.is_refused()) {
            if let Some(companion) = exchange.wrap.companion().filter(|_| !self.case().shape.has_counters) {
                written.entry(companion).or_default().push(exchange.index);
            }
        }
        for (companion, indexes) in written {
            let text = self.place.read_companion(companion);
            let reply = match cluster.send(&Request::new(&text, self.node())).await {
                Ok(reply) => reply,
                Err(error) => {
                    self.obstacle = Some(format!("{text}: {error}"));
                    return;
                }
            };
            let set = reply.pages[0].row(0).and_then(|row| row.bytes(0));
            let seen = set.and_then(|set| cql_value::entries(set, 1)).unwrap_or_default();
            match indexes.iter().find(|index| !seen.contains(&&(**index as i32).to_be_bytes()[..])) {
                Some(index) => self.fault = Some(format!("{text} lacks {index}")),
                None if companion == Companion::Quorum => self.prove(Proof::BatchWroteQuorumTable),
                None => {}
            }
        }
    }
}
