//! Legal statements that multiply their parts: repeated selectors and references, IN, functions and large values.
//!
//! Each must be served or refused within a fixed amount of memory. The bytes that it allocates in all stand for its work.

use fuzz::{Replica, measure_memory};
use proptest::prelude::*;
use proptest::sample::select;
use protocol::{Bytes, Key};

/// The most that one statement may hold at once, and allocate in all.
const PEAK_MAX: usize = 320 << 20;
const TOTAL_MAX: usize = 4 << 30;

const LARGE: usize = 1_500_000;

/// Row (7, 0) has large values of each kind, and partition 8 has many small rows.
fn filled() -> Replica {
    let mut replica = Replica::default();
    let entries: Vec<String> = (0..20_000).map(|key| format!("{key}: 'value'")).collect();
    for text in [
        "CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}".to_owned(),
        "CREATE TABLE t (p int, c int, s text, v int, d decimal, l list<int>, m map<int, text>, PRIMARY KEY (p, c))"
            .to_owned(),
        "UPDATE t SET s = ?, v = 1 WHERE p = 7 AND c = 0".to_owned(),
        format!("UPDATE t SET d = {}, l = [{}] WHERE p = 7 AND c = 0", "7".repeat(199), numbers(20_000)),
        format!("UPDATE t SET m = {{{}}} WHERE p = 7 AND c = 0", entries.join(", ")),
        format!("UPDATE t SET v = 1 WHERE p = 8 AND c IN ({})", numbers(2000)),
    ] {
        let writes = run(&replica, &text).unwrap_or_else(|why| panic!("{text:.80}: {why}"));
        replica.apply(&writes);
    }
    replica
}

/// Runs a statement with a large text for each marker. Returns its writes.
fn run(replica: &Replica, text: &str) -> Result<Vec<(Key, Bytes)>, cql_txn::Error> {
    replica.run(text, &vec![b'x'; LARGE])
}

fn numbers(count: usize) -> String {
    (0..count).map(|number| number.to_string()).collect::<Vec<_>>().join(", ")
}

/// `count` copies of `piece`, in which `#` stands for the number of the copy.
fn repeated(piece: &str, count: usize, separator: &str) -> String {
    (0..count).map(|number| piece.replace('#', &number.to_string())).collect::<Vec<_>>().join(separator)
}

fn a_count() -> impl Strategy<Value = usize> {
    select(&[1, 5, 60, 1000, 4000][..])
}

/// The restrictions of one row, of many rows, of many partitions, or of their product.
fn some_rows() -> impl Strategy<Value = String> {
    select(&[(1, 1), (1, 10_000), (10_000, 1), (100, 100), (10_000, 10_000)][..])
        .prop_map(|(partitions, rows)| format!("p IN ({}) AND c IN ({})", numbers(partitions), numbers(rows)))
}

fn in_transaction(body: &str) -> String {
    format!("BEGIN TRANSACTION LET a = (SELECT * FROM t WHERE p = 7 AND c = 0); {body} COMMIT TRANSACTION")
}

fn a_select() -> impl Strategy<Value = String> {
    let selectors = ["s", "v", "l", "m[#]", "max(s)", "sum(v)", "writetime(m)", "log(d)", "toJson(l)", "s + s"];
    let rows = prop_oneof![Just("p = 7".to_owned()), Just("p = 8".to_owned()), some_rows()];
    (select(selectors.to_vec()), a_count(), select(&["", "JSON"][..]), rows).prop_map(
        |(selector, count, json, rows)| {
            // JSON needs a name for each column.
            format!("SELECT {json} {} FROM t WHERE {rows}", repeated(&format!("{selector} AS c#"), count, ", "))
        },
    )
}

fn a_selecting_transaction() -> impl Strategy<Value = String> {
    let selectors = ["a.s", "a.l", "a.m[#]", "a.s + a.s", "a.d * a.d", "[a.s, a.s]", "collection_max(a.l)"];
    (select(selectors.to_vec()), a_count()).prop_map(|(selector, count)| {
        in_transaction(&format!(
            "SELECT {}; UPDATE t SET v = 2 WHERE p = 7 AND c = 0;",
            repeated(selector, count, ", ")
        ))
    })
}

fn a_condition() -> impl Strategy<Value = String> {
    let tests = ["a.s != 'y'", "a.s = a.s", "a.l CONTAINS 19999", "a.m[19999] = 'value'", "a.s + 'y' != a.s"];
    (select(tests.to_vec()), a_count()).prop_map(|(test, count)| {
        let condition = repeated(test, count, " AND ");
        in_transaction(&format!("IF {condition} THEN UPDATE t SET v = 2 WHERE p = 7 AND c = 0; END IF"))
    })
}

fn an_update() -> impl Strategy<Value = String> {
    let once = ["s = a.s", "s = ?", "l = a.l", "m = a.m", "s = a.s + a.s", "m += {1: ?}"].map(|piece| (piece, 1));
    let often = ["m[#] = a.s", "l += a.l", "m += a.m", "l[#] = 1", "l -= [#]"];
    let assignments = prop_oneof![select(once.to_vec()), (select(often.to_vec()), a_count())];
    let rows = prop_oneof![Just("p = 7 AND c = 0".to_owned()), some_rows()];
    (assignments, rows).prop_map(|((piece, count), rows)| {
        in_transaction(&format!("UPDATE t SET {} WHERE {rows};", repeated(piece, count, ", ")))
    })
}

fn a_batch() -> impl Strategy<Value = String> {
    let statements = [
        "UPDATE t SET v = 1 WHERE @",
        "UPDATE t USING TIMESTAMP 5 SET m[1] = 'x' WHERE @",
        "DELETE FROM t WHERE @",
        "UPDATE t SET l += [1] WHERE @",
    ];
    (select(statements.to_vec()), select(&[1, 5, 60][..]), some_rows()).prop_map(|(statement, count, rows)| {
        format!("BEGIN BATCH {} APPLY BATCH", repeated(&statement.replace('@', &rows), count, "; "))
    })
}

/// Fails if the statement is refused for another reason than a limit, so that the generator cannot decay unnoticed.
fn check(text: &str) -> Result<(), TestCaseError> {
    let replica = filled();
    let (outcome, memory) = measure_memory(|| run(&replica, text).map(drop));
    prop_assert!(memory.peak <= PEAK_MAX && memory.total <= TOTAL_MAX, "{memory:?} for {text:.300}");
    if let Err(error) = outcome {
        let is_expected =
            ["more than", "the limit here", "out of range"].iter().any(|words| error.message.contains(words));
        prop_assert!(is_expected, "{error} for {text:.300}");
    }
    Ok(())
}

#[test]
fn the_statements_and_edits_that_share_a_clause_do_not_copy_it() {
    let edits =
        format!("UPDATE t SET {} WHERE p = 7 AND c IN ({});", repeated("l[#] = 1", 4000, ", "), numbers(10_000));
    check(&in_transaction(&edits)).unwrap();
    let updates = repeated("UPDATE t SET v = 1 WHERE p = # AND c = 0", 10_000, "; ");
    check(&format!("BEGIN BATCH USING TIMESTAMP {}5 {updates} APPLY BATCH", "0".repeat(1_000_000))).unwrap();
}

#[test]
fn keys_from_references_stay_within_the_budgets() {
    for piece in [
        "UPDATE t SET s = a.s WHERE p = a.v + # AND c = 0;",
        "UPDATE t SET v = 2 WHERE p = 7 AND c = collection_count(a.l) + #;",
        "LET b# = (SELECT s FROM t WHERE p = a.v + 6 AND c = 0);",
    ] {
        check(&in_transaction(&format!("{} DELETE FROM t WHERE p = 9;", repeated(piece, 400, " ")))).unwrap();
    }
}

macro_rules! random_statements {
    ($cases:literal) => {
        proptest! {
            #![proptest_config(ProptestConfig { cases: $cases, max_shrink_iters: 0, failure_persistence: None, ..ProptestConfig::default() })]

            #[test]
            fn selects_stay_within_the_budgets(text in a_select()) {
                check(&text)?;
            }

            #[test]
            fn transactions_stay_within_the_budgets(text in prop_oneof![a_selecting_transaction(), a_condition()]) {
                check(&text)?;
            }

            #[test]
            fn writes_stay_within_the_budgets(text in prop_oneof![3 => an_update(), 1 => a_batch()]) {
                check(&text)?;
            }
        }
    };
}

random_statements!(8);

mod exhaustive {
    use super::*;

    random_statements!(32);
}

#[test]
fn an_element_of_a_collection_takes_little_more_memory_than_its_cell() {
    const COUNT: u32 = 100_000;
    let list =
        Vec::from_iter([COUNT].into_iter().chain((0..COUNT).flat_map(|item| [4, item])).flat_map(u32::to_be_bytes));
    let mut replica = filled();
    let assign = "UPDATE t SET l = ? WHERE p = 9 AND c = 0";
    let writes = replica.run(assign, &list).unwrap();
    replica.apply(&writes);
    for text in [
        assign,
        "UPDATE t SET l = l + ? WHERE p = 10 AND c = 0",
        "UPDATE t SET l[5] = 1 WHERE p = 9 AND c = 0",
        "UPDATE t SET l = l - ? WHERE p = 9 AND c = 0",
        "SELECT writetime(l) FROM t WHERE p = 9 AND c = 0",
    ] {
        let (_, used) = measure_memory(|| replica.run(text, &list).unwrap());
        assert!(used.peak < 130 * COUNT as usize, "{text}: {} bytes", used.peak);
    }
}
