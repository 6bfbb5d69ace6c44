//! A stored entry that cannot be decoded is an error. It is never purged, replaced or taken for absent.

use crate::world::World;
use cql_txn::by_timestamp::{self, Undecodable};
use cql_txn::mode_change::Converter;
use cql_txn::{ChangeJson, Class, CqlSemantics};
use protocol::{Bytes, Entry, HEADER, Key, MemoryPartition, RowFormat, Semantics};

const WRITES: &str = "BEGIN BATCH DELETE FROM t WHERE p = 1 AND c > 5; \
    UPDATE t USING TTL 100 SET s = 1, v = 1, w = 1 WHERE p = 1 AND c = 1; APPLY BATCH";

fn world(options: &str) -> World {
    let mut world = World::new();
    world.ok(&format!("CREATE TABLE t (p int, c int, s int STATIC, v int, w int, PRIMARY KEY (p, c)) WITH {options}"));
    world
}

/// Each entry of `intact`, damaged in its first fields and in its last.
fn damaged(intact: &[Entry]) -> Vec<Entry> {
    assert_eq!(intact.len(), 3, "a header, the static row and another");
    let mut all = Vec::new();
    for (name, value) in intact {
        all.push((name.clone(), Bytes::copy_of(&value[..1])));
        let mut end = value.to_vec();
        if **name == *HEADER {
            *end.last_mut().unwrap() = u8::MAX;
        } else {
            end.pop();
        }
        all.push((name.clone(), end.into()));
    }
    all
}

fn transactional() -> (World, Key) {
    let mut world = world("keep_deletions = true");
    world.ok(WRITES);
    let key = world.writes.last().unwrap().0.clone();
    (world, key)
}

#[test]
fn reads_and_the_feed_fail_also_after_later_writes_and_a_purge() {
    let (intact, key) = transactional();
    let table = intact.schema().table("bank", "t").unwrap().clone();
    for (name, value) in damaged(&Vec::from_iter(intact.rows[&key].0.clone())) {
        let (mut world, _) = transactional();
        world.rows.get_mut(&key).unwrap().0.insert(name.clone(), value.clone());
        for _ in 0..2 {
            assert_eq!(world.error("SELECT * FROM t WHERE p = 1").class, Class::Server, "{name:?} {value:?}");
            let rows = &world.rows[&key].0;
            assert!(CqlSemantics.check(key.table, &name, &rows[&name]).is_err());
            assert!(rows[&name].windows(value.len()).any(|part| *part == *value), "the damaged value is kept");
            let header = rows.get(HEADER).map(|header| &**header);
            if *name != *HEADER {
                let feed = ChangeJson::new("bank", &table);
                assert_eq!(feed.put_row(&mut String::new(), &key.partition, header, (&name, &rows[&name]), 0), None);
            }
            for (written, write) in intact.writes.iter().filter(|(written, _)| *written == key) {
                let at = world.now();
                world.rows.get_mut(written).unwrap().apply(&CqlSemantics, key.table, at, write).unwrap();
            }
            world.wait(1_000_000);
            world.purge();
        }
    }
}

#[test]
fn a_merge_keeps_the_damaged_value_and_the_later_writes_in_any_order() {
    let (mut world, key) = transactional();
    let (name, first) = world.rows[&key].0.clone().pop_last().unwrap();
    world.rows.remove(&key);
    world.ok("UPDATE t SET v = 2 WHERE p = 1 AND c = 1");
    let second = world.rows[&key].0[&name].clone();
    let merge = |one: &[u8], other: &[u8]| CqlSemantics.merge(key.table, &name, one, other).unwrap();
    let damaged = [2, 0xff];
    let both = merge(&first, &second);
    let kept = merge(&merge(&damaged, &first), &second);
    assert_eq!(*kept, [&[0, 2, 2, 0xff, both.len() as u8], &both[..]].concat());
    assert_eq!(merge(&merge(&second, &damaged), &merge(&first, &damaged)), kept);
    assert_eq!(merge(&kept, &kept), kept);
}

#[test]
fn an_entry_of_a_quorum_table_is_neither_purged_nor_converted() {
    let world = world("transactional_mode = 'off'");
    let bound = world.prepare(WRITES).unwrap().bind(&[], &world.schema()).unwrap();
    let key = &bound.keys[0];
    let read = CqlSemantics.read(&bound.body, key, &mut &MemoryPartition::default(), world.now());
    let mut executed = by_timestamp::execute(&bound.body, world.now(), 1, &[(key.clone(), read.into())]).unwrap();
    let intact = executed.changes.remove(&0).unwrap().into_entries();
    let for_ever = u64::MAX;
    for (name, value) in &intact {
        assert_eq!(by_timestamp::check_entry(name, value), Ok(()));
        assert_eq!(by_timestamp::purge_entry(None, name, value, for_ever), Ok(None));
    }
    for (name, value) in damaged(&intact) {
        assert_eq!(by_timestamp::check_entry(&name, &value), Err(Undecodable));
        assert_eq!(by_timestamp::purge_entry(None, &name, &value, for_ever), Err(Undecodable));
        assert_eq!(Converter::new(1 << 20).add(key, &name, &value), Err(Undecodable));
        if *name == *HEADER {
            let (row, stored) = &intact[2];
            assert_eq!(by_timestamp::purge_entry(Some(&value), row, stored, for_ever), Err(Undecodable));
        }
    }
}
