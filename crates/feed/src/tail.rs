//! Reads one log of changes from some time on, until it has at least one whole transaction or nothing more is resolved.

use crate::{Env, Error, Merged, Round};
use protocol::message::{FetchEntries, ReadResolved, Reply};
use protocol::{Bytes, ChangeLog, Hlc, Hooks, Micros, NodeId, Range, TableId, Timestamp, first_time_at, paranoid};

/// All changes of an interval of execution times.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Batch {
    /// Each an encoded [`protocol::ChangeKey`] and a write, in order.
    pub changes: Vec<(Bytes, Bytes)>,
    /// The end of the interval (exclusive). It is the start if nothing after that is resolved.
    pub through: Timestamp,
}

/// The reading of one [`Batch`]. Afterwards the caller must check that the feed's floor has not passed its start.
#[derive(Debug)]
pub struct Tail {
    log: ChangeLog,
    from: Timestamp,
    read: ReadResolved,
    round: Round,
    changes: Vec<(Bytes, Bytes)>,
}

impl Tail {
    /// Starts to read about `bytes` of the changes to `tables` in `ranges`, from `from` to before `until`.
    pub fn start<H: Hooks>(
        log: ChangeLog,
        (ranges, tables): (Vec<Range>, Vec<TableId>),
        (from, until): (Timestamp, Hlc),
        bytes: u32,
        env: &mut Env<'_, H>,
    ) -> Result<Self, Error> {
        let fetch = FetchEntries { ranges, from: Some(log.position(from)) };
        let read = ReadResolved { fetch, until: log.position(first_time_at(until)), tables, bytes, close: until };
        Ok(Self { log, from, round: Round::start(read.clone(), env)?, read, changes: Vec::new() })
    }

    /// See [`Round::take`].
    pub fn take(&mut self, from: NodeId, reply: Reply) {
        self.round.take(from, reply);
    }

    pub(crate) fn is_answered_by(&self, reply: &Reply) -> bool {
        self.round.is_answered_by(reply)
    }

    /// See [`Round::due`].
    pub fn due(&self, now: Micros) -> Micros {
        self.round.due(now)
    }

    /// See [`Round::advance`].
    pub fn advance<H: Hooks>(&mut self, env: &mut Env<'_, H>) -> Option<Result<Batch, Error>> {
        self.round.advance(env)?.and_then(|merged| self.add(merged, env)).transpose()
    }

    fn add<H: Hooks>(&mut self, merged: Merged, env: &mut Env<'_, H>) -> Result<Option<Batch>, Error> {
        if merged.gap_end > self.from.hlc() {
            return Err(Error::Gap(merged.gap_end));
        }
        let resolved = self.log.position(first_time_at(merged.resolved));
        let next = merged.next.filter(|next| *next < resolved);
        let end = next.as_ref().unwrap_or(&resolved);
        let (_, through) = ChangeLog::of(end).ok_or_else(|| Error::Unreadable("the end of a page".to_owned()))?;
        let pieces = merged.pieces.into_iter().take_while(|piece| piece.at < *end);
        self.changes.extend(pieces.map(|piece| (piece.at.key.partition, piece.bytes)));
        paranoid!(
            self.changes.is_sorted_by(|one, next| one.0 < next.0),
            "all replicas have the same write for a change"
        );
        // A page may end inside a transaction.
        let whole = self.log.position(through).key.partition;
        let count = self.changes.partition_point(|(key, _)| *key < whole);
        // The consumer may already have the transactions at the start, which it shares with a bundle.
        let first = self.log.position(self.from).key.partition;
        let has_news = self.changes[..count].last().is_some_and(|(key, _)| !key.starts_with(&first));
        if next.is_some() && !has_news && (!self.changes.is_empty() || through <= self.from) {
            self.read.fetch.from = next;
            self.round = Round::start(self.read.clone(), env)?;
            return Ok(None);
        }
        self.changes.truncate(count);
        Ok(Some(Batch { changes: std::mem::take(&mut self.changes), through: through.max(self.from) }))
    }
}
