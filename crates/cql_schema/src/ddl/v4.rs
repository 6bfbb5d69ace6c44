//! Version 4 DDL: comments, views, new tables that have indexes from the start, and two options. Nodes before cluster
//! version 4 cannot decode the first two, would store the third with wrong ids, and would ignore the options.

use super::{Ddl, TableChange};
use crate::Table;
use crate::options::IMPORT_FINISHED;

impl Ddl {
    /// The part of the statement that a node before cluster version 4 could not execute, if any.
    pub(super) fn v4_feature(&self) -> Option<&'static str> {
        match self {
            Self::View { .. } => Some("a materialized view or unique index"),
            Self::Comment { .. } => Some("a comment on anything but a table"),
            Self::CreateTable { table, .. } if !table.indexes.is_empty() => Some("LIKE with INDEXES"),
            Self::CreateTable { table, .. } if table.has_column_comments() => Some("LIKE with COMMENTS"),
            Self::CreateTable { table: Table { options, .. }, .. }
            | Self::AlterTable {
                change: TableChange::With { options, .. } | TableChange::BeginModeChange { options },
                ..
            } => {
                let known = [
                    (IMPORT_FINISHED, "the table option import_finished"),
                    (crate::feed::ROW_IMAGES, "the table option cdc_row_images"),
                ];
                known.into_iter().find(|(name, _)| options.contains_key(*name)).map(|(_, feature)| feature)
            }
            _ => None,
        }
    }
}
