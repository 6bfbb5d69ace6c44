//! The grammar of CQL with transactions. [`parse`] turns a text into a syntax tree, and `Display` prints the tree.
//!
//! The crate knows no schema, so it checks neither names nor types.
#![deny(missing_docs)]

/// The parsed form of statements.
pub mod ast;
mod batch_member;
mod explain;
mod lexer;
mod normalize;
pub mod parser;
pub mod print;
pub mod roles;
mod scanner;

pub use batch_member::batch_member;
pub use explain::{ends_block, explained, explains_block};
pub use normalize::{Normalized, normalize};
pub use parser::{TEXT_MAX, parse, parse_with_names};
pub use scanner::Scanner;
