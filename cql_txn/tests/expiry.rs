//! `default_time_to_live`, and the expiry of collections that are changed in part.

mod world;

use cql_txn::Value;
use world::World;

fn world() -> World {
    let mut world = World::new();
    world.ok("CREATE TABLE t (p int, c decimal, v int, e set<int>, PRIMARY KEY (p, c)) \
        WITH default_time_to_live = 60 AND transactional_mode = 'full'");
    world
}

#[test]
fn every_kind_of_write_gets_the_default_ttl() {
    for text in [
        "INSERT INTO t (p, c) VALUES (1, 1.0)",
        "INSERT INTO t (p, c, v) VALUES (1, 1, 1) IF NOT EXISTS",
        r#"INSERT INTO t JSON '{"p": 1, "c": 1, "v": 1}'"#,
        "UPDATE t SET e = e + {1} WHERE p = 1 AND c = 1",
        "BEGIN BATCH UPDATE t SET v = 1 WHERE p = 1 AND c = 1; INSERT INTO t (p, c) VALUES (1, 1); APPLY BATCH",
        "BEGIN TRANSACTION UPDATE t SET v = 1 WHERE p = 1 AND c = 1; COMMIT TRANSACTION",
    ] {
        let mut world = world();
        world.ok(text);
        for (seconds, rows) in [(59, "1"), (1, "0")] {
            world.wait(seconds);
            assert_eq!(world.rows_of("SELECT count(*) FROM t WHERE p = 1"), [[rows]], "{text}");
        }
    }
}

#[test]
fn using_ttl_overrides_the_default_unless_it_is_unset() {
    let mut world = world();
    for (ttl, expected) in [
        (Value::Bytes(&[0, 0, 0, 90]), "90"),
        (Value::Bytes(&[0; 4]), "null"),
        (Value::NotSet, "60"),
        (Value::Null, "null"),
    ] {
        world.run("UPDATE t USING TTL ? SET v = 1 WHERE p = 1 AND c = 1", &[ttl]).unwrap();
        assert_eq!(world.rows_of("SELECT ttl(v) FROM t WHERE p = 1"), [[expected]]);
    }
}

#[test]
fn a_changed_collection_expires_with_its_longest_lived_element() {
    for (ttl, change, expected) in [(0, "+ {3}", "null"), (90, "+ {3}", "90"), (10, "+ {3}", "60"), (10, "- {1}", "10")]
    {
        let mut world = world();
        world.ok(&format!("UPDATE t USING TTL {ttl} SET e = {{1, 2}} WHERE p = 1 AND c = 1"));
        world.ok(&format!("UPDATE t SET e = e {change} WHERE p = 1 AND c = 1"));
        assert_eq!(world.rows_of("SELECT ttl(e) FROM t WHERE p = 1"), [[expected]], "TTL {ttl}, e {change}");
    }
}
