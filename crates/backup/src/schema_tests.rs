//! Tests of the schemas that restores install.

use crate::{BackupId, Graft, Groups, Manifest, Restore, Segment, SegmentId, Span};
use cluster::{Member, Metadata};
use cql_txn::{Action, Ddl, Schema, SchemaLog, apply_ddl};
use protocol::{Bytes, ChangeKey, ChangeKind, Hlc, Key, NodeId, TableId, Token, first_time_at};
use std::collections::{BTreeMap, BTreeSet};

const KEYSPACE: &str = "CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}";
const TYPES: &str = "CREATE TYPE point (x int, y int); CREATE TYPE line (ends list<frozen<point>>)";

fn run(schema: &Schema, statements: &str) -> Schema {
    let mut schema = schema.clone();
    for text in statements.split(';') {
        let prepared = cql_txn::prepare(&cql_txn::parse(text).unwrap(), &schema, Some("k")).unwrap();
        let Action::Ddl(ddl) = prepared.action() else { panic!("{text} is no DDL") };
        let body = ddl.encode(&schema).unwrap();
        schema = apply_ddl(&schema, &cluster::decode::<Ddl>(&body.bytes).unwrap()).unwrap().0;
    }
    schema
}

fn with_table(columns: &str) -> Schema {
    run(&Schema::new(1), &format!("{KEYSPACE}; {TYPES}; CREATE TABLE t ({columns}) WITH cdc = true"))
}

fn one_node() -> Metadata {
    Metadata::first([(NodeId(1), Member::default())].into(), &[(NodeId(1), Token(0))]).unwrap()
}

fn table_as(id: u64, backup: &Schema, name: &str) -> Graft {
    Graft::new(BackupId(id), backup, ("k".to_owned(), name.to_owned())).unwrap()
}

fn stage(graft: &Graft, current: &Schema) -> Schema {
    let staged = graft.staged(current).unwrap().unwrap();
    assert_eq!((staged.version, graft.staged(&staged)), (current.version + 1, Ok(None)));
    staged
}

fn publish(graft: &Graft, staged: &Schema) -> Schema {
    let place = graft.place(staged).unwrap();
    let published = graft.published(staged, &place).unwrap();
    assert!(graft.is_published(&published, &place) && !graft.is_published(staged, &place));
    published
}

#[test]
fn a_keyspace_gets_its_own_types_ids_and_group() {
    let more = "CREATE TABLE q (p int PRIMARY KEY, v int) WITH transactional_mode = 'off'; CREATE INDEX ON q (v)";
    let backup = run(&with_table("p int PRIMARY KEY, l map<int, frozen<line>>"), more);
    let graft = |name: &str, factor| Graft::of_keyspace(BackupId(1), &backup, name.to_owned(), factor).unwrap();
    let copy = graft("copy", None);
    let staged = stage(&copy, &backup);
    let schema = publish(&copy, &staged);
    let restored = &schema.keyspaces["copy"];
    assert!(!format!("{restored:?}").contains("\"k\""), "{restored:?}");
    assert!(restored.tables["t"].has_feed() && SchemaLog::open(&staged.encode()).unwrap().captured_as().is_some());
    let ids = schema.tables().flat_map(|(_, table)| table.indexes.iter().map(|index| index.id).chain([table.id]));
    assert_eq!(BTreeSet::from_iter(ids).len(), 6);
    let group = backup.keyspaces["k"].replication.group();
    assert_ne!(restored.replication.group(), group);

    let entry = |group, table| (Key::new(group, table, b"p"), (Bytes::default(), Bytes::default()));
    let mut entries = vec![entry(group, backup.table("k", "q").unwrap().id), entry(group, TableId(999))];
    copy.relocate(&copy.place(&staged).unwrap(), &mut entries);
    assert_eq!(entries, [entry(restored.replication.group(), restored.tables["q"].id)]);

    assert!(graft("k", None).staged(&backup).unwrap_err().contains("keyspace k exists"));
    assert!(graft("system", None).staged(&backup).unwrap_err().contains("system keyspace"));
    assert!(graft("copy", Some(2)).check_nodes(&one_node()).unwrap_err().contains("has 2 replicas"));
    let wider = graft("copy", Some(2));
    assert_eq!(publish(&wider, &stage(&wider, &staged)).keyspaces["copy"].replication.factor, 2);
    let own = graft("k", None);
    let returned = publish(&own, &stage(&own, &run(&backup, "DROP KEYSPACE k")));
    assert!(returned.has_dropped(backup.table("k", "t").unwrap().id));
}

#[test]
fn a_restore_replaces_only_an_unfinished_one_to_the_same_name() {
    let backup = with_table("p int PRIMARY KEY");
    let grafts = [table_as(1, &backup, "a"), table_as(2, &backup, "b"), table_as(3, &backup, "a")];
    let schema = grafts.iter().fold(backup, |schema, graft| stage(graft, &schema));
    assert_eq!(grafts.each_ref().map(|graft| graft.place(&schema).is_some()), [false, true, true]);
    assert_eq!(publish(&grafts[1], &publish(&grafts[2], &schema)).unfinished_restore(), None);
    let recreated = run(&schema, &format!("DROP KEYSPACE k; {KEYSPACE}"));
    assert!(publish(&grafts[1], &stage(&grafts[1], &recreated)).table("k", "b").is_some());
}

#[test]
fn a_table_follows_the_changes_of_its_types_before_and_during_the_restore() {
    let backup = with_table("p int PRIMARY KEY, u point, l frozen<line>, s set<frozen<point>>");
    let graft = table_as(1, &backup, "old");
    let altered = run(&backup, "ALTER TYPE point ADD z text");
    assert_eq!([&backup, &altered].map(|current| graft.warnings(current).len()), [1, 2]);
    let schema = publish(&graft, &run(&stage(&graft, &altered), "ALTER TYPE point RENAME x TO w"));
    assert_eq!(schema.table("k", "old").unwrap().columns, schema.table("k", "t").unwrap().columns);
}

#[test]
fn a_type_that_would_misread_the_rows_is_refused() {
    for (columns, changes) in [
        ("p frozen<point> PRIMARY KEY", "ALTER TYPE point ADD z int"),
        ("p int PRIMARY KEY, s set<frozen<line>>", "ALTER TYPE point ADD z int"),
        ("p int PRIMARY KEY, u point", "DROP TYPE line; DROP TYPE point"),
        ("p int PRIMARY KEY, u point", "DROP TYPE line; DROP TYPE point; CREATE TYPE point (x int)"),
        ("p int PRIMARY KEY, u point", "DROP TYPE line; DROP TYPE point; CREATE TYPE point (x int, y text)"),
    ] {
        let backup = with_table(columns);
        let why = table_as(1, &backup, "t").staged(&run(&backup, &format!("DROP TABLE t; {changes}"))).unwrap_err();
        assert!(why.contains("no type point") && why.contains("restore --keyspace k --as"), "{why}");
    }
}

#[test]
fn a_single_table_keeps_its_feed_only_under_its_own_name() {
    let backup = with_table("p int PRIMARY KEY");
    let has_feed = |name| {
        let graft = table_as(1, &backup, name);
        publish(&graft, &stage(&graft, &run(&backup, "DROP TABLE t"))).table("k", name).unwrap().has_feed()
    };
    assert!(has_feed("t") && !has_feed("copy"));
}

#[test]
fn a_table_under_its_own_name_keeps_the_indexes_whose_names_are_free() {
    let backup =
        run(&with_table("p int PRIMARY KEY, v int, w int"), "CREATE INDEX i ON t (v); CREATE INDEX j ON t (w)");
    let graft = table_as(1, &backup, "t");
    let staged = stage(&graft, &run(&backup, "DROP TABLE t; CREATE TABLE u (p int PRIMARY KEY, v int)"));
    assert_eq!(publish(&graft, &staged).table("k", "t").unwrap().indexes.len(), 2);
    for rival in ["CREATE INDEX j ON u (v)", "CREATE UNIQUE INDEX j ON u (v)"] {
        assert_eq!(graft.omitted_indexes(&publish(&graft, &run(&staged, rival))), ["j"]);
    }
}

#[test]
fn a_repeated_restore_does_not_publish_a_table_that_it_now_leaves_out() {
    let fewer = with_table("p int PRIMARY KEY");
    let all = run(&fewer, "CREATE TABLE u (p int PRIMARY KEY)");
    let [first, second] =
        [&all, &fewer].map(|backup| Graft::of_keyspace(BackupId(1), backup, "copy".to_owned(), None).unwrap());
    let published = publish(&second, &stage(&second, &stage(&first, &all)));
    assert_eq!(Vec::from_iter(published.keyspaces["copy"].tables.keys()), ["t"]);
}

fn capturing(schema: &Schema, is_on: bool) -> Schema {
    apply_ddl(schema, &Ddl::CaptureAll(is_on)).unwrap().0
}

fn whole(backup: &Schema) -> Restore {
    let manifest = Manifest {
        id: BackupId(1),
        cluster_id: String::new(),
        cluster_name: String::new(),
        started_at_us: 0,
        point_us: 0,
        sections: BTreeMap::new(),
        schema: backup.encode().into(),
        roles: Bytes::default(),
        policy: Bytes::default(),
        salvage: None,
        omitted: Vec::new(),
        encrypted_for: None,
        unread_batch_logs: Vec::new(),
    };
    Restore::new(&manifest, &one_node(), None).unwrap()
}

#[test]
fn a_whole_restore_leaves_the_capture_of_the_new_cluster_alone() {
    for bits in 0..8 {
        let [in_backup, before, meanwhile] = [1, 2, 4].map(|bit| bits & bit != 0);
        let restore = whole(&capturing(&with_table("p int PRIMARY KEY"), in_backup));
        let staged = restore.staged(&capturing(&Schema::new(1), before)).unwrap().unwrap();
        assert_eq!(staged.feed.captures_all, before);
        let current = capturing(&staged, meanwhile);
        assert_eq!(restore.staged(&current), Ok(None));
        let published = restore.published(&current);
        assert_eq!(published.feed.captures_all, meanwhile);
        assert!(restore.is_published(&published) && !restore.is_published(&current));
    }
}

#[test]
fn each_whole_restore_has_its_own_lineage() {
    let restore = |now| whole(&with_table("p int PRIMARY KEY")).begun_at(Hlc(now));
    let stage = |restore: Restore| restore.staged(&Schema::new(1)).unwrap().unwrap();
    let staged = stage(restore(4));
    assert!(staged.encode().ends_with(b"\x93\x00\xc2\x05"));
    assert_ne!(staged.feed.lineage, stage(restore(8)).feed.lineage);
    assert_eq!(restore(8).published(&staged).feed.lineage, staged.feed.lineage, "a repeated command continues");
}

#[test]
fn a_table_brings_its_unique_index_unless_the_name_is_taken_or_the_type_has_changed() {
    let backup = run(&with_table("p int PRIMARY KEY, v frozen<point>"), "CREATE UNIQUE INDEX i ON t (v)");
    let graft = table_as(1, &backup, "u");
    let published = publish(&graft, &stage(&graft, &backup));
    let keyspace = &published.keyspaces["k"];
    for (table, index) in [("t", "i"), ("u", "u_i")] {
        let views = keyspace.views_of(&keyspace.tables[table]).map(|(_, view)| (view.base, view.name));
        assert_eq!(Vec::from_iter(views), [(table, index)]);
    }
    let refusal = |statements| graft.staged(&run(&backup, statements)).unwrap_err();
    assert!(refusal("CREATE INDEX u_i ON t (v)").contains("unique index k.u_i is taken"));
    assert!(refusal("DROP INDEX i; ALTER TYPE point ADD z int").contains("has no type"));
}

#[test]
fn a_filtered_index_is_restored_only_with_the_types_that_it_compares() {
    let table = with_table("p int PRIMARY KEY, u int, v frozen<point>");
    let backup = run(&table, "CREATE UNIQUE INDEX i ON t (u) WHERE v = {x: 1}");
    let changed = run(&backup, "DROP INDEX i; ALTER TYPE point ADD z int");
    assert!(table_as(1, &backup, "u").staged(&changed).unwrap_err().contains("has no type"));
}

#[test]
fn a_strict_table_is_restored_from_formats_of_its_own() {
    let backup = run(&with_table("p int PRIMARY KEY, v int"), "ALTER TABLE t WITH strict = true");
    let graft = table_as(1, &backup, "u");
    assert!(publish(&graft, &stage(&graft, &run(&Schema::new(1), KEYSPACE))).table("k", "u").unwrap().says_strict());

    let released: Manifest = Manifest::open(include_bytes!("../tests/golden/manifest.json")).unwrap();
    let encoded = Manifest { schema: backup.encode().into(), ..released }.encode();
    assert!(String::from_utf8_lossy(&encoded).replace([' ', '\n'], "").starts_with(r#"{"format":5,"#));
    assert!(Manifest::open::<Manifest>(&encoded).is_ok());

    let schema_key = cql_txn::schema_key(1);
    let key = ChangeKey::new(ChangeKind::WholeSchema, first_time_at(Hlc(6)), &schema_key);
    let segment = Segment { changes: vec![(key.encode(), backup.encode().into())], ..Segment::default() };
    let id = SegmentId { span: Span { from: Hlc(5), until: Hlc(7) }, groups: Groups::ALL };
    let bytes = segment.encode(&id).unwrap();
    assert!(bytes.starts_with(b"accordB\n\x04"));
    assert_eq!(Segment::decode(&id, &bytes), Ok(segment));
}

#[test]
fn the_formats_of_a_backup_with_a_view_of_version_5_are_pinned() {
    let schema = run(&with_table("p int PRIMARY KEY, v int"), "CREATE UNIQUE INDEX i ON t (v) WHERE v > 0");
    let released: Manifest = Manifest::open(include_bytes!("../tests/golden/manifest.json")).unwrap();
    let manifest = Manifest { schema: schema.encode().into(), ..released };
    let text = String::from_utf8_lossy(&manifest.encode()).replace([' ', '\n'], "");
    assert!(text.starts_with(r#"{"format":4,"#), "{text}");

    let key = ChangeKey::new(ChangeKind::WholeSchema, first_time_at(Hlc(6)), &cql_txn::schema_key(1)).encode();
    let segment = Segment { changes: vec![(key, manifest.schema)], ..Segment::default() };
    let id = SegmentId { span: Span { from: Hlc(5), until: Hlc(7) }, groups: Groups::ALL };
    let bytes = segment.encode(&id).unwrap();
    assert!(bytes.starts_with(b"accordB\n\x03changes"));
    assert_eq!(Segment::decode(&id, &bytes), Ok(segment));
}
