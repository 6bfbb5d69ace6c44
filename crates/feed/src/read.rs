//! Serves one request of a consumer: decides what to ask the replicas for, and when to answer.

mod restores;
pub(crate) mod shards;

use crate::history::Version;
use crate::reader::{PAGE_BYTES, RETRY_PAUSE, WAIT_MAX, probe};
use crate::{Batch, Context, Cursor, Env, Error, History, Merged, Position, Reader, Round, Selection, Tail};
use cql_txn::Schema;
use protocol::message::{EntryPosition, FetchEntries, Piece, ReadResolved, Reply};
use protocol::{
    Bytes, ChangeLog, Hlc, Hooks, Key, Micros, Mutant, NodeId, Range, TableId, Timestamp, Token, first_time_at,
};

/// The bytes of changes that a request expects a transaction to have.
const TRANSACTION_BYTES: usize = 160;

/// What a consumer asks for.
#[derive(Clone, Debug)]
pub struct Request {
    /// The tables.
    pub selection: Selection,
    /// Where to start.
    pub position: Position,
    /// The most events that the consumer takes.
    pub events_max: usize,
}

#[derive(Debug)]
pub(crate) enum Content {
    /// Nothing is ready yet.
    Pending,
    /// The place that the consumer has asked for.
    Point(Cursor),
    /// The tables of a snapshot.
    Definitions,
    /// Entries of a snapshot, as several replicas have them.
    Entries(Vec<Piece>),
    Changes {
        from: Cursor,
        batch: Batch,
    },
}

/// The result of a request.
#[derive(Debug)]
pub struct Answer {
    pub(crate) request: Request,
    pub(crate) content: Content,
    /// The versions of the schema that the content needs.
    pub(crate) versions: Vec<Version>,
    /// Where the consumer is after the content.
    pub(crate) next: Position,
    /// Whether the consumer has all that is resolved.
    pub(crate) is_caught_up: bool,
}

impl Answer {
    /// Where the next request starts.
    pub fn next(&self) -> &Position {
        &self.next
    }
}

#[derive(Debug)]
enum Waiting {
    Until(Micros),
    /// For the highest time that the replicas have seen.
    Point(Round),
    Schemas(Tail),
    Changes(Tail),
    Entries(Round),
}

/// The state of one request.
#[derive(Debug)]
pub struct Read {
    request: Request,
    deadline: Micros,
    waiting: Waiting,
    /// The end of a gap in some shard. The request reads only up to there, which may not need that shard.
    before_gap: Option<Hlc>,
    /// The end of a gap, or the time of a restore, to which [`Position::Oldest`] has skipped.
    after_gap: Hlc,
    /// The version of the node's schema when a request from [`Position::Oldest`] first looked at it.
    first_version: Option<u64>,
    /// For a consumer with limited grants, the newest schema that the node knew when it had checked them.
    authorized: Option<Schema>,
}

type Outcome = Result<Option<Answer>, Error>;

impl Reader for Read {
    type Output = Answer;

    fn take(&mut self, from: NodeId, reply: Reply) {
        match &mut self.waiting {
            Waiting::Until(_) => {}
            Waiting::Point(round) | Waiting::Entries(round) => round.take(from, reply),
            Waiting::Schemas(tail) | Waiting::Changes(tail) => tail.take(from, reply),
        }
    }

    fn due(&self, now: Micros) -> Micros {
        match &self.waiting {
            Waiting::Until(time) => *time,
            Waiting::Point(round) | Waiting::Entries(round) => round.due(now),
            Waiting::Schemas(tail) | Waiting::Changes(tail) => tail.due(now),
        }
    }

    fn advance<H: Hooks>(&mut self, env: &mut Env<'_, H>, context: &mut Context<'_>) -> Option<Result<Answer, Error>> {
        let outcome = match &mut self.waiting {
            Waiting::Until(time) if *time > env.now.mono => return None,
            Waiting::Until(_) => self.plan(env, context),
            Waiting::Point(round) => round.advance(env)?.and_then(|merged| self.on_point(&merged, env, context)),
            Waiting::Schemas(tail) => tail.advance(env)?.and_then(|batch| self.on_schemas(batch, env, context)),
            Waiting::Changes(tail) => match tail.advance(env)? {
                Err(Error::Gap(end)) => self.on_gap(end, env, context),
                batch => batch.and_then(|batch| self.on_changes(batch, env, context)),
            },
            Waiting::Entries(round) => round.advance(env)?.and_then(|merged| self.on_entries(merged, env, context)),
        };
        match outcome {
            // A refusal often means only that the topology has just changed.
            Err(Error::Unavailable(_) | Error::NoTime) if env.now.mono + RETRY_PAUSE < self.deadline => {
                self.waiting = Waiting::Until(env.now.mono + RETRY_PAUSE);
                None
            }
            outcome => outcome.transpose(),
        }
    }
}

impl Read {
    /// Call [`Reader::advance`] next.
    pub fn new(request: Request, now: Micros) -> Self {
        Self {
            request,
            deadline: now + WAIT_MAX,
            waiting: Waiting::Until(now),
            before_gap: None,
            after_gap: Hlc(0),
            first_version: None,
            authorized: None,
        }
    }

    fn answer(&self, content: Content, versions: &[Version], next: Position, is_caught_up: bool) -> Outcome {
        Ok(Some(Answer { request: self.request.clone(), content, versions: versions.to_vec(), next, is_caught_up }))
    }

    /// Tries again after `pause`, unless the consumer must have an answer by then.
    fn retry(&mut self, now: Micros, pause: Micros) -> Outcome {
        if now + pause < self.deadline {
            self.waiting = Waiting::Until(now + pause);
            return Ok(None);
        }
        match self.request.position.clone() {
            Position::At(cursor) => self.answer(Content::Point(cursor), &[], Position::At(cursor), true),
            unfinished => self.answer(Content::Pending, &[], unfinished, false),
        }
    }

    /// The time that `now` has come to stand for, while the replicas have yet to resolve it.
    fn chosen_point(&self) -> Option<Hlc> {
        match self.request.position {
            Position::Replaying { next, end: Some(end) } if next == Cursor::before(end) => Some(end),
            _ => None,
        }
    }

    /// The first change that the consumer lacks; `None` if that depends on the time.
    fn cursor(&self, context: &Context<'_>) -> Result<Option<Cursor>, Error> {
        match self.request.position {
            Position::Now | Position::Snapshot | Position::Replaying { end: None, .. } => Ok(None),
            _ if self.chosen_point().is_some() => Ok(None),
            Position::Oldest => Ok(Some(Cursor::before(context.floor.max(self.after_gap)))),
            Position::Scanning { began: cursor, .. }
            | Position::Replaying { next: cursor, .. }
            | Position::At(cursor) => {
                if cursor.at.hlc() < context.floor {
                    Err(Error::TooOld)
                } else {
                    Ok(Some(cursor))
                }
            }
        }
    }

    fn plan<H: Hooks>(&mut self, env: &mut Env<'_, H>, context: &mut Context<'_>) -> Outcome {
        if self.authorized.is_none() && self.request.selection.is_limited() {
            let newer = context.history.schemas().next().filter(|last| last.version > context.schema.version);
            self.authorized = Some(newer.unwrap_or(context.schema).clone());
        }
        let Some(cursor) = self.cursor(context)? else { return self.ask_for_point(env, context) };
        let (bound, until_next) = context.bound(env);
        if bound <= cursor.at.hlc() {
            return self.retry(env.now.mono, until_next);
        }
        if context.history.through().hlc() >= bound {
            return self.ask_for_content(cursor, env, context);
        }
        self.ask_for_schemas(bound, env, context)
    }

    fn ask_for_schemas<H: Hooks>(&mut self, bound: Hlc, env: &mut Env<'_, H>, context: &Context<'_>) -> Outcome {
        self.waiting = Waiting::Schemas(context.read_schemas(bound, env)?);
        Ok(None)
    }

    fn on_schemas<H: Hooks>(&mut self, batch: Batch, env: &mut Env<'_, H>, context: &mut Context<'_>) -> Outcome {
        let has_changes = !batch.changes.is_empty();
        context.history.extend(batch, context.floor)?;
        match self.cursor(context)? {
            Some(cursor) if context.history.through().hlc() > cursor.at.hlc() => {
                self.ask_for_content(cursor, env, context)
            }
            _ => self.retry(env.now.mono, if has_changes { Micros(0) } else { RETRY_PAUSE }),
        }
    }

    fn ask_for_point<H: Hooks>(&mut self, env: &mut Env<'_, H>, context: &Context<'_>) -> Outcome {
        let selection = &self.request.selection;
        match self.request.position {
            Position::Snapshot => selection.check(context.schema, std::iter::empty())?,
            // A consumer may ask where the retained changes of a dropped table end.
            Position::Now => {
                let (bound, _) = context.bound(env);
                let checked = selection.check(context.schema, context.history.schemas());
                if checked.is_err() && context.history.through().hlc() < bound {
                    return self.ask_for_schemas(bound, env, context);
                }
                checked?;
            }
            _ => {}
        }
        let (mut ranges, mut tables) = context.schema_scope();
        ranges.extend(shards::current(selection, context.schema));
        tables.extend(selection.tables(context.schema).iter().map(|(_, table)| table.id));
        tables.sort_unstable();
        self.waiting = Waiting::Point(probe((ranges, tables), self.chosen_point().unwrap_or_default(), env)?);
        Ok(None)
    }

    fn on_point<H: Hooks>(&mut self, merged: &Merged, env: &mut Env<'_, H>, context: &mut Context<'_>) -> Outcome {
        if let Some(point) = self.chosen_point() {
            if merged.resolved < point {
                return self.retry(env.now.mono, RETRY_PAUSE);
            }
            let cursor = Cursor::before(point);
            return self.answer(Content::Point(cursor), &[], Position::At(cursor), true);
        }
        let point = Hlc(merged.highest.max(env.clock.read(env.now)).0 + 1);
        let cursor = Cursor::before(point);
        self.request.position = match self.request.position {
            Position::Replaying { next, .. } => Position::Replaying { next, end: Some(point) },
            // A write that was bound before its table was captured could still execute after the point.
            _ if merged.enforced < context.schema.version => return self.retry(env.now.mono, RETRY_PAUSE),
            Position::Snapshot => Position::Scanning { began: cursor, next: None },
            // The clock of another coordinator may be behind the point, by seconds after a restart. Its next write
            // would execute below the point, and be skipped, unless the replicas have stopped voting for such times.
            _ => Position::Replaying { next: cursor, end: Some(point) },
        };
        self.plan(env, context)
    }

    /// The history must be known beyond `cursor`.
    fn ask_for_content<H: Hooks>(
        &mut self,
        mut cursor: Cursor,
        env: &mut Env<'_, H>,
        context: &Context<'_>,
    ) -> Outcome {
        self.request.selection.check(context.schema, context.history.schemas())?;
        if let Some((authorized, last)) = self.authorized.as_ref().zip(context.history.schemas().next()) {
            if self.request.selection.has_same_objects(authorized, last) {
                self.request.selection.withhold_earlier(context.history);
            } else if last.version < authorized.version {
                return self.retry(env.now.mono, RETRY_PAUSE);
            } else {
                // The grant may have ended with its object. The next request checks it again.
                return self.answer(Content::Pending, &[], self.request.position.clone(), false);
            }
        }
        let selection = &self.request.selection;
        let mut until = context.history.through().hlc();
        let is_oldest = self.request.position == Position::Oldest;
        if is_oldest {
            // The consumer would get a cursor from just before a restore that has already ended.
            if restores::may_be_unknown(selection, context, *self.first_version.get_or_insert(context.schema.version)) {
                return self.retry(env.now.mono, RETRY_PAUSE);
            }
            if let Some(time) = restores::last(selection, context.history, cursor) {
                self.after_gap = time;
                self.before_gap.take_if(|end| *end <= time);
                cursor = Cursor::before(time);
            }
        } else if !env.hooks.mutant(Mutant::FeedIgnoresRestore)
            && let Some(time) = restores::next(selection, context.history, cursor)?
        {
            until = until.min(time);
        }
        match &self.request.position {
            Position::Scanning { next, .. } => return self.ask_for_entries(cursor, next.clone(), env, context),
            Position::Replaying { end: Some(end), .. } => until = until.min(*end),
            _ => {}
        }
        until = self.before_gap.map_or(until, |end| until.min(end));
        let times = (cursor.at, until);
        let scope = shards::of_interval(selection, context, times, env.topology, is_oldest)?;
        if scope.0.is_empty() {
            return self.on_changes(Batch { changes: Vec::new(), through: first_time_at(until) }, env, context);
        }
        let bytes = self.request.events_max.saturating_mul(TRANSACTION_BYTES).min(PAGE_BYTES.get()) as u32;
        self.waiting = Waiting::Changes(Tail::start(ChangeLog::Rows, scope, times, bytes, env)?);
        Ok(None)
    }

    /// One of the shards lacks its changes before `end`.
    fn on_gap<H: Hooks>(&mut self, end: Hlc, env: &mut Env<'_, H>, context: &mut Context<'_>) -> Outcome {
        if self.before_gap.is_none_or(|known| known > end) {
            // The selected tables of that shard may all be younger than the gap.
            self.before_gap = Some(end);
        } else if self.request.position == Position::Oldest {
            self.before_gap = None;
            self.after_gap = end;
        } else {
            return Err(Error::Gap(end));
        }
        self.plan(env, context)
    }

    fn on_changes<H: Hooks>(&mut self, batch: Batch, env: &mut Env<'_, H>, context: &Context<'_>) -> Outcome {
        // A replica may have removed changes while it was asked. It then had the epoch with the new floor.
        let from = self.cursor(context)?.ok_or(Error::BadState)?;
        if batch.through <= from.at {
            return self.retry(env.now.mono, RETRY_PAUSE);
        }
        let after = Cursor { at: batch.through, member: 0 };
        let (next, is_caught_up) = match self.request.position {
            Position::Replaying { end: Some(end), .. } if after.at.hlc() < end => {
                (Position::Replaying { next: after, end: Some(end) }, false)
            }
            _ => (Position::At(after), after.at.hlc() >= context.bound(env).0),
        };
        let versions = context.history.between(from.at, batch.through);
        self.answer(Content::Changes { from, batch }, versions, next, is_caught_up)
    }

    /// The version of the schema before `at`, and its selected tables with their replication groups.
    fn tables_at<'h>(&self, at: Timestamp, history: &'h History) -> (&'h [Version], Vec<(TableId, u8)>) {
        let version = history.between(at, at);
        let tables = version.iter().flat_map(|of| self.request.selection.tables(&of.schema));
        (version, tables.map(|(keyspace, table)| (table.id, keyspace.replication.group())).collect())
    }

    fn ask_for_entries<H: Hooks>(
        &mut self,
        began: Cursor,
        next: Option<EntryPosition>,
        env: &mut Env<'_, H>,
        context: &Context<'_>,
    ) -> Outcome {
        let (version, tables) = self.tables_at(began.at, context.history);
        let Some(from) = next else {
            return self.answer(Content::Definitions, version, after_table(began, &tables, TableId(0)), false);
        };
        // The consumer has sent the position, and may read only the tables that it has named.
        let (table, group) = tables.iter().find(|(table, _)| *table == from.key.table).ok_or(Error::BadState)?;
        shards::of_interval(&self.request.selection, context, (began.at, Hlc(0)), env.topology, false)?;
        let fetch =
            FetchEntries { ranges: vec![Range::whole(*group)], from: Some(EntryPosition { offset: 0, ..from }) };
        let until = start_of(TableId(table.0 + 1));
        let read = ReadResolved { fetch, until, tables: vec![*table], bytes: 0, close: began.at.hlc() };
        self.waiting = Waiting::Entries(Round::start(read, env)?);
        Ok(None)
    }

    fn on_entries<H: Hooks>(&mut self, merged: Merged, env: &mut Env<'_, H>, context: &Context<'_>) -> Outcome {
        let began = self.cursor(context)?.ok_or(Error::BadState)?;
        let Position::Scanning { next: Some(from), .. } = &self.request.position else { return Err(Error::BadState) };
        if merged.resolved < began.at.hlc() {
            return self.retry(env.now.mono, RETRY_PAUSE);
        }
        let (version, tables) = self.tables_at(began.at, context.history);
        let next = match merged.next {
            Some(next) => Position::Scanning { began, next: Some(next) },
            None => after_table(began, &tables, from.key.table),
        };
        self.answer(Content::Entries(merged.pieces), version, next, false)
    }
}

fn start_of(table: TableId) -> EntryPosition {
    let routing = protocol::RoutingKey { group: 0, token: Token(i64::MIN) };
    EntryPosition::start_of(Key { routing, table, partition: Bytes::default() })
}

/// Where a snapshot of the sorted `tables` goes on after `done`.
fn after_table(began: Cursor, tables: &[(TableId, u8)], done: TableId) -> Position {
    match tables.iter().find(|(table, _)| *table > done) {
        Some((table, _)) => Position::Scanning { began, next: Some(start_of(*table)) },
        None => Position::Replaying { next: began, end: None },
    }
}
