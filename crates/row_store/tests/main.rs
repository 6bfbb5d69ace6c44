//! The integration tests of this crate. They are one program, so that shared code is compiled and linked once.

mod costs;
#[cfg(feature = "disk")]
mod disk;
mod group_horizons;
mod held;
mod model;
mod pages;
mod read_ahead;
mod toy;
