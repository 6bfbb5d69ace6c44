//! Checks what clients read.
//!
//! Each row is inserted once and deleted at most once, so it is a register that goes from absent to present to deleted. Its
//! history is linearizable if no read finds it in an earlier state than one that was known when the read began. A state is
//! known once a write at QUORUM is acknowledged, or a read has returned it. All reads are at QUORUM.

use super::world::SECOND;
use std::collections::BTreeMap;

/// The TTL of the rows that have one, in seconds. No run is that long.
pub(super) const TTL: u64 = 1000;

#[derive(Clone, Debug)]
pub(super) struct Row {
    pub(super) partition: i32,
    pub(super) timestamp: i64,
    pub(super) has_ttl: bool,
    inserted_at: u64,
    /// When the insertion was acknowledged at any level.
    acknowledged_at: Option<u64>,
    present_from: Option<u64>,
    is_deleting: bool,
    /// Whether the deletion was acknowledged at any level.
    is_deleted: bool,
    absent_from: Option<u64>,
}

/// A row as a read has returned it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Found {
    pub(super) write_time: i64,
    pub(super) ttl: Option<u64>,
}

/// The rows by their clustering values, which are unique in the table.
#[derive(Debug, Default)]
pub(super) struct History(pub(super) BTreeMap<u64, Row>);

impl Row {
    fn must_be_present(&self, began: u64) -> bool {
        self.present_from.is_some_and(|from| from < began) && !self.is_deleting
    }

    /// Whether the TTL that a read between `began` and `now` has returned dates from the insertion.
    fn has_own_ttl(&self, ttl: Option<u64>, began: u64, now: u64) -> bool {
        let Some(ttl) = ttl else { return !self.has_ttl };
        let latest = self.acknowledged_at.unwrap_or(now);
        self.has_ttl
            && ttl + now / SECOND >= self.inserted_at / SECOND + TTL
            && ttl + began / SECOND <= latest / SECOND + TTL
    }
}

impl History {
    pub(super) fn on_inserting(&mut self, id: u64, partition: i32, timestamp: i64, has_ttl: bool, now: u64) {
        let row = Row {
            partition,
            timestamp,
            has_ttl,
            inserted_at: now,
            acknowledged_at: None,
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
        row.acknowledged_at = Some(now);
        row.present_from = row.present_from.or(is_quorum.then_some(now));
    }

    /// The rows whose insertion is acknowledged, and that no client has tried to delete.
    pub(super) fn deletable(&self) -> Vec<u64> {
        self.0.iter().filter(|(_, row)| row.acknowledged_at.is_some() && !row.is_deleting).map(|(id, _)| *id).collect()
    }

    pub(super) fn deleted(&self) -> Vec<u64> {
        self.0.iter().filter(|(_, row)| row.is_deleted).map(|(id, _)| *id).collect()
    }

    pub(super) fn on_deleting(&mut self, id: u64) {
        self.row(id).is_deleting = true;
    }

    pub(super) fn on_deleted(&mut self, id: u64, is_quorum: bool, now: u64) {
        let row = self.row(id);
        row.is_deleted = true;
        row.absent_from = row.absent_from.or(is_quorum.then_some(now));
    }

    /// Once the table is transactional, the writes that one replica has acknowledged are known too.
    pub(super) fn on_changed(&mut self, now: u64) {
        for row in self.0.values_mut() {
            row.present_from = row.present_from.or(row.acknowledged_at.map(|_| now));
            row.absent_from = row.absent_from.or(row.is_deleted.then_some(now));
        }
    }

    pub(super) fn on_read(
        &mut self,
        partition: i32,
        found: &BTreeMap<u64, Found>,
        (began, now): (u64, u64),
    ) -> Result<(), String> {
        if let Some(id) = found.keys().find(|id| self.0.get(id).is_none_or(|row| row.partition != partition)) {
            return Err(format!("partition {partition} has row {id}, which no client has written"));
        }
        for (id, row) in self.0.iter_mut().filter(|(_, row)| row.partition == partition) {
            match found.get(id) {
                None if row.must_be_present(began) => return Err(format!("row {id} is lost: {row:?}")),
                None if row.present_from.is_some_and(|from| from < began) => {
                    row.absent_from = row.absent_from.or(Some(now));
                }
                None => {}
                Some(_) if row.absent_from.is_some_and(|from| from < began) => {
                    return Err(format!("deleted row {id} is back: {row:?}"));
                }
                Some(found) if found.write_time != row.timestamp || !row.has_own_ttl(found.ttl, began, now) => {
                    return Err(format!("row {id} has other times: {found:?} for {row:?}"));
                }
                Some(_) => row.present_from = row.present_from.or(Some(now)),
            }
        }
        Ok(())
    }

    /// Call it after the last reads, with the rows of one batch.
    pub(super) fn check_whole(&self, ids: &[u64]) -> Result<(), String> {
        let missing = Vec::from_iter(ids.iter().filter(|id| self.0[*id].present_from.is_none()));
        if missing.is_empty() || missing.len() == ids.len() {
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
