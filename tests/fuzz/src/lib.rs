//! Fuzz targets for untrusted input.
//!
//! A target maps bytes to an [`Outcome`] and panics if a property is violated. `tests/fuzz/run` searches for such inputs
//! with libFuzzer, guided by coverage. The ordinary tests [`replay`] each target's seeds and saved corpus
//! (`tests/fuzz/corpus/<target>/`).

mod alloc;
pub mod chosen;
mod corpus;
mod export;
mod replay;
mod replica;
/// One module per fuzz target.
pub mod targets;

pub use alloc::{CountingAllocator, MemoryUse, measure_memory};
pub use corpus::{directory, load_corpus};
pub use export::export;
pub use replay::{Failure, replay};
pub use replica::Replica;

/// A fuzz target.
pub struct Target {
    /// Name of the target and its corpus directory.
    pub name: &'static str,
    /// Runs one input. Panics if a property is violated.
    pub run: fn(&[u8]) -> Outcome,
    /// Returns the initial inputs for mutation.
    pub seeds: fn() -> Vec<Vec<u8>>,
    /// Tokens to insert into inputs; at least one.
    pub dictionary: &'static [&'static [u8]],
    /// Maximum input length in bytes.
    pub input_max: usize,
}

/// A coarse classification of a target's result. The tests count them to notice inputs that all fail the first check.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Outcome(String);

impl Outcome {
    /// Classifies `text` by its prefix, ignoring digits and quoted parts, which vary between inputs.
    pub fn of(text: &str) -> Self {
        let mut class = String::new();
        let mut quoted = None;
        for letter in text.chars().take(400) {
            match (letter, quoted) {
                ('"' | '\'' | '`', None) => quoted = Some(letter),
                (letter, Some(open)) if letter == open => quoted = None,
                (_, Some(_)) | ('0'..='9', None) => {}
                (letter, None) => class.push(letter),
            }
            if class.len() >= 120 {
                break;
            }
        }
        Self(class)
    }

    /// Returns the power-of-two bucket of `count`.
    pub fn size(count: usize) -> u32 {
        usize::BITS - count.leading_zeros()
    }

    /// Encodes the bucket of `count` as a letter, because [`Outcome::of`] removes digits.
    pub fn letter(count: usize) -> char {
        char::from(b'a' + Self::size(count).min(25) as u8)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outcomes_ignore_numbers_and_quoted_words() {
        assert_eq!(Outcome::of("line 3: unknown \"abc\" here"), Outcome::of("line 17: unknown \"x y\" here"));
        assert_ne!(Outcome::of("line 3: unknown"), Outcome::of("line 3: known"));
        assert_eq!([0, 1, 2, 3, 4].map(Outcome::size), [0, 1, 2, 2, 3]);
        assert_eq!(Outcome::letter(5), 'd');
    }
}
