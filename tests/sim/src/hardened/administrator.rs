//! The administrator, who revokes the lying client, changes tables and moves them over the faulty network, and a client
//! that surveys the members.

use super::clients::REQUEST_TIMEOUT;
use super::convergence::encoded;
use super::forger::invented;
use super::setup::{CLUSTER, LYING_CLIENT};
use super::tables::{Event, MILLISECOND, SECOND, Tables};
use super::{Check, Misbehaviour, Setup};
use protocol::message::{KeysListed, ListKeys};
use protocol::{Bytes, NodeId, TableId};
use quorum::hardened::placement::{Site, Sites};
use quorum::hardened::{Attestation, Command, Draft, Member, Plan, Policy, Rollout, Survey, quorum_size};
use quorum::message::{MALFORMED, Reply, Request};
use quorum::{Outcome, Submission};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The administrator's clock is right, or off by this many microseconds either way.
pub(super) const CLOCK_ERROR: i64 = 300_000_000;

/// A command of `accordd hardened`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Job {
    Revocation,
    SchemaChange,
    Move,
}

#[derive(Default)]
pub(super) struct Administrator {
    /// The command that has signed the last policy, until it succeeds.
    job: Option<Job>,
    /// `None` while that command is interrupted.
    rollout: Option<Rollout<'static>>,
    /// The id of each request of the rollout, by its ticket.
    asked: BTreeMap<u64, u64>,
    /// No command runs before this time.
    resume_at: u64,
    clock_error: i64,
    schema_changes: usize,
    /// Whether the revocation has reported success.
    pub(super) has_revoked: bool,
}

impl Administrator {
    /// Whether a command has not succeeded yet.
    pub(super) fn is_busy(&self) -> bool {
        self.job.is_some()
    }

    fn stop(&mut self) {
        self.rollout = None;
        self.asked.clear();
    }
}

/// Whether `policy` has ended the revocation of the lying client.
pub(super) fn is_void(policy: &Policy, table: TableId) -> bool {
    policy.rules(table).is_some_and(|rules| rules.grant(LYING_CLIENT).write_until == 0)
}

impl Tables {
    /// Revokes the lying client and perhaps a lying node.
    pub(super) fn revoke(&mut self) {
        self.administrator.clock_error = [0, CLOCK_ERROR, -CLOCK_ERROR][self.rng.index(3)];
        let name = format!("client{LYING_CLIENT}");
        let mut draft = Draft::after(&self.policy);
        draft.freeze(&name, None, Setup::admin()).expect("a known client");
        draft.revoke(&name, None, self.now(self.administrator.clock_error).wall).expect("a known client");
        let liar = self.adversary.nodes.iter().next().filter(|_| !self.options.is_disrupted());
        if let Some(liar) = liar.filter(|_| self.rng.percent(30)) {
            draft.set_member(liar, Member { until: 0, ..draft.members()[&liar].clone() }).expect("a member");
        }
        self.begin_job(Job::Revocation, draft);
    }

    /// Adds the column `x`, creates a table, drops the column, and so on.
    pub(super) fn change_schema(&mut self) {
        let number = self.administrator.schema_changes;
        self.administrator.schema_changes += 1;
        let text = match number % 3 {
            0 => "ALTER TABLE h.t ADD x bigint STATIC".to_owned(),
            1 => format!("CREATE TABLE h.new{number} (p int PRIMARY KEY, s set<int>) WITH hardened = true"),
            _ => "ALTER TABLE h.t DROP x".to_owned(),
        };
        let mut draft = Draft::after(&self.policy);
        draft.ddl(&text).expect(&text);
        self.begin_job(Job::SchemaChange, draft);
        if number.is_multiple_of(3) {
            self.planner.on_added(self.policy.definitions());
        }
    }

    pub(super) fn begin_move(&mut self, joining: Option<NodeId>, leaving: Option<NodeId>) {
        let member = joining.map(|node| (node, self.setup.policy.members()[&node].clone()));
        let mut draft = Draft::after(&self.policy).with_sites(self.racks(), false);
        draft.begin_move(member, leaving).expect("enough members remain");
        self.begin_job(Job::Move, draft);
    }

    fn racks(&self) -> Sites {
        let site = |node: NodeId| Site { data_centre: "a".to_owned(), rack: (node.0 % 3).to_string() };
        self.nodes().map(|node| (node, site(node))).collect()
    }

    /// Spreads the workload's keyspace over three racks, so that the policy lists its replicas from now on.
    pub(super) fn follow_racks(&mut self) {
        let mut draft = Draft::after(&self.policy).with_sites(self.racks(), true);
        let replication = format!("{{'class': 'NetworkTopologyStrategy', 'a': {}}}", self.options.replicas);
        draft.ddl(&format!("ALTER KEYSPACE h WITH replication = {replication}")).expect("enough members");
        draft.follow_definition("h").expect("no move is in progress");
        self.report.add("moves to racks", draft.begin_step().expect("enough members").into());
        self.begin_job(Job::Move, draft);
    }

    /// Ends any command that is running. The new policy includes that command's, and a move is finished afterwards.
    fn begin_job(&mut self, job: Job, draft: Draft) {
        self.save_policy(Arc::new(draft.sign(Setup::admin()).expect("a small policy")));
        self.administrator.stop();
        self.administrator.job = Some(job);
    }

    fn save_policy(&mut self, policy: Arc<Policy>) {
        self.signed_policies.push(policy.signed().clone());
        let before = std::mem::replace(&mut self.policy, policy);
        if before.moving().is_some() && self.policy.moving().is_none() {
            self.report.add("moves of hardened tables", 1);
            self.check_acknowledged("the end of a move");
        }
    }

    /// Begins a command that is due, or repeats an interrupted one.
    fn resume_administrator(&mut self) {
        let Administrator { job, resume_at, schema_changes, .. } = self.administrator;
        if self.options.table.is_none() || self.time < resume_at {
            return;
        }
        let may_change = self.has_faults && schema_changes < self.options.schema_changes;
        if may_change && job.is_none_or(|job| job == Job::Move) && self.rng.percent(5) {
            self.change_schema();
        } else if job.is_none() && self.policy.moving().is_some() {
            self.administrator.job = Some(Job::Move);
        }
        let Administrator { job: Some(job), rollout: None, .. } = self.administrator else { return };
        self.say(|world| format!("## the administrator publishes epoch {} for a {job:?}", world.policy.epoch()));
        let plan = Plan {
            trust: Setup::trust(self.options.mutant),
            nodes: self.nodes().collect(),
            ends_revocations: job == Job::Revocation,
            ends_move: job == Job::Move,
            seed: u128::from(self.unique()).to_be_bytes(),
        };
        self.administrator.rollout = Some(Rollout::new(Setup::admin(), Arc::clone(&self.policy), plan));
    }

    pub(super) fn poll_administrator(&mut self) {
        self.resume_administrator();
        let now = self.now(self.administrator.clock_error);
        let Some(rollout) = &mut self.administrator.rollout else { return };
        for command in rollout.poll(now) {
            match command {
                Command::Save(policy) => self.save_policy(policy),
                // The command is killed.
                Command::Ask(..) if self.has_faults && self.rng.below(200) == 0 => return self.interrupt("killed"),
                Command::Ask(id, node, request) => self.ask_for_administrator(id, node, request),
                Command::Published { policy, .. } => self.check_published(&policy),
                Command::Report(_) => {}
                Command::End(Ok(copied)) => self.finish_job(copied),
                Command::End(Err(why)) => self.interrupt(&why),
            }
        }
    }

    fn finish_job(&mut self, copied: u64) {
        self.say(|_| format!("## the administrator's command has succeeded, with {copied} writes countersigned"));
        self.administrator.stop();
        self.administrator.resume_at = self.time + self.rng.below(200 * MILLISECOND);
        match self.administrator.job.take().expect("a rollout has a job") {
            Job::Revocation => {
                self.report.add("revocations", 1);
                self.report.add("writes countersigned", copied);
                self.administrator.has_revoked = true;
            }
            Job::SchemaChange => {
                self.report.add("schema changes", 1);
                // Replicas would otherwise refuse all its lies as outdated.
                self.clients[LYING_CLIENT as usize - 1].verifier.update(Arc::clone(&self.policy));
            }
            Job::Move => {}
        }
    }

    fn interrupt(&mut self, why: &str) {
        self.say(|_| format!("## the administrator's command ends: {why}"));
        let is_revocation = self.administrator.job == Some(Job::Revocation);
        self.report.add(if is_revocation { "revocations interrupted" } else { "other commands interrupted" }, 1);
        self.administrator.stop();
        self.administrator.resume_at = self.time + self.rng.below(SECOND);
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

    /// The claim that `node` has `policy` and the rows of its move, by that node if it lies, or by a relay that lacks its key.
    pub(super) fn forged_attestation(&mut self, node: NodeId, nonce: &[u8], policy: &Policy) -> Option<Reply> {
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
        let received = policy.moving().map_or(0, |moving| moving.since);
        let digest = Attestation::digest_of(policy);
        let attestation = Attestation { epoch: policy.epoch(), digest, received, wall, version: 0 };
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

    /// Omits partitions, invents some, or both, and may claim that the page ends early or is the last.
    pub(super) fn lie_in_listing(&mut self, list: &ListKeys, mut page: KeysListed) -> KeysListed {
        if !self.rng.percent(self.adversary.intensity) {
            return page;
        }
        self.report.add("listings forged", 1);
        page.keys.retain(|_| self.rng.percent(30));
        if self.rng.percent(50) {
            self.report.add("listings with invented partitions", 1);
            page.keys.extend(invented(list, self.rng.next_u64()));
            page.keys.sort_unstable();
            page.keys.dedup();
        }
        page.keys.truncate([0, 1, 2, list.keys_max()][self.rng.index(4)].min(list.keys_max()));
        page.is_all = self.rng.percent(60);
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

    /// Describes the revocation or the schema change that has not ended.
    pub(super) fn unfinished_command(&self) -> Option<String> {
        let Administrator { has_revoked, job, .. } = &self.administrator;
        let is_done = *has_revoked == self.options.has(Misbehaviour::Revoked) && *job != Some(Job::SchemaChange);
        (!is_done).then(|| format!("the administrator's {job:?} does not end"))
    }
}
