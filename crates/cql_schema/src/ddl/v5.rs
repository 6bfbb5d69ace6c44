//! Version 5 DDL: steps that nodes before cluster version 5 cannot decode, and views that they cannot maintain.

use super::{Ddl, TableChange, ViewChange};
use crate::view::{ALL_COLUMNS, DROPPED, TIE_BREAKER, VERSION_5};
use crate::{Column, ColumnKind, Schema, Table};
use cql_value::Type;

impl Ddl {
    /// The part of the statement that a node before cluster version 5 could not execute, if any.
    pub(super) fn v5_feature(&self) -> Option<&'static str> {
        match self {
            Self::AlterTable { change: TableChange::TimedDrop { .. }, .. } => Some("closing a column"),
            Self::View { change: ViewChange::Redact, .. } => Some("redacting a failed build"),
            Self::AlterTable { change: TableChange::DropBesideViews { .. }, .. } => {
                Some("dropping a column of a table with a materialized view")
            }
            Self::View { change: ViewChange::Create { view, .. }, .. } if view.is_view_of_v5() => {
                Some(match view.is_hidden() {
                    true => "a unique index with several columns, lower(), OPTIONS or WHERE",
                    false => "a view with such a filter, or with several new columns in its key,",
                })
            }
            _ => None,
        }
    }

    /// Whether its table has a view of version 5, beside which a backup command of 0.4.0 would replay it wrongly.
    pub(super) fn meets_view_of_v5(&self, schema: &Schema) -> bool {
        let (Self::AlterTable { keyspace, name, .. }
        | Self::Truncate { keyspace, name }
        | Self::View { keyspace, base: Some(name), .. }) = self
        else {
            return false;
        };
        let Some(base) = schema.table(keyspace, name) else { return false };
        schema.keyspaces[keyspace].views_of(base).any(|(view, _)| view.is_view_of_v5())
    }

    /// The form that the statement takes at cluster version 5, if that differs.
    pub(super) fn at_v5(&self, schema: &Schema) -> Option<Self> {
        let mut ddl = self.dropping_at(0).unwrap_or_else(|| self.clone());
        match &mut ddl {
            Self::View { change: ViewChange::Create { view, base_columns, .. }, .. } if !view.is_hidden() => {
                extend_view(view, base_columns);
            }
            Self::AlterTable { keyspace, name, change, .. } => {
                let TableChange::DropRecorded { if_exists, names, micros } = change.clone() else { return None };
                let keyspace = schema.keyspaces.get(keyspace.as_str())?;
                if keyspace.views_of(keyspace.tables.get(name.as_str())?).all(|(_, view)| view.is_unique()) {
                    return None;
                }
                *change = TableChange::DropBesideViews { if_exists, names, micros };
            }
            _ => return None,
        }
        Some(ddl)
    }
}

/// Gives a new view a [tie-breaker](Column::is_tie_breaker) and [witnesses](Table::follows_drops), if it needs them.
fn extend_view(view: &mut Table, base_columns: &[Column]) {
    let mut partition_key = base_columns.iter().filter(|column| column.kind == ColumnKind::PartitionKey);
    let may_tie = partition_key.any(|column| {
        column.ty.has(&|ty| *ty == Type::Decimal) && view.clustering().iter().any(|own| own.id == column.id)
    });
    if may_tie && !view.has_tie_breaker() {
        let name = "[base key]".to_owned();
        let column = Column { id: TIE_BREAKER, name, ty: Type::Blob, kind: ColumnKind::Clustering, descending: false };
        view.columns.insert(view.partition_key().len() + view.clustering().len(), column);
        view.next_column = TIE_BREAKER + 1;
    }
    // Without a list of dropped columns, every id below that of the tie-breaker would count as one.
    if may_tie || !view.has_regular_key(base_columns) && !view.options.contains_key(ALL_COLUMNS) {
        view.options.extend([DROPPED, VERSION_5].map(|name| (name.to_owned(), String::new())));
    }
}
