//! Measures for how long a move has made no progress. It uses only the monotonic clock.

use protocol::{Epoch, Micros, NodeId};
use std::collections::BTreeMap;

/// See [`cluster::Status::streaming`] and [`cluster::Status::work`].
type Streamed = ((u32, u32, u64), Option<u64>);

/// The last progress of the move in progress. A new epoch is progress, and so are rows that any node gains or erases.
#[derive(Debug, Default)]
pub(crate) struct MoveProgress {
    /// The epoch and the time of that progress. `None` while no data has to move.
    last: Option<(Epoch, Micros)>,
    /// What each member has received in that epoch.
    streamed: BTreeMap<NodeId, Streamed>,
}

impl MoveProgress {
    /// Records that no data has to move.
    pub(crate) fn end(&mut self) {
        *self = Self::default();
    }

    /// Records the state of a move, with the figures of the members that are up.
    pub(crate) fn observe(&mut self, epoch: Epoch, members: impl Iterator<Item = (NodeId, Streamed)>, now: Micros) {
        if self.last.is_none_or(|(known, _)| known != epoch) {
            self.last = Some((epoch, now));
            self.streamed.clear();
        }
        // A member that reconnects reports zeros at first. A link that flaps must not pass for progress.
        for (node, streamed) in members.filter(|(_, streamed)| *streamed != Streamed::default()) {
            if self.streamed.insert(node, streamed) != Some(streamed) {
                self.last = Some((epoch, now));
            }
        }
    }

    /// The time since the last progress, or zero if no data has to move.
    pub(crate) fn idle(&self, now: Micros) -> Micros {
        self.last.map_or(Micros(0), |(_, at)| now - at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn epochs_and_rows_are_progress_but_a_reconnection_is_not() {
        let mut progress = MoveProgress::default();
        let mut idle_at = |now, epoch, streamed: Option<(u32, u32, u64)>| {
            let members = streamed.map(|streamed| (NodeId(4), (streamed, None)));
            progress.observe(Epoch(epoch), members.into_iter(), Micros(now));
            progress.idle(Micros(now)).0
        };
        assert_eq!(idle_at(10, 2, None), 0);
        assert_eq!(idle_at(20, 2, None), 10);
        assert_eq!(idle_at(30, 3, None), 0);
        assert_eq!(idle_at(40, 3, Some((0, 2, 100))), 0);
        assert_eq!(idle_at(50, 3, None), 10);
        assert_eq!(idle_at(60, 3, Some((0, 0, 0))), 20);
        assert_eq!(idle_at(70, 3, Some((0, 2, 100))), 30);
        assert_eq!(idle_at(80, 3, Some((0, 2, 200))), 0);
        progress.observe(Epoch(3), [(NodeId(4), ((0, 2, 200), Some(1)))].into_iter(), Micros(85));
        assert_eq!(progress.idle(Micros(90)), Micros(5));
        progress.end();
        assert_eq!(progress.idle(Micros(90)), Micros(0));
    }
}
