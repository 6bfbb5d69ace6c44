//! Schedules of statements with IF and serial reads.

use super::{A, B, C, assert_only_the_mutant_fails, cluster_of, involves, is_message, nodes, reply};
use cql_txn::register::RETENTION;
use protocol::{Micros, NodeId, NodeSet, TxnKind};
use quorum::conditions::{Error, Verdict};
use quorum::hardened::Mutant;
use quorum::message::Message;
use quorum::{Consistency, Failure};
use sim::conditions::{Cluster, Event, Reply, TIMEOUT};

const MINUTE: i64 = 60_000_000;

fn insert(cluster: &mut Cluster, node: NodeId, c: i32, v: i32) -> u64 {
    cluster.serial(node, &format!("INSERT INTO t (p, c, v) VALUES (0, {c}, {v}) IF NOT EXISTS"), Some(Consistency::ONE))
}

fn is_applied(cluster: &mut Cluster, number: u64) -> bool {
    matches!(reply(cluster, number), Reply::Serial(Ok(rows)) if rows[0][0] == [1])
}

fn apply(cluster: &mut Cluster, node: NodeId, text: &str) {
    let number = cluster.serial(node, text, Some(Consistency::ONE));
    assert!(is_applied(cluster, number), "{text}");
}

fn values(cluster: &mut Cluster, number: u64) -> Vec<i32> {
    let Reply::Serial(Ok(rows)) = reply(cluster, number) else { panic!("the read has failed") };
    rows.concat().concat()
}

fn read(cluster: &mut Cluster, columns: &str) -> Vec<i32> {
    let number = cluster.serial(C, &format!("SELECT {columns} FROM t WHERE p = 0"), None);
    values(cluster, number)
}

fn is_register_write(event: &Event) -> bool {
    matches!(event, Event::Transaction { transaction, .. } if transaction.kind == TxnKind::Write)
}

#[test]
fn the_write_of_a_coordinator_that_died_after_the_decision_is_finished() {
    assert_only_the_mutant_fails(Mutant::PendingWriteSkipped, |mutant| {
        let cluster = &mut cluster_of(&[3], mutant);
        insert(cluster, A, 1, 10);
        cluster.deliver(|event| !is_register_write(event));
        cluster.deliver(|event| !is_message(event));
        // Only its own store has the row.
        cluster.events.clear();
        assert_eq!(cluster.holders(&cluster.key("t", 0), 1), nodes(&[0]));
        cluster.stop(A);
        cluster.connect(&NodeSet::new());
        let second = insert(cluster, B, 1, 20);
        is_applied(cluster, second)
    });
}

#[test]
fn a_serial_read_never_has_a_write_without_the_one_before() {
    assert_only_the_mutant_fails(Mutant::RowsUnconfirmed, |mutant| {
        let cluster = &mut cluster_of(&[3], mutant);
        let is_read_of_c =
            |event: &Event| matches!(event, Event::Message { from: C, message: Message::Read { .. }, .. });
        let number = cluster.serial(C, "SELECT v FROM t WHERE p = 0", None);
        cluster.deliver(|event| !is_message(event));
        // The read asks all replicas. Its coordinator has answered for itself, with no rows.
        cluster.events.clear();
        cluster.pass(Micros::from_millis(60));
        let mut held = std::mem::take(&mut cluster.events);
        held.retain(|event| is_read_of_c(event) && involves(event, B));
        // B misses the first write and gets the second.
        cluster.connect(&nodes(&[1]));
        let first = insert(cluster, A, 1, 10);
        assert!(is_applied(cluster, first));
        cluster.connect(&NodeSet::new());
        let second = insert(cluster, A, 2, 20);
        assert!(is_applied(cluster, second));
        cluster.events = held;
        values(cluster, number) == [20]
    });
}

/// Whether a write from a slow clock loses to the one before it, which it has not read.
fn loses_to_earlier_write(mutant: Option<Mutant>, idle: i64) -> bool {
    let cluster = &mut cluster_of(&[3], mutant);
    cluster.skew(B, -5 * MINUTE);
    let batch = |v| {
        format!(
            "BEGIN BATCH UPDATE t SET v = {v} WHERE p = 0 AND c = 1; DELETE v FROM t WHERE p = 0 AND c = 2 IF v = null; \
             APPLY BATCH"
        )
    };
    apply(cluster, A, &batch(20));
    cluster.accord_skew = idle;
    apply(cluster, B, &batch(10));
    read(cluster, "v") != [10]
}

#[test]
fn a_slow_clock_does_not_reorder_writes() {
    assert_only_the_mutant_fails(Mutant::RegisterTimestampIgnored, |mutant| loses_to_earlier_write(mutant, 0));
}

#[test]
fn a_slow_clock_does_not_reorder_writes_after_the_register_has_expired() {
    assert_only_the_mutant_fails(Mutant::ExpiredTimestampIgnored, |mutant| {
        loses_to_earlier_write(mutant, RETENTION.cast_signed() + MINUTE)
    });
}

#[test]
fn a_proposal_does_not_outlive_the_register_of_its_rival() {
    assert_only_the_mutant_fails(Mutant::AbsenceTrustedForEver, |mutant| {
        let cluster = &mut cluster_of(&[3], mutant);
        let stalled = insert(cluster, A, 1, 10);
        cluster.deliver(|event| !is_register_write(event));
        let held = std::mem::take(&mut cluster.events);
        let rival = insert(cluster, B, 1, 20);
        assert!(is_applied(cluster, rival));
        cluster.accord_skew = RETENTION.cast_signed() + MINUTE;
        cluster.events = held;
        is_applied(cluster, stalled)
    });
}

#[test]
fn a_write_at_one_is_on_a_majority_before_it_leaves_the_register() {
    assert_only_the_mutant_fails(Mutant::CommitBelowMajority, |mutant| {
        let cluster = &mut cluster_of(&[3], mutant);
        insert(cluster, A, 1, 10);
        cluster.deliver(|event| !is_register_write(event));
        cluster.deliver(|event| !is_message(event));
        cluster.events.clear();
        cluster.stop(A);
        cluster.connect(&NodeSet::new());
        read(cluster, "v").is_empty()
    });
}

/// Whether a serial read brings back a row that a client has learned of and then deleted. Its coordinator loses the first
/// transaction that would drop the write from the register.
fn returns_after_its_deletion(mutant: Option<Mutant>) -> bool {
    let cluster = &mut cluster_of(&[3], mutant);
    let number =
        cluster.serial(A, "INSERT INTO brief (p, c, v) VALUES (0, 1, 10) IF NOT EXISTS", Some(Consistency::ALL));
    cluster.deliver(|event| !is_register_write(event));
    let writes = std::cell::Cell::new(0);
    cluster.deliver(|event| !is_register_write(event) || writes.replace(1) == 0);
    let Some(Event::Transaction { node, run, ticket, .. }) = cluster.events.pop() else { panic!("no release") };
    cluster.events.push(Event::Verdict { node, run, ticket, is_of_log: false, verdict: Verdict::Invalidated });
    assert!(is_applied(cluster, number));
    let deletion = cluster.write(B, "DELETE FROM brief WHERE p = 0 AND c = 1", Consistency::ALL);
    reply(cluster, deletion);
    cluster.settle(3);
    cluster.purge();
    let number = cluster.serial(C, "SELECT v FROM brief WHERE p = 0", None);
    !values(cluster, number).is_empty()
}

#[test]
fn an_acknowledged_write_is_not_stored_again_after_its_deletion_is_purged() {
    assert_only_the_mutant_fails(Mutant::ReleaseNotAwaited, returns_after_its_deletion);
}

#[test]
fn a_write_that_a_serial_read_has_found_leaves_the_register_before_the_answer() {
    let cluster = &mut cluster_of(&[3], None);
    insert(cluster, A, 1, 10);
    cluster.deliver(|event| !is_register_write(event));
    cluster.deliver(|event| !is_message(event));
    cluster.events.clear();
    cluster.stop(A);
    cluster.connect(&NodeSet::new());
    let number = cluster.serial(C, "SELECT v FROM t WHERE p = 0", None);
    cluster.deliver(|event| !is_register_write(event));
    assert!(!cluster.replies.contains_key(&number));
    assert_eq!(values(cluster, number), [10]);
}

#[test]
fn a_write_follows_a_plain_one_from_a_clock_that_is_a_little_ahead() {
    for (skew, expected) in [(MINUTE / 2, 20), (2 * MINUTE, 10)] {
        let cluster = &mut cluster_of(&[3], None);
        cluster.skew(B, skew);
        let plain = cluster.write(B, "UPDATE t SET v = 10 WHERE p = 0 AND c = 1", Consistency::QUORUM);
        reply(cluster, plain);
        apply(cluster, A, "UPDATE t SET v = 20 WHERE p = 0 AND c = 1 IF v = 10");
        assert_eq!(read(cluster, "v"), [expected]);
    }
}

#[test]
fn the_statements_of_one_coordinator_take_turns_and_need_three_transactions_each() {
    let cluster = &mut cluster_of(&[3], None);
    apply(cluster, A, "INSERT INTO t (p, c, v) VALUES (0, 1, 0) IF NOT EXISTS");
    let increment = "UPDATE t SET v = v + 1 WHERE p = 0 AND c = 1 IF EXISTS";
    for _ in 0..20 {
        cluster.serial(A, increment, Some(Consistency::QUORUM));
    }
    let transactions = std::cell::Cell::new(0);
    cluster.deliver(|event| {
        transactions.set(transactions.get() + u32::from(matches!(event, Event::Transaction { .. })));
        true
    });
    assert_eq!(transactions.get(), 60);
    assert_eq!(read(cluster, "v"), [20]);
}

#[test]
fn an_error_says_whether_the_write_has_applied() {
    let cluster = &mut cluster_of(&[3], None);
    let text = |c| format!("INSERT INTO t (p, c, v) VALUES (0, {c}, {c}) IF NOT EXISTS");
    let silent = cluster.serial(A, &text(1), Some(Consistency::ALL));
    for _ in 0..3 {
        cluster.deliver(|event| !involves(event, B));
        cluster.pass(TIMEOUT);
    }
    assert_eq!(cluster.replies[&silent], Reply::Serial(Err(Error::BelowLevel { required: 3, received: 2 })));
    cluster.stop(B);
    cluster.connect(&NodeSet::new());
    let refused = cluster.serial(A, &text(2), Some(Consistency::ALL));
    let unavailable = Error::Level(Failure::Unavailable { required: 3, alive: 2 });
    assert_eq!(reply(cluster, refused), Reply::Serial(Err(unavailable)));
    assert_eq!(read(cluster, "v"), [1]);
}

#[test]
fn a_partition_lets_1024_conditions_wait_and_refuses_the_next() {
    let cluster = &mut cluster_of(&[3], None);
    let waiting = Vec::from_iter((0..1024).map(|v| insert(cluster, A, 1, v)));
    assert!(cluster.replies.is_empty());
    let refused = insert(cluster, A, 2, 0);
    assert!(matches!(cluster.replies.remove(&refused), Some(Reply::Serial(Err(Error::Overloaded(_))))));
    let elsewhere = cluster.serial(A, "INSERT INTO t (p, c) VALUES (1, 1) IF NOT EXISTS", Some(Consistency::ONE));
    assert!(is_applied(cluster, elsewhere));
    let applied = Vec::from_iter(waiting.iter().copied().filter(|number| is_applied(cluster, *number)));
    assert_eq!(applied, waiting[..1]);
    let again = insert(cluster, A, 2, 7);
    assert!(is_applied(cluster, again), "the refused statement has written nothing");
}
