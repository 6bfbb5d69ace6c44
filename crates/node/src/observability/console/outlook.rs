//! What a further failure would cost, by the code that `accordd status` uses.

use crate::health::verdict::{CriticalSite, Observed, Verdict, risk};
use crate::observability::observer::Snapshot;
use crate::observability::sites::{Contents, dependences};
use crate::observability::sources::Sources;
use protocol::{Epoch, NodeId, Topology};
use serde::Deserialize;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// This node's part of the input.
pub(super) fn own(snapshot: &Snapshot) -> Observed {
    let sources = &snapshot.sources;
    let facts = snapshot.facts();
    let verdict = Verdict::of(&facts);
    let cluster = sources.view.cluster.load_full();
    let schema = sources.schema.current();
    let policy = sources.quorum.status().policy;
    let contents = Contents { cluster: &cluster, schema: Some(&schema), policy: policy.as_deref() };
    let factors = BTreeSet::from_iter(schema.keyspaces.values().map(|of| usize::from(of.replication.factor)));
    let problems = verdict.problems.iter().map(|of| (of.condition.name().to_owned(), of.node.map(|node| node.0)));
    Observed {
        id: facts.node.0,
        up: true,
        ready: verdict.not_ready().is_none(),
        reason: verdict.not_ready(),
        problems: problems.collect(),
        factors: factors.into_iter().collect(),
        critical: facts.tolerance.critical.iter().map(|node| node.0).collect(),
        dependences: dependences(contents, &facts.unable),
    }
}

/// The lines for the top of each page, from the `answers` of all members.
pub(super) fn lines(sources: &Sources, answers: &BTreeMap<NodeId, Value>) -> Vec<String> {
    let cluster = sources.view.cluster.load();
    let nodes = Vec::from_iter(answers.iter().map(|(node, answer)| observed(sources, *node, &answer["report"])));
    let mut is_up_by_data_centre: BTreeMap<&str, bool> = BTreeMap::new();
    for (id, member) in cluster.metadata.nodes() {
        *is_up_by_data_centre.entry(&member.site.data_centre).or_default() |=
            nodes.iter().any(|node| node.id == id.0 && node.up);
    }
    let lost = is_up_by_data_centre.into_iter().filter(|(_, is_up)| !is_up);
    let mut lines = Vec::from_iter(lost.map(|(name, _)| format!("no node of data centre {name} answers")));
    // The estimate needs only one token of each node.
    let ring = Vec::from_iter(BTreeMap::from_iter(cluster.metadata.map.ring.iter().copied()));
    if let Ok(topology) = Topology::ring(Epoch(1), &ring) {
        lines.push(risk(&topology, &nodes).text);
    }
    lines.extend(CriticalSite::all(&nodes).iter().map(CriticalSite::describe));
    lines
}

fn observed(sources: &Sources, node: NodeId, report: &Value) -> Observed {
    if let Ok(reported) = Observed::deserialize(&report["observed"]) {
        // A peer does not choose its id.
        return Observed { id: node.0, ..reported };
    }
    // Neither a node of an earlier release nor one with only hardened tables reports this part.
    let up = report.is_object() || sources.admission.is_hardened_only(node) && !sources.view.presence.is_down(node);
    Observed { id: node.0, up, ready: up, ..Observed::default() }
}
