//! Reports the current seed when an invariant violation panics.

use super::choice::Choice;
use std::cell::Cell;

thread_local! {
    static RUNNING: Cell<Option<(u64, Choice)>> = const { Cell::new(None) };
    static RUNNING_HARDENED: Cell<Option<(u64, Option<usize>)>> = const { Cell::new(None) };
    static RUNNING_MODE_CHANGE: Cell<Option<u64>> = const { Cell::new(None) };
    static RUNNING_CONDITIONS: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Records the seed that this thread is running.
pub(super) fn running(seed: u64, choice: &Choice) {
    RUNNING.set(Some((seed, *choice)));
}

/// Like [`running`], for `sim hardened` with its `--nodes`.
pub(super) fn running_hardened(seed: u64, nodes: Option<usize>) {
    RUNNING_HARDENED.set(Some((seed, nodes)));
}

/// Like [`running`], for `sim mode-change`.
pub(super) fn running_mode_change(seed: u64) {
    RUNNING_MODE_CHANGE.set(Some(seed));
}

/// Like [`running`], for `sim conditions`.
pub(super) fn running_conditions(seed: u64) {
    RUNNING_CONDITIONS.set(Some(seed));
}

/// Installs a panic hook that prints the replay command and exits with the code for a safety violation.
pub(super) fn name_the_seed() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        print(info);
        if let Some((seed, choice)) = RUNNING.get() {
            super::say(&format!(
                "FAILED seed {seed}: an invariant was violated\n  accordd sim replay {seed}{choice}\n"
            ));
            std::process::exit(super::verdict::SAFETY.into());
        }
        let hardened = RUNNING_HARDENED.get().map(|(seed, nodes)| (seed, super::hardened::replay_command(seed, nodes)));
        let mode_change = RUNNING_MODE_CHANGE.get().map(|seed| (seed, super::mode_change::replay_command(seed)));
        let conditions = RUNNING_CONDITIONS.get().map(|seed| (seed, super::conditions::replay_command(seed)));
        if let Some((seed, replay)) = hardened.or(mode_change).or(conditions) {
            super::say(&format!("FAILED seed {seed}: an invariant was violated\n  {replay}\n"));
            std::process::exit(super::hardened::VIOLATION.into());
        }
    }));
}
