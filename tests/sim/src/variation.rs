//! Variations of a seed's schedule, made by resetting a random subset of its decisions to their defaults.
//!
//! If a seed reaches a rare state, many of its variations reach that state by different schedules.

use crate::options::{Options, Overrides};
use crate::tape::Tape;
use crate::world::{World, stream};

/// Returns the initial state of variation `number` of `seed`.
pub(crate) fn world<'a>(
    seed: u64,
    number: u32,
    overrides: &Overrides,
    print: Option<&'a mut dyn FnMut(&str)>,
) -> World<'a> {
    let options = Options::of_seed(seed, overrides);
    let (options, mut decisions, _) = World::with_tape(seed, options, Tape::recording(), None).finish_for_replay(seed);
    let mut rng = stream(seed, (1 << 32) + u64::from(number));
    let percent = [2, 5, 12, 30][rng.index(4)];
    decisions.retain(|_, _| !rng.percent(percent));
    World::with_tape(seed, options, Tape::playing(decisions), print)
}
