//! Counts the work of one execution. The counts decide the outcome of a metered plan, so they are part of its format.

use cql_value::error::{At, Error};
use std::cell::Cell;

/// The most work of a metered plan. A unit is about one byte that is copied, compared or searched.
const WORK_MAX: u64 = 1_000_000_000;

/// The work of finding one value or element.
pub(crate) const LOOKUP: usize = 64;

#[derive(Clone)]
pub(crate) struct Meter {
    /// `None` once the work is exceeded.
    left: Cell<Option<u64>>,
}

impl Meter {
    pub(crate) fn new(is_metered: bool) -> Self {
        Self { left: Cell::new(Some(if is_metered { WORK_MAX } else { u64::MAX })) }
    }

    /// Returns whether the work may be done. After one refusal, all further work is refused.
    pub(crate) fn spend(&self, work: usize) -> bool {
        self.left.set(self.left.get().and_then(|left| left.checked_sub(work as u64)));
        self.left.get().is_some()
    }

    pub(crate) fn left(&self) -> u64 {
        self.left.get().unwrap_or_default()
    }

    /// Fails if any work was refused.
    pub(crate) fn check(&self) -> Result<(), Error> {
        if self.left.get().is_some() {
            return Ok(());
        }
        let message = format!(
            "the transaction needs more than {WORK_MAX} units of work; name large values and collections less often"
        );
        Err(Error::invalid(At::NOWHERE, message))
    }
}
