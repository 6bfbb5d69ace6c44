//! The node's health: the facts that its parts report, and the one verdict on them.

pub(crate) mod capture;
mod condition;
pub(crate) mod critical_site;
mod facts;
mod observed;
mod progress;
mod refusals;
mod risk;
pub(crate) mod sickness;
mod tolerance;
pub mod verdict;
mod view_builds;

pub(crate) use refusals::{REFUSAL_PREFIX, notice};

use coordinator::CatchUpStatus;
use progress::MoveProgress;
use refusals::PeerRefusals;
use std::cell::{Cell, RefCell};

/// Health state that the node's background tasks publish.
#[derive(Debug, Default)]
pub(crate) struct Health {
    /// Whether the node has read the current schema from a quorum since it started.
    has_schema: Cell<bool>,
    catch_up: Cell<CatchUpStatus>,
    fatal: RefCell<Option<String>>,
    pub(crate) move_progress: RefCell<MoveProgress>,
    pub(crate) view_builds: RefCell<view_builds::ViewBuilds>,
    /// See [`verdict::Facts::stuck`].
    pub(crate) stuck: RefCell<Option<String>>,
    pub(crate) peer_refusals: PeerRefusals,
    pub(crate) capture: RefCell<Option<capture::CaptureRecord>>,
}

impl Health {
    pub(crate) fn set_has_schema(&self) {
        self.has_schema.set(true);
    }

    pub(crate) fn has_schema(&self) -> bool {
        self.has_schema.get()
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
            CatchUpStatus::CaughtUp if self.has_schema() => None,
            _ => Some("the node has not caught up with the other replicas since it started".to_owned()),
        }
    }

    /// Records a fatal error. Only the first one is kept.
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
        assert!(!health.has_schema() && health.fatal().is_none());
        health.set_fatal("the disk");
        health.set_fatal("what followed");
        assert_eq!(health.fatal().as_deref(), Some("the disk"));
    }
}
