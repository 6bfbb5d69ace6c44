//! `accordd rebuild`: restores a node's lost data from the other replicas.

use super::OK;
use cluster::Doubt;
use node::Error;
use node::{self, NodeSetup, RebuildReport, abort_on_panic};
use operator::Confirm;
use settings::Config;
use std::path::PathBuf;
use std::sync::Arc;

/// Exit code for a node that was rebuilt without the rows that only it, or only it and a fenced node, had.
const ROWS_LOST: u8 = 3;

/// A row and its copy in a view have different replicas, so either may be lost without the other.
const VIEWS_ADVICE: &str = "the materialized views and unique indexes of the affected keyspaces may now differ from their tables: \
    once the node is up, get their CREATE statements from DESCRIBE KEYSPACE, run DROP MATERIALIZED VIEW or DROP INDEX for each, \
    and create it again\n";

/// Options of `rebuild`.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Args {
    /// The cluster's configuration file.
    #[arg(long, value_name = "FILE")]
    pub config: PathBuf,
    /// Id of the node to rebuild, if the file does not set it.
    #[arg(long, value_name = "ID", env = "ACCORDD_NODE")]
    pub node: Option<u32>,
    /// Stop with exit code 2 if some rows have no other replica. The node cannot serve until a rebuild has ended.
    #[arg(long, conflicts_with = "yes")]
    pub refuse_loss: bool,
    #[command(flatten)]
    pub confirm: Confirm,
}

/// Fills the node's empty data directory from the other replicas, which must all be running.
///
/// # Errors
/// [`Error::Config`] for an invalid configuration or keys, [`Error::Failed`] for an unusable port or directory.
pub(crate) fn run(args: &Args) -> Result<u8, Error> {
    node::logging::start("info");
    let mut config = Config::read(&args.config)?;
    let id = config.choose_node(args.node)?;
    abort_on_panic();
    let setup = NodeSetup::from_files(Arc::new(config), id)?;
    let confirm = args.confirm;
    let ask = Box::new(move |doubt: &Doubt| confirm.require(&consequence(doubt)));
    let RebuildReport { partitions, loss, doubt } =
        actix::System::new().block_on(node::rebuild(setup, ask, args.refuse_loss))?;
    if let Some(doubt) = &doubt {
        super::say(&format!("WRITES MAY BE LOST: {doubt}\n"));
    }
    match &loss {
        None => {
            super::say(&format!("rebuilt node {} with {partitions} partitions; start it with `accordd serve`\n", id.0))
        }
        Some(loss) => super::say(&format!(
            "ROWS ARE LOST: {loss}. Only a backup can restore them.\n\
             node {} has its other {partitions} partitions again; start it with `accordd serve`\n",
            id.0
        )),
    }
    if loss.is_some() || doubt.is_some() {
        super::say(VIEWS_ADVICE);
    }
    super::say("it then refills its quorum and hardened tables, and is not ready until it has\n");
    Ok(if loss.is_some() || doubt.is_some() { ROWS_LOST } else { OK })
}

fn consequence(doubt: &Doubt) -> String {
    format!(
        "The rebuild loses {doubt}, if there are any.\n\
         To keep them, do not start a fenced node. Stop the others, and run `accordd backup salvage` on all data \
         directories that remain."
    )
}
