//! Counts the size of a plan while it is filled in.
//!
//! IN repeats a statement's values for each row that it names, so a small request can give a plan of gigabytes.

use crate::plan::{Assigned, Part, Read, Slice, Value};
use cql_value::error::{At, Class, Error};
use std::cell::Cell;

/// The limit for a caller that has none of its own.
pub(crate) const PLAN_BYTES_MAX: usize = 64 << 20;

/// The least that a read or write takes in an encoded plan, without its keys and values.
pub(super) const ENTRY_BYTES: usize = 5;

/// Whether [`crate::Prepared::bind_within`] has failed because of its limit.
pub fn is_plan_too_large(error: &Error) -> bool {
    error.class == Class::PlanTooLarge
}

/// A lower bound of the encoded size of the reads and writes so far.
pub(super) struct PlanSize {
    bytes: Cell<usize>,
    bytes_max: usize,
}

impl PlanSize {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { bytes: Cell::new(0), bytes_max }
    }

    pub(super) fn add(&self, bytes: usize) -> Result<(), Error> {
        let total = self.bytes.get() + bytes;
        let most = self.bytes_max;
        self.bytes.set(total);
        if total <= most {
            return Ok(());
        }
        let message =
            format!("the transaction has at least {total} bytes; the limit here is {most} (txn_max): split it");
        Err(Error::new(Class::PlanTooLarge, At::NOWHERE, message))
    }

    pub(super) fn add_read(&self, read: &Read<'_>) -> Result<(), Error> {
        self.add(ENTRY_BYTES + read.columns.0.len() + read.slices.iter().map(Slice::size).sum::<usize>())
    }

    pub(super) fn add_assignment(&self, assigned: &Assigned<'_>) -> Result<(), Error> {
        let of_part = |part: &Part<'_>| if let Part::Element(key) = part { key.len() } else { 0 };
        let value = match &assigned.value {
            Value::Bytes(bytes) => bytes.len(),
            Value::Reference(at) => of_part(&at.part),
            Value::Null | Value::Computed(_) => 0,
        };
        self.add(3 + value + of_part(&assigned.part))
    }
}
