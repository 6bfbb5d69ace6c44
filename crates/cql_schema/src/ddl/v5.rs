//! Version 5 DDL: steps that nodes take, and that those before cluster version 5 cannot decode.

use super::{Ddl, TableChange, ViewChange, invalid};
use cql_value::error::Error;
use protocol::ClusterVersion;

impl Ddl {
    /// The part of the statement that a node before cluster version 5 could not execute, if any.
    pub(super) fn v5_feature(&self) -> Option<&'static str> {
        match self {
            Self::AlterTable { change: TableChange::TimedDrop { .. }, .. } => Some("closing a column"),
            Self::View { change: ViewChange::Redact, .. } => Some("redacting a failed build"),
            _ => None,
        }
    }

    pub(super) fn check_v5(&self, cluster: ClusterVersion) -> Result<(), Error> {
        match self.v5_feature() {
            Some(feature) if cluster < ClusterVersion::V5 => {
                Err(invalid(format!("{feature} requires cluster version 5; finish the upgrade of all nodes first")))
            }
            _ => Ok(()),
        }
    }
}
