//! Version 4 DDL: comments, and new tables that have indexes from the start. Nodes before cluster version 4 cannot decode
//! the former, and would store the latter with wrong ids.

use super::{Ddl, invalid};
use cql_value::error::Error;
use protocol::ClusterVersion;

impl Ddl {
    /// The part of the statement that a node before cluster version 4 could not execute, if any.
    pub(super) fn v4_feature(&self) -> Option<&'static str> {
        match self {
            Self::Comment { .. } => Some("a comment on anything but a table"),
            Self::CreateTable { table, .. } if !table.indexes.is_empty() => Some("LIKE with INDEXES"),
            Self::CreateTable { table, .. } if table.has_column_comments() => Some("LIKE with COMMENTS"),
            _ => None,
        }
    }

    /// Fails if the statement needs cluster version 4, and `cluster` is lower.
    pub fn check_v4(&self, cluster: ClusterVersion) -> Result<(), Error> {
        match self.v4_feature() {
            Some(feature) if cluster < ClusterVersion::V4 => {
                Err(invalid(format!("{feature} requires cluster version 4; finish the upgrade of all nodes first")))
            }
            _ => Ok(()),
        }
    }
}
