//! Decides which protocol serves each partition of a statement that was bound for quorum tables.
//!
//! A coordinator's schema may be old. That is safe: a converted range stays converted, and the replicas refuse the rest.

use cql_txn::mode_change::plan_part;
use cql_txn::{CqlSemantics, Schema, Storage};
use protocol::message::ListKeys;
use protocol::{Blob, Key, Range, Semantics, TableId, Timestamp, Token};
use quorum_protocol::{Run, RunStep};
use rustc_hash::FxHashMap;
use std::sync::Arc;

/// In two legs, the batch would stay partly applied if the second one failed.
const CANNOT_BE_LOGGED: &str = "a logged batch that writes a partition of a quorum table cannot also read a transactional \
    or converted one, as it must for a list edit by index or value, or for a decimal clustering column; use BEGIN \
    UNLOGGED BATCH, or separate statements";

/// Where a partition is served.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Route {
    /// By transactions.
    Accord,
    /// Nowhere, until its range has been copied or has thawed.
    Frozen,
    /// By its quorum replicas.
    Quorum,
}

/// The last converted token of a table, and the last that is converted or frozen.
#[derive(Clone, Copy, Debug, Default)]
struct Bounds {
    converted: Option<Token>,
    frozen: Option<Token>,
}

/// The routes of all tables by one version of the schema.
#[derive(Debug, Default)]
pub struct Routes {
    schema: Option<Arc<Schema>>,
    /// The bounds of each table. Transactional tables are included, because a statement may have been bound before its
    /// table's change ended.
    tables: FxHashMap<TableId, Bounds>,
}

impl Routes {
    /// Takes a newer schema. The time that this takes depends only on the tables that have changed.
    pub fn follow(&mut self, schema: &Arc<Schema>) {
        if self.schema.as_ref().is_some_and(|known| known.version >= schema.version) {
            return;
        }
        let old = self.schema.replace(Arc::clone(schema));
        let old = old.unwrap_or_else(|| Arc::new(Schema::new(schema.largest_group)));
        let changed = schema.changed_tables(&old);
        for (_, table) in changed.old {
            self.tables.remove(&table.id);
        }
        for table in changed.new {
            let bounds = match table.mode_change() {
                Some(change) => {
                    let frozen = change.frozen.map(|frozen| frozen.through).or(change.converted);
                    Bounds { converted: change.converted, frozen }
                }
                None if table.storage() == Storage::Accord => {
                    Bounds { converted: Some(Token(i64::MAX)), frozen: Some(Token(i64::MAX)) }
                }
                None => continue,
            };
            self.tables.insert(table.id, bounds);
        }
    }

    /// Whether `table` is changing its mode or has changed it.
    pub fn has_left_quorums(&self, table: TableId) -> bool {
        self.tables.contains_key(&table)
    }

    /// The route of one partition.
    pub fn of_key(&self, key: &Key) -> Route {
        let token = Some(key.routing.token);
        match self.tables.get(&key.table) {
            Some(bounds) if token <= bounds.converted => Route::Accord,
            Some(bounds) if token <= bounds.frozen => Route::Frozen,
            _ => Route::Quorum,
        }
    }

    /// The parts of a listing that are not empty, in token order.
    pub(super) fn split(&self, list: &ListKeys) -> Vec<(Route, ListKeys)> {
        let Bounds { converted, frozen } = self.tables.get(&list.table).copied().unwrap_or_default();
        let ends = [(Route::Accord, converted), (Route::Frozen, frozen), (Route::Quorum, Some(list.range.end))];
        let after = list.after.as_ref().map(|key| key.routing.token);
        let mut start = list.range.start;
        let mut parts = Vec::new();
        for (route, end) in ends {
            let Some(end) = end.map(|end| end.min(list.range.end)).filter(|end| Some(*end) > start) else { continue };
            if Some(end) >= after {
                parts.push((route, ListKeys { range: Range { start, end, ..list.range }, ..list.clone() }));
            }
            start = Some(end);
        }
        parts
    }
}

/// What a coordinator does next for a statement.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Leg {
    /// Run this plan on the statement's keys with quorums.
    Quorum(Blob),
    /// Run this plan on the statement's keys as a transaction. It is the last leg.
    Accord(Blob),
    /// Ask again once the schema has changed.
    Wait,
    /// Give the client port this result, and run nothing.
    Answer(Blob),
}

/// One statement, whose partitions may take different routes.
#[derive(Clone, Debug)]
pub struct Routed {
    keys: Vec<Key>,
    body: Blob,
    is_write: bool,
    is_logged: bool,
    /// For each key, whether no leg has taken it.
    is_left: Vec<bool>,
}

impl Routed {
    /// The plan `body` on its `keys`.
    pub fn new(keys: Vec<Key>, body: Blob, is_write: bool) -> Self {
        Self { is_left: vec![true; keys.len()], keys, body, is_write, is_logged: false }
    }

    /// A logged batch. The host must pass the writes of its leg with quorums to [`crate::Submission::Batch`].
    pub fn logged(keys: Vec<Key>, body: Blob) -> Self {
        Self { is_logged: true, ..Self::new(keys, body, true) }
    }

    /// Whether the legs so far have taken all partitions.
    pub fn is_done(&self) -> bool {
        !self.is_left.contains(&true)
    }

    /// Call it after a leg with quorums has failed. Returns whether the statement should start again: it only reads, and a
    /// fence may have been the cause.
    pub fn retries(&mut self, routes: &Routes) -> bool {
        let retries = !self.is_write && self.keys.iter().any(|key| routes.of_key(key) != Route::Quorum);
        if retries {
            self.is_left.fill(true);
        }
        retries
    }

    /// The next leg. The previous one must have succeeded.
    ///
    /// A logged batch has one leg, or is refused. For other writes the unconverted partitions go first, so that they do
    /// not wait for one frozen range after another.
    pub fn next_leg(&mut self, routes: &Routes) -> Leg {
        let route_of = |(key, is_left): (&Key, &bool)| is_left.then(|| routes.of_key(key));
        let left = Vec::from_iter(self.keys.iter().zip(&self.is_left).map(route_of));
        let is_mixed = left.iter().any(|route| *route != left[0]);
        if self.is_logged && is_mixed {
            if let Some(leg) = self.whole(routes) {
                return leg;
            }
            if left.contains(&Some(Route::Quorum)) {
                return Leg::Answer(CqlSemantics.refuse(CANNOT_BE_LOGGED).result);
            }
        }
        if !self.is_write && is_mixed {
            // A SELECT whose attempt at all its partitions is refused reads them one by one.
            return Leg::Answer(
                CqlSemantics.refuse("the table is changing its mode; read each partition alone").result,
            );
        }
        let (route, storage) = if left.contains(&Some(Route::Quorum)) {
            (Route::Quorum, Storage::Quorum)
        } else if left.contains(&Some(Route::Frozen)) {
            return Leg::Wait;
        } else {
            (Route::Accord, Storage::Accord)
        };
        let Some(part) = plan_part(&self.body, storage, |index| left[index] == Some(route)) else {
            return Leg::Answer(
                CqlSemantics.refuse("the table is changing its mode, and cannot run this statement").result,
            );
        };
        for (is_left, of) in self.is_left.iter_mut().zip(left) {
            *is_left &= of != Some(route);
        }
        if route == Route::Quorum { Leg::Quorum(part) } else { Leg::Accord(part) }
    }

    /// The leg in which the batch log takes all partitions, and routes each write itself. There is none if the writes
    /// depend on the rows of a converted partition, which only a transaction can read.
    fn whole(&mut self, routes: &Routes) -> Option<Leg> {
        let body = plan_part(&self.body, Storage::Quorum, |_| true)?;
        if let Ok(RunStep::Read(queries)) = Run::new(body.clone(), self.keys.clone(), Timestamp::NONE, 0).step() {
            let read = Vec::from_iter(queries.iter().map(|(index, _)| routes.of_key(&self.keys[*index])));
            if read.contains(&Route::Accord) {
                return None;
            }
            if read.contains(&Route::Frozen) {
                return Some(Leg::Wait);
            }
        }
        self.is_left.fill(false);
        Some(Leg::Quorum(body))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: TableId = TableId(64);

    fn parts(start: Option<i64>, end: i64, after: Option<i64>) -> Vec<(Route, Option<i64>, i64)> {
        let mut routes = Routes::default();
        routes.tables.insert(TABLE, Bounds { converted: Some(Token(10)), frozen: Some(Token(20)) });
        let range = Range { group: 3, start: start.map(Token), end: Token(end) };
        let after = after.map(|token| Key::with_token(3, Token(token), TABLE, b"k"));
        let parts = routes.split(&ListKeys { range, table: TABLE, after, most: 1, index: None });
        parts.iter().map(|(route, part)| (*route, part.range.start.map(|start| start.0), part.range.end.0)).collect()
    }

    #[test]
    fn a_listing_is_split_at_the_converted_and_the_frozen_token() {
        let [accord, frozen, quorum] =
            [(Route::Accord, None, 10), (Route::Frozen, Some(10), 20), (Route::Quorum, Some(20), 30)];
        assert_eq!(parts(None, 30, None), [accord, frozen, quorum]);
        assert_eq!(parts(None, 30, Some(10)), [accord, frozen, quorum], "other partitions may share the token");
        assert_eq!(parts(None, 30, Some(11)), [frozen, quorum]);
        assert_eq!(parts(Some(20), 30, None), [quorum]);
        assert_eq!(parts(Some(5), 15, None), [(Route::Accord, Some(5), 10), (Route::Frozen, Some(10), 15)]);
        assert_eq!(parts(None, 10, None), [accord]);
    }
}
