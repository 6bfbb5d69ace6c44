//! Real nodes on a network without delay. Node 0 lies: it stores and lists nothing, unless a test gives it rows.

use crate::changes::change;
use protocol::message::{KeysListed, ListKeys};
use protocol::{Bytes, Entry, Key, Micros, NodeId, NodeSet, Now, TableId};
use quorum::hardened::envelope::envelopes;
use quorum::hardened::{Command, Draft, Mutant, Operation, Options, Plan, Policy, Progress, Rollout, Verifier};
use quorum::message::{Message, Reply, Request, Write};
use quorum::{Done, Effect, Input, Node, Outcome, Query, Submission};
use sim::hardened::{Setup, Store};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

pub(super) const START: u64 = 1_800_000_000_000_000;
pub(super) const LIAR: u32 = 0;

/// The client that the tests revoke, and one that stays.
pub(super) const REVOKED: u32 = 4;
pub(super) const OTHER: u32 = 1;

const ROW: &[u8] = b"row";

pub(super) fn assert_only_the_mutant_fails(mutant: Mutant, fails: fn(Option<Mutant>) -> bool) {
    assert!(fails(Some(mutant)), "the test passes with {mutant:?}");
    assert!(!fails(None), "the test fails without {mutant:?}");
}

pub(super) fn encoded(value: &impl serde::Serialize) -> Vec<u8> {
    let mut out = Vec::new();
    quorum::encode(value, &mut out);
    out
}

pub(super) struct Cluster {
    setup: Setup,
    /// The last that was signed.
    pub(super) policy: Arc<Policy>,
    pub(super) nodes: Vec<(Node, Store)>,
    pub(super) now: Now,
    mutant: Option<Mutant>,
    up: NodeSet,
    /// Whether nodes get the policy from their peers.
    pub(super) gossips: bool,
    /// What the liar lists.
    pub(super) liar_lists: fn(&ListKeys) -> KeysListed,
    /// By holder, target and number.
    pub(super) hints: BTreeMap<(NodeId, NodeId, u64), Bytes>,
    serial: u64,
}

impl Cluster {
    pub(super) fn new(nodes: u32, mutant: Option<Mutant>) -> Self {
        let setup = Setup::new(nodes as usize, 4, Options::default());
        let start = |id| {
            let mut node = Node::new(setup.config(NodeId(id)), Some(setup.policy.signed())).unwrap();
            node.set_mutant(mutant);
            (node, Store::default())
        };
        let mut cluster = Self {
            policy: Arc::clone(&setup.policy),
            nodes: (0..nodes).map(start).collect(),
            setup,
            now: Now { mono: Micros(0), wall: Micros(START) },
            mutant,
            up: NodeSet::new(),
            gossips: true,
            liar_lists: |_| KeysListed { keys: Vec::new(), is_all: true },
            hints: BTreeMap::new(),
            serial: 0,
        };
        cluster.run_only(&Vec::from_iter(0..nodes));
        cluster
    }

    pub(super) fn run_only(&mut self, nodes: &[u32]) {
        self.up = nodes.iter().copied().map(NodeId).collect();
        for node in self.up.clone().iter() {
            self.step(node, Input::Live(self.up.iter().filter(|peer| *peer != node).collect()));
        }
    }

    pub(super) fn pass_seconds(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.now = Now { mono: self.now.mono + Micros::from_secs(1), wall: self.now.wall + Micros::from_secs(1) };
            for node in self.up.clone().iter() {
                self.step(node, Input::Tick);
            }
        }
    }

    /// Runs until the nodes are idle, and returns the reply to a submission.
    pub(super) fn step(&mut self, node: NodeId, input: Input) -> Option<Vec<u8>> {
        let mut inputs = VecDeque::from([(node, input)]);
        let mut reply = None;
        while let Some((node, input)) = inputs.pop_front() {
            let mut effects = Vec::new();
            if self.up.contains(node) {
                self.nodes[node.0 as usize].0.step(self.now, input, &mut effects);
            }
            for effect in effects {
                match effect {
                    Effect::Send(_, Message::Policy(_)) if !self.gossips => {}
                    Effect::Send(to, message) => {
                        inputs.extend(to.iter().map(|to| (to, Input::Message(node, message.clone()))))
                    }
                    Effect::Answer(_, Outcome::Relayed(bytes)) => reply = Some(bytes),
                    effect => inputs.extend(self.perform(node, effect).map(|input| (node, input))),
                }
            }
        }
        reply
    }

    fn perform(&mut self, node: NodeId, effect: Effect) -> Option<Input> {
        let store = &mut self.nodes[node.0 as usize].1;
        let wall = self.now.wall;
        match effect {
            Effect::Write(ticket, key, entries) => {
                store.write(&key, if node.0 == LIAR { &[] } else { &entries });
                return Some(Input::Done(ticket, Done::Stored));
            }
            Effect::Read(ticket, key, query) => {
                return Some(Input::Done(ticket, Done::Read(store.read(&key, &query, wall))));
            }
            Effect::List(ticket, list) => {
                let keys = if node.0 == LIAR { (self.liar_lists)(&list) } else { store.list(&list) };
                return Some(Input::Done(ticket, Done::Listed(keys)));
            }
            Effect::Scan(ticket, table, fetch) => {
                return Some(Input::Done(ticket, Done::Scanned(store.scan(table, &fetch, 100, wall))));
            }
            Effect::Audit(ticket, audit) => return Some(Input::Done(ticket, Done::Audited(audit.run()))),
            Effect::LoadHints(to) => {
                let hints = self.hints.range((node, to, 0)..=(node, to, u64::MAX));
                return Some(Input::Hints(to, hints.map(|((.., number), hint)| (*number, hint.clone())).collect()));
            }
            Effect::SavePolicy(policy) => store.follow(&policy),
            Effect::SaveHint(to, hint) => {
                self.serial += 1;
                self.hints.insert((node, to, self.serial), hint.into());
            }
            Effect::DropHints(to, numbers) => {
                for number in numbers {
                    self.hints.remove(&(node, to, number));
                }
            }
            _ => {}
        }
        None
    }

    pub(super) fn ask_on(&mut self, connection: u64, node: NodeId, request: Vec<u8>) -> Result<Vec<u8>, String> {
        let submission = Submission::Relay { request, is_operator: false, connection };
        self.step(node, Input::Submit(1, submission)).ok_or_else(|| "no reply".to_owned())
    }

    pub(super) fn ask(&mut self, connection: u64, node: u32, request: &Request) -> Reply {
        quorum::decode(&self.ask_on(connection, NodeId(node), encoded(request)).unwrap()).unwrap()
    }

    pub(super) fn repair(&mut self, node: u32) {
        let request = encoded(&Request::Repair(Vec::new()));
        self.step(NodeId(node), Input::Submit(1, Submission::Relay { request, is_operator: true, connection: 0 }));
    }

    pub(super) fn table(&self) -> TableId {
        self.policy.definitions().table("h", "t").unwrap().id
    }

    pub(super) fn key(&self, partition: u8) -> Key {
        Key::new(4, self.table(), &[partition])
    }

    pub(super) fn client(&self, id: u32) -> Verifier {
        let mut client = self.setup.verifier(id);
        client.update(Arc::clone(&self.policy));
        client.crypto.set_mutant(self.mutant);
        client
    }

    /// A write of `value` at `age` microseconds before the start, or a deletion of the partition.
    pub(super) fn signed(&self, client: u32, partition: u8, age: u64, value: Option<u8>) -> Vec<Entry> {
        let timestamp = (START - age).cast_signed();
        let change = change(ROW, timestamp, value);
        let mut client = self.client(client);
        let unsigned = client.prepare(&self.key(partition), change).unwrap();
        client.sign(&[unsigned], 1).remove(0)
    }

    /// The liar passes a write on to `node`.
    pub(super) fn relay(&mut self, node: u32, partition: u8, entries: &[Entry]) {
        let write = Write { key: self.key(partition), entries: entries.to_vec(), is_relayed: true, auth: None };
        self.step(NodeId(node), Input::Message(NodeId(LIAR), Message::Write { id: 0, write }));
    }

    fn drive(&mut self, client: &mut Verifier, mut operation: Operation) -> Progress {
        loop {
            let attempt = client.attempt(self.now, &mut operation);
            let reply = self.ask_on(0, attempt.proxy, attempt.request);
            match client.on_reply(self.now, &mut operation, reply.as_deref().map_err(String::clone)) {
                Progress::Continue => {}
                progress => return progress,
            }
        }
    }

    pub(super) fn write(&mut self, client: u32, partition: u8, age: u64, value: Option<u8>) -> Progress {
        let entries = self.signed(client, partition, age, value);
        let mut client = self.client(client);
        let operation = client.write(self.now, &self.key(partition), entries).unwrap();
        self.drive(&mut client, operation)
    }

    /// The verified value. Fails if the running nodes give none.
    pub(super) fn read(&mut self, partition: u8) -> Result<Option<u8>, Progress> {
        self.serial += 1;
        let mut client = self.client(OTHER);
        let nonce = u128::from(self.serial).to_be_bytes();
        let operation = client.read(self.now, &self.key(partition), Query::of_name(ROW), nonce, false).unwrap();
        let answer = match self.drive(&mut client, operation) {
            Progress::Found(answer, _) => answer,
            progress => return Err(progress),
        };
        let writes = answer.entries.iter().flat_map(|(_, value)| envelopes(value)).map(|of| of.open().unwrap());
        Ok(writes.max_by_key(|write| write.timestamp).and_then(|write| Some(write.cells().next()?.value?[0])))
    }

    pub(super) fn sign(&mut self, change: impl FnOnce(&mut Draft)) {
        let mut draft = Draft::after(&self.policy);
        change(&mut draft);
        self.policy = Arc::new(draft.sign(Setup::admin()).unwrap());
    }

    pub(super) fn freeze(&mut self) {
        self.sign(|draft| draft.freeze(&format!("client{REVOKED}"), None, Setup::admin()).unwrap());
    }

    /// Runs the administrator's command on a clock that is five minutes slow. `hook` may answer its requests instead of
    /// the nodes, and also sees its other commands.
    pub(super) fn roll_out(
        &mut self,
        mut hook: impl FnMut(&mut Self, &Command) -> Option<Reply>,
    ) -> Result<u64, String> {
        self.serial += 1;
        let plan = Plan {
            trust: Setup::trust(self.mutant),
            nodes: NodeSet::new(),
            ends_revocations: true,
            ends_move: true,
            seed: u128::from(self.serial).to_be_bytes(),
        };
        let mut rollout = Rollout::new(Setup::admin(), Arc::clone(&self.policy), plan);
        loop {
            let now = Now { wall: self.now.wall - Micros::from_secs(300), ..self.now };
            let commands = rollout.poll(now);
            if commands.is_empty() {
                self.pass_seconds(1);
            }
            for command in commands {
                let forged = hook(self, &command);
                match command {
                    Command::Save(policy) => self.policy = policy,
                    Command::Ask(id, node, request) => {
                        let reply = forged.map_or_else(|| self.ask_on(1, node, request), |reply| Ok(encoded(&reply)));
                        rollout.on_reply(now, id, reply.as_deref().map_err(String::clone));
                    }
                    Command::End(result) => return result,
                    Command::Published { .. } | Command::Report(_) => {}
                }
            }
        }
    }
}
