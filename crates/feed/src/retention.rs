//! Decides when the feed's floor rises. Each rise is an epoch of the cluster's metadata, so it goes in large steps.

use protocol::{Hlc, Micros};

/// The limits of one node.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// How long changes are kept. They may stay a quarter longer.
    pub time: Micros,
    /// Above this size, the oldest are removed until three quarters of it remain.
    pub bytes: u64,
}

impl Limits {
    /// The bytes of changes to remove from a node that stores `stored`.
    pub fn excess(self, stored: u64) -> u64 {
        if stored > self.bytes { stored - self.bytes / 4 * 3 } else { 0 }
    }

    /// The new floor, if one is due. `oldest` is the time of the node's oldest change, and `after_excess` that of the
    /// first one after [`Self::excess`].
    pub fn floor(self, now: Hlc, oldest: Hlc, after_excess: Hlc) -> Option<Hlc> {
        let is_overdue = now.0.saturating_sub(oldest.0) > self.time.0.saturating_add(self.time.0 / 4);
        let by_time = Hlc(if is_overdue { now.0 - self.time.0 } else { 0 });
        Some(by_time.max(after_excess).min(now)).filter(|floor| *floor > oldest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_floor_rises_in_steps_by_time_or_by_size() {
        let limits = Limits { time: Micros(100), bytes: 1000 };
        assert_eq!([1000, 1001].map(|stored| limits.excess(stored)), [0, 251]);
        assert_eq!(limits.floor(Hlc(1125), Hlc(1000), Hlc(1000)), None);
        assert_eq!(limits.floor(Hlc(1126), Hlc(1000), Hlc(1000)), Some(Hlc(1026)));
        assert_eq!(limits.floor(Hlc(1050), Hlc(1000), Hlc(1010)), Some(Hlc(1010)));
        assert_eq!(limits.floor(Hlc(1050), Hlc(1000), Hlc(9000)), Some(Hlc(1050)));
    }
}
