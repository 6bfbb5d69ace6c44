//! The integration tests of this crate. They are one program, so that shared code is compiled and linked once.

mod administration_formats;
mod copier;
mod element_formats;
mod hardened_formats;
mod messages;
mod rows;
