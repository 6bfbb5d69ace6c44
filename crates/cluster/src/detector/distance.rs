//! Estimates the distance to a peer as its shortest recent round trip. Load only makes round trips longer.

use protocol::Micros;

/// The estimate covers between one and two periods.
const PERIOD: Micros = Micros::from_secs(15);

/// A starting node is busy, so its first round trips are long.
const SAMPLES_MIN: u32 = 10;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Distance {
    older: Option<Micros>,
    newer: Option<Micros>,
    newer_since: Micros,
    /// The number of round trips in `newer`.
    samples: u32,
}

impl Distance {
    pub(super) fn record(&mut self, now: Micros, round_trip: Micros) {
        // The few probes that arrive after an outage have waited for its end.
        if now >= self.newer_since + PERIOD && self.samples >= 10 * SAMPLES_MIN {
            *self = Self { older: self.newer, ..Self::default() };
        }
        if self.newer.is_none() {
            self.newer_since = now;
        }
        self.newer = Some(self.newer.map_or(round_trip, |shortest| shortest.min(round_trip)));
        self.samples = self.samples.saturating_add(1);
    }

    pub(super) fn get(&self) -> Option<Micros> {
        if self.older.is_none() && self.samples < SAMPLES_MIN {
            return None;
        }
        self.older.into_iter().chain(self.newer).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_distance_falls_at_once_and_rises_after_two_periods() {
        let mut distance = Distance::default();
        let mut after = |seconds: std::ops::Range<u64>, millis| {
            for probe in 20 * seconds.start..20 * seconds.end {
                distance.record(Micros::from_millis(50 * probe), Micros::from_millis(millis));
            }
            distance.get().map(|time| time.0 / 1000)
        };
        assert_eq!(after(0..0, 0), None);
        assert_eq!([after(0..1, 80), after(1..2, 60), after(2..29, 500)], [Some(80), Some(60), Some(60)]);
        assert_eq!(after(29..31, 500), Some(500));
    }
}
