//! Checks what clients read of the rows that they insert and delete (Q-ROWS).
//!
//! Each row is inserted once and deleted at most once, so it is a register that goes from absent to present to deleted. Its
//! history is linearizable if no read finds it in an earlier state than one that was known when the read began. A state is
//! known once a write at QUORUM is acknowledged, or a read at that level has returned it.

use super::statements::Server;
use protocol::Micros;
use quorum::statement::LEAD_MAX;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// The TTL of the rows that have one, in seconds. No clock leaps that far.
pub(super) const TTL: u64 = 30 * 86_400;

const SECOND: u64 = 1_000_000;

const ANY: RangeInclusive<u64> = 0..=u64::MAX;

#[derive(Clone, Debug)]
pub(super) struct Row {
    pub(super) partition: i32,
    /// Whether its INSERT has the row's id as its timestamp, which every clock has passed.
    pub(super) has_timestamp: bool,
    pub(super) has_ttl: bool,
    /// The possible write times, and the possible seconds of its expiry. Each answer narrows them.
    write_time: RangeInclusive<u64>,
    expiry: RangeInclusive<u64>,
    /// Whether the insertion was acknowledged at any level, and whether it was refused.
    is_inserted: bool,
    is_refused: bool,
    present_from: Option<u64>,
    is_deleting: bool,
    /// Whether the deletion was acknowledged at any level.
    is_deleted: bool,
    absent_from: Option<u64>,
}

/// A row as a read has returned it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Found {
    pub(super) write_time: u64,
    pub(super) ttl: Option<u64>,
}

/// The rows by their clustering values, which are unique in the table.
#[derive(Debug, Default)]
pub(super) struct Rows(pub(super) BTreeMap<u64, Row>);

/// The times that a statement may have had.
fn times_of(server: Server) -> RangeInclusive<u64> {
    match server {
        Server::Quorums(Micros(calendar)) => calendar..=calendar + LEAD_MAX.0,
        Server::Accord(Micros(at)) => at..=at,
        Server::Both => ANY,
    }
}

/// The expiries of a value that has `ttl` seconds left during `times`.
fn expiries(times: &RangeInclusive<u64>, ttl: u64) -> RangeInclusive<u64> {
    times.start() / SECOND + ttl..=times.end() / SECOND + ttl
}

/// Keeps the part of `known` that is in `other`. Returns false if there is none.
fn narrow(known: &mut RangeInclusive<u64>, other: &RangeInclusive<u64>) -> bool {
    let common = *known.start().max(other.start())..=*known.end().min(other.end());
    let is_possible = !common.is_empty();
    if is_possible {
        *known = common;
    }
    is_possible
}

impl Row {
    fn must_be_present(&self, began: u64) -> bool {
        self.present_from.is_some_and(|from| from < began) && !self.is_deleting
    }

    fn has_times(&mut self, Found { write_time, ttl }: Found, server: Server) -> bool {
        let has_own_ttl = match ttl {
            Some(ttl) => self.has_ttl && narrow(&mut self.expiry, &expiries(&times_of(server), ttl)),
            None => !self.has_ttl,
        };
        has_own_ttl && narrow(&mut self.write_time, &(write_time..=write_time))
    }
}

impl Rows {
    pub(super) fn on_inserting(&mut self, id: u64, partition: i32, has_timestamp: bool, has_ttl: bool) {
        let row = Row {
            partition,
            has_timestamp,
            has_ttl,
            write_time: if has_timestamp { id..=id } else { ANY },
            expiry: ANY,
            is_inserted: false,
            is_refused: false,
            present_from: None,
            is_deleting: false,
            is_deleted: false,
            absent_from: None,
        };
        self.0.insert(id, row);
    }

    fn row(&mut self, id: u64) -> &mut Row {
        self.0.get_mut(&id).expect("a client has inserted the row")
    }

    pub(super) fn on_inserted(&mut self, id: u64, is_quorum: bool, now: u64) {
        let row = self.row(id);
        row.is_inserted = true;
        row.present_from = row.present_from.or(is_quorum.then_some(now));
    }

    /// Checks that a row which was inserted alone has its times from the clock of its statement.
    pub(super) fn check_times(&mut self, id: u64, server: Server) -> Result<(), String> {
        let row = self.row(id);
        let times = times_of(server);
        let has_write_time = row.has_timestamp || narrow(&mut row.write_time, &times);
        if has_write_time && narrow(&mut row.expiry, &expiries(&times, TTL)) {
            return Ok(());
        }
        Err(format!("row {id} has other times than its statement, which {server:?} served: {row:?}"))
    }

    pub(super) fn on_refused(&mut self, id: u64) -> Result<(), String> {
        let row = self.row(id);
        row.is_refused = true;
        if row.present_from.is_some() { Err(format!("row {id} was read, and its INSERT refused")) } else { Ok(()) }
    }

    /// The rows whose insertion is acknowledged, and that no client has tried to delete.
    pub(super) fn kept(&self) -> Vec<u64> {
        self.0.iter().filter(|(_, row)| row.is_inserted && !row.is_deleting).map(|(id, _)| *id).collect()
    }

    /// The rows that are known to be deleted.
    pub(super) fn deleted(&self) -> Vec<u64> {
        self.0.iter().filter(|(_, row)| row.is_deleted && row.absent_from.is_some()).map(|(id, _)| *id).collect()
    }

    pub(super) fn is_deleting(&self, id: u64) -> bool {
        self.0[&id].is_deleting
    }

    pub(super) fn on_deleting(&mut self, id: u64) {
        self.row(id).is_deleting = true;
    }

    pub(super) fn on_deleted(&mut self, id: u64, is_quorum: bool, now: u64) {
        let row = self.row(id);
        row.is_deleted = true;
        row.absent_from = row.absent_from.or(is_quorum.then_some(now));
    }

    /// From now on, reads must also find the writes that only one replica has acknowledged.
    pub(super) fn expect_all_writes(&mut self, now: u64) {
        for row in self.0.values_mut() {
            row.present_from = row.present_from.or(row.is_inserted.then_some(now));
            row.absent_from = row.absent_from.or(row.is_deleted.then_some(now));
        }
    }

    pub(super) fn on_read(
        &mut self,
        partition: i32,
        (found, server): (&BTreeMap<u64, Found>, Server),
        (began, now): (u64, u64),
    ) -> Result<(), String> {
        let is_unwritten = |id: &&u64| self.0.get(id).is_none_or(|row| row.partition != partition || row.is_refused);
        if let Some(id) = found.keys().find(is_unwritten) {
            return Err(format!("partition {partition} has row {id}, which no client has written"));
        }
        for (id, row) in self.0.iter_mut().filter(|(_, row)| row.partition == partition) {
            let Some(found) = found.get(id) else {
                if row.must_be_present(began) {
                    return Err(format!("row {id} is lost: {row:?}"));
                }
                if row.present_from.is_some_and(|from| from < began) {
                    row.absent_from = row.absent_from.or(Some(now));
                }
                continue;
            };
            if row.absent_from.is_some_and(|from| from < began) {
                return Err(format!("deleted row {id} is back: {row:?}"));
            }
            if !row.has_times(*found, server) {
                return Err(format!("row {id} has other times: {found:?} from {server:?} for {row:?}"));
            }
            row.present_from = row.present_from.or(Some(now));
        }
        Ok(())
    }

    /// Call it after the last reads, with the rows of one batch.
    pub(super) fn check_whole(&self, ids: &[u64]) -> Result<(), String> {
        let rows = || ids.iter().map(|id| (*id, &self.0[id]));
        let missing = rows().filter(|(_, row)| row.present_from.is_none() && !row.is_deleting);
        let missing = Vec::from_iter(missing.map(|(id, _)| id));
        if missing.is_empty() || rows().all(|(_, row)| row.present_from.is_none() && !row.is_inserted) {
            return Ok(());
        }
        Err(format!("the batch of the rows {ids:?} is partly applied: it lacks {missing:?}"))
    }

    pub(super) fn on_listed(&self, partitions: &[i32], began: u64) -> Result<(), String> {
        match self.0.iter().find(|(_, row)| row.must_be_present(began) && !partitions.contains(&row.partition)) {
            Some((id, row)) => Err(format!("row {id} is lost from a listing: {row:?}")),
            None => Ok(()),
        }
    }
}
