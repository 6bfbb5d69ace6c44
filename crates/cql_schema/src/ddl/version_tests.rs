//! The rules of the first release, which the schema log replays, and the pinned bytes of the version 2 and 4 formats.

use super::*;
use crate::{Setting, testing};
use Release::{Current, First};

#[derive(Clone, Copy)]
enum Release {
    First,
    Current,
}

fn run(schema: &Schema, text: &str, release: Release) -> Result<Schema, Error> {
    let ddl = testing::ddl(schema, text);
    let body = match release {
        First => ddl.body(DDL_V1),
        Current => ddl.encode(schema)?,
    };
    Schema::decode(&apply_body(schema, &body)?.0.encode())
}

fn run_all(texts: &[&str], release: Release) -> Schema {
    let keyspace = "CREATE KEYSPACE bank WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}";
    [keyspace].iter().chain(texts).fold(Schema::new(1), |schema, text| run(&schema, text, release).expect(text))
}

#[test]
fn version_1_accepts_what_the_first_release_accepts() {
    let setup = ["CREATE TYPE a (x int)", "CREATE TYPE b (x frozen<a>)", "CREATE TABLE t (p int PRIMARY KEY, v int)"];
    for (text, class) in [
        ("DROP TYPE a", Class::Invalid),
        ("CREATE TYPE c (x a)", Class::Invalid),
        ("ALTER TABLE t ADD w list<counter>", Class::Invalid),
        ("ALTER TABLE t ADD w frozen<int>", Class::Syntax),
        ("ALTER TABLE t WITH gc_grace_seconds = -1 AND default_time_to_live = 0", Class::Config),
    ] {
        assert_eq!(run(&run_all(&setup, First), text, First).expect(text).version, 5, "{text}");
        assert_eq!(run(&run_all(&setup, Current), text, Current).expect_err(text).class, class, "{text}");
    }
}

#[test]
fn timeuuid_columns_get_the_signed_order_from_version_2() {
    use cql_value::Type;
    for (release, expected) in [(First, Type::TimeUuid), (Current, Type::SignedTimeUuid)] {
        let schema =
            run_all(&["CREATE TABLE t (p timeuuid PRIMARY KEY)", "ALTER TABLE t ADD e set<timeuuid>"], release);
        let table = schema.table("bank", "t").unwrap();
        assert_eq!(table.column("p").unwrap().ty, expected);
        assert_eq!(table.column("e").unwrap().ty, Type::Set(Box::new(expected)));
    }
}

#[test]
fn a_schema_with_unvalidated_definitions_stays_usable() {
    let create = "CREATE TABLE IF NOT EXISTS t (p int PRIMARY KEY) WITH caching = 'x' AND gc_grace_seconds = 'y'";
    let schema = run_all(&[create, "CREATE TYPE z (x int)", "CREATE TYPE a (x z)", "DROP TYPE z"], First);
    assert_eq!(schema.table("bank", "t").unwrap().settings(), Setting::defaults());
    assert_eq!(run(&schema, create, Current).unwrap(), schema);
    let types = schema.keyspaces["bank"].types_in_dependency_order();
    let fields: Vec<String> = types.iter().flat_map(|ty| ty.field_declarations()).map(|(_, ty)| ty).collect();
    assert_eq!(fields, ["int", "frozen<z>"]);
}

#[test]
fn a_table_cannot_use_a_type_that_was_dropped_concurrently() {
    let schema = run_all(&["CREATE TYPE a (x int)"], Current);
    let create = testing::ddl(&schema, "CREATE TABLE t (p int PRIMARY KEY, v list<frozen<a>>)");
    let error = apply_ddl(&run(&schema, "DROP TYPE a", Current).unwrap(), &create).unwrap_err();
    assert_eq!(error.message, "type bank.a was dropped or altered by a concurrent statement");
}

#[test]
fn nested_user_types_cannot_expand_without_bound() {
    let create = |name: &str, field: &str| format!("CREATE TYPE {name} (x tuple<{}>)", [field; 1000].join(", "));
    let schema = run_all(&[&create("a", "int")], Current);
    let error = testing::resolve(&schema, &create("b", "a")).unwrap_err();
    assert!(error.message.contains("expand to more than"), "{error}");
}

#[test]
fn version_2_formats_are_pinned() {
    let schema = testing::schema();
    for (text, change) in [
        (
            "ALTER TABLE t WITH default_time_to_live = 60",
            &b"\x81\xa4With\x92\xc0\x81\xb4default_time_to_live\xa260"[..],
        ),
        ("ALTER TABLE t DROP IF EXISTS v", &b"\x81\xacDropIfExists\x91\xa1v"[..]),
        ("ALTER TABLE t RENAME IF EXISTS p TO q", b"\x81\xaeRenameIfExists\x91\x92\xa1p\xa1q"),
    ] {
        let body = testing::ddl(&schema, text).encode(&schema).unwrap();
        assert_eq!(
            (body.version & !DDL_LOGGED, body.bytes.to_vec()),
            (2, [b"\x81\xaaAlterTable\x94\xa4bank\xa1t\xc2", change].concat())
        );
    }
}

const COMMENTED: [&str; 7] = [
    "CREATE TYPE u (a int)",
    "CREATE TABLE t (p int PRIMARY KEY, v int)",
    "CREATE INDEX ON t (v)",
    "COMMENT ON KEYSPACE bank IS 'k'",
    "COMMENT ON TYPE u IS 't'",
    "COMMENT ON FIELD u.a IS 'f'",
    "COMMENT ON COLUMN t.v IS 'c'",
];

#[test]
fn the_end_of_an_import_stays_with_its_table() {
    let create = "CREATE TABLE t (p int PRIMARY KEY)";
    let finish = "ALTER TABLE t WITH import_finished = true";
    let schema = run_all(&[create, finish, "TRUNCATE t", "CREATE TABLE c LIKE t"], Current);
    let is_finished = |name| schema.table("bank", name).unwrap().options.contains_key("import_finished");
    assert!(is_finished("t") && !is_finished("c"));
}

#[test]
fn a_column_comment_ends_with_its_column_and_is_copied_on_request() {
    let changes = ["ALTER TABLE t RENAME p TO q", "CREATE TABLE bare LIKE t", "CREATE TABLE c LIKE t WITH COMMENTS"];
    let mut schema = run_all(&[&COMMENTED[..], &["COMMENT ON COLUMN t.p IS 'key'"], &changes].concat(), Current);
    for text in ["ALTER TABLE t DROP v", "ALTER TABLE t ADD v int", "TRUNCATE t"] {
        schema = run(&schema, "DROP INDEX IF EXISTS t_v_idx", Current)
            .and_then(|schema| run(&schema, text, Current))
            .unwrap();
    }
    for (table, expected) in [("t", [Some("key"), None]), ("bare", [None, None]), ("c", [Some("key"), Some("c")])] {
        let table = schema.table("bank", table).unwrap();
        assert_eq!(Vec::from_iter(table.columns.iter().map(|column| table.column_comment(column))), expected);
    }
}

#[test]
fn version_4_formats_are_pinned() {
    let schema = run_all(&COMMENTED, Current);
    for (text, expected) in [
        ("COMMENT ON KEYSPACE bank IS NULL", &b"\x81\xa7Comment\x93\xa4bank\xa8Keyspace\xc0"[..]),
        ("COMMENT ON TYPE u IS 'x'", b"\x81\xa7Comment\x93\xa4bank\x81\xa4Type\xa1u\xa1x"),
        ("COMMENT ON FIELD u.a IS 'x'", b"\x81\xa7Comment\x93\xa4bank\x81\xa5Field\x92\xa1u\xa1a\xa1x"),
        ("COMMENT ON COLUMN t.v IS 'x'", b"\x81\xa7Comment\x93\xa4bank\x81\xa6Column\x92\xa1t\xa1v\xa1x"),
    ] {
        let body = testing::ddl(&schema, text).encode(&schema).unwrap();
        assert_eq!((body.version & !DDL_LOGGED, &body.bytes[..]), (4, expected), "{text}");
    }
    let stored = schema.encode();
    for expected in [&b"\x83\xa9field:0:u\xa1f\xa8keyspace\xa1k\xa6type:u\xa1t"[..], b"\xa9comment:1\xa1c"] {
        assert!(stored.windows(expected.len()).any(|part| part == expected), "{stored:?}");
    }
}
