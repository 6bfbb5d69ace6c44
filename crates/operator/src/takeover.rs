//! Signs the policy of a backup for the nodes of the cluster that it is restored into.

use super::{Administrator, administrator_of, read_saved, save_policy};
use client_args::SecurityArgs;
use node::Error;
use quorum::hardened::{Command, Policy};
use settings::Config;
use std::path::PathBuf;
use std::sync::Arc;

/// A signed policy that no node needs to have yet.
pub struct Takeover<'c> {
    admin: Administrator<'c>,
    saved_file: PathBuf,
    /// The policy for the new cluster.
    pub policy: Arc<Policy>,
}

impl<'c> Takeover<'c> {
    /// Changes nothing. Fails unless the same administrator has signed `backed_up` for the same cluster id.
    pub async fn prepare(
        config: &'c Config,
        secret_file: Option<PathBuf>,
        security: &SecurityArgs,
        backed_up: &[u8],
    ) -> Result<Self, Error> {
        let (admin, secret_file) = administrator_of(config, secret_file, security)?;
        let saved_file = secret_file.with_extension("policy");
        let old = admin.open(backed_up).map_err(|why| Error::Config(why.to_owned()))?;
        let saved = read_saved(&admin, &saved_file)?;
        let found = admin.fetch(None).await?;
        let first = found.first_draft()?;
        let draft = first.taking_over(&old, saved.map_or(0, |saved| saved.epoch())).map_err(Error::Config)?;
        let policy = match found.keys.survey.newest().cloned() {
            // An interrupted restore has published it.
            Some(current)
                if current.members() == draft.members()
                    && current.definitions().keyspaces == old.definitions().keyspaces =>
            {
                current
            }
            Some(_) => return Err(Error::Failed("the cluster has other hardened tables".to_owned())),
            None => Arc::new(draft.sign(&admin.secret).map_err(Error::Config)?),
        };
        for node in policy.members().keys().filter(|node| policy.is_revoked(**node)) {
            eprintln!(
                "warning: the key of node {0} stays revoked, because it was revoked or replaced before the backup; run \
                 `accordd keys replace {0} --now` and `accordd hardened renew-node {0}` after the restore",
                node.0
            );
        }
        let sites = node::configured_sites(config);
        for keyspace in policy.body().ring(&sites).misplaced(policy.definitions(), policy.topology()) {
            eprintln!("warning: {}", node::misplaced_warning(keyspace));
        }
        Ok(Self { admin, saved_file, policy })
    }

    /// Fails unless every node has the policy afterwards.
    pub async fn publish(&self) -> Result<(), Error> {
        save_policy(&self.saved_file, &self.policy)?;
        let mut lacking = Vec::new();
        let note = |command| {
            if let Command::Published { lacking: nodes, .. } = command {
                lacking.extend(nodes.into_iter().map(|(node, why)| format!("node {}: {why}", node.0)));
            }
            Ok(())
        };
        if let Err(error) = self.admin.roll_out(Arc::clone(&self.policy), self.admin.plan()?, note).await {
            lacking.push(error.to_string());
        }
        if lacking.is_empty() {
            return Ok(());
        }
        Err(Error::Failed(format!(
            "the restore is incomplete, because nodes lack the policy\n  {}",
            lacking.join("\n  ")
        )))
    }
}
