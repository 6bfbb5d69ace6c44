//! Fuzzes the decoders of quorum and hardened tables, and the merge of their entries.
//!
//! The first input byte chooses the decoder. Where two byte strings are needed, a u16 gives the length of the first.

use super::InputReader;
use crate::{Outcome, Target};
use auth::rand_core::{TryCryptoRng, TryRng};
use auth::{AdminSecret, ClientKey, ClusterId, NodeSecrets, SIGNATURE_LEN};
use cql_txn::by_timestamp::{CellChange, Grace, RowChange};
use protocol::{Bytes, HEADER, Hlc, Key, MemoryPartition, NodeId, NodeSet, Span, TableId, Token};
use quorum::hardened::envelope::{self, Envelope};
use quorum::hardened::{Draft, Member, Policy};
use quorum::message::{Auth, Form, Message, Read, Reply, Request, Response, Statement, Status, Write};
use quorum::{Answer, Format, Query};
use std::convert::Infallible;
use std::sync::LazyLock;

/// The fuzz target described in the module documentation.
pub const TARGET: Target = Target { name: "hardened", run, seeds, dictionary: DICTIONARY, input_max: 1200 };

const DICTIONARY: &[&[u8]] =
    &[b"\0\0\0\0", b"\0\0\0\x01", b"\xff\xff\xff\xff", b"\xdd\xff\xff\xff\xff", b"\x91\x91", b"\xc0"];

const HARDENED: TableId = TableId(1 << 31);
const PLAIN: TableId = TableId(100);
const ROW: &[u8] = b"\x01row";

/// A predictable source of keys.
struct Counter(u8);

impl TryRng for Counter {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        self.try_next_u64().map(|number| number as u32)
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        self.0 = self.0.wrapping_add(1);
        Ok(u64::from_be_bytes([self.0; 8]))
    }

    fn try_fill_bytes(&mut self, out: &mut [u8]) -> Result<(), Infallible> {
        self.0 = self.0.wrapping_add(1);
        out.fill(self.0);
        Ok(())
    }
}

impl TryCryptoRng for Counter {}

static ADMIN: LazyLock<AdminSecret> = LazyLock::new(|| AdminSecret::generate(&mut Counter(1)));

fn run(input: &[u8]) -> Outcome {
    let mut input = InputReader::new(input);
    let (choice, bytes) = (input.byte() % 8, input.rest());
    let length = input.u16();
    let (first, second) = input.rest().split_at(length.min(input.rest().len()));
    let what = match choice {
        0 => Message::decode(bytes).map(|message| {
            assert_eq!(Message::decode(&encoded(|out| message.encode(out))).as_ref(), Some(&message));
            format!("{message:?}")
        }),
        1 => quorum::decode::<Request>(bytes).map(|request| {
            assert_eq!(quorum::decode(&encoded(|out| quorum::encode(&request, out))).as_ref(), Some(&request));
            format!("{request:?}")
        }),
        2 => quorum::decode::<Reply>(bytes).map(|reply| {
            assert_eq!(quorum::decode(&encoded(|out| quorum::encode(&reply, out))).as_ref(), Some(&reply));
            format!("{reply:?}")
        }),
        3 => Query::decode(first).map(|query| check_answer(&query, first, second)),
        4 => Some(check_signed_merge(first, second)),
        5 => Some(Outcome::letter(Format::merged(PLAIN, ROW, first, second).len()).to_string()),
        // The body gets a valid signature, so that it reaches the decoder.
        6 => Policy::open(&[&ADMIN.sign(bytes), bytes].concat(), &ADMIN.public(), None).ok().map(|_| "policy".into()),
        _ => ClientKey::parse(&String::from_utf8_lossy(bytes)).ok().map(|_| "key".into()),
    };
    Outcome::of(&format!("{} {:.10}", Outcome::letter(1 << choice), what.as_deref().unwrap_or("refused")))
}

fn encoded(encode: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut out = Vec::new();
    encode(&mut out);
    out
}

/// Queries and answers have one encoding, and a replica that stores an answer's entries gives a valid answer itself.
fn check_answer(query: &Query, encoded_query: &[u8], bytes: &[u8]) -> String {
    assert_eq!(&*query.encode(), encoded_query);
    let Some(answer) = Answer::decode(HARDENED, query, bytes) else { return "query".to_owned() };
    assert_eq!(answer.encode(), bytes);
    let rows = MemoryPartition(answer.entries.into_iter().collect());
    let own = Answer::decode(HARDENED, query, &query.answer(HARDENED, &mut &rows, Hlc(0))).expect("a valid answer");
    format!("answer {}", Outcome::letter(own.entries.len()))
}

/// The merge of any bytes returns. That of valid entries is valid, commutative and idempotent.
fn check_signed_merge(one: &[u8], other: &[u8]) -> String {
    let is_valid = |value: &[u8]| {
        let answer = Answer { entries: vec![(Bytes::copy_of(ROW), Bytes::copy_of(value))], cut: None };
        Answer::decode(HARDENED, &Query::of_name(ROW), &answer.encode()).is_some()
    };
    let merged = Format::merged(HARDENED, ROW, one, other);
    if !is_valid(one) || !is_valid(other) {
        return "invalid".to_owned();
    }
    assert!(is_valid(&merged));
    assert_eq!(merged, Format::merged(HARDENED, ROW, other, one));
    assert_eq!(merged, Format::merged(HARDENED, ROW, &merged, one));
    format!("merged {}", Outcome::letter(envelope::envelopes(&merged).count()))
}

fn policy(secrets: &NodeSecrets) -> Policy {
    let keys = secrets.public_keys();
    let member =
        |id: u32| Member { token: Token(id.into()), address: String::new(), keys: keys.encode().into(), until: 1 };
    let mut draft = Draft::new(ClusterId([7; 16]), (0..4).map(|id| (NodeId(id), member(id))).collect());
    let keyspace = "CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 4}";
    for text in [keyspace, "CREATE TABLE k.t (p int PRIMARY KEY, v int) WITH hardened = true"] {
        draft.ddl(text).expect(text);
    }
    draft.add_client("c", &keys).expect("a new name");
    draft.sign(&ADMIN).expect("a small policy")
}

fn seeds() -> Vec<Vec<u8>> {
    let cell = |column| CellChange { column, path: None, timestamp: 5, expiry: Some(9), value: Some(vec![1].into()) };
    let signed = |timestamp, cells: &[CellChange<'_>]| {
        let body = envelope::body(1, timestamp, cells);
        envelope::entry([Envelope { body: &body, proof: b"\0proof" }].into_iter()).expect("one write")
    };
    let (put, update, deletion) = (signed(5, &[cell(0), cell(1)]), signed(6, &[cell(1)]), signed(4, &[]));
    let plain = |column| RowChange { deleted: Some(1), cells: vec![cell(column)] }.encode(Grace::default());
    let query = Query::new(vec![Span { start: Bytes::copy_of(&[1]), end: None }], true, 2).encode();
    let entries = vec![(Bytes::copy_of(HEADER), deletion.clone()), (Bytes::copy_of(ROW), put.clone())];
    let auth = Some(Auth { client: 1, version: 2, seals: vec![(NodeId(1), Bytes::copy_of(&[3; 16]))] });
    let key = Key::new(4, HARDENED, b"key");
    let write = Write { key: key.clone(), entries: entries.clone(), is_relayed: false, auth: auth.clone() };
    let read = Read { key, query: query.clone(), nonce: Bytes::copy_of(&[4; 16]), auth };
    let answer = Answer { entries, cut: None }.encode();
    let response = Response { statement: Statement::bare(NodeId(1), Status::Ok), data: Some(Bytes::copy_of(&answer)) };
    let secrets = NodeSecrets::generate(&mut Counter(9));
    let signed_policy = policy(&secrets).signed().clone();
    let client_key = ClientKey { cluster: ClusterId([7; 16]), id: 1, admin: ADMIN.public(), secrets }.to_text();
    let pair = |first: &[u8], second: &[u8]| [&(first.len() as u16).to_be_bytes(), first, second].concat();
    let message = |message: Message| encoded(|out| message.encode(out));
    let request = |request: Request| encoded(|out| quorum::encode(&request, out));
    let inputs = [
        (0, message(Message::Write { id: 1, write: write.clone() })),
        (0, message(Message::Read { id: 1, read: read.clone(), form: Form::Full })),
        (0, message(Message::Response { id: 1, response: response.clone() })),
        (
            0,
            message(Message::Compared { id: 1, to: None, root: Default::default(), entries: Vec::new(), source: None }),
        ),
        (1, request(Request::Write { write, needed: 3, avoid: NodeSet::new() })),
        (1, request(Request::Read { read, is_full: true, avoid: [NodeId(2)].into_iter().collect() })),
        (2, encoded(|out| quorum::encode(&Reply::Responses(vec![response]), out))),
        (3, pair(&query, &answer)),
        (4, pair(&put, &update)),
        (4, pair(&put, &deletion)),
        (5, pair(&plain(0), &plain(1))),
        (6, signed_policy[SIGNATURE_LEN..].to_vec()),
        (7, client_key.expose().as_bytes().to_vec()),
    ];
    inputs.map(|(choice, bytes)| [vec![choice], bytes].concat()).to_vec()
}
