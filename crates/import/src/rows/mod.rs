//! The rows of a table: how they are read, written and compared.

mod compare;
mod layout;
mod record;
mod saved;
#[cfg(test)]
mod tests;
mod untimed;
mod write;

pub(crate) use compare::{Repair, Rules, Suspect, differs};
pub(crate) use layout::{Column, Layout};
pub(crate) use record::{Decoder, Key, Record, items};
pub(crate) use saved::SavedRow;
pub(crate) use untimed::has_untimed_list;
pub(crate) use write::{Statement, copy, requests};
