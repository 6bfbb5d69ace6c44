pub mod client_frames;
pub mod config;
pub mod cql;
pub mod hardened;
pub mod interactive;
pub mod journal;
pub mod operations;
pub mod paging;
pub mod peer_messages;
pub mod programs;
pub mod sets;
pub mod snapshots;
pub mod stamps;

use crate::Target;

/// Every target.
pub fn all() -> [&'static Target; 13] {
    [
        &client_frames::TARGET,
        &cql::TARGET,
        &peer_messages::TARGET,
        &journal::TARGET,
        &snapshots::TARGET,
        &config::TARGET,
        &operations::TARGET,
        &paging::TARGET,
        &sets::TARGET,
        &stamps::TARGET,
        &hardened::TARGET,
        &programs::TARGET,
        &interactive::TARGET,
    ]
}

/// Reads integers from the front of a fuzz input, and zeros once it is exhausted.
pub(crate) struct InputReader<'a>(&'a [u8]);

impl<'a> InputReader<'a> {
    pub(crate) fn new(input: &'a [u8]) -> Self {
        Self(input)
    }

    pub(crate) fn byte(&mut self) -> u8 {
        let Some((first, rest)) = self.0.split_first() else { return 0 };
        self.0 = rest;
        *first
    }

    pub(crate) fn u16(&mut self) -> usize {
        usize::from(u16::from_be_bytes([self.byte(), self.byte()]))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn rest(&self) -> &'a [u8] {
        self.0
    }
}
