//! Pins the plans, programs, bundles, DDL and the interactive state of cluster version 6.
//!
//! `golden/version_6.txt` has the transactions of release 0.6.0 and is never rewritten. They are executed as in
//! [`crate::version_4`], so they keep that release's rules for overflows, missing rows, nulls and timestamps.

use crate::version_4::{commit, replayed};
use cql_txn::Outcome;
use cql_txn::interactive::{CONFLICT, Transaction};

const PINNED: &str = include_str!("golden/version_6.txt");

#[test]
fn released_transactions_execute_to_the_same_bytes() {
    let mut world = replayed(PINNED);
    assert_eq!(
        world.rows_of("SELECT p, v FROM o WHERE p IN (1, 2, 3, 4, 5, 9)"),
        [["1", "-294967296"], ["2", "null"], ["3", "4"], ["4", "4"]]
    );
    assert_eq!(world.rows_of("SELECT p, v FROM s WHERE p IN (1, 2, 9)"), [["1", "1000000011"], ["2", "2000000000"]]);
    assert_eq!(world.rows_of("SELECT c FROM n WHERE p = 1"), [[i64::MIN.to_string()]]);
    assert_eq!(world.rows_of("SELECT p, v FROM t WHERE p IN (1, 2, 3)"), [["1", "2"], ["2", "1"], ["3", "3"]]);
}

#[test]
fn a_released_state_with_one_near_read_commits_while_that_holds() {
    let mut world = replayed(PINNED);
    let digits = PINNED.lines().find_map(|line| line.strip_prefix("state ")).unwrap();
    let transaction = Transaction::decode(&hex::decode(digits).unwrap()).unwrap();
    assert_eq!(commit(&mut world, &transaction), Outcome::Void);
    world.ok("UPDATE t SET v = 7 WHERE p = 1");
    assert!(
        matches!(commit(&mut world, &transaction), Outcome::Rejected(error) if error.message.starts_with(CONFLICT))
    );
}
