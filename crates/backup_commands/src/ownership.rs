//! Keeps a command from continuing the files of another cluster with the same id. [`backup::origin`] has the rules.

use crate::nodes::Nodes;
use crate::writer::Writer;
use crate::{Error, Location, Mutant};
use backup::Manifest;
use backup::origin::{Origin, Owner};
use backup::wire::{Reply, Request};
use cluster::identity::Identity;

/// What is known of the cluster that has written to a location.
#[derive(Clone, Default)]
pub(crate) struct Ownership {
    pub(crate) owner: Option<Owner>,
    /// The schema that identifies the cluster if there is no owner.
    pub(crate) origin: Option<Origin>,
}

/// `None` without Accord.
pub(crate) async fn identity(nodes: &Nodes) -> Result<Option<Identity>, Error> {
    if nodes.are_hardened_only() {
        return Ok(None);
    }
    let mut cause = String::new();
    for node in nodes.available().iter() {
        match nodes.try_each([(node, Request::Identity)]).await.pop() {
            Some((_, Ok(Reply::Identity(identity)))) => return Ok(Some(identity)),
            Some((_, Err(why))) => cause = format!(": {why}"),
            _ => {}
        }
    }
    Err(nodes.error(&format!("no node knows the identity of the cluster{cause}")))
}

pub(crate) fn foreign(location: &Location) -> Error {
    Error::Failed(format!(
        "{} is of another cluster with the same [cluster] id; if the nodes have lost their data, restore a backup \
         first; give this cluster another location",
        location.name("")
    ))
}

pub(crate) async fn store(writer: &Writer, owner: Owner) -> Result<(), Error> {
    writer.put(Owner::FILE, Manifest::seal(&owner, writer.id)).await
}

impl Ownership {
    /// A damaged record counts as missing, so that it cannot end the backups.
    pub(crate) async fn read(location: &Location, origin: Option<Origin>) -> Result<Self, Error> {
        let owner = match location.record(Owner::FILE).await {
            Err(Error::Damaged(_)) => None,
            read => read?,
        };
        Ok(Self { owner, origin })
    }

    /// Whether `nodes`, whose cluster has this `identity`, are of another cluster. Fails if that is not certain yet.
    pub(crate) async fn excludes(&self, nodes: &mut Nodes, identity: Option<Identity>) -> Result<bool, Error> {
        if nodes.env.mutant(Mutant::ConfiguredIdSuffices) {
            return Ok(false);
        }
        if let Some(owner) = self.owner {
            let older = || nodes.error("the backup is of a cluster at version 5, and these nodes are below that");
            return Ok(identity.ok_or_else(older)? != owner.cluster);
        }
        let Some(origin) = &self.origin else { return Ok(false) };
        if identity.is_some_and(|identity| origin.precedes(identity)) {
            return Ok(true);
        }
        // The files may be newer than the last descriptions.
        nodes.describe().await?;
        let differs = !origin.can_lead_to(&nodes.schema);
        if differs && !nodes.has_all() {
            return Err(
                nodes.error("the nodes that are up lack the backup's schema; they lag, or are of another cluster")
            );
        }
        Ok(differs)
    }
}
