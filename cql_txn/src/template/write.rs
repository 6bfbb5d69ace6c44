//! Binds values to an INSERT, UPDATE or DELETE, giving one write per partition and row.

use super::size::ENTRY_BYTES;
use super::source::Filled;
use super::{Filling, PartUse, PartitionUse, ReferenceUse, RowsUse, Source, Value};
use crate::plan::{Assigned, EXPIRIES, Op, PlanWrite, Value as PlanValue, WriteKind};
use cql_value::error::{At, Error};
use cql_value::integer;
use std::borrow::Cow;
use std::sync::Arc;

/// The longest TTL in seconds: twenty years.
const TTL_MAX: i64 = 630_720_000;

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct WriteUse {
    pub(crate) partition: usize,
    pub(crate) kind: WriteKind,
    pub(crate) rows: Arc<RowsUse>,
    pub(crate) times: Times,
    /// Whether the table has counters.
    pub(crate) counts: bool,
    pub(crate) assignments: Vec<AssignmentUse>,
    pub(crate) at: At,
}

/// The USING clause of a statement.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Times {
    pub(crate) timestamp: Option<Source>,
    pub(crate) ttl: Option<Source>,
    /// Whether `ttl` is that of USING EXPIRY.
    pub(crate) is_expiry: bool,
    /// The table's `default_time_to_live` in seconds; 0 means none.
    pub(crate) default_ttl: u32,
    /// Whether the statement is in a batch with IF. As in Cassandra, its timestamp is then ignored (version 2).
    pub(crate) is_conditional: bool,
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct AssignmentUse {
    pub(crate) column: usize,
    pub(crate) op: Op,
    pub(crate) operand: OperandUse,
    /// The read of the old value.
    pub(crate) read: Option<usize>,
    /// The old value of a static column is read once per partition instead of once per row.
    pub(crate) is_static: bool,
    /// Whether an unset operand is an error. Skipping the credit of a transfer would commit its debit alone.
    pub(crate) needs_operand: bool,
    pub(crate) part: PartUse,
    pub(crate) at: At,
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) enum OperandUse {
    Value(Source),
    /// Elements to add to or remove from a collection. Null changes nothing.
    Elements(Source),
    /// `DELETE list[index]`. An unset index changes nothing.
    ListRemoval,
    /// The row's clustering value at this position, as the client wrote it.
    Clustering(usize),
    Reference(ReferenceUse),
    /// An index into the values of the transaction's logic.
    Computed(usize),
}

impl WriteUse {
    pub(super) fn selects_nothing(&self, partition: &PartitionUse, values: &[Value<'_>]) -> Result<bool, Error> {
        Ok(partition.is_empty(values)? || self.rows.is_empty(values)?)
    }

    pub(super) fn fill<'v>(&'v self, filling: &Filling<'v>, out: &mut Vec<PlanWrite<'v>>) -> Result<(), Error> {
        let (shown, ttl) = (self.times.timestamp(filling, self.at)?, self.times.ttl(filling.values, self.at)?);
        let is_whole = matches!(self.kind, WriteKind::DeletePartition | WriteKind::DeleteFound(_));
        let rows = if is_whole { std::iter::once(Vec::new()).collect() } else { self.rows.prefixes(filling.values)? };
        let keeps_keys = filling.is_v2 && self.assignments.iter().any(|of| of.op == Op::KeepKey);
        let as_written = if keeps_keys { self.rows.as_written(filling.values)? } else { Vec::new() };
        for (partition, key) in filling.key_indices[self.partition].iter().enumerate() {
            for (row, clustering) in rows.iter().enumerate() {
                let as_written = as_written.get(row).map_or(&[][..], Vec::as_slice);
                let mut assignments = Vec::with_capacity(self.assignments.len());
                // All rows of a partition share one static cell, so it is assigned once. A counter counts each row.
                for assignment in self.assignments.iter().filter(|of| row == 0 || !of.is_static || self.counts) {
                    let read_offset = if assignment.is_static { partition } else { partition * rows.len() + row };
                    if let Some(assigned) = assignment.fill(filling, read_offset, as_written)? {
                        filling.size.add_assignment(&assigned)?;
                        assignments.push(assigned);
                    }
                }
                // Unset values leave capacity that the size of the plan does not count.
                if 2 * assignments.len() < assignments.capacity() {
                    assignments.shrink_to_fit();
                }
                filling.size.add(ENTRY_BYTES + clustering.len())?;
                let kind = match self.kind {
                    WriteKind::DeleteFound(read) => WriteKind::DeleteFound(filling.first_reads[read] + partition),
                    kind => kind,
                };
                let clustering = Cow::Owned(clustering.clone());
                out.push(PlanWrite {
                    key: *key,
                    kind,
                    clustering,
                    shown,
                    ttl,
                    grace: None,
                    keeps_deletions: false,
                    keeps_overwrites: filling.is_v2 && filling.keeps_overwrites && ttl.is_some(),
                    wins_ties: false,
                    renews: false,
                    needs_retention: false,
                    assignments,
                });
            }
        }
        Ok(())
    }
}

impl Times {
    fn timestamp(&self, filling: &Filling<'_>, at: At) -> Result<Option<i64>, Error> {
        let Some(source) = &self.timestamp else { return Ok(None) };
        let timestamp = match source.value(filling.values, at)? {
            Filled::Bytes(bytes) => (*bytes).try_into().ok().map(i64::from_be_bytes),
            Filled::Null => None,
            Filled::NotSet => return Ok(None),
        };
        if matches!(timestamp, None | Some(i64::MIN)) {
            return Err(Error::invalid(at, format!("USING TIMESTAMP must not be null or {}", i64::MIN)));
        }
        Ok(timestamp.filter(|_| !(self.is_conditional && filling.is_v2)))
    }

    /// The value for [`PlanWrite::ttl`]. A missing or unset TTL means the table's default; zero or null means no expiry.
    pub(crate) fn ttl(&self, values: &[Value<'_>], at: At) -> Result<Option<u32>, Error> {
        let ttl = match self.ttl.as_ref().map(|source| source.value(values, at)).transpose()? {
            None | Some(Filled::NotSet) => self.default_ttl.into(),
            Some(Filled::Null) => 0,
            Some(Filled::Bytes(bytes)) if self.is_expiry => return expiry_of(integer(&bytes), at),
            Some(Filled::Bytes(bytes)) => integer(&bytes),
        };
        ttl_of(ttl, at)
    }
}

/// Checks a TTL in seconds. Zero means no expiry.
pub(crate) fn ttl_of(seconds: i64, at: At) -> Result<Option<u32>, Error> {
    match seconds {
        0 => Ok(None),
        1..=TTL_MAX => Ok(Some(seconds as u32)),
        _ => Err(Error::invalid(at, format!("TTL must be between 0 and {TTL_MAX} seconds, got {seconds}"))),
    }
}

/// Checks an expiry in seconds since 1970. Zero means none.
fn expiry_of(second: i64, at: At) -> Result<Option<u32>, Error> {
    match u32::try_from(second) {
        Ok(0) => Ok(None),
        Ok(second) if EXPIRIES.contains(&second) => Ok(Some(second)),
        _ => {
            let message =
                format!("EXPIRY must be 0 or the seconds since 1970 of a time from 1990 to 2089, got {second}");
            Err(Error::invalid(at, message))
        }
    }
}

impl AssignmentUse {
    fn operand_value<'v>(&self, source: &'v Source, filling: &Filling<'v>) -> Result<Filled<'v>, Error> {
        match self.op {
            Op::Set | Op::Ensure if self.part == PartUse::Whole => source.column_value(filling, self.at),
            Op::Put => source.stored_value(filling, self.at),
            _ => source.value(filling.values, self.at),
        }
    }

    /// Returns `None` if the column stays unchanged, for example because the bound value is unset.
    fn fill<'v>(
        &'v self,
        filling: &Filling<'v>,
        read_offset: usize,
        clustering: &[Vec<u8>],
    ) -> Result<Option<Assigned<'v>>, Error> {
        let value = match &self.operand {
            OperandUse::Reference(at) => PlanValue::Reference(at.fill(filling)?),
            OperandUse::Computed(index) => PlanValue::Computed(*index),
            OperandUse::Clustering(position) => match clustering.get(*position) {
                Some(value) => PlanValue::Bytes(Cow::Owned(value.clone())),
                None => return Ok(None),
            },
            OperandUse::ListRemoval => match &self.part {
                PartUse::Element(index) if matches!(index.value(filling.values, self.at)?, Filled::NotSet) => {
                    return Ok(None);
                }
                _ => PlanValue::Null,
            },
            OperandUse::Elements(source) => match source.stored_value(filling, self.at)? {
                Filled::Bytes(bytes) => PlanValue::Bytes(bytes),
                Filled::Null | Filled::NotSet => return Ok(None),
            },
            OperandUse::Value(source) => match self.operand_value(source, filling)? {
                Filled::Bytes(bytes) => PlanValue::Bytes(bytes),
                Filled::NotSet if self.needs_operand => {
                    let message = "an unset value cannot be added or subtracted on a strict table; bind it, or bind 0";
                    return Err(Error::invalid(self.at, message));
                }
                Filled::NotSet => return self.part.fill(filling, self.at).map(|_| None),
                Filled::Null if matches!(self.op, Op::Set | Op::Put | Op::Delete | Op::Ensure) => PlanValue::Null,
                Filled::Null => return Err(Error::invalid(self.at, "null cannot be added or subtracted")),
            },
        };
        let op = if self.op == Op::Delete && !filling.is_v2 { Op::Set } else { self.op };
        let read = self.read.map(|read| filling.first_reads[read] + read_offset);
        Ok(Some(Assigned { column: self.column, op, value, read, part: self.part.fill(filling, self.at)? }))
    }
}
