//! Pins the programs, the DDL of views, the row images and the interactive state of cluster version 4.
//!
//! `golden/version_4.txt` has the transactions of release 0.4.0 and is never rewritten. The test executes the stored
//! bodies, as a recovery would, so it does not depend on how this build binds their statements.

use crate::world::World;
use cql_txn::interactive::{CONFLICT, Context, Transaction};
use cql_txn::{Build, CqlSemantics, Outcome, ViewChange, decode_result};
use protocol::{Blob, Key, MemoryPartition, Semantics};

const PINNED: &str = include_str!("golden/version_4.txt");

/// Executes the keys and the body of a `txn` line, and returns the lines that must follow it.
fn execute(world: &mut World, digits: &str) -> Vec<String> {
    let (keys, body): (Vec<Key>, Blob) = rmp_serde::from_slice(&hex::decode(digits).unwrap()).unwrap();
    assert!(CqlSemantics.check_format(&body).is_ok());
    let mut lines = Vec::new();
    // The data of the schema only repeat its earlier writes.
    for key in keys.iter().filter(|key| key.table != cql_txn::SCHEMA_TABLE) {
        let empty = MemoryPartition::default();
        let data = CqlSemantics.read(&body, key, &mut world.rows.get(key).unwrap_or(&empty), world.now());
        lines.push(format!("data 0x{}", hex::encode(data)));
    }
    world.writes.clear();
    let result = world.run_body(&keys, &body);
    lines.push(format!("result {}", hex::encode(&*result.bytes)));
    for (key, write) in &world.writes {
        lines.push(format!("write {} {}", keys.binary_search(key).unwrap(), hex::encode(&**write)));
    }
    lines
}

/// Executes all pinned transactions, and compares their read data, results and writes.
pub(crate) fn replayed(pinned: &str) -> World {
    let mut world = World::new();
    world.rows.clear();
    let mut lines = pinned.lines();
    let mut statement = "";
    while let Some(line) = lines.next() {
        match line.split_once(' ').unwrap() {
            ("#", text) => statement = text,
            ("txn", digits) => {
                for found in execute(&mut world, digits) {
                    assert_eq!(Some(&*found), lines.next(), "{statement}");
                }
            }
            ("state", _) => {}
            _ => panic!("{statement} no longer gives {line}"),
        }
    }
    world
}

pub(crate) fn commit(world: &mut World, transaction: &Transaction) -> Outcome {
    let prepared = Vec::from_iter(transaction.texts().iter().map(|(text, _)| world.prepare(text).unwrap()));
    let context = Context { prepared: &Vec::from_iter(&prepared), schema: &world.schema(), bytes_max: 1 << 20 };
    let program = transaction.commit(context).unwrap().unwrap();
    decode_result(&world.run_program(program).unwrap()).unwrap().outcome
}

#[test]
fn released_transactions_execute_to_the_same_bytes() {
    let mut world = replayed(PINNED);
    assert_eq!(world.rows_of("SELECT p, c, v FROM by_g WHERE g = 7"), [["1", "1", "20"]]);
    assert_eq!(world.rows_of("SELECT p, c FROM t WHERE v = 20"), [["1", "1"]]);
    assert!(matches!(world.schema().table("bank", "one_name.unique").unwrap().build(), Build::Failed(_)));
}

#[test]
fn a_released_interactive_state_commits_while_its_read_holds() {
    let mut world = replayed(PINNED);
    let digits = PINNED.lines().find_map(|line| line.strip_prefix("state ")).unwrap();
    let transaction = Transaction::decode(&hex::decode(digits).unwrap()).unwrap();
    assert_eq!(transaction.id(), [1; 16]);
    // It has read v = 20. It then sets v, leaves g unset, and gives name a null and at the time of its statement.
    assert_eq!(commit(&mut world, &transaction), Outcome::Void);
    assert_eq!(world.rows_of("SELECT v, name, at FROM by_g WHERE g = 7"), [["21", "null", "1700000000000"]]);
    assert!(
        matches!(commit(&mut world, &transaction), Outcome::Rejected(error) if error.message.starts_with(CONFLICT))
    );
}

/// No pinned transaction has this variant.
#[test]
fn the_release_of_a_base_is_pinned() {
    assert_eq!(rmp_serde::to_vec(&ViewChange::Release).unwrap(), b"\xa7Release");
}
