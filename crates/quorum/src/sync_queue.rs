//! Decides which results of a store wait for a sync of its journal.
//!
//! A write is visible at once and acknowledged once it is durable. A read of a partition with such a write in flight is
//! answered only then, so a replica never reports what a crash could take back.

use protocol::{BatchNumber, Token, invariant};
use rustc_hash::FxHashMap;
use std::collections::VecDeque;

/// The tokens that one batch writes, and the results that wait for it.
struct Unsynced<T> {
    tokens: Vec<Token>,
    held: Vec<T>,
}

impl<T> Unsynced<T> {
    const fn new() -> Self {
        Self { tokens: Vec::new(), held: Vec::new() }
    }
}

/// The journal batches that are not durable yet, with the results of type `T` that depend on them.
pub struct SyncQueue<T> {
    /// The appended batches with their end positions, oldest first.
    appended: VecDeque<(u64, Unsynced<T>)>,
    /// The batch that takes the next write.
    open: Unsynced<T>,
    /// The number of the oldest batch that has not been released.
    first: u64,
    /// The last batch that wrote each token, until that batch is released.
    written_in: FxHashMap<Token, BatchNumber>,
}

impl<T> Default for SyncQueue<T> {
    fn default() -> Self {
        Self { appended: VecDeque::new(), open: Unsynced::new(), first: 1, written_in: FxHashMap::default() }
    }
}

impl<T> SyncQueue<T> {
    /// Records a write to `token` in the open batch, and holds its acknowledgement.
    pub fn on_write(&mut self, token: Token, acknowledgement: T) {
        self.written_in.insert(token, BatchNumber(self.first + self.appended.len() as u64));
        self.open.tokens.push(token);
        self.open.held.push(acknowledgement);
    }

    /// The batch on which a read of `token` depends if it starts now. Batch 0 counts as released.
    pub fn last_write(&self, token: Token) -> BatchNumber {
        self.written_in.get(&token).copied().unwrap_or_default()
    }

    /// Holds `result` until `batch` is released, or adds it to `out` if it has been.
    pub fn answer(&mut self, batch: BatchNumber, result: T, out: &mut Vec<T>) {
        let Some(index) = batch.0.checked_sub(self.first) else { return out.push(result) };
        invariant!(index <= self.appended.len() as u64, "a result cannot depend on a batch after the open one");
        match self.appended.get_mut(index as usize) {
            Some((_, unsynced)) => unsynced.held.push(result),
            None => self.open.held.push(result),
        }
    }

    /// Records that the open batch was appended and ends at journal position `end`.
    pub fn on_appended(&mut self, end: u64) {
        invariant!(self.appended.back().is_none_or(|(last, _)| *last <= end), "batches are in journal order");
        self.appended.push_back((end, std::mem::replace(&mut self.open, Unsynced::new())));
    }

    /// Whether an appended batch has yet to be released.
    pub fn is_waiting(&self) -> bool {
        !self.appended.is_empty()
    }

    /// Adds to `out` the results of the batches that end at or before the `durable` position.
    pub fn release(&mut self, durable: u64, out: &mut Vec<T>) {
        while self.appended.front().is_some_and(|(end, _)| *end <= durable)
            && let Some((_, Unsynced { tokens, held })) = self.appended.pop_front()
        {
            for token in tokens {
                // Reads keep waiting if a later batch has written the token again.
                if self.written_in.get(&token) == Some(&BatchNumber(self.first)) {
                    self.written_in.remove(&token);
                }
            }
            self.first += 1;
            out.extend(held);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn released(queue: &mut SyncQueue<&'static str>, durable: u64) -> Vec<&'static str> {
        let mut out = Vec::new();
        queue.release(durable, &mut out);
        out
    }

    #[test]
    fn a_write_and_the_reads_of_its_partition_wait_for_its_sync() {
        let mut queue = SyncQueue::default();
        let mut out = Vec::new();
        queue.on_write(Token(1), "write");
        queue.answer(queue.last_write(Token(1)), "same partition", &mut out);
        queue.answer(queue.last_write(Token(2)), "other partition", &mut out);
        assert_eq!(out, ["other partition"]);
        assert!(released(&mut queue, u64::MAX).is_empty(), "the batch has not been appended");
        queue.on_appended(10);
        assert!(released(&mut queue, 9).is_empty());
        assert_eq!(released(&mut queue, 10), ["write", "same partition"]);
        assert_eq!(queue.last_write(Token(1)), BatchNumber::default());
    }

    #[test]
    fn a_read_waits_for_the_last_write_before_it_started() {
        let mut queue = SyncQueue::default();
        let mut out = Vec::new();
        queue.on_write(Token(1), "first");
        queue.on_appended(10);
        let early = queue.last_write(Token(1));
        queue.on_write(Token(1), "second");
        queue.on_appended(20);
        assert_eq!(released(&mut queue, 10), ["first"]);
        queue.answer(early, "early read", &mut out);
        queue.answer(queue.last_write(Token(1)), "late read", &mut out);
        assert_eq!(out, ["early read"]);
        assert_eq!(released(&mut queue, 20), ["second", "late read"]);
    }
}
