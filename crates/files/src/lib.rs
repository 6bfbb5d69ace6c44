//! Reads text in the encodings that editors and shells save, replaces files atomically, and closes directories to other users.
#![deny(missing_docs)]

mod private;
mod replace;
mod text;

pub use private::create_private_dir;
pub use replace::{replace, replace_private};
pub use text::{decode_text, read_text};
