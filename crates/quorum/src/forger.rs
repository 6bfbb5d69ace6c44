//! A lying replica for the demo, the benchmark and the tests of whole nodes.

use crate::hardened::envelope::{self, Envelope};
use crate::message::{Digest, Message};
use crate::{Answer, Done, Effect, Input, Interceptor, Query};
use cql_txn::Storage;
use cql_txn::by_timestamp::CellChange;
use protocol::message::{KeysListed, ListKeys};
use protocol::{Bytes, Entry, Key, TableId, Token};
use std::collections::{BTreeMap, BTreeSet};

/// The writes to further partitions are all stored.
const PARTITIONS_MAX: usize = 1 << 20;

/// Makes a node lie about hardened tables. It acknowledges every write but stores only the first of each partition, and
/// forges a value in every answer and repair. The node authenticates those with its own keys, so its peers can convict
/// it. Its listings omit every partition, and every other one invents some.
#[derive(Debug, Default)]
pub struct Forger {
    /// The queries that wait for the store, by ticket.
    reads: BTreeMap<u64, (TableId, Bytes)>,
    listings: BTreeMap<u64, ListKeys>,
    listed: u64,
    written: BTreeSet<(TableId, Token)>,
    /// The newest timestamp of any write. A forgery that is not newer would be ignored without a verification.
    newest: u64,
}

impl Interceptor for Forger {
    fn input(&mut self, input: &mut Input) {
        match input {
            Input::Done(ticket, done) => {
                if let (Some(list), Done::Listed(page)) = (self.listings.remove(ticket), &mut *done) {
                    self.listed += 1;
                    let keys = if self.listed.is_multiple_of(2) { invented(&list, self.listed) } else { Vec::new() };
                    *page = KeysListed { is_all: keys.is_empty(), keys };
                }
                if let (Some((table, query)), Done::Read(data)) = (self.reads.remove(ticket), done)
                    && let Some(mut answer) = Query::decode(&query).and_then(|of| Answer::decode(table, &of, data))
                {
                    forge_last(&mut answer.entries);
                    *data = answer.encode().into();
                }
            }
            // All leaves then differ, so the reply has entries to forge.
            Input::Message(_, Message::Compare { interval, leaves, .. })
                if Storage::is_hardened(interval.from.key.table) =>
            {
                leaves.fill(Digest::default());
            }
            _ => {}
        }
    }

    fn effect(&mut self, effect: &mut Effect) {
        match effect {
            Effect::Read(ticket, key, query) if Storage::is_hardened(key.table) => {
                self.reads.insert(*ticket, (key.table, query.clone()));
            }
            Effect::List(ticket, list) if Storage::is_hardened(list.table) => {
                self.listings.insert(*ticket, list.clone());
            }
            Effect::Write(_, key, entries) if Storage::is_hardened(key.table) => {
                let writes = entries.iter().flat_map(|(_, value)| envelope::envelopes(value));
                self.newest = writes.filter_map(|of| Some(of.open()?.timestamp)).fold(self.newest, u64::max);
                if self.written.contains(&(key.table, key.routing.token)) {
                    entries.clear();
                } else if self.written.len() < PARTITIONS_MAX {
                    self.written.insert((key.table, key.routing.token));
                }
            }
            Effect::Send(_, Message::Compared { root, entries, .. }) => {
                root.0[0] ^= 1;
                for (_, value) in entries.iter_mut().filter(|(at, _)| Storage::is_hardened(at.key.table)) {
                    *value = forged(&rewritten(value, |timestamp, _| *timestamp = self.newest.max(*timestamp)));
                }
            }
            _ => {}
        }
    }
}

/// Some sorted keys that `list` asks for and no client has written. None is a valid int, and one may be empty.
pub fn invented(list: &ListKeys, salt: u64) -> Vec<Key> {
    let named = (0..16).map(|number| [&salt.to_be_bytes()[..], &[number]].concat());
    let keys = named.chain([Vec::new()]).map(|partition| Key::new(list.range.group, list.table, &partition));
    BTreeSet::from_iter(keys.filter(|key| list.takes(key))).into_iter().take(list.keys_max()).collect()
}

/// Forges the last entry. Returns whether there is one.
pub fn forge_last(entries: &mut [Entry]) -> bool {
    entries.last_mut().map(|(_, value)| *value = forged(value)).is_some()
}

/// The newest write of an entry with other values and a later timestamp, under its original signature.
pub fn forged(value: &Bytes) -> Bytes {
    rewritten(value, |timestamp, cells| {
        *timestamp += 1;
        let last_bytes = cells.iter_mut().filter_map(|cell| cell.value.as_mut()?.to_mut().last_mut());
        last_bytes.for_each(|byte| *byte ^= 1);
    })
}

/// The newest write of an entry after `edit` has changed its timestamp or cells, under its original signature.
pub fn rewritten(value: &Bytes, edit: impl FnOnce(&mut u64, &mut Vec<CellChange<'_>>)) -> Bytes {
    let opened = envelope::envelopes(value).filter_map(|of| Some((of.open()?, of.proof)));
    let Some((body, proof)) = opened.max_by_key(|(body, _)| body.timestamp) else { return value.clone() };
    let mut timestamp = body.timestamp;
    // The tombstones of cleared columns are below the timestamp. A forgery does without them.
    let mut cells = body.cells().filter(|cell| cell.timestamp.cast_unsigned() == timestamp).collect();
    edit(&mut timestamp, &mut cells);
    single(&envelope::body(body.client, timestamp, &cells), proof)
}

/// The entry that holds one write.
pub fn single(body: &[u8], proof: &[u8]) -> Bytes {
    envelope::entry([Envelope { body, proof }].into_iter()).unwrap_or_default()
}
