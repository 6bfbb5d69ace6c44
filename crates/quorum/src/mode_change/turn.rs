//! Tells a copier when the nodes before it have had their time. It judges them only by the progress in the schema.

use super::copier::Target;
use protocol::{Micros, TableId, Token};

/// How long a copier waits for each node with a lower id, and the least that it leaves to the owner of a range.
const STALL_TIMEOUT: Micros = Micros::from_secs(10);

/// The last token that is converted in a table.
type Converted = (TableId, Option<Token>);

#[derive(Debug, Default)]
pub(super) struct Turn {
    converted: Vec<Converted>,
    /// When that last changed.
    progressed_at: Micros,
    /// The sum of the tables' steps, and when it last changed.
    steps: (u64, Micros),
    /// What this copier's last attempt has reached.
    own: Option<Converted>,
    /// Whether the last progress was its own.
    has_taken_over: bool,
}

impl Turn {
    /// Takes the changes of a new version of the schema.
    pub(super) fn observe(&mut self, now: Micros, targets: &[Target]) {
        let converted = Vec::from_iter(targets.iter().map(|target| (target.table, target.change.converted)));
        if converted != self.converted {
            self.has_taken_over = self.own.take().is_some_and(|own| converted.contains(&own));
            self.converted = converted;
            self.progressed_at = now;
        }
        let steps = targets.iter().map(|target| target.change.step).fold(0, u64::wrapping_add);
        if steps != self.steps.0 {
            self.steps = (steps, now);
        }
    }

    pub(super) fn on_attempt(&mut self, reached: Converted) {
        self.own = Some(reached);
    }

    /// Whether the copier with this `rank` among `count` may begin a step. Only one at a time may, so that the pauses after
    /// its failures leave the range to the clients.
    pub(super) fn is_of(&self, rank: usize, count: usize, now: Micros) -> bool {
        let turn = (now - self.progressed_at).0 / STALL_TIMEOUT.0;
        turn % count as u64 == rank as u64 || (self.has_taken_over && turn == 0)
    }

    /// Whether the owners of the frozen ranges have had their time. Each attempt gets as long as all earlier ones since
    /// the last progress, so that even a huge partition is copied in the end.
    pub(super) fn is_owner_late(&self, now: Micros) -> bool {
        let (_, stepped_at) = self.steps;
        now >= stepped_at + STALL_TIMEOUT.max(stepped_at - self.progressed_at)
    }
}
