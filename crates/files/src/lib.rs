//! Reads text in the encodings that editors and shells save, and replaces files atomically.
#![deny(missing_docs)]

mod replace;
mod text;

pub use replace::{replace, replace_private};
pub use text::{decode_text, read_text};
