//! The table option `keep_deletions`: a late write with an older timestamp does not undo a deletion.

use crate::world::World;
use protocol::ClusterVersion;

const COLUMNS: &str = "(p int, c int, s int STATIC, v int, e set<int>, m map<int, int>, PRIMARY KEY (p, c))";
const ROW: &str = "p = 1 AND c = 1";
const COPY: &str = "INSERT INTO t (p, c, v, e, m) VALUES (1, 1, 7, {1, 2}, {1: 1, 2: 2}) USING TIMESTAMP 1";
const READ: &str = "SELECT v, e, m FROM t WHERE p = 1";

fn world(keeps: bool) -> World {
    let mut world = World::new();
    world.ok(&format!("CREATE TABLE t {COLUMNS} WITH gc_grace_seconds = 100 AND keep_deletions = {keeps}"));
    world
}

fn deletions() -> Vec<String> {
    let of_row = [
        "DELETE FROM t",
        "DELETE v FROM t",
        "DELETE e FROM t",
        "DELETE m[1] FROM t",
        "UPDATE t SET v = null",
        "UPDATE t SET e = null",
        "UPDATE t SET e = {}",
        "UPDATE t SET e = e - {1}",
        "UPDATE t SET m[1] = null",
    ];
    let mut all = Vec::from_iter(of_row.map(|start| format!("{start} WHERE {ROW}")));
    all.push("DELETE FROM t WHERE p = 1".to_owned());
    all.push("DELETE FROM t WHERE p = 1 AND c > 0".to_owned());
    all.push("INSERT INTO t (p, c, v) VALUES (1, 1, null)".to_owned());
    all.push(format!("BEGIN TRANSACTION DELETE FROM t WHERE {ROW}; COMMIT TRANSACTION"));
    all
}

#[test]
fn a_deletion_resists_a_late_copy_for_gc_grace_seconds() {
    let mut copied = world(true);
    copied.ok(COPY);
    let copied = copied.rows_of(READ);
    for deletion in deletions() {
        let mut expected = world(false);
        expected.ok(COPY);
        expected.ok(&deletion);
        let expected = expected.rows_of(READ);
        assert_ne!(expected, copied, "{deletion}");
        for was_copied in [true, false] {
            let mut world = world(true);
            if was_copied {
                world.ok(COPY);
            }
            world.ok(&deletion);
            world.wait(99);
            world.purge();
            world.ok(COPY);
            assert_eq!(world.rows_of(READ), expected, "{deletion}");
            world.wait(2);
            world.purge();
            world.ok(COPY);
            assert_eq!(world.rows_of(READ), copied, "{deletion}");
        }
    }
}

#[test]
fn an_overwrite_of_a_collection_resists_a_late_copy_after_its_elements_have_expired() {
    let overwrites = [
        format!("UPDATE t USING TTL 5 SET e = {{3}} WHERE {ROW}"),
        format!("UPDATE t USING TTL 5 SET e = {{3}} WHERE {ROW} IF v = null"),
        "INSERT INTO t (p, c, e) VALUES (1, 1, {3}) USING TTL 5".to_owned(),
        format!(
            "BEGIN BATCH UPDATE t SET e = {{}} WHERE {ROW}; UPDATE t USING TTL 5 SET e = e + {{3}} WHERE {ROW}; APPLY BATCH"
        ),
    ];
    let mut expected = world(false);
    expected.ok(COPY);
    let copied = expected.rows_of(READ);
    expected.ok(&format!("DELETE e FROM t WHERE {ROW}"));
    let resisted = expected.rows_of(READ);
    for overwrite in overwrites {
        let mut world = world(true);
        world.ok(&overwrite);
        world.wait(99);
        world.purge();
        world.ok(COPY);
        assert_eq!(world.rows_of(READ), resisted, "{overwrite}");
        world.wait(2);
        world.purge();
        world.ok(COPY);
        assert_eq!(world.rows_of(READ), copied, "{overwrite}");
    }
}

#[test]
fn without_the_option_a_late_copy_undoes_a_deletion() {
    for deletion in deletions() {
        let mut world = world(false);
        world.ok(COPY);
        let copied = world.rows_of(READ);
        world.ok(&deletion);
        world.ok(COPY);
        assert_eq!(world.rows_of(READ), copied, "{deletion}");
    }
}

#[test]
fn an_element_that_is_removed_from_a_whole_value_stays_removed() {
    let assignment = format!("UPDATE t SET e = {{1, 2}} WHERE {ROW}");
    let removal = format!("UPDATE t SET e = e - {{1}} WHERE {ROW}");
    for steps in
        [vec![assignment.clone(), removal.clone()], vec![format!("BEGIN BATCH {assignment}; {removal}; APPLY BATCH")]]
    {
        let mut world = world(true);
        for step in &steps {
            world.ok(step);
        }
        world.purge();
        world.ok(&format!("UPDATE t USING TIMESTAMP 1 SET e = e + {{1}} WHERE {ROW}"));
        assert_eq!(world.rows_of("SELECT toJson(e) FROM t WHERE p = 1"), [["[2]"]], "{steps:?}");
    }
}

#[test]
fn a_kept_deletion_removes_values_from_the_future_and_yields_to_later_writes() {
    for rows in ["p = 1", "p = 1 AND c > 0", ROW] {
        let mut world = world(true);
        world.ok(&format!("INSERT INTO t (p, c, v) VALUES (1, 1, 1) USING TIMESTAMP {}", i64::MAX));
        world.ok(&format!("DELETE FROM t WHERE {rows}"));
        assert!(world.rows_of(READ).is_empty(), "{rows}");
        world.ok("INSERT INTO t (p, c, v) VALUES (1, 1, 2) USING TIMESTAMP 1000000");
        world.ok("INSERT INTO t (p, c, v) VALUES (1, 2, 3)");
        assert_eq!(world.rows_of("SELECT v FROM t WHERE p = 1").concat(), ["2", "3"], "{rows}");
    }
}

fn with_the_most_range_deletions(version: ClusterVersion) -> World {
    let mut world = world(true);
    world.version = version;
    world.ok("INSERT INTO t (p, c, v) VALUES (1, -5, 1)");
    let ranges = (0..10_000).map(|at| format!("DELETE FROM t WHERE p = 1 AND c > {} AND c < {};", 3 * at, 3 * at + 2));
    assert!(world.ok(&format!("BEGIN BATCH {} APPLY BATCH", String::from_iter(ranges))).warnings.is_empty());
    world
}

#[test]
fn a_range_deletion_that_cannot_be_retained_fails_and_each_remedy_works() {
    let range = "DELETE FROM t WHERE p = 1 AND c < 0";
    let remedies: [&[&str]; 3] = [
        &["DELETE FROM t WHERE p = 1 AND c = -5"],
        &["DELETE FROM t WHERE p = 1"],
        &["ALTER TABLE t WITH keep_deletions = false", range],
    ];
    for remedy in remedies {
        let mut world = with_the_most_range_deletions(ClusterVersion::V7);
        assert!(world.error(range).message.contains("already retains 10000 range deletions"));
        assert_eq!(world.rows_of(READ).len(), 1);
        for text in remedy {
            world.ok(text);
        }
        assert!(world.rows_of(READ).is_empty(), "{remedy:?}");
    }
}

#[test]
fn a_plan_of_version_6_deletes_a_range_that_it_cannot_retain_and_warns() {
    let mut world = with_the_most_range_deletions(ClusterVersion::V6);
    let warnings = world.ok("DELETE FROM t WHERE p = 1 AND c < 0").warnings;
    assert!(matches!(&warnings[..], [warning] if warning.contains("not kept")), "{warnings:?}");
    assert!(world.rows_of(READ).is_empty());
}

#[test]
fn only_values_in_a_table_without_the_option_are_unguarded() {
    let oldest = |keeps, text: &str| {
        let world = world(keeps);
        let unguarded = world.prepare(text).unwrap().bind(&[], &world.schema()).unwrap().unguarded;
        unguarded.first().map(|(_, oldest)| *oldest)
    };
    assert_eq!(oldest(false, COPY), Some(1));
    assert_eq!(oldest(true, COPY), None);
    assert_eq!(oldest(false, "DELETE v FROM t USING TIMESTAMP 1 WHERE p = 1 AND c = 1"), None);
    assert_eq!(oldest(false, "INSERT INTO t (p, c) VALUES (1, 1)"), None);
}
