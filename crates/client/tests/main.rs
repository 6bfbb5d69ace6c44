//! The integration tests of this crate. They are one program, so that shared code is compiled and linked once.

mod against_fake;
mod fake;
mod proof_format;
mod transactions;
#[rustfmt::skip]
#[allow(dead_code, deprecated, clippy::all, reason = "the program is frozen, and the test is that it compiles")]
mod program_962fb792;
#[rustfmt::skip]
#[allow(dead_code, clippy::all, reason = "the program is frozen, and the test is that it compiles")]
mod schema_554b340;
