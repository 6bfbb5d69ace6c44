//! The forms in which an index with analyzer options compares text.

use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::BTreeMap;
use unicode_normalization::UnicodeNormalization;
use unicode_normalization::char::decompose_compatible;

const LOWER_CASE: u8 = 1;
const NORMALIZE: u8 = 2;
const ASCII: u8 = 4;

/// Each option, its value that changes text, and its flag.
const OPTIONS: [(&str, &str, u8); 3] =
    [("case_sensitive", "false", LOWER_CASE), ("normalize", "true", NORMALIZE), ("ascii", "true", ASCII)];

/// The Latin letters that Unicode does not decompose.
const LETTERS: [(char, &str); 19] = [
    ('ß', "ss"),
    ('æ', "ae"),
    ('Æ', "AE"),
    ('œ', "oe"),
    ('Œ', "OE"),
    ('ø', "o"),
    ('Ø', "O"),
    ('đ', "d"),
    ('Đ', "D"),
    ('ð', "d"),
    ('Ð', "D"),
    ('ħ', "h"),
    ('Ħ', "H"),
    ('ı', "i"),
    ('ł', "l"),
    ('Ł', "L"),
    ('þ', "th"),
    ('Þ', "TH"),
    ('ẞ', "SS"),
];

/// Flags for the changes to a text. They are part of the formats of plans and indexes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Analyzer(pub u8);

impl Analyzer {
    /// Whether `name` is an index option that sets a flag.
    pub fn is_option(name: &str) -> bool {
        OPTIONS.iter().any(|(known, ..)| *known == name)
    }

    /// The flags that the options of an index set.
    pub fn of(options: &BTreeMap<String, String>) -> Self {
        let is_set = |name: &str, value: &str| options.get(name).is_some_and(|given| given.eq_ignore_ascii_case(value));
        Self(OPTIONS.iter().filter(|(name, value, _)| is_set(name, value)).map(|(.., flag)| flag).sum())
    }

    /// Whether every text stays as it is.
    pub fn is_exact(&self) -> bool {
        self.0 == 0
    }

    /// The text as an index stores and compares it.
    pub fn apply(self, value: &[u8]) -> Cow<'_, [u8]> {
        if self.is_exact() {
            return Cow::Borrowed(value);
        }
        let mut text = String::from_utf8_lossy(value).into_owned();
        if self.0 & LOWER_CASE != 0 {
            text = text.to_lowercase();
        }
        if self.0 & NORMALIZE != 0 {
            text = text.nfc().collect();
        }
        if self.0 & ASCII != 0 {
            text = folded(&text);
        }
        Cow::Owned(text.into_bytes())
    }
}

/// Replaces each character that has an ASCII equivalent.
fn folded(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for character in text.chars() {
        let start = out.len();
        decompose_compatible(character, |part| match LETTERS.iter().find(|(letter, _)| *letter == part) {
            Some((_, spelling)) => out.push_str(spelling),
            None if ('\u{300}'..='\u{36f}').contains(&part) => {}
            None => out.push(part),
        });
        if out.len() == start || !out[start..].is_ascii() {
            out.truncate(start);
            out.push(character);
        }
    }
    out
}
