//! Scans of a hardened table, page by page, as a verifying client runs them.

use super::clients::{REQUEST_TIMEOUT, row_of};
use super::history::{Floors, Row};
use super::statement::Statement;
use super::tables::{Event, MILLISECOND, PARTITIONS, Tables};
use super::{Check, serial};
use cql_txn::{Bound, Scan, ScanStep};
use protocol::message::{KeysListed, ListKeys};
use protocol::{Blob, Micros, Range};
use quorum::hardened::{Listing, Mode, Policy, RangeListing};
use quorum::{Outcome, Submission};
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

/// A scan in flight.
pub(super) struct Scanning {
    statement: Statement,
    pub(super) began_at: u64,
    /// The client's time at the start, which decides for all pages what has expired.
    wall: Micros,
    /// By partition.
    floors: Vec<Floors>,
    page: Scan,
    /// The rest of the current round of reads.
    unread: VecDeque<Bound>,
    range: Option<RangeListing>,
    asking: Option<Asking>,
    rows: Vec<Vec<Option<Vec<u8>>>>,
}

/// The requests for one page of a shard's partitions.
struct Asking {
    shard: Range,
    policy: Arc<Policy>,
    listing: Listing,
    tickets: BTreeSet<u64>,
}

impl Tables {
    /// A scan of some tokens.
    pub(super) fn draw_scan(&mut self) -> Statement {
        let mut bound = |widest: i64| match self.rng.below(4) {
            0 => self.rng.next_u64().cast_signed(),
            1 => {
                let partition = self.rng.below(PARTITIONS as u64) as i32;
                self.key(partition).routing.token.0
            }
            _ => widest,
        };
        let bounds = [bound(i64::MIN), bound(i64::MAX)];
        let after = bounds[0].min(bounds[1]);
        let last = bounds[0].max(bounds[1]);
        Statement::Scan { after, last, page_size: [3, 10, 100][self.rng.index(3)] }
    }

    pub(super) fn begin_scan(&mut self, session: usize, statement: Statement, wall: Micros) {
        let scanning = Scanning {
            statement,
            began_at: self.time,
            wall,
            floors: (0..PARTITIONS).map(|partition| self.history.floors(partition)).collect(),
            page: self.planner.page(statement, None),
            unread: VecDeque::new(),
            range: None,
            asking: None,
            rows: Vec::new(),
        };
        self.advance_scan(session, Box::new(scanning));
    }

    /// Takes steps until one needs the replicas.
    pub(super) fn advance_scan(&mut self, session: usize, mut scan: Box<Scanning>) {
        loop {
            if let Some(bound) = scan.unread.pop_front() {
                let Scanning { statement, wall, .. } = *scan;
                self.sessions[session].scan = Some(scan);
                return self.read_for_scan(session, statement, bound, wall);
            }
            if let Some(range) = &mut scan.range {
                let policy = Arc::clone(self.verifier_of(session).policy());
                if let Some(list) = range.next(&policy).expect("the table exists") {
                    scan.asking = Some(self.ask_for_page(session, list));
                    self.sessions[session].scan = Some(scan);
                    return;
                }
                let keys = scan.range.take().expect("a listing").finish();
                scan.page.listed(keys).expect("a listing advances");
            }
            match self.planner.step(scan.statement, &mut scan.page) {
                Ok(ScanStep::List(list)) => scan.range = Some(RangeListing::new(list)),
                Ok(ScanStep::Read(reads)) => scan.unread = reads.into(),
                Ok(ScanStep::Done) => {
                    let page = self.planner.finish(scan.statement, scan.page.clone());
                    scan.rows.extend(page.rows.decode());
                    let Some(state) = page.next else { return self.finish_scan(session, &scan) };
                    self.report.add("further pages of scans", 1);
                    scan.page = self.planner.page(scan.statement, Some(&state));
                }
                other => return self.fail(Check::Liveness, format!("{:?} gave {other:?}", scan.statement)),
            }
        }
    }

    fn ask_for_page(&mut self, session: usize, list: ListKeys) -> Asking {
        let now = self.client_now(self.sessions[session].client);
        let nonce = u128::from(self.unique()).to_be_bytes();
        let verifier = self.verifier_of(session);
        let policy = Arc::clone(verifier.policy());
        let shard = list.range;
        let listing = verifier.list(now, list, nonce).expect("the table exists and has a quorum of members");
        let submission = Submission::Relay { request: listing.request.clone(), is_operator: false, connection: 0 };
        let mut tickets = BTreeSet::new();
        for node in listing.replicas.iter() {
            let ticket = self.unique();
            tickets.insert(ticket);
            self.waiting.insert(ticket, session);
            self.send_request(node, ticket, &submission);
            self.schedule(REQUEST_TIMEOUT, Event::Outcome(ticket, None));
        }
        Asking { shard, policy, listing, tickets }
    }

    pub(super) fn on_listed(&mut self, session: usize, ticket: u64, outcome: Option<Outcome>) {
        let mut scan = self.sessions[session].scan.take().expect("a session without a task scans");
        let Asking { listing, tickets, .. } = scan.asking.as_mut().expect("a listing");
        tickets.remove(&ticket);
        if let Some(Outcome::Relayed(reply)) = outcome {
            self.verifier_of(session).on_page(listing, &reply);
        }
        if !tickets.is_empty() && !listing.is_decided() {
            self.sessions[session].scan = Some(scan);
            return;
        }
        let Asking { shard, policy, listing, tickets } = scan.asking.take().expect("a listing");
        self.waiting.retain(|ticket, _| !tickets.contains(ticket));
        if listing.is_denied() {
            return self.fail(Check::Liveness, format!("{:?} was denied", scan.statement));
        }
        let Some(page) = listing.page() else {
            self.sessions[session].scan = Some(scan);
            return self.schedule(50 * MILLISECOND, Event::Resume(session));
        };
        if self.options.mode() == Some(Mode::PublicKey) && self.rng.percent(10) {
            self.check_proven_page(&page, listing.into_proof().verify(&policy));
        }
        scan.range.as_mut().expect("a listing").add(shard, page);
        self.advance_scan(session, scan);
    }

    fn check_proven_page(&mut self, page: &KeysListed, proven: Result<KeysListed, &'static str>) {
        self.report.add("proven listings", 1);
        if proven.as_ref() != Ok(page) {
            self.fail(Check::Authenticity, format!("the proof of {page:?} gives {proven:?}"));
        }
    }

    pub(super) fn on_scan_read(&mut self, session: usize, result: &Blob) {
        let mut scan = self.sessions[session].scan.take().expect("the read is part of a scan");
        match cql_txn::decode_result(result).and_then(|result| scan.page.read(result.outcome)) {
            Ok(()) => self.advance_scan(session, scan),
            Err(error) => self.fail(Check::Liveness, format!("{:?} failed: {error}", scan.statement)),
        }
    }

    /// Checks each partition in the range like a read of all its rows.
    fn finish_scan(&mut self, session: usize, scan: &Scanning) {
        let Statement::Scan { after, last, .. } = scan.statement else { unreachable!("only a scan has pages") };
        let all = (0..PARTITIONS).chain(serial::PARTITIONS);
        let mut asked = Vec::from_iter(all.map(|partition| (self.key(partition).routing.token.0, partition)));
        asked.retain(|(token, _)| after < *token && *token <= last);
        asked.sort_unstable();
        let mut rest = &scan.rows[..];
        for (_, partition) in asked {
            let key = partition.to_be_bytes();
            let count = rest.iter().take_while(|row| row[0].as_deref() == Some(&key)).count();
            let own = rest.split_off(..count).expect("counted rows");
            let rows: Option<Vec<Option<Row>>> = own.iter().map(|row| row_of(&row[1..])).collect();
            let checked = match rows.map(|rows| Vec::from_iter(rows.into_iter().flatten())) {
                Some(rows) if serial::PARTITIONS.contains(&partition) => self.serial.check_stored(partition, &rows),
                Some(rows) => {
                    let floors = &scan.floors[partition as usize];
                    self.history.check((partition, Statement::ALL_ROWS), (floors, scan.wall), &rows, true)
                }
                None => Err((Check::Authenticity, format!("malformed rows {own:?}"))),
            };
            if let Err((check, what)) = checked {
                self.fail(check, format!("in {:?}, {what}", scan.statement));
            }
        }
        if !rest.is_empty() {
            self.fail(Check::Authenticity, format!("{:?} gave {rest:?} out of range or out of order", scan.statement));
        }
        self.report.add("scans", 1);
        self.finish_task(session);
    }
}
