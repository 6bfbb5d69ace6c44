//! Bounds the memory of the transactions that wait for others.
//!
//! A replica must keep what it has voted for. While that is too much, it votes against the new transactions that would
//! wait too. The others finish at once, and go on.

use super::CommandStore;
use protocol::{Command, Hooks, Key, Micros};

/// About the memory of a small command, and what each key adds in its route, deps and indexes.
pub(super) const COMMAND_BYTES: usize = 1 << 10;
pub(super) const KEY_BYTES: usize = 512;

/// The time between two counts, and what each command adds to it. Counting then takes a fixed small share of the time.
const PAUSE: Micros = Micros::from_millis(10);
const PAUSE_PER_COMMAND: Micros = Micros(20);

/// The result of the last count.
#[derive(Debug, Default)]
pub(super) struct Memory {
    is_full: bool,
    count_at: Micros,
}

fn memory_of(command: &Command) -> usize {
    let keys = command.scope().map_or(0, |scope| scope.keys().len());
    COMMAND_BYTES + KEY_BYTES * keys + bytes_of(command)
}

/// The size of the body and the outcome.
pub(super) fn bytes_of(command: &Command) -> usize {
    command.txn().map_or(0, |txn| txn.body.bytes.len()) + command.outcome().map_or(0, |outcome| outcome.len_bytes())
}

impl<H: Hooks> CommandStore<H> {
    pub(super) fn count_memory(&mut self, now: Micros) {
        if now < self.memory.count_at {
            return;
        }
        let commands = self.commands.values().map(|tracked| &tracked.command);
        let bytes: usize = commands.filter(|command| !command.status().is_terminal()).map(memory_of).sum();
        self.memory = Memory {
            is_full: bytes > self.config.backlog.unfinished_bytes_max,
            count_at: now + PAUSE + Micros(PAUSE_PER_COMMAND.0 * self.commands.len() as u64),
        };
    }

    /// Whether a new transaction on `keys` must not wait here. One on the metadata or the schema may end the shortage.
    pub(super) fn lacks_memory_for(&self, keys: &[Key]) -> bool {
        self.memory.is_full && keys.iter().any(|key| !key.table.is_reserved())
    }
}
