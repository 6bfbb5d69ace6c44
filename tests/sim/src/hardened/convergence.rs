//! The end of a run: the replicas must become equal.

use super::host::OPERATOR;
use super::statement::Statement;
use super::world::{MILLISECOND, PARTITIONS, SECOND, World};
use super::{Check, Convergence};
use protocol::NodeId;
use quorum::message::{Reply, Request};
use quorum::{Consistency, Input, Outcome, Submission};

impl World {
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

    fn await_repairs(&mut self) {
        let deadline = self.time + 600 * SECOND;
        for node in self.nodes() {
            while let Some(Reply::Repair(progress)) = self.ask(node, &Request::RepairProgress)
                && progress.remaining > 0
                && self.report.violations.is_empty()
            {
                self.run_until(100 * MILLISECOND, |_| false);
                if self.time > deadline {
                    self.fail(Check::Liveness, format!("the repair of node {} hangs: {progress:?}", node.0));
                }
            }
        }
    }

    pub(super) fn converge(&mut self) {
        // The liars stop, because they could hand a withheld write to one replica at any time.
        self.adversary.intensity = 0;
        self.run_until(3 * SECOND, |_| false);
        if self.options.is_disrupted() {
            self.finish_disruptions();
        }
        match self.options.convergence {
            Convergence::Repair => {
                self.await_repairs();
                self.nodes().for_each(|node| self.begin_repair(node));
                self.await_repairs();
            }
            Convergence::Hints => _ = self.run_until(60 * SECOND, |world| world.host(NodeId(0)).hints.is_empty()),
            Convergence::Reads => {
                for partition in 0..PARTITIONS {
                    self.begin(0, (partition, Statement::ALL_ROWS), Some(Consistency::ALL));
                    self.finish_statements();
                    // The session pauses after each statement.
                    self.run_until(100 * MILLISECOND, |_| false);
                }
            }
        }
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
