//! The three entries through which the writers of a partition agree. Each has one cell.
//!
//! ```text
//! entry       timestamp of its cell    value
//! promised    that of the ballot       the id of the ballot, u64
//! committed   that of the proposal     the proposal, in MessagePack
//! accepted    that of the ballot       the id of the ballot, u64 | the proposal
//! ```
//!
//! Cells merge by timestamp and then by value, so the highest ballot and the newest commit win. The names sort before those
//! of the rows. A writer may have stored anything in them, so what is not valid counts as absent and is overwritten.

use super::Bodies;
use cql_txn::by_timestamp::CellChange;
use protocol::{Bytes, Entry, Micros};
use quorum_protocol::codec::encoded;
use quorum_protocol::hardened::envelope::{self, Envelope};
use quorum_protocol::hardened::is_register;
pub(super) use quorum_protocol::hardened::register_names::ACCEPTED;
pub(super) use quorum_protocol::hardened::register_names::COMMITTED;
pub(super) use quorum_protocol::hardened::register_names::PROMISED;
use quorum_protocol::query::{Answer, Query, point};
use serde::{Deserialize, Serialize};

/// The signer in a body that is not signed yet.
const UNSIGNED: u32 = 0;

/// A proposal's rows are written one microsecond before its timestamp. Collections are cleared two before, and so are
/// the ranges of a batch with IF. A deletion of the partition therefore spares the registers.
pub(super) const SPACING: u64 = 2;

/// The limits of one proposal. It is written together with the rows of the one before, and read together with that.
const WRITES_MAX: usize = 1000;
const BYTES_MAX: usize = 256 << 10;

pub(super) const TOO_LARGE: &str = "a statement may make 1,000 signed writes or 256 KiB in a serial table";

/// A commit names its predecessors of this period, up to this number, so that their writers can learn that they have won.
const HISTORY: Micros = Micros::from_secs(15);
const HISTORY_MAX: usize = 256;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(super) struct Ballot {
    pub(super) timestamp: u64,
    /// That of the statement.
    pub(super) id: u64,
}

/// The writes of one statement, as the successor of one commit.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Proposal {
    /// The timestamp of that commit, or zero.
    pub(super) after: u64,
    pub(super) timestamp: u64,
    /// That of the statement.
    pub(super) id: u64,
    pub(super) writes: Bodies,
    /// The timestamps and ids of the earlier commits after `horizon`, oldest first.
    earlier: Vec<(u64, u64)>,
    horizon: u64,
}

/// The newest commit of a partition.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Commit {
    pub(super) timestamp: u64,
    pub(super) proposal: Option<Proposal>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Registers {
    pub(super) promised: Ballot,
    pub(super) accepted: Ballot,
    /// What was accepted.
    pub(super) proposal: Option<Proposal>,
    pub(super) committed: Commit,
}

pub(super) fn is_within_limits(writes: &Bodies) -> bool {
    writes.len() <= WRITES_MAX && writes.iter().map(|(name, body)| name.len() + body.len()).sum::<usize>() <= BYTES_MAX
}

/// The entry of one write that has no proof.
pub(super) fn unproven(body: &[u8]) -> Bytes {
    envelope::entry([Envelope { body, proof: &[] }].into_iter()).expect("an entry of one write")
}

impl Proposal {
    pub(super) fn new(last: &Commit, timestamp: u64, id: u64, writes: Bodies) -> Self {
        let (mut earlier, mut horizon) = match &last.proposal {
            Some(last) => ([&last.earlier[..], &[(last.timestamp, last.id)]].concat(), last.horizon),
            None => (Vec::new(), last.timestamp),
        };
        let old = earlier.partition_point(|(at, _)| at.saturating_add(HISTORY.0) < timestamp);
        if let Some((newest, _)) = earlier.drain(..old.max(earlier.len().saturating_sub(HISTORY_MAX))).next_back() {
            horizon = newest;
        }
        Self { after: last.timestamp, timestamp, id, writes, earlier, horizon }
    }

    /// A correct writer must be able to sign and store the proposal as it is.
    fn decode(bytes: &[u8], timestamp_max: u64) -> Option<Self> {
        let proposal: Self = quorum_protocol::decode(bytes)?;
        let is_valid = |(name, body): &(Bytes, Bytes)| {
            let written = Envelope { body, proof: &[] }.open().map_or(0, |body| body.timestamp);
            (proposal.after..proposal.timestamp).contains(&written)
                && !is_register(name)
                && envelope::is_valid(name, &unproven(body))
        };
        let is_valid = (proposal.after.saturating_add(SPACING)..=timestamp_max).contains(&proposal.timestamp)
            && proposal.earlier.len() <= HISTORY_MAX
            && is_within_limits(&proposal.writes)
            && proposal.writes.iter().all(is_valid);
        is_valid.then_some(proposal)
    }
}

impl Commit {
    /// Whether `own`, whose place has been taken by now, is what has taken it. `None` if that is too long ago.
    pub(super) fn follows(&self, own: &Proposal) -> Option<bool> {
        let newest = self.proposal.as_ref()?;
        let wanted = (own.timestamp, own.id);
        let has_won = (newest.timestamp, newest.id) == wanted || newest.earlier.contains(&wanted);
        (has_won || newest.horizon < own.timestamp).then_some(has_won)
    }

    pub(super) fn writes(&self) -> &[(Bytes, Bytes)] {
        self.proposal.as_ref().map_or(&[], |proposal| &proposal.writes)
    }
}

/// The query of some registers, which must be in order.
pub(super) fn query(names: &[&[u8]]) -> Query {
    Query::new(names.iter().map(|name| point(name)).collect(), false, names.len() as u32 + 1)
}

/// The highest timestamp of a register, and the value that has it.
fn read(answer: &Answer, name: &[u8]) -> (u64, Vec<u8>) {
    let entry = answer.entries.iter().find(|(other, _)| **other == *name);
    let bodies = entry.into_iter().flat_map(|(_, value)| envelope::envelopes(value)).filter_map(|of| of.open());
    let value = |body: envelope::Body<'_>| body.cells().next().and_then(|cell| cell.value).unwrap_or_default().to_vec();
    bodies.map(|body| (body.timestamp, value(body))).max().unwrap_or_default()
}

fn read_ballot(answer: &Answer, name: &[u8]) -> (Ballot, Vec<u8>) {
    let (timestamp, value) = read(answer, name);
    let (id, rest) = value.split_first_chunk().unwrap_or((&[0; 8], &[]));
    (Ballot { timestamp, id: u64::from_be_bytes(*id) }, rest.to_vec())
}

impl Registers {
    pub(super) fn of(answer: &Answer) -> Self {
        let (promised, _) = read_ballot(answer, PROMISED);
        let (accepted, proposal) = read_ballot(answer, ACCEPTED);
        let (timestamp, committed) = read(answer, COMMITTED);
        let committed = Proposal::decode(&committed, timestamp).filter(|proposal| proposal.timestamp == timestamp);
        Self {
            promised,
            accepted,
            proposal: Proposal::decode(&proposal, accepted.timestamp),
            committed: Commit { timestamp, proposal: committed },
        }
    }
}

/// The entries, without proofs, that the sender of this write to a serial table proposes for its own statement.
///
/// Only those may be refused. All else finishes earlier statements, without which the partition takes no later ones.
pub fn newly_proposed(entries: Vec<Entry>) -> Vec<Entry> {
    let Registers { accepted, proposal, .. } = Registers::of(&Answer { entries, cut: None });
    let writes = proposal.filter(|proposal| proposal.id == accepted.id).map(|own| own.writes).unwrap_or_default();
    writes.into_iter().map(|(name, body)| (name, unproven(&body))).collect()
}

fn write(name: &[u8], timestamp: u64, value: Vec<u8>) -> (Bytes, Bytes) {
    let cell = CellChange { column: 0, path: None, timestamp: 0, expiry: None, value: Some(value.into()) };
    (Bytes::copy_of(name), envelope::body(UNSIGNED, timestamp, &[cell]).into())
}

pub(super) fn promise(ballot: Ballot) -> (Bytes, Bytes) {
    write(PROMISED, ballot.timestamp, ballot.id.to_be_bytes().to_vec())
}

pub(super) fn accept(ballot: Ballot, proposal: &Proposal) -> (Bytes, Bytes) {
    write(ACCEPTED, ballot.timestamp, [&ballot.id.to_be_bytes()[..], &encoded(proposal)].concat())
}

pub(super) fn commit(proposal: &Proposal) -> (Bytes, Bytes) {
    write(COMMITTED, proposal.timestamp, encoded(proposal))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn next(last: &Commit, timestamp: u64) -> Commit {
        Commit { timestamp, proposal: Some(Proposal::new(last, timestamp, timestamp, Vec::new())) }
    }

    fn answer(writes: &[(Bytes, Bytes)]) -> Answer {
        Answer { entries: writes.iter().map(|(name, body)| (name.clone(), unproven(body))).collect(), cut: None }
    }

    #[test]
    fn a_writer_learns_its_outcome_until_the_history_is_full() {
        let first = next(&Commit::default(), 10);
        let winner = first.proposal.clone().unwrap();
        let loser = Proposal { id: 99, ..winner.clone() };
        let mut last = first;
        for nth in 0..HISTORY_MAX as u64 {
            last = next(&last, 20 + 10 * nth);
            assert_eq!([&winner, &loser].map(|own| last.follows(own)), [Some(true), Some(false)]);
        }
        let last = next(&last, 1_000_000);
        assert_eq!([&winner, &loser].map(|own| last.follows(own)), [None, None]);
        assert_eq!(next(&last, 60_000_000).proposal.unwrap().earlier, []);
    }

    #[test]
    fn a_proposal_that_no_correct_writer_makes_counts_as_absent() {
        let last = Commit { timestamp: 100, proposal: None };
        let row = |name: &[u8], timestamp| vec![write(name, timestamp, vec![7])];
        let is_taken = |timestamp, writes| {
            let accepted = accept(Ballot { timestamp: 200, id: 1 }, &Proposal::new(&last, timestamp, 1, writes));
            Registers::of(&answer(&[accepted])).proposal.is_some()
        };
        assert!(is_taken(150, row(&[1], 149)));
        assert!(!is_taken(201, row(&[1], 200)), "ahead of its ballot");
        assert!(!is_taken(100, Vec::new()), "not after its predecessor");
        assert!(!is_taken(150, row(&[1], 99)), "a backdated row");
        assert!(!is_taken(150, row(&[1], 150)), "a row that is newer than its commit");
        assert!(!is_taken(150, row(COMMITTED, 149)), "a write to a register");
        assert!(!is_taken(150, vec![(Bytes::copy_of(&[1]), Bytes::copy_of(b"junk"))]));
        let junk = Registers::of(&answer(&[write(PROMISED, 5, vec![1]), write(COMMITTED, 7, vec![0xc1])]));
        assert_eq!((junk.promised.timestamp, junk.committed), (5, Commit { timestamp: 7, proposal: None }));
    }

    #[test]
    fn the_registers_keep_their_bytes() {
        let proposal = Proposal::new(&next(&Commit::default(), 2), 5, 6, vec![write(&[1], 4, vec![7])]);
        let ballot = Ballot { timestamp: 8, id: 9 };
        let bodies = [promise(ballot), commit(&proposal), accept(ballot, &proposal)];
        let lines =
            bodies.map(|(name, body)| format!("{} {}\n", auth::keygen::to_hex(&name), auth::keygen::to_hex(&body)));
        assert!(lines.concat() == include_str!("../../tests/serial_formats.txt"), "now:\n{}", lines.concat());
    }
}
