//! Pins the plans, programs, bundles, DDL and the interactive state of cluster version 5.
//!
//! `golden/version_5.txt` has the transactions of release 0.5.0 and is never rewritten. They are executed as in
//! [`crate::version_4`].

use crate::version_4::{commit, replayed};
use crate::world::World;
use cql_txn::interactive::{CONFLICT, Transaction};
use cql_txn::{Outcome, Value};

const PINNED: &str = include_str!("golden/version_5.txt");

#[test]
fn released_transactions_execute_to_the_same_bytes() {
    let mut world = replayed(PINNED);
    assert_eq!(world.rows_of("SELECT c, e FROM by_ab WHERE a = 1 AND b = 9"), [["1", "Ann"]]);
    assert_eq!(world.rows_of("SELECT c FROM t WHERE a = 1 AND e = 'ANN' AND b > 0"), [["1"]]);
    assert_eq!(world.rows_of("SELECT c, v FROM by_c WHERE c = 1"), [["1", "1"], ["1", "2"]]);
}

#[test]
fn a_released_interactive_state_commits_while_its_read_holds() {
    let mut world = replayed(PINNED);
    let digits = PINNED.lines().find_map(|line| line.strip_prefix("state ")).unwrap();
    let transaction = Transaction::decode(&hex::decode(digits).unwrap()).unwrap();
    // It has read b = 9, and then adds 1 to it.
    assert_eq!(commit(&mut world, &transaction), Outcome::Void);
    assert_eq!(world.rows_of("SELECT c FROM by_ab WHERE a = 1 AND b = 10"), [["1"]]);
    assert!(
        matches!(commit(&mut world, &transaction), Outcome::Rejected(error) if error.message.starts_with(CONFLICT))
    );
}

/// The transactions that write such a key are too large for the golden file.
#[test]
fn the_hash_of_a_long_unique_key_is_pinned() {
    let mut world = World::new();
    world.ok("CREATE TABLE t (p int PRIMARY KEY, a blob, b blob)");
    world.build("CREATE UNIQUE INDEX long ON t (a, b)");
    let value = Value::Bytes(&[7; 40_000]);
    world.run("INSERT INTO t (p, a, b) VALUES (1, ?, ?)", &[value, value]).unwrap();
    let index = world.schema().table("bank", "long.unique").unwrap().id;
    let keys = world.rows.keys().filter(|key| key.table == index);
    assert_eq!(
        Vec::from_iter(keys.map(|key| hex::encode(&*key.partition))),
        ["f1f62a288347c0f1ba8b4b3d9a0fd49daad9f170b94bcfa46d7f640df0905abd"]
    );
}
