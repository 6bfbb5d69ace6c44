//! A statement warns if Cassandra gives it another result, and a similar one with the same result does not.

use crate::world::World;
use cql_txn::{Outcome, Value};

fn world() -> World {
    let mut world = World::new();
    world.ok("CREATE TABLE t (p int, c int, s list<int> STATIC, v int, d decimal, i inet, u uuid, tu timeuuid, \
              at timestamp, PRIMARY KEY (p, c))");
    world.ok("INSERT INTO t (p, c, s) VALUES (1, 1, [1])");
    world.ok("INSERT INTO t (p, c) VALUES (2, 1)");
    world
}

fn warnings(text: &str, values: &[Value<'_>]) -> Vec<&'static str> {
    let mut world = world();
    let prepared = world.prepare(text).unwrap_or_else(|error| panic!("{text}: {error}"));
    let mut warnings = Vec::new();
    prepared.warn_of_differences(values, |warning| warnings.push(warning));
    if let Outcome::Rows(rows) = world.execute(&prepared, values).unwrap().outcome {
        warnings.extend(prepared.warning_for(&rows));
    }
    warnings
}

#[test]
fn only_the_form_that_differs_warns() {
    let select = "SELECT _ FROM t WHERE p = 1";
    let update = "UPDATE t SET _ WHERE p = 1 AND c IN (1, 2)";
    let transaction = &*format!("BEGIN TRANSACTION {update}; COMMIT TRANSACTION");
    let insert = "INSERT INTO t (p, c) VALUES _ IF NOT EXISTS";
    for (statement, differing, agreeing, expected) in [
        (select, "avg(d)", "sum(d) / count(d)", "rounded once"),
        (select, "avg(d + 1), avg(d)", "avg(v + 1)", "rounded once"),
        (update, "s += [1], v = 1", "v = 1", "static list"),
        (update, "i = '::ffff:1.2.3.4'", "i = '1::ffff:1'", "stays IPv6"),
        (update, "at = toTimestamp(5)", "at = toTimestamp((timestamp) 5)", "milliseconds"),
        (update, "at = toTimestamp('5')", "at = toTimestamp((date) 5)", "milliseconds"),
        (update, "u = minTimeuuid(5)", "tu = minTimeuuid(5)", "order of type uuid"),
        (transaction, "v += 1", "v = 1", "every row that IN names"),
        (insert, "(1, 1)", "(1, 2)", "stored static values"),
        (insert, "(1, 1)", "(2, 1)", "stored static values"),
    ] {
        let found = warnings(&statement.replace('_', differing), &[]);
        assert!(matches!(found[..], [only] if only.contains(expected)), "{differing}: {found:?}");
        assert_eq!(warnings(&statement.replace('_', agreeing), &[]), [""; 0], "{agreeing}");
    }
}

#[test]
fn a_mapped_address_in_bound_json_warns() {
    for (statement, json) in [
        ("INSERT INTO t JSON ?", r#"{"p": 1, "c": 1, "i": "_"}"#),
        ("INSERT INTO t (p, c, i) VALUES (1, 1, fromJson(?))", r#""_""#),
    ] {
        for (address, count) in [("::FFFF:102:304", 1), ("1.2.3.4", 0)] {
            let json = json.replace('_', address);
            assert_eq!(warnings(statement, &[Value::Bytes(json.as_bytes())]).len(), count, "{json}");
        }
    }
}
