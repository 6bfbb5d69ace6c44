//! Whether a node lives and whether it should be given work.

use coordinator::CatchUpStatus;
use std::cell::{Cell, RefCell};

/// What a node knows of its own health beyond what can be read off its parts.
#[derive(Debug, Default)]
pub(crate) struct Health {
    /// It has taken part in a transaction since it started, and knows the schema in force.
    has_caught_up: Cell<bool>,
    catch_up: Cell<CatchUpStatus>,
    fatal: RefCell<Option<String>>,
}

impl Health {
    pub(crate) fn set_caught_up(&self) {
        self.has_caught_up.set(true);
    }

    pub(crate) fn has_caught_up(&self) -> bool {
        self.has_caught_up.get()
    }

    pub(crate) fn set_catch_up(&self, status: CatchUpStatus) {
        self.catch_up.set(status);
    }

    /// Missed transactions that the node has yet to apply, counted once for each partition that they touch.
    pub(crate) fn catch_up_remaining(&self) -> u64 {
        match self.catch_up.get() {
            CatchUpStatus::Behind { missing } => missing,
            CatchUpStatus::Unknown | CatchUpStatus::CaughtUp => 0,
        }
    }

    /// Why the node's data or schema may be out of date, or `None` if both are current.
    pub(crate) fn lag_reason(&self) -> Option<String> {
        match self.catch_up.get() {
            CatchUpStatus::Behind { missing } => {
                Some(format!("the node is catching up: {missing} missed partition operations left to apply"))
            }
            CatchUpStatus::CaughtUp if self.has_caught_up() => None,
            _ => Some("the node has not caught up with the other replicas since it started".to_owned()),
        }
    }

    /// The first reason is the one that is kept.
    pub(crate) fn set_fatal(&self, why: &str) {
        self.fatal.borrow_mut().get_or_insert_with(|| why.to_owned());
    }

    pub(crate) fn fatal(&self) -> Option<String> {
        self.fatal.borrow().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::Health;

    #[test]
    fn the_first_fatal_reason_is_kept() {
        let health = Health::default();
        assert!(!health.has_caught_up() && health.fatal().is_none());
        health.set_fatal("the disk");
        health.set_fatal("what followed");
        assert_eq!(health.fatal().as_deref(), Some("the disk"));
    }
}
