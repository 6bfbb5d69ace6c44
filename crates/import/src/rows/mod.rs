//! The rows of a table: how they are read, written and compared.

mod compare;
mod layout;
mod record;
#[cfg(test)]
mod tests;
mod write;

pub(crate) use compare::{Rules, Suspect, differs};
pub(crate) use layout::{Column, Layout};
pub(crate) use record::{Decoder, Key, Record, items};
pub(crate) use write::{Statement, copy, requests};
