//! Decides whether a node may migrate a data directory that was last used below [`ClusterVersion::FLOOR`].
//!
//! The migration has two steps, both in `ReplayedState::open`, and a start after a crash repeats them. The journal records
//! the floor, after which earlier releases refuse the directory. The row store then rewrites files in its first format.
//! All other data stays as it is, because this release reads it and recovers its transactions.
//!
//! The node waits for no peer. One that is down migrates at its own start, and the handshake refuses it until then.

use crate::Error;
use crate::setup::NodeSetup;
use cluster::Cluster;
use futures_util::future::join_all;
use protocol::ClusterVersion;
use std::sync::Arc;
use tracing::info;

/// Fails if the operator seems to want a way back, or a rolling upgrade. No file has been changed yet.
pub(super) async fn check(setup: &NodeSetup, cluster: &Cluster) -> Result<(), Error> {
    let floor = ClusterVersion::FLOOR as u8;
    let subject = format!("{} is below cluster version {floor}", setup.data_dir.display());
    if let Some(held) = setup.config.cluster.hold_version.filter(|held| *held < floor) {
        return Err(Error::Config(format!(
            "{subject}, and this release cannot hold version {held}; take a backup, and remove [cluster] hold_version"
        )));
    }
    let peers = Vec::from_iter(cluster.metadata.nodes().filter(|(node, _)| *node != setup.id));
    let probes = peers.iter().map(|(node, member)| {
        // As for the links, the configuration has the newer address.
        let address = setup.config.entry(*node).map_or_else(|| member.peer_addr.clone(), |of| of.peer_addr.to_string());
        transport::runs_earlier_release(Arc::clone(&setup.endpoint), node.0, address)
    });
    if let Some(index) = join_all(probes).await.iter().position(|is_earlier| *is_earlier) {
        return Err(Error::Failed(format!(
            "{subject}, and node {} still runs an earlier release. No file was changed, so that release can start here \
             again; {}",
            peers[index].0.0,
            ClusterVersion::BELOW_FLOOR
        )));
    }
    info!("{subject}; migrating it");
    Ok(())
}
