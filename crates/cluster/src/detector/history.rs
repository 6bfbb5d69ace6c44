//! Bounded records of what the detector has lately observed.

use super::LASTING;
use protocol::Micros;
use std::collections::VecDeque;

/// A [`Peak`] covers the present second and the ones before it, this many in all.
const PEAK_SECONDS: usize = 4;

/// [`Episodes`] counts those that ended within this time, up to [`EPISODES_MAX`].
const EPISODE_WINDOW: Micros = Micros::from_secs(12);
const EPISODES_MAX: usize = 64;

/// Trouble is recurrent after this many episodes, or after fewer that add up to [`LASTING`].
const SHORT_EPISODES: usize = 5;
const LONG_EPISODES: usize = 3;

/// The longest delay of the last few seconds.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Peak {
    seconds: [(u64, Micros); PEAK_SECONDS],
}

impl Peak {
    pub(super) fn record(&mut self, now: Micros, delay: Micros) {
        let second = now.0 / 1_000_000;
        let slot = &mut self.seconds[second as usize % PEAK_SECONDS];
        *slot = (*slot).max((second, delay));
    }

    pub(super) fn get(&self, now: Micros) -> Micros {
        let recent = self.seconds.iter().filter(|(second, _)| second + PEAK_SECONDS as u64 > now.0 / 1_000_000);
        recent.map(|(_, delay)| *delay).max().unwrap_or_default()
    }
}

/// The recent periods of trouble that have ended, each as its end and length.
#[derive(Debug, Default)]
pub(super) struct Episodes(VecDeque<(Micros, Micros)>);

impl Episodes {
    pub(super) fn record(&mut self, now: Micros, length: Micros) {
        if self.0.len() == EPISODES_MAX {
            self.0.pop_front();
        }
        self.0.push_back((now, length));
    }

    pub(super) fn expire(&mut self, now: Micros) {
        self.0.retain(|(end, _)| now < *end + EPISODE_WINDOW);
    }

    pub(super) fn is_recurrent(&self) -> bool {
        // One outage and two hiccups are no pattern, so each episode counts for at most its share.
        let long = self.0.iter().filter(|(_, length)| times(*length, LONG_EPISODES as u64) >= LASTING);
        self.0.len() >= SHORT_EPISODES || long.count() >= LONG_EPISODES
    }
}

/// The upper median: more than half of `delays` are at most this long.
pub(super) fn median(delays: impl Iterator<Item = Micros>) -> Option<Micros> {
    let mut delays: Vec<Micros> = delays.collect();
    delays.sort_unstable();
    delays.get(delays.len() / 2).copied()
}

/// Saturates, because a peer can report any delay.
pub(super) fn times(delay: Micros, factor: u64) -> Micros {
    Micros(delay.0.saturating_mul(factor))
}
