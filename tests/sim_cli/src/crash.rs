//! Reports the current seed when an invariant violation panics.

use super::choice::Choice;
use std::cell::Cell;

thread_local! {
    static RUNNING: Cell<Option<(u64, Choice)>> = const { Cell::new(None) };
    static RUNNING_HARDENED: Cell<Option<(u64, Option<usize>)>> = const { Cell::new(None) };
    static RUNNING_QUORUM_TABLES: Cell<Option<(&'static str, u64)>> = const { Cell::new(None) };
}

/// Records the seed that this thread is running.
pub(super) fn running(seed: u64, choice: &Choice) {
    RUNNING.set(Some((seed, *choice)));
}

/// Like [`running`], for `sim hardened` with its `--nodes`.
pub(super) fn running_hardened(seed: u64, nodes: Option<usize>) {
    RUNNING_HARDENED.set(Some((seed, nodes)));
}

/// Like [`running`], for the sub-command `name` of [`super::quorum_tables`].
pub(super) fn running_quorum_tables(name: &'static str, seed: u64) {
    RUNNING_QUORUM_TABLES.set(Some((name, seed)));
}

/// Installs a panic hook that prints the replay command and exits with the code for a safety violation.
pub(super) fn name_the_seed() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        print(info);
        if let Some((seed, choice)) = RUNNING.get() {
            super::say(&format!(
                "FAILED seed {seed}: an invariant was violated\n  accordd-sim replay {seed}{choice}\n"
            ));
            std::process::exit(super::verdict::SAFETY.into());
        }
        let hardened = RUNNING_HARDENED.get().map(|(seed, nodes)| (seed, super::hardened::replay_command(seed, nodes)));
        let other =
            RUNNING_QUORUM_TABLES.get().map(|(name, seed)| (seed, super::quorum_tables::replay_command(name, seed)));
        if let Some((seed, replay)) = hardened.or(other) {
            super::say(&format!("FAILED seed {seed}: an invariant was violated\n  {replay}\n"));
            std::process::exit(super::hardened::VIOLATION.into());
        }
    }));
}
