//! Runs requests against scripted replicas. Three nodes have the groups 1 to 3, each with that many replicas.

use crate::{CaptureRead, Captured, Context, Cursor, Env, Error, History, Position, Read, Reader, Request, Selection};
use cql_txn::{Action, Ddl, Keyspace, Layout, Schema, apply_ddl, schema_key};
use protocol::message::{EntryPosition, Message, Piece, ReadResolved, Reply, ReplyVerb, ResolvedPage, Verb};
use protocol::{
    Ballot, Bytes, CHANGES_TABLE, ChangeKey, ChangeKind, Epoch, Hlc, Key, Micros, NoHooks, NodeClock, NodeId, Now,
    Timestamp, Topology, first_time_at,
};
use std::collections::BTreeSet;

const NOW: u64 = 100;

fn second(number: u64) -> Hlc {
    Hlc(number * 1_000_000)
}

/// What is wrong with the shards of group 1.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Trouble {
    Nothing,
    NodeDown,
    NodeSilent,
    BlockedAt(u64),
    LostUntil(u64),
}

struct Replicas {
    schema: Schema,
    changes: Vec<Piece>,
    trouble: Trouble,
    floor: Hlc,
}

impl Replicas {
    /// The capture begins at second 10. Keyspace `k3` gets its table at second 20, and `k1` at second 30.
    fn new(trouble: Trouble) -> Self {
        let mut replicas = Self { schema: Schema::new(3), changes: Vec::new(), trouble, floor: Hlc(0) };
        replicas.alter(10, |schema| schema.feed.captures_all = true);
        replicas.alter(20, |schema| add_keyspace(schema, "k3", 3));
        replicas.alter(30, |schema| add_keyspace(schema, "k1", 1));
        for (time, group) in [(41, 3), (42, 1), (61, 3)] {
            let table = replicas.schema.table(&format!("k{group}"), "t").unwrap().id;
            replicas.add(ChangeKind::Rows, time, &Key::new(group, table, b"p"), Bytes::default());
        }
        replicas
    }

    fn add(&mut self, kind: ChangeKind, time: u64, key: &Key, bytes: Bytes) {
        let partition = ChangeKey::new(kind, Timestamp::new(Epoch(1), second(time), 0, NodeId(1)), key).encode();
        let at = EntryPosition::start_of(Key { routing: key.routing, table: CHANGES_TABLE, partition });
        self.changes.push(Piece { at, bytes, whole: None });
    }

    fn alter(&mut self, time: u64, change: impl FnOnce(&mut Schema)) {
        change(&mut self.schema);
        self.schema.version += 1;
        self.add(ChangeKind::WholeSchema, time, &schema_key(3), self.schema.encode().into());
    }

    fn page(&self, read: &ReadResolved) -> ResolvedPage {
        let ranges = &read.fetch.ranges;
        let mut page = ResolvedPage { resolved: read.close, enforced: u64::MAX - 1, ..ResolvedPage::default() };
        match self.trouble {
            _ if ranges.iter().all(|range| range.group != 1) => {}
            Trouble::BlockedAt(time) => page = ResolvedPage { resolved: second(time), enforced: 0, ..page },
            Trouble::LostUntil(time) => page.gap_end = second(time),
            _ => {}
        }
        let is_wanted = |piece: &&Piece| {
            read.fetch.from.as_ref().is_some_and(|from| *from <= piece.at && piece.at < read.until)
                && ranges.iter().any(|range| range.contains(piece.at.key.routing))
        };
        page.entries.pieces = self.changes.iter().filter(is_wanted).cloned().collect();
        page
    }

    fn run<R: Reader>(&self, mut reader: R) -> Result<R::Output, Error> {
        let all = [1, 2, 3].map(NodeId);
        let topology =
            Topology::ring(Epoch(1), &Vec::from_iter(all.into_iter().zip(Topology::even_tokens(3)))).unwrap();
        let nodes = if self.trouble == Trouble::NodeDown { &all[..2] } else { &all };
        let clock = NodeClock::new(NodeId(1), Epoch(1), Hlc(0));
        clock.reserved(second(10 * NOW));
        let mut history = History::default();
        let mut context = Context { schema: &self.schema, history: &mut history, floor: self.floor, delay: Micros(0) };
        let mut mono = Micros(0);
        loop {
            let now = Now { mono, wall: Micros::from_secs(NOW) + mono };
            let mut env = Env {
                now,
                clock: &clock,
                topology: &topology,
                nodes,
                distances: protocol::Distances::NONE,
                hooks: &NoHooks,
                out: Vec::new(),
            };
            if let Some(result) = reader.advance(&mut env, &mut context) {
                return result;
            }
            if env.out.is_empty() {
                mono = reader.due(mono);
                assert!(mono < Micros::from_secs(20), "the request does not end");
            }
            for (node, message) in env.out {
                let Message::Request(request) = message else { panic!("a reader sends only requests") };
                let Verb::ReadResolved(read) = request.verb else { panic!("a reader only reads") };
                if self.trouble != Trouble::NodeSilent || node != NodeId(3) {
                    let verb = ReplyVerb::ResolvedPage(self.page(&read));
                    reader.take(node, Reply { txn_id: request.txn_id, ballot: Ballot::ZERO, verb });
                }
            }
        }
    }

    fn capture(&self, groups: &[u8], from: Option<Hlc>) -> Result<Captured, Error> {
        self.run(CaptureRead::new(BTreeSet::from_iter(groups.iter().copied()), from.map(first_time_at), Micros(0)))
    }

    /// The seconds of the changes, and of their end.
    fn changes(&self, groups: &[u8], from: Hlc) -> (Vec<u64>, u64) {
        let result = self.capture(groups, Some(from));
        let Ok(Captured::Changes(batch, _)) = result else { panic!("{result:?} with {:?}", self.trouble) };
        let second_of = |at: Timestamp| at.hlc().0 / second(1).0;
        let times = batch.changes.iter().map(|(key, _)| second_of(ChangeKey::decode(key).unwrap().at));
        (times.collect(), second_of(batch.through))
    }

    fn assert_hindered(&self, groups: &[u8], from: Option<Hlc>, cause: &str, lost: Option<Hlc>) {
        let result = self.capture(groups, from);
        let Ok(Captured::Hindered { group, why, lost_until }) = result else { panic!("{result:?} for {cause}") };
        assert_eq!((group, lost_until), (groups[0], lost));
        assert!(why.starts_with(&format!("keyspace k{group}: ")) && why.contains(cause), "{why}");
    }

    fn follow(&self, tables: &str, position: Position) -> Result<Position, Error> {
        let request = Request { selection: Selection::parse(tables).unwrap(), position, events_max: 100 };
        self.run(Read::new(request, Micros(0))).map(|answer| answer.next().clone())
    }
}

fn add_keyspace(schema: &mut Schema, name: &str, group: u8) {
    for text in [
        format!("CREATE KEYSPACE {name} WITH replication = {{'class': 'SimpleStrategy', 'replication_factor': 1}}"),
        format!("CREATE TABLE {name}.t (p int PRIMARY KEY) WITH cdc = true AND transactional_mode = 'full'"),
    ] {
        let prepared = cql_txn::prepare(&cql_txn::parse(&text).unwrap(), schema, None).unwrap();
        let Action::Ddl(ddl) = prepared.action() else { panic!("{text} is no DDL") };
        let body = ddl.encode(schema).unwrap();
        *schema = apply_ddl(schema, &rmp_serde::from_slice::<Ddl>(&body.bytes).unwrap()).unwrap().0;
    }
    schema.keyspaces[name].replication.layout = Some(Layout { group, ..Layout::default() });
}

#[test]
fn trouble_in_one_group_is_named_and_costs_the_others_nothing() {
    assert_eq!(Replicas::new(Trouble::Nothing).changes(&[1, 3], second(30)), (vec![30, 41, 42, 61], NOW));
    for (trouble, cause, lost) in [
        (Trouble::NodeDown, "node 3 is down", None),
        (Trouble::NodeSilent, "node 3 is silent", None),
        (Trouble::BlockedAt(40), "a transaction is blocked", None),
        (Trouble::LostUntil(50), "lost the only replica", Some(second(50))),
    ] {
        let replicas = Replicas::new(trouble);
        replicas.assert_hindered(&[1, 3], Some(second(40)), cause, lost);
        replicas.assert_hindered(&[1], Some(second(40)), cause, lost);
        assert_eq!(replicas.changes(&[3], second(40)), (vec![41, 61], NOW));
        assert_eq!(replicas.changes(&[1], second(11)), (vec![20], 30), "before the group has a table");
        assert!(matches!(replicas.capture(&[3], None), Ok(Captured::Start(Some(at))) if at.hlc() > second(NOW)));
        match lost {
            Some(end) => assert_eq!(replicas.changes(&[1, 3], end), (vec![61], NOW)),
            None => replicas.assert_hindered(&[1, 3], None, cause, None),
        }
    }
}

#[test]
fn a_short_stall_is_no_hindrance() {
    let replicas = Replicas::new(Trouble::BlockedAt(NOW - 2));
    assert_eq!(replicas.changes(&[1, 3], second(50)), (vec![61], NOW - 2));
    assert_eq!(replicas.changes(&[1, 3], second(NOW - 2)), (vec![], NOW - 2));
}

#[test]
fn a_group_without_shards_waits_until_its_keyspace_is_dropped() {
    let mut replicas = Replicas::new(Trouble::Nothing);
    replicas.alter(70, |schema| add_keyspace(schema, "k11", 11));
    for from in [None, Some(second(75))] {
        replicas.assert_hindered(&[11, 3], from, "not assigned its replicas", None);
    }
    replicas.alter(80, |schema| drop(schema.keyspaces.remove("k11")));
    let end = Hlc(second(80).0 + 1);
    replicas.assert_hindered(&[11, 3], Some(second(75)), "dropped", Some(end));
    assert_eq!(replicas.changes(&[11], end), (vec![], NOW));
}

#[test]
fn a_group_that_has_lagged_beyond_the_retention_goes_on_from_the_floor() {
    let replicas = Replicas { floor: second(50), ..Replicas::new(Trouble::Nothing) };
    replicas.assert_hindered(&[3], Some(second(40)), "no longer retains", Some(second(50)));
    assert_eq!(replicas.changes(&[3], second(50)), (vec![61], NOW));
    assert_eq!(replicas.capture(&[1, 3], Some(second(40))), Err(Error::TooOld));
}

#[test]
fn a_node_with_an_outdated_schema_gives_no_start() {
    let mut replicas = Replicas::new(Trouble::Nothing);
    let outdated = replicas.schema.clone();
    replicas.alter(70, |schema| schema.feed.captures_all = false);
    assert_eq!(replicas.changes(&[1, 3], second(50)), (vec![61], 70));
    for from in [None, Some(second(5)), Some(second(70))] {
        assert_eq!(replicas.capture(&[1, 3], from), Err(Error::NotCaptured));
    }
    replicas.alter(80, |schema| schema.feed.captures_all = true);
    assert!(matches!(replicas.capture(&[1, 3], None), Ok(Captured::Start(Some(_)))));
    replicas.schema = outdated;
    assert_eq!(replicas.capture(&[1, 3], None), Ok(Captured::Start(None)));
}

#[test]
fn a_consumer_reads_up_to_the_restore_of_its_table_and_no_further() {
    let mut replicas = Replicas::new(Trouble::Nothing);
    let staging = Keyspace::staging_prefix(7) + "k3";
    replicas.alter(70, |schema| schema.keyspaces["k3"].tables.clear());
    replicas.alter(75, |schema| add_keyspace(schema, &staging, 3));
    replicas.alter(80, |schema| schema.keyspaces["k3"].tables = schema.keyspaces.remove(&staging).unwrap().tables);
    let at = |time| Position::At(Cursor::before(second(time)));
    assert_eq!(replicas.follow("k3", at(40)), Ok(at(80)));
    for time in [72, 80] {
        assert_eq!(replicas.follow("k3", at(time)), Err(Error::Restored("k3.t".to_owned())));
    }
    for (tables, start) in [("k3", at(81)), ("k3", Position::Oldest), ("k1", at(40))] {
        assert_eq!(replicas.follow(tables, start), Ok(at(NOW)));
    }
}
