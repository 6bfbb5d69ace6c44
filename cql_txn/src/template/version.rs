//! How a prepared statement depends on the cluster version.
//!
//! The version is supplied each time values are bound, so a statement prepared during an upgrade stays valid.

use crate::plan::Header;
use cql_value::error::Error;
use protocol::ClusterVersion;

#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Versions {
    /// Present if the statement uses a version 2 plan once the cluster allows it.
    pub(crate) header: Option<Header>,
    /// Set if a version 1 plan cannot express the statement.
    pub(crate) error_at_v1: Option<Error>,
    /// Set if Cassandra refuses the statement. The first release executed it, so it runs until the upgrade is finished.
    pub(crate) error_from_v2: Option<Error>,
    /// Set if the statement needs cluster version 3.
    pub(crate) error_before_v3: Option<Error>,
}

impl Versions {
    pub(crate) fn check(&self, version: ClusterVersion) -> Result<(), Error> {
        let error = if version >= ClusterVersion::V2 { &self.error_from_v2 } else { &self.error_at_v1 };
        let too_early = self.error_before_v3.as_ref().filter(|_| version < ClusterVersion::V3);
        too_early.or(error.as_ref()).cloned().map_or(Ok(()), Err)
    }
}
