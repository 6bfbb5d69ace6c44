//! Serves one request of a consumer: decides what to ask the replicas for, and when to answer.

mod shards;

use crate::history::Version;
use crate::{Batch, Cursor, Env, Error, History, Merged, Position, Round, Selection, Tail};
use cql_txn::{Schema, schema_key};
use protocol::message::{EntryPosition, FetchEntries, PERIOD, Piece, ReadResolved, Reply};
use protocol::{Bytes, ChangeLog, Hlc, Hooks, Key, Micros, NodeId, Range, TableId, Timestamp, Token, first_time_at};

/// How long a request waits for something new. It is below the 2 s after which the Java driver gives a request up.
const WAIT_MAX: Micros = Micros::from_millis(1500);

/// The pause before replicas are asked again for a time that they had not resolved.
const RETRY_PAUSE: Micros = Micros::from_millis(50);

/// The most bytes of changes that one request asks a node for, and what it expects a transaction to have.
const PAGE_BYTES: usize = 2 << 20;
const TRANSACTION_BYTES: usize = 160;

/// What a consumer asks for.
#[derive(Clone, Debug)]
pub struct Request {
    /// `None` is everything that is captured, for a continuous backup.
    pub selection: Option<Selection>,
    /// Where to start.
    pub position: Position,
    /// The most events that the consumer takes.
    pub events_max: usize,
}

/// What a node knows about the feed.
pub struct Context<'a> {
    /// The schema that the node's clients use.
    pub schema: &'a Schema,
    /// The node's history.
    pub history: &'a mut History,
    /// The floor in the metadata of [`Env::topology`].
    pub floor: Hlc,
    /// Only times that are this far in the past are resolved, so that few transactions lose the fast path.
    pub delay: Micros,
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

    /// The versions of the schema that were in force during its changes.
    pub fn schemas(&self) -> impl Iterator<Item = &Schema> {
        self.versions.iter().map(|version| &version.schema)
    }

    /// The changes to the schema and to rows as they are stored, in the order of execution.
    pub fn into_batch(self) -> Option<Batch> {
        let Content::Changes { from, mut batch } = self.content else { return None };
        let schemas = self.versions.into_iter().filter(|version| version.at >= from.at);
        batch.changes.extend(schemas.map(|version| version.change));
        batch.changes.sort_by(|one, other| one.0[1..].cmp(&other.0[1..]));
        Some(batch)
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
    /// The end of a gap that [`Position::Oldest`] has skipped.
    after_gap: Hlc,
}

type Outcome = Result<Option<Answer>, Error>;

impl Read {
    /// Call [`Self::advance`] next.
    pub fn new(request: Request, now: Micros) -> Self {
        Self { request, deadline: now + WAIT_MAX, waiting: Waiting::Until(now), before_gap: None, after_gap: Hlc(0) }
    }

    /// Takes a reply to one of its requests.
    pub fn take(&mut self, from: NodeId, reply: Reply) {
        match &mut self.waiting {
            Waiting::Until(_) => {}
            Waiting::Point(round) | Waiting::Entries(round) => round.take(from, reply),
            Waiting::Schemas(tail) | Waiting::Changes(tail) => tail.take(from, reply),
        }
    }

    /// When [`Self::advance`] has something to do without a reply.
    pub fn due(&self, now: Micros) -> Micros {
        match &self.waiting {
            Waiting::Until(time) => *time,
            Waiting::Point(round) | Waiting::Entries(round) => round.due(now),
            Waiting::Schemas(tail) | Waiting::Changes(tail) => tail.due(now),
        }
    }

    /// Call it after each reply, and at [`Self::due`]. Returns the result once.
    pub fn advance<H: Hooks>(
        &mut self,
        env: &mut Env<'_, H>,
        context: &mut Context<'_>,
    ) -> Option<Result<Answer, Error>> {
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
            Err(Error::Unavailable(_)) if env.now.mono + RETRY_PAUSE < self.deadline => {
                self.waiting = Waiting::Until(env.now.mono + RETRY_PAUSE);
                None
            }
            outcome => outcome.transpose(),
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

    /// Replicas count their unfinished transactions by period, so they resolve whole periods.
    fn bound<H>(env: &Env<'_, H>, context: &Context<'_>) -> (Hlc, Micros) {
        let delayed = env.clock.read(env.now).0.saturating_sub(context.delay.0);
        (Hlc(delayed - delayed % PERIOD.0), Micros(PERIOD.0 - delayed % PERIOD.0))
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
        let Some(cursor) = self.cursor(context)? else { return self.ask_for_point(env, context) };
        let (bound, until_next) = Self::bound(env, context);
        if bound <= cursor.at.hlc() {
            return self.retry(env.now.mono, until_next);
        }
        if context.history.through().hlc() >= bound {
            return self.ask_for_content(cursor, env, context);
        }
        self.ask_for_schemas(bound, env, context)
    }

    fn ask_for_schemas<H: Hooks>(&mut self, bound: Hlc, env: &mut Env<'_, H>, context: &Context<'_>) -> Outcome {
        let scope = (vec![Self::schema_range(context)], Vec::new());
        let times = (context.history.through(), bound);
        self.waiting = Waiting::Schemas(Tail::start(ChangeLog::Schema, scope, times, PAGE_BYTES as u32, env)?);
        Ok(None)
    }

    fn schema_range(context: &Context<'_>) -> Range {
        let routing = schema_key(context.schema.largest_group).routing;
        Range { group: routing.group, start: Some(Token(routing.token.0 - 1)), end: routing.token }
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
        let selection = self.request.selection.as_ref();
        match (selection, &self.request.position) {
            (Some(selection), Position::Snapshot) => selection.check(context.schema, std::iter::empty())?,
            // A consumer may ask where the retained changes of a dropped table end.
            (Some(selection), Position::Now) => {
                let (bound, _) = Self::bound(env, context);
                let checked = selection.check(context.schema, context.history.schemas());
                if checked.is_err() && context.history.through().hlc() < bound {
                    return self.ask_for_schemas(bound, env, context);
                }
                checked?;
            }
            _ => {}
        }
        let mut ranges = shards::current(selection, context.schema);
        ranges.push(Self::schema_range(context));
        let until = ChangeLog::Rows.position(first_time_at(Hlc(0)));
        let read = ReadResolved {
            fetch: FetchEntries { ranges, from: None },
            until,
            tables: Vec::new(),
            bytes: 0,
            close: self.chosen_point().unwrap_or_default(),
        };
        self.waiting = Waiting::Point(Round::start(read, env)?);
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
            // The full backup that follows has every write below the point.
            _ if self.request.selection.is_none() => {
                return self.answer(Content::Point(cursor), &[], Position::At(cursor), true);
            }
            // The clock of another coordinator may be behind the point, by seconds after a restart. Its next write
            // would execute below the point, and be skipped, unless the replicas have stopped voting for such times.
            _ => Position::Replaying { next: cursor, end: Some(point) },
        };
        self.plan(env, context)
    }

    /// The history must be known beyond `cursor`.
    fn ask_for_content<H: Hooks>(&mut self, cursor: Cursor, env: &mut Env<'_, H>, context: &Context<'_>) -> Outcome {
        let selection = self.request.selection.as_ref();
        if let Some(selection) = selection {
            selection.check(context.schema, context.history.schemas())?;
        }
        let mut until = context.history.through().hlc();
        let since = context.history.since(cursor.at);
        if selection.is_none() {
            // A backup gets all changes up to the end of the capture.
            if let Some(end) = since.iter().find(|version| !version.schema.feed.captures_all) {
                until = until.min(end.at.hlc());
            }
            if until <= cursor.at.hlc() || since.first().is_none_or(|first| first.at >= cursor.at) {
                return Err(Error::NotCaptured);
            }
        }
        match &self.request.position {
            Position::Scanning { next, .. } => return self.ask_for_entries(cursor, next.clone(), env, context),
            Position::Replaying { end: Some(end), .. } => until = until.min(*end),
            _ => {}
        }
        until = self.before_gap.map_or(until, |end| until.min(end));
        let times = (cursor.at, until);
        let is_oldest = self.request.position == Position::Oldest;
        let scope = shards::of_interval(selection, context.history, times, env.topology, is_oldest)?;
        if scope.0.is_empty() {
            return self.on_changes(Batch { changes: Vec::new(), through: first_time_at(until) }, env, context);
        }
        let bytes = self.request.events_max.saturating_mul(TRANSACTION_BYTES).min(PAGE_BYTES) as u32;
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
            _ => (Position::At(after), after.at.hlc() >= Self::bound(env, context).0),
        };
        let versions = context.history.between(from.at, batch.through);
        self.answer(Content::Changes { from, batch }, versions, next, is_caught_up)
    }

    /// The version of the schema before `at`, and its selected tables with their replication groups.
    fn tables_at<'h>(&self, at: Timestamp, history: &'h History) -> (&'h [Version], Vec<(TableId, u8)>) {
        let version = history.between(at, at);
        let tables =
            self.request.selection.iter().zip(version).flat_map(|(selection, of)| selection.tables(&of.schema));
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
        shards::of_interval(self.request.selection.as_ref(), context.history, (began.at, Hlc(0)), env.topology, false)?;
        let fetch =
            FetchEntries { ranges: vec![Range::whole(*group)], from: Some(EntryPosition { offset: 0, ..from }) };
        let until = start_of(TableId(table.0 + 1));
        let read = ReadResolved { fetch, until, tables: Vec::new(), bytes: 0, close: began.at.hlc() };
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
