//! One replica with two slices and a backlog, whose verifications end only when the test says so.

use crate::changes::change;
use protocol::{Bytes, Entry, Key, Micros, NodeId, Now};
use quorum::hardened::envelope::{Envelope, entry, envelopes};
use quorum::hardened::{Draft, Mode, Mutant, Options, Verifier};
use quorum::message::{Form, Message, Read, Request, Response, Status};
use quorum::{Answer, Backlog, Culprit, Done, Effect, Input, Node, Query, Ready, Replay, Slices, Submission};
use sim::hardened::{Setup, Store};
use std::collections::VecDeque;

const NOW: Now = Now { mono: Micros(0), wall: Micros(1_800_000_000_000_000) };
const ROW: &[u8] = b"row";
const PROXY: NodeId = NodeId(1);
const CLIENT: u32 = 1;

fn machines(setup: &Setup, mutant: Option<Mutant>) -> Vec<Node> {
    let mut node = Node::new(setup.config(NodeId(0)), Some(setup.policy.signed())).unwrap();
    node.set_mutant(mutant);
    node.split(Slices::new(2), None)
}

struct Replica {
    setup: Setup,
    machines: Vec<Node>,
    backlog: Backlog<Effect>,
    rows: Store,
    journal: Vec<Vec<Entry>>,
    responses: Vec<Response>,
    accused: Vec<Culprit>,
    client: Verifier,
    /// A partition of the second slice.
    key: Key,
}

impl Replica {
    fn new(mode: Mode, mutant: Option<Mutant>) -> Self {
        let setup = Setup::new(4, 4, Options { mode, ..Options::default() });
        let machines = machines(&setup, mutant);
        let table = setup.policy.definitions().table("h", "t").unwrap().id;
        let mut keys = (0..=u8::MAX).map(|byte| Key::new(4, table, &[byte]));
        Self {
            backlog: machines[0].backlog(),
            machines,
            rows: Store::default(),
            journal: Vec::new(),
            responses: Vec::new(),
            accused: Vec::new(),
            client: setup.verifier(CLIENT),
            key: keys.find(|key| Slices::new(2).of_key(key) == 1).unwrap(),
            setup,
        }
    }

    fn step(&mut self, input: Input) {
        let mut inputs = VecDeque::new();
        Slices::new(2).distribute(input, |slice, input| inputs.push_back((slice, input)));
        while let Some((slice, input)) = inputs.pop_front() {
            let mut effects = Vec::new();
            self.machines[slice].step(NOW, input, &mut effects);
            for effect in effects {
                match effect {
                    Effect::Write(ticket, key, entries) => {
                        let sealed = self.machines[slice].sealed(ticket);
                        if sealed.as_ref().is_none_or(|sealed| sealed.is_trusted) {
                            self.journal.push(entries.clone());
                            inputs.push_back((slice, Input::Done(ticket, Done::Stored)));
                        }
                        let ready = self.backlog.write(ticket, key, entries, sealed);
                        self.perform(ready);
                    }
                    Effect::Read(..) => {
                        let ready = self.backlog.read(Some(self.key.routing.token), effect);
                        self.perform(ready);
                    }
                    Effect::Sign(signing) => inputs.push_back((slice, signing.run())),
                    Effect::Pass(to, internal) => inputs.push_back((to, Input::Internal(internal))),
                    Effect::Send(_, Message::Response { response, .. }) => self.responses.push(response),
                    Effect::Accuse(evidence) => self.accused.push(evidence.culprit),
                    Effect::Retain { .. } => {}
                    other => panic!("{other:?}"),
                }
            }
        }
    }

    fn perform(&mut self, ready: impl IntoIterator<Item = Ready<Effect>>) {
        for ready in ready {
            match ready {
                Ready::Merge(key, entries) => self.rows.write(&key, &entries),
                Ready::Write(ticket, key, entries) => {
                    self.rows.write(&key, &entries);
                    self.journal.push(entries);
                    self.step(Input::Done(ticket, Done::Stored));
                }
                Ready::Forged(forgery) => self.step(Input::Forged(forgery)),
                Ready::Start(Effect::Read(ticket, key, query)) => {
                    self.step(Input::Done(ticket, Done::Read(self.rows.read(&key, &query, NOW.wall))));
                }
                Ready::Start(other) => panic!("{other:?}"),
            }
        }
    }

    fn verify(&mut self) {
        while let Some(verification) = self.backlog.verification() {
            let ready = self.backlog.on_verified(verification.run());
            self.perform(ready);
        }
    }

    /// A write of `value` to the row, or a deletion of the partition, at `age` microseconds before now.
    fn signed(&mut self, age: u64, value: Option<u8>) -> Vec<Entry> {
        let timestamp = (NOW.wall.0 - age).cast_signed();
        let change = change(ROW, timestamp, value);
        let unsigned = self.client.prepare(&self.key, change).unwrap();
        self.client.sign(&[unsigned], 1).remove(0)
    }

    fn forged(&mut self, age: u64, value: Option<u8>) -> Vec<Entry> {
        let (name, signed) = self.signed(age, value).remove(0);
        let write = envelopes(&signed).next().unwrap();
        let mut proof = write.proof.to_vec();
        *proof.last_mut().unwrap() ^= 1;
        vec![(name, entry([Envelope { proof: &proof, ..write }].into_iter()).unwrap())]
    }

    /// Sends `entries` with valid MACs, and returns what the replica says before it verifies anything.
    fn write(&mut self, entries: Vec<Entry>) -> Option<Status> {
        let mut operation = self.client.write(NOW, &self.key, entries).unwrap();
        let request = quorum::decode(&self.client.attempt(NOW, &mut operation).request);
        let Some(Request::Write { write, .. }) = request else { panic!("{request:?}") };
        self.step(Input::Message(PROXY, Message::Write { id: 0, write }));
        self.status()
    }

    fn status(&mut self) -> Option<Status> {
        self.responses.pop().map(|response| response.statement.status)
    }

    /// Sends a read, lets the verifications end, and returns the value of the row.
    fn read(&mut self) -> Option<u8> {
        let query = Query::of_name(ROW);
        let read = Read { key: self.key.clone(), query: query.encode(), nonce: Bytes::default(), auth: None };
        self.step(Input::Message(PROXY, Message::Read { id: 0, read, form: Form::Full }));
        self.verify();
        let answer = Answer::decode(self.key.table, &query, &self.responses.pop().unwrap().data.unwrap()).unwrap();
        let (_, row) = answer.entries.iter().find(|(name, _)| **name == *ROW)?;
        Some(envelopes(row).next()?.open()?.cells().next()?.value?[0])
    }

    fn restart(&mut self) {
        let policy = &self.setup.policy;
        let mut replay = Replay::new(policy, None);
        self.machines = machines(&self.setup, None);
        self.backlog = self.machines[0].backlog();
        self.rows = Store::default();
        for entries in self.journal.iter().filter(|entries| replay.keeps(policy, &self.key, entries)) {
            self.rows.write(&self.key, entries);
        }
    }
}

#[test]
fn a_write_with_valid_macs_and_a_wrong_signature_displaces_nothing() {
    for (mutant, value) in
        [None, Some(Mutant::ForgedWriteMerged)].into_iter().flat_map(|of| [(of, Some(2)), (of, None)])
    {
        let mut replica = Replica::new(Mode::FullSym, mutant);
        for entries in [replica.signed(9, Some(1)), replica.forged(5, value)] {
            assert_eq!(replica.write(entries), Some(Status::Ok));
        }
        assert_eq!(replica.read(), if mutant.is_some() { value } else { Some(1) });
        assert_eq!(replica.accused == [Culprit::Client(CLIENT)], mutant.is_none());
        replica.restart();
        assert_eq!(replica.read(), Some(1));
    }
}

#[test]
fn a_read_and_a_restart_see_an_acknowledged_write_that_is_yet_to_be_verified() {
    for (mutant, expected) in [(None, Some(1)), (Some(Mutant::ReadOvertakesWrite), None)] {
        let mut replica = Replica::new(Mode::FullSym, mutant);
        let entries = replica.signed(9, Some(1));
        assert_eq!(replica.write(entries), Some(Status::Ok));
        assert_eq!(replica.read(), expected);
        let entries = replica.signed(5, Some(2));
        assert_eq!(replica.write(entries), Some(Status::Ok));
        replica.restart();
        assert_eq!(replica.read(), Some(2));
    }
}

#[test]
fn other_modes_answer_a_write_only_after_its_verification() {
    for mode in [Mode::HalfSym, Mode::PublicKey] {
        let mut replica = Replica::new(mode, None);
        for (entries, status) in
            [(replica.signed(9, Some(1)), Status::Ok), (replica.forged(5, Some(2)), Status::Invalid)]
        {
            assert_eq!(replica.write(entries), None);
            replica.verify();
            assert_eq!(replica.status(), Some(status));
        }
        assert_eq!(replica.journal.len(), 1);
        assert_eq!(replica.read(), Some(1));
    }
}

#[test]
fn a_client_that_keeps_forging_is_refused() {
    let mut replica = Replica::new(Mode::FullSym, None);
    let forged = replica.forged(5, Some(2));
    let mut statuses = Vec::new();
    for _ in 0..11 {
        statuses.extend(replica.write(forged.clone()));
        replica.verify();
    }
    assert_eq!(statuses, [&[Status::Ok; 10][..], &[Status::Busy]].concat());
}

#[test]
fn a_growing_backlog_slows_writes_and_then_refuses_them() {
    let mut replica = Replica::new(Mode::FullSym, None);
    let entries = replica.signed(9, Some(1));
    let mut states = vec![(false, false)];
    while !replica.backlog.is_full() {
        assert_eq!(replica.write(entries.clone()), Some(Status::Ok));
        states.push((replica.backlog.is_behind(), replica.backlog.is_full()));
        states.dedup();
    }
    assert_eq!(states, [(false, false), (true, false), (true, true)]);
    replica.verify();
    assert!(replica.backlog.is_empty() && !replica.backlog.is_behind());
}

#[test]
fn a_policy_is_stored_and_passed_to_every_slice_before_it_is_attested() {
    for (mutant, expected) in
        [(None, ["store", "pass", "attest"]), (Some(Mutant::ViewSharedLate), ["store", "attest", "pass"])]
    {
        let setup = Setup::new(4, 4, Options::default());
        let mut machines = machines(&setup, mutant);
        let next = Draft::after(&setup.policy).sign(Setup::admin()).unwrap();
        let mut request = Vec::new();
        quorum::encode(
            &Request::Attest { nonce: Bytes::default(), above: 0, offered: Some(next.signed().clone()) },
            &mut request,
        );
        let mut effects = Vec::new();
        machines[0].step(
            NOW,
            Input::Submit(0, Submission::Relay { request, is_operator: false, connection: 0 }),
            &mut effects,
        );
        let mut order = Vec::new();
        for effect in effects {
            match effect {
                Effect::SavePolicy(_) => order.push("store"),
                Effect::Pass(slice, view) => {
                    machines[slice].step(NOW, Input::Internal(view), &mut Vec::new());
                    order.push("pass");
                }
                Effect::Answer(..) => order.push("attest"),
                _ => {}
            }
        }
        assert_eq!(order, expected);
        assert_eq!(machines[1].policy().unwrap().epoch(), next.epoch());
    }
}

#[test]
fn drawn_runs_find_the_bugs_of_the_backlog() {
    use sim::hardened::{Check, Convergence, Misbehaviour, run};
    let options = |seed, mutant| sim::hardened::Options {
        table: Some(Options::default()),
        misbehaviours: vec![Misbehaviour::WrongSignature],
        convergence: Convergence::Repair,
        has_faults: true,
        disk_losses: 0,
        moves: 0,
        operations: 400,
        mutant,
        ..sim::hardened::Options::of_seed(seed, Some(4))
    };
    let mut sum = sim::hardened::Report::default();
    for seed in 0..4 {
        sum.merge(run(&options(seed, None)));
    }
    assert_eq!(sum.violations, []);
    let paths = ["forged writes dropped", "reads behind a verification", "requests served by further workers"];
    for path in paths.into_iter().chain(["background verifications", "clients caught"]) {
        assert!(sum.count(path) > 0, "{path}: {sum}");
    }
    for (mutant, check) in
        [(Mutant::ForgedWriteMerged, Check::Authenticity), (Mutant::ReadOvertakesWrite, Check::Freshness)]
    {
        let first = (0..30).step_by(3).flat_map(|seed| run(&options(seed, Some(mutant))).violations).next();
        assert_eq!(first.map(|violation| violation.check), Some(check), "{mutant:?}");
    }
}
