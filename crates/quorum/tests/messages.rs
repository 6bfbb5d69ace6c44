//! Pins the bytes of every kind of message, request and reply. Nodes and clients of other releases depend on them.

use auth::keygen::to_hex;
use protocol::message::{EntryPosition, KeysListed, ListKeys, RangeDeps, RangePart, RangeRead, ReadRange};
use protocol::{Blob, Bytes, Key, NodeId, NodeSet, Range, TableId, Token, Topology};
use quorum::Page;
use quorum::hardened::{Crypto, SharedAnswers};
use quorum::message::{
    Auth, Cause, Digest, Form, Interval, Message, Read, RepairProgress, Reply, Request, Response, SharedRead, Source,
    Statement, Status, Write,
};
use quorum::mode_change::PageRequest;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt::Debug;

/// The name of the variant and the bytes.
fn line(family: &str, value: &impl Debug, bytes: &[u8]) -> String {
    let name: String = format!("{value:?}").chars().take_while(char::is_ascii_alphabetic).collect();
    format!("{family}::{name} {}\n", to_hex(bytes))
}

fn line_of<T: Serialize + DeserializeOwned + Debug + PartialEq>(family: &str, value: T) -> String {
    let mut bytes = Vec::new();
    quorum::encode(&value, &mut bytes);
    assert_eq!(quorum::decode(&bytes).as_ref(), Some(&value));
    line(family, &value, &bytes)
}

#[test]
fn every_kind_keeps_its_bytes() {
    let (text, digest) = (|text: &str| Bytes::copy_of(text.as_bytes()), Digest([9; 32]));
    let key = Key::with_token(4, Token(-5), TableId(6), b"key");
    let auth = Some(Auth { client: 1, version: 2, seals: vec![(NodeId(3), text("seal"))] });
    let write =
        Write { key: key.clone(), entries: vec![(text("name"), text("value"))], is_relayed: true, auth: auth.clone() };
    let read = Read { key: key.clone(), query: text("query"), nonce: text("nonce"), auth };
    let statement = Statement { digest: Some(digest), proof: text("proof"), ..Statement::bare(NodeId(3), Status::Ok) };
    let response = Response { statement, data: Some(text("data")) };
    let range = Topology::ring(protocol::Epoch(1), &[(NodeId(1), Token(0))]).unwrap().shards()[0].range;
    let list = ListKeys { range, table: key.table, after: Some(key.clone()), most: 8, index: None };
    let at = EntryPosition { key: key.clone(), name: text("name"), offset: 0 };
    let avoid: NodeSet = [NodeId(2)].into_iter().collect();
    let messages = [
        Message::Write { id: 7, write: write.clone() },
        Message::Read { id: 7, read: read.clone(), form: Form::Full },
        Message::Response { id: 7, response: response.clone() },
        Message::List { id: 7, list, is_fence: true },
        Message::Listed { id: 7, keys: KeysListed { keys: vec![key], is_all: true } },
        Message::Compare {
            id: 7,
            interval: Interval { from: at.clone(), to: None },
            leaves: vec![digest],
            ranges: Vec::new(),
        },
        Message::Compared {
            id: 7,
            to: Some(at.clone()),
            root: digest,
            entries: vec![(at, text("value"))],
            source: None,
        },
        Message::Epoch(7),
        Message::Policy(text("policy")),
    ];
    let requests = [
        Request::Write { write, needed: 3, avoid: avoid.clone() },
        Request::Read { read, is_full: true, avoid },
        Request::GetPolicy(7),
        Request::PutPolicy(text("policy")),
        Request::Repair(vec!["k.t".to_owned()]),
        Request::RepairProgress,
    ];
    let replies = [
        Reply::Responses(vec![response]),
        Reply::Policy(Some(text("policy"))),
        Reply::Repair(RepairProgress { remaining: 1, compared: 2, fetched: 3, failures: vec!["why".to_owned()] }),
        Reply::Refused("why".to_owned()),
    ];
    let statuses = [Status::Ok, Status::Outdated, Status::Denied, Status::Future, Status::Invalid, Status::Busy];
    let mut lines = String::new();
    for message in messages {
        let mut bytes = Vec::new();
        message.encode(&mut bytes);
        assert_eq!(Message::decode(&bytes).as_ref(), Some(&message));
        lines += &line("Message", &message, &bytes);
    }
    lines.extend(requests.map(|request| line_of("Request", request)));
    lines.extend(replies.map(|reply| line_of("Reply", reply)));
    lines.extend(statuses.map(|status| line_of("Status", status)));
    lines.extend([Form::Digest, Form::Data, Form::Full].map(|form| line_of("Form", form)));
    assert!(lines == include_str!("messages.txt"), "the bytes are now:\n{lines}");
}

#[test]
fn range_reads_keep_their_bytes() {
    let key = Key::with_token(4, Token(-5), TableId(6), b"key");
    let list = Box::new(ListKeys { range: Range::whole(4), table: key.table, after: None, most: 8, index: None });
    let read = Box::new(ReadRange {
        list,
        ranges: vec![Range::whole(4)],
        keys: vec![key.clone()],
        named: RangeDeps::default(),
        body: Blob::default(),
        condition: Some(Bytes::copy_of(b"condition")),
    });
    let found = Some(RangeRead { parts: vec![RangePart::unread(key)], through: None });
    let lines =
        [Message::ReadRange { id: 7, read }, Message::RangeRead { id: 7, found }].map(|of| line_of("Message", of));
    assert!(lines.concat() == include_str!("range_messages.txt"), "the bytes are now:\n{}", lines.concat());
}

#[test]
fn the_pages_of_a_change_of_mode_keep_their_bytes() {
    let from = EntryPosition::start_of(Key::with_token(4, Token(-5), TableId(6), b"key"));
    let page = Some(Page { entries: vec![(from.clone(), Bytes::copy_of(b"value"))], next: None });
    let request = PageRequest { from, range: Range::whole(4), reshaped: protocol::Epoch(2), step: Some(3) };
    let lines = [Message::FetchPage { id: 7, request }, Message::Page { id: 7, page }].map(|of| line_of("Message", of));
    assert!(lines.concat() == include_str!("page_messages.txt"), "the bytes are now:\n{}", lines.concat());
}

#[test]
fn the_source_of_a_page_follows_the_released_fields() {
    let source = Some(Source { epoch: 5, is_complete: true });
    let message = Message::Compared { id: 7, to: None, root: Digest([9; 32]), entries: Vec::new(), source };
    let mut bytes = Vec::new();
    message.encode(&mut bytes);
    assert_eq!(to_hex(&bytes), format!("d00181a8436f6d70617265649507c0c420{}909205c3", "09".repeat(32)));
    assert_eq!(Message::decode(&bytes), Some(message));
}

#[test]
fn the_notice_of_a_dropped_message_keeps_its_bytes() {
    for (cause, name) in [(Cause::Crowded, &b"\xa7Crowded"[..]), (Cause::TooLarge, b"\xa8TooLarge")] {
        let message = Message::Dropped { id: 7, cause };
        let mut bytes = Vec::new();
        message.encode(&mut bytes);
        assert_eq!(bytes, [b"\xd0\x01\x81\xa7Dropped\x92\x07", name].concat());
        assert_eq!(Message::decode(&bytes), Some(message));
    }
}

#[test]
fn shared_reads_keep_their_bytes() {
    let text = |text: &str| Bytes::copy_of(text.as_bytes());
    let queries = vec![(Key::with_token(4, Token(-5), TableId(6), b"key"), text("query"))];
    let auth = Auth { client: 1, version: 2, seals: vec![(NodeId(3), text("seal"))] };
    let read = SharedRead { queries, nonce: text("nonce"), auth };
    let digest = Crypto::new(auth::ClusterId([7; 16]), None).shared_read_digest(&read);
    let (stated, data) = SharedAnswers::encode(&[(Digest([9; 32]), text("answer"))], true);
    let lines = [
        line_of("Message", Message::SharedRead { id: 7, read: read.clone(), form: Form::Data }),
        line_of("Request", Request::SharedRead { read, avoid: [NodeId(2)].into_iter().collect() }),
        format!("request {}\nstatement {}\ndata {}\n", to_hex(&digest.0), to_hex(&stated.0), to_hex(&data)),
    ];
    assert!(lines.concat() == include_str!("shared_messages.txt"), "the bytes are now:\n{}", lines.concat());
}

#[test]
fn a_limited_read_and_its_refusal_keep_their_bytes() {
    let key = Key::new(3, TableId(64), b"k");
    let read = Read { key, query: Bytes::copy_of(b"q"), nonce: Bytes::default(), auth: None };
    let mut inner = Vec::new();
    quorum::encode(&read, &mut inner);
    let limited = [&b"\xd0\x01\x81\xaaReadWithin\x94\x07"[..], &inner, b"\xa4Full\x09"].concat();
    for (message, pinned) in [
        (Message::ReadWithin { id: 7, read, form: Form::Full, limit: 9 }, &limited[..]),
        (Message::Withheld { id: 7, bytes: 9 }, b"\xd0\x01\x81\xa8Withheld\x92\x07\x09"),
    ] {
        let mut bytes = Vec::new();
        message.encode(&mut bytes);
        assert_eq!(bytes, pinned);
        assert_eq!(Message::decode(&bytes), Some(message));
    }
}

#[test]
fn the_announcements_of_cluster_version_7_keep_their_bytes() {
    for (message, pinned) in [
        (Message::CaughtUp { own: 7, floor: 5 }, &b"\xd0\x01\x81\xa8CaughtUp\x92\x07\x05"[..]),
        (Message::BatchesEnded(7), b"\xd0\x01\x81\xacBatchesEnded\x07"),
    ] {
        let mut bytes = Vec::new();
        message.encode(&mut bytes);
        assert_eq!(bytes, pinned);
        assert_eq!(Message::decode(&bytes), Some(message));
    }
}

#[test]
fn a_comparison_has_its_ranges_last() {
    let from = EntryPosition::start_of(Key::with_token(4, Token(-5), TableId(6), b"key"));
    let ranges = vec![Range { group: 4, start: Some(Token(1)), end: Token(2) }];
    let message = Message::Compare { id: 7, interval: Interval { from, to: None }, leaves: Vec::new(), ranges };
    let mut bytes = Vec::new();
    message.encode(&mut bytes);
    assert!(bytes.starts_with(b"\xd0\x01\x81\xa7Compare\x94\x07"), "{bytes:x?}");
    assert!(bytes.ends_with(b"\x90\x91\x93\x04\x01\x02"), "{bytes:x?}");
    assert_eq!(Message::decode(&bytes), Some(message));
}
