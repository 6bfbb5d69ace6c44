//! Verifies the signatures of frequently used keys with precomputed multiples, which takes about a third of the time.
//!
//! A verification computes `u1 * G + u2 * Q`, and spends most of its time on doublings. With a table of multiples for both
//! the generator and the key, it needs only one addition for each digit of the two scalars. All inputs are public, so the
//! time may depend on them. The arithmetic is that of `p256`, whose addition is complete.

use p256::ecdsa::signature::Verifier;
use p256::ecdsa::{Signature, VerifyingKey};
use p256::elliptic_curve::ops::{Invert, Reduce};
use p256::elliptic_curve::point::AffineCoordinates;
use p256::{FieldBytes, ProjectivePoint, Scalar};
use sha2::{Digest, Sha256};
use std::cell::RefCell;
use std::sync::LazyLock;

const DIGIT_BITS: usize = 6;
const DIGITS: usize = 256_usize.div_ceil(DIGIT_BITS);
const MULTIPLES_PER_DIGIT: usize = (1 << DIGIT_BITS) - 1;

/// The most recently used keys whose uses a thread counts. A table takes 254 KiB.
const KEYS_MAX: usize = 8;

/// A key gets its table at this use. That costs about ten verifications, so no sequence of keys makes it much slower.
const USES_FOR_TABLE: u32 = 64;

static GENERATOR: LazyLock<Multiples> = LazyLock::new(|| Multiples::of(ProjectivePoint::GENERATOR));

thread_local! {
    static RECENT: RefCell<RecentKeys> = const { RefCell::new(RecentKeys(Vec::new())) };
}

/// Whether `signature` is that of `key` on SHA-256 of `message`.
pub(crate) fn is_valid(key: &VerifyingKey, message: &[u8], signature: &Signature) -> bool {
    RECENT.with_borrow_mut(|recent| match recent.count_use(key) {
        Some(table) => table.verifies(&Sha256::digest(message), signature),
        None => key.verify(message, signature).is_ok(),
    })
}

/// The keys, the most recently used one first.
struct RecentKeys(Vec<RecentKey>);

struct RecentKey {
    key: VerifyingKey,
    uses: u32,
    table: Option<Multiples>,
}

impl RecentKeys {
    fn count_use(&mut self, key: &VerifyingKey) -> Option<&Multiples> {
        match self.0.iter().position(|recent| recent.key == *key) {
            Some(index) => self.0[..=index].rotate_right(1),
            None => {
                self.0.truncate(KEYS_MAX - 1);
                self.0.insert(0, RecentKey { key: *key, uses: 0, table: None });
            }
        }
        let recent = &mut self.0[0];
        recent.uses = recent.uses.saturating_add(1);
        if recent.uses == USES_FOR_TABLE {
            recent.table = Some(Multiples::of((*key.as_affine()).into()));
        }
        recent.table.as_ref()
    }
}

/// For each position of a digit, from the lowest: the point times each nonzero digit at that position.
struct Multiples(Vec<ProjectivePoint>);

impl Multiples {
    fn of(point: ProjectivePoint) -> Self {
        let mut multiples = Vec::with_capacity(DIGITS * MULTIPLES_PER_DIGIT);
        let mut unit = point;
        for _ in 0..DIGITS {
            let mut multiple = unit;
            for _ in 0..MULTIPLES_PER_DIGIT {
                multiples.push(multiple);
                multiple += unit;
            }
            unit = multiple;
        }
        Self(multiples)
    }

    fn times(&self, scalar: &Scalar) -> ProjectivePoint {
        let bytes = scalar.to_bytes();
        let bit = |index: usize| index < 256 && bytes[31 - index / 8] >> (index % 8) & 1 == 1;
        let mut sum = ProjectivePoint::IDENTITY;
        for (position, multiples) in self.0.chunks(MULTIPLES_PER_DIGIT).enumerate() {
            let digit: usize = (0..DIGIT_BITS).map(|at| usize::from(bit(position * DIGIT_BITS + at)) << at).sum();
            if digit > 0 {
                sum += multiples[digit - 1];
            }
        }
        sum
    }

    /// The check of SEC 1, section 4.1.4. A [`Signature`] has no zero, so the identity, whose x reads as zero, fails.
    fn verifies(&self, digest: &FieldBytes, signature: &Signature) -> bool {
        let (r, s) = signature.split_scalars();
        let inverse = *s.invert_vartime();
        let point = GENERATOR.times(&(Scalar::reduce(digest) * inverse)) + self.times(&(*r * inverse));
        *r == Scalar::reduce(&point.to_affine().x())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use p256::ecdsa::SigningKey;
    use p256::ecdsa::signature::Signer;
    use p256::ecdsa::signature::hazmat::PrehashVerifier;

    fn key(number: u8) -> SigningKey {
        SigningKey::from_slice(&Sha256::digest([number])).unwrap()
    }

    #[test]
    fn the_table_multiplies_like_the_curve() {
        let point = ProjectivePoint::GENERATOR * Scalar::from(7_u64);
        let table = Multiples::of(point);
        let mut scalars = vec![Scalar::ZERO, -Scalar::ONE, Scalar::from(63_u64), Scalar::from(u64::MAX)];
        scalars.extend(std::iter::successors(Some(Scalar::ONE), |power| Some(*power + power)).take(256));
        scalars.extend((0..50_u8).map(|number| Scalar::reduce(&Sha256::digest([number]))));
        for scalar in scalars {
            assert_eq!(table.times(&scalar), point * scalar);
        }
    }

    #[test]
    fn the_table_accepts_what_p256_accepts() {
        let own = *key(1).verifying_key();
        let table = Multiples::of((*own.as_affine()).into());
        for number in 0..64_u8 {
            let signature: Signature = key(1 + number % 2).sign(&[number]);
            let mut changed = signature.to_bytes();
            changed[usize::from(number)] ^= 1;
            for signature in [signature, Signature::from_slice(&changed).unwrap()] {
                for message in [[number], [!number]] {
                    let expected = own.verify(&message, &signature).is_ok();
                    assert_eq!(table.verifies(&Sha256::digest(message), &signature), expected);
                }
            }
            assert_eq!(table.verifies(&Sha256::digest([number]), &signature), number % 2 == 0);
        }
    }

    #[test]
    fn a_sum_that_is_the_identity_is_refused() {
        let secret = key(1);
        let table = Multiples::of((*secret.verifying_key().as_affine()).into());
        let signature: Signature = secret.sign(b"m");
        let digest = (-(*signature.r() * **secret.as_nonzero_scalar())).to_bytes();
        assert!(secret.verifying_key().verify_prehash(&digest, &signature).is_err());
        assert!(!table.verifies(&digest, &signature));
    }

    #[test]
    fn only_a_key_that_stays_among_the_recent_ones_gets_a_table() {
        let keys = Vec::from_iter((0..=KEYS_MAX as u8).map(|number| *key(number).verifying_key()));
        let mut recent = RecentKeys(Vec::new());
        assert!(keys.iter().cycle().take(5000).all(|key| recent.count_use(key).is_none()));
        assert_eq!(recent.0.len(), KEYS_MAX);
        let new = *key(99).verifying_key();
        assert_eq!((1..=100).find(|_| recent.count_use(&new).is_some()), Some(USES_FOR_TABLE));
    }
}
