//! What a store knows of each client's writes once their records are gone: the highest timestamp.
//!
//! A write with a higher timestamp has no rival among those. That needs no clock, whereas the age of a write is only an
//! estimate. The journal therefore has a *reservation* for each client, which is a little above its timestamps. It is
//! appended before the vote, and a restart takes it for the highest timestamp that it has lost.

use super::RETENTION;
use super::attempts::SPECULATION_MAX;
use protocol::stamp::Stamp;
use protocol::{CommandDiff, Key, Micros, Participants, Scope, Size, TableId};
use rustc_hash::FxHashMap;

/// The most clients that have written within [`IDLE_AFTER`]. The store objects to the writes of further ones.
pub(super) const CLIENTS_MAX: Size = Size::new("clients with recent writes", 1 << 16, 1);

/// A client that has not written for this long is *idle*. The store may remove it, and compaction drops its reservation.
pub(crate) const IDLE_AFTER: Micros = Micros(2 * RETENTION.0);

/// How far a reservation reaches beyond the timestamp that needs it, in microseconds. A restart takes longer, so it
/// refuses no new write.
const RESERVED_AHEAD: i64 = 10_000;

/// The most reservations in one journal record.
const RECORD_MAX: usize = 1024;

#[derive(Debug)]
struct Client {
    reserved: i64,
    /// The highest timestamp of a write whose record is gone, or that a speculative attempt of such a write may have.
    lost: i64,
    /// The cluster time of its last vote. `None` after a restart, until the store knows the time.
    voted_at: Option<Micros>,
}

impl Client {
    fn is_idle(&self, now: Micros) -> bool {
        self.voted_at.is_some_and(|at| at + IDLE_AFTER < now)
    }
}

/// See the module's documentation.
#[derive(Debug, Default)]
pub(crate) struct Clients {
    all: FxHashMap<u64, Client>,
    /// Whether some client has no `voted_at`.
    has_undated: bool,
    /// When the store voted for the newest write whose record is gone.
    lost_through: Micros,
    /// The same for the clients that it has removed.
    removed_through: Micros,
    /// When it next looks for idle clients, if it has too many.
    removal_due: Micros,
}

impl Clients {
    /// Dates the clients from before a restart, and removes the idle ones if there is no space for another.
    pub(super) fn tidy(&mut self, now: Micros) {
        if std::mem::take(&mut self.has_undated) {
            self.lost_through = now;
            for client in self.all.values_mut() {
                client.voted_at = Some(now);
            }
        }
        if self.all.len() >= CLIENTS_MAX.get() && now >= self.removal_due {
            self.removal_due = now + Micros::from_secs(1);
            for (_, idle) in self.all.extract_if(|_, client| client.is_idle(now)) {
                self.removed_through = self.removed_through.max(idle.voted_at.unwrap_or(now));
            }
        }
    }

    /// Whether a rival of the write may be among those whose records are gone.
    ///
    /// `sent_at` is only an estimate, so a write that seems to follow the loss of a newer timestamp passes only if it comes
    /// from another clock, as in [`super::is_of_another_clock`].
    pub(super) fn may_have_lost_rival(&self, stamp: &Stamp) -> bool {
        let sent_at = Micros(stamp.sent_at);
        let sent_after = Micros(stamp.sent_after);
        // A speculative attempt may have been sent after the vote for the other attempt.
        let speculation = if stamp.flags & Stamp::RENEWS == 0 { Micros(0) } else { SPECULATION_MAX };
        if sent_after - speculation < self.removed_through {
            return true;
        }
        let Some(client) = self.all.get(&stamp.client) else { return self.all.len() >= CLIENTS_MAX.get() };
        let lead = Micros(client.lost.abs_diff(stamp.timestamp));
        client.lost >= stamp.timestamp
            && (sent_after < self.lost_through || lead < RETENTION - (sent_at - self.lost_through))
    }

    /// Notes that the record of a write is gone.
    pub(super) fn lose(&mut self, client: u64, timestamp: i64, voted_at: Micros) {
        self.lost_through = self.lost_through.max(voted_at);
        match self.all.get_mut(&client) {
            Some(client) => client.lost = client.lost.max(timestamp),
            None => self.removed_through = self.removed_through.max(voted_at),
        }
    }

    /// Notes the vote for `stamps`. Returns the record that the journal must have before that vote is sent, if any.
    pub(crate) fn reserve(&mut self, stamps: &[(u8, Stamp)], now: Micros) -> Option<CommandDiff> {
        let mut raised = Vec::new();
        for (_, stamp) in stamps {
            let new = Client { reserved: i64::MIN, lost: i64::MIN, voted_at: None };
            let client = self.all.entry(stamp.client).or_insert(new);
            // Compaction has not copied the reservation of an idle client.
            if stamp.timestamp > client.reserved || client.is_idle(now) {
                client.reserved = client.reserved.max(stamp.timestamp.saturating_add(RESERVED_AHEAD));
                raised.push(key_of(stamp.client, client.reserved));
            }
            client.voted_at = Some(now);
        }
        (!raised.is_empty()).then(|| record_of(raised))
    }

    /// The records that compaction copies forward.
    pub(crate) fn to_diffs(&self, now: Micros) -> Vec<CommandDiff> {
        let active = self.all.iter().filter(|(_, client)| !client.is_idle(now));
        let mut keys = Vec::from_iter(active.map(|(id, client)| key_of(*id, client.reserved)));
        keys.sort_unstable();
        keys.chunks(RECORD_MAX).map(|keys| record_of(keys.to_vec())).collect()
    }

    /// Replays a record of the store that belongs to no transaction.
    pub(crate) fn fold(&mut self, diff: &CommandDiff) {
        let Some(Scope::Part(participants)) = &diff.scope else { return };
        for key in participants.keys() {
            let ([id, reserved], []) = key.partition.as_chunks::<8>() else { continue };
            let reserved = i64::from_be_bytes(*reserved);
            let new = Client { reserved, lost: reserved, voted_at: None };
            let client = self.all.entry(u64::from_be_bytes(*id)).or_insert(new);
            client.reserved = client.reserved.max(reserved);
            client.lost = client.reserved;
            self.has_undated = true;
        }
    }
}

/// The journal stores reservations beside the watermarks, as the keys of a partial scope. No watermark has one.
fn record_of(keys: Vec<Key>) -> CommandDiff {
    CommandDiff { scope: Some(Scope::Part(Participants::of_keys(keys))), ..CommandDiff::default() }
}

fn key_of(client: u64, reserved: i64) -> Key {
    Key::new(0, TableId(0), [client.to_be_bytes(), reserved.to_be_bytes()].as_flattened())
}
