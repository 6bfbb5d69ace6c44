//! Reads the changes of some groups from a time on.
//!
//! All groups are read together, because a replica then scans its changes once. Its answer does not tell which shard
//! holds it up. So if that read fails or stalls, each group is read by itself.

use super::{BLOCKED, Captured, NO_SHARDS, Outcome, STALL_MAX, blame, captured_groups, hindered, schema_is_blocked};
use crate::read::shards::is_lost;
use crate::reader::{PAGE_BYTES, RETRY_PAUSE, WAIT_MAX};
use crate::{Batch, Context, Env, Error, Tail};
use cql_txn::{REQUESTS_TABLE, Schema};
use protocol::message::Reply;
use protocol::{ChangeLog, Hlc, Hooks, Micros, NodeId, Range, TableId, Timestamp, first_time_at, invariant};
use std::collections::{BTreeMap, BTreeSet};

/// What is read of the rows.
#[derive(Debug, Default)]
struct Interval {
    /// The end (exclusive).
    until: Hlc,
    /// The groups that have a captured table at the start. No other gets one before the end.
    groups: BTreeSet<u8>,
    /// Sorted.
    tables: Vec<TableId>,
}

#[derive(Debug)]
enum Waiting {
    Until(Micros),
    Schemas(Tail),
    Together(Tail),
    /// The groups that are being read, and what the others have given.
    Apart(BTreeMap<u8, Tail>, Batch),
}

#[derive(Debug)]
pub(super) struct ChangesRead {
    groups: BTreeSet<u8>,
    from: Timestamp,
    deadline: Micros,
    waiting: Waiting,
    interval: Interval,
}

impl ChangesRead {
    pub(super) fn new(groups: BTreeSet<u8>, from: Timestamp, now: Micros) -> Self {
        Self { groups, from, deadline: now + WAIT_MAX, waiting: Waiting::Until(now), interval: Interval::default() }
    }

    pub(super) fn begin_again_at(&mut self, time: Micros) {
        self.waiting = Waiting::Until(time);
    }

    pub(super) fn take(&mut self, from: NodeId, reply: Reply) {
        match &mut self.waiting {
            Waiting::Until(_) => {}
            Waiting::Schemas(tail) | Waiting::Together(tail) => tail.take(from, reply),
            Waiting::Apart(tails, _) => {
                if let Some(tail) = tails.values_mut().find(|tail| tail.is_answered_by(&reply)) {
                    tail.take(from, reply);
                }
            }
        }
    }

    pub(super) fn due(&self, now: Micros) -> Micros {
        match &self.waiting {
            Waiting::Until(time) => *time,
            Waiting::Schemas(tail) | Waiting::Together(tail) => tail.due(now),
            Waiting::Apart(tails, _) => tails.values().map(|tail| tail.due(now)).min().unwrap_or(now),
        }
    }

    pub(super) fn advance<H: Hooks>(&mut self, env: &mut Env<'_, H>, context: &mut Context<'_>) -> Outcome {
        // This is checked after each reply too. A replica that has removed changes had the epoch with the new floor.
        if self.from.hlc() < context.floor {
            let Some(group) = self.groups.first().filter(|_| self.groups.len() == 1) else { return Err(Error::TooOld) };
            let cause = "the cluster no longer retains its next changes";
            return Ok(Some(hindered(*group, self.schemas(context), cause, Some(context.floor))));
        }
        match &mut self.waiting {
            Waiting::Until(time) if *time > env.now.mono => Ok(None),
            Waiting::Until(_) => self.plan(env, context),
            Waiting::Schemas(tail) => match tail.advance(env).transpose()? {
                Some(batch) => self.on_schemas(batch, env, context),
                None => Ok(None),
            },
            Waiting::Together(tail) => match tail.advance(env) {
                Some(Ok(batch)) if !self.is_stalled(&batch, context) => Ok(self.on_rows(batch, env.now.mono, context)),
                Some(_) => self.read_apart(env, context),
                None => Ok(None),
            },
            Waiting::Apart(tails, joined) => {
                let tails = std::mem::take(tails);
                let joined = std::mem::take(joined);
                self.advance_apart(tails, joined, env, context)
            }
        }
    }

    /// The schemas from the start of the request on.
    fn schemas<'c>(&self, context: &'c Context<'_>) -> impl Iterator<Item = &'c Schema> {
        context.history.since(self.from).iter().map(|version| &version.schema).chain([context.schema])
    }

    fn is_long_before(&self, time: Hlc) -> bool {
        time.0.saturating_sub(self.from.hlc().0) > STALL_MAX.0
    }

    /// Whether the replicas have resolved nothing new, although those of the schema are far ahead.
    fn is_stalled(&self, batch: &Batch, context: &Context<'_>) -> bool {
        batch.through <= self.from && self.is_long_before(context.history.through().hlc())
    }

    /// Tries again after `pause`, or answers that there is nothing new.
    fn retry(&mut self, now: Micros, pause: Micros) -> Option<Captured> {
        if now + pause < self.deadline {
            self.waiting = Waiting::Until(now + pause);
            return None;
        }
        Some(Captured::Changes(Batch { changes: Vec::new(), through: self.from }, Vec::new()))
    }

    fn plan<H: Hooks>(&mut self, env: &mut Env<'_, H>, context: &Context<'_>) -> Outcome {
        let (bound, until_next) = context.bound(env);
        if bound <= self.from.hlc() {
            return Ok(self.retry(env.now.mono, until_next));
        }
        if context.history.through().hlc() >= bound {
            return self.read_rows(env, context);
        }
        self.waiting = Waiting::Schemas(context.read_schemas(bound, env)?);
        Ok(None)
    }

    fn on_schemas<H: Hooks>(&mut self, batch: Batch, env: &mut Env<'_, H>, context: &mut Context<'_>) -> Outcome {
        let has_changes = !batch.changes.is_empty();
        context.history.extend(batch, context.floor)?;
        if context.history.through().hlc() > self.from.hlc() {
            return self.read_rows(env, context);
        }
        if !has_changes && self.is_long_before(context.bound(env).0) {
            return Err(schema_is_blocked());
        }
        Ok(self.retry(env.now.mono, if has_changes { Micros(0) } else { RETRY_PAUSE }))
    }

    /// The next interval to read. It ends with the capture, or where a further group gets a table. That group cannot
    /// hinder the times before.
    fn next_interval(&self, context: &Context<'_>) -> Result<Interval, Error> {
        let through = context.history.through().hlc();
        let versions = context.history.between(self.from, first_time_at(through));
        let mut interval = Interval { until: through, ..Interval::default() };
        let mut tables = BTreeSet::from([REQUESTS_TABLE]);
        for version in versions {
            let schema = &version.schema;
            let groups = captured_groups(schema, &self.groups);
            let adds_group = version.at.hlc() > self.from.hlc() && !groups.is_subset(&interval.groups);
            if adds_group || !schema.feed.captures_all {
                interval.until = version.at.hlc();
                break;
            }
            interval.groups.extend(groups);
            tables.extend(schema.tables().filter(|(_, table)| schema.captures(table)).map(|(_, table)| table.id));
        }
        if interval.until <= self.from.hlc() || versions.first().is_none_or(|first| first.at >= self.from) {
            return Err(Error::NotCaptured);
        }
        Ok(Interval { tables: tables.into_iter().collect(), ..interval })
    }

    /// The hindrance of `group`, if the cluster does not have the shards with its changes.
    fn check_shards<H>(&self, group: u8, env: &Env<'_, H>, context: &Context<'_>) -> Option<Captured> {
        let has_table = |schema: &Schema| !captured_groups(schema, &BTreeSet::from([group])).is_empty();
        let versions = context.history.since(self.from);
        let versions = &versions[versions.iter().position(|version| has_table(&version.schema))?..];
        if is_lost(group, versions, context.schema, env.topology) {
            let emptied = versions.iter().find(|version| !has_table(&version.schema))?;
            let cause = "it was dropped before its last changes were read";
            return Some(hindered(group, self.schemas(context), cause, Some(Hlc(emptied.at.hlc().0 + 1))));
        }
        let has_shards = env.topology.shards_in(Range::whole(group)).next().is_some();
        (!has_shards).then(|| hindered(group, self.schemas(context), NO_SHARDS, None))
    }

    fn start_tail<H: Hooks>(&self, groups: &BTreeSet<u8>, env: &mut Env<'_, H>) -> Result<Tail, Error> {
        let scope = (groups.iter().copied().map(Range::whole).collect(), self.interval.tables.clone());
        let bytes = PAGE_BYTES.get() * groups.len() / self.interval.groups.len();
        Tail::start(ChangeLog::Rows, scope, (self.from, self.interval.until), bytes as u32, env)
    }

    fn read_rows<H: Hooks>(&mut self, env: &mut Env<'_, H>, context: &Context<'_>) -> Outcome {
        self.interval = self.next_interval(context)?;
        if let Some(hindrance) = self.interval.groups.iter().find_map(|group| self.check_shards(*group, env, context)) {
            return Ok(Some(hindrance));
        }
        if self.interval.groups.len() > 1
            && let Ok(tail) = self.start_tail(&self.interval.groups, env)
        {
            self.waiting = Waiting::Together(tail);
            return Ok(None);
        }
        self.read_apart(env, context)
    }

    fn read_apart<H: Hooks>(&mut self, env: &mut Env<'_, H>, context: &Context<'_>) -> Outcome {
        let mut tails = BTreeMap::new();
        for group in &self.interval.groups {
            match self.start_tail(&BTreeSet::from([*group]), env) {
                Ok(tail) => tails.insert(*group, tail),
                Err(error) => return blame(*group, self.schemas(context), error),
            };
        }
        let joined = Batch { changes: Vec::new(), through: first_time_at(self.interval.until) };
        self.advance_apart(tails, joined, env, context)
    }

    fn advance_apart<H: Hooks>(
        &mut self,
        tails: BTreeMap<u8, Tail>,
        mut joined: Batch,
        env: &mut Env<'_, H>,
        context: &Context<'_>,
    ) -> Outcome {
        let mut open = BTreeMap::new();
        for (group, mut tail) in tails {
            match tail.advance(env) {
                None => drop(open.insert(group, tail)),
                Some(Err(error)) => return blame(group, self.schemas(context), error),
                Some(Ok(batch)) if self.is_stalled(&batch, context) => {
                    return Ok(Some(hindered(group, self.schemas(context), BLOCKED, None)));
                }
                Some(Ok(batch)) => {
                    joined.through = joined.through.min(batch.through);
                    joined.changes.extend(batch.changes);
                }
            }
        }
        if !open.is_empty() {
            self.waiting = Waiting::Apart(open, joined);
            return Ok(None);
        }
        let end = ChangeLog::Rows.position(joined.through).key.partition;
        joined.changes.retain(|(key, _)| *key < end);
        Ok(self.on_rows(joined, env.now.mono, context))
    }

    fn on_rows(&mut self, mut batch: Batch, now: Micros, context: &Context<'_>) -> Option<Captured> {
        if batch.through <= self.from {
            return self.retry(now, RETRY_PAUSE);
        }
        invariant!(batch.through <= context.history.through(), "every version of the schema in the interval is known");
        let versions = context.history.between(self.from, batch.through);
        let new = versions.iter().filter(|version| version.at >= self.from);
        batch.changes.extend(new.map(|version| version.change.clone()));
        // The first byte of a key names its log, and the execution time follows.
        batch.changes.sort_by(|one, other| one.0[1..].cmp(&other.0[1..]));
        Some(Captured::Changes(batch, versions.iter().map(|version| version.schema.clone()).collect()))
    }
}
