//! `accordd cql`, a CQL shell that understands `BEGIN TRANSACTION` blocks.
//!
//! `encoding` decodes scripts and `splitter` divides text into statements. `shell` runs each one locally (`command`) or
//! on the server (`link`), in the open `transaction` if there is one.
//! `table`, `json` and `csv` format the rows. `copy` exports and loads tables.

mod args;
mod block;
mod caret;
mod command;
mod copy;
mod csv;
mod editor;
mod encoding;
mod error;
mod escape;
mod failure;
mod footer;
mod grid;
mod interactive;
mod json;
mod link;
mod literal;
mod names;
mod run;
mod schema;
mod script;
mod secret;
mod shell;
mod splitter;
mod table;
mod transaction;

pub use args::{Args, Format};
pub use error::Error;
pub use run::{format_rows, run};

/// The future of a public entry point. The body of an `async fn` is compiled again in every crate that awaits it, with
/// that crate's optimisation level. Boxed, it is compiled once, here.
pub type Boxed<'a, T> = std::pin::Pin<Box<dyn Future<Output = T> + 'a>>;
