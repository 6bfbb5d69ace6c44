//! Pins what nodes and clients store or sign for hardened tables. The golden lines are those of release 554b340 and
//! must never change. Signatures are deterministic (RFC 6979), so a signature or MAC pins its input too.

use auth::keygen::{from_hex, to_hex};
use auth::rand_core::{TryCryptoRng, TryRng};
use auth::{AdminSecret, ClientKey, ClusterId, NodeSecrets};
use protocol::message::EntryPosition;
use protocol::{Bytes, Entry, Epoch, Hlc, Key, MemoryPartition, Micros, NodeId, Now, Timestamp, Token, Topology};
use quorum::hardened::{Crypto, Draft, Member, Operation, Policy, Progress, Scheme, Verifier};
use quorum::message::{Digest, Form, Interval, Message, Reply, Request, Statement, Status};
use quorum::{
    Config, Culprit, Done, Effect, Evidence, Format, Input, Node, NodeKeys, Outcome, Page, Query, Run, RunStep,
    Submission,
};
use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::sync::Arc;

const GOLDEN: &str = include_str!("hardened_formats.txt");
pub(crate) const CLUSTER: ClusterId = ClusterId(*b"0123456789abcdef");
pub(crate) const NOW: Now = Now { mono: Micros(1), wall: Micros(1_700_000_000_000_000) };
const YEAR: Micros = Micros::from_secs(365 * 86_400);

/// The fourth replica is down, so that each write leaves a hint.
const LIVE: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const DOWN: NodeId = NodeId(4);

const TABLES: [(&str, &str); 3] = [
    ("sym", "{}"),
    ("cells", "{'mode': 'half_sym', 'sign': 'column', 'resolve': 'client', 'max_future_skew_ms': '7000'}"),
    ("pk", "{'mode': 'pk', 'proxy': 'verify'}"),
];

/// Repeats one byte, so that a key does not depend on how its generator reads random numbers.
struct Constant(u8);

impl TryRng for Constant {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        Ok(u32::from_be_bytes([self.0; 4]))
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        Ok(u64::from_be_bytes([self.0; 8]))
    }

    fn try_fill_bytes(&mut self, out: &mut [u8]) -> Result<(), Infallible> {
        out.fill(self.0);
        Ok(())
    }
}

impl TryCryptoRng for Constant {}

pub(crate) fn admin() -> AdminSecret {
    AdminSecret::generate(&mut Constant(0xad))
}

/// The keys of a party. Its two secrets differ, so that the pins notice if they change places.
fn key_of(party: u8) -> ClientKey {
    let template = ClientKey {
        cluster: CLUSTER,
        id: 1,
        admin: admin().public(),
        secrets: NodeSecrets::generate(&mut Constant(1)),
    };
    let secrets = to_hex(&[[party; 32], [party + 0x40; 32]].concat());
    let text = template.to_text().expose().trim_end().to_owned();
    ClientKey::parse(&format!("{}{secrets}", &text[..text.len() - secrets.len()])).unwrap()
}

pub(crate) fn client_key() -> ClientKey {
    key_of(0x21)
}

fn member(id: u8) -> (NodeId, Member) {
    let member = Member {
        token: Token((i64::from(id) - 3) << 61),
        address: format!("10.0.0.{id}:9042"),
        keys: key_of(id).secrets.public_keys().encode().into(),
        until: 2_000_000_000,
    };
    (NodeId(id.into()), member)
}

pub(crate) fn policy() -> Policy {
    let mut draft = Draft::new(CLUSTER, (1..=4).map(member).collect());
    draft.ddl("CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 4}").unwrap();
    draft.ddl("CREATE TYPE k.point (x int, y int)").unwrap();
    for (name, options) in TABLES {
        let columns = "p text, q int, c int, d text, s int STATIC, v text, w frozen<point>, PRIMARY KEY ((p, q), c, d)";
        let with = format!("CLUSTERING ORDER BY (c DESC, d ASC) AND hardened = true AND hardened_options = {options}");
        draft.ddl(&format!("CREATE TABLE k.{name} ({columns}) WITH {with}")).unwrap();
    }
    let period = (NOW.wall, NOW.wall + YEAR);
    for (name, key) in [("app", client_key()), ("former", key_of(0x22))] {
        draft.add_client(name, &key.secrets.public_keys()).unwrap();
        draft.grant(name, "k", true, period).unwrap();
    }
    draft.revoke("former", None, NOW.wall).unwrap();
    draft.grant("former", "k.pk", false, period).unwrap();
    draft.sign(&admin()).unwrap()
}

fn golden(name: &str) -> Vec<u8> {
    let digits = GOLDEN.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    from_hex("golden line", digits.unwrap_or_else(|| panic!("no golden line {name}"))).unwrap()
}

/// The golden lines of one section, as this build produces them.
struct Pins {
    section: &'static str,
    lines: String,
}

impl Pins {
    fn new(section: &'static str) -> Self {
        Self { section, lines: String::new() }
    }

    fn add(&mut self, name: &str, bytes: &[u8]) {
        self.lines += &format!("{}/{name} {}\n", self.section, to_hex(bytes));
    }

    fn check(self) {
        let section = GOLDEN.split_inclusive('\n').filter(|line| line.split('/').next() == Some(self.section));
        assert!(self.lines == String::from_iter(section), "this build produces:\n{}", self.lines);
    }
}

fn encoded(value: &impl serde::Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    quorum::encode(value, &mut bytes);
    bytes
}

/// A client and three replicas, which hold one partition.
struct Cluster {
    verifier: Verifier,
    nodes: BTreeMap<NodeId, (Node, MemoryPartition)>,
    /// The last hint for the replica that is down.
    hint: Vec<u8>,
    /// The last message to that replica.
    sent: Option<Message>,
    /// The last write that a replica stored.
    stored: Option<(Key, Vec<Entry>)>,
}

impl Cluster {
    fn new() -> Self {
        let key = client_key();
        let policy = Arc::new(policy());
        let mut nodes = BTreeMap::new();
        for id in LIVE {
            let config = Config {
                id,
                topology: Arc::new(Topology::ring(Epoch(1), &[(id, Token(0))]).unwrap()),
                stream_rate: 1 << 20,
                keys: Some(NodeKeys { cluster: CLUSTER, admin: key.admin, secrets: key_of(id.0 as u8).secrets }),
                timeout: Micros::from_secs(2),
                hint_window: Micros::from_secs(3600),
                repair_period: Micros(0),
                first_id: 1,
                is_incomplete: [false; 2],
            };
            let mut node = Node::new(config, Some(policy.signed())).unwrap();
            let peers = LIVE.into_iter().filter(|peer| *peer != id).collect();
            node.step(NOW, Input::Live(peers), &mut Vec::new());
            nodes.insert(id, (node, MemoryPartition::default()));
        }
        Self { verifier: Verifier::new(&key, policy).unwrap(), nodes, hint: Vec::new(), sent: None, stored: None }
    }

    /// Gives node 1 an input and performs all effects that follow. Returns the reply to the client, if there is one.
    fn run(&mut self, input: Input) -> Option<Vec<u8>> {
        let mut inputs = VecDeque::from([(LIVE[0], input)]);
        let mut reply = None;
        while let Some((id, input)) = inputs.pop_front() {
            let (node, rows) = self.nodes.get_mut(&id).unwrap();
            let mut effects = Vec::new();
            node.step(NOW, input, &mut effects);
            for effect in effects {
                match effect {
                    Effect::Send(to, message) if to.contains(DOWN) => self.sent = Some(message),
                    Effect::Send(to, message) => {
                        inputs.extend(to.iter().map(|to| (to, Input::Message(id, message.clone()))));
                    }
                    Effect::Write(ticket, key, entries) => {
                        for (name, new) in &entries {
                            let merged = rows.0.get(name).map(|old| Format::merged(key.table, name, old, new));
                            rows.0.insert(name.clone(), merged.unwrap_or_else(|| new.clone()));
                        }
                        self.stored = Some((key, entries));
                        inputs.push_back((id, Input::Done(ticket, Done::Stored)));
                    }
                    Effect::Read(ticket, key, query) => {
                        let answer = Query::decode(&query).unwrap().answer(key.table, &mut &*rows, Hlc(NOW.wall.0));
                        inputs.push_back((id, Input::Done(ticket, Done::Read(answer.into()))));
                    }
                    Effect::Scan(ticket, ..) => {
                        let key = &self.stored.as_ref().unwrap().0;
                        let at = |name: &Bytes| EntryPosition { key: key.clone(), name: name.clone(), offset: 0 };
                        let entries = rows.0.iter().map(|(name, value)| (at(name), value.clone())).collect();
                        inputs.push_back((id, Input::Done(ticket, Done::Scanned(Page { entries, next: None }))));
                    }
                    Effect::SaveHint(DOWN, hint) => self.hint = hint,
                    Effect::Answer(_, Outcome::Relayed(bytes)) => reply = Some(bytes),
                    Effect::Retain { .. } | Effect::DropHints(..) | Effect::LoadHints(_) => {}
                    other => panic!("unexpected effect {other:?}"),
                }
            }
        }
        reply
    }

    /// Performs an operation in one round through node 1. Returns the request, the reply and the result.
    fn perform(&mut self, mut operation: Operation) -> (Vec<u8>, Vec<u8>, Progress) {
        let request = self.verifier.attempt(NOW, &mut operation).request;
        let submission = Submission::Relay { request: request.clone(), is_operator: false, connection: 0 };
        let reply = self.run(Input::Submit(0, submission)).unwrap();
        let progress = self.verifier.on_reply(NOW, &mut operation, Ok(&reply));
        (request, reply, progress)
    }

    fn first_step(&self, text: &str) -> (Key, RunStep) {
        let schema = self.verifier.policy().definitions();
        let prepared = cql_txn::prepare(&cql_txn::parse(text).unwrap(), schema, None).unwrap();
        let bound = prepared.bind(&[], schema).unwrap();
        let at = Timestamp::new(Epoch(0), Hlc(NOW.wall.0), 0, NodeId(0));
        let mut run = Run::new(bound.body, bound.keys, at, NOW.wall.0.cast_signed());
        (run.key(0).clone(), run.step().unwrap())
    }

    /// Returns the request and the reply.
    fn write(&mut self, text: &str) -> (Vec<u8>, Vec<u8>) {
        let (key, RunStep::Done(mut executed)) = self.first_step(text) else { panic!("{text} reads") };
        let unsigned = self.verifier.prepare(&key, executed.changes.remove(&0).unwrap()).unwrap();
        let entries = self.verifier.sign(&[unsigned], 64).remove(0);
        let operation = self.verifier.write(NOW, &key, entries).unwrap();
        let (request, reply, progress) = self.perform(operation);
        assert_eq!(progress, Progress::Written, "{text}");
        (request, reply)
    }
}

fn insert(table: &str) -> String {
    format!("INSERT INTO k.{table} (p, q, c, d, v, w) VALUES ('p', 1, 2, 'd', 'v', {{x: 3}}) USING TIMESTAMP 10")
}

#[test]
fn the_answer_of_a_replica_that_has_failed_as_a_proxy_still_counts() {
    let mut cluster = Cluster::new();
    let (key, _) = cluster.first_step(&insert("sym"));
    let mut failed = cluster.verifier.write(NOW, &key, Vec::new()).unwrap();
    // The fourth replica is down, so the write needs every other one.
    if cluster.verifier.attempt(NOW, &mut failed).proxy == DOWN {
        cluster.verifier.on_reply(NOW, &mut failed, Err("refused".to_owned()));
        cluster.verifier.attempt(NOW, &mut failed);
    }
    for _ in 0..3 {
        cluster.verifier.on_overtaken(NOW, &failed);
    }
    assert!(cluster.verifier.suspects().keys().any(|node| LIVE.contains(node)));
    cluster.write(&insert("sym"));
}

#[test]
fn the_client_key_keeps_its_bytes() {
    let mut pins = Pins::new("key");
    pins.add("file", client_key().to_text().expose().as_bytes());
    pins.add("public", &client_key().secrets.public_keys().encode());
    pins.check();
}

/// A node's `hardened/policy` and the administrator's `admin.policy` hold exactly these bytes.
#[test]
fn the_signed_policy_keeps_its_bytes() {
    let first = policy();
    let mut draft = Draft::after(&first);
    draft.ddl("DROP TABLE k.cells").unwrap();
    draft.ddl("TRUNCATE k.sym").unwrap();
    draft.ddl("ALTER TABLE k.pk DROP w").unwrap();
    draft.set_member(NodeId(2), Member { until: 0, ..member(2).1 }).unwrap();
    draft.begin_move(Some(member(5)), Some(NodeId(4))).unwrap();
    let mut pins = Pins::new("policy");
    pins.add("signed", first.signed());
    pins.add("moving", draft.sign(&admin()).unwrap().signed());
    pins.check();
}

/// A `record` is the payload of a journal record: the key that places the partition in the row store, and the names and
/// values of its entries. A `merged` entry is what the row store then holds.
#[test]
fn entries_of_every_kind_keep_their_bytes() {
    let partition = "p = 'p' AND q = 1";
    let row = format!("{partition} AND c = 2 AND d = 'd'");
    let statements = [
        ("partition_deletion", format!("DELETE FROM k.sym USING TIMESTAMP 8 WHERE {partition}")),
        ("row_deletion", format!("DELETE FROM k.sym USING TIMESTAMP 9 WHERE {row}")),
        ("row", insert("sym")),
        ("expiring_cell", format!("UPDATE k.sym USING TTL 60 SET v = '' WHERE {row}")),
        ("cell_deletion", format!("DELETE w FROM k.sym USING TIMESTAMP 11 WHERE {row}")),
        ("static_row", format!("UPDATE k.sym SET s = 4 WHERE {partition}")),
    ];
    let mut pins = Pins::new("entry");
    let mut cluster = Cluster::new();
    for (name, text) in statements {
        cluster.write(&text);
        pins.add(&format!("record/{name}"), &encoded(cluster.stored.as_ref().unwrap()));
    }
    for (name, value) in &cluster.nodes[&LIVE[0]].1.0 {
        pins.add(&format!("merged/0x{}", to_hex(name)), value);
    }

    let key = cluster.stored.clone().unwrap().0;
    let interval = Interval { from: EntryPosition { key, name: Bytes::default(), offset: 0 }, to: None };
    cluster.run(Input::Live([DOWN].into_iter().collect()));
    cluster.run(Input::Message(DOWN, Message::Compare { id: 7, interval, leaves: Vec::new(), ranges: Vec::new() }));
    let Some(Message::Compared { root, .. }) = cluster.sent.take() else { panic!("the replica did not compare") };
    pins.add("repair_root", &root.0);
    cluster.run(Input::Live(LIVE[1..].iter().copied().collect()));

    // Three signed writes share a signature, so their proofs have Merkle paths.
    cluster.write(&insert("cells"));
    pins.add("record/signed_columns", &encoded(cluster.stored.as_ref().unwrap()));
    pins.check();
}

/// Requests have the client's MACs, and replies the replicas' MACs or signatures.
#[test]
fn authenticated_requests_and_replies_keep_their_bytes() {
    let mut pins = Pins::new("exchange");
    for table in ["sym", "pk"] {
        let mut cluster = Cluster::new();
        let (request, reply) = cluster.write(&insert(table));
        pins.add(&format!("{table}/write"), &request);
        pins.add(&format!("{table}/written"), &reply);

        let select = format!("SELECT * FROM k.{table} WHERE p = 'p' AND q = 1 AND c < 5 ORDER BY c ASC LIMIT 3");
        let (key, RunStep::Read(mut queries)) = cluster.first_step(&select) else { panic!("{select} does not read") };
        let operation = cluster.verifier.read(NOW, &key, queries.remove(0).1, [0x4e; 16], table == "pk").unwrap();
        let (request, reply, progress) = cluster.perform(operation);
        pins.add(&format!("{table}/read"), &request);
        pins.add(&format!("{table}/found"), &reply);
        let Progress::Found(answer, proof) = progress else { panic!("{select}: {progress:?}") };
        assert_eq!(answer.entries.len(), 1);
        if let Some(proof) = proof {
            pins.add(&format!("{table}/proven_read"), &encoded(&proof));
        }

        let Some(Request::Read { read, .. }) = quorum::decode(&request) else { panic!("the request is no read") };
        cluster.run(Input::Message(DOWN, Message::Read { id: 7, read, form: Form::Full }));
        pins.add(&format!("{table}/found_in_full"), &encoded(&cluster.sent.unwrap()));
    }
    pins.add("received/request", &encoded(&Request::Received));
    pins.add("received/reply", &encoded(&Reply::Received(7)));
    pins.check();
}

#[test]
fn digests_and_refusals_keep_their_inputs() {
    let mut cluster = Cluster::new();
    let (request, _) = cluster.write(&insert("sym"));
    let Some(Request::Write { mut write, .. }) = quorum::decode(&request) else { panic!("the request is no write") };
    let auth = write.auth.clone().unwrap();
    let mut crypto = Crypto::new(CLUSTER, Some(key_of(1).secrets));
    let mut pins = Pins::new("digest");
    pins.add("answer", &Crypto::answer_digest(b"answer").0);
    pins.add("leaf", &crypto.leaf(&write.key, b"name", b"body").0);
    pins.add("write", &crypto.write_digest(&write, &auth).0);
    write.is_relayed = true;
    pins.add("relayed_write", &crypto.write_digest(&write, &auth).0);
    let leaves = [1, 2, 3, 4, 5].map(|byte| Digest([byte; 32]));
    pins.add("merkle_proofs", &crypto.sign_leaves(Scheme::Ecdsa, &leaves).concat());
    let mut macs = Vec::new();
    for status in [Status::Ok, Status::Outdated, Status::Denied, Status::Future, Status::Invalid, Status::Busy] {
        let statement = Statement::bare(LIVE[0], status);
        macs.extend_from_slice(&crypto.prove(cluster.verifier.policy(), None, 1, &leaves[0], &statement));
    }
    pins.add("status_macs", &macs);
    pins.check();
}

#[test]
fn hints_and_evidence_keep_their_bytes() {
    let mut cluster = Cluster::new();
    cluster.write(&insert("sym"));
    let mut pins = Pins::new("side");
    pins.add("hint", &cluster.hint);
    for (name, culprit) in [("node", Culprit::Node(DOWN)), ("client", Culprit::Client(2))] {
        let evidence = Evidence { culprit, at: NOW.wall.0, what: "what".to_owned(), sample: Bytes::copy_of(b"sample") };
        pins.add(&format!("evidence/{name}"), &encoded(&evidence));
    }
    pins.check();
}

#[test]
fn a_released_hint_is_delivered() {
    let mut cluster = Cluster::new();
    cluster.run(Input::Message(LIVE[1], Message::Epoch(1)));
    cluster.run(Input::Hints(LIVE[1], vec![(0, golden("side/hint").into())]));
    assert_eq!(encoded(&cluster.stored.unwrap()), golden("entry/record/row"));
}
