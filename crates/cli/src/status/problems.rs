//! Lists the problems that the nodes report, without those for which the report has a better line.

use super::query::NodeStatus;
pub(super) use node::verdict::Reported as Problem;
use node::verdict::{Condition, merged_problems};

/// One line for each problem that the report does not already show in another form.
pub(super) fn merge(nodes: &[NodeStatus]) -> Vec<String> {
    let find = |id: Option<u32>| nodes.iter().find(|node| Some(node.id) == id);
    merged_problems(&Vec::from_iter(nodes.iter().map(NodeStatus::observed)), |problem, reporter| {
        find(Some(reporter.id)).is_some_and(|reporter| is_shown(problem, reporter, find(problem.node)))
    })
}

fn is_shown(problem: &Problem, reporter: &NodeStatus, subject: Option<&NodeStatus>) -> bool {
    if problem.is(Condition::NodeDown) {
        let is_unlinked = reporter.peers.iter().any(|peer| Some(peer.id) == problem.node && !peer.connected);
        return subject.is_some_and(|node| !node.up || is_unlinked);
    }
    if problem.is(Condition::LinkFailing) {
        return subject.is_some_and(|node| !node.up && !node.refused);
    }
    problem.is(Condition::CaughtLying)
        && reporter.figures.as_ref().is_some_and(|figures| !figures.caught_lying.is_empty())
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
