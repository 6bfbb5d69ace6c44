//! The partitions of a table that a build or a job has yet to handle, in the order of their keys.

use crate::row::span_of;
use protocol::message::KeysListed;
use protocol::{Bytes, Key};
use std::collections::VecDeque;

#[derive(Debug, Default)]
pub(super) struct Listing {
    pub(super) listed_through: Option<Key>,
    pub(super) has_listed_all: bool,
    /// The listed partitions, each with the name from which its rows are not handled yet.
    pub(super) pending: VecDeque<(Key, Bytes)>,
}

impl Listing {
    pub(super) fn is_complete(&self) -> bool {
        self.pending.is_empty() && self.has_listed_all
    }

    pub(super) fn on_listed(&mut self, listed: KeysListed) {
        self.has_listed_all = listed.is_all;
        self.listed_through = listed.keys.last().cloned().or(self.listed_through.take());
        self.pending.extend(listed.keys.into_iter().map(|key| (key, span_of(&[], None).start)));
    }

    /// Goes on after the partition `key`, or inside it from the name `rest`.
    pub(super) fn skip_to(&mut self, key: &Key, rest: Option<&Bytes>) {
        self.pending.drain(..self.pending.partition_point(|(pending, _)| pending <= key));
        self.listed_through = self.listed_through.take().max(Some(key.clone()));
        if let Some(rest) = rest {
            self.pending.push_front((key.clone(), rest.clone()));
        }
    }
}
