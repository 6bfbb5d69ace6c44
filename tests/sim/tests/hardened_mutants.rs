//! Scripted attacks on hardened tables. Each injected bug has one, in which a read misses a completed write.

use cql_txn::by_timestamp::{CellChange, PartitionChange};
use protocol::{Bytes, Key, Micros, NodeId, Now, Span};
use quorum::hardened::envelope::{entry, envelopes};
use quorum::hardened::{
    Crypto, Draft, Member, Mode, Mutant, Operation, Options, Progress, SharedAnswers, Sharing, Verifier,
};
use quorum::message::{Form, Message, Reply, Request, Response, Statement, Status, Write};
use quorum::{Answer, Done, Effect, Input, Node, Query};
use sim::hardened::{Setup, Store};

const NOW: Now = Now { mono: Micros(0), wall: Micros(1_800_000_000_000_000) };
const ROW: &[u8] = b"row";

/// Replicas, one client, and a lying proxy whose part the test plays.
struct Script {
    replicas: Vec<(Node, Store)>,
    /// These replicas acknowledge writes without storing them.
    liars: usize,
    client: Verifier,
    key: Key,
    reads: u8,
}

impl Script {
    fn new(replicas: usize, mutant: Option<Mutant>) -> Self {
        Self::with_options(replicas, mutant, Options::default())
    }

    fn with_options(replicas: usize, mutant: Option<Mutant>, options: Options) -> Self {
        let setup = Setup::new(replicas, replicas, options);
        let replica = |id| {
            let mut node = Node::new(setup.config(NodeId(id)), Some(setup.policy.signed())).unwrap();
            node.set_mutant(mutant);
            (node, Store::default())
        };
        let mut client = setup.verifier(1);
        client.crypto.set_mutant(mutant);
        let key = Key::new(replicas as u8, setup.policy.definitions().table("h", "t").unwrap().id, b"key");
        let liars = quorum::hardened::faults_tolerated(replicas);
        Self { replicas: (0..replicas as u32).map(replica).collect(), liars, client, key, reads: 0 }
    }

    fn write(&mut self) -> Operation {
        self.write_of(1)
    }

    fn write_of(&mut self, value: u8) -> Operation {
        self.write_to(ROW, value)
    }

    fn write_to(&mut self, row: &[u8], value: u8) -> Operation {
        let (mut change, timestamp) = (PartitionChange::default(), NOW.wall.0.cast_signed());
        let cell = CellChange { column: 0, path: None, timestamp, expiry: None, value: Some(vec![value].into()) };
        change.rows.entry(Bytes::copy_of(row)).or_default().cells.push(cell);
        let unsigned = self.client.prepare(&self.key, change).unwrap();
        let entries = self.client.sign(&[unsigned], 1).remove(0);
        self.client.write(NOW, &self.key, entries).unwrap()
    }

    fn read(&mut self) -> Operation {
        self.reads += 1;
        self.client.read(NOW, &self.key, Query::of_name(ROW), [self.reads; 16], false).unwrap()
    }

    fn request(&mut self, operation: &mut Operation) -> Request {
        quorum::decode(&self.client.attempt(NOW, operation).request).unwrap()
    }

    /// Forwards the next request of `operation` to these replicas, and returns their responses.
    fn forward(&mut self, operation: &mut Operation, to: &[usize]) -> Vec<Response> {
        let message = match self.request(operation) {
            Request::Write { write, .. } => Message::Write { id: 0, write },
            Request::Read { read, .. } => Message::Read { id: 0, read, form: Form::Full },
            other => panic!("{other:?}"),
        };
        to.iter().map(|index| self.serve(*index, message.clone())).collect()
    }

    /// Reads the row and an absent one in one request, which these replicas serve.
    fn share(&mut self, to: &[usize]) -> (Sharing<usize>, Vec<Response>) {
        self.reads += 1;
        let reads = [ROW, b"absent"].map(Query::of_name).into_iter().zip(0..);
        let reads = reads.map(|(query, index)| (self.key.clone(), query, index)).collect();
        let (attempt, sharing) = self.client.share(NOW, reads, [self.reads; 16]).shared.remove(0);
        let Some(Request::SharedRead { read, .. }) = quorum::decode(&attempt.request) else { panic!("not shared") };
        let message = Message::SharedRead { id: 0, read, form: Form::Data };
        (sharing, to.iter().map(|index| self.serve(*index, message.clone())).collect())
    }

    /// The number of entries that each read of a shared request has found, unless it must be repeated.
    fn shared_reply(&mut self, sharing: Sharing<usize>, responses: Vec<Response>) -> Vec<Option<usize>> {
        let mut reply = Vec::new();
        quorum::encode(&Reply::Responses(responses), &mut reply);
        let results = self.client.on_shared_reply(NOW, sharing, Some(&reply));
        results.into_iter().map(|(_, answer)| Some(answer?.entries.len())).collect()
    }

    fn complete_write(&mut self) {
        let mut write = self.write();
        assert_eq!(self.finish(&mut write, Progress::Continue, &[1, 2, 3]), Progress::Written);
    }

    fn serve(&mut self, index: usize, message: Message) -> Response {
        let (node, store) = &mut self.replicas[index];
        let mut input = Input::Message(NodeId(u32::from(index == 0)), message);
        let mut effects = Vec::new();
        loop {
            node.step(NOW, input, &mut effects);
            input = match effects.pop().unwrap() {
                Effect::Write(ticket, key, entries) => {
                    store.write(&key, if index < self.liars { &[] } else { &entries });
                    Input::Done(ticket, Done::Stored)
                }
                Effect::Read(ticket, key, query) => Input::Done(ticket, Done::Read(store.read(&key, &query, NOW.wall))),
                Effect::Send(_, Message::Response { response, .. }) => return response,
                other => panic!("{other:?}"),
            };
        }
    }

    fn reply(&mut self, operation: &mut Operation, responses: Vec<Response>) -> Progress {
        let mut reply = Vec::new();
        quorum::encode(&Reply::Responses(responses), &mut reply);
        self.client.on_reply(NOW, operation, Ok(&reply))
    }

    /// Goes on through a correct proxy that reaches the replicas `to`.
    fn finish(&mut self, operation: &mut Operation, mut progress: Progress, to: &[usize]) -> Progress {
        for _ in 0..4 {
            if progress == Progress::Continue {
                let responses = self.forward(operation, to);
                progress = self.reply(operation, responses);
            }
        }
        progress
    }

    /// Whether a read misses the write, given the proxy's first reply to the write. There are four replicas.
    fn read_misses(mut self, mut write: Operation, responses: Vec<Response>) -> bool {
        let progress = self.reply(&mut write, responses);
        assert_eq!(self.finish(&mut write, progress, &[1, 2, 3]), Progress::Written);
        let mut read = self.read();
        is_empty(self.finish(&mut read, Progress::Continue, &[1, 2, 3]))
    }

    /// Acknowledgements in the name of each replica, whose proofs are made from the client's seals.
    fn acks(&mut self, write: &mut Operation, proof: fn(Bytes) -> Bytes) -> Vec<Response> {
        let Request::Write { write, .. } = self.request(write) else { panic!("not a write") };
        let statement = |(node, seal)| Statement { proof: proof(seal), ..Statement::bare(node, Status::Ok) };
        write.auth.unwrap().seals.into_iter().map(|seal| Response { statement: statement(seal), data: None }).collect()
    }
}

fn is_empty(progress: Progress) -> bool {
    let Progress::Found(answer, _) = progress else { panic!("the read ended with {progress:?}") };
    answer.entries.is_empty()
}

fn assert_only_the_mutant_fails(mutant: Mutant, is_stale: fn(Option<Mutant>) -> bool) {
    assert!(is_stale(Some(mutant)), "the attack fails against {mutant:?}");
    assert!(!is_stale(None), "the attack succeeds without {mutant:?}");
}

#[test]
fn one_replica_acknowledges_three_times() {
    assert_only_the_mutant_fails(Mutant::SignerCountedTwice, |mutant| {
        let mut script = Script::new(4, mutant);
        let mut write = script.write();
        let responses = script.forward(&mut write, &[0, 0, 0]);
        script.read_misses(write, responses)
    });
}

#[test]
fn acknowledgements_have_no_mac() {
    assert_only_the_mutant_fails(Mutant::FailOpen, |mutant| {
        let mut script = Script::new(4, mutant);
        let mut write = script.write();
        let responses = script.acks(&mut write, |_| Bytes::default());
        script.read_misses(write, responses)
    });
}

#[test]
fn seals_come_back_as_acknowledgements() {
    assert_only_the_mutant_fails(Mutant::DomainTagDropped, |mutant| {
        let mut script = Script::new(4, mutant);
        let mut write = script.write();
        let responses = script.acks(&mut write, |seal| seal);
        script.read_misses(write, responses)
    });
}

#[test]
fn answers_from_before_a_write_are_replayed() {
    assert_only_the_mutant_fails(Mutant::NonceUnchecked, |mutant| {
        let mut script = Script::new(4, mutant);
        let (mut before, mut write, mut after) = (script.read(), script.write(), script.read());
        let recorded = script.forward(&mut before, &[1, 2, 3]);
        assert_eq!(script.finish(&mut write, Progress::Continue, &[1, 2, 3]), Progress::Written);
        script.request(&mut after);
        let progress = script.reply(&mut after, recorded);
        is_empty(script.finish(&mut after, progress, &[1, 2, 3]))
    });
}

/// With four replicas, a majority is a quorum. With seven, two majorities may share only liars.
#[test]
fn two_majorities_share_only_liars() {
    assert_only_the_mutant_fails(Mutant::MajorityQuorum, |mutant| {
        let mut script = Script::new(7, mutant);
        let (mut write, mut read) = (script.write(), script.read());
        let responses = script.forward(&mut write, &[0, 1, 2, 3]);
        let progress = script.reply(&mut write, responses);
        assert_eq!(script.finish(&mut write, progress, &[4]), Progress::Written);
        let responses = script.forward(&mut read, &[0, 1, 5, 6]);
        let progress = script.reply(&mut read, responses);
        is_empty(script.finish(&mut read, progress, &[2, 3, 4, 5, 6]))
    });
}

/// No repair would remove the difference, so one more lie would keep a quorum from ever agreeing.
#[test]
fn a_superseded_write_does_not_make_replicas_differ() {
    let mut script = Script::new(4, None);
    let [mut older, mut newer] = [1, 2].map(|value| script.write_of(value));
    let [Request::Write { write: older, .. }, Request::Write { mut write, .. }] =
        [script.request(&mut older), script.request(&mut newer)]
    else {
        panic!("not writes")
    };
    let both = envelopes(&older.entries[0].1).chain(envelopes(&write.entries[0].1));
    write.entries[0].1 = entry(both).unwrap();
    script.serve(1, Message::Write { id: 0, write: Write { auth: None, is_relayed: true, ..write } });
    script.forward(&mut newer, &[2]);
    let mut read = script.read();
    let responses = script.forward(&mut read, &[1, 2]);
    assert_eq!(responses[0].statement.digest, responses[1].statement.digest);
}

/// Each row is on a quorum, yet no quorum has equal answers. Neither hints nor repair come to help.
#[test]
fn a_read_with_a_proof_makes_the_replicas_agree() {
    let mut script = Script::with_options(4, None, Options { mode: Mode::PublicKey, ..Options::default() });
    script.liars = 0;
    for (row, replicas) in [(b"one", [0, 1, 2]), (b"two", [1, 2, 3])] {
        let mut write = script.write_to(row, 1);
        assert_eq!(script.finish(&mut write, Progress::Continue, &replicas), Progress::Written);
    }
    let query = Query::new(vec![Span { start: Bytes::copy_of(b"a"), end: None }], false, 9);
    let mut read = script.client.read(NOW, &script.key, query, [1; 16], true).unwrap();
    let progress = script.finish(&mut read, Progress::Continue, &[0, 1, 2, 3]);
    assert!(matches!(&progress, Progress::Found(answer, Some(_)) if answer.entries.len() == 2), "{progress:?}");
}

#[test]
fn a_shared_request_answers_the_reads_on_which_a_quorum_agrees() {
    let mut script = Script::new(4, None);
    script.complete_write();
    let (sharing, responses) = script.share(&[1, 2, 3]);
    assert_eq!(script.shared_reply(sharing, responses), [Some(1), Some(0)]);
    let (sharing, responses) = script.share(&[0, 1, 2]);
    assert_eq!(script.shared_reply(sharing, responses), [None, Some(0)]);
}

#[test]
fn a_shared_read_with_a_changed_query_is_refused() {
    let mut script = Script::new(4, None);
    let reads = vec![(script.key.clone(), Query::of_name(ROW), ()); 2];
    let (attempt, _) = script.client.share(NOW, reads, [1; 16]).shared.remove(0);
    let Some(Request::SharedRead { mut read, .. }) = quorum::decode(&attempt.request) else { panic!("not shared") };
    read.queries[1].1 = Query::of_name(b"other").encode();
    let response = script.serve(1, Message::SharedRead { id: 0, read, form: Form::Data });
    assert_eq!((response.statement.status, response.data), (Status::Busy, None));
}

#[test]
fn shared_answers_from_before_a_write_are_replayed() {
    assert_only_the_mutant_fails(Mutant::NonceUnchecked, |mutant| {
        let mut script = Script::new(4, mutant);
        let (_, recorded) = script.share(&[1, 2, 3]);
        script.complete_write();
        let (sharing, _) = script.share(&[]);
        script.shared_reply(sharing, recorded)[0] == Some(0)
    });
}

#[test]
fn one_replica_answers_a_shared_read_three_times() {
    assert_only_the_mutant_fails(Mutant::SignerCountedTwice, |mutant| {
        let mut script = Script::new(4, mutant);
        script.complete_write();
        let (sharing, responses) = script.share(&[0, 0, 0]);
        script.shared_reply(sharing, responses)[0] == Some(0)
    });
}

/// Whether the client accepts a shared reply whose proxy has emptied the answers.
fn accepts_emptied_answers(mutant: Option<Mutant>, changes_digests: bool) -> bool {
    let mut script = Script::new(4, mutant);
    script.complete_write();
    let (sharing, mut responses) = script.share(&[1, 2, 3]);
    let empty = Bytes::from(Answer::default().encode());
    for data in responses.iter_mut().filter_map(|response| response.data.as_mut()) {
        let answers = SharedAnswers::decode(data, 2).unwrap();
        let digest = |index| if changes_digests { Crypto::answer_digest(&empty) } else { answers.digest(index) };
        *data = SharedAnswers::encode(&[0, 1].map(|index| (digest(index), empty.clone())), true).1;
    }
    script.shared_reply(sharing, responses)[0] == Some(0)
}

#[test]
fn a_proxy_empties_shared_answers() {
    assert_only_the_mutant_fails(Mutant::SharedAnswerUnchecked, |mutant| accepts_emptied_answers(mutant, false));
}

#[test]
fn a_proxy_empties_shared_answers_and_their_digests() {
    assert_only_the_mutant_fails(Mutant::SharedDigestsUnchecked, |mutant| accepts_emptied_answers(mutant, true));
}

/// A proxy that verifies with the old policy would store evidence against the replica.
#[test]
fn a_replica_whose_key_is_replaced_during_a_write_does_not_acknowledge_it_with_the_new_key() {
    let options = Options { mode: Mode::PublicKey, proxy_verifies: true, ..Options::default() };
    let mut script = Script::with_options(4, None, options);
    let mut write = script.write();
    let Request::Write { write, .. } = script.request(&mut write) else { panic!("not a write") };

    let old = Setup::new(4, 4, options).policy;
    let new_secrets = Setup::node_secrets(NodeId(4));
    let member = Member { keys: new_secrets.public_keys().encode().into(), ..old.members()[&NodeId(1)].clone() };
    let mut draft = Draft::after(&old);
    draft.set_member(NodeId(1), member).unwrap();
    let new = draft.sign(Setup::admin()).unwrap();

    let (node, _) = &mut script.replicas[1];
    let mut effects = Vec::new();
    node.step(NOW, Input::Message(NodeId(0), Message::Write { id: 0, write }), &mut effects);
    let Some(Effect::Write(ticket, ..)) = effects.pop() else { panic!("the write is refused") };
    node.add_secrets(new_secrets.clone());
    node.step(NOW, Input::Message(NodeId(0), Message::Policy(new.signed().clone())), &mut effects);
    assert_eq!(node.secrets().unwrap().public_keys(), new_secrets.public_keys());
    node.step(NOW, Input::Done(ticket, Done::Stored), &mut effects);
    let Some(Effect::Send(_, Message::Response { response, .. })) = effects.pop() else { panic!("no response") };
    assert_eq!(response.statement.status, Status::Outdated);
}
