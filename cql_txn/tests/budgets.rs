//! The limits on the size and work of a statement: where they lie, and that every node reaches the same verdict.

use crate::world::World;
use cql_txn::{Allowance, CqlSemantics, Once, Outcome, PLAN_METERED, Value};
use protocol::Semantics;

const LARGE: usize = 1_500_000;

fn repeated(piece: &str, count: usize, separator: &str) -> String {
    vec![piece; count].join(separator)
}

fn numbers(count: usize) -> String {
    (0..count).map(|number| number.to_string()).collect::<Vec<_>>().join(", ")
}

/// Row (7, 0) of `t` has a large value in `s`.
fn with_large_row() -> World {
    let mut world = World::new();
    world.ok(
        "CREATE TABLE t (p int, c int, s text, v int, d decimal, m map<int, text>, n set<int>, PRIMARY KEY (p, c))",
    );
    let large = vec![b'x'; LARGE];
    world.run("INSERT INTO t (p, c, s, v) VALUES (7, 0, ?, 0)", &[Value::Bytes(&large)]).unwrap();
    world
}

fn transaction(body: &str) -> String {
    format!("BEGIN TRANSACTION LET a = (SELECT * FROM t WHERE p = 7 AND c = 0); {body} COMMIT TRANSACTION")
}

/// Runs a plan as the first two releases have sent it, which a journal may still hold.
fn run_without_flags(world: &mut World, text: &str) -> Outcome {
    let mut bound = world.prepare(text).unwrap().bind(&[], &world.schema()).unwrap();
    bound.body.version &= !(cql_txn::PLAN_LARGE | PLAN_METERED);
    world.run_bound(&bound).unwrap().outcome
}

#[test]
fn an_outcome_that_repeats_a_large_value_is_refused_and_writes_nothing() {
    let update = "UPDATE t SET v = 1 WHERE p = 7 AND c = 0;";
    let elements: Vec<String> = (0..4000).map(|key| format!("m[{key}] = a.s")).collect();
    let texts = [
        transaction(&format!("SELECT {}; {update}", repeated("a.s", 4000, ", "))),
        transaction(&format!("UPDATE t SET s = a.s WHERE p IN ({}) AND c = 0;", numbers(5000))),
        transaction(&format!("UPDATE t SET s = a.s WHERE p = 8 AND c IN ({});", numbers(5000))),
        transaction(&format!("UPDATE t SET {} WHERE p = 8 AND c = 0;", elements.join(", "))),
        format!("SELECT {} FROM t WHERE p = 7 AND c = 0", repeated("s", 4000, ", ")),
        format!("SELECT {} FROM t WHERE p = 7", repeated("max(s)", 4000, ", ")),
    ];
    let mut world = with_large_row();
    let before = world.writes.len();
    for text in &texts {
        let old = run_without_flags(&mut world, text);
        let Outcome::Rejected(old) = old else { panic!("{text:.200} gave {old:?}") };
        for (message, limit) in
            [(world.error(text).message, "more than the 20971520"), (old.message, "more than the 8388608")]
        {
            assert!(message.contains(limit) || message.contains("units of work"), "{text:.200}: {message}");
        }
    }
    assert_eq!(world.writes.len(), before);
}

#[test]
fn an_outcome_a_little_above_the_limit_is_left_to_the_coordinator() {
    let text = transaction(&format!("SELECT {};", repeated("a.s", 6, ", ")));
    let Outcome::Rows(rows) = with_large_row().ok(&text).outcome else { panic!("no rows") };
    assert_eq!(rows[0].iter().flatten().map(Vec::len).sum::<usize>(), 6 * LARGE);
}

#[test]
fn a_refusal_for_size_leaves_the_request_id_free() {
    let mut world = with_large_row();
    let text = transaction(&format!("UPDATE t SET s = a.s WHERE p = 8 AND c IN ({});", numbers(30)));
    let before = world.writes.len();
    let result = world.once(&text, &Once { request_id: [1; 16], statement: [2; 16], retention: 60 }).unwrap();
    assert!(matches!(result.outcome, Outcome::Rejected(_)) && world.writes.len() == before, "{:?}", result.outcome);
}

#[test]
fn a_plan_that_repeats_a_bound_value_is_refused_before_it_is_built() {
    let world = with_large_row();
    let prepared = world.prepare(&format!("UPDATE t SET s = ? WHERE p IN ({}) AND c = 0", numbers(1000))).unwrap();
    let bind = |size: usize| {
        let value = vec![b'x'; size];
        prepared.bind_within(&[Value::Bytes(&value)], None, &world.schema(), world.version, 2 << 20)
    };
    let cql_txn::Error { class, message, .. } = bind(1_900_000).unwrap_err();
    assert_eq!(class, cql_txn::Class::PlanTooLarge);
    assert!(message.contains("at least 38000") && message.contains("2097152 (txn_max)"), "{message}");
    assert!(bind(2000).unwrap().body.bytes.len() < 2 << 20);
}

#[test]
fn only_a_plan_with_many_uses_of_stored_values_is_metered() {
    let mut world = with_large_row();
    for (uses, is_metered) in [(32, false), (33, true)] {
        let text = transaction(&format!("SELECT {};", repeated("a.v", uses, ", ")));
        let bound = world.prepare(&text).unwrap().bind(&[], &world.schema()).unwrap();
        assert_eq!(bound.body.version & PLAN_METERED != 0, is_metered, "{uses} uses");
        assert_eq!(CqlSemantics.check_format(&bound.body), Ok(()));
        assert_eq!(world.rows_of(&text), [vec!["0"; uses]]);
    }
}

/// The work is part of the format: nodes of different releases must stop at the same point.
#[test]
fn a_metered_plan_stops_at_a_pinned_amount_of_work() {
    let tests = |count| {
        let condition = repeated("a.s IS NOT NULL", count, " AND ");
        transaction(&format!("IF {condition} THEN UPDATE t SET v += 1 WHERE p = 7 AND c = 0; END IF"))
    };
    let comparisons = |count| {
        let condition = repeated("a.s = a.s", count, " AND ");
        transaction(&format!("IF {condition} THEN UPDATE t SET v += 1 WHERE p = 7 AND c = 0; END IF"))
    };
    let mut world = with_large_row();
    for (passing, failing) in [(tests(666), tests(667)), (comparisons(166), comparisons(167))] {
        world.ok(&passing);
        assert!(world.error(&failing).message.contains("units of work"));
    }
    assert_eq!(world.rows_of("SELECT v FROM t WHERE p = 7 AND c = 0"), [["2"]]);
    assert_eq!(run_without_flags(&mut world, &tests(667)), Outcome::Void);
}

#[test]
fn the_functions_of_a_row_have_a_budget() {
    let mut world = with_large_row();
    world.ok(&format!("UPDATE t SET d = {} WHERE p = 7 AND c = 0", "1".repeat(199)));
    let select = |count| format!("SELECT {} FROM t WHERE p = 7 AND c = 0", repeated("log(d)", count, ", "));
    assert_eq!(world.rows_of(&select(2))[0].len(), 2);
    let message = world.error(&select(1000)).message;
    assert!(message.contains("units of work, more than 250000000"), "{message}");
}

#[test]
fn only_long_computations_are_costly() {
    let mut world = with_large_row();
    world.ok(&format!("UPDATE t SET d = {}, v = 1 WHERE p = 8 AND c = 0", "1".repeat(199)));
    for (selectors, is_costly) in [("v + 1, d * 2", false), ("log(d), log(d)", true)] {
        let prepared = world.prepare(&format!("SELECT {selectors} FROM t WHERE p = 8 AND c = 0")).unwrap();
        let bound = prepared.bind(&[], &world.schema()).unwrap();
        let result = world.run_bound(&bound).unwrap();
        assert_eq!(bound.projection.unwrap().is_costly(&result), is_costly, "{selectors}");
    }
}

#[test]
fn a_literal_has_up_to_65535_items_and_a_statement_a_million_values() {
    let mut world = with_large_row();
    let insert = |count| format!("INSERT INTO t (p, c, n) VALUES (1, 0, {{{}}})", numbers(count));
    world.ok(&insert(65_535));
    assert_eq!(world.rows_of("SELECT collection_count(n) FROM t WHERE p = 1 AND c = 0"), [["65535"]]);
    assert!(world.error(&insert(65_536)).message.contains("more than 65535 entries"));
    let list = format!("[{}]", repeated("1", 4000, ","));
    let text = format!("UPDATE t SET v = [{}] WHERE p = 1 AND c = 0", repeated(&list, 1800, ","));
    assert!(world.error(&text).message.contains("more than 1048576 values"));
}

#[test]
fn a_batch_may_have_more_markers_than_two_bytes_count() {
    let mut world = with_large_row();
    let count = 25_000;
    let text = format!("BEGIN BATCH {} APPLY BATCH", "INSERT INTO t (p, c, v) VALUES (?, ?, ?);".repeat(count));
    // The rows arrive in descending order.
    let rows: Vec<[u8; 4]> = (0..count as i32).rev().map(i32::to_be_bytes).collect();
    let partition = 1i32.to_be_bytes();
    let values: Vec<Value<'_>> =
        rows.iter().flat_map(|row| [&partition, row, row].map(|of| Value::Bytes(of))).collect();
    world.run(&text, &values).unwrap();
    assert_eq!(world.rows_of("SELECT count(*), sum(v) FROM t WHERE p = 1"), [["25000", "312487500"]]);
    assert_eq!(world.rows_of("SELECT v FROM t WHERE p = 1 AND c = 17"), [["17"]]);
}

#[test]
fn types_nest_up_to_16_levels() {
    let mut world = World::new();
    world.ok("CREATE TYPE u0 (x int)");
    for level in 1..4 {
        world.ok(&format!("CREATE TYPE u{level} (x list<frozen<u{}>>)", level - 1));
    }
    world.ok("CREATE TYPE u4 (y int)");
    let deepen = "ALTER TYPE u4 ADD x list<frozen<u3>>";
    let alter = "ALTER TYPE u0 ADD y frozen<list<int>>";

    world.ok(deepen);
    world.ok(alter);
    world.ok("CREATE TABLE deep (p int PRIMARY KEY, u frozen<u4>)");
    world.ok("INSERT INTO deep (p, u) VALUES (1, {x: [{x: [{x: [{x: [{x: 5, y: [6]}]}]}]}]})");
    let json = r#"{"y": null, "x": [{"x": [{"x": [{"x": [{"x": 5, "y": [6]}]}]}]}]}"#;
    assert_eq!(world.rows_of("SELECT toJson(u) FROM deep WHERE p = 1"), [[json]]);
    let too_deep = format!("CREATE TABLE t (p int PRIMARY KEY, v frozen<{}int{}>)", "list<".repeat(16), ">".repeat(16));
    assert!(world.error(&too_deep).message.contains("deeper than 16 levels"));
}

/// The flags and their sizes are part of the format.
#[test]
fn allowances_keep_their_flags_and_sizes() {
    let granted = Allowance::ALL.map(|allowance| {
        let mut body = protocol::Blob { version: 0xfa, ..Default::default() };
        allowance.grant(&mut body);
        (body.version, Allowance::limit_of(&body))
    });
    assert_eq!(granted, [(0xea, Some(64 << 10)), (0xf2, Some(2 << 20)), (0xfa, Some(8 << 20)), (0xe2, None)]);
}

#[test]
fn a_plan_above_its_allowance_writes_nothing_and_leaves_its_request_id_free() {
    let once = Once { request_id: [1; 16], statement: [2; 16], retention: 60 };
    let copy = |rows| transaction(&format!("UPDATE t SET s = a.s WHERE p = 7 AND c IN ({});", numbers(rows)));
    let cases = [
        (1, None, Allowance::Medium),
        (1, Some(&once), Allowance::Medium),
        (2, None, Allowance::Large),
        (6, Some(&once), Allowance::Full),
    ];
    for (rows, once, needed) in cases {
        let mut world = with_large_row();
        let mut bound = world.prepare(&copy(rows)).unwrap().bind(&[], &world.schema()).unwrap();
        if let Some(once) = once {
            bound = bound.once(once).unwrap();
        }
        let before = world.writes.len();
        for allowance in Allowance::ALL.into_iter().filter(|allowance| *allowance <= needed) {
            allowance.grant(&mut bound.body);
            assert_eq!(CqlSemantics.check_format(&bound.body), Ok(()));
            let is_exceeded = world.run_body(&bound.keys, &bound.body) == *Allowance::exceeded();
            assert_eq!([is_exceeded, world.writes.len() == before], [allowance < needed; 2], "{rows} {allowance:?}");
        }
    }
}

#[test]
fn selectors_and_markers_of_a_large_type_have_a_budget() {
    let mut world = World::new();
    let fields = |ty: &str| Vec::from_iter((0..100).map(|field| format!("f{field:040} {ty}"))).join(", ");
    world.ok(&format!("CREATE TYPE small ({})", fields("int")));
    world.ok(&format!("CREATE TYPE large ({})", fields("frozen<small>")));
    world.ok("CREATE TABLE t (p int, c int, u frozen<large>, PRIMARY KEY (p, c))");
    for count in [4, 4000] {
        for text in [
            format!("SELECT {} FROM t", repeated("u", count, ", ")),
            format!("SELECT {} FROM t", repeated("toJson(u)", count, ", ")),
            transaction(&format!("SELECT {};", repeated("a.u", count, ", "))),
            format!("DELETE FROM t WHERE p = 0 AND c = 0 IF u IN ({})", repeated("?", count, ", ")),
        ] {
            let refusal = world.prepare(&text).err().map(|error| error.message.contains("expand to more than"));
            assert_eq!(refusal, (count > 4).then_some(true), "{text:.100}");
        }
    }
}
