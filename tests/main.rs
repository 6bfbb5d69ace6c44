//! The integration tests of this crate. They are one program, so that shared code is compiled and linked once.

mod e2e;
mod equivalence;
mod suites;
mod tidy;
mod torture;
