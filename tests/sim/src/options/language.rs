//! What the bodies and the rows of a run's transactions mean.

use crate::cql::Cql;
use crate::list_append::ListAppend;
use crate::reshape::{Founding, ListsAndSchema};
use protocol::{RowFormat, Semantics};
use std::sync::Arc;

/// The language of a run's transactions.
#[derive(Clone, Debug, Default)]
pub(crate) enum Language {
    #[default]
    ListAppend,
    Cql(Arc<Cql>),
    /// List-append, with the cluster's metadata and the schema.
    Reshape(Arc<Founding>),
}

impl Language {
    pub(crate) fn semantics(&self) -> Arc<dyn Semantics> {
        match self {
            Self::ListAppend => Arc::new(ListAppend),
            Self::Cql(cql) => cql.semantics(),
            Self::Reshape(founding) => Arc::new(cluster::WithMetadata(ListsAndSchema::of(founding))),
        }
    }

    pub(crate) fn format(&self) -> Arc<dyn RowFormat> {
        match self {
            Self::ListAppend => Arc::new(ListAppend),
            Self::Cql(_) => Arc::new(cql_txn::CqlSemantics),
            Self::Reshape(founding) => Arc::new(cluster::WithMetadata(ListsAndSchema::of(founding))),
        }
    }
}

impl super::Options {
    /// The numbers of the keys that are read once more at the end.
    pub(crate) fn key_numbers(&self) -> Vec<u32> {
        match &self.language {
            Language::ListAppend | Language::Reshape(_) => (0..8).filter(|key| self.keys >> key & 1 == 1).collect(),
            Language::Cql(cql) => (0..cql.keys().len() as u32).collect(),
        }
    }
}
