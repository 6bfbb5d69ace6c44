//! An optional cache of the valid signatures that a thread has made or verified.
//!
//! The simulator runs all replicas on one thread, and each of them verifies the same signatures. Nodes and clients
//! do not enable the cache.

use std::cell::RefCell;
use std::collections::BTreeSet;

use p256::ecdsa::VerifyingKey;
use sha2::{Digest, Sha256};

use crate::SignatureBytes;
use crate::identity::point;

/// A full cache is emptied.
const ENTRIES_MAX: usize = 1 << 14;

thread_local! {
    static VALID: RefCell<Option<BTreeSet<[u8; 32]>>> = const { RefCell::new(None) };
}

/// Gives the calling thread an empty cache of valid signatures. It changes the speed of verification, and no result.
pub fn cache_verifications_on_this_thread() {
    VALID.set(Some(BTreeSet::new()));
}

/// The result of `verify`, which is not called if it has accepted the same arguments on a thread with a cache.
pub(crate) fn cached(
    key: &VerifyingKey,
    message: &[u8],
    signature: &SignatureBytes,
    verify: impl FnOnce() -> bool,
) -> bool {
    VALID.with_borrow_mut(|valid| {
        let Some(valid) = valid else { return verify() };
        // Only the last part varies in length, so different arguments give different bytes.
        let hash = Sha256::new_with_prefix(point(&(*key).into())).chain_update(signature).chain_update(message);
        let entry: [u8; 32] = hash.finalize().into();
        if valid.contains(&entry) {
            return true;
        }
        if !verify() {
            return false;
        }
        if valid.len() == ENTRIES_MAX {
            valid.clear();
        }
        valid.insert(entry);
        true
    })
}

#[cfg(test)]
mod tests {
    use p256::ecdsa::SigningKey;

    use super::*;

    #[test]
    fn only_an_enabled_cache_answers_and_only_for_the_same_valid_arguments() {
        let [key, other] = [1, 2].map(|byte| *SigningKey::from_slice(&[byte; 32]).unwrap().verifying_key());
        assert!(cached(&key, b"m", &[1; 64], || true));
        assert!(!cached(&key, b"m", &[1; 64], || false));

        cache_verifications_on_this_thread();
        assert!(cached(&key, b"m", &[1; 64], || true));
        assert!(cached(&key, b"m", &[1; 64], || unreachable!()));
        for _ in 0..2 {
            assert!(!cached(&other, b"m", &[1; 64], || false));
            assert!(!cached(&key, b"n", &[1; 64], || false));
            assert!(!cached(&key, b"m", &[2; 64], || false));
        }
    }

    #[test]
    fn a_new_signature_is_cached_only_for_its_key_and_message() {
        let [key, other] = [1, 2].map(|byte| SigningKey::from_slice(&[byte; 32]).unwrap());
        cache_verifications_on_this_thread();
        let signature = crate::sign::sign(&key, b"m");
        assert!(cached(key.verifying_key(), b"m", &signature, || unreachable!()));
        assert!(crate::sign::verify(other.verifying_key(), b"m", &signature).is_err());
        assert!(crate::sign::verify(key.verifying_key(), b"n", &signature).is_err());
    }
}
