//! `default_time_to_live`, and the expiry of collection elements.

use crate::world::World;
use cql_txn::Value;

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
fn using_expiry_gives_the_same_end_whenever_it_is_written() {
    let mut world = world();
    world.wait(1_700_000_000);
    let write = "UPDATE t USING TIMESTAMP 5 AND EXPIRY 1700000100 SET v = 1, e = e + {1} WHERE p = 1 AND c = 1";
    for left in ["100", "70"] {
        world.ok(write);
        assert_eq!(world.rows_of("SELECT ttl(v), ttl(e[1]), writetime(v) FROM t WHERE p = 1"), [[left, left, "5"]]);
        world.wait(30);
    }
    world.ok("INSERT INTO t (p, c) VALUES (1, 2) USING EXPIRY 1700000000");
    world.ok("INSERT INTO t (p, c, v) VALUES (1, 3, 3) USING EXPIRY 0");
    world.wait(40);
    assert_eq!(world.rows_of("SELECT v, ttl(v) FROM t WHERE p = 1"), [["3", "null"]]);
}

#[test]
fn using_expiry_refuses_what_is_no_time() {
    let mut world = world();
    let insert = |using: &str| format!("INSERT INTO t (p, c) VALUES (1, 1) USING {using}");
    for (using, reason) in [
        ("EXPIRY 3600", "from 1990 to 2089"),
        ("EXPIRY -1", "from 1990 to 2089"),
        ("EXPIRY 1700000000000", "from 1990 to 2089"),
        ("TTL 1700000000", "TTL must be between"),
        ("TTL 1 AND EXPIRY 1700000000", "TTL or EXPIRY once"),
        ("EXPIRY 1 + 1700000000", "requires an integer"),
    ] {
        assert!(world.error(&insert(using)).message.contains(reason), "{using}");
    }
}

/// A list of ints as [`crate::world::shown`] shows it.
fn list(items: &[Option<i32>]) -> String {
    let item = |item: &Option<i32>| item.map_or("ffffffff".to_owned(), |item| format!("00000004{item:08x}"));
    format!("{:08x}{}", items.len(), items.iter().map(item).collect::<String>())
}

#[test]
fn each_element_keeps_its_own_expiry() {
    let mut world = world();
    world.ok("UPDATE t USING TTL 10 SET e = {1, 2} WHERE p = 1 AND c = 1");
    world.wait(1);
    world.ok("UPDATE t USING TTL 0 SET e = e + {3} WHERE p = 1 AND c = 1");
    world.ok("UPDATE t SET e = e + {4}, e = e - {1} WHERE p = 1 AND c = 1");
    let read = "SELECT e, ttl(e), ttl(e[4]) FROM t WHERE p = 1";
    let expected = [list(&[Some(2), Some(3), Some(4)]), list(&[Some(9), None, Some(60)]), "60".to_owned()];
    assert_eq!(world.rows_of(read), [expected]);
    world.wait(60);
    assert_eq!(world.rows_of(read), [[list(&[Some(3)]), list(&[None]), "null".to_owned()]]);
}

#[test]
fn an_edit_writes_only_the_changed_element() {
    let mut world = world();
    let elements: Vec<String> = (0..1_000).map(|element| element.to_string()).collect();
    world.ok(&format!("UPDATE t SET e = {{{}}} WHERE p = 1 AND c = 1", elements.join(", ")));
    world.ok("UPDATE t SET e = e + {-1} WHERE p = 1 AND c = 1");
    world.ok("UPDATE t SET e = e + {-2} WHERE p = 1 AND c = 1");
    assert!(world.writes.last().unwrap().1.len() < 64);
    assert_eq!(world.rows_of("SELECT e[-2], e[-1], e[999] FROM t WHERE p = 1"), [["-2", "-1", "999"]]);
}

#[test]
fn expired_rows_are_purged_with_their_clustering_values() {
    let mut world = world();
    world.ok("INSERT INTO t (p, c, v, e) VALUES (1, 1.0, 1, {1})");
    world.ok("UPDATE t SET e = e + {2} WHERE p = 1 AND c = 1");
    world.purge();
    assert_eq!(world.rows_of("SELECT c FROM t WHERE p = 1"), [["000000010a"]]);
    world.wait(60);
    world.purge();
    assert!(world.rows.keys().all(|key| key.table == cql_txn::SCHEMA_TABLE));
}
