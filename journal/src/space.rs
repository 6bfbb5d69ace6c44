//! Classifies the journal's remaining space, for admission control.

/// How much space the journal has left, which determines the work that the node admits.
///
/// Appends for work already admitted are always accepted. If there is no space, they wait in memory and are not
/// reported durable.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum Capacity {
    /// All work is admitted.
    #[default]
    Ample,
    /// New transactions are refused. The remaining space is for those in flight.
    Scarce,
    /// Requests that would append are refused. The remaining space is for the node's own records.
    Exhausted,
}

/// The journal's remaining space, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SpaceLeft {
    pub(crate) segment_size: u64,
    /// Space left below `max_bytes`.
    pub(crate) under_cap: u64,
    /// Space left in the current segment, if the disk cannot hold another segment.
    pub(crate) on_full_disk: Option<u64>,
}

impl SpaceLeft {
    pub(crate) fn capacity(self) -> Capacity {
        let half = self.segment_size / 2;
        let by_cap = match self.under_cap {
            left if left >= self.segment_size => Capacity::Ample,
            left if left >= half => Capacity::Scarce,
            _ => Capacity::Exhausted,
        };
        let by_disk = match self.on_full_disk {
            None => Capacity::Ample,
            Some(left) if left >= half => Capacity::Scarce,
            Some(_) => Capacity::Exhausted,
        };
        by_cap.max(by_disk)
    }

    /// See [`crate::Journal::reserve_share`].
    pub(crate) fn reserve_share(self) -> f64 {
        // Near its size limit, the journal keeps what is left for the epoch that fences a replica.
        let left = self.on_full_disk.filter(|_| self.under_cap >= self.segment_size).unwrap_or(0);
        left.saturating_sub(self.segment_size / 2) as f64 / self.segment_size as f64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_full_disk_has_a_reserve() {
        let share =
            |(under_cap, on_full_disk)| SpaceLeft { segment_size: 100, under_cap, on_full_disk }.reserve_share();
        let cases = [(100, Some(75)), (100, Some(49)), (99, Some(75)), (100, None)];
        assert_eq!(cases.map(share), [0.25, 0.0, 0.0, 0.0]);
    }

    #[test]
    fn tighter_of_size_limit_and_disk_space_applies() {
        let capacity = |under_cap, on_full_disk| SpaceLeft { segment_size: 100, under_cap, on_full_disk }.capacity();
        assert_eq!(
            [100, 99, 50, 49].map(|left| capacity(left, None)),
            [Capacity::Ample, Capacity::Scarce, Capacity::Scarce, Capacity::Exhausted]
        );
        assert_eq!(
            [Some(99), Some(50), Some(49)].map(|left| capacity(1000, left)),
            [Capacity::Scarce, Capacity::Scarce, Capacity::Exhausted]
        );
        assert_eq!(capacity(0, Some(99)), Capacity::Exhausted);
    }
}
