//! The administrator, who revokes the lying client over the faulty network, and a client that surveys the members.

use super::clients::REQUEST_TIMEOUT;
use super::convergence::encoded;
use super::setup::{CLUSTER, LYING_CLIENT};
use super::statement::Statement;
use super::world::{Event, PARTITIONS, SECOND, World};
use super::{Check, Misbehaviour, Setup};
use protocol::message::KeysListed;
use protocol::{Bytes, NodeId, TableId};
use quorum::hardened::{Attestation, Command, Draft, Member, Plan, Policy, Rollout, Survey, quorum_size};
use quorum::message::{MALFORMED, Reply, Request};
use quorum::{Outcome, Submission};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The administrator's clock is right, or off by this many microseconds either way.
const CLOCK_ERROR: i64 = 300_000_000;

#[derive(Default)]
pub(super) struct Administrator {
    rollout: Option<Rollout<'static>>,
    /// The id of each request of the rollout, by its ticket.
    asked: BTreeMap<u64, u64>,
    clock_error: i64,
    has_begun: bool,
    /// Whether the command has reported success.
    pub(super) has_revoked: bool,
}

impl Administrator {
    /// Whether no other policy may be signed.
    pub(super) fn is_busy(&self) -> bool {
        self.has_begun && !self.has_revoked
    }
}

/// Whether `policy` has ended the revocation of the lying client.
pub(super) fn is_void(policy: &Policy, table: TableId) -> bool {
    policy.rules(table).is_some_and(|rules| rules.grant(LYING_CLIENT).write_until == 0)
}

impl World {
    /// Revokes the lying client and perhaps a lying node, or publishes the last signed policy again.
    pub(super) fn revoke(&mut self) {
        if !std::mem::replace(&mut self.administrator.has_begun, true) {
            self.administrator.clock_error = [0, CLOCK_ERROR, -CLOCK_ERROR][self.rng.index(3)];
            let name = format!("client{LYING_CLIENT}");
            let mut draft = Draft::after(&self.policy);
            draft.freeze(&name, None, Setup::admin()).expect("a known client");
            draft.revoke(&name, None, self.now(self.administrator.clock_error).wall).expect("a known client");
            let liar = self.adversary.nodes.iter().next().filter(|_| !self.options.is_disrupted());
            if let Some(liar) = liar.filter(|_| self.rng.percent(30)) {
                draft.set_member(liar, Member { until: 0, ..draft.members()[&liar].clone() }).expect("a member");
            }
            self.sign_policy(draft);
        }
        self.say(|world| format!("## the administrator publishes epoch {}", world.policy.epoch()));
        let plan = Plan {
            trust: Setup::trust(self.options.mutant),
            nodes: self.nodes().collect(),
            ends_revocations: true,
            ends_move: false,
            seed: u128::from(self.unique()).to_be_bytes(),
        };
        self.administrator.rollout = Some(Rollout::new(Setup::admin(), Arc::clone(&self.policy), plan));
        self.poll_administrator();
    }

    pub(super) fn poll_administrator(&mut self) {
        let now = self.now(self.administrator.clock_error);
        let Some(rollout) = &mut self.administrator.rollout else { return };
        for command in rollout.poll(now) {
            match command {
                Command::Save(policy) => {
                    self.signed_policies.push(policy.signed().clone());
                    self.policy = policy;
                }
                // The command is killed.
                Command::Ask(..) if self.has_faults && self.rng.below(200) == 0 => return self.interrupt("killed"),
                Command::Ask(id, node, request) => self.ask_for_administrator(id, node, request),
                Command::Published { policy, .. } => self.check_published(&policy),
                Command::Report(_) => {}
                Command::End(Ok(copied)) => {
                    self.say(|_| format!("## the revocation has ended, with {copied} writes countersigned"));
                    self.report.add("revocations", 1);
                    self.report.add("writes countersigned", copied);
                    self.administrator.rollout = None;
                    self.administrator.has_revoked = true;
                }
                Command::End(Err(why)) => self.interrupt(&why),
            }
        }
    }

    fn interrupt(&mut self, why: &str) {
        self.say(|_| format!("## the administrator's command ends: {why}"));
        self.report.add("revocations interrupted", 1);
        self.administrator.rollout = None;
        self.administrator.asked.clear();
        let pause = self.rng.below(SECOND);
        self.schedule(pause, Event::Revoke);
    }

    fn ask_for_administrator(&mut self, id: u64, node: NodeId, request: Vec<u8>) {
        let ticket = self.unique();
        self.administrator.asked.insert(ticket, id);
        self.schedule(REQUEST_TIMEOUT, Event::Outcome(ticket, None));
        match quorum::decode(&request) {
            Some(Request::Write { write, .. }) if !write.is_relayed => self.permit(&write.key, &write.entries),
            Some(Request::Attest { nonce, .. }) => {
                if let Some(reply) = self.forged_attestation(node, &nonce, &Arc::clone(&self.policy)) {
                    return self.send_outcome(ticket, Outcome::Relayed(encoded(&reply)));
                }
            }
            _ => {}
        }
        self.say(|_| format!("## request {ticket} at {node}: {:?}", quorum::decode::<Request>(&request)));
        self.send_request(node, ticket, &Submission::Relay { request, is_operator: false, connection: 1 });
    }

    /// The claim that `node` has `policy`, by that node if it lies, or by a relay that lacks its key.
    fn forged_attestation(&mut self, node: NodeId, nonce: &[u8], policy: &Policy) -> Option<Reply> {
        let is_forged = if self.is_liar(node) {
            self.rng.percent(self.adversary.intensity)
        } else {
            self.has_faults && self.rng.percent(10)
        };
        if !is_forged {
            return None;
        }
        self.report.add("attestations forged", 1);
        let wall = self.now([CLOCK_ERROR, -CLOCK_ERROR][self.time as usize % 2]).wall.0;
        let attestation =
            Attestation { epoch: policy.epoch(), digest: Attestation::digest_of(policy), wall, ..Default::default() };
        let other = NodeId((node.0 + 1) % self.hosts.len() as u32);
        let (signer, nonce) = match self.rng.below(3) {
            _ if self.is_liar(node) => (node, nonce),
            0 => return Some(Reply::Refused(MALFORMED.to_owned())),
            1 => (other, nonce),
            // A replay.
            _ => (node, &b"another nonce"[..]),
        };
        let signature = Bytes::copy_of(&Setup::node_secrets(signer).sign(&attestation.message(CLUSTER, node, nonce)));
        Some(Reply::Attested { attestation, signature, policy: None })
    }

    pub(super) fn lie_in_listing(&mut self, mut page: KeysListed) -> KeysListed {
        if self.rng.percent(self.adversary.intensity) {
            self.report.add("listings forged", 1);
            page.keys.truncate(self.rng.index(2));
            page.is_all = self.rng.percent(70);
        }
        page
    }

    pub(super) fn tell_administrator(&mut self, ticket: u64, outcome: Option<Outcome>) {
        let now = self.now(self.administrator.clock_error);
        let Administrator { rollout: Some(rollout), asked, .. } = &mut self.administrator else { return };
        let Some(id) = asked.remove(&ticket) else { return };
        match outcome {
            Some(Outcome::Relayed(reply)) => rollout.on_reply(now, id, Ok(&reply)),
            _ => rollout.on_reply(now, id, Err("no reply".to_owned())),
        }
        self.poll_administrator();
    }

    fn check_published(&mut self, policy: &Arc<Policy>) {
        self.say(|_| format!("## epoch {} is published", policy.epoch()));
        for shard in policy.shards_of(self.table) {
            // A node that has lost its disk serves nothing under an older policy either.
            let is_behind = |node: &NodeId| {
                let host = self.host(*node);
                !self.is_liar(*node) && host.policy != *policy.signed() && !host.is_incomplete[1]
            };
            let behind = shard.nodes().iter().filter(is_behind).count();
            if behind + quorum_size(shard.nodes().len()) > shard.nodes().len() {
                self.fail(
                    Check::Authenticity,
                    format!("epoch {} counts as published, but {behind} replicas lack it", policy.epoch()),
                );
            }
        }
        self.check_routing(policy.epoch());
    }

    /// A client with the first policy must not take that for the current one, whichever members answer.
    fn check_routing(&mut self, published: u64) {
        let first = Arc::clone(&self.setup.policy);
        let nonce = u128::from(self.unique()).to_be_bytes();
        let mut survey = Survey::after(Setup::trust(self.options.mutant), nonce, Arc::clone(&first));
        let request: Request = quorum::decode(survey.request()).expect("a request");
        let mut nodes = Vec::from_iter(self.nodes());
        // The nodes that can mislead it answer first.
        nodes.sort_by_key(|node| !self.is_liar(*node) && self.host(*node).policy != *first.signed());
        for node in nodes {
            if let Some(reply) = self.forged_attestation(node, &nonce, &first).or_else(|| self.ask(node, &request)) {
                survey.on_reply(node, Ok(&encoded(&reply)));
            }
            if survey.check_current().is_ok() {
                self.report.add("policies confirmed", 1);
                let epoch = survey.newest().map_or(0, |policy| policy.epoch());
                if epoch < published {
                    self.fail(Check::Freshness, format!("a client takes epoch {epoch} for current after {published}"));
                }
                return;
            }
        }
    }

    /// Runs until the revocation has ended, while the liars go on.
    pub(super) fn finish_revocation(&mut self) {
        if !self.options.has(Misbehaviour::Revoked) {
            return;
        }
        if !self.run_until(300 * SECOND, |world| world.administrator.has_revoked) {
            self.fail(Check::Liveness, "the revocation does not end".to_owned());
        }
        // The workload may have ended before the revocation, and would then miss what that has lost.
        for partition in 0..PARTITIONS {
            let session = self.add_session();
            self.begin(session, (partition, Statement::ALL_ROWS), None);
        }
        self.finish_statements();
    }
}
