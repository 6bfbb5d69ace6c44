//! A bundle must do what its members do one after another.

use crate::world::World;
use cql_txn::{Bound, CqlSemantics, Outcome, TxnResult, Value, decode_result};
use proptest::prelude::*;
use protocol::Semantics;
use protocol::bundle::{self, Bundling};

fn world() -> World {
    let mut world = World::new();
    world.ok("CREATE TABLE t (p int, c int, s int STATIC, v int, w text, l list<int>, PRIMARY KEY (p, c))");
    world.ok("CREATE TABLE n (p int PRIMARY KEY, v counter)");
    for (p, c) in [(0, 0), (0, 1), (1, 0)] {
        world.ok(&format!("UPDATE t SET v = 10 WHERE p = {p} AND c = {c}"));
    }
    world.ok("UPDATE n SET v += 1 WHERE p = 0");
    world
}

pub(crate) fn bind(world: &World, text: &str) -> Bound {
    world.prepare(text).and_then(|prepared| prepared.bind_at(&[], None, &world.schema(), world.version)).expect(text)
}

/// Returns `None` for a deferred member.
pub(crate) fn run_bundle(world: &mut World, members: &[Bound]) -> Vec<Option<TxnResult>> {
    let (keys, body) = bundle::join(true, members.iter().map(|member| (&member.keys[..], &member.body)));
    assert_eq!(CqlSemantics.check_format(&body), Ok(()));
    let results = bundle::results(&world.run_body(&keys, &body));
    results.iter().map(|result| result.as_ref().map(|result| decode_result(result).unwrap())).collect()
}

fn transaction(body: &str) -> String {
    format!("BEGIN TRANSACTION {body} COMMIT TRANSACTION")
}

fn statement() -> impl Strategy<Value = String> {
    (0..24, 0..2, 0..3, 0..4).prop_map(|(form, p, c, n)| {
        let row = format!("p = {p} AND c = {c}");
        let other = format!("p = {} AND c = {}", n % 2, (c + 1) % 3);
        match form {
            0..=2 => transaction(&format!("SELECT v, w FROM t WHERE {row}; UPDATE t SET v += {n} WHERE {row};")),
            3 => transaction(&format!("UPDATE t SET v -= 1 WHERE {row}; UPDATE t SET v += 1 WHERE {other};")),
            4 => format!("UPDATE t SET w = 'x{n}' WHERE {row}"),
            5 => format!("UPDATE t USING TTL {} SET v = {n} WHERE {row}", 100 + n),
            6 => format!("UPDATE t SET v = null WHERE {row}"),
            7 => format!("INSERT INTO t (p, c, w) VALUES ({p}, {c}, 'i{n}') USING TTL {}", n * 100),
            8 => format!("INSERT INTO t (p, c, v) VALUES ({p}, {c}, {n}) IF NOT EXISTS"),
            9 => format!("UPDATE t SET v = {n} WHERE {row} IF v > 1"),
            10 => format!("DELETE FROM t WHERE {row}"),
            11 => format!("DELETE FROM t WHERE p = {p}"),
            12 => format!("DELETE FROM t WHERE p = {p} AND c >= {c}"),
            13 => format!("UPDATE t SET s = {n} WHERE p = {p}"),
            14 => format!("UPDATE t SET l += [{n}] WHERE {row}"),
            15 => format!("UPDATE t SET l = [{n}] WHERE {row}"),
            16 => format!("UPDATE t USING TIMESTAMP {} SET v = {n} WHERE {row}", 1_000_000 + n),
            17 => transaction(&format!("SELECT * FROM t WHERE p = {p};")),
            18 => transaction(&format!("SELECT c, v FROM t WHERE p = {p} LIMIT 1;")),
            19 => transaction(&format!("SELECT ttl(v), s FROM t WHERE {row};")),
            20 => format!("UPDATE t SET w = 's' WHERE {row} IF s = {n}"),
            21 => format!("DELETE v FROM t WHERE {row} IF EXISTS"),
            _ => format!("UPDATE n SET v += {n} WHERE p = {p}"),
        }
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1500))]

    #[test]
    fn the_members_that_are_not_deferred_act_as_if_one_after_another(
        before in prop::collection::vec(statement(), 0..3),
        texts in prop::collection::vec(statement(), 2..7),
    ) {
        let mut worlds = [world(), world()];
        for world in &mut worlds {
            for text in &before {
                // An increment of a null is rejected.
                world.run(text, &[]).unwrap();
            }
        }
        let [bundled, serial] = &mut worlds;
        let members: Vec<Bound> = texts.iter().map(|text| bind(bundled, text)).collect();
        let results = run_bundle(bundled, &members);
        prop_assert!(results[0].is_some());
        for (member, result) in members.iter().zip(results) {
            if let Some(result) = result {
                prop_assert_eq!(result, serial.run_bound(member).unwrap());
            }
        }
        for _ in 0..2 {
            for text in ["SELECT c, s, v, w, l, ttl(v), ttl(w) FROM t WHERE p IN (0, 1)", "SELECT * FROM n WHERE p IN (0, 1)"] {
                prop_assert_eq!(bundled.ok(text), serial.ok(text));
            }
            bundled.wait(150);
            serial.wait(150);
        }
    }
}

#[test]
fn payments_and_increments_on_one_row_share_a_bundle() {
    let mut world = world();
    let payment = transaction("UPDATE t SET v -= 1 WHERE p = 0 AND c = 0; UPDATE t SET v += 1 WHERE p = 1 AND c = 0;");
    let members = [bind(&world, &payment), bind(&world, "UPDATE n SET v += 2 WHERE p = 0")];
    assert!(members.iter().all(|member| CqlSemantics.bundling(&member.body) == Bundling::Shared));
    let members = Vec::from_iter(members.iter().cycle().take(32).cloned());
    assert!(run_bundle(&mut world, &members).iter().all(Option::is_some));
    let value = |world: &mut World, text| world.ok(text).outcome;
    assert_eq!(
        value(&mut world, "SELECT v FROM t WHERE p = 1 AND c = 0"),
        Outcome::Rows(vec![vec![Some(26i32.to_be_bytes().into())]])
    );
    assert_eq!(
        value(&mut world, "SELECT v FROM n WHERE p = 0"),
        Outcome::Rows(vec![vec![Some(33i64.to_be_bytes().into())]])
    );
}

#[test]
fn only_plans_join_and_only_plain_updates_share_keys() {
    let world = world();
    for (text, expected) in [
        ("INSERT INTO t (p, c, v) VALUES (0, 0, 1)", Bundling::Shared),
        ("DELETE FROM t WHERE p = 0 AND c = 0", Bundling::Apart),
        ("UPDATE t SET l += [1] WHERE p = 0 AND c = 0", Bundling::Apart),
        ("UPDATE t USING TIMESTAMP 1 SET v = 1 WHERE p = 0 AND c = 0", Bundling::Apart),
        ("UPDATE t USING TTL 1 SET v = 1 WHERE p = 0 AND c = 0", Bundling::Shared),
        ("DROP TABLE n", Bundling::Never),
    ] {
        assert_eq!(CqlSemantics.bundling(&bind(&world, text).body), expected, "{text}");
    }
    for (expiry, expected) in [(0, Bundling::Shared), (1_700_000_000, Bundling::Apart)] {
        let text = format!("UPDATE t USING EXPIRY {expiry} SET v = 1 WHERE p = 0 AND c = 0");
        assert_eq!(CqlSemantics.bundling(&bind(&world, &text).body), expected, "{text}");
    }
}

/// Runs two statements on one partition as a coordinator does if they arrive together. Returns the second's result.
fn run_together(world: &mut World, texts: [&str; 2]) -> TxnResult {
    let members = texts.map(|text| bind(world, text));
    if members.iter().any(|member| CqlSemantics.bundling(&member.body) != Bundling::Shared) {
        world.run_bound(&members[0]).unwrap();
        return world.run_bound(&members[1]).unwrap();
    }
    run_bundle(world, &members).remove(1).unwrap_or_else(|| world.run_bound(&members[1]).unwrap())
}

#[test]
fn a_member_sees_the_expiry_and_the_times_of_an_earlier_write() {
    const NOW: u64 = 1_700_000_000;
    let row = "p = 0 AND c = 0";
    let usings = [NOW - 3600, NOW, NOW + 1].map(|second| format!("EXPIRY {second}"));
    let mut writes = Vec::new();
    for using in usings.iter().map(String::as_str).chain(["TTL 1", "TTL 0"]) {
        writes.push(format!("UPDATE t USING {using} SET v = 100 WHERE {row}"));
        writes.push(format!("INSERT INTO t (p, c, v) VALUES (0, 0, 100) USING {using}"));
        writes.push(format!("INSERT INTO t (p, c) VALUES (0, 0) USING {using}"));
        writes.push(transaction(&format!("UPDATE t USING {using} SET v += 90 WHERE {row};")));
    }
    let readers = [
        format!("UPDATE t SET v = v + 1 WHERE {row} IF v = 100"),
        format!("UPDATE t SET w = 'w' WHERE {row} IF EXISTS"),
        "INSERT INTO t (p, c, v) VALUES (0, 0, 5) IF NOT EXISTS".to_owned(),
        transaction(&format!("SELECT c, v FROM t WHERE {row}; UPDATE t SET v += 1 WHERE {row};")),
        transaction(&format!("SELECT ttl(v), writetime(v) FROM t WHERE {row}; UPDATE t SET w = 'w' WHERE {row};")),
    ];
    for write in &writes {
        for reader in &readers {
            let [mut together, mut alone] = [world(), world()];
            together.wait(NOW);
            alone.wait(NOW);
            alone.ok(write);
            let expected = alone.run(reader, &[]).unwrap();
            assert_eq!(run_together(&mut together, [write, reader]), expected, "{write}; {reader}");
            let all = "SELECT c, v, w, ttl(v) FROM t WHERE p = 0";
            assert_eq!(together.rows_of(all), alone.rows_of(all), "{write}; {reader}");
        }
    }
}

#[test]
fn a_large_or_failing_member_does_not_touch_the_others() {
    let mut world = world();
    world.run("UPDATE t SET w = ? WHERE p = 5 AND c = 0", &[Value::Bytes(&vec![b'x'; 300_000])]).unwrap();
    let texts = [
        transaction("LET a = (SELECT w FROM t WHERE p = 5 AND c = 0); UPDATE t SET w = a.w WHERE p = 6 AND c = 0;"),
        "UPDATE t SET l[3] = 1 WHERE p = 0 AND c = 0".to_owned(),
        "UPDATE t SET v = 1 WHERE p = 7 AND c = 0".to_owned(),
    ];
    let members = texts.map(|text| bind(&world, &text));
    let outcomes =
        Vec::from_iter(run_bundle(&mut world, &members).into_iter().map(|result| result.map(|result| result.outcome)));
    assert!(matches!(outcomes[..], [None, Some(Outcome::Rejected(_)), Some(Outcome::Void)]), "{outcomes:?}");
    assert_eq!(
        world.ok("SELECT p FROM t WHERE p IN (6, 7)").outcome,
        Outcome::Rows(vec![vec![Some(7i32.to_be_bytes().into())]])
    );
}
