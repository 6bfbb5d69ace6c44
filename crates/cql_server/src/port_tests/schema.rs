//! DDL through the port, and prepared statements across schema changes.

use super::*;
use cql_txn::TransactionalMode;

const UNPREPARED: i32 = 0x2500;
const STAR: &str = "SELECT * FROM k.t WHERE a = 1";

#[test]
fn every_connection_prepares_again_after_its_result_columns_change() {
    for version in [4, 5] {
        with_port(PortConfig::default(), async |port| {
            let mut first = Client::with_table(&port, version).await;
            let mut second = Client::started(&port, version).await;
            let old = first.prepare(STAR).await.expect("prepare");
            let unaffected = first.prepare("SELECT b FROM k.t WHERE a = 1").await.expect("prepare");
            assert_eq!(first.execute(&old, &[]).await.metadata_flags(), 4);
            for change in ["ALTER TABLE k.t ADD a0 int", "ALTER TABLE k.t DROP a0"] {
                assert_eq!(second.query(change).await.kind(), 5);
                let new = second.prepare(STAR).await.expect("prepare");
                assert_eq!(new.id, old.id);
                assert_eq!(second.execute(&new, &[]).await.kind(), 2);
                assert_eq!(first.execute(&old, &[]).await.error().0, UNPREPARED);
                first.prepare(STAR).await.expect("prepare");
                assert_eq!(first.execute(&new, &[]).await.metadata_flags(), if version == 5 { 4 } else { 1 });
                assert_eq!(second.execute(&unaffected, &[]).await.metadata_flags(), 4);
            }
        });
    }
}

#[test]
fn a_schema_change_is_detected_after_the_statement_was_evicted() {
    for version in [4, 5] {
        with_port(PortConfig { prepared_max: 1, ..PortConfig::default() }, async |port| {
            let mut first = Client::with_table(&port, version).await;
            let mut second = Client::started(&port, version).await;
            let old = first.prepare(STAR).await.expect("prepare");
            second.prepare("SELECT b FROM k.t WHERE a = 1").await.expect("prepare");
            assert_eq!(second.query("ALTER TABLE k.t ADD a0 int").await.kind(), 5);
            second.prepare(STAR).await.expect("prepare");
            if version == 4 {
                assert_eq!(first.execute(&old, &[]).await.error().0, UNPREPARED);
                first.prepare(STAR).await.expect("prepare");
            }
            let answer = first.execute(&old, &[]).await;
            assert_eq!(answer.metadata_flags(), if version == 5 { 1 | 8 } else { 1 });
            assert!(answer.body.windows(2).any(|name| name == b"a0"));
        });
    }
}

#[test]
fn a_write_is_refused_after_the_type_of_a_marker_changes_unless_its_driver_encodes_again() {
    refuse_old_marker_types("DataStax Python Driver", 0x2200);
    refuse_old_marker_types("github.com/gocql/gocql", UNPREPARED);
}

fn refuse_old_marker_types(driver: &str, code: i32) {
    with_port(PortConfig::default(), async |port| {
        Client::with_table(&port, 4).await;
        let mut client = Client::started_with(&port, 4, &[("CQL_VERSION", "3.0.0"), ("DRIVER_NAME", driver)]).await;
        let text = "INSERT INTO k.t (a, c) VALUES (1, ?)";
        let insert = client.prepare(text).await.expect("prepare");
        let value = Some(&[1; 8][..]);
        assert_eq!(client.query("DROP TABLE k.t").await.kind(), 5);
        assert_eq!(client.execute(&insert, &[value]).await.error().0, 0x2200);
        assert_eq!(client.query("CREATE TABLE k.t (a int PRIMARY KEY, c double)").await.kind(), 5);
        assert_eq!(client.execute(&insert, &[value]).await.error().0, code);
        let mut batch = vec![0, 0, 1, 1];
        batch.put_short_bytes(&insert.id);
        batch.put_u16(1);
        batch.put_bytes(value);
        batch.extend([0, 1, 0]);
        client.send(5, opcode::BATCH, &batch).await;
        assert_eq!(client.receive().await.error().0, code);
        client.prepare(text).await.expect("prepare");
        client.send(5, opcode::BATCH, &batch).await;
        assert_eq!(client.receive().await.kind(), 1);
    });
}

#[test]
fn the_refusal_of_a_transaction_on_an_off_table_names_an_alter_that_works() {
    let config = PortConfig { default_transactional_mode: TransactionalMode::Off, ..PortConfig::default() };
    with_port(config, async |port| {
        let mut client = Client::with_table(&port, 5).await;
        assert_eq!(client.query(STAR).await.kind(), 2);
        assert_eq!(client.query("CREATE TABLE k.\"U\" (a int PRIMARY KEY)").await.kind(), 5);
        let insert = "INSERT INTO k.\"U\" (a) VALUES (1)";
        let (_, refusal) = client.query(&format!("BEGIN TRANSACTION {insert}; COMMIT TRANSACTION")).await.error();
        let alter = &refusal[refusal.find("ALTER").expect(&refusal)..];
        assert_eq!(client.query(alter).await.kind(), 5);
        assert_eq!(client.query(insert).await.kind(), 1);
    });
}

#[test]
fn describe_shows_strict_as_it_was_given_for_each_kind_of_table() {
    with_port(PortConfig::default(), async |port| {
        let mut client = Client::with_table(&port, 5).await;
        for (name, rest, shown) in [
            ("a", "(p int PRIMARY KEY)", None),
            ("b", "(p int PRIMARY KEY) WITH strict = false", Some("strict = false")),
            ("c", "(p int PRIMARY KEY) WITH strict = true", Some("strict = true")),
            ("d", "LIKE k.b WITH transactional_mode = 'off'", Some("strict = false")),
            ("e", "LIKE k.c WITH transactional_mode = 'off'", Some("strict = true")),
        ] {
            assert_eq!(client.query(&format!("CREATE TABLE k.{name} {rest}")).await.kind(), 5, "{rest}");
            let described = client.query(&format!("DESCRIBE TABLE k.{name}")).await.body;
            let described = String::from_utf8_lossy(&described);
            assert_eq!(["strict = true", "strict = false"].into_iter().find(|text| described.contains(text)), shown);
        }
    });
}

#[test]
fn the_result_of_type_ddl_names_the_type() {
    with_port(PortConfig::default(), async |port| {
        let mut client = Client::with_table(&port, 4).await;
        assert_eq!(client.query("CREATE TYPE k.u (a int)").await.body[4..], *b"\0\x07CREATED\0\x04TYPE\0\x01k\0\x01u");
        assert_eq!(client.query("DROP TYPE k.u").await.body[4..], *b"\0\x07DROPPED\0\x04TYPE\0\x01k\0\x01u");
    });
}
