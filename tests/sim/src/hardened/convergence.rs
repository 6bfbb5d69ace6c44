//! Repairs, after which the replicas must be equal.

use super::Check;
use super::host::OPERATOR;
use super::tables::{PARTITIONS, Tables};
use protocol::NodeId;
use quorum::message::{Reply, Request};
use quorum::{Input, Outcome, Submission};

impl Tables {
    /// The reply of a node to its operator; `None` while the node is down.
    pub(super) fn ask(&mut self, node: NodeId, request: &Request) -> Option<Reply> {
        self.step(
            node,
            Input::Submit(OPERATOR, Submission::Relay { request: encoded(request), is_operator: true, connection: 0 }),
        );
        let Outcome::Relayed(reply) = self.host_mut(node).told.take()? else { return None };
        quorum::decode(&reply)
    }

    pub(super) fn begin_repair(&mut self, node: NodeId) {
        let scope = if self.options.table.is_some() { "h.t" } else { "q.t" };
        self.ask(node, &Request::Repair(vec![scope.to_owned()]));
    }

    pub(super) fn check_convergence(&mut self) {
        for partition in 0..PARTITIONS {
            let key = self.key(partition);
            let replicas = self.correct_replicas(&key);
            let content = |node: NodeId| self.host(node).store.content(&key, self.now(0).wall);
            if let Some(pair) = replicas.windows(2).find(|pair| content(pair[0]) != content(pair[1])) {
                self.fail(Check::Convergence, format!("{pair:?} differ on partition {partition}"));
            }
        }
    }
}

pub(super) fn encoded(value: &impl serde::Serialize) -> Vec<u8> {
    let mut out = Vec::new();
    quorum::encode(value, &mut out);
    out
}
