//! Lists the first partitions of any token range, from the pages of one shard after the other.

use protocol::message::{KeysListed, ListKeys};
use protocol::{Key, Range, Token, invariant};
use quorum_protocol::hardened::{Policy, Refusal};

/// The answer to one [`ListKeys`] of a scan.
#[derive(Clone, Debug)]
pub struct RangeListing {
    /// Its range begins after the shards that are finished.
    rest: ListKeys,
    found: KeysListed,
    is_done: bool,
}

impl RangeListing {
    /// Starts at the position in `list`.
    pub fn new(list: ListKeys) -> Self {
        Self { rest: list, found: KeysListed::default(), is_done: false }
    }

    /// The argument of the next [`super::Verifier::list`]; `None` once the listing is complete.
    pub fn next(&mut self, policy: &Policy) -> Result<Option<ListKeys>, Refusal> {
        let ListKeys { range, table, after, most, .. } = &self.rest;
        if self.is_done {
            return Ok(None);
        }
        let first = range.start.map_or(Some(i64::MIN), |start| start.0.checked_add(1));
        // No partition key is empty, so this key precedes all of its token.
        let start = first.map(|token| Key::with_token(range.group, Token(token), *table, &[]));
        let position = start.map(|start| after.clone().map_or(start.clone(), |after| after.max(start)));
        let Some(position) = position.filter(|position| range.contains(position.routing)) else {
            self.found.is_all = true;
            return Ok(None);
        };
        let shard = policy.shards_of(*table).find(|shard| shard.range.contains(position.routing));
        let most = most.saturating_sub(self.found.keys.len() as u32).max(1);
        let range = shard.ok_or(Refusal::UnknownTable)?.range;
        Ok(Some(ListKeys { range, table: *table, after: Some(position), most, index: None }))
    }

    /// Takes the [`super::Listing::page`] of the shard with this range.
    ///
    /// The listing ends only with its range, or with a page that is cut. If it ended with a shard, the next one would begin
    /// in that shard again, where a liar could invent a further key each time.
    pub fn add(&mut self, shard: Range, page: KeysListed) {
        invariant!(page.is_all || !page.keys.is_empty(), "a page that is cut has the key at which it is cut");
        let range = &mut self.rest.range;
        let reach = page.keys.last().filter(|_| !page.is_all).map(|key| key.routing.token);
        self.found.is_all = reach.map_or(shard.end >= range.end, |token| token > range.end);
        self.is_done = self.found.is_all || !page.is_all;
        self.found.keys.extend(page.keys.into_iter().filter(|key| range.contains(key.routing)));
        range.start = Some(shard.end);
    }

    /// The keys.
    pub fn finish(self) -> KeysListed {
        invariant!(self.found.is_all || !self.found.keys.is_empty(), "a scan advances with each listing");
        self.found
    }
}
