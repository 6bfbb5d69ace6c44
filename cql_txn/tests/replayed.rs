//! Regression tests for bugs that the simulator's replay oracle found.

use crate::world::World;
use cql_txn::{Class, Outcome, Value};

fn carts() -> World {
    let mut world = World::new();
    world.ok("CREATE TABLE carts (p int, q int, s list<int> static, n int static, l list<int>, PRIMARY KEY (p, q)) \
         WITH transactional_mode = 'full'");
    world.ok("INSERT INTO carts (p, q, s, l) VALUES (1, 1, [1], [1, 2, 3])");
    world
}

/// A list as [`crate::world::shown`] shows it.
fn list(items: &[i32]) -> String {
    let items: String = items.iter().map(|item| format!("00000004{item:08x}")).collect();
    format!("{:08x}{items}", items.len() / 16)
}

/// A static column is one cell, however many rows a statement names.
#[test]
fn a_static_column_is_changed_once_for_all_rows_of_a_statement() {
    let mut world = carts();
    world.ok("UPDATE carts SET s += [2], l += [4] WHERE p = 1 AND q IN (1, 2, 3)");
    let shown = world.rows_of("SELECT q, s, l FROM carts WHERE p = 1");
    let row = |q: &str, l: &[i32]| [q.to_owned(), list(&[1, 2]), list(l)];
    assert_eq!(shown, [row("1", &[1, 2, 3, 4]), row("2", &[4]), row("3", &[4])]);
    world.ok("ALTER TABLE carts WITH strict = false");
    let told = world.ok("BEGIN TRANSACTION UPDATE carts SET n += 1 WHERE p = 1 AND q IN (1, 2); COMMIT TRANSACTION");
    assert_eq!(told.warnings.len(), 1, "{told:?}");
}

#[test]
fn a_column_beside_an_aggregate_comes_from_the_first_row_even_if_null() {
    let mut world = carts();
    world.ok("INSERT INTO carts (p, q, n) VALUES (1, 0, 5)");
    assert_eq!(world.rows_of("SELECT count(*), q, l, n FROM carts WHERE p = 1"), [["2", "0", "null", "5"]]);
    assert_eq!(world.rows_of("SELECT max(q), l FROM carts WHERE p = 9"), [["null", "null"]]);
}

/// A driver binds the partition key separately for each statement of a batch.
#[test]
fn a_batch_with_if_may_name_its_one_partition_by_markers() {
    let mut world = carts();
    let batch = |key: &str| {
        format!(
            "BEGIN BATCH UPDATE carts SET l = [7] WHERE p = ? AND q = 1 IF l != null; \
             INSERT INTO carts (p, q, n) VALUES ({key}, 2, 3); APPLY BATCH"
        )
    };
    let (one, two) = (1i32.to_be_bytes(), 2i32.to_be_bytes());
    let (one, two) = (Value::Bytes(&one), Value::Bytes(&two));
    for (key, values) in [("?", &[one, one][..]), ("1", &[one])] {
        let prepared = world.prepare(&batch(key)).unwrap();
        let told = world.execute(&prepared, values).unwrap();
        assert_eq!(told.outcome, Outcome::Rows(vec![vec![Some(vec![1])]]));
    }
    assert_eq!(world.rows_of("SELECT q, n FROM carts WHERE p = 1"), [["1", "3"], ["2", "3"]]);
    for (key, values) in [("?", &[one, two][..]), ("1", &[two])] {
        let prepared = world.prepare(&batch(key)).unwrap();
        assert_eq!(world.execute(&prepared, values).unwrap_err().class, Class::Invalid);
    }
    let constant = batch("2").replace('?', "1");
    assert_eq!(world.error(&constant).class, Class::Invalid);
}
