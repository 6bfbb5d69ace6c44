//! The sites of the nodes, as the placement of hardened tables takes them.

use cluster::Metadata;
use protocol::NodeId;
use quorum::hardened::placement::{Site, Sites};
use settings::Config;

fn site(cluster::Site { data_centre, rack }: cluster::Site) -> Site {
    Site { data_centre, rack }
}

/// The sites of the nodes in a configuration file.
pub fn configured_sites(config: &Config) -> Sites {
    config.cluster.nodes.iter().map(|entry| (NodeId(entry.id), site(config.site_of(entry)))).collect()
}

/// A lying member can forge these, so they serve only for warnings.
pub(crate) fn sites_in(metadata: &Metadata) -> Sites {
    metadata.nodes().map(|(node, member)| (node, site(member.site.clone()))).collect()
}

/// What the operator is told about a hardened keyspace whose rows are not where its definition says.
pub fn misplaced_warning(keyspace: &str) -> String {
    format!(
        "the replicas of hardened keyspace {keyspace} do not follow its data centres and racks; run `accordd hardened move \
         --keyspace {keyspace}`"
    )
}
