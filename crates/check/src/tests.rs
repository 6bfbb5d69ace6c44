mod replicas;
mod witnesses;

use crate::findings::LISTED_MAX;
use crate::wire::{Reply, Request};
use crate::{Check, Difference, Record, Report};
use protocol::{Bytes, Hlc, Key, Micros, NodeId, Span, Topology};
use replicas::{Replicas, SECOND};
use row_store::Snapshot;

const VIEW: &str = "CREATE MATERIALIZED VIEW by_g AS SELECT * FROM t \
                    WHERE g IS NOT NULL AND p IS NOT NULL AND c IS NOT NULL PRIMARY KEY (g, p, c)";
const UNIQUE: &str = "CREATE UNIQUE INDEX one_v ON t (v) WITH OPTIONS = {'allow_expiry': 'true'}";

/// The differences of a complete check, sorted.
fn found(report: &Report) -> Vec<String> {
    assert!(report.gaps.is_empty(), "{:?}", report.gaps);
    let show = |Difference { table, partition, kind, nodes, index, clustering, .. }: &Difference| {
        let index = index.as_deref().unwrap_or_default();
        format!("{table} {partition}; {}: {kind:?} {nodes:?} {index}", clustering.join("; ")).trim_end().to_owned()
    };
    let mut lines = Vec::from_iter(report.differences.iter().map(show));
    lines.sort();
    lines
}

#[test]
fn equal_replicas_need_one_request_and_no_wait_for_garbage_collection() {
    let mut cluster = Replicas::new(3, 3);
    cluster.fill(10, 10);
    let began = cluster.now;
    let report = cluster.check_with(&[], |_, number| assert_eq!(number, 0));
    assert_eq!(report, Report { tables: 1, rows: 100, ..Report::default() });
    assert!(cluster.now - began < SECOND);
}

#[test]
fn a_changed_a_missing_and_an_extra_row_are_found_at_any_page_size_and_on_six_nodes() {
    for (nodes, page_bytes) in [(3, 1), (3, 700), (3, 1 << 20), (6, 1), (6, 1 << 20)] {
        let mut cluster = Replicas::new(nodes, 3);
        cluster.limits.page_bytes = page_bytes;
        cluster.fill(12, 4);
        cluster.checkpoint(1);
        let mut wanted = Vec::new();
        for (partition, row, kind, text) in [
            (1i32, 0, "Changed", "UPDATE t SET v = -1 WHERE p = 1 AND c = 0"),
            (2, 9, "Missing", "INSERT INTO t (p, c) VALUES (2, 9)"),
            (3, 3, "Extra", "DELETE FROM t WHERE p = 3 AND c > 2"),
        ] {
            let key = Key::new(3, protocol::TableId(0), &partition.to_be_bytes());
            let node = cluster.topology.shard_of(key.routing).unwrap().nodes().iter().nth(1).unwrap().0;
            cluster.run_without(&[node as usize], text);
            wanted.push(format!("k.t p = {partition}; c = {row}: {kind} [{node}]"));
        }
        let report = cluster.check();
        assert_eq!((found(&report), report.rows), (wanted, 49));
    }
}

#[test]
fn a_lagging_replica_differs_in_nothing_while_old_values_are_overwritten_deleted_and_expire() {
    for lag in [SECOND / 100, 3 * SECOND, 40 * SECOND] {
        let mut cluster = Replicas::new(3, 3);
        cluster.nodes[2].lag = lag;
        cluster.limits.page_bytes = 2000;
        cluster.fill(20, 2);
        for row in 0..20 {
            cluster.run(&format!("UPDATE t USING TTL {} SET s = s + {{1}} WHERE p = {row} AND c = 0", 1 + 3 * row));
        }
        let report = cluster.check_with(&[], |cluster, number| {
            let partition = number % 20;
            cluster.run(&match number % 3 {
                0 => format!("UPDATE t SET v = {number} WHERE p = {partition} AND c = 0"),
                1 => format!("DELETE FROM t WHERE p = {partition} AND c >= 1"),
                _ => format!("DELETE g FROM t USING TIMESTAMP {} WHERE p = {partition} AND c = 0", i64::MAX - 1),
            });
            cluster.checkpoint(1);
        });
        assert_eq!(found(&report), [""; 0]);
        assert!(cluster.undecided_max > 0, "no write was in flight");
    }
}

/// The hashes are the same in two samples that are a whole lag apart, but for different reasons.
#[test]
fn a_row_that_a_replica_first_lacks_and_then_has_deleted_early_is_no_difference() {
    let mut cluster = Replicas::new(3, 3);
    cluster.nodes[2].lag = 1000 * SECOND;
    cluster.fill(1, 1);
    let report = cluster.check_with(&[], |cluster, number| {
        if number == 10 {
            cluster.run("DELETE FROM t WHERE p = 0");
            for (replica, lag) in cluster.nodes.iter_mut().zip([30 * SECOND, 30 * SECOND, 0]) {
                replica.lag = lag;
            }
        }
    });
    assert_eq!((found(&report), cluster.undecided_max), (Vec::new(), 1));
}

#[test]
fn damage_is_found_in_a_row_that_always_has_a_write_in_flight() {
    let mut cluster = Replicas::new(3, 3);
    cluster.fill(2, 1);
    cluster.run_without(&[1], "UPDATE t SET g = 5 WHERE p = 0 AND c = 0");
    cluster.nodes[2].lag = 3 * SECOND;
    let write = |cluster: &mut Replicas, n| cluster.run(&format!("UPDATE t SET v = {n} WHERE p IN (0, 1) AND c = 0"));
    assert_eq!(found(&cluster.check_with(&[], write)), ["k.t p = 0; c = 0: Changed [1]"]);
}

#[test]
fn two_replicas_that_differ_are_both_named_and_a_new_write_cures_them() {
    let mut cluster = Replicas::new(2, 2);
    cluster.run_without(&[2], "INSERT INTO t (p, c) VALUES (1, 1)");
    let report = cluster.check();
    assert_eq!(found(&report), ["k.t p = 1; c = 1: Disputed [1, 2]"]);
    assert!(report.is_disputed && report.damaged_nodes.is_empty());
    cluster.run("DELETE FROM t WHERE p = 1 AND c = 1");
    assert_eq!(found(&cluster.check()), [""; 0]);
}

#[test]
fn views_and_unique_indexes_are_compared_with_their_base_in_both_directions() {
    for (table, title, wanted) in [
        (
            "by_g",
            "materialized view k.by_g",
            &[(0, "Changed"), (1, "Extra"), (1, "Missing"), (2, "Extra"), (9, "Missing")][..],
        ),
        ("one_v.unique", "unique index k.one_v", &[(0, "Extra"), (0, "Missing"), (2, "Extra"), (9, "Missing")]),
    ] {
        let mut cluster = Replicas::new(3, 3);
        cluster.fill(5, 3);
        cluster.build(VIEW);
        cluster.build(UNIQUE);
        assert_eq!(cluster.check(), Report { tables: 3, rows: 45, ..Report::default() });
        cluster.losing = Some(table);
        cluster.run("UPDATE t SET v = 100 WHERE p = 0 AND c = 1");
        cluster.run("UPDATE t SET g = 7 WHERE p = 1 AND c = 1");
        cluster.run("DELETE FROM t WHERE p = 2 AND c = 1");
        cluster.run("INSERT INTO t (p, c, g, v) VALUES (9, 1, 0, 101)");
        let wanted = wanted.iter().map(|(partition, kind)| format!("k.t p = {partition}; c = 1: {kind} [] {title}"));
        assert_eq!(found(&cluster.check()), Vec::from_iter(wanted));
    }
}

#[test]
fn a_view_whose_keys_change_between_all_reads_has_no_difference() {
    let mut cluster = Replicas::new(3, 3);
    cluster.fill(4, 2);
    cluster.build(VIEW);
    cluster.build(UNIQUE);
    let report = cluster.check_with(&[], |cluster, number| {
        cluster.run(&format!("UPDATE t SET g = {} WHERE p IN (0, 1, 2, 3) AND c = 0", number % 3));
        cluster.run(&format!("UPDATE t USING TTL 1 SET v = {} WHERE p = {} AND c = 1", 100 + number, number % 4));
        cluster.pass(SECOND / 3);
    });
    assert_eq!(found(&report), [""; 0]);
}

#[test]
fn two_partitions_that_share_one_row_of_a_view_are_a_difference() {
    let mut cluster = Replicas::new(3, 3);
    cluster.run("CREATE TABLE z (p decimal PRIMARY KEY, v int)");
    let query = "SELECT * FROM z WHERE p IS NOT NULL AND v IS NOT NULL PRIMARY KEY (v, p)";
    cluster.run_old_ddl(&format!("CREATE MATERIALIZED VIEW zv AS {query}"), 4);
    cluster.build(&format!("CREATE MATERIALIZED VIEW with_tie_breaker AS {query}"));
    cluster.run("INSERT INTO z (p, v) VALUES (1.0, 5)");
    assert_eq!(found(&cluster.check()), [""; 0]);
    cluster.run("INSERT INTO z (p, v) VALUES (1.00, 5)");
    assert_eq!(found(&cluster.check()), ["k.z p = 1.0; : Changed [] materialized view k.zv"]);
}

#[test]
fn a_replica_of_a_unique_index_is_named_by_the_value() {
    let mut cluster = Replicas::new(3, 3);
    cluster.build(UNIQUE);
    cluster.run_without(&[3], "INSERT INTO t (p, c, v) VALUES (1, 2, -7)");
    assert_eq!(found(&cluster.check()), ["k.one_v v = -7; : Missing [3]", "k.t p = 1; c = 2: Missing [3]"]);
}

#[test]
fn a_missing_key_of_a_secondary_index_and_an_undecodable_row_are_found() {
    let mut cluster = Replicas::new(3, 3);
    cluster.run("CREATE INDEX by_v ON t (v)");
    cluster.fill(1, 2);
    cluster.checkpoint(2);
    cluster.checkpoint(3);
    // The files still index the old value.
    cluster.run("UPDATE t SET v = 9 WHERE p = 0 AND c = 0");
    assert_eq!(found(&cluster.check()), [""; 0]);
    // These bytes follow the keys of indexes and of rows.
    for (node, end, value) in [(2, 0x83, None), (3, 0x81, Some(Bytes::copy_of(&[2, 0xff])))] {
        let files = &mut cluster.nodes[node - 1].files;
        let below = Span { start: Bytes::default(), end: Some(Bytes::copy_of(&[end])) };
        let (last, _) = files.scan(&below, true).next().unwrap().unwrap();
        files.write([(last, value)]);
    }
    let wanted = ["k.t p = 0; c = 1: Missing [2] index k.by_v", "k.t p = 0; c = 1: Undecodable [3]"];
    assert_eq!(found(&cluster.check()), wanted);
}

#[test]
fn memory_is_bounded_when_every_row_differs() {
    let mut cluster = Replicas::new(3, 3);
    cluster.limits.page_bytes = 10_000;
    cluster.limits.suspect_bytes = 20_000;
    cluster.fill(1500, 1);
    cluster.nodes[0].applied = usize::MAX;
    let report = cluster.check();
    assert_eq!((report.differing_rows, found(&report).len()), (1500, LISTED_MAX));
    assert!(cluster.undecided_max < 150, "{}", cluster.undecided_max);
}

#[test]
fn the_rate_paces_the_reads() {
    let [slow, fast] = [1000, 10_000].map(|rate| {
        let mut cluster = Replicas::new(3, 3);
        cluster.limits = crate::Limits::new(rate, Micros(SECOND));
        cluster.fill(100, 1);
        let began = cluster.now;
        cluster.check();
        cluster.now - began
    });
    assert!(slow > 10 * SECOND && slow > 9 * fast, "{slow} and {fast}");
}

#[test]
fn whatever_is_not_compared_is_a_gap_and_clears_no_alarm() {
    let mut cluster = Replicas::new(3, 3);
    cluster.run_without(&[2], "INSERT INTO t (p, c) VALUES (1, 1)");
    // A short outage only delays the check.
    let report = cluster.check_with(&[], |cluster, number| cluster.nodes[2].is_down = number < 20);
    assert_eq!(found(&report).len(), 1);

    cluster.nodes[2].is_down = true;
    let report = cluster.check();
    let undecided = "cannot tell whether some rows of k.t differ, because garbage collection is not advancing";
    assert_eq!(Vec::from_iter(report.gaps), [undecided, "node 3 was not fully compared: it does not answer"]);

    cluster.nodes[2].is_down = false;
    let mut map = cluster.topology.map().clone();
    for shard in map.shards.iter_mut().filter(|shard| shard.range.group == 3) {
        shard.placements[0].current.fenced.insert(NodeId(2));
    }
    cluster.topology = Topology::new(map).unwrap();
    cluster.run(VIEW);
    let building = "materialized view k.by_g was not fully compared with its base: it is still being built";
    assert_eq!(Vec::from_iter(cluster.check().gaps), [building, "node 2 was not fully compared: it is fenced"]);
    assert_eq!(cluster.record.differing(&cluster.schema), ["k.t"]);
}

#[test]
fn a_table_that_goes_during_the_check_is_passed_over() {
    for (text, at) in [("DROP TABLE t", 0), ("TRUNCATE t", 2), ("DROP KEYSPACE k", 3)] {
        let mut cluster = Replicas::new(3, 3);
        cluster.run_without(&[2], "INSERT INTO t (p, c) VALUES (1, 1)");
        let report = cluster.check_with(&[], |cluster, number| {
            if number == at {
                cluster.run(text);
            }
        });
        assert_eq!(found(&report), [""; 0]);
    }
}

#[test]
fn a_scope_takes_a_base_with_its_views_and_a_wrong_one_is_refused() {
    let mut cluster = Replicas::new(3, 3);
    cluster.build(VIEW);
    cluster.build(UNIQUE);
    cluster.run("CREATE TABLE other (p int PRIMARY KEY)");
    cluster.run("CREATE TABLE loose (p int PRIMARY KEY) WITH transactional_mode = 'off'");
    cluster.run("INSERT INTO t (p, c, g) VALUES (1, 1, 0)");
    cluster.run("INSERT INTO t (p, c, g) VALUES (1, 2, 0)");
    cluster.build("CREATE UNIQUE INDEX failed ON t (g)");
    let notes = Vec::from_iter(cluster.check().notes);
    assert!(matches!(&notes[..], [one, other] if one.contains("failed") && other.contains("quorum")), "{notes:?}");
    let tables = |scope: &str| {
        Check::new(&cluster.schema, &[scope.to_owned()], Hlc(0), cluster.limits).map(|check| check.progress().tables)
    };
    assert_eq!(["k", "k.t", "k.by_g", "k.one_v", "k.\"other\""].map(tables), [4, 3, 3, 3, 1].map(Ok));
    for (scope, why) in
        [("K", "no keyspace"), ("k.", "no table"), ("k.loose", "accordd repair"), ("k.failed", "has failed")]
    {
        assert!(tables(scope).unwrap_err().contains(why), "{scope}");
    }
}

#[test]
fn only_a_later_check_of_the_table_clears_its_alarm_on_any_node() {
    let mut cluster = Replicas::new(3, 3);
    cluster.run("CREATE TABLE other (p int PRIMARY KEY)");
    cluster.run_without(&[2], "INSERT INTO t (p, c) VALUES (1, 1)");
    cluster.check();
    let mut peer = cluster.record.clone();
    cluster.run("DELETE FROM t WHERE p = 1");
    cluster.check_with(&["k.other".to_owned()], |_, _| {});
    assert_eq!(cluster.record.differing(&cluster.schema), ["k.t"]);
    cluster.check_with(&["k.t".to_owned()], |_, _| {});
    cluster.record.merge(peer.clone(), &cluster.schema);
    peer.merge(cluster.record.clone(), &cluster.schema);
    assert_eq!((peer.differing(&cluster.schema), peer), (Vec::new(), cluster.record));
}

#[test]
fn the_schedule_repeats_an_unfinished_check_sooner_and_becomes_overdue_without_a_whole_one() {
    let hour = |count: u64| Hlc(count * 3600 * SECOND);
    let day = Micros(hour(24).0);
    let mut record = Record::default();
    assert!(!record.is_overdue(hour(100), day) && !record.start_if_due(hour(100), day, false));
    assert_eq!([100, 105, 106].map(|now| record.start_if_due(hour(now), day, true)), [true, false, true]);
    assert_eq!([148, 149].map(|now| record.is_overdue(hour(now), day)), [false, true]);
    record.set_checked(hour(150));
    assert_eq!([173, 174].map(|now| record.start_if_due(hour(now), day, true)), [false, true]);
    assert_eq!([198, 199].map(|now| record.is_overdue(hour(now), day)), [false, true]);
}

#[test]
fn the_nodes_take_turns_at_a_check_that_does_not_end_but_none_starts_beside_a_running_one() {
    let hour = |count: u64| Hlc(count * 3600 * SECOND);
    let day = Micros(hour(24).0);
    let mut record = Record::default();
    record.set_checked(hour(100));
    let checker = |now| record.checker(hour(now), day, &[1, 2, 3].map(NodeId)).unwrap().0;
    assert_eq!([124, 129, 130, 136, 142].map(checker), [1, 1, 2, 3, 1]);
    assert_eq!(record.checker(hour(124), day, &[]), None);
    assert!(record.start_if_due(hour(124), day, true));
    record.keep_running(hour(129), day);
    assert_eq!([130, 135].map(|now| record.start_if_due(hour(now), day, true)), [false, true]);
}

#[test]
fn the_requests_the_replies_and_the_record_are_pinned() {
    let mut cluster = Replicas::new(3, 3);
    cluster.run_without(&[2], "INSERT INTO t (p, c) VALUES (1, 1)");
    let progress = Check::new(&cluster.schema, &[], Hlc(0), cluster.limits).unwrap().progress();
    let requests = [Request::Start { scopes: vec!["k".to_owned()], rate: Some(1), timeout_ms: 2 }, Request::Poll];
    let replies = [
        Reply::Running(progress),
        Reply::Done(cluster.check()),
        Reply::Refused(String::new()),
        Reply::Unavailable(String::new()),
    ];
    let mut record = Record::default();
    record.set_differing(protocol::TableId(64), Hlc(1));
    record.start_if_due(Hlc(2), Micros(0), false);
    record.start_if_due(Hlc(3), Micros(0), true);
    record.set_checked(Hlc(4));
    let encoded = [rmp_serde::to_vec(&requests), rmp_serde::to_vec(&replies), rmp_serde::to_vec(&record)];
    assert_eq!(encoded.map(|bytes| hex::encode(bytes.unwrap()) + "\n").concat(), include_str!("tests/pinned.txt"));
}
