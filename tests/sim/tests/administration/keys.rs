//! Replacing, renewing and revoking the keys of nodes, interrupted at every step, beside a liar that hides what it knows.
//!
//! The nodes' stores of identities are modelled here. The administrator's decisions and the hardened tables are real.

use super::script::{Cluster, LIAR, OTHER, assert_only_the_mutant_fails, encoded};
use auth::identity::Claims;
use auth::{Identity, IdentityRecord, NodeSecrets, PublicKeys, Role, Successors};
use protocol::{Bytes, NodeId};
use quorum::hardened::identity_report::{self, PREFIX, Report};
use quorum::hardened::{Command, CurrentKeys, Draft, IdentityReports, Member, Mutant, Progress, Survey, Trust};
use quorum::message::Reply;
use sim::hardened::Setup;
use std::collections::BTreeMap;
use std::sync::Arc;

const NODES: [u32; 4] = [0, 1, 2, 3];
const VALUE: u8 = 7;
const VALID_UNTIL: u64 = 4_000_000_000;

type Files = BTreeMap<NodeId, Result<Identity, String>>;

struct Scene {
    cluster: Cluster,
    trust: Trust,
    /// The node whose key is stolen.
    victim: NodeId,
    files: Files,
    /// What a backup of the administrator's folder has.
    first_files: Files,
    /// The key that each node has loaded, and the records that it has stored.
    nodes: Vec<(NodeSecrets, Successors)>,
    /// The requests that are left until the command is killed.
    budget: usize,
    /// The nodes that the command does not reach, and those that only lose the records that it sends.
    silent: Vec<u32>,
    deaf: Vec<u32>,
    /// Whether a policy has had the new key.
    has_replaced: bool,
    /// Whether a later one has had the stolen key.
    has_relapsed: bool,
}

fn new_secrets() -> &'static NodeSecrets {
    Setup::node_secrets(NodeId(7))
}

impl Scene {
    fn new(victim: u32, mutant: Option<Mutant>) -> Self {
        let mut cluster = Cluster::new(4, mutant);
        assert_eq!(cluster.write(OTHER, 1, 0, Some(VALUE)), Progress::Written);
        let trust = Setup::trust(mutant);
        let secrets = NODES.map(|id| Setup::node_secrets(NodeId(id)).clone());
        let mut scene = Self {
            cluster,
            trust,
            victim: NodeId(victim),
            files: Files::new(),
            first_files: Files::new(),
            nodes: secrets.iter().map(|of| (of.clone(), Successors::new(trust.admin, trust.cluster))).collect(),
            budget: usize::MAX,
            silent: Vec::new(),
            deaf: Vec::new(),
            has_replaced: false,
            has_relapsed: false,
        };
        for (id, secrets) in NODES.into_iter().zip(&secrets) {
            scene.write_file(secrets.claims(trust.cluster, id, Role::Node, 0, VALID_UNTIL, 1));
        }
        scene.first_files = scene.files.clone();
        scene
    }

    fn write_file(&mut self, claims: Claims) -> IdentityRecord {
        let record = Setup::admin().issue(claims).unwrap();
        let identity = record.verify_signature(&self.trust.admin, self.trust.cluster).unwrap();
        self.files.insert(NodeId(identity.id()), Ok(identity));
        record
    }

    /// Whether the next request reaches `node`. Fails if the command is killed.
    fn reaches(&mut self, node: u32) -> Result<bool, String> {
        self.budget = self.budget.checked_sub(1).ok_or("killed")?;
        Ok(!self.silent.contains(&node))
    }

    /// The liar admits to the records only until a policy has the new key.
    fn report(&mut self, node: u32, request: &[u8]) -> Vec<u8> {
        let (nonce, records) = request.strip_prefix(&PREFIX).unwrap().split_first_chunk().unwrap();
        let (secrets, stored) = &mut self.nodes[node as usize];
        if !self.deaf.contains(&node) {
            stored.learn(records);
        }
        let successors = if node == LIAR && self.has_replaced { Vec::new() } else { stored.encode() };
        let report = Report { successors: successors.into(), serials: BTreeMap::new(), has_policy: true };
        let signature = Bytes::copy_of(&secrets.sign(&report.message(nonce)));
        encoded(&identity_report::Reply::Ok((report, signature)))
    }

    fn ask_identities(&mut self, records: &[u8]) -> Result<IdentityReports, String> {
        let mut reports = IdentityReports::new(self.trust, [1; 16], self.files.clone());
        for node in NODES {
            if self.reaches(node)? {
                let reply = self.report(node, &reports.request(records));
                reports.on_reply(NodeId(node), Ok(&reply));
            }
        }
        Ok(reports)
    }

    fn fetch(&mut self) -> Result<CurrentKeys, String> {
        self.cluster.pass_seconds(1);
        let reports = self.ask_identities(&[])?;
        let mut survey = Survey::after(self.trust, [2; 16], Arc::clone(&self.cluster.policy));
        for node in NODES {
            if self.reaches(node)? {
                let reply = self.cluster.ask_on(1, NodeId(node), survey.request().to_vec());
                survey.on_reply(NodeId(node), reply.as_deref().map_err(String::clone));
            }
        }
        CurrentKeys::new(survey, reports)
    }

    fn publish(&mut self, draft: Draft) -> Result<(), String> {
        self.cluster.policy = Arc::new(draft.sign(Setup::admin())?);
        let is_new = self.cluster.policy.member_keys(self.victim) == Some(&new_secrets().public_keys());
        self.has_relapsed |= self.has_replaced && !is_new;
        self.has_replaced |= is_new;
        let Self { cluster, budget, silent, .. } = self;
        let lose = |_: &mut Cluster, command: &Command| {
            let Command::Ask(_, node, _) = command else { return None };
            let is_lost = *budget == 0 || silent.contains(&node.0);
            *budget = budget.saturating_sub(1);
            is_lost.then(|| Reply::Refused("lost".to_owned()))
        };
        cluster.roll_out(lose).map(drop)
    }

    /// Gives the victim its new files.
    fn deliver(&mut self, record: &IdentityRecord) {
        let index = self.victim.0 as usize;
        self.cluster.nodes[index].0.add_secrets(new_secrets().clone());
        self.nodes[index].0 = new_secrets().clone();
        self.nodes[index].1.learn(&record.encode());
    }

    /// Gives `records` to the nodes, and then to the policy.
    fn spread(&mut self, records: &[IdentityRecord]) -> Result<(), String> {
        self.ask_identities(&Vec::from_iter(records.iter().flat_map(IdentityRecord::encode)))?;
        let current = self.fetch()?;
        let mut draft = current.next_draft().unwrap();
        for record in records {
            current.take_in(&mut draft, record.claims())?;
        }
        self.publish(draft)
    }

    /// `keys replace`, with `--now` unless it `waits` for the node.
    fn replace(&mut self, waits: bool) -> Result<(), String> {
        let old = self.first_files[&self.victim].clone()?;
        let record = self.write_file(old.claims().with_keys(new_secrets()).unwrap());
        if waits {
            self.deliver(&record);
        }
        self.spread(&[record])
    }

    /// `keys renew`
    fn renew(&mut self) -> Result<(), String> {
        let reports = self.ask_identities(&[])?;
        let mut records = Vec::new();
        for node in NODES.map(NodeId) {
            records.push(self.write_file(reports.newest(node)?.claims().renewed(0, VALID_UNTIL + 1).unwrap()));
        }
        self.spread(&records)
    }

    /// `hardened revoke-node`
    fn revoke_node(&mut self) -> Result<(), String> {
        let mut draft = self.fetch()?.next_draft().unwrap();
        draft.set_member(self.victim, Member { until: 0, ..draft.members()[&self.victim].clone() })?;
        self.publish(draft)
    }

    /// `hardened renew-node`
    fn renew_node(&mut self) -> Result<(), String> {
        let current = self.fetch()?;
        let identity = current.reports.newest(self.victim)?;
        current.check_key(identity.claims())?;
        let mut draft = current.next_draft().unwrap();
        let keys = PublicKeys::from(identity.claims()).encode().into();
        draft.set_member(self.victim, Member { keys, until: VALID_UNTIL, ..draft.members()[&self.victim].clone() })?;
        self.publish(draft)
    }

    /// Runs the commands that put keys into a policy, from the first files and without the node `silent`.
    fn use_outdated_files(&mut self, silent: u32) {
        self.budget = usize::MAX;
        self.deaf.clear();
        self.silent = vec![silent];
        for command in [Self::renew_node, Self::renew] {
            self.files = self.first_files.clone();
            // A refusal is as good as the newest key.
            let _ = command(self);
        }
        self.silent.clear();
    }

    fn assert_no_wrong_read(&mut self) {
        // With the liar and a node whose key is not the policy's, a read may fail.
        if let Ok(value) = self.cluster.read(1) {
            assert_eq!(value, Some(VALUE));
        }
    }

    /// Repeats the commands without faults. Then the victim counts, with its new key.
    fn finish(&mut self) {
        self.replace(true).unwrap();
        self.renew_node().unwrap();
        assert!(self.has_replaced && !self.has_relapsed);
        self.cluster.pass_seconds(3);
        self.cluster.run_only(&[1, 2, 3]);
        assert_eq!(self.cluster.read(1), Ok(Some(VALUE)));
    }
}

/// Kills `commands` before each of their requests in turn.
fn interrupt_everywhere(victim: u32, commands: fn(&mut Scene) -> Result<(), String>) {
    for budget in 0.. {
        let mut scene = Scene::new(victim, None);
        scene.budget = budget;
        let outcome = commands(&mut scene);
        let was_killed = scene.budget == 0;
        scene.assert_no_wrong_read();
        scene.use_outdated_files(1 + budget as u32 % 3);
        assert!(!scene.has_relapsed, "after {budget} requests");
        scene.assert_no_wrong_read();
        scene.finish();
        if !was_killed {
            assert!(budget > 12);
            return outcome.unwrap();
        }
    }
}

#[test]
fn a_replacement_that_waits_for_its_node_survives_every_interruption() {
    interrupt_everywhere(3, |scene| scene.replace(true));
}

#[test]
fn the_replacement_of_the_key_of_a_liar_survives_every_interruption() {
    interrupt_everywhere(LIAR, |scene| scene.replace(false));
}

#[test]
fn a_revocation_and_a_replacement_survive_every_interruption() {
    interrupt_everywhere(3, |scene| {
        scene.revoke_node()?;
        scene.replace(false)?;
        assert!(scene.cluster.policy.is_revoked(scene.victim), "a new key does not end a revocation");
        Ok(())
    });
}

#[test]
fn a_renewal_after_a_replacement_survives_every_interruption() {
    interrupt_everywhere(3, |scene| {
        let budget = std::mem::replace(&mut scene.budget, usize::MAX);
        scene.replace(true).unwrap();
        scene.budget = budget;
        scene.renew()
    });
}

/// Only the liar and one correct node get the record. That node is silent when the old files are used.
#[test]
fn a_key_of_which_few_members_know_stays_out_of_the_policy() {
    assert_only_the_mutant_fails(Mutant::NewKeyUnconfirmed, |mutant| {
        let mut scene = Scene::new(LIAR, mutant);
        scene.deaf = vec![2, 3];
        let outcome = scene.replace(false);
        assert_eq!(outcome.is_ok(), mutant.is_some(), "{outcome:?}");
        scene.cluster.nodes[LIAR as usize].0.add_secrets(new_secrets().clone());
        scene.use_outdated_files(1);
        scene.has_relapsed
    });
}

/// The network loses the reports of the correct nodes, but not their attestations.
#[test]
fn the_files_count_only_after_the_members_have_reported() {
    assert_only_the_mutant_fails(Mutant::IdentityFilesTrusted, |mutant| {
        let mut scene = Scene::new(3, mutant);
        scene.replace(true).unwrap();
        scene.files = scene.first_files.clone();
        let survey = scene.fetch().unwrap().survey;
        scene.silent = vec![1, 2, 3];
        let current = CurrentKeys::new(survey, scene.ask_identities(&[]).unwrap()).unwrap();
        current.check_key(current.reports.newest(scene.victim).unwrap().claims()).is_ok()
    });
}
