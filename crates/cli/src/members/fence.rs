//! `accordd node fence`: makes the cluster stop waiting for nodes that are down.

use super::{Contacts, POLL_PERIOD, REPORT_PERIOD, Wait, refusal};
use cluster::{Change, Listing, NodeRow, Request};
use node::Error;
use protocol::{NodeId, NodeSet};
use std::time::Instant;
use tokio::time::sleep;

/// Options of `node fence` and `node abandon`.
#[derive(Debug, clap::Args)]
#[group(id = "nodes")]
pub(crate) struct Args {
    #[arg(value_name = "ID", required_unless_present = "data_centre", value_parser = parse_id)]
    ids: Vec<u32>,
    /// All nodes of this data centre.
    #[arg(long, value_name = "NAME", alias = "data-center")]
    data_centre: Option<String>,
    #[command(flatten)]
    pub(super) wait: Wait,
}

fn parse_id(text: &str) -> Result<u32, &'static str> {
    text.parse().map_err(|_| "a node's id is a number; name a data centre with --data-centre")
}

fn is_fenced(node: &NodeRow) -> bool {
    // A leaving node has no other state, and the cluster fences it by itself.
    matches!(&*node.state, "fenced" | "leaving" | "left")
}

pub(super) fn named(args: &Args, listing: &Listing, is_named: fn(&NodeRow) -> bool) -> Result<NodeSet, Error> {
    let mut nodes: NodeSet = args.ids.iter().copied().map(NodeId).collect();
    if let Some(name) = &args.data_centre {
        let local = listing.nodes.iter().filter(|node| node.data_centre == *name && is_named(node));
        let local: NodeSet = local.map(|node| NodeId(node.id)).collect();
        if local.is_empty() {
            return Err(refusal(&format!("data centre {name:?} has no node with data; see `accordd node list`")));
        }
        nodes = nodes.union(&local);
    }
    Ok(nodes)
}

/// Returns the listing once the nodes are fenced.
pub(super) async fn run(args: &Args, contacts: &mut Contacts, listing: &Listing) -> Result<Listing, Error> {
    let nodes = named(args, listing, |node| node.tokens > 0)?;
    let change = Change::Fence(nodes.clone());
    if !contacts.check(&change).await? {
        return Err(refusal("no member that has answered runs a release with `accordd node fence`"));
    }
    let mut listing = contacts.ask(&Request::Change(change)).await?;
    let mut reported_at = Instant::now();
    while !args.wait.no_wait
        && let Some(node) = listing.nodes.iter().find(|node| nodes.contains(NodeId(node.id)) && !is_fenced(node))
    {
        if (node.state == "rejoining" && node.up) || matches!(&*listing.phase, "stable" | "waiting") {
            return Err(Error::Failed(format!("node {} has returned, and is not fenced", node.id)));
        }
        if reported_at.elapsed() > REPORT_PERIOD {
            eprintln!("node {} is not fenced yet{}", node.id, contacts.explanation().await.unwrap_or_default());
            reported_at = Instant::now();
        }
        sleep(POLL_PERIOD).await;
        let newer = contacts.ask(&Request::List).await?;
        // A node that has just restarted may be behind.
        if newer.epoch >= listing.epoch {
            listing = newer;
        }
    }
    // A node of 0.6.0 refuses the request.
    if !args.wait.no_wait
        && let Ok(Some(stuck)) = contacts.ask_for::<Option<String>>(&Request::Stuck).await?
    {
        let stuck = stuck.replace(char::is_control, " ");
        return Err(Error::Failed(format!("the nodes are fenced, but some garbage cannot be collected: {stuck}")));
    }
    Ok(listing)
}
