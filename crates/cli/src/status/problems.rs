//! Merges the nodes' verdicts into one list, in which each problem appears once.

use super::query::NodeStatus;
use node::verdict::{Condition, Level};
use serde::Serialize;
use std::collections::BTreeSet;

/// A row of `accord.health`. The names are text, because a newer node may know further conditions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Problem {
    pub(super) condition: String,
    pub(super) level: String,
    /// The node that it is about, or `None` for the whole cluster.
    pub(super) node: Option<u32>,
    pub(super) detail: String,
}

impl Problem {
    pub(super) fn is(&self, condition: Condition) -> bool {
        self.condition == condition.name()
    }
}

/// One line for each problem that the report does not already show in another form.
pub(super) fn merge(nodes: &[NodeStatus]) -> Vec<String> {
    let mut seen = BTreeSet::new();
    let mut lines = Vec::new();
    for reporter in nodes {
        for problem in reporter.problems.iter().filter(|problem| !is_shown(problem, reporter, nodes)) {
            if !seen.insert((&problem.condition, problem.node)) {
                continue;
            }
            lines.push(match problem.level == Level::NotReady.name() {
                true => format!("node {} is not ready: {}", reporter.id, problem.detail),
                false => problem.detail.clone(),
            });
        }
    }
    lines
}

/// Whether the report has a better line about `problem`, from the node concerned or from comparing all nodes.
fn is_shown(problem: &Problem, reporter: &NodeStatus, nodes: &[NodeStatus]) -> bool {
    let subject = nodes.iter().find(|node| Some(node.id) == problem.node);
    if problem.is(Condition::NodeDown) {
        let is_unlinked = reporter.peers.iter().any(|peer| Some(peer.id) == problem.node && !peer.connected);
        // A node that is cut off from a working majority blames all its peers.
        let is_outvoted = reporter.has(Condition::NoQuorum) && subject.is_some_and(|node| node.ready);
        return is_outvoted || subject.is_some_and(|node| !node.up || is_unlinked);
    }
    if problem.is(Condition::LinkFailing) {
        let repeats = |other: &Problem| other.is(Condition::NodeDown) && other.detail == problem.detail;
        return subject.is_some_and(|node| !node.up && !node.refused)
            || nodes.iter().flat_map(|node| &node.problems).any(repeats);
    }
    if problem.is(Condition::NodeHung) {
        return subject.is_some_and(|node| node.has(Condition::CannotServe));
    }
    if problem.is(Condition::NodeRefusing) {
        return subject.is_some_and(|node| node.observed().refuses_writes());
    }
    if problem.is(Condition::CaughtLying) {
        return reporter.figures.as_ref().is_some_and(|figures| !figures.caught_lying.is_empty());
    }
    // The two queries are not atomic, so the figures in the reason may differ from those in the problem.
    let words = |text: &str| text.replace(|letter: char| letter.is_ascii_digit(), "");
    !reporter.ready && reporter.reason.as_deref().map(words) == Some(words(&problem.detail))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problem(condition: &str, node: Option<u32>, detail: &str) -> Problem {
        Problem { condition: condition.to_owned(), level: "degraded".to_owned(), node, detail: detail.to_owned() }
    }

    fn node(id: u32, problems: Vec<Problem>) -> NodeStatus {
        NodeStatus { id, up: true, ready: true, problems, ..NodeStatus::default() }
    }

    #[test]
    fn a_problem_that_several_nodes_report_is_listed_once_even_if_its_condition_is_unknown() {
        let of = |id, detail| {
            node(id, vec![problem("from_a_later_release", None, detail), problem("disk_full", Some(id), "full")])
        };
        assert_eq!(merge(&[of(1, "for 50 s"), of(2, "for 51 s")]), ["for 50 s", "full", "full"]);
    }

    #[test]
    fn a_silent_peer_is_listed_only_if_this_command_reaches_it() {
        let reporter = node(1, vec![problem("node_down", Some(2), "silent")]);
        assert_eq!(merge(&[reporter.clone(), node(2, Vec::new())]), ["silent"]);
        assert!(merge(&[reporter, NodeStatus { id: 2, ..NodeStatus::default() }]).is_empty());
    }

    #[test]
    fn further_reasons_for_not_being_ready_follow_the_first() {
        let reason =
            |condition, detail| Problem { level: "not_ready".to_owned(), ..problem(condition, Some(1), detail) };
        let problems = vec![reason("catching_up", "90 left"), reason("no_quorum", "too few")];
        let reporter = NodeStatus { ready: false, reason: Some("100 left".to_owned()), ..node(1, problems) };
        assert_eq!(merge(&[reporter]), ["node 1 is not ready: too few"]);
    }
}
