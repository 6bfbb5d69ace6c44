//! Tests of what a failed or unfinished statement has left in a schema, and a backup must not pass on.

use crate::files::Full;
use crate::moment::{Choice, Moment};
use crate::{Files, Manifest, Segment};
use cql_txn::{Action, Build, Ddl, DropStep, Schema, ViewChange, apply_ddl, schema_key};
use protocol::{ChangeKey, ChangeKind, Hlc, first_time_at};

fn ddl(schema: &Schema, text: &str) -> Ddl {
    let prepared = cql_txn::prepare(&cql_txn::parse(text).unwrap(), schema, None).unwrap();
    let Action::Ddl(ddl) = prepared.action() else { panic!("{text} is no DDL") };
    ddl.clone()
}

fn schema() -> Schema {
    let statements = [
        "CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}",
        "CREATE TABLE k.t (p int PRIMARY KEY, v text, x int)",
        "CREATE UNIQUE INDEX i ON k.t (v)",
    ];
    statements.iter().fold(Schema::new(1), |schema, text| apply_ddl(&schema, &ddl(&schema, text)).unwrap().0)
}

#[test]
fn the_outline_of_a_segment_lacks_the_duplicates_that_an_older_builder_has_stored() {
    let index = |schema: &Schema| schema.keyspaces["k"].unique_index("i").unwrap().clone();
    let announced = index(&schema());
    let change =
        ViewChange::Advance(announced.id, Build::Failed("several rows have each of these values: 7".to_owned()));
    let failure = Ddl::View { keyspace: "k".to_owned(), base: None, name: announced.name, change };
    let write = apply_ddl(&schema(), &failure).unwrap().0.encode();
    let key = ChangeKey::new(ChangeKind::WholeSchema, first_time_at(Hlc(1)), &schema_key(1)).encode();
    let outline = Segment { changes: vec![(key, write.into())], ..Segment::default() }.outline();
    assert!(index(&Schema::decode(&outline.changes[0].1).unwrap()).build().is_redacted());
}

#[test]
fn a_column_that_was_being_dropped_is_restored_open() {
    let close = ddl(&schema(), "ALTER TABLE k.t DROP x").drop_step(DropStep::Close).unwrap();
    let (schema, _) = apply_ddl(&schema(), &close).unwrap();
    assert!(schema.table("k", "t").unwrap().is_dropping_columns());
    let manifest = Manifest::open(include_bytes!("../tests/golden/manifest.json")).unwrap();
    let files =
        Files { fulls: vec![Full { folder: String::new(), manifest, schema, damage: None }], ..Files::default() };
    let moment = Moment::new(&files, 0, files.fulls[0].point(), &Choice::default(), &[]).unwrap();
    assert!(!Schema::decode(&moment.manifest.schema).unwrap().table("k", "t").unwrap().is_dropping_columns());
}
