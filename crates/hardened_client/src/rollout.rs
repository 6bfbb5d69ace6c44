//! The administrator's part in a change: publishes a signed policy, and ends the revocation or move that it begins.
//!
//! Every decision rests on signed attestations or on a quorum's statements. The host only carries requests and saves
//! policies. An interrupted rollout is continued by one of the last saved policy.

use super::countersign::Countersigning;
use super::{CheckedClock, Draft, Survey, Trust};
use auth::{AdminSecret, ClientKey};
use protocol::{Micros, NodeId, NodeSet, Now, invariant};
use quorum_protocol::hardened::{CUSTODIAN, Mutant, Policy};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A revocation fails once no read or write has ended for this long.
const STALL_MAX: Micros = Micros::from_secs(30);

/// The pause between two surveys of a move, and between two reports of progress.
const POLL_PERIOD: Micros = Micros::from_millis(250);
const REPORT_PERIOD: Micros = Micros::from_secs(5);

/// What a rollout is to do.
#[derive(Clone, Debug)]
pub struct Plan {
    /// How it judges replies.
    pub trust: Trust,
    /// The nodes that get the policy besides its members.
    pub nodes: NodeSet,
    /// Whether it ends the revocations in progress.
    pub ends_revocations: bool,
    /// Whether it ends the move in progress, and goes on until every listed group is where its definition says.
    pub ends_move: bool,
    /// Unpredictable bytes, from which the nonces are derived.
    pub seed: [u8; 16],
}

/// Something for the host to do, in order.
#[derive(Debug)]
pub enum Command {
    /// Make the policy durable. A policy that some node has must never be followed by another with its epoch.
    Save(Arc<Policy>),
    /// Send a request to a node, and pass its reply or failure with this id to [`Rollout::on_reply`].
    Ask(u64, NodeId, Vec<u8>),
    /// The policy is in force.
    Published {
        /// The policy.
        policy: Arc<Policy>,
        /// The nodes that lack it, with the reason.
        lacking: BTreeMap<NodeId, String>,
        /// How many nodes have it.
        holders: usize,
    },
    /// Tell the user what the rollout waits for.
    Report(String),
    /// The rollout has ended, with the number of countersigned writes. It takes no further input.
    End(Result<u64, String>),
}

/// The commands of one step, and the source of ids and nonces.
pub(super) struct Requests {
    seed: [u8; 16],
    serial: u64,
    out: Vec<Command>,
}

impl Requests {
    pub(super) fn ask(&mut self, node: NodeId, request: Vec<u8>) -> u64 {
        self.serial += 1;
        self.out.push(Command::Ask(self.serial, node, request));
        self.serial
    }

    pub(super) fn nonce(&mut self) -> [u8; 16] {
        self.serial += 1;
        let hash = Sha256::new_with_prefix(self.seed).chain_update(self.serial.to_be_bytes()).finalize();
        hash[..16].try_into().expect("a hash has 32 bytes")
    }
}

/// A survey with its unanswered requests.
struct Round {
    survey: Survey,
    asked: BTreeMap<u64, NodeId>,
    began: Now,
}

enum Stage {
    Unpublished,
    Publishing(Box<Round>),
    Countersigning(Box<Countersigning>),
    /// Waits until this time to survey the move.
    Moving(Micros),
    SurveyingMove(Box<Round>),
    Ended,
}

/// The state machine.
pub struct Rollout<'a> {
    admin: &'a AdminSecret,
    plan: Plan,
    policy: Arc<Policy>,
    stage: Stage,
    requests: Requests,
    clock: CheckedClock,
    /// The members that have attested to their rows for the move.
    filled: NodeSet,
    copied: u64,
    report_at: Micros,
}

impl<'a> Rollout<'a> {
    /// Begins with [`Self::poll`].
    pub fn new(admin: &'a AdminSecret, policy: Arc<Policy>, plan: Plan) -> Self {
        Self {
            admin,
            requests: Requests { seed: plan.seed, serial: 0, out: Vec::new() },
            plan,
            policy,
            stage: Stage::Unpublished,
            clock: CheckedClock::default(),
            filled: NodeSet::new(),
            copied: 0,
            report_at: Micros(0),
        }
    }

    /// The next commands. Call it after replies, and every 100 ms or so.
    pub fn poll(&mut self, local: Now) -> Vec<Command> {
        if let Err(why) = self.advance(local) {
            self.end(Err(why));
        }
        std::mem::take(&mut self.requests.out)
    }

    /// Takes the reply to a [`Command::Ask`], or the reason why there is none.
    pub fn on_reply(&mut self, local: Now, id: u64, reply: Result<&[u8], String>) {
        match &mut self.stage {
            Stage::Publishing(round) | Stage::SurveyingMove(round) => {
                if let Some(node) = round.asked.remove(&id) {
                    round.survey.on_reply(node, reply);
                }
            }
            Stage::Countersigning(pass) => {
                if let Err(refusal) = pass.on_reply(self.clock.now(local), (id, reply), &mut self.requests) {
                    self.end(Err(unfinished(&refusal)));
                }
            }
            Stage::Unpublished | Stage::Moving(_) | Stage::Ended => {}
        }
    }

    fn end(&mut self, result: Result<u64, String>) {
        self.stage = Stage::Ended;
        self.requests.out.push(Command::End(result));
    }

    fn round(&mut self, began: Now, survey: Survey, nodes: &NodeSet) -> Box<Round> {
        let asked = nodes.iter().map(|node| (self.requests.ask(node, survey.request().to_vec()), node)).collect();
        Box::new(Round { survey, asked, began })
    }

    fn all_nodes(&self) -> NodeSet {
        self.plan.nodes.union(&self.policy.members().keys().copied().collect())
    }

    /// The members that stay, are not revoked, and may lack rows for the move.
    fn unfilled(&self) -> NodeSet {
        let leaving = self.policy.moving().and_then(|moving| moving.leaving);
        let staying = self.policy.members().keys().copied().filter(|node| Some(*node) != leaving);
        staying.filter(|node| !self.policy.is_revoked(*node) && !self.filled.contains(*node)).collect()
    }

    fn advance(&mut self, local: Now) -> Result<(), String> {
        match std::mem::replace(&mut self.stage, Stage::Ended) {
            Stage::Unpublished => self.publish(local),
            Stage::Publishing(round) if round.asked.is_empty() => self.on_published(local, &round)?,
            Stage::Countersigning(pass) => self.countersign(local, pass)?,
            Stage::Moving(at) if at <= local.mono => {
                let survey = Survey::after(self.plan.trust, self.requests.nonce(), Arc::clone(&self.policy));
                self.stage = Stage::SurveyingMove(self.round(local, survey, &self.unfilled()));
            }
            Stage::SurveyingMove(round) if round.asked.is_empty() => self.on_move_surveyed(local, &round.survey)?,
            waiting => self.stage = waiting,
        }
        Ok(())
    }

    fn publish(&mut self, local: Now) {
        self.requests.out.push(Command::Save(Arc::clone(&self.policy)));
        let survey = Survey::offering(self.plan.trust, self.requests.nonce(), &self.policy);
        self.stage = Stage::Publishing(self.round(local, survey, &self.all_nodes()));
    }

    fn publish_next(&mut self, local: Now, change: fn(&mut Draft)) -> Result<(), String> {
        let mut draft = Draft::after(&self.policy);
        change(&mut draft);
        self.policy = Arc::new(draft.sign(self.admin)?);
        self.publish(local);
        Ok(())
    }

    fn on_published(&mut self, local: Now, Round { survey, began, .. }: &Round) -> Result<(), String> {
        let is_unchecked = self.plan.trust.has(Mutant::PublishedAtOnce);
        let published = if is_unchecked { Ok(()) } else { survey.check_published(&self.policy) };
        published.map_err(|why| {
            format!("the change is signed but may not be in force; run `accordd hardened publish`: {why}")
        })?;
        let nodes = self.all_nodes();
        let lacking: BTreeMap<NodeId, String> =
            nodes.iter().filter_map(|node| Some((node, survey.check_holds(node, &self.policy).err()?))).collect();
        self.requests.out.push(Command::Published {
            policy: Arc::clone(&self.policy),
            holders: nodes.len() - lacking.len(),
            lacking,
        });
        self.clock.check((*began, local), survey.time());
        if self.plan.ends_revocations && self.policy.has_frozen() {
            let Trust { cluster, admin, mutant, .. } = self.plan.trust;
            let key = ClientKey { cluster, id: CUSTODIAN, admin, secrets: self.admin.client_secrets(cluster) };
            let mut pass = Countersigning::new(local, &key, &self.policy)?;
            pass.set_mutant(mutant);
            self.report_at = local.mono + REPORT_PERIOD;
            return self.countersign(local, Box::new(pass));
        }
        if !self.plan.ends_move {
            self.end(Ok(self.copied));
        } else if self.policy.moving().is_some() {
            self.filled = NodeSet::new();
            self.stage = Stage::Moving(local.mono);
        } else {
            self.take_next_step(local)?;
        }
        Ok(())
    }

    fn take_next_step(&mut self, local: Now) -> Result<(), String> {
        let mut draft = Draft::after(&self.policy);
        if draft.begin_step()? {
            self.policy = Arc::new(draft.sign(self.admin)?);
            self.publish(local);
        } else {
            self.end(Ok(self.copied));
        }
        Ok(())
    }

    fn countersign(&mut self, local: Now, mut pass: Box<Countersigning>) -> Result<(), String> {
        if pass.is_done() || self.plan.trust.has(Mutant::CountersignSkipped) {
            self.copied = pass.copied;
            return self.publish_next(local, Draft::end_revocations);
        }
        if local.mono > pass.advanced_at + STALL_MAX {
            return Err(unfinished(&pass.trouble));
        }
        pass.advance(self.clock.now(local), &mut self.requests).map_err(|refusal| unfinished(&refusal))?;
        self.report(local, || format!("countersigned {} writes so far", pass.copied));
        self.stage = Stage::Countersigning(pass);
        Ok(())
    }

    fn on_move_surveyed(&mut self, local: Now, survey: &Survey) -> Result<(), String> {
        let since = self.policy.moving().map_or(0, |moving| moving.since);
        invariant!(since > 0, "a node that has no move attests zero");
        let mut failures = String::new();
        for node in self.unfilled().iter() {
            match survey.attestation(node) {
                Ok(attestation) if attestation.received == since => _ = self.filled.insert(node),
                Ok(_) => {}
                Err(why) => failures += &format!("\n  node {} does not answer: {why}", node.0),
            }
        }
        let unfilled = Vec::from_iter(self.unfilled().iter().map(|node| node.0));
        if unfilled.is_empty() || self.plan.trust.has(Mutant::MoveEndsUnfilled) {
            return self.publish_next(local, Draft::end_move);
        }
        self.report(local, || format!("waiting for nodes {unfilled:?} to fetch and verify their rows{failures}"));
        self.stage = Stage::Moving(local.mono + POLL_PERIOD);
        Ok(())
    }

    fn report(&mut self, local: Now, text: impl FnOnce() -> String) {
        if self.report_at <= local.mono {
            self.report_at = local.mono + REPORT_PERIOD;
            self.requests.out.push(Command::Report(text()));
        }
    }
}

fn unfinished(why: &dyn std::fmt::Display) -> String {
    format!("the key can no longer write, but its revocation has not ended; run `accordd hardened publish`: {why}")
}
