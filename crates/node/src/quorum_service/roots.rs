//! The verdicts on signed Merkle roots. The writes under one root reach several workers at about the same time.

use crate::lock::lock;
use quorum::Roots;
use quorum::message::Digest;
use rustc_hash::FxHashMap;
use std::sync::{Arc, Mutex, OnceLock};

/// Verdicts are remembered in two generations of this size.
const ROOTS_MAX: usize = 1 << 15;

type Generation = FxHashMap<Digest, Arc<OnceLock<bool>>>;

#[derive(Default)]
pub(super) struct SharedRoots(Mutex<[Generation; 2]>);

impl Roots for SharedRoots {
    fn verdict(&self, digest: Digest, verify: &mut dyn FnMut() -> bool) -> bool {
        let mut generations = lock(&self.0);
        let [young, old] = &mut *generations;
        let mut expired = None;
        if young.len() >= ROOTS_MAX {
            expired = Some(std::mem::replace(old, std::mem::take(young)));
        }
        let verdict = Arc::clone(old.get(&digest).unwrap_or_else(|| young.entry(digest).or_default()));
        drop(generations);
        drop(expired);
        // A thread that asks during the verification waits for it, which is no slower than repeating it.
        *verdict.get_or_init(verify)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_root_is_verified_once_until_two_generations_have_passed() {
        let roots = SharedRoots::default();
        let ask = |number: usize, answer: bool| {
            let mut digest = Digest::default();
            digest.0[..8].copy_from_slice(&(number as u64).to_be_bytes());
            roots.verdict(digest, &mut || answer)
        };
        assert!(ask(0, true) && ask(0, false));
        assert!((1..2 * ROOTS_MAX - 1).all(|number| !ask(number, false)));
        assert!(ask(0, false));
        assert!(!ask(2 * ROOTS_MAX, false) && !ask(0, false));
    }
}
