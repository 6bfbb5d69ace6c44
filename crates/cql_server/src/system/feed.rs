//! `accord.feed`: the changes of the tables with `cdc = true`, as a query that drivers page through.

use super::select::{Filter, SystemSelect};
use super::tables::{SystemColumn, clustering, partition, regular};
use crate::error::Error;
use crate::local_reply::LocalReply;
use crate::statement::Plan;
use crate::wire_type::{Cell, WireType, text};
use cql_txn::ast::{self, Clauses, Select, TermKind};
use feed::{Event, Position, Selection};

pub(super) const COLUMNS: &[SystemColumn] = &[
    partition("tables", WireType::TEXT),
    clustering("after", WireType::TEXT),
    regular("cursor", WireType::TEXT),
    regular("event", WireType::TEXT),
];

/// The events of a page if the client asks for no size.
const PAGE_EVENTS: usize = 5000;

const USAGE: &str = "query the feed as SELECT cursor, event FROM accord.feed WHERE tables = 'keyspace.table' \
                     AND after = 'oldest', 'now', 'snapshot' or a cursor, with at most a constant LIMIT";

/// The parts of a query of the feed that the port applies itself, because a page must not lose events.
pub(crate) struct Shape {
    /// The index in [`COLUMNS`] of each selected column.
    columns: Vec<usize>,
    conditions: usize,
    limit: Option<usize>,
}

impl Shape {
    pub(super) fn of(select: &Select) -> Result<Self, Error> {
        let shape = || {
            let position = |selector: &ast::Selector| match &selector.term.kind {
                TermKind::Column(name) => COLUMNS.iter().position(|column| column.name == name.text),
                _ => None,
            };
            let columns = match &select.selection {
                ast::Selection::All => (0..COLUMNS.len()).collect(),
                ast::Selection::Columns(selectors) => selectors.iter().map(position).collect::<Option<_>>()?,
            };
            let limit = match select.limit.as_ref().map(|limit| &limit.kind) {
                None => None,
                Some(TermKind::Integer(digits)) => Some(digits.parse().ok().filter(|limit| *limit > 0)?),
                Some(_) => return None,
            };
            (select.clauses == Clauses::default()).then_some(Self {
                columns,
                conditions: select.relations.len(),
                limit,
            })
        };
        shape().ok_or_else(|| Error::Invalid(USAGE.into()))
    }
}

/// What the node needs to serve a page.
#[derive(Clone, Debug)]
pub struct FeedQuery {
    /// The tables. The port has checked the permissions.
    pub selection: Selection,
    /// The start of the query, as the client wrote it.
    pub after: String,
    /// Where a later page starts.
    pub position: Option<Position>,
    /// The most events.
    pub events_max: usize,
}

/// One execution of a query.
pub(crate) struct FeedRead {
    tables: String,
    pub(crate) query: FeedQuery,
}

impl From<feed::Error> for Error {
    fn from(error: feed::Error) -> Self {
        match error {
            feed::Error::Unavailable(_) | feed::Error::NoTime => {
                Self::Unavailable { message: error.to_string(), required: 1, alive: 0 }
            }
            feed::Error::Unreadable(_) => Self::Server(error.to_string()),
            feed::Error::BadState => Self::Protocol(error.to_string()),
            _ => Self::Invalid(error.to_string()),
        }
    }
}

impl FeedRead {
    pub(crate) fn new(
        select: &SystemSelect,
        shape: &Shape,
        wanted: &Filter,
        page: cql_txn::Page<'_>,
    ) -> Result<Self, Error> {
        let after = select.key_text(1, wanted)?;
        let tables = select.key_text(0, wanted)?.filter(|_| shape.conditions == 1 + usize::from(after.is_some()));
        let tables = tables.ok_or_else(|| Error::Invalid(USAGE.into()))?;
        let query = FeedQuery {
            selection: Selection::parse(&tables)?,
            after: after.unwrap_or_else(|| "oldest".to_owned()),
            position: page.state.map(Position::of_state).transpose()?,
            events_max: page
                .size
                .map_or(PAGE_EVENTS, |size| size.max(1) as usize)
                .min(shape.limit.unwrap_or(usize::MAX)),
        };
        Ok(Self { tables, query })
    }

    /// Responds with `page`.
    pub(crate) fn deliver(self, mut reply: LocalReply, page: Result<feed::Page, Error>) {
        let page = match page {
            Ok(page) => page,
            Err(error) => return reply.fail(&error),
        };
        reply.warnings.extend(page.warning);
        let Plan::System(select) = reply.statement.plan() else { return };
        let Some(shape) = select.feed() else { return };
        // The paging state does not count rows, so a query with a limit ends with its first events.
        let next = page.next.filter(|_| shape.limit.is_none() || page.events.is_empty()).map(|next| next.to_state());
        let row = |event: &Event| -> Vec<Cell> {
            let cell = |column: &usize| match column {
                0 => text(&self.tables),
                1 => text(&self.query.after),
                2 => event.cursor.as_deref().and_then(text),
                _ => text(&event.json),
            };
            shape.columns.iter().map(cell).collect()
        };
        let rows = Vec::from_iter(page.events.iter().map(row));
        reply.send_page(&rows, next.as_deref());
    }
}
