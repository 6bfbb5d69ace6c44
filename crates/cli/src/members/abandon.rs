//! `accordd node abandon`: removes nodes that are gone for good, with the data that has no majority without them.

use super::fence::{Args, named};
use super::{Contacts, MALFORMED, refusal};
use cluster::{Abandonment, Change, Listing, Request};
use node::Error;
use operator::Confirm;
use protocol::NodeSet;

fn consequence(nodes: &NodeSet, loss: &Abandonment) -> String {
    let mut text = String::new();
    for node in nodes.iter() {
        text += &format!("Node {} leaves the cluster for good.\n", node.0);
    }
    for (name, percent) in &loss.keyspaces {
        let share = if *percent == 100 { "all".to_owned() } else { format!("about {percent} % of") };
        text += &format!("Keyspace {} loses {share} its rows, also on the nodes that are left.\n", name.escape_debug());
    }
    if loss.keyspaces.is_empty() {
        text += "No keyspace loses its rows.\n";
    } else {
        text += "To keep what the other nodes have of those rows, first see `accordd backup salvage --help`.\n";
    }
    if !loss.ranges.is_empty() {
        text += "An unfinished transaction that also used the lost rows ends as if they had never existed.\n";
    }
    text + "Writes to quorum tables that only these nodes had are lost.\nNever start these nodes again."
}

/// Returns the nodes, and the listing once the change is committed.
pub(super) async fn run(
    args: &Args,
    contacts: &mut Contacts,
    listing: &Listing,
    confirm: Confirm,
) -> Result<(NodeSet, Listing), Error> {
    let nodes = named(args, listing, |_| true)?;
    let loss: Abandonment = match contacts.ask_for(&Request::Preview(nodes.clone())).await? {
        Ok(loss) => loss,
        Err(why) if why == MALFORMED => {
            return Err(refusal("the member that has answered has no `accordd node abandon`"));
        }
        Err(why) => return Err(refusal(&why)),
    };
    // The node may close the connection while the operator thinks.
    contacts.connection = None;
    let consequence = consequence(&nodes, &loss);
    confirm.require(&consequence)?;
    if confirm.yes {
        eprintln!("{consequence}");
    }
    let listing = contacts.ask(&Request::Change(Change::Abandon(nodes.clone(), loss.ranges))).await?;
    Ok((nodes, listing))
}
