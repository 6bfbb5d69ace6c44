//! Injected panics, for testing that a node exits when an actor dies and then recovers from disk, and injected stalls.
//!
//! Failpoints are compiled only with the `mutants` feature.

#[cfg(feature = "mutants")]
pub(crate) use injected::hit;

/// Marks a point at which a test can inject a panic.
#[cfg(not(feature = "mutants"))]
#[inline(always)]
pub(crate) fn hit(_name: &str) {}

#[cfg(feature = "mutants")]
mod injected {
    use std::path::PathBuf;
    use std::sync::OnceLock;
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::time::Duration;

    /// Holds `NAME`, or `NAME:N` to panic on the Nth hit. A node hits most failpoints during startup, so a count lets
    /// it build up state first.
    const VARIABLE: &str = "ACCORDD_PANIC_AT";

    /// Holds a directory. A thread waits at a failpoint while that has a file with the failpoint's name.
    const STALLS_VARIABLE: &str = "ACCORDD_STALLS_IN";

    struct Failpoint {
        name: String,
        nth: u64,
        passed: AtomicU64,
    }

    impl Failpoint {
        fn parse(text: &str) -> Self {
            let counted = text.split_once(':').and_then(|(name, nth)| Some((name, nth.parse().ok()?)));
            let (name, nth) = counted.unwrap_or((text, 1));
            Self { name: name.to_owned(), nth, passed: AtomicU64::new(0) }
        }

        /// Counts a hit and returns true if it is the Nth hit of the selected failpoint.
        fn is_due(&self, name: &str) -> bool {
            self.name == name && self.passed.fetch_add(1, Ordering::Relaxed) + 1 == self.nth
        }
    }

    /// Waits or panics if the environment selects this failpoint.
    pub(crate) fn hit(name: &str) {
        static SELECTED: OnceLock<Option<Failpoint>> = OnceLock::new();
        static STALLS: OnceLock<Option<PathBuf>> = OnceLock::new();
        let stalls = STALLS.get_or_init(|| std::env::var_os(STALLS_VARIABLE).map(PathBuf::from));
        while stalls.as_ref().is_some_and(|dir| dir.join(name).exists()) {
            std::thread::sleep(Duration::from_millis(10));
        }
        let injected = SELECTED.get_or_init(|| std::env::var(VARIABLE).ok().map(|text| Failpoint::parse(&text)));
        if injected.as_ref().is_some_and(|injected| injected.is_due(name)) {
            panic!("injected panic at {name}");
        }
    }

    #[cfg(test)]
    mod tests {
        use super::Failpoint;

        #[test]
        fn only_the_nth_hit_of_the_selected_failpoint_fires() {
            let injected = Failpoint::parse("store-apply:2");
            assert!(!injected.is_due("store-apply"));
            assert!(!injected.is_due("journal"));
            assert!(injected.is_due("store-apply"));
            assert!(!injected.is_due("store-apply"));
            assert!(Failpoint::parse("replay").is_due("replay"));
        }
    }
}
