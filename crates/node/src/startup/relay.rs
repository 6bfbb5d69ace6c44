//! Passes the requests outside CQL to the service that they are for, and audits those of operators.

use super::services::NodeServices;
use cluster::{Change, Listing, State};
use cql_server::Caller;
use quorum::message::{Reply, Request};
use std::rc::Rc;

/// Calls `answer` once with the reply.
pub(super) fn relay(node: &NodeServices, request: Vec<u8>, caller: Caller, answer: impl FnOnce(Vec<u8>) + 'static) {
    if request.first() == backup::wire::PREFIX.first() {
        let backups = node.topology.is_running().then(|| Rc::clone(&node.backups));
        return crate::backups::relay(backups, request, caller, answer);
    }
    if request.first() == check::wire::PREFIX.first() {
        return answer(crate::checks::relay(&node.checks, &request, &caller));
    }
    let is_about_nodes = request.first() == cluster::PREFIX.first();
    let operation = match node.view.security.audit {
        None => None,
        Some(_) if is_about_nodes => node_operation(&request, &caller),
        Some(_) => repair_operation(&request),
    };
    let audit = operation.map(|operation| (operation, node.view.security.clone(), caller.clone()));
    let answer = move |reply: Vec<u8>| {
        if let Some((operation, security, caller)) = audit {
            security.audit_operation(&caller, &operation, refusal(&reply, is_about_nodes).as_deref());
        }
        answer(reply);
    };
    if is_about_nodes {
        node.topology.relay(&request, caller.is_operator, answer);
    } else {
        node.quorum.follow_version(*node.view.cluster_version.borrow());
        node.quorum.relay(request, &caller, answer);
    }
}

fn node_operation(request: &[u8], caller: &Caller) -> Option<String> {
    match request.strip_prefix(&cluster::PREFIX).and_then(cluster::decode)? {
        cluster::Request::Change(change) => Some(change_text(&change)),
        _ if caller.is_operator => None,
        cluster::Request::Check(change) => Some(change_text(&change)),
        cluster::Request::Preview(nodes) => Some(change_text(&Change::Abandon(nodes, Vec::new()))),
        cluster::Request::List | cluster::Request::Explain | cluster::Request::Stuck => Some("node list".to_owned()),
    }
}

fn change_text(change: &Change) -> String {
    match change {
        Change::Add(node, member) => match member.state {
            State::Replacing(old) => format!("node replace {} with {}", old.0, node.0),
            _ => format!("node add {}", node.0),
        },
        Change::Remove(node) => format!("node remove {}", node.0),
        Change::Keep(node) | Change::Withdraw(node) => format!("node cancel {}", node.0),
        Change::Fence(nodes) => nodes.iter().fold("node fence".to_owned(), |text, node| format!("{text} {}", node.0)),
        Change::Abandon(nodes, _) => {
            nodes.iter().fold("node abandon".to_owned(), |text, node| format!("{text} {}", node.0))
        }
        Change::Identify(_) => "give the cluster its identity".to_owned(),
        Change::Judge(_) => "blame replicas".to_owned(),
        Change::TrimFeed(_) => "trim the feed".to_owned(),
        Change::All(changes) => Vec::from_iter(changes.iter().map(change_text)).join("; "),
    }
}

fn repair_operation(request: &[u8]) -> Option<String> {
    let request = match quorum::decode(request)? {
        Request::Order(order) => quorum::decode(&order.request)?,
        request => request,
    };
    let Request::Repair(scopes) = request else { return None };
    Some(format!("repair {}", scopes.join(" ")).trim_end().to_owned())
}

fn refusal(reply: &[u8], is_about_nodes: bool) -> Option<String> {
    if is_about_nodes {
        return cluster::decode::<Result<Listing, String>>(reply)?.err();
    }
    if let Reply::Refused(why) = quorum::decode(reply)? { Some(why) } else { None }
}
