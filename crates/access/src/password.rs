//! Password hashes. They are bcrypt, as in Cassandra, so that they can be moved in both directions.
//!
//! With only one algorithm, a login with an unknown name takes as long as one with an imported hash.

use bcrypt::{HashParts, Version};
use std::ops::RangeInclusive;

/// bcrypt ignores the bytes of a password beyond this length.
pub const PASSWORD_MAX_BYTES: usize = 72;

/// The accepted bcrypt costs. Each step doubles the work, and a login at a higher cost would time out.
pub const COSTS: RangeInclusive<u32> = 4..=14;

/// Checks that `password` can be used to log in, and that all of it is significant.
pub fn check_new(password: &str) -> Result<(), String> {
    if password.is_empty() || password.len() > PASSWORD_MAX_BYTES {
        return Err(format!("a password must have 1 to {PASSWORD_MAX_BYTES} bytes"));
    }
    if password.contains('\0') {
        return Err("a password must not contain a zero byte".to_owned());
    }
    Ok(())
}

/// Checks a hash that was made elsewhere.
pub fn check_imported(hash: &str) -> Result<(), String> {
    match hash.parse::<HashParts>().map(|parts| parts.get_cost()) {
        Ok(cost) if COSTS.contains(&cost) => Ok(()),
        Ok(cost) => Err(format!("the hash has bcrypt cost {cost}; use {} to {}", COSTS.start(), COSTS.end())),
        Err(_) => Err("HASHED PASSWORD requires a bcrypt hash: 60 characters that start with $2".to_owned()),
    }
}

/// Hashes with a random salt. Cassandra accepts only the `$2a$` prefix.
pub(crate) fn hash(password: &str, cost: u32) -> Result<String, String> {
    let parts = bcrypt::hash_with_result(password, cost).map_err(|error| error.to_string())?;
    Ok(parts.format_for_version(Version::TwoA))
}

/// A hash of no known password. Checking against it takes as long as checking against a real one.
pub(crate) fn decoy(cost: u32) -> String {
    format!("$2a${cost:02}${}", ".".repeat(53))
}

pub(crate) fn verify(password: &[u8], hash: &str) -> bool {
    bcrypt::verify(password, hash).unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_are_salted_and_every_byte_of_the_longest_password_counts() {
        let password = "ü".repeat(PASSWORD_MAX_BYTES / 2);
        let hashed = hash(&password, 4).unwrap();
        assert!(hashed.starts_with("$2a$04$") && hashed != hash(&password, 4).unwrap());
        assert!(verify(password.as_bytes(), &hashed));
        assert!(!verify(&password.as_bytes()[..PASSWORD_MAX_BYTES - 1], &hashed));
        assert_eq!(check_new(&password), Ok(()));
        for refused in ["", "a\0b", &format!("{password}x")] {
            assert!(check_new(refused).is_err(), "{refused:?}");
        }
    }

    #[test]
    fn imported_hashes_must_be_bcrypt_of_a_bounded_cost() {
        assert_eq!(check_imported(&decoy(10)), Ok(()));
        assert!(check_imported(&decoy(31)).unwrap_err().contains("cost 31"));
        assert!(!check_imported("hunter2").unwrap_err().contains("hunter2"));
    }
}
