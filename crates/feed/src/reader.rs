//! What the requests of consumers and of continuous backups have in common.

use crate::{Env, Error, History, Round, Tail};
use cql_txn::roles::ROLES_TABLE;
use cql_txn::{SCHEMA_TABLE, Schema, schema_key};
use protocol::message::{FetchEntries, PERIOD, ReadResolved, Reply};
use protocol::{ChangeLog, Hlc, Hooks, Micros, NodeId, Range, Size, TableId, Token, first_time_at};

/// How long a request waits for something new. It is below the 2 s after which the Java driver gives a request up.
pub(crate) const WAIT_MAX: Micros = Micros::from_millis(1500);

/// The pause before replicas are asked again for a time that they had not resolved.
pub(crate) const RETRY_PAUSE: Micros = Micros::from_millis(50);

/// The most bytes of changes that one request asks a node for.
pub(crate) const PAGE_BYTES: Size = Size::new("page of changes", 2 << 20, 200);

/// The state machine of one request.
pub trait Reader {
    /// The result.
    type Output;

    /// Takes a reply. One to another request is ignored.
    fn take(&mut self, from: NodeId, reply: Reply);

    /// When [`Self::advance`] has something to do without a reply.
    fn due(&self, now: Micros) -> Micros;

    /// Call it at the start, after each reply, and at [`Self::due`]. Returns the result once.
    fn advance<H: Hooks>(
        &mut self,
        env: &mut Env<'_, H>,
        context: &mut Context<'_>,
    ) -> Option<Result<Self::Output, Error>>;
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

impl Context<'_> {
    /// The time up to which changes may be read, and how soon it rises. Replicas count their unfinished transactions by
    /// period, so they resolve whole periods.
    pub(crate) fn bound<H>(&self, env: &Env<'_, H>) -> (Hlc, Micros) {
        let delayed = env.clock.read(env.now).0.saturating_sub(self.delay.0);
        (Hlc(delayed - delayed % PERIOD.0), Micros(PERIOD.0 - delayed % PERIOD.0))
    }

    pub(crate) fn schema_range(&self) -> Range {
        let routing = schema_key(self.schema.largest_group).routing;
        Range { group: routing.group, start: Some(Token(routing.token.0 - 1)), end: routing.token }
    }

    /// The range and the table of the schema.
    pub(crate) fn schema_scope(&self) -> (Vec<Range>, Vec<TableId>) {
        (vec![self.schema_range()], vec![SCHEMA_TABLE, ROLES_TABLE])
    }

    /// Starts to read the versions of the schema that the history lacks before `until`.
    pub(crate) fn read_schemas<H: Hooks>(&self, until: Hlc, env: &mut Env<'_, H>) -> Result<Tail, Error> {
        let scope = self.schema_scope();
        Tail::start(ChangeLog::Schema, scope, (self.history.through(), until), PAGE_BYTES.get() as u32, env)
    }
}

/// Asks the replicas of `ranges` for their state without a page, and has them vote above `close`.
pub(crate) fn probe<H: Hooks>(
    (ranges, tables): (Vec<Range>, Vec<TableId>),
    close: Hlc,
    env: &mut Env<'_, H>,
) -> Result<Round, Error> {
    let fetch = FetchEntries { ranges, from: None };
    let until = ChangeLog::Rows.position(first_time_at(Hlc(0)));
    Round::start(ReadResolved { fetch, until, tables, bytes: 0, close }, env)
}
