//! Keys that are expressions on references.

use crate::world::World;
use cql_txn::program::{Guesser, Verdict};
use cql_txn::{Once, Outcome, decode_result};

fn txn(body: &str) -> String {
    format!("BEGIN TRANSACTION LET a = (SELECT * FROM n WHERE id = 1); {body} COMMIT TRANSACTION")
}

/// Each row of `n` names the next, and the last names none.
fn chain() -> World {
    let mut world = World::new();
    world.ok("CREATE TABLE n (id int PRIMARY KEY, next int, v int, nothing int)");
    world.ok("CREATE TABLE w (p int, c int, s int STATIC, v int, l list<int>, PRIMARY KEY (p, c)) WITH CLUSTERING ORDER BY (c DESC)");
    for id in 1..=4 {
        world.ok(&format!("INSERT INTO n (id, next, v) VALUES ({id}, {}, {})", id + 1, 10 * id));
        world.ok(&format!("INSERT INTO w (p, c, s, v) VALUES (2, {id}, 7, {id})"));
    }
    world
}

#[test]
fn a_chain_takes_one_read_for_each_link_and_no_wrong_guess() {
    let mut world = chain();
    let lets = "LET b = (SELECT * FROM n WHERE id = a.next); LET c = (SELECT * FROM n WHERE id = b.next);";
    assert_eq!(
        world.rows_of(&txn(&format!("{lets} SELECT c.id, c.v; UPDATE n SET v += c.v WHERE id = c.next;"))),
        [["3", "30"]]
    );
    assert_eq!(world.guesses, (3, 0));
    assert_eq!(world.rows_of("SELECT v FROM n WHERE id = 4"), [["70"]]);
}

#[test]
fn a_row_that_is_numbered_from_a_counter_needs_no_guess() {
    let mut world = chain();
    for _ in 0..2 {
        world.ok(&txn(
            "IF a IS NOT NULL THEN UPDATE n SET v += 1 WHERE id = 1; INSERT INTO w (p, c) VALUES (9, a.v + 1); END IF",
        ));
        assert_eq!(world.guesses, (0, 0));
    }
    assert_eq!(world.rows_of("SELECT c FROM w WHERE p = 9"), [["12"], ["11"]]);
}

#[test]
fn bounds_statics_and_lists_follow_references() {
    let mut world = chain();
    assert_eq!(
        world.rows_of(&txn("SELECT c, s FROM w WHERE p = a.next AND c > a.id AND c <= 3;")),
        [["3", "7"], ["2", "7"]]
    );
    world.ok(&txn(
        "DELETE FROM w WHERE p = 2 AND c > a.next; UPDATE w SET s += 1, l += [5] WHERE p = a.next AND c = a.id;",
    ));
    assert_eq!(world.rows_of("SELECT c, s, l[0] FROM w WHERE p = 2"), [["2", "8", "null"], ["1", "8", "5"]]);
}

#[test]
fn a_null_key_reads_no_row_and_fails_only_a_write_that_applies() {
    let mut world = chain();
    assert!(world.rows_of(&txn("SELECT * FROM w WHERE p = a.nothing;")).is_empty());
    assert!(world.rows_of(&txn("SELECT * FROM w WHERE p = 2 AND c > a.nothing;")).is_empty());
    for write in [
        "UPDATE n SET v += 1 WHERE id = a.nothing;",
        "DELETE FROM w WHERE p = 2 AND c > a.nothing;",
        "INSERT INTO w (p, c) VALUES (2, a.nothing);",
    ] {
        let before = world.writes.len();
        assert!(
            world.error(&txn(&format!("DELETE FROM n WHERE id = 3; {write}"))).message.contains("is null"),
            "{write}"
        );
        world.ok(&txn(&format!("IF a.nothing IS NOT NULL THEN {write} END IF")));
        assert_eq!(world.writes.len(), before);
    }
    world.ok(&txn("IF a.v = 0 THEN DELETE FROM n WHERE id = a.v / 0; END IF"));
    assert!(world.error(&txn("SELECT * FROM n WHERE id = a.v / 0;")).message.contains("zero"));
}

#[test]
fn two_keys_that_turn_out_equal_cannot_assign_one_cell() {
    let mut world = chain();
    let error = world.error(&txn("UPDATE n SET v -= 1 WHERE id = 2; UPDATE n SET v += 1 WHERE id = a.next;"));
    assert!(error.message.contains("two statements assign bank.n.v"), "{error}");
    world.ok(&txn("UPDATE n SET v = 0 WHERE id = 2; UPDATE n SET next = 0 WHERE id = a.next;"));
    assert_eq!(world.rows_of("SELECT v, next FROM n WHERE id = 2"), [["0", "0"]]);
}

#[test]
fn a_wrong_guess_has_no_effect_and_leaves_the_request_id_unused() {
    let mut world = chain();
    let text = txn("UPDATE n SET v += 1 WHERE id = a.next;");
    let once = Once { request_id: [1; 16], statement: [2; 16], retention: 60 };
    let bound = world.prepare(&text).unwrap().bind(&[], &world.schema()).unwrap().once(&once).unwrap();
    let mut guesser = Guesser::new(*bound.program.unwrap(), 0, 100);
    let mut step = |world: &mut World| {
        let bound = guesser.next_txn().unwrap();
        let result = world.run_body(&bound.keys, &bound.body);
        (bound.ephemeral_candidate, decode_result(&result).unwrap().outcome, guesser.on_result(&result).unwrap())
    };
    assert!(matches!(step(&mut world), (true, _, Verdict::Again(_))));
    world.ok("UPDATE n SET next = 3 WHERE id = 1");
    let before = world.writes.len();
    assert!(matches!(step(&mut world), (false, Outcome::Rejected(_), Verdict::Again(_))));
    assert_eq!(world.writes.len(), before);
    assert_eq!(step(&mut world), (false, Outcome::Void, Verdict::Done));
    world.ok("UPDATE n SET next = 4 WHERE id = 1");
    assert_eq!(world.once(&text, &once).unwrap().outcome, Outcome::Void);
    assert_eq!(world.rows_of("SELECT v FROM n WHERE id IN (2, 3, 4)"), [["20"], ["31"], ["40"]]);
}

#[test]
fn what_cannot_be_derived_is_refused() {
    let mut world = chain();
    let links = (0..17).map(|number| {
        format!("LET a{} = (SELECT * FROM n WHERE id = a{}.next);", "x".repeat(number + 1), "x".repeat(number))
    });
    for (body, why) in [
        ("DELETE FROM n WHERE id IN (1, a.next);", "cannot use IN"),
        ("LET b = (SELECT * FROM n WHERE id = b.next); SELECT b.v;", "unknown reference b"),
        ("DELETE FROM accounts WHERE id = 1 AND kind = a.v;", "expected a value of type text"),
        (&(links.collect::<String>() + "SELECT a.v;"), "at most 16"),
    ] {
        let error = world.error(&txn(body));
        assert!(error.message.contains(why), "{error}");
    }
}

/// Row 1 has empty values in `g` and `b`, and row 2 has others.
fn with_empty_values(follower: &str) -> World {
    let mut world = World::with("CREATE TABLE t (p int PRIMARY KEY, g text, b blob)", &[follower]);
    world.ok("INSERT INTO t (p, g, b) VALUES (1, '', 0x)");
    world.ok("INSERT INTO t (p, g, b) VALUES (2, 'x', 0x01)");
    world
}

fn view_by(key: &str) -> String {
    format!(
        "CREATE MATERIALIZED VIEW v AS SELECT * FROM t WHERE p IS NOT NULL AND g IS NOT NULL AND b IS NOT NULL \
         PRIMARY KEY ({key})"
    )
}

fn after_first_row(body: &str) -> String {
    format!("BEGIN TRANSACTION LET r = (SELECT * FROM t WHERE p = 1); {body}; COMMIT TRANSACTION")
}

#[test]
fn a_reference_finds_the_row_of_a_view_or_unique_index_whose_key_is_empty() {
    for (follower, rows) in [
        (view_by("g, p, b"), "v WHERE g = r.g"),
        (view_by("g, p, b"), "v WHERE g = '' AND p = r.p"),
        (view_by("b, p, g"), "v WHERE b = r.b"),
        (view_by("(g, b), p"), "v WHERE g = r.g AND b = r.b"),
        (view_by("p, g, b"), "v WHERE p = 1 AND g = r.g"),
        ("CREATE UNIQUE INDEX ON t (g)".to_owned(), "t WHERE g = r.g"),
        ("CREATE UNIQUE INDEX ON t (b)".to_owned(), "t WHERE b = r.b"),
    ] {
        let mut world = with_empty_values(&follower);
        assert_eq!(world.rows_of(&after_first_row(&format!("SELECT p, g FROM {rows}"))), [["1", ""]], "{rows}");
    }
}

#[test]
fn an_empty_key_is_not_a_null_one() {
    let mut world = with_empty_values(&view_by("g, p, b"));
    let body = "LET none = (SELECT * FROM t WHERE p = 9); LET x = (SELECT * FROM v WHERE g = none.g LIMIT 1); \
                LET y = (SELECT * FROM v WHERE g = r.g LIMIT 1); SELECT x.p, y.p; UPDATE t SET g = 'z' WHERE p = y.p";
    assert_eq!(world.rows_of(&after_first_row(body)), [["null", "1"]]);
    assert_eq!(world.rows_of("SELECT p FROM v WHERE g = 'z'"), [["1"]]);
}

#[test]
fn a_program_has_the_flag_for_an_empty_key() {
    let mut world = with_empty_values(&view_by("g, p, b"));
    // No bounds, no type of an index, no columns of an index, and the flag. The digest of the statement follows.
    let flagged = [0x90, 0xc0, 0x90, 0xc3, 0xc0];
    world.transcript = Some(Vec::new());
    world.ok(&after_first_row("SELECT p FROM v WHERE g = r.g"));
    let transcript = world.transcript.take().unwrap();
    let (_, body) = transcript.iter().rfind(|(part, _)| *part == "body").unwrap();
    assert!(body.windows(flagged.len()).any(|bytes| bytes == flagged));
}
