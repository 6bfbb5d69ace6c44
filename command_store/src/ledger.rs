//! What is open and what is applied here, shard by shard and period by period: what replicas compare before they forget.
//!
//! Kept by every change of an entry, so that a sync point costs a look at some sums however many transactions there were.

use protocol::message::Period;
use protocol::{Hlc, Key, Micros, TxnId, invariant};
use std::collections::BTreeMap;

/// How a transaction stands at one key, as replicas compare it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Standing {
    /// It may still change, or its outcome is not known to be safe.
    Open,
    /// Applied here, and stored by a quorum of every shard.
    Applied,
    /// It never executes.
    Dead,
}

#[derive(Clone, PartialEq, Debug, Default)]
struct Account {
    open: u64,
    applied: u64,
    sum: u64,
    /// Every key at which something in this period is on record; some more than once.
    keys: Vec<Key>,
}

/// The accounts of one store.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Ledger {
    /// *Units*: microseconds of one period; the same at every node.
    period: u64,
    accounts: BTreeMap<(usize, u64), Account>,
}

impl Ledger {
    pub(crate) fn new(period: Micros) -> Self {
        Self { period: period.0.max(1), accounts: BTreeMap::new() }
    }

    fn account(&mut self, shard: usize, at: Hlc) -> &mut Account {
        self.accounts.entry((shard, at.0 / self.period)).or_default()
    }

    /// `id` stands otherwise at `key` than before; `None` is "not on record".
    pub(crate) fn change(&mut self, shard: usize, key: &Key, id: TxnId, from: Option<Standing>, to: Option<Standing>) {
        if from == to {
            return;
        }
        let account = self.account(shard, id.hlc());
        match from {
            Some(Standing::Open) => {
                invariant!(account.open > 0, "{id} was open but its period did not count it");
                account.open -= 1;
            }
            Some(Standing::Applied) => {
                invariant!(account.applied > 0, "{id} was applied but its period did not count it");
                account.applied -= 1;
                account.sum = account.sum.wrapping_sub(fingerprint(key, id));
            }
            Some(Standing::Dead) => {}
            None => account.keys.push(key.clone()),
        }
        match to {
            Some(Standing::Open) => account.open += 1,
            Some(Standing::Applied) => {
                account.applied += 1;
                account.sum = account.sum.wrapping_add(fingerprint(key, id));
            }
            Some(Standing::Dead) | None => {}
        }
    }

    /// `key` has something on record that can be forgotten once time is settled beyond `at`.
    pub(crate) fn look_again(&mut self, shard: usize, key: Key, at: Hlc) {
        self.account(shard, at).keys.push(key);
    }

    /// The periods of `shard` from `settled` up to `bound`, ascending.
    pub(crate) fn periods(&self, shard: usize, settled: Hlc, bound: Hlc) -> impl Iterator<Item = Period> + '_ {
        let places =
            (shard, settled.0 / self.period)..(shard, bound.0 / self.period).max((shard, settled.0 / self.period));
        let of = |(place, account): (&(usize, u64), &Account)| Period {
            number: place.1,
            open: account.open,
            applied: account.applied,
            sum: account.sum,
        };
        self.accounts.range(places).map(of)
    }

    /// The keys of one period, each once.
    pub(crate) fn keys(&self, shard: usize, period: u64) -> Vec<Key> {
        let mut keys = self.accounts.get(&(shard, period)).map_or_else(Vec::new, |account| account.keys.clone());
        keys.sort_unstable();
        keys.dedup();
        keys
    }

    /// Closes the books of `shard` below `bound` and gives every key that was on record there, once.
    pub(crate) fn take_below(&mut self, shard: usize, bound: Hlc) -> Vec<Key> {
        let mut keys = Vec::new();
        while let Some((place, _)) = self.accounts.range((shard, 0)..(shard, bound.0 / self.period)).next() {
            let place = *place;
            keys.extend(self.accounts.remove(&place).into_iter().flat_map(|account| account.keys));
        }
        // a hot key is there once for each of its transactions, and clearing it looks at all of them
        keys.sort_unstable();
        keys.dedup();
        keys
    }
}

/// A number that differs for two pairs but by a chance of one in 2^64; the same on every node.
fn fingerprint(key: &Key, id: TxnId) -> u64 {
    let identity = u64::from(id.node().0) << 8 | u64::from(id.as_timestamp().flags());
    let parts =
        [id.hlc().0, identity, key.routing.token.0 as u64, u64::from(key.table.0) << 8 | u64::from(key.routing.group)];
    parts.into_iter().fold(0x243f_6a88_85a3_08d3, |hash: u64, part| {
        let mixed = (hash ^ part).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        (mixed ^ mixed >> 32).wrapping_mul(0xd6e8_feb8_6659_fd93) ^ mixed >> 29
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::{Epoch, NodeId, TableId, Token, TxnShape};

    fn id(hlc: u64) -> TxnId {
        TxnId::new(Epoch(1), Hlc(hlc), NodeId(1), TxnShape::default())
    }

    fn key(token: i64) -> Key {
        Key::with_token(3, Token(token), TableId(1), b"k")
    }

    fn ledger(applied: &[(i64, u64)]) -> Ledger {
        let mut ledger = Ledger::new(Micros(10));
        for (token, hlc) in applied {
            ledger.change(0, &key(*token), id(*hlc), None, Some(Standing::Open));
            ledger.change(0, &key(*token), id(*hlc), Some(Standing::Open), Some(Standing::Applied));
        }
        ledger
    }

    #[test]
    fn sums_agree_whatever_the_order_and_differ_where_one_is_missing() {
        let sums = |applied: &[(i64, u64)]| ledger(applied).periods(0, Hlc(0), Hlc(20)).collect::<Vec<_>>();
        assert_eq!(sums(&[(1, 5), (2, 7), (1, 12)]), sums(&[(1, 12), (2, 7), (1, 5)]));
        assert_ne!(sums(&[(1, 5), (2, 7)]), sums(&[(1, 5), (3, 7)]));
        assert_eq!(sums(&[(1, 5)])[0].open, 0);
    }

    #[test]
    fn what_is_taken_is_gone_and_later_periods_stay() {
        let mut ledger = ledger(&[(1, 5), (2, 7), (1, 8), (1, 12)]);
        assert_eq!(ledger.take_below(0, Hlc(10)), [key(1), key(2)]);
        assert_eq!(ledger.take_below(0, Hlc(10)), []);
        assert_eq!(ledger.periods(0, Hlc(0), Hlc(100)).map(|period| period.number).collect::<Vec<_>>(), [1]);
    }
}
