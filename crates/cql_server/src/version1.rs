//! What the client port leaves out at cluster version 1, when a peer may run a build that knows neither roles nor quorum
//! tables.

use crate::backend::Backend;
use crate::error::Error;
use cql_txn::Ddl;
use protocol::ClusterVersion;

/// The words with which a node says that it takes no logins before the other nodes have started.
pub const WAITS_FOR_NODES: &str = "logins begin once every node has run";

/// Fails if the roles cannot be read yet. A new cluster is at version 1 too, until all its nodes have met.
pub(crate) fn check_logins(backend: &dyn Backend) -> Result<(), Error> {
    if backend.cluster_version() > ClusterVersion::V1 {
        return Ok(());
    }
    let down =
        Vec::from_iter(backend.nodes().iter().filter(|node| !node.is_up).map(|node| format!("node {}", node.id.0)));
    Err(Error::Invalid(match down.is_empty() {
        true => "logins require cluster version 2: upgrade and start every node".into(),
        false => format!("{WAITS_FOR_NODES}: start {}", down.join(" and ")),
    }))
}

/// Returns `ddl` if it may affect grants or the rows of quorum tables. At cluster version 1 neither exists.
pub(crate) fn with_side_effects(ddl: Option<&Ddl>, version: ClusterVersion) -> Option<&Ddl> {
    if version == ClusterVersion::V1 { None } else { ddl }
}
