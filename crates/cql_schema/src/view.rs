//! Materialized views and unique indexes as the schema stores them.
//!
//! A view is a table whose columns have the ids of their namesakes in its *base* table. A unique index is a hidden view:
//! its partition key is the indexed value in ordered bytes, and its other columns hold the primary key of the base row.
//! What links them is stored in options that no statement can name.
//!
//! The base has a *generation*, which rises whenever its writers must do more than before. Replicas refuse a write
//! whose coordinator knows only a lower one.

use crate::fence::{READERS, REBUILT, WRITERS};
use crate::{Column, ColumnKind, Keyspace, Schema, Table, UniqueIndex};
use cql_syntax::ast::Relation;
use cql_syntax::parser::parse_view_where;
use cql_value::error::Error;
use protocol::{TableId, Token};
use serde::{Deserialize, Serialize};

pub(crate) const BASE: &str = "view:base";
pub(crate) const WHERE: &str = "view:where";
/// Present for `SELECT *`.
pub(crate) const ALL_COLUMNS: &str = "view:all";
/// The id of the first indexed column.
pub(crate) const UNIQUE: &str = "view:unique";
/// All indexed columns, if [`UNIQUE`] does not describe them. See [`UniqueIndex`].
pub(crate) const UNIQUE_COLUMNS: &str = "view:columns";
/// Present if the view needs the rules of version 5 DDL.
pub(crate) const VERSION_5: &str = "view:v5";
/// The ids of the base's dropped columns, separated by spaces. See [`Table::follows_drops`].
pub(crate) const DROPPED: &str = "view:dropped";
/// The id of a view's [tie-breaker](Column::is_tie_breaker).
pub(crate) const TIE_BREAKER: u16 = u16::MAX - 1;
const BUILD: &str = "view:build";
/// The names of a base's views, separated by spaces. See [`Table::is_followed`].
const NAMES: &str = "views:names";
const GENERATION: &str = "views:generation";
/// Follows the name of a unique index in that of its table. No other table has a dot in its name.
const INDEX_SUFFIX: &str = ".unique";

/// What makes a table a view.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct View<'t> {
    /// The name of the view or index.
    pub name: &'t str,
    /// The name of the base table, which is in the same keyspace.
    pub base: &'t str,
    /// What it holds.
    pub kind: ViewKind<'t>,
}

/// What a view holds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ViewKind<'t> {
    /// The rows of the base under another key.
    Materialized {
        /// The text after WHERE.
        filter: &'t str,
        /// Whether it gets the columns that are added to the base.
        has_all_columns: bool,
    },
    /// The row that has each combination of values.
    Unique(UniqueIndex<'t>),
}

impl View<'_> {
    /// Whether it is a unique index.
    pub fn is_unique(&self) -> bool {
        matches!(self.kind, ViewKind::Unique(_))
    }

    /// The restrictions of its WHERE clause.
    pub fn relations(&self) -> Result<Vec<Relation>, Error> {
        let (ViewKind::Materialized { filter, .. } | ViewKind::Unique(UniqueIndex { filter, .. })) = self.kind;
        parse_view_where(filter)
    }

    /// Whether it compares the values of this column of its base, so that the column's type must not change.
    pub fn compares(&self, column: &Column) -> Result<bool, Error> {
        let relations = self.relations()?;
        let mut compared =
            relations.iter().filter(|relation| relation.null_test().is_none()).flat_map(Relation::columns);
        Ok(matches!(self.kind, ViewKind::Unique(index) if index.has_column(column.id))
            || compared.any(|name| name.text == column.name))
    }

    /// What it is and its name, for messages.
    pub fn title(&self, keyspace: &str) -> String {
        format!("{} {keyspace}.{}", if self.is_unique() { "unique index" } else { "materialized view" }, self.name)
    }
}

/// The state of a view's build. It only advances in this order, and the last two are final.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Build {
    /// Writers remove rows from the view but add none, because a writer that does not know it would leave them behind.
    Announced,
    /// Writers maintain the view, and a node copies the other rows.
    Copying {
        /// The partitions up to and including this token are copied.
        through: Option<Token>,
        /// The rows of the base that they had.
        rows: u64,
    },
    /// Nothing reads the view. Writers still remove entries from a unique index, because a writer of the stage before
    /// would take them for duplicates. A reason that quotes values of the base is redacted.
    Failed(String),
    /// The view can be read.
    Done,
}

impl Build {
    /// Whether a node has work to do for it.
    pub fn is_active(&self) -> bool {
        matches!(self, Self::Announced | Self::Copying { .. })
    }

    /// The share of the ring that is copied, rounded down.
    pub fn percent(&self) -> u8 {
        match self {
            Self::Copying { through, .. } => crate::ModeChange { converted: *through, ..Default::default() }.percent(),
            Self::Done => 100,
            Self::Announced | Self::Failed(_) => 0,
        }
    }
}

/// Whether the table `keyspace.name` holds a unique index.
pub fn is_index_table_name(qualified: &str) -> bool {
    qualified.strip_suffix(INDEX_SUFFIX).is_some_and(|index| index.contains('.'))
}

pub(crate) fn index_table_name(index: &str) -> String {
    format!("{index}{INDEX_SUFFIX}")
}

impl Column {
    /// Whether this is the hidden last clustering column of a view. It separates the rows of base partitions whose keys
    /// are equal as clustering values, such as 1.0 and 1.00.
    pub fn is_tie_breaker(&self) -> bool {
        self.id == TIE_BREAKER && self.kind == ColumnKind::Clustering
    }
}

impl Table {
    /// The columns that clients see, in the order of `SELECT *`.
    pub fn visible_columns(&self) -> impl Iterator<Item = &Column> {
        self.columns.iter().filter(|column| !column.is_tie_breaker())
    }

    /// See [`Column::is_tie_breaker`].
    pub fn has_tie_breaker(&self) -> bool {
        self.clustering().last().is_some_and(Column::is_tie_breaker)
    }

    /// Whether it holds a view or unique index that needs the rules of version 5 DDL.
    pub fn is_view_of_v5(&self) -> bool {
        self.options.contains_key(VERSION_5)
    }

    /// Whether the reads of this view ignore exactly the columns that its base has dropped. Its rows may then have an
    /// empty *witness* cell for a column that it does not select, and so end with a DROP when the base's rows do.
    pub fn follows_drops(&self) -> bool {
        self.options.contains_key(DROPPED)
    }

    pub(crate) fn copy_drops(&mut self, base: &Self) {
        let ids = Vec::from_iter(base.dropped_ids().iter().map(u16::to_string));
        self.options.insert(DROPPED.to_owned(), ids.join(" "));
        self.next_column = self.next_column.max(base.next_column);
    }

    /// Whether the primary key of this view has one of the regular columns among `base_columns`.
    pub(crate) fn has_regular_key(&self, base_columns: &[Column]) -> bool {
        let mut key = self.partition_key().iter().chain(self.clustering());
        key.any(|own| base_columns.iter().any(|column| column.id == own.id && column.kind == ColumnKind::Regular))
    }

    /// Present if this table holds a materialized view or a unique index.
    pub fn view(&self) -> Option<View<'_>> {
        let base = self.options.get(BASE)?;
        let kind = match self.options.get(UNIQUE) {
            Some(column) => ViewKind::Unique(UniqueIndex {
                columns: self.options.get(UNIQUE_COLUMNS).unwrap_or(column),
                filter: self.options.get(WHERE).map_or("", String::as_str),
            }),
            None => ViewKind::Materialized {
                filter: self.options.get(WHERE)?,
                has_all_columns: self.options.contains_key(ALL_COLUMNS),
            },
        };
        Some(View { name: self.name.strip_suffix(INDEX_SUFFIX).unwrap_or(&self.name), base, kind })
    }

    /// Whether it holds a unique index, so that clients see no such table.
    pub fn is_hidden(&self) -> bool {
        self.options.contains_key(UNIQUE)
    }

    /// Whether it holds a unique index whose build has failed. Drivers do not see that index.
    pub fn is_failed_index(&self) -> bool {
        self.is_hidden() && matches!(self.build(), Build::Failed(_))
    }

    /// The state of a view's build. It is done for any other table.
    pub fn build(&self) -> Build {
        let Some(text) = self.options.get(BUILD) else { return Build::Done };
        let build = hex::decode(text).ok().and_then(|bytes| crate::decode_exactly(&bytes));
        build.unwrap_or_else(|| Build::Failed("its state cannot be decoded".to_owned()))
    }

    pub(crate) fn set_build(&mut self, build: &Build) {
        if !build.is_active() {
            self.options.remove(REBUILT);
        }
        if *build == Build::Done {
            self.options.remove(BUILD);
            return;
        }
        let bytes = rmp_serde::to_vec(build).expect("encoding into a vector cannot fail");
        self.options.insert(BUILD.to_owned(), hex::encode(bytes));
    }

    /// Takes from `other` the options about views that no system table of the schema shows.
    pub(crate) fn copy_view_state(&mut self, other: &Self) {
        for name in [BUILD, REBUILT, NAMES, GENERATION, READERS, WRITERS] {
            match other.options.get(name) {
                Some(text) => self.options.insert(name.to_owned(), text.clone()),
                None => self.options.remove(name),
            };
        }
    }

    /// The names of the tables that hold its views and unique indexes.
    pub fn view_names(&self) -> impl Iterator<Item = &str> {
        self.options.get(NAMES).into_iter().flat_map(|names| names.split_whitespace())
    }

    /// `None` makes the table an ordinary one again.
    pub(crate) fn set_view_names(&mut self, names: Option<Vec<String>>) {
        match names {
            Some(names) => self.options.insert(NAMES.to_owned(), names.join(" ")),
            None => self.options.remove(NAMES),
        };
    }

    /// Whether its writes state its generation. That outlasts the last view until the replicas know that it is gone, so
    /// that they refuse no write meanwhile.
    pub fn is_followed(&self) -> bool {
        self.options.contains_key(NAMES) || self.has_row_images()
    }

    /// Whether its writes must change more than its own rows, or wait for a DROP.
    pub fn has_views_or_images(&self) -> bool {
        self.view_names().next().is_some() || self.has_row_images() || self.fence().is_some()
    }

    /// Whether replicas refuse the writes that lack its generation.
    pub fn enforces_generation(&self) -> bool {
        self.has_views_or_images() || self.is_being_checked()
    }

    /// See the module's description.
    pub fn generation(&self) -> u32 {
        self.options.get(GENERATION).and_then(|text| text.parse().ok()).unwrap_or(0)
    }

    pub(crate) fn raise_generation(&mut self) {
        self.options.entry(NAMES.to_owned()).or_default();
        self.options.insert(GENERATION.to_owned(), self.generation().saturating_add(1).to_string());
    }
}

impl Keyspace {
    /// The views and unique indexes of `base`.
    pub fn views_of<'k>(&'k self, base: &'k Table) -> impl Iterator<Item = (&'k Table, View<'k>)> {
        base.view_names().filter_map(|name| self.tables.get(name)).filter_map(|table| Some((table, table.view()?)))
    }

    /// The table, name and definition of each unique index of `base`.
    pub fn unique_indexes_of<'k>(
        &'k self,
        base: &'k Table,
    ) -> impl Iterator<Item = (&'k Table, &'k str, UniqueIndex<'k>)> {
        self.views_of(base).filter_map(|(table, view)| match view.kind {
            ViewKind::Unique(index) => Some((table, view.name, index)),
            ViewKind::Materialized { .. } => None,
        })
    }

    /// The table of the unique index called `name`.
    pub fn unique_index(&self, name: &str) -> Option<&Table> {
        self.tables.get(&index_table_name(name))
    }
}

impl Schema {
    /// All materialized views and unique indexes.
    pub fn views(&self) -> impl Iterator<Item = (&Keyspace, &Table, View<'_>)> {
        self.tables().filter_map(|(keyspace, table)| Some((keyspace, table, table.view()?)))
    }

    /// The generation that the writes to each table that enforces one must know, sorted by table.
    pub(crate) fn generations(&self) -> Vec<(TableId, u32)> {
        // UNDROP must not admit a write that was bound before a view of its table was built.
        let all = self.tables().chain(self.retention.tables());
        let tables = all.map(|(_, table)| table).filter(|table| table.enforces_generation());
        let mut generations = Vec::from_iter(tables.map(|table| (table.id, table.generation())));
        generations.sort_unstable();
        generations
    }
}
