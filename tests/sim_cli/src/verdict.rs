//! The simulator's exit codes, by kind of violation.

/// A safety violation, such as a lost write, conflicting decisions or a broken invariant.
pub(super) const SAFETY: u8 = 2;
/// A transaction or background task never finishes.
pub(super) const LIVENESS: u8 = 3;
/// The same seed produced two different runs.
pub(super) const DETERMINISM: u8 = 4;
/// No violation was found, but a coverage goal was missed.
pub(super) const COVERAGE: u8 = 5;
/// A resource, such as memory, exceeds its limit.
pub(super) const RESOURCES: u8 = 6;

/// The checker that runs a seed twice.
pub(super) const SAME_RUN: &str = "T-SAME";

/// The exit code for a violation found by `checker`.
pub(super) fn code_of(checker: &str) -> u8 {
    match checker {
        "L1" | "L2" | "T-LIVE" | "T-FINISH" | "Q-LIVE" => LIVENESS,
        SAME_RUN => DETERMINISM,
        "L5" | "T-MEM" => RESOURCES,
        _ => SAFETY,
    }
}

/// The exit code of the most severe violation, or 0 if there is none.
pub(super) fn worst<'c>(checkers: impl Iterator<Item = &'c str>) -> u8 {
    checkers.map(code_of).min().unwrap_or(super::OK)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn safety_outranks_liveness_and_resources() {
        assert_eq!(worst(["L1", "T-MEM", "I1"].into_iter()), SAFETY);
        assert_eq!(worst(["T-MEM", "T-LIVE"].into_iter()), LIVENESS);
        assert_eq!(worst([].into_iter()), 0);
    }
}
